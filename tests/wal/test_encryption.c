/* Encryption of the WAL. test_random.c also runs its model with encryption. */
#include "crypto/keys.h"

#include "base/mem.h"
#include "rig.h"

#define SEGMENT (16 * IO_BLOCK)
#define SECRET  "a value that must not reach the disk"

static void turn_on(struct rig *g)
{
    g->options.keyring = keys_open(&g->f.io, KEY_A, &g->f.random);
}

static void start_encrypted(struct rig *g)
{
    rig_init(g, 1, SEGMENT);
    turn_on(g);
    rig_start(g);
    rig_settle(g);
}

static void idle(struct rig *g)
{
    for (int i = 0; i < 20; i++) {
        g->f.now += WAL_IDLE_NS;
        rig_settle(g);
    }
}

static bool disk_contains(const struct rig *g, struct bytes text)
{
    for (uint32_t i = 0; i < g->f.file_count; i++) {
        const struct fake_file *f = &g->f.file[i];
        if (f->data && memmem(f->data, f->size, text.data, text.size)) return true;
    }
    return false;
}

static uint64_t plaintext_bytes(const struct rig *g)
{
    struct wal_stats stats;
    wal_stats(g->l, &stats);
    return stats.plaintext_bytes;
}

/* Returns the bytes on disk of the entry of group 1 at `position`. */
static uint8_t *stored(struct rig *g, uint64_t position)
{
    const struct wal_location *p = index_find(index_group(g->l, 1), position);
    const struct wal_segment *s = wal_segment_of(g->l, wal_location_sequence(g->l, p));
    return fake_find(&g->f, s->name)->data + p->offset;
}

TEST(an_entry_is_readable_alone_but_neither_it_nor_its_hash_is_on_disk)
{
    struct rig g;
    struct wal_record r = rig_entry(1, 2, 1, BYTES(SECRET));
    r.entry.hash = 0x1122334455667788;
    start_encrypted(&g);
    rig_append_entry(&g, 1, 1, 1, "before");
    wal_append(g.l, &r);
    assert_string_equal(rig_read(&g, 1, 2), SECRET); /* from memory */
    idle(&g);
    assert_false(disk_contains(&g, BYTES(SECRET)));
    assert_false(disk_contains(&g, bytes_of(&r.entry.hash, 8)));
    rig_crash(&g, 0);
    rig_start(&g);
    EXPECT_BYTES(rig_replayed_entry(&g, 1, 2)->value, SECRET);
    stored(&g, 1)[20] ^= 1;
    assert_string_equal(rig_read(&g, 1, 1), "-");
    assert_string_equal(rig_read(&g, 1, 2), SECRET);
    rig_deinit(&g);
}

/* The restored disk is the hardest case: the key, the offset, the epoch and the record repeat. */
TEST(a_restored_disk_encrypts_the_same_record_at_the_same_offset_differently)
{
    struct rig g;
    uint8_t ciphertext[2][32], *place[2];
    start_encrypted(&g);
    rig_crash(&g, 0);
    uint8_t *segment = fake_find(&g.f, "log-000001")->data, *copy = mem_dup(segment, SEGMENT);
    for (int run = 0; run < 2; run++) {
        memcpy(segment, copy, SEGMENT);
        rig_start(&g);
        rig_append_entry(&g, 1, 1, 1, SECRET);
        rig_settle(&g);
        place[run] = stored(&g, 1);
        memcpy(ciphertext[run], place[run] + WAL_RECORD_HEADER_SIZE, sizeof ciphertext[run]);
        rig_crash(&g, 0);
    }
    assert_ptr_equal(place[0], place[1]);
    assert_memory_not_equal(ciphertext[0], ciphertext[1], sizeof ciphertext[0]);
    mem_free(copy);
    rig_deinit(&g);
}

TEST(each_use_of_a_recycled_file_has_its_own_key)
{
    struct rig g;
    struct file_key_id seen[8];
    start_encrypted(&g);
    for (uint64_t position = 1; g.l->segment[0]->sequence < 8; position++) {
        seen[g.l->segment[0]->sequence] = g.l->segment[0]->key_id;
        rig_append_entry(&g, 1, position, 1, SECRET);
        wal_set_floor(g.l, 1, position);
        rig_settle(&g);
    }
    assert_true(g.l->next_name <= 4);
    for (int i = 1; i < 8; i++)
        for (int j = 1; j < i; j++) assert_memory_not_equal(&seen[i], &seen[j], sizeof *seen);
    rig_deinit(&g);
}

/* Writes two entries in one block, and returns that block after a crash. */
static uint8_t *write_block(struct rig *g, bool proven)
{
    start_encrypted(g);
    rig_append_entry(g, 1, 1, 1, SECRET);
    rig_append_entry(g, 1, 2, 1, SECRET);
    rig_settle(g);
    if (proven) idle(g);
    uint8_t *block = stored(g, 1) - sizeof(struct wal_block_header) - sizeof(struct wal_block_seal);
    rig_crash(g, 0);
    return block;
}

TEST(damage_is_a_torn_write_in_the_last_block_and_corruption_before_it)
{
    for (int proven = 0; proven < 2; proven++) {
        struct rig g;
        write_block(&g, proven)[150] ^= 1;
        assert_int_equal(rig_open(&g), proven ? WAL_E_CORRUPT : WAL_OPENED);
        assert_non_null(strstr(g.error, proven ? "is damaged" : "torn tail"));
        rig_deinit(&g);
    }
}

enum forgery { FLIP_BIT, DROP_RECORD, CUT_SEAL, SWAP_RECORDS, FORGERIES };

TEST(an_altered_block_with_a_correct_checksum_is_corruption_even_at_the_tail)
{
    for (int forgery = 0; forgery < FORGERIES; forgery++) {
        struct rig g;
        struct wal_block_header h;
        uint8_t *block = write_block(&g, false), first[256];
        uint8_t *records = block + sizeof h + sizeof(struct wal_block_seal);
        memcpy(&h, block, sizeof h);
        uint32_t size = (h.payload - (uint32_t)sizeof(struct wal_block_seal)) / 2;
        if (forgery == FLIP_BIT) records[size - AEAD_TAG_BYTES - 1] ^= 1;
        if (forgery == DROP_RECORD) h.count--, h.payload -= size;
        if (forgery == CUT_SEAL) h.payload = 1;
        if (forgery == SWAP_RECORDS) {
            memcpy(first, records, size);
            memcpy(records, records + size, size);
            memcpy(records + size, first, size);
        }
        wal_block_encode(&h, block);
        assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
        assert_non_null(strstr(g.error, "fails authentication"));
        rig_deinit(&g);
    }
}

TEST(a_change_of_any_byte_of_a_block_is_corruption_despite_a_correct_checksum)
{
    struct rig g;
    struct wal_block_header h;
    uint8_t *block = write_block(&g, false);
    memcpy(&h, block, sizeof h);
    for (size_t at = sizeof h; at < sizeof h + h.payload; at++) {
        block[at] ^= 0x40;
        wal_block_encode(&h, block);
        assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
        block[at] ^= 0x40;
    }
    wal_block_encode(&h, block);
    rig_start(&g);
    rig_deinit(&g);
}

TEST(an_encrypted_wal_opens_neither_without_keys_nor_with_other_keys)
{
    struct rig g;
    struct keyring *k;
    write_block(&g, true);
    keyring_free(g.options.keyring);
    g.options.keyring = NULL;
    assert_int_equal(rig_open(&g), WAL_E_FORMAT);
    assert_non_null(strstr(g.error, "a key that is not in the file"));
    assert_false(
        wal_load_keyring(&g.f.io, keys_parse(KEY_B, &g.f.random), &k, g.error, sizeof g.error));
    assert_int_equal(io_file_remove(&g.f.io, KEYRING_FILE), 0);
    turn_on(&g);
    assert_int_not_equal(rig_open(&g), WAL_OPENED);
    rig_deinit(&g);
}

TEST(a_missing_file_of_keys_is_not_replaced_by_a_new_one)
{
    struct rig g;
    struct keyring *k;
    write_block(&g, true);
    assert_int_equal(io_file_remove(&g.f.io, KEYRING_FILE), 0);
    struct master_keys *masters[] = {NULL, keys_parse(KEY_A, &g.f.random)};
    for (int i = 0; i < 2; i++) {
        assert_false(wal_load_keyring(&g.f.io, masters[i], &k, g.error, sizeof g.error));
        assert_non_null(strstr(g.error, "'keys' is missing"));
    }
    rig_deinit(&g);
}

TEST(an_unencrypted_wal_is_rejected_once_the_node_was_completely_encrypted)
{
    struct rig g;
    rig_init(&g, 1, SEGMENT);
    rig_start(&g);
    rig_append_entry(&g, 1, 1, 1, "forged");
    idle(&g);
    rig_crash(&g, 0);
    turn_on(&g);
    assert_true(keyring_forbid_plaintext(g.options.keyring, g.error, sizeof g.error));
    assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
    assert_non_null(strstr(g.error, "is not encrypted"));
    rig_deinit(&g);
}

/* The salt is the only difference between the two writes, which have the same key and offset. */
TEST(a_record_that_replaces_a_torn_tail_has_another_nonce)
{
    struct rig g;
    struct wal_block_seal torn, next;
    uint8_t *block = write_block(&g, false);
    memcpy(&torn, block + sizeof(struct wal_block_header), sizeof torn);
    block[150] ^= 1;
    assert_int_equal(rig_open(&g), WAL_OPENED);
    rig_append_entry(&g, 1, 1, 1, SECRET);
    rig_settle(&g);
    assert_in_range(stored(&g, 1) - block, 0, IO_BLOCK);
    memcpy(&next, block + sizeof(struct wal_block_header), sizeof next);
    assert_int_not_equal(torn.salt, next.salt);
    rig_deinit(&g);
}

/* Leaves plaintext in a spare file and in live segments, and restarts with encryption. Entries from
 * the returned position on are still needed. */
static uint64_t turn_on_after_plaintext(struct rig *g)
{
    rig_init(g, 1, SEGMENT);
    rig_start(g);
    for (uint64_t position = 1; position <= 50; position++) {
        rig_append_entry(g, 1, position, 1, SECRET);
        rig_settle(g);
    }
    wal_set_floor(g->l, 1, 48);
    rig_append_promise(g, 1, 9);
    idle(g);
    rig_crash(g, 0);
    turn_on(g);
    rig_start(g);
    wal_set_floor(g->l, 1, 48);
    assert_true(plaintext_bytes(g) > 0 && disk_contains(g, BYTES(SECRET)));
    return 48;
}

TEST(an_idle_wal_erases_all_its_plaintext_and_keeps_what_is_needed)
{
    struct rig g;
    uint64_t first = turn_on_after_plaintext(&g);
    idle(&g);
    assert_int_equal(plaintext_bytes(&g), 0);
    assert_false(disk_contains(&g, BYTES(SECRET)));
    assert_true(wal_deadline(g.l) == wal_end_deadline(g.l));
    rig_crash(&g, 0);
    rig_start(&g);
    EXPECT_BYTES(rig_replayed_entry(&g, 1, first)->value, SECRET);
    assert_int_equal(rig_replayed_promise(&g, 1), 9);
    rig_deinit(&g);
}

TEST(a_crash_at_any_step_of_the_conversion_leaves_no_plaintext_behind)
{
    for (int steps = 0; steps < 16; steps++) {
        struct rig g;
        uint64_t first = turn_on_after_plaintext(&g);
        for (int i = 0; i < steps; i++) {
            g.f.now += WAL_IDLE_NS;
            wal_end_iteration(g.l);
            fake_run(&g.f, 1, false);
            assert_true(plaintext_bytes(&g) > 0 || !disk_contains(&g, BYTES(SECRET)));
        }
        rig_crash(&g, (uint64_t)steps);
        rig_start(&g);
        wal_set_floor(g.l, 1, first);
        idle(&g);
        assert_false(disk_contains(&g, BYTES(SECRET)));
        assert_string_equal(rig_read(&g, 1, first), SECRET);
        rig_deinit(&g);
    }
}

static void append_line(void *text, const char *line)
{
    buf_printf(text, "%s\n", line);
}

TEST(a_dump_shows_every_kind_of_record_of_an_encrypted_wal)
{
    struct rig g;
    SCOPED_BUF text = {0};
    rig_init(&g, 1, SEGMENT);
    turn_on(&g);
    assert_int_equal(wal_print(&g.f.io, g.options.keyring, true, append_line, &text), 2);
    rig_start(&g);
    rig_append_promise(&g, 4, 9);
    wal_drop_group(g.l, 4);
    idle(&g);
    assert_int_equal(wal_print(&g.f.io, g.options.keyring, true, append_line, &text), 0);
    assert_true(bytes_glob(
        BYTES(
            "*no write-ahead log* encrypted\n*promise group=4 replica=7 ballot=9.3*drop group=4*"),
        buf_bytes(&text), false));
    rig_deinit(&g);
}
