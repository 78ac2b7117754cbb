/* The cluster map lists the nodes, the replication groups, and the nodes that hold each group's
 * replicas.
 *
 * Group 0, the meta group, stores the map as rows (key-value records) among its own data
 * (shard/key_layout.h, KEYS_SYSTEM), so the map is replicated, snapshotted and moved like any other
 * state. There is one row per node, one per group, and one each for the settings, the users, the
 * CONFIG parameters and the colocation rules. Every node keeps a copy and fetches newer rows from
 * its peers (node/cluster/map_sync.c).
 *
 * The map's epoch is a version counter that grows with every change. Each row carries the epoch of
 * its last change, and the settings row carries the highest epoch. A node that has all rows up to
 * epoch E therefore needs only the rows above E.
 *
 * The map locates groups for request routing and for the placement driver, which decides where
 * replicas belong. The map does not decide which replicas vote: only the membership (CONFIG)
 * entries in a group's own Paxos log do, and the group's row follows them with some delay.
 *
 * The functions here are pure and may be called from any thread. */
#ifndef SYNOD_RING_RING_H
#define SYNOD_RING_RING_H

#include "base/buf.h"
#include "base/node_set.h"
#include "paxos/paxos.h"
#include "ring/colocation.h"

#define RING_GROUPS_MAX    16384 /* at the same time */
#define RING_ADDRESS_BYTES 256   /* HOST:PORT and a NUL; fits the DNS name of any Kubernetes pod */
#define RING_ZONE_BYTES    32

/* The cluster version lets different releases run together during a rolling upgrade. A new wire,
 * log or disk format is used only once the cluster version has reached the version that introduced
 * the format. The cluster version rises when the operator finishes an upgrade, and it never falls.
 *
 * docs/internals/formats.md lists what each version adds. */
#define CLUSTER_VERSION          28 /* the highest cluster version that this build supports */
#define CLUSTER_VERSION_MIN      27 /* the lowest at which it runs; see upgrade.h for older data */
#define CLUSTER_VERSION_PROMISED 28 /* adds wire_command.promised and caller.is_woken */
#define CLUSTER_VERSION_DROPPED  28 /* adds WIRE_DROPPED */
#define CLUSTER_VERSION_SNAPSHOT 28 /* adds WAL_SNAPSHOT */

enum ring_node_state {
    RING_NODE_FREE, /* no node has this id */
    /* The node has been added to the cluster map, but the placement driver (the component that
     * assigns replicas to nodes) has not yet made contact with it. */
    RING_NODE_JOINING,
    RING_NODE_SERVING, /* the node holds replicas and may receive more */
    /* An operator is draining the node, so its replicas move to other nodes one by one. */
    RING_NODE_DRAINING,
    /* The node is unreachable. It keeps its replicas until the dead-node timeout expires. */
    RING_NODE_DOWN,
    /* The node has been unreachable for longer than the dead-node timeout, so its replicas are
     * rebuilt on other nodes. It may still return, without those replicas. */
    RING_NODE_DEAD,
    /* The node was removed from the cluster permanently, and peers reject any process that runs
     * with its data directory. Its record stays in the cluster map until a new node takes its
     * position (base/node_id.h). */
    RING_NODE_REMOVED,
};

#define RING_LANES_MAX 64 /* on one host */

/* A node's place on its *host*, the failure domain below the zone. The nodes of one host are its
 * *lanes* (`synod server --cores`). All zeros describes a node that is a host by itself. */
struct ring_lane {
    uint64_t host;        /* a random id; it does not change while the host has several lanes */
    uint8_t index;        /* below RING_LANES_MAX; lane 0 represents the host */
    bool surplus;         /* the host needs this lane no more, so it is drained and removed */
    uint16_t shared_port; /* the client port of all lanes; 0 if there is none */
};
void ring_lane_encode(const struct ring_lane *l, struct buf *out);
void ring_lane_decode(struct reader *r, struct ring_lane *l); /* may set r->bad */

/* The record that describes one node in the cluster map: its state, addresses, host, zone and
 * capacity. */
struct ring_node {
    uint16_t id;
    uint8_t state; /* enum ring_node_state */
    bool drained;  /* for a DOWN or DEAD node: it was draining before it became unreachable */
    /* All replicas on this node are witnesses, which vote and keep the Paxos log but store no data.
     * The flag never changes. */
    bool witness;
    uint32_t capacity; /* relative weight for placement; 100 is a standard node */
    uint64_t disk;     /* random id of the node's data directory; 0 if not known yet */
    uint64_t epoch;    /* version (epoch) of the cluster map at this record's last change */
    int64_t since_ms;  /* when the node entered `state`, in ms by the clock of group 0 */
    char peer[RING_ADDRESS_BYTES], client[RING_ADDRESS_BYTES], http[RING_ADDRESS_BYTES],
        zone[RING_ZONE_BYTES];
    struct ring_lane lane;
};

/* Returns true if the rows describe one node, or two lanes of one host. */
static inline bool ring_same_host(const struct ring_node *a, const struct ring_node *b)
{
    return a->lane.host ? a->lane.host == b->lane.host : a->id && a->id == b->id;
}

enum ring_group_state {
    RING_GROUP_FREE, /* no group has this id, or the group was merged into its neighbour */
    /* The group id is reserved for the new group that a split will create. The existing group has
     * not yet handed over any hash slots. */
    RING_GROUP_CREATING,
    RING_GROUP_SERVING,
};

#define RING_HOLD_MS (15 * 60 * 1000)

/* A *hold* keeps the balancer from undoing an operator's move or transfer. It does not delay
 * repairs, drains or the rules for zones. It ends as a key expires, by the groups' time in Unix ms,
 * so that one wrong clock cannot end it. All zeros mean no hold. */
struct ring_hold {
    uint16_t moving_to;        /* the destination of an operator's move, until that has ended */
    int64_t replicas_until_ms; /* no replica of the group moves for balance */
    int64_t leader_until_ms;   /* ring_group.leader keeps its replica and its leadership */
};

/* The record that describes one replication group in the cluster map: its hash slots, its members,
 * and any requested change (moving replicas to other nodes, splitting its slot range, or merging
 * with a neighbour). */
struct ring_group {
    uint32_t id;
    uint8_t state; /* enum ring_group_state */
    uint64_t epoch;
    uint16_t slot_lo, slot_hi; /* the group owns the slots [slot_lo, slot_hi) */
    /* log index of the entry that set the group's membership (`config`) */
    uint64_t config_position;
    struct paxos_config config;
    /* The nodes to which the group's voting replicas should move (`target`), and their number. A
     * count of 0 means that no move is requested. */
    uint8_t target_count;
    uint16_t target[PAXOS_MEMBERS_MAX];
    uint16_t leader;   /* preferred leader's node id; 0: no preference */
    uint32_t split_id; /* id of the new group that takes the slots from split_at on; 0: no split */
    uint16_t split_at;
    /* Id of the group with the next higher hash slots, if this group is to absorb it in a merge; 0
     * if no merge is requested. */
    uint32_t merge_id;
    bool merging; /* this group is being absorbed by the group with the next lower hash slots */
    /* For a group that is being merged into its neighbour: the index of the log entry that sealed
     * it, that is, stopped all its reads and writes. The index is set once every member has that
     * entry on disk. Until then it is 0, and the merge can be cancelled. */
    uint64_t sealed;
    struct ring_hold hold;
};

/* A description of a cluster's traffic, by which it is recognized later. */
struct ring_traffic {
    uint16_t nodes; /* the data nodes that may lead */
    /* The shares of the commands that involve several slots, that may write, and that arrive at the
     * node which receives the most. */
    uint8_t spread_percent, write_percent, entry_percent;
};

enum ring_trial_state { RING_TRIAL_NONE, RING_TRIAL_RUNNING, RING_TRIAL_FAILED };

/* The cluster before its last change for load, while that change is checked or after it has been
 * reverted (layout.h). */
struct ring_trial {
    uint8_t state; /* enum ring_trial_state */
    uint32_t groups;
    uint64_t cost_ns; /* the busiest node's CPU time for each command of the cluster */
    struct ring_traffic traffic;
};
void ring_trial_encode(const struct ring_trial *t, struct buf *out);
/* Sets r->bad if the input is malformed. */
void ring_trial_decode(struct reader *r, struct ring_trial *t);

/* The settings that determine the number of groups (layout.h). With all zeros, the number stays as
 * it is. */
struct ring_layout {
    bool automatic; /* the cluster chooses the number of groups */
    uint32_t goal;  /* groups are being split or merged until there are this many; 0: no change */
    /* The start of the last automatic change, in ms by the clock of group 0, or 0 if there was
     * none; and whether that change merged groups. */
    int64_t changed_ms;
    bool merged;
    /* The thresholds of struct layout_limits; 0 selects the default. */
    uint8_t busy_percent;
    uint32_t period_ms;
    uint64_t split_bytes;
    struct ring_trial trial;
};

/* The node that the SENTINEL commands name as the master (ext/sentinel). */
struct ring_sentinel {
    uint16_t master; /* 0 until the first change; node 1 is the master meanwhile */
    uint64_t epoch;  /* the number of changes */
};

#define RING_LEADER_ZONES_MAX 5

/* The settings `survive` and `leader-zones` (zones.h). All zeros are the defaults. */
struct ring_zones {
    bool survive_zone; /* no change may make a group depend on one zone */
    /* The operator has chosen against that. Otherwise the placement driver sets survive_zone as
     * soon as the zones permit it. */
    bool survive_node;
    bool listed;      /* the operator has set `leaders`; otherwise the placement driver does */
    int64_t moved_ms; /* when the driver last moved the leaders, by the clock of group 0; or 0 */
    /* The zones for leaders, the best first. Unused elements are empty. */
    char leaders[RING_LEADER_ZONES_MAX][RING_ZONE_BYTES];
};

#define RING_CUSTODY_WRITERS 8
#define RING_CUSTODY_KEYS    16

/* The cluster's own record of its backup archive (features/backup/node/custody.c). All members have
 * 64 bits, so memcmp can compare two records. Unused elements are 0, and times are Unix ms. */
struct ring_custody {
    uint64_t revision; /* the number of changes */
    /* The coordinators that this cluster has started, newest first. */
    struct ring_writer {
        uint64_t id, ballot; /* the ballot with which it led group 0 */
        /* Group 0 has no valid entry from that ballot or a lower one after this position. It is 0
         * until a later leader sets it. */
        uint64_t end_position;
    } writer[RING_CUSTODY_WRITERS];
    uint64_t key; /* the id of the master key that a node needs to upload; 0 if none is needed */
    /* The master keys that nodes have uploaded with, newest first. until_ms is 0 while in use. */
    struct ring_used_key {
        uint64_t id;
        int64_t until_ms;
    } used[RING_CUSTODY_KEYS];
    struct ring_damage {
        uint64_t count, streak; /* the failed checks: all, and those in close succession */
        int64_t found_ms;       /* no full backup that began before this time is trusted */
    } damage;
    /* The recent progress of the reading of the newest restore point
     * (features/backup/node/check.c). */
    struct ring_patrol {
        uint64_t full;          /* the full backup that the pass reads; 0 between passes */
        uint64_t index, object; /* the next one to read */
        uint64_t last_index;
        int64_t began_ms;   /* of this pass */
        int64_t checked_ms; /* the start of the last complete pass, or 0 */
        int64_t since_ms;   /* likewise, or else the time since which passes have been tried */
    } patrol;
};
void ring_custody_encode(const struct ring_custody *c, struct buf *out);
void ring_custody_decode(struct reader *r, struct ring_custody *c); /* may set r->bad */

#define RING_ERASURE_STEPS 8

enum ring_erasure_phase { ERASURE_IDLE, ERASURE_LOGS, ERASURE_FILES };
enum ring_erasure_request { ERASURE_BY_CRON, ERASURE_BY_OPERATOR, ERASURE_WITH_FEEDS };

/* The state of the removal of deleted data from all disks (src/features/erasure/README.md). All
 * members have 64 bits, and times are Unix ms. */
struct ring_erasure {
    uint64_t revision; /* the number of changes */
    int64_t erased_ms; /* data that was deleted before it is gone from all nodes; 0: unknown */
    int64_t since_ms;  /* the age of deleted data counts from here while erased_ms is 0 */
    int64_t requested_ms;
    uint64_t request; /* enum ring_erasure_request */
    /* The running round, or else the last one. */
    uint64_t phase;      /* enum ring_erasure_phase */
    uint64_t serial;     /* the revision at which the phase began */
    int64_t began_ms;    /* of its survey */
    int64_t horizon_ms;  /* it erases the data that was deleted before this time */
    uint64_t fence_ts;   /* no log entry from this commit timestamp on has such data */
    uint64_t is_partial; /* it has left out a dead node */
    /* Data that was deleted before backup_ms is gone from the archive backup_id. */
    uint64_t backup_id;
    int64_t backup_ms;
    struct ring_erasure_step { /* later values of backup_ms, ascending; unused ones are 0 */
        uint64_t ticket;       /* once the archive has no object with a lower ticket */
        int64_t erased_ms;
    } steps[RING_ERASURE_STEPS];
};
void ring_erasure_encode(const struct ring_erasure *e, struct buf *out);
void ring_erasure_decode(struct reader *r, struct ring_erasure *e); /* may set r->bad */

/* The record in the cluster map that holds the cluster-wide settings. Its epoch (version number) is
 * also the version of the whole map. */
struct ring_settings {
    uint64_t cluster, epoch;
    uint32_t replicas;   /* desired number of voters per group, if there are enough nodes */
    uint32_t next_group; /* the lowest group position that has never been used */
    uint16_t next_node;
    uint8_t cluster_version;       /* 0 until the first map is chosen */
    uint32_t dead_node_timeout_ms; /* a node that is DOWN for longer than this becomes DEAD */
    uint32_t moves_max; /* the most replicas that one host sends or receives at the same time */
    struct ring_layout layout;
    struct ring_zones zones;
    struct ring_sentinel sentinel;
    /* The random name of the cluster's backup archive; 0 until the first backup. `cluster` does not
     * serve, because clusters that are created at the same addresses share it. */
    uint64_t backup_id;
    struct ring_custody custody;
    struct ring_erasure erasure;
    bool has_feeds; /* A change feed exists. */
    /* The cluster's applications may rely on CLUSTER SLOTS without the setting cluster-clients,
     * because of its age (upgrade_shows_slots). */
    bool shows_slots;
    /* The number of changes to the function libraries, and of SCRIPT FLUSH commands. A node
     * discards its copy of that code when the number changes (node/frontend/script.c). */
    uint64_t library_changes, script_flushes;
};
/* Copies the settings that a restored cluster or a standby takes from its origin. The others depend
 * on the nodes that a cluster has. */
void ring_settings_inherit(struct ring_settings *to, const struct ring_settings *origin);

/* Returns true if leaders derive data from changed keys (node/replica/leader_hooks.h). Coordinators
 * of transactions then add notes (redis/encoding/change.h), and leave room for the derived rows. */
static inline bool ring_derives_data(const struct ring_settings *s)
{
    return s->has_feeds;
}

/* The record in the cluster map that holds the ACL users. */
struct ring_users {
    uint64_t epoch;
    struct bytes list; /* encoded users (redis/acl/users.h); points into the decoded input */
};

/* The record in the cluster map that holds the results of CONFIG SET. */
struct ring_parameters {
    uint64_t epoch;
    struct bytes list; /* see ring/parameters.h; points into the decoded input */
};

/* ---- encoding of the cluster map's records for storage (docs/internals/formats.md) ---- */

enum ring_row_type {
    RING_ROW_SETTINGS = 's',
    RING_ROW_NODE = 'n',
    RING_ROW_GROUP = 'g',
    RING_ROW_USERS = 'u',
    RING_ROW_PARAMETERS = 'p',
    RING_ROW_COLOCATION = 'c' /* part of the first map if there are rules; never changes */
};

struct ring_row {
    uint8_t type; /* enum ring_row_type */
    union {
        struct ring_settings settings;
        struct ring_node node;
        struct ring_group group;
        struct ring_users users;
        struct ring_parameters parameters;
        struct colocation colocation;
    };
};

/* Builds the storage key of one record of the cluster map, replacing the contents of `out`. The key
 * lacks the prefix that all internal records share. `type` selects a settings, node, group or users
 * record (enum ring_row_type). `id` is the node or group id and is ignored for the settings
 * record. */
void ring_row_key(struct buf *out, uint8_t type, uint32_t id);
/* Serializes one record of the cluster map and appends it to `out`. */
void ring_row_encode(const struct ring_row *row, struct buf *out);
/* Decodes one record of the cluster map and checks every field against its bounds. Returns false if
 * the input is malformed or has an unknown format version. A decoded record of ACL users or
 * of parameters points into `in` instead of copying it. */
bool ring_row_decode(struct bytes in, struct ring_row *row);
/* Returns the epoch (version number) that the cluster map had when this record of it last
 * changed. */
uint64_t ring_row_epoch(const struct ring_row *row);

/* ---- functions that inspect the nodes and groups of the cluster map ---- */

/* A group id is never reused, but its *position* is: the id modulo RING_GROUPS_MAX. The map has one
 * group row per position. A split gives the new group the position of a
 * group that was merged away, and that group's id plus RING_GROUPS_MAX. An id therefore proves that
 * all lower ids at its position were merged away. */
#define RING_GROUP_ID_MAX INT32_MAX
static inline uint32_t ring_group_position(uint32_t id)
{
    return id % RING_GROUPS_MAX;
}

/* Limits on the 16-bit ids that a group gives to its replicas. An id is never reused, because it is
 * part of Paxos ballots (term numbers). A group issues ids below RING_REPLICA_ID_END. The higher
 * ids are reserved so that disaster recovery (`synod group recover`), which skips
 * RING_REPLICA_IDS_SKIPPED ids, still works once. */
#define RING_REPLICA_IDS_SKIPPED 256
#define RING_REPLICA_ID_END      (UINT16_MAX - RING_REPLICA_IDS_SKIPPED)
/* Returns true if the group can still add a member. Each new member needs a fresh 16-bit replica
 * id, and these can run out. */
bool ring_can_add_replica(const struct paxos_config *c);

static inline bool ring_node_is_live(const struct ring_node *n)
{
    return n->state == RING_NODE_SERVING || n->state == RING_NODE_DRAINING;
}
/* Returns the name of an enum ring_node_state as a static string, or "?" for an invalid state. */
const char *ring_node_state_name(uint8_t state);
/* Returns true if `node` is to hold a replica of the group once the requested membership change is
 * complete. */
bool ring_group_is_target(const struct ring_group *g, uint16_t node);
/* Returns true if the group once existed but has been absorbed by the group with the next lower
 * hash slots. */
static inline bool ring_is_merged_away(const struct ring_group *g)
{
    return g->state == RING_GROUP_FREE && g->epoch > 0;
}
/* Returns true if the group is not serving, or if a change is pending for it: moving replicas to
 * other nodes, splitting its hash slot range, or merging with a neighbour. A group undergoes only
 * one such change at a time. */
bool ring_group_is_changing(const struct ring_group *g);
/* Returns true if the configuration at this log position supersedes the one in the row. Replica ids
 * only grow along a log. An unsafe recovery skips some, so its configuration supersedes those of
 * the lost members, whatever their positions. */
bool ring_config_is_newer(const struct paxos_config *c, uint64_t position,
                          const struct ring_group *g);
/* These functions return the milliseconds for which the group's replicas, or its preferred leader,
 * are still held at the time for expiry `now_ms`, or 0. ring_group_is_held is true if either is. */
int64_t ring_replicas_held_ms(const struct ring_group *g, int64_t now_ms);
int64_t ring_leader_held_ms(const struct ring_group *g, int64_t now_ms);
bool ring_group_is_held(const struct ring_group *g, int64_t now_ms);
/* Returns true if two membership configurations of a group have their members on the same nodes
 * with the same roles, and neither has a learner (a non-voting member). */
bool ring_same_nodes(const struct paxos_config *a, const struct paxos_config *b);
/* Returns true if the group's requested membership change is complete: the configuration `c` has no
 * learner (non-voting member), and its members are on exactly the requested nodes. */
bool ring_group_target_reached(const struct ring_group *g, const struct paxos_config *c);

#endif
