/* Keeps this node's pinned states in step with the snapshot rows in group 0
 * (docs/internals/snapshots.md). While the node has pins, it reads the remaining lease of each
 * snapshot once a second. A renewal therefore writes one row, regardless of the number of groups.
 *
 * The same check releases pins that no message would release: those of a coordinator that died
 * before it wrote the row, those that missed a DROP, and those that a restarted node pinned again
 * while it replayed its log. */
#include "node/db_snapshot/db_snapshot.h"
#include "redis/internal/db_snapshot.h"

#define POLL_EVERY (1000 * MS)

static void leases_received(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    n->coordinator.snapshot_poll.pending = false;
    if (n->lifecycle.dead || result.failure || result.type != REPLY_TYPE_STRING) return;
    for (uint32_t i = 0; i < n->group_count; i++)
        pins_apply_leases(n->group[i], result.bytes, n->coordinator.snapshot_poll.requested_at);
}

void snapshot_leases_tick(struct node *n)
{
    struct snapshot_poll *poll = &n->coordinator.snapshot_poll;
    if (!n->replicas.pin_count) return;
    if (!node_every(n, &poll->next_at, POLL_EVERY) || poll->pending) return;
    poll->pending = true;
    poll->requested_at = n->now;
    router_send_args(n, 0, "synod|snapshot-read", &BYTES("LEASES"), 1, leases_received, n);
}
