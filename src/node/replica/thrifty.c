#include "node/replica/thrifty.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/replica/replica.h"

#define HURRY_FOR   (100 * MS)
#define DELAYED_MAX 64 /* unchosen entries per node */
/* Leader rebalancing and Paxos's flow control treat a follower as behind at a larger lag. */
#define LAG_ENTRIES_MAX 48

struct delayed_entry {
    const struct group *group;
    uint32_t term;
    uint64_t position, hedge_at;
};

struct thrifty {
    /* A ring buffer of the entries that a follower may lack and that may not be chosen yet. */
    struct delayed_entry delayed[DELAYED_MAX];
    uint32_t head, count;
    uint64_t hurry_until;
};

void thrifty_init(struct node *n)
{
    n->replicas.thrifty = mem_zalloc(sizeof *n->replicas.thrifty);
}

void thrifty_free(struct node *n)
{
    mem_free(n->replicas.thrifty);
}

/* Returns true if follower `a` is likely to acknowledge the next entry sooner than `b`. Otherwise
 * the one that exchanges commands with this node is preferred, because its reads need the entry. */
static bool is_preferred(const struct group *g, const struct paxos_member *a,
                         const struct paxos_member *b)
{
    struct node *n = g->node;
    const struct peer *pa = node_peer(n, a->node), *pb = node_peer(n, b->node);
    if (!pa || !pb || node_allowance(n, a->node) || !node_is_reachable(n, a->node)) return false;
    if (node_allowance(n, b->node)) return true;
    uint64_t match_a = paxos_match(g->px, a->replica), match_b = paxos_match(g->px, b->replica);
    if (match_a != match_b) return match_a > match_b;
    if (pa->heartbeats.needed_at != pb->heartbeats.needed_at)
        return pa->heartbeats.needed_at > pb->heartbeats.needed_at;
    return a->node < b->node;
}

/* A witness does not replace a copy of the data, and a learner has to catch up. */
static bool has_quorum_without(const struct group *g, const struct paxos_member *omitted)
{
    uint32_t voters = 1;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (m->role != PAXOS_VOTER) return false;
        voters += m != omitted && m->replica != g->replica && is_preferred(g, m, omitted);
    }
    return voters >= paxos_quorum_accept(&g->config);
}

static bool may_delay_entry(struct group *g, const struct paxos_entry *e, uint16_t node)
{
    struct node *n = g->node;
    struct thrifty *t = n->replicas.thrifty;
    int at = paxos_config_member(&g->config, node);
    if (!g->leading || at < 0 || e->kind != PAXOS_DATA || t->count == DELAYED_MAX ||
        e->position > paxos_match(g->px, g->config.member[at].replica) + LAG_ENTRIES_MAX ||
        wal_write_age(n->wal, n->now) > THRIFTY_HEDGE_NS ||
        !has_quorum_without(g, &g->config.member[at]))
        return false;
    t->delayed[(t->head + t->count++) % DELAYED_MAX] =
        (struct delayed_entry){g, g->term, e->position, n->now + THRIFTY_HEDGE_NS};
    return true;
}

/* A database snapshot waits for the followers that it reads. Near a full disk, the leader must know
 * how much space each follower has left (disk_space.h). */
bool thrifty_may_delay(struct group *g, const struct paxos_message *m, uint16_t node)
{
    if (!list_empty(&g->pins) || g->node->now < g->node->replicas.thrifty->hurry_until)
        return false;
    if (m->type == PAXOS_COMMIT) return true;
    return m->type == PAXOS_ACCEPT && !g->node->wal_status.any_full && m->entry_count == 1 &&
           may_delay_entry(g, m->entries, node);
}

void thrifty_hurry(struct group *g)
{
    if (!g->leading) return;
    g->node->replicas.thrifty->hurry_until = g->node->now + HURRY_FOR;
    peers_end_laziness(g->node);
}

uint64_t thrifty_end_iteration(struct node *n)
{
    struct thrifty *t = n->replicas.thrifty;
    for (; t->count; t->count--, t->head = (t->head + 1) % DELAYED_MAX) {
        const struct delayed_entry *e = &t->delayed[t->head];
        if (e->group->term != e->term || paxos_chosen(e->group->px) >= e->position) continue;
        if (n->now < e->hedge_at) return e->hedge_at;
        peers_end_laziness(n);
        t->count = 0;
        break;
    }
    return UINT64_MAX;
}
