#include "node/core/pace.h"
#include "node/core/rtt.h"

#define SECOND          (1000 * MS)
#define RATE_FIRST      (4u << 20) /* bytes per second */
#define RATE_MIN        (32u << 10)
#define RATE_MAX        (1u << 30)
#define QUEUE_DELAY_MAX (50 * MS)
#define MESSAGE_NS      (20 * MS)     /* one message occupies the link for about this long */
#define FORGET_AFTER    (10 * SECOND) /* of no bulk traffic; the route may have changed */

static uint64_t cost_ns(const struct peer_pace *pace, size_t bytes)
{
    return bytes * SECOND / pace->bytes_per_s;
}

/* Returns true if the next heartbeat reply is overdue, or if this node has a backlog for the peer.
 * The rate falls only when a late reply arrives, and until then the queues would keep growing. */
static bool is_congested(const struct peer *p)
{
    const struct node *n = p->node;
    uint64_t expected_at =
        p->pace.echoed_at + n->config.timing.heartbeat_ms * MS + node_rtt(n, p->id);
    return n->now > expected_at + 2 * QUEUE_DELAY_MAX ||
           p->out_chunker.queued_bytes > pace_window_bytes(n) / 2;
}

size_t pace_take(struct node *n, uint16_t to, size_t bytes_max)
{
    struct peer *p = node_peer(n, to);
    if (!p || !node_allowance(n, to)) return bytes_max;
    struct peer_pace *pace = &p->pace;
    if (!node_is_reachable(n, to) || is_congested(p)) return 0;
    if (!pace->bytes_per_s || n->now > pace->free_at + FORGET_AFTER) {
        pace->bytes_per_s = RATE_FIRST;
        pace->changed_at = n->now;
        pace->found_limit = false;
    }
    if (pace->free_at > n->now + TICK) {
        pace->limited_at = n->now;
        return 0;
    }
    uint64_t bytes = pace->bytes_per_s * MESSAGE_NS / SECOND;
    if (bytes > bytes_max) bytes = bytes_max;
    if (pace->free_at + MESSAGE_NS < n->now) pace->busy_since = n->now;
    if (pace->free_at < n->now) pace->free_at = n->now;
    pace->free_at += cost_ns(pace, bytes);
    return bytes;
}

void pace_settle(struct node *n, uint16_t to, size_t taken, size_t bytes)
{
    struct peer *p = node_peer(n, to);
    if (!p || !p->pace.bytes_per_s || !node_allowance(n, to)) return;
    uint64_t paid_at = p->pace.free_at + cost_ns(&p->pace, bytes),
             refund = cost_ns(&p->pace, taken);
    p->pace.free_at = paid_at > n->now + refund ? paid_at - refund : n->now;
}

/* Only a heartbeat that was sent after the last change shows that change's effect, so the rate
 * changes at most once per round trip. */
void pace_on_echo(struct peer *p, uint64_t sent_at)
{
    struct peer_pace *pace = &p->pace;
    const struct node *n = p->node;
    if (sent_at <= pace->echoed_at || sent_at > n->now) return;
    pace->echoed_at = sent_at;
    if (!pace->bytes_per_s || sent_at < pace->changed_at + MESSAGE_NS) return;
    uint64_t rate = pace->bytes_per_s;
    bool queued = n->now - sent_at > node_rtt(n, p->id) + QUEUE_DELAY_MAX;
    bool used = sent_at >= pace->busy_since + MESSAGE_NS && pace->limited_at >= sent_at;
    if (queued && sent_at < pace->free_at + QUEUE_DELAY_MAX)
        rate = pace->found_limit ? rate * 3 / 4 : rate / 3;
    else if (!queued && used)
        rate = pace->found_limit ? rate * 9 / 8 : rate * 3;
    else
        return;
    pace->found_limit |= queued;
    pace->bytes_per_s = rate < RATE_MIN ? RATE_MIN : rate > RATE_MAX ? RATE_MAX : rate;
    pace->changed_at = n->now;
}
