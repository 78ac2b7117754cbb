/* A group leader's part in a database snapshot: it delays replies while the snapshot is being
 * taken, and records for how long (txn/freeze.h, redis/internal/db_snapshot.h,
 * docs/internals/snapshots.md). */
#include "node/replica/replica.h"
#include "base/mutant.h"

static void note_end(struct group *g)
{
    struct node_stats *s = &g->node->stats;
    s->freeze_last_ns = g->freeze.last_ns;
    if (s->freeze_max_ns < s->freeze_last_ns) s->freeze_max_ns = s->freeze_last_ns;
    node_mark_replies_ready(g->node); /* the delayed replies may be sent */
}

/* A membership change counts as a change although it moves no slots: no entry may follow it until
 * it is chosen, so a SNAP would have to wait. */
void group_freeze_before_command(struct group *g)
{
    struct freeze *h = &g->freeze;
    (void)group_is_frozen(g);
    h->now = g->node->now;
    h->slots_changing = g->reconcile.reshape_position || g->reconcile.draining ||
                        g->reconcile.desired_config.size || g->shard->boundary ||
                        g->shard->sealed || paxos_transferring(g->px);
}

void group_freeze_after_command(struct group *g)
{
    if (g->freeze.snapshot_id)
        group_mark_active(g);
    else if (g->freeze.cooldown_until)
        note_end(g);
}

bool group_is_frozen(struct group *g)
{
    struct freeze *h = &g->freeze;
    if (!h->snapshot_id) return false;
    if (freeze_is_active(h, g->node->now)) return true;
    note_end(g);
    return false;
}

bool group_freeze_delays(struct group *g, const struct reply_barrier *h)
{
    return !h->ignores_freeze && group_is_frozen(g) &&
           freeze_delays_reply(&g->freeze, g->node->now, h->read_seq != 0);
}

/* A freeze ends at its deadline, regardless of its coordinator. */
void group_freeze_tick(struct group *g)
{
    if (group_is_frozen(g)) group_mark_active(g);
}

void group_freeze_term_end(struct group *g)
{
    if (g->freeze.snapshot_id) {
        freeze_on_leadership_lost(&g->freeze, g->node->now);
        note_end(g);
    }
}
