#include "node/router/client_wait.h"
#include "base/assert.h"
#include "node/router/request.h"

#define CLIENT_QUEUED_REPLIES_MAX 4096        /* per connection; then its input is paused */
#define CLIENT_REPLY_BYTES_MAX    IO_OUT_HIGH /* the last reply may exceed this */
#define CLIENT_REQUEST_BYTES_MAX  (8u << 20)  /* arguments that its requests hold */

/* Returns true if the wait counts toward the command's deadline. The others are caused by the
 * client, by its limits or by an operator. */
static bool awaits_cluster(const struct node *n, enum client_wait reason)
{
    if (reason == CLIENT_WAIT_PAUSE) return n->now >= n->clients.pause_until; /* writes_held */
    return reason == CLIENT_WAIT_SCRIPT || reason == CLIENT_WAIT_FUNCTIONS ||
           reason == CLIENT_WAIT_READ_INDEX;
}

void client_stall(struct client *c, enum client_wait reason)
{
    ASSERT(c->wait == CLIENT_WAIT_NONE);
    ASSERT(reason > CLIENT_WAIT_NONE && reason <= CLIENT_WAIT_READ_INDEX);
    c->wait = (uint8_t)reason;
    c->node->clients.postponed_count += client_wait_is_postponement(reason);
    if (reason == CLIENT_WAIT_SETTINGS) return; /* the next command may not have arrived yet */
    if (!awaits_cluster(c->node, reason))
        c->requests.began_at = 0;
    else if (!c->requests.began_at)
        c->requests.began_at = c->node->now;
}

void client_wait_end(struct client *c)
{
    c->node->clients.postponed_count -= client_wait_is_postponement(c->wait);
    c->wait = CLIENT_WAIT_NONE;
}

void client_resume(struct client *c, enum client_wait reason)
{
    ASSERT(reason != CLIENT_WAIT_NONE && c->wait == reason);
    client_wait_end(c);
    client_update_pause(c);
}

size_t client_in_flight(const struct client *c)
{
    return c->requests.bytes + c->replies.args_buf.size - c->replies.args_buf_at +
           c->replies.buf.size - c->replies.buf_at + c->requests.reserved_bytes +
           io_conn_backlog(c->conn);
}

bool client_reply_buffer_full(const struct client *c)
{
    size_t replies = c->replies.buf.size - c->replies.buf_at + c->requests.reserved_bytes +
                     io_conn_backlog(c->conn);
    return replies > CLIENT_REPLY_BYTES_MAX;
}

/* Returns true if the client has too many unfinished commands or unread replies. */
static bool pipeline_is_full(const struct client *c)
{
    return c->replies.count >= CLIENT_QUEUED_REPLIES_MAX || client_reply_buffer_full(c) ||
           c->requests.bytes + c->replies.args_buf.size - c->replies.args_buf_at >
               CLIENT_REQUEST_BYTES_MAX;
}

const struct request *client_first_request(const struct client *c)
{
    return c->replies.count ? c->replies.item[c->replies.head].request : NULL;
}

bool client_is_slow_reader(const struct client *c)
{
    const struct request *r = client_first_request(c);
    return io_conn_backlog(c->conn) > IO_OUT_HIGH || (r && r->credit.needed);
}

struct request *client_holding_request(const struct client *c)
{
    uint64_t seq;
    return order_newest_holder(&c->order, &seq) ? client_request_at(c, seq) : NULL;
}

enum client_wait client_wait_reason(const struct client *c)
{
    if (c->wait) return c->wait;
    if (c->closing) return CLIENT_WAIT_CLOSING;
    if (order_stops_parser(&c->order)) {
        const struct request *r = client_holding_request(c);
        return r && r->frontend.blocked ? CLIENT_WAIT_BLOCKED : CLIENT_WAIT_ORDER;
    }
    return pipeline_is_full(c) ? CLIENT_WAIT_PIPELINE : CLIENT_WAIT_NONE;
}

void client_update_pause(struct client *c)
{
    /* Pausing keeps a half-closed connection open until its outstanding replies are sent. */
    bool lingers = c->conn->ended && c->replies.count;
    bool pause = lingers || client_wait_reason(c);
    if (pause == c->paused) return;
    c->paused = pause;
    io_conn_pause(c->conn, pause);
}

const char *client_wait_name(enum client_wait reason)
{
    static const char *const names[] = {
        [CLIENT_WAIT_NONE] = "none",
        [CLIENT_WAIT_PAUSE] = "pause",
        [CLIENT_WAIT_USER_LIMIT] = "user-limit",
        [CLIENT_WAIT_SUBSCRIBERS] = "subscribers",
        [CLIENT_WAIT_SETTINGS] = "settings",
        [CLIENT_WAIT_MEMORY] = "memory",
        [CLIENT_WAIT_SCRIPT] = "script",
        [CLIENT_WAIT_FUNCTIONS] = "functions",
        [CLIENT_WAIT_EARLY_COMMAND] = "early-command",
        [CLIENT_WAIT_PAYLOAD] = "payload",
        [CLIENT_WAIT_DIGEST] = "digest",
        [CLIENT_WAIT_LOGIN] = "login",
        [CLIENT_WAIT_READ_INDEX] = "read-index",
        [CLIENT_WAIT_CLOSING] = "closing",
        [CLIENT_WAIT_BLOCKED] = "blocked",
        [CLIENT_WAIT_ORDER] = "order",
        [CLIENT_WAIT_PIPELINE] = "pipeline",
    };
    return names[reason];
}
