/* Decides whether this node has caught up, and whether a node may be stopped (stop_check.h). */
#include "node/cluster/stop_check.h"
#include "base/hash.h"
#include "node/cluster/reconnect_check.h"
#include "node/core/hosts.h"
#include "node/cluster/cluster.h"
#include "node/cluster/zones.h"
#include "node/core/rtt.h"
#include "node/replica/fork.h"

#include <stdarg.h>
#include <stdio.h>

/* Under load a follower is always a few entries behind the position that its leader reports. */
#define LAG_ENTRIES_MAX 64
#define READ_PAUSE_MAX  (60000 * MS) /* an idle snapshot must not delay an upgrade */
#define REPORT_AGE_MAX  (2000 * MS)  /* nodes send a STATE frame at least every 500 ms */

__attribute__((format(printf, 2, 3))) static bool fail(struct stop_verdict *v, const char *format,
                                                       ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(v->reason, sizeof v->reason, format, args);
    va_end(args);
    return false;
}

static bool pass(struct stop_verdict *v, const char *reason)
{
    snprintf(v->reason, sizeof v->reason, "%s", reason);
    return true;
}

/* The report must come from the peer's current process. Its age counts from the heartbeat that it
 * echoes, because frames may have waited in the socket while this node was paused. */
static bool has_recent_report(struct node *n, uint16_t id)
{
    const struct peer *p = node_peer(n, id);
    return node_is_reachable(n, id) && p->in && p->report_at >= p->up_since &&
           n->now <= p->state_valid_at + REPORT_AGE_MAX + node_allowance(n, id) +
                         n->config.timing.heartbeat_ms * MS;
}

static uint32_t count_role(const struct paxos_config *c, uint8_t role)
{
    uint32_t count = 0;
    for (int i = 0; i < c->count; i++) count += c->member[i].role == role;
    return count;
}

/* ---- this node ---- */

static bool check_membership(struct node *n, struct stop_verdict *v)
{
    uint16_t self = n->identity.node;
    if (!n->lifecycle.active) return fail(v, "this node is not in a cluster yet");
    if (!n->ring.epoch) return fail(v, "node %u has not received the cluster map yet", self);
    if (n->frontend.shutdown.stopping) return fail(v, "node %u is shutting down", self);
    if (!ring_node_is_live(node_row(n, self)))
        return fail(v, "node %u is %s in the cluster map", self,
                    ring_node_state_name(node_row(n, self)->state));
    if (n->now < n->leases.no_promise_until)
        return fail(v, "node %u has just restarted and does not vote yet", self);
    return true;
}

/* A member that its leader ignores does not know that. */
static bool check_followers(struct group *g, struct stop_verdict *v)
{
    uint16_t shunned = group_shunned_member(g);
    return !shunned || fail(v, "node %u has another history of group %u", shunned, g->id);
}

static bool check_replica(struct group *g, struct stop_verdict *v)
{
    struct node *n = g->node;
    uint16_t self = n->identity.node, leader = availability_serving_node(g);
    int at = paxos_config_member(&g->config, self);
    if (!g->px || !g->shard || at < 0 || g->config.member[at].role == PAXOS_LEARNER)
        return fail(v, "node %u is still receiving its replica of group %u", self, g->id);
    if (g->broken || g->rebuild.suspect != REPLICA_HEALTHY)
        return fail(v, "node %u must rebuild its replica of group %u", self, g->id);
    if (!leader) return fail(v, "group %u has no leader", g->id);
    if (leader == self) return check_followers(g, v);
    const struct group_peer *gp = group_peer(g, leader);
    if (!gp || !gp->leads || !has_recent_report(n, leader))
        return fail(v, "node %u has no recent report from the leader of group %u", self, g->id);
    if (g->shard->applied + LAG_ENTRIES_MAX < gp->applied)
        return fail(v, "node %u is %llu log entries behind in group %u", self,
                    (unsigned long long)(gp->applied - g->shard->applied), g->id);
    return true;
}

static bool zone_is_full(const struct group *g, const struct ring_node *node)
{
    const struct node *n = g->node;
    const struct paxos_config *c = &g->row.config;
    uint32_t copies = 0;
    if (!n->ring.zones.survive_zone) return false;
    for (int i = 0; i < c->count; i++)
        copies += c->member[i].role == PAXOS_VOTER &&
                  strcmp(node_zone(n, c->member[i].node), node_zone(n, node->id)) == 0;
    return copies >= zone_voters_max(n->ring.replicas);
}

/* Returns true if placement will add this node to a group that has too few replicas (rules R1, R3,
 * R4 and R8 in ring/placement.h). Moves that only improve the balance do not count. */
static bool is_needed_by(const struct group *g, const struct ring_node *node)
{
    const struct paxos_config *c = &g->row.config;
    uint32_t copies = count_role(c, PAXOS_VOTER);
    if (node->state != RING_NODE_SERVING || copies >= g->node->ring.replicas) return false;
    if (zone_is_full(g, node)) return false;
    for (int i = 0; i < c->count; i++)
        if (c->member[i].role != PAXOS_LEARNER &&
            hosts_are_same(g->node, c->member[i].node, node->id))
            return false;
    return !node->witness || (copies % 2 == 0 && !count_role(c, PAXOS_WITNESS));
}

/* Returns the member of the group that this node has replaced, or 0. */
static uint16_t lost_member(const struct group *g)
{
    for (int i = 0; i < g->row.config.count; i++) {
        uint16_t id = g->row.config.member[i].node;
        if (node_replacement(g->node, id) == g->node->identity.node) return id;
    }
    return 0;
}

static bool check_own_part(struct group *g, struct stop_verdict *v)
{
    uint16_t self = g->node->identity.node, lost = lost_member(g);
    if (lost)
        return fail(v, "node %u replaces node %u, whose replica of group %u is not rebuilt yet",
                    self, lost, g->id);
    if (paxos_config_member(&g->row.config, self) >= 0) return check_replica(g, v);
    if (is_needed_by(g, node_row(g->node, self)))
        return fail(v, "node %u has not received its replica of group %u yet", self, g->id);
    return true;
}

bool stop_check_caught_up(struct node *n, struct stop_verdict *v)
{
    bool in_contact = false;
    if (!check_membership(n, v)) return false;
    NODE_FOR_EACH (n, i) {
        if (!node_peer(n, i) || !has_recent_report(n, i)) continue;
        if (node_peer(n, i)->report.epoch > n->ring.epoch)
            return fail(v, "node %u has an outdated cluster map", n->identity.node);
        in_contact = true;
    }
    if (!in_contact && !group_serves(n->group[0]))
        return fail(v, "node %u reaches no other node", n->identity.node);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING && !check_own_part(n->group[i], v))
            return false;
    return pass(v, "this node has caught up");
}

bool stop_check_can_return(const struct node *n, struct stop_verdict *v)
{
    const struct node_host_info *host = &n->frontend.host_info;
    struct reconnect_status s = reconnect_check_status(n);
    uint16_t self = n->identity.node;
    if (host->start_problem[0])
        return fail(v, "the files of node %u would fail at its next start; run `synod doctor`",
                    self);
    if (s.failed)
        return fail(v, "node %u cannot open a new connection to node %u: %s", self, s.failed,
                    s.cause);
    if (s.is_pending) return fail(v, "node %u is still testing its reloaded TLS files", self);
    return pass(v, "this node can return after a restart");
}

static bool has_other_holder(const struct node *n, const struct pin *p)
{
    for (const struct pin_holder *h = p->others; h < p->others + PAXOS_MEMBERS_MAX; h++)
        if (h->node && node_peer(n, h->node) &&
            node_peer(n, h->node)->incarnation == h->incarnation)
            return true;
    return false;
}

/* A reader takes the groups one after another, so the read may concern another pin. The bits are
 * hashes of snapshot ids; a collision only delays the stop. */
bool stop_check_has_last_copy(const struct node *n)
{
    uint64_t read = 0, last = 0;
    for (uint32_t i = 0; i < n->group_count && n->replicas.pin_count; i++)
        LIST_FOR_EACH (const struct pin, p, &n->group[i]->pins, link) {
            uint64_t bit = p->dropped ? 0 : 1ull << hash_mix(p->snapshot_id) % 64;
            if (p->readers || (p->read_at && n->now < p->read_at + READ_PAUSE_MAX)) read |= bit;
            if (!has_other_holder(n, p)) last |= bit;
        }
    return read & last;
}

/* ---- the cluster ---- */

/* A peer that reaches fewer nodes than this one may depend on this one for its majority. */
static bool check_peer(struct node *n, uint16_t id, struct stop_verdict *v)
{
    if (!has_recent_report(n, id)) return fail(v, "node %u is unreachable", id);
    const struct wire_report *r = &node_peer(n, id)->report;
    if (r->stopping) return fail(v, "node %u is shutting down", id);
    if (r->disk_full) return fail(v, "the disk of node %u is full", id);
    if (r->reach < n->cluster.health.reach)
        return fail(v, "node %u cannot reach all other nodes", id);
    if (node_peer(n, id)->relay) return fail(v, "node %u is reachable only through a relay", id);
    if (r->catching_up)
        return fail(v, "node %u has not caught up; its /caught-up gives the reason", id);
    return true;
}

/* Lanes that are joining, dead or surplus do not count, because the host may no longer run them. */
bool stop_check_host_caught_up(struct node *n, struct stop_verdict *v)
{
    uint32_t lanes = 1;
    if (!stop_check_caught_up(n, v)) return false;
    if (!n->config.lanes.self.host) return true;
    NODE_FOR_EACH (n, id) {
        const struct ring_node *row = node_row(n, id);
        if (id == n->identity.node || !hosts_is_own(n, id) || row->state >= RING_NODE_DEAD ||
            row->state == RING_NODE_JOINING || row->lane.surplus)
            continue;
        if (!check_peer(n, id, v)) return false;
        lanes++;
    }
    if (lanes < n->config.lanes.count)
        return fail(v, "only %u of this host's %u lanes are members", lanes, n->config.lanes.count);
    return pass(v, "all lanes of this host have caught up");
}

static bool check_group(struct group *g, struct stop_verdict *v)
{
    const struct paxos_config *c = &g->row.config;
    uint32_t voters = c->count - count_role(c, PAXOS_LEARNER);
    for (int i = 0; i < c->count; i++) {
        uint16_t id = c->member[i].node;
        if (id != g->node->identity.node && !check_peer(g->node, id, v)) return false;
    }
    if (!availability_serving_node(g)) return fail(v, "group %u has no leader", g->id);
    /* The row of a group follows its real membership only after a move has ended. */
    if (g->row.target_count) return fail(v, "a replica of group %u is being moved", g->id);
    if (voters < 3)
        return fail(v, "group %u has %u voter%s, but needs 3 to survive the loss of one", g->id,
                    voters, voters == 1 ? "" : "s");
    return true;
}

bool stop_check_cluster(struct node *n, struct stop_verdict *v)
{
    if (!check_membership(n, v)) return false;
    if (n->cluster.health.disk_full.unhealthy)
        return fail(v, "the disk of node %u is full", n->identity.node);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING && !check_group(n->group[i], v))
            return false;
    uint16_t holder = stop_check_has_last_copy(n) ? n->identity.node : 0;
    NODE_FOR_EACH (n, id) {
        if (!node_peer(n, id) || !has_recent_report(n, id)) continue;
        if (node_peer(n, id)->report.may_not_return)
            return fail(v, "node %u might not reconnect after a restart; run `synod doctor`", id);
        if (node_peer(n, id)->report.has_last_copy) holder = id;
    }
    if (holder)
        return fail(v,
                    "node %u has the last copy of a snapshot that is being read; wait, or end the "
                    "read with SNAPSHOT LIST and SNAPSHOT DROP",
                    holder);
    return stop_check_can_return(n, v) && stop_check_host_caught_up(n, v) &&
           pass(v, n->config.lanes.self.host ? "any one host may be stopped"
                                             : "any one node may be stopped");
}
