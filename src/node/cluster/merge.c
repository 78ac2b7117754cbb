/* A group takes its right neighbour over (shard/shard.h, "Merging"). Both are on the same nodes.
 * The right one's leader seals it, waits until all of its members have that on disk, and tells the
 * keeper where; up to then it may call the merge off, which it does if a member is away. From then
 * on the left one's leader merges, with one entry of its log. Wherever that is applied the data is
 * there already: only records change.
 *
 * The seal opens again only by the keeper's word to the era that asked: an answer that was under
 * way for long could be older than a merge that somebody else has begun since. */
#include "node/cluster/cluster.h"
#include "base/assert.h"

#define SEALED_MAX (2000 * MS) /* not all members have it on disk after that long: called off */

/* ---- the right one ---- */

static void run_seal(void *ctx, struct view *v)
{
    const struct group *g = ctx;
    view_seal(v, !g->may_unseal);
}

/* To SEALED and OPEN the keeper answers 1 where the group may open again. */
static void on_seal_reply(void *ctx, struct parsed_reply result)
{
    struct group *g = ctx;
    g->meta_request_pending = false;
    g->may_unseal |= reply_is_integer(result, 1) && g->leading && g->term == g->meta_request_term;
}

static bool all_live(const struct group *g)
{
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].role == PAXOS_LEARNER ||
            !group_member_is_reachable(g, g->config.member[i].node))
            return false;
    return true;
}

static uint64_t flushed_by(struct group *g, const struct paxos_member *m)
{
    const struct group_peer *gp = group_peer(g, m->node);
    if (m->replica == g->replica) return g->shard->flushed;
    return gp && gp->replica == m->replica ? gp->flushed : 0;
}

/* By every member, or every one that is there. */
static bool flushed_by_all(struct group *g, uint64_t position, bool include_unreachable)
{
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        bool counts = include_unreachable || group_member_is_reachable(g, m->node);
        if (counts && flushed_by(g, m) < position) return false;
    }
    return true;
}

static void reconcile_sealed(struct group *g)
{
    struct node *n = g->node;
    uint64_t at = g->shard->sealed;
    if (!g->sealed_since) g->sealed_since = n->now;
    if (g->may_unseal) {
        reconcile_propose_exclusive(g, run_seal);
    } else if (g->meta_request_pending || g->row.sealed == at) {
        return;
    } else if (g->row.merging && flushed_by_all(g, at, true)) {
        reconcile_send(g, "SEALED", (uint64_t[]){g->id, at}, 2, on_seal_reply);
    } else if (!g->row.merging || n->now > g->sealed_since + SEALED_MAX) {
        reconcile_send(g, "OPEN", (uint64_t[]){g->id}, 1, on_seal_reply);
    }
}

static void reconcile_seal(struct group *g)
{
    const struct group *left = NULL;
    for (uint32_t i = 0; i < g->node->group_count && !left; i++)
        if (g->node->group[i]->row.merge_id == g->id) left = g->node->group[i];
    bool may = left && all_live(g) && group_leader_node(left) &&
               ring_same_nodes(&left->row.config, &g->config);
    if (may && (g->reshape_position || txn_drain_for_reshape(g)))
        reconcile_propose_exclusive(g, run_seal);
    else if (!may && !g->meta_request_pending && left)
        reconcile_send(g, "OPEN", (uint64_t[]){g->id}, 1, reconcile_on_reply);
}

/* ---- the left one ---- */

static void run_merge(void *ctx, struct view *v)
{
    const struct group *g = ctx;
    v->cluster_version = node_cluster_version(g->node);
    view_merge(v, g->row.merge_id, g->node->group[g->row.merge_id]->row.sealed);
}

/* Has this node's replica of the right one all that is to be taken over? One that is being dropped
 * has it no more, though the engine may still say so (seed 6000806). */
static bool has_sealed_replica(struct group *g, uint32_t right, uint64_t sealed)
{
    const struct group *r = group_find(g->node, right);
    return r && r->px && !r->suspect && shard_merge_ready(g->shard, right, sealed);
}

/* The very replica that was sealed has lived here, beside this one, and died. That a restart does
 * not forget (seed 610246). */
static bool neighbour_has_tombstone(const struct group *g)
{
    const struct group *right = group_find(g->node, g->row.merge_id);
    int at = right && right->row.sealed
                 ? paxos_config_member(&right->row.config, g->node->identity.node)
                 : -1;
    return at >= 0 && right->tombstone >= right->row.config.member[at].replica;
}

/* True: it is one group already. What is applied is chosen, so any replica may say it that has seen
 * it; and must, for the leader may be unable to serve before a member has let go of the other
 * group's replica. Of others than the leader more slots than the map says prove nothing: they may
 * have yet to apply a split (seed 8000583). */
bool merge_report(struct group *g)
{
    bool done = g->slot_hi > g->row.slot_hi &&
                (g->leading || g->absorbed_group == g->row.merge_id || neighbour_has_tombstone(g));
    if (!g->row.merge_id || !done) return false;
    if (!g->meta_request_pending)
        reconcile_send(g, "MERGED", (uint64_t[]){g->id, g->row.merge_id}, 2, reconcile_on_reply);
    return true;
}

static void reconcile_merge(struct group *g)
{
    const struct group *right = group_find(g->node, g->row.merge_id);
    if (merge_report(g)) return;
    if (!right || !right->row.sealed || g->reshape_position ||
        !ring_same_nodes(&g->config, &right->row.config))
        return;
    if (flushed_by_all(g, g->shard->wiped, false) &&
        has_sealed_replica(g, right->id, right->row.sealed))
        reconcile_propose_exclusive(g, run_merge);
}

void merge_reconcile(struct group *g)
{
    if (g->shard->sealed) {
        reconcile_sealed(g);
        return;
    }
    g->may_unseal = false;
    g->sealed_since = 0;
    if (g->row.merging)
        reconcile_seal(g);
    else if (g->row.merge_id)
        reconcile_merge(g);
}

/* ---- everybody ---- */

bool merge_before_apply(struct group *g, const struct paxos_entry *e)
{
    uint32_t id;
    uint64_t sealed;
    if (!shard_value_merges(shared_buf_bytes(e->value), &id, &sealed)) return true;
    if (!has_sealed_replica(g, id, sealed)) {
        rebuild_lost(g, "it took over a group that is not whole here");
        return false;
    }
    replica_merge_into(group_get_or_create(g->node, id), g, e->position);
    g->absorbed_group = id;
    trace_line("group %u: takes over group %u at position %llu", g->id, id,
               (unsigned long long)e->position);
    return true;
}
