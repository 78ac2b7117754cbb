/* Groups nodes by zone, and checks whether sets of voters survive the loss of a zone (zones.h). */
#include "ring/zones.h"

#include <string.h>

static const char *name_or_default(const char *name)
{
    return name[0] ? name : ZONE_DEFAULT;
}

const struct zone *zone_find(const struct zone_table *t, struct bytes name)
{
    for (uint32_t z = 0; z < t->count; z++)
        if (bytes_equal(name, bytes_str(t->zone[z].name))) return &t->zone[z];
    return NULL;
}

const struct zone *zone_of_node(const struct zone_table *t, uint16_t node)
{
    for (uint32_t z = 0; z < t->count; z++)
        if (node_set_has(t->zone[z].nodes, node)) return &t->zone[z];
    return NULL;
}

void zone_table_add(struct zone_table *t, const struct ring_node *n, const char *name)
{
    if (!n->id || n->state == RING_NODE_REMOVED || zone_of_node(t, n->id)) return;
    name = name_or_default(name);
    const struct zone *known = zone_find(t, bytes_str(name));
    struct zone *z = &t->zone[known ? (uint32_t)(known - t->zone) : t->count++];
    memcpy(z->name, name, strnlen(name, sizeof z->name - 1));
    node_set_add(&z->nodes, n->id);
    if (!n->witness) node_set_add(&t->data, n->id);
    if (n->state == RING_NODE_SERVING) node_set_add(&t->serving, n->id);
    t->host[node_position(n->id)] = n->lane.host;
}

uint32_t zone_count_hosts(const struct zone_table *t, struct node_set nodes)
{
    uint64_t seen[NODE_POSITIONS];
    uint32_t count = 0;
    NODE_SET_FOR_EACH (position, &nodes) {
        uint32_t i = t->host[position] ? 0 : count;
        while (i < count && seen[i] != t->host[position]) i++;
        if (i == count) seen[count++] = t->host[position];
    }
    return count;
}

/* ---- surviving a zone ---- */

struct node_set zone_voters(const struct paxos_config *c)
{
    struct node_set voters = {0};
    for (int i = 0; i < c->count; i++)
        if (c->member[i].role != PAXOS_LEARNER) node_set_add(&voters, c->member[i].node);
    return voters;
}

struct node_set zone_targets(const struct ring_group *g)
{
    struct node_set nodes = {0};
    for (int i = 0; i < g->target_count; i++) node_set_add(&nodes, g->target[i]);
    return nodes;
}

int zone_margin(const struct zone_table *t, struct node_set voters)
{
    int most = 0;
    for (uint32_t z = 0; z < t->count; z++) {
        int inside = node_set_count(node_set_common(voters, t->zone[z].nodes));
        if (inside > most) most = inside;
    }
    return node_set_count(voters) - 2 * most;
}

bool zone_permits(const struct zone_table *t, struct node_set before, struct node_set after)
{
    return zone_margin_permits(zone_margin(t, before), zone_margin(t, after));
}

uint32_t zone_room(const struct zone_table *t, struct node_set usable, uint32_t replicas)
{
    uint32_t most = zone_voters_max(replicas), room = 0;
    bool witness = false;
    for (uint32_t z = 0; z < t->count; z++) {
        struct node_set nodes = node_set_common(t->zone[z].nodes, usable);
        uint32_t data = zone_count_hosts(t, node_set_common(nodes, t->data));
        room += data < most ? data : most;
        witness |= data < most && !node_set_is_within(nodes, t->data);
    }
    return room + witness < replicas ? room + witness : replicas;
}

/* ---- the zones of the leaders ---- */

uint8_t zone_preference(const struct ring_zones *z, const struct ring_node *n)
{
    for (uint8_t i = 0; i < RING_LEADER_ZONES_MAX && z->leaders[i][0]; i++)
        if (strcmp(z->leaders[i], name_or_default(n->zone)) == 0) return RING_LEADER_ZONES_MAX - i;
    return 0;
}

static uint32_t lowest_rtt_us(const struct layout_input *in, const struct zone *from,
                              const struct zone *to, uint32_t lowest)
{
    NODE_SET_FOR_EACH (position, &from->nodes) {
        struct reader r = reader_of(in->node[position].report.nearest);
        for (struct layout_link link; layout_link_next(&r, &link);)
            if (link.rtt_us && (!lowest || link.rtt_us < lowest) &&
                node_set_has(to->nodes, link.position))
                lowest = link.rtt_us;
    }
    return lowest;
}

uint32_t zone_rtt_us(const struct layout_input *in, const struct zone *a, const struct zone *b)
{
    return lowest_rtt_us(in, b, a, lowest_rtt_us(in, a, b, 0));
}
