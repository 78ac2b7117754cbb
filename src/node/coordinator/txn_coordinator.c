/* The life of a request that a transaction executes, on the node that the client is connected to.
 * This file admits the request, passes each result of one layer on to the next (coordinator.h), and
 * replies to the client.
 *
 * An attempt that is aborted by a lock conflict or a leader change is retried with a new id and the
 * same age, so that it eventually wins under wound-wait. */
#include "node/coordinator/txn_coordinator.h"
#include "node/coordinator/batch/txn_inspect.h"
#include "node/coordinator/state/txn_trace.h"
#include "node/core/rtt.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/command/follow.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"

#include <inttypes.h>

/* a failed scan backs off up to this many times as long as it blocked writers */
#define SCAN_BACKOFF_FACTOR    8
#define BACKOFF_MS_MAX         2000
#define BACKOFF_CHECK_INTERVAL (50 * MS)
#define STACK_RETRY_AFTER      (20 * MS)
/* SCRIPT KILL spares a younger script unless it is known to be long. */
#define KILL_AFTER (100 * MS)
/* An overdue request that still waits for its turn in a pipeline checks this often. */
#define TURN_CHECK_INTERVAL (1000 * MS)

/* ---- lifecycle ---- */

static void transaction_free(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        struct txn_participant *p = &t->part[i];
        buf_deinit(&p->items);
        buf_deinit(&p->optional);
        buf_deinit(&p->uses);
        buf_deinit(&p->watches);
        buf_deinit(&p->effects);
        buf_deinit(&p->lo);
        buf_deinit(&p->hi);
        buf_deinit(&p->more_rows);
        buf_deinit(&p->search_items);
    }
    list_remove(&t->link);
    (void)map_remove(&t->node->coordinator.txn_by_seq, t->id.seq);
    txn_batch_detach(t);
    txn_queue_leave(t);
    if (t->trace) txn_trace_end(t);
    if (t->r) t->r->owner = (struct request_owner){0};
    timer_cancel(&t->node->timers, &t->timer);
    transaction_offload_free(t);
    remote_rows_free(t->rows);
    transaction_free_messages(t);
    buf_deinit(&t->stall.items);
    buf_deinit(&t->stall.first_page);
    buf_deinit(&t->copy.row);
    buf_deinit(&t->copy.lo);
    buf_deinit(&t->copy.hi);
    buf_deinit(&t->copy.staged);
    buf_deinit(&t->reply);
    buf_deinit(&t->error_text);
    buf_deinit(&t->token);
    for (int i = 0; i < TXN_TOKEN_ROWS_MAX; i++) buf_deinit(&t->interactive.token_rows[i]);
    buf_deinit(&t->interactive.cause);
    transaction_free_items(t);
    if (t->view) view_deinit(t->view);
    mem_free(t->view);
    map_deinit(&t->part_of);
    map_deinit(&t->missed);
    mem_free(t->part);
    mem_free(t->state);
    mem_free(t);
}

static void transaction_tick(struct timer *a);
static void on_evaluated(struct transaction *t, enum txn_eval_result result, struct view *v);
static void on_locked(struct transaction *t);
static void on_request_failed(struct transaction *t, struct parsed_reply error);
static void on_outcome(struct transaction *t, uint8_t outcome);

static const struct txn_commit_callbacks commit_callbacks = {on_locked, on_request_failed,
                                                             on_outcome};

struct transaction *transaction_new(struct node *n, enum txn_kind kind, struct request *r)
{
    struct transaction *t = mem_zalloc(sizeof *t);
    t->node = n;
    t->timer.fire = transaction_tick;
    t->free = transaction_free;
    t->callbacks = &commit_callbacks;
    t->eval.report = on_evaluated;
    t->kind = (uint8_t)kind;
    list_init(&t->publishing.link);
    list_init(&t->batching.pool_link);
    transaction_attach_request(t, r);
    t->id = txn_new_id(n);
    t->began_at = n->now;
    t->rows = remote_rows_new();
    t->seed = prng_u64(&n->random);
    list_push(&n->coordinator.txns, &t->link);
    map_put(&n->coordinator.txn_by_seq, t->id.seq, t);
    return t;
}

/* ---- replies to the client ---- */

static void detach_request(struct transaction *t)
{
    ASSERT(t->r && transaction_of(t->r) == t);
    transaction_script_end(t);
    txn_batch_detach(t);
    txn_queue_leave(t);
    (void)transaction_take_request(t);
}

static struct transaction *begin_with(struct request *r, enum trace_form traced);

/* Returns true if the command continues in a new transaction (FAILURE_PARTLY_DONE). An error of
 * a later transaction must not claim that nothing was changed. */
static bool continue_command(struct request *r)
{
    if (r->command->fanout != CMD_FANOUT_SCATTER || !r->failure.why) return false;
    if (r->failure.why == FAILURE_PARTLY_DONE) {
        if (r->abandoned) return false;
        r->failure.partly_done = true;
        (void)request_clear_reply(r);
        return begin_with(r, false);
    }
    if (!r->failure.partly_done) return false;
    struct buf cause = r->reply;
    r->reply = (struct buf){0};
    reply_failf(REQUEST_REPLY(r), FAILURE_UNKNOWN, "%s. Its last step failed: %.*s",
                failure_text(FAILURE_PARTLY_DONE), (int)cause.size - 3,
                (const char *)cause.data + 1);
    buf_deinit(&cause);
    return false;
}

void transaction_reply(struct transaction *t)
{
    struct request *r = t->r;
    detach_request(t);
    if (t->kind == TXN_KIND_INTERACTIVE) transaction_tick_at(t, t->interactive.keepalive_at);
    buf_clear(&r->reply);
    buf_move(&r->reply, &t->reply);
    r->failure.why = t->failure;
    if (t->trace) {
        txn_trace_client_reply(t, r);
        return;
    }
    if (continue_command(r)) return;
    request_release_parent(r);
    request_done(r);
}

/* Ends the transaction's session and its request, if it has them, with the error in t->reply. */
static void reply_with_error(struct transaction *t)
{
    if (t->interactive.session) txn_session_aborted(t->interactive.session, transaction_result(t));
    if (t->r) transaction_reply(t);
}

static void fail_with_error(struct transaction *t, enum failure why)
{
    struct reply out = transaction_clear_reply(t);
    reply_fail(&out, why);
    reply_with_error(t);
}

static bool lacks_leader(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        const struct group *g = group_find(t->node, t->part[i].group);
        if (g && !group_leader_is_reachable(g)) return true;
    }
    return false;
}

/* Returns true if the attempt has blocked all writers of some groups, and the next one would
 * probably fail too. That is not so if an older transaction, a split, a merge or a new leader has
 * ended it. A standby's step often stalls once behind readers, and would fall behind if it backed
 * off each time. */
static bool scan_is_obstructed(const struct transaction *t)
{
    if (!t->stall.scanning_since) return false;
    bool waited = t->stall.stalled || t->stall.scan_rejected;
    bool is_first_of_step = t->r->caller.follow_epoch == FOLLOW_STANDBY && !t->tries;
    return (waited && t->tried_epoch == t->node->leader_epoch && !is_first_of_step) ||
           lacks_leader(t);
}

/* An attempt often ends just before the node learns of the merge or the new leader that caused it.
 * The long back-off is then not needed. */
static void check_scan_backoff(struct transaction *t)
{
    struct node *n = t->node;
    if (!t->stall.obstructed_epoch || n->now >= t->begin_at) return;
    bool is_over = t->stall.obstructed_epoch != n->leader_epoch;
    for (uint32_t i = 0; i < n->group_count && is_over; i++)
        is_over =
            n->group[i]->row.state != RING_GROUP_SERVING || group_leader_is_reachable(n->group[i]);
    if (!is_over) return transaction_tick_at(t, n->now + BACKOFF_CHECK_INTERVAL);
    t->stall.obstructed_epoch = 0;
    t->begin_at = n->now;
}

/* Starts another attempt with the same age, after a random back-off. */
static struct transaction *start_retry(struct transaction *t)
{
    struct node *n = t->node;
    ASSERT(t->kind != TXN_KIND_INTERACTIVE && t->stage >= TXN_STAGE_RUNNING);
    struct transaction *next = transaction_new(n, t->kind, t->r);
    n->stats.txn_retried++;
    uint64_t wait = 1ull << (t->tries < 6 ? t->tries : 6);
    if (scan_is_obstructed(t)) {
        wait += SCAN_BACKOFF_FACTOR * (n->now - t->stall.scanning_since) / MS;
        next->stall.obstructed_epoch = n->leader_epoch;
    }
    transaction_script_end(t);
    t->expires_at = transaction_deadline(t);
    t->r = NULL;
    if (t->trace) txn_trace_retry(t, next);
    txn_batch_detach(t);
    txn_queue_move(t, next);
    next->batching.role = t->batching.role;
    next->promoted = t->promoted;
    next->start = t->start;
    next->began_at = t->began_at;
    next->tries = t->tries + 1;
    next->growth = t->growth;
    next->following = t->following;
    next->at_leader = t->at_leader;
    next->eval.long_running =
        t->eval.long_running && script_runs_in_turns(next->r->command, &next->r->args);
    transaction_stall_carry_over(t, next);
    next->begin_at =
        n->now + prng_below(&n->random, (wait < BACKOFF_MS_MAX ? wait : BACKOFF_MS_MAX) * MS) + 1;
    return next;
}

/* Returns why a transaction was aborted at its deadline, and counts the cause. */
static enum failure explain_timeout(struct transaction *t)
{
    enum timeout_cause cause = TIMEOUT_LOCKED;
    if (lacks_leader(t))
        cause = TIMEOUT_NO_LEADER;
    else if (t->keeps_time || (t->eval.script && t->machine.phase == TXN_EVALUATING))
        cause = TIMEOUT_LONG;
    else if (t->abort_pending) /* it was being evaluated, or waited for a time slice */
        cause = t->eval.long_running ? TIMEOUT_LONG : TIMEOUT_BUSY;
    if (t->r->client) timeout_count(t->node, cause);
    return cause == TIMEOUT_LOCKED ? FAILURE_TXN_LOCKED : timeout_failure(cause);
}

static void on_aborted(struct transaction *t)
{
    struct node *n = t->node;
    /* the error or the slow group may concern only one member of a batch */
    if ((t->error || t->stall.stalled) &&
        txn_batch_dissolve(t, t->error ? TXN_BLAME_ANY : TXN_BLAME_WAIT)) {
        t->error = FAILURE_NONE;
        t->stall.stalled = false;
        t->retryable = true;
    }
    if (t->r && t->r->abandoned) {
        n->stats.txn_aborted++;
        return fail_with_error(t, FAILURE_CLIENT_GONE);
    }
    if (t->kind != TXN_KIND_INTERACTIVE && t->retryable && n->now < transaction_deadline(t)) {
        start_retry(t);
        return;
    }
    struct reply out = transaction_clear_reply(t);
    if (t->error)
        reply_relay(&out, t->error, buf_bytes(&t->error_text));
    else if (t->kind == TXN_KIND_INTERACTIVE)
        txn_session_put_abort(t, &out);
    else
        reply_fail(&out, explain_timeout(t));
    n->stats.txn_aborted++;
    reply_with_error(t);
}

/* Aborts the attempt, and starts a new one unless the transaction is interactive or overdue. */
static void transaction_retry(struct transaction *t)
{
    /* An interactive transaction cannot be retried, because its client has already seen replies. */
    if (t->kind == TXN_KIND_INTERACTIVE || t->node->now >= transaction_deadline(t)) {
        transaction_note_cause(t, CAUSE_ROUTE);
        transaction_event(t, TXN_EV_GIVE_UP, 0);
        return;
    }
    (void)start_retry(t);
    transaction_event(t, TXN_EV_REJECTED, 0);
}

void transaction_reject(struct transaction *t)
{
    if (txn_batch_dissolve(t, txn_batch_is_running(t) ? TXN_BLAME_ANY : TXN_BLAME_HEAD))
        return transaction_retry(t);
    reply_with_error(t);
    transaction_event(t, TXN_EV_REJECTED, 0);
}

static void reply_committed(const struct transaction *head, struct transaction *member)
{
    struct request *r = member->r;
    for (uint32_t i = 0; i < head->parts && r->client; i++) {
        if (head->state[i].writes) client_note_write(r->client, head->part[i].group);
        client_raise_read_floor(r->client, head->part[i].group, head->part[i].read_position);
    }
    r->node->stats.txn_committed++;
    request_set_messages(r, buf_bytes(&member->publishing.messages));
    transaction_count_run(member);
    transaction_reply(member);
}

/* B7. Only a token lets a request run again. */
static void retry_or_reply_unknown(const struct transaction *head, struct transaction *member)
{
    struct request *r = member->r;
    bool slow = head->node->now > transaction_deadline(head) && !lacks_leader(head);
    if (!request_retry_if_idempotent(r))
        return fail_with_error(member, slow ? FAILURE_COMMIT_TIMEOUT : FAILURE_COMMIT_LEADER_LOST);
    request_report_order(r);
    start_retry(member)->batching.pipelined = member->batching.pipelined;
}

static void on_outcome(struct transaction *t, uint8_t outcome)
{
    ASSERT(t->r || outcome == TXN_ABORTED);
    /* These messages have missed their place in the order (txn_publish.c). */
    if (outcome != TXN_ABORTED)
        t->node->hooks.replica->discard(t->node, buf_bytes(&t->publishing.ordered));
    switch (outcome) {
    case TXN_COMMITTED:
        if (t->kind == TXN_KIND_LEADER_SCRIPT)
            t->r->barrier.visible_position = t->part[0].read_position;
        t->node->stats.expired += t->expired;
        txn_batch_finish(t, true, reply_committed);
        break;
    case TXN_ABORTED: on_aborted(t); break;
    default:
        if (t->kind == TXN_KIND_LEADER_SCRIPT)
            transaction_unknown_at_leader(t);
        else
            txn_batch_finish(t, false, retry_or_reply_unknown);
    }
}

/* ---- from locks to the commit ---- */

static void on_locked(struct transaction *t)
{
    txn_batch_locked(t);
    if (t->trace) txn_trace_eval_begin(t);
    if (txn_batch_is_running(t))
        txn_batch_continue(t);
    else if (t->kind == TXN_KIND_INTERACTIVE)
        txn_session_evaluate(t);
    else
        transaction_evaluate(t);
}

static void on_request_failed(struct transaction *t, struct parsed_reply error)
{
    bool lost = reply_is_unknown(error);
    if (lost || error.failure == FAILURE_TXNLOST)
        txn_batch_report(t, (struct batch_event){lost ? BATCH_LOST_REPLY : BATCH_LOST_LOCKS});
    txn_session_note_error(t, error);
}

void transaction_start_commit(struct transaction *t, const struct view *v)
{
    ASSERT(t->machine.phase == TXN_EVALUATING && !v->missed && !v->refused);
    txn_report_end(t, buf_bytes(&v->effects));
    if (t->undeclared_keys && t->r->client && order_was_passed(&t->r->client->order, t->r->seq))
        return txn_eval_reject(t, FAILURE_OVERTAKEN);
    if (t->node->hooks.router->abandoned(t->r)) return txn_eval_reject(t, FAILURE_CLIENT_GONE);
    /* The successor's LOCK travels while this transaction commits. The successor of a batch waits
     * for its reply instead, and so takes more requests with it. */
    if (!t->batching.batch) txn_queue_leave(t);
    if (!transaction_set_writes(t, v, txn_batch_size(t) > 1)) return;
    txn_batch_each(t, transaction_collect_messages, t);
    if (!transaction_commit(t, v))
        txn_eval_rejectf(t, FAILURE_LIMIT,
                         "the transaction would write too much data in one group; "
                         "nothing was changed; split it into smaller transactions");
}

static void on_command_ran(struct transaction *t, struct view *v)
{
    if (!txn_growth_admit_run(t, v, t->eval.mark.effects)) return transaction_retry(t);
    if (!transaction_keep_run(t, v)) return;
    if (t->kind == TXN_KIND_INTERACTIVE) return txn_session_reply(t);
    if (t->kind == TXN_KIND_LEADER_SCRIPT && !transaction_reply_has_credit(t, v)) return;
    if (t->parts == 1) script_note_cross_group(t->node, t->r->command, &t->r->args, false);
    if (!txn_batch_extend(t, v)) transaction_start_commit(t, v);
}

/* Another transaction of this node may own a key that the command did not declare. */
static void lock_further_keys(struct transaction *t)
{
    if (t->node->now < transaction_deadline(t) && txn_queue_defer(t)) return transaction_retry(t);
    (void)transaction_lock_round(t, 0);
}

static void on_evaluated(struct transaction *t, enum txn_eval_result result, struct view *v)
{
    switch (result) {
    case TXN_EVAL_RAN: return on_command_ran(t, v);
    case TXN_EVAL_BATCH_RAN: return transaction_start_commit(t, v);
    case TXN_EVAL_NEEDS_KEYS: return lock_further_keys(t);
    case TXN_EVAL_OTHER_GROUP: return transaction_leave_group(t);
    case TXN_EVAL_RETRY: return transaction_retry(t);
    case TXN_EVAL_REJECTED: return transaction_reject(t);
    }
}

/* ---- admission and timers ---- */

/* Starts an attempt that has been admitted: plans its keys and requests their locks. */
static void transaction_begin(struct transaction *t)
{
    transaction_set_stage(t, TXN_STAGE_RUNNING);
    t->tried_at = t->node->now;
    t->tried_epoch = t->node->leader_epoch;
    if (t->r->abandoned) {
        transaction_set_stage(t, TXN_STAGE_OVER);
        return fail_with_error(t, FAILURE_CLIENT_GONE);
    }
    t->only_reads = !t->r->writes;
    transaction_plan(t);
    if (t->kind == TXN_KIND_LEADER_SCRIPT && !transaction_may_begin_at_leader(t)) return;
    if (txn_batch_lock(t) || transaction_lock_stalled_first(t)) return;
    if (t->parts) {
        txn_init(&t->machine, t->state, t->parts);
        transaction_event(t, TXN_EV_BEGIN, 0);
    } else { /* a script without declared keys has no participants yet */
        txn_init_interactive(&t->machine);
        on_locked(t);
    }
}

static void begin_with_pooled(struct transaction *head, struct txn_pool *pool)
{
    txn_batch_take_pooled(head, pool);
    transaction_begin(head);
}

uint64_t txn_begin_pooled(struct node *n)
{
    return txn_pools_run(n, begin_with_pooled);
}

static void reject_queued(struct transaction *t, enum txn_admission why)
{
    transaction_set_stage(t, TXN_STAGE_OVER);
    if (why == TXN_ADMIT_LOCKED) {
        timeout_count(t->node, TIMEOUT_LOCKED);
        fail_with_error(t, FAILURE_TXN_LOCKED);
    } else if (why == TXN_ADMIT_NO_LEADER) {
        timeout_count(t->node, TIMEOUT_NO_LEADER);
        fail_with_error(t, FAILURE_NO_LEADER);
    } else {
        timeout_count(t->node, TIMEOUT_BUSY);
        fail_with_error(t, why == TXN_ADMIT_OVERLOAD ? FAILURE_CONTENDED : FAILURE_NO_TURN);
    }
}

/* An attempt whose script is known to pause waits for a stack before it takes any lock. */
static enum txn_admission admit(struct transaction *t)
{
    struct node *n = t->node;
    if (t->r->abandoned) return TXN_ADMIT_START;
    if (!txn_growth_admit(t)) {
        t->begin_at = txn_growth_retry_at(t);
        return TXN_ADMIT_WAIT;
    }
    if (t->eval.long_running && !transaction_script_reserve(t)) {
        t->begin_at = n->now + STACK_RETRY_AFTER + prng_below(&n->random, STACK_RETRY_AFTER);
        return t->begin_at < transaction_deadline(t) ? TXN_ADMIT_WAIT : TXN_ADMIT_NO_STACK;
    }
    enum txn_admission admission =
        t->kind == TXN_KIND_LEADER_SCRIPT ? TXN_ADMIT_START : txn_queue_admit(t);
    if (admission == TXN_ADMIT_WAIT) transaction_script_end(t);
    return admission;
}

static void return_to_router(struct transaction *t, const struct group *g)
{
    struct request *r = t->r;
    ASSERT(t->kind == TXN_KIND_COMMAND && t->stage < TXN_STAGE_MEMBER);
    detach_request(t);
    transaction_set_stage(t, TXN_STAGE_OVER);
    txn_pipeline_return(r, g);
}

static void begin_if_admitted(struct transaction *t)
{
    if (t->kind == TXN_KIND_COMMAND && request_turn(t->r) == ORDER_HALTED) {
        transaction_set_stage(t, TXN_STAGE_OVER);
        return fail_with_error(t, FAILURE_HALTED);
    }
    const struct group *g = txn_pipeline_demote(t);
    if (g) return return_to_router(t, g);
    enum txn_admission admission = admit(t);
    if (admission == TXN_ADMIT_WAIT) return;
    if (admission != TXN_ADMIT_START)
        reject_queued(t, admission);
    else if (t->r->abandoned || !txn_batch_enter_pool(t))
        transaction_begin(t);
}

static void give_up_late(struct transaction *t)
{
    const char *wait = !t->r                             ? ""
                       : lacks_leader(t)                 ? " while it waited for a leader"
                       : t->machine.phase == TXN_LOCKING ? " while it waited for a lock"
                                                         : "";
    if (t->interactive.session && t->node->now > t->expires_at)
        transaction_note_cause(t, "it exceeded its TIMEOUT of %" PRIu64 " ms%s",
                               (uint64_t)((t->expires_at - t->began_at) / MS), wait);
    else
        transaction_note_cause(t, "one of its commands timed out after 10 s%s", wait);
    transaction_event(t, TXN_EV_GIVE_UP, 0);
}

static uint64_t gives_up_at(const struct transaction *t)
{
    uint64_t at = transaction_deadline(t);
    return t->commit_until > at ? t->commit_until : at;
}

static void transaction_tick(struct timer *a)
{
    struct transaction *t = LIST_OF(a, struct transaction, timer);
    struct node *n = t->node;
    if (t->trace) txn_trace_tick(t);
    txn_batch_tick(t);
    uint64_t abandon_at = t->r ? abandon_scan_at(t->r) : UINT64_MAX;
    if (n->now >= abandon_at && t->machine.phase <= TXN_LOCKING && !transaction_is_searching(t))
        t->r->abandoned = true;
    /* A client that disconnects before PREPARE cannot receive the result, so its locks are
     * released. */
    bool early = t->machine.phase <= TXN_VALIDATING_READERS;
    bool late = n->now > gives_up_at(t) || (early && t->r && t->r->abandoned);
    bool was_waiting = t->stage < TXN_STAGE_RUNNING;
    if (was_waiting) {
        check_scan_backoff(t);
        if (t->stage != TXN_STAGE_MEMBER && n->now >= t->begin_at &&
            (t->kind == TXN_KIND_LEADER_SCRIPT || txn_pipeline_admit(t)))
            begin_if_admitted(t);
    } else if (late && t->stage != TXN_STAGE_OVER &&
               (early || t->resend_at || t->machine.phase == TXN_VOTING)) {
        give_up_late(t);
    } else if (t->resend_at && n->now >= t->resend_at) {
        transaction_resend(t);
    } else if (t->kind == TXN_KIND_INTERACTIVE) {
        txn_session_tick(t);
    }
    txn_queue_check_blocked(t);
    transaction_stall_tick(t);
    uint64_t deadline = gives_up_at(t);
    /* An attempt that began after its deadline must end too. A leader's locks need no network, and
     * the forwarding node waits for less than a second. */
    uint64_t interval = t->kind == TXN_KIND_LEADER_SCRIPT ? TICK : TURN_CHECK_INTERVAL;
    if (was_waiting && n->now > deadline) transaction_tick_at(t, n->now + interval);
    const uint64_t times[] = {t->begin_at, t->resend_at, deadline + 1, t->interactive.keepalive_at,
                              abandon_at};
    for (size_t i = 0; i < COUNT_OF(times); i++)
        if (times[i] > n->now) transaction_tick_at(t, times[i]);
    transaction_free_if_over(t);
}

/* ---- entry points ---- */

/* The transaction completes the request itself. */
static struct transaction *begin_with(struct request *r, enum trace_form traced)
{
    struct node *n = r->node;
    request_claim_parent(r);
    struct transaction *t = transaction_new(n, TXN_KIND_COMMAND, r);
    t->start = r->caller.is_woken ? txn_age_after_wakeup(n) : txn_age(n);
    r->trace.form = traced;
    if (traced) txn_trace_begin(t);
    return t;
}

struct request *txn_begin(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          enum trace_form traced)
{
    bool behind = order_is_held(&c->order);
    publish_order_enter(c, cmd, a, ORDER_SENDER_COORDINATOR);
    struct transaction *t = begin_with(request_new_parent(c, cmd, a), traced);
    if (!traced && txn_may_batch(cmd, a) && !c->node->config.no_txn_batching)
        txn_pipeline_enter(t, behind);
    return t->r;
}

void txn_begin_promoted(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    transaction_of(txn_begin(c, cmd, a, false))->promoted = true;
}

void txn_run(struct node *n, const struct router_command *c)
{
    (void)begin_with(router_new_local(n, c), false);
}

void txn_from_request(struct request *r)
{
    enum trace_form traced = r->trace.form;
    list_remove(&r->link);
    trace_end(r->trace.timeline);
    r->trace.timeline = NULL;
    r->trace.enabled = r->keyed = r->forward.cross_group = false;
    r->group = UINT32_MAX;
    r->barrier = BARRIER_NONE;
    request_set_state(r, REQUEST_RUNNING);
    (void)begin_with(r, traced);
}

bool txn_is_queued(const struct request *r)
{
    return transaction_of(r) && transaction_of(r)->stage == TXN_STAGE_QUEUED;
}

/* The members of a batch hold their own messages until the batch has been evaluated. */
bool txn_has_unsent_messages(const struct node *n, uint64_t started_by)
{
    const struct list *all = &n->coordinator.txns;
    LIST_FOR_EACH (const struct transaction, t, all, link) {
        bool evaluates = t->batching.batch && t->machine.phase <= TXN_EVALUATING;
        bool commits = t->publishing.ordered.size && t->machine.phase <= TXN_VOTING;
        if (t->tried_at <= started_by && (evaluates || commits)) return true;
    }
    return false;
}

static bool is_killable(const struct transaction *t)
{
    if (t->stage == TXN_STAGE_OVER || !t->r || t->machine.phase > TXN_VALIDATING_READERS)
        return false;
    /* The head of a running batch has finished, and a long member soon runs alone. */
    if (t->stage == TXN_STAGE_MEMBER || txn_batch_is_running(t)) return false;
    if (!script_is_contained_in(t->r->command, &t->r->args)) return false;
    if (t->kind == TXN_KIND_INTERACTIVE || t->eval.script) return t->eval.script;
    bool old = t->stage >= TXN_STAGE_RUNNING && t->node->now - t->began_at >= KILL_AFTER;
    return old || t->eval.long_running;
}

uint32_t txn_kill_scripts(struct node *n)
{
    uint32_t killed = 0;
    LIST_FOR_EACH_SAFE (struct transaction, t, &n->coordinator.txns, link) {
        txn_batch_report(t, (struct batch_event){BATCH_MEETS_KILL});
        if (!is_killable(t)) continue;
        txn_batch_detach(t);
        killed++;
        t->error = t->kind == TXN_KIND_INTERACTIVE ? FAILURE_SESSION_ABORTED : FAILURE_UNAVAILABLE;
        buf_clear(&t->error_text);
        buf_printf(&t->error_text,
                   "%s Error running script: it was killed by SCRIPT KILL; nothing was changed",
                   error_code_name(failure_code(t->error)));
        t->retryable = t->promoted = false;
        if (t->stage < TXN_STAGE_RUNNING) {
            txn_init_interactive(&t->machine);
            transaction_set_stage(t, TXN_STAGE_RUNNING);
        }
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    }
    n->stats.scripts_killed += killed;
    return killed;
}

/* A transaction with requests in flight is freed when request_free_all completes them. */
void txn_free_all(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct transaction, t, &n->coordinator.txns, link) {
        if (t->stage != TXN_STAGE_OVER) transaction_set_stage(t, TXN_STAGE_OVER);
        transaction_script_end(t);
        if (t->r) (void)transaction_take_request(t);
        if (t->interactive.session)
            txn_session_aborted(t->interactive.session,
                                reply_of_failure(FAILURE_NO_LEADER,
                                                 BYTES("CLUSTERDOWN the node is shutting down")));
        if (t->trace) txn_trace_drop(t);
        txn_queue_leave(t);
        transaction_free_if_over(t);
    }
    map_deinit(&n->coordinator.txn_queue.keys);
    txn_scripts_free(n);
}
