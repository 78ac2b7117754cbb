#include "node/router/last_reply.h"
#include "node/router/request.h"

/* Replies are matched to commands by their order, so all earlier ones must have been sent. */
static void send_to_client(struct client *c, uint32_t own_replies)
{
    if (c->replies.count == own_replies && !io_conn_backlog(c->conn))
        io_conn_send_last(c->conn, BYTES(LAST_REPLY));
}

static void send_to_origin(const struct request *r)
{
    uint8_t memory[1024]; /* ample, so that the buffer never allocates */
    struct buf frame = {.data = memory, .capacity = sizeof memory};
    size_t begun = wire_begin(&frame, WIRE_REPLY);
    wire_put_reply(
        &frame,
        &(struct wire_reply){.id = r->origin.id, .status = WIRE_DONE, .reply = BYTES(LAST_REPLY)});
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
    bool of_client = !(cmd->flags & (CMD_INTERNAL | CMD_GROUP | CMD_SYSTEM)) ||
                     cmd->kind == CMD_IS_BATCH || cmd->kind == CMD_IS_ONCE;
    if (!of_client || r->failure.maybe_executed || r->trace.enabled)
        return; /* an earlier attempt may have taken effect */
    if (r->origin.conn)
        send_to_origin(r);
    else if (r->client)
        send_to_client(r->client, 1);
}
