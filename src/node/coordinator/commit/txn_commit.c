/* Drives the state machine of two-phase commit (txn/twopc.h) for one attempt. Its effects become
 * requests to the groups' leaders, and their replies become its events. */
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/state/txn_trace.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "redis/command/follow.h"
#include "shard/entry.h"
#include "node/router/leader_receipts.h"

#define RESEND_AFTER (20 * MS)
/* Locks per LOCK request; the leader handles them in one loop iteration. */
#define LOCK_ITEMS_MAX 1000

/* Giving up after PREPARE leaves the outcome unknown and the keys locked until recovery, so a
 * commit gets this long even if it begins just before the deadline. */
#define COMMIT_TIME_MIN (2000 * MS)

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

static void keep_error(struct transaction *t, enum failure why, struct bytes text)
{
    if (t->error) return;
    t->error = why;
    buf_clear(&t->error_text);
    buf_append_bytes(&t->error_text, text);
}

/* Maps a participant's error reply to an event for the state machine. */
static uint8_t event_for_error(struct transaction *t, uint8_t request, struct parsed_reply result)
{
    enum error_code code = failure_code(result.failure);
    bool lost = reply_is_unknown(result);
    bool stops_waiting = result.failure == FAILURE_TIMEOUT_LOCKED &&
                         t->kind != TXN_KIND_INTERACTIVE && t->r && request_is_late(t->r);
    t->retryable = lost || code == ERROR_TXNLOST || (code == ERROR_TRYAGAIN && !stops_waiting);
    t->callbacks->request_failed(t, result);
    if (lost) return TXN_EV_LOST;
    /* A leader that cannot read the transaction's record has not denied that it is committed. */
    bool queries = request == TXN_FX_QUERY_PREPARED || request == TXN_FX_RESOLVE;
    if (queries && !t->retryable) return TXN_EV_FAILED;
    /* A command that has merely carried the transaction cannot fail by the client's fault. */
    if (!t->retryable)
        keep_error(t, result.failure == FAILURE_OWN ? FAILURE_UNAVAILABLE : result.failure,
                   result.bytes);
    return code == ERROR_TRYAGAIN || code == ERROR_CLUSTERDOWN ? TXN_EV_FAILED : TXN_EV_NO;
}

/* Marks the items that a LOCK reply lists as skipped. Returns false if the list is malformed. */
static bool mark_skipped(struct transaction *t, struct reader *reply)
{
    struct bytes list = reader_blob(reply);
    struct reader r = reader_of(list);
    if (reply->bad || !locks_items_valid(list)) return false;
    for (struct lock_item named; locks_next_item(&r, &named);) {
        struct txn_lock_item *item = transaction_find_lock(t, named);
        if (!item || !item->optional) return false;
        item->skipped = true;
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
    p->locked_ms = (int64_t)(time & ~(TXN_LOCK_FOLLOWING | TXN_LOCK_WATCH_FAILED |
                                      TXN_LOCK_STANDBY | TXN_LOCK_SKIPPED | TXN_LOCK_DUE));
    if (time & TXN_LOCK_FOLLOWING) t->following |= time & TXN_LOCK_STANDBY ? FOLLOW_STANDBY | 1 : 1;
    uint64_t newest = reader_u64(&r);
    if (time & TXN_LOCK_DUE) p->due_ms = reader_u64(&r);
    if (p->locked_ms > t->now_ms && !t->keeps_time) t->now_ms = p->locked_ms;
    if (newest > t->node->replicas.txn_clock) t->node->replicas.txn_clock = newest;
    buf_clear(&p->more_rows);
    if (time & TXN_LOCK_SKIPPED && !mark_skipped(t, &r)) return false;
    if (time & TXN_LOCK_WATCH_FAILED) transaction_note_failed_watches(t, reader_blob(&r));
    /* A range that was missed must be stored as one, even if it has only one key. */
    for (bool keys = !p->lo.size || !p->hi.size; reader_remaining(&r); keys = true)
        if (!remote_rows_add(t->rows, &r, keys)) return false;
    return !r.bad;
}

/* All groups answer a search at once, so the limit is checked for each reply. */
static bool is_search_too_large(const struct transaction *t, const struct txn_participant *p,
                                size_t reply_bytes)
{
    return page_of(buf_bytes(&p->lo)).traits & PAGE_QUERIES &&
           remote_rows_bytes(t->rows) + reply_bytes > node_size_limit(t->node, TXN_ROWS_MAX);
}

bool transaction_fits_maxbytes(struct transaction *t, size_t more_bytes)
{
    if (!t->r || t->kind == TXN_KIND_INTERACTIVE) return true;
    client_charge_reply(t->r, remote_rows_bytes(t->rows) + more_bytes);
    return !client_is_overdrawn(t->r);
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
    note_scan_reply(t, p, !result.failure);
    if (result.failure) {
        transaction_event(t, event_for_error(t, p->last_effect, result), i);
    } else if (p->last_effect == TXN_FX_LOCK && is_search_too_large(t, p, result.bytes.size)) {
        keep_error(t, FAILURE_LIMIT,
                   BYTES("ERR the groups' results of this search are too large to be merged; "
                         "request fewer results or fields, or use SCAN instead of KEYS"));
        t->retryable = false;
        transaction_event(t, TXN_EV_NO, i);
    } else if (p->last_effect == TXN_FX_LOCK && !transaction_fits_maxbytes(t, result.bytes.size)) {
        keep_error(t, FAILURE_MEMORY_BUDGET, BYTES("OOM " TEXT_OVERDRAWN));
        t->retryable = false;
        transaction_event(t, TXN_EV_NO, i);
    } else if (p->last_effect == TXN_FX_LOCK) {
        if (parse_lock_reply(t, p, result)) {
            if (!p->lo.size && p->items_requested < p->items.size)
                send_part(t, i); /* request the next batch of locks */
            else
                transaction_event(t, TXN_EV_YES, i);
        } else {
            keep_error(t, FAILURE_UNAVAILABLE,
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
    if (!awaited || !t->r) return 0;
    uint64_t until = request_deadline(t->r).at;
    if (until < t->commit_until) until = t->commit_until;
    uint64_t left = until > t->node->now ? until - t->node->now : 1;
    return left < DEADLINE_BUDGET_NS ? left : 0;
}

static void send_as(struct transaction *t, uint32_t i, uint64_t seq, bool locks, const char *name,
                    const struct bytes *arg, uint32_t count)
{
    struct part_request *a = mem_zalloc(sizeof *a);
    *a = (struct part_request){t, i, seq, locks, 0, {0}, 0};
    struct page_request page = page_of(buf_bytes(&t->part[i].lo));
    uint8_t db = !locks || !t->r ? 0 : page.type ? page.db : t->r->caller.db;
    /* A search takes its user's turn on the leader's threads. */
    uint32_t user_id = locks && t->r && page.traits & PAGE_QUERIES ? t->r->caller.user_id : 0;
    if (t->trace) a->step = txn_trace_request(t, i, name);
    t->in_flight++;
    struct request *sent = router_send(
        t->node, t->part[i].group,
        &(struct router_command){name, arg, count, on_reply, a, a->step ? &a->report : NULL,
                                 &a->read_position, &a->compute_ns, .db = db,
                                 .timeout_ns = outcome_timeout_ns(t), .user_id = user_id,
                                 .follow_epoch = t->r ? t->r->caller.follow_epoch : 0,
                                 .late = locks && t->r && request_is_late(t->r)});
    if (!sent || !t->r || !seq || t->kind != TXN_KIND_LEADER_SCRIPT) return;
    /* The script has one group, so either request commits it. */
    if (t->part[i].last_effect == TXN_FX_APPLY || t->part[i].last_effect == TXN_FX_PREPARE)
        leader_receipts_delegate(sent, t->r, buf_bytes(&t->reply), t->failure);
}

static void send(struct transaction *t, uint32_t i, const char *name, const struct bytes *arg,
                 uint32_t count)
{
    send_as(t, i, ++t->part[i].request_seq, false, name, arg, count);
}

static void take_uses(struct txn_participant *p, struct buf *arg)
{
    buf_append_bytes(arg, buf_bytes(&p->uses));
    buf_deinit(&p->uses);
}

static void send_finish(struct transaction *t, uint32_t i, uint64_t seq, bool commit)
{
    struct buf id = {0}, number = {0};
    txn_put_id(&id, t->id);
    buf_u64(&number, commit);
    buf_u64(&number, (uint64_t)t->commit_ms);
    take_uses(&t->part[i], &number);
    send_as(t, i, seq, false, "synod|finish", (struct bytes[]){buf_bytes(&id), buf_bytes(&number)},
            2);
    buf_deinit(&id);
    buf_deinit(&number);
}

/* Returns true for a LOCK that was granted after its transaction had been aborted. */
static bool locked_late(const struct part_request *a, struct parsed_reply result)
{
    return a->locks && !a->t->node->lifecycle.dead && !result.failure;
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
            user_has_write_command(users_by_request_id(t->node->access.users, r->caller.user_id)));
}

static enum lock_purpose purpose_of(const struct transaction *t)
{
    if (!t->r) return LOCK_FOR_ANY;
    if (t->kind == TXN_KIND_INTERACTIVE)
        return command_may_write(t) ? LOCK_FOR_BEGIN_WRITE : LOCK_FOR_BEGIN_READ;
    if (t->wants_leaves) return LOCK_FOR_BATCH;
    return t->r->caller.is_woken ? LOCK_FOR_BLOCKING : LOCK_FOR_ANY;
}

static void send_lock(struct transaction *t, uint32_t i)
{
    struct txn_participant *p = &t->part[i];
    SCOPED_BUF page_lock = {0}, storage = {0};
    struct bytes arg[LOCK_ARGS_COUNT];
    struct lock_args lock = {.id = t->id,
                             .start = t->start,
                             .purpose = purpose_of(t),
                             .only_reads = t->only_reads,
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

static void send_part_later(struct transaction *t, uint32_t i, uint64_t delay_ns)
{
    t->part[i].resend = true;
    t->resend_at = t->node->now + delay_ns;
    transaction_tick_at(t, t->resend_at);
}

static void send_part(struct transaction *t, uint32_t i)
{
    struct txn_participant *p = &t->part[i];
    ASSERT(t->stage >= TXN_STAGE_RUNNING && i < t->parts);
    if (p->last_effect == TXN_FX_PREPARE || p->last_effect == TXN_FX_APPLY) {
        if (!t->commit_until)
            t->commit_until = t->node->now + COMMIT_TIME_MIN + node_txn_allowance(t->node);
        if (!transaction_pass_restore_point(t)) return send_part_later(t, i, MS / 2);
    }
    SCOPED_BUF id = {0}, number = {0}, record = {0}, time = {0};
    uint32_t has_time = t->log_ms > 0;
    if (has_time) buf_u64(&time, (uint64_t)t->log_ms);
    txn_put_id(&id, t->id);
    struct bytes d = buf_bytes(&id);
    buf_u64(&number, p->token);
    if (p->last_effect != TXN_FX_LOCK && p->last_effect != TXN_FX_FINISH) take_uses(p, &number);
    transaction_stall_on_request(t, i);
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

/* ---- driving the state machine ---- */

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
        if (!transaction_lock_others(t)) t->callbacks->locked(t);
        break;
    case TXN_FX_REPLY:
        transaction_record_flush(t, fx->outcome);
        t->callbacks->decided(t, fx->outcome);
        break;
    case TXN_FX_DONE:
        if (t->stage != TXN_STAGE_OVER) transaction_set_stage(t, TXN_STAGE_OVER);
        transaction_tick_at(t, t->node->now);
        break;
    case TXN_FX_FORGET: txn_gc_schedule(t->node, t->part[fx->part].group, t->id); break;
    case TXN_FX_RETRY: send_part_later(t, fx->part, RESEND_AFTER); break;
    default:
        t->part[fx->part].last_effect = fx->type;
        t->part[fx->part].resend = false;
        t->part[fx->part].commit = fx->commit;
        if (fx->type == TXN_FX_LOCK) begin_lock(t, fx->part);
        send_part(t, fx->part);
    }
}

void transaction_event(struct transaction *t, uint8_t event, uint32_t part)
{
    ASSERT(t->stage >= TXN_STAGE_RUNNING);
    ASSERT(!t->suspended || event == TXN_EV_GIVE_UP);
    if (t->suspended)
        t->abort_pending = true;
    else
        txn_step(&t->machine, &(struct txn_event){event, part}, on_effect, t);
}

void transaction_resend(struct transaction *t)
{
    t->resend_at = 0;
    for (uint32_t i = 0; i < t->parts; i++) {
        if (!t->part[i].resend) continue;
        t->part[i].resend = false;
        send_part(t, i);
    }
}

void txn_publish_turn(struct node *n)
{
    for (struct transaction *t; (t = transaction_take_confirmed(n));)
        if (t->machine.phase == TXN_VOTING)
            transaction_event(t, TXN_EV_YES, t->publishing.last_voter);
}

void transaction_lock_more(struct transaction *t, uint32_t part)
{
    t->keeps_time = false;
    buf_clear(&t->part[part].lo);
    transaction_event(t, TXN_EV_LOCK_MORE, part);
}

bool transaction_lock_round(struct transaction *t, uint64_t confirm_before)
{
    bool any = false, *requested = mem_zalloc((t->parts + 1) * sizeof *requested);
    for (uint32_t i = 0; i < transaction_round_count(t); i++)
        any = requested[transaction_round_item(t, i)->part] = true;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].requested_at < confirm_before) any = requested[i] = true;
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++)
        if (requested[i]) transaction_lock_more(t, i);
    mem_free(requested);
    return any;
}
