/* What a replica keeps and for whom: how far it durably is, how far the others are, from where on
 * the log is needed, and when the engine has everything. */
#include "node/replica/replica.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <errno.h>

/* How far this replica knows what is chosen even after a crash: by the hints in records that are on
 * disk. Peers let go of what we told them we have, so what was chosen by others while our own write
 * was under way does not count yet. */
uint64_t group_durable_chosen(struct group *g)
{
    if (g->hint_next && wal_synced(g->node->wal) >= g->hint_next_lsn) {
        g->chosen_durable = g->hint_next;
        g->hint_next = g->hint_last > g->chosen_durable ? g->hint_last : 0;
        g->hint_next_lsn = g->hint_last_lsn;
    }
    return g->chosen_durable > group_flushed(g) ? g->chosen_durable : group_flushed(g);
}

/* A record that says `chosen` was appended. */
void group_note_chosen_hint(struct group *g, uint64_t chosen, uint64_t wal_lsn)
{
    if (chosen <= g->hint_last) return;
    g->hint_last = chosen;
    g->hint_last_lsn = wal_lsn;
    if (g->hint_next) return;
    g->hint_next = chosen;
    g->hint_next_lsn = wal_lsn;
}

/* What a member would know to be chosen, and have, after a crash. */
static uint64_t member_durable(struct group *g, const struct paxos_member *m)
{
    if (m->replica == g->replica) return group_durable_chosen(g);
    const struct group_peer *gp = group_peer(g, m->node);
    return gp && gp->replica == m->replica ? gp->chosen : 0;
}

/* Up to here a majority of the voters knows, and would after a crash, what is chosen. */
uint64_t group_majority_durable(struct group *g)
{
    uint64_t durable[PAXOS_MEMBERS_MAX];
    for (int i = 0; i < g->config.count; i++) durable[i] = member_durable(g, &g->config.member[i]);
    return paxos_quorum_value(&g->config, durable, paxos_quorum_prepare(&g->config));
}

static bool has_witness(const struct group *g)
{
    bool has = g->node->identity.witness;
    for (int i = 0; i < g->config.count; i++) has |= g->config.member[i].role == PAXOS_WITNESS;
    return has;
}

/* A node that is back before the map says so will be wanted in a moment (seed 50000014). */
static bool is_dead_or_removed(struct node *n, uint16_t node)
{
    uint8_t state = n->ring_node[node].state;
    return state == RING_NODE_REMOVED || (state == RING_NODE_DEAD && !node_is_reachable(n, node));
}

/* Up to here every member that is to have data has everything on its disk, and with `all` the
 * witness as well; but for those on nodes that were given up. (If all with data were, nobody can
 * say it: 0.) */
uint64_t group_all_durable(struct group *g, bool all)
{
    uint64_t all_durable = UINT64_MAX;
    bool counted = false;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        bool data = m->role != PAXOS_WITNESS && !g->node->ring_node[m->node].witness;
        if (is_dead_or_removed(g->node, m->node) || !(data || all)) continue;
        uint64_t durable = member_durable(g, m);
        if (durable < all_durable) all_durable = durable;
        counted |= data;
    }
    return counted ? all_durable : 0;
}

void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s)
{
    struct group_peer *gp = group_peer(g, node);
    if (s->leads && paxos_installing(g->px) && !paxos_leader(g->px)) {
        g->leader_hint = node; /* of an idle group: nobody else would tell it whom to ask */
        group_signal(g, WAIT_LEADER);
    }
    if (g->ahead_leader_node == node) g->ahead_leader_node = 0;
    if (s->leads && !s->suspect && s->applied > paxos_chosen(g->px)) g->ahead_leader_node = node;
    if (!gp) return;
    if (s->replica != gp->replica) { /* another life: what the last one had does not count */
        gp->replica = s->replica;
        gp->chosen = gp->flushed = gp->checkpoint_checksum = 0;
        gp->consistency = CONSISTENCY_UNKNOWN;
        group_mark_active(g);
    }
    bool more = s->chosen > gp->chosen || !gp->reported_at;
    if (s->chosen > gp->chosen) gp->chosen = s->chosen;
    if (s->flushed > gp->flushed) gp->flushed = s->flushed;
    gp->applied = s->applied;
    gp->leads = s->leads;
    gp->has_lease = s->has_lease;
    gp->suspect = s->suspect;
    gp->reported_at = g->node->now;
    if (more || !g->quiescent) group_update_wal_floor(g);
    consistency_check(g, gp, s);
}

/* The leader's word on how far it is was made no earlier than it saw the heartbeat of mine that it
 * echoes with it; whoever has applied that much is no further behind than that. It must have held
 * its lease: who was deposed and does not know it yet has no idea how far others are. */
uint64_t group_staleness(struct group *g)
{
    struct node *n = g->node;
    uint16_t leader = g->px ? group_leader_node(g) : 0;
    const struct group_peer *gp = leader ? group_peer(g, leader) : NULL;
    if (group_should_step_down(g)) return UINT64_MAX;
    if (g->leading) return 0;
    if (!gp || !gp->has_lease || !g->shard || g->shard->witness || g->shard->applied < gp->applied)
        return UINT64_MAX;
    uint64_t valid_at = n->peers[leader]->state_valid_at;
    return valid_at && valid_at <= n->now ? n->now - valid_at : UINT64_MAX;
}

/* Entries may go once the engine has them here and every member has them chosen, or a snapshot of
 * it is on its way. Members that lag keep them as long as the log's quota allows; after that they
 * get a snapshot, of a leader: so never what no majority has yet, for a
 * configuration may lie there, and whoever could lead under it learns of it from this log alone
 * (seed 15000521). In a group with a witness they keep them whatever the quota: a majority may be
 * one member with data and the witness, whose log is then all that the other can learn from if the
 * first loses its disk; and a witness that lacks what no log has may not go on if the other is away
 * (snapshot_transfer.c). */
void group_update_wal_floor(struct group *g)
{
    struct node *n = g->node;
    uint32_t oldest_group;
    if (!g->shard) return;
    bool within_quota = !wal_pressure(n->wal, &oldest_group) || oldest_group != g->id;
    uint64_t floor = g->shard->flushed + 1, needed = n->replica_hooks->log_needed(g);
    uint64_t known = group_majority_durable(g);
    uint64_t all_durable = has_witness(g) ? group_all_durable(g, true) : UINT64_MAX;
    if (needed < floor) floor = needed;
    if (known < floor) floor = known + 1;
    if (all_durable < floor && !MUTANT(MUTANT_WITNESS_FORGETS)) floor = all_durable + 1;
    for (int i = 0; i < g->config.count && within_quota; i++) {
        const struct group_peer *gp = group_peer(g, g->config.member[i].node);
        if (gp && !gp->sending && gp->chosen + 1 < floor) floor = gp->chosen + 1;
    }
    wal_set_floor(n->wal, g->id, floor);
    g->report_due = true;
}

/* The engine may not know more than this node's own log: what was applied because others have it on
 * disk, while our write of it is still under way, waits. Else a crash could leave, at a position
 * that the engine covers, only an entry of an older ballot in the log, and it would be served to
 * peers as chosen (docs/internals/paxos.md, what the node owes). */
bool group_wal_covers_applied(const struct group *g)
{
    const struct node *n = g->node;
    for (uint32_t i = 0; i < n->mark_count; i++) {
        const struct append_mark *m = &n->marks[(n->mark_head + i) % n->mark_capacity];
        if (m->group == g && m->position && m->position <= g->shard->applied) return false;
    }
    return true;
}

bool group_flush(struct group *g)
{
    return g->shard && group_wal_covers_applied(g) && shard_flush(g->shard);
}

void group_flush_done(void *ctx, struct shard *s, int error)
{
    struct group *g = ctx;
    struct node *n = g->node;
    node_begin_event(n);
    group_mark_active(g);
    if (error) {
        node_log(n, LOG_LEVEL_ERROR,
                 "group %u: flushing to the engine failed (%s); it is tried again, the log keeps "
                 "everything meanwhile",
                 g->id, strerror(-error));
        g->flush_retry_at = n->now + 1000 * MS;
        if (error == -ENOSPC) wal_release_spare(n->wal);
        return;
    }
    if (s->sealed) n->state_at = 0; /* its leader waits for that word */
    n->engine_bytes_at = 0;         /* it has grown */
    group_update_wal_floor(g);
}
