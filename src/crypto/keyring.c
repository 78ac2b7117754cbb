/* The file "keys" holds two identical copies, each padded to whole disk blocks:
 *
 *   magic:8 checksum:8 version:4 count:4 forbids plaintext:1 wrapped key:80
 *   sealed data keys:32*count tag:16
 *
 * The checksum covers the rest of the copy, and distinguishes damage from a wrong master key. The
 * file is replaced by renaming, so a crash leaves the old file or the new one. */
#include "crypto/keyring.h"

#include "base/advice.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/io.h"
#include "base/mem.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>

#define NEW_FILE       KEYRING_FILE ".new"
#define MAGIC          "SYNODKEY"
#define VERSION        1u
#define PURPOSE        "data keys"
#define COPIES         2
#define CHECKED_OFFSET 16
#define DATA_KEYS_MAX  100000u /* one per rotation */
#define FILE_BYTES_MAX (COPIES * (DATA_KEYS_MAX * CRYPTO_KEY_BYTES + 2 * IO_BLOCK))
#define NUMBER_BYTES   4 /* in a file_key_id */

#define FAIL(...) (snprintf(error, error_size, __VA_ARGS__), false)

struct data_keys {
    struct crypto_key *key; /* by number; new files use the last one */
    uint32_t count;
    bool forbids_plaintext;
};

struct keyring {
    struct io *io;
    struct master_keys *masters;
    pthread_mutex_t mutex; /* protects `data` */
    struct data_keys data;
    pthread_mutex_t saving;   /* held while the file is written; protects the fields below */
    uint64_t saved_master_id; /* the master key that wraps the file */
    bool needs_repair;        /* the file is missing, or one of its copies is damaged */
};

struct stored_copy {
    uint32_t version, count;
    bool forbids_plaintext;
    struct wrapped_key wrapped;
    struct bytes sealed;
};

static void data_keys_deinit(struct data_keys *d)
{
    crypto_erase(d->key, d->count * sizeof *d->key);
    mem_free(d->key);
}

/* The tag of the data keys covers the flag, so that nobody can clear it. */
static struct bytes associated_data(const struct data_keys *d)
{
    return d->forbids_plaintext ? BYTES(MAGIC "\1") : BYTES(MAGIC "\0");
}

/* ---- reading ---- */

static int read_file(struct io *io, struct buf *out)
{
    struct io_file *f;
    int error = io_file_open(io, KEYRING_FILE, 0, &f);
    if (error) return error;
    uint64_t size = io_file_size(io, f);
    int64_t got = size > FILE_BYTES_MAX ? -EFBIG : 0;
    if (size && !got) got = io_file_read_blocking(io, f, buf_reserve(out, size), size, 0);
    io_file_close(io, f);
    if (got < 0) return (int)got;
    out->size = (size_t)got;
    return 0;
}

static bool copy_decode(struct bytes in, struct stored_copy *copy)
{
    struct reader r = reader_of(in);
    if (!bytes_equal(reader_take(&r, 8), BYTES(MAGIC))) return false;
    uint64_t checksum = reader_u64(&r);
    if (r.bad || checksum != hash64(bytes_of(r.at, reader_remaining(&r)), 0)) return false;
    struct stored_copy c = {.version = reader_u32(&r)};
    if (c.version == VERSION) {
        c.count = reader_u32(&r);
        c.forbids_plaintext = reader_u8(&r);
        struct bytes wrapped = reader_take(&r, sizeof c.wrapped);
        c.sealed = reader_take(&r, (size_t)c.count * CRYPTO_KEY_BYTES + AEAD_TAG_BYTES);
        if (r.bad || !c.count) return false;
        memcpy(&c.wrapped, wrapped.data, wrapped.size);
    }
    *copy = c;
    return true;
}

/* Sets *copy to a valid copy, if there is one. Returns the number of valid copies. */
static size_t file_decode(struct bytes file, struct stored_copy *copy)
{
    size_t size = file.size / COPIES, valid = 0;
    for (size_t i = 0; size && i < COPIES; i++)
        valid += copy_decode(bytes_of(file.data + i * size, size), copy);
    return valid;
}

bool keyring_file_forbids_plaintext(struct bytes file)
{
    struct stored_copy copy = {0};
    return file_decode(file, &copy) && copy.forbids_plaintext;
}

static bool fail_damaged(char *error, size_t error_size)
{
    return FAIL("the file '" KEYRING_FILE "' in the data directory is damaged, so the node's data "
                "cannot be decrypted; put a copy of the file back, or " ADVICE_REJOIN);
}

static bool fail_master_key(struct keyring *k, uint64_t needed, char *error, size_t error_size)
{
    if (!k->masters)
        return FAIL("the data directory is encrypted with master key %016" PRIx64
                    ", but no key was given; pass that key with --encryption-key-file or "
                    "--encryption-key-command",
                    needed);
    return FAIL("wrong encryption key: the data directory is encrypted with master key %016" PRIx64
                ", which is not among the given keys (the first is %016" PRIx64
                "); add that key, on any line",
                needed, master_keys_current_id(k->masters));
}

static bool decrypt_file(struct keyring *k, struct bytes file, char *error, size_t error_size)
{
    struct stored_copy copy = {0};
    struct crypto_key key;
    size_t valid = file_decode(file, &copy);
    if (!valid) return fail_damaged(error, error_size);
    if (copy.version != VERSION)
        return FAIL("the file '" KEYRING_FILE "' has format version %u, but this program reads "
                    "version %u; run the release of synod that wrote it",
                    copy.version, VERSION);
    k->needs_repair = valid < COPIES;
    k->saved_master_id = wrapped_key_master_id(&copy.wrapped);
    enum unwrap_result result = master_keys_unwrap(k->masters, PURPOSE, &copy.wrapped, &key);
    if (result == UNWRAP_UNKNOWN_MASTER_KEY)
        return fail_master_key(k, k->saved_master_id, error, error_size);
    k->data =
        (struct data_keys){mem_alloc(copy.count * sizeof key), copy.count, copy.forbids_plaintext};
    bool authentic = result == UNWRAP_OK && aead_open_single(&key, associated_data(&k->data),
                                                             copy.sealed, (uint8_t *)k->data.key);
    crypto_erase(&key, sizeof key);
    return authentic || fail_damaged(error, error_size);
}

bool keyring_file_check(struct bytes file, struct master_keys *masters, char *error,
                        size_t error_size)
{
    struct keyring k = {.masters = masters};
    bool good = decrypt_file(&k, file, error, error_size);
    data_keys_deinit(&k.data);
    return good;
}

bool keyring_load(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                  size_t error_size)
{
    SCOPED_BUF file = {0};
    struct keyring *k = mem_alloc(sizeof *k);
    *k = (struct keyring){.io = io, .masters = masters, .needs_repair = true};
    pthread_mutex_init(&k->mutex, NULL);
    pthread_mutex_init(&k->saving, NULL);
    int result = read_file(io, &file);
    bool good = result == -ENOENT;
    if (!result)
        good = decrypt_file(k, buf_bytes(&file), error, error_size);
    else if (!good)
        good = FAIL("cannot read the file '" KEYRING_FILE "' in the data directory: %s; check its "
                    "permissions and the disk",
                    strerror(-result));
    *out = good && masters ? k : NULL;
    if (!*out) keyring_free(k);
    return good;
}

bool keyring_is_new(const struct keyring *k)
{
    return k->data.count == 0;
}

struct keyring *keyring_new_temporary(struct crypto_random random)
{
    char hex[2 * CRYPTO_KEY_BYTES], error[1];
    random.fill(random.ctx, hex, sizeof hex);
    for (size_t i = 0; i < sizeof hex; i++) hex[i] = "0123456789abcdef"[hex[i] & 15];
    struct keyring *k = mem_alloc(sizeof *k);
    *k = (struct keyring){
        .masters = master_keys_parse(bytes_of(hex, sizeof hex), random, error, sizeof error),
        .data = {mem_alloc(sizeof *k->data.key), 1}};
    ASSERT(k->masters);
    crypto_erase(hex, sizeof hex);
    pthread_mutex_init(&k->mutex, NULL);
    pthread_mutex_init(&k->saving, NULL);
    keyring_random(k, k->data.key, sizeof *k->data.key);
    return k;
}

void keyring_free(struct keyring *k)
{
    if (!k) return;
    data_keys_deinit(&k->data);
    master_keys_free(k->masters);
    pthread_mutex_destroy(&k->mutex);
    pthread_mutex_destroy(&k->saving);
    mem_free(k);
}

/* ---- writing ---- */

static void copy_encode(struct master_keys *masters, const struct data_keys *d, struct buf *out)
{
    struct crypto_key key;
    struct wrapped_key wrapped;
    struct bytes plain = bytes_of(d->key, d->count * sizeof *d->key);
    master_keys_new_key(masters, PURPOSE, &key, &wrapped);
    buf_append_bytes(out, BYTES(MAGIC));
    buf_u64(out, 0);
    buf_u32(out, VERSION);
    buf_u32(out, d->count);
    buf_u8(out, d->forbids_plaintext);
    buf_append(out, &wrapped, sizeof wrapped);
    aead_seal_single(&key, associated_data(d), plain,
                     buf_reserve(out, plain.size + AEAD_TAG_BYTES));
    out->size += plain.size + AEAD_TAG_BYTES;
    crypto_erase(&key, sizeof key);
    while (out->size % IO_BLOCK) buf_u8(out, 0);
    uint64_t checksum =
        htole64(hash64(bytes_of(out->data + CHECKED_OFFSET, out->size - CHECKED_OFFSET), 0));
    memcpy(out->data + CHECKED_OFFSET - sizeof checksum, &checksum, sizeof checksum);
}

static int replace_file(struct io *io, struct bytes copy)
{
    struct io_file *f;
    (void)io_file_remove(io, NEW_FILE);
    int error = io_file_open(io, NEW_FILE, COPIES * copy.size, &f);
    if (error) return error;
    for (size_t i = 0; i < COPIES && !error; i++)
        error = io_file_write_blocking(io, f, copy.data, copy.size, i * copy.size);
    io_file_close(io, f);
    return error ? error : io_file_rename(io, NEW_FILE, KEYRING_FILE);
}

/* Returns a copy of the keys, optionally with a new one. */
static struct data_keys data_keys_copy(const struct data_keys *from, struct master_keys *masters,
                                       bool adds_key)
{
    struct data_keys d = *from;
    adds_key &= from->count < DATA_KEYS_MAX;
    d.count += adds_key;
    d.key = mem_alloc(d.count * sizeof *d.key);
    if (from->count) memcpy(d.key, from->key, from->count * sizeof *d.key);
    if (adds_key) master_keys_random(masters, &d.key[d.count - 1], sizeof *d.key);
    return d;
}

bool keyring_file_rotate(struct bytes file, struct master_keys *masters, struct buf *out,
                         char *error, size_t error_size)
{
    struct keyring k = {.masters = masters};
    bool good = decrypt_file(&k, file, error, error_size);
    if (good && k.saved_master_id != master_keys_current_id(masters)) {
        SCOPED_BUF copy = {0};
        struct data_keys d = data_keys_copy(&k.data, masters, true);
        copy_encode(masters, &d, &copy);
        data_keys_deinit(&d);
        for (size_t i = 0; i < COPIES; i++) buf_append_bytes(out, buf_bytes(&copy));
    }
    data_keys_deinit(&k.data);
    return good;
}

/* Brings the file up to date with `masters`. A new master key gets a new data key, so that the old
 * master key and an old copy of the file cannot decrypt later files. The caller holds k->saving. */
static bool save_with(struct keyring *k, struct master_keys *masters, bool forbid_plaintext,
                      char *error, size_t error_size)
{
    uint64_t master_id = master_keys_current_id(masters);
    bool adds_key = !k->data.count || master_id != k->saved_master_id;
    if (!adds_key && !k->needs_repair && !forbid_plaintext) return true;

    struct data_keys d = data_keys_copy(&k->data, masters, adds_key);
    d.forbids_plaintext |= forbid_plaintext;
    struct buf copy = {0};
    copy_encode(masters, &d, &copy);
    int failed = replace_file(k->io, buf_bytes(&copy));
    buf_deinit(&copy);
    k->needs_repair = failed; /* A failed rename may have taken effect. */
    if (!failed) {
        pthread_mutex_lock(&k->mutex);
        struct data_keys old = k->data;
        k->data = d;
        pthread_mutex_unlock(&k->mutex);
        k->saved_master_id = master_id;
        d = old;
    }
    data_keys_deinit(&d);
    return !failed || FAIL("cannot write the file '" KEYRING_FILE "' in the data directory: %s; "
                           "check the free space and permissions",
                           strerror(-failed));
}

bool keyring_save(struct keyring *k, char *error, size_t error_size)
{
    pthread_mutex_lock(&k->saving);
    bool only_repairs = k->data.count && k->saved_master_id == master_keys_current_id(k->masters);
    bool saved = save_with(k, k->masters, false, error, error_size);
    pthread_mutex_unlock(&k->saving);
    return saved || only_repairs;
}

bool keyring_open(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                  size_t error_size)
{
    if (!keyring_load(io, masters, out, error, error_size)) return false;
    if (!*out || keyring_save(*out, error, error_size)) return true;
    keyring_free(*out);
    *out = NULL;
    return false;
}

bool keyring_rotate(struct keyring *k, struct master_keys *fresh, char *error, size_t error_size)
{
    pthread_mutex_lock(&k->saving);
    bool saved = save_with(k, fresh, false, error, error_size);
    if (saved) master_keys_swap(k->masters, fresh);
    pthread_mutex_unlock(&k->saving);
    master_keys_free(fresh);
    return saved;
}

bool keyring_forbid_plaintext(struct keyring *k, char *error, size_t error_size)
{
    pthread_mutex_lock(&k->saving);
    bool saved = save_with(k, k->masters, true, error, error_size);
    pthread_mutex_unlock(&k->saving);
    return saved;
}

bool keyring_forbids_plaintext(struct keyring *k)
{
    if (!k) return false;
    pthread_mutex_lock(&k->mutex);
    bool forbids = k->data.forbids_plaintext;
    pthread_mutex_unlock(&k->mutex);
    return forbids;
}

/* ---- the keys of files ---- */

struct master_keys *keyring_master_keys(struct keyring *k)
{
    return k ? k->masters : NULL;
}

void keyring_random(struct keyring *k, void *out, size_t size)
{
    master_keys_random(k->masters, out, size);
}

bool keyring_file_key(struct keyring *k, const char *purpose, const struct file_key_id *id,
                      struct crypto_key *key)
{
    struct reader r = reader_of(bytes_of(id->bytes, NUMBER_BYTES));
    uint32_t number = reader_u32(&r);
    pthread_mutex_lock(&k->mutex);
    bool known = number < k->data.count;
    if (known) crypto_derive(&k->data.key[number], purpose, bytes_of(id, sizeof *id), key);
    pthread_mutex_unlock(&k->mutex);
    return known;
}

void keyring_new_file_key(struct keyring *k, const char *purpose, struct file_key_id *id,
                          struct crypto_key *key)
{
    pthread_mutex_lock(&k->mutex);
    uint32_t number = htole32(k->data.count - 1);
    pthread_mutex_unlock(&k->mutex);
    memcpy(id->bytes, &number, NUMBER_BYTES);
    keyring_random(k, id->bytes + NUMBER_BYTES, sizeof id->bytes - NUMBER_BYTES);
    bool keyring_was_saved = keyring_file_key(k, purpose, id, key);
    ASSERT(keyring_was_saved);
}
