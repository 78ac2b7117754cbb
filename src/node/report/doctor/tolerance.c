/* The check of fault tolerance: whether all groups serve, and how many more failures they survive.
 * It also reports the full and slow disks of which the nodes inform each other. */
#include "node/report/doctor/doctor.h"
#include "node/groups/forks.h"
#include "node/groups/repair.h"
#include "node/cluster/address.h"
#include "node/cluster/rivals.h"
#include "base/quantity.h"
#include "node/cluster/sickness.h"
#include "node/core/hosts.h"
#include "node/report/verdict.h"

#include <jansson.h>

#define DISK_NEARLY_FULL_BYTES (256 << 20)
#define NAMED_NODES_MAX        4

/* The reasons for which a group can have no leader. A more specific one comes first. */
enum cause {
    CAUSE_NONE,
    CAUSE_HANDSHAKE,
    CAUSE_STALLED,
    CAUSE_DOWN,
    CAUSE_FULL,
    CAUSE_PARTITIONED,
    CAUSE_SLOW,
    CAUSE_LAGGING,
    CAUSE_STARVED,
    CAUSE_FLAPPING,
    CAUSES
};

static const struct {
    const char *problem; /* see verdict_node_problem */
    enum finding_kind kind;
    const char *one, *several;
} causes[CAUSES] = {
    [CAUSE_HANDSHAKE] = {"", FINDING_NODE_REJECTED, "fails the peer handshake",
                         "fail the peer handshake"},
    [CAUSE_STALLED] = {"stalled", FINDING_NODE_STALLED, "has a stalled disk", "have stalled disks"},
    [CAUSE_DOWN] = {"down", FINDING_NODE_DOWN, "is unreachable", "are unreachable"},
    [CAUSE_FULL] = {"full", FINDING_DISK_FULL, "has a full disk", "have full disks"},
    [CAUSE_PARTITIONED] = {"partitioned", FINDING_NODE_PARTITIONED, "reaches only some nodes",
                           "reach only some nodes"},
    [CAUSE_SLOW] = {"slow", FINDING_SLOW_SYNC, "has a slow disk", "have slow disks"},
    [CAUSE_LAGGING] = {"lagging", FINDING_NODE_LAGGING, "loses or delays packets",
                       "lose or delay packets"},
    [CAUSE_STARVED] = {"starved", FINDING_NODE_STARVED, "lacks CPU time", "lack CPU time"},
    [CAUSE_FLAPPING] = {"flapping", FINDING_NODE_FLAPPING, "keeps crashing or losing its network",
                        "keep crashing or losing their network"},
};

struct tally {
    enum cause cause[NODE_POSITIONS + 1]; /* by node_position */
    struct node_set voting;               /* reachable, and without a stalled disk */
    struct node_set involved;             /* the nodes that have a voter of a leaderless group */
    struct node_set empty;                /* the nodes that have an empty voter */
    struct node_set awaited, waiting;     /* the two sides of a wait after a power cut */
    uint32_t nodes, hosts, groups, leaderless, without_majority;
    uint32_t fragile; /* groups that serve, but would stop if one more voter failed */
    int spare_min;    /* the further failures that every group survives */
    int voters_min;
};

static enum cause cause_named(const char *problem)
{
    for (enum cause c = CAUSE_NONE + 1; problem && c < CAUSES; c++)
        if (!strcmp(problem, causes[c].problem)) return c;
    return CAUSE_NONE;
}

static enum finding_kind remedy_for(const struct diagnosis *d, enum cause c)
{
    return c == CAUSE_FULL ? doctor_disk_kind(d) : causes[c].kind;
}

static void tally_nodes(struct node *n, struct tally *t)
{
    struct node_set missing = availability_missing_nodes(n), hosts = {0};
    NODE_FOR_EACH (n, id) {
        if (!node_is_member(n, id)) continue;
        enum cause c = cause_named(verdict_node_problem(n, id, missing));
        if (c == CAUSE_DOWN && node_peer(n, id) && peer_rejection(node_peer(n, id)))
            c = CAUSE_HANDSHAKE;
        t->cause[node_position(id)] = c;
        if (node_is_reachable(n, id) && c != CAUSE_STALLED) node_set_add(&t->voting, id);
        node_set_add(&hosts, hosts_number(n, id));
        t->nodes++;
    }
    t->hosts = (uint32_t)node_set_count(hosts);
}

static void tally_group(struct group *g, struct tally *t)
{
    struct node_set voters = {0};
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].role != PAXOS_LEARNER)
            node_set_add(&voters, g->config.member[i].node);
    int count = node_set_count(voters);
    struct node_set empty = availability_lasting_empty_voters(g);
    struct node_set awaited = availability_awaited_voters(g);
    struct node_set present = node_set_minus(node_set_common(voters, t->voting), empty);
    int spare = node_set_count(present) - (count / 2 + 1);
    for (int i = 0; i < g->config.count; i++) {
        uint16_t id = g->config.member[i].node;
        if (!node_set_has(present, id)) continue;
        spare -= group_member_is_forked(g, id);
        if (!node_set_is_empty(awaited) && availability_doubts_log(g->node, id))
            node_set_add(&t->waiting, id);
    }
    t->empty = node_set_union(t->empty, empty);
    t->awaited = node_set_union(t->awaited, awaited);
    bool serves = availability_leader(g) && spare >= 0 && !verdict_has_stalled_majority(g);
    if (!serves) t->involved = node_set_union(t->involved, voters);
    t->groups++;
    t->leaderless += !serves;
    t->without_majority += spare < 0;
    t->fragile += serves && spare == 0;
    if (spare < t->spare_min) t->spare_min = spare;
    if (count < t->voters_min) t->voters_min = count;
}

/* The child of a split has its slots before the map shows it as serving, which takes a leader of
 * its parent. This node may not know its members yet. */
static void tally_unmapped_groups(struct node *n, struct tally *t)
{
    SLOT_RANGE_FOR_EACH (range, n, 0, n->group_count ? SLOT_COUNT : 0) {
        const struct group *g = group_of(n, range.group);
        if (g->row.state == RING_GROUP_SERVING || !verdict_group_fails(g)) continue;
        t->groups++;
        t->leaderless++;
    }
}

/* ---- groups ---- */

/* Appends a clause such as "nodes 1, 2 have full disks" for each cause among the involved nodes.
 * Returns the first cause. */
static enum cause put_causes(struct node *n, const struct tally *t, struct buf *out)
{
    /* A group that still has a majority is not stopped by the nodes that it has lost. */
    struct node_set involved =
        t->without_majority ? t->involved : node_set_common(t->involved, t->voting);
    enum cause first = CAUSE_NONE;
    for (enum cause c = CAUSE_NONE + 1; c < CAUSES; c++) {
        SCOPED_BUF ids = {0};
        size_t count = 0;
        NODE_FOR_EACH (n, id)
            if (node_set_has(involved, id) && t->cause[node_position(id)] == c)
                buf_printf(&ids, count++ ? ", %u" : "%u", id);
        if (!count) continue;
        if (first)
            buf_printf(out, " and ");
        else
            first = c;
        if (count > NAMED_NODES_MAX)
            buf_printf(out, "%zu nodes %s", count, causes[c].several);
        else
            buf_printf(out, "node%s %.*s %s", count > 1 ? "s" : "", (int)ids.size,
                       (const char *)ids.data, count > 1 ? causes[c].several : causes[c].one);
    }
    return first;
}

/* Appends words such as "node 1" or "nodes 1, 2", and a null byte. */
static const char *name_nodes(struct node *n, struct node_set nodes, struct buf *out)
{
    int count = node_set_count(nodes), named = 0;
    if (count > NAMED_NODES_MAX) buf_printf(out, "%d nodes", count);
    NODE_FOR_EACH (n, id)
        if (count <= NAMED_NODES_MAX && node_set_has(nodes, id))
            buf_printf(out, "%s %u", named++ ? "," : count > 1 ? "nodes" : "node", id);
    buf_u8(out, 0);
    return (const char *)out->data;
}

/* Adds a detail to the last finding. */
static void name_empty_voters(struct diagnosis *d, const struct tally *t)
{
    SCOPED_BUF nodes = {};
    if (!node_set_is_empty(t->empty))
        doctor_detail(d, "voters on %s have no usable replica",
                      name_nodes(d->node, t->empty, &nodes));
}

static void report_wait(struct diagnosis *d, const struct tally *t)
{
    SCOPED_BUF waiting = {}, awaited = {};
    doctor_add(d, FINDING_POWER_CUT_WAIT, SEVERITY_CRITICAL, 0,
               "after a power cut of %s, groups wait for %s before they elect a leader",
               name_nodes(d->node, t->waiting, &waiting),
               name_nodes(d->node, t->awaited, &awaited));
}

static void report_outage(struct diagnosis *d, const struct tally *t)
{
    SCOPED_BUF text = {0};
    enum cause cause = put_causes(d->node, t, &text);
    buf_printf(&text, "%s%u of %u groups have %s, and their keys are unavailable",
               cause ? ", so " : "", t->without_majority ? t->without_majority : t->leaderless,
               t->groups, t->without_majority ? "lost their majority" : "no leader");
    struct finding *f = doctor_add(d, FINDING_OUTAGE, SEVERITY_CRITICAL, 0, "%.*s", (int)text.size,
                                   (const char *)text.data);
    if (cause && cause != CAUSE_DOWN) f->remedy = remedy_for(d, cause);
    name_empty_voters(d, t);
    if (node_set_is_empty(t->waiting)) return;
    if (!t->without_majority) f->remedy = FINDING_POWER_CUT_WAIT;
    report_wait(d, t);
}

static void report_fragile(struct diagnosis *d, const struct tally *t)
{
    doctor_add(d, FINDING_NO_SPARE, SEVERITY_WARNING, 0,
               "one more failure can stop %u of %u groups", t->fragile, t->groups);
    name_empty_voters(d, t);
}

static void check_groups(struct diagnosis *d, const struct tally *t)
{
    if (node_awaits_upgrade(d->node))
        doctor_add(d, FINDING_OUTAGE, SEVERITY_CRITICAL, 0,
                   "the cluster has version %u, and serves no client until a majority of the nodes "
                   "runs this release",
                   d->node->ring.cluster_version)
            ->remedy = FINDING_UPGRADE_UNFINISHED;
    else if (t->leaderless || !t->groups)
        report_outage(d, t);
    else if (t->fragile && t->voters_min >= 3)
        report_fragile(d, t);
    if (t->voters_min >= 3) return;
    if (t->hosts == 1)
        doctor_add(d, FINDING_FEW_HOSTS, SEVERITY_ADVICE, 0, "a single %s survives no failure",
                   t->nodes > 1 ? "host" : "node");
    else
        doctor_add(d, t->hosts < 3 ? FINDING_FEW_HOSTS : FINDING_FEW_REPLICAS, SEVERITY_WARNING, 0,
                   "some groups have only %d voting replica%s, and so survive no failure",
                   t->voters_min, t->voters_min == 1 ? "" : "s");
}

/* ---- nodes ---- */

static void report_down(struct diagnosis *d, uint16_t id, bool has_majority)
{
    char size[16];
    const struct peer *p = node_peer(d->node, id);
    struct finding *f =
        doctor_add(d, FINDING_NODE_DOWN, has_majority ? SEVERITY_WARNING : SEVERITY_CRITICAL, id,
                   "the node at %s is unreachable", node_client_address(d->node, id));
    if (!has_majority) f->remedy = FINDING_OUTAGE; /* no node can be added or removed now */
    if (p && p->report.wal_bytes && p->report.disk_free_bytes < DISK_NEARLY_FULL_BYTES)
        doctor_detail(d, "its disk last had only %s free",
                      quantity_size_text((int64_t)p->report.disk_free_bytes, size));
}

/* A slow disk is one of the node's own findings, for which its history may have better figures. */
static bool is_reported_here(const struct diagnosis *d, uint16_t id, enum cause c)
{
    return c && (c != CAUSE_SLOW || (id == d->self && !doctor_has(d, FINDING_SLOW_SYNC)));
}

static void check_probation(struct diagnosis *d, uint16_t id)
{
    const struct peer *p = node_peer(d->node, id);
    struct probation probation = p ? p->report.probation : d->node->cluster.health.probation;
    enum cause c = cause_named(sickness_name(probation.cause));
    if (is_reported_here(d, id, c))
        doctor_add(d, causes[c].kind, SEVERITY_WARNING, id,
                   "the node is on probation for %u s, because its peers found that it %s",
                   probation.left_s, causes[c].one);
}

static void check_node(struct diagnosis *d, const struct tally *t, uint16_t id)
{
    struct node *n = d->node;
    enum cause c = t->cause[node_position(id)];
    bool votes = node_set_has(t->voting, id);
    if (node_replacement(n, id)) {
        if (c)
            doctor_add(d, FINDING_NODE_REPLACED, SEVERITY_WARNING, 0,
                       "node %u has replaced node %u, whose replicas remain to be rebuilt",
                       node_replacement(n, id), id);
    } else if (c == CAUSE_DOWN) {
        report_down(d, id, !t->without_majority);
    } else if (c == CAUSE_FULL) {
        struct finding *f = doctor_add(d, FINDING_DISK_FULL, SEVERITY_CRITICAL, id,
                                       "the disk is full, or was in the last 10 s");
        f->remedy = remedy_for(d, c);
    } else if (is_reported_here(d, id, c)) {
        doctor_add(d, causes[c].kind,
                   votes || !t->without_majority ? SEVERITY_WARNING : SEVERITY_CRITICAL, id,
                   "the node %s", causes[c].one);
        if (c == CAUSE_HANDSHAKE) doctor_detail(d, "%s", peer_rejection(node_peer(n, id)));
    } else if (!votes) {
        doctor_add(d, FINDING_NODE_DEAD, SEVERITY_ADVICE, id,
                   "node %u is dead, and its replicas were rebuilt", id);
    } else if (!c) {
        check_probation(d, id);
    }
}

/* Returns an absent member for which a replica with lost keys keeps all its log, or 0. */
static uint16_t awaited_member(const struct group *g)
{
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++)
        if (!group_member_is_reachable(g, m->node) && !group_member_is_gone(g, m->node))
            return m->node;
    return 0;
}

static void check_own_replicas(struct diagnosis *d)
{
    uint16_t awaited = 0;
    struct range_set lost = {0};
    SCOPED_BUF slots = {0};
    uint32_t count = 0;
    for (uint32_t i = 0; i < d->node->group_count; i++) {
        const struct group *g = d->node->group[i];
        if (repair_lost(g)) range_set_add_all(&lost, repair_lost(g));
        if (repair_lost(g) && !awaited) awaited = awaited_member(g);
        count += g->px && !repair_lacks_only_lost(g) && !group_is_forked(g) &&
                 (g->rebuild.suspect || (!g->shard && paxos_is_voter(g->px)));
        count += !g->px && !fork_excludes_node(g) &&
                 node_set_has(availability_lasting_empty_voters(g), d->self);
    }
    shard_put_slots(&lost, &slots);
    range_set_deinit(&lost);
    if (slots.size)
        doctor_add(d, FINDING_KEYS_LOST, SEVERITY_CRITICAL, d->self,
                   "no replica can read some keys of the slots %.*s, so commands on them fail",
                   (int)slots.size, (const char *)slots.data);
    if (slots.size && awaited)
        doctor_detail(d,
                      "until the repair, or until node %u returns or is dead, the log is kept for "
                      "that node even if it fills the disk",
                      awaited);
    if (count)
        doctor_add(d, FINDING_REBUILDING, SEVERITY_WARNING, d->self,
                   "%u replicas are damaged or incomplete, and are being rebuilt", count);
}

/* Neither replica halts as long as no history has a majority. */
static void check_undecided_forks(struct diagnosis *d)
{
    for (uint32_t i = 0; i < d->node->group_count; i++) {
        const struct group *g = d->node->group[i];
        uint16_t other = group_shunned_member(g);
        if (!other || availability_serving_node(g)) continue;
        doctor_add(d, FINDING_WRITES_LOST, SEVERITY_CRITICAL, d->self,
                   "a disk has lost writes, so this node and node %u have different histories of "
                   "group %u, and neither has a majority",
                   other, g->id);
        return;
    }
}

static void check_forks(struct diagnosis *d)
{
    uint32_t count = 0;
    const struct group *last = NULL;
    for (uint32_t i = 0; i < d->node->group_count; i++)
        if (group_is_forked(d->node->group[i])) count++, last = d->node->group[i];
    if (!last) return check_undecided_forks(d);
    doctor_add(d, FINDING_WRITES_LOST, SEVERITY_CRITICAL, d->self,
               "the node has log entries that the cluster has lost, which may include acknowledged "
               "writes, so it has stopped its replicas of %u %s",
               count, count == 1 ? "group" : "groups");
    doctor_detail(d, "group %u has the slots %u-%u", last->id, last->slot_lo, last->slot_hi - 1u);
}

/* ---- the cluster ---- */

static void check_zones(struct diagnosis *d)
{
    size_t zones = json_array_size(json_object_get(json_object_get(d->cluster, "zones"), "list"));
    if ((zones < 2 && !d->node->ring.zones.survive_zone) ||
        doctor_number(d, "zones", "survives_zone_loss"))
        return;
    enum finding_kind remedy = doctor_has(d, FINDING_NODE_DOWN)   ? FINDING_NO_SPARE
                               : doctor_has(d, FINDING_DISK_FULL) ? doctor_disk_kind(d)
                                                                  : FINDING_ZONE_AT_RISK;
    struct finding *f = doctor_add(d, FINDING_ZONE_AT_RISK, SEVERITY_WARNING, 0,
                                   "the cluster would not survive the loss of a zone");
    f->remedy = remedy;
    doctor_detail(d, "%s", doctor_text(d, "zones", "reason"));
}

static void check_cluster(struct diagnosis *d)
{
    struct node *n = d->node;
    struct tally t = {.spare_min = INT32_MAX, .voters_min = INT32_MAX};
    tally_nodes(n, &t);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING) tally_group(n->group[i], &t);
    tally_unmapped_groups(n, &t);
    check_groups(d, &t);
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id)) check_node(d, &t, id);
    check_own_replicas(d);
    check_forks(d);
    if (!t.leaderless) check_zones(d);
    if (n->cluster.health.pauses.patience_ms)
        doctor_add(d, FINDING_MOST_NODES_STARVED, SEVERITY_WARNING, 0,
                   "most nodes lack CPU time or their disks hang, so elections wait %u ms longer",
                   n->cluster.health.pauses.patience_ms);
    if (n->ring.epoch && !n->ring.moves_max)
        doctor_add(d, FINDING_MOVES_STOPPED, SEVERITY_ADVICE, 0,
                   "moves are stopped, so the replicas of a dead node would not be rebuilt");
    snprintf(d->passed[CHECK_TOLERANCE], sizeof *d->passed,
             "every group survives the loss of %d %s%s", t.spare_min,
             t.hosts < t.nodes ? "host" : "node", t.spare_min == 1 ? "" : "s");
}

void doctor_check_tolerance(struct diagnosis *d)
{
    int64_t budget = doctor_info(d, "node_memory_budget");
    const char *problem = address_problem(d->node), *suspect = address_suspect(d->node);
    const char *rival = rivals_problem(d->node);
    if (problem) doctor_add(d, FINDING_ADDRESS_UNPROVEN, SEVERITY_CRITICAL, d->self, "%s", problem);
    if (suspect) doctor_add(d, FINDING_COPY_REJECTED, SEVERITY_WARNING, d->self, "%s", suspect);
    if (rival) doctor_add(d, FINDING_TWO_CLUSTERS, SEVERITY_CRITICAL, d->self, "%s", rival);
    if (address_must_wait(d->node) || (rival && rivals_must_wait(d->node))) return;
    if (d->node->identity.rolled_back)
        doctor_add(d, FINDING_ROLLED_BACK, SEVERITY_CRITICAL, d->self,
                   "the node does not serve, because its disk was rolled back");
    else if (!d->node->lifecycle.active)
        doctor_add(d, FINDING_NOT_JOINED, SEVERITY_CRITICAL, d->self,
                   "the node has not joined a cluster");
    else
        check_cluster(d);
    /* A node rejects commands from three quarters of its budget on (core/memory_budget.h). */
    if (budget && doctor_info(d, "used_memory_rss") >= budget / 4 * 3)
        doctor_add(d, FINDING_NODE_MEMORY, SEVERITY_WARNING, d->self,
                   "the node has used up its memory budget");
}
