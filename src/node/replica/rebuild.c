/* Keeps a replica with unreliable data from leading, and replaces the state of a suspect one.
 *
 * A *damaged* replica lacks some ranges of keys, which its repair fetches (groups/repair.h). A
 * *suspect* replica has an intact log, but none of its state can be trusted: it cannot apply a
 * chosen merge, or its disk is too full for the log. It requests a snapshot.
 *
 * Both give up their leadership, and keep voting. While no other replica could lead, they keep
 * their data, serve the readable parts and log an error. Until a snapshot has begun, the rebuild
 * can be cancelled.
 *
 * The suspect state is not persisted, because its cause recurs after a restart. */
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
    g->rebuild.no_successor = g->rebuild.has_warned = false;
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

/* A node that has just started waits for the reports of its peers before it warns. */
static void check_successor(struct group *g)
{
    struct node *n = g->node;
    struct group_rebuild *r = &g->rebuild;
    r->no_successor = !has_successor(g) && !(g->shard && g->shard->is_receiving);
    if (!r->no_successor) r->successor_seen_at = n->now;
    bool warns = r->no_successor && (r->has_warned || r->suspect == REPLICA_SUSPECT ||
                                     n->now > r->successor_seen_at + NO_SUCCESSOR_TIMEOUT);
    if (warns && !r->has_warned)
        node_log_event(n, LOG_LEVEL_ERROR, "disk",
                       "group %u: %s, and no other replica can take over now; this replica keeps "
                       "its data until one can. Bring the group's other nodes back",
                       g->id, r->reason);
    r->has_warned = warns;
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
    paxos_installed(g->px, u64_min(s->applied, paxos_chosen(g->px)), s->last_valid, &config,
                    g->config_id, &(struct paxos_sink){group_emit, g});
}

static void mark_suspect(struct group *g, enum replica_health how, const char *reason)
{
    struct node *n = g->node;
    rebuild_reset(g);
    g->rebuild.suspect = (uint8_t)how;
    g->rebuild.since = g->rebuild.successor_seen_at = n->now;
    g->rebuild.reason = mem_strdup(reason);
    if (how != REPLICA_DAMAGED || !g->shard->is_receiving)
        node_log_event(n, LOG_LEVEL_WARN, "disk",
                       "group %u: %s; this node's replica will be %s from another replica", g->id,
                       reason, how == REPLICA_DAMAGED ? "repaired" : "rebuilt");
    if (how != REPLICA_LOST) check_successor(g);
    group_mark_active(g);
}

void group_rebuild(struct group *g, const char *reason)
{
    if (!g->px || !g->shard || g->rebuild.suspect >= REPLICA_SUSPECT || g->node->identity.witness)
        return;
    if (!paxos_installing(g->px)) mark_suspect(g, REPLICA_SUSPECT, reason);
}

/* Returns true if this replica has won an election, but could not begin its term. */
static bool has_failed_term(const struct group *g)
{
    return paxos_role(g->px) == PAXOS_LEADER && !g->leading && !group_may_serve_soon(g);
}

void rebuild_set_damage(struct group *g, const char *reason)
{
    struct group_rebuild *r = &g->rebuild;
    if (r->suspect >= REPLICA_SUSPECT || (!reason && !r->suspect)) return;
    if (!reason) {
        rebuild_reset(g);
        node_send_state_now(g->node);
        if (has_failed_term(g)) group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
    } else if (!r->suspect) {
        mark_suspect(g, REPLICA_DAMAGED, reason);
        node_send_state_now(g->node);
    } else if (strcmp(r->reason, reason) != 0) {
        mem_free(r->reason);
        r->reason = mem_strdup(reason);
    }
}

bool rebuild_on_read_error(struct group *g)
{
    g->node->hooks.replica->read_failed(g);
    return group_should_step_down(g);
}

void rebuild_on_election_error(struct group *g)
{
    (void)rebuild_on_read_error(g);
    if (!g->rebuild.no_successor) g->rebuild.since = 0; /* skip the hand-over */
    g->leadership.started_at = g->node->now;
}

void rebuild_lost(struct group *g, const char *reason)
{
    mark_suspect(g, REPLICA_LOST, reason);
}

/* Returns true once this replica no longer leads. */
static bool step_down(struct group *g)
{
    if (paxos_role(g->px) != PAXOS_LEADER) return true;
    if (g->rebuild.suspect != REPLICA_LOST &&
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
    if (g->rebuild.suspect != REPLICA_LOST) check_successor(g);
    if (paxos_installing(g->px)) {
        if (g->rebuild.no_successor) cancel_install(g);
        return;
    }
    if (g->rebuild.no_successor) {
        g->rebuild.since = g->node->now;
        /* Another damaged replica may be able to begin a term, or this one at its next attempt. */
        if (has_failed_term(g) && g->node->now > g->leadership.started_at + HANDOVER_TIMEOUT)
            group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
        return;
    }
    if (!step_down(g) || g->rebuild.suspect == REPLICA_DAMAGED) return;
    if (g->rebuild.suspect == REPLICA_SUSPECT) pins_drop(g); /* pinned states are equally suspect */
    group_install_begin(g);
}
