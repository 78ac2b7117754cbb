/* A replica whose log is whole and whose state is not to be relied on gets that of a peer: its
 * store cannot be read, what it holds differs from what the others hold, or a merge was chosen that
 * it cannot follow. It votes on meanwhile; its leadership goes first, and whoever can read answers.
 *
 * Nothing is given up that nobody else has: while no other replica could lead, it stays as it is,
 * serves what it can, and says so. What it holds goes only once a snapshot has been announced
 * (snapshot_transfer.c), and until then all may be called off. A wish is not kept on disk: what gave rise to
 * it does so again after a restart, and from the snapshot's beginning on the store itself says that
 * one is needed (shard/snapshot.h). */
#include "node/replica/replica.h"
#include "base/mem.h"
#include "base/mutant.h"

#define GIVE_MAX (1000 * MS) /* a leadership that nobody has taken over by then is laid down */
#define LONE_MAX (5000 * MS) /* alone for so long, it goes on with what it has */

void rebuild_over(struct group *g)
{
    mem_free(g->doubt_why);
    g->doubt_why = NULL;
    g->doubt = GROUP_SURE;
    g->lone = false;
    g->news = true; /* peers are told */
}

/* Some other replica has a state, relies on it, and could lead. */
static bool has_successor(struct group *g)
{
    if (MUTANT(MUTANT_LAST_GIVEN_UP)) return true;
    if (g->led_beyond && ring_node_heard(g->node, g->led_beyond)) return true;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        const struct group_peer *gp = group_peer(g, m->node);
        if (gp && m->role == PAXOS_VOTER && gp->replica == m->replica && gp->applied &&
            !gp->doubted && !gp->behind && !gp->sending && ring_node_heard(g->node, m->node))
            return true;
    }
    return false;
}

static void look_for_successor(struct group *g)
{
    bool lone = !has_successor(g);
    if (!lone) g->succeeded_at = g->node->now;
    if (lone && !g->lone)
        node_log(g->node, LOG_LEVEL_ERROR,
                 "group %u: %s, and no other replica could take over now: it stays as it is until "
                 "one can",
                 g->id, g->doubt_why);
    g->lone = lone;
}

/* No snapshot has begun, and whoever could send one is gone: the state here is what there is. */
static void call_off(struct group *g)
{
    const struct shard *s = g->shard;
    if (!s || g->installing || g->node->now < g->succeeded_at + LONE_MAX) return;
    struct paxos_config config = g->config;
    paxos_installed(g->px, s->applied, s->last_valid, &config, g->config_id,
                    &(struct paxos_sink){group_emit, g});
}

static void doubt(struct group *g, enum group_doubt how, const char *why)
{
    struct node *n = g->node;
    rebuild_over(g);
    g->doubt = (uint8_t)how;
    g->doubt_at = g->succeeded_at = n->now;
    g->doubt_why = mem_strdup(why);
    node_log(n, LOG_LEVEL_WARN, "group %u: %s; the replica here is to be rebuilt from a peer",
             g->id, why);
    if (how == GROUP_DOUBTED) look_for_successor(g);
    group_busy(g);
}

void group_rebuild(struct group *g, const char *why)
{
    if (!g->px || !g->shard || g->doubt || g->node->identity.witness) return;
    if (!paxos_installing(g->px)) doubt(g, GROUP_DOUBTED, why);
}

bool rebuild_unread(struct group *g)
{
    group_rebuild(g, "its store cannot be read");
    g->node->seat->unreadable(g->node);
    return group_yields(g);
}

void rebuild_blind(struct group *g)
{
    (void)rebuild_unread(g);
    g->doubt_at = 0; /* there is nothing to hand over */
}

void rebuild_lost(struct group *g, const char *why)
{
    doubt(g, GROUP_LOST, why);
}

/* True: it leads no more. */
static bool lay_down(struct group *g)
{
    if (paxos_role(g->px) != PAXOS_LEADER) return true;
    if (g->doubt == GROUP_DOUBTED && g->node->now < g->doubt_at + GIVE_MAX) {
        if (g->leading) group_give_away(g);
        return false;
    }
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
    return paxos_role(g->px) != PAXOS_LEADER;
}

void rebuild_look(struct group *g)
{
    if (!g->doubt) return;
    group_busy(g);
    if (g->doubt == GROUP_DOUBTED) look_for_successor(g);
    if (paxos_installing(g->px)) {
        if (g->lone) call_off(g);
        return;
    }
    if (g->lone) {
        g->doubt_at = g->node->now;
        return;
    }
    if (!lay_down(g)) return;
    if (g->doubt == GROUP_DOUBTED) pins_drop(g); /* kept states are no better */
    group_install_begin(g);
}
