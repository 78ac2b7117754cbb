/* Detects replicas that have diverged. Each replica reports its applied position together with a
 * running checksum of the applied entries (shard/metadata.h). Replicas at the same position must
 * have the same checksum. A mismatch means a bug, faulty memory, or a replica that voted after
 * losing data. The diverged replica may then have the only copy of some writes, so it stops and
 * keeps them (fork.h). */
#include "node/replica/replica.h"

/* Also works for a recent position that this replica has already passed. */
static void compare(const struct group *g, struct group_peer *gp, uint64_t position, uint64_t sum)
{
    uint64_t mine;
    if (sum && shard_checksum_at(g->shard, position, &mine))
        gp->consistency = mine == sum ? CONSISTENCY_SAME : CONSISTENCY_DIFFERENT;
}

/* Returns true if this replica is the wrong one: more replicas differ from it than could agree with
 * it. In a tie, the side without the leader is wrong. */
static bool is_outlier(struct group *g)
{
    int agreeing = 1, differing = 0, unknown = 0;
    bool leader_differs = false;
    for (int i = 0; i < GROUP_PEERS; i++) {
        const struct group_peer *gp = &g->peer[i];
        bool member = gp->node && gp->replica && gp->replica == group_replica_on(g, gp->node);
        if (!member) continue;
        agreeing += gp->consistency == CONSISTENCY_SAME;
        differing += gp->consistency == CONSISTENCY_DIFFERENT;
        unknown += gp->consistency == CONSISTENCY_UNKNOWN && group_member_is_reachable(g, gp->node);
        leader_differs |= gp->consistency == CONSISTENCY_DIFFERENT && gp->leads;
    }
    if (unknown) return differing > agreeing + unknown;
    return differing > agreeing || (differing == agreeing && leader_differs && !g->leading);
}

/* A replica whose checksum has a different origin adopts the leader's origin and value. */
static void adopt_origin(struct group *g, const struct wire_state *s)
{
    uint64_t mine;
    if (s->leads && !g->leading && shard_checksum_at(g->shard, s->applied, &mine))
        shard_checksum_adopt(g->shard, s->checksum_origin, s->checksum - mine);
}

void consistency_check(struct group *g, struct group_peer *gp, const struct wire_state *s)
{
    struct shard *own = g->shard;
    /* the state comes from a version without checksums */
    if (own && g->leading && !own->checksum.origin) own->checksum.origin = g->leadership.ballot;
    if (!own || !s->checksum_origin || !s->applied) return;
    if (s->checksum_origin != own->checksum.origin) {
        gp->consistency = CONSISTENCY_UNKNOWN;
        gp->checkpoint_checksum = 0;
        adopt_origin(g, s);
        return;
    }
    compare(g, gp, gp->checkpoint_position,
            gp->checkpoint_checksum); /* the peer may have been ahead at its previous report */
    gp->checkpoint_position = s->applied / SHARD_CHECKPOINT_INTERVAL * SHARD_CHECKPOINT_INTERVAL;
    gp->checkpoint_checksum = s->checkpoint_checksum;
    compare(g, gp, gp->checkpoint_position, gp->checkpoint_checksum);
    compare(g, gp, s->applied, s->checksum);
    if (gp->consistency == CONSISTENCY_DIFFERENT && is_outlier(g) && g->node->lifecycle.active)
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_FORKED});
}

void consistency_reset(struct group *g)
{
    for (int i = 0; i < GROUP_PEERS; i++) {
        g->peer[i].consistency = CONSISTENCY_UNKNOWN;
        g->peer[i].checkpoint_checksum = 0;
    }
}
