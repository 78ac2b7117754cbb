/* The comparison of groups for eviction (features/eviction/ranking.h). */
#include "test.h"

#include "base/prng.h"
#include "features/eviction/ranking.h"

#define GROUPS 7

static struct ranking random_ranking(struct prng *random)
{
    struct ranking r = {.eligible = (double)(1 + prng_below(random, 8)) / 8};
    uint64_t rank = 500 + prng_below(random, 100);
    for (int i = 0; i < RANKING_BANDS; i++) r.rank[i] = rank -= prng_below(random, 10);
    return r;
}

/* The model: the bytes of a group whose rank is at least `rank`. */
static double bytes_from(const struct contender *c, uint64_t rank)
{
    double edge = 0;
    for (int i = 0; i < RANKING_BANDS && c->ranking.rank[i] >= rank; i++)
        edge = 2 * ranking_band_median(i) - edge;
    return edge * c->ranking.eligible * c->bytes;
}

static double all_bytes_from(const struct contender *groups, uint64_t rank)
{
    double sum = 0;
    for (int i = 0; i < GROUPS; i++) sum += bytes_from(&groups[i], rank);
    return sum;
}

TEST(the_debt_is_divided_by_the_bytes_that_reach_the_threshold)
{
    struct prng random;
    prng_init(&random, 1);
    for (int run = 0; run < 500; run++) {
        struct contender groups[GROUPS];
        for (int i = 0; i < GROUPS; i++) {
            groups[i] = (struct contender){.ranking = random_ranking(&random)};
            groups[i].bytes = (double)(1000 + prng_below(&random, 9000));
        }
        uint64_t threshold = ranking_divide(groups, GROUPS, 100, 0.125);
        double wanted = all_bytes_from(groups, 1) / 8, cold = all_bytes_from(groups, threshold);
        assert_true(cold >= wanted && all_bytes_from(groups, threshold + 1) < wanted);
        for (int i = 0; i < GROUPS; i++) {
            double error = groups[i].debt_bytes - 100 * bytes_from(&groups[i], threshold) / cold;
            assert_true(error > -0.001 && error < 0.001);
        }
    }
}

TEST(a_ranking_survives_the_wire_and_a_truncated_one_is_rejected)
{
    struct prng random;
    struct buf out = {0};
    prng_init(&random, 2);
    struct ranking sent = random_ranking(&random);
    ranking_put(&out, &sent);
    for (size_t size = 0; size <= out.size; size++) {
        struct reader in = reader_of(bytes_of(out.data, size));
        struct ranking got = ranking_get(&in);
        assert_int_equal(in.bad, size < out.size);
        if (!in.bad) assert_memory_equal(&got, &sent, sizeof got);
    }
    buf_deinit(&out);
}
