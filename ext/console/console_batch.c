/* Runs the commands of one console request (console.h) on an in-memory connection, for which this
 * file acts as the I/O backend. The rest of the frontend sees an ordinary client with the address,
 * TLS state and certificate of the HTTP connection. */
#include "ext/console/console.h"
#include "base/mem.h"
#include "node/frontend/reserved.h"
#include "redis/protocol/reply_parse.h"

/* longer than the timeout of a command, so that the command's own error is shown */
#define BATCH_TIMEOUT_NS (15000 * MS)

struct console_batch {
    struct io io;
    struct io_conn conn;
    struct node *node;
    struct io_conn *http;
    struct buf input, output;   /* in RESP */
    size_t input_at, output_at; /* the ends of the consumed commands and the complete replies */
    size_t input_end;           /* of the commands that may run so far */
    size_t commands, released, replies;
    uint64_t deadline;
    const char *outcome; /* set once the response is due */
    bool paused, closed, too_deep;
    bool stops_at_error, has_failed;
};

/* ---- the backend of the connection ---- */

static struct console_batch *batch_of(struct io_conn *conn)
{
    return LIST_OF(conn, struct console_batch, conn);
}

static void poll_soon(struct io *io, struct io_conn *conn)
{
    struct node *n = batch_of(conn)->node;
    (void)io;
    node_schedule_tick(n, n->now);
}

static void conn_close(struct io *io, struct io_conn *conn, bool flush)
{
    (void)flush;
    batch_of(conn)->closed = true;
    poll_soon(io, conn);
}

static void conn_pause(struct io *io, struct io_conn *conn, bool paused)
{
    if (batch_of(conn)->paused && !paused) poll_soon(io, conn);
    batch_of(conn)->paused = paused;
}

static bool conn_has_ended(struct io *io, struct io_conn *conn)
{
    (void)io;
    return io_conn_has_ended(batch_of(conn)->http);
}

static const struct io_ops ops = {.conn_close = conn_close,
                                  .conn_pause = conn_pause,
                                  .conn_has_ended = conn_has_ended,
                                  .conn_dirty = poll_soon};

/* ---- the batch ---- */

/* Returns NULL, or the error with which the client port would reject this user's connection. */
static const char *open_client(struct console_batch *b, struct user *u, uint8_t db, bool is_poll)
{
    const char *error = auth_connection_error(b->node, &b->conn);
    if (error) return error;
    /* The HTTP port bounds these clients, and they need no descriptor. */
    if (reserved_is_needed(b->node) && !reserved_is_for(b->node, u))
        return "ERR max number of clients reached";
    struct client *c = client_new(b->node, &b->conn);
    b->closed = false;
    c->version = 3;
    c->db = db;
    c->labels.is_unlogged = is_poll;
    buf_append_bytes(&c->labels.name, BYTES("console"));
    return auth_assume(c, u);
}

struct console_batch *console_batch_new(struct node *n, struct io_conn *http, struct user *u,
                                        uint8_t db, struct buf *input, size_t count, bool is_poll)
{
    struct console_batch *b = mem_alloc(sizeof *b);
    *b = (struct console_batch){
        .io = {&ops},
        .conn = {&b->io, &client_handler, n, .tls = http->tls, .cert_user = http->cert_user},
        .node = n,
        .http = http,
        .commands = count,
        .deadline = n->now + BATCH_TIMEOUT_NS,
        .closed = true};
    memcpy(b->conn.peer, http->peer, sizeof http->peer);
    buf_move(&b->input, input);
    const char *error = open_client(b, u, db, is_poll);
    if (!error) return b;
    console_respond_error(http, "503 Service Unavailable", error);
    console_batch_free(b);
    return NULL;
}

void console_batch_set_login(struct console_batch *b, const struct login *login)
{
    login_set(b->conn.user, login);
}

void console_batch_stop_at_error(struct console_batch *b)
{
    b->stops_at_error = true;
}

void console_batch_free(struct console_batch *b)
{
    if (!b->closed) client_handler.closed(b->node, &b->conn, 0);
    buf_deinit(&b->input);
    buf_deinit(&b->output);
    buf_deinit(&b->conn.out);
    io_conn_drop_queued(&b->conn);
    mem_free(b);
}

static struct bytes rest_of(const struct buf *b, size_t at)
{
    return at < b->size ? bytes_of(b->data + at, b->size - at) : BYTES("");
}

/* Counts the replies that are complete. */
static void take_output(struct console_batch *b)
{
    int64_t size = 0;
    io_conn_take_queued(&b->conn, SIZE_MAX);
    if (!b->conn.out.size) return;
    buf_move(&b->output, &b->conn.out);
    buf_clear(&b->conn.out);
    while (b->replies < b->commands &&
           (size = reply_parse_size(rest_of(&b->output, b->output_at))) > 0 &&
           b->output_at + (size_t)size <= CONSOLE_REPLY_BYTES_MAX) {
        b->has_failed |= b->stops_at_error && b->output.data[b->output_at] == '-';
        b->output_at += (size_t)size;
        b->replies++;
    }
    b->too_deep |= size < 0; /* the node's own replies are otherwise well-formed */
    if (!b->closed && b->output.size <= CONSOLE_REPLY_BYTES_MAX)
        client_handler.drained(b->node, &b->conn);
}

/* Sends the complete replies, and the error `missing` in place of each of the others. */
static void respond(struct console_batch *b, const char *missing)
{
    SCOPED_BUF json = {0};
    struct bytes replies = bytes_of(b->output.data, b->output_at);
    buf_append_bytes(&json, BYTES("{\"replies\":["));
    for (size_t i = 0; i < b->commands; i++) {
        if (i) buf_u8(&json, ',');
        if (i < b->replies)
            console_reply_to_json(&replies, &json);
        else if (b->has_failed)
            buf_printf(&json,
                       "{\"error\":\"ERR command %zu did not run, because command %zu failed\"}",
                       i + 1, b->replies);
        else
            buf_printf(&json, "{\"error\":\"UNKNOWN %s; the command may have run\"}", missing);
    }
    buf_append_bytes(&json, BYTES("]}"));
    console_respond(b->http, "200 OK", buf_bytes(&json));
}

/* Returns NULL while the batch must wait, and then the reason for any missing replies. */
static const char *outcome(struct console_batch *b)
{
    if (b->replies == b->commands || b->has_failed) return "";
    if (b->output.size > CONSOLE_REPLY_BYTES_MAX)
        return "the replies exceed the console's limit of 4 MiB, so use a Redis client";
    if (b->too_deep) return "a reply is nested too deeply, so use a Redis client";
    if (b->closed && !io_conn_backlog(&b->conn)) return "the node closed the connection";
    return node_due(b->node, b->deadline) ? "there was no reply within the console's limit of 15 s"
                                          : NULL;
}

/* Returns the input that may run now. If an error stops the batch, each command waits for the reply
 * to the one before it. */
static struct bytes release_input(struct console_batch *b)
{
    if (!b->stops_at_error) return rest_of(&b->input, b->input_at);
    if (b->released == b->replies) {
        int64_t size = reply_parse_size(rest_of(&b->input, b->input_end));
        ASSERT(size > 0);
        b->input_end += (size_t)size;
        b->released++;
    }
    return bytes_of(b->input.data + b->input_at, b->input_end - b->input_at);
}

bool console_batch_poll(struct console_batch *b, size_t *bytes_left)
{
    if (!b->outcome) {
        struct bytes input = release_input(b);
        if (input.size && !b->paused && !b->closed)
            b->input_at += client_handler.data(b->node, &b->conn, input);
        take_output(b);
        b->outcome = outcome(b);
        if (b->stops_at_error && b->released == b->replies) poll_soon(&b->io, &b->conn);
    }
    if (!b->outcome) return false;
    if (b->output_at > *bytes_left) {
        poll_soon(&b->io, &b->conn);
        return false;
    }
    *bytes_left -= b->output_at;
    respond(b, b->outcome);
    return true;
}
