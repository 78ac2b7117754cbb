#include "node/cluster/invariants.h"
#include "base/assert.h"
#include "node/cluster/cluster.h"

static void check_lifecycle(const struct group *g)
{
    ASSERT(!g->px || (!g->lifecycle.dropping && g->replica > g->lifecycle.tombstone));
    ASSERT(!g->shard || g->px || g->lifecycle.dropping);
    ASSERT(!g->lifecycle.writing || (g->lifecycle.pending && !g->px && !g->shard));
    ASSERT(!g->lifecycle.creation || (g->lifecycle.writing && !g->lifecycle.dropping));
    ASSERT(!g->lifecycle.merged_into || g->lifecycle.dropping);
}

/* A step blocks writes, so it must end with its term. Only one step runs at a time. */
static void check_reconciler(const struct group *g)
{
    ASSERT(g->leading || !(g->reconcile.draining || g->reconcile.may_unseal));
    ASSERT(g->reconcile.draining ||
           !(g->reconcile.desired_config.size || g->reconcile.reshape_position));
    ASSERT(!g->reconcile.desired_config.size || !g->reconcile.reshape_position);
}

static void check_row(const struct group *g)
{
    const struct ring_group *row = &g->row;
    if (row->state != RING_GROUP_SERVING) return;
    ASSERT(row->id == g->id && row->slot_lo < row->slot_hi && row->config.count);
    ASSERT(!row->split_id || (row->slot_lo < row->split_at && row->split_at < row->slot_hi));
    ASSERT(!row->split_id || !(row->merge_id || row->merging));
    ASSERT(!row->sealed || row->merging);
}

/* No frame and no request may outlive its connection, because the next one may reach another
 * process. */
static void check_peer(const struct peer *p)
{
    ASSERT(p->id != p->node->identity.node);
    ASSERT(p->out ? p->out->user == p : !p->out_ready && !p->out_hello_pending);
    ASSERT(p->in ? p->in->user == p : !p->replies.size && !p->in_frames.size);
    ASSERT(!p->out_ready || !p->out_hello_pending);
    if (p->out_ready) return;
    ASSERT(!p->commands.size && !p->map_is_fetched);
    ASSERT(list_empty(&p->forwarded) && !p->credit_bytes);
}

void cluster_check_invariants(struct node *n)
{
    ASSERT(!n->cluster.identity_dirty || n->cluster.identity_write);
    ASSERT(!n->cluster.handshake.count == list_empty(&n->cluster.handshake.pending));
    ASSERT(!n->ring.epoch || n->cluster.map.known);
    for (uint32_t i = 0; i < n->group_count; i++) {
        check_lifecycle(n->group[i]);
        check_reconciler(n->group[i]);
        check_row(n->group[i]);
    }
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i)) check_peer(node_peer(n, i));
    transfer_check_invariants(n);
}
