/* Forms, runs and ends a batch of client requests that commit as one transaction (txn_batch.h).
 *
 * All members join before the head requests any lock, so that one round locks all their keys. In a
 * batch of related requests, that round waits for every key. In one of unrelated requests, it waits
 * only for the keys of the head, and the members whose keys are busy leave. */
#include "base/array.h"
#include "base/mem.h"
#include "node/coordinator/batch/txn_batch.h"
#include "node/coordinator/batch/txn_growth.h"
#include "node/coordinator/batch/txn_inspect.h"
#include "node/coordinator/batch/txn_queue.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/eval/txn_eval.h"
#include "node/core/rtt.h"
#include "redis/internal/staged_copy.h"
#include "redis/encoding/change.h"
#include "shard/lookahead.h"
#include "shard/watch.h"
#include "shard/key_layout.h"
#include "redis/command/multi.h"

#define MEMBER_KEYS_MAX   256u
#define KEYS_MAX          4000u
#define ARGS_BYTES_MAX    (1u << 20)
#define EFFECTS_BYTES_MAX (4u << 20)
#define REPLY_BYTES_MAX   (32u << 20)
/* P6: change feeds number the members with one byte. */
#define NUMBERED_MAX (255u)
/* A lookahead ends after this CPU time, or after a tenth of it without a new row or key. */
#define LOOKAHEAD_NS_MAX (5 * MS)
#define SKIPPED_DIVISOR  10  /* the next batch is halved if over 1/10 of the members are skipped */
#define MISSES_MAX       16u /* round trips of one member for locks and rows */
#define RUN_TIME_MAX     (1000 * MS) /* no member starts in an older batch */
#define HEAD_TIME_MIN    (2000 * MS) /* a head with less time until its deadline commits alone */
/* The batch is dissolved if one round of requests takes longer. Unrelated requests have a short
 * limit (P3), with some time for reading each key from a disk. */
#define WAIT_MAX           (1000 * MS)
#define UNRELATED_WAIT_MAX (50 * MS)
#define KEY_WAIT_NS        50000u

struct txn_batch {
    /* The members other than the head, in the order of execution. An entry is NULL if its member
     * has left. The members before `next` have run, and hold their own replies and messages. */
    struct transaction **member;
    uint32_t capacity;
    uint32_t count, next;
    uint32_t misses;    /* round trips of member[next] */
    uint32_t keys;      /* declared by all members; a shared one counts for each */
    uint32_t unrelated; /* members that the pool has added */
    size_t args_bytes, reply_bytes;
    uint64_t formed_at, waiting_since;
    bool locked;  /* the first round of locks has ended */
    bool running; /* the head has been evaluated, and `view` has its writes */
    struct view view;
    struct watch unchanged; /* B6: the watched keys that no member has changed yet */
    struct buf head_reply;
    enum failure head_failure;
};

static struct txn_batch_stats *stats_of(const struct transaction *t)
{
    return &t->node->coordinator.batches;
}

/* Returns true if the transaction can still be aborted. */
static bool is_undecided(const struct transaction *t)
{
    return t->stage >= TXN_STAGE_RUNNING && t->machine.phase <= TXN_VALIDATING_READERS;
}

bool txn_batch_is_running(const struct transaction *t)
{
    return t->batching.batch && t->batching.batch->running;
}

uint32_t txn_batch_size(const struct transaction *t)
{
    const struct txn_batch *b = t->batching.batch;
    uint32_t size = 1;
    for (uint32_t i = 0; b && i < b->count; i++) size += b->member[i] != NULL;
    return size;
}

void txn_batch_each(struct transaction *t, void (*each)(void *ctx, struct transaction *member),
                    void *ctx)
{
    const struct txn_batch *b = t->batching.batch;
    each(ctx, t);
    for (uint32_t i = 0; b && i < b->count; i++)
        if (b->member[i]) each(ctx, b->member[i]);
}

/* ---- observation by the simulator ---- */

struct batch_view txn_batch_view(const struct transaction *t)
{
    const struct txn_batch *b = t->batching.batch;
    struct batch_view v = {.id = t->id.seq, .step = BATCH_REPLIED};
    uint8_t phase = t->machine.phase;
    for (uint32_t i = 0; i < t->parts; i++)
        v.groups |= 1ull << ring_group_position(t->part[i].group) % 64;
    if (!b) return v;
    if (phase > TXN_EVALUATING)
        v.step = phase <= TXN_VALIDATING_READERS ? BATCH_VALIDATING : BATCH_COMMITTING;
    else
        v.step =
            b->running && (b->misses || phase == TXN_EVALUATING) ? BATCH_EXECUTING : BATCH_LOCKING;
    v.positions = 1 + b->count;
    v.unrelated_reads = b->unrelated && t->batching.pool == &t->node->coordinator.pools.reads;
    v.unrelated_writes = b->unrelated && !v.unrelated_reads;
    return v;
}

void txn_batch_report(const struct transaction *t, struct batch_event event)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    if (!callbacks->on_batch_event || !t->batching.batch) return;
    event.batch = txn_batch_view(t);
    callbacks->on_batch_event(callbacks->ctx, &event);
}

static void report(const struct transaction *t, enum batch_event_type type, uint32_t position)
{
    txn_batch_report(t, (struct batch_event){type, .position = position});
}

/* Reports the run that has just left its reply in `t`. */
static void report_run(const struct transaction *t, const struct request *r, uint32_t position)
{
    if (!t->node->config.callbacks.on_batch_event) return;
    bool expired = t->batching.batch->view.counts.expired > t->eval.mark.expired;
    txn_batch_report(
        t, (struct batch_event){
               BATCH_MEMBER_RAN, .position = position, .user_id = r->caller.user_id,
               .failed = reply_is_error(buf_bytes(&t->reply)), .found_expired = expired,
               .has_token = r->command->kind == CMD_IS_ONCE, .has_watch = txn_watches_of(r).size,
               .watch_failed = t->eval.watch_failed, .publishes = r->order.publisher.epoch});
}

/* ---- leaving ---- */

static void limit_role(struct transaction *t, enum txn_batch_role role)
{
    if (t->batching.role > role) t->batching.role = (uint8_t)role;
}

/* Returns a member to the queue, as if it had never joined. */
static void release(struct txn_batch *b, uint32_t i)
{
    struct transaction *m = b->member[i];
    b->member[i] = NULL;
    m->batching.head = NULL;
    if (m->stage == TXN_STAGE_MEMBER) transaction_set_stage(m, TXN_STAGE_WAITING);
    buf_deinit(&m->reply);
    buf_deinit(&m->publishing.messages);
    transaction_tick_at(m, m->node->now);
}

static void release_from(struct txn_batch *b, uint32_t first)
{
    for (uint32_t i = first; i < b->count; i++)
        if (b->member[i]) release(b, i);
}

/* Releases a member that has not run. B5: the later members of its connection leave with it. */
static void leave(struct txn_batch *b, uint32_t i, enum txn_batch_role role)
{
    struct transaction *m = b->member[i];
    const struct client *c = m->r->client;
    stats_of(m)->left++;
    limit_role(m, role);
    release(b, i);
    while (++i < b->count)
        if (b->member[i] && b->member[i]->r->client == c) release(b, i);
}

static uint32_t index_of(const struct txn_batch *b, const struct transaction *m)
{
    uint32_t i = 0;
    while (b->member[i] != m) i++;
    return i;
}

static void batch_free(struct txn_batch *b)
{
    view_deinit(&b->view);
    watch_clear(&b->unchanged);
    buf_deinit(&b->head_reply);
    mem_free(b->member);
    mem_free(b);
}

static void disband(struct transaction *t)
{
    release_from(t->batching.batch, 0);
    batch_free(t->batching.batch);
    t->batching.batch = NULL;
}

void txn_batch_detach(struct transaction *t)
{
    struct transaction *head = t->batching.head;
    txn_pool_leave(t);
    /* Only a node that stops frees a member before its head. */
    if (head) release(head->batching.batch, index_of(head->batching.batch, t));
    if (!t->batching.batch) return;
    stats_of(t)->aborted++;
    disband(t);
}

bool txn_batch_dissolve(struct transaction *t, enum txn_batch_blame blame)
{
    struct txn_batch *b = t->batching.batch;
    if (t->promoted) limit_role(t, TXN_BATCH_ALONE);
    if (!b) return t->promoted;
    stats_of(t)->dissolved++;
    report(t, BATCH_DISSOLVED, 0);
    limit_role(t, TXN_BATCH_ALONE);
    for (uint32_t i = 0; i < b->count && blame != TXN_BLAME_HEAD; i++) {
        struct transaction *m = b->member[i];
        if (!m) continue;
        bool first_wait = blame == TXN_BLAME_WAIT && m->batching.role == TXN_BATCH_ANY;
        limit_role(m, first_wait ? TXN_BATCH_RELATED : TXN_BATCH_ALONE);
    }
    disband(t);
    return true;
}

/* ---- joining ---- */

/* With change feeds, the entry also needs room for the events. */
static size_t effects_bytes_max(const struct node *n)
{
    size_t share = n->replicas.effects_max / (ring_derives_data(&n->ring) ? 8 : 2);
    return share < EFFECTS_BYTES_MAX ? share : EFFECTS_BYTES_MAX;
}

static bool has_room_to_write(const struct transaction *t, const struct view *v)
{
    size_t superseded = v->changes.notes ? 0 : v->overwritten; /* see split_effects */
    return v->effects.size - superseded <= effects_bytes_max(t->node) / 2;
}

/* An EXEC that changes its connection's database has a purpose. */
static bool is_eligible(const struct transaction *t, enum txn_batch_role role)
{
    return t->batching.role >= role && !t->r->abandoned && t->r->frontend.purpose == PURPOSE_NONE;
}

/* Returns true if `t` may have members, as far as is known before it has run. */
static bool may_lead(struct transaction *t)
{
    if (!is_eligible(t, TXN_BATCH_HEAD_ONLY) || t->eval.long_running || t->stall.locks_first)
        return false;
    transaction_plan_keys(t);
    return t->items <= MEMBER_KEYS_MAX && t->node->now + HEAD_TIME_MIN < transaction_deadline(t) &&
           !txn_queue_is_blocked(t); /* P2 */
}

static bool is_full(const struct transaction *t)
{
    const struct txn_batch *b = t->batching.batch;
    size_t most = node_size_limit(t->node, TXN_BATCH_MEMBERS_MAX);
    if (most > NUMBERED_MAX && ring_derives_data(&t->node->ring)) most = NUMBERED_MAX;
    return b && (b->count + 1 >= most || b->keys >= node_size_limit(t->node, KEYS_MAX));
}

static bool may_join(const struct transaction *t, struct transaction *m, enum txn_batch_role role)
{
    const struct txn_batch *b = t->batching.batch;
    if (!is_eligible(m, role) || m->stage == TXN_STAGE_MEMBER || m->stall.locks_first ||
        m->eval.long_running ||
        (m->r->caller.db != t->r->caller.db && m->r->client != t->r->client) ||
        m->r->caller.follow_epoch != t->r->caller.follow_epoch || is_full(t))
        return false;
    if ((b ? b->args_bytes : t->r->charge.args_bytes) + m->r->charge.args_bytes > ARGS_BYTES_MAX)
        return false;
    transaction_plan_keys(m);
    return m->items <= MEMBER_KEYS_MAX;
}

static bool has_unrelated(const struct transaction *t)
{
    return t->batching.batch && t->batching.batch->unrelated;
}

/* Unrelated reads must not get the unknown outcome of a write. */
static bool may_join_as_related(const struct transaction *t, struct transaction *m)
{
    if (!has_unrelated(t)) return may_join(t, m, TXN_BATCH_RELATED);
    return (!m->r->writes || t->batching.pool == &t->node->coordinator.pools.writes) &&
           may_join(t, m, TXN_BATCH_ANY);
}

static void join(struct transaction *t, struct transaction *m)
{
    struct txn_batch *b = t->batching.batch;
    ASSERT(t->kind == TXN_KIND_COMMAND && t->stage != TXN_STAGE_MEMBER);
    if (!b) {
        b = t->batching.batch = mem_zalloc(sizeof *b);
        b->formed_at = t->node->now;
        b->args_bytes = t->r->charge.args_bytes;
        b->keys = t->items;
    }
    ARRAY_RESERVE(b->member, b->capacity, b->count + 1);
    b->member[b->count++] = m;
    b->args_bytes += m->r->charge.args_bytes;
    b->keys += m->items;
    txn_queue_suspend(m);
    txn_pool_leave(m);
    m->batching.head = t;
    transaction_set_stage(m, TXN_STAGE_MEMBER);
}

bool txn_batch_enter_pool(struct transaction *t)
{
    if (t->stage == TXN_STAGE_POOLED) return true;
    struct txn_pool *pool = txn_pool_for(t);
    if (!pool || !may_lead(t) || !t->items) return false;
    txn_pool_enter(pool, t);
    return true;
}

void txn_batch_take_pooled(struct transaction *head, struct txn_pool *pool)
{
    uint32_t taken = 0, visits = TXN_BATCH_MEMBERS_MAX;
    LIST_FOR_EACH_SAFE (struct transaction, m, &pool->waiting, batching.pool_link) {
        if (taken == pool->unrelated_max || !visits--) break;
        if (!may_join(head, m, TXN_BATCH_ANY)) continue;
        join(head, m);
        head->batching.batch->unrelated = ++taken;
    }
}

/* Returns false if the batch is full, so that no further request needs to be offered. */
static bool offer_waiter(struct transaction *t, struct transaction *m)
{
    if (may_join_as_related(t, m)) join(t, m);
    return !is_full(t);
}

/* A request whose keys another transaction of this node is using would have had to wait. In a
 * batch, it would wound that transaction or delay all members. */
static void offer_successor(struct transaction *t, const struct transaction *of)
{
    struct transaction *next = txn_pipeline_next(of);
    if (next && may_join_as_related(t, next) && txn_queue_keys_are_free(next, t) &&
        txn_growth_admit(next))
        join(t, next);
}

/* Takes one more request from each connection in turn, so that a long pipeline does not displace
 * the others. */
static void gather_related(struct transaction *t)
{
    const struct transaction *m = t;
    for (uint32_t i = 0; m && !is_full(t); i++) {
        txn_queue_offer_waiters(t, m, offer_waiter);
        offer_successor(t, m);
        const struct txn_batch *b = t->batching.batch;
        m = b && i < b->count ? b->member[i] : NULL;
    }
}

static void begin_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    (void)watch;
    (void)watch_begin(ctx, 0, db, key, false);
}

static uint64_t round_deadline(const struct transaction *t)
{
    const struct txn_batch *b = t->batching.batch;
    if (!b->unrelated) return b->waiting_since + WAIT_MAX + node_txn_allowance(t->node);
    return b->waiting_since + UNRELATED_WAIT_MAX + (uint64_t)b->keys * KEY_WAIT_NS +
           node_cluster_allowance(t->node);
}

static void start_waiting(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    b->waiting_since = t->node->now;
    transaction_tick_at(t, round_deadline(t));
}

bool txn_batch_lock(struct transaction *t)
{
    if (t->batching.batch || may_lead(t)) gather_related(t);
    struct txn_batch *b = t->batching.batch;
    if (!b) return false;
    uint32_t head_items = t->items;
    t->wants_leaves = true;
    txn_init_interactive(&t->machine);
    txn_grow(&t->machine, t->state, t->parts);
    txn_queue_note_batch(t, 1 + b->count);
    for (uint32_t i = 0; i < b->count; i++) {
        t->only_reads &= !b->member[i]->r->writes;
        transaction_plan_member(t, b->member[i]);
        multi_watched_each(txn_watches_of(b->member[i]->r), begin_watch, &b->unchanged);
        txn_queue_note_batch(b->member[i], 1 + b->count);
    }
    for (uint32_t i = head_items; i < t->items; i++) t->item[i].optional = b->unrelated;
    start_waiting(t);
    if (transaction_lock_round(t, 0)) return true;
    txn_batch_locked(t); /* all members are scripts that declare no key */
    transaction_evaluate(t);
    return true;
}

static bool lacks_a_lock(const struct transaction *t, const struct transaction *m)
{
    for (uint32_t i = 0; i < m->items; i++)
        if (!transaction_find_lock(
                t, (struct lock_item){m->item[i].mode, m->item[i].db, m->item[i].key}))
            return true;
    return false;
}

/* P1. The other keys of a member that leaves stay locked until the batch ends. */
void txn_batch_locked(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    uint32_t skipped = 0;
    bool any = false;
    if (!b || b->locked) return;
    b->locked = true;
    t->round++;
    for (uint32_t i = 0; i < t->items; i++) {
        any |= t->item[i].skipped;
        t->item[i].optional = false;
    }
    for (uint32_t i = 0; any && i < b->count; i++) {
        if (!b->member[i] || !lacks_a_lock(t, b->member[i])) continue;
        report(t, BATCH_MEMBER_SKIPPED, 1 + i);
        leave(b, i, TXN_BATCH_RELATED);
        skipped++;
    }
    if (b->unrelated) txn_pool_note_batch(t, b->unrelated, skipped * SKIPPED_DIVISOR > b->count);
}

/* ---- running ---- */

static void advance(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    b->next++;
    b->misses = 0;
    transaction_reset_evaluation(t);
}

/* B6. The leaders have checked the watches before any member ran. Call after each run that is kept.
 */
static void note_changed_keys(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    if (!b->view.effects.size) return;
    multi_report_changes(&b->unchanged,
                         keys_suffix(buf_bytes(&b->view.effects), t->eval.mark.effects), false);
}

static void check_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct transaction *t = ctx;
    (void)watch;
    t->eval.watch_failed |= !watch_version(&t->batching.batch->unchanged, db, key);
}

/* Every run of a member starts from the same seed, so that it accesses the same keys. */
static void evaluate_member(struct transaction *t, const struct transaction *m)
{
    struct request *own = t->r;
    struct view *v = &t->batching.batch->view;
    t->r = m->r;
    io_set_activity(t->node->io, m->r->command->name, UINT32_MAX);
    prng_init(&v->random, m->seed);
    /* Waiting for a further key would delay unrelated requests. */
    t->eval.keys_are_fixed = has_unrelated(t);
    transaction_prepare_next_run(t, SITE_COORDINATOR, v);
    multi_watched_each(txn_watches_of(m->r), check_watch, t);
    v->effects_max = effects_bytes_max(t->node);
    change_note_boundary(v, (uint8_t)(1 + t->batching.batch->next));
    transaction_run_inline(t, v);
    t->r = own;
}

/* B1: the reply and the messages wait in the member's transaction until the batch commits. B4: the
 * locks of a member that replied with an error stay, because the error depends on what it read. */
static void keep_result(struct transaction *t, struct transaction *m)
{
    struct txn_batch *b = t->batching.batch;
    bool failed = t->reply.size && t->reply.data[0] == '-';
    stats_of(t)->failed += failed;
    report_run(t, m->r, 1 + b->next);
    transaction_note_run(t, m, &b->view);
    note_changed_keys(t);
    b->reply_bytes += t->reply.size;
    buf_move(&m->reply, &t->reply);
    m->failure = t->failure;
    buf_move(&m->publishing.messages, &b->view.messages);
}

/* Returns true if the members before `m` have produced enough replies for its connection. */
static bool exceeds_reply_limit(const struct transaction *t, const struct transaction *m)
{
    const struct txn_batch *b = t->batching.batch;
    size_t bytes = t->r->client == m->r->client ? b->head_reply.size : 0;
    if (b->reply_bytes <= IO_OUT_HIGH) return false;
    for (uint32_t i = 0; i < b->next; i++)
        if (b->member[i] && b->member[i]->r->client == m->r->client)
            bytes += b->member[i]->reply.size;
    return bytes > IO_OUT_HIGH;
}

/* A scan of the keyspace and a staged copy hold their locks for too long to have company. */
static bool must_run_alone(const struct transaction *t, const struct view *v)
{
    struct bytes missing = buf_bytes(&v->miss.lo);
    return v->refused || (v->missed && !t->eval.needs_locks &&
                          (page_of(missing).type || staged_copy_is_request(missing)));
}

/* Runs a later member only to find what it misses. Returns the CPU time in ns. */
static uint64_t probe_member(struct transaction *t, const struct transaction *m)
{
    struct node *n = t->node;
    struct view *v = &t->batching.batch->view;
    struct request *own = t->r;
    uint64_t began = io_now(n->io);
    prng_init(&v->random, m->seed);
    v->work = 0;
    v->meters = (struct view_meters){0};
    evaluation_begin(n, &m->r->caller, SITE_COORDINATOR, v);
    v->work_max = replica_inline_ns_max(n, m->r->command, &m->r->args);
    t->r = m->r;
    t->eval.watch_failed = false;
    buf_clear(&t->reply);
    transaction_run(t, v, &t->reply);
    t->r = own;
    uint64_t took = io_now(n->io) - began;
    m->r->charge.compute_ns += took;
    return took > v->work ? took : v->work;
}

/* P4. After a member has missed a row or a key, adds the rows or keys that the later members will
 * miss to its round. They run on top of each other, and the caller undoes them. A script that has
 * stopped at a key keeps its writes meanwhile, because the next key often comes from a counter. */
static void look_ahead(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    struct view *v = &b->view;
    struct view_mark mark = t->eval.mark;
    struct lookahead l = {0};
    uint64_t spent_ns = 0, found_at_ns = 0;
    bool for_keys = t->eval.needs_locks;
    t->eval.keys_are_fixed |= !for_keys;
    lookahead_begin(v, &l);
    for (uint32_t i = b->next + 1; i < b->count && v->refused != VIEW_INTERNAL_ERROR; i++) {
        uint32_t found = for_keys ? t->eval.keys_discovered : v->miss.ahead.count;
        bool has_room =
            for_keys ? t->items < 2 * node_size_limit(t->node, KEYS_MAX) : lookahead_has_room(v);
        if (!has_room || spent_ns > LOOKAHEAD_NS_MAX ||
            spent_ns - found_at_ns > LOOKAHEAD_NS_MAX / 10)
            break;
        if (!b->member[i]) continue;
        view_rewind(v, v->missed && !v->miss.touch_denied ? mark : view_mark(v));
        mark = view_mark(v);
        spent_ns += probe_member(t, b->member[i]);
        if (found != (for_keys ? t->eval.keys_discovered : v->miss.ahead.count))
            found_at_ns = spent_ns;
    }
    lookahead_end(v, &l);
    slice_spend(t->node, spent_ns, 0);
}

/* Runs the next member once. Returns false if the batch now waits for a group, or has ended. */
static bool run_member(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    struct transaction *m = b->member[b->next];
    struct view *v = &b->view;
    evaluate_member(t, m);
    if (v->missed && !must_run_alone(t, v)) look_ahead(t);
    if (v->refused == VIEW_INTERNAL_ERROR) { /* the view cannot be trusted any more */
        txn_eval_report(t, TXN_EVAL_REJECTED);
        return false;
    }
    if (must_run_alone(t, v) || (!v->missed && !txn_growth_admit_run(m, v, t->eval.mark.effects))) {
        bool large = v->refused == VIEW_EFFECTS_TOO_LARGE;
        bool needs_key = v->refused == VIEW_CROSS_GROUP; /* see keys_are_fixed */
        report(t, large ? BATCH_MEMBER_TOO_LARGE : BATCH_MEMBER_TOO_LONG, 1 + b->next);
        view_rewind(v, t->eval.mark); /* B3 */
        leave(b, b->next, needs_key && b->unrelated ? TXN_BATCH_RELATED : TXN_BATCH_HEAD_ONLY);
        return true;
    }
    bool missed = v->missed;
    uint32_t upgraded = missed ? UINT32_MAX : transaction_upgrade_locks(t, v, t->eval.mark.effects);
    if (!missed && upgraded == UINT32_MAX) {
        keep_result(t, m);
        advance(t);
        return true;
    }
    view_rewind(v, t->eval.mark);
    b->misses++;
    if (t->eval.needs_locks) report(t, BATCH_MEMBER_NEEDS_KEY, 1 + b->next);
    start_waiting(t);
    missed ? transaction_fetch_missing(t, v) : transaction_lock_more(t, upgraded);
    return false;
}

/* Releases the next member, or all remaining ones, if a limit is reached. Returns true if it
 * did. */
static bool enforce_limits(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    const struct transaction *m = b->member[b->next];
    if (t->node->now > b->formed_at + RUN_TIME_MAX + node_txn_allowance(t->node) ||
        !has_room_to_write(t, &b->view) ||
        b->reply_bytes > node_size_limit(t->node, REPLY_BYTES_MAX) ||
        (b->view.changes.notes && 1 + b->next >= NUMBERED_MAX)) { /* a feed has just begun */
        release_from(b, b->next);
    } else if (b->misses > MISSES_MAX || m->r->abandoned) {
        report(t, m->r->abandoned ? BATCH_MEMBER_HUNG_UP : BATCH_MEMBER_TOO_LONG, 1 + b->next);
        leave(b, b->next, TXN_BATCH_HEAD_ONLY);
    } else if (exceeds_reply_limit(t, m)) {
        leave(b, b->next, TXN_BATCH_ANY);
    }
    return !b->member[b->next];
}

/* The members' evaluations use t->reply meanwhile. */
static void set_head_reply_aside(struct transaction *t)
{
    buf_move(&t->batching.batch->head_reply, &t->reply);
    t->batching.batch->head_failure = t->failure;
}

static void restore_head_reply(struct transaction *t)
{
    buf_clear(&t->reply);
    buf_move(&t->reply, &t->batching.batch->head_reply);
    t->failure = t->batching.batch->head_failure;
}

/* B2: validation begins here, and no code adds a member afterwards. */
static void end_members(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    restore_head_reply(t);
    start_waiting(t);
    t->eval.report(t, TXN_EVAL_BATCH_RAN, &b->view);
}

static void run_members(struct transaction *t)
{
    struct txn_batch *b = t->batching.batch;
    ASSERT(b->running && t->machine.phase == TXN_EVALUATING); /* B2 */
    for (;;) {
        if (b->next == b->count) {
            return end_members(t);
        } else if (!b->member[b->next] || enforce_limits(t)) {
            advance(t);
        } else if (!budget_available(t->node)) {
            return txn_eval_report(t, TXN_EVAL_REJECTED);
        } else if (slice_is_over(t->node)) {
            return transaction_yield(t, txn_batch_continue);
        } else if (!run_member(t)) {
            return;
        }
    }
}

void txn_batch_continue(struct transaction *t)
{
    transaction_advance_time(t);
    run_members(t);
}

static bool scans_keyspace(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].scans) return true;
    return false;
}

bool txn_batch_extend(struct transaction *t, struct view *v)
{
    struct txn_batch *b = t->batching.batch;
    if (!b) return false;
    /* The members of a large transaction would repeat all its work if one of them aborted it. */
    if (t->r->abandoned || t->eval.long_running || t->copy.row.size || !has_room_to_write(t, v) ||
        scans_keyspace(t)) {
        disband(t);
        return false;
    }
    b->running = true;
    b->view = *v;
    view_init(v);
    v->colocation = b->view.colocation; /* the node's view must always have the rules */
    report_run(t, t->r, 0);
    note_changed_keys(t);
    b->reply_bytes = t->reply.size;
    set_head_reply_aside(t);
    buf_move(&t->publishing.messages, &b->view.messages);
    transaction_reset_evaluation(t);
    run_members(t);
    return true;
}

/* ---- ending ---- */

void txn_batch_finish(struct transaction *t, bool committed, txn_reply_fn *reply)
{
    struct txn_batch *b = t->batching.batch;
    if (!b) return reply(t, t);
    uint32_t size = txn_batch_size(t);
    if (size > 1 && committed) {
        stats_of(t)->committed++;
        stats_of(t)->members += size;
    }
    stats_of(t)->unknown += size > 1 && !committed;
    if (size > 1) report(t, committed ? BATCH_COMMITTED : BATCH_UNKNOWN, 0);
    t->batching.committed_batch = size > 1 && committed;
    t->batching.batch = NULL;
    reply(t, t);
    for (uint32_t i = 0; i < b->count; i++) {
        struct transaction *m = b->member[i];
        if (!m) continue;
        m->batching.head = NULL;
        transaction_set_stage(m, TXN_STAGE_OVER);
        reply(t, m);
        transaction_free_if_over(m);
    }
    batch_free(b);
}

/* Aborts the attempt. The head is retried, and the members return to the queue. */
static void abort_and_retry(struct transaction *t)
{
    t->retryable = true;
    transaction_event(t, TXN_EV_GIVE_UP, 0);
}

/* The writes of a member that has run cannot be removed from under the later members. */
static void member_tick(struct transaction *m)
{
    struct transaction *t = m->batching.head;
    struct txn_batch *b = t->batching.batch;
    bool late = !m->batching.pipelined && m->node->now > transaction_deadline(m);
    if (!(late || m->r->abandoned) || !is_undecided(t)) return;
    uint32_t i = index_of(b, m);
    if (m->r->abandoned) report(t, BATCH_MEMBER_HUNG_UP, 1 + i);
    i < b->next ? abort_and_retry(t) : leave(b, i, TXN_BATCH_HEAD_ONLY);
}

static void head_tick(struct transaction *t)
{
    const struct txn_batch *b = t->batching.batch;
    uint64_t due = round_deadline(t);
    bool evaluating = t->machine.phase == TXN_EVALUATING;
    if (!is_undecided(t) || (evaluating && b->running)) return;
    if (t->node->now < due) return transaction_tick_at(t, due);
    (void)txn_batch_dissolve(t, evaluating ? TXN_BLAME_HEAD : TXN_BLAME_WAIT);
    /* A head that is still being evaluated has all its locks, and no other member has run. */
    if (!evaluating) abort_and_retry(t);
}

void txn_batch_tick(struct transaction *t)
{
    if (t->stage == TXN_STAGE_MEMBER)
        member_tick(t);
    else if (t->batching.batch)
        head_tick(t);
    else if (t->stage == TXN_STAGE_RUNNING && t->machine.phase == TXN_LOCKING &&
             txn_pipeline_is_overdue(t))
        abort_and_retry(t);
}
