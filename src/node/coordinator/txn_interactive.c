/* Interactive transactions: BEGIN, COMMIT, ROLLBACK and SAVEPOINT. Each command gets its reply at
 * once and sees the writes of the commands before it.
 *
 * This is an ordinary cross-group transaction (txn_coordinator.c) that acquires its locks
 * incrementally. Each command locks its keys and is then evaluated on this node. COMMIT commits all
 * writes atomically.
 *
 * All commands run at the time of the first one, so that no key expires between two of them.
 *
 * The rule (guarantee G3): if COMMIT replies OK, every reply inside the transaction was true, and
 * every command that did not fail by its own fault was applied. No command that follows BEGIN runs
 * outside the transaction. A client may pipeline COMMIT, so it cannot enforce that itself.
 *
 * Every BEGIN therefore gives the connection a session, even if it is rejected. The session lasts
 * until COMMIT, ROLLBACK or RESET. The server aborts its transaction if it rejects a command, if
 * the locks are lost, or at the timeout. An aborted session rejects all commands on keys. */
#include "base/array.h"
#include "node/core/node_view.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/coordinator/txn_coordinator.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"
#include "redis/command/tables.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#include <inttypes.h>
#include <strings.h>

#define TIMEOUT_MS 10000 /* default for BEGIN without TIMEOUT */
/* shorter than the time after which leaders drop unused locks */
#define KEEPALIVE_EVERY (3000 * MS)
#define CONFIRM_AFTER   (500 * MS) /* half the time after which a leader considers a reader idle */
#define SAVEPOINTS_MAX  1000u
#define NAME_MAX_SIZE   64u
#define QUOTE_BYTES_MAX 200u /* of an error that another error names as its cause */
/* An aborted session that its client has ignored for this long loses its connection. */
#define IGNORED_MAX (30000 * MS)

struct savepoint {
    struct bytes name;
    struct view_mark mark;
};

struct session {
    struct client *client;
    struct transaction *t; /* NULL once the server has aborted it */
    bool read_only;
    bool may_change;         /* it has run a command that may write or publish */
    bool begins_keyless;     /* its first command declared no key */
    bool keyed;              /* a command has declared keys, so the next two fields are set */
    uint16_t first_slot;     /* of the smallest key of the first such command */
    struct buf smallest_key; /* of all its commands */
    struct buf abort_error;  /* the error for further commands after an abort */
    uint64_t rejected_at;    /* when a command first received that error; 0: never */
    struct savepoint *savepoint;
    uint32_t savepoints;
    size_t kept_bytes; /* for view_prune */
};

/* ---- lifecycle ---- */

static void savepoints_truncate(struct session *s, uint32_t count)
{
    while (s->savepoints > count) mem_free((void *)s->savepoint[--s->savepoints].name.data);
}

/* Returns the connection to its state before BEGIN. The caller must commit or abort the
 * transaction. */
static void session_detach(struct client *c)
{
    struct session *s = c->session;
    if (s->t) s->t->interactive.session = NULL;
    savepoints_truncate(s, 0);
    mem_free(s->savepoint);
    buf_deinit(&s->abort_error);
    buf_deinit(&s->smallest_key);
    mem_free(s);
    c->session = NULL;
}

void txn_session_free(struct client *c)
{
    struct transaction *t = c->session ? c->session->t : NULL;
    if (!c->session) return;
    session_detach(c);
    if (t && !c->node->lifecycle.dead)
        transaction_event(t, t->r ? TXN_EV_GIVE_UP : TXN_EV_REJECTED, 0);
}

const struct client *txn_session_client(const struct session *s)
{
    return s->client;
}

static struct session *session_new(struct client *c)
{
    if (c->session) session_detach(c);
    c->session = mem_zalloc(sizeof *c->session);
    c->session->client = c;
    return c->session;
}

/* ---- aborts ---- */

static int quoted_size(struct bytes error)
{
    return (int)(error.size < QUOTE_BYTES_MAX ? error.size : QUOTE_BYTES_MAX);
}

void txn_session_note_error(struct transaction *t, struct parsed_reply error)
{
    struct bytes text = error.bytes;
    const uint8_t *end = text.size ? memchr(text.data, ';', text.size) : NULL;
    if (end) text.size = (size_t)(end - text.data);
    size_t code = strlen("TXNLOST ");
    if (error.failure == FAILURE_TXNLOST && text.size > code)
        transaction_note_cause(t, "%.*s", (int)(text.size - code), (const char *)text.data + code);
    else if (reply_is_unknown(error))
        transaction_note_cause(t, "the leader of a group of its keys was lost or did not reply");
    else
        transaction_note_cause(t, "a group of its keys rejected a request (%.*s)",
                               quoted_size(text), (const char *)text.data);
}

void txn_session_put_abort(const struct transaction *t, struct reply *out)
{
    struct bytes cause = buf_bytes(&t->interactive.cause);
    if (!cause.size) cause = BYTES(CAUSE_ROUTE);
    reply_failf(out, FAILURE_TXNABORT,
                "the transaction was aborted because %.*s; nothing was changed; to keep its "
                "priority, start over with BEGIN RETRY %" PRIu64 " and resend its commands",
                (int)cause.size, (const char *)cause.data, t->start);
}

void txn_session_aborted(struct session *s, struct parsed_reply error)
{
    struct transaction *t = s->t;
    SCOPED_BUF abort = {0};
    if (failure_code(error.failure) != ERROR_TXNABORT) {
        transaction_note_cause(t, "one of its commands was rejected (%.*s)",
                               quoted_size(error.bytes), (const char *)error.bytes.data);
        txn_session_put_abort(t, &(struct reply){&abort, 2});
        error = reply_parse(buf_bytes(&abort));
    }
    buf_append_bytes(&s->abort_error, error.bytes);
    t->interactive.session = NULL;
    s->t = NULL;
}

/* Aborts the transaction between two commands. */
static void session_abort(struct session *s, struct parsed_reply error)
{
    struct transaction *t = s->t;
    if (!t) return;
    ASSERT(!t->r);
    t->node->stats.txn_aborted++;
    txn_session_aborted(s, error);
    transaction_event(t, TXN_EV_REJECTED, 0);
}

void txn_session_on_error(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct parsed_reply error)
{
    struct session *s = c->session;
    enum cmd_kind kind = cmd ? cmd->kind : CMD_IS_PLAIN;
    bool begins = kind == CMD_IS_BEGIN;
    if (!s && !begins) return;

    if (begins && !(s && s->t)) {
        buf_printf(&session_new(c)->abort_error,
                   "TXNABORT the transaction did not start because BEGIN was rejected (%.*s); "
                   "nothing was changed",
                   quoted_size(error.bytes), (const char *)error.bytes.data);
    } else if (kind == CMD_IS_COMMIT || (kind == CMD_IS_ROLLBACK && a->count == 1)) {
        /* The client's next commands do not belong to this transaction. */
        txn_session_free(c);
    } else if (begins || kind == CMD_IS_MULTI) {
        /* The client is unaware of the open transaction, which a pool's previous user may have
         * left half done. The client's COMMIT must not apply it. */
        session_abort(s, error);
    } else if (failure_aborts_begin(error.failure)) {
        session_abort(s, error);
    }
}

static void reply_aborted(const struct session *s, const char *advice, struct reply *out)
{
    SCOPED_BUF text = buf_copy(buf_bytes(&s->abort_error));
    buf_append_bytes(&text, bytes_str(advice));
    reply_relay(out, FAILURE_SESSION_ABORTED, buf_bytes(&text));
}

#define ADVICE_ROLLBACK "; this connection rejects commands until ROLLBACK"

bool txn_session_fails_health_check(const struct client *c, struct reply *out)
{
    if (c->session->t) return false;
    reply_aborted(c->session, ADVICE_ROLLBACK, out);
    return true;
}

/* Most pools keep a connection that returns errors, so the node closes it in the end. It must not
 * do so before the client has learned of the abort, because libraries reconnect silently, and the
 * rest of the transaction would then run outside it. */
static bool reply_if_aborted(struct client *c, struct reply *out)
{
    struct session *s = c->session;
    uint64_t now = c->node->now;
    if (s->t) return false;
    if (!s->rejected_at && c->reply_mode == CLIENT_REPLY_ON) s->rejected_at = now;
    bool closes = s->rejected_at && now - s->rejected_at > IGNORED_MAX;
    reply_aborted(
        s, closes ? "; closing the connection, because no ROLLBACK came for 30 s" : ADVICE_ROLLBACK,
        out);
    c->closing |= closes;
    return true;
}

/* ---- BEGIN ---- */

struct options {
    bool read_only;
    int64_t timeout_ms;
    uint64_t start; /* the age given with RETRY; 0 for a new transaction */
};

static bool is_word(struct bytes b, const char *word)
{
    return b.size == strlen(word) && strncasecmp((const char *)b.data, word, b.size) == 0;
}

/* Returns the age to use for the number given with BEGIN RETRY, or 0 if it is older than two hours.
 * The number may come from a node whose clock is ahead. It is lowered to this node's present,
 * because a client could otherwise advance the ages of all later transactions (txn_age). */
static uint64_t age_of_retry(struct node *n, int64_t number)
{
    uint64_t now = txn_age(n);
    if (number <= 0 || txn_age_ms(n, (uint64_t)number) > 2 * TXN_SESSION_TIMEOUT_MS_MAX) return 0;
    if ((uint64_t)number <= now) return (uint64_t)number;
    return now;
}

static bool parse_begin(struct node *n, const struct cmd_args *a, struct options *o,
                        struct reply *out)
{
    int64_t ms_max = setting_number(n, SETTING_BEGIN_TIMEOUT_MS_MAX);
    *o = (struct options){.timeout_ms = TIMEOUT_MS < ms_max ? TIMEOUT_MS : ms_max};
    for (uint32_t i = 1; i < a->count; i += 2) {
        int64_t v = 0;
        bool more = i + 1 < a->count;
        if (more && is_word(a->v[i], "read") && is_word(a->v[i + 1], "only")) {
            o->read_only = true;
        } else if (more && is_word(a->v[i], "timeout")) {
            if (!bytes_to_i64(a->v[i + 1], &v) || v < 1 || v > ms_max) {
                reply_errorf(out, "ERR BEGIN TIMEOUT must be an integer from 1 to %lld ms",
                             (long long)ms_max);
                return false;
            }
            o->timeout_ms = v;
        } else if (more && is_word(a->v[i], "retry")) {
            o->start = bytes_to_i64(a->v[i + 1], &v) ? age_of_retry(n, v) : 0;
            if (!o->start) {
                reply_error(out, "ERR RETRY needs the number from a TXNABORT error of the last two "
                                 "hours; omit RETRY to start a new transaction");
                return false;
            }
        } else {
            reply_error(out, "ERR syntax: BEGIN [READ ONLY] [TIMEOUT ms] [RETRY number]");
            return false;
        }
    }
    return true;
}

void txn_session_begin(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    struct options o;
    if (c->session && c->session->t) {
        reply_error(out, "ERR BEGIN calls can not be nested: COMMIT or ROLLBACK first");
        return;
    }
    if (!parse_begin(n, a, &o, out)) return;
    struct session *s = session_new(c);
    struct transaction *t = s->t = transaction_new(n, TXN_KIND_INTERACTIVE, NULL);
    s->read_only = o.read_only;
    t->interactive.session = s;
    t->start = o.start ? o.start : txn_age(n);
    t->expires_at = n->now + (uint64_t)o.timeout_ms * MS;
    t->allowed_on_full_disk = true;
    t->interactive.keepalive_at = n->now + KEEPALIVE_EVERY;
    txn_init_interactive(&t->machine);
    transaction_open_view(t);
    transaction_set_stage(t, TXN_STAGE_RUNNING);
    reply_ok(out);
}

/* ---- commands ---- */

/* Checks and stores the token of a COMMIT, if it has one, and writes the reply. Returns the same as
 * idempotency_commit. */
static enum view_result commit_token(struct transaction *t)
{
    const struct buf *row = t->interactive.token_rows;
    struct reply out = transaction_clear_reply(t);
    enum view_result done = VIEW_ABSENT;
    int64_t fixed_ms = t->view->now_ms, fixed_wall_ms = t->view->wall_ms;
    t->view->now_ms = t->now_ms; /* the token's lifetime starts at the commit */
    t->view->wall_ms = t->node->wall_ms;
    if (!t->interactive.stores_token) t->view->eviction.token_room = TOKEN_ROOM_ALL;
    reply_ok(&out);
    for (int i = 0; i < TXN_TOKEN_ROWS_MAX && row[i].size && done == VIEW_ABSENT; i++) {
        buf_clear(&t->reply);
        done = idempotency_commit(t->view, buf_bytes(&row[i]), t->interactive.token_lifetime,
                                  !t->allowed_on_full_disk || t->view->added, &out);
    }
    t->view->now_ms = fixed_ms;
    t->view->wall_ms = fixed_wall_ms;
    return done;
}

static void evaluate_commit(struct transaction *t)
{
    struct view *v = t->view;
    transaction_advance_time(t);
    struct view_mark before = view_mark(v);
    v->reply = NULL;
    v->work_max = UINT64_MAX;
    evaluation_begin(t->node, &t->r->caller, SITE_COORDINATOR, v);
    enum view_result done = commit_token(t);
    if (v->refused) {
        if (v->refused) transaction_put_refusal(t, v);
        transaction_reply(t);
        transaction_event(t, TXN_EV_REJECTED, 0);
    } else if (done == VIEW_MISS) {
        view_rewind(v, before);
        transaction_fetch_missing(t, v);
    } else {
        /* A repetition discards its writes. It still commits as a read, because the entry that has
         * stored the token may not be chosen yet (G6). */
        if (done == VIEW_FOUND) view_rewind(v, (struct view_mark){0});
        if (done == VIEW_ABSENT && !t->interactive.stores_token) view_rewind(v, before);
        transaction_start_commit(t, v);
    }
}

void txn_session_evaluate(struct transaction *t)
{
    t->r->command->fn ? transaction_evaluate(t) : evaluate_commit(t);
}

static void prune_writes(struct session *s)
{
    struct view *v = s->t->view;
    view_prune(v, s->savepoints ? s->savepoint[s->savepoints - 1].mark : (struct view_mark){0},
               &s->kept_bytes);
    s->t->eval.mark = view_mark(v);
}

/* Takes the command's locks and then evaluates it (txn_eval.c). COMMIT locks the record of its
 * idempotency token. A command also confirms the locks in groups that have not been contacted
 * recently. Those leaders then know that the client is active, and a reader that was aborted while
 * idle gets no further reply. */
static void command_start(struct transaction *t)
{
    ASSERT(t->machine.phase == TXN_EVALUATING && !t->machine.outstanding);
    uint64_t now = t->node->now;
    bool confirms = t->r->command->fn && now > CONFIRM_AFTER;
    if (t->r->command->fn && t->interactive.session) prune_writes(t->interactive.session);
    t->round++;
    buf_clear(&t->interactive.cause);
    transaction_reset_evaluation(t);
    map_deinit(&t->missed);
    if (t->r->command->fn)
        transaction_plan_command(t);
    else
        transaction_plan_tokens(t);
    if (!transaction_lock_round(t, confirms ? now - CONFIRM_AFTER : 0)) txn_session_evaluate(t);
}

/* The transaction is ordered after everything that happened to a key before it locked that key, so
 * the data that it finds live must last until then. Other clients may already have seen a key as
 * expired that was not locked when it expired (G9). */
void txn_session_reply(struct transaction *t)
{
    struct txn_interactive *x = &t->interactive;
    if (failure_aborts_begin(t->failure)) return transaction_reject(t);
    if (x->items_locked != t->items) x->locked_ms = t->now_ms;
    x->items_locked = t->items;
    x->time_fixed = t->now_ms;
    if (t->view->lifetime.until_ms >= x->locked_ms) {
        transaction_count_run(t);
        return transaction_reply(t);
    }
    transaction_note_cause(
        t, "one of its keys or hash fields expired before all its keys were locked");
    transaction_event(t, TXN_EV_GIVE_UP, 0);
}

/* The command starts when the client's earlier commands have finished (txn_session_tick). */
static struct request *session_request(struct client *c, const struct command *cmd,
                                       const struct cmd_args *a)
{
    struct transaction *t = c->session->t;
    ASSERT(t->stage == TXN_STAGE_RUNNING && !t->r);
    struct request *r = request_new_parent(c, cmd, a);
    request_claim_parent(r); /* the transaction completes the request */
    transaction_attach_request(t, r);
    t->interactive.command_waiting = true;
    return r;
}

static void send_keepalives(struct transaction *t);

void txn_session_tick(struct transaction *t)
{
    struct node *n = t->node;
    if (t->interactive.command_waiting && t->r && request_turn(t->r) != ORDER_WAIT) {
        if (n->now < t->begin_at) return;
        if (!txn_growth_admit(t)) {
            t->begin_at = txn_growth_retry_at(t);
            return;
        }
        t->interactive.command_waiting = false;
        command_start(t);
    } else if (transaction_idle(t) && n->now >= t->interactive.keepalive_at) {
        t->interactive.keepalive_at = n->now + KEEPALIVE_EVERY;
        send_keepalives(t);
    }
}

bool txn_session_is_read_only(const struct client *c)
{
    return c->session && c->session->read_only;
}

/* A pool thread may be changing the view, so only the writes of earlier commands count then. The
 * lock items count twice, because the leaders hold them too. */
size_t txn_session_bytes(const struct client *c)
{
    const struct transaction *t = c->session ? c->session->t : NULL;
    if (!t) return 0;
    const struct view *v = t->view;
    size_t bytes = 2 * (size_t)t->items * sizeof *t->item + remote_rows_bytes(t->rows);
    for (uint32_t i = 0; i < t->parts; i++)
        bytes += 2 * t->part[i].items.size + t->part[i].uses.size;
    if (t->eval.offload) return bytes + t->eval.mark.effects + t->eval.mark.messages;
    return bytes + v->effects.capacity + v->messages.capacity + v->writes.undo.capacity +
           v->writes.capacity * sizeof *v->writes.item;
}

/* Records the keys beside which place_token stores a token. */
static void note_keys(struct session *s, const struct command *cmd, const struct cmd_args *a)
{
    struct bytes key;
    if (!idempotency_smallest_key(cmd, a, &key)) {
        s->begins_keyless |= !s->keyed;
        return;
    }
    if (s->keyed && bytes_compare(key, buf_bytes(&s->smallest_key)) >= 0) return;
    if (!s->keyed) s->first_slot = node_slot(s->client->node, key);
    s->keyed = true;
    buf_clear(&s->smallest_key);
    buf_append_bytes(&s->smallest_key, key);
}

void txn_session_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         struct reply *out)
{
    struct session *s = c->session;
    if (reply_if_aborted(c, out)) return;
    int32_t slot = -1;
    if (!route_group(c, cmd, a, &slot, out) && slot != SLOT_CROSS_GROUP) return;
    if (slot >= 0 && replica_rejects_disk_full(group_at_slot(c->node, (uint16_t)slot), cmd, a)) {
        c->node->stats.refused_full++;
        reply_fail(out, FAILURE_DISK_FULL);
        return;
    }
    note_keys(s, cmd, a);
    s->may_change |= (cmd->flags & (CMD_WRITE | CMD_PUBLISH)) != 0;
    (void)session_request(c, cmd, a);
}

/* ---- keepalives ---- */

static void on_keepalive_reply(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    if (result.failure == FAILURE_TXNLOST && transaction_idle(t)) {
        txn_session_note_error(t, result);
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    }
    t->in_flight--;
    transaction_free_if_over(t);
}

/* Leaders drop locks that are not refreshed. A keepalive also detects a lost lock before COMMIT. */
static void send_keepalives(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts && transaction_idle(t); i++)
        transaction_read(t, i, (struct bytes){0}, (struct bytes){0}, on_keepalive_reply);
}

/* ---- COMMIT, SAVEPOINT and ROLLBACK ---- */

static bool reply_if_no_session(struct client *c, const char *command, struct reply *out)
{
    if (c->session) return false;
    reply_errorf(out, "ERR %s without BEGIN", command);
    return true;
}

static void add_token_row(struct transaction *t, uint16_t slot, struct bytes token)
{
    struct buf *row = t->interactive.token_rows;
    for (; row->size; row++)
        if (be16_get(row->data) == slot) return;
    keys_idempotency(row, slot, token);
}

/* A repeated transaction must find its token. It may read other values and then use other keys, so
 * the token is stored beside the first command's keys. It may also use the same keys in another
 * order, so the token is stored beside the smallest of all too. If the first command has no key, a
 * further copy is in the slot to which the token itself hashes. */
static void place_token(const struct session *s, struct bytes token)
{
    if (s->keyed) add_token_row(s->t, s->first_slot, token);
    if (s->keyed)
        add_token_row(s->t, node_slot(s->client->node, buf_bytes(&s->smallest_key)), token);
    if (s->begins_keyless) add_token_row(s->t, colocation_slot(NULL, token), token);
}

void txn_session_commit(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct cmd_args token, struct reply *out)
{
    struct session *s = c->session;
    if (reply_if_no_session(c, "COMMIT", out)) return;
    if (!s->t) {
        reply_aborted(s, "", out);
    } else {
        struct transaction *t = s->t;
        struct request *r = session_request(c, cmd, a);
        bool stores = s->may_change;
        /* A repetition may only read, because it finds what the first attempt has written. */
        if (token.count) place_token(s, token.v[0]);
        (void)idempotency_parse_lifetime(token, &t->interactive.token_lifetime);
        t->interactive.stores_token = stores;
        r->writes = view_wrote(t->view) || (stores && token.count);
        t->expires_at = c->node->now + DEADLINE_BUDGET_NS;
        txn_growth_note_commit(t);
    }
    session_detach(c);
}

static uint32_t savepoint_of(const struct session *s, struct bytes name)
{
    uint32_t i = s->savepoints;
    while (i && !bytes_equal(s->savepoint[i - 1].name, name)) i--;
    return i;
}

void txn_session_savepoint(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct session *s = c->session;
    struct bytes name = a->v[1];
    if (reply_if_no_session(c, "SAVEPOINT", out) || reply_if_aborted(c, out)) return;
    if (name.size > NAME_MAX_SIZE || s->savepoints == SAVEPOINTS_MAX) {
        reply_failf(out, FAILURE_LIMIT,
                    "SAVEPOINT limit exceeded: a transaction may have at most %u savepoints, "
                    "with names of at most %u bytes",
                    SAVEPOINTS_MAX, NAME_MAX_SIZE);
        return;
    }
    s->savepoint = mem_realloc(s->savepoint, (s->savepoints + 1) * sizeof *s->savepoint);
    s->savepoint[s->savepoints++] = (struct savepoint){
        bytes_of(mem_dup(name.data, name.size), name.size), view_mark(s->t->view)};
    reply_ok(out);
}

/* ROLLBACK TO keeps the named savepoint and removes the later ones. */
static void rollback_to(struct session *s, struct bytes name, struct reply *out)
{
    uint32_t i = savepoint_of(s, name);
    if (!i) {
        reply_error(out, "ERR no such savepoint in this transaction");
        return;
    }
    struct view *v = s->t->view;
    v->reply = NULL;
    v->work_max = UINT64_MAX; /* the last command's limit would stop the deletion of expired data */
    node_prepare_view(s->t->node, s->client->user_id, v);
    object_rewind_except_expiry(v, s->savepoint[i - 1].mark);
    savepoints_truncate(s, i);
    reply_ok(out);
}

void txn_session_rollback(struct client *c, const struct cmd_args *a, struct reply *out)
{
    bool to = a->count == 3 && is_word(a->v[1], "to");
    if (reply_if_no_session(c, "ROLLBACK", out)) return;
    if (a->count > 1 && !to) {
        reply_error(out, "ERR syntax: ROLLBACK [TO savepoint]");
    } else if (to) {
        if (!reply_if_aborted(c, out)) rollback_to(c->session, a->v[2], out);
    } else {
        txn_session_free(c);
        reply_ok(out);
    }
}
