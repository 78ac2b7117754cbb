/* Interactive transactions: BEGIN, COMMIT, ROLLBACK and SAVEPOINT. Each command gets its reply at
 * once and sees the writes of the commands before it.
 *
 * This is an ordinary cross-group transaction (txn_coordinator.c) that acquires its locks
 * incrementally. Each command locks its keys and is then evaluated on this node. COMMIT commits all
 * writes atomically.
 *
 * All commands run at the time of the first one, so that no key expires between two of them.
 *
 * The server may abort the transaction, because an older transaction needs its keys, a leader
 * changes, or it times out. The connection then rejects commands until COMMIT or ROLLBACK, so that
 * the rest of a pipeline does not run outside the transaction. */
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/coordinator/txn_coordinator.h"
#include "redis/command/multi.h"
#include "redis/command/tables.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#include <inttypes.h>
#include <stdio.h>
#include <strings.h>

#define TIMEOUT_MS 10000 /* default for BEGIN without TIMEOUT */
/* shorter than the time after which leaders drop unused locks */
#define KEEPALIVE_EVERY (3000 * MS)
#define CONFIRM_AFTER   (500 * MS) /* half the time after which a leader considers a reader idle */
#define SAVEPOINTS_MAX  1000u
#define NAME_MAX_SIZE   64u

struct savepoint {
    struct bytes name;
    struct view_mark mark;
};

struct session {
    struct client *client;
    struct transaction *t; /* NULL once the server has aborted it */
    bool read_only;
    bool may_change;     /* it has run a command that may write or publish */
    bool begins_keyless; /* its first command declared no key */
    bool keyed;          /* a command had keys, and `slot` is the slot of the first one */
    uint16_t slot;
    char *abort_error; /* the error for further commands after an abort */
    struct savepoint *savepoint;
    uint32_t savepoints;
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
    mem_free(s->abort_error);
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

void txn_session_aborted(struct session *s, const char *why)
{
    s->t->interactive.session = NULL;
    s->t = NULL;
    mem_free(s->abort_error);
    s->abort_error = mem_strdup(why);
}

struct options {
    bool read_only;
    int64_t timeout_ms;
    uint64_t start; /* the age given with RETRY; 0 for a new transaction */
};

static bool is_word(struct bytes b, const char *word)
{
    return b.size == strlen(word) && strncasecmp((const char *)b.data, word, b.size) == 0;
}

/* Returns true if the age given with BEGIN RETRY lies within the last two hours. */
static bool age_is_valid(struct node *n, int64_t age)
{
    uint64_t now = txn_age(n), most = (uint64_t)2 * TXN_SESSION_TIMEOUT_MS_MAX << 20;
    return age > 0 && (uint64_t)age <= now && now - (uint64_t)age <= most;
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
            if (!bytes_to_i64(a->v[i + 1], &v) || !age_is_valid(n, v)) {
                reply_error(out, "ERR RETRY needs the number from a TXNABORT error of the last two "
                                 "hours; omit RETRY to start a new transaction");
                return false;
            }
            o->start = (uint64_t)v;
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
    if (c->session) session_detach(c);
    struct session *s = c->session = mem_zalloc(sizeof *s);
    struct transaction *t = s->t = transaction_new(n, NULL);
    s->client = c;
    s->read_only = o.read_only;
    t->interactive.session = s;
    t->start = o.start ? o.start : txn_age(n);
    t->deadline = n->now + (uint64_t)o.timeout_ms * MS;
    t->begun = t->allowed_on_full_disk = true;
    t->interactive.keepalive_at = n->now + KEEPALIVE_EVERY;
    t->now_ms = n->wall_ms;
    txn_init_interactive(&t->machine);
    transaction_open_view(t);
    reply_ok(out);
}

/* ---- commands ---- */

static bool reply_if_aborted(struct client *c, struct reply *out)
{
    if (c->session->t) return false;
    reply_error(out, c->session->abort_error);
    return true;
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
    t->round++;
    transaction_reset_evaluation(t);
    map_deinit(&t->missed);
    if (t->r->command->fn)
        transaction_plan_command(t);
    else
        transaction_plan_tokens(t);
    if (!transaction_lock_round(t, confirms ? now - CONFIRM_AFTER : 0)) transaction_evaluate(t);
}

/* The transaction is ordered after everything that happened to a key before it locked that key, so
 * the data that it finds live must last until then. Other clients may already have seen a key as
 * expired that was not locked when it expired (G9). */
void txn_session_reply(struct transaction *t)
{
    struct txn_interactive *x = &t->interactive;
    char error[256];
    if (x->items_locked != t->items) x->locked_ms = t->now_ms;
    x->items_locked = t->items;
    x->time_fixed = !MUTANT(begin_sees_expiry);
    if (t->view->lifetime.until_ms >= x->locked_ms || MUTANT(begin_revives_expired))
        return transaction_reply(t);
    snprintf(error, sizeof error,
             "TXNABORT a key or hash field of this transaction expired before all its keys were "
             "locked; nothing was changed; to keep its priority, start over with BEGIN RETRY "
             "%" PRIu64 " and resend its commands",
             t->start);
    t->node->stats.txn_aborted++;
    transaction_reject_with(t, error);
}

/* The command starts when the client's earlier commands have finished (txn_session_tick). */
static struct request *session_request(struct client *c, const struct command *cmd,
                                       const struct cmd_args *a)
{
    struct transaction *t = c->session->t;
    struct request *r = request_new_parent(c, cmd, a);
    request_claim_parent(r); /* the transaction completes the request */
    transaction_attach_request(t, r);
    t->interactive.command_waiting = true;
    t->interactive.wait_until = c->node->now + REQUEST_DEADLINE;
    return r;
}

static void send_keepalives(struct transaction *t);

void txn_session_tick(struct transaction *t)
{
    struct node *n = t->node;
    if (t->interactive.command_waiting && t->r && !transaction_must_wait(t)) {
        if (n->now < t->begin_at) return;
        if (!txn_growth_admit(t)) {
            t->begin_at = txn_growth_retry_at(t);
            return;
        }
        t->interactive.command_waiting = false;
        t->r->fanout.begun = true;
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

void txn_session_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         struct reply *out)
{
    struct session *s = c->session;
    if (reply_if_aborted(c, out)) return;
    int32_t slot = -1;
    if (!route_group(c, cmd, a, &slot, out) && slot != SLOT_CROSS_GROUP) return;
    if (replica_rejects_disk_full(c->node, cmd, a)) {
        c->node->stats.refused_full++;
        reply_error(out, ERR_DISK_FULL);
        return;
    }
    if (!s->keyed) {
        slot = cmd->first ? route_slot(c->node, cmd, a) : -1;
        s->keyed = slot >= 0;
        s->begins_keyless |= !s->keyed;
        s->slot = (uint16_t)slot;
    }
    s->may_change |= (cmd->flags & (CMD_WRITE | CMD_PUBLISH)) != 0;
    (void)session_request(c, cmd, a);
}

/* ---- keepalives ---- */

static void on_keepalive_reply(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    if (result.status == REPLY_STATUS_TXNLOST && transaction_idle(t))
        transaction_event(t, TXN_EV_GIVE_UP, 0);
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

/* A repeated transaction must find its token, although it may read other values and then use other
 * keys. Only its first command is certain to be the same. If that command has no key, the token is
 * therefore also stored in the slot to which the token itself hashes. */
static void place_token(const struct session *s, struct bytes token)
{
    struct buf *row = s->t->interactive.token_rows;
    uint16_t own = colocation_slot(NULL, token);
    if (s->keyed) keys_idempotency(row++, s->slot, token);
    if (s->begins_keyless && !(s->keyed && s->slot == own) && !MUTANT(commit_drops_token))
        keys_idempotency(row, own, token);
}

void txn_session_commit(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct bytes token, struct reply *out)
{
    struct session *s = c->session;
    if (reply_if_no_session(c, "COMMIT", out)) return;
    if (!reply_if_aborted(c, out)) {
        struct transaction *t = s->t;
        struct request *r = session_request(c, cmd, a);
        bool stores = MUTANT(commit_token_needs_write) ? view_wrote(t->view) : s->may_change;
        if (token.size && stores) place_token(s, token);
        r->writes = view_wrote(t->view) || t->interactive.token_rows[0].size;
        t->deadline = c->node->now + REQUEST_DEADLINE;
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
        reply_errorf(out,
                     "ERR SAVEPOINT limit exceeded: a transaction may have at most %u savepoints, "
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
    if (MUTANT(rollback_revives_expired))
        view_rewind(v, s->savepoint[i - 1].mark);
    else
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
