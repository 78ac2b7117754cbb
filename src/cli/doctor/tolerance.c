/* The check of fault tolerance: whether all groups serve, and how many more failures they survive.
 */
#include "cli/admin/status.h"
#include "cli/doctor/report.h"

#define RECOVER                "docs/how-to/recover.md"
#define DISK_NEARLY_FULL_BYTES (256 << 20)
#define NAMED_NODES_MAX        4

/* The reasons for which a group can have no leader. A more specific one comes first. */
enum cause {
    CAUSE_HANDSHAKE,
    CAUSE_STALLED,
    CAUSE_DOWN,
    CAUSE_FULL,
    CAUSE_MEMORY,
    CAUSE_PARTITIONED,
    CAUSE_SLOW,
    CAUSE_LAGGING,
    CAUSE_STARVED,
    CAUSE_FLAPPING,
    CAUSE_NONE
};

static const struct {
    const char *problem; /* in SYNOD STATUS */
    const char *one, *several, *fix;
} causes[CAUSE_NONE] = {
    [CAUSE_HANDSHAKE] = {NULL, "fails the peer handshake", "fail the peer handshake",
                         "Give all nodes the same secret and cluster options and a compatible "
                         "version, and restart the node that differs."},
    [CAUSE_STALLED] = {"stalled", "has a stalled disk", "have stalled disks",
                       "Look for a frozen file system, a detached volume or I/O errors with "
                       "`dmesg` and `iostat -x 1`. A node resumes as soon as its disk does."},
    [CAUSE_DOWN] = {"down", "is unreachable", "are unreachable",
                    "Bring back the nodes below. Only if their disks are lost for good, use `synod "
                    "group recover` (" RECOVER ")."},
    [CAUSE_FULL] = {"full", "has a full disk", "have full disks",
                    "Free some space on the disks, or enlarge them. No restart is needed."},
    [CAUSE_MEMORY] =
        {NULL, "has used up its memory budget", "have used up their memory budgets",
         "Look for clients with a large `omem` in `CLIENT LIST`, or raise `node-memory`."},
    [CAUSE_PARTITIONED] = {"partitioned", "reaches only some nodes", "reach only some nodes",
                           "Open the network between all peer ports. `synod status` at a node "
                           "shows which nodes it misses."},
    [CAUSE_SLOW] = {"slow", "has a slow disk", "have slow disks",
                    "Look for other I/O, throttling and errors with `iostat -x 1` and `dmesg`."},
    [CAUSE_LAGGING] =
        {"lagging", "loses or delays packets", "lose or delay packets",
         "Look for retransmissions, errors and a saturated link with `ss -ti` and `ip -s link`."},
    [CAUSE_STARVED] = {"starved", "lacks CPU time", "lack CPU time",
                       "Look for other processes, CPU limits, steal time and swapping with `top` "
                       "and `vmstat 1`."},
    [CAUSE_FLAPPING] = {"flapping", "keeps crashing or losing its network",
                        "keep crashing or losing their network",
                        "Read its log and `synod history`. After a repair, `synod group transfer` "
                        "ends the probation."},
};

/* A node rejects commands from three quarters of its budget on (core/memory_budget.h). */
static bool lacks_memory(const json_t *info)
{
    int64_t budget = survey_number(info, "node_memory_budget");
    return budget && survey_number(info, "used_memory_rss") >= budget / 4 * 3;
}

static enum cause cause_of(const struct survey_node *n, const struct status_node *m)
{
    const bool seen[CAUSE_NONE] = {[CAUSE_HANDSHAKE] = !m->up && m->rejection[0],
                                   [CAUSE_DOWN] = !m->up,
                                   [CAUSE_FULL] = survey_number(n->part[PART_INFO], "disk_full"),
                                   [CAUSE_MEMORY] = lacks_memory(n->part[PART_INFO])};
    enum cause c = 0;
    while (c < CAUSE_NONE && !seen[c] &&
           !(causes[c].problem && !strcmp(m->problem, causes[c].problem)))
        c++;
    return c;
}

/* A node with a stalled disk may be reachable, but cannot vote. */
static bool can_vote(const struct status_node *n)
{
    return n && n->up && strcmp(n->problem, "stalled") != 0;
}

struct tally {
    size_t leaderless, without_majority;
    size_t fragile;    /* groups that serve, but would stop if one more voter failed */
    size_t rebuilding; /* replicas */
    int64_t spare_min; /* the further failures that every group survives */
    int64_t voters_min;
    struct node_set involved; /* the nodes that have a voter of a leaderless group */
};

static void tally_group(const struct cluster_status *view, const struct status_group *g,
                        struct tally *t)
{
    int64_t voters = 0, up = 0;
    for (const struct status_replica *m = g->replica; m < g->replica + g->replica_count; m++) {
        const struct status_node *n = status_find_node(view, m->node);
        voters += m->votes;
        up += m->votes && can_vote(n);
        t->rebuilding += m->rebuild[0] && n && n->up;
    }
    int64_t spare = up - (voters / 2 + 1);
    t->leaderless += !g->leader || spare < 0;
    for (size_t i = 0; i < g->replica_count && (!g->leader || spare < 0); i++)
        if (g->replica[i].votes) node_set_add(&t->involved, (uint32_t)g->replica[i].node);
    t->without_majority += spare < 0;
    t->fragile += g->leader && spare == 0;
    if (spare < t->spare_min) t->spare_min = spare;
    if (voters < t->voters_min) t->voters_min = voters;
}

/* Without a status, there is only what the given addresses did. */
static void check_without_view(struct report *r)
{
    const struct survey *s = r->survey;
    bool any_runs = false;
    for (size_t i = 0; i < s->count; i++)
        any_runs |=
            s->node[i]->contact == CONTACT_ANSWERED || s->node[i]->contact == CONTACT_REJECTED;
    for (size_t i = 0; i < s->count; i++) {
        const struct survey_node *n = s->node[i];
        int64_t groups = survey_number(n->part[PART_INFO], "cluster_groups_without_leader");
        int64_t nodes = survey_number(n->part[PART_INFO], "cluster_nodes_unreachable");
        if (!any_runs)
            report_add(r, SEVERITY_CRITICAL, n,
                       "Check that this is a client port, and start the node. Name other nodes "
                       "with `--at HOST:PORT`, which may be repeated.",
                       NULL, "%s",
                       n->contact == CONTACT_SILENT
                           ? "the node hangs, or its machine is unreachable"
                           : "no node runs at this address");
        else if (groups || nodes)
            report_add(r, groups ? SEVERITY_CRITICAL : SEVERITY_WARNING, n,
                       "Find the nodes with `synod status` as an administrator, and restart them.",
                       NULL, "%lld nodes are unreachable, and %lld groups have no leader",
                       (long long)nodes, (long long)groups);
        else if (report_need(r, n, PART_STATUS))
            report_add(r, SEVERITY_CRITICAL, n,
                       "Read the node's log. A new cluster waits for its initial nodes.", NULL,
                       "the node has not joined a cluster");
    }
}

static void report_down(struct report *r, const struct survey_node *n, const struct status_node *m,
                        enum severity severity)
{
    char fix[400], detail[64], size[16];
    if (n->contact == CONTACT_ANSWERED) {
        snprintf(fix, sizeof fix,
                 "Open the network and the firewall between its peer port %.100s and the other "
                 "nodes. Its log shows rejected connections.",
                 m->peer);
        report_add(r, severity, n, fix, NULL, "the node runs, but node %lld cannot reach it",
                   (long long)r->survey->view.self);
    } else if (n->contact == CONTACT_SILENT) {
        report_add(r, severity, n,
                   "Check its machine and network. Resume a stopped process with `kill -CONT PID`, "
                   "or restart it with `systemctl restart synod`.",
                   NULL, "the node at %s hangs, or its machine is unreachable", m->address);
    } else {
        snprintf(detail, sizeof detail, "its disk last had only %s free",
                 status_size_text(m->disk_free_bytes, size));
        report_add(r, severity, n,
                   "Read its log and start it, as with `systemctl start synod`. If its disk is "
                   "lost, replace it (" RECOVER ").",
                   m->wal_bytes && m->disk_free_bytes < DISK_NEARLY_FULL_BYTES ? detail : NULL,
                   "the node at %s is down", m->address);
    }
}

/* The node has no problem at present. */
static void report_probation(struct report *r, const struct survey_node *n,
                             const struct status_node *m)
{
    for (enum cause c = CAUSE_SLOW; c < CAUSE_NONE; c++)
        if (!strcmp(m->probation, causes[c].problem))
            report_add(r, SEVERITY_WARNING, n, causes[c].fix, NULL,
                       "the node is on probation for %lld s, because its peers found that it %s",
                       (long long)m->probation_s, causes[c].one);
}

/* Returns the number of nodes that are down. */
static size_t check_nodes(struct report *r, enum severity severity_of_down)
{
    const struct survey *s = r->survey;
    size_t down = 0;
    for (size_t i = 0; i < s->count; i++) {
        const struct survey_node *n = s->node[i];
        const struct status_node *m = status_find_node(&s->view, n->id);
        if (!m) continue;
        enum cause c = cause_of(n, m);
        down += !can_vote(m);
        if (strcmp(survey_text(survey_cluster(n), "state"), "refused") == 0)
            report_add(r, severity_of_down, n, "Follow the instructions in its log (" RECOVER ").",
                       NULL, "the node does not serve, because its disk was rolled back");
        else if (c == CAUSE_DOWN)
            report_down(r, n, m, severity_of_down);
        else if (c != CAUSE_NONE && c != CAUSE_FULL && c != CAUSE_SLOW) /* they have own checks */
            report_add(r, can_vote(m) ? SEVERITY_WARNING : severity_of_down, n, causes[c].fix,
                       c == CAUSE_HANDSHAKE ? m->rejection : NULL, "the node %s", causes[c].one);
        else if (c == CAUSE_NONE && m->probation[0])
            report_probation(r, n, m);
        else if (n->contact != CONTACT_ANSWERED)
            (void)report_need(r, n, PART_STATUS);
    }
    return down;
}

static void check_dead_nodes(struct report *r)
{
    const struct cluster_status *view = &r->survey->view;
    char fix[80];
    for (const struct status_node *m = view->node; m < view->node + view->node_count; m++) {
        if (strcmp(m->state, "dead") != 0) continue;
        size_t left = status_replica_count(view, m->id);
        bool replaced = status_find_node_at(view, m->address) != m;
        snprintf(fix, sizeof fix, "Run `synod node remove %lld`.", (long long)m->id);
        if (replaced && left)
            report_add(r, SEVERITY_WARNING, NULL, "Wait for the moves that `synod status` shows.",
                       NULL, "%zu replicas of the replaced node %lld remain to be rebuilt", left,
                       (long long)m->id);
        else if (!left && !replaced)
            report_add(r, SEVERITY_ADVICE, NULL, fix, NULL,
                       "node %lld is dead, and its replicas were rebuilt", (long long)m->id);
    }
}

/* Reports a cluster that has too few voters even while all its nodes are up. */
static void check_design(struct report *r, const struct tally *t)
{
    const struct survey *s = r->survey;
    size_t hosts = status_host_count(&s->view);
    if (t->voters_min >= 3) return;
    if (hosts == 1)
        report_add(r, SEVERITY_ADVICE, NULL,
                   "Add two nodes with `--join`, and run `synod set replicas 3` "
                   "(docs/how-to/scale.md).",
                   NULL, "a single %s survives no failure",
                   s->view.node_count > 1 ? "host" : "node");
    else
        report_add(r, SEVERITY_WARNING, NULL,
                   hosts < 3 ? "Add a third node or a witness (docs/how-to/scale.md), and run "
                               "`synod set replicas 3`."
                   : s->view.replicas < 3 ? "Run `synod set replicas 3`."
                                          : "Wait for the moves that `synod status --plan` shows.",
                   NULL, "some groups have only %lld voting replica%s, and so survive no failure",
                   (long long)t->voters_min, t->voters_min == 1 ? "" : "s");
}

/* Appends a clause such as "nodes 1, 2 have full disks" for each cause among the involved nodes.
 * Returns the first cause. */
static enum cause put_causes(const struct survey *s, struct node_set involved, struct buf *out)
{
    enum cause first = CAUSE_NONE;
    for (enum cause c = 0; c < CAUSE_NONE; c++) {
        SCOPED_BUF ids = {0};
        size_t count = 0;
        for (size_t i = 0; i < s->count; i++) {
            const struct status_node *m = status_find_node(&s->view, s->node[i]->id);
            if (m && node_set_has(involved, (uint32_t)m->id) && cause_of(s->node[i], m) == c)
                buf_printf(&ids, count++ ? ", %lld" : "%lld", (long long)m->id);
        }
        if (!count) continue;
        if (first == CAUSE_NONE)
            first = c;
        else
            buf_printf(out, " and ");
        if (count > NAMED_NODES_MAX)
            buf_printf(out, "%zu nodes %s", count, causes[c].several);
        else
            buf_printf(out, "node%s %.*s %s", count > 1 ? "s" : "", (int)ids.size,
                       (const char *)ids.data, count > 1 ? causes[c].several : causes[c].one);
    }
    return first;
}

static void report_outage(struct report *r, const struct tally *t)
{
    SCOPED_BUF text = {0};
    /* A group that still has a majority is not stopped by the nodes that it has lost. */
    struct node_set involved = t->involved;
    const struct cluster_status *view = &r->survey->view;
    for (size_t i = 0; i < view->node_count && !t->without_majority; i++)
        if (!can_vote(&view->node[i])) node_set_remove(&involved, (uint32_t)view->node[i].id);
    enum cause cause = put_causes(r->survey, involved, &text);
    if (cause != CAUSE_NONE) buf_printf(&text, ", so ");
    buf_printf(&text, "%zu of %zu groups have %s, and their keys are unavailable",
               t->without_majority ? t->without_majority : t->leaderless, view->group_count,
               t->without_majority ? "lost their majority" : "no leader");
    report_add(r, SEVERITY_CRITICAL, NULL,
               cause != CAUSE_NONE   ? causes[cause].fix
               : t->without_majority ? causes[CAUSE_DOWN].fix
                                     : "An election takes a few seconds, so check again. If this "
                                       "lasts, read the logs of the nodes.",
               NULL, "%.*s", (int)text.size, (const char *)text.data);
}

static void check_groups(struct report *r, const struct tally *t)
{
    const struct cluster_status *view = &r->survey->view;
    if (t->leaderless || !view->group_count)
        report_outage(r, t);
    else if (t->fragile && t->voters_min >= 3)
        report_add(r, SEVERITY_WARNING, NULL,
                   "Bring back the nodes below, and stop no other node until then.", NULL,
                   "one more failure can stop %zu of %zu groups", t->fragile, view->group_count);
}

void check_tolerance(struct report *r)
{
    const struct cluster_status *view = &r->survey->view;
    struct tally t = {.spare_min = INT64_MAX, .voters_min = INT64_MAX};
    if (!view->node_count) return check_without_view(r);
    for (size_t i = 0; i < view->group_count; i++) tally_group(view, &view->group[i], &t);
    check_groups(r, &t);
    size_t down = check_nodes(r, t.without_majority ? SEVERITY_CRITICAL : SEVERITY_WARNING);
    check_dead_nodes(r);
    check_design(r, &t);
    if (view->election_patience_ms)
        report_add(r, SEVERITY_WARNING, NULL, causes[CAUSE_STARVED].fix, NULL,
                   "most nodes lack CPU time or their disks hang, so elections wait %lld ms longer",
                   (long long)view->election_patience_ms);
    if (t.rebuilding)
        report_add(
            r, SEVERITY_WARNING, NULL,
            "Wait for the copies, which `synod status` shows. Check the node's log and disk.", NULL,
            "%zu replicas are damaged or incomplete, and are being rebuilt", t.rebuilding);
    bool wants_zones = view->zones.count > 1 || strcmp(view->zones.survive, "zone") == 0;
    if (wants_zones && !view->zones.survives_zone_loss && !down && !t.leaderless)
        report_add(r, SEVERITY_WARNING, NULL,
                   "Run nodes in three zones, and run `synod set survive zone`.",
                   view->zones.reason, "the cluster would not survive the loss of a zone");
    if (view->moves_max == 0)
        report_add(r, SEVERITY_ADVICE, NULL, "Run `synod set moves-max 2`.", NULL,
                   "moves are stopped, so the replicas of a dead node would not be rebuilt");
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "every group survives the loss of %lld %s%s",
               (long long)t.spare_min, status_host_count(view) < view->node_count ? "host" : "node",
               t.spare_min == 1 ? "" : "s");
}
