/* Looks up what this node knows about another node by its id (struct node_table). */
#include "node/core/core.h"
#include "base/mem.h"

static const struct ring_node unknown = {0}, removed = {.state = RING_NODE_REMOVED};

const struct ring_node *node_row_at(const struct node *n, uint16_t position)
{
    return n->nodes.row[position] ? n->nodes.row[position] : &unknown;
}

struct ring_node *node_row_edit(struct node *n, uint16_t position)
{
    if (!n->nodes.row[position]) n->nodes.row[position] = mem_zalloc(sizeof(struct ring_node));
    return n->nodes.row[position];
}

void node_table_free(struct node *n)
{
    for (int position = 0; position <= NODE_POSITIONS; position++) mem_free(n->nodes.row[position]);
}

const struct ring_node *node_row(const struct node *n, uint16_t id)
{
    const struct ring_node *row = node_row_at(n, node_position(id));
    return row->id == id ? row : row->id > id ? &removed : &unknown;
}

uint16_t node_at_position(const struct node *n, uint16_t position)
{
    const struct peer *p = n->nodes.peer[position];
    if (p) return p->id;
    return position == node_position(n->identity.node) ? n->identity.node
                                                       : node_row_at(n, position)->id;
}

static uint16_t newest_at(const struct node *n, uint16_t position)
{
    uint16_t newest = node_at_position(n, position);
    if (node_row_at(n, position)->id > newest) newest = node_row_at(n, position)->id;
    if (n->identity.known[position].node > newest) newest = n->identity.known[position].node;
    return newest;
}

uint16_t node_successor(const struct node *n, uint16_t id)
{
    uint16_t newest = newest_at(n, node_position(id));
    return newest > id ? newest : 0;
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

/* Ids mostly rise with their positions, so most are inserted at the front of the list. */
void node_table_link(struct node *n)
{
    uint16_t *next = n->nodes.next;
    next[0] = 0;
    n->nodes.used = (struct node_set){0};
    n->nodes.peer_count = 0;
    for (uint16_t position = NODE_POSITIONS; position > 0; position--) {
        uint16_t id = node_at_position(n, position), *link = &next[0];
        if (n->nodes.peer[position]) n->nodes.peer_count++;
        if (id) node_set_add(&n->nodes.used, position);
        if (!id || !(id == n->identity.node || node_peer(n, id) || node_is_member(n, id))) continue;
        while (*link && *link < id) link = &next[node_position(*link)];
        next[position] = *link;
        *link = id;
    }
}
