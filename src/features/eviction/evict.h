/* Evicts keys in the groups that this node leads. data_limit.c decides how many bytes each group
 * must free and how cold their keys must be, and this module finds those keys.
 *
 * A pool thread reads the next keys of the group (shard/key_sample.h). The event loop ranks them by
 * the policy, keeps them as *candidates*, and updates the group's ranking (ranking.h). An eviction
 * is an ordinary replicated delete of a candidate that reaches the threshold. Samples are only
 * hints: the evaluation that deletes a key checks again that the key is eligible, is not locked,
 * and has not been used since it was ranked.
 *
 * The node runs one step of deletions per loop iteration, and one background read at a time.
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_EVICTION_EVICT_H
#define SYNOD_FEATURES_EVICTION_EVICT_H

#include "node/core/setting_table.h"
#include "features/eviction/ranking.h"
#include "node/replica/group.h"
#include "node/core/feature.h"
#include "node/core/settings.h"

enum eviction_policy {
    EVICT_NOTHING,
    EVICT_ALLKEYS_LRU,
    EVICT_ALLKEYS_LFU,
    EVICT_ALLKEYS_RANDOM,
    EVICT_VOLATILE_LRU,
    EVICT_VOLATILE_LFU,
    EVICT_VOLATILE_RANDOM,
    EVICT_VOLATILE_TTL,
};

enum eviction_setting : uint8_t {
    SETTING_LFU_DECAY_TIME,
    SETTING_LFU_LOG_FACTOR,
    SETTING_MAXMEMORY_POLICY,
    SETTING_MAXMEMORY_SAMPLES
};
extern const struct setting eviction_settings[];
static inline enum setting_id eviction_setting(enum eviction_setting row)
{
    return setting_id_of(&eviction_settings[row]);
}

EXTENSION_DECLARE(features, eviction_feature);
#define FEATURE_EVICTION FEATURE_ID(eviction_feature)

/* The other groups wait this many rounds for one that makes no progress. A failover is shorter. */
#define EVICT_STALL_ROUNDS 100

static inline bool eviction_uses_frequency(enum eviction_policy p)
{
    return p == EVICT_ALLKEYS_LFU || p == EVICT_VOLATILE_LFU;
}
static inline bool eviction_uses_accesses(enum eviction_policy p)
{
    return eviction_uses_frequency(p) || p == EVICT_ALLKEYS_LRU || p == EVICT_VOLATILE_LRU;
}

/* What one group must evict from one set of databases in this round. */
struct evict_order {
    uint64_t dbs; /* a bit set */
    enum eviction_policy policy;
    double bytes; /* the group's live bytes in these databases */
    /* A debt that is smaller than the next key deletes it with a proportional probability. */
    double debt_bytes;
    uint64_t threshold; /* the lowest rank that may be evicted; 0: the coldest of each sample */
    double turnover;    /* the fraction of their bytes that all groups together must evict */
};

struct eviction;

struct eviction *evict_new(struct node *n);
void evict_free(struct eviction *x); /* after the pool has stopped, before the engine is closed */
/* Discards all candidates and debts. Call it when the policies may have changed. */
void evict_reset(struct eviction *x);
/* The same for one group. Call it when its leader term ends, and when its slots change. */
void evict_discard(struct eviction *x, struct group *g);
/* Cancels the debts of the previous round. */
void evict_begin_round(struct eviction *x);
/* Returns the fraction of all keys that is cold enough to be evicted (maxmemory-samples). */
double evict_cold_fraction(const struct node *n, enum eviction_policy policy);
/* Gives an order to the leader of `g`. Between two calls of evict_reset, the sets of databases must
 * be equal or disjoint, and each must keep its policy. */
void evict_assign(struct eviction *x, struct group *g, const struct evict_order *order);
/* Appends the rankings of a group that this node leads. Each is: databases (a bit set, varint),
 * policy:1, stalled:1, and the output of ranking_put. Ranks that depend on the time of the last use
 * fall by 1 for each ms of this node's clock. */
void evict_put_rankings(const struct group *g, struct buf *out);
/* Returns the databases in which this leader has searched all slots and found no eligible key. */
uint64_t evict_exhausted(const struct group *g);
/* Call for each row that the leader of `g` writes. If the row makes a key eligible in databases
 * that were exhausted, returns those databases. Otherwise returns 0. */
uint64_t evict_note_put(struct group *g, struct bytes row);
/* Returns true while evict_turn is writing an eviction. */
bool evict_is_deleting(const struct eviction *x);
/* Runs one step of deletions, and starts a background read if one is needed. Returns true if
 * another step is ready. */
bool evict_turn(struct eviction *x);

#endif
