/* Estimates how many keys have an expiry, and their mean TTL, for INFO keyspace and the metrics. No
 * exact count is kept. Instead, some groups are sampled periodically for as long as the estimate is
 * being requested. */
#include "node/frontend/frontend.h"

#define SAMPLE_INTERVAL_NS (5000 * MS)
#define SAMPLE_COUNT       16

static void on_sample(void *ctx, struct parsed_reply got);

/* The samples of a round run one after another, because each may read from disk. Together they
 * would occupy all threads that load data for clients, and overflow a small cache. */
static void send_next_sample(struct expiry_stats *c)
{
    struct node *n = c->node;
    char text[REPLY_I64_MAX];
    uint16_t slot = (uint16_t)((c->pending - 1) * (SLOT_COUNT / SAMPLE_COUNT) +
                               prng_below(&n->random, SLOT_COUNT / SAMPLE_COUNT));
    struct bytes arg = bytes_of(text, reply_format_i64(text, slot));
    uint8_t db = (uint8_t)(c - n->frontend.expiry_stats);
    (void)router_send_to_slot(
        n, slot, &(struct router_command){"synod|census", &arg, 1, on_sample, c, .db = db});
}

static void on_sample(void *ctx, struct parsed_reply got)
{
    struct expiry_stats *c = ctx;
    struct parsed_reply keys, seen, expiring, ttl;
    if (reply_parse_next(&got, &keys) && reply_parse_next(&got, &seen) &&
        reply_parse_next(&got, &expiring) && reply_parse_next(&got, &ttl) && seen.number) {
        double expiring_keys = (double)keys.number * (double)expiring.number / (double)seen.number;
        c->keys += (double)keys.number, c->expiring += expiring_keys,
            c->ttl_sum += expiring_keys * (double)ttl.number;
    }
    if (--c->pending) return send_next_sample(c);
    *c = (struct expiry_stats){c->keys > 0 ? c->expiring / c->keys : 0,
                               c->expiring > 0 ? c->ttl_sum / c->expiring : 0,
                               .next_at = c->next_at};
}

const struct expiry_stats *expiry_stats_get(struct node *n, int db)
{
    struct expiry_stats *c = &n->frontend.expiry_stats[db];
    if (c->pending || n->now < c->next_at) return c;
    c->next_at = n->now + SAMPLE_INTERVAL_NS;
    c->node = n;
    c->pending = SAMPLE_COUNT;
    send_next_sample(c);
    return c;
}
