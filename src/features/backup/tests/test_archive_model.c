/* Runs random histories against a naive model that records, for each cell and millisecond, whether
 * its log was appended. Each piece covers a random range of cells, as after splits and merges. */
#include "archive_fixture.h"

#define STEPS  150
#define MS_MAX (STEPS * 4 + 16)

struct model {
    struct fixture f;
    int64_t now_ms;
    bool logged[CELLS][MS_MAX];
    int64_t pending_ms[CELLS], base_ms[CELLS]; /* of the pending and of the newest full backup */
    bool promised[MS_MAX];                     /* the restore points that have been listed */
    struct buf earlier;                        /* an appended object, to be repeated */
};

static int below(struct model *m, int64_t bound)
{
    return (int)prng_below(&m->f.prng, bound);
}

static int64_t shipped_ms(const struct model *m, int cell)
{
    int64_t ms = archive_ms_ended_by(
        catalog_span_at(m->f.catalog, (uint16_t)(cell * CELL_SLOTS)).shipped_ts);
    return ms < 0 ? 0 : ms;
}

/* Ships some of the cells in one object, with overlaps and rare gaps. */
static void ship(struct model *m)
{
    struct data_writer *w = new_writer(&m->f);
    for (int lo = 0, hi; lo < CELLS; lo = hi) {
        hi = lo + 1 + below(m, CELLS - lo);
        int64_t from_ms = m->now_ms;
        for (int cell = lo; cell < hi; cell++)
            if (shipped_ms(m, cell) < from_ms) from_ms = shipped_ms(m, cell);
        if (below(m, 4) == 0) continue;
        if (below(m, 50) == 0 && from_ms < m->now_ms) from_ms++;
        write_log(w, lo, hi, from_ms, m->now_ms);
        for (int cell = lo; cell < hi; cell++)
            for (int64_t ms = from_ms + 1; ms <= m->now_ms; ms++) m->logged[cell][ms] = true;
    }
    struct data_object o = upload(&m->f, w);
    if (below(m, 4) == 0) {
        buf_clear(&m->earlier);
        data_object_encode(&o, &m->earlier);
    }
    append(&m->f, o);
}

static void repeat_earlier(struct model *m)
{
    struct data_object o;
    struct reader r = reader_of(buf_bytes(&m->earlier));
    if (!data_object_decode(&r, &o)) return;
    if (try_append(&m->f, m->f.catalog, &o) == ARCHIVE_REFUSED)
        assert_non_null(strstr(m->f.error.text, "ticket"));
    data_object_deinit(&o);
}

/* Uploads a base from a replica that may lag, and sometimes dies before the last part. */
static void upload_base(struct model *m)
{
    if (!catalog_status(m->f.catalog).pending_full || below(m, 20) == 0) begin_full(&m->f);
    int lo = 0;
    while (catalog_span_at(m->f.catalog, (uint16_t)(lo * CELL_SLOTS)).has_base) lo++;
    lo -= lo && below(m, 3) == 0;
    int hi = lo + 1 + below(m, CELLS - lo), end = below(m, 5) ? hi : hi - 1;
    int64_t ms = m->now_ms - below(m, 10);
    uint64_t base_id = prng_u64(&m->f.prng);
    for (int cell = lo; cell < end; cell++)
        append(&m->f, base_object(&m->f, lo, hi, ms, base_id, cell));
    for (int cell = lo; cell < hi && end == hi; cell++) m->pending_ms[cell] = ms;
    if (!catalog_status(m->f.catalog).pending_full)
        memcpy(m->base_ms, m->pending_ms, sizeof m->base_ms);
}

static void prune_with_faults(struct model *m)
{
    struct retention retention = {below(m, 3), below(m, 2) ? 1 + below(m, 150) : 0};
    struct archive archive = m->f.archive;
    archive.store = object_memory_open(m->f.bucket);
    object_memory_set_faults(
        archive.store,
        (struct object_faults){.unreachable_from_call = below(m, 2) ? below(m, 80) : 0});
    int64_t kept_ms = catalog_status(m->f.catalog).restorable_ms - retention.duration_ms;
    prune(&m->f, &archive, retention);
    object_store_close(archive.store);
    if (retention.fulls || retention.duration_ms)
        for (int64_t ms = 0; ms < kept_ms; ms++) m->promised[ms] = false;
}

static void compare_newest_full(struct model *m, const struct catalog *c)
{
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    assert_int_equal(count > 0, m->base_ms[0] > 0);
    if (!count) return;
    int64_t from_ms = 0, to_ms = MS_MAX;
    for (int cell = 0; cell < CELLS; cell++) {
        int64_t ms = m->base_ms[cell];
        if (ms > from_ms) from_ms = ms;
        while (m->logged[cell][ms + 1]) ms++;
        if (ms < to_ms) to_ms = ms;
    }
    assert_int_equal(fulls[count - 1].from_ms, from_ms);
    assert_int_equal(fulls[count - 1].to_ms, to_ms);
}

/* Returns the number of restores. */
static int check(struct model *m)
{
    struct catalog *c = load(&m->f, &m->f.archive);
    assert_int_equal(catalog_status(c).damaged, 0);
    compare_newest_full(m, c);
    bool listed[MS_MAX] = {0};
    uint32_t count;
    struct catalog_range *ranges = catalog_ranges(c, &count);
    for (uint32_t i = 0; i < count; i++) {
        for (int64_t ms = ranges[i].from_ms; ms <= ranges[i].to_ms; ms++) listed[ms] = true;
        EXPECT_OK(&m->f, restore(&m->f, c, ranges[i].from_ms));
        EXPECT_OK(&m->f, restore(&m->f, c, ranges[i].to_ms));
    }
    int64_t any_ms = below(m, m->now_ms);
    EXPECT_RESULT(&m->f, restore(&m->f, c, any_ms), listed[any_ms] ? ARCHIVE_OK : ARCHIVE_REFUSED);
    for (int ms = 0; ms < MS_MAX; ms++) assert_true(listed[ms] || !m->promised[ms]);
    memcpy(m->promised, listed, sizeof listed);
    mem_free(ranges);
    catalog_free(c);
    return 2 * (int)count;
}

static int run(uint64_t seed)
{
    struct model m = {.now_ms = 12};
    struct object_faults faults = {.fail_ppm = 30000, .lost_reply_ppm = 50000, .late_ppm = 30000};
    int restores = 0;
    fixture_init(&m.f, seed, seed % 2);
    for (int step = 0; step < STEPS; step++) {
        object_memory_set_faults(m.f.coordinators.store, faults);
        m.now_ms += 1 + below(&m, 3);
        int action = below(&m, 100);
        if (action < 60)
            ship(&m);
        else if (action < 85)
            upload_base(&m);
        else if (action < 91)
            repeat_earlier(&m);
        else if (action < 97)
            prune_with_faults(&m);
        object_memory_set_faults(m.f.coordinators.store, (struct object_faults){0});
        if (action >= 97) fail_over(&m.f);
        if (action >= 91 || step % 16 == 0) restores += check(&m);
    }
    expect_verdict(&m.f, NULL);
    buf_deinit(&m.earlier);
    fixture_deinit(&m.f);
    return restores;
}

TEST(every_listed_point_restores_exactly_and_stays_until_it_expires)
{
    const char *text = getenv("SYNOD_SEEDS");
    int seeds = text ? atoi(text) : (int)test_rounds(20), restores = 0;
    for (int seed = 1; seed <= seeds; seed++) restores += run(seed);
    assert_true(restores > 10 * seeds);
}
