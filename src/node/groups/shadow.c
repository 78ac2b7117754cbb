/* Flushes memtables early when they shadow much data in the engine.
 *
 * A deletion frees disk space only after it is flushed, and a memtable is normally flushed when it
 * is large. But FLUSHALL or UNLINK takes a few bytes of memtable and may shadow gigabytes. So the
 * node estimates in rounds how many bytes of the engine each changed memtable shadows, and flushes
 * the group with the most while the sum is above a threshold. The threshold bounds the write
 * amplification, because each flush eventually causes a compaction.
 *
 * Deleted values also stay in the log, for as long as any group has an unflushed entry in an older
 * segment. So a node that has become quiet after writing much flushes every group once. */
#include "node/groups/groups.h"
#include "base/mem.h"

#define ROUND_EVERY  (5000 * MS)
#define SHARE        32          /* 1/32 of the engine's bytes may stay shadowed */
#define SAMPLE_BYTES (32u << 10) /* memtable bytes per increment of the sampling stride */

struct group_shadow {
    uint64_t applied, flushed; /* the shard's positions at the time of the estimate */
    uint64_t bytes;            /* engine bytes that a flush would turn into garbage */
};

struct shadows {
    struct node *node;
    struct group_shadow *of; /* by group index */
    uint32_t count;          /* number of groups when the last round began */
    uint64_t round_at;       /* 0: no round is planned */
    uint64_t applied_bytes;  /* node->replicas.applied_bytes when the last round began */
    uint64_t stride;         /* one key in this many is looked up */
    bool flush_due;
    uint64_t trimmed_bytes; /* node->replicas.applied_bytes when every group was last flushed */
    uint32_t trim_left;     /* groups with lower indexes must still be flushed to shrink the WAL */

    struct layers_shadow *estimate; /* NULL: none is running */
    uint32_t group;
    struct group_shadow result;
    struct io_work work;
};

void shadows_init(struct node *n)
{
    n->storage.shadows = mem_zalloc(sizeof *n->storage.shadows);
    n->storage.shadows->node = n;
}

void shadows_free(struct node *n)
{
    layers_shadow_free(n->storage.shadows->estimate);
    mem_free(n->storage.shadows->of);
    mem_free(n->storage.shadows);
}

static bool has_data(const struct group *g)
{
    return g->shard && !g->lifecycle.dropping && !g->shard->witness &&
           g->shard->applied > g->shard->flushed;
}

/* ---- estimating ---- */

static void estimate_from(struct shadows *s, uint32_t group);

static void estimate_run(void *ctx) /* on a pool thread */
{
    struct shadows *s = ctx;
    s->result.bytes = layers_shadow_estimate(s->estimate, s->stride);
}

static void estimate_done(void *ctx)
{
    struct shadows *s = ctx;
    node_begin_event(s->node);
    layers_shadow_free(s->estimate);
    s->estimate = NULL;
    s->of[s->group] = s->result;
    estimate_from(s, s->group + 1);
}

/* Starts the estimate of the next group that has changed, or ends the round. */
static void estimate_from(struct shadows *s, uint32_t group)
{
    struct node *n = s->node;
    for (; group < s->count; group++) {
        struct group *g = n->group[group];
        if (!has_data(g) || s->of[group].applied == g->shard->applied) continue;
        if (layers_flushing(g->shard->layers)) { /* the result would be obsolete */
            s->round_at = n->now + ROUND_EVERY;
            continue;
        }
        s->group = group;
        s->result = (struct group_shadow){g->shard->applied, g->shard->flushed, 0};
        s->estimate = layers_shadow_new(g->shard->layers);
        s->work = (struct io_work){.run = estimate_run, .done = estimate_done, .ctx = s};
        return io_work(n->io, &s->work);
    }
    s->flush_due = true;
    node_schedule_tick(n, 0);
}

static void round_begin(struct shadows *s)
{
    struct node *n = s->node;
    uint64_t memory = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (has_data(n->group[i])) memory += layers_memtable_bytes(n->group[i]->shard->layers);
    s->of = mem_realloc(s->of, n->group_count * sizeof *s->of);
    while (s->count < n->group_count) s->of[s->count++] = (struct group_shadow){0};
    s->stride = memory / SAMPLE_BYTES + 1;
    estimate_from(s, 0);
}

/* ---- flushing ---- */

static uint64_t threshold_bytes(const struct node *n)
{
    uint64_t most = n->config.memtable_bytes, least = most / SHARE,
             share = n->storage.flush.engine_bytes / SHARE;
    return share < least ? least : share > most ? most : share;
}

static bool is_any_flushing(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->shard && layers_flushing(n->group[i]->shard->layers)) return true;
    return false;
}

static bool wal_is_worth_trimming(const struct shadows *s)
{
    const struct node_config *c = &s->node->config;
    uint64_t unit =
        c->memtable_bytes > c->wal_segment_bytes ? c->memtable_bytes : c->wal_segment_bytes;
    return s->node->replicas.applied_bytes - s->trimmed_bytes >= 2 * unit;
}

static void flush_next_for_wal(struct shadows *s)
{
    while (s->trim_left) {
        struct group *g = s->node->group[--s->trim_left];
        if (has_data(g) && s->node->now >= g->retention.flush_retry_at && group_flush(g)) return;
    }
}

static void flush_most_shadowing(struct shadows *s)
{
    struct node *n = s->node;
    struct group *most = NULL;
    uint64_t total = 0;
    for (uint32_t i = 0; i < s->count; i++) {
        struct group *g = n->group[i];
        if (!has_data(g) || s->of[i].flushed != g->shard->flushed) continue;
        total += s->of[i].bytes;
        if (!most || s->of[i].bytes > s->of[most->index].bytes) most = g;
    }
    s->flush_due = most && total >= threshold_bytes(n);
    if (s->flush_due && n->now >= most->retention.flush_retry_at) (void)group_flush(most);
}

static void round_due(struct shadows *s)
{
    struct node *n = s->node;
    uint64_t written = n->replicas.applied_bytes - s->applied_bytes;
    bool busy = written >= n->config.memtable_bytes; /* then memtables are flushed soon anyway */
    bool quiet = written < n->config.memtable_bytes / SHARE;
    s->applied_bytes = n->replicas.applied_bytes;
    if (quiet && wal_is_worth_trimming(s)) {
        s->trimmed_bytes = n->replicas.applied_bytes;
        s->trim_left = n->group_count;
    }
    s->round_at = quiet ? 0 : n->now + ROUND_EVERY;
    if (busy)
        node_schedule_tick(n, s->round_at);
    else
        round_begin(s);
}

void shadows_tick(struct node *n)
{
    struct shadows *s = n->storage.shadows;
    if (s->estimate) return;
    if ((s->flush_due || s->trim_left) && !is_any_flushing(n)) /* one flush at a time */
        s->trim_left ? flush_next_for_wal(s) : flush_most_shadowing(s);
    if (s->flush_due || s->trim_left) node_schedule_tick(n, 0);
    if (!s->round_at && n->replicas.applied_bytes != s->applied_bytes)
        s->round_at = n->now + ROUND_EVERY;
    if (s->round_at && node_due(n, s->round_at)) round_due(s);
}
