/* The segments that the WAL retains beyond its quota for lagging replicas. */
#include "crypto/keys.h"

#include "base/array.h"
#include "rig.h"

#include <errno.h>

#define SEGMENT        (16 * IO_BLOCK)
#define QUOTA_SEGMENTS 3
#define SECRET         "secret"

static void start(struct rig *g, uint64_t seed, bool encrypted)
{
    rig_init(g, seed, SEGMENT);
    g->options.quota_bytes = QUOTA_SEGMENTS * SEGMENT;
    if (encrypted) g->options.keyring = keys_open(&g->f.io, KEY_A, &g->f.random);
    rig_start(g);
    rig_settle(g);
}

static const char *value_of(uint32_t group, uint64_t position, uint64_t round)
{
    static char text[200];
    snprintf(text, sizeof text, SECRET " %u %llu %llu %0150d", group, (unsigned long long)position,
             (unsigned long long)round, 0);
    return text;
}

/* Appends the entries first to last of group 1, four in each block. All are flushed at once, and
 * those from `required` on must be kept. */
static void fill(struct rig *g, uint64_t first, uint64_t last, uint64_t required)
{
    for (uint64_t p = first; p <= last; p++) {
        rig_append_entry(g, 1, p, 1, value_of(1, p, 1));
        if (p % 4 && p != last) continue;
        rig_settle(g);
        wal_set_needs(g->l, 1, required < p + 1 ? required : p + 1, p + 1);
    }
    rig_settle(g);
}

static void expect_entries(struct rig *g, uint64_t first, uint64_t last)
{
    assert_int_equal(wal_first_readable(g->l, 1), first);
    for (uint64_t p = first; p <= last; p++)
        assert_string_equal(rig_read(g, 1, p), value_of(1, p, 1));
}

static struct wal_stats stats_of(const struct rig *g)
{
    struct wal_stats s;
    wal_stats(g->l, &s);
    return s;
}

static uint32_t count_files(const struct rig *g, const char *prefix)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < g->f.file_count; i++)
        count += g->f.file[i].data && strncmp(g->f.file[i].name, prefix, strlen(prefix)) == 0;
    return count;
}

static void restart(struct rig *g)
{
    rig_crash(g, 0);
    rig_start(g);
}

TEST(a_long_log_costs_no_index_no_descriptors_and_no_replay)
{
    for (int encrypted = 0; encrypted < 2; encrypted++) {
        struct rig g;
        start(&g, 1, encrypted);
        fill(&g, 1, 1000, UINT64_MAX);
        assert_true(stats_of(&g).retained_bytes > 12 * SEGMENT);
        assert_in_range(g.l->page_count, 1, 16);
        assert_in_range(g.f.opened, 1, QUOTA_SEGMENTS + 4);
        expect_entries(&g, 1, 1000);
        restart(&g);
        assert_in_range(g.replayed_count, 1, 250);
        expect_entries(&g, 1, 1000);
        rig_deinit(&g);
    }
}

TEST(released_segments_return_their_space)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 1000, UINT64_MAX);
    wal_set_floor(g.l, 1, 500);
    rig_settle(&g);
    assert_string_equal(rig_read(&g, 1, 499), "-");
    expect_entries(&g, 500, 1000);
    wal_set_floor(g.l, 1, 1001);
    fill(&g, 1001, 1004, UINT64_MAX);
    assert_int_equal(count_files(&g, "retained-"), 0);
    assert_in_range(count_files(&g, "log-"), 1, 4);
    rig_deinit(&g);
}

TEST(optional_segments_make_room_before_the_disk_counts_as_full)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 1000, 400);
    g.f.free_bytes = SEGMENT / 2; /* Another program has taken the rest. */
    wal_set_reserve(g.l, SEGMENT, SEGMENT);
    wal_end_iteration(g.l);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    rig_settle(&g);
    assert_in_range(wal_first_readable(g.l, 1), 300, 400);
    expect_entries(&g, wal_first_readable(g.l, 1), 1000);
    rig_deinit(&g);
}

TEST(the_list_of_retained_segments_stays_within_its_memory)
{
    struct rig g;
    start(&g, 1, false);
    g.l->options.index_bytes_max = 8 * sizeof(struct retained_run);
    fill(&g, 1, 1200, UINT64_MAX);
    assert_in_range(g.l->retained.run_count, 7, 9);
    expect_entries(&g, wal_first_readable(g.l, 1), 1200);
    rig_deinit(&g);
}

TEST(a_new_replica_does_not_inherit_the_retained_entries_of_its_predecessor)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 500, UINT64_MAX);
    wal_drop_group(g.l, 1);
    wal_append(g.l, &(struct wal_record){.type = WAL_PROMISE, .group = 1, .replica = 8});
    wal_end_iteration(g.l);
    rig_crash(&g, UINT64_MAX); /* The files are not deleted yet. */
    rig_start(&g);
    assert_int_equal(wal_first_readable(g.l, 1), 0);
    rig_settle(&g);
    assert_int_equal(count_files(&g, "retained-"), 0);
    rig_deinit(&g);
}

TEST(damage_to_a_retained_file_is_a_gap_and_never_a_wrong_entry)
{
    static const char *const names[] = {"retained-00000000000000000002",
                                        "retained-00000000000000000002.index"};
    for (uint64_t round = 0; round < 60; round++) {
        struct rig g;
        start(&g, round, false);
        fill(&g, 1, 400, UINT64_MAX);
        const char *name = names[round % 2];
        fake_flip(&g.f, name, prng_below(&g.f.random, fake_find(&g.f, name)->size));
        restart(&g);
        for (uint64_t p = 1; p <= 400; p++) {
            const char *got = rig_read(&g, 1, p);
            if (strcmp(got, "-") != 0 || p > 130) assert_string_equal(got, value_of(1, p, 1));
        }
        rig_deinit(&g);
    }
}

#define FIRST_SEGMENT "retained-00000000000000000001"
#define FIRST_INDEX   FIRST_SEGMENT ".index"

/* The 120 bytes are the header, one run and the first location. */
TEST(an_index_that_is_cut_or_altered_at_any_byte_yields_no_wrong_entry)
{
    for (uint64_t at = 0; at < 2 * 120; at++) {
        struct rig g;
        start(&g, 1, false);
        fill(&g, 1, 240, UINT64_MAX);
        if (at % 2)
            fake_flip(&g.f, FIRST_INDEX, at / 2);
        else
            fake_find(&g.f, FIRST_INDEX)->size = at / 2;
        restart(&g);
        for (uint64_t p = 1; p <= 80; p++) {
            const char *got = rig_read(&g, 1, p);
            if (strcmp(got, "-") != 0 || p > 60) assert_string_equal(got, value_of(1, p, 1));
        }
        rig_deinit(&g);
    }
}

TEST(an_index_without_its_segment_is_a_gap_and_is_deleted_later)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 400, UINT64_MAX);
    assert_int_equal(io_file_remove(&g.f.io, FIRST_SEGMENT), 0);
    restart(&g);
    assert_string_equal(rig_read(&g, 1, 1), "-");
    wal_set_floor(g.l, 1, 100);
    rig_settle(&g);
    assert_null(fake_find(&g.f, FIRST_INDEX));
    expect_entries(&g, 100, 400);
    rig_deinit(&g);
}

static void count_records(void *ctx, struct wal_read *r, const struct wal_record *records,
                          uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        EXPECT_BYTES(records[i].value, value_of(1, r->position + i, 1));
    *(uint32_t *)ctx = count;
}

/* Starts to read the first entries of group 1. *count is UINT32_MAX until the read ends. */
static void begin_read(struct rig *g, struct wal_read *r, uint32_t *count)
{
    *count = UINT32_MAX;
    *r = (struct wal_read){.group = 1,
                           .position = 1,
                           .last = 50,
                           .bytes_max = 1000,
                           .done = count_records,
                           .ctx = count};
    wal_read(g->l, r);
    wal_start_reads(g->l);
}

TEST(a_failed_read_may_be_retried_only_if_descriptors_or_memory_were_lacking)
{
    static const int errors[] = {EIO, EMFILE, ENFILE, ENOMEM};
    struct rig g;
    struct wal_read r;
    uint32_t count;
    start(&g, 1, false);
    fill(&g, 1, 400, UINT64_MAX);
    for (size_t i = 0; i < COUNT_OF(errors); i++) {
        g.f.failure = errors[i];
        g.f.fail_end = g.f.operations + 1;
        begin_read(&g, &r, &count);
        rig_settle(&g);
        assert_int_equal(count, 0);
        assert_int_equal(r.may_retry, errors[i] != EIO);
    }
    begin_read(&g, &r, &count);
    rig_settle(&g);
    assert_in_range(count, 3, 5);
    rig_deinit(&g);
}

TEST(a_read_of_a_segment_that_is_released_meanwhile_is_empty_and_no_error)
{
    for (int drops = 0; drops < 2; drops++) {
        struct rig g;
        struct wal_read r;
        uint32_t count;
        start(&g, 1, false);
        fill(&g, 1, 400, UINT64_MAX);
        begin_read(&g, &r, &count);
        drops ? (void)wal_drop_group(g.l, 1) : wal_set_floor(g.l, 1, 100);
        wal_end_iteration(g.l);
        while (count == UINT32_MAX) fake_run_one(&g.f, g.f.op_count - 1);
        assert_null(fake_find(&g.f, FIRST_INDEX));
        assert_int_equal(count, 0);
        assert_int_equal(stats_of(&g).read_errors, 0);
        rig_deinit(&g);
    }
}

TEST(the_wal_can_be_freed_while_retained_segments_are_read_and_deleted)
{
    struct rig g;
    struct wal_read r;
    uint32_t count;
    start(&g, 1, false);
    fill(&g, 1, 400, UINT64_MAX);
    begin_read(&g, &r, &count);
    wal_set_floor(g.l, 1, 100);
    wal_end_iteration(g.l);
    wal_free(g.l);
    g.l = NULL;
    assert_int_equal(fake_run(&g.f, UINT32_MAX, false), 2);
    assert_int_equal(count, UINT32_MAX);
    assert_int_equal(g.f.opened, 0);
    rig_deinit(&g);
}

TEST(a_disk_that_fills_unnoticed_costs_only_the_optional_segments)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 1000, UINT64_MAX);
    wal_set_needs(g.l, 1, 500, 1001); /* A replica has returned. */
    g.f.free_bytes = 0;
    for (uint64_t p = 1001; p <= 1200; p += 4, g.f.now += WAL_RETRY_NS) fill(&g, p, p + 3, 500);
    assert_int_equal(wal_synced(g.l), wal_appended(g.l));
    assert_in_range(wal_first_readable(g.l, 1), 2, 500);
    expect_entries(&g, wal_first_readable(g.l, 1), 1200);
    rig_deinit(&g);
}

TEST(an_unencrypted_retained_segment_is_discarded_once_plaintext_is_forbidden)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 300, 1);
    g.options.keyring = keys_open(&g.f.io, KEY_A, &g.f.random);
    restart(&g);
    for (uint64_t p = 301; !g.l->segment[0]->cipher || p < 500; p += 4) {
        wal_set_needs(g.l, 1, 1, 1);
        if (!g.l->segment[0]->cipher) wal_copy_oldest(g.l, 1);
        fill(&g, p, p + 3, 1);
    }
    assert_string_equal(rig_read(&g, 1, 1), value_of(1, 1, 1));
    assert_true(keyring_forbid_plaintext(g.options.keyring, g.error, sizeof g.error));
    restart(&g);
    assert_string_equal(rig_read(&g, 1, 1), "-");
    assert_null(fake_find(&g.f, FIRST_SEGMENT));
    rig_deinit(&g);
}

TEST(retained_plaintext_is_erased_once_it_is_optional)
{
    struct rig g;
    start(&g, 1, false);
    fill(&g, 1, 500, 1);
    g.options.keyring = keys_open(&g.f.io, KEY_A, &g.f.random);
    restart(&g);
    rig_settle(&g);
    expect_entries(&g, 1, 500);
    assert_true(stats_of(&g).plaintext_bytes > 7 * SEGMENT);
    fill(&g, 501, 600, UINT64_MAX);
    assert_int_equal(stats_of(&g).plaintext_bytes, 0);
    for (const struct fake_file *f = g.f.file; f < g.f.file + g.f.file_count; f++)
        assert_true(!f->data || !memmem(f->data, f->size, SECRET, strlen(SECRET)));
    rig_deinit(&g);
}

/* ---- erasure ---- */

#define DELETED "deleted-value"

static bool has_deleted_value(const struct rig *g)
{
    for (const struct fake_file *f = g->f.file; f < g->f.file + g->f.file_count; f++)
        if (f->data && memmem(f->data, f->size, DELETED, strlen(DELETED))) return true;
    return false;
}

/* Continues group 1 up to position 900. Its entries from `required` on and the entry of group 2
 * are released at position 600. The erasure must end, but never while a file has the value. */
static void erase_while_writing(struct rig *g, uint64_t first, uint64_t required)
{
    assert_true(has_deleted_value(g));
    wal_begin_erasure(g->l);
    for (uint64_t p = first; p <= 900; p += 4) {
        fill(g, p, p + 3, p < 600 ? required : UINT64_MAX);
        if (p >= 600 || required == UINT64_MAX) wal_set_floor(g->l, 1, p);
        if (p == 601) wal_set_floor(g->l, 2, 2);
        wal_copy_oldest(g->l, 2); /* as if that group could not flush */
        assert_true(wal_is_erasing(g->l) || !has_deleted_value(g));
    }
    assert_false(wal_is_erasing(g->l));
    rig_deinit(g);
}

TEST(an_erasure_waits_for_the_retained_segments_that_are_required)
{
    struct rig g;
    start(&g, 1, false);
    rig_append_entry(&g, 1, 1, 1, DELETED);
    fill(&g, 2, 300, 1);
    erase_while_writing(&g, 301, 1);
}

TEST(an_erasure_follows_an_entry_that_is_copied_to_the_tail)
{
    struct rig g;
    start(&g, 1, false);
    rig_append_entry(&g, 2, 1, 1, DELETED);
    fill(&g, 1, 8, UINT64_MAX);
    erase_while_writing(&g, 9, UINT64_MAX);
}

/* Each copy would make another segment stale, for as long as the group has a recent entry. */
TEST(an_erasure_requests_a_flush_instead_of_copying_a_cold_entry)
{
    struct rig g;
    uint32_t group = 0;
    start(&g, 1, false);
    rig_append_entry(&g, 2, 1, 1, DELETED);
    rig_settle(&g);
    wal_begin_erasure(g.l);
    uint64_t stale_below = g.l->stale_below;
    fill(&g, 1, 600, UINT64_MAX);
    assert_int_equal(g.l->stale_below, stale_below);
    assert_true(wal_pressure(g.l, &group));
    assert_int_equal(group, 2);
    rig_deinit(&g);
}

TEST(a_spare_that_a_burst_takes_before_its_deletion_is_erased_later)
{
    struct rig g;
    start(&g, 1, false);
    for (uint64_t p = 1; p <= 100; p++) {
        rig_append_entry(&g, 1, p, 1, DELETED);
        rig_settle(&g);
        wal_set_floor(g.l, 1, p + 1);
    }
    assert_true(g.l->spare_count > 0);
    wal_begin_erasure(g.l);
    for (uint64_t p = 101; p <= 400; p++) rig_append_entry(&g, 1, p, 1, value_of(1, p, 1));
    rig_settle(&g);
    for (uint64_t p = 401; p <= 410 && wal_is_erasing(g.l); p++) {
        wal_set_floor(g.l, 1, 101);
        if (p > 405) wal_set_floor(g.l, 1, p);
        fill(&g, p, p, 1);
    }
    assert_false(wal_is_erasing(g.l));
    assert_false(has_deleted_value(&g));
    rig_deinit(&g);
}

/* ---- a model ---- */

enum { GROUPS = 3, POSITIONS = 2000 };

struct model_group {
    uint64_t floor, flushed, last;
    uint8_t round[POSITIONS]; /* of the latest record of each position */
};

/* Returns once all appended records are durable. Other I/O may still be in flight. */
static void await_synced(struct rig *g)
{
    while (wal_synced(g->l) < wal_appended(g->l)) {
        wal_end_iteration(g->l);
        fake_run(&g->f, 1, true);
    }
}

/* The last group writes so little that its entries are copied to the tail. */
static void append_some(struct rig *g, struct model_group *group)
{
    struct prng *random = &g->f.random;
    for (uint64_t count = 1 + prng_below(random, 4); count; count--) {
        uint32_t id = (uint32_t)(prng_below(random, 100) ? prng_below(random, 2) : 2);
        struct model_group *m = &group[id];
        bool replaces = m->flushed < m->last && prng_below(random, 5) == 0;
        uint64_t p = replaces ? m->last - prng_below(random, m->last - m->flushed) : ++m->last;
        m->round[p]++;
        rig_append_entry(g, id, p, m->round[p], value_of(id, p, m->round[p]));
    }
    await_synced(g);
}

static void expect_model(struct rig *g, const struct model_group *group)
{
    for (uint32_t id = 0; id < GROUPS; id++)
        for (uint64_t p = group[id].floor + 1; p <= group[id].last; p++)
            assert_string_equal(rig_read(g, id, p), value_of(id, p, group[id].round[p]));
}

TEST(every_needed_entry_is_readable_after_a_crash_at_any_point, CI)
{
    for (uint64_t seed = 0; seed < test_rounds(12); seed++) {
        struct rig g;
        struct model_group group[GROUPS] = {0};
        start(&g, seed, seed % 2);
        for (int step = 0; step < 600; step++) {
            append_some(&g, group);
            uint32_t id = (uint32_t)prng_below(&g.f.random, GROUPS);
            struct model_group *m = &group[id];
            m->flushed += prng_below(&g.f.random, m->last - m->flushed + 1);
            if (m->flushed > m->floor + 300) m->floor += prng_below(&g.f.random, 200);
            wal_set_floor(g.l, id, m->floor + 1);
            wal_set_needs(g.l, id, m->floor + 1, m->flushed + 1);
            if (step % 64 == 0) wal_copy_oldest(g.l, id);
            wal_check(g.l);
            if (prng_below(&g.f.random, 12)) continue;
            restart(&g);
            for (id = 0; id < GROUPS; id++)
                for (uint64_t p = group[id].flushed + 1; p <= group[id].last; p++)
                    assert_non_null(rig_replayed_entry(&g, id, p));
            expect_model(&g, group);
        }
        assert_true(stats_of(&g).retained_bytes > 0);
        rig_deinit(&g);
    }
}

/* A misdirected write puts a valid location, with its record's checksum, into another place. */
TEST(a_location_of_another_entry_or_of_none_yields_no_entry)
{
    struct rig g;
    start(&g, 1, false);
    for (uint64_t p = 1; p <= 20; p++) rig_append_entry(&g, 2, p, 1, value_of(2, p, 1));
    rig_settle(&g);
    wal_set_needs(g.l, 2, 1, 21);
    fill(&g, 1, 400, 1);
    struct wal_location *all =
        (void *)(fake_find(&g.f, FIRST_INDEX)->data + retained_file_of(g.l, 1)->locations_offset);
    struct wal_location *own = all + retained_find(index_group(g.l, 1), 1)->slot;
    own[0] = all[retained_find(index_group(g.l, 2), 1)->slot];
    own[1] = own[3];
    own[2] = (struct wal_location){0};
    for (uint64_t p = 1; p <= 3; p++) assert_string_equal(rig_read(&g, 1, p), "-");
    assert_string_equal(rig_read(&g, 1, 4), value_of(1, 4, 1));
    rig_deinit(&g);
}
