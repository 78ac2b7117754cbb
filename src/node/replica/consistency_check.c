/* Replicas say with how far they are what they have applied, as one number (shard/metadata.h). Two
 * that have applied as much must have the same; one that has not holds other data than its group: a
 * bug, memory that lies, or a replica that voted after it had forgotten. It is rebuilt from a peer.
 */
#include "node/replica/replica.h"
#include "base/mutant.h"

/* Compares at a position that this one has passed, too. */
static void compare(const struct group *g, struct group_peer *gp, uint64_t position, uint64_t sum)
{
    uint64_t mine;
    if (sum && shard_trail_at(g->shard, position, &mine))
        gp->same = mine == sum ? AGREE_SAME : AGREE_OTHER;
}

/* Is it this replica that is wrong? Whoever has more of the others against it than could be for it;
 * and of two halves, the one that does not lead. */
static bool is_odd_one(struct group *g)
{
    int with = 1, against = 0, unheard = 0;
    bool leader_differs = false;
    for (int i = 0; i < GROUP_PEERS; i++) {
        const struct group_peer *gp = &g->peer[i];
        bool member = gp->node && gp->replica && gp->replica == group_replica_on(g, gp->node);
        if (!member) continue;
        with += gp->same == AGREE_SAME;
        against += gp->same == AGREE_OTHER;
        unheard += gp->same == AGREE_UNKNOWN && group_member_lives(g, gp->node);
        leader_differs |= gp->same == AGREE_OTHER && gp->leads;
    }
    if (unheard) return against > with + unheard;
    return against > with || (against == with && leader_differs && !g->leading);
}

/* Who counts from another origin counts from its leader's from here on. */
static void adopt(struct group *g, const struct wire_state *s)
{
    uint64_t mine;
    if (s->leads && !g->leading && shard_trail_at(g->shard, s->applied, &mine))
        shard_trail_adopt(g->shard, s->origin, s->sum - mine);
}

void agree_heard(struct group *g, struct group_peer *gp, const struct wire_state *s)
{
    struct shard *own = g->shard;
    if (own && g->leading && !own->trail.origin)
        own->trail.origin = g->era_ballot; /* of a version that counted nothing */
    if (!own || !s->origin || !s->applied) return;
    if (s->origin != own->trail.origin) {
        gp->same = AGREE_UNKNOWN;
        gp->mark = 0;
        adopt(g, s);
        return;
    }
    compare(g, gp, gp->mark_at, gp->mark); /* it may have been ahead then */
    gp->mark_at = s->applied / SHARD_MARK_EVERY * SHARD_MARK_EVERY;
    gp->mark = s->mark;
    compare(g, gp, gp->mark_at, gp->mark);
    compare(g, gp, s->applied, s->sum);
    if (gp->same != AGREE_OTHER || !is_odd_one(g) || MUTANT(MUTANT_SUM_IGNORED)) return;
    group_tell(g, NODE_REPLICA_DIFFERS);
    group_rebuild(g, "it has not applied what the others have");
}

void agree_forget(struct group *g)
{
    for (int i = 0; i < GROUP_PEERS; i++) {
        g->peer[i].same = AGREE_UNKNOWN;
        g->peer[i].mark = 0;
    }
}
