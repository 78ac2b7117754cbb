#include "node/cluster/rivals.h"
#include "node/cluster/cluster.h"
#include "node/cluster/probe.h"
#include "node/cluster/restored.h"
#include "node/core/hosts.h"
#include "base/mem.h"

#include <stdio.h>

#define ROUND_PAUSE (5000 * MS)
#define CONNECT_NS  (2000 * MS)
#define LOG_EVERY   (60'000 * MS) /* while the node serves */

struct seed {
    struct peer_probe probe;
    char address[RING_ADDRESS_BYTES];
    uint64_t cluster; /* of which it has answered as a member in this round, or 0 */
};

struct rivals {
    struct seed seed[NODE_SEEDS_MAX];
    uint32_t count;
    uint64_t lost; /* the cluster from which this one was recovered */
    uint64_t began_at, round_at, log_at;
    bool in_round, must_wait;
    bool is_blocked; /* stays set, because the rival's failure must not end the wait */
    char problem[RING_ADDRESS_BYTES + 256];
};

static void on_answer(void *ctx, uint64_t disk, const char *)
{
    struct seed *s = ctx;
    struct node *n = s->probe.node;
    if (disk && disk != n->identity.disk) s->cluster = s->probe.cluster;
    node_schedule_tick(n, n->now);
}

static bool is_connected_member(const struct node *n, const char *address)
{
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (p && p->out_ready && !strcmp(p->address, address)) return true;
    }
    return !strcmp(address, n->advertised.peer);
}

static void round_begin(struct node *n, struct rivals *r)
{
    r->in_round = true;
    r->began_at = n->now;
    for (struct seed *s = r->seed; s < r->seed + r->count; s++) {
        s->cluster = 0;
        s->probe = (struct peer_probe){n, on_answer, s};
        if (!is_connected_member(n, s->address)) peer_probe_start(&s->probe, s->address);
    }
}

/* A seed that has accepted the connection is alive, but may be far away. */
static bool awaits_answer(struct node *n, struct rivals *r)
{
    bool waits = false;
    for (struct seed *s = r->seed; s < r->seed + r->count; s++) {
        peer_probe_tick(&s->probe);
        if (s->probe.conn && !s->probe.conn->connected && node_due(n, r->began_at + CONNECT_NS))
            peer_probe_cancel(&s->probe);
        waits |= s->probe.conn != nullptr;
    }
    return waits;
}

/* A member of a cluster that this node has yet to create shows that its disk was set back. */
static void judge(const struct node *n, struct rivals *r, const struct seed *s)
{
    bool is_own = s->cluster == n->identity.cluster;
    if (!s->cluster || (is_own && n->identity.bootstrapped)) return;
    r->is_blocked = r->must_wait && s->cluster != r->lost;
    snprintf(r->problem, sizeof r->problem, "%sseed %s %s",
             r->is_blocked ? "this recovered node does not serve, because " : "", s->address,
             is_own ? "is already a member of its cluster, so this disk was set back"
             : s->cluster == r->lost
                 ? "still belongs to the cluster from which this one was recovered"
                 : "belongs to another new cluster, as after a second recovery");
}

static void round_end(struct node *n, struct rivals *r)
{
    r->in_round = false;
    r->round_at = n->now + ROUND_PAUSE;
    if (!r->is_blocked) r->problem[0] = 0;
    for (uint32_t i = 0; i < r->count && !r->is_blocked; i++) judge(n, r, &r->seed[i]);
    if (r->problem[0] && (r->is_blocked || node_every(n, &r->log_at, LOG_EVERY)))
        node_log(n, LOG_LEVEL_ERROR,
                 "%s; stop the nodes whose data you do not want, run `synod recover --set-aside` "
                 "there, and start them%s",
                 r->problem, r->is_blocked ? "; then restart this one" : "");
    r->must_wait = r->is_blocked;
}

bool rivals_tick(struct node *n)
{
    struct rivals *r = n->cluster.rivals;
    if (!r || n->lifecycle.dead) return false;
    bool has_waited = r->must_wait;
    if (!r->in_round && node_due(n, r->round_at)) round_begin(n, r);
    if (r->in_round && !awaits_answer(n, r)) round_end(n, r);
    return has_waited && !r->must_wait;
}

void rivals_start(struct node *n)
{
    const char *list = n->config.seeds.list;
    if (!list || !restored_recovered_groups(n)) return;
    struct rivals *r = n->cluster.rivals = mem_zalloc(sizeof *r);
    r->lost = restored_old_cluster(n);
    r->must_wait = hosts_is_alone(n);
    while (*list && r->count < NODE_SEEDS_MAX)
        peer_probe_take_address(&list, r->seed[r->count++].address);
    node_schedule_tick(n, 0);
}

void rivals_free(struct node *n)
{
    struct rivals *r = n->cluster.rivals;
    for (uint32_t i = 0; r && i < r->count; i++) peer_probe_cancel(&r->seed[i].probe);
    mem_free(r);
}

bool rivals_must_wait(const struct node *n)
{
    return n->cluster.rivals && n->cluster.rivals->must_wait;
}

const char *rivals_problem(const struct node *n)
{
    return n->cluster.rivals && n->cluster.rivals->problem[0] ? n->cluster.rivals->problem
                                                              : nullptr;
}
