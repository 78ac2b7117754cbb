/* Dispatches a client's command. The command is looked up and checked (redis/command/admission.h).
 * It is then queued for EXEC, handled by the node itself (server_commands.c), or sent to its groups
 * (execute.c). */
#include "node/frontend/login.h"
#include "redis/command/follow.h"
#include "node/frontend/observer.h"
#include "node/frontend/multi_state.h"
#include "node/frontend/reserved.h"
#include "node/frontend/server_commands.h"
#include "node/frontend/user_memory.h"
#include "node/router/timeout.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "redis/command/scan_moment.h"
#include "redis/command/scan_txn.h"
#include "redis/command/blocking.h"
#include "ring/parameters.h"
#include "node/frontend/pipeline_order.h"
#include "node/frontend/port_role.h"

/* unread reply bytes allowed per client once the memory budget is used up */
#define UNREAD_MAX (8u << 10)
constexpr uint32_t INCOMPLETE_ARGS_MAX = 16; /* enough to find a command inside its wrapper */
/* so that a hold that itself ends after 10 s rejects no write */
#define HELD_WRITE_MARGIN (100 * MS)

/* With --redirect moved, replies MOVED to a command inside MULTI whose keys another node leads, and
 * makes EXEC fail. Returns true if it did. */
static bool queue_moved(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    uint16_t slot;
    struct group *g = n->config.redirect ? route_keys(n, cmd, a, &slot) : NULL;
    if (!g || group_serves(g) || !dispatch_moved(c, cmd, a, g, slot)) return false;
    multi_mark_failed(c);
    return true;
}

/* Applies the option enable-debug-command to an admitted command. The error is that of Redis. */
static bool admits_debug(const struct client *c, const struct command *cmd,
                         const struct cmd_args *a, struct reply *out)
{
    struct cmd_args rest;
    struct bytes mode = BYTES("yes");
    const struct command *inner = command_unwrap(cmd, a, &rest);
    const char *peer = c->conn->peer;
    if (!inner->parent || !command_has(inner, CMD_DEBUGS)) return true;
    (void)parameters_find(buf_bytes(&c->node->cluster.settings->startup),
                          BYTES("enable-debug-command"), &mode);
    bool local = io_is_loopback(peer) || bytes_starts_with(bytes_str(peer), "unix:");
    if (bytes_equal(mode, BYTES("yes")) || (local && bytes_equal(mode, BYTES("local"))))
        return true;
    reply_failf(out, FAILURE_UNAVAILABLE,
                "DEBUG command not allowed. If the enable-debug-command option is set to "
                "\"local\", you can run it from a local connection, otherwise you need to set "
                "this option in the configuration file, and then restart the server.");
    return false;
}

bool dispatch_admits(struct client *c, uint8_t db, const struct command *cmd,
                     const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    struct admission admission = {.subscribed = c->version == 2 && subscriber_is_active(c),
                                  .cluster_version = node_cluster_version(n),
                                  .unauthenticated = c->needs_auth,
                                  .unjoined = !n->group_count,
                                  .awaits_upgrade = node_awaits_upgrade(n),
                                  .user = c->user_id ? c->user : NULL,
                                  .db = db,
                                  .scripting_disabled = n->config.scripting_disabled};
    /* Otherwise a subscriber in RESP2 could renew its login only by missing messages. */
    if (admission.subscribed && c->login && bytes_equal_nocase(a->v[0], "auth"))
        admission.subscribed = false;
    if (c->multi && multi_count(c) >= 0) admission.source = ADMISSION_MULTI;
    if (c->session) {
        admission.source = ADMISSION_BEGIN;
        admission.read_only = txn_session_is_read_only(c);
    }
    n->access.current_client = c;
    bool admitted = admission_check(&admission, cmd, a, out);
    n->access.current_client = NULL;
    return admitted && admits_debug(c, cmd, a, out);
}

/* A change of the ACL rule maxlag, or of the user, acts like READONLY MAXLAG or READWRITE. A limit
 * that the client has chosen itself stays. */
static __attribute__((noinline)) void apply_user_maxlag(struct client *c)
{
    struct client_follower_reads *f = &c->follower_reads;
    f->user_lag_max_ms = c->user->lag_max_ms;
    if (c->readonly && f->has_own_maxlag) return;
    c->readonly = f->has_own_maxlag = false;
    f->lag_max_ms = c->user->lag_max_ms;
    f->has_maxlag = c->user->lag_max_ms;
    if (c->user->lag_max_ms) client_set_readonly(c);
}

/* Applies READONLY MAXLAG to a standby. The error's code is that of a stale Redis replica. */
static __attribute__((noinline)) bool is_fresh(struct client *c, const struct command *cmd,
                                               struct reply *out)
{
    uint32_t age_ms;
    if (!c->follower_reads.has_maxlag || cmd->flags & (CMD_LOCAL | CMD_PUBLISH) ||
        follow_restricts(cmd) || !node_is_copy(c->node, &age_ms) ||
        age_ms <= c->follower_reads.lag_max_ms)
        return true;
    reply_failf(out, FAILURE_MASTERDOWN,
                "this cluster is not the primary, and its data may be more than the "
                "MAXLAG of %u ms out of date; read from the primary, or see `synod standby status`",
                c->follower_reads.lag_max_ms);
    return false;
}

/* For a command behind a failed write (pipeline_order.h). Returns true if it has written an error.
 */
static bool reject_if_halted(struct client *c, const struct command *cmd, const struct cmd_args *a,
                             struct reply *out)
{
    struct cmd_args rest;
    const struct command *inner = command_unwrap(cmd, a, &rest);
    bool ends_multi = inner->kind == CMD_IS_EXEC && multi_count(c) >= 0;
    bool commits = c->session && inner->kind == CMD_IS_COMMIT;
    bool is_data = !(inner->flags & CMD_LOCAL) || inner->kind == CMD_IS_TRACE;
    if (c->exec_tail || !(is_data || ends_multi || commits)) return false;
    if (ends_multi) {
        SCOPED_BUF ok = {0};
        multi_discard(c, &(struct reply){&ok, c->version});
    }
    reply_fail(out, FAILURE_HALTED);
    return true;
}

static bool is_admitted(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct reply *out)
{
    struct node *n = c->node;
    if (login_excludes_command(c)) return reply_fail(out, FAILURE_LOGIN_ENDED), false;
    if (c->reserved && !reserved_admits(c, cmd, out)) return false;
    if (!dispatch_admits(c, c->multi ? multi_database(c) : c->db, cmd, a, out)) return false;
    if (c->handoff == CLIENT_HANDOFF_SENT && shutdown_hands_off(c, cmd)) return false;
    if (c->labels.on_sentinel_port && !n->hooks.port_role->admits(cmd, out)) return false;
    /* The client may have sent SELECT before the node had joined and knew the cluster version. */
    if (c->db && !client_may_select(c, c->db, out)) return false;
    if (c->user->lag_max_ms != c->follower_reads.user_lag_max_ms) apply_user_maxlag(c);
    if (c->readonly && !is_fresh(c, cmd, out)) return false;
    if (cmd->flags & CMD_PUBLISH && !(cmd->flags & CMD_SCRIPT) && node_is_copy(n, &(uint32_t){0}))
        return reply_fail(out, FAILURE_STANDBY), false;
    if (order_rejects_input(&c->order) && reject_if_halted(c, cmd, a, out)) return false;
    /* The reads of a client that has timed out still run, and must use the right database. */
    if (c->requests.abandoned && !(cmd->flags & CMD_READONLY) && cmd->kind != CMD_IS_SELECT) {
        reply_fail(out, FAILURE_CLIENT_GONE);
        return false;
    }
    if (!budget_applies_to(cmd) || budget_available(n)) return true;
    n->stats.refused_memory++;
    reply_fail(out, FAILURE_MEMORY_BUDGET);
    return false;
}

bool dispatch_is_pausable_write(struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    if (!(cmd->flags & CMD_WRITE)) return cmd->flags & (CMD_PUBLISH | CMD_PAUSED);
    if (cmd->flags & CMD_SYSTEM) return cmd->flags & CMD_LIBRARY;
    return !(cmd->flags & CMD_SCRIPT) || script_may_write(n, cmd, a);
}

/* Pauses a client with unread replies while the memory budget is used up, because even error
 * replies must not accumulate. */
static bool must_read_first(struct client *c)
{
    size_t unread = io_conn_backlog(c->conn) + c->replies.buf.size - c->replies.buf_at;
    if (unread <= UNREAD_MAX || budget_available(c->node)) return false;
    client_stall(c, CLIENT_WAIT_MEMORY);
    return true;
}

static bool is_queued_for_exec(const struct client *c, const struct command *cmd, bool exec)
{
    return c->multi && multi_count(c) >= 0 && !exec && !(cmd->flags & CMD_UNQUEUED);
}

/* Returns true if the command would become a transaction that can share a commit. */
static bool is_batchable(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->kind == CMD_IS_EXEC) return multi_may_batch(c);
    if (cmd->flags & (CMD_LOCAL | CMD_PUBLISH) || cmd->fanout != CMD_FANOUT_NONE) return false;
    if (cmd->kind != CMD_IS_EVALSHA) return dispatch_may_batch(c, cmd, a);
    /* A script's route depends on its code, which script_resolve has not put in place yet. */
    struct bytes sha = a->v[1];
    bool may = script_engine_body(c->node->scripts.engine, sha, &a->v[1]) &&
               dispatch_may_batch(c, command_named("eval"), a);
    a->v[1] = sha;
    return may;
}

/* Libraries check a subscriber's connection with PING. Messages that wait at the end of the queue
 * must not follow the reply to an UNSUBSCRIBE. */
static bool may_join_subscriptions(const struct client *c, const struct command *cmd)
{
    if (c->replies.seq < c->pushes_after) return false;
    return pubsub_changes_subscriptions(cmd) ||
           (cmd->kind == CMD_IS_ECHO && subscriber_is_active(c));
}

/* Returns true if the command has no effect before dispatch_keyed has found its group. */
static bool is_routed(const struct client *c, const struct command *cmd)
{
    if (cmd->kind == CMD_IS_EXEC) return !(multi_flags(c) & CMD_LOCAL);
    return (cmd->first || cmd->flags & CMD_SCRIPT) && cmd->fanout == CMD_FANOUT_NONE &&
           !(cmd->flags & (CMD_LOCAL | CMD_PUBLISH));
}

/* Returns true for a write that may cause keyspace events. A command that may also
 * publish is left out, because publish_order.c finds its place. */
static bool may_notify(const struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    const struct node *n = c->node;
    if (!n->pubsub.events) return false;
    if (cmd->kind == CMD_IS_EXEC) return (multi_flags(c) & (CMD_WRITE | CMD_PUBLISH)) == CMD_WRITE;
    return multi_count(c) < 0 && cmd->flags & CMD_WRITE && !publish_order_applies(cmd, a);
}

/* Returns true for a queued command that maxmemory rejects. A migration is exempt from the limit.
 */
static bool queues_into_full_database(const struct client *c, const struct command *cmd)
{
    uint64_t full_dbs = c->node->replicas.db_limits.full_dbs;
    return full_dbs && multi_count(c) >= 0 && !c->follow_epoch && command_adds_data(cmd) &&
           full_dbs >> multi_database(c) & 1;
}

/* Returns the command's traits for order_admit. `inner` and `rest` are without its wrapper. */
static uint32_t traits_of(struct client *c, const struct command *cmd, const struct command *inner,
                          const struct cmd_args *rest)
{
    bool in_multi = multi_count(c) >= 0;
    uint64_t ms;
    uint32_t traits = cmd->flags & CMD_PUBLISH ? ORDER_PUBLISH : 0;
    if (inner->flags & CMD_FENCE && !(inner->kind == CMD_IS_FOLLOW && in_multi))
        traits |= ORDER_AFTER_REPLIES;
    if (in_multi ? admission_runs_when_queued(inner)
                 : inner->blocks_on && blocking_timeout(inner, rest, &ms))
        traits |= ORDER_AFTER_LEADERS;
    if (may_notify(c, inner, rest)) traits |= ORDER_NOTIFIES;
    bool may_batch = order_lets_pass(&c->order, ORDER_BATCHABLE) ||
                     (traits & ORDER_NOTIFIES && !c->session &&
                      order_changes_sender(&c->order, ORDER_SENDER_COORDINATOR));
    if (!order_needs_route(&c->order) && !may_batch) return traits;
    if (is_routed(c, inner)) traits |= ORDER_ROUTED;
    if (is_queued_for_exec(c, cmd, inner->kind == CMD_IS_EXEC) || command_has(cmd, CMD_OWN_STATE))
        traits |= ORDER_OWN_STATE;
    else if (may_batch && cmd->kind != CMD_IS_TRACE && is_batchable(c, inner, rest))
        traits |= ORDER_BATCHABLE;
    return may_join_subscriptions(c, cmd) ? traits | ORDER_SUBSCRIPTION : traits;
}

/* Returns true, and stops the parser, if the command must wait for earlier ones. */
static bool waits_for_order(struct client *c, const struct command *cmd,
                            const struct command *inner, const struct cmd_args *rest)
{
    /* The connection's earlier commands may make room in a full database. */
    uint32_t for_room = queues_into_full_database(c, cmd) ? ORDER_AFTER_REPLIES : 0;
    if (order_is_clear(&c->order) && !(inner->flags & CMD_FENCE) && !inner->blocks_on && !for_room)
        return false;
    if (order_admit(&c->order, traits_of(c, cmd, inner, rest) | for_room)) return false;
    c->last_command = client_reply_at(c, c->replies.count - 1)->command;
    return true;
}

/* A connection's pipeline is limited to its share, so that it leaves room for the user's others.
 * The writes and the end of a BEGIN transaction wait for no other connection, because that may be
 * waiting for the transaction's locks. */
static bool fits_maxbytes(struct client *c, const struct command *cmd)
{
    if (client_in_flight(c) > auth_client_bytes_max(c)) return false;
    return (c->session && !(cmd->flags & CMD_READONLY)) || user_memory_admit_command(c);
}

static bool runs_pausable_write(struct client *c, const struct command *cmd,
                                const struct cmd_args *a)
{
    if (cmd->flags & CMD_NOPAUSE) return false;
    if (cmd->kind == CMD_IS_EXEC) return multi_flags(c) & CMD_PAUSED;
    return multi_count(c) < 0 && dispatch_is_pausable_write(c->node, cmd, a);
}

static inline bool is_held(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    return (n->clients.writes_held && runs_pausable_write(c, cmd, a)) ||
           (!n->clients.has_start_settings && cluster_config_holds(n, cmd));
}

/* A node that has not joined, or that lacks a majority, holds commands for an unknown time. They
 * get the deadline of a request. Returns true if it has written an error. */
static bool reject_if_held_too_long(struct client *c, const struct command *cmd,
                                    const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    if (!is_held(c, cmd, a)) return false;
    bool is_late = order_is_late(&c->order, c->replies.seq + c->replies.count);
    if (!is_late && !node_due(n, client_next_deadline(c).at + HELD_WRITE_MARGIN)) return false;
    reply_fail(out, FAILURE_NO_LEADER);
    return true;
}

/* Postpones the command and returns true if it must wait: because of CLIENT PAUSE, because of
 * its user's limits, or because it may publish while subscribers are far behind. */
static bool must_pause(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    bool exec = cmd->kind == CMD_IS_EXEC;
    uint32_t flags = exec ? multi_flags(c) : cmd->flags;
    bool is_pause = n->now < n->clients.pause_until;
    bool paused = (is_pause && n->clients.pause_all && !(cmd->flags & CMD_NOPAUSE)) ||
                  (is_pause && runs_pausable_write(c, cmd, a)) || is_held(c, cmd, a);
    bool runs = exec || multi_count(c) < 0; /* otherwise the command is only queued */
    if (runs && paused)
        client_stall(c, CLIENT_WAIT_PAUSE);
    else if (runs && flags & CMD_PUBLISH && pubsub_is_lagging(n))
        client_stall(c, CLIENT_WAIT_SUBSCRIBERS);
    else if ((c->user->bytes_max && !fits_maxbytes(c, cmd)) ||
             (c->user->ops_max && !auth_rate_limit_admit(c)))
        client_stall(c, CLIENT_WAIT_USER_LIMIT);
    return c->wait;
}

static bool feature_needs_reply(const struct node *n, const struct command *cmd,
                                const struct cmd_args *a)
{
    FEATURE_FOR_EACH (n, f)
        if (f->scatter && f->scatter->needs_reply(cmd, a)) return true;
    return false;
}

/* A search of a single group is a plain read. It becomes a transaction after a split, or while it
 * waits for a backfill, so the client's later commands wait for it. */
static void dispatch_scatter(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct group *g = group_at_slot(c->node, 0);
    if (cmd->flags & CMD_WRITE || g != group_at_slot(c->node, SLOT_COUNT - 1) ||
        feature_needs_reply(c->node, cmd, a))
        txn_begin(c, cmd, a, false);
    else
        dispatch_routed(c, cmd, a, g, 0, false);
}

static void execute_local(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct reply *out)
{
    struct node *n = c->node;
    io_set_activity(n->io, cmd->name, UINT32_MAX);
    if (cmd->flags & CMD_FAST) return local_command(c, cmd, a, out);
    uint32_t queued = c->replies.count;
    uint64_t began = io_now(n->io);
    local_command(c, cmd, a, out);
    slice_measure(n);
    /* A command that has queued its own reply, such as EXEC, is timed where it is evaluated. */
    if (c->replies.count == queued) c->replies.compute_ns = n->slice.at - began;
}

/* In redirect mode, a node covers only its own slots. */
static bool scans_one_moment(const struct client *c, const struct command *cmd)
{
    const struct node *n = c->node;
    return scan_moment_accepts(cmd) && n->slot_group[0] != n->slot_group[SLOT_COUNT - 1] &&
           !c->readonly && !n->config.redirect &&
           node_cluster_version(n) >= SCAN_MOMENT_CLUSTER_VERSION;
}

/* Runs or queues an admitted command. Either writes its reply to `out`, or adds a pending entry to
 * the client's reply queue. */
static void execute(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    bool queues, struct reply *out)
{
    if (c->tracker && !queues) {
        struct cmd_args rest;
        const struct command *inner = command_unwrap(cmd, a, &rest);
        tracking_on_command(c, inner, &rest);
    }
    if (queues && queues_into_full_database(c, cmd)) {
        reply_fail(out, FAILURE_DATA_LIMIT);
        multi_mark_failed(c);
    } else if (queues) {
        if (!queue_moved(c, cmd, a)) multi_queue(c, cmd, a, out);
    } else if (cmd->flags & CMD_LOCAL) {
        if (c->session && cmd->kind == CMD_IS_ECHO && txn_session_fails_health_check(c, out))
            return;
        execute_local(c, cmd, a, out);
    } else if (c->session) {
        txn_session_command(c, cmd, a, out);
    } else if (cluster_config_is_code_change(cmd)) {
        cluster_config_change_code(c, cmd, a);
    } else if (cmd->flags & CMD_PUBLISH) {
        dispatch_publish(c, cmd, a);
    } else if (cmd->fanout == CMD_FANOUT_SCATTER) {
        dispatch_scatter(c, cmd, a);
    } else if (scan_txn_is_required(cmd) || scans_one_moment(c, cmd)) {
        txn_begin(c, cmd, a, false);
    } else if (cmd->fanout != CMD_FANOUT_NONE) {
        request_fanout(c, cmd, a);
    } else {
        if (c->watch_count && command_has(cmd, CMD_DELIVERS)) multi_note_delivery(c, cmd, a);
        dispatch_keyed(c, cmd, a, false, out);
    }
}

static void execute_scatter(struct client *c, const struct command *cmd, const struct cmd_args *a,
                            bool queues, struct reply *out)
{
    struct cmd_args changed = {0};
    FEATURE_FOR_EACH (c->node, f)
        if (f->scatter && f->scatter->rewrite(c, cmd, a, &changed)) break;
    execute(c, cmd, changed.v ? &changed : a, queues, out);
    mem_free(changed.v);
}

/* Any web page can make a browser send an HTTP request to this port, and the lines of its body
 * would run as inline commands. As in Redis, a POST or a Host header therefore closes the
 * connection before the body is parsed. Returns true if it did. */
static bool reject_http(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    struct bytes word = a->v[0];
    bool is_host = word.size >= 5 && bytes_equal_nocase(bytes_of(word.data, 5), "host:");
    if (!is_host && !bytes_equal_nocase(word, "post")) return false;
    if (rate_limit_admit(&n->access.http_warning_rate, n->now, 60000 * MS, 1))
        node_log(n, LOG_LEVEL_WARN,
                 "closed the connection from %s, which sent HTTP to the client port; this is a "
                 "misconfigured monitor or an attack through a web browser",
                 c->conn->peer);
    reply_error(out, "ERR Protocol error: this port speaks RESP, not HTTP");
    c->closing = true;
    return true;
}

/* Fetches what the command needs before it can run or be queued, which may replace arguments in
 * `a`. Reports a command that is ready to MONITOR and the audit log, with the arguments that the
 * client has `sent`. A command that is queued to run after the commit comes here again when it
 * runs. */
static enum resolve_result resolve_and_audit(struct client *c, const struct command *cmd,
                                             const struct cmd_args *sent, struct cmd_args *a)
{
    if (c->multi && multi_runs_after_commit(c, cmd)) return RESOLVE_READY;
    bool is_ready =
        cmd->kind == CMD_IS_PLAIN || (cmd->kind == CMD_IS_EXEC && !multi_calls_functions(c));
    enum resolve_result how = is_ready ? RESOLVE_READY : script_resolve(c, cmd, a);
    if (how != RESOLVE_READY) return how;
    if (c->multi && multi_must_run_early(c, cmd, a)) return RESOLVE_STALLED;
    if (c->node->config.callbacks.audit || monitor_is_on(c->node)) audit_command(c, cmd, sent);
    return RESOLVE_READY;
}

/* Resolves an admitted command and, if it is ready, runs or queues it. `inner` and `sent` are
 * without its wrapper. c->args stays as the client sent it, for SLOWLOG. */
static enum resolve_result start(struct client *c, const struct command *cmd,
                                 const struct command *inner, const struct cmd_args *sent,
                                 struct reply *out)
{
    struct cmd_args a = {c->args.v, c->args.count};
    bool is_copy = script_resolve_rewrites(inner);
    if (is_copy) a.v = mem_dup(a.v, a.count * sizeof *a.v);
    struct cmd_args rest = {a.v + a.count - sent->count, sent->count};
    enum resolve_result how = resolve_and_audit(c, inner, sent, &rest);
    if (how == RESOLVE_READY) {
        c->node->stats.commands++;
        c->commands++;
        c->last_command = cmd;
        if (cmd->kind == CMD_IS_EVALSHA) cmd = command_find(&a, NULL); /* it may now be EVAL */
        bool queues = is_queued_for_exec(c, cmd, inner->kind == CMD_IS_EXEC);
        OBSERVERS_CALL(c->node, command, c, inner, &rest);
        if (cmd->fanout == CMD_FANOUT_SCATTER)
            execute_scatter(c, cmd, &a, queues, out);
        else
            execute(c, cmd, &a, queues, out);
    }
    if (is_copy) mem_free(a.v);
    return how;
}

/* Queues the reply that starts at the offset `before`, unless the reply queue has grown beyond
 * `answers` entries. Returns false if the command must be dispatched again. */
static inline bool finish(struct client *c, uint32_t answers, size_t before)
{
    if (c->replies.count == answers) {
        if (c->read_index.repeats || c->wait == CLIENT_WAIT_LOGIN) return false;
        client_queue_reply(c, BARRIER_NONE, before);
    }
    return true;
}

/* Reports the error that starts at the offset `before` to the client's transaction, and queues it
 * unless the reply queue has grown beyond `answers` entries. As in Redis, a rejected EXEC ends its
 * transaction, or the next user of a pooled connection would get QUEUED. */
static __attribute__((noinline)) void note_error(struct client *c, const struct command *cmd,
                                                 const struct cmd_args *a, uint32_t answers,
                                                 size_t before)
{
    struct cmd_args rest;
    const struct command *inner = command_unwrap(cmd, a, &rest);
    bool is_queued = c->replies.count != answers;
    bool writes = inner && !is_queued && c->replies.failure &&
                  failure_outcome(c->replies.failure) == OUTCOME_DROPPED &&
                  runs_pausable_write(c, inner, &rest);
    struct parsed_reply error =
        reply_parse(bytes_of(c->replies.buf.data + before, c->replies.buf.size - before));
    enum failure why =
        is_queued ? client_reply_at(c, c->replies.count - 1)->failure : c->replies.failure;
    if (why) error.failure = why;
    if (multi_count(c) < 0)
        txn_session_on_error(c, inner, &rest, error);
    else if (inner && inner->kind == CMD_IS_EXEC)
        multi_abandon(c);
    if (!writes) return;
    /* The reply queue does not know the command of a write that was not admitted. */
    client_queue_reply(c, BARRIER_NONE, before);
    order_note_outcome(&c->order, c->replies.seq + answers, OUTCOME_DROPPED,
                       client_failure_facts(c, inner) | ORDER_WRITES);
}

static void note_rejection(struct client *c)
{
    c->node->stats.commands++;
    c->commands++;
    script_reset_lookup(c);
    restore_cancel(c);
    multi_mark_failed(c);
}

static bool dispatch(struct client *c, const struct command *cmd)
{
    struct cmd_args a = {c->args.v, c->args.count}, rest;
    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size;
    uint32_t answers = c->replies.count;
    const struct command *inner = command_unwrap(cmd, &a, &rest);
    bool exec = inner && inner->kind == CMD_IS_EXEC;
    enum resolve_result how = RESOLVE_REJECTED;

    if (must_read_first(c)) return false;
    c->last_command = NULL;
    c->replies.counted = inner;
    bool rejected = cmd ? exec && multi_reject_exec_args(c, &rest, &out) : reject_http(c, &a, &out);
    if (!rejected && is_admitted(c, cmd, &a, &out) &&
        !reject_if_held_too_long(c, inner, &rest, &out))
        how = waits_for_order(c, cmd, inner, &rest) || must_pause(c, inner, &rest)
                  ? RESOLVE_STALLED
                  : start(c, cmd, inner, &rest, &out);
    if (how == RESOLVE_STALLED) return false;
    if (how == RESOLVE_REJECTED) note_rejection(c);
    if (c->replies.buf.size > before && c->replies.buf.data[before] == '-')
        note_error(c, cmd, &a, answers, before);
    if (c->tracker && multi_count(c) < 0 && !(cmd && cmd->parent && cmd->flags & CMD_LOCAL))
        c->tracker->caching = false;
    return finish(c, answers, before);
}

bool dispatch_reject_incomplete(struct client *c, struct bytes input)
{
    struct bytes first[INCOMPLETE_ARGS_MAX] = {}; /* those that have not arrived are empty */
    struct cmd_args a = {first, c->args.expected}, rest;
    if (a.count > INCOMPLETE_ARGS_MAX) a.count = INCOMPLETE_ARGS_MAX;
    if (c->needs_auth || !c->args.have) return false;
    for (uint32_t i = 0; i < a.count && i < c->args.have; i++)
        first[i] = bytes_of(input.data + c->args.spans[i].at, c->args.spans[i].size);
    const struct command *cmd = command_find(&a, NULL), *inner = command_unwrap(cmd, &a, &rest);
    if (!inner || !budget_applies_to(inner) || rest.count < 2 || must_read_first(c)) return false;

    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size;
    uint32_t answers = c->replies.count;
    c->last_command = NULL;
    c->replies.counted = inner;
    c->node->stats.refused_memory++;
    reply_fail(&out, FAILURE_MEMORY_BUDGET);
    note_rejection(c);
    note_error(c, cmd, &a, answers, before);
    if (c->tracker && multi_count(c) < 0) c->tracker->caching = false;
    return finish(c, answers, before);
}

/* Continues a read that has waited at a follower. It has been counted and audited, but its user's
 * permissions and its route may have changed. */
static bool dispatch_again(struct client *c, const struct command *cmd)
{
    struct cmd_args a = {c->args.v, c->args.count};
    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size;
    uint32_t answers = c->replies.count;
    if (c->user->bytes_max && !user_memory_admit_command(c))
        return client_stall(c, CLIENT_WAIT_USER_LIMIT), false;
    c->read_index.repeats = false;
    c->read_index.attempts++;
    if (is_admitted(c, cmd, &a, &out)) dispatch_keyed(c, cmd, &a, false, &out);
    if (!finish(c, answers, before)) return false;
    c->read_index.attempts = 0;
    return true;
}

static bool dispatch_parsed(struct client *c, const struct command *cmd)
{
    struct crash_note note = {cmd ? cmd->name : NULL, cmd ? cmd->parent : NULL};
    crash_note_push(&note);
    bool taken = c->read_index.repeats ? dispatch_again(c, cmd) : dispatch(c, cmd);
    crash_note_pop(&note);
    return taken;
}

bool dispatch_command(struct client *c, const struct command *cmd)
{
    if (c->exec_tail) return multi_tail_step(c, dispatch_parsed);
    return dispatch_parsed(c, cmd) && !c->exec_tail;
}

/* ---- commands with their own requests ---- */

void request_sleep(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   uint64_t ns)
{
    struct request *r = client_queue_request(c);
    request_set_command(r, cmd, a, c->version);
    r->group = UINT32_MAX;
    request_set_state(r, REQUEST_RUNNING);
    r->frontend.purpose = PURPOSE_SLEEP;
    request_set_deadline(r, deadline_fixed(c->node->now + ns));
}

void request_trace(struct client *c, const struct cmd_args *a, struct reply *out)
{
    uint32_t skip = 1 + trace_wants_fields(a);
    enum trace_form form = trace_wants_fields(a) ? TRACE_FIELDS : TRACE_TEXT;
    struct cmd_args inner = {a->v + skip, a->count - skip};
    const struct command *cmd = command_find(&inner, NULL);
    if (cmd->kind == CMD_IS_EXEC)
        multi_send_exec(c, form, (struct cmd_args){0}, out);
    else
        dispatch_keyed(c, cmd, &inner, form, out);
}

bool frontend_on_reply(struct request *r)
{
    if (r->failure.why && r->client->session && r->command->flags & CMD_LOCAL)
        txn_session_on_error(r->client, r->command, &r->args, request_result(r));
    if (r->client->tracker) tracking_on_reply(r);
    if (r->frontend.purpose == PURPOSE_WATCH) multi_on_watch_reply(r);
    if (r->frontend.purpose == PURPOSE_SELECT) multi_on_exec_reply(r);
    if (r->command->fanout == CMD_FANOUT_SCATTER)
        FEATURE_FOR_EACH (r->node, f)
            if (f->scatter) f->scatter->on_reply(r);
    return blocked_on_reply(r);
}
