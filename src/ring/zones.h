/* The rules about zones that the cluster map's commands, the placement driver, the reconciler and
 * the status share (docs/internals/membership.md).
 *
 * A set of voters *survives a zone* if the voters outside of every single zone are a majority. Each
 * acknowledged write is then on disk in two zones, and the group serves without any one zone.
 *
 * The functions are pure and may be called from any thread. */
#ifndef SYNOD_RING_ZONES_H
#define SYNOD_RING_ZONES_H

#include "ring/layout.h"

#define ZONE_DEFAULT "default" /* the zone of a node that was given none */

/* The nodes of a cluster, grouped by zone. All zeros is the empty table. */
struct zone_table {
    uint32_t count;
    struct zone {
        char name[RING_ZONE_BYTES];
        struct node_set nodes;
    } zone[NODE_POSITIONS];
    /* The nodes that are not witnesses, and those in the state SERVING. */
    struct node_set data, serving;
    uint64_t host[NODE_POSITIONS + 1]; /* by position, as in struct ring_lane */
};

/* Adds a node to the zone `name`, unless the node was removed. An empty name means ZONE_DEFAULT. */
void zone_table_add(struct zone_table *t, const struct ring_node *n, const char *name);
/* Returns the zone with this name, or NULL. */
const struct zone *zone_find(const struct zone_table *t, struct bytes name);
/* Returns the zone of a node, or NULL if the table does not have the node. */
const struct zone *zone_of_node(const struct zone_table *t, uint16_t node);

/* Returns the number of hosts on which the nodes are. */
uint32_t zone_count_hosts(const struct zone_table *t, struct node_set nodes);

/* ---- surviving a zone ---- */

/* Returns the nodes of a configuration that vote, including a witness. */
struct node_set zone_voters(const struct paxos_config *c);
/* Returns the nodes of a group's requested membership change; none if there is no change. */
struct node_set zone_targets(const struct ring_group *g);
/* Returns the number of voters outside the zone with the most voters, minus the number inside it.
 * The voters survive a zone if this is positive. */
int zone_margin(const struct zone_table *t, struct node_set voters);
/* Returns true if `survive zone` permits a change of voters with these margins. A group that does
 * not survive a zone yet may change in any way that is no worse. */
static inline bool zone_margin_permits(int before, int after)
{
    return after > 0 || after >= before;
}
bool zone_permits(const struct zone_table *t, struct node_set before, struct node_set after);
/* Returns the most voters that one zone may hold in a group of `replicas` voters. */
static inline uint32_t zone_voters_max(uint32_t replicas)
{
    return replicas > 2 ? (replicas - 1) / 2 : 1;
}
/* Returns how many voters of one group fit on the nodes `usable`, up to `replicas`, with at most
 * one on each host and zone_voters_max in each zone. One of them may be a witness. */
uint32_t zone_room(const struct zone_table *t, struct node_set usable, uint32_t replicas);

/* ---- the zones of the leaders ---- */

/* Returns how much the node's zone is preferred for leaders: RING_LEADER_ZONES_MAX for the first
 * zone of z->leaders, one less for the next, and 0 for a zone that is not listed. */
uint8_t zone_preference(const struct ring_zones *z, const struct ring_node *n);

/* Returns the lowest round-trip time in microseconds that a node of either zone has reported for a
 * node of the other, or 0 if there is no report. */
uint32_t zone_rtt_us(const struct layout_input *in, const struct zone *a, const struct zone *b);

/* The memory between two calls of zone_choose_leaders. All zeros is the initial state. Times are
 * layout_input.now_ms, and 0 means never. */
struct zone_choice_state {
    uint64_t apart_since, close_since;
    bool had_clients; /* enough commands have arrived to show where the clients are */
    /* by the lowest position of a zone's nodes: since when it would be better for the leaders */
    uint64_t better_since[NODE_POSITIONS + 1];
};

struct zone_choice {
    bool moves;     /* the leaders have a zone already, and leave it for another */
    uint32_t count; /* 0: the leaders may be in any zone */
    const struct zone *zone[RING_LEADER_ZONES_MAX]; /* the best first; they point into the table */
};

/* Implements `leader-zones auto`. Returns true, and sets *out, if ring_zones.leaders should change.
 * Call it every few seconds, like layout_decide. */
bool zone_choose_leaders(const struct layout_input *in, const struct zone_table *t,
                         struct zone_choice_state *state, struct zone_choice *out);

#endif
