/* How many keys expire. Nothing counts them: while somebody asks, some groups are sampled now and
 * then. */
#include "node/frontend/frontend.h"

#define SAMPLE_AFTER (5000 * MS)
#define GROUPS       16

static void answered(void *ctx, struct outcome got)
{
    struct census *c = ctx;
    struct outcome keys, seen, expiring, ttl;
    if (outcome_next(&got, &keys) && outcome_next(&got, &seen) && outcome_next(&got, &expiring) &&
        outcome_next(&got, &ttl) && seen.number) {
        double many = (double)keys.number * (double)expiring.number / (double)seen.number;
        c->keys += (double)keys.number, c->expiring += many,
            c->ttl_sum += many * (double)ttl.number;
    }
    if (--c->open) return;
    *c = (struct census){c->keys > 0 ? c->expiring / c->keys : 0,
                         c->expiring > 0 ? c->ttl_sum / c->expiring : 0, .next_at = c->next_at};
}

const struct census *census_of(struct node *n, int db)
{
    struct census *c = &n->census[db];
    if (c->open || n->now < c->next_at || node_level(n) < command_named("synod|census")->level)
        return c;
    c->next_at = n->now + SAMPLE_AFTER;
    for (uint32_t i = 0; i < GROUPS; i++, c->open++) {
        char text[REPLY_I64_MAX];
        uint16_t slot =
            (uint16_t)(i * (SLOT_COUNT / GROUPS) + prng_below(&n->random, SLOT_COUNT / GROUPS));
        struct bytes arg = bytes_of(text, reply_format_i64(text, slot));
        (void)call_slot(n, slot,
                        &(struct call){"synod|census", &arg, 1, answered, c, .db = (uint8_t)db});
    }
    return c;
}
