/* Counts the registered readers of all feeds (features/feeds/readers.h), one feed at a time. */
#include "features/feeds/node/feeds.h"
#include "node/router/router.h"

#include <stdio.h>

#define INTERVAL_NS (2000 * MS)

/* `rest` begins with one element of the reply of FEED READERS. */
static bool count_reader(struct feed_reader_stats *c, struct parsed_reply *rest)
{
    enum { HEAD, NAME, STATE, LAG_MS, POSITION, USER, CELLS };
    struct parsed_reply cell[CELLS];
    for (int i = 0; i < CELLS; i++) {
        int64_t size = reply_parse_element(rest->bytes, &cell[i]);
        if (size <= 0) return false;
        rest->bytes = keys_suffix(rest->bytes, (size_t)size);
    }
    c->next.readers++;
    if (bytes_equal(cell[STATE].bytes, BYTES("current"))) return true;
    c->next.late++;
    if (cell[LAG_MS].number <= c->next.lag_ms) return true;
    c->next.lag_ms = cell[LAG_MS].number;
    (void)snprintf(c->next.slowest, sizeof c->next.slowest, "%s %.*s", c->feed,
                   (int)cell[NAME].bytes.size, (const char *)cell[NAME].bytes.data);
    return true;
}

static void on_listed(void *ctx, struct parsed_reply got)
{
    struct feed_outbox *o = ctx;
    if (!feed_outbox_release(o)) return;
    o->reader_stats.is_asking = false;
    while (got.type == REPLY_TYPE_ARRAY && count_reader(&o->reader_stats, &got)) continue;
    group_schedule_tick(o->group, 0);
}

void feed_reader_stats_tick(struct feed_outbox *o)
{
    struct feed_reader_stats *c = &o->reader_stats;
    SCOPED_BUF key = {0};
    if (o->group->shard->slot_lo || c->is_asking || !group_due(o->group, c->begin_at)) return;
    if (c->asked >= o->catalog.count) {
        *c = (struct feed_reader_stats){.last = c->next, .begin_at = o->node->now + INTERVAL_NS};
        return;
    }
    struct bytes name = o->catalog.feed[c->asked++].name;
    (void)snprintf(c->feed, sizeof c->feed, "%.*s", (int)name.size, (const char *)name.data);
    feed_stream_key(&key, name);
    struct bytes arg = buf_bytes(&key);
    c->is_asking = true;
    o->references++;
    (void)router_send_to_slot(
        o->node, node_slot(o->node, arg),
        &(struct router_command){"synod|feed-readers", &arg, 1, on_listed, o, .unordered = true});
}

void feed_reader_stats_put_info(const struct node *n, struct fields *out)
{
    struct feed_reader_counts counts = {0};
    LIST_FOR_EACH (const struct feed_outbox, o, &feed_totals_of(n)->outboxes, link)
        if (o->group && o->reader_stats.last.readers) counts = o->reader_stats.last;
    fields_u64(out, "feed_readers", counts.readers);
    fields_u64(out, "feed_readers_late", counts.late);
    fields_text(out, "feed_slowest_reader", counts.slowest);
}
