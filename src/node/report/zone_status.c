/* The zones in SYNOD STATUS, INFO and /metrics (zone_status.h). */
#include "node/report/zone_status.h"
#include "node/core/placement_settings.h"
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "node/cluster/zones.h"

#include <jansson.h>

struct zone_survey {
    struct zone_table table;
    struct layout_input reports;     /* without groups */
    struct node_set reachable, full; /* a node with a full disk accepts no entries */
    /* By zone: the groups that it leads, and the groups that would stop without it. */
    uint32_t leads[NODE_POSITIONS], at_risk[NODE_POSITIONS];
    uint32_t groups, groups_at_risk, groups_stopped;
    /* The groups that would be at risk even if all their voters were reachable. */
    uint32_t groups_misplaced;
};

static int count_reachable(const struct zone_survey *s, struct node_set nodes)
{
    return node_set_count(node_set_common(nodes, s->reachable));
}

/* Returns the nodes whose replicas of the group are being rebuilt, as far as this node knows. */
static struct node_set suspects(const struct group *g)
{
    struct node_set nodes = {0};
    if (g->rebuild.suspect) node_set_add(&nodes, g->node->identity.node);
    for (int i = 0; g->px && i < GROUP_PEERS; i++)
        if (g->peer[i].suspect) node_set_add(&nodes, g->peer[i].node);
    return nodes;
}

/* A group serves if a majority is left, and one of its members has the data to lead. */
static void survey_group(struct zone_survey *s, const struct group *g)
{
    struct node_set voters = zone_voters(&g->config), up = node_set_common(voters, s->reachable);
    up = node_set_minus(up, availability_lasting_empty_voters(g));
    struct node_set may_lead = node_set_minus(s->table.data, suspects(g));
    const struct zone *leading = zone_of_node(&s->table, availability_leader(g));
    bool at_risk = false;
    for (uint32_t z = 0; z < s->table.count; z++) {
        struct node_set left = node_set_minus(up, s->table.zone[z].nodes);
        bool stops = 2 * node_set_count(node_set_minus(left, s->full)) <= node_set_count(voters) ||
                     !node_set_overlaps(left, may_lead);
        s->at_risk[z] += stops && !node_set_equal(up, left);
        at_risk |= stops;
    }
    if (leading) s->leads[leading - s->table.zone]++;
    s->groups++;
    s->groups_at_risk += at_risk;
    s->groups_stopped += 2 * node_set_count(up) <= node_set_count(voters);
    s->groups_misplaced += zone_margin(&s->table, voters) <= 0;
}

/* The caller frees the result with mem_free. */
static struct zone_survey *survey(struct node *n)
{
    struct zone_survey *s = mem_zalloc(sizeof *s);
    node_zones(n, &s->table);
    load_report_describe_nodes(n, &s->reports);
    NODE_FOR_EACH (n, i)
        if (node_is_reachable(n, i)) node_set_add(&s->reachable, i);
    NODE_FOR_EACH (n, i)
        if (node_is_reachable(n, i) && node_disk_is_full(n, i)) node_set_add(&s->full, i);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING) survey_group(s, n->group[i]);
    return s;
}

static bool survives(const struct zone_survey *s)
{
    return s->groups && !s->groups_at_risk;
}

bool zone_status_survives(struct node *n)
{
    struct zone_survey *s = survey(n);
    bool result = survives(s);
    mem_free(s);
    return result;
}

/* Returns -1 if the time is unknown. The reports about a lost zone remain for a few seconds. */
static int rtt_us(const struct zone_survey *s, const struct zone *a, const struct zone *b)
{
    if (!a || !count_reachable(s, a->nodes) || !count_reachable(s, b->nodes)) return -1;
    uint32_t us = zone_rtt_us(&s->reports, a, b);
    return us ? (int)us : -1;
}

/* Appends a zone's name without the characters that separate INFO fields or end a metric's label.
 */
static void put_name(const char *name, struct buf *out)
{
    for (const uint8_t *c = (const uint8_t *)name; *c; c++)
        buf_u8(out, *c < ' ' || strchr("\"\\,=", *c) ? '_' : *c);
}

/* ---- SYNOD STATUS ---- */

static const char *remedy(const struct node *n, const struct zone_survey *s)
{
    const struct zone_table *t = &s->table;
    struct node_set usable = node_set_common(t->serving, s->reachable);
    uint32_t replicas = n->ring.replicas;
    if (!s->groups_misplaced && node_set_count(s->full)) return "free some space on the full disks";
    if (!s->groups_misplaced) return "bring back or replace the nodes that are down";
    if (zone_room(t, usable, 3) < 3) return "a node or a witness must run in each of three zones";
    if (!n->ring.zones.survive_zone) return "run `synod set survive zone`";
    if (zone_room(t, usable, replicas) < replicas)
        return "add a node to a zone with fewer than two";
    return "wait until their replicas have moved";
}

static void put_reason(const struct node *n, const struct zone_survey *s, struct buf *out)
{
    uint32_t worst = 0;
    for (uint32_t z = 1; z < s->table.count; z++)
        if (s->at_risk[z] > s->at_risk[worst]) worst = z;
    if (survives(s)) return;
    if (!s->groups) return buf_printf(out, "this node is not in a cluster yet");
    if (s->table.count == 1) return buf_printf(out, "all nodes are in one zone");
    if (s->groups_stopped)
        return buf_printf(out, "%u of %u groups have no majority already; bring their nodes back",
                          s->groups_stopped, s->groups);
    buf_printf(out, "%u of %u groups would have no majority without zone %s; %s", s->at_risk[worst],
               s->groups, s->table.zone[worst].name, remedy(n, s));
}

static json_t *zone_json(const struct zone_survey *s, uint32_t z)
{
    const struct zone *zone = &s->table.zone[z];
    json_t *rtts = json_array();
    for (uint32_t other = 0; other < s->table.count; other++)
        json_array_append_new(rtts, json_integer(rtt_us(s, zone, &s->table.zone[other])));
    return json_pack("{s:s, s:i, s:i, s:i, s:i, s:o}", "name", zone->name, "nodes",
                     node_set_count(zone->nodes), "nodes_up", count_reachable(s, zone->nodes),
                     "leads", (int)s->leads[z], "groups_at_risk", (int)s->at_risk[z], "rtt_us",
                     rtts);
}

json_t *zone_status_json(struct node *n)
{
    const struct ring_zones *z = &n->ring.zones;
    struct zone_survey *s = survey(n);
    struct buf setting = {0}, reason = {0};
    json_t *order = json_array(), *list = json_array();
    placement_put_leader_zones(z, &setting), buf_u8(&setting, 0);
    put_reason(n, s, &reason), buf_u8(&reason, 0);
    for (int i = 0; i < RING_LEADER_ZONES_MAX && z->leaders[i][0]; i++)
        json_array_append_new(order, json_string(z->leaders[i]));
    for (uint32_t i = 0; i < s->table.count; i++) json_array_append_new(list, zone_json(s, i));
    json_t *j =
        json_pack("{s:s, s:s, s:o, s:b, s:i, s:s, s:o}", "survive",
                  z->survive_zone ? "zone" : "node", "leader_zones", (const char *)setting.data,
                  "leader_order", order, "survives_zone_loss", (int)survives(s), "groups_at_risk",
                  (int)s->groups_at_risk, "reason", (const char *)reason.data, "list", list);
    buf_deinit(&setting), buf_deinit(&reason);
    mem_free(s);
    return j;
}

/* ---- INFO and metrics ---- */

void zone_status_put_info(struct node *n, struct fields *out)
{
    struct zone_survey *s = survey(n);
    const struct zone *own = zone_of_node(&s->table, n->identity.node);
    SCOPED_BUF text = {0};
    fields_u64(out, "zones", s->table.count);
    fields_text(out, "survive", n->ring.zones.survive_zone ? "zone" : "node");
    placement_put_leader_zones(&n->ring.zones, &text);
    fields_bytes(out, "leader_zones", buf_bytes(&text));
    buf_clear(&text);
    put_name(n->ring.zones.leaders[0], &text);
    fields_bytes(out, "leader_zone", buf_bytes(&text));
    fields_u64(out, "zone_loss_survived", survives(s));
    fields_u64(out, "zone_groups_at_risk", s->groups_at_risk);
    for (uint32_t z = 0; z < s->table.count; z++) {
        const struct zone *zone = &s->table.zone[z];
        buf_clear(&text);
        buf_printf(&text, "name=");
        put_name(zone->name, &text);
        buf_printf(&text, ",nodes=%d,up=%d,leads=%u,groups_at_risk=%u,rtt_us=%d",
                   node_set_count(zone->nodes), count_reachable(s, zone->nodes), s->leads[z],
                   s->at_risk[z], rtt_us(s, own, zone));
        fields_bytes(out, field_name("zone%u", z).text, buf_bytes(&text));
    }
    mem_free(s);
}

void zone_status_put_rtts(struct node *n, struct buf *out)
{
    struct zone_survey *s = survey(n);
    const struct zone *own = zone_of_node(&s->table, n->identity.node);
    for (uint32_t z = 0; z < s->table.count; z++) {
        int us = rtt_us(s, own, &s->table.zone[z]);
        if (us < 0) continue;
        buf_printf(out, "synod_zone_rtt_seconds{from=\""), put_name(own->name, out);
        buf_printf(out, "\",to=\""), put_name(s->table.zone[z].name, out);
        buf_printf(out, "\"} %de-6\n", us);
    }
    mem_free(s);
}
