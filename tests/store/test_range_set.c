/* Compares the set of ranges with a bitmap. */
#include "test.h"
#include "base/prng.h"
#include "store/range_set.h"

#define KEYS 40

static const uint8_t *key_bytes(void)
{
    static uint8_t key[KEYS + 1];
    for (int i = 0; i <= KEYS; i++) key[i] = (uint8_t)i;
    return key;
}

static struct engine_range range_of(unsigned lo, unsigned hi)
{
    return (struct engine_range){bytes_of(key_bytes() + lo, 1), bytes_of(key_bytes() + hi, 1)};
}

static void expect_same(const struct range_set *s, const bool *model)
{
    uint32_t ranges = 0;
    for (unsigned i = 0; i < KEYS; i++) {
        assert_int_equal(range_set_covers(s, range_of(i, i).lo), model[i]);
        ranges += model[i] && (!i || !model[i - 1]);
    }
    assert_int_equal(s->count, ranges);
    struct range_set decoded = {0};
    SCOPED_BUF encoded = {0};
    range_set_encode(s, &encoded);
    assert_true(range_set_decode(&decoded, buf_bytes(&encoded)));
    assert_true(range_set_equal(s, &decoded));
    range_set_deinit(&decoded);
}

TEST(random_changes_agree_with_a_bitmap)
{
    struct prng random;
    struct range_set s = {0};
    bool model[KEYS] = {0};
    prng_init(&random, 1);
    for (int step = 0; step < 5000; step++) {
        unsigned lo = (unsigned)prng_below(&random, KEYS), op = (unsigned)prng_below(&random, 20);
        unsigned hi = (unsigned)u64_min(lo + prng_below(&random, op ? 8 : KEYS), KEYS);
        bool overlaps = false;
        for (unsigned i = lo; i < hi; i++) overlaps |= model[i];
        assert_int_equal(range_set_overlaps(&s, range_of(lo, hi)), overlaps);
        (!op ? range_set_clip : op % 2 ? range_set_add : range_set_remove)(&s, range_of(lo, hi));
        for (unsigned i = 0; i < KEYS; i++)
            if ((i >= lo && i < hi) == (op != 0)) model[i] = op % 2;
        expect_same(&s, model);
    }
    range_set_deinit(&s);
}

TEST(rounding_adds_the_rest_of_each_slot_that_a_range_touches)
{
    struct range_set s = {0};
    range_set_add(&s, (struct engine_range){BYTES("\0\1m"), BYTES("\0\1s")});
    range_set_add(&s, (struct engine_range){BYTES("\0\2x"), BYTES("\0\4")});
    range_set_add(&s, (struct engine_range){BYTES("\0\xff"
                                                  "a"),
                                            BYTES("\0\xff"
                                                  "b")});
    range_set_round_to_slots(&s);
    assert_int_equal(s.count, 2);
    assert_true(bytes_equal(range_set_at(&s, 0).lo, BYTES("\0\1")));
    assert_true(bytes_equal(range_set_at(&s, 0).hi, BYTES("\0\4")));
    assert_true(bytes_equal(range_set_at(&s, 1).hi, BYTES("\1\0")));
    range_set_deinit(&s);
}
