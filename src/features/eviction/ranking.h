/* Compares the keys of different groups for eviction.
 *
 * A key's *rank* orders it by the eviction policy; the highest rank is the coldest key. A *ranking*
 * summarizes the ranks in one group as a few quantiles, so that it fits into a report. From the
 * rankings of all groups, each node computes the same *threshold*: the rank from which a key is
 * among the coldest of the whole cluster.
 *
 * Threading: pure functions. */
#ifndef SYNOD_FEATURES_EVICTION_RANKING_H
#define SYNOD_FEATURES_EVICTION_RANKING_H

#include "base/buf.h"

#define RANKING_BANDS 16
#define RANK_COLDEST  (1ull << 62) /* ranks are between 1 and this value */

struct ranking {
    /* The median rank of each band of keys, coldest first. The colder bands are narrower. */
    uint64_t rank[RANKING_BANDS];
    double eligible; /* the fraction of the group's bytes that the ranks describe, from 0 to 1 */
};

/* The ranking of a group whose keys have not been examined. They count as the coldest, so that no
 * other group evicts in their place. */
struct ranking ranking_unknown(void);
/* Returns the fraction of the keys that is colder than the median of a band. */
double ranking_band_median(int band);
/* Returns the ranking of a union, of which `b` is the fraction `part_of_b`. */
struct ranking ranking_mix(const struct ranking *a, const struct ranking *b, double part_of_b);

void ranking_put(struct buf *out, const struct ranking *r);
/* Sets in->bad if the ranking is malformed. */
struct ranking ranking_get(struct reader *in);

/* A group that holds evictable keys. */
struct contender {
    struct ranking ranking;
    double bytes;
    bool stalled;      /* it cannot evict now, so the other groups must not rely on it */
    double debt_bytes; /* output */
};

/* Divides `debt_bytes` between groups, in proportion to their bytes among the coldest `fraction` of
 * all keys. A large debt raises that fraction. Returns the threshold, or 0 if no ranking describes
 * any key. In that case, and for a stalled group, the debt is proportional to the group's size. */
uint64_t ranking_divide(struct contender *groups, uint32_t count, double debt_bytes,
                        double fraction);

#endif
