/* FEED CREATE, DROP and INFO, and the Feeds section of INFO (docs/internals/feeds.md). */
#include "node/frontend/server_commands.h"
#include "node/features/feeds/feed_outbox.h"

#include <inttypes.h>

void feed_put_info(struct node *n, struct buf *out)
{
    const struct feed_totals *t = &n->replicas.feeds;
    uint64_t events = 0, bytes = 0;
    int64_t lag_ms = 0;
    for (const struct list *l = t->outboxes.next; l != &t->outboxes; l = l->next) {
        const struct feed_outbox *o = LIST_OF(l, const struct feed_outbox, link);
        for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX && o->group; q++) {
            if (!feed_queue_count(q)) continue;
            int64_t age_ms = n->wall_ms - feed_queue_at(q, 0)->time_ms;
            events += feed_queue_count(q);
            bytes += q->bytes;
            if (age_ms > lag_ms) lag_ms = age_ms;
        }
    }
    buf_printf(out,
               "feeds_enabled:%d\r\nfeed_events_recorded:%" PRIu64 "\r\n"
               "feed_events_relayed:%" PRIu64 "\r\nfeed_backlog_events:%" PRIu64 "\r\n"
               "feed_backlog_bytes:%" PRIu64 "\r\nfeed_lag_ms:%" PRId64 "\r\n"
               "feed_overflows:%" PRIu64 "\r\n",
               n->ring.has_feeds, t->recorded, t->relayed, events, bytes, lag_ms, t->overflows);
}

/* FEED CREATE and FEED DROP run in group 0, and then wait until all groups are done. */
static void local_feed_change(struct local_context *l)
{
    cluster_config_send(l, l->handler->text, l->a->v + 2, l->a->count - 2);
}

static void on_info(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = {&r->reply, r->version};
    if (got.type == REPLY_TYPE_ARRAY) {
        reply_map(&out, (size_t)got.number / 2);
        buf_append_bytes(&r->reply, got.bytes);
    } else {
        reply_error_bytes(&out, got.bytes);
    }
    request_release_parent(r);
    request_done(r);
}

static void local_feed_info(struct local_context *l)
{
    struct buf key = {0};
    if (l->a->v[2].size > FEED_NAME_MAX) return reply_error(l->out, ERR_FEED_UNKNOWN);
    struct request *r = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(r);
    feed_stream_key(&key, l->a->v[2]);
    struct bytes arg = buf_bytes(&key);
    (void)router_send_to_slot(l->n, node_slot(l->n, arg),
                              &(struct router_command){"synod|feed-info", &arg, 1, on_info, r});
    buf_deinit(&key);
}

const struct local_handler feed_handlers[] = {
    {"feed|create", local_feed_change, .text = "synod|feed-create"},
    {"feed|drop", local_feed_change, .text = "synod|feed-drop"},
    {"feed|info", local_feed_info},
    {0}};
