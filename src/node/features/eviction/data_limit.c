/* A USAGE frame has these fields; a row describes one group that the sender leads:
 *
 *   rows blob, then hints up to the end (shard/access_table.h)
 *   row = group varint, slot_lo:2, slot_hi:2, exhausted databases (a bit set, varint), dbs:1, and a
 *         varint with the live bytes of each database below `dbs` */
#include "node/features/eviction/data_limit.h"
#include "node/groups/groups.h"
#include "base/mem.h"
#include "node/core/peer.h"
#include "node/core/settings.h"
#include "node/features/eviction/evict.h"
#include "node/replica/replica.h"
#include "shard/access_table.h"
#include "shard/effects.h"

#define SHARED_POOL     KEYS_DATABASES
#define SLACK_PERCENT   6           /* how far writers may push a pool above its limit */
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
};

struct pool {
    uint64_t dbs;
    int64_t limit;     /* 0: none */
    int64_t measured;  /* live bytes at the start of the round */
    int64_t used;      /* the same, plus this node's writes since */
    int64_t evictable; /* live bytes of the groups and databases that can evict */
    int64_t allowance; /* bytes that this node's writers may still add in this round */
};

struct data_limits {
    uint64_t generation; /* of the settings that the fields below reflect */
    uint64_t round_at, report_at;
    bool recheck_full;     /* a full pool may have shrunk, which must not wait for the next round */
    uint64_t evicting_dbs; /* the databases with a policy other than noeviction */
    uint8_t policy[KEYS_DATABASES], pool_of[KEYS_DATABASES];
    struct pool pool[KEYS_DATABASES + 1];
    struct usage *usage; /* by group index */
    uint32_t usage_count;
    struct access_table access;
};

void data_limit_init(struct node *n)
{
    struct data_limits *l = n->replicas.limits.state = mem_zalloc(sizeof *l);
    l->generation = settings_generation(n) - 1;
    access_table_init(&l->access, n->wall_ms, prng_u64(&n->random));
    n->replicas.limits.access = &l->access;
}

void data_limit_free(struct node *n)
{
    struct data_limits *l = n->replicas.limits.state;
    for (uint32_t i = 0; i < l->usage_count; i++) mem_free(l->usage[i].bytes);
    mem_free(l->usage);
    access_table_deinit(&l->access);
    mem_free(l);
}

/* ---- settings ---- */

static void load_database(struct node *n, struct data_limits *l, uint8_t db)
{
    int64_t limit = setting_number(n, SETTING_MAXMEMORY);
    int64_t policy = setting_number(n, SETTING_MAXMEMORY_POLICY);
    l->pool_of[db] = setting_of_database(n, SETTING_MAXMEMORY, db, &limit) ? db : SHARED_POOL;
    (void)setting_of_database(n, SETTING_MAXMEMORY_POLICY, db, &policy);
    if (MUTANT(evicts_without_policy) && limit && !policy) policy = EVICT_ALLKEYS_LRU;
    l->policy[db] = (uint8_t)policy;
    l->pool[l->pool_of[db]].dbs |= 1ull << db;
    l->pool[l->pool_of[db]].limit = limit < (1ll << 62) ? limit : 1ll << 62;
    if (policy != EVICT_NOTHING) l->evicting_dbs |= 1ull << db;
    if (eviction_uses_frequency(policy)) l->access.lfu_dbs |= 1ull << db;
    if (eviction_uses_accesses(policy)) l->access.shared_dbs |= 1ull << db;
    if (limit) n->replicas.limits.limited_dbs |= 1ull << db;
}

static bool has_rounds(const struct node *n, const struct data_limits *l)
{
    return n->replicas.limits.limited_dbs | l->access.shared_dbs;
}

/* Without rounds no leader reports its changes, so the earlier reports become wrong. */
static void forget_reports(const struct node *n, struct data_limits *l, uint64_t age_min)
{
    for (uint32_t i = 0; i < l->usage_count; i++)
        if (n->now - l->usage[i].at >= age_min) l->usage[i].at = 0;
}

static void load_settings(struct node *n, struct data_limits *l)
{
    struct limit_flags *flags = &n->replicas.limits;
    if (!has_rounds(n, l)) forget_reports(n, l, REPORT_EARLY);
    l->generation = settings_generation(n);
    l->round_at = l->report_at = 0;
    memset(l->pool, 0, sizeof l->pool);
    l->evicting_dbs = l->access.lfu_dbs = l->access.shared_dbs = 0;
    flags->limited_dbs = flags->full_dbs = flags->throttled_dbs = 0;
    for (uint8_t db = 0; db < KEYS_DATABASES; db++) load_database(n, l, db);
    if (!has_rounds(n, l)) forget_reports(n, l, 0);
    flags->lfu_dbs = l->access.lfu_dbs;
    l->access.log_factor = (uint32_t)setting_number(n, SETTING_LFU_LOG_FACTOR);
    l->access.decay_minutes = (uint32_t)setting_number(n, SETTING_LFU_DECAY_TIME);
    if (l->access.shared_dbs)
        access_table_grow(&l->access, n->config.budget_bytes
                                          ? (size_t)(n->config.budget_bytes / TABLE_DIVISOR)
                                          : TABLE_BYTES);
    evict_reset(n);
    for (uint32_t i = 0; i < n->group_count; i++) group_signal(n->group[i], WAIT_APPLY);
}

/* ---- reports ---- */

static struct usage *usage_of(struct data_limits *l, const struct group *g)
{
    uint32_t i = g->index;
    if (i >= l->usage_count) l->usage = mem_realloc(l->usage, (i + 1) * sizeof *l->usage);
    while (i >= l->usage_count) l->usage[l->usage_count++] = (struct usage){0};
    if (l->usage[i].group != g->id) l->usage[i].at = 0;
    return &l->usage[i];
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
    *u = *from;
    u->bytes = bytes;
    return !same;
}

static struct usage local_usage(const struct group *g, int64_t bytes[KEYS_DATABASES])
{
    const struct shard *s = g->shard;
    for (uint8_t db = 0; db < s->key_counts.dbs; db++)
        bytes[db] = key_counts_bytes(&s->key_counts, db);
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
    bool reported = u->at && u->slot_lo == g->slot_lo && u->slot_hi == g->slot_hi;
    bool local = g->shard && g->shard->state == SHARD_LIVE && !g->shard->witness;
    if (local && (g->leading || !reported || n->now - u->at > REPORT_LIFETIME))
        return local_usage(g, scratch);
    return reported ? *u : (struct usage){0};
}

static void put_row(struct buf *out, const struct usage *u)
{
    buf_varint(out, u->group);
    buf_u16(out, u->slot_lo), buf_u16(out, u->slot_hi);
    buf_varint(out, u->exhausted);
    buf_u8(out, u->dbs);
    for (uint8_t db = 0; db < u->dbs; db++) buf_varint(out, (uint64_t)u->bytes[db]);
}

static void send_report(struct node *n, struct data_limits *l)
{
    struct buf rows = {0};
    int64_t bytes[KEYS_DATABASES];
    bool all = node_every(n, &l->report_at, REPORT_INTERVAL);
    for (uint32_t i = 0; i < n->group_count; i++) {
        if (!group_serves(n->group[i]) || !n->group[i]->shard) continue;
        struct usage u = local_usage(n->group[i], bytes);
        if (usage_store(usage_of(l, n->group[i]), &u) || all) put_row(&rows, &u);
    }
    NODE_FOR_EACH (n, i) {
        if (!rows.size && !l->access.hints.size) break;
        struct buf *out = node_peer(n, i) ? peer_out(n, i) : NULL;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_USAGE);
        buf_blob(out, buf_bytes(&rows));
        if (!MUTANT(access_not_shared)) buf_append_bytes(out, buf_bytes(&l->access.hints));
        wire_end(out, begun);
    }
    buf_clear(&l->access.hints);
    buf_deinit(&rows);
}

static bool read_row(struct node *n, struct reader *r)
{
    int64_t bytes[KEYS_DATABASES];
    uint32_t group = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    struct usage u = {.slot_lo = reader_u16(r), .at = n->now, .bytes = bytes, .group = group};
    u.slot_hi = reader_u16(r);
    u.exhausted = reader_varint(r);
    u.dbs = reader_u8(r);
    if (u.dbs > KEYS_DATABASES) return false;
    for (uint8_t db = 0; db < u.dbs; db++) {
        uint64_t number = reader_varint(r);
        bytes[db] = (int64_t)(number < GROUP_BYTES_MAX ? number : GROUP_BYTES_MAX);
    }
    const struct group *g = r->bad ? NULL : group_find(n, group);
    if (g) (void)usage_store(usage_of(n->replicas.limits.state, g), &u);
    return !r->bad;
}

bool data_limit_on_frame(struct node *n, struct bytes payload)
{
    struct reader hints = reader_of(payload), rows = reader_of(reader_blob(&hints));
    if (hints.bad || reader_remaining(&hints) % ACCESS_HINT_BYTES) return false;
    if (reader_remaining(&rows) && n->replicas.limits.full_dbs)
        n->replicas.limits.state->recheck_full = true;
    while (reader_remaining(&rows))
        if (!read_row(n, &rows)) return false;
    while (n->group_count && reader_remaining(&hints)) {
        const uint8_t *hint = reader_take(&hints, ACCESS_HINT_BYTES).data;
        if (be16_get(hint) >= SLOT_COUNT) return false;
        const struct shard *s = group_at_slot(n, be16_get(hint))->shard;
        if (s && !s->witness) access_apply_hint(n->replicas.limits.access, hint, n->wall_ms);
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

static void update_flags(struct node *n, const struct pool *p)
{
    struct limit_flags *flags = &n->replicas.limits;
    bool full = p->used > p->limit && !p->evictable;
    bool throttled = !full && p->allowance <= 0 && !MUTANT(eviction_no_throttle);
    flags->full_dbs = full ? flags->full_dbs | p->dbs : flags->full_dbs & ~p->dbs;
    flags->throttled_dbs =
        throttled ? flags->throttled_dbs | p->dbs : flags->throttled_dbs & ~p->dbs;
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
    p->measured = p->used = used;
    p->evictable = evictable;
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

static void assign_debts(struct data_limits *l, struct group *g)
{
    const struct key_counts *counts = &g->shard->key_counts;
    uint64_t left = l->evicting_dbs & ~evict_exhausted(g);
    for (uint8_t db = 0; db < counts->dbs; db++) {
        const struct pool *p = &l->pool[l->pool_of[db]];
        if (!(left >> db & 1) || !p->limit || p->used <= p->limit || !p->evictable) continue;
        uint64_t dbs = competitors_of(l, db);
        double bytes = 0;
        for (uint8_t other = db; other < counts->dbs; other++)
            if (dbs >> other & 1) bytes += (double)key_counts_bytes(counts, other);
        int64_t excess = p->used - p->limit, least = p->limit / EXCESS_DIVISOR;
        double debt = (double)(excess > least ? excess : least) * bytes / (double)p->evictable;
        if (bytes > 0) evict_assign(g, dbs, l->policy[db], debt);
        left &= ~dbs;
    }
}

static void run_round(struct node *n, struct data_limits *l)
{
    struct totals t;
    bool was_throttled = n->replicas.limits.throttled_dbs, over = false;
    add_up(n, l, &t);
    for (int i = 0; i <= SHARED_POOL; i++) {
        struct pool *p = &l->pool[i];
        if (!p->limit) continue;
        pool_begin_round(p, t.used[i], t.evictable[i], t.leaders);
        update_flags(n, p);
        over |= p->used > p->limit && p->evictable;
    }
    evict_begin_round(n);
    for (uint32_t i = 0; i < n->group_count && (over || was_throttled); i++) {
        /* The order changes, so that no group's writers always come last. */
        struct group *g = n->group[(i + n->now / TICK) % n->group_count];
        if (over && group_serves(g) && g->shard) assign_debts(l, g);
        if (was_throttled) group_signal(g, WAIT_APPLY);
    }
    if (over || n->replicas.limits.throttled_dbs) node_schedule_tick(n, 0);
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
        if (!(p->dbs & n->replicas.limits.full_dbs)) continue;
        pool_begin_round(p, t.used[i], t.evictable[i], t.leaders);
        update_flags(n, p);
    }
}

/* A node's tick follows every event within 10 ms, so a change is always followed by a round. */
void data_limit_turn(struct node *n)
{
    struct data_limits *l = n->replicas.limits.state;
    if (l->generation != settings_generation(n)) load_settings(n, l);
    if (!has_rounds(n, l)) return;
    if (l->recheck_full) recheck_full_pools(n, l);
    if (n->now < l->round_at) return node_schedule_tick(n, l->round_at);
    if (!n->group_count || node_cluster_version(n) < EFFECT_COUNT_BYTES_VERSION) return;
    l->round_at = node_round_to_tick(n, n->now);
    send_report(n, l);
    run_round(n, l);
}

void data_limit_charge(struct group *g, struct bytes effects)
{
    struct data_limits *l = g->node->replicas.limits.state;
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (g->node->replicas.limits.full_dbs && (e.op == EFFECT_WIPE || e.bytes < 0))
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

bool data_limit_admit(struct node *n, const struct command *cmd, uint8_t db, size_t bytes)
{
    struct data_limits *l = n->replicas.limits.state;
    if (!(n->replicas.limits.limited_dbs >> db & 1) || !(cmd->flags & CMD_DENYOOM)) return true;
    if (data_limit_delays(n, cmd, db)) return false;
    struct pool *p = &l->pool[l->pool_of[db]];
    if (p->allowance > 0) p->allowance -= (int64_t)bytes; /* a full pool accumulates no debt */
    update_flags(n, p);
    return true;
}

struct data_limit_info data_limit_of(struct node *n, uint8_t db)
{
    struct data_limits *l = n->replicas.limits.state;
    struct totals t;
    if (l->generation != settings_generation(n)) load_settings(n, l);
    add_up(n, l, &t);
    return (struct data_limit_info){(uint64_t)l->pool[l->pool_of[db]].limit,
                                    (uint64_t)t.used[l->pool_of[db]], l->policy[db]};
}
