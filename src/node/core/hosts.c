/* Groups the nodes of the cluster map by host (hosts.h). */
#include "node/core/hosts.h"

#include <stdio.h>

static bool is_lane_of(const struct ring_node *row, uint64_t host)
{
    return row->lane.host == host && row->state != RING_NODE_REMOVED;
}

void hosts_update(struct node *n, uint64_t host)
{
    struct node_host found = {0};
    if (!host) return;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++)
        if (is_lane_of(node_row_at(n, position), host) && !found.lanes++) found.number = position;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++)
        if (is_lane_of(node_row_at(n, position), host)) n->nodes.host[position] = found;
}

static struct node_host host_of(const struct node *n, uint16_t id)
{
    const struct ring_node *row = node_row(n, id);
    if (row->lane.host && row->state != RING_NODE_REMOVED) return n->nodes.host[node_position(id)];
    return (struct node_host){.number = node_position(id), .lanes = 1};
}

bool hosts_are_same(const struct node *n, uint16_t a, uint16_t b)
{
    return a == b || ring_same_host(node_row(n, a), node_row(n, b));
}

bool hosts_is_alone(const struct node *n)
{
    NODE_FOR_EACH (n, id)
        if (node_peer(n, id) && !hosts_is_own(n, id)) return false;
    return true;
}

uint16_t hosts_number(const struct node *n, uint16_t id)
{
    return host_of(n, id).number;
}

uint32_t hosts_lanes(const struct node *n, uint16_t id)
{
    return host_of(n, id).lanes;
}

uint64_t hosts_weight(const struct node *n, uint16_t id)
{
    return HOST_WEIGHT / host_of(n, id).lanes;
}

struct hosts_address hosts_address(const struct node *n, uint16_t id)
{
    struct hosts_address a;
    const char *own = node_client_address(n, id), *colon = strrchr(own, ':');
    uint16_t port = id == n->identity.node ? n->config.lanes.self.shared_port
                                           : node_row(n, id)->lane.shared_port;
    if (port && colon)
        snprintf(a.text, sizeof a.text, "%.*s:%u", (int)(colon - own), own, port);
    else
        snprintf(a.text, sizeof a.text, "%s", own);
    return a;
}
