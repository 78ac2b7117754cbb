/* Runs a transaction's command on a view over the rows that the groups' leaders have returned, and
 * chooses where it runs: on the event loop, on a worker thread, or on a stack of its own. */
#include "node/coordinator/eval/txn_eval.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/state/txn_trace.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/router/last_reply.h"
#include "redis/command/scan_moment.h"
#include "redis/command/notify.h"
#include "redis/command/follow.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#include <stdarg.h>
#include <stdio.h>

#define WRITES_MAX           (256u << 20) /* bytes that a transaction may write */
#define PROMOTED_FETCHES_MAX 16u /* then the request returns to its leader, which has the rows */
/* A script is restarted this often after a miss, and then pauses instead. The second limit applies
 * while the node has no stack for it. */
#define SCRIPT_RESTARTS     2u
#define SCRIPT_RESTARTS_MAX 16u
#define NOT_READY_MARGIN    (1000 * MS)
/* locks are guessed only after a script has used this many keys */
#define GUESS_AFTER  4
#define GUESS_FACTOR 16u /* guessed locks per key used (script/key_discovery.c) */

static bool locks_all_keys_exclusively(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].mode != LOCK_EXCLUSIVE && t->item[i].mode != LOCK_RECORD) return false;
    return true;
}

uint32_t transaction_upgrade_locks(struct transaction *t, const struct view *v, size_t from)
{
    /* A bulk write need not look up each key. Other transactions come here after each step. */
    if (t->kind != TXN_KIND_INTERACTIVE && !t->undeclared_keys && !from &&
        locks_all_keys_exclusively(t))
        return UINT32_MAX;
    struct reader r = reader_of(bytes_of(v->effects.data + from, v->effects.size - from));
    struct effect e;
    uint32_t part = UINT32_MAX;
    while (effects_next(&r, &e) == 1) {
        bool meta = (e.op == EFFECT_PUT || e.op == EFFECT_DEL) && keys_is_meta(e.key);
        if (!meta) continue;
        uint8_t db = keys_is_hidden_meta(e.key) ? v->db : keys_meta_db(e.key);
        struct txn_lock_item *item = transaction_item_of(t, db, keys_suffix(e.key, KEYS_META_HEAD));
        if (!item || item->mode == LOCK_EXCLUSIVE || (part != UINT32_MAX && part != item->part))
            continue;
        transaction_raise_item(t, item, LOCK_EXCLUSIVE);
        part = item->part;
    }
    if (part != UINT32_MAX && t->kind != TXN_KIND_INTERACTIVE && !t->undeclared_keys)
        transaction_put_all_items(t);
    return part;
}

/* Called when a script accesses a key. If the key is not locked, the evaluation is discarded and
 * repeated once the lock is granted. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct transaction *t = ctx;
    enum lock_mode mode = writes ? LOCK_EXCLUSIVE : LOCK_SHARED;
    struct txn_lock_item *item = transaction_item_of(t, v->db, key);
    bool planned = item && item->mode >= mode;
    if (planned && !(t->eval.needs_locks && item->round == t->round)) {
        if (!t->eval.needs_locks && item->used_in != t->eval.runs) t->eval.keys_used++;
        item->used_in = t->eval.runs;
        return true;
    }
    const struct group *only = t->at_leader.group;
    if (t->eval.keys_are_fixed ||
        (only && (t->node->slot_group[node_slot(t->node, key)] != only->id ||
                  leader_order_is_outgrown(t->r, only)))) {
        view_refuse(v, VIEW_CROSS_GROUP);
        return false;
    }
    if (!t->eval.needs_locks) t->round++;
    t->eval.needs_locks = true;
    if (!planned) {
        transaction_plan_key(t, v->db, key, mode);
        t->eval.keys_discovered++;
    }
    uint32_t most = t->eval.keys_used < GUESS_AFTER ? 0 : GUESS_FACTOR * t->eval.keys_used;
    v->miss.guesses = most > t->eval.keys_discovered ? most - t->eval.keys_discovered : 0;
    return false;
}

void txn_eval_reject(struct transaction *t, enum failure why)
{
    txn_eval_rejectf(t, why, "%s", failure_text(why));
}

void txn_eval_rejectf(struct transaction *t, enum failure why, const char *format, ...)
{
    char text[512];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    struct reply out = transaction_clear_reply(t);
    reply_failf(&out, why, "%s", text);
    txn_eval_report(t, TXN_EVAL_REJECTED);
}

void transaction_put_refusal(struct transaction *t, const struct view *v)
{
    struct reply out = transaction_clear_reply(t);
    replica_reply_refused(t->node, &out, v, node_size_limit(t->node, WRITES_MAX));
}

static void view_open(struct transaction *t, struct view *v)
{
    struct view_source source = remote_rows_source(t->rows);
    view_begin(v, &source, t->now_ms, t->seed, WRITE_SET_TEMP_ID_MIN, 0, SLOT_COUNT);
    v->changes.notes = ring_derives_data(&t->node->ring);
}

void transaction_open_view(struct transaction *t)
{
    t->view = mem_alloc(sizeof *t->view);
    view_init(t->view);
    view_open(t, t->view);
}

void transaction_set_view_time(const struct transaction *t, struct view *v)
{
    if (t->interactive.time_fixed) return;
    v->now_ms = t->now_ms ? t->now_ms : t->node->wall_ms;
    v->wall_ms = t->node->wall_ms;
    v->lifetime.until_ms = INT64_MAX;
    v->lifetime.tracked = t->kind == TXN_KIND_INTERACTIVE || t->eval.script;
}

void transaction_prepare_next_run(struct transaction *t, enum site where, struct view *v)
{
    t->eval.mark = view_mark(v);
    t->eval.random = v->random;
    buf_clear(&t->reply);
    transaction_set_view_time(t, v);
    v->effects_max = node_size_limit(t->node, WRITES_MAX);
    v->work = 0;
    v->meters = (struct view_meters){0};
    v->work_max = UINT64_MAX;
    v->reply = &t->reply;
    v->reply_max = replica_reply_max(t->node, t->r->command);
    /* The participants compare a migration's epoch with their own when the transaction commits. */
    v->follow.epoch = t->r->caller.follow_epoch ? t->r->caller.follow_epoch : t->following;
    evaluation_begin(t->node, &t->r->caller, where, v);
    lookahead_enable(v, transaction_may_look_ahead(t));
    v->touch = touch;
    v->watches_unchanged = true;
    t->eval.watch_failed = transaction_watch_has_failed(t, t->r);
    v->interactive = t->kind == TXN_KIND_INTERACTIVE;
    v->ends_transaction =
        t->r->command->fanout == CMD_FANOUT_SCATTER || scan_moment_accepts(t->r->command);
    v->lifetime.due_ms = UINT64_MAX;
    for (uint32_t i = 0; v->ends_transaction && i < t->parts; i++)
        if (t->part[i].due_ms < v->lifetime.due_ms) v->lifetime.due_ms = t->part[i].due_ms;
    v->touch_ctx = t;
    t->eval.needs_locks = false;
    t->eval.keys_used = 0;
    t->eval.runs++;
}

void transaction_prepare_view(struct transaction *t, enum site where, struct view *v)
{
    if (t->kind != TXN_KIND_INTERACTIVE) view_open(t, v);
    transaction_prepare_next_run(t, where, v);
}

void transaction_run(struct transaction *t, struct view *v, struct buf *reply)
{
    const struct request *r = t->r;
    struct reply out = {reply, r->caller.version, .failure = &t->failure};
    t->failure = FAILURE_NONE;
    if (!t->eval.watch_failed)
        command_run(r->command, v, &r->args, &out);
    else if (r->command->kind == CMD_IS_ONCE) /* an earlier copy may have made the change */
        idempotency_run_watch_failed(v, &r->args, &out);
    else
        reply_nil_array(&out);
    follow_check_writes(v, r->command, &r->args);
    if (reply->size > replica_reply_max(t->node, r->command) && !v->refused)
        v->refused = VIEW_REPLY_TOO_LARGE;
}

/* Undoes an interactive transaction's current command, so that it can run again. */
static void undo_command(struct transaction *t)
{
    if (t->kind != TXN_KIND_INTERACTIVE) return;
    view_rewind(t->view, t->eval.mark);
    t->view->random = t->eval.random;
}

/* The last attempt leaves time for the command's own error, which tells more than a timeout. Data
 * that is derived from lost keys will not be ready before their repair. */
static void wait_for_derived_data(struct transaction *t, const struct view *v)
{
    if (v->lost_groups && t->node->now > t->began_at + NOT_READY_MARGIN)
        return txn_eval_rejectf(t, FAILURE_TRYAGAIN,
                                "%s. No replica can read some keys, so run `synod repair` first",
                                (const char *)v->miss.locked.data);
    if (t->node->now + NOT_READY_MARGIN + 2 * node_txn_allowance(t->node) < transaction_deadline(t))
        return txn_eval_report(t, TXN_EVAL_RETRY);
    txn_eval_rejectf(t, FAILURE_TRYAGAIN, "%s", (const char *)v->miss.locked.data);
}

/* `upgraded` is true if the run has already obtained exclusive locks for all its writes. */
static void on_evaluated(struct transaction *t, struct view *v, bool upgraded)
{
    if (t->trace)
        txn_trace_eval_end(t, v->missed,
                           v->missed              ? "rows are missing"
                           : t->eval.watch_failed ? "a watched key was modified"
                                                  : "all commands are done");
    if (t->kind == TXN_KIND_LEADER_SCRIPT && (v->refused == VIEW_CROSS_GROUP || t->parts > 1))
        return txn_eval_report(t, TXN_EVAL_OTHER_GROUP);
    if (v->refused == VIEW_NOT_READY) return wait_for_derived_data(t, v);
    if (v->refused) {
        transaction_put_refusal(t, v);
        return txn_eval_report(t, TXN_EVAL_REJECTED); /* also aborts an interactive transaction */
    }
    if (t->promoted && v->missed && t->fetches >= PROMOTED_FETCHES_MAX)
        return txn_eval_report(t, TXN_EVAL_REJECTED);
    if (v->missed) {
        undo_command(t);
        return transaction_fetch_missing(t, v);
    }
    t->eval.has_write_locks = upgraded;
    t->eval.report(t, TXN_EVAL_RAN, v);
}

bool transaction_keep_run(struct transaction *t, const struct view *v)
{
    uint32_t more = t->eval.has_write_locks ? UINT32_MAX
                                            : transaction_upgrade_locks(t, v, t->eval.mark.effects);
    if (more != UINT32_MAX) {
        undo_command(t);
        transaction_lock_more(t, more);
        return false;
    }
    (void)transaction_fits_maxbytes(t, t->reply.size);
    transaction_note_run(t, t, v);
    return true;
}

/* Locks that a run has planned must be taken, regardless of how the run ended. */
static void keep_planned_locks(const struct transaction *t, struct view *v)
{
    if (!t->eval.needs_locks) return;
    ASSERT(v->missed); /* INV-SCRIPT-4 */
    v->refused = VIEW_ALLOWED;
}

void transaction_evaluated(struct transaction *t, struct view *v)
{
    keep_planned_locks(t, v);
    on_evaluated(t, v, true);
}

/* Runs a script so that it can pause. A transaction does not wait for a stack while it holds locks,
 * because the scripts that have the stacks may need those locks. */
static void evaluate_script(struct transaction *t)
{
    if (transaction_script_reserve(t)) return transaction_script_run(t);
    t->eval.long_running = true;
    if (t->kind == TXN_KIND_INTERACTIVE)
        txn_eval_rejectf(t, FAILURE_TXNABORT,
                         "this node runs too many long scripts; nothing was "
                         "changed; start the transaction again after a pause");
    else
        txn_eval_report(t, TXN_EVAL_RETRY);
}

static bool script_must_pause(struct transaction *t)
{
    if (!t->eval.long_running && t->fetches < SCRIPT_RESTARTS) return false;
    return script_runs_in_turns(t->r->command, &t->r->args) &&
           (t->eval.long_running || t->fetches >= SCRIPT_RESTARTS_MAX ||
            transaction_script_reserve(t));
}

void transaction_reset_evaluation(struct transaction *t)
{
    t->fetches = t->eval.keys_discovered = 0;
    t->eval.loop_ns = 0;
    t->eval.long_running = false;
}

void transaction_run_inline(struct transaction *t, struct view *v)
{
    struct node *n = t->node;
    uint64_t before = io_now(n->io);
    v->work_max = replica_inline_ns_max(n, t->r->command, &t->r->args);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = t->r};
    crash_note_push(&note);
    transaction_run(t, v, &t->reply);
    crash_note_pop(&note);
    uint64_t took = io_now(n->io) - before;
    t->eval.loop_ns += took;
    t->r->charge.compute_ns += took;
    slice_spend(n, v->work, t->reply.size);
    slice_measure(n);
    keep_planned_locks(t, v);
}

/* Returns true if the limit on inline work has ended a lookahead. Further rounds on the event loop
 * would end at the same step, and would find hardly any rows. Scripts pause by their own rule. */
static bool lookahead_needs_thread(const struct transaction *t, const struct view *v)
{
    return v->missed && !v->refused && v->work > v->work_max && !t->promoted &&
           !script_runs_in_turns(t->r->command, &t->r->args);
}

/* Evaluates the command, or EXEC with all its commands. An interactive transaction sees the writes
 * of its earlier commands. A long evaluation moves to a worker thread. */
static void evaluate(struct transaction *t)
{
    struct view *v = t->view ? t->view : &t->node->view;
    transaction_prepare_view(t, SITE_COORDINATOR, v);
    transaction_run_inline(t, v);
    if (lookahead_needs_thread(t, v)) t->eval.long_running = true;
    if (v->refused != VIEW_LONG_RUNNING) return on_evaluated(t, v, false);
    if (t->promoted) return txn_eval_report(t, TXN_EVAL_REJECTED);
    undo_command(t);
    t->eval.long_running = true;
    script_runs_in_turns(t->r->command, &t->r->args) ? evaluate_script(t) : transaction_offload(t);
}

void transaction_offload_done(struct transaction *t, struct view *v)
{
    if (v->refused != VIEW_LOCKED) return on_evaluated(t, v, false);
    undo_command(t);
    evaluate_script(t); /* only the event loop can lock the keys that the command has found */
}

/* An unconfirmed clock may be far ahead, so only the participants' times count then. */
void transaction_advance_time(struct transaction *t)
{
    const struct node *n = t->node;
    io_set_activity(n->io, t->r->command->name, UINT32_MAX);
    bool trusted = n->clock.trust != CLOCK_UNCONFIRMED;
    trusted &= !node_is_moving_expiry(n);
    if (trusted && n->wall_ms > t->now_ms && !t->keeps_time) t->now_ms = n->wall_ms;
}

void transaction_evaluate(struct transaction *t)
{
    ASSERT(t->stage == TXN_STAGE_RUNNING && t->machine.phase == TXN_EVALUATING && t->r);
    if (!transaction_fits_maxbytes(t, 0))
        return txn_eval_rejectf(t, FAILURE_MEMORY_BUDGET, TEXT_OVERDRAWN);
    if (transaction_script_is_paused(t)) return transaction_script_run(t);
    transaction_advance_time(t);
    if (!budget_available(t->node)) /* the reply needs memory in addition to the rows */
        txn_eval_reject(t, FAILURE_MEMORY_BUDGET);
    else if (script_must_pause(t))
        evaluate_script(t);
    else if (t->eval.long_running)
        transaction_offload(t);
    else if (slice_is_over(t->node))
        transaction_yield(t, transaction_evaluate);
    else
        evaluate(t);
}
