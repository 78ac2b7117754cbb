/* Enforces maxmemory, the limit on live bytes (shard/key_counts.h), across all groups and nodes.
 * src/features/eviction/README.md explains the design.
 *
 * A database with a limit of its own is a *pool*, and all other databases share one more pool.
 * While any limit or policy is set, each node works in rounds of 10 ms. In a round, the node:
 *
 * 1. sends the live bytes and rankings of the groups that it leads to all nodes, in a USAGE frame;
 * 2. adds up each pool from its own groups and the others' latest reports;
 * 3. divides any excess between the groups that hold the coldest keys (ranking.h), and orders its
 *    own groups to evict their parts (evict.h);
 * 4. grants its writers a part of the space up to 6% above the limit. Writers that use up this
 *    allowance wait for the next round, so they cannot outrun eviction.
 *
 * A pool is *full* if it exceeds its limit and has nothing to evict. Commands that add data to it
 * are then rejected.
 *
 * A USAGE frame has these fields; a row describes one group that the sender leads:
 *
 *   rows blob, then hints up to the end (shard/access_table.h)
 *   row = group varint, slot_lo:2, slot_hi:2, exhausted databases (a bit set, varint), dbs:1, and a
 *         varint with the live bytes of each database below `dbs`
 *
 * `dbs` may have the flag ROW_HAS_RANKINGS. The row then ends with a blob from evict_put_rankings.
 */
#include "node/groups/groups.h"
#include "base/mem.h"
#include "node/core/peer.h"
#include "node/core/settings.h"
#include "features/eviction/evict.h"
#include "node/core/feature.h"
#include "node/frontend/frontend.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/replica.h"
#include "shard/access_table.h"
#include "shard/effects.h"
#include "node/report/report.h"

#define ROW_HAS_RANKINGS 0x80

#define SHARED_POOL     KEYS_DATABASES
#define SLACK_PERCENT   6 /* how far writers may push a pool above its limit */
#define STUCK_ROUNDS    (2 * EVICT_STALL_ROUNDS) /* see count_stuck_round */
#define EXCESS_DIVISOR  256         /* a round evicts at least this fraction of an exceeded limit */
#define REPORT_INTERVAL (1000 * MS) /* an unchanged report is repeated this often */
#define REPORT_LIFETIME (3000 * MS) /* after this time, a local replica is the better source */
#define REPORT_EARLY    (100 * MS)  /* a report may precede the settings that caused it */
#define TABLE_DIVISOR   32 /* the access table gets at most this fraction of the memory budget */
#define TABLE_BYTES     (4u << 20) /* without a memory budget */
#define GROUP_BYTES_MAX                                                                            \
    (1ull << 47) /* bounds a peer's numbers, so that their sum cannot overflow */

/* The latest report on one group, from whichever node led it. */
struct usage {
    uint16_t slot_lo, slot_hi;
    uint8_t dbs;
    uint64_t exhausted; /* the databases in which the leader found nothing to evict */
    uint64_t at;        /* when it was sent or received; 0: there is no report */
    int64_t *bytes;     /* by database; has `dbs` elements */
    uint32_t group;
    struct bytes rankings; /* from evict_put_rankings; owned if the report is stored */
};

/* What this node knows about one group. */
struct group_record {
    struct usage usage;
    /* Consecutive comparisons without a current ranking, by the first of the compared databases. */
    uint8_t silent_rounds[KEYS_DATABASES];
};

struct pool {
    uint64_t dbs;
    int64_t limit;     /* 0: none */
    int64_t measured;  /* live bytes at the start of the round */
    int64_t used;      /* the same, plus this node's writes since */
    int64_t evictable; /* live bytes of the groups and databases that can evict */
    int64_t allowance; /* bytes that this node's writers may still add in this round */
    /* Coordinators poll, so the writers that a round wakes would always take the allowance first.
     * After a coordinator was refused, half of the next allowance is therefore set aside. */
    int64_t set_aside;
    bool coordinator_waits;
    uint32_t stuck_rounds; /* see count_stuck_round */
};

struct data_limits {
    uint64_t generation; /* of the settings that the fields below reflect */
    uint64_t round_at, report_at;
    uint64_t loaded_at;    /* when those settings were loaded */
    bool recheck_full;     /* a full pool may have shrunk, which must not wait for the next round */
    uint64_t evicting_dbs; /* the databases with a policy other than noeviction */
    uint8_t policy[KEYS_DATABASES], pool_of[KEYS_DATABASES];
    struct pool pool[KEYS_DATABASES + 1];
    struct group_record *record; /* by group index */
    uint32_t record_count;
    struct eviction *eviction;
    uint64_t announce_at;
};

static struct data_limits *limits_of(const struct node *n)
{
    return n->feature[FEATURE_EVICTION];
}

static void limits_init(struct node *n)
{
    struct data_limits *l = n->feature[FEATURE_EVICTION] = mem_zalloc(sizeof *l);
    l->generation = settings_generation(n) - 1;
    l->eviction = evict_new(n);
}

static void limits_free(struct node *n)
{
    struct data_limits *l = limits_of(n);
    for (uint32_t i = 0; i < l->record_count; i++) {
        mem_free(l->record[i].usage.bytes);
        mem_free((void *)l->record[i].usage.rankings.data);
    }
    mem_free(l->record);
    evict_free(l->eviction);
    mem_free(l);
}

/* ---- settings ---- */

static void load_database(struct node *n, struct data_limits *l, uint8_t db)
{
    int64_t limit = setting_number(n, SETTING_MAXMEMORY);
    int64_t policy = setting_number(n, eviction_setting(SETTING_MAXMEMORY_POLICY));
    l->pool_of[db] = setting_of_database(n, SETTING_MAXMEMORY, db, &limit) ? db : SHARED_POOL;
    (void)setting_of_database(n, eviction_setting(SETTING_MAXMEMORY_POLICY), db, &policy);
    l->policy[db] = (uint8_t)policy;
    l->pool[l->pool_of[db]].dbs |= 1ull << db;
    l->pool[l->pool_of[db]].limit = limit < (1ll << 62) ? limit : 1ll << 62;
    if (policy != EVICT_NOTHING) l->evicting_dbs |= 1ull << db;
    if (eviction_uses_frequency(policy)) n->replicas.key_uses->lfu_dbs |= 1ull << db;
    if (eviction_uses_accesses(policy)) n->replicas.key_uses->shared_dbs |= 1ull << db;
    if (limit) n->replicas.db_limits.limited_dbs |= 1ull << db;
}

static bool has_rounds(const struct node *n)
{
    return n->replicas.db_limits.limited_dbs | n->replicas.key_uses->shared_dbs;
}

/* Without rounds no leader reports its changes, so the earlier reports become wrong. */
static void forget_reports(const struct node *n, struct data_limits *l, uint64_t age_min)
{
    for (uint32_t i = 0; i < l->record_count; i++)
        if (n->now - l->record[i].usage.at >= age_min) l->record[i].usage.at = 0;
}

/* Without a limit, a write makes no call into this feature. */
static bool select_hooks(struct group *g)
{
    bool limited = g->node->replicas.db_limits.limited_dbs;
    leader_hooks_select(g, FEATURE_EVICTION, limited ? LEADER_OBSERVE : LEADER_IGNORE);
    return true;
}

static void load_settings(struct node *n, struct data_limits *l)
{
    struct access_table *uses = n->replicas.key_uses;
    if (!has_rounds(n)) forget_reports(n, l, REPORT_EARLY);
    l->generation = settings_generation(n);
    l->round_at = l->report_at = 0;
    l->loaded_at = n->now;
    memset(l->pool, 0, sizeof l->pool);
    l->evicting_dbs = uses->lfu_dbs = uses->shared_dbs = 0;
    n->replicas.db_limits = (struct db_limits){0};
    for (uint8_t db = 0; db < KEYS_DATABASES; db++) load_database(n, l, db);
    if (!has_rounds(n)) forget_reports(n, l, 0);
    uses->log_factor = (uint32_t)setting_number(n, eviction_setting(SETTING_LFU_LOG_FACTOR));
    uses->decay_minutes = (uint32_t)setting_number(n, eviction_setting(SETTING_LFU_DECAY_TIME));
    if (uses->shared_dbs)
        access_table_grow(uses, n->config.budget_bytes
                                    ? (size_t)(n->config.budget_bytes / TABLE_DIVISOR)
                                    : TABLE_BYTES);
    evict_reset(l->eviction);
    for (uint32_t i = 0; i < n->group_count; i++) {
        if (n->group[i]->leading && n->group[i]->shard) (void)select_hooks(n->group[i]);
        group_signal(n->group[i], WAIT_APPLY);
    }
}

/* ---- reports ---- */

static struct group_record *record_of(struct data_limits *l, const struct group *g)
{
    uint32_t i = g->index;
    if (i >= l->record_count) l->record = mem_realloc(l->record, (i + 1) * sizeof *l->record);
    while (i >= l->record_count) l->record[l->record_count++] = (struct group_record){0};
    if (l->record[i].usage.group != g->id) l->record[i].usage.at = 0;
    return &l->record[i];
}

static struct usage *usage_of(struct data_limits *l, const struct group *g)
{
    return &record_of(l, g)->usage;
}

static bool is_reported(const struct usage *u, const struct group *g)
{
    return u->at && u->slot_lo == g->slot_lo && u->slot_hi == g->slot_hi;
}

/* Copies `from` into `u`, and returns true if that changed anything except the time. */
static bool usage_store(struct usage *u, const struct usage *from)
{
    size_t size = from->dbs * sizeof *u->bytes;
    bool same = u->at && u->slot_lo == from->slot_lo && u->slot_hi == from->slot_hi &&
                u->exhausted == from->exhausted && u->dbs == from->dbs &&
                (!size || memcmp(u->bytes, from->bytes, size) == 0);
    int64_t *bytes = from->dbs > u->dbs ? mem_realloc(u->bytes, size) : u->bytes;
    if (size) memcpy(bytes, from->bytes, size);
    struct bytes rankings = u->rankings;
    if (!bytes_equal(rankings, from->rankings)) {
        mem_free((void *)rankings.data);
        rankings = (struct bytes){0};
        if (from->rankings.size)
            rankings =
                bytes_of(mem_dup(from->rankings.data, from->rankings.size), from->rankings.size);
        same = false;
    }
    *u = *from;
    u->bytes = bytes;
    u->rankings = rankings;
    return !same;
}

/* Returns the databases of a flush that has begun to commit in the group. They count as empty,
 * because the client gets its reply before the groups apply the flush, and may write at once. If
 * the flush aborts, writers get at most one round's allowance too much. */
static uint64_t flushing_dbs(const struct group *g)
{
    uint64_t dbs = 0;
    for (const struct lock_owner *o = g->locks.first; o && g->locks.scanners; o = o->next)
        if (o->committing) dbs |= o->dbs.cleared;
    return dbs;
}

static struct usage local_usage(const struct group *g, int64_t bytes[KEYS_DATABASES])
{
    const struct shard *s = g->shard;
    uint64_t flushing = flushing_dbs(g);
    for (uint8_t db = 0; db < s->key_counts.dbs; db++)
        bytes[db] = flushing >> db & 1 ? 0 : key_counts_bytes(&s->key_counts, db);
    if (s->key_counts.dbs && bytes[0]) bytes[0] += (int64_t)leader_hooks_derived_bytes(g);
    return (struct usage){
        s->slot_lo, s->slot_hi, s->key_counts.dbs, evict_exhausted(g), g->node->now, bytes, g->id};
}

/* Returns the best knowledge of a group; the result may point to `scratch`. A report on other slots
 * is ignored, because counting slots twice after a split or merge would evict too much. */
static struct usage known_usage(struct data_limits *l, const struct group *g,
                                int64_t scratch[KEYS_DATABASES])
{
    const struct node *n = g->node;
    const struct usage *u = usage_of(l, g);
    if (g->slot_lo >= g->slot_hi || n->slot_group[g->slot_lo] != g->id) return (struct usage){0};
    bool reported = is_reported(u, g);
    bool local = g->shard && g->shard->state == SHARD_LIVE && !g->shard->witness;
    if (local && (g->leading || !reported || n->now - u->at > REPORT_LIFETIME))
        return local_usage(g, scratch);
    return reported ? *u : (struct usage){0};
}

static void put_row(struct buf *out, const struct usage *u)
{
    buf_varint(out, u->group);
    buf_u16(out, u->slot_lo);
    buf_u16(out, u->slot_hi);
    buf_varint(out, u->exhausted);
    buf_u8(out, u->dbs | (u->rankings.size ? ROW_HAS_RANKINGS : 0));
    for (uint8_t db = 0; db < u->dbs; db++) buf_varint(out, (uint64_t)u->bytes[db]);
    if (u->rankings.size) buf_blob(out, u->rankings);
}

static void send_report(struct node *n, struct data_limits *l)
{
    struct buf rows = {0}, rankings = {0};
    int64_t bytes[KEYS_DATABASES];
    bool all = node_every(n, &l->report_at, REPORT_INTERVAL);
    for (uint32_t i = 0; i < n->group_count; i++) {
        if (!group_serves(n->group[i]) || !n->group[i]->shard) continue;
        struct usage u = local_usage(n->group[i], bytes);
        buf_clear(&rankings);
        evict_put_rankings(n->group[i], &rankings);
        u.rankings = buf_bytes(&rankings);
        if (usage_store(usage_of(l, n->group[i]), &u) || all) put_row(&rows, &u);
    }
    NODE_FOR_EACH (n, i) {
        if (!rows.size && !n->replicas.key_uses->hints.size) break;
        struct buf *out = node_peer(n, i) ? peer_out(n, i) : NULL;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_USAGE);
        buf_blob(out, buf_bytes(&rows));
        buf_append_bytes(out, buf_bytes(&n->replicas.key_uses->hints));
        wire_end(out, begun);
    }
    buf_clear(&n->replicas.key_uses->hints);
    buf_deinit(&rows);
    buf_deinit(&rankings);
}

/* One element of usage.rankings. */
struct reported_ranking {
    uint64_t dbs;
    uint8_t policy;
    bool stalled;
    struct ranking ranking;
};

static bool next_ranking(struct reader *r, struct reported_ranking *out)
{
    if (r->bad || !reader_remaining(r)) return false;
    out->dbs = reader_varint(r);
    out->policy = reader_u8(r);
    out->stalled = reader_u8(r);
    out->ranking = ranking_get(r);
    return !r->bad;
}

static bool read_rankings(struct reader *r, struct usage *u)
{
    struct reported_ranking ranking;
    uint32_t count = 0;
    u->rankings = reader_blob(r);
    struct reader all = reader_of(u->rankings);
    while (count <= KEYS_DATABASES && next_ranking(&all, &ranking)) count++;
    return count <= KEYS_DATABASES && !all.bad;
}

static bool read_row(struct node *n, struct reader *r)
{
    int64_t bytes[KEYS_DATABASES];
    uint32_t group = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    struct usage u = {.slot_lo = reader_u16(r), .at = n->now, .bytes = bytes, .group = group};
    u.slot_hi = reader_u16(r);
    u.exhausted = reader_varint(r);
    uint8_t flagged_dbs = reader_u8(r);
    u.dbs = flagged_dbs & (ROW_HAS_RANKINGS - 1);
    if (u.dbs > KEYS_DATABASES) return false;
    for (uint8_t db = 0; db < u.dbs; db++) {
        uint64_t number = reader_varint(r);
        bytes[db] = (int64_t)(number < GROUP_BYTES_MAX ? number : GROUP_BYTES_MAX);
    }
    if (flagged_dbs & ROW_HAS_RANKINGS && !read_rankings(r, &u)) return false;
    const struct group *g = r->bad ? NULL : group_find(n, group);
    if (g) (void)usage_store(usage_of(limits_of(n), g), &u);
    return !r->bad;
}

static bool on_frame(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct reader hints = reader_of(payload), rows = reader_of(reader_blob(&hints));
    if (hints.bad || reader_remaining(&hints) % ACCESS_HINT_BYTES) return false;
    if (reader_remaining(&rows) && n->replicas.db_limits.full_dbs)
        limits_of(n)->recheck_full = true;
    while (reader_remaining(&rows))
        if (!read_row(n, &rows)) return false;
    while (n->group_count && reader_remaining(&hints)) {
        const uint8_t *hint = reader_take(&hints, ACCESS_HINT_BYTES).data;
        if (be16_get(hint) >= SLOT_COUNT) return false;
        const struct shard *s = group_at_slot(n, be16_get(hint))->shard;
        if (s && !s->witness) access_apply_hint(n->replicas.key_uses, hint, n->wall_ms);
    }
    return true;
}

/* ---- rounds ---- */

struct totals {
    int64_t used[KEYS_DATABASES + 1], evictable[KEYS_DATABASES + 1]; /* by pool */
    uint32_t leaders;                                                /* nodes that lead a group */
};

static void add_saturating(int64_t *sum, int64_t bytes)
{
    if (__builtin_add_overflow(*sum, bytes, sum) || *sum > 1ll << 62) *sum = 1ll << 62;
}

static void add_up(struct node *n, struct data_limits *l, struct totals *t)
{
    int64_t scratch[KEYS_DATABASES];
    bool leads[NODE_POSITIONS + 1] = {0};
    *t = (struct totals){0};
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct usage u = known_usage(l, n->group[i], scratch);
        uint16_t leader = group_leader_node(n->group[i]);
        bool exists = n->group[i]->slot_lo < n->group[i]->slot_hi;
        t->leaders += exists && !leads[node_position(leader)];
        leads[node_position(leader)] |= exists;
        for (uint8_t db = 0; db < u.dbs; db++) {
            add_saturating(&t->used[l->pool_of[db]], u.bytes[db]);
            if ((l->evicting_dbs & ~u.exhausted) >> db & 1)
                add_saturating(&t->evictable[l->pool_of[db]], u.bytes[db]);
        }
    }
}

/* Returns true if the limits are new to this node, and a leader has not reported its group since.
 * The totals may then be too low. Every leader reports within REPORT_INTERVAL. */
static bool awaits_reports(struct node *n, struct data_limits *l)
{
    if (n->now > l->loaded_at + REPORT_INTERVAL) return false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->slot_lo < g->slot_hi && !g->leading && !usage_of(l, g)->at &&
            group_leader_is_reachable(g))
            return true;
    }
    return false;
}

static void update_flags(struct node *n, const struct pool *p)
{
    struct db_limits *flags = &n->replicas.db_limits;
    bool full = p->used > p->limit && !p->evictable;
    bool throttled = !full && p->allowance <= 0;
    flags->full_dbs = full ? flags->full_dbs | p->dbs : flags->full_dbs & ~p->dbs;
    flags->delayed_dbs = throttled ? flags->delayed_dbs | p->dbs : flags->delayed_dbs & ~p->dbs;
}

/* Each leading node gets an equal part of the space below the ceiling. With several leaders, a
 * round hands out only a third of that space, and at most of the slack, because the others' writes
 * become visible two rounds later. Above the ceiling, for example after the limit was lowered,
 * writers get half of the last round's progress, and must first make up for having exceeded an
 * earlier grant. */
static void pool_begin_round(struct pool *p, int64_t used, int64_t evictable, uint32_t leaders)
{
    int64_t slack = p->limit / 100 * SLACK_PERCENT + 1, room = p->limit + slack - used;
    int64_t progress = p->measured > used ? p->measured - used : 0;
    int64_t parts = leaders > 1 ? 3 * (int64_t)leaders : 1;
    if (leaders > 1 && room > slack) room = slack;
    if (room > 0)
        p->allowance = room / parts + 1;
    else
        p->allowance = (p->allowance < 0 ? p->allowance : 0) + progress / (2 * parts);
    p->set_aside = p->coordinator_waits && p->allowance > 0 ? p->allowance / 2 : 0;
    p->allowance -= p->set_aside;
    if (p->set_aside) p->coordinator_waits = false;
    p->measured = p->used = used;
    p->evictable = evictable;
}

/* While every key is in constant use, each ranking is outdated when it arrives, and the nodes can
 * keep leaving the debt to each other. If an exceeded pool has not shrunk for STUCK_ROUNDS, its
 * groups therefore evict in proportion to their size, for half as long. */
static void count_stuck_round(struct pool *p, int64_t used)
{
    bool is_over = used > p->limit && p->evictable;
    bool has_shrunk = used < p->measured && p->stuck_rounds < STUCK_ROUNDS;
    if (!is_over || has_shrunk || ++p->stuck_rounds == STUCK_ROUNDS * 3 / 2) p->stuck_rounds = 0;
}

/* The order changes with each round, so that no group always comes last. */
static struct group *group_in_turn(const struct node *n, uint32_t i)
{
    return n->group[(i + n->now / TICK) % n->group_count];
}

/* Returns the databases that compete with `db` for eviction: those with its pool and its policy. */
static uint64_t competitors_of(const struct data_limits *l, uint8_t db)
{
    uint64_t dbs = 0;
    for (uint8_t other = 0; other < KEYS_DATABASES; other++)
        if (l->pool_of[other] == l->pool_of[db] && l->policy[other] == l->policy[db])
            dbs |= 1ull << other;
    return dbs;
}

/* Finds the reported ranking for these databases. */
static bool find_ranking(const struct usage *u, const struct evict_order *order,
                         struct contender *out)
{
    struct reported_ranking found;
    for (struct reader r = reader_of(u->rankings); next_ranking(&r, &found);) {
        if (found.dbs != order->dbs || found.policy != order->policy) continue;
        out->ranking = found.ranking;
        out->stalled = found.stalled;
        return true;
    }
    return false;
}

/* A group that has lost its leader, or has not reported a ranking yet, keeps its part of the debt
 * for a while. A failover then costs the other groups no hot keys. */
static struct contender contender_of(struct data_limits *l, const struct group *g,
                                     const struct evict_order *order, double bytes)
{
    struct contender c = {ranking_unknown(), bytes};
    struct group_record *record = record_of(l, g);
    uint8_t *silent_rounds = &record->silent_rounds[__builtin_ctzll(order->dbs)];
    bool current = is_reported(&record->usage, g) && find_ranking(&record->usage, order, &c) &&
                   group_leader_is_reachable(g) &&
                   g->node->now - record->usage.at <= REPORT_LIFETIME;
    if (*silent_rounds < EVICT_STALL_ROUNDS) ++*silent_rounds;
    if (current) *silent_rounds = 0;
    c.stalled |= *silent_rounds == EVICT_STALL_ROUNDS;
    /* Without rankings, each group evicts in proportion to its size. */
    const struct pool *p = &l->pool[l->pool_of[__builtin_ctzll(order->dbs)]];
    bool is_stuck = p->stuck_rounds >= STUCK_ROUNDS;
    if (is_stuck) c.ranking.eligible = 0;
    return c;
}

static double evictable_bytes(struct data_limits *l, const struct group *g, uint64_t dbs)
{
    int64_t scratch[KEYS_DATABASES];
    struct usage u = known_usage(l, g, scratch);
    double bytes = 0;
    for (uint8_t db = 0; db < u.dbs; db++)
        if ((dbs & ~u.exhausted) >> db & 1) bytes += (double)u.bytes[db];
    return bytes;
}

/* Divides the part of a pool's excess that falls to `db` and its competitors between all groups,
 * and gives this node's leaders their orders. Ranks of different policies are not comparable, so
 * each policy evicts in proportion to its bytes. */
static void assign_debts(struct node *n, struct data_limits *l, uint8_t db)
{
    const struct pool *p = &l->pool[l->pool_of[db]];
    int64_t excess = p->used - p->limit, least = p->limit / EXCESS_DIVISOR;
    struct evict_order order = {competitors_of(l, db), l->policy[db]};
    order.turnover = (double)(excess > least ? excess : least) / (double)p->evictable;
    struct contender *contender = mem_alloc(n->group_count * sizeof *contender);
    struct group **group = mem_alloc(n->group_count * sizeof *group);
    uint32_t count = 0;
    double debt_bytes = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = group_in_turn(n, i);
        double bytes = evictable_bytes(l, g, order.dbs);
        if (bytes <= 0) continue;
        group[count] = g;
        contender[count++] = contender_of(l, g, &order, bytes);
        debt_bytes += bytes * order.turnover;
    }
    order.threshold =
        ranking_divide(contender, count, debt_bytes, evict_cold_fraction(n, order.policy));
    for (uint32_t i = 0; i < count; i++) {
        order.bytes = contender[i].bytes;
        order.debt_bytes = contender[i].debt_bytes;
        if (group_serves(group[i]) && group[i]->shard) evict_assign(l->eviction, group[i], &order);
    }
    mem_free(contender);
    mem_free(group);
}

static void run_round(struct node *n, struct data_limits *l)
{
    struct totals t;
    bool was_throttled = n->replicas.db_limits.delayed_dbs;
    bool incomplete = awaits_reports(n, l);
    uint64_t over_dbs = 0;
    add_up(n, l, &t);
    for (int i = 0; i <= SHARED_POOL; i++) {
        struct pool *p = &l->pool[i];
        if (!p->limit) continue;
        count_stuck_round(p, t.used[i]);
        pool_begin_round(p, t.used[i], t.evictable[i], t.leaders);
        if (incomplete) p->allowance = p->set_aside = 0;
        update_flags(n, p);
        if (p->used > p->limit && p->evictable) over_dbs |= p->dbs & l->evicting_dbs;
    }
    evict_begin_round(l->eviction);
    for (uint64_t left = over_dbs; left;) {
        uint8_t db = (uint8_t)__builtin_ctzll(left);
        assign_debts(n, l, db);
        left &= ~competitors_of(l, db);
    }
    for (uint32_t i = 0; i < n->group_count && was_throttled; i++)
        group_signal(group_in_turn(n, i), WAIT_APPLY);
    if (over_dbs || n->replicas.db_limits.delayed_dbs) node_schedule_tick(n, 0);
}

/* The report of a delete reaches the other nodes before the delete is committed. A client that has
 * made room in a full pool can therefore write at once, at any leader. */
static void recheck_full_pools(struct node *n, struct data_limits *l)
{
    struct totals t;
    l->recheck_full = false;
    send_report(n, l);
    add_up(n, l, &t);
    for (int i = 0; i <= SHARED_POOL; i++) {
        struct pool *p = &l->pool[i];
        if (!(p->dbs & n->replicas.db_limits.full_dbs)) continue;
        pool_begin_round(p, t.used[i], t.evictable[i], t.leaders);
        update_flags(n, p);
    }
}

/* A node's tick follows every event within 10 ms, so a change is always followed by a round. */
static void run_round_if_due(struct node *n, struct data_limits *l)
{
    if (l->generation != settings_generation(n)) load_settings(n, l);
    if (!has_rounds(n)) return;
    if (l->recheck_full) recheck_full_pools(n, l);
    if (n->now < l->round_at) return node_schedule_tick(n, l->round_at);
    if (!n->group_count) return;
    l->round_at = node_round_to_tick(n, n->now);
    send_report(n, l);
    run_round(n, l);
}

static bool end_iteration(struct node *n)
{
    run_round_if_due(n, limits_of(n));
    return n->replicas.db_limits.limited_dbs && evict_turn(limits_of(n)->eviction);
}

static void announce_usage(struct node *n)
{
    struct data_limits *l = limits_of(n);
    if (!n->replicas.db_limits.limited_dbs || !l->round_at ||
        !node_every(n, &l->announce_at, 1000 * MS))
        return;
    for (int i = 0; i <= SHARED_POOL; i++) {
        const struct pool *p = &l->pool[i];
        if (!p->limit) continue;
        struct limit_usage usage = {(uint8_t)i,       p->dbs,
                                    p->used,          p->limit,
                                    p->evictable > 0, p->dbs & n->replicas.db_limits.full_dbs};
        FEATURE_FOR_EACH (n, f)
            if (f->limit_measured) f->limit_measured(n, &usage);
    }
}

/* Charges a write to its pools. Evictions count only in the next round: if they raised the
 * allowance at once, a pool far above its limit would never shrink. */
static void charge(struct group *g, struct bytes effects)
{
    struct data_limits *l = limits_of(g->node);
    struct effect e;
    if (evict_is_deleting(l->eviction)) return;
    if (g->node->replicas.db_limits.full_dbs && g->locks.scanners) l->recheck_full = true;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (g->node->replicas.db_limits.full_dbs && (e.op == EFFECT_CLEAR || e.bytes < 0))
            l->recheck_full = true;
        uint64_t revived = e.op == EFFECT_PUT ? evict_note_put(g, e.key) : 0;
        if (e.op != EFFECT_COUNT && !revived) continue;
        struct pool *p = &l->pool[l->pool_of[revived ? __builtin_ctzll(revived) : e.db]];
        if (!p->limit) continue;
        p->used += e.bytes;
        p->allowance -= e.bytes;
        /* A database with a policy can evict unless its group has searched it in vain. */
        if (revived || (e.bytes > 0 && (l->evicting_dbs & ~evict_exhausted(g)) >> e.db & 1))
            p->evictable += p->evictable == 0;
        update_flags(g->node, p);
    }
}

static void pool_admit(struct node *n, struct pool *p, int64_t bytes)
{
    int64_t from_set_aside = bytes < p->set_aside ? bytes : p->set_aside;
    p->set_aside -= from_set_aside;
    /* A full pool accumulates no debt. */
    if (p->allowance > 0 || from_set_aside) p->allowance -= bytes - from_set_aside;
    update_flags(n, p);
}

/* A transaction uses up the allowance now, because its writes reach the counts only at the commit.
 */
static bool admit(struct node *n, uint64_t dbs, size_t bytes)
{
    struct data_limits *l = limits_of(n);
    dbs &= n->replicas.db_limits.limited_dbs;
    for (uint64_t left = dbs & n->replicas.db_limits.delayed_dbs; left; left &= left - 1) {
        struct pool *p = &l->pool[l->pool_of[__builtin_ctzll(left)]];
        if (p->set_aside) continue;
        p->coordinator_waits = true;
        return false;
    }
    while (dbs) {
        struct pool *p = &l->pool[l->pool_of[__builtin_ctzll(dbs)]];
        pool_admit(n, p, (int64_t)bytes);
        dbs &= ~p->dbs;
    }
    return true;
}

/* ---- the feature ---- */

/* Appends a field, and its form for people as Redis writes it. */
static void put_size(const char *name, uint64_t bytes, struct fields *out)
{
    fields_u64(out, name, bytes);
    fields_size(out, field_name("%s_human", name).text, bytes);
}

/* Reports each database that has data or a limit of its own, and always database 0. */
static void put_databases(struct node *n, struct data_limits *l, struct fields *out)
{
    int64_t bytes[KEYS_DATABASES] = {0}, scratch[KEYS_DATABASES];
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct usage u = known_usage(l, n->group[i], scratch);
        for (uint8_t db = 0; db < u.dbs; db++) add_saturating(&bytes[db], u.bytes[db]);
    }
    for (int db = 0; db < KEYS_DATABASES; db++) {
        if (db && !bytes[db] && l->pool_of[db] == SHARED_POOL) continue;
        fields_i64(out, field_name("used_memory_database%d", db).text, bytes[db]);
        fields_i64(out, field_name("maxmemory_database%d", db).text, l->pool[l->pool_of[db]].limit);
    }
}

static void put_memory_info(struct node *n, uint8_t db, struct fields *out)
{
    struct data_limits *l = limits_of(n);
    struct totals t;
    if (l->generation != settings_generation(n)) load_settings(n, l);
    add_up(n, l, &t);
    int64_t limit = l->pool[l->pool_of[db]].limit;
    /* Alerts divide used_memory by maxmemory, so it must measure what the limit applies to. */
    uint64_t used = limit ? (uint64_t)t.used[l->pool_of[db]] : info_memory_bytes(n);
    put_size("used_memory", used, out);
    fields_u64(out, "used_memory_dataset", t.used[l->pool_of[db]]);
    /* Other alerts divide it by the system's memory, which does not limit the data on disk. */
    if (n->config.system_memory_bytes && (uint64_t)limit <= n->config.system_memory_bytes)
        put_size("total_system_memory", n->config.system_memory_bytes, out);
    put_size("maxmemory", (uint64_t)limit, out);
    fields_text(out, "maxmemory_policy",
                eviction_settings[SETTING_MAXMEMORY_POLICY].choices[l->policy[db]]);
    put_databases(n, l, out);
}

static void discard_evictors(struct group *g)
{
    evict_discard(limits_of(g->node)->eviction, g);
}

static const struct leader_hooks leader_hooks = {
    .term_begin = select_hooks,
    .term_end = discard_evictors,
    .reshaped = discard_evictors,
    .written = charge,
};

static const struct feature_info info[] = {{"Memory", put_memory_info}, {0}};

static const struct feature eviction_feature = {
    .init = limits_init,
    .free = limits_free,
    .tick = announce_usage,
    .end_iteration = end_iteration,
    .frame = WIRE_USAGE,
    .on_frame = on_frame,
    .admit = admit,
    .info = info,
    .leader = &leader_hooks,
};
EXTENSION_ADD(features, eviction_feature);
