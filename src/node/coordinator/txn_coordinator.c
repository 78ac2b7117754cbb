/* A transaction over several groups, at its coordinator: the node that the client is connected to.
 * txn/twopc.h says what comes after what; here that is carried out: what is asked of whom, and what
 * the client is told.
 *
 * A try that ends because somebody else has its keys, or because a leader changed, is followed by
 * another with a new id and the same age, so that it wins in the end. */
#include "node/coordinator/txn_coordinator.h"
#include "redis/command/scan_txn.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"

#include <inttypes.h>

#define WALK_PAUSE  8    /* times as long as it kept writers waiting in vain, at most */
#define PAUSE_MAX   2000 /* ms */
#define AGAIN_AFTER (20 * MS)
#define LOCK_ITEMS                                                                                 \
    1000 /* that are asked for at once: the leader locks and reads them in one turn */

/* Giving up after PREPARE leaves the outcome unknown and the keys locked until recovery, so a
 * commit gets this long even if it begins just before the deadline. */
#define COMMIT_TIME_MIN (2000 * MS)

#define TEXT_TXN_LOCKED                                                                            \
    "TXNABORT keys of this transaction were locked by others, or their leaders changed, for 10 "   \
    "s; nothing was changed, send it again"
#define TEXT_CONTENDED                                                                             \
    "TRYAGAIN overloaded: too many transactions are waiting for the same keys; nothing was "       \
    "changed, send it again after a pause"

/* ---- making and ending ---- */

static void transaction_free(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        struct part *p = &t->part[i];
        buf_deinit(&p->items), buf_deinit(&p->watches), buf_deinit(&p->effects);
        buf_deinit(&p->lo), buf_deinit(&p->hi);
    }
    list_remove(&t->link);
    txn_queue_leave(t);
    if (t->trace) txn_trace_end(t);
    if (t->r) t->r->keeper = NULL;
    alarm_clear(&t->node->alarms, &t->look);
    transaction_away_free(t);
    rows_free(t->rows);
    buf_deinit(&t->notices), buf_deinit(&t->stall.items);
    buf_deinit(&t->copy.row), buf_deinit(&t->copy.lo), buf_deinit(&t->copy.hi),
        buf_deinit(&t->copy.ahead);
    buf_deinit(&t->reply), buf_deinit(&t->error), buf_deinit(&t->token);
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].owned) mem_free((void *)t->item[i].key.data);
    if (t->view) view_deinit(t->view);
    mem_free(t->view);
    map_deinit(&t->part_of);
    map_deinit(&t->missed);
    mem_free(t->part);
    mem_free(t->state);
    mem_free(t->item);
    mem_free(t);
}

void transaction_take(struct transaction *t, struct request *r)
{
    t->r = r;
    if (r) r->keeper = &t->look;
    transaction_look_at(t, t->node->now);
}

static void look(struct alarm *a);

void transaction_end_if_over(struct transaction *t)
{
    if (t->over && !t->open) transaction_free(t);
}

struct transaction *transaction_new(struct node *n, struct request *r)
{
    struct transaction *t = mem_zalloc(sizeof *t);
    t->node = n;
    t->look.ring = look;
    transaction_take(t, r);
    t->id = txn_new_id(n);
    t->began_at = n->now;
    t->rows = rows_new();
    t->seed = prng_u64(&n->random);
    list_push(&n->txns, &t->link);
    return t;
}

/* ---- the machine's effects ---- */

struct answer_for {
    struct transaction *t;
    uint32_t part;
    uint64_t ask;
    bool locks;
    uint32_t step; /* of the trace; 0: none */
    struct buf report;
    uint64_t upto; /* of the group's log: struct hold */
};

static void keep_error(struct transaction *t, struct bytes text)
{
    if (!t->error.size) buf_append_bytes(&t->error, text);
}

/* What an answer that is an error means for the machine. */
static uint8_t refusal(struct transaction *t, struct outcome got)
{
    bool lost = got.status == OUTCOME_UNKNOWN;
    t->retries = lost || got.status == OUTCOME_LOST || got.status == OUTCOME_AGAIN;
    if (lost) return TXN_EV_LOST;
    if (!t->retries) keep_error(t, got.bytes);
    return got.status == OUTCOME_AGAIN || got.status == OUTCOME_DOWN ? TXN_EV_FAILED : TXN_EV_NO;
}

/* LOCK: token, times, rows. False: it cannot be read. */
static bool take_locked(struct transaction *t, struct part *p, struct outcome got)
{
    if (got.type != OUTCOME_STRING || got.bytes.size < 24) return false;
    struct reader r = reader_of(got.bytes);
    p->token = reader_u64(&r);
    transaction_stall_granted(t);
    int64_t now_ms = (int64_t)reader_u64(&r);
    uint64_t newest = reader_u64(&r);
    if (now_ms > t->now_ms) t->now_ms = now_ms;
    if (newest > t->node->txn_clock) t->node->txn_clock = newest;
    while (reader_left(&r))
        if (!rows_add(t->rows, &r, !p->lo.size || !p->hi.size)) return false;
    return true;
}

static void send_part(struct transaction *t, uint32_t i);

static void on_answer(struct transaction *t, uint32_t i, struct outcome got)
{
    struct part *p = &t->part[i];
    if (got.status != OUTCOME_DONE) {
        transaction_event(t, refusal(t, got), i);
    } else if (p->asked == TXN_FX_LOCK && got.type == OUTCOME_NIL) {
        t->unwatched = true;
        transaction_event(t, TXN_EV_NO, i);
    } else if (p->asked == TXN_FX_LOCK) {
        if (take_locked(t, p, got)) {
            if (!p->lo.size && p->asked_items < p->items.size)
                send_part(t, i); /* the next piece */
            else
                transaction_event(t, TXN_EV_YES, i);
        } else {
            keep_error(t, BYTES("ERR a group's leader answers what this node cannot read"));
            transaction_event(t, TXN_EV_NO, i);
        }
    } else if (got.type == OUTCOME_NUMBER) { /* PREPARED, RESOLVE, DECIDE */
        t->retries = true;
        transaction_event(t,
                          got.number > 0    ? TXN_EV_YES
                          : got.number == 0 ? TXN_EV_NO
                                            : TXN_EV_NONE,
                          i);
    } else {
        transaction_event(t, TXN_EV_YES, i);
    }
}

static void answered(void *ctx, struct outcome got);

static void send_as(struct transaction *t, uint32_t i, uint64_t ask, bool locks, const char *name,
                    const struct bytes *arg, uint32_t count)
{
    struct answer_for *a = mem_zalloc(sizeof *a);
    *a = (struct answer_for){t, i, ask, locks, 0, {0}, 0};
    struct bytes lo = buf_bytes(&t->part[i].lo);
    uint8_t db = !a->locks || !t->r ? 0 : walk_is_page(lo) ? walk_page_db(lo) : t->r->db;
    if (t->trace) a->step = txn_trace_asked(t, i, name);
    t->open++;
    call_group(t->node, t->part[i].group,
               &(struct call){name, arg, count, answered, a, a->step ? &a->report : NULL, &a->upto,
                              .db = db});
}

static void send(struct transaction *t, uint32_t i, const char *name, const struct bytes *arg,
                 uint32_t count)
{
    send_as(t, i, ++t->part[i].asks, false, name, arg, count);
}

static void send_finish(struct transaction *t, uint32_t i, uint64_t ask, bool commit)
{
    struct buf id = {0}, number = {0};
    txn_put_id(&id, t->id);
    buf_u64(&number, commit);
    send_as(t, i, ask, false, "synod|finish", (struct bytes[]){buf_bytes(&id), buf_bytes(&number)},
            2);
    buf_deinit(&id), buf_deinit(&number);
}

/* A LOCK that was granted although its transaction had been told to end first. */
static bool locked_late(const struct answer_for *a, struct outcome got)
{
    return a->locks && !a->t->node->dead && got.status == OUTCOME_DONE;
}

static void answered(void *ctx, struct outcome got)
{
    struct answer_for *a = ctx;
    struct transaction *t = a->t;
    uint32_t i = a->part;
    bool mine = a->ask == t->part[i].asks && !t->over;
    if (a->upto > t->part[i].upto) t->part[i].upto = a->upto;
    if (a->step) txn_trace_answered(t, a->step, i, got, buf_bytes(&a->report));
    if (mine)
        on_answer(t, i, got);
    else if (locked_late(a, got))
        send_finish(t, i, 0, false); /* whose answer is for nobody */
    buf_deinit(&a->report);
    mem_free(a);
    t->open--;
    transaction_end_if_over(t);
}

/* The next ones to ask for. */
static struct bytes next_items(struct part *p)
{
    struct bytes left = {p->items.data + p->asked_items, p->items.size - p->asked_items};
    struct reader r = reader_of(left);
    for (int k = 0; k < LOCK_ITEMS && reader_left(&r); k++) (void)reader_u8(&r), reader_blob(&r);
    left.size -= reader_left(&r);
    p->asked_items += left.size;
    return left;
}

void transaction_read(struct transaction *t, uint32_t i, struct bytes lo, struct bytes hi,
                      call_done *done)
{
    struct buf b = {0};
    txn_put_id(&b, t->id);
    buf_u64(&b, t->start), buf_u64(&b, t->part[i].token), buf_u64(&b, 0);
    struct bytes arg[8] = {{b.data, 16}, {b.data + 16, 8}, {b.data + 24, 8}, lo,
                           hi,           {b.data + 32, 8}};
    t->open++;
    call_ask(t->node, t->part[i].group, "synod|lock", arg, 8, done, t);
    buf_deinit(&b);
}

/* Otherwise a user who cannot write could block writers with the declared keys of an EVAL. */
static bool command_may_write(const struct transaction *t)
{
    const struct request *r = t->r;
    return r->writes && (!(r->command->flags & CMD_SCRIPT) ||
                         user_has_write_command(users_holder(t->node->access.users, r->ticket)));
}

static void send_lock(struct transaction *t, uint32_t i, struct bytes id)
{
    struct part *p = &t->part[i];
    struct buf start = {0}, number = {0};
    struct bytes watches = buf_bytes(&p->watches);
    buf_u64(&start, t->start);
    if (t->view && t->r && node_level(t->node) >= TXN_COMMAND_LEVEL)
        buf_u8(&start, command_may_write(t) ? TXN_COMMAND_WRITES : TXN_COMMAND_READS);
    buf_u64(&number, p->token);
    buf_u64(&number, p->reverse);
    if (walk_is_page(buf_bytes(&p->lo))) locks_put_item(&number, LOCK_GROUP, bytes_of(p->slot, 2));
    struct bytes n = buf_bytes(&number);
    struct bytes items = p->lo.size ? bytes_of(n.data + 16, n.size - 16) : next_items(p);
    /* What is watched is looked at once all is locked, for then it stays as it is. */
    if (p->asked_items < p->items.size) watches = (struct bytes){0};
    send_as(t, i, ++t->part[i].asks, true, "synod|lock",
            (struct bytes[]){id, buf_bytes(&start), bytes_of(n.data, 8), buf_bytes(&p->lo),
                             buf_bytes(&p->hi), bytes_of(n.data + 8, 8), watches, items},
            8);
    buf_deinit(&start), buf_deinit(&number);
}

static void put_record(struct transaction *t, uint32_t i, struct buf *out)
{
    struct buf groups = {0};
    struct txn_record r = {.state = TXN_PREPARED,
                           .start = t->start,
                           .anchor = t->part[t->machine.anchor].group,
                           .items = buf_bytes(&t->part[i].items),
                           .effects = buf_bytes(&t->part[i].effects)};
    for (uint32_t k = 0; k < t->parts; k++)
        if (t->state[k].writes) buf_u32(&groups, t->part[k].group), r.count++;
    r.groups = buf_bytes(&groups);
    txn_record_put(out, &r);
    buf_deinit(&groups);
}

static void send_part(struct transaction *t, uint32_t i)
{
    struct part *p = &t->part[i];
    struct buf id = {0}, number = {0}, record = {0};
    txn_put_id(&id, t->id);
    struct bytes d = buf_bytes(&id);
    buf_u64(&number, p->token);
    transaction_stall_asked(t, i);
    if (p->asked == TXN_FX_PREPARE && !t->commit_until)
        t->commit_until = t->node->now + COMMIT_TIME_MIN;
    switch (p->asked) {
    case TXN_FX_LOCK: send_lock(t, i, d); break;
    case TXN_FX_HOLDS: send(t, i, "synod|holds", (struct bytes[]){d, buf_bytes(&number)}, 2); break;
    case TXN_FX_PREPARE:
        put_record(t, i, &record);
        send(t, i, t->free_of_room ? "synod|prepare-free" : "synod|prepare",
             (struct bytes[]){d, buf_bytes(&number), buf_bytes(&record)}, 3);
        break;
    case TXN_FX_APPLY:
        send(t, i, t->free_of_room ? "synod|apply-free" : "synod|apply",
             (struct bytes[]){d, buf_bytes(&number), buf_bytes(&p->effects), buf_bytes(&p->items)},
             4);
        break;
    case TXN_FX_PREPARED: send(t, i, "synod|prepared", &d, 1); break;
    case TXN_FX_RESOLVE: send(t, i, "synod|resolve", &d, 1); break;
    case TXN_FX_DECIDE: send(t, i, "synod|decide", &d, 1); break;
    case TXN_FX_FINISH: send_finish(t, i, ++p->asks, p->commit); break;
    default: ASSERT(!"not a part's effect");
    }
    buf_deinit(&id), buf_deinit(&number), buf_deinit(&record);
}

/* ---- the answer ---- */

void transaction_answer(struct transaction *t)
{
    struct request *r = t->r;
    txn_queue_leave(t);
    t->r = NULL;
    t->wait_until = 0;
    r->keeper = NULL;
    if (t->view) transaction_look_at(t, t->ask_at);
    buf_clear(&r->reply);
    buf_move(&r->reply, &t->reply);
    if (t->trace) {
        txn_trace_answer(t, r);
        return;
    }
    r->children = 0;
    request_done(r);
}

static void answer_error(struct transaction *t, const char *text)
{
    if (t->session) session_ended(t->session, text);
    if (!t->r) return;
    buf_clear(&t->reply);
    reply_error(&(struct reply){&t->reply, t->r->version}, text);
    t->r->refused = true;
    transaction_answer(t);
}

/* Another try, as old as the first. */
static struct transaction *try_again(struct transaction *t)
{
    struct node *n = t->node;
    struct transaction *next = transaction_new(n, t->r);
    n->stats.txn_retried++;
    uint64_t wait = 1ull << (t->tries < 6 ? t->tries : 6);
    if (t->parts && t->part[0].walks) wait += WALK_PAUSE * (n->now - t->tried_at) / MS;
    t->r = NULL;
    if (t->trace) txn_trace_again(t, next);
    txn_queue_move(t, next);
    next->start = t->start;
    next->began_at = t->began_at;
    next->deadline = t->deadline;
    next->tries = t->tries + 1;
    next->nil = t->nil;
    transaction_stall_pass_on(t, next);
    next->begin_at =
        n->now + prng_below(&n->random, (wait < PAUSE_MAX ? wait : PAUSE_MAX) * MS) + 1;
    return next;
}

static bool lacks_leader(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        const struct group *g = group_named(t->node, t->part[i].group);
        if (g && !group_leader_is_reachable(g)) return true;
    }
    return false;
}

/* Returns the error for a transaction that was aborted at its deadline, and counts the cause. */
static const char *explain_timeout(struct transaction *t)
{
    enum timeout_cause cause = TIMEOUT_LOCKED;
    if (lacks_leader(t))
        cause = TIMEOUT_NO_LEADER;
    else if (t->given_up) /* it was being evaluated, or waited for a time slice */
        cause = t->lengthy ? TIMEOUT_LONG : TIMEOUT_BUSY;
    if (t->r->client) timeout_count(t->node, cause);
    return cause == TIMEOUT_LOCKED ? TEXT_TXN_LOCKED : timeout_text(cause);
}

static void aborted(struct transaction *t)
{
    struct node *n = t->node;
    struct buf text = {0};
    if (t->unwatched && t->r->command->kind == CMD_IS_ONCE) { /* perhaps it was itself who wrote */
        try_again(t)->nil = true;
        return;
    }
    if (t->unwatched) { /* somebody wrote to what it watched */
        buf_clear(&t->reply);
        reply_nil_array(&(struct reply){&t->reply, t->r->version});
        transaction_answer(t);
        return;
    }
    if (!t->view && t->retries && n->now < t->deadline && !t->r->gone) {
        try_again(t);
        return;
    }
    if (t->error.size)
        buf_append_bytes(&text, buf_bytes(&t->error));
    else if (t->view)
        buf_printf(&text,
                   "TXNABORT keys of this transaction were locked by others, a writer needed keys "
                   "that it had only read, their leaders "
                   "changed, or its time was over; nothing was changed: BEGIN RETRY %" PRIu64
                   " begins again, as old as this one",
                   t->start);
    else
        buf_printf(&text, "%s", explain_timeout(t));
    buf_u8(&text, 0);
    n->stats.txn_aborted++;
    if (t->r && !t->view && !t->error.size) t->r->given_up = true;
    answer_error(t, (const char *)text.data);
    buf_deinit(&text);
}

static void on_effect(void *ctx, const struct txn_effect *fx);

void transaction_event(struct transaction *t, uint8_t event, uint32_t part)
{
    ASSERT(!t->away || event == TXN_EV_GIVE_UP);
    if (t->away)
        t->given_up = true;
    else
        txn_step(&t->machine, &(struct txn_event){event, part}, on_effect, t);
}

/* ---- carrying it out ---- */

void transaction_refuse(struct transaction *t)
{
    if (t->session) {
        buf_append_bytes(&t->error, outcome_of(buf_bytes(&t->reply)).bytes);
        buf_u8(&t->error, 0);
        session_ended(t->session, (const char *)t->error.data);
    }
    t->r->refused = true;
    transaction_answer(t);
    transaction_event(t, TXN_EV_REFUSED, 0);
}

void transaction_refuse_with(struct transaction *t, const char *text)
{
    buf_clear(&t->reply);
    reply_error(&(struct reply){&t->reply, t->r->version}, text);
    transaction_refuse(t);
}

void transaction_retry(struct transaction *t)
{
    /* What the client of an open one was answered cannot be said again. */
    if (t->view || t->node->now >= t->deadline) {
        transaction_event(t, TXN_EV_GIVE_UP, 0);
        return;
    }
    (void)try_again(t);
    transaction_event(t, TXN_EV_REFUSED, 0);
}

static void on_answered(struct transaction *t, uint8_t outcome)
{
    switch (outcome) {
    case TXN_COMMITTED:
        for (uint32_t i = 0; i < t->parts && t->r->client; i++) {
            if (t->state[i].writes) client_wrote(t->r->client, t->part[i].group);
            client_saw(t->r->client, t->part[i].group, t->part[i].upto);
        }
        t->node->stats.txn_committed++;
        t->node->stats.expired += t->expired;
        request_notices(t->r, buf_bytes(&t->notices));
        transaction_answer(t);
        break;
    case TXN_ABORTED: aborted(t); break;
    default:
        if (request_asks_again(t->r)) {
            (void)try_again(t);
        } else {
            t->r->unknown = true;
            bool slow = t->node->now > t->deadline && !lacks_leader(t);
            answer_error(t, slow ? TEXT_SLOW_WRITE : TEXT_UNKNOWN);
        }
    }
}

static void begin_lock(struct transaction *t, uint32_t i)
{
    bool grows = t->view || t->roams; /* else it asks for all that it has */
    if (!t->part[i].lo.size && grows) transaction_put_items(t, i);
    t->part[i].asked_items = t->part[i].lo.size ? t->part[i].items.size : 0;
}

static void on_effect(void *ctx, const struct txn_effect *fx)
{
    struct transaction *t = ctx;
    switch (fx->type) {
    case TXN_FX_EVALUATE:
        if (transaction_lock_others(t)) break;
        if (t->trace) txn_trace_evaluates(t);
        transaction_evaluate(t);
        break;
    case TXN_FX_ANSWER: on_answered(t, fx->outcome); break;
    case TXN_FX_OVER:
        t->over = true;
        transaction_look_at(t, t->node->now);
        break;
    case TXN_FX_FORGET: txn_forget_later(t->node, t->part[fx->part].group, t->id); break;
    case TXN_FX_AGAIN:
        t->part[fx->part].again = true;
        t->again_at = t->node->now + AGAIN_AFTER;
        transaction_look_at(t, t->again_at);
        break;
    default:
        t->part[fx->part].asked = fx->type;
        t->part[fx->part].again = false;
        t->part[fx->part].commit = fx->commit;
        if (fx->type == TXN_FX_LOCK) begin_lock(t, fx->part);
        send_part(t, fx->part);
    }
}

static void again(struct transaction *t)
{
    t->again_at = 0;
    for (uint32_t i = 0; i < t->parts; i++) {
        if (!t->part[i].again) continue;
        t->part[i].again = false;
        send_part(t, i);
    }
}

static void begin(struct transaction *t)
{
    t->begun = true;
    t->tried_at = t->node->now;
    t->r->begun = true;
    if (t->r->gone) {
        t->over = true;
        transaction_answer(t);
        return;
    }
    transaction_plan(t);
    if (transaction_lock_stalled_first(t)) return;
    if (t->parts) {
        txn_init(&t->machine, t->state, t->parts);
        transaction_event(t, TXN_EV_BEGIN, 0);
    } else { /* a script, of which nobody knows yet where it goes */
        txn_init_open(&t->machine);
        if (t->trace) txn_trace_evaluates(t);
        transaction_evaluate(t);
    }
}

/* An overload refusal is always an error reply. The other two close the connection of a script or
 * an EXEC, as the same timeouts of a running transaction do. */
static void refuse_queued(struct transaction *t, enum txn_admission why)
{
    t->begun = t->over = true;
    t->r->given_up = why != TXN_ADMIT_OVERLOAD;
    if (why == TXN_ADMIT_OVERLOAD) {
        timeout_count(t->node, TIMEOUT_BUSY);
        answer_error(t, TEXT_CONTENDED);
    } else if (why == TXN_ADMIT_LOCKED) {
        timeout_count(t->node, TIMEOUT_LOCKED);
        answer_error(t, TEXT_TXN_LOCKED);
    } else {
        timeout_count(t->node, TIMEOUT_NO_LEADER);
        answer_error(t, TEXT_NO_LEADER);
    }
}

static void begin_if_admitted(struct transaction *t)
{
    enum txn_admission admission = t->r->gone ? TXN_ADMIT_START : txn_queue_admit(t);
    if (admission == TXN_ADMIT_START)
        begin(t);
    else if (admission != TXN_ADMIT_WAIT)
        refuse_queued(t, admission);
}

static void look(struct alarm *a)
{
    struct transaction *t = LIST_OF(a, struct transaction, look);
    struct node *n = t->node;
    if (t->trace) txn_trace_look(t);
    /* Who hung up before anything was prepared will not hear of it: others may have the keys. */
    bool early = t->machine.phase <= TXN_HOLDING;
    uint64_t deadline = t->commit_until > t->deadline ? t->commit_until : t->deadline;
    bool late = n->now > deadline || (t->wait_until && n->now > t->wait_until) ||
                (early && t->r && t->r->gone);
    if (!t->begun) {
        if (n->now >= t->begin_at && !transaction_follows(t)) begin_if_admitted(t);
    } else if (late && !t->over && (early || t->again_at || t->machine.phase == TXN_VOTING)) {
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    } else if (t->again_at && n->now >= t->again_at) {
        again(t);
    } else if (t->view) {
        session_look(t);
    }
    txn_queue_check_blocked(t);
    transaction_stall_look(t);
    const uint64_t times[] = {t->begin_at, t->again_at, deadline + 1, t->wait_until + 1, t->ask_at};
    for (size_t i = 0; i < sizeof times / sizeof *times; i++)
        if (times[i] > n->now) transaction_look_at(t, times[i]);
    transaction_end_if_over(t);
}

/* The request has its own end. */
static void begin_with(struct request *r, bool traced)
{
    struct node *n = r->node;
    r->children = 1;
    struct transaction *t = transaction_new(n, r);
    t->start = txn_age(n);
    t->deadline = n->now + REQUEST_DEADLINE;
    if (traced) txn_trace_begin(t);
}

void txn_begin(struct client *c, const struct command *cmd, const struct cmd_args *a, bool traced)
{
    begin_with(request_parent(c, cmd, a), traced);
}

void txn_run(struct node *n, const struct call *c)
{
    begin_with(call_own(n, c), false);
}

void txn_take_over(struct request *r)
{
    bool traced = r->traced;
    list_remove(&r->link);
    trace_end(r->timeline);
    r->timeline = NULL;
    r->traced = r->keyed = false;
    r->group = UINT32_MAX;
    r->hold = HOLD_NONE;
    r->state = REQUEST_RUNNING;
    r->sent = false;
    if (r->client && !r->client->barrier) r->client->barrier = r;
    begin_with(r, traced);
}

bool txn_is_queued(const struct request *r)
{
    return r->keeper && txn_queue_is_waiting(LIST_OF(r->keeper, struct transaction, look));
}

uint32_t txn_kill_scripts(struct node *n)
{
    uint32_t killed = 0;
    struct list *next;
    for (struct list *l = n->txns.next; l != &n->txns; l = next) {
        struct transaction *t = LIST_OF(l, struct transaction, link);
        next = l->next;
        bool early = t->begun && t->machine.phase <= TXN_HOLDING && !t->over;
        if (!early || !t->r || t->view || !script_is_in(t->r->command, &t->r->args)) continue;
        killed++;
        buf_clear(&t->error);
        buf_append_bytes(&t->error, BYTES("ERR Error running script: it was killed by SCRIPT KILL; "
                                          "nothing was changed"));
        t->retries = false;
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    }
    return killed;
}

/* The requests that it asked with end it (request_free_all). */
void txn_free_all(struct node *n)
{
    struct list *next;
    for (struct list *l = n->txns.next; l != &n->txns; l = next) {
        next = l->next;
        struct transaction *t = LIST_OF(l, struct transaction, link);
        t->over = true;
        if (t->r) t->r->keeper = NULL;
        t->r = NULL;
        if (t->session) session_ended(t->session, "CLUSTERDOWN the node stops");
        if (t->trace) txn_trace_drop(t);
        txn_queue_leave(t);
        transaction_end_if_over(t);
    }
    map_deinit(&n->txn_queue.keys);
}
