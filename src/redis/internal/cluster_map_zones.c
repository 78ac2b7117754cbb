/* The commands that change the settings about zones, and the checks that keep other changes of the
 * cluster map from breaking those settings (ring/zones.h). */
#include "redis/internal/cluster_map_rows.h"
#include "ring/zones.h"

#include <string.h>

#define TEXT_OR_SURVIVE_NODE ", or run `synod set survive node`"

struct zone_rows {
    struct zone_table table;
    uint16_t unregistered; /* an initial node that has not reported its zone yet, or 0 */
};

static void visit_node(void *ctx, const struct ring_node *n)
{
    struct zone_rows *rows = ctx;
    zone_table_add(&rows->table, n, n->zone);
    if (n->state == RING_NODE_SERVING && !n->client[0]) rows->unregistered = n->id;
}

/* Returns false if data must first be loaded from disk. */
static bool read_zones(struct map_change *c, struct zone_rows *rows)
{
    *rows = (struct zone_rows){0};
    return map_visit(c->v, &(struct map_visitor){.node = visit_node, .ctx = rows});
}

/* ---- checks of other commands ---- */

static bool check_room(struct map_change *c, const struct zone_table *t, uint32_t replicas)
{
    uint32_t room = zone_room(t, t->serving, replicas);
    if (replicas != 3 && replicas != 5)
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "`survive zone` needs 3 or 5 replicas, not %u; choose one of these "
                    "numbers with `synod set replicas N`",
                    replicas);
    else if (room < replicas)
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "`survive zone` needs %u voters per group with at most %u in a zone, "
                    "but only %u fit on the serving nodes; start a node or a witness in another "
                    "zone%s",
                    replicas, zone_voters_max(replicas), room,
                    replicas == 5 && zone_room(t, t->serving, 3) == 3 ? ", or use 3 replicas" : "");
    else
        return true;
    return false;
}

bool zones_check_replicas(struct map_change *c, uint32_t replicas)
{
    struct zone_rows rows;
    if (!c->settings.zones.survive_zone || replicas == c->settings.replicas) return true;
    return read_zones(c, &rows) && check_room(c, &rows.table, replicas);
}

bool zones_check_leaving(struct map_change *c, uint16_t node, struct node_set lanes,
                         const char *operation)
{
    struct zone_rows rows;
    const struct zone_table *t = &rows.table;
    uint32_t replicas = c->settings.replicas;
    if (!c->settings.zones.survive_zone) return true;
    if (!read_zones(c, &rows)) return false;
    if (zone_room(t, node_set_minus(t->serving, lanes), replicas) ==
        zone_room(t, node_set_union(t->serving, lanes), replicas))
        return true;
    reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                "%s node %u would leave too few zones to survive the loss of one; first "
                "start another node in zone %s or in a new zone" TEXT_OR_SURVIVE_NODE,
                operation, node, zone_of_node(t, node)->name);
    return false;
}

bool zones_check_target(struct map_change *c, const struct ring_group *g, const char *remedy)
{
    struct zone_rows rows;
    if (!c->settings.zones.survive_zone || !g->target_count) return true;
    if (!read_zones(c, &rows)) return false;
    if (zone_permits(&rows.table, zone_voters(&g->config), zone_targets(g))) return true;
    reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                "group %u would depend on a single zone afterwards; "
                "%s" TEXT_OR_SURVIVE_NODE,
                g->id, remedy);
    return false;
}

bool zones_check_leader(struct map_change *c, const struct ring_group *g, uint16_t node)
{
    const struct ring_zones *z = &c->settings.zones;
    struct ring_node chosen, other;
    if (!z->leaders[0][0]) return true;
    if (!map_get_node(c, node, &chosen)) return false;
    for (int i = 0; i < g->config.count; i++) {
        if (g->config.member[i].role != PAXOS_VOTER) continue;
        if (!map_get_node(c, g->config.member[i].node, &other)) return false;
        if (other.state != RING_NODE_SERVING ||
            zone_preference(z, &other) <= zone_preference(z, &chosen))
            continue;
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "node %u cannot lead group %u, because the setting leader-zones "
                    "prefers the zone of node %u; change it with `synod set leader-zones`",
                    node, g->id, other.id);
        return false;
    }
    return true;
}

/* ---- the settings ---- */

static bool set_survive(struct map_change *c, const struct zone_table *t, const struct cmd_args *a)
{
    bool zone = arg_is(a, 3, "zone");
    if (!zone && !arg_is(a, 3, "node")) {
        reply_error(c->out, "ERR the setting survive must be node or zone");
        return false;
    }
    c->settings.zones.survive_zone = zone;
    c->settings.zones.survive_node = !zone;
    return !zone || check_room(c, t, c->settings.replicas);
}

static bool add_leader_zone(struct map_change *c, const struct zone_table *t, struct bytes name)
{
    const struct zone *z = zone_find(t, name);
    if (!z || !node_set_overlaps(z->nodes, t->data)) {
        reply_errorf(c->out,
                     "ERR no data node is in zone '%.*s'; run `synod node list` to see the zones",
                     (int)(name.size < RING_ZONE_BYTES ? name.size : RING_ZONE_BYTES),
                     (const char *)name.data);
        return false;
    }
    for (int i = 0; i < RING_LEADER_ZONES_MAX; i++) {
        char *place = c->settings.zones.leaders[i];
        if (strcmp(place, z->name) == 0) break;
        if (place[0]) continue;
        memcpy(place, z->name, sizeof z->name);
        return true;
    }
    reply_errorf(c->out, "ERR leader-zones must be auto, or a list of up to %d different zones",
                 RING_LEADER_ZONES_MAX);
    return false;
}

static bool set_leader_zones(struct map_change *c, const struct zone_table *t,
                             const struct cmd_args *a)
{
    struct ring_zones *z = &c->settings.zones;
    struct bytes list = a->v[3];
    bool listed = !arg_is(a, 3, "auto");
    if (listed || z->listed)
        *z = (struct ring_zones){z->survive_zone, z->survive_node, .listed = listed};
    for (size_t start = 0, end = 0; listed && end <= list.size; end++) {
        if (end < list.size && list.data[end] != ',') continue;
        if (!add_leader_zone(c, t, bytes_of(list.data + start, end - start))) return false;
        start = end + 1;
    }
    return true;
}

bool map_set_zones(struct map_change *c, const struct cmd_args *a)
{
    struct zone_rows rows;
    bool survive = arg_is(a, 2, "survive");
    if (!survive && !arg_is(a, 2, "leader-zones")) return false;
    if (!read_zones(c, &rows)) return true;
    if (rows.unregistered)
        reply_failf(c->out, FAILURE_TRYAGAIN,
                    "node %u has not reported its zone yet; retry in a second", rows.unregistered);
    else if (survive ? set_survive(c, &rows.table, a) : set_leader_zones(c, &rows.table, a))
        map_settings_changed(c);
    return true;
}

void map_survive_zone(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct zone_rows rows;
    (void)a;
    if (!map_change_begin(&c, v, out) || !read_zones(&c, &rows)) return;
    if (c.settings.zones.survive_node) return reply_ok(out);
    if (!check_room(&c, &rows.table, c.settings.replicas)) return;
    c.settings.zones.survive_zone = true;
    map_settings_changed(&c);
}

void map_leader_zones(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_zones *z = &c.settings.zones;
    struct ring_node n;
    int64_t moves, id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &moves)) return;
    if (a->count > 4 + RING_LEADER_ZONES_MAX) return reply_error(out, ERR_SYNTAX);
    if (z->listed) return reply_ok(out); /* the operator has made a choice in the meantime */
    *z = (struct ring_zones){z->survive_zone, z->survive_node, .moved_ms = moves ? v->now_ms : 0};
    for (uint32_t i = 4; i < a->count; i++) {
        if (!arg_i64(&c, a, i, &id) || !map_get_node(&c, id, &n)) return;
        strcpy(z->leaders[i - 4], n.zone[0] ? n.zone : ZONE_DEFAULT);
    }
    map_settings_changed(&c);
}
