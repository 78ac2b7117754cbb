/* The coordinator of a transaction over several groups, which is the node that the client is
 * connected to. txn/twopc.h defines the sequence of steps. This file sends the requests to the
 * groups and the reply to the client.
 *
 * An attempt that is aborted by a lock conflict or a leader change is retried with a new id and the
 * same age, so that it eventually wins under wound-wait. */
#include "node/coordinator/txn_coordinator.h"
#include "node/coordinator/batch/txn_inspect.h"
#include "node/core/rtt.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/command/follow.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "shard/entry.h"

#include <inttypes.h>

/* a failed scan backs off up to this many times as long as it blocked writers */
#define SCAN_BACKOFF_FACTOR    8
#define BACKOFF_MS_MAX         2000
#define BACKOFF_CHECK_INTERVAL (50 * MS)
#define STACK_RETRY_AFTER      (20 * MS)
/* SCRIPT KILL spares a younger script unless it is known to be long. */
#define KILL_AFTER   (100 * MS)
#define RESEND_AFTER (20 * MS)
/* An overdue request that still waits for its turn in a pipeline checks this often. */
#define TURN_CHECK_INTERVAL (1000 * MS)
/* Locks per LOCK request; the leader handles them in one loop iteration. */
#define LOCK_ITEMS_MAX 1000

/* Giving up after PREPARE leaves the outcome unknown and the keys locked until recovery, so a
 * commit gets this long even if it begins just before the deadline. */
#define COMMIT_TIME_MIN (2000 * MS)

#define TEXT_TXN_LOCKED                                                                            \
    "TXNABORT keys of this transaction were locked by other transactions, or their leaders were "  \
    "busy or kept changing, for 10 s; nothing was changed, send it again"
#define TEXT_CONTENDED                                                                             \
    "TRYAGAIN overloaded: too many transactions are waiting for the same keys; nothing was "       \
    "changed, send it again after a pause"

/* ---- lifecycle ---- */

static void transaction_free(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        struct txn_participant *p = &t->part[i];
        buf_deinit(&p->items);
        buf_deinit(&p->optional);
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
    buf_deinit(&t->error);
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

void transaction_attach_request(struct transaction *t, struct request *r)
{
    t->r = r;
    if (r) r->owner = (struct request_owner){&t->timer, t};
    transaction_tick_at(t, t->node->now);
}

static void transaction_tick(struct timer *a);

void transaction_free_if_over(struct transaction *t)
{
    if (t->stage == TXN_STAGE_OVER && !t->in_flight) transaction_free(t);
}

struct transaction *transaction_new(struct node *n, enum txn_kind kind, struct request *r)
{
    struct transaction *t = mem_zalloc(sizeof *t);
    t->node = n;
    t->timer.fire = transaction_tick;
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

/* ---- requests to participants ---- */

struct part_request {
    struct transaction *t;
    uint32_t part;
    uint64_t seq;
    bool locks;
    uint32_t step; /* step number in the trace; 0: not traced */
    struct buf report;
    uint64_t read_position; /* position in the group's log that the reply reflects */
    uint64_t compute_ns;    /* the leader's time on it, which is long for a scan or a search */
};

static void keep_error(struct transaction *t, struct bytes text)
{
    if (!t->error.size) buf_append_bytes(&t->error, text);
}

/* Maps a participant's error reply to an event for the state machine. */
static uint8_t event_for_error(struct transaction *t, struct parsed_reply result)
{
    bool lost = result.status == REPLY_STATUS_UNKNOWN;
    t->retryable =
        lost || result.status == REPLY_STATUS_TXNLOST || result.status == REPLY_STATUS_TRYAGAIN;
    if (lost || result.status == REPLY_STATUS_TXNLOST)
        txn_batch_report(t, (struct batch_event){lost ? BATCH_LOST_REPLY : BATCH_LOST_LOCKS});
    txn_session_note_error(t, result);
    if (lost) return TXN_EV_LOST;
    if (!t->retryable) keep_error(t, result.bytes);
    return result.status == REPLY_STATUS_TRYAGAIN || result.status == REPLY_STATUS_CLUSTERDOWN
               ? TXN_EV_FAILED
               : TXN_EV_NO;
}

/* Marks the items of a list in a LOCK reply as skipped or as awaited. Returns false if the list is
 * malformed. */
static bool mark_items(struct transaction *t, struct reader *reply, uint64_t flag)
{
    struct bytes list = reader_blob(reply);
    struct reader r = reader_of(list);
    if (reply->bad || !locks_items_valid(list)) return false;
    for (struct lock_item named; locks_next_item(&r, &named);) {
        struct txn_lock_item *item = transaction_item_of(t, named.db, named.key);
        if (flag == TXN_LOCK_SKIPPED && !(item && item->optional)) return false;
        if (item) *(flag == TXN_LOCK_SKIPPED ? &item->skipped : &item->awaited) = true;
    }
    return true;
}

/* Parses a LOCK reply: the lock token, the group's time, the newest age, and the rows. Returns
 * false if the reply is malformed. */
static bool parse_lock_reply(struct transaction *t, struct txn_participant *p,
                             struct parsed_reply result)
{
    if (result.type != REPLY_TYPE_STRING || result.bytes.size < 24) return false;
    struct reader r = reader_of(result.bytes);
    p->token = reader_u64(&r);
    transaction_stall_on_grant(t);
    uint64_t time = reader_u64(&r);
    p->locked_ms = (int64_t)(time & ~(TXN_LOCK_FOLLOWING | TXN_LOCK_AWAITED | TXN_LOCK_STANDBY |
                                      TXN_LOCK_SKIPPED));
    if (time & TXN_LOCK_FOLLOWING && !MUTANT(follow_txn_unchecked))
        t->following |= time & TXN_LOCK_STANDBY ? FOLLOW_STANDBY | 1 : 1;
    uint64_t newest = reader_u64(&r);
    if (p->locked_ms > t->now_ms && !t->eval.keeps_time) t->now_ms = p->locked_ms;
    if (newest > t->node->replicas.txn_clock) t->node->replicas.txn_clock = newest;
    buf_clear(&p->more_rows);
    if (time & TXN_LOCK_SKIPPED && !mark_items(t, &r, TXN_LOCK_SKIPPED)) return false;
    if (time & TXN_LOCK_AWAITED && !mark_items(t, &r, TXN_LOCK_AWAITED)) return false;
    /* Only the first result can be a range. */
    for (bool keys = !p->lo.size || !p->hi.size; reader_remaining(&r); keys = true)
        if (!remote_rows_add(t->rows, &r, keys)) return false;
    return true;
}

/* All groups answer a search at once, so the limit is checked for each reply. */
static bool is_search_too_large(const struct transaction *t, const struct txn_participant *p,
                                size_t reply_bytes)
{
    return page_of(buf_bytes(&p->lo)).traits & PAGE_QUERIES &&
           remote_rows_bytes(t->rows) + reply_bytes > node_size_limit(t->node, TXN_ROWS_MAX);
}

static void send_part(struct transaction *t, uint32_t i);

/* Records the facts for scan_is_obstructed. */
static void note_scan_reply(struct transaction *t, const struct txn_participant *p, bool granted)
{
    uint64_t now = t->node->now;
    if (p->last_effect != TXN_FX_LOCK || !(page_of(buf_bytes(&p->lo)).traits & PAGE_SCANS)) return;
    if (granted && !t->stall.scanning_since) t->stall.scanning_since = now;
    if (!granted && now - p->requested_at >= TXN_SCAN_WAIT_MIN) t->stall.scan_rejected = true;
}

static void handle_reply(struct transaction *t, uint32_t i, struct parsed_reply result)
{
    struct txn_participant *p = &t->part[i];
    note_scan_reply(t, p, result.status == REPLY_STATUS_OK);
    if (result.status != REPLY_STATUS_OK) {
        transaction_event(t, event_for_error(t, result), i);
    } else if (p->last_effect == TXN_FX_LOCK && result.type == REPLY_TYPE_NIL) {
        t->watch_failed = true;
        transaction_event(t, TXN_EV_NO, i);
    } else if (p->last_effect == TXN_FX_LOCK && is_search_too_large(t, p, result.bytes.size)) {
        keep_error(t, BYTES("ERR the groups' results of this search are too large to be merged; "
                            "request fewer results or fields"));
        t->retryable = false;
        transaction_event(t, TXN_EV_NO, i);
    } else if (p->last_effect == TXN_FX_LOCK) {
        if (parse_lock_reply(t, p, result)) {
            if (!p->lo.size && p->items_requested < p->items.size)
                send_part(t, i); /* request the next batch of locks */
            else
                transaction_event(t, TXN_EV_YES, i);
        } else {
            keep_error(t,
                       BYTES("ERR a group's leader sent a malformed reply to a lock request; "
                             "nothing was changed; check that all nodes run compatible versions"));
            transaction_event(t, TXN_EV_NO, i);
        }
    } else if (result.type == REPLY_TYPE_INTEGER) { /* replies to PREPARED, RESOLVE and DECIDE */
        struct txn_answer answer = txn_answer_of(result.number);
        t->retryable = true;
        t->publishing.overtaken |= answer.value == 1;
        if (answer.value == 1) t->commit_ms = answer.time_ms;
        if (answer.value <= 0)
            transaction_event(t, answer.value == 0 ? TXN_EV_NO : TXN_EV_NO_RECORD, i);
        else if (!transaction_publish_on_vote(t, i))
            transaction_event(t, TXN_EV_YES, i);
    } else if (!transaction_publish_on_vote(t, i)) {
        transaction_event(t, TXN_EV_YES, i);
    }
}

static void on_reply(void *ctx, struct parsed_reply result);

/* Returns the timeout of a request for the outcome, or 0 for the router's default. The coordinator
 * cannot give up while such a request is in flight, so it must end by the client's deadline. */
static uint64_t outcome_timeout_ns(const struct transaction *t)
{
    uint8_t phase = t->machine.phase;
    bool awaited = phase == TXN_RESOLVING || phase == TXN_CONFIRMING_ABORT || phase == TXN_APPLYING;
    if (!awaited || !t->r || MUTANT(outcome_outlasts_deadline)) return 0;
    uint64_t until = t->deadline > t->r->deadline ? t->deadline : t->r->deadline;
    if (until < t->commit_until) until = t->commit_until;
    uint64_t left = until > t->node->now ? until - t->node->now : 1;
    return left < REQUEST_DEADLINE ? left : 0;
}

static void send_as(struct transaction *t, uint32_t i, uint64_t seq, bool locks, const char *name,
                    const struct bytes *arg, uint32_t count)
{
    struct part_request *a = mem_zalloc(sizeof *a);
    *a = (struct part_request){t, i, seq, locks, 0, {0}, 0};
    struct page_request page = page_of(buf_bytes(&t->part[i].lo));
    uint8_t db = !locks || !t->r ? 0 : page.type ? page.db : t->r->db;
    /* A search takes its user's turn on the leader's threads. */
    uint32_t user_id = locks && t->r && page.traits & PAGE_QUERIES ? t->r->user_id : 0;
    if (t->trace) a->step = txn_trace_request(t, i, name);
    t->in_flight++;
    router_send(t->node, t->part[i].group,
                &(struct router_command){name, arg, count, on_reply, a, a->step ? &a->report : NULL,
                                         &a->read_position, &a->compute_ns, .db = db,
                                         .timeout_ns = outcome_timeout_ns(t), .user_id = user_id,
                                         .follow_epoch = t->r ? t->r->follow_epoch : 0});
}

static void send(struct transaction *t, uint32_t i, const char *name, const struct bytes *arg,
                 uint32_t count)
{
    send_as(t, i, ++t->part[i].request_seq, false, name, arg, count);
}

static void send_finish(struct transaction *t, uint32_t i, uint64_t seq, bool commit)
{
    struct buf id = {0}, number = {0};
    txn_put_id(&id, t->id);
    buf_u64(&number, commit);
    buf_u64(&number, (uint64_t)t->commit_ms);
    send_as(t, i, seq, false, "synod|finish", (struct bytes[]){buf_bytes(&id), buf_bytes(&number)},
            2);
    buf_deinit(&id);
    buf_deinit(&number);
}

/* Returns true for a LOCK that was granted after its transaction had been aborted. */
static bool locked_late(const struct part_request *a, struct parsed_reply result)
{
    return a->locks && !a->t->node->lifecycle.dead && result.status == REPLY_STATUS_OK;
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct part_request *a = ctx;
    struct transaction *t = a->t;
    uint32_t i = a->part;
    bool current = a->seq == t->part[i].request_seq && t->stage != TXN_STAGE_OVER;
    if (a->read_position > t->part[i].read_position) t->part[i].read_position = a->read_position;
    if (current && t->r) t->r->charge.compute_ns += a->compute_ns;
    if (a->step) txn_trace_response(t, a->step, i, result, buf_bytes(&a->report));
    if (current)
        handle_reply(t, i, result);
    else if (locked_late(a, result))
        send_finish(t, i, 0, false); /* release the lock; the reply is ignored */
    buf_deinit(&a->report);
    mem_free(a);
    t->in_flight--;
    transaction_free_if_over(t);
}

/* Returns the next batch of encoded locks to request. */
static struct bytes next_items(struct txn_participant *p)
{
    struct bytes left = {p->items.data + p->items_requested, p->items.size - p->items_requested};
    struct reader r = reader_of(left);
    struct lock_item item;
    for (int k = 0; k < LOCK_ITEMS_MAX && locks_next_item(&r, &item); k++) continue;
    left.size -= reader_remaining(&r);
    p->items_requested += left.size;
    return left;
}

void transaction_read(struct transaction *t, uint32_t i, struct bytes lo, struct bytes hi,
                      router_done_fn *done)
{
    SCOPED_BUF storage = {0};
    struct bytes arg[LOCK_ARGS_COUNT];
    struct lock_args lock = {t->id, t->start, .token = t->part[i].token, .lo = lo, .hi = hi};
    lock_args_encode(&lock, &storage, arg);
    t->in_flight++;
    router_send_args(t->node, t->part[i].group, "synod|lock", arg, LOCK_ARGS_COUNT, done, t);
}

/* Otherwise a user who cannot write could block writers with the declared keys of an EVAL. */
static bool command_may_write(const struct transaction *t)
{
    const struct request *r = t->r;
    return r->writes &&
           (!(r->command->flags & CMD_SCRIPT) ||
            user_has_write_command(users_by_request_id(t->node->access.users, r->user_id)));
}

static enum lock_purpose purpose_of(const struct transaction *t)
{
    if (!t->r) return LOCK_FOR_ANY;
    if (t->kind == TXN_KIND_INTERACTIVE)
        return command_may_write(t) ? LOCK_FOR_BEGIN_WRITE : LOCK_FOR_BEGIN_READ;
    return t->r->command->blocks_on ? LOCK_FOR_BLOCKING : LOCK_FOR_ANY;
}

static void send_lock(struct transaction *t, uint32_t i)
{
    struct txn_participant *p = &t->part[i];
    SCOPED_BUF page_lock = {0}, storage = {0};
    struct bytes arg[LOCK_ARGS_COUNT];
    struct lock_args lock = {.id = t->id,
                             .start = t->start,
                             .purpose = purpose_of(t),
                             .token = p->token,
                             .lo = buf_bytes(&p->lo),
                             .hi = buf_bytes(&p->hi),
                             .reverse = p->reverse,
                             .more_rows = buf_bytes(&p->more_rows)};
    const struct page_type *page = page_of(lock.lo).type;
    if (page) page->put_lock(&page_lock, lock.lo);
    lock.items = lock.lo.size ? buf_bytes(&page_lock) : next_items(p);
    /* Watched keys are checked with the last batch, when they are locked and can no longer
     * change. */
    if (p->items_requested >= p->items.size) lock.watches = buf_bytes(&p->watches);
    lock.optional = buf_bytes(&p->optional);
    lock_args_encode(&lock, &storage, arg);
    buf_deinit(&p->optional);
    send_as(t, i, ++p->request_seq, true, "synod|lock", arg, LOCK_ARGS_COUNT);
}

static void put_record(struct transaction *t, uint32_t i, struct buf *out)
{
    SCOPED_BUF groups = {0};
    struct txn_record r = {.state = TXN_PREPARED,
                           .start = t->start,
                           .primary = t->part[t->machine.primary].group,
                           .items = buf_bytes(&t->part[i].items),
                           .effects = buf_bytes(&t->part[i].effects)};
    for (uint32_t k = 0; k < t->parts; k++)
        if (t->state[k].writes) {
            buf_u32(&groups, t->part[k].group);
            r.count++;
        }
    r.groups = buf_bytes(&groups);
    txn_record_put(out, &r);
}

/* The votes have raised this node's commit clock to the time of every PREPARE. The client's later
 * writes get at least the same time, because its reply has not left yet. */
static void send_decide(struct transaction *t, uint32_t i, struct bytes id)
{
    SCOPED_BUF time = {0};
    if (!t->commit_ms) t->commit_ms = commit_ts_ms(t->node->commit_clock.latest);
    buf_u64(&time, (uint64_t)t->commit_ms);
    send(t, i, "synod|decide", (struct bytes[]){id, buf_bytes(&time)}, 2);
}

static void send_part(struct transaction *t, uint32_t i)
{
    struct txn_participant *p = &t->part[i];
    ASSERT(t->stage >= TXN_STAGE_RUNNING && i < t->parts);
    SCOPED_BUF id = {0}, number = {0}, record = {0}, time = {0};
    uint32_t has_time = t->log_ms > 0;
    if (has_time) buf_u64(&time, (uint64_t)t->log_ms);
    txn_put_id(&id, t->id);
    struct bytes d = buf_bytes(&id);
    buf_u64(&number, p->token);
    transaction_stall_on_request(t, i);
    if ((p->last_effect == TXN_FX_PREPARE || p->last_effect == TXN_FX_APPLY) && !t->commit_until)
        t->commit_until = t->node->now + COMMIT_TIME_MIN + node_txn_allowance(t->node);
    switch (p->last_effect) {
    case TXN_FX_LOCK: send_lock(t, i); break;
    case TXN_FX_VALIDATE:
        send(t, i, "synod|holds", (struct bytes[]){d, buf_bytes(&number)}, 2);
        break;
    case TXN_FX_RELEASE:
        send(t, i, "synod|release", (struct bytes[]){d, buf_bytes(&number), buf_bytes(&time)},
             2 + has_time);
        break;
    case TXN_FX_PREPARE:
        put_record(t, i, &record);
        send(t, i, t->allowed_on_full_disk ? "synod|prepare-free" : "synod|prepare",
             (struct bytes[]){d, buf_bytes(&number), buf_bytes(&record), buf_bytes(&time)},
             3 + has_time);
        break;
    case TXN_FX_APPLY:
        send(t, i, t->allowed_on_full_disk ? "synod|apply-free" : "synod|apply",
             (struct bytes[]){d, buf_bytes(&number), buf_bytes(&p->effects), buf_bytes(&time)},
             3 + has_time);
        break;
    case TXN_FX_QUERY_PREPARED: send(t, i, "synod|prepared", &d, 1); break;
    case TXN_FX_RESOLVE: send(t, i, "synod|resolve", &d, 1); break;
    case TXN_FX_DECIDE: send_decide(t, i, d); break;
    case TXN_FX_FINISH: send_finish(t, i, ++p->request_seq, p->commit); break;
    default: ASSERT(!"not an effect for a participant");
    }
}

/* ---- replies to the client ---- */

static void detach_request(struct transaction *t)
{
    struct request *r = t->r;
    ASSERT(r && transaction_of(r) == t);
    transaction_script_end(t);
    txn_batch_detach(t);
    txn_queue_leave(t);
    t->r = NULL;
    r->owner = (struct request_owner){0};
}

static struct transaction *begin_with(struct request *r, bool traced);

/* Returns true if the command continues in a new transaction (ERR_PARTLY_DONE). An error of
 * a later transaction must not claim that nothing was changed. */
static bool continue_command(struct request *r)
{
    if (r->command->fanout != CMD_FANOUT_SCATTER || !bytes_starts_with(buf_bytes(&r->reply), "-"))
        return false;
    if (bytes_equal(buf_bytes(&r->reply), BYTES("-" ERR_PARTLY_DONE "\r\n"))) {
        if (r->abandoned) return false;
        r->failure.partly_done = true;
        buf_clear(&r->reply);
        return begin_with(r, false);
    }
    if (!r->failure.partly_done) return false;
    struct buf cause = r->reply;
    r->reply = (struct buf){0};
    reply_errorf(&(struct reply){&r->reply, r->version}, "%s. Its last step failed: %.*s",
                 ERR_PARTLY_DONE, (int)cause.size - 3, (const char *)cause.data + 1);
    buf_deinit(&cause);
    return false;
}

void transaction_reply(struct transaction *t)
{
    struct request *r = t->r;
    detach_request(t);
    t->interactive.wait_until = 0;
    if (t->kind == TXN_KIND_INTERACTIVE) transaction_tick_at(t, t->interactive.keepalive_at);
    buf_clear(&r->reply);
    buf_move(&r->reply, &t->reply);
    if (t->trace) {
        txn_trace_client_reply(t, r);
        return;
    }
    if (continue_command(r)) return;
    request_release_parent(r);
    request_done(r);
}

static void fail_with_error(struct transaction *t, const char *text)
{
    if (t->interactive.session) txn_session_aborted(t->interactive.session, bytes_str(text));
    if (!t->r) return;
    buf_clear(&t->reply);
    reply_error(&(struct reply){&t->reply, t->r->version}, text);
    t->r->failure.refused = true;
    transaction_reply(t);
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
    bool is_first_of_step =
        t->r->follow_epoch == FOLLOW_STANDBY && !t->tries && !MUTANT(standby_step_backs_off);
    return (waited && t->tried_epoch == t->node->leader_epoch && !is_first_of_step) ||
           lacks_leader(t);
}

/* An attempt often ends just before the node learns of the merge or the new leader that caused it.
 * The long back-off is then not needed. */
static void check_scan_backoff(struct transaction *t)
{
    struct node *n = t->node;
    if (!t->stall.obstructed_epoch || n->now >= t->begin_at || MUTANT(scan_backoff_outlasts_cause))
        return;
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
    ASSERT(t->kind != TXN_KIND_INTERACTIVE && t->stage == TXN_STAGE_RUNNING);
    struct transaction *next = transaction_new(n, t->kind, t->r);
    n->stats.txn_retried++;
    uint64_t wait = 1ull << (t->tries < 6 ? t->tries : 6);
    if (scan_is_obstructed(t)) {
        wait += SCAN_BACKOFF_FACTOR * (n->now - t->stall.scanning_since) / MS;
        next->stall.obstructed_epoch = n->leader_epoch;
    }
    transaction_script_end(t);
    t->r = NULL;
    if (t->trace) txn_trace_retry(t, next);
    txn_batch_detach(t);
    txn_queue_move(t, next);
    next->batching.role = t->batching.role;
    next->batching.promoted = t->batching.promoted;
    next->start = t->start;
    next->began_at = t->began_at;
    next->deadline = t->deadline;
    next->tries = t->tries + 1;
    next->nil = t->nil;
    next->growth = t->growth;
    next->following = t->following;
    next->eval.at_leader = t->eval.at_leader;
    next->eval.long_running =
        t->eval.long_running && script_runs_in_turns(next->r->command, &next->r->args);
    transaction_stall_carry_over(t, next);
    next->begin_at =
        n->now + prng_below(&n->random, (wait < BACKOFF_MS_MAX ? wait : BACKOFF_MS_MAX) * MS) + 1;
    return next;
}

/* Returns the error for a transaction that was aborted at its deadline, and counts the cause. */
static const char *explain_timeout(struct transaction *t)
{
    enum timeout_cause cause = TIMEOUT_LOCKED;
    if (lacks_leader(t))
        cause = TIMEOUT_NO_LEADER;
    else if (t->eval.keeps_time || (t->eval.script && t->machine.phase == TXN_EVALUATING))
        cause = TIMEOUT_LONG;
    else if (t->eval.abort_pending) /* it was being evaluated, or waited for a time slice */
        cause = t->eval.long_running ? TIMEOUT_LONG : TIMEOUT_BUSY;
    if (t->r->client) timeout_count(t->node, cause);
    return cause == TIMEOUT_LOCKED ? TEXT_TXN_LOCKED : timeout_text(cause);
}

static void on_aborted(struct transaction *t)
{
    struct node *n = t->node;
    SCOPED_BUF text = {0};
    /* the error or the slow group may concern only one member of a batch */
    if ((t->error.size || t->stall.stalled) &&
        txn_batch_dissolve(t, t->error.size ? TXN_BLAME_ANY : TXN_BLAME_WAIT)) {
        buf_clear(&t->error);
        t->stall.stalled = false;
        t->retryable = true;
    }
    if (t->r && t->r->abandoned) {
        n->stats.txn_aborted++;
        return fail_with_error(t, ERR_CLIENT_DISCONNECTED);
    }
    /* an earlier copy of this request may have made the write */
    if (t->watch_failed && t->r->command->kind == CMD_IS_ONCE) {
        start_retry(t)->nil = true;
        return;
    }
    if (t->watch_failed) { /* a watched key was modified */
        buf_clear(&t->reply);
        reply_nil_array(&(struct reply){&t->reply, t->r->version});
        transaction_reply(t);
        return;
    }
    if (t->kind != TXN_KIND_INTERACTIVE && t->retryable && n->now < t->deadline) {
        start_retry(t);
        return;
    }
    if (t->error.size)
        buf_append_bytes(&text, buf_bytes(&t->error));
    else if (t->kind == TXN_KIND_INTERACTIVE)
        txn_session_put_abort(t, &text);
    else
        buf_printf(&text, "%s", explain_timeout(t));
    buf_u8(&text, 0);
    n->stats.txn_aborted++;
    if (t->r && t->kind != TXN_KIND_INTERACTIVE && !t->error.size) t->r->failure.gave_up = true;
    fail_with_error(t, (const char *)text.data);
}

static void on_effect(void *ctx, const struct txn_effect *fx);

void transaction_event(struct transaction *t, uint8_t event, uint32_t part)
{
    ASSERT(t->stage >= TXN_STAGE_RUNNING);
    ASSERT(!t->eval.offload || event == TXN_EV_GIVE_UP);
    if (t->eval.offload)
        t->eval.abort_pending = true;
    else
        txn_step(&t->machine, &(struct txn_event){event, part}, on_effect, t);
}

/* ---- driving the state machine ---- */

void txn_publish_turn(struct node *n)
{
    for (struct transaction *t; (t = transaction_take_confirmed(n));)
        if (t->machine.phase == TXN_VOTING)
            transaction_event(t, TXN_EV_YES, t->publishing.last_voter);
}

void transaction_reject(struct transaction *t)
{
    if (txn_batch_dissolve(t, txn_batch_is_running(t) ? TXN_BLAME_ANY : TXN_BLAME_HEAD))
        return transaction_retry(t);
    if (t->interactive.session)
        txn_session_aborted(t->interactive.session, reply_parse(buf_bytes(&t->reply)).bytes);
    t->r->failure.refused = true;
    transaction_reply(t);
    transaction_event(t, TXN_EV_REJECTED, 0);
}

void transaction_reject_with(struct transaction *t, const char *text)
{
    buf_clear(&t->reply);
    reply_error(&(struct reply){&t->reply, t->r->version}, text);
    transaction_reject(t);
}

void transaction_retry(struct transaction *t)
{
    /* An interactive transaction cannot be retried, because its client has already seen replies. */
    if (t->kind == TXN_KIND_INTERACTIVE || t->node->now >= t->deadline) {
        txn_session_note_cause(t, CAUSE_ROUTE);
        transaction_event(t, TXN_EV_GIVE_UP, 0);
        return;
    }
    (void)start_retry(t);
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
    transaction_reply(member);
}

static void reply_unknown(const struct transaction *head, struct transaction *member)
{
    bool slow = head->node->now > head->deadline && !lacks_leader(head);
    member->r->failure.unknown = true;
    fail_with_error(member, slow ? ERR_WRITE_TIMEOUT : ERR_OUTCOME_UNKNOWN);
}

static void on_outcome(struct transaction *t, uint8_t outcome)
{
    ASSERT(t->r || outcome == TXN_ABORTED);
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
        else if (request_retry_if_idempotent(t->r))
            (void)start_retry(t);
        else
            txn_batch_finish(t, false, reply_unknown);
    }
}

static void begin_lock(struct transaction *t, uint32_t i)
{
    bool grows = t->kind == TXN_KIND_INTERACTIVE ||
                 t->undeclared_keys; /* otherwise `items` already lists all locks */
    if (!t->part[i].lo.size && grows) transaction_put_items(t, i);
    t->part[i].items_requested = t->part[i].lo.size ? t->part[i].items.size : 0;
}

static void on_effect(void *ctx, const struct txn_effect *fx)
{
    struct transaction *t = ctx;
    switch (fx->type) {
    case TXN_FX_EVALUATE:
        if (transaction_lock_others(t)) break;
        txn_batch_locked(t);
        if (t->trace) txn_trace_eval_begin(t);
        transaction_evaluate(t);
        break;
    case TXN_FX_REPLY: on_outcome(t, fx->outcome); break;
    case TXN_FX_DONE:
        if (t->stage != TXN_STAGE_OVER) transaction_set_stage(t, TXN_STAGE_OVER);
        transaction_tick_at(t, t->node->now);
        break;
    case TXN_FX_FORGET: txn_gc_schedule(t->node, t->part[fx->part].group, t->id); break;
    case TXN_FX_RETRY:
        t->part[fx->part].resend = true;
        t->resend_at = t->node->now + RESEND_AFTER;
        transaction_tick_at(t, t->resend_at);
        break;
    default:
        t->part[fx->part].last_effect = fx->type;
        t->part[fx->part].resend = false;
        t->part[fx->part].commit = fx->commit;
        if (fx->type == TXN_FX_LOCK) begin_lock(t, fx->part);
        send_part(t, fx->part);
    }
}

static void resend_pending(struct transaction *t)
{
    t->resend_at = 0;
    for (uint32_t i = 0; i < t->parts; i++) {
        if (!t->part[i].resend) continue;
        t->part[i].resend = false;
        send_part(t, i);
    }
}

void transaction_begin(struct transaction *t)
{
    transaction_set_stage(t, TXN_STAGE_RUNNING);
    t->tried_at = t->node->now;
    t->tried_epoch = t->node->leader_epoch;
    if (t->r->abandoned) {
        transaction_set_stage(t, TXN_STAGE_OVER);
        return fail_with_error(t, ERR_CLIENT_DISCONNECTED);
    }
    transaction_plan(t);
    if (t->kind == TXN_KIND_LEADER_SCRIPT && !transaction_may_begin_at_leader(t)) return;
    if (txn_batch_lock(t) || transaction_lock_stalled_first(t)) return;
    if (t->parts) {
        txn_init(&t->machine, t->state, t->parts);
        transaction_event(t, TXN_EV_BEGIN, 0);
    } else { /* a script without declared keys has no participants yet */
        txn_init_interactive(&t->machine);
        if (t->trace) txn_trace_eval_begin(t);
        transaction_evaluate(t);
    }
}

/* An overload rejection is always an error reply. The other two close the connection of a script or
 * an EXEC, as the same timeouts of a running transaction do. */
static void reject_queued(struct transaction *t, enum txn_admission why)
{
    transaction_set_stage(t, TXN_STAGE_OVER);
    t->r->failure.gave_up = why == TXN_ADMIT_LOCKED || why == TXN_ADMIT_NO_LEADER;
    if (!t->r->failure.gave_up) {
        timeout_count(t->node, TIMEOUT_BUSY);
        fail_with_error(t, why == TXN_ADMIT_OVERLOAD ? TEXT_CONTENDED : timeout_text(TIMEOUT_LONG));
    } else if (why == TXN_ADMIT_LOCKED) {
        timeout_count(t->node, TIMEOUT_LOCKED);
        fail_with_error(t, TEXT_TXN_LOCKED);
    } else {
        timeout_count(t->node, TIMEOUT_NO_LEADER);
        fail_with_error(t, ERR_NO_LEADER);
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
        return t->begin_at < t->deadline ? TXN_ADMIT_WAIT : TXN_ADMIT_NO_STACK;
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
    txn_pipeline_return(r, g, t->deadline);
}

static void begin_if_admitted(struct transaction *t)
{
    if (t->kind == TXN_KIND_COMMAND && !t->tries && request_turn(t->r) == ORDER_HALTED) {
        transaction_set_stage(t, TXN_STAGE_OVER);
        return fail_with_error(t, ERR_HALTED);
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
    if (t->interactive.session && t->node->now > t->deadline)
        txn_session_note_cause(t, "it exceeded its TIMEOUT of %" PRIu64 " ms%s",
                               (uint64_t)((t->deadline - t->began_at) / MS), wait);
    else
        txn_session_note_cause(t, "one of its commands timed out after 10 s%s", wait);
    transaction_event(t, TXN_EV_GIVE_UP, 0);
}

static void transaction_tick(struct timer *a)
{
    struct transaction *t = LIST_OF(a, struct transaction, timer);
    struct node *n = t->node;
    if (t->trace) txn_trace_tick(t);
    txn_batch_tick(t);
    /* A client that disconnects before PREPARE cannot receive the result, so its locks are
     * released. */
    bool early = t->machine.phase <= TXN_VALIDATING_READERS;
    uint64_t deadline = t->commit_until > t->deadline ? t->commit_until : t->deadline;
    bool late = n->now > deadline ||
                (t->interactive.wait_until && n->now > t->interactive.wait_until) ||
                (early && t->r && t->r->abandoned);
    if (t->stage < TXN_STAGE_RUNNING) {
        check_scan_backoff(t);
        if (t->stage != TXN_STAGE_MEMBER && n->now >= t->begin_at &&
            (t->kind == TXN_KIND_LEADER_SCRIPT || txn_pipeline_admit(t)))
            begin_if_admitted(t);
    } else if (late && t->stage != TXN_STAGE_OVER &&
               (early || t->resend_at || t->machine.phase == TXN_VOTING)) {
        give_up_late(t);
    } else if (t->resend_at && n->now >= t->resend_at) {
        resend_pending(t);
    } else if (t->kind == TXN_KIND_INTERACTIVE) {
        txn_session_tick(t);
    }
    txn_queue_check_blocked(t);
    transaction_stall_tick(t);
    if (t->deadline > deadline)
        deadline = t->deadline; /* it starts when the request's turn comes */
    if (t->stage < TXN_STAGE_RUNNING && n->now > deadline && !MUTANT(pipeline_forgets_transaction))
        transaction_tick_at(t, n->now + TURN_CHECK_INTERVAL);
    const uint64_t times[] = {t->begin_at, t->resend_at, deadline + 1,
                              t->interactive.wait_until + 1, t->interactive.keepalive_at};
    for (size_t i = 0; i < COUNT_OF(times); i++)
        if (times[i] > n->now) transaction_tick_at(t, times[i]);
    transaction_free_if_over(t);
}

/* The transaction completes the request itself. */
static struct transaction *begin_with(struct request *r, bool traced)
{
    struct node *n = r->node;
    request_claim_parent(r);
    struct transaction *t = transaction_new(n, TXN_KIND_COMMAND, r);
    t->start = txn_age(n);
    t->deadline = n->now + REQUEST_DEADLINE;
    if (traced) txn_trace_begin(t);
    return t;
}

struct request *txn_begin(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          bool traced)
{
    bool behind = c->order.holding;
    publish_order_enter(c, cmd, a, ORDER_SENDER_COORDINATOR);
    struct transaction *t = begin_with(request_new_parent(c, cmd, a), traced);
    if (!traced && txn_may_batch(cmd, a) && !c->node->config.no_txn_batching)
        txn_pipeline_enter(t, behind);
    return t->r;
}

void txn_begin_promoted(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    transaction_of(txn_begin(c, cmd, a, false))->batching.promoted = true;
}

void txn_run(struct node *n, const struct router_command *c)
{
    (void)begin_with(router_new_local(n, c), false);
}

void txn_from_request(struct request *r)
{
    bool traced = r->trace.enabled;
    list_remove(&r->link);
    trace_end(r->trace.timeline);
    r->trace.timeline = NULL;
    r->trace.enabled = r->keyed = r->forward.cross_group = false;
    r->group = UINT32_MAX;
    r->barrier = BARRIER_NONE;
    request_set_state(r, REQUEST_RUNNING);
    uint64_t deadline = r->deadline; /* the time that it has already waited counts */
    struct transaction *t = begin_with(r, traced);
    if (deadline < t->deadline && !MUTANT(returned_script_restarts_deadline))
        t->deadline = deadline;
}

bool txn_is_running(const struct node *n, struct txn_id id)
{
    const struct transaction *t = map_get(&n->coordinator.txn_by_seq, id.seq);
    return t && txn_equal(t->id, id) && t->stage != TXN_STAGE_OVER;
}

bool txn_is_queued(const struct request *r)
{
    return transaction_of(r) && transaction_of(r)->stage == TXN_STAGE_QUEUED;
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
        buf_clear(&t->error);
        buf_append_bytes(&t->error,
                         bytes_str(t->kind == TXN_KIND_INTERACTIVE ? "TXNABORT" : "ERR"));
        buf_append_bytes(&t->error, BYTES(" Error running script: it was killed by SCRIPT KILL; "
                                          "nothing was changed"));
        t->retryable = t->watch_failed = t->batching.promoted = false;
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
        if (t->r) t->r->owner = (struct request_owner){0};
        t->r = NULL;
        if (t->interactive.session)
            txn_session_aborted(t->interactive.session,
                                BYTES("CLUSTERDOWN the node is shutting down"));
        if (t->trace) txn_trace_drop(t);
        txn_queue_leave(t);
        transaction_free_if_over(t);
    }
    map_deinit(&n->coordinator.txn_queue.keys);
}
