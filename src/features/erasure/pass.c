/* One node's work in a phase of an erasure. It follows the cluster map, and starts again after a
 * restart. */
#include "features/erasure/erasure.h"
#include "node/frontend/frontend.h"
#include "node/replica/log_hooks.h"
#include "node/groups/repair.h"
#include "node/replica/replica.h"

#define STEP_NS              (20 * MS)
#define STEP_NS_PER_GROUP    (50 * 1000)
#define SET_ASIDE_RETRY_NS   (1000 * MS)
#define REWRITE_BYTES_PER_MS (10u << 10) /* a third of the measured speed */
/* Data that a node has set aside may help an operator, so only `synod erase` deletes it at once.
 * Otherwise it stays for this part of the bound on the age of deleted data, or for a day. */
#define SET_ASIDE_AGE_DIVISOR 8
#define SET_ASIDE_AGE_S       (24 * 3600)

/* ---- the log ---- */

/* The position that a replica must apply, so that the log has replaced all entries that it has
 * accepted but that were never chosen. */
static uint64_t tail_of(const struct group *g)
{
    return (uintptr_t)g->feature[FEATURE_ERASURE];
}

/* The old rows in a hole, and the keys that bound it, may have been deleted long ago. */
static bool replicas_have_reached(struct node *n, uint64_t fence_ts)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->px && (!replica_is_whole(g) || g->shard->commit_ts < fence_ts)) return false;
    }
    return true;
}

static void note_tails(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        uint64_t last = g->px ? paxos_next_position(g->px) - 1 : 0;
        g->feature[FEATURE_ERASURE] = (void *)(uintptr_t)last;
    }
}

static bool tails_are_applied(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->px && (!replica_is_whole(g) || g->shard->applied < tail_of(g))) return false;
    }
    return true;
}

/* Flushes one group at a time, and returns the reason why the WAL still has stale files. */
static enum erasure_wait release_log(struct node *n)
{
    enum erasure_wait wait = ERASURE_WORKING;
    struct group *unflushed = NULL;
    bool is_flushing = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->px || !g->shard || g->lifecycle.dropping) continue;
        is_flushing |= layers_flushing(g->shard->layers);
        uint64_t last = wal_last_stale(n->wal, g->id);
        if (!last) continue;
        if (g->shard->flushed < last) {
            if (g->shard->applied >= last && n->now >= g->retention.flush_retry_at) unflushed = g;
            continue;
        }
        group_update_wal_floor(g);
        wait = log_hooks_needed(g) <= last || wait == ERASURE_AWAITS_BACKUP ? ERASURE_AWAITS_BACKUP
                                                                            : ERASURE_AWAITS_PEER;
    }
    if (unflushed && !is_flushing) (void)group_flush(unflushed);
    if (wal_space_state(n->wal) != WAL_SPACE_OK) return ERASURE_AWAITS_SPACE;
    return unflushed || is_flushing ? ERASURE_WORKING : wait;
}

static enum erasure_wait clean_log(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_pass *p = &x->pass;
    if (p->step == PASS_FENCE) {
        if (!replicas_have_reached(n, n->ring.erasure.fence_ts)) return ERASURE_AWAITS_REPLICA;
        note_tails(n);
        p->step = PASS_TAILS;
    }
    if (p->step == PASS_TAILS) {
        if (!tails_are_applied(n)) return ERASURE_AWAITS_REPLICA;
        wal_begin_erasure(n->wal);
        p->step = PASS_WAL;
    }
    return wal_is_erasing(n->wal) ? release_log(n) : ERASURE_DONE;
}

/* ---- the other files ---- */

static void set_aside_run(void *ctx) /* on a pool thread */
{
    struct erasure *x = ctx;
    const struct node_callbacks *c = &x->node->config.callbacks;
    x->pass.set_aside.result = c->delete_set_aside(c->ctx, x->pass.set_aside.age_min_s);
}

static void set_aside_done(void *ctx)
{
    struct erasure *x = ctx;
    node_begin_event(x->node);
    x->pass.set_aside.running = false;
    x->pass.set_aside.retry_at = x->node->now + SET_ASIDE_RETRY_NS;
    if (!x->pass.set_aside.result) x->node->config.has_set_aside = false;
}

static enum erasure_wait delete_set_aside(struct erasure *x)
{
    struct node *n = x->node;
    struct set_aside_job *j = &x->pass.set_aside;
    const struct ring_erasure *e = &n->ring.erasure;
    if (!n->config.has_set_aside) return ERASURE_DONE;
    if (j->running) return x->pass.progress.wait;
    enum erasure_wait wait = j->result < 0 ? ERASURE_AWAITS_OPERATOR
                             : j->result   ? ERASURE_AWAITS_SET_ASIDE
                                           : ERASURE_WORKING;
    if (n->now < j->retry_at) return wait;
    j->age_min_s = erasure_age_max_ms(n) / 1000 / SET_ASIDE_AGE_DIVISOR;
    if (!erasure_age_max_ms(n)) j->age_min_s = SET_ASIDE_AGE_S;
    if (erasure_is_requested(e) && e->request >= ERASURE_BY_OPERATOR) j->age_min_s = 0;
    j->running = true;
    j->work = (struct io_work){.run = set_aside_run, .done = set_aside_done, .ctx = x};
    io_work(n->io, &j->work);
    return wait;
}

static void erase_logs(struct erasure *x)
{
    command_log_erase(x->node);
    acl_log_erase(x->node);
    x->logs_erased_at = x->node->now;
}

/* The rounds of BGREWRITEAOF spare these logs, and can take the place of all scheduled rounds. */
static void bound_age_of_logs(struct erasure *x)
{
    struct node *n = x->node;
    uint64_t age_ms = (uint64_t)erasure_age_max_ms(n);
    if (!x->logs_erased_at) x->logs_erased_at = n->now;
    if (age_ms && (n->now - x->logs_erased_at) / MS > age_ms / 8 * 7) erase_logs(x);
}

/* In a scheduled round, the nodes begin to rewrite their files one after another, so that a
 * majority keeps its full speed. The turns use at most half of the time that the schedule leaves.
 */
static bool awaits_turn(struct node *n)
{
    const struct ring_erasure *e = &n->ring.erasure;
    uint64_t earlier = 0, nodes = 0;
    if (erasure_is_requested(e) || n->wall_ms < e->began_ms) return false;
    NODE_FOR_EACH (n, id) {
        nodes += node_is_member(n, id);
        earlier += node_is_member(n, id) && id < n->identity.node;
    }
    int64_t left_ms =
        (e->erased_ms ? e->erased_ms : e->since_ms) + erasure_age_max_ms(n) - e->began_ms;
    if (!earlier || left_ms <= 0) return false;
    uint64_t turn_ms = u64_min(n->storage.flush.engine_bytes / REWRITE_BYTES_PER_MS,
                               (uint64_t)left_ms / 2 / nodes);
    return (uint64_t)(n->wall_ms - e->began_ms) < earlier * turn_ms;
}

static enum erasure_wait clean_files(struct erasure *x)
{
    struct node *n = x->node;
    struct engine *e = n->config.engine;
    bool begins = x->pass.step != PASS_ENGINE;
    if (begins && awaits_turn(n)) return ERASURE_WORKING;
    /* A restart may have removed a damaged file since the previous phase. */
    if (begins && !replicas_have_reached(n, 0)) return ERASURE_AWAITS_REPLICA;
    if (begins && !erasure_is_by_cron(&n->ring.erasure)) erase_logs(x);
    x->pass.step = PASS_ENGINE;
    struct engine_erasure engine = e->ops->erase(e, begins);
    x->pass.progress.percent = engine.percent;
    switch (engine.state) {
    case ENGINE_ERASURE_AWAITS_READER: return ERASURE_AWAITS_READER;
    case ENGINE_ERASURE_AWAITS_SPACE: return ERASURE_AWAITS_SPACE;
    case ENGINE_ERASED: return delete_set_aside(x);
    default: return ERASURE_WORKING;
    }
}

/* ---- the pass ---- */

/* A new replica may have received old data from a node that had not cleaned its log yet. */
static bool must_start_again(const struct erasure *x)
{
    const struct node *n = x->node;
    return x->pass.serial != n->ring.erasure.serial ||
           (n->ring.erasure.phase == ERASURE_LOGS && x->pass.openings != n->replicas.openings);
}

void erasure_pass_tick(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_pass *p = &x->pass;
    bound_age_of_logs(x);
    if (n->ring.erasure.phase == ERASURE_IDLE) return;
    if (must_start_again(x)) {
        p->serial = n->ring.erasure.serial;
        p->openings = n->replicas.openings;
        p->step = PASS_FENCE;
        p->progress = (struct erasure_progress){ERASURE_WORKING, .token = io_random(n->io)};
    }
    if (p->step == PASS_DONE || !node_due(n, p->step_at)) return;
    p->step_at = n->now + STEP_NS + n->group_count * STEP_NS_PER_GROUP;
    node_schedule_tick(n, p->step_at);
    p->progress.wait =
        (uint8_t)(n->ring.erasure.phase == ERASURE_LOGS ? clean_log(x) : clean_files(x));
    if (p->progress.wait == ERASURE_DONE) p->step = PASS_DONE;
}

struct erasure_progress erasure_pass_poll(struct erasure *x, uint64_t serial)
{
    struct node *n = x->node;
    const struct ring_erasure *e = &n->ring.erasure;
    if (!n->lifecycle.active || e->phase == ERASURE_IDLE || e->serial != serial ||
        must_start_again(x))
        return (struct erasure_progress){ERASURE_WORKING};
    for (uint32_t i = 0; i < n->group_count && e->phase == ERASURE_LOGS; i++)
        (void)group_propose_mark(n->group[i]);
    return x->pass.progress;
}
