#include "node/core/long_step.h"
#include "node/core/peer.h"
#include "paxos/lease_patience.h"
#include "shard/effects.h"

/* Upper estimates, several times the cost of a write with a feed and an index on a fast machine. */
#define ROW_NS        30000
#define BYTE_NS       50
#define ROW_BYTES_MIN 6
/* A step is long from this multiple of the limit on inline writes, which is 150 ms by default. */
#define LONG_FACTOR 15
/* An announcement is withdrawn if its step has not begun by then. */
#define UNUSED_AFTER (100 * MS)

/* Returns 0 for a step that is not long. */
static uint16_t silence_ms(const struct node *n, struct bytes effects)
{
    uint64_t long_ns = LONG_FACTOR * n->config.inline_write_ns, ns = effects.size * BYTE_NS;
    struct effect e;
    if (ns + effects.size / ROW_BYTES_MIN * ROW_NS < long_ns) return 0;
    for (struct reader r = reader_of(effects);
         ns < LONG_STEP_MS_MAX * MS && effects_next(&r, &e) == 1;)
        ns += e.op == EFFECT_PUT || e.op == EFFECT_DEL ? ROW_NS : 0;
    if (ns < long_ns) return 0;
    uint64_t ms = ns / MS + n->config.timing.election_ms;
    return (uint16_t)(ms < LONG_STEP_MS_MAX ? ms : LONG_STEP_MS_MAX);
}

static void announce(struct node *n, uint16_t ms)
{
    n->transport.long_step = (struct long_step){.ms = ms};
    n->transport.visit_at = 0;
    NODE_FOR_EACH (n, id)
        if (node_peer(n, id)) node_peer(n, id)->heartbeats.due = true;
}

bool long_step_admits(struct node *n, struct bytes effects)
{
    struct long_step *s = &n->transport.long_step;
    uint16_t ms = silence_ms(n, effects);
    if (!ms || node_is_alone(n)) return true;
    if (ms > s->ms) announce(n, ms);
    /* The heartbeats leave at the end of the iteration that has buffered them. */
    if (!s->sent_at || n->now == s->sent_at) return false;
    /* The node receives no heartbeat during the step, and must not step down because of that. */
    NODE_FOR_EACH (n, id)
        if (node_peer(n, id)) lease_excuse_silence(&n->leases, id, s->ms * MS, n->now);
    announce(n, 0);
    return true;
}

uint16_t long_step_announcement_ms(struct node *n)
{
    struct long_step *s = &n->transport.long_step;
    if (!s->ms) return 0;
    if (!s->sent_at) s->sent_at = n->now;
    if (n->now > s->sent_at + UNUSED_AFTER) announce(n, 0);
    return s->ms;
}
