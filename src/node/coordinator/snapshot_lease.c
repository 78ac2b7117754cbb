/* Keeps this node's pinned states in step with the snapshot rows in group 0 (docs/internals/snapshots.md,
 * "Leases"). While the node has pins, it reads the remaining lease of each snapshot once a second.
 *
 * A renewal therefore writes one row, whatever the number of groups. The same check releases pins
 * that no message would release: those of a coordinator that died before it wrote the row, those
 * that missed a DROP, and those that a restarted node pinned again while it replayed its log. */
#include "node/coordinator/coordinator.h"
#include "redis/internal/db_snapshot.h"

#define POLL_EVERY (1000 * MS)

static void leases_received(void *ctx, struct outcome got)
{
    struct node *n = ctx;
    n->snapshot_poll.pending = false;
    if (n->dead || got.status != OUTCOME_DONE || got.type != OUTCOME_STRING) return;
    for (uint32_t i = 0; i < n->group_count; i++)
        pins_apply_leases(n->group[i], got.bytes, n->snapshot_poll.asked_at);
}

void snapshot_leases_tick(struct node *n)
{
    struct snapshot_poll *poll = &n->snapshot_poll;
    if (!n->pins || node_level(n) < CUT_LEASE_LEVEL) return;
    if (!node_every(n, &poll->next_at, POLL_EVERY) || poll->pending) return;
    poll->pending = true;
    poll->asked_at = n->now;
    call_ask(n, 0, "synod|snapshot-read", &BYTES("LEASES"), 1, leases_received, n);
}
