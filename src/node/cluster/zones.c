/* Looks up the zones of the cluster's nodes (zones.h). */
#include "node/cluster/zones.h"

const char *node_zone(const struct node *n, uint16_t id)
{
    const char *zone = node_row(n, id)->zone;
    if (!zone[0] && node_peer(n, id)) zone = node_peer(n, id)->zone;
    if (!zone[0] && id == n->identity.node) zone = n->advertised.zone;
    return zone[0] ? zone : ZONE_DEFAULT;
}

const char *node_availability_zone(const struct node *n, uint16_t id)
{
    const char *zone = id == n->identity.node ? n->advertised.zone : node_zone(n, id);
    return strcmp(zone, ZONE_DEFAULT) == 0 ? "" : zone;
}

void node_zones(const struct node *n, struct zone_table *t)
{
    *t = (struct zone_table){0};
    NODE_FOR_EACH (n, i) zone_table_add(t, node_row(n, i), node_zone(n, i));
}
