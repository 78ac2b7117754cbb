/* A group's membership and leadership: which nodes have its replicas, which one leads, and which
 * one should. */
#include "node/replica/replica.h"
#include "ring/zones.h"
#include "node/replica/disk_space.h"
#include "node/replica/fork.h"

#define SUCCESSOR_LAG_MAX                                                                          \
    64 /* log positions; a voter that lags more is not chosen for its zone                         \
        */

static uint16_t node_of_member(const struct group *g, uint16_t replica)
{
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].replica == replica) return g->config.member[i].node;
    return 0;
}

/* Also finds non-members that have sent messages. Either their membership or the local one is out
 * of date. */
uint16_t group_node_of(const struct group *g, uint16_t replica)
{
    uint16_t node = node_of_member(g, replica);
    for (int i = 0; i < GROUP_NON_MEMBERS && !node && replica; i++)
        if (g->non_member[i].replica == replica) node = g->non_member[i].node;
    return node;
}

void group_note_non_member(struct group *g, uint16_t replica, uint16_t node)
{
    int free = 0;
    for (int i = 0; i < GROUP_NON_MEMBERS; i++) {
        if (g->non_member[i].replica == replica) return;
        if (!g->non_member[i].replica) free = i;
    }
    g->non_member[free].replica = replica;
    g->non_member[free].node = node;
}

struct group_peer *group_peer(struct group *g, uint16_t node)
{
    struct group_peer *free = NULL;
    if (!node || node == g->node->identity.node || !group_replica_on(g, node)) return NULL;
    for (int i = 0; i < GROUP_PEERS; i++) {
        if (g->peer[i].node == node) return &g->peer[i];
        if (!g->peer[i].node) free = &g->peer[i];
    }
    if (free) *free = (struct group_peer){.node = node, .since = g->node->now};
    return free;
}

/* A voter that is about to leave the group would only hand the leadership over again. */
static bool is_lasting_voter(const struct group *g, const struct paxos_member *m)
{
    return m->role == PAXOS_VOTER &&
           (!g->row.target_count || ring_group_is_target(&g->row, m->node));
}

/* Returns the zone_preference of a voter that could lead now, or -1 if it could not or if leaders
 * have no zones. */
static int zone_merit(const struct group *g, uint16_t node)
{
    struct node *n = g->node;
    if (!n->ring.zones.leaders[0][0] || node_row(n, node)->state != RING_NODE_SERVING) return -1;
    if (node != n->identity.node &&
        !(node_is_reachable(n, node) && peer_accepts_leadership(n, node)))
        return -1;
    for (int i = 0; i < GROUP_PEERS; i++)
        if (g->peer[i].node == node && g->peer[i].suspect) return -1;
    return zone_preference(&n->ring.zones, node_row(n, node));
}

/* Spreads leaderships over the nodes: uses the leader that the cluster map names, or else picks a
 * voter by group id. If leaders have zones, only the healthy voters in the best zone count, so a
 * failover needs no help from group 0. This node then does not pick by id if it is one of them,
 * because another node may consider different voters healthy and would hand the leadership back. */
uint16_t group_preferred_leader(const struct group *g)
{
    uint16_t voter[PAXOS_MEMBERS_MAX], self = g->node->identity.node;
    uint32_t count = 0;
    int best = -1;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        if (!is_lasting_voter(g, m)) continue;
        int merit = zone_merit(g, m->node);
        if (merit > best) {
            best = merit;
            count = 0;
        }
        if (merit == best) voter[count++] = m->node;
    }
    /* A leaving leader waits for its replacement rather than hand over to a worse zone. */
    if (best >= 0 && zone_preference(&g->node->ring.zones, node_row(g->node, self)) > best &&
        g->leading)
        return self;
    uint16_t preferred = count ? voter[g->id % count] : 0;
    for (uint32_t i = 0; i < count; i++) {
        if (voter[i] == g->row.leader) return voter[i];
        if (voter[i] == self && best >= 0) preferred = self;
    }
    return preferred;
}

/* Returns the leader that the local replica follows, or 0 if there is no reachable one. */
static uint16_t followed_node(const struct group *g)
{
    uint16_t node = g->px ? group_node_of(g, paxos_leader(g->px)) : 0;
    /* A removed replica gets no message of a later ballot, while its last leader may live on. */
    if (node && g->known_term.ballot > paxos_promised(g->px)) return 0;
    return node && node_is_reachable(g->node, node) ? node : 0;
}

uint16_t group_leader_node(const struct group *g)
{
    uint16_t node = followed_node(g);
    return node ? node : g->leader_hint;
}

/* Paxos messages do not reveal a new leader to a node without a replica, to a replica that was
 * removed from the group, or to one that installs a snapshot of an idle group. */
void group_note_leader_claim(struct group *g, uint16_t node)
{
    if (g->leader_hint == node || followed_node(g)) return;
    g->leader_hint = node;
    node_note_leader_change(g->node);
    group_signal(g, WAIT_ANY_REASON);
}

/* A node without a replica counts the reachable members. It also accepts the leader's own report,
 * because its map lacks the members of a group that has moved or split while group 0 was down. */
bool group_leader_is_reachable(const struct group *g)
{
    uint16_t leader = group_leader_node(g);
    if (group_serves(g)) return true;
    if (leader == g->node->identity.node || !node_is_reachable(g->node, leader)) return false;
    if (g->px && !g->broken) return paxos_leader(g->px) != 0;
    const struct peer *p = node_peer(g->node, leader);
    return group_has_majority(g) || (p && map_get(&p->watch.leads, g->id));
}

bool group_serves(const struct group *g)
{
    return g->leading && !g->broken && g->rebuild.suspect != REPLICA_LOST;
}

/* Returns true if this node campaigns to succeed itself, for example after a hand-over timed out.
 * The last term must have ended with every command decided. Otherwise the lost commands are
 * rejected, and later ones must be rejected too. */
static bool campaigns_to_succeed_itself(const struct group *g)
{
    const struct past_term *last = g->leadership.past_terms[0];
    return paxos_role(g->px) == PAXOS_CANDIDATE && g->leader_hint == g->node->identity.node &&
           last && last->all_decided;
}

bool group_may_serve_soon(const struct group *g)
{
    if (!g->px || g->broken || g->rebuild.suspect == REPLICA_LOST) return false;
    if (paxos_role(g->px) == PAXOS_LEADER) return g->leadership.ballot != paxos_promised(g->px);
    return campaigns_to_succeed_itself(g);
}

bool group_accepts_commands(const struct group *g)
{
    bool sealed = group_serves(g) && g->shard->sealed;
    return group_serves(g) && !paxos_transferring(g->px) && !sealed && !group_should_step_down(g);
}

void group_hand_over(struct group *g, uint16_t replica)
{
    outbox_begin_drain(g);
    g->leadership.successor = replica;
    group_wake(g);
}

bool group_can_write(struct group *g)
{
    if (g->shard->batch.size + g->shard->receipts.size >= g->shard->batch_max ||
        g->node->storage.flush.write_stall || g->reconcile.draining ||
        group_disk_space(g) == WAL_SPACE_NONE)
        return false;
    if (g->leadership.outbox.first &&
        (g->leadership.outbox.bytes > OUTBOX_BYTES_MAX || outbox_delays_hand_over(g)))
        return false;
    return g->leadership.dirty || paxos_can_propose(g->px, 0) || g->shard->batch.size > 0;
}

uint16_t group_best_successor(struct group *g)
{
    uint16_t best = 0;
    int best_merit = -1;
    for (int i = 0; i < g->config.count; i++) {
        uint16_t replica = g->config.member[i].replica;
        const struct peer *p = node_peer(g->node, g->config.member[i].node);
        const struct group_peer *gp = group_peer(g, g->config.member[i].node);
        if (!peer_can_lead(g->node, g->config.member[i].node) &&
            !disk_space_favours(g->node, g->config.member[i].node))
            continue;
        if (gp && gp->suspect) continue;
        if (replica == g->replica || g->config.member[i].role != PAXOS_VOTER || !p ||
            !p->out_ready || !p->in)
            continue;
        uint64_t match = paxos_match(g->px, replica);
        int merit = match + SUCCESSOR_LAG_MAX < paxos_chosen(g->px) ? -1 : zone_merit(g, p->id);
        if (p->report.probation.cause) merit = p->report.probation.sick ? -3 : -2;
        if (!best || merit > best_merit ||
            (merit == best_merit && match > paxos_match(g->px, best))) {
            best = replica;
            best_merit = merit;
        }
    }
    return best;
}

void group_hand_over_to_best(struct group *g)
{
    uint16_t best = group_best_successor(g);
    if (best) group_hand_over(g, best);
}

/* Its node reports a suspect replica without an id. */
bool group_member_is_forked(const struct group *g, uint16_t node)
{
    if (node == g->node->identity.node)
        return g->px ? group_is_forked(g) : g->report.sent.suspect && !g->report.sent.replica;
    for (const struct group_peer *gp = g->peer; gp < g->peer + GROUP_PEERS; gp++)
        if (gp->node == node) return gp->suspect && !gp->replica;
    return false;
}

bool group_has_forked_member(const struct group *g)
{
    for (int i = 0; i < g->config.count; i++)
        if (group_member_is_forked(g, g->config.member[i].node)) return true;
    return false;
}

uint16_t group_shunned_member(const struct group *g)
{
    for (int i = 0; g->px && !g->broken && i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        if (paxos_shuns(g->px, m->replica) && group_member_is_reachable(g, m->node)) return m->node;
    }
    return 0;
}

bool group_member_is_reachable(const struct group *g, uint16_t node)
{
    return (node == g->node->identity.node || node_is_reachable(g->node, node)) &&
           !group_member_is_forked(g, node);
}

/* A dead node that is reachable again counts as alive before the map shows it, because it will be
 * needed shortly. */
bool group_member_is_gone(const struct group *g, uint16_t node)
{
    uint8_t state = node_row(g->node, node)->state;
    return state == RING_NODE_REMOVED || group_member_is_forked(g, node) ||
           (state == RING_NODE_DEAD && !node_is_reachable(g->node, node));
}

bool group_members_can_merge(struct node *n, const struct paxos_config *config)
{
    for (const struct paxos_member *m = config->member; m < config->member + config->count; m++) {
        if (m->role == PAXOS_LEARNER || !node_is_reachable(n, m->node)) return false;
        if (node_disk_is_full(n, m->node)) return false;
    }
    return true;
}

bool group_has_majority(const struct group *g)
{
    int margin = 0;
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].role != PAXOS_LEARNER)
            margin += group_member_is_reachable(g, g->config.member[i].node) ? 1 : -1;
    return margin > 0;
}

uint16_t group_master(const struct group *g)
{
    uint16_t leader = group_leader_node(g);
    return leader ? leader : g->config.member[0].node;
}

bool group_master_is_local(const struct group *g)
{
    return group_master(g) == g->node->identity.node;
}

void group_peer_needs_snapshot(struct group *g, struct group_peer *gp)
{
    if (!gp->needs_snapshot) gp->snapshot_position_min = g->shard ? g->shard->applied : 0;
    gp->needs_snapshot = g->transfer.active = true;
    group_mark_active(g);
}
