/* SYNOD NODE: the operator drains and removes nodes, and sets their capacity. A command addresses
 * all lanes of the named node's host, in one change of the cluster map. */
#include "redis/internal/cluster_map_rows.h"
#include "base/mem.h"
#include "ring/zones.h"
#include "redis/protocol/lost_keys_error.h"

/* The nodes that a command addresses, and the consequences of draining or removing them. */
struct leaving {
    struct ring_node named;
    bool alone;      /* the other lanes of its host are not addressed */
    bool drains;     /* the nodes keep voting until their replicas have moved */
    struct buf rows; /* of the addressed nodes */
    struct node_set nodes;
    uint32_t states;         /* a bit for each state that an addressed node has */
    struct zone_table table; /* of the other nodes */
    struct node_set alive;   /* the other live nodes */
    uint32_t replica_count;  /* on the addressed nodes */
    bool has_voter;          /* one of those replicas is not a learner */
    uint32_t moving; /* groups whose members are changing, so their last report may be outdated */
    /* if `danger` is set, a group that would have no live majority without the nodes */
    uint32_t endangered;
    bool danger;
    const struct map *lost_groups; /* as in struct view */
    bool holds_lost;               /* an addressed node has a replica of one of them */
};

#define STATE(name) (1u << RING_NODE_##name)

#define ADDRESSED_FOR_EACH(n, l)                                                                   \
    for (struct ring_node *n = (struct ring_node *)(void *)(l)->rows.data;                         \
         (uint8_t *)n < (l)->rows.data + (l)->rows.size; n++)

static void leaving_node(void *ctx, const struct ring_node *n)
{
    struct leaving *l = ctx;
    bool is_sibling = !l->alone && n->state != RING_NODE_REMOVED && ring_same_host(n, &l->named);
    if (n->id == l->named.id || is_sibling) {
        buf_append(&l->rows, n, sizeof *n);
        node_set_add(&l->nodes, n->id);
        l->states |= 1u << n->state;
    } else {
        zone_table_add(&l->table, n, n->zone);
        if (ring_node_is_live(n)) node_set_add(&l->alive, n->id);
    }
}

static void leaving_group(void *ctx, const struct ring_group *g)
{
    struct leaving *l = ctx;
    uint32_t voters = 0, alive = 0, held = 0;
    l->moving += g->target_count > 0;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        ADDRESSED_FOR_EACH(n, l) held += n->id == m->node;
        if (m->role == PAXOS_LEARNER) continue;
        l->has_voter |= node_set_has(l->nodes, m->node);
        voters++;
        alive += node_set_has(l->alive, m->node);
    }
    l->replica_count += held;
    l->holds_lost |= held && l->lost_groups && map_get(l->lost_groups, g->id);
    /* A group of one or two voters needs the node, but that does not endanger a drain. */
    if (!held || alive > voters / 2 || (l->drains && alive + 1 >= voters) || l->danger) return;
    l->danger = true;
    l->endangered = g->id;
}

/* Returns false if data must first be loaded from disk. */
static bool leaving_compute(struct map_change *c, struct leaving *l)
{
    /* Two passes, because the nodes are needed first but their rows sort after the groups' ('g' <
     * 'n'). */
    return map_visit(c->v, &(struct map_visitor){.node = leaving_node, .ctx = l}) &&
           map_visit(c->v, &(struct map_visitor){.group = leaving_group, .ctx = l});
}

static bool leaving_refused(struct map_change *c, const struct leaving *l, const char *operation)
{
    const struct zone_table *t = &l->table;
    const char *unit = l->named.lane.host ? "host" : "node";
    uint32_t hosts = zone_count_hosts(t, node_set_common(t->serving, t->data));
    if (!zones_check_leaving(c, l->named.id, l->nodes, operation)) return true;
    /* a witness counts as a replica: placement.h, R8 */
    bool tie = !node_set_is_within(t->serving, t->data) && hosts >= 2 && hosts % 2 == 0;
    /* A learner on a node that is up may have become a voter since its group's last report. */
    if ((l->drains ? l->replica_count > 0 : l->has_voter) && hosts + tie < c->settings.replicas) {
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "%s node %u would leave %u %ss for groups of %u replicas; add "
                    "another %s first%s",
                    operation, l->named.id, hosts, unit, c->settings.replicas, unit,
                    hosts ? ", or lower the replica count with `synod set replicas N --force`"
                          : "");
        return true;
    }
    if (l->danger) {
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "%s node %u would leave group %u without a live majority; restart the "
                    "nodes that are down first",
                    operation, l->named.id, l->endangered);
        return true;
    }
    return false;
}

void map_set_drained(const struct map_change *c, struct ring_node *n, bool drained)
{
    n->drained = drained && !ring_node_is_live(n);
    if (!ring_node_is_live(n)) return;
    n->state = drained ? RING_NODE_DRAINING : RING_NODE_SERVING;
    n->since_ms = c->v->now_ms;
}

static void write_addressed(struct map_change *c, const struct leaving *l)
{
    ADDRESSED_FOR_EACH(n, l) map_put_node(c, n);
    map_change_end(c);
}

static void node_drain(struct map_change *c, struct leaving *l)
{
    if (!(l->states & (STATE(SERVING) | STATE(JOINING)))) {
        if (l->states & STATE(DRAINING)) return reply_ok(c->out);
        return reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                           "node %u is %s, so it cannot be drained; to give it up, run "
                           "`synod node remove %u`",
                           l->named.id, ring_node_state_name(l->named.state), l->named.id);
    }
    if (l->holds_lost) return reply_lost_keys(c->out, "move the node's replicas");
    if (leaving_refused(c, l, "draining")) return;
    ADDRESSED_FOR_EACH(n, l)
    {
        if (n->state == RING_NODE_JOINING) n->state = RING_NODE_SERVING;
        map_set_drained(c, n, true);
    }
    write_addressed(c, l);
    reply_ok(c->out);
}

static void node_undrain(struct map_change *c, struct leaving *l)
{
    bool drains = false;
    ADDRESSED_FOR_EACH(n, l)
    {
        if (n->lane.surplus) continue;
        drains |= n->state == RING_NODE_DRAINING;
        map_set_drained(c, n, false);
    }
    if (!drains)
        return reply_failf(
            c->out, FAILURE_UNSAFE_CHANGE,
            "node %u is %s, not draining, so there is no drain to cancel", l->named.id,
            l->named.lane.surplus ? "a surplus lane" : ring_node_state_name(l->named.state));
    write_addressed(c, l);
    reply_ok(c->out);
}

static void set_states(struct map_change *c, struct leaving *l, uint8_t state)
{
    ADDRESSED_FOR_EACH(n, l)
    {
        if (n->state != state) n->since_ms = c->v->now_ms;
        n->state = state;
        n->drained &= state != RING_NODE_REMOVED;
    }
    write_addressed(c, l);
}

static void remove_unreachable(struct map_change *c, struct leaving *l)
{
    if (leaving_refused(c, l, "removing")) return;
    bool marks = l->states != STATE(DEAD); /* only UNKNOWN may follow a change (G5) */
    if (marks) set_states(c, l, RING_NODE_DEAD);
    if (l->holds_lost && !l->named.witness)
        return reply_failf(c->out, marks ? FAILURE_UNKNOWN : FAILURE_UNSAFE_CHANGE,
                           "node %u is marked as dead, but may have the last copy of keys that no "
                           "other replica can read; copy its data directory and start it, or run "
                           "`synod repair`, and then "
                           "repeat the removal",
                           l->named.id);
    reply_failf(c->out, marks ? FAILURE_UNKNOWN : FAILURE_TRYAGAIN,
                "node %u is marked as dead, and its %u replicas are being rebuilt on "
                "other nodes; repeat the removal when none is left",
                l->named.id, l->replica_count);
}

static void node_remove(struct map_change *c, struct leaving *l)
{
    uint16_t id = l->named.id;
    if (l->named.state == RING_NODE_REMOVED) {
        reply_ok(c->out);
    } else if (!l->replica_count && l->moving) {
        reply_failf(c->out, FAILURE_TRYAGAIN,
                    "%u groups are being moved, possibly to node %u; remove the node "
                    "after the moves have finished",
                    l->moving, id);
    } else if (!l->replica_count) {
        const struct ring_node *rows = (const void *)l->rows.data;
        if (!map_revoke_certificates(c, rows, l->rows.size / sizeof *rows)) return;
        set_states(c, l, RING_NODE_REMOVED);
        reply_ok(c->out);
    } else if (l->states & STATE(SERVING)) {
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "node %u still holds %u replicas; run `synod node drain %u` first, "
                    "and wait until the node is empty",
                    id, l->replica_count, id);
    } else if (l->states & STATE(DRAINING)) { /* it may already be empty, because reports lag */
        reply_failf(c->out, FAILURE_TRYAGAIN,
                    "node %u still holds %u replicas, which are being moved to other "
                    "nodes; remove it when it is empty",
                    id, l->replica_count);
    } else {
        remove_unreachable(c, l);
    }
}

static void node_capacity(struct map_change *c, struct leaving *l, const struct cmd_args *a)
{
    int64_t capacity;
    if (!arg_i64(c, a, 4, &capacity)) return;
    if (capacity < 1 || capacity > 1000000)
        return reply_error(c->out, "ERR a capacity must be between 1 and 1000000; it is a relative "
                                   "weight, and the default is 100");
    ADDRESSED_FOR_EACH(n, l) n->capacity = (uint32_t)capacity;
    write_addressed(c, l);
    reply_ok(c->out);
}

static void note_live_lane(void *ctx, const struct ring_node *n)
{
    struct leaving *l = ctx;
    l->alone |= ring_node_is_live(n) && ring_same_host(n, &l->named);
}

static void run_on_nodes(struct map_change *c, struct leaving *l, const struct cmd_args *a)
{
    /* The removal of a lane that has failed must not remove a host that still works. */
    if (arg_is(a, 2, "remove") && !ring_node_is_live(&l->named) &&
        !map_visit(c->v, &(struct map_visitor){.node = note_live_lane, .ctx = l}))
        return;
    l->lost_groups = c->v->lost_groups;
    if (!leaving_compute(c, l)) return;
    if (l->drains && a->count == 4)
        node_drain(c, l);
    else if (arg_is(a, 2, "undrain") && a->count == 4)
        node_undrain(c, l);
    else if (arg_is(a, 2, "remove") && a->count == 4 + (uint32_t)arg_is(a, 4, "lane"))
        node_remove(c, l);
    else if (arg_is(a, 2, "capacity") && a->count == 5)
        node_capacity(c, l, a);
    else
        reply_error(c->out, "ERR syntax: SYNOD NODE DRAIN id | UNDRAIN id | REMOVE id [LANE] | "
                            "CAPACITY id n");
}

/* SYNOD NODE DRAIN|UNDRAIN id, SYNOD NODE REMOVE id [LANE], SYNOD NODE CAPACITY id n */
void map_node_command(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct leaving *l = mem_zalloc(sizeof *l);
    int64_t id;
    if (map_change_begin(&c, v, out) && arg_i64(&c, a, 3, &id) && map_get_node(&c, id, &l->named)) {
        l->drains = arg_is(a, 2, "drain");
        l->alone = arg_is(a, 4, "lane") || l->named.state == RING_NODE_REMOVED;
        run_on_nodes(&c, l, a);
    }
    buf_deinit(&l->rows);
    mem_free(l);
}
