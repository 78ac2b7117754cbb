#include "node/core/clock_hold.h"
#include "node/core/core.h"
#include "base/hash.h"
#include "redis/command/idempotency.h"

static void set_hold(struct node *n, struct time_hold hold, int64_t stepped_to_ms)
{
    n->clock_hold.current = hold;
    n->clock_hold.stepped_to_ms = stepped_to_ms;
    /* If the clock went back again, the hold would otherwise grow by that much. */
    commit_clock_observe_expiry(&n->commit_clock, stepped_to_ms, n->now);
}

/* The times are those for expiry, without a hold. */
static void on_step(struct node *n, int64_t from_ms, int64_t to_ms)
{
    struct time_hold hold = n->clock_hold.current;
    if (time_hold_apply(hold, from_ms) == from_ms) {
        int64_t end_ms = n->clock_hold.lifetimes_end_ms, last_ms = from_ms + IDEMPOTENCY_TTL_MS;
        if (end_ms < from_ms) return;
        hold = (struct time_hold){.until_ms = end_ms < last_ms ? end_ms : last_ms};
    }
    hold.skip_ms += to_ms - from_ms;
    set_hold(n, hold, to_ms);
    n->cluster.map.dirty = true;
    node_log(n, LOG_LEVEL_INFO,
             "the clock has stepped forward by %lld s; stored expiry times ignore that for %lld s, "
             "so that no lock or token ends early",
             (long long)(to_ms - from_ms) / 1000,
             (long long)(hold.until_ms + hold.skip_ms - to_ms) / 1000);
}

/* The groups of other nodes have no hold, and would spread their time. */
static void end_if_joined(struct node *n)
{
    struct time_hold *hold = &n->clock_hold.current;
    int64_t now_ms = node_expiry_ms(n);
    if (time_hold_apply(*hold, now_ms) == now_ms || !node_has_peers(n)) return;
    hold->until_ms = now_ms - hold->skip_ms - 1;
    n->cluster.map.dirty = true;
}

void clock_hold_update(struct node *n)
{
    struct clock_hold *h = &n->clock_hold;
    int64_t step_ms = n->wall_ms - (int64_t)(n->now / MS) - h->offset_ms;
    h->offset_ms += step_ms;
    if (h->current.skip_ms) end_if_joined(n);
    if (step_ms <= CLOCK_STEP_MS || !h->lifetimes_end_ms || node_has_peers(n)) return;
    int64_t from_ms = commit_clock_expiry_ms(&n->commit_clock, n->wall_ms - step_ms, n->now);
    if (n->wall_ms - from_ms > CLOCK_STEP_MS) on_step(n, from_ms, n->wall_ms);
}

void clock_hold_put_record(const struct node *n, struct buf *out)
{
    size_t start = out->size;
    buf_u64(out, (uint64_t)n->clock_hold.current.skip_ms);
    buf_u64(out, (uint64_t)n->clock_hold.current.until_ms);
    buf_u64(out, (uint64_t)n->clock_hold.stepped_to_ms);
    buf_u64(out, hash64(bytes_of(out->data + start, out->size - start), n->identity.cluster));
}

void clock_hold_load_record(struct node *n, struct reader *in)
{
    struct bytes record = reader_take(in, 3 * sizeof(uint64_t));
    if (reader_u64(in) != hash64(record, n->identity.cluster) || in->bad) return;
    struct reader r = reader_of(record);
    int64_t skip_ms = (int64_t)reader_u64(&r), until_ms = (int64_t)reader_u64(&r);
    if (!skip_ms) return;
    set_hold(n, (struct time_hold){skip_ms, until_ms}, (int64_t)reader_u64(&r));
    n->clock_hold.lifetimes_end_ms = until_ms;
    n->clock_hold.offset_ms = n->wall_ms - (int64_t)(n->now / MS);
}
