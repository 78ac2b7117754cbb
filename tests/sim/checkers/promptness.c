#include "sim/checkers/promptness.h"

#include "node/coordinator/coordinator.h"
#include "node/core/peer.h"
#include "node/groups/groups.h"
#include "sim/checkers/majority.h"

/* An attempt to connect that began during a fault (1 s), the delay before the next one (0.5 s), and
 * a reserve. */
#define CONNECT_BOUND (2500 * MILLISECOND)
#define RELEASE_BOUND (2 * SECOND)

/* A handshake takes four round trips and two disk writes, and may be repeated. */
static uint64_t allowance_ns(const struct sim *s)
{
    return 30 * (s->latency_ns + s->write_ns);
}

/* Returns the first node's peer for the second one, or NULL if they need not be connected. */
static const struct peer *healthy_peer(struct sim *s, uint32_t from, uint32_t to)
{
    if (!majority_is_connected(s, host_set_with(node_set_of(from), to))) return NULL;
    const struct node *a = s->member[from].node, *b = s->member[to].node;
    if (!node_is_member(a, b->identity.node) || !node_is_member(b, a->identity.node) ||
        !node_is_member(a, a->identity.node) || !node_is_member(b, b->identity.node))
        return NULL;
    return node_peer(a, b->identity.node);
}

static void check_connection(struct promptness *k, struct sim *s, uint32_t from, uint32_t to)
{
    const struct peer *p = healthy_peer(s, from, to);
    uint64_t now = world_now(s->w), *since = &k->apart_since[from][to];
    if (!p || p->out_ready || world_link(s->w, from, to)->refuse_ppm)
        *since = 0;
    else if (!*since)
        *since = now;
    else if (now - *since > CONNECT_BOUND + allowance_ns(s))
        sim_fail(s, SIM_LIVENESS, "node %u has not connected to node %u for %u ms without a fault",
                 from + 1, to + 1, (unsigned)((now - *since) / MILLISECOND));
}

static bool has_ended(struct sim *s, uint32_t host, const struct lock_owner *o)
{
    if (o->state != LOCK_OPEN || o->is_local) return false;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        if (m->state != MEMBER_UP || m->node->identity.node != txn_node(o->id)) continue;
        return !txn_is_running(m->node, o->id) &&
               majority_is_connected(s, host_set_with(node_set_of(host), i));
    }
    return false;
}

static struct ended_owner find_ended_owner(struct sim *s, uint32_t host)
{
    const struct node *n = s->member[host].node;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct lock_owner *o = n->group[i]->leading ? n->group[i]->locks.first : NULL;
        while (o && !has_ended(s, host, o)) o = o->next;
        if (o) return (struct ended_owner){world_now(s->w), o->token, n->group[i]->id, o->id};
    }
    return (struct ended_owner){0};
}

static void check_locks(struct ended_owner *e, struct sim *s, uint32_t host)
{
    struct group *g = e->since ? group_find(s->member[host].node, e->group) : NULL;
    const struct lock_owner *o = g && g->leading ? locks_find(&g->locks, e->id) : NULL;
    uint64_t held_ns = world_now(s->w) - e->since;
    if (!o || o->token != e->token || !has_ended(s, host, o))
        *e = find_ended_owner(s, host);
    else if (held_ns > RELEASE_BOUND + allowance_ns(s))
        sim_fail(
            s, SIM_LIVENESS,
            "group %u on node %u keeps the locks of a transaction that node %u ended %u ms ago",
            e->group, host + 1, txn_node(e->id), (unsigned)(held_ns / MILLISECOND));
}

void promptness_sample(struct promptness *k, struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        for (uint32_t j = 0; j < s->nodes; j++)
            if (j != i) check_connection(k, s, i, j);
        if (s->member[i].state == MEMBER_UP)
            check_locks(&k->ended[i], s, i);
        else
            k->ended[i].since = 0;
    }
}
