/* Tests for the WAL on a fake disk: group commit, segments, garbage collection, reads, and full or
 * failing disks. */
#include "test.h"

#include "base/mem.h"
#include "rig.h"

enum { SEGMENT = 16 * IO_BLOCK };

#define RIG(name)                                                                                  \
    struct rig name;                                                                               \
    rig_init(&name, __LINE__, SEGMENT);                                                            \
    rig_start(&name)

/* Returns a value that takes about `size` bytes on disk. */
static const char *filler(size_t size)
{
    static char text[SEGMENT];
    memset(text, 'f', size);
    text[size] = 0;
    return text;
}

/* Appends entries to a group until the WAL has moved to a new segment. Returns the next
 * position. */
static uint64_t fill_segment(struct rig *g, uint32_t group, uint64_t position)
{
    uint64_t sequence = g->l->segment[g->l->segment_count - 1]->sequence;
    while (g->l->segment[g->l->segment_count - 1]->sequence == sequence ||
           !g->l->segment[g->l->segment_count - 1]->written) {
        rig_append_entry(g, group, position++, 1, filler(3000));
        rig_settle(g);
    }
    return position;
}

TEST(synced_records_are_replayed_in_order_with_all_their_fields)
{
    RIG(g);
    struct wal_record e = rig_entry(3, 41, 6, BYTES("hello"));
    wal_append(g.l, &e);
    rig_append_promise(&g, 4, 9);
    wal_append(g.l,
               &(struct wal_record){.type = WAL_CHOSEN, .group = 3, .replica = 7, .chosen = 41});
    struct wal_record noop = rig_entry(3, 42, 6, (struct bytes){0});
    uint64_t lsn = wal_append(g.l, &noop);
    rig_settle(&g);
    assert_true(wal_synced(g.l) == wal_appended(g.l) && g.synced >= lsn);
    rig_crash(&g, 0);
    rig_start(&g);

    assert_int_equal(g.replayed_count, 4);
    const struct wal_record *r = &g.replayed[0].r;
    assert_int_equal(r->type, WAL_ENTRY);
    assert_int_equal(r->group, 3);
    assert_int_equal(r->replica, 7);
    assert_true(r->chosen == e.chosen && r->entry.position == 41 &&
                r->entry.ballot == e.entry.ballot);
    assert_true(r->entry.origin == e.entry.origin && r->entry.base.position == 40 &&
                r->entry.base.origin == e.entry.base.origin);
    assert_true(r->entry.hash == e.entry.hash && r->entry.size == 5 && r->entry.kind == PAXOS_DATA);
    EXPECT_BYTES(r->value, "hello");
    assert_true(g.replayed[1].r.type == WAL_PROMISE &&
                g.replayed[1].r.promised == paxos_ballot_make(9, 3));
    assert_true(g.replayed[2].r.type == WAL_CHOSEN && g.replayed[2].r.chosen == 41);
    assert_true(g.replayed[3].r.entry.kind == PAXOS_NOOP && g.replayed[3].r.value.size == 0);
    rig_deinit(&g);
}

TEST(each_loop_iteration_starts_one_write_and_at_most_two_are_in_flight)
{
    RIG(g);
    rig_settle(&g);
    uint64_t before = g.f.writes;
    rig_append_entry(&g, 1, 1, 1, "value");
    assert_true(g.f.writes == before); /* No write starts before the loop iteration ends. */
    wal_end_iteration(g.l);
    assert_true(g.f.writes == before + 1);
    for (uint64_t i = 2; i <= 5; i++) {
        rig_append_entry(&g, 1, i, 1, "value");
        wal_end_iteration(g.l);
    }
    assert_true(g.f.writes == before + 2);
    fake_run_one(&g.f, 0);
    wal_end_iteration(g.l);
    assert_true(g.f.writes == before + 3); /* One write holds the three queued entries. */
    rig_settle(&g);
    assert_true(wal_synced(g.l) == wal_appended(g.l));
    rig_deinit(&g);
}

TEST(appends_are_batched_behind_a_large_write_until_it_completes_or_is_slow)
{
    RIG(g);
    rig_settle(&g);
    uint64_t before = g.f.writes, position = 0;
    for (int iteration = 0; iteration < 3; iteration++) {
        for (int i = 0; i < 10; i++) rig_append_entry(&g, 1, ++position, 1, "value");
        wal_end_iteration(g.l);
    }
    assert_true(g.f.writes == before + 1);
    fake_run_one(&g.f, 0);
    wal_end_iteration(g.l);
    rig_append_entry(&g, 1, ++position, 1, "value");
    wal_end_iteration(g.l);
    assert_true(g.f.writes == before + 2);
    g.f.now += 10000000;
    wal_end_iteration(g.l);
    assert_true(g.f.writes == before + 3);
    rig_settle(&g);
    assert_true(wal_synced(g.l) == wal_appended(g.l));
    rig_deinit(&g);
}

TEST(writes_that_complete_out_of_order_are_reported_in_order)
{
    RIG(g);
    rig_settle(&g);
    uint64_t synced = wal_synced(g.l), first = rig_append_entry(&g, 1, 1, 1, "a");
    wal_end_iteration(g.l);
    uint64_t second = rig_append_entry(&g, 1, 2, 1, "b");
    wal_end_iteration(g.l);
    fake_run_one(&g.f, 1);
    assert_true(wal_synced(g.l) == synced && wal_write_age(g.l, g.f.now) > 0);
    fake_run_one(&g.f, 0);
    assert_true(wal_synced(g.l) == second && second == first + 1 && g.synced == second);
    assert_true(wal_write_age(g.l, g.f.now) == 0);
    rig_deinit(&g);
}

TEST(a_write_that_never_completed_is_never_reported_even_if_a_later_one_landed)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "kept");
    rig_settle(&g);
    rig_append_entry(&g, 1, 2, 1, "lost");
    wal_end_iteration(g.l);
    rig_append_entry(&g, 1, 3, 1, "landed");
    wal_end_iteration(g.l);
    rig_crash(&g, 2); /* Only the second write reaches the disk. */
    rig_start(&g);
    assert_non_null(rig_replayed_entry(&g, 1, 1));
    assert_null(rig_replayed_entry(&g, 1, 2));
    assert_null(rig_replayed_entry(&g, 1, 3));

    /* This write has the same size as the lost one. The discarded second write therefore follows it
     * directly and has the next LSN. */
    rig_append_entry(&g, 1, 2, 2, "new");
    wal_end_iteration(g.l);
    rig_crash(&g, 1);
    rig_start(&g);
    assert_non_null(rig_replayed_entry(&g, 1, 2));
    assert_null(rig_replayed_entry(&g, 1, 3));
    rig_deinit(&g);
}

TEST(the_wal_continues_across_preallocated_segments)
{
    RIG(g);
    uint64_t next = 1;
    for (int i = 0; i < 5; i++) next = fill_segment(&g, 1, next);
    assert_true(g.l->segment_count == 6);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_true(g.replayed_count == next - 1);
    for (uint64_t i = 1; i < next; i++) assert_true(g.replayed[i - 1].r.entry.position == i);
    assert_true(wal_first(g.l, 1) == 1);
    rig_deinit(&g);
}

TEST(an_entry_that_does_not_fit_into_the_rest_of_a_segment_starts_the_next)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, filler(SEGMENT / 2));
    rig_append_entry(&g, 1, 2, 1, filler(SEGMENT - 4 * IO_BLOCK));
    rig_append_entry(&g, 1, 3, 1, "small");
    rig_settle(&g);
    assert_true(g.l->segment_count == 2 && g.l->segment[1]->live == 2);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_int_equal(g.replayed_count, 3);
    assert_int_equal(strlen(rig_read(&g, 1, 2)), 255); /* rig_read truncates to 255 bytes. */
    assert_string_equal(rig_read(&g, 1, 3), "small");
    rig_deinit(&g);
}

TEST(entries_are_read_from_the_queue_from_writes_in_flight_and_from_disk)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "one");
    assert_string_equal(rig_read(&g, 1, 1), "one");
    wal_end_iteration(g.l);
    rig_append_entry(&g, 1, 2, 1, "two");
    assert_true(g.l->in_flight_count == 1);
    assert_string_equal(rig_read(&g, 1, 1), "one");
    assert_string_equal(rig_read(&g, 1, 2), "two");
    rig_settle(&g);
    assert_string_equal(rig_read(&g, 1, 1), "one");
    assert_string_equal(rig_read(&g, 1, 2), "two");
    assert_string_equal(rig_read(&g, 1, 3), "-");
    assert_string_equal(rig_read(&g, 2, 1), "-");
    rig_append_entry(&g, 1, 2, 5, "newer");
    assert_string_equal(rig_read(&g, 1, 2), "newer");
    rig_settle(&g);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_string_equal(rig_read(&g, 1, 1), "one");
    assert_string_equal(rig_read(&g, 1, 2), "newer");
    rig_deinit(&g);
}

struct range {
    struct wal_read read;
    uint64_t next;
    uint32_t calls, most;
    bool end;
};

static void range_done(void *ctx, struct wal_read *r, const struct wal_record *records,
                       uint32_t count)
{
    struct range *range = ctx;
    range->calls++;
    range->end = count == 0;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        assert_true(records[i].entry.position == range->next++);
        bytes += records[i].value.size;
    }
    assert_true(count <= 1 || bytes <= r->bytes_max);
    if (count > range->most) range->most = count;
}

TEST(a_range_is_read_in_order_within_its_budget)
{
    RIG(g);
    for (uint64_t i = 1; i <= 400; i++) {
        rig_append_entry(&g, 1, i, 1, filler(100 + i % 50));
        rig_append_entry(&g, 2, i, 1, "between");
        if (i % 7 == 0) rig_settle(&g);
    }
    struct range range = {.next = 1};
    while (range.next <= 400 && !range.end) {
        range.read = (struct wal_read){.group = 1,
                                       .position = range.next,
                                       .last = 400,
                                       .bytes_max = 4000,
                                       .done = range_done,
                                       .ctx = &range};
        wal_read(g.l, &range.read);
        rig_settle(&g);
    }
    assert_true(range.next == 401 && range.most > 10 && range.most < 40);
    rig_deinit(&g);
}

TEST(entries_below_the_floor_cannot_be_read)
{
    RIG(g);
    for (uint64_t i = 1; i <= 300; i++) rig_append_entry(&g, 1, i, 1, "v");
    rig_settle(&g);
    wal_set_floor(g.l, 1, 130);
    wal_check(g.l);
    assert_true(wal_first(g.l, 1) == 130);
    assert_string_equal(rig_read(&g, 1, 129), "-");
    assert_string_equal(rig_read(&g, 1, 130), "v");
    wal_set_floor(g.l, 1, 100); /* The floor never decreases. */
    assert_true(wal_first(g.l, 1) == 130);
    wal_set_floor(g.l, 1, 301);
    wal_check(g.l);
    assert_true(wal_first(g.l, 1) == 0 && wal_has_group(g.l, 1));
    rig_append_entry(&g, 1, 300, 2, "late");
    assert_true(wal_first(g.l, 1) == 0 && g.l->segment[0]->live == 0);
    assert_string_equal(rig_read(&g, 1, 300), "-");
    rig_append_entry(&g, 1, 90000000000, 1, "far"); /* As after a snapshot install. */
    assert_true(wal_first(g.l, 1) == 90000000000);
    assert_string_equal(rig_read(&g, 1, 90000000000), "far");
    rig_deinit(&g);
}

TEST(a_damaged_record_is_not_returned)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "sound");
    rig_append_entry(&g, 1, 2, 1, "damaged");
    rig_settle(&g);
    const struct wal_location *p = index_find(index_group(g.l, 1), 2);
    fake_flip(&g.f, "log-000001", p->offset + p->size - 2);
    assert_string_equal(rig_read(&g, 1, 1), "sound");
    assert_string_equal(rig_read(&g, 1, 2), "-");
    struct wal_stats stats;
    wal_stats(g.l, &stats);
    assert_true(stats.read_errors == 1);
    rig_deinit(&g);
}

/* Simulates a lost or misdirected write: the disk returns an older record for the same log
 * position, with a valid checksum. */
TEST(a_stale_record_with_a_valid_checksum_is_not_returned)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "old");
    rig_settle(&g);
    struct wal_location old = *index_find(index_group(g.l, 1), 1);
    rig_append_entry(&g, 1, 1, 2, "new");
    rig_settle(&g);
    const struct wal_location *now = index_find(index_group(g.l, 1), 1);
    uint8_t *data = fake_find(&g.f, "log-000001")->data;
    assert_true(old.size == now->size && old.offset != now->offset);
    memcpy(data + now->offset, data + old.offset, old.size);
    assert_string_equal(rig_read(&g, 1, 1), "-");
    rig_deinit(&g);
}

TEST(an_entry_replaced_during_a_read_is_not_returned)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "v");
    rig_append_entry(&g, 1, 2, 1, "v");
    rig_settle(&g);
    struct range range = {.next = 1};
    range.read = (struct wal_read){
        .group = 1, .position = 1, .last = 2, .bytes_max = 100, .done = range_done, .ctx = &range};
    wal_read(g.l, &range.read);
    wal_end_iteration(g.l);
    rig_append_entry(&g, 1, 2, 2, "w");
    fake_run(&g.f, UINT32_MAX, false);
    assert_true(range.calls == 1 && range.next == 2 && g.l->stats.read_errors == 0);
    rig_deinit(&g);
}

TEST(entries_of_a_group_dropped_during_a_read_are_not_returned)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "v");
    rig_settle(&g);
    struct range range = {.next = 1};
    range.read = (struct wal_read){
        .group = 1, .position = 1, .last = 1, .bytes_max = 100, .done = range_done, .ctx = &range};
    wal_read(g.l, &range.read);
    wal_end_iteration(g.l);
    assert_int_equal(range.calls, 0);
    wal_drop_group(g.l, 1);
    fake_run(&g.f, UINT32_MAX, false);
    assert_true(range.calls == 1 && range.end);
    rig_deinit(&g);
}

TEST(a_segment_without_live_records_is_recycled)
{
    RIG(g);
    uint64_t next = 1;
    for (int i = 0; i < 20; i++) {
        next = fill_segment(&g, 1, next);
        wal_set_floor(g.l, 1, next - 1);
    }
    rig_settle(&g);
    struct wal_stats stats;
    wal_stats(g.l, &stats);
    assert_true(stats.recycled >= 18 && stats.segments <= 2);
    uint32_t files = 0;
    for (uint32_t i = 0; i < g.f.file_count; i++) files += g.f.file[i].data != NULL;
    assert_true(files <= 4);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_non_null(rig_replayed_entry(&g, 1, next - 1));
    assert_true(wal_first(g.l, 1) > next - 40);
    rig_deinit(&g);
}

TEST(a_promise_is_rewritten_before_its_only_segment_is_retired)
{
    RIG(g);
    rig_append_promise(&g, 5, 77);
    rig_append_entry(&g, 6, 1, 88, "accepting binds as a promise does");
    wal_append(g.l,
               &(struct wal_record){.type = WAL_CHOSEN, .group = 8, .replica = 7, .chosen = 3});
    uint64_t next = 1;
    wal_set_floor(g.l, 6, 2);
    for (int i = 0; i < 6; i++) {
        next = fill_segment(&g, 1, next);
        wal_set_floor(g.l, 1, next - 1);
    }
    rig_settle(&g);
    assert_true(g.l->segment[0]->sequence > 4);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_true(rig_replayed_promise(&g, 5) == 77);
    assert_true(rig_replayed_promise(&g, 6) == 88);
    assert_true(wal_has_group(g.l, 8) && !wal_has_group(g.l, 9));
    rig_deinit(&g);
}

TEST(a_segment_is_retired_only_after_its_rewritten_records_are_durable)
{
    RIG(g);
    rig_append_promise(&g, 5, 77);
    uint64_t next = fill_segment(&g, 1, 1);
    rig_settle(&g);
    wal_set_floor(g.l, 1, next - 1);
    uint64_t oldest = g.l->segment[0]->sequence;
    wal_end_iteration(g.l); /* The promise is appended again, and its write is in flight. */
    wal_end_iteration(g.l);
    assert_true(g.l->segment[0]->sequence == oldest);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_true(rig_replayed_promise(&g, 5) == 77);
    rig_deinit(&g);
}

TEST(a_dropped_group_holds_its_segments_until_the_drop_is_on_disk)
{
    RIG(g);
    rig_append_entry(&g, 3, 1, 1, "v");
    uint64_t next = fill_segment(&g, 1, 1);
    rig_append_promise(&g, 3, 5);
    rig_settle(&g);
    wal_set_floor(g.l, 1, next - 1);
    wal_end_iteration(g.l);
    uint64_t oldest = g.l->segment[0]->sequence;
    wal_drop_group(g.l, 3);
    for (int i = 0; i < 3; i++) wal_end_iteration(g.l);
    assert_true(g.l->segment[0]->sequence == oldest);
    rig_settle(&g);
    assert_true(g.l->segment[0]->sequence > oldest);
    rig_deinit(&g);
}

TEST(a_replaced_entry_holds_its_segment_until_its_successor_is_on_disk)
{
    RIG(g);
    rig_append_entry(&g, 3, 1, 1, "accepted");
    uint64_t next = fill_segment(&g, 1, 1);
    rig_append_promise(&g, 3, 5);
    rig_settle(&g);
    wal_set_floor(g.l, 1, next - 1);
    wal_end_iteration(g.l);
    uint64_t oldest = g.l->segment[0]->sequence;
    rig_append_entry(&g, 3, 1, 6, "accepted again");
    for (int i = 0; i < 3; i++) wal_end_iteration(g.l);
    assert_true(g.l->segment[0]->sequence == oldest);
    rig_settle(&g);
    assert_true(g.l->segment[0]->sequence > oldest);
    rig_deinit(&g);
}

TEST(a_retirement_is_durable_only_after_a_later_block_records_it)
{
    RIG(g);
    uint64_t next = fill_segment(&g, 1, 1);
    rig_settle(&g);
    uint64_t oldest = g.l->segment[0]->sequence;
    rig_append_entry(&g, 1, next++, 1, "a write begun before the death");
    wal_end_iteration(g.l);
    wal_set_floor(g.l, 1, next - 2);
    wal_end_iteration(g.l);
    assert_true(g.l->segment[0]->sequence == oldest + 1);
    fake_run(&g.f, UINT32_MAX, false);
    wal_end_iteration(g.l);
    assert_true(g.l->oldest_durable == oldest && !list_empty(&g.l->retired));
    rig_append_entry(&g, 1, next++, 1, "one begun after it");
    rig_settle(&g);
    assert_true(g.l->oldest_durable == oldest + 1 && list_empty(&g.l->retired));
    rig_deinit(&g);
}

TEST(a_segment_is_kept_if_only_a_torn_tail_records_its_retirement)
{
    RIG(g);
    uint64_t next = fill_segment(&g, 1, 1), oldest = g.l->segment[0]->sequence;
    rig_append_entry(&g, 1, next, 1, "lost");
    wal_end_iteration(g.l);
    wal_set_floor(g.l, 1, next - 1);
    rig_append_entry(&g, 1, next + 1, 1, filler(SEGMENT - 3 * IO_BLOCK));
    wal_end_iteration(g.l);
    rig_crash(&g, 2); /* Only the write that starts the next segment reaches the disk. */
    rig_start(&g);    /* This erases that segment's header. */
    assert_int_equal(g.l->segment[0]->sequence, oldest + 1);

    wal_end_iteration(g.l);
    assert_false(list_empty(&g.l->retired));
    rig_crash(&g, 0);
    rig_start(&g);
    assert_int_equal(g.l->segment[0]->sequence, oldest);
    assert_non_null(rig_replayed_entry(&g, 1, next - 1));
    rig_deinit(&g);
}

TEST(over_quota_a_cold_group_is_rewritten_and_a_large_group_is_reported)
{
    RIG(g);
    g.l->options.quota_bytes = 3 * SEGMENT;
    struct wal_record cold = rig_entry(2, 10, 4, BYTES("cold"));
    wal_append(g.l, &cold);
    uint64_t next = 1;
    uint32_t named = 0;
    for (int i = 0; i < 5; i++) next = fill_segment(&g, 1, next);
    rig_settle(&g);
    rig_settle(&g);
    assert_true(wal_pressure(g.l, &named) && named == 1);
    wal_set_floor(g.l, 1, next - 10);
    rig_settle(&g);
    assert_false(wal_pressure(g.l, &named));
    assert_true(g.l->segment[0]->sequence > 2);
    assert_string_equal(rig_read(&g, 2, 10), "cold");
    rig_settle(&g);
    rig_crash(&g, 0);
    rig_start(&g);
    const struct wal_record *r = rig_replayed_entry(&g, 2, 10);
    assert_non_null(r);
    assert_true(r->entry.ballot == cold.entry.ballot && r->entry.origin == cold.entry.origin &&
                r->chosen == cold.chosen);
    assert_true(r->entry.base.position == 9 && r->entry.base.origin == cold.entry.base.origin &&
                r->entry.hash == cold.entry.hash);
    assert_true(r->replica == 7);
    rig_deinit(&g);
}

/* A node reports its durable chosen watermark to its peers, which then discard their entries up to
 * that position. The watermark must therefore outlive the segment in which it was written. */
TEST(the_watermark_of_a_cold_group_outlives_the_segment_that_recorded_it)
{
    RIG(g);
    g.l->options.quota_bytes = 3 * SEGMENT;
    rig_append_entry(&g, 2, 10, 4, "cold");
    wal_append(g.l,
               &(struct wal_record){.type = WAL_CHOSEN, .group = 2, .replica = 7, .chosen = 10});
    uint64_t next = 1, known = 0;
    for (int i = 0; i < 5; i++) next = fill_segment(&g, 1, next);
    wal_set_floor(g.l, 1, next - 10);
    for (int i = 0; i < 4; i++) rig_settle(&g);
    assert_true(g.l->segment[0]->sequence > 2);
    /* A durable block now records that the first segments are retired. */
    fill_segment(&g, 1, next);
    rig_settle(&g);

    rig_crash(&g, 0);
    rig_start(&g);
    for (uint32_t k = 0; k < g.replayed_count; k++) {
        const struct wal_record *r = &g.replayed[k].r;
        assert_false(r->group == 2 && r->type == WAL_CHOSEN); /* The original record is gone. */
        if (r->group == 2 && r->chosen > known) known = r->chosen;
    }
    assert_true(known == 10);
    rig_deinit(&g);
}

TEST(entries_with_gaps_between_them_are_moved_too)
{
    RIG(g);
    g.l->options.quota_bytes = 3 * SEGMENT;
    rig_append_entry(&g, 2, 1, 1, "one");
    rig_append_entry(&g, 2, 3, 1, "three");
    rig_append_entry(&g, 2, 500, 1, "far");
    uint64_t next = 1;
    for (int i = 0; i < 5; i++) next = fill_segment(&g, 1, next);
    wal_set_floor(g.l, 1, next - 1);
    for (int i = 0; i < 6; i++) rig_settle(&g);
    assert_true(g.l->segment[0]->sequence > 2 && !g.l->rewrite_failed);
    assert_string_equal(rig_read(&g, 2, 1), "one");
    assert_string_equal(rig_read(&g, 2, 3), "three");
    assert_string_equal(rig_read(&g, 2, 500), "far");
    rig_deinit(&g);
}

TEST(a_segment_is_not_used_again_while_it_is_being_read)
{
    RIG(g);
    uint64_t next = fill_segment(&g, 1, 1);
    rig_append_entry(&g, 2, 1, 1, "x");
    rig_settle(&g);
    struct range range = {.next = 1};
    range.read = (struct wal_read){
        .group = 1, .position = 1, .last = 2, .bytes_max = 9000, .done = range_done, .ctx = &range};
    wal_read(g.l, &range.read);
    wal_end_iteration(g.l);
    struct wal_segment *read = g.l->segment[0];
    assert_int_equal(read->pins, 1);
    wal_set_floor(g.l, 1, next);
    for (int i = 0; i < 4;
         i++) { /* Completes everything except the read, which is the oldest operation. */
        rig_append_entry(&g, 2, 2, 1, "y");
        wal_end_iteration(g.l);
        while (g.f.op_count > 1) fake_run_one(&g.f, 1);
    }
    assert_false(list_empty(&g.l->retired));
    assert_ptr_equal(LIST_OF(g.l->retired.next, struct wal_segment, link), read);
    rig_settle(&g);
    assert_int_equal(range.calls, 1);
    assert_true(list_empty(&g.l->retired));
    rig_deinit(&g);
}

TEST(a_dropped_and_recreated_group_does_not_get_its_old_records_back)
{
    RIG(g);
    rig_append_promise(&g, 3, 50);
    rig_append_entry(&g, 3, 1, 50, "old");
    rig_settle(&g);
    wal_drop_group(g.l, 3);
    assert_false(wal_has_group(g.l, 3));
    rig_append_promise(&g, 3, 2);
    rig_settle(&g);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_true(rig_replayed_promise(&g, 3) == 2);
    assert_null(rig_replayed_entry(&g, 3, 1));
    assert_true(wal_has_group(g.l, 3) && wal_first(g.l, 3) == 0);
    rig_deinit(&g);
}

TEST(a_full_disk_delays_appends_until_space_is_available)
{
    RIG(g);
    rig_settle(&g); /* There is now one spare segment. */
    g.f.free_bytes = 0;
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    uint64_t next = fill_segment(&g, 1, 1);
    rig_settle(&g);
    rig_settle(&g);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_RESERVE);
    while (wal_space_state(g.l) != WAL_SPACE_NONE) {
        assert_true(wal_can_store(g.l, 1, WAL_USE_DATA)); /* the leader relies on the state */
        rig_append_entry(&g, 1, next++, 1, filler(3000));
        rig_settle(&g);
    }
    rig_append_entry(&g, 1, next++, 1, filler(3000)); /* this takes the room for an election */
    rig_settle(&g);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_NONE);
    uint64_t synced = wal_synced(g.l);
    for (int i = 0; i < 30; i++) rig_append_entry(&g, 1, next++, 1, filler(3000));
    rig_settle(&g);
    assert_true(wal_synced(g.l) == synced);

    g.f.free_bytes = 20 * SEGMENT;
    rig_settle(&g);
    assert_true(wal_synced(g.l) == synced); /* The WAL retries only once per second. */
    assert_true(wal_deadline(g.l) <= g.f.now + WAL_RETRY_NS);
    g.f.now += WAL_RETRY_NS;
    for (int i = 0; i < 5; i++) rig_settle(&g);
    assert_true(wal_synced(g.l) == wal_appended(g.l));
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    rig_crash(&g, 0);
    rig_start(&g);
    assert_true(g.replayed_count == next - 1);
    rig_deinit(&g);
}

/* The last segment is full and no file can be created. The WAL can continue only by reusing the
 * oldest segment, although no block has recorded its retirement yet. */
TEST(on_a_full_disk_a_retired_segment_is_reused_without_new_space)
{
    RIG(g);
    rig_settle(&g);
    g.f.free_bytes = 0;
    uint64_t next = fill_segment(&g, 1, 1), last_of_first = next - 2;
    for (rig_settle(&g); wal_synced(g.l) == wal_appended(g.l);) {
        rig_append_entry(&g, 1, next++, 1, filler(3000));
        rig_settle(&g);
    }
    uint64_t waiting = wal_appended(g.l);
    assert_true(wal_synced(g.l) < waiting);
    wal_set_floor(g.l, 1, last_of_first + 1);
    for (int i = 0; i < 4; i++) rig_settle(&g);
    assert_true(wal_synced(g.l) >= waiting);
    rig_crash(&g, 0);
    rig_start(&g);
    for (uint64_t i = last_of_first + 1; i < next; i++)
        assert_non_null(rig_replayed_entry(&g, 1, i));
    rig_deinit(&g);
}

/* Memtables must be flushed before segments can be retired (L6 in store/wal_internal.h). The WAL
 * neither uses the space reserved for that flush nor lets clients fill it. */
TEST(the_wal_reserves_disk_space_for_memtable_flushes)
{
    RIG(g);
    rig_settle(&g);
    g.f.free_bytes = 3 * SEGMENT;
    wal_set_reserve(g.l, SEGMENT, SEGMENT);
    uint64_t next = fill_segment(&g, 1, 1); /* Uses the spare. There is space for another one. */
    rig_settle(&g);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    assert_int_equal(g.l->spare_count, 1);
    assert_true(g.f.free_bytes == 2 * SEGMENT);

    wal_set_reserve(g.l, 2 * SEGMENT - SEGMENT / 4, 0); /* The reserve barely fits. */
    uint64_t end = fill_segment(&g, 1, next);
    rig_settle(&g);
    g.f.now += WAL_RETRY_NS;
    rig_settle(&g);
    assert_true(g.f.free_bytes == 2 * SEGMENT); /* No segment was created from the reserve. */
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_RESERVE);

    wal_set_floor(g.l, 1, next - 1); /* After a flush, the oldest segment becomes the spare. */
    wal_set_reserve(g.l, SEGMENT / 4, 0);
    rig_settle(&g);
    rig_append_entry(&g, 1, end, 1, "a block that tells of the death");
    for (int i = 0; i < 4; i++) rig_settle(&g);
    assert_int_equal(g.l->spare_count, 1);
    assert_true(g.f.free_bytes == 2 * SEGMENT);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    rig_deinit(&g);
}

/* Another program could take the space of a deleted spare. */
TEST(a_full_disk_keeps_its_spare_segment)
{
    RIG(g);
    rig_settle(&g);
    g.f.free_bytes = 0;
    wal_set_reserve(g.l, SEGMENT, 0);
    for (int i = 0; i < 3; i++) rig_settle(&g);
    assert_int_equal(g.l->spare_count, 1);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_RESERVE);
    assert_true(wal_can_store(g.l, SEGMENT, WAL_USE_DATA));
    assert_false(wal_can_store(g.l, 2 * SEGMENT, WAL_USE_ELECTION));

    g.f.free_bytes = 3 * SEGMENT;
    wal_set_reserve(g.l, SEGMENT, 0);
    rig_settle(&g);
    assert_int_equal(wal_space_state(g.l), WAL_SPACE_OK);
    rig_deinit(&g);
}

TEST(a_failed_write_ends_the_process_and_reports_nothing)
{
    RIG(g);
    rig_settle(&g);
    uint64_t synced = wal_synced(g.l);
    rig_append_entry(&g, 1, 1, 1, "v");
    wal_end_iteration(g.l);
    g.f.fail_writes = 5;
    g.expects_fatal = true;
    if (!setjmp(g.on_fatal)) {
        fake_run_one(&g.f, 0);
        fail_msg("a failed write was not reported as fatal");
    }
    assert_true(wal_synced(g.l) == synced);
    assert_non_null(strstr(g.fatal, "log-000001"));
    g.l->pending = 0; /* The completion callback never returned. */
    rig_deinit(&g);
}

TEST(an_idle_wal_writes_one_marker_that_proves_its_last_write_durable)
{
    RIG(g);
    rig_settle(&g);
    rig_append_entry(&g, 1, 1, 1, "v");
    rig_settle(&g);
    uint64_t writes = g.f.writes;
    assert_true(wal_deadline(g.l) <= g.f.now + WAL_IDLE_NS && wal_deadline(g.l) > g.f.now);
    g.f.now += WAL_IDLE_NS;
    for (int i = 0; i < 5; i++) {
        rig_settle(&g);
        g.f.now += WAL_IDLE_NS;
    }
    assert_true(g.f.writes == writes + 1);
    assert_true(wal_deadline(g.l) == wal_end_deadline(g.l));

    const struct wal_location *p = index_find(index_group(g.l, 1), 1);
    fake_flip(&g.f, "log-000001", p->offset);
    rig_crash(&g, 0);
    /* Without the marker, the damage would look like a torn write. */
    assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
    assert_non_null(strstr(g.error, "log-000001"));
    rig_deinit(&g);
}

TEST(opening_the_wal_proves_the_replayed_records_durable)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "v");
    rig_settle(&g);
    struct wal_location place = *index_find(index_group(g.l, 1), 1);
    rig_crash(&g, 0);
    rig_start(&g);
    wal_end_iteration(g.l);
    fake_run(&g.f, UINT32_MAX, false);
    rig_crash(&g, 0);
    fake_flip(&g.f, "log-000001", place.offset);
    assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
    rig_deinit(&g);
}

TEST(the_wal_can_be_freed_with_writes_reads_and_file_creation_in_flight)
{
    RIG(g);
    rig_append_entry(&g, 1, 1, 1, "v");
    struct range range = {.next = 1};
    rig_settle(&g);
    range.read = (struct wal_read){
        .group = 1, .position = 1, .last = 1, .bytes_max = 100, .done = range_done, .ctx = &range};
    wal_read(g.l, &range.read);
    rig_append_entry(&g, 1, 2, 1, "w");
    g.l->spare_count = 0; /* Forgets the spare, so that the WAL creates another. */
    uint32_t opened = g.f.opened;
    wal_end_iteration(g.l);
    assert_int_equal(g.f.op_count, 3);
    wal_read(g.l, &range.read);
    wal_free(g.l);
    g.l = NULL;
    fake_run(&g.f, UINT32_MAX, false);
    assert_int_equal(range.calls, 0);
    assert_true(opened == 3 && g.f.opened == 1); /* The forgotten spare is still open. */
    rig_start(&g);
    assert_non_null(rig_replayed_entry(&g, 1, 2));
    rig_deinit(&g);
}

struct lines {
    uint32_t count, entries;
    char last[256];
};

static void take_line(void *ctx, const char *text)
{
    struct lines *lines = ctx;
    lines->count++;
    lines->entries += strstr(text, " entry group=1 ") != NULL;
    snprintf(lines->last, sizeof lines->last, "%s", text);
}

TEST(printing_the_wal_does_not_change_it)
{
    RIG(g);
    for (uint64_t i = 1; i <= 30; i++) rig_append_entry(&g, 1, i, 1, "v");
    rig_settle(&g);
    rig_crash(&g, 0);
    uint8_t *before = mem_dup(fake_find(&g.f, "log-000001")->data, SEGMENT);
    struct lines dump = {0}, check = {0};
    assert_int_equal(wal_print(&g.f.io, NULL, true, take_line, &dump), 0);
    assert_int_equal(wal_print(&g.f.io, NULL, false, take_line, &check), 0);
    assert_int_equal(dump.entries, 30);
    assert_int_equal(check.entries, 0);
    assert_string_equal(check.last, "no damage found");
    assert_memory_equal(before, fake_find(&g.f, "log-000001")->data, SEGMENT);
    mem_free(before);
    rig_deinit(&g);
}

/* A torn write never shortens a file, so a shorter file has lost durable data. */
TEST(a_truncated_segment_file_is_corruption_and_not_a_torn_tail)
{
    for (int beyond = 0; beyond < 3; beyond++) {
        struct rig g;
        rig_init(&g, 1, 64u << 10);
        rig_start(&g);
        for (uint64_t i = 1; i <= 8; i++) {
            rig_append_entry(&g, 1, i, 1, "value");
            rig_settle(&g);
        }
        rig_crash(&g, 0);
        /* Truncates after the header, inside the header (where only the spare reveals the expected
         * size), and to zero bytes. */
        static const uint64_t left[] = {5 * IO_BLOCK, 512, 0};
        fake_find(&g.f, "log-000001")->size = left[beyond];
        assert_int_equal(rig_open(&g), WAL_E_CORRUPT);
        assert_non_null(strstr(g.error, "is truncated"));
        rig_deinit(&g);
    }
}

/* The blocks cross the boundaries of the scan's 1 MiB reads, and one is larger than a read. */
TEST(a_failed_read_during_recovery_is_never_taken_for_the_end_of_the_wal)
{
    enum { ENTRIES = 8, LARGE_BYTES = 1500 << 10, USUAL_BYTES = 300 << 10 };
    struct rig g;
    uint8_t *value = mem_zalloc(LARGE_BYTES);
    rig_init(&g, 1, 3u << 20);
    rig_start(&g);
    for (uint64_t i = 1; i <= ENTRIES; i++) {
        struct wal_record r =
            rig_entry(1, i, 1, bytes_of(value, i == 5 ? LARGE_BYTES : USUAL_BYTES));
        wal_append(g.l, &r);
        rig_settle(&g);
    }
    rig_crash(&g, 0);
    assert_int_equal(io_file_remove(&g.f.io, WAL_END_FILE), 0); /* It would reveal a short WAL. */
    uint32_t failing = 0;
    enum wal_open_result result;
    do {
        g.f.failing_read = ++failing;
        result = rig_open(&g);
        assert_int_equal(result, g.f.failing_read ? WAL_OPENED : WAL_E_IO);
    } while (result);
    assert_true(failing > 10);
    for (uint64_t i = 1; i <= ENTRIES; i++) assert_non_null(rig_replayed_entry(&g, 1, i));
    mem_free(value);
    rig_deinit(&g);
}
