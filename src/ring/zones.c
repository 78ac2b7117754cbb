/* Groups nodes by zone, and checks whether sets of voters survive the loss of a zone (zones.h). */
#include "ring/zones.h"
#include "base/mutant.h"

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
        if (t->zone[z].nodes & node_bit(node)) return &t->zone[z];
    return NULL;
}

void zone_table_add(struct zone_table *t, const struct ring_node *n, const char *name)
{
    if (!n->id || n->state == RING_NODE_REMOVED || zone_of_node(t, n->id)) return;
    name = name_or_default(name);
    const struct zone *known = zone_find(t, bytes_str(name));
    struct zone *z = &t->zone[known ? (uint32_t)(known - t->zone) : t->count++];
    memcpy(z->name, name, strnlen(name, sizeof z->name - 1));
    z->nodes |= node_bit(n->id);
    if (!n->witness) t->data |= node_bit(n->id);
    if (n->state == RING_NODE_SERVING) t->serving |= node_bit(n->id);
}

/* ---- surviving a zone ---- */

uint64_t zone_voters(const struct paxos_config *c)
{
    uint64_t voters = 0;
    for (int i = 0; i < c->count; i++)
        if (c->member[i].role != PAXOS_LEARNER) voters |= node_bit(c->member[i].node);
    return voters;
}

uint64_t zone_targets(const struct ring_group *g)
{
    uint64_t nodes = 0;
    for (int i = 0; i < g->target_count; i++) nodes |= node_bit(g->target[i]);
    return nodes;
}

int zone_margin(const struct zone_table *t, uint64_t voters)
{
    int most = 0;
    for (uint32_t z = 0; z < t->count; z++) {
        int inside = __builtin_popcountll(voters & t->zone[z].nodes);
        if (inside > most) most = inside;
    }
    return __builtin_popcountll(voters) - 2 * most;
}

bool zone_permits(const struct zone_table *t, uint64_t before, uint64_t after)
{
    return zone_margin_permits(zone_margin(t, before), zone_margin(t, after));
}

uint32_t zone_room(const struct zone_table *t, uint64_t usable, uint32_t replicas)
{
    uint32_t most = zone_voters_max(replicas), room = 0;
    bool witness = false;
    for (uint32_t z = 0; z < t->count; z++) {
        uint64_t nodes = t->zone[z].nodes & usable;
        uint32_t data = (uint32_t)__builtin_popcountll(nodes & t->data);
        room += data < most ? data : most;
        witness |= data < most && (nodes & ~t->data);
    }
    return room + witness < replicas ? room + witness : replicas;
}

/* ---- the zones of the leaders ---- */

uint8_t zone_preference(const struct ring_zones *z, const struct ring_node *n)
{
    if (MUTANT(leader_zones_ignored)) return 0;
    for (uint8_t i = 0; i < RING_LEADER_ZONES_MAX && z->leaders[i][0]; i++)
        if (strcmp(z->leaders[i], name_or_default(n->zone)) == 0) return RING_LEADER_ZONES_MAX - i;
    return 0;
}

static uint32_t lowest_rtt_us(const struct layout_input *in, uint64_t from, uint64_t to,
                              uint32_t lowest)
{
    for (; from; from &= from - 1)
        for (uint64_t rest = to; rest; rest &= rest - 1) {
            uint32_t us = in->node[__builtin_ctzll(from)].report.rtt_us[__builtin_ctzll(rest)];
            if (us && (!lowest || us < lowest)) lowest = us;
        }
    return lowest;
}

uint32_t zone_rtt_us(const struct layout_input *in, const struct zone *a, const struct zone *b)
{
    return lowest_rtt_us(in, b->nodes, a->nodes, lowest_rtt_us(in, a->nodes, b->nodes, 0));
}
