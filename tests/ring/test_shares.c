/* Tests the fair shares of nodes, and compares the search for the least and most loaded node with a
 * linear scan. */
#include "test.h"
#include "base/prng.h"
#include "ring/shares.h"

#define PLACES_MAX 40

struct world {
    struct shares l;
    struct shares_zone zone[PLACES_MAX];
    size_t zones;
    void *memory;
};

static struct world world_of(size_t places, size_t zones)
{
    struct world w = {.zones = zones, .memory = malloc(shares_size(places))};
    shares_init(&w.l, places, w.memory);
    for (size_t z = 0; z < zones; z++)
        w.zone[z] = (struct shares_zone){(uint16_t)(z * places / zones),
                                         (uint16_t)((z + 1) * places / zones), 1000000};
    for (size_t p = 0; p < places; p++) {
        w.l.capacity[p] = 100;
        w.l.limit[p] = 1000000;
    }
    return w;
}

TEST(shares_are_proportional_to_capacity)
{
    struct world w = world_of(3, 1);
    w.l.capacity[1] = 200;
    shares_compute_targets(&w.l, w.zone, 1, 4000);
    assert_in_range(w.l.target[0], 999, 1000);
    assert_in_range(w.l.target[1], 1999, 2000);
    free(w.memory);
}

TEST(load_above_the_limit_of_a_node_is_shared_by_the_others)
{
    struct world w = world_of(3, 1);
    w.l.limit[1] = 400;
    shares_compute_targets(&w.l, w.zone, 1, 3000);
    assert_int_equal(w.l.target[1], 400);
    assert_in_range(w.l.target[2], 1299, 1300);
    free(w.memory);
}

TEST(load_above_the_limit_of_a_zone_is_shared_by_the_others)
{
    struct world w = world_of(6, 3);
    w.zone[1].limit = 500;
    shares_compute_targets(&w.l, w.zone, 3, 3300);
    assert_in_range(w.l.target[2], 249, 250);
    assert_in_range(w.l.target[0], 699, 700);
    free(w.memory);
}

TEST(a_node_without_capacity_has_no_share_and_is_never_selected)
{
    struct world w = world_of(3, 1);
    w.l.capacity[0] = 0;
    shares_compute_targets(&w.l, w.zone, 1, 2000);
    shares_rebuild(&w.l);
    shares_set_load(&w.l, 1, 10);
    assert_in_range(w.l.target[1], 999, 1000);
    assert_int_equal(shares_lowest(&w.l, 0, 3), 2);
    assert_int_equal(shares_lowest(&w.l, 0, 1), SHARES_NONE);
    shares_hide(&w.l, 2);
    assert_int_equal(shares_lowest(&w.l, 0, 3), 1);
    shares_show(&w.l, 2);
    assert_int_equal(shares_lowest(&w.l, 0, 3), 2);
    free(w.memory);
}

/* Returns true if `found` has the lowest or highest fill in the range. Differences below 1/1024 are
 * ignored, because a hash breaks such ties. */
static bool is_extreme(const struct world *w, uint16_t found, uint32_t first, uint32_t end,
                       bool lowest)
{
    for (uint32_t p = first; p < end; p++) {
        uint64_t mine = w->l.fill[found], other = w->l.fill[p], slack = SHARES_FILL_ONE / 1024;
        if (lowest ? other + slack <= mine : other >= mine + slack) return false;
    }
    return found >= first && found < end;
}

TEST(lowest_and_highest_match_a_linear_scan)
{
    struct prng r;
    prng_init(&r, 1);
    for (int i = 0; i < 200; i++) {
        size_t places = 1 + prng_below(&r, PLACES_MAX);
        struct world w = world_of(places, 1);
        shares_compute_targets(&w.l, w.zone, 1, places * 1000);
        shares_rebuild(&w.l);
        for (int j = 0; j < 50; j++) {
            uint32_t first = (uint32_t)prng_below(&r, places);
            uint32_t end = (uint32_t)(first + 1 + prng_below(&r, places - first));
            shares_set_load(&w.l, (uint16_t)prng_below(&r, places), prng_below(&r, 5000));
            assert_true(is_extreme(&w, shares_lowest(&w.l, first, end), first, end, true));
            assert_true(is_extreme(&w, shares_highest(&w.l, first, end), first, end, false));
        }
        free(w.memory);
    }
}
