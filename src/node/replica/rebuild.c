/* A replica whose log is whole and whose state is not to be relied on gets that of a peer: its
 * store cannot be read, what it holds differs from what the others hold, or a merge was chosen that
 * it cannot follow. It votes on meanwhile; its leadership goes first, and whoever can read answers.
 *
 * Nothing is given up that nobody else has: while no other replica could lead, it stays as it is,
 * serves what it can, and says so. What it holds goes only once a snapshot has been announced
 * (snapshot_transfer.c), and until then all may be called off. A wish is not kept on disk: what
 * gave rise to it does so again after a restart, and from the snapshot's beginning on the store
 * itself says that one is needed (shard/snapshot.h). */
#include "node/replica/replica.h"
#include "base/mem.h"
#include "base/mutant.h"

#define HANDOVER_TIMEOUT                                                                           \
    (1000 * MS) /* a leadership that nobody has taken over by then is laid down */
#define NO_SUCCESSOR_TIMEOUT (5000 * MS) /* alone for so long, it goes on with what it has */

void rebuild_reset(struct group *g)
{
    mem_free(g->suspect_reason);
    g->suspect_reason = NULL;
    g->suspect = REPLICA_HEALTHY;
    g->no_successor = false;
    g->report_due = true; /* peers are told */
}

/* Some other replica has a state, relies on it, and could lead. */
static bool has_successor(struct group *g)
{
    if (MUTANT(MUTANT_LAST_COPY_REBUILT)) return true;
    if (g->ahead_leader_node && node_is_reachable(g->node, g->ahead_leader_node)) return true;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        const struct group_peer *gp = group_peer(g, m->node);
        if (gp && m->role == PAXOS_VOTER && gp->replica == m->replica && gp->applied &&
            !gp->suspect && !gp->needs_snapshot && !gp->sending &&
            node_is_reachable(g->node, m->node))
            return true;
    }
    return false;
}

static void check_successor(struct group *g)
{
    bool no_successor = !has_successor(g);
    if (!no_successor) g->successor_seen_at = g->node->now;
    if (no_successor && !g->no_successor)
        node_log(g->node, LOG_LEVEL_ERROR,
                 "group %u: %s, and no other replica could take over now: it stays as it is until "
                 "one can",
                 g->id, g->suspect_reason);
    g->no_successor = no_successor;
}

/* No snapshot has begun, and whoever could send one is gone: the state here is what there is. */
static void cancel_install(struct group *g)
{
    const struct shard *s = g->shard;
    if (!s || g->installing || g->node->now < g->successor_seen_at + NO_SUCCESSOR_TIMEOUT) return;
    struct paxos_config config = g->config;
    paxos_installed(g->px, s->applied, s->last_valid, &config, g->config_id,
                    &(struct paxos_sink){group_emit, g});
}

static void mark_suspect(struct group *g, enum replica_health how, const char *reason)
{
    struct node *n = g->node;
    rebuild_reset(g);
    g->suspect = (uint8_t)how;
    g->suspect_since = g->successor_seen_at = n->now;
    g->suspect_reason = mem_strdup(reason);
    node_log(n, LOG_LEVEL_WARN, "group %u: %s; the replica here is to be rebuilt from a peer",
             g->id, reason);
    if (how == REPLICA_SUSPECT) check_successor(g);
    group_mark_active(g);
}

void group_rebuild(struct group *g, const char *reason)
{
    if (!g->px || !g->shard || g->suspect || g->node->identity.witness) return;
    if (!paxos_installing(g->px)) mark_suspect(g, REPLICA_SUSPECT, reason);
}

bool rebuild_on_read_error(struct group *g)
{
    group_rebuild(g, "its store cannot be read");
    g->node->replica_hooks->unreadable(g->node);
    return group_should_step_down(g);
}

void rebuild_on_election_error(struct group *g)
{
    (void)rebuild_on_read_error(g);
    g->suspect_since = 0; /* there is nothing to hand over */
}

void rebuild_lost(struct group *g, const char *reason)
{
    mark_suspect(g, REPLICA_LOST, reason);
}

/* True: it leads no more. */
static bool step_down(struct group *g)
{
    if (paxos_role(g->px) != PAXOS_LEADER) return true;
    if (g->suspect == REPLICA_SUSPECT && g->node->now < g->suspect_since + HANDOVER_TIMEOUT) {
        if (g->leading) group_hand_over_to_best(g);
        return false;
    }
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
    return paxos_role(g->px) != PAXOS_LEADER;
}

void rebuild_tick(struct group *g)
{
    if (!g->suspect) return;
    group_mark_active(g);
    if (g->suspect == REPLICA_SUSPECT) check_successor(g);
    if (paxos_installing(g->px)) {
        if (g->no_successor) cancel_install(g);
        return;
    }
    if (g->no_successor) {
        g->suspect_since = g->node->now;
        return;
    }
    if (!step_down(g)) return;
    if (g->suspect == REPLICA_SUSPECT) pins_drop(g); /* kept states are no better */
    group_install_begin(g);
}
