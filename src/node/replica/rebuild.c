/* Rebuilds a replica from a peer's snapshot when its log is intact but its data is suspect. That
 * happens if the storage engine cannot read the data, if the state checksum differs from the other
 * replicas', or if the replica cannot apply a chosen merge. The replica first gives up its
 * leadership, and keeps voting during the rebuild.
 *
 * The last copy is never discarded. While no other replica could lead, this one keeps its data,
 * serves the readable parts and logs an error. The data is deleted only after a snapshot has been
 * announced (snapshot_transfer.c); until then the rebuild can be cancelled.
 *
 * The suspect state is not persisted, because its cause recurs after a restart. Once a snapshot has
 * begun, the engine itself records that one is needed (shard/snapshot.h). */
#include "node/replica/replica.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "base/mem.h"

#define HANDOVER_TIMEOUT (1000 * MS) /* resign if no replica has taken over by then */
/* then the rebuild is cancelled and the local data is used */
#define NO_SUCCESSOR_TIMEOUT (5000 * MS)

void rebuild_reset(struct group *g)
{
    mem_free(g->rebuild.reason);
    g->rebuild.reason = NULL;
    g->rebuild.suspect = REPLICA_HEALTHY;
    g->rebuild.no_successor = false;
    group_mark_report_due(g); /* report the change to peers */
}

/* A replica that was dead may need a snapshot without anybody having noticed yet. */
static bool can_catch_up(const struct group *g, const struct group_peer *gp)
{
    uint64_t first = wal_first_readable(g->node->wal, g->id);
    if (!first && g->shard) first = g->shard->applied + 1;
    return gp->applied && gp->applied + 1 >= first;
}

/* Returns true if another replica has healthy data and could lead. */
static bool has_successor(struct group *g)
{
    if (g->rebuild.ahead_leader_node && node_is_reachable(g->node, g->rebuild.ahead_leader_node))
        return true;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        const struct group_peer *gp = group_peer(g, m->node);
        if (gp && m->role == PAXOS_VOTER && gp->replica == m->replica && can_catch_up(g, gp) &&
            !gp->suspect && !gp->needs_snapshot && !gp->sending &&
            node_is_reachable(g->node, m->node))
            return true;
    }
    return false;
}

static void check_successor(struct group *g)
{
    bool no_successor = !has_successor(g);
    if (!no_successor) g->rebuild.successor_seen_at = g->node->now;
    if (no_successor && !g->rebuild.no_successor)
        node_log_event(
            g->node, LOG_LEVEL_ERROR, "disk",
            "group %u: %s, and no other replica can take over now; this replica keeps its "
            "data until one can. Bring the group's other nodes back",
            g->id, g->rebuild.reason);
    g->rebuild.no_successor = no_successor;
}

/* Cancels the rebuild if no snapshot has begun and no replica can send one. The local data is then
 * the only copy. */
static void cancel_install(struct group *g)
{
    const struct shard *s = g->shard;
    if (!s || g->transfer.installing ||
        g->node->now < g->rebuild.successor_seen_at + NO_SUCCESSOR_TIMEOUT)
        return;
    struct paxos_config config = g->config;
    paxos_installed(g->px, s->applied, s->last_valid, &config, g->config_id,
                    &(struct paxos_sink){group_emit, g});
}

static void mark_suspect(struct group *g, enum replica_health how, const char *reason)
{
    struct node *n = g->node;
    rebuild_reset(g);
    g->rebuild.suspect = (uint8_t)how;
    g->rebuild.since = g->rebuild.successor_seen_at = n->now;
    g->rebuild.reason = mem_strdup(reason);
    node_log_event(n, LOG_LEVEL_WARN, "disk",
                   "group %u: %s; this node's replica will be rebuilt from another replica", g->id,
                   reason);
    if (how == REPLICA_SUSPECT) check_successor(g);
    group_mark_active(g);
}

void group_rebuild(struct group *g, const char *reason)
{
    if (!g->px || !g->shard || g->rebuild.suspect || g->node->identity.witness) return;
    if (!paxos_installing(g->px)) mark_suspect(g, REPLICA_SUSPECT, reason);
}

bool rebuild_on_read_error(struct group *g)
{
    group_rebuild(g, "the replica's data cannot be read from the storage engine");
    g->node->hooks.replica->unreadable(g->node);
    return group_should_step_down(g);
}

void rebuild_on_election_error(struct group *g)
{
    (void)rebuild_on_read_error(g);
    g->rebuild.since = 0; /* skip the hand-over: the term never began */
}

void rebuild_lost(struct group *g, const char *reason)
{
    mark_suspect(g, REPLICA_LOST, reason);
}

/* Returns true once this replica no longer leads. */
static bool step_down(struct group *g)
{
    if (paxos_role(g->px) != PAXOS_LEADER) return true;
    if (g->rebuild.suspect == REPLICA_SUSPECT &&
        g->node->now < g->rebuild.since + HANDOVER_TIMEOUT + 2 * node_cluster_allowance(g->node)) {
        if (g->leading) group_hand_over_to_best(g);
        return false;
    }
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
    return paxos_role(g->px) != PAXOS_LEADER;
}

void rebuild_tick(struct group *g)
{
    if (!g->rebuild.suspect) return;
    group_mark_active(g);
    if (g->rebuild.suspect == REPLICA_SUSPECT) check_successor(g);
    if (paxos_installing(g->px)) {
        if (g->rebuild.no_successor) cancel_install(g);
        return;
    }
    if (g->rebuild.no_successor) {
        g->rebuild.since = g->node->now;
        return;
    }
    if (!step_down(g)) return;
    if (g->rebuild.suspect == REPLICA_SUSPECT) pins_drop(g); /* pinned states are equally suspect */
    group_install_begin(g);
}
