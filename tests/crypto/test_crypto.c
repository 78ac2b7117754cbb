#include "crypto/keys.h"

#include "base/hash.h"
#include "crypto/key_source.h"
#include "wal/fake_io.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/resource.h>

#define ID_A 0xf59f426b81b1e6a5u /* computed with Python's hmac module */

/* ---- primitives ---- */

/* Test case 14 of McGrew and Viega, "The Galois/Counter Mode of Operation". */
TEST(the_cipher_is_aes_256_gcm)
{
    uint8_t out[32] = {0};
    aead_seal_single(&(struct crypto_key){0}, (struct bytes){0}, bytes_of(out, 16), out);
    assert_memory_equal(out,
                        "\xce\xa7\x40\x3d\x4d\x60\x6b\x6e\x07\x4e\xc5\xd3\xba\xf3\x9d\x18"
                        "\xd0\xd1\xc8\xa7\x99\x99\x6b\xf0\x26\x5b\x98\xb5\xd4\x8a\xb9\x19",
                        32);
}

TEST(a_change_to_any_input_is_rejected_and_yields_no_plaintext)
{
    struct aead *a = aead_new(&(struct crypto_key){{1}});
    struct aead_nonce nonce = {5, 6};
    uint8_t sealed[6 + AEAD_TAG_BYTES], out[6];
    struct bytes in = bytes_of(sealed, sizeof sealed);
    aead_seal(a, nonce, BYTES("head"), BYTES("secret"), sealed);
    for (size_t bit = 0; bit < 8 * sizeof sealed; bit++) {
        sealed[bit / 8] ^= (uint8_t)(1 << bit % 8);
        assert_false(aead_open(a, nonce, BYTES("head"), in, out));
        assert_memory_equal(out, "\0\0\0\0\0", 6);
        sealed[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    for (int bit = 0; bit < 96; bit++) {
        struct aead_nonce other = {nonce.high ^ (bit < 64 ? 1ull << bit : 0),
                                   nonce.low ^ (bit < 64 ? 0 : 1u << (bit - 64))};
        assert_false(aead_open(a, other, BYTES("head"), in, out));
    }
    for (size_t size = 0; size < in.size; size++)
        assert_false(aead_open(a, nonce, BYTES("head"), bytes_of(sealed, size), out));
    assert_false(aead_open(a, nonce, BYTES("heap"), in, out));
    assert_true(aead_open(a, nonce, BYTES("head"), in, out));
    assert_memory_equal(out, "secret", 6);
    aead_free(a);
}

/* ---- master keys ---- */

TEST(a_key_has_the_same_id_in_hexadecimal_and_in_base64)
{
    const char *texts[] = {KEY_A, "# a comment\r\n\r\n  " KEY_A KEY_B,
                           "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct master_keys *m = keys_parse(texts[i], NULL);
        assert_true(master_keys_current_id(m) == ID_A);
        master_keys_free(m);
    }
}

static void expect_rejected(struct bytes text, const char *message)
{
    char error[256];
    assert_null(master_keys_parse(text, (struct crypto_random){0}, error, sizeof error));
    if (!strstr(error, message) || strstr(error, "0405")) fail_msg("%s", error);
}

TEST(text_that_is_not_a_list_of_keys_is_rejected_without_being_quoted)
{
    struct buf many = {0};
    expect_rejected(BYTES("# nothing\n"), "there is no key");
    expect_rejected(BYTES(KEY_A "0" KEY_B), "line 2 is not a key");
    expect_rejected(bytes_of(KEY_A, 63), "line 1 is not a key");
    expect_rejected(BYTES("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHg=="), "line 1");
    expect_rejected(BYTES("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdH!8="), "line 1");
    for (int i = 0; i <= MASTER_KEYS_MAX; i++) buf_printf(&many, "%064x\n", i);
    expect_rejected(buf_bytes(&many), "more than");
    buf_deinit(&many);
}

TEST(a_wrapped_key_needs_its_master_key_and_its_purpose)
{
    struct prng random;
    struct crypto_key key, back;
    struct wrapped_key wrapped;
    prng_init(&random, 1);
    struct master_keys *a = keys_parse(KEY_A, &random), *b = keys_parse(KEY_B, &random),
                       *both = keys_parse(KEY_B KEY_A, &random);
    master_keys_new_key(a, "one", &key, &wrapped);
    assert_null(memmem(&wrapped, sizeof wrapped, &key, 8));
    assert_int_equal(master_keys_unwrap(b, "one", &wrapped, &back), UNWRAP_UNKNOWN_MASTER_KEY);
    assert_int_equal(master_keys_unwrap(NULL, "one", &wrapped, &back), UNWRAP_UNKNOWN_MASTER_KEY);
    assert_int_equal(master_keys_unwrap(a, "two", &wrapped, &back), UNWRAP_DAMAGED);
    for (size_t i = 0; i < sizeof wrapped; i++) {
        wrapped.bytes[i] ^= 1;
        assert_int_not_equal(master_keys_unwrap(a, "one", &wrapped, &back), UNWRAP_OK);
        wrapped.bytes[i] ^= 1;
    }
    assert_int_equal(master_keys_unwrap(both, "one", &wrapped, &back), UNWRAP_OK);
    assert_memory_equal(&key, &back, sizeof key);
    master_keys_free(a), master_keys_free(b), master_keys_free(both);
}

TEST(a_key_command_must_succeed_and_print_a_bounded_list_of_keys)
{
    static const char *const failures[][2] = {{"echo " KEY_A "exit 3", "exited with status 3"},
                                              {"true", "there is no key"},
                                              {"yes '#'", "exceeds 64 KiB"}};
    struct master_keys *m;
    char error[512];
    for (size_t i = 0; i < sizeof failures / sizeof *failures; i++) {
        struct key_source source = {.command = failures[i][0]};
        assert_false(key_source_load(&source, &m, error, sizeof error));
        if (!strstr(error, failures[i][1])) fail_msg("%s", error);
    }
    struct key_source source = {.command = "echo " KEY_A};
    assert_true(key_source_load(&source, &m, error, sizeof error));
    assert_true(master_keys_current_id(m) == ID_A);
    master_keys_free(m);
}

TEST(loading_keys_forbids_core_dumps_unless_the_source_allows_them)
{
    struct master_keys *m;
    struct rlimit limit;
    char error[512];
    assert_int_equal(prctl(PR_SET_DUMPABLE, 1, 0, 0, 0), 0);
    assert_true(key_source_load(&(struct key_source){0}, &m, error, sizeof error));
    for (int allows = 1; allows >= 0; allows--) {
        struct key_source source = {.command = "echo " KEY_A, .allows_core_dumps = allows};
        assert_true(key_source_load(&source, &m, error, sizeof error));
        assert_int_equal(prctl(PR_GET_DUMPABLE, 0, 0, 0, 0), allows);
        master_keys_free(m);
    }
    assert_true(getrlimit(RLIMIT_CORE, &limit) == 0 && limit.rlim_max == 0);
}

/* ---- the keyring ---- */

/* A data directory with the key of one file, created under KEY_A. */
struct fixture {
    struct fake_io f;
    struct prng random;
    struct keyring *k;
    struct file_key_id id;
    struct crypto_key key;
    char error[512];
};

static void set_up(struct fixture *t)
{
    fake_init(&t->f, 1);
    prng_init(&t->random, 2);
    t->k = keys_open(&t->f.io, KEY_A, &t->random);
    keyring_new_file_key(t->k, "file", &t->id, &t->key);
}

static void tear_down(struct fixture *t)
{
    keyring_free(t->k);
    fake_deinit(&t->f);
}

static bool reopen(struct fixture *t, const char *keys)
{
    keyring_free(t->k);
    return keyring_open(&t->f.io, keys ? keys_parse(keys, &t->random) : NULL, &t->k, t->error,
                        sizeof t->error);
}

static void expect_same_key(struct fixture *t, const struct file_key_id *id,
                            const struct crypto_key *expected)
{
    struct crypto_key key;
    assert_true(keyring_file_key(t->k, "file", id, &key));
    assert_memory_equal(&key, expected, sizeof key);
}

TEST(a_wrong_or_missing_master_key_is_named_and_changes_nothing)
{
    struct fixture t;
    uint8_t before[2 * IO_BLOCK];
    set_up(&t);
    memcpy(before, fake_find(&t.f, KEYRING_FILE)->data, sizeof before);
    assert_false(reopen(&t, KEY_B));
    assert_non_null(strstr(t.error, "wrong encryption key"));
    assert_false(reopen(&t, NULL));
    assert_non_null(strstr(t.error, "no key was given"));
    assert_true(reopen(&t, KEY_A));
    assert_memory_equal(before, fake_find(&t.f, KEYRING_FILE)->data, sizeof before);
    expect_same_key(&t, &t.id, &t.key);
    tear_down(&t);
}

TEST(after_a_rotation_the_new_key_opens_all_files_and_the_old_key_opens_no_new_file)
{
    struct fixture t;
    struct file_key_id later;
    struct crypto_key later_key;
    uint8_t stolen[2 * IO_BLOCK];
    set_up(&t);
    memcpy(stolen, fake_find(&t.f, KEYRING_FILE)->data, sizeof stolen);
    assert_true(keyring_rotate(t.k, keys_parse(KEY_B, &t.random), t.error, sizeof t.error));
    keyring_new_file_key(t.k, "file", &later, &later_key);
    assert_false(reopen(&t, KEY_A));
    assert_true(reopen(&t, KEY_B));
    expect_same_key(&t, &t.id, &t.key);
    expect_same_key(&t, &later, &later_key);
    memcpy(fake_find(&t.f, KEYRING_FILE)->data, stolen, sizeof stolen);
    assert_true(reopen(&t, KEY_A));
    assert_false(keyring_file_key(t.k, "file", &later, &later_key));
    tear_down(&t);
}

TEST(the_ban_on_plaintext_survives_a_rotation_and_cannot_be_cleared_without_the_key)
{
    struct fixture t;
    set_up(&t);
    assert_false(keyring_forbids_plaintext(t.k));
    assert_true(keyring_forbid_plaintext(t.k, t.error, sizeof t.error));
    assert_true(keyring_rotate(t.k, keys_parse(KEY_B, &t.random), t.error, sizeof t.error));
    assert_true(reopen(&t, KEY_B) && keyring_forbids_plaintext(t.k));
    expect_same_key(&t, &t.id, &t.key);

    struct fake_file *f = fake_find(&t.f, KEYRING_FILE);
    assert_true(keyring_file_forbids_plaintext(bytes_of(f->data, f->size)));
    for (uint8_t *copy = f->data; copy < f->data + f->size; copy += IO_BLOCK) {
        copy[24] = 0;
        uint64_t checksum = hash64(bytes_of(copy + 16, IO_BLOCK - 16), 0);
        memcpy(copy + 8, &checksum, sizeof checksum);
    }
    assert_false(keyring_file_forbids_plaintext(bytes_of(f->data, f->size)));
    assert_false(reopen(&t, KEY_B));
    tear_down(&t);
}

TEST(a_rotation_that_cannot_be_saved_keeps_the_previous_keys)
{
    struct fixture t;
    set_up(&t);
    t.f.free_bytes = 0;
    assert_false(keyring_rotate(t.k, keys_parse(KEY_B, &t.random), t.error, sizeof t.error));
    assert_true(master_keys_current_id(keyring_master_keys(t.k)) == ID_A);
    keyring_new_file_key(t.k, "file", &t.id, &t.key);
    assert_true(reopen(&t, KEY_A));
    expect_same_key(&t, &t.id, &t.key);
    tear_down(&t);
}

TEST(one_damaged_copy_is_repaired_and_two_are_not_mistaken_for_a_wrong_key)
{
    struct fixture t;
    set_up(&t);
    for (uint64_t at = 0; at < 2 * IO_BLOCK; at += at % IO_BLOCK < 160 ? 1 : 984) {
        fake_flip(&t.f, KEYRING_FILE, at);
        assert_true(reopen(&t, KEY_A));
        expect_same_key(&t, &t.id, &t.key);
    }
    fake_flip(&t.f, KEYRING_FILE, 24);
    t.f.free_bytes = 0;
    assert_true(reopen(&t, KEY_A)); /* The repair fails, but the node can start. */
    fake_flip(&t.f, KEYRING_FILE, IO_BLOCK + 24);
    assert_false(reopen(&t, KEY_A));
    assert_non_null(strstr(t.error, "is damaged"));
    tear_down(&t);
}

struct worker {
    struct keyring *k;
    atomic_bool stop;
    atomic_uint rounds;
    bool wrong;
};

static void *use_keys(void *ctx)
{
    struct worker *w = ctx;
    struct master_keys *m = keyring_master_keys(w->k);
    for (; !w->stop; w->rounds++) {
        struct file_key_id id;
        struct wrapped_key wrapped;
        struct crypto_key key, back;
        keyring_new_file_key(w->k, "file", &id, &key);
        w->wrong |= !keyring_file_key(w->k, "file", &id, &back) || memcmp(&key, &back, sizeof key);
        master_keys_new_key(m, "object", &key, &wrapped);
        w->wrong |= master_keys_unwrap(m, "object", &wrapped, &back) != UNWRAP_OK ||
                    memcmp(&key, &back, sizeof key);
    }
    return NULL;
}

static struct master_keys *with_system_random(const char *text)
{
    char error[256];
    return master_keys_parse(bytes_str(text), crypto_system_random(), error, sizeof error);
}

TEST(another_thread_can_use_the_keys_during_rotations)
{
    struct fake_io f;
    struct worker w = {0};
    pthread_t thread;
    char error[512];
    fake_init(&f, 1);
    assert_true(keyring_open(&f.io, with_system_random(KEY_A KEY_B), &w.k, error, sizeof error));
    assert_int_equal(pthread_create(&thread, NULL, use_keys, &w), 0);
    while (!w.rounds) sched_yield();
    for (int i = 0; i < 300; i++)
        assert_true(keyring_rotate(w.k, with_system_random(i % 2 ? KEY_A KEY_B : KEY_B KEY_A),
                                   error, sizeof error));
    w.stop = true;
    pthread_join(thread, NULL);
    assert_false(w.wrong);
    keyring_free(w.k);
    fake_deinit(&f);
}
