/* Tests the counts of keys per slot against a plain array. */
#include "test.h"

#include "base/prng.h"
#include "shard/key_counts.h"
#include "shard/metadata.h"

#define DBS   3
#define SLOTS 200

struct model {
    struct key_counts counts;
    struct key_counts_slot slot[DBS][SLOTS];
    struct prng random;
};

static uint16_t draw(struct model *m, unsigned min, unsigned max)
{
    return (uint16_t)(min + prng_below(&m->random, max - min + 1));
}

static void add(struct model *m)
{
    struct key_count change = {draw(m, m->counts.slot_lo, m->counts.slot_hi - 1u),
                               (uint8_t)draw(m, 0, DBS - 1), 1, draw(m, 1, 100)};
    struct key_counts_slot *s = &m->slot[change.db][change.slot];
    if (s->keys && draw(m, 0, 1)) change.keys = -s->keys, change.bytes = -s->bytes;
    s->keys += change.keys;
    s->bytes += change.bytes;
    key_counts_add(&m->counts, change, false);
}

static void resize(struct model *m)
{
    uint16_t hi = draw(m, m->counts.slot_lo + 1u, SLOTS);
    for (int db = 0; db < DBS; db++)
        memset(m->slot[db] + hi, 0, (size_t)(SLOTS - hi) * sizeof **m->slot);
    key_counts_resize(&m->counts, hi);
}

static void wipe(struct model *m)
{
    uint16_t db = draw(m, 0, DBS - 1);
    memset(m->slot[db], 0, sizeof m->slot[db]);
    key_counts_wipe(&m->counts, 1u << db, false);
}

static void check_range(struct model *m, uint16_t lo, uint16_t hi)
{
    SCOPED_BUF encoded = {0};
    SCOPED_BUF expected = {0};
    int64_t sum = 0;
    for (uint8_t db = 0; db < DBS; db++) {
        for (uint16_t slot = lo; slot < hi; slot++) {
            struct key_counts_slot s = m->slot[db][slot];
            sum += s.keys;
            if (s.keys)
                shard_record_encode_count(&expected, (struct key_count){slot, db, s.keys, s.bytes});
        }
    }
    key_counts_encode(&m->counts, lo, hi, &encoded);
    assert_true(bytes_equal(buf_bytes(&encoded), buf_bytes(&expected)));
    assert_int_equal(key_counts_sum(&m->counts, lo, hi), sum);
}

static void check_database(struct model *m, uint8_t db)
{
    struct key_counts_slot total = {0};
    for (uint16_t slot = m->counts.slot_lo; slot < m->counts.slot_hi; slot++) {
        struct key_counts_slot s = key_counts_at(&m->counts, db, slot);
        assert_memory_equal(&s, &m->slot[db][slot], sizeof s);
        total.keys += s.keys;
        total.bytes += s.bytes;
    }
    assert_int_equal(key_counts_get(&m->counts, db).keys, total.keys);
    assert_int_equal(key_counts_get(&m->counts, db).bytes, total.bytes);
}

TEST(the_counts_match_an_array_through_splits_merges_and_flushes)
{
    for (uint16_t first = 0; first < 40; first++) {
        struct model m = {.counts = {.slot_lo = first, .slot_hi = SLOTS}};
        prng_init(&m.random, first);
        for (int step = 0; step < 500; step++) {
            uint16_t roll = draw(&m, 0, 29);
            (roll == 0 ? wipe : roll < 3 ? resize : add)(&m);
            uint16_t lo = draw(&m, first, m.counts.slot_hi);
            check_range(&m, lo, draw(&m, lo, m.counts.slot_hi));
            for (uint8_t db = 0; db < DBS; db++) check_database(&m, db);
        }
        key_counts_deinit(&m.counts);
    }
}
