/* Client connections.
 *
 * Commands are parsed from the input one after another. Each gets an entry in the client's reply
 * queue. Replies are sent in order, each as soon as the writes that it depends on are chosen.
 * Replies of commands that were evaluated on this node wait in one buffer, and other replies wait
 * in their requests.
 *
 * Many clients write a whole pipeline before they read the first reply, and some never read. Both
 * are handled in the same way. Once CLIENT_REPLY_BYTES_MAX bytes of replies are waiting, the node
 * stops running the client's commands, but keeps reading up to CLIENT_INPUT_BYTES_MAX bytes of
 * input. A client that reaches that limit and reads no reply for CLIENT_STUCK_NS is deadlocked, so
 * its connection is closed. */
#include "node/frontend/client_bus.h"
#include "node/router/order_waiver.h"
#include "node/frontend/wind_down.h"
#include "node/frontend/observer.h"
#include "node/frontend/pipeline_order.h"
#include "node/frontend/reserved.h"
#include "node/frontend/user_memory.h"
#include "node/core/settings.h"
#include "node/router/prefetch.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/evaluation.h"
#include "node/frontend/cut_read.h"
#include "node/router/window.h"

#include <stdio.h>

#define CLIENT_INPUT_BYTES_MAX (64u << 20)
/* input buffered for a client with at most this many unsent reply bytes (limit_paused_input) */
#define READER_INPUT_BYTES_MAX   (1u << 20)
#define READER_BACKLOG_BYTES_MAX (64u << 10)
/* Bytes of an incomplete request above which the memory budget applies. A command that the budget
 * does not reject may have REQUEST_LARGE, until the node has used its reserve too. */
#define REQUEST_SMALL             (1u << 10)
#define REQUEST_LARGE             (1u << 20)
#define UNAUTHENTICATED_BYTES_MAX (16u << 10) /* per request before AUTH */
#define CLIENT_STUCK_NS           (10000 * MS)
#define CLIENTS_TICK_NS           (1000 * MS)
/* the parser's arrays are freed after a command with more arguments */
#define PARSER_ARGS_KEPT_MAX 1024
/* for all clients; above it, clients with more input must yield */
#define ITERATION_COMMANDS_MAX 4096
/* commands that a client may still run before it yields */
#define ITERATION_COMMANDS_PER_CLIENT 64

/* ---- replies ---- */

static void request_finish(struct client *c, struct request *r, bool silent)
{
    size_t size = r->reply.size, less = c->requests.reply_expected - c->requests.reply_expected / 8;
    bool may_repeat = size >= PUSH_BODY_BYTES_MIN && r->frontend.blocked;
    if (!silent)
        may_repeat ? push_send_reply(c, &r->reply) : buf_move(io_conn_out(c->conn), &r->reply);
    c->requests.reply_expected = size > less ? size : less;
    ASSERT(c->requests.count > 0 && c->requests.bytes >= r->charge.args_bytes);
    c->requests.count--;
    c->requests.bytes -= r->charge.args_bytes;
    client_reserve_reply(r, 0);
    request_free(r);
}

/* Returns true if the connection must be closed instead of sending the reply. */
static bool closes_on_failure(struct client *c, const struct queued_reply *a, enum failure why)
{
    const struct command *cmd = a->command;
    if (!cmd || !failure_closes_connection(why)) return false;
    /* Libraries take a close for a changed key, or resend the transaction without its WATCH. */
    if (c->replies.seq < c->watched_exec_end) return false;
    if (why != FAILURE_POP_ABANDONED && wind_down_follows_write(c, c->replies.seq)) return false;
    c->in_doubt = cmd->flags & CMD_SCRIPT || cmd->kind == CMD_IS_EXEC || cmd->blocks_on;
    return c->in_doubt;
}

/* Call before the first queued reply is sent, if its command has failed. Returns false if the
 * connection must be closed instead. */
static __attribute__((noinline)) bool note_failure(struct client *c, const struct queued_reply *a,
                                                   enum failure why)
{
    const struct node_callbacks *hooks = &c->node->config.callbacks;
    if (hooks->on_failure && a->command)
        hooks->on_failure(hooks->ctx,
                          &(struct node_failure){why, a->command->name, c->node->now - a->began});
    if (failure_outcome(why) == OUTCOME_UNKNOWN) {
        c->node->stats.unknown++;
        c->read_index.had_unknown = true;
    }
    if (closes_on_failure(c, a, why)) return false;
    /* A write that the node has held back has waited before its entry was made. */
    bool timed_out = c->node->now - a->began + a->waited_ms * MS >= DEADLINE_BUDGET_NS / 2 ||
                     (!a->request && why == FAILURE_NO_LEADER);
    pipeline_order_note_failure(c, timed_out);
    return true;
}

/* The common end of every command, whichever way it has taken. Returns false if the connection must
 * be closed instead of sending the reply. */
static inline bool end_command(struct client *c, const struct queued_reply *a, enum failure why,
                               struct bytes reply)
{
    if (why != FAILURE_POP_ABANDONED) command_stats_record(c, a, reply); /* its client has left */
    return !why || note_failure(c, a, why);
}

static bool send_request_reply(struct client *c, const struct queued_reply *a)
{
    struct request *r = a->request;
    if (r->state != REQUEST_DONE) return false;
    bool publishes = r->messages.size || c->replies.publishing.receipt.round;
    if (publishes && !publish_order_may_reply(c)) return false;
    if (!end_command(c, a, r->failure.why, buf_bytes(&r->reply))) return false;
    request_finish(c, r, a->silent);
    return true;
}

/* Replies for a command that this node has evaluated, and that its group has not confirmed. It
 * times out even if the log cannot be written and no other replica can take over. */
static bool send_unconfirmed(struct client *c, const struct queued_reply *a,
                             enum barrier_state state)
{
    uint32_t facts = client_failure_facts(c, a->evaluated_command);
    /* G6: a write that has changed nothing stands if a write behind it is applied. */
    bool may_stand = state != BARRIER_NOT_DONE &&
                     (!a->barrier.read_seq || (facts & ORDER_WRITES && c->replies.count > 1));
    enum failure why = may_stand ? FAILURE_LEADER_LOST : FAILURE_LEADER_CHANGED;
    if (state == BARRIER_WAIT) why = may_stand ? FAILURE_TIMEOUT_WRITE : FAILURE_TIMEOUT_READ;
    enum outcome outcome = failure_outcome(why);
    order_note_outcome(&c->order, c->replies.seq, outcome, facts);
    SCOPED_BUF error = {0};
    reply_fail(&(struct reply){&error, c->version}, why);
    if (!end_command(c, a, why, buf_bytes(&error))) return false;
    c->node->stats.not_done += outcome == OUTCOME_DROPPED;
    if (!a->silent) buf_append_bytes(io_conn_out(c->conn), buf_bytes(&error));
    return true;
}

static bool send_buffered_reply(struct client *c, const struct queued_reply *a)
{
    struct bytes reply = bytes_of(c->replies.buf.data + c->replies.buf_at, a->size);
    enum barrier_state state = barrier_state(c->node, &a->barrier);
    if (state == BARRIER_WAIT && c->node->now < client_reply_deadline(a).at) return false;
    if (state != BARRIER_READY) return send_unconfirmed(c, a, state);
    if (!end_command(c, a, a->failure, reply)) return false;
    if (!a->silent) buf_append_bytes(io_conn_out(c->conn), reply);
    return true;
}

/* Moves the first queued reply to the connection. Returns false if it cannot be sent yet. */
static bool send_next_reply(struct client *c)
{
    struct queued_reply *a = &c->replies.item[c->replies.head];
    if (!(a->request ? send_request_reply(c, a) : send_buffered_reply(c, a))) return false;
    c->replies.buf_at += a->size;
    c->replies.args_buf_at += a->args_size;
    c->replies.head = (c->replies.head + 1) & (c->replies.capacity - 1);
    c->replies.count--;
    c->replies.seq++;
    order_note_replied(&c->order);
    if (c->output.held) push_on_reply_sent(c, c->replies.seq - 1);
    if (c->tracker) tracking_on_reply_sent(c);
    c->output.progress_at = c->replies.advanced_at = c->node->now;
    return true;
}

/* Returns true if nothing can be sent before request_done puts the client back on node->waiting.
 * That list is walked in most iterations of the event loop, and thousands may be queued. */
static bool is_dormant(const struct client *c)
{
    const struct request *r = client_first_request(c);
    bool has_owner = c->replies.count == 1 && r && r->state != REQUEST_DONE && r->owner.timer;
    return c->replies.count == 0 || has_owner || blocked_is_waiting(r);
}

/* Sets how much input the node buffers while the client is paused. A large buffer prevents a
 * deadlock with a client that sends its whole pipeline before it reads, and lets the node see the
 * end of the stream behind a blocking command. Any other client only waits for the node, so its
 * input stays in the socket, where it slows the client down and uses none of the memory budget. */
static void limit_paused_input(struct client *c)
{
    const struct request *holder = client_holding_request(c);
    bool blocks = holder && holder->command->blocks_on;
    bool unread = io_conn_backlog(c->conn) > READER_BACKLOG_BYTES_MAX;
    size_t bytes = blocks || unread ? CLIENT_INPUT_BYTES_MAX : READER_INPUT_BYTES_MAX;
    if (bytes > auth_client_bytes_max(c)) bytes = auth_client_bytes_max(c);
    if (c->needs_auth) bytes = 0;
    bool raised = bytes > c->conn->paused_input_max;
    io_conn_set_paused_input_max(c->conn, bytes);
    if (raised && c->paused) io_conn_pause(c->conn, true); /* makes the backend read again */
}

void client_flush_replies(struct client *c)
{
    bool sent = false;
    client_requeue_lost(c);
    size_t before = io_conn_backlog(c->conn);
    while (c->replies.count && io_conn_backlog(c->conn) <= IO_OUT_HIGH && send_next_reply(c))
        sent = true;
    slice_spend(c->node, 0, io_conn_backlog(c->conn) - before);
    if (sent) request_wake_next(c);
    buf_drop_consumed(&c->replies.buf, &c->replies.buf_at);
    buf_drop_consumed(&c->replies.args_buf, &c->replies.args_buf_at);
    if (is_dormant(c)) list_remove(&c->waiting);
    if (c->in_doubt || (c->closing && c->replies.count == 0)) {
        client_disconnect(c, true);
        return;
    }
    user_memory_update(c);
    client_update_pause(c);
    if (c->paused) limit_paused_input(c);
}

/* ---- the connection ---- */

/* Closes the oldest unauthenticated connection, to make space for a new one. */
static void evict_unauthenticated(struct node *n)
{
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (c->needs_auth && !c->reserved) return client_disconnect(c, false);
}

struct client *client_new(struct node *n, struct io_conn *conn)
{
    struct client *c = mem_zalloc(sizeof *c);
    c->node = n;
    c->conn = conn;
    c->id = client_new_id(n);
    c->version = 2;
    c->labels.on_sentinel_port = conn && conn->handler == &sentinel_port_handler;
    c->labels.on_lane_port = conn && conn->handler == &lane_port_handler;
    list_init(&c->monitor);
    auth_begin(c);
    c->created_at = c->active_at = n->now;
    c->created_ms = n->wall_ms;
    list_push(&n->clients.all, &c->link);
    map_put(&n->clients.by_id, c->id, c);
    list_init(&c->waiting);
    list_init(&c->read_index.link);
    n->clients.count++;
    io_conn_set_user(conn, c);
    conn->is_one_of_many = true;
    io_conn_set_limit(conn, RESP_REQUEST_MAX + 1024);
    return c;
}

static void note_rejected(struct node *n, const struct io_conn *conn)
{
    n->stats.rejected++;
    audit_event(n, NULL, "rejected", (struct bytes[]){bytes_str(conn->peer)}, 1);
}

static void client_opened(void *ctx, struct io_conn *conn)
{
    struct node *n = ctx;
    node_begin_event(n);
    const char *refusal = auth_connection_error(n, conn);
    if (refusal) {
        note_rejected(n, conn);
        reply_error(&(struct reply){io_conn_out(conn), 2}, refusal);
        io_conn_close(conn, true);
        return;
    }
    if (reserved_is_needed(n)) evict_unauthenticated(n);
    bool is_reserved = reserved_is_needed(n);
    struct client *displaced = is_reserved ? reserved_to_displace(n, conn) : NULL;
    if (displaced) client_disconnect(displaced, reserved_reject(displaced));
    struct client *c = client_new(n, conn);
    if (is_reserved) reserved_set(c, RESERVED_PROBATION);
    n->stats.connections++;
    audit_event(n, c, "connect", NULL, 0);
}

static void client_destroy(struct client *c)
{
    struct node *n = c->node;
    if (!c->conn->ended && !n->lifecycle.dead) abandon_if_timed_out(c);
    OBSERVERS_CALL(n, disconnect, c);
    if (c->reserved == RESERVED_PROBATION && !n->lifecycle.dead) {
        note_rejected(n, c->conn);
        OBSERVERS_CALL(n, rejection, n, NULL);
    }
    reserved_set(c, RESERVED_NO);
    if (!n->lifecycle.dead) publish_order_client_gone(c);
    if (login_winds_down(c) && !n->lifecycle.dead) {
        n->access.login_closes++;
        audit_event(n, c, "login-ended", NULL, 0);
    }
    login_set(c, NULL);
    request_client_gone(n, c);
    user_memory_forget(c);
    auth_end(c);
    list_remove(&c->monitor);
    txn_session_free(c);
    subscriber_free(c);
    tracking_end(c);
    push_client_gone(c);
    (void)map_remove(&n->clients.by_id, c->id);
    (void)map_remove(&n->frontend.client_bus->listeners, c->id);
    script_client_closed(c);
    restore_cancel(c);
    client_wait_end(c);
    list_remove(&c->link);
    list_remove(&c->waiting);
    list_remove(&c->read_index.link);
    cut_read_end(c);
    n->clients.count--;
    io_conn_set_user(c->conn, NULL);
    resp_args_deinit(&c->args);
    buf_deinit(&c->replies.buf);
    buf_deinit(&c->replies.args_buf);
    buf_deinit(&c->labels.name);
    buf_deinit(&c->labels.lib_name);
    buf_deinit(&c->labels.lib_version);
    multi_free(c);
    mem_free(c->replies.item);
    mem_free(c->order.command);
    mem_free(c->written.bits);
    mem_free(c->follower_reads.floors);
    mem_free(c);
}

void client_disconnect(struct client *c, bool flush)
{
    struct io_conn *conn = c->conn;
    client_destroy(c);
    io_conn_close(conn, flush);
}

/* Queues the error that starts at the offset `before` as the connection's last reply. */
static void close_after_error(struct client *c, size_t before)
{
    c->last_command = c->replies.counted = NULL;
    c->reply_mode = CLIENT_REPLY_ON;
    client_queue_reply(c, BARRIER_NONE, before);
    c->closing = true;
}

/* If the input is invalid or too large, queues an error, marks the client to be closed and returns
 * true. `size` is the result of resp_parse for the `left` unparsed bytes. */
static bool reject_bad_input(struct client *c, int64_t size, size_t left)
{
    if (size > 0 && size <= UNAUTHENTICATED_BYTES_MAX && !c->needs_auth) return c->closing;
    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size, bytes = size ? (size_t)size : left;
    if (size < 0)
        reply_errorf(&out, "ERR %s", c->args.error);
    else if (c->needs_auth && bytes > UNAUTHENTICATED_BYTES_MAX)
        reply_failf(&out, FAILURE_LIMIT,
                    "Protocol error: unauthenticated request of more than 16 KiB; send AUTH first");
    else if (c->needs_auth && io_conn_backlog(c->conn) + before > UNAUTHENTICATED_BYTES_MAX)
        reply_failf(&out, FAILURE_NOAUTH, "Authentication required; the connection is closed.");
    else if (bytes > node_size_limit(c->node, RESP_REQUEST_MAX))
        reply_failf(
            &out, FAILURE_LIMIT,
            "Protocol error: too big request (the limit is %zu MiB); send the data in parts",
            node_size_limit(c->node, RESP_REQUEST_MAX) >> 20);
    else
        return c->closing;
    close_after_error(c, before);
    return true;
}

/* Stops reading this client's commands. Its remaining input is delivered again in the next loop
 * iteration. */
static void yield_to_other_clients(struct client *c)
{
    io_conn_pause(c->conn, true);
    io_conn_pause(c->conn, false);
}

/* ---- CLIENT PAUSE ---- */

static void clients_unpause(struct node *n)
{
    if (!n->clients.postponed_count || !node_due(n, n->clients.pause_until)) return;
    LIST_FOR_EACH_SAFE (struct client, c, &n->clients.all, link)
        if (client_wait_is_postponement(c->wait) && !user_memory_is_queued(c))
            client_resume(c, c->wait);
}

/* Discards input that belongs to a rejected command. Returns the number of bytes. */
static size_t discard_rejected(struct client *c, struct bytes in)
{
    int64_t size = resp_skip(&c->rejected, in);
    if (size >= 0) return (size_t)size;
    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size;
    reply_error(&out, "ERR Protocol error: invalid bulk length");
    close_after_error(c, before);
    c->rejected = (struct resp_skip){};
    return in.size;
}

/* Call while memory is short. Thousands of clients may each be sending a request, so the node
 * cannot wait for the end of one before it rejects it. */
static void reject_incomplete(struct client *c)
{
    struct window *w = c->window;
    struct bytes in = bytes_of(w->input.data + w->at, w->input.size - w->at);
    if (dispatch_reject_incomplete(c, in)) {
        size_t at = resp_skip_begin(&c->rejected, &c->args);
        w->at = w->end = w->at + at + discard_rejected(c, bytes_of(in.data + at, in.size - at));
    } else if (!c->wait &&
               (in.size > node_size_limit(c->node, REQUEST_LARGE) || budget_is_exceeded(c->node))) {
        struct reply out = client_reply_writer(c);
        size_t before = c->replies.buf.size;
        reply_fail(&out, FAILURE_MEMORY_BUDGET);
        close_after_error(c, before);
        w->at = w->end = w->input.size;
    }
}

/* Returns false if the input has no further complete and valid command. */
static bool parse_next(struct client *c)
{
    struct window *w = c->window;
    int64_t size = window_next(c);
    size_t left = w->input.size - w->at;
    if (reject_bad_input(c, size, left)) {
        w->at = w->end = w->input.size;
        return false;
    }
    if (size == 0 && left > REQUEST_SMALL && !budget_available(c->node))
        reject_incomplete(c);
    else if (size == 0 && c->user->bytes_max && !user_memory_admit_input(c, left))
        client_stall(c, CLIENT_WAIT_USER_LIMIT);
    if (size) c->replies.request_bytes = (uint32_t)size;
    return size;
}

/* Call after the dispatch of a command that may write. */
static void note_write(struct client *c, bool taken)
{
    c->input.pipelines |= !c->multi && window_has_more(c);
    if (taken && !c->input.first_write_end && (!c->multi || multi_count(c) < 0))
        c->input.first_write_end = c->replies.seq + c->replies.count;
}

/* Dispatches commands until the client must wait or yield. Returns the bytes that it has consumed.
 */
static size_t dispatch_input(struct client *c, struct bytes in)
{
    struct node *n = c->node;
    struct window w = {in};
    uint32_t commands = 0;
    /* part of the time slice that is left for other clients */
    int64_t reserved_ns = n->slice.left_ns / (slice_is_over(n) ? 1 : 2);
    c->window = &w;
    while (w.at < in.size && !client_wait_reason(c) && !n->lifecycle.dead) {
        if ((n->clients.iteration_commands >= ITERATION_COMMANDS_MAX &&
             commands >= ITERATION_COMMANDS_PER_CLIENT) ||
            n->slice.left_ns < reserved_ns) {
            yield_to_other_clients(c);
            break;
        }
        if (!parse_next(c)) break;
        bool is_last = wind_down_is_active(c) && !window_has_more(c) &&
                       !(w.command && w.command->flags & CMD_NOAUTH && !login_has_ended(c));
        if (is_last && !wind_down_input_has_paused(c) && !c->conn->ended) {
            window_finish(c, false);
            break;
        }
        /* A command or transaction that arrives alone is not part of an earlier pipeline. */
        if (c->input.is_first && !window_has_more(c)) c->input.first_write_end = 0;
        bool taken = !c->args.count || dispatch_command(c, w.command);
        if (taken && (!c->multi || multi_count(c) < 0)) c->input.is_first = false;
        c->closing |= taken && is_last;
        if (w.command &&
            (w.command->flags & (CMD_WRITE | CMD_SCRIPT) || w.command->kind == CMD_IS_EXEC))
            note_write(c, taken);
        if (taken)
            c->requests.held_since = c->requests.began_at = 0;
        else if (!c->requests.held_since)
            c->requests.held_since = n->now;
        if (!taken && c->read_index.repeats)
            reserved_ns = INT64_MAX; /* it yields, unless it waits */
        window_finish(c, taken);
        commands++;
        n->clients.iteration_commands++;
    }
    if (commands && order_is_held(&c->order) && window_has_more(c))
        prefetch_pipeline(c, &client_holding_request(c)->fetch);
    window_close(c);
    return w.at;
}

static size_t discard_input(struct client *c, struct bytes in)
{
    size_t done = discard_rejected(c, in);
    c->active_at = c->node->now;
    c->in_bytes += done;
    c->node->stats.net_in += done;
    if (!c->rejected.args && done < in.size) yield_to_other_clients(c); /* to get the rest again */
    client_update_pause(c);
    return done;
}

static size_t client_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct node *n = ctx;
    struct client *c = conn->user;

    node_begin_event(n);
    io_set_activity(n->io, "reading client commands", UINT32_MAX);
    if (!c) return in.size; /* the connection was rejected and is closing */
    wind_down_on_input(c, in.size);
    if (c->rejected.args) return discard_input(c, in);
    if (login_has_ended(c)) {
        login_search_input(c, in);
        if (client_wait_reason(c)) return client_update_pause(c), 0; /* see close_after_login */
    }
    client_requeue_lost(c);
    cluster_config_admit(c);
    c->active_at = n->now;
    client_update_order(c);
    size_t done = dispatch_input(c, in);
    if (c->args.capacity > PARSER_ARGS_KEPT_MAX && !c->args.expected) resp_args_deinit(&c->args);
    order_note_parsed(&c->order, done, done < in.size);
    if (conn->ended) blocked_client_ended(c); /* a blocking command may have started only now */
    c->in_bytes += done;
    n->stats.net_in += done;
    user_memory_update(c);
    limit_paused_input(c);
    if (c->closing &&
        c->replies.count == 0) { /* QUIT with nothing in flight: the out-buffer has the OK */
        client_disconnect(c, true);
        return in.size;
    }
    client_update_pause(c);
    return done;
}

static void client_drained(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin_event(ctx);
    if (!c) return;
    user_memory_update(c); /* records the progress before the output is refilled */
    /* a command may have been waiting for the output to drain */
    request_wake_next(c);
    client_flush_replies(c);
}

/* The client has closed or half-closed its connection; TCP does not show which. As in Redis, its
 * commands run and get replies up to the first one that blocks, unless it has timed out. */
static void client_ended(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin_event(ctx);
    if (!c) return;
    abandon_if_timed_out(c);
    blocked_client_ended(c);
    client_update_pause(c);
}

static void client_closed(void *ctx, struct io_conn *conn, int error)
{
    (void)error;
    node_begin_event(ctx);
    if (conn->user) client_destroy(conn->user);
}

/* Returns true if the client has filled its input buffer and has read no reply for
 * CLIENT_STUCK_NS. */
static bool is_stuck(struct client *c)
{
    size_t unread = io_conn_backlog(c->conn);
    bool full = c->paused && unread && !io_conn_reads_while_paused(c->conn);
    if (full && unread == c->output.unread_bytes)
        return c->node->now - c->output.progress_at > CLIENT_STUCK_NS;
    c->output.unread_bytes = unread;
    c->output.progress_at = c->node->now;
    return false;
}

static void close_stuck(struct client *c)
{
    struct node *n = c->node;
    struct io_conn *conn = c->conn;
    node_log(n, LOG_LEVEL_WARN,
             "closing client %llu at %s: it has sent %zu MiB of commands without reading the "
             "pending replies; the client should use smaller pipelines",
             (unsigned long long)c->id, conn->peer, conn->input_bytes >> 20);
    reply_error(
        &(struct reply){io_conn_out(conn), c->version},
        "ERR closed: too many requests were sent before any reply was read; use smaller pipelines");
    n->stats.slow_clients_closed++;
    OBSERVERS_CALL(n, dropped_reader, c, io_conn_backlog(conn));
    client_disconnect(c, true);
}

static void close_marked(struct client *c)
{
    node_log(c->node, LOG_LEVEL_WARN, "closing client %llu at %s: %s", (unsigned long long)c->id,
             c->conn->peer, c->close_reason);
    client_disconnect(c, false);
}

/* Returns true if the client has exceeded the idle timeout (CONFIG SET timeout) and is not waiting
 * for anything. */
static bool is_idle(const struct client *c)
{
    uint64_t timeout_ns = (uint64_t)setting_number(c->node, SETTING_IDLE_TIMEOUT_S) * 1000 * MS;
    return timeout_ns && !c->replies.count && !c->session && !c->wait && !c->subscriber &&
           c->node->now - c->active_at > timeout_ns;
}

/* Spreads the checks of blocked clients over 16 ticks. There may be thousands of them, and only a
 * disconnect needs to be noticed. */
static bool is_recheck_due(const struct client *c)
{
    return (c->node->now / CLIENTS_TICK_NS + c->id) % 16 == 0;
}

void wind_down_step(struct client *c)
{
    bool has_input = c->conn->input_bytes;
    if (!wind_down_is_active(c) || !wind_down_input_has_paused(c)) return;
    if (login_has_ended(c) ? !has_input || c->args.expected : !has_input && !c->replies.count) {
        c->closing = true;
        client_flush_replies(c);
    } else if (has_input && !c->paused) {
        yield_to_other_clients(c); /* runs the last command */
    }
}

/* Takes the next step towards closing a client whose login winds down (login.h). */
static void close_after_login(struct client *c)
{
    const struct client_login *l = c->login;
    bool has_ended = login_has_ended(c), has_input = c->conn->input_bytes;
    if (c->node->now >= l->ends_at + LOGIN_DRAIN_NS) return client_disconnect(c, false);
    node_schedule_tick(c->node, c->node->now);
    if (has_ended && !l->was_searched && !c->closing && has_input && client_wait_reason(c)) {
        c->paused = false; /* so that client_data sees the input, and pauses the client again */
        io_conn_pause(c->conn, false);
    } else if (blocked_is_waiting(client_first_request(c))) {
        if (has_ended) client_disconnect(c, true);
    } else {
        wind_down_step(c);
    }
}

void clients_tick(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct client_login, l, &n->access.ended_logins, link)
        close_after_login(l->client);
    user_memory_tick(n);
    clients_unpause(n);
    if (!node_every(n, &n->clients.tick_at, CLIENTS_TICK_NS)) return;
    if (node_row(n, n->identity.node)->state == RING_NODE_DRAINING)
        (void)shutdown_notify_clients(n);
    LIST_FOR_EACH_SAFE (struct client, c, &n->clients.all, link) {
        user_memory_update(c);
        blocked_end_if_cut_off(c);
        push_tick(c);
        if (is_stuck(c))
            close_stuck(c);
        else if (c->close_reason)
            close_marked(c);
        else if (is_idle(c))
            client_disconnect(c, true);
        else if (c->reserved && reserved_has_expired(c))
            client_disconnect(c, reserved_reject(c));
        else if (c->paused && (!blocked_is_waiting(client_holding_request(c)) || is_recheck_due(c)))
            io_conn_pause(c->conn, true); /* there may be memory to buffer more input now */
    }
}

const struct io_handler client_handler = {.opened = client_opened,
                                          .data = client_data,
                                          .drained = client_drained,
                                          .closed = client_closed,
                                          .ended = client_ended};
const struct io_handler lane_port_handler = {.opened = client_opened,
                                             .data = client_data,
                                             .drained = client_drained,
                                             .closed = client_closed,
                                             .ended = client_ended};
const struct io_handler sentinel_port_handler = {.opened = client_opened,
                                                 .data = client_data,
                                                 .drained = client_drained,
                                                 .closed = client_closed,
                                                 .ended = client_ended};
