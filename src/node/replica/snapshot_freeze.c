/* A group leader's part in a database snapshot: it delays replies while the snapshot is being
 * taken, and records for how long (txn/freeze.h, redis/internal/db_snapshot.h,
 * docs/internals/snapshots.md). */
#include "node/replica/replica.h"
#include "node/replica/read_index.h"
#include "redis/internal/db_snapshot.h"

/* Call whenever the freeze may have ended. */
static void note_end(struct group *g)
{
    struct node_stats *s = &g->node->stats;
    if (g->freeze.cooldown_until) s->freeze_last_ns = g->freeze.last_ns;
    if (s->freeze_max_ns < s->freeze_last_ns) s->freeze_max_ns = s->freeze_last_ns;
    node_mark_replies_ready(g->node); /* the delayed replies may be sent */
}

/* A membership change counts as a change although it moves no slots: no entry may follow it until
 * it is chosen, so a SNAP would have to wait. */
void group_freeze_before_command(struct group *g)
{
    struct freeze *h = &g->freeze;
    (void)group_is_reserved(g);
    h->now = g->node->now;
    h->slots_changing = g->reconcile.reshape_position || g->reconcile.draining ||
                        g->reconcile.desired_config.size || g->shard->boundary ||
                        g->shard->sealed || paxos_transferring(g->px);
}

/* Readers may reach a follower as soon as the snapshot exists, so it must apply the SNAP now. */
static void send_commits(struct group *g)
{
    for (int i = 0; i < g->config.count; i++) read_index_send_commit(g, g->config.member[i].node);
}

/* Other groups may resume before this group's SNAP is chosen. Their clients are then ordered after
 * the snapshot, so a read at a follower must see all its writes (R12 of the read index). */
void group_freeze_after_command(struct group *g, const struct command *cmd)
{
    if (g->freeze.snapshot_id) group_mark_active(g);
    if (cmd->fn == db_snapshot_cmd_snap) read_index_expose(g, g->shard->written_high);
    if (cmd->fn == db_snapshot_cmd_resume || cmd->fn == db_snapshot_cmd_letgo) note_end(g);
    if (cmd->fn == db_snapshot_cmd_resume && !g->freeze.snapshot_id) send_commits(g);
}

/* The entry of a SNAP may never be chosen, so followers must not wait for it to serve reads. A
 * FREEZE need not confirm the leadership, because RESUME does. */
void group_freeze_exempt(const struct command *cmd, struct reply_barrier *barrier)
{
    barrier->ignores_freeze = true;
    barrier->acknowledges_snap = cmd->fn == db_snapshot_cmd_snap;
    if (barrier->acknowledges_snap) barrier->visible_position = 0;
    if (cmd->fn == db_snapshot_cmd_freeze) barrier->read_seq = 0;
}

bool group_is_reserved(struct group *g)
{
    struct freeze *h = &g->freeze;
    if (!h->snapshot_id) return false;
    if (freeze_is_reserved(h, g->node->now)) return true;
    note_end(g);
    return false;
}

bool group_freeze_delays(struct group *g, const struct reply_barrier *h)
{
    return !h->ignores_freeze && group_is_reserved(g) &&
           freeze_delays_reply(&g->freeze, g->node->now, h->read_seq != 0);
}

/* A freeze ends at its deadline, regardless of its coordinator. */
void group_freeze_tick(struct group *g)
{
    if (group_is_reserved(g)) group_mark_active(g);
}

void group_freeze_term_end(struct group *g)
{
    if (g->freeze.snapshot_id) {
        freeze_on_leadership_lost(&g->freeze, g->node->now);
        note_end(g);
    }
}
