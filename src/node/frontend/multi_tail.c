/* Runs the commands that follow the commit of a MULTI/EXEC transaction (multi_tail.h). */
#include "node/frontend/multi_tail.h"
#include "base/mem.h"
#include "redis/command/multi.h"

void multi_tail_free(struct client *c)
{
    if (!c->exec_tail) return;
    buf_deinit(&c->exec_tail->items);
    shared_queue_deinit(&c->exec_tail->pushes);
    mem_free(c->exec_tail);
    c->exec_tail = NULL;
}

void multi_tail_commit(struct multi_tail *t, struct buf *reply, size_t count)
{
    struct buf longer = {0};
    const uint8_t *elements = (const uint8_t *)memchr(reply->data, '\n', reply->size) + 1;
    reply_array(&(struct reply){&longer, 2}, count + t->count);
    buf_append(&longer, elements, reply->size - (size_t)(elements - reply->data));
    buf_deinit(reply);
    *reply = longer;
    t->committed = true;
}

static void dispatch_next(struct client *c, struct multi_tail *t,
                          bool (*dispatch)(struct client *c, const struct command *cmd))
{
    struct reader r = reader_of(bytes_of(t->items.data + t->next_at, t->items.size - t->next_at));
    struct resp_args exec = c->args;
    SCOPED_BUF storage = {0};
    struct cmd_args a;
    (void)multi_get_command(reader_blob(&r), &a, &storage);
    c->args.v = a.v;
    c->args.count = a.count;
    if (dispatch(c, command_find(&a, NULL))) t->next_at = t->items.size - reader_remaining(&r);
    c->args = exec;
}

/* A RESP2 client that has unsubscribed again would take a message for a reply, so its messages are
 * dropped. */
static void release_pushes(struct client *c, struct multi_tail *t)
{
    c->pushes_after = c->replies.seq + c->replies.count;
    if (!shared_queue_size(&t->pushes) ||
        (c->version == 2 && !c->subscriber && list_empty(&c->monitor)))
        return;
    if (t->pushes_version == c->version)
        push_send_queue(c, &t->pushes);
    else
        c->closing = true; /* HELLO has made the messages unreadable */
}

bool multi_tail_step(struct client *c,
                     bool (*dispatch)(struct client *c, const struct command *cmd))
{
    struct multi_tail *t = c->exec_tail;
    if (!order_admit(&c->order, ORDER_AFTER_REPLIES)) return false;
    if (t->committed) dispatch_next(c, t, dispatch);
    if (t->committed && t->next_at < t->items.size) return false;
    release_pushes(c, t);
    multi_tail_free(c);
    return true;
}
