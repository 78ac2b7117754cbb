#include "node/router/last_reply.h"
#include "node/router/request.h"

#define EARLIER_BYTES_MAX (32u << 10) /* on the signal stack */
#define ERROR_BYTES_MAX   256

/* Unlike reply_fail, this is safe in a signal handler. `out` must have room for the error. */
static void put_error(struct buf *out)
{
    buf_append_bytes(out, BYTES("-ERR "));
    buf_append_bytes(out, bytes_str(failure_text(FAILURE_CRASHED)));
    buf_append_bytes(out, BYTES("\r\n"));
}

/* Replies are matched to commands by their order, so all earlier ones must be sent first. That is
 * possible only for those that wait for nothing, such as the reads that a follower has served. */
static void send_to_client(struct client *c, uint32_t own_replies)
{
    uint8_t memory[EARLIER_BYTES_MAX + ERROR_BYTES_MAX];
    struct buf out = {.data = memory, .capacity = sizeof memory};
    size_t earlier = 0;
    for (uint32_t i = 0; i + own_replies < c->replies.count; i++) {
        const struct queued_reply *a = client_reply_at(c, i);
        if (a->request || a->barrier.group != BARRIER_NONE.group || (a->silent && a->size)) return;
        earlier += a->size;
    }
    if (earlier > EARLIER_BYTES_MAX || io_conn_backlog(c->conn)) return;
    if (earlier) buf_append(&out, c->replies.buf.data + c->replies.buf_at, earlier);
    put_error(&out);
    io_conn_send_last(c->conn, buf_bytes(&out));
}

static void send_to_origin(const struct request *r)
{
    uint8_t memory[1024], text[ERROR_BYTES_MAX]; /* ample, so that no buffer allocates */
    struct buf error = {.data = text, .capacity = sizeof text};
    put_error(&error);
    struct buf frame = {.data = memory, .capacity = sizeof memory};
    size_t begun = wire_begin(&frame, WIRE_REPLY);
    wire_put_reply(&frame, &(struct wire_reply){.id = r->origin.id,
                                                .status = WIRE_DONE,
                                                .failure = FAILURE_CRASHED,
                                                .reply = buf_bytes(&error)});
    wire_end(&frame, begun);
    io_conn_send_last(r->origin.conn, buf_bytes(&frame));
}

void last_reply_to_client(void *client)
{
    send_to_client(client, 0);
}

void last_reply_to_request(void *request)
{
    const struct request *r = request;
    const struct command *cmd = r->command;
    bool of_client = command_is_from_client(cmd) && !(cmd->flags & (CMD_GROUP | CMD_SYSTEM));
    if (!of_client || r->failure.maybe_executed || r->trace.enabled)
        return; /* an earlier attempt may have taken effect */
    if (r->origin.conn)
        send_to_origin(r);
    else if (r->client)
        send_to_client(r->client, 1);
}
