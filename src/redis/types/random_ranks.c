#include "redis/types/random_ranks.h"

#include "base/mem.h"

#include <stdlib.h>

constexpr uint64_t DENSE = 4; /* A sample above 1/DENSE of all is drawn by visiting every rank. */
constexpr size_t RANK_BYTES = 40; /* the most memory for each drawn rank */

static int by_rank(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

uint64_t *random_ranks_draw(struct view *v, uint64_t size, uint64_t count)
{
    if (!view_sorts(v, count) || !view_allocates(v, count * RANK_BYTES)) return nullptr;
    uint64_t *rank = mem_alloc((count + 1) * sizeof *rank), n = 0;
    struct map drawn = {};
    if (count > size / DENSE) {
        for (uint64_t i = 0; n < count; i++)
            if (prng_below(&v->random, size - i) < count - n) rank[n++] = i;
        return rank;
    }
    /* Floyd's algorithm: i cannot have been drawn yet */
    for (uint64_t i = size - count; i < size; i++) {
        uint64_t r = prng_below(&v->random, i + 1);
        if (map_get(&drawn, r)) r = i;
        map_put(&drawn, r, rank);
        rank[n++] = r;
    }
    map_deinit(&drawn);
    qsort(rank, count, sizeof *rank, by_rank);
    return rank;
}
