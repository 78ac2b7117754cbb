/* Starts a new cluster from the rows of a backup (src/features/backup/README.md).
 *
 * `synod restore` fills the storage engine of each initial node with the rows of a restore point,
 * and calls restored_prepare. That removes the state which belonged to the old cluster, and stores
 * two records: the *origin*, which stays, and the *inventory* of key counts. At its first start,
 * the node creates its initial replicas over the rows, deletes the slots of all other groups, and
 * deletes the inventory. No rows cross the network.
 *
 * If the restore has planned the new cluster's layout (node/cluster/initial_layout.h), the engine
 * has only the node's own groups, and the cluster starts with that layout. Otherwise the engine has
 * all rows, and suits any node of any new cluster.
 *
 * The replicas of a group must start with identical rows. The origin therefore has a fingerprint of
 * the restore point, the layout and the rows that all nodes have. It is part of the new cluster's
 * id, so nodes that differ reject each other. With a layout, a hash of each group's rows also
 * starts the state checksum that its replicas compare.
 *
 * `synod recover` prepares an engine in the same way, but for a cluster that starts with this node
 * alone, unless a seed has another new cluster (rivals.h). The other nodes join with empty
 * directories.
 *
 * Threading: all functions block on the engine. A node calls them only before it participates. */
#ifndef SYNOD_NODE_CLUSTER_RESTORED_H
#define SYNOD_NODE_CLUSTER_RESTORED_H

#include "node/cluster/initial_layout.h"
#include "shard/metadata.h"

/* The row in which an unfinished replay records its progress. restored_prepare deletes it. */
#define RESTORED_PROGRESS_KEY BYTES("\xff\xffr")

struct restored_point {
    uint64_t cluster;                    /* The cluster that was backed up. */
    int64_t time_ms;                     /* The restore point, in Unix ms. */
    int64_t now_ms;                      /* The groups' time for expiry at that point. */
    const struct initial_layout *layout; /* Optional, and as in struct replay_options. */
    uint16_t node;
    /* 0 for a restore. For a recovery it is random, so that each one makes another cluster id. */
    uint64_t recovery;
    /* Optional. Is called about once per slot with the number of slots that were scanned. */
    void (*progress)(void *ctx, uint32_t slots);
    void *ctx;
};

struct restored_summary {
    uint64_t fingerprint;      /* Never 0. */
    uint64_t cluster;          /* The id of the cluster whose rows these are. */
    uint64_t keys, live_bytes; /* In this engine. */
    uint8_t databases;         /* One more than the highest database that has keys. */
    bool needs_password;       /* Only the option requirepass protected the user `default`. */
};

/* Prepares an engine that has the rows of a restore point and no applied records. Returns false
 * with a message in `error` if the engine fails or a row is malformed. */
bool restored_prepare(struct engine *e, const struct restored_point *point,
                      struct restored_summary *summary, char *error, size_t error_size);

/* ---- for the other files in src/node/cluster ---- */

struct node;
struct colocation;

/* Sets *fingerprint to that of the restored rows, or to 0 if the engine was not restored. Returns
 * false with a message if the engine fails, or if the node's options do not suit such rows. */
bool restored_find(struct node *n, uint64_t *fingerprint, char *error, size_t error_size);
/* Returns the old cluster's number of groups if `synod recover` wrote the engine, and otherwise 0.
 */
uint32_t restored_recovered_groups(const struct node *n);
/* Returns the id of the cluster whose rows were restored or recovered, or 0. */
uint64_t restored_old_cluster(const struct node *n);
/* Returns the node id for which the restore has planned this engine, and sets *layout, which the
 * caller frees. Returns 0, and leaves *layout without groups, if there is no such plan. */
uint16_t restored_layout(const struct node *n, struct initial_layout *layout);
/* Returns the layout with which this initial node bootstraps: that of its restore, or else that of
 * an empty cluster. The caller frees it. */
struct initial_layout restored_or_even_layout(const struct node *n);
/* Reads the colocation rules by which the restored keys were placed. */
bool restored_colocation(struct node *n, struct colocation *rules, char *error, size_t error_size);
/* Adds the backup's users, parameters and settings to the cluster map that ring_bootstrap built,
 * so that they are in force before the first map is chosen and become part of it. */
bool restored_apply_map(struct node *n, char *error, size_t error_size);
/* Writes the records of the initial replicas, completed from the inventory. Returns 0 or a negative
 * errno. */
int restored_write_records(struct node *n, struct shard_record_update *updates, uint32_t count);
/* Deletes the restored rows that belong to no replica of this node, unless that was done before. */
bool restored_trim(struct node *n, char *error, size_t error_size);
/* Deletes all restored rows, because the node joins a cluster that already exists. Returns 0 or a
 * negative errno. */
int restored_discard(struct node *n);

#endif
