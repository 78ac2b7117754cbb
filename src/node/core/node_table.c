/* Looks up what this node knows about another node by its id (struct node_table). */
#include "node/core/core.h"
#include "base/mutant.h"

const struct ring_node *node_row(const struct node *n, uint16_t id)
{
    static const struct ring_node unknown = {0}, removed = {.state = RING_NODE_REMOVED};
    const struct ring_node *row = &n->nodes.row[node_position(id)];
    return row->id == id ? row : row->id > id ? &removed : &unknown;
}

uint16_t node_at_position(const struct node *n, uint16_t position)
{
    const struct peer *p = n->nodes.peer[position];
    if (p) return p->id;
    return position == node_position(n->identity.node) ? n->identity.node
                                                       : n->nodes.row[position].id;
}

static uint16_t newest_at(const struct node *n, uint16_t position)
{
    uint16_t newest = node_at_position(n, position);
    if (n->nodes.row[position].id > newest) newest = n->nodes.row[position].id;
    if (n->identity.known[position].node > newest) newest = n->identity.known[position].node;
    return newest;
}

uint16_t node_successor(const struct node *n, uint16_t id)
{
    uint16_t newest = newest_at(n, node_position(id));
    return newest > id && !MUTANT(node_successor_ignored) ? newest : 0;
}

uint32_t node_id_floor(const struct node *n)
{
    uint32_t floor = n->ring.next_node > n->nodes.id_floor ? n->ring.next_node : n->nodes.id_floor;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++)
        if (newest_at(n, position) >= floor) floor = newest_at(n, position) + 1u;
    return floor;
}

void node_skip_ids(struct node *n, uint16_t id)
{
    n->nodes.id_floor = id;
}

void node_table_link(struct node *n)
{
    uint16_t *next = n->nodes.next;
    next[0] = 0;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++) {
        uint16_t id = node_at_position(n, position), *link = &next[0];
        if (!id || !(id == n->identity.node || node_peer(n, id) || node_is_member(n, id))) continue;
        while (*link && *link < id) link = &next[node_position(*link)];
        next[position] = *link;
        *link = id;
    }
}
