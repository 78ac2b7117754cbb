/* Client connections. Requests are taken off the input one after another; each gets an answer in a
 * ring, in order, and answers leave in order as soon as what they saw is chosen. Replies of
 * commands that were evaluated here wait in one buffer; others in their request.
 *
 * Many clients write a whole pipeline before they read the first reply, and some never read. Both
 * are served alike: once CLIENT_REPLIES_MAX of replies wait for a client nothing more is done for
 * it, but what it asks is read on and kept, CLIENT_ASKED_MAX bytes, until replies leave. Who is
 * there, and takes no reply for CLIENT_STUCK, will never: its connection is closed. */
#include "node/frontend/frontend.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <stdio.h>

#define ANSWER_DEADLINE    (10000 * MS)
#define CLIENT_ASKED_MAX   (64u << 20)
#define REQUEST_LARGE      (1u << 20)  /* of one that is not here in full */
#define STRANGER_MAX       (16u << 10) /* bytes of a request before AUTH */
#define CLIENT_STUCK       (10000 * MS)
#define CLIENTS_LOOK_EVERY (1000 * MS)
#define TURN_COMMANDS      4096 /* of all clients; then those that have more give way to others, */
#define TURN_COMMANDS_EACH 64   /* each after so many */

/* ---- answers ---- */

static void request_finish(struct client *c, struct request *r, struct buf *out, bool silent)
{
    size_t size = r->reply.size, less = c->reply_expected - c->reply_expected / 8;
    if (!silent) buf_move(out, &r->reply);
    c->reply_expected = size > less ? size : less;
    ASSERT(c->async > 0 && c->async_bytes >= r->counted);
    c->async--;
    c->async_bytes -= r->counted;
    client_reserve(r, 0);
    request_free(r);
}

/* It was given up. Job libraries take any error of a script, a transaction or a pop for a failed
 * job, or end of it; a closed connection they can bear. */
static bool hangs_up(struct client *c, const struct answer *a)
{
    const struct command *cmd = a->command;
    c->in_doubt = cmd->flags & CMD_SCRIPT || cmd->kind == CMD_IS_EXEC || cmd->awaits;
    return c->in_doubt;
}

static const char *failure_text(enum hold_state state, bool timed_out)
{
    if (state == HOLD_UNKNOWN) return timed_out ? TEXT_SLOW_WRITE : TEXT_UNKNOWN;
    return timed_out ? TEXT_SLOW_READ : TEXT_NOT_DONE;
}

/* Moves the first answer to the connection, if it may leave. */
static bool answer_send(struct client *c)
{
    struct answer *a = &c->answers[c->answer_head];
    struct buf *out = io_conn_out(c->conn);
    struct reply err = {out, c->version};
    enum hold_state state;

    if (a->request) {
        if (a->request->state != REQUEST_DONE) return false;
        c->node->stats.unknown += a->request->unknown;
        if (a->request->given_up && hangs_up(c, a)) return false;
        usage_note(c, a, buf_bytes(&a->request->reply));
        request_finish(c, a->request, out, a->silent);
    } else {
        state = hold_state(c->node, &a->hold);
        if (state == HOLD_WAIT && c->node->now < a->began + ANSWER_DEADLINE) return false;
        /* Nobody waits for ever, not even where the log cannot be written and nobody else can. */
        bool timed_out = state == HOLD_WAIT;
        if (timed_out) state = a->hold.read_seq ? HOLD_NOT_DONE : HOLD_UNKNOWN;
        c->node->stats.unknown += state == HOLD_UNKNOWN;
        if (state != HOLD_READY && hangs_up(c, a)) return false;
        usage_note(c, a, bytes_of(c->held.data + c->held_at, a->size));
        if (state == HOLD_READY)
            buf_append(out, c->held.data + c->held_at, a->size);
        else if (!a->silent)
            reply_error(&err, failure_text(state, timed_out));
        if (state == HOLD_NOT_DONE) c->node->stats.not_done++;
    }
    c->held_at += a->size;
    c->said_at += a->said_size;
    c->answer_head = (c->answer_head + 1) & (c->answer_capacity - 1);
    c->answer_count--;
    c->answer_seq++;
    c->moved_at = c->node->now;
    return true;
}

/* Returns true if nothing can be sent before request_done puts the client back on node->waiting.
 * That list is walked in most iterations of the event loop, and thousands may be queued. */
static bool is_dormant(const struct client *c)
{
    const struct request *r = client_first_request(c);
    bool in_transaction = c->answer_count == 1 && r && r == c->barrier && r->keeper;
    return c->answer_count == 0 || in_transaction || block_waits(r);
}

void client_release(struct client *c)
{
    bool had_enough = client_has_enough(c), sent = false;
    client_rescue(c);
    size_t before = c->conn->out.size;
    while (c->answer_count && io_conn_backlog(c->conn) <= IO_OUT_HIGH && answer_send(c))
        sent = true;
    slice_spend(c->node, 0, c->conn->out.size - before);
    if (sent && had_enough && c->barrier) request_nudge(c->barrier); /* it may have its turn */
    buf_drop_taken(&c->held, &c->held_at);
    buf_drop_taken(&c->said, &c->said_at);
    if (is_dormant(c)) list_remove(&c->waiting);
    if (c->answer_count == 0) c->fenced = false;
    if (c->in_doubt || (c->closing && c->answer_count == 0)) {
        client_hang_up(c, true);
        return;
    }
    client_pause(c);
}

/* ---- the connection ---- */

/* The oldest stranger gives way. */
static void make_room(struct node *n)
{
    for (struct list *l = n->clients.next; l != &n->clients; l = l->next) {
        struct client *c = LIST_OF(l, struct client, link);
        if (c->stranger) return client_hang_up(c, false);
    }
}

static void client_opened(void *ctx, struct io_conn *conn)
{
    struct node *n = ctx;
    node_begin(n);
    if (n->client_count >= n->config.clients_max) make_room(n);
    const char *refusal = auth_refusal(n, conn);
    if (refusal) {
        n->stats.rejected++;
        audit(n, NULL, "rejected", (struct bytes[]){bytes_str(conn->peer)}, 1);
        reply_error(&(struct reply){io_conn_out(conn), 2}, refusal);
        io_conn_close(conn, true);
        return;
    }
    struct client *c = mem_zalloc(sizeof *c);
    c->node = n;
    c->conn = conn;
    c->id = ++n->client_id;
    c->version = 2;
    list_init(&c->monitor);
    auth_begin(c);
    audit(n, c, "connect", NULL, 0);
    c->created_at = c->active_at = n->now;
    c->created_ms = n->wall_ms;
    list_push(&n->clients, &c->link);
    map_put(&n->clients_by_id, c->id, c);
    list_init(&c->waiting);
    n->client_count++;
    n->stats.connections++;
    io_conn_set_user(conn, c);
    io_conn_set_limit(conn, RESP_REQUEST_MAX + 1024);
}

static void client_end(struct client *c)
{
    struct node *n = c->node;
    request_client_gone(n, c);
    auth_end(c);
    list_remove(&c->monitor);
    n->held_back -= c->held_back;
    session_free(c);
    listener_free(c);
    track_end(c);
    (void)map_remove(&n->clients_by_id, c->id);
    script_client_gone(c);
    restore_client_gone(c);
    list_remove(&c->link);
    list_remove(&c->waiting);
    n->client_count--;
    io_conn_set_user(c->conn, NULL);
    resp_args_deinit(&c->args);
    buf_deinit(&c->held);
    buf_deinit(&c->said);
    multi_free(c);
    mem_free(c->answers);
    mem_free(c->written);
    mem_free(c->seen);
    mem_free(c);
}

void client_hang_up(struct client *c, bool flush)
{
    struct io_conn *conn = c->conn;
    client_end(c);
    io_conn_close(conn, flush);
}

static void last_error(struct client *c, const char *kind, const char *text)
{
    c->last_command = NULL;
    size_t before = c->held.size;
    reply_errorf(&(struct reply){&c->held, c->version}, "%s%s", kind, text);
    c->reply_mode = CLIENT_REPLY_ON;
    client_answer(c, HOLD_NONE, before);
    c->closing = true;
}

/* size: what resp_parse made of the `left` bytes. True: the client is told why it is closed. */
static bool is_cut_off(struct client *c, int64_t size, size_t left)
{
    if (size < 0)
        last_error(c, "ERR ", c->args.error);
    else if (c->stranger && (size ? (size_t)size : left) > STRANGER_MAX)
        last_error(c, "ERR ", "Protocol error: unauthenticated request of more than 16 KiB");
    else if (c->stranger && io_conn_backlog(c->conn) + c->held.size > STRANGER_MAX)
        last_error(c, "NOAUTH ", "Authentication required; the connection is closed.");
    else if (size == 0 && left > REQUEST_LARGE && !budget_left(c->node))
        last_error(c, "", TEXT_MEMORY);
    return c->closing;
}

/* What it has asked comes again in the next turn. */
static void give_way(struct client *c)
{
    io_conn_pause(c->conn, true);
    io_conn_pause(c->conn, false);
}

/* ---- CLIENT PAUSE ---- */

static void go_on(struct client *c)
{
    if (!c->held_back) return;
    c->stalled = c->held_back = false;
    c->node->held_back--;
    client_pause(c);
}

static void clients_go_on(struct node *n)
{
    if (!n->held_back || !node_due(n, n->hold_until)) return;
    for (struct list *l = n->clients.next, *next; l != &n->clients; l = next) {
        next = l->next;
        go_on(LIST_OF(l, struct client, link));
    }
}

static size_t client_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct node *n = ctx;
    struct client *c = conn->user;
    size_t done = 0;
    uint32_t commands = 0;

    node_begin(n);
    io_doing(n->io, "taking requests", UINT32_MAX);
    if (!c) return in.size; /* rejected, on its way out */
    client_rescue(c);
    c->active_at = n->now;
    int64_t leaves = n->slice.left / (slice_is_over(n) ? 1 : 2); /* to other clients */
    while (done < in.size && !client_must_pause(c) && !n->dead) {
        if ((n->turn_commands >= TURN_COMMANDS && commands >= TURN_COMMANDS_EACH) ||
            n->slice.left < leaves) {
            give_way(c);
            break;
        }
        int64_t size = resp_parse(&c->args, bytes_of(in.data + done, in.size - done));
        if (is_cut_off(c, size, in.size - done)) {
            done = in.size;
            break;
        }
        if (size == 0) break;
        if (!c->args.count || dispatch_command(c)) done += (size_t)size;
        resp_reset(&c->args);
        commands++;
        n->turn_commands++;
    }
    if (conn->ended) block_client_ended(c); /* a blocking command may have started only now */
    c->in_bytes += done;
    n->stats.net_in += done;
    io_conn_set_keep(conn, c->stranger                        ? 0
                           : auth_share(c) < CLIENT_ASKED_MAX ? auth_share(c)
                                                              : CLIENT_ASKED_MAX);
    if (c->closing &&
        c->answer_count == 0) { /* QUIT with nothing in flight: the out-buffer has the OK */
        client_hang_up(c, true);
        return in.size;
    }
    client_pause(c);
    return done;
}

static void client_drained(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin(ctx);
    if (!c) return;
    if (c->barrier) request_nudge(c->barrier); /* it may have waited for this */
    client_release(c);
}

/* The client has closed or half-closed its connection; TCP does not show which. As in Redis, its
 * commands are run and answered up to the first one that blocks. */
static void client_ended(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin(ctx);
    if (!c) return;
    if (!MUTANT(MUTANT_POP_FOR_DEAD)) block_client_ended(c);
    client_pause(c);
}

static void client_closed(void *ctx, struct io_conn *conn, int error)
{
    (void)error;
    node_begin(ctx);
    if (conn->user) client_end(conn->user);
}

/* Whoever writes on, and takes nothing of what waits for it? */
static bool is_stuck(struct client *c)
{
    size_t unread = io_conn_backlog(c->conn);
    bool full = c->paused && unread && !io_conn_keeps(c->conn);
    if (full && unread == c->unread) return c->node->now - c->moved_at > CLIENT_STUCK;
    c->unread = unread;
    c->moved_at = c->node->now;
    return false;
}

static void close_stuck(struct client *c)
{
    struct node *n = c->node;
    struct io_conn *conn = c->conn;
    node_log(n, LOG_LEVEL_WARN,
             "client %llu at %s is closed: it has sent %zu MiB of requests behind replies that it "
             "does not read",
             (unsigned long long)c->id, conn->peer, conn->kept >> 20);
    reply_error(&(struct reply){io_conn_out(conn), c->version},
                "ERR closed: too many requests were sent before any reply was read");
    n->stats.stuck++;
    client_hang_up(c, true);
}

static void close_cut_off(struct client *c)
{
    node_log(c->node, LOG_LEVEL_WARN, "client %llu at %s is closed: %s", (unsigned long long)c->id,
             c->conn->peer, c->cut_off);
    client_hang_up(c, false);
}

/* CONFIG SET timeout: it asks for nothing, and waits for nothing. */
static bool is_idle(const struct client *c)
{
    uint64_t most = c->node->idle_ns;
    return most && !c->answer_count && !c->session && !c->stalled && !c->listener &&
           c->node->now - c->active_at > most;
}

/* Thousands may wait for a key; of them only the end is of interest. */
static bool is_turn_of(const struct client *c)
{
    return (c->node->now / CLIENTS_LOOK_EVERY + c->id) % 16 == 0;
}

void clients_look(struct node *n)
{
    struct list *next;
    clients_go_on(n);
    if (!node_every(n, &n->clients_at, CLIENTS_LOOK_EVERY)) return;
    if (n->ring_node[n->identity.node].state == RING_NODE_DRAINING) (void)leave_tell(n);
    for (struct list *l = n->clients.next; l != &n->clients; l = next) {
        next = l->next;
        struct client *c = LIST_OF(l, struct client, link);
        if (is_stuck(c))
            close_stuck(c);
        else if (c->cut_off)
            close_cut_off(c);
        else if (is_idle(c))
            client_hang_up(c, true);
        else if (c->paused && (!block_waits(c->barrier) || is_turn_of(c)))
            io_conn_pause(c->conn, true); /* there may be room to read on */
    }
}

const struct io_handler client_handler = {.opened = client_opened,
                                          .data = client_data,
                                          .drained = client_drained,
                                          .closed = client_closed,
                                          .ended = client_ended};
