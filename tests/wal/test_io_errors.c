/* Runs one life of a WAL again and again, and fails a different file operation each time. A failure
 * may prevent a start, fail a read or cost a retained segment. It must not lose an entry that
 * recovery needs, leak a descriptor, or leave data on disk that the WAL reports as erased. */
#include "crypto/keys.h"

#include "rig.h"

#include <errno.h>

#define SEGMENT (8 * IO_BLOCK)
#define SECRET  "secret"

struct life {
    struct rig g;
    uint64_t last; /* of group 1, whose entries are flushed at once; group 2 is never flushed */
};

static bool has_failed_since(const struct rig *g, uint32_t operations)
{
    return operations < g->f.fail_end && g->f.operations > g->f.fail_from;
}

static void start(struct rig *g)
{
    for (uint32_t before = g->f.operations;; before = g->f.operations) {
        enum wal_open_result result = rig_open(g);
        if (result == WAL_OPENED) return;
        assert_int_equal(result, WAL_E_IO);
        assert_true(has_failed_since(g, before));
        assert_non_null(strstr(g->error, strerror(g->f.failure)));
        assert_int_equal(g->f.opened, 0);
    }
}

static const char *file_with_secret(const struct rig *g)
{
    for (const struct fake_file *f = g->f.file; f < g->f.file + g->f.file_count; f++)
        if (f->data && memmem(f->data, f->size, SECRET, strlen(SECRET))) return f->name;
    return NULL;
}

/* Time advances only to the WAL's own deadlines, so a retry without a deadline never happens. */
static void settle(struct rig *g)
{
    rig_settle(g);
    for (int waits = 0; wal_deadline(g->l) != UINT64_MAX; waits++) {
        assert_true(waits < 100);
        assert_true(!g->l->stale_below || wal_is_erasing(g->l) || !file_with_secret(g));
        if (g->f.now < wal_deadline(g->l)) g->f.now = wal_deadline(g->l);
        rig_settle(g);
    }
    assert_int_equal(wal_synced(g->l), wal_appended(g->l));
}

static void append(struct life *t, int count, const char *value)
{
    char text[250];
    while (count--) {
        snprintf(text, sizeof text, "%s %0200llu", value, (unsigned long long)++t->last);
        rig_append_entry(&t->g, 1, t->last, 1, text);
        if (count % 4) continue;
        settle(&t->g);
        wal_set_needs(t->g.l, 1, 1, t->last + 1);
    }
}

static void read_some(struct life *t)
{
    for (uint64_t position = 1; position <= t->last; position += 30) {
        uint32_t before = t->g.f.operations;
        const char *got = rig_read(&t->g, 1, position);
        if (strcmp(got, "-") == 0)
            assert_true(has_failed_since(&t->g, before));
        else
            assert_int_equal(atoi(got + strlen(SECRET)), position);
    }
}

static void restart(struct life *t)
{
    rig_crash(&t->g, 0);
    start(&t->g);
    assert_int_equal(rig_replayed_promise(&t->g, 2), 5);
    assert_non_null(rig_replayed_entry(&t->g, 2, 1));
}

/* Returns the number of file operations. */
static uint32_t live(uint32_t fail_from, uint32_t failures, int error, bool encrypts)
{
    struct life t = {0};
    struct rig *g = &t.g;
    rig_init(g, 1, SEGMENT);
    struct keyring *keyring = encrypts ? keys_open(&g->f.io, KEY_A, &g->f.random) : NULL;
    g->options.quota_bytes = 3 * SEGMENT;
    g->f.fail_from = fail_from, g->f.fail_end = fail_from + failures, g->f.failure = error;
    g->f.fails_late = error == ENOSPC;
    start(g);
    rig_append_promise(g, 2, 5);
    rig_append_entry(g, 2, 1, 4, "cold");
    append(&t, 80, SECRET);
    read_some(&t);
    g->options.keyring = keyring;
    restart(&t);
    wal_set_floor(g->l, 2, 2);
    if (!encrypts) wal_begin_erasure(g->l);
    for (int round = 0; round < 6; round++) {
        wal_set_floor(g->l, 1, t.last + 1);
        append(&t, 4, "public");
    }
    assert_false(wal_is_erasing(g->l));
    if (file_with_secret(g))
        fail_msg("%s keeps erased data after operation %u has failed", file_with_secret(g),
                 fail_from);
    wal_free(g->l);
    g->l = NULL;
    assert_int_equal(g->f.opened, 0);
    rig_deinit(g);
    return g->f.operations;
}

static void fail_each_operation(bool encrypts)
{
    uint32_t operations = live(0, 0, 0, encrypts);
    assert_true(operations > 50);
    for (uint32_t n = 0; n < operations; n++) {
        live(n, 1, EIO, encrypts);
        live(n, 1, ENOSPC, encrypts);
        live(n, 4, EDQUOT, encrypts);
    }
}

TEST(an_erasure_is_complete_whichever_file_operation_fails)
{
    fail_each_operation(false);
}

TEST(no_plaintext_remains_whichever_file_operation_fails)
{
    fail_each_operation(true);
}

static void create_file(struct rig *g, const char *name, uint64_t bytes)
{
    struct io_file *file;
    assert_int_equal(io_file_open(&g->f.io, name, bytes, &file), 0);
    io_file_close(&g->f.io, file);
}

TEST(an_incomplete_new_segment_is_replaced_and_foreign_files_are_left_alone)
{
    static const char *const foreign[] = {"log-", "log-000001.copy", "retained-1",
                                          "log-0000000000000000000000000000000000000001"};
    struct rig g;
    rig_init(&g, 1, SEGMENT);
    for (int i = 0; i < 4; i++) create_file(&g, foreign[i], IO_BLOCK);
    rig_start(&g);
    create_file(&g, "log-000002", IO_BLOCK);
    settle(&g);
    assert_int_equal(fake_find(&g.f, "log-000002")->size, SEGMENT);
    for (int i = 0; i < 4; i++) assert_non_null(fake_find(&g.f, foreign[i]));
    rig_deinit(&g);
}

TEST(an_erasure_that_begins_on_a_full_disk_ends_once_there_is_space)
{
    struct life t = {0};
    struct rig *g = &t.g;
    rig_init(g, 1, SEGMENT);
    rig_start(g);
    rig_append_entry(g, 2, 1, 1, SECRET);
    append(&t, 16, SECRET);
    g->f.free_bytes = 0;
    wal_set_reserve(g->l, SEGMENT, SEGMENT);
    wal_set_floor(g->l, 1, t.last + 1);
    wal_begin_erasure(g->l);
    rig_settle(g);
    g->f.free_bytes = -EIO; /* An unknown amount changes nothing. */
    wal_set_reserve(g->l, SEGMENT, SEGMENT);
    rig_settle(g);
    assert_true(wal_is_erasing(g->l) && wal_space_state(g->l) != WAL_SPACE_OK);
    assert_string_equal(rig_read(g, 2, 1), SECRET);
    g->f.free_bytes = 100 * SEGMENT;
    wal_set_reserve(g->l, SEGMENT, SEGMENT);
    wal_set_floor(g->l, 2, 2);
    for (int round = 0; round < 6; round++) {
        wal_set_floor(g->l, 1, t.last + 1);
        append(&t, 4, "public");
    }
    assert_false(wal_is_erasing(g->l) || file_with_secret(g));
    rig_deinit(g);
}

TEST(the_erasure_of_a_large_file_fails_if_an_early_part_cannot_be_overwritten)
{
    enum { BYTES = 4 << 20 };
    struct rig g;
    struct io_file *file;
    rig_init(&g, 1, SEGMENT);
    assert_int_equal(io_file_open(&g.f.io, "large", BYTES, &file), 0);
    for (size_t at = 0; at < BYTES; at += IO_BLOCK)
        memcpy(fake_find(&g.f, "large")->data + at, SECRET, strlen(SECRET));
    g.f.fail_from = g.f.operations, g.f.fail_end = g.f.operations + 2, g.f.failure = EIO;
    assert_int_equal(wal_erase_file(&g.f.io, file, BYTES), -EIO);
    assert_int_equal(wal_erase_file(&g.f.io, file, BYTES), 0);
    assert_null(file_with_secret(&g));
    io_file_close(&g.f.io, file);
    rig_deinit(&g);
}

/* Only the later of two writes reaches the disk. It begins a segment, which recovery discards. */
TEST(a_segment_beyond_a_torn_tail_stays_discarded_whichever_operation_of_the_start_fails)
{
    char large[3 * IO_BLOCK] = "";
    memset(large, 'x', sizeof large - 1000);
    for (uint32_t nth = 0, has_failed = true; has_failed; nth++) {
        struct rig g;
        rig_init(&g, 1, SEGMENT);
        rig_start(&g);
        rig_append_entry(&g, 1, 1, 1, "kept");
        settle(&g);
        for (uint64_t position = 2; position <= 3; position++) {
            rig_append_entry(&g, 1, position, 1, large);
            wal_end_iteration(g.l);
        }
        assert_int_equal(g.l->in_flight_count, 2);
        rig_crash(&g, 2);
        g.f.fail_from = g.f.operations + nth, g.f.fail_end = g.f.fail_from + 1, g.f.failure = EIO;
        start(&g);
        has_failed = g.f.operations > g.f.fail_from;
        rig_append_entry(&g, 1, 2, 2, "new");
        settle(&g);
        rig_crash(&g, 0);
        start(&g);
        assert_string_equal(rig_read(&g, 1, 2), "new");
        assert_null(rig_replayed_entry(&g, 1, 3));
        rig_deinit(&g);
    }
}
