/* The feature's table, the subcommands of FEED, and the Feeds section of INFO. */
#include "features/feeds/node/feeds.h"
#include "base/mem.h"
#include "node/frontend/server_commands.h"
#include "features/feeds/sink.h"

#include <inttypes.h>

#define STREAM_ARGS_MAX 5 /* those of FEED ACK */

/* ---- reports and commands ---- */

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    const struct feed_totals *t = feed_totals_of(n);
    (void)db;
    uint64_t events = 0, bytes = 0;
    int64_t lag_ms = 0;
    LIST_FOR_EACH (const struct feed_outbox, o, &t->outboxes, link) {
        for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX && o->group; q++) {
            if (!feed_queue_count(q)) continue;
            int64_t age_ms = n->wall_ms - feed_queue_at(q, 0)->time_ms;
            events += feed_queue_count(q);
            bytes += q->bytes;
            if (age_ms > lag_ms) lag_ms = age_ms;
        }
    }
    fields_i64(out, "feeds_enabled", n->ring.has_feeds);
    fields_u64(out, "feed_events_recorded", t->recorded);
    fields_u64(out, "feed_events_relayed", t->relayed);
    fields_u64(out, "feed_backlog_events", events);
    fields_u64(out, "feed_backlog_bytes", bytes);
    fields_i64(out, "feed_lag_ms", lag_ms);
    fields_u64(out, "feed_overflows", t->overflows);
    feed_reader_stats_put_info(n, out);
}

/* FEED CREATE and FEED DROP run in group 0, and then wait until all groups are done. */
static void local_feed_change(struct local_context *l)
{
    cluster_config_send(l, l->handler->text, l->a->v + 2, l->a->count - 2);
}

static void on_info(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    if (got.type == REPLY_TYPE_ARRAY) {
        struct node *n = r->node;
        reply_map(&out, (size_t)got.number / 2 + 1);
        buf_append_bytes(&r->reply, got.bytes);
        reply_bulk(&out, BYTES("now"));
        reply_i64(&out, commit_clock_now_ms(&n->commit_clock, n->wall_ms, n->now));
    } else {
        reply_relay(&out, got.failure, got.bytes);
    }
    request_release_parent(r);
    request_done(r);
}

static void on_reader_reply(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    if (got.failure) {
        reply_relay(&out, got.failure, got.bytes);
    } else if (got.type == REPLY_TYPE_ARRAY) {
        reply_array(&out, (size_t)got.number);
        buf_append_bytes(&r->reply, got.bytes);
    } else {
        got.type == REPLY_TYPE_INTEGER ? reply_i64(&out, got.number) : reply_ok(&out);
    }
    request_release_parent(r);
    request_done(r);
}

/* Sends the handler's internal command, with the stream's key in place of the feed's name. */
static void send_to_stream(struct local_context *l, router_done_fn *done)
{
    SCOPED_BUF key = {0};
    struct bytes args[STREAM_ARGS_MAX];
    uint32_t count = l->a->count - 2;
    if (count > STREAM_ARGS_MAX) return reply_error(l->out, ERR_SYNTAX);
    if (l->a->v[2].size > FEED_NAME_MAX) return reply_error(l->out, ERR_FEED_UNKNOWN);
    struct request *r = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(r);
    feed_stream_key(&key, l->a->v[2]);
    memcpy(args, l->a->v + 2, count * sizeof *args);
    args[0] = buf_bytes(&key);
    (void)router_send_to_slot(l->n, node_slot(l->n, args[0]),
                              &(struct router_command){l->handler->text, args, count, done, r,
                                                       .db = l->c->db, .user_id = l->c->user_id});
}

static void local_feed_info(struct local_context *l)
{
    send_to_stream(l, on_info);
}

static void local_feed_reader(struct local_context *l)
{
    send_to_stream(l, on_reader_reply);
}

static const struct local_handler commands[] = {
    {"feed|create", local_feed_change, .text = "synod|feed-create"},
    {"feed|drop", local_feed_change, .text = "synod|feed-drop"},
    {"feed|info", local_feed_info, .text = "synod|feed-info"},
    {"feed|ack", local_feed_reader, .text = "synod|feed-ack"},
    {"feed|forget", local_feed_reader, .text = "synod|feed-forget"},
    {"feed|readers", local_feed_reader, .text = "synod|feed-readers"},
    {"feed|trim", local_feed_reader, .text = "synod|feed-trim"},
    {0}};

/* ---- the table ---- */

static void feeds_init(struct node *n)
{
    struct feed_totals *t = n->feature[FEATURE_FEEDS] = mem_zalloc(sizeof *t);
    list_init(&t->outboxes);
}

static void feeds_free(struct node *n)
{
    feed_outboxes_free(n);
    mem_free(feed_totals_of(n));
}

/* A request of the driver may run at once, and close the outbox. */
static void tick(struct group *g)
{
    feed_driver_tick(feed_outbox_of(g));
    if (feed_outbox_of(g)) feed_relay_tick(feed_outbox_of(g));
    if (feed_outbox_of(g)) feed_reader_stats_tick(feed_outbox_of(g));
}

static const struct leader_hooks leader = {
    .term_begin = feed_outbox_open,
    .term_end = feed_outbox_close,
    .before_split = feed_outbox_prepare_split,
    .tick = tick,
    .reshaped = feed_outbox_reshaped,
    .delays = feed_outbox_delays,
    .prepare_view = feed_outbox_prepare_view,
    .written = feed_outbox_written,
    .derive = feed_outbox_derive,
};

static const struct feature_info info[] = {{"Feeds", put_info}, {0}};

static const struct feature feeds_feature = {
    .init = feeds_init,
    .free = feeds_free,
    .commands = commands,
    .info = info,
    .leader = &leader,
    .internal_command_ran = feed_outbox_note_catalog,
    .needs_disk_space = feed_sink_needs_disk_space,
    .diagnose_last = feeds_diagnose,
};
EXTENSION_ADD(features, feeds_feature);
