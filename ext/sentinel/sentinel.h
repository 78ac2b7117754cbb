/* Presents the cluster to Redis Sentinel clients. Every node acts as a sentinel on its client port,
 * and on its Sentinel ports if it has any. One data node is named as the master. With the setting
 * sentinel-replica-role, the other data nodes are listed as its replicas.
 *
 *   sentinel.c          the SENTINEL commands, and the feature's table
 *   sentinel_master.c   chooses the master
 *   sentinel_events.c   the events, such as +switch-master
 *   sentinel_port.c     the Sentinel ports
 *   sentinel_tables.c   the rows of the commands, settings and INFO fields
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_EXT_SENTINEL_SENTINEL_H
#define SYNOD_EXT_SENTINEL_SENTINEL_H

#include "node/core/feature.h"
#include "node/core/setting_table.h"
#include "node/frontend/server_commands.h"

EXTENSION_DECLARE(features, sentinel_feature);
#define FEATURE_SENTINEL FEATURE_ID(sentinel_feature)

extern const struct setting sentinel_settings[];
#define SETTING_SENTINEL_CLOSE_CLIENTS setting_id_of(&sentinel_settings[0])
#define SETTING_SENTINEL_MASTER_NAMES  setting_id_of(&sentinel_settings[1])
#define SETTING_SENTINEL_REPLICA_ROLE  setting_id_of(&sentinel_settings[2])

extern const struct port_role sentinel_port_role;

#define SENTINEL_DOWN_AFTER_MS 1000 /* an unreachable master is replaced after this time */

/* The roles in which a node is shown. A data node is a sentinel too. */
enum sentinel_role { SENTINEL_MASTER, SENTINEL_REPLICA, SENTINEL_PEER };

/* An address as Sentinel reports it: an IPv6 host has no brackets. */
struct sentinel_endpoint {
    char host[RING_ADDRESS_BYTES];
    int port;
};

struct sentinel_state { /* the cluster as last reported to subscribers (sentinel_events.c) */
    bool used;          /* a client has queried this node as a sentinel */
    bool serving;       /* this node is the master, and is not cut off */
    uint64_t epoch;
    struct node_set listed, down; /* `listed` is empty before the first report */
    char master_address[RING_ADDRESS_BYTES + 8];
    uint64_t close_at; /* when this former master closes its remaining clients, or 0 */
};

struct sentinel {
    struct sentinel_state reported;
    /* The leader of group 0 uses these fields to choose the master. */
    uint64_t choose_at;
    uint64_t suspected_at; /* when the master became unreachable, or 0 */
    uint16_t closer;       /* a node that is closer to the leaders than the master is, or 0 */
    uint64_t closer_since;
    bool change_pending;
};

static inline struct sentinel *sentinel_of(const struct node *n)
{
    return n->feature[FEATURE_SENTINEL];
}

/* ---- sentinel_master.c ---- */
/* Returns the id of the node that this node's copy of the cluster map names as the master. */
uint16_t sentinel_master(const struct node *n);
/* Returns the healthy node that would best take the master's place, or 0 if there is none. */
uint16_t sentinel_successor(struct node *n);
/* Returns the group that has all slots, or NULL. Slot 0 does not count, because group 0 keeps it
 * when all other groups are merged. */
const struct group *sentinel_only_group(struct node *n);
/* On the leader of group 0, names another master if a node is fitter than the present one, or
 * closer to the leaders. */
void sentinel_master_tick(struct node *n);

/* ---- sentinel.c ---- */
/* Returns Sentinel's word for the role: "master", "slave" or "sentinel". */
const char *sentinel_role_name(enum sentinel_role role);
/* Returns true if node `id` is shown in that role. This node is not its own peer. */
bool sentinel_lists(const struct node *n, uint16_t id, enum sentinel_role role);
/* Returns true if node `id` has been unreachable from here for SENTINEL_DOWN_AFTER_MS, or ever
 * since this node started. */
bool sentinel_is_down(struct node *n, uint16_t id);
/* Returns true if this node is on the minority side of a partition. The other side may have named
 * a new master, so this node names none. */
bool sentinel_is_cut_off(struct node *n);
/* Converts a node's advertised "host:port". A TLS client gets the TLS port. */
struct sentinel_endpoint sentinel_endpoint_of(const struct client *c, const char *address);
/* Returns the address at which client `c` reaches node `id` in that role. A peer's is its Sentinel
 * port, if it has one. */
struct sentinel_endpoint sentinel_node_endpoint(const struct client *c, uint16_t id,
                                                enum sentinel_role role);
/* Appends the name of node `id` as a replica or as a peer: its address or its id, respectively. */
void sentinel_put_node_name(const struct client *c, uint16_t id, enum sentinel_role role,
                            struct buf *out);

/* ---- sentinel_events.c ---- */
/* Sends this node's subscribers the events for all changes since the last call. */
void sentinel_events_tick(struct node *n);

#endif
