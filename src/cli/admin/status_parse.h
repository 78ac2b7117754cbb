/* Parses the JSON reply of SYNOD STATUS into plain structs, for commands that print the cluster's
 * state or wait for it to change. cli/admin/status.h documents the JSON.
 *
 * status_parse reads the reply of one node. status_fetch also queries every group's leader, because
 * only a leader knows its followers' lag and the progress of snapshot transfers. */
#ifndef SYNOD_CLI_ADMIN_STATUS_PARSE_H
#define SYNOD_CLI_ADMIN_STATUS_PARSE_H

#include "base/node_id.h"
#include "base/bytes.h"
#include "cli/client.h"
#include "cli/options.h"

#define STATUS_NODES_MAX    NODE_POSITIONS
#define STATUS_REPLICAS_MAX 8
#define STATUS_RANGES_MAX   8
#define STATUS_TXNS_MAX     1024

struct status_node {
    int64_t id;
    char address[OPTION_ADDRESS_MAX], peer[OPTION_ADDRESS_MAX], zone[40], state[16], io[16];
    bool up;      /* Recently reachable, in any state. */
    bool witness; /* Votes, but stores no data. */
    int64_t age_ms, capacity, leads, follows, keys /* -1 if unknown */, disk_bytes, wal_bytes,
        disk_free_bytes, memory_bytes, ops_per_s /* -1 if unknown */, uptime_s,
        tasks /* running job tasks */, pins /* replica states pinned for snapshots */;
    char problem[16];   /* Empty if the node is healthy, or if nothing depends on it. */
    char probation[16]; /* The cause of its probation; otherwise empty. */
    int64_t probation_s;
    char rejection[320]; /* Why handshakes with it fail; otherwise empty. */
    int64_t replaced_by; /* The node that has taken over this dead node's address; otherwise 0. */
    char master_key_id[17]; /* Empty if the node does not encrypt. */
    int64_t encrypted_percent;
    struct status_lane { /* All zeros if the node is a host by itself. */
        char host[17], address[OPTION_ADDRESS_MAX];
        int64_t index;
        bool surplus;
    } lane;
};

struct status_replica {
    int64_t node, applied, lag /* -1 if unknown */;
    char role[16];
    bool votes;
    char rebuild[100]; /* Why the replica must be rebuilt; empty if it is healthy. */
    int64_t snapshot_percent /* -1 without a transfer */, snapshot_bytes, snapshot_ms;
};

/* The state of a transaction that spans several replication groups, as one of these groups reports
 * it. The states are listed in the order in which two-phase commit reaches them. */
enum status_txn_state {
    STATUS_TXN_OPEN,
    STATUS_TXN_PREPARED,
    STATUS_TXN_IN_DOUBT,
    STATUS_TXN_DECIDED
};
struct status_txn {
    char id[48];
    int64_t age_ms;
    uint8_t state;
};

struct status_group {
    int64_t id, leader /* 0 if unknown */, chosen, keys /* -1 if unknown */,
        ops_per_s /* -1 if unknown */;
    int64_t slots[STATUS_RANGES_MAX][2]; /* Inclusive ranges. */
    size_t range_count;
    struct status_replica replica[STATUS_REPLICAS_MAX];
    size_t replica_count;
    /* The ids of the nodes that will hold the group's replicas after the current membership change;
     * empty if there is no such change. */
    int64_t target[STATUS_REPLICAS_MAX];
    size_t target_count;
    int64_t splits_at; /* The first slot of the new group during a split; otherwise 0. */
    /* The Unix time in milliseconds at which an operator last forced the group's recovery from a
     * lost majority (`synod group recover`); 0 if that never happened. */
    int64_t recovered_ms;
    int64_t merges_with; /* The group that this one absorbs during a merge; otherwise 0. */
    int64_t replicas_held_ms, held_leader, leader_held_ms; /* 0 without such a hold. */
};

/* The "zones" object of the reply. All zeros if the node is too old to report it. */
struct status_zones {
    char survive[8], leader_zones[200], leader_zone[40], reason[240];
    bool survives_zone_loss;
    size_t count;
    struct status_zone {
        char name[40];
        int64_t nodes, nodes_up, leads, groups_at_risk;
        int32_t rtt_us[STATUS_NODES_MAX]; /* To each zone; -1 if unknown. */
    } * zone;
};

struct cluster_status {
    char cluster[20], version[20], state[16], summary[400];
    int64_t election_patience_ms;
    int64_t hold_ms;
    int64_t epoch, self, replicas, dead_node_timeout_ms, moves_max; /* -1 if not reported. */
    int64_t absence_limit_ms;                                       /* Likewise. */
    /* The Unix time at which the replying node's TLS certificate expires; 0 without a
     * certificate. */
    int64_t certificate_expiry_s;
    bool safe_to_stop;
    char safe_to_stop_reason[160]; /* Empty if the node is too old to report it. */
    /* The "layout" object of the reply. All zeros if the node is too old to report it. */
    struct status_layout {
        int64_t groups, goal, multi_slot_percent, groups_to_fill;
        bool faster_in_one_group;
    } layout;
    struct status_zones zones;
    bool following;    /* Only a live migration may write. */
    char standby[800]; /* The summary of the "standby" object. Empty on an ordinary primary. */
    /* The "backup" object of the reply. All zeros if backup is off. */
    struct status_backup {
        bool enabled;
        int64_t last_point_ms, last_point_age_ms, full_percent;
        char id[17] /* empty if unknown */, error[400], key_ids[300];
    } backup;
    /* The "erasure" object of the reply. Its state is empty if the node has no cluster map yet. */
    struct status_erasure {
        char state[16];
        int64_t now_ms, erased_ms, backup_erased_ms, requested_ms, due_ms, percent;
        bool has_backup, overdue;
        size_t cause_count;
        struct status_erasure_cause {
            int64_t until_ms;
            char text[320];
        } cause[8];
        char removed[400]; /* The ids and addresses of the removed nodes, as far as they fit. */
    } erasure;
    struct status_tokens {
        int64_t count, bytes, bytes_max, user_bytes, user_bytes_max;
        char user[129];
    } tokens;
    struct status_node node[STATUS_NODES_MAX];
    size_t node_count;
    struct status_group *group;
    size_t group_count;
    /* The cross-group transactions in progress. Several groups may report the same transaction; it
     * is listed once, with the most advanced of the reported states. */
    struct status_txn *txn;
    size_t txn_count;
};

/* Parses the cluster's status, the JSON reply of SYNOD STATUS, into *o. If the text is malformed,
 * returns false with a message in `error` and leaves *o empty. In both cases the caller frees *o
 * with status_free. */
bool status_parse(struct cluster_status *o, struct bytes json, char *error, size_t error_size);
void status_free(struct cluster_status *o);

/* Fetches the status from the node connected to `c`, and refines it with the reports of the group
 * leaders. Skips a leader that does not reply within a second. Returns false, with a message in
 * `error`, if the first request fails. */
bool status_fetch(struct cluster_status *o, struct client *c, char *error, size_t error_size);

/* ---- lookups of nodes and groups in a parsed status; the find functions return NULL if nothing
 * matches ---- */

const struct status_node *status_find_node(const struct cluster_status *o, int64_t id);
const struct status_node *status_find_node_at(const struct cluster_status *o, const char *address);
const struct status_group *status_find_group(const struct cluster_status *o, int64_t id);
/* Returns the number of replicas on the node. */
size_t status_replica_count(const struct cluster_status *o, int64_t node);
/* Returns true if `a` and `b` are one node, or lanes of one host. Either may be NULL. */
bool status_same_host(const struct status_node *a, const struct status_node *b);
/* Returns the number of replicas on all lanes of the node's host. */
size_t status_host_replica_count(const struct cluster_status *o, int64_t node);
/* Returns the node that stands for the host of `n`: its newest lane 0, or else its first lane. */
const struct status_node *status_host_of(const struct cluster_status *o,
                                         const struct status_node *n);
size_t status_host_count(const struct cluster_status *o);
/* Returns true if the node is unreachable, but another lane of its host is up. */
bool status_is_failed_lane(const struct cluster_status *o, int64_t node);
/* Returns true if the node will hold a replica of the group after the group's current membership
 * change. */
bool status_is_target(const struct status_group *g, int64_t node);
/* Returns the number of replication groups that are changing members, splitting their hash slot
 * range, or merging with a neighbour. */
size_t status_move_count(const struct cluster_status *o);

#endif
