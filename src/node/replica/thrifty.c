#include "node/replica/thrifty.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/replica/replica.h"

#define HURRY_FOR   (100 * MS)
#define DELAYED_MAX 64 /* unchosen entries and unconfirmed rounds per node */
/* Leader rebalancing and Paxos's flow control treat a follower as behind at a larger lag. */
#define LAG_ENTRIES_MAX 48

struct delayed_request {
    const struct group *group;
    uint32_t term;
    uint64_t position, round; /* of an entry or of a CONFIRM; the other one is 0 */
    uint64_t hedge_at;
};

struct thrifty {
    /* A ring buffer of the requests that a follower may lack and that may have no quorum yet. */
    struct delayed_request delayed[DELAYED_MAX];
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

/* Returns true if follower `a` is likely to answer the request sooner than `b`. Otherwise
 * the one that exchanges commands with this node is preferred, because its reads need the entry. A
 * CONFIRM follows the entries, because it would make the other follower sync its delayed ones. */
static bool is_preferred(const struct delayed_request *d, const struct paxos_member *a,
                         const struct paxos_member *b)
{
    const struct group *g = d->group;
    struct node *n = g->node;
    const struct peer *pa = node_peer(n, a->node), *pb = node_peer(n, b->node);
    if (!pa || !pb || node_allowance(n, a->node) || !node_is_reachable(n, a->node)) return false;
    if (node_allowance(n, b->node)) return true;
    uint64_t match_a = paxos_match(g->px, a->replica), match_b = paxos_match(g->px, b->replica);
    if (match_a != match_b) return match_a > match_b;
    uint64_t round_a = paxos_confirmed_round(g->px, a->replica);
    uint64_t round_b = paxos_confirmed_round(g->px, b->replica);
    if (d->round && round_a != round_b) return round_a > round_b;
    if (pa->heartbeats.needed_at != pb->heartbeats.needed_at)
        return pa->heartbeats.needed_at > pb->heartbeats.needed_at;
    return a->node < b->node;
}

/* A witness does not replace a copy of the data, and a learner has to catch up. */
static bool has_quorum_without(const struct delayed_request *d, const struct paxos_member *omitted)
{
    const struct group *g = d->group;
    uint32_t voters = 1;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (m->role != PAXOS_VOTER) return false;
        voters += m != omitted && m->replica != g->replica && is_preferred(d, m, omitted);
    }
    return voters >= paxos_quorum_accept(&g->config);
}

static bool may_delay_request(struct group *g, uint64_t position, uint64_t round, uint16_t node)
{
    struct thrifty *t = g->node->replicas.thrifty;
    struct delayed_request d = {g, g->term, position, round, g->node->now + THRIFTY_HEDGE_NS};
    int at = paxos_config_member(&g->config, node);
    if (!g->leading || at < 0 || t->count == DELAYED_MAX ||
        !has_quorum_without(&d, &g->config.member[at]))
        return false;
    t->delayed[(t->head + t->count++) % DELAYED_MAX] = d;
    return true;
}

static bool may_delay_entry(struct group *g, const struct paxos_message *m, uint16_t node)
{
    const struct paxos_entry *e = m->entries;
    return e->kind == PAXOS_DATA && e->position <= paxos_match(g->px, m->to) + LAG_ENTRIES_MAX &&
           wal_write_age(g->node->wal, g->node->now) <= THRIFTY_HEDGE_NS &&
           may_delay_request(g, e->position, 0, node);
}

/* A database snapshot waits for the followers that it reads. Near a full disk, the leader must know
 * how much space each follower has left (disk_space.h). */
bool thrifty_may_delay(struct group *g, const struct paxos_message *m, uint16_t node)
{
    if (!list_empty(&g->pins) || g->node->now < g->node->replicas.thrifty->hurry_until)
        return false;
    if (m->type == PAXOS_COMMIT) return true;
    if (m->type == PAXOS_CONFIRM) return may_delay_request(g, 0, m->seq, node);
    return m->type == PAXOS_ACCEPT && !g->node->wal_status.any_full && m->entry_count == 1 &&
           may_delay_entry(g, m, node);
}

void thrifty_hurry(struct group *g)
{
    if (!g->leading) return;
    g->node->replicas.thrifty->hurry_until = g->node->now + HURRY_FOR;
    peers_end_laziness(g->node);
}

static bool awaits_quorum(const struct delayed_request *d)
{
    const struct group *g = d->group;
    return g->term == d->term && (paxos_chosen(g->px) < d->position ||
                                  paxos_confirmed_round(g->px, g->replica) < d->round);
}

uint64_t thrifty_end_iteration(struct node *n)
{
    struct thrifty *t = n->replicas.thrifty;
    for (; t->count; t->count--, t->head = (t->head + 1) % DELAYED_MAX) {
        const struct delayed_request *d = &t->delayed[t->head];
        if (!awaits_quorum(d)) continue;
        if (n->now < d->hedge_at) return d->hedge_at;
        peers_end_laziness(n);
        t->count = 0;
        break;
    }
    return UINT64_MAX;
}
