/* Runs a long request that cannot leave the event loop (script_runs_in_turns) on a stack of its
 * own, so that it can pause instead of restarting (docs/concepts/scripts.md). The run has its own
 * Lua state and view. It pauses in three cases:
 *
 * - A command lacks a lock or a row. The transaction fetches it as for any other evaluation, and
 *   only that command is repeated.
 * - The run has used up its turn on the event loop, and waits for a later time slice.
 * - A worker process decodes the payload of a RESTORE that the script calls.
 *
 * Invariants:
 * - The run never calls the transaction's state machine. All events happen on the event loop's own
 *   stack, while the run is paused, so they may abort the transaction at any time.
 * - The run refers to the transaction's request, so transaction_script_end unwinds it before the
 *   request is detached.
 * - No rows arrive while the run waits for a time slice, so it may do so in the middle of a
 *   command. It waits for rows only between commands. */
#include "base/assert.h"
#include "base/crash.h"
#include "base/fiber.h"
#include "base/mem.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/eval/txn_eval.h"
#include "node/coordinator/state/txn_trace.h"
#include "node/router/last_reply.h"
#include "node/core/rtt.h"
#include "redis/command/script.h"
#include "shard/lookahead.h"

#define SPARES_MAX       8u         /* idle stacks and Lua states that are kept for reuse */
#define SPARE_LUA_BYTES  (4u << 20) /* a larger Lua state is not kept */
#define TURNS_PER_INLINE 5u /* a turn is this fraction of a write's limit on the event loop */
#define TURN_NS_MIN      10000u
#define WAIT_WORK_NS     5000u /* estimated cost of a fetch from a leader on this node */
#define CHECK_WORK_NS    5u    /* estimated cost per written byte of transaction_upgrade_locks */
#define COMMIT_MARGIN    (250 * MS) /* a run is stopped this long before its deadline */

#define TEXT_DEADLINE                                                                              \
    "the script did not finish within its deadline (twice lua-time-limit, and at least 10 s), "    \
    "which includes waiting for keys and for other scripts; nothing was changed. Declare its "     \
    "keys, or do less work per call"

enum run_state {
    RUN_IDLE,    /* not started, or finished */
    RUN_READY,   /* it can continue */
    RUN_YIELDED, /* it has used up its turn */
    RUN_ASLEEP,  /* it waits for view_pause.wake */
    RUN_MISSED,  /* it needs the locks or rows that its view has missed */
    RUN_UPGRADE, /* it needs exclusive locks in participant `upgrade_part` */
    RUN_WAITING, /* the locks or rows have been requested */
};

struct txn_script {
    struct view_pause pause;
    struct list link; /* in the node's list of spares */
    struct fiber *fiber;
    struct script_engine *engine;
    struct transaction *t;
    uint8_t state;  /* enum run_state */
    bool driving;   /* take_turn is on the event loop's stack, and continues a READY run itself */
    bool cancelled; /* the run must unwind without pausing again */
    uint32_t upgrade_part;
    uint64_t paused_at;
    struct slice_waiter slice;
    struct users *users; /* a counted reference, because the users may be replaced meanwhile */
    struct view own;     /* unused by an interactive transaction, which has its own view */
    struct buf reply;
};

static struct view *view_of(struct txn_script *s)
{
    return s->t->view ? s->t->view : &s->own;
}

/* ---- the pool ---- */

static void script_free(struct txn_script *s)
{
    fiber_free(s->fiber);
    script_engine_free(s->engine);
    mem_free(s);
}

static struct txn_script *script_new(struct node *n)
{
    struct fiber *fiber = fiber_new();
    if (!fiber) return NULL;
    struct txn_script *s = mem_zalloc(sizeof *s);
    s->fiber = fiber;
    s->engine = script_engine_new_sibling(n->scripts.engine);
    return s;
}

bool transaction_script_reserve(struct transaction *t)
{
    struct script_pool *pool = &t->node->coordinator.scripts;
    if (t->eval.script) return true;
    if (pool->running >= TXN_SCRIPTS_MAX) return false;
    struct list *spare = list_pop(&pool->spares);
    struct txn_script *s = spare ? LIST_OF(spare, struct txn_script, link) : script_new(t->node);
    if (!s) return false;
    pool->spare_count -= spare != NULL;
    pool->running++;
    *s = (struct txn_script){.fiber = s->fiber, .engine = s->engine, .t = t};
    list_init(&s->slice.link);
    t->eval.script = s;
    return true;
}

static void script_release(struct node *n, struct txn_script *s)
{
    struct script_pool *pool = &n->coordinator.scripts;
    list_remove(&s->slice.link);
    view_deinit(&s->own);
    buf_deinit(&s->reply);
    users_release(s->users);
    pool->running--;
    if (pool->spare_count == SPARES_MAX || script_engine_memory(s->engine) > SPARE_LUA_BYTES)
        return script_free(s);
    list_push_front(&pool->spares, &s->link);
    pool->spare_count++;
}

void txn_scripts_free(struct node *n)
{
    for (struct list *l; (l = list_pop(&n->coordinator.scripts.spares));)
        script_free(LIST_OF(l, struct txn_script, link));
}

/* ---- on the run's own stack ---- */

static void suspend(struct txn_script *s, struct view *v, enum run_state why)
{
    if (!s->cancelled) {
        s->state = (uint8_t)why;
        fiber_suspend(s->fiber);
    }
    if (s->cancelled) view_refuse(v, VIEW_RETRY_LATER);
}

static void on_turn_over(struct view *v)
{
    suspend(LIST_OF(v->miss.pause, struct txn_script, pause), v, RUN_YIELDED);
}

static void on_sleep(struct view *v)
{
    suspend(LIST_OF(v->miss.pause, struct txn_script, pause), v, RUN_ASLEEP);
}

static void on_miss(struct view *v)
{
    struct txn_script *s = LIST_OF(v->miss.pause, struct txn_script, pause);
    struct txn_evaluation *eval = &s->t->eval;
    if (s->t->kind == TXN_KIND_LEADER_SCRIPT && !eval->needs_locks &&
        page_of(buf_bytes(&v->miss.lo)).type)
        return view_refuse(v, VIEW_CROSS_GROUP);
    suspend(s, v, RUN_MISSED);
    eval->needs_locks = false;
    lookahead_enable(v, transaction_may_look_ahead(s->t));
    (void)view_work(v, WAIT_WORK_NS);
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct txn_script *s = ctx;
    struct view_source rows = remote_rows_source(s->t->rows);
    enum view_result result = rows.get(rows.ctx, key, value);
    /* A page of a scan may list keys that expire at any time. */
    if (result == VIEW_FOUND && page_of(key).type)
        view_note_lifetime(view_of(s), view_of(s)->now_ms);
    return result;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct view_source rows = remote_rows_source(((struct txn_script *)ctx)->t->rows);
    return rows.range(rows.ctx, lo, hi, reverse, each, each_ctx);
}

static void run_once(struct txn_script *s, struct view *v)
{
    transaction_run(s->t, v, &s->reply);
    while (!v->missed && !v->refused &&
           (s->upgrade_part = transaction_upgrade_locks(s->t, v, s->t->eval.mark.effects)) !=
               UINT32_MAX)
        suspend(s, v, RUN_UPGRADE);
    /* A long check ends the turn, so that it does not add to the commit's loop iteration. */
    if (!v->missed && !v->refused)
        (void)view_work(v, (v->effects.size - s->t->eval.mark.effects) * CHECK_WORK_NS);
}

/* Time stands still during a run, but locks are granted later. A key that expired in between may
 * have been reported as expired to other clients, so the run must not have seen it alive. A
 * transaction whose time is fixed cannot run again at a later time, and is aborted instead. */
static bool must_run_later(const struct transaction *t, const struct view *v)
{
    return v->lifetime.until_ms < t->now_ms && !t->interactive.time_fixed;
}

/* A repeated run finds its locks and rows present, so the time does not move again. */
static void run(void *ctx)
{
    struct txn_script *s = ctx;
    struct view *v = view_of(s);
    struct view_restart start = view_restart_point(v);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = s->t->r};
    crash_note_push(&note);
    run_once(s, v);
    while (!v->missed && !v->refused && must_run_later(s->t, v)) {
        view_restart(v, &start);
        buf_clear(&s->reply);
        transaction_set_view_time(s->t, v);
        v->meters = (struct view_meters){0};
        run_once(s, v);
    }
    crash_note_pop(&note);
}

/* ---- on the event loop's stack ---- */

static void wait_for_slice(struct txn_script *s);

static void on_wake(struct view_pause *pause)
{
    struct txn_script *s = LIST_OF(pause, struct txn_script, pause);
    list_remove(&s->slice.link);
    wait_for_slice(s);
}

static void start(struct txn_script *s)
{
    struct transaction *t = s->t;
    struct node *n = t->node;
    struct view *v = view_of(s);
    request_allow_for_script(t->r);
    transaction_prepare_view(t, SITE_COORDINATOR, v);
    script_engine_copy_limits(s->engine, n->scripts.engine);
    s->pause = (struct view_pause){
        .yield = on_turn_over, .wait = on_miss, .sleep = on_sleep, .wake = on_wake};
    s->paused_at = io_now(n->io);
    s->users = evaluation_retain_users(n);
    v->source = (struct view_source){source_get, source_range, s};
    v->scripts = script_engine_runner(s->engine);
    v->reply = &s->reply;
    v->miss.pause = &s->pause;
    fiber_start(s->fiber, run, s);
    n->stats.scripts_paused++;
}

/* Detaches a run that has returned. The view may outlive it. */
static void detach(struct txn_script *s)
{
    struct view *v = view_of(s);
    v->source = remote_rows_source(s->t->rows);
    v->scripts = NULL;
    v->reply = NULL;
    v->miss.pause = NULL;
    s->t->eval.script = NULL;
}

bool transaction_script_is_paused(const struct transaction *t)
{
    return t->eval.script && t->eval.script->state != RUN_IDLE;
}

void transaction_script_end(struct transaction *t)
{
    struct txn_script *s = t->eval.script;
    if (!s) return;
    s->cancelled = true;
    enum failure why = t->failure; /* belongs to t->reply, but the ending run overwrites it */
    bool returned = s->state == RUN_IDLE || fiber_resume(s->fiber);
    ASSERT(returned);
    t->failure = why;
    detach(s);
    script_release(t->node, s);
}

static void finish(struct txn_script *s)
{
    struct transaction *t = s->t;
    struct node *n = t->node;
    struct view *v = view_of(s);
    detach(s);
    buf_clear(&t->reply);
    buf_move(&t->reply, &s->reply);
    transaction_evaluated(t, v);
    script_release(n, s);
}

/* Requests what the run needs. A leader on this node usually replies before this function returns,
 * which makes the run READY again. The transaction may also be aborted. */
static void request_missing(struct txn_script *s)
{
    struct transaction *t = s->t;
    struct node *n = t->node;
    uint64_t last_id = n->router.last_id;
    bool upgrade = s->state == RUN_UPGRADE;
    s->state = RUN_WAITING;
    n->stats.script_waits++;
    if (t->trace) txn_trace_eval_end(t, false, "the script pauses");
    upgrade ? transaction_lock_more(t, s->upgrade_part) : transaction_fetch_missing(t, view_of(s));
    /* The replies of an interactive transaction leave before its commit confirms the leadership. */
    if (t->eval.script && t->kind != TXN_KIND_INTERACTIVE && n->router.last_id == last_id + 1)
        request_try_newest_lock(n);
}

/* Returns the CPU time of the event loop's thread. The simulator has no such clock, and uses the
 * view's deterministic estimate. */
static uint64_t cpu_now(const struct node *n, const struct view *v)
{
    const struct node_callbacks *c = &n->config.callbacks;
    return c->thread_cpu_ns ? c->thread_cpu_ns(c->ctx) : v->work;
}

static void on_time_slice(struct slice_waiter *w)
{
    struct transaction *t = LIST_OF(w, struct txn_script, slice)->t;
    transaction_script_run(t);
    transaction_free_if_over(t);
}

static void wait_for_slice(struct txn_script *s)
{
    s->slice.resume = on_time_slice;
    slice_wait(s->t->node, &s->slice);
}

/* The clocks at the start of a turn, and the part of it that went into requesting locks and rows.
 */
struct turn {
    uint64_t began_at, cpu_ns, requesting_ns;
};

static struct turn turn_begin(struct txn_script *s)
{
    const struct node *n = s->t->node;
    const struct view *v = view_of(s);
    struct turn turn = {io_now(n->io), cpu_now(n, v)};
    uint64_t length = n->config.inline_write_ns / TURNS_PER_INLINE;
    s->pause.yield_at = v->work + (length > TURN_NS_MIN ? length : TURN_NS_MIN);
    s->pause.paused_ns += turn.began_at - s->paused_at;
    s->driving = true;
    return turn;
}

/* A leader's work on locks and rows does not count towards the script's time limit, even if that
 * leader is this node. Its share is taken from the wall clock, which is much cheaper to read. */
static void turn_end(struct txn_script *s, const struct turn *turn)
{
    const struct node *n = s->t->node;
    const struct view *v = view_of(s);
    uint64_t cpu_ns = cpu_now(n, v) - turn->cpu_ns;
    s->paused_at = io_now(n->io);
    if (turn->requesting_ns) {
        double share = (double)turn->requesting_ns / (double)(s->paused_at - turn->began_at);
        cpu_ns -= (uint64_t)((double)cpu_ns * share);
    }
    s->pause.cpu_ns += cpu_ns;
    s->t->r->charge.compute_ns += cpu_ns;
    s->pause.cpu_at_work = v->work;
    s->driving = false;
}

/* Continues the run until it has returned, must wait for another event, or has used up its turn. */
static void take_turn(struct txn_script *s)
{
    struct transaction *t = s->t;
    struct node *n = t->node;
    struct turn turn = turn_begin(s);
    for (s->state = RUN_READY; s->state == RUN_READY;) {
        if (fiber_resume(s->fiber)) {
            t->r->charge.compute_ns += io_now(n->io) - turn.began_at - turn.requesting_ns;
            slice_measure(n);
            return finish(s);
        }
        if (s->state == RUN_YIELDED || s->state == RUN_ASLEEP) break;
        uint64_t before = io_now(n->io);
        request_missing(s);
        if (t->eval.script != s) return;
        turn.requesting_ns += io_now(n->io) - before;
    }
    turn_end(s, &turn);
    slice_measure(n);
    if (s->state != RUN_YIELDED) return;
    n->stats.script_yields++;
    t->eval.long_running = true;
    slice_end(n); /* one full turn per loop iteration keeps the latency of other clients low */
    wait_for_slice(s);
}

bool transaction_leader_is_unchanged(const struct transaction *t)
{
    const struct txn_at_leader *l = &t->at_leader;
    return t->kind != TXN_KIND_LEADER_SCRIPT ||
           (l->group->term == l->term && group_serves(l->group));
}

void transaction_script_run(struct transaction *t)
{
    struct txn_script *s = t->eval.script;
    struct node *n = t->node;
    if (s->driving) {
        s->state = RUN_READY;
    } else if (!transaction_leader_is_unchanged(t)) {
        txn_eval_report(t, TXN_EVAL_RETRY);
    } else if (t->kind != TXN_KIND_INTERACTIVE &&
               n->now + COMMIT_MARGIN + node_cluster_allowance(n) > transaction_deadline(t)) {
        timeout_count(n, TIMEOUT_LONG);
        bool has_script = script_is_contained_in(t->r->command, &t->r->args);
        has_script ? txn_eval_rejectf(t, FAILURE_LIMIT, TEXT_DEADLINE)
                   : txn_eval_reject(t, FAILURE_NO_TURN);
    } else if (!budget_available(n)) {
        txn_eval_reject(t, FAILURE_SCRIPT_MEMORY_BUDGET);
        budget_note_freed(n); /* the other scripts may fit now */
    } else if (slice_is_over(n)) {
        wait_for_slice(s);
    } else {
        io_set_activity(n->io, t->r->command->name, UINT32_MAX);
        if (s->state == RUN_IDLE) start(s);
        t->in_flight++; /* a reply that arrives during the turn must not free the transaction */
        take_turn(s);
        t->in_flight--;
    }
}
