/* The file that remembers the end of the WAL (store/wal_end.h). */
#include "test.h"

#include "base/array.h"
#include "rig.h"

#define SEGMENT_BYTES (32 * (uint64_t)IO_BLOCK)
#define SECOND_NS     1'000'000'000ull
#define DOUBT_NS      (30 * SECOND_NS)

static void append(struct rig *g, uint64_t from, uint64_t to)
{
    for (uint64_t position = from; position < to; position++) {
        rig_append_entry(g, 1, position, 1, "value");
        rig_settle(g);
    }
}

static void pass(struct rig *g, uint64_t ns)
{
    g->f.now += ns;
    rig_settle(g);
}

static struct fake_file *tail_file(struct rig *g)
{
    return fake_find(&g->f, g->l->segment[g->l->segment_count - 1]->name);
}

static void expect_refusal(struct rig *g)
{
    assert_int_equal(rig_open(g), WAL_E_CORRUPT);
    assert_non_null(strstr(g->error, "had been synced"));
    rig_deinit(g);
}

TEST(a_flush_records_the_end_at_once)
{
    struct rig g;
    rig_init(&g, 1, SEGMENT_BYTES);
    rig_start(&g);
    append(&g, 1, 3);
    uint64_t before = wal_end_load(&g.f.io).lsn;
    wal_end_note_flush(g.l);
    pass(&g, 0);
    assert_true(wal_end_load(&g.f.io).lsn >= before + 2);
    rig_deinit(&g);
}

TEST(a_missing_newest_segment_is_noticed_at_once)
{
    struct rig g;
    char name[WAL_NAME_MAX];
    rig_init(&g, 1, SEGMENT_BYTES);
    rig_start(&g);
    for (uint64_t position = 1; g.l->segment_count < 2; position++)
        append(&g, position, position + 1);
    memcpy(name, tail_file(&g)->name, sizeof name);
    rig_crash(&g, 0);
    assert_int_equal(io_file_remove(&g.f.io, name), 0);
    expect_refusal(&g);
}

TEST(a_zeroed_end_is_noticed_after_a_busy_second_a_quiet_period_or_a_clean_stop)
{
    static const struct {
        uint64_t writes, ns;
    } cases[] = {{20, SECOND_NS}, {1, 30 * SECOND_NS}, {1, 0}};
    for (size_t i = 0; i < COUNT_OF(cases); i++) {
        struct rig g;
        rig_init(&g, 1, SEGMENT_BYTES);
        rig_start(&g);
        append(&g, 1, cases[i].writes);
        struct fake_file *tail = tail_file(&g);
        uint64_t end = g.l->segment[0]->end;
        append(&g, cases[i].writes, cases[i].writes + 1);
        pass(&g, cases[i].ns);
        if (!cases[i].ns) wal_note_clean_stop(g.l);
        rig_crash(&g, 0);
        memset(tail->data + end, 0, tail->size - end);
        expect_refusal(&g);
    }
}

TEST(an_idle_wal_does_not_write_the_file)
{
    struct rig g;
    rig_init(&g, 1, SEGMENT_BYTES);
    rig_start(&g);
    append(&g, 1, 2);
    pass(&g, 60 * SECOND_NS);
    (void)wal_append(g.l, &(struct wal_record){.type = WAL_MARKER});
    pass(&g, 60 * SECOND_NS);
    assert_int_equal(wal_end_deadline(g.l), UINT64_MAX);
    rig_deinit(&g);
}

static bool doubts_after_start(struct rig *g, uint64_t boot)
{
    rig_crash(g, 0);
    g->options.boot = boot;
    rig_start(g);
    return wal_doubt_until(g->l);
}

TEST(only_a_machine_that_stops_under_an_open_wal_causes_doubt)
{
    struct rig g;
    rig_init(&g, 1, SEGMENT_BYTES);
    g.options.boot = 1;
    g.options.doubt_ns = DOUBT_NS;
    rig_start(&g);
    assert_int_equal(wal_doubt_until(g.l), 0);
    assert_false(doubts_after_start(&g, 1));
    wal_note_clean_stop(g.l);
    assert_false(doubts_after_start(&g, 2));
    assert_true(doubts_after_start(&g, 3));
    wal_note_clean_stop(g.l);
    assert_true(doubts_after_start(&g, 3));
    pass(&g, DOUBT_NS);
    assert_false(doubts_after_start(&g, 3));
    fake_flip(&g.f, WAL_END_FILE, 20);
    assert_true(doubts_after_start(&g, 3));
    rig_deinit(&g);
}
