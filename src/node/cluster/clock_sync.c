/* Measures the peers' clocks, from which the node takes its time (core/clock.h).
 *
 * A TIME frame is the first that a node sends on its connection to a peer, and the reply returns on
 * the same connection. A node therefore knows a peer's clock before it gets any reply to a command.
 * Further measurements follow at growing intervals, and then travel with the STATE frames. */
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"

#define FIRST_INTERVAL (20 * MS)
#define LATE_MARGIN    (10 * MS)
/* Late readings are dropped for this long after a handshake. Then any is better than none. */
#define LATE_READINGS_NS (5000 * MS)

/* The last byte of a reply. Earlier releases take any value but 0 for REPLY_CONFIRMED. */
enum : uint8_t { REPLY_CONFIRMED = 1, REPLY_CURRENT = 2 };

static int64_t boot_ms(const struct node *n)
{
    return (int64_t)(n->now / MS);
}

static bool is_newer(const struct peer_clock *a, const struct peer_clock *b)
{
    return a->known && (!b->known || a->range.at_ms > b->range.at_ms);
}

/* An unreachable node counts with its last measurement, because its clock keeps running. A host has
 * one clock, so it counts once, with the newest measurement of any lane. */
static void compare_clocks(struct node *n)
{
    struct peer_clock *clocks[NODE_POSITIONS];
    uint16_t of_host[NODE_POSITIONS + 1] = {0}; /* one more than its index in `clocks` */
    uint16_t count = 0;
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p || p->removed || node_replacement(n, i) || hosts_is_own(n, i)) continue;
        uint16_t *at = &of_host[hosts_number(n, i)];
        if (*at && !is_newer(&p->clock, clocks[*at - 1])) continue;
        if (!*at) *at = ++count;
        clocks[*at - 1] = &p->clock;
    }
    clock_compare(&n->clock, clocks, count, boot_ms(n));
    struct clock_reading own = clock_report(&n->clock, boot_ms(n));
    node_set_wall_ms(n, own.local_ms - own.correction_ms);
}

void clock_sync_request(struct peer *p)
{
    struct node *n = p->node;
    struct buf *out = peer_out(n, p->id);
    if (!out) return;
    uint64_t interval = n->now - p->up_since + FIRST_INTERVAL;
    p->clock_due_at = n->now + (interval < STATE_INTERVAL / 2 ? interval : STATE_INTERVAL / 2);
    size_t begun = wire_begin(out, WIRE_TIME);
    buf_u64(out, n->now);
    wire_end(out, begun);
}

void clock_sync_tick(struct node *n, bool with_state)
{
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (p && n->now >= p->clock_due_at && (with_state || n->now < p->up_since + STATE_INTERVAL))
            clock_sync_request(p);
    }
    if (with_state) compare_clocks(n);
}

bool clock_sync_on_request(struct peer *p, struct bytes payload)
{
    struct clock_reading reading = clock_report(&p->node->clock, boot_ms(p->node));
    if (payload.size != 8) return false;
    if (io_conn_backlog(p->in) > IO_OUT_HIGH) return true; /* the reply would be too late */
    peer_note_output(p);
    size_t begun = wire_begin(&p->in_frames, WIRE_TIME_REPLY);
    buf_append_bytes(&p->in_frames, payload);
    buf_u64(&p->in_frames, (uint64_t)reading.local_ms);
    buf_u64(&p->in_frames, (uint64_t)reading.correction_ms);
    buf_u8(&p->in_frames, reading.is_current  ? REPLY_CURRENT
                          : reading.confirmed ? REPLY_CONFIRMED
                                              : 0);
    wire_end(&p->in_frames, begun);
    return true;
}

/* The bound keeps sums of such values from overflowing. */
static int64_t read_ms(struct reader *r)
{
    int64_t ms = (int64_t)reader_u64(r);
    r->bad |= ms < -INT64_MAX / 16 || ms > INT64_MAX / 16;
    return ms;
}

/* A peer that was still starting replies late, and its reading is uncertain by that delay. */
static bool is_late(const struct peer *p, uint64_t sent_at)
{
    return p->node->now - sent_at > peer_handshake_ns(p) + LATE_MARGIN;
}

bool clock_sync_on_reply(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct reader r = reader_of(payload);
    uint64_t sent_at = reader_u64(&r);
    struct clock_reading reading = {.local_ms = read_ms(&r)};
    reading.correction_ms = read_ms(&r);
    uint8_t trust = reader_u8(&r);
    reading.confirmed = trust >= REPLY_CONFIRMED;
    reading.is_current = trust == REPLY_CURRENT;
    if (r.bad || sent_at > n->now) return false;
    bool is_first = !p->clock.known;
    if (is_first && is_late(p, sent_at)) {
        clock_sync_request(p);
        /* The reading could move the time ahead, and a group's time never goes back. */
        if (n->clock.knows_good_clock && sent_at < p->up_since + LATE_READINGS_NS) return true;
    }
    clock_measure(&n->clock, &p->clock, reading, (int64_t)(sent_at / MS), boot_ms(n));
    /* A comparison sorts all clocks. The next round of STATE frames makes one in any case. */
    if (is_first || !node_has_many_peers(n)) compare_clocks(n);
    return true;
}
