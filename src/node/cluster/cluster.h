/* Cluster membership: which nodes exist and which replicas they hold. This module covers bootstrap
 * and joining, connections between nodes (transport.c), and each node's copy of the cluster map
 * (map_sync.c).
 *
 * It also replaces the replicas of a dead node. The placement driver, which runs on the leader of
 * group 0, declares the node dead and writes new target nodes into the cluster map
 * (placement_driver.c). Each group's leader then changes its membership to match (reconcile.c), by
 * creating a replica (replica_lifecycle.c) and sending it a snapshot (snapshot_transfer.c).
 *
 * Invariant: every decision is stored in the cluster map or in a group's Paxos log, so a new leader
 * continues where the old one stopped. Only the time for which a node has been unreachable restarts
 * from zero.
 *
 * The frontend calls this module to report status, and the event loop calls its tick functions. All
 * functions run on the event loop thread. */
#ifndef SYNOD_NODE_CLUSTER_CLUSTER_H
#define SYNOD_NODE_CLUSTER_CLUSTER_H

#include "node/router/request.h"

/* Callbacks from the cluster module into the modules above it. */
struct cluster_hooks {
    /* the ACL users in the cluster map have changed */
    void (*users_changed)(struct node *n, struct bytes row);
    void (*job_frame)(struct peer *p, struct bytes payload);
    /* Handles a Pub/Sub frame from another node. Returns false if the frame is malformed. */
    bool (*pubsub_frame)(struct peer *p, struct bytes payload);
    /* The peer's incoming connection, which carried its job and Pub/Sub frames, has closed. */
    void (*peer_lost)(struct peer *p);
    /* Fills in the status that this node sends to its peers in every STATE frame. */
    void (*fill_report)(struct node *n, struct wire_report *r);
};

/* ---- availability.c ---- */
/* Records whether the peer currently serves the group as its leader, according to the peer's
 * periodic STATE frame. The group need not be known on this node yet. */
void availability_record(struct peer *p, uint32_t group, bool leads);
/* Clears the record of which groups the peer reported to lead. */
void availability_forget(struct peer *p);
/* Returns the id of the reachable node that currently serves the group as its leader, or 0. */
uint16_t availability_serving_node(const struct group *g);
/* Returns the node id of the leader to report to operators, or 0 if the group is unavailable. For
 * up to a second during a leader change it still returns the previous leader, provided that this
 * node is reachable. */
uint16_t availability_leader(const struct group *g);
/* Logs changes in the reachability of peers and in the leaders and availability of groups. */
void availability_tick(struct node *n);

/* ---- handshake.c ---- */
#define TEXT_SECRET_MISMATCH                                                                       \
    "the two nodes have different cluster secrets; start all nodes with the same --secret-file"
/* Starts authentication with the cluster secret on a new connection between two nodes.
 * `outgoing` is true on the side that opened the connection. */
void handshake_begin_auth(struct node *n, struct io_conn *c, struct peer_auth *auth, bool outgoing);
/* Registers a connection that was accepted on the peer port and starts its authentication. If too
 * many connections are still in their handshake, the oldest one is closed. */
void handshake_accept(struct node *n, struct io_conn *c);
/* Returns the authentication state of an incoming connection. The connection must have been
 * registered with handshake_accept and not yet removed. */
struct peer_auth *handshake_auth_of(const struct node *n, const struct io_conn *c);
/* Sends an error to a connection that failed authentication, and logs a rate-limited warning. */
void handshake_reject(struct node *n, struct io_conn *c);
/* Returns true at most once in 10 s. A rejected node keeps reconnecting, so callers use this to
 * limit how often they log the rejection. */
bool handshake_may_warn(struct node *n);
/* Stops tracking an incoming connection, because its handshake is complete or it has closed. */
void handshake_remove(struct node *n, const struct io_conn *c);
/* Closes all incoming connections that are still in their handshake. */
void handshake_free(struct node *n);

/* ---- placement_driver.c ---- */
/* Runs the placement driver if this node leads group 0. The driver updates node states in the
 * cluster map, and requests replica moves, leader changes, splits and merges, one at a time. */
void placement_driver_tick(struct node *n);
/* Records the key count and load of a group, as reported by its leader on node `node`. */
void placement_driver_on_state(struct node *n, uint16_t node, const struct wire_state *s);
void placement_driver_free(struct node *n);
/* Appends a human-readable description of the replica moves that the planner would make to `out`.
 * Moves nothing. */
void placement_driver_describe_plan(struct node *n, struct buf *out);
/* Return a group's key count and its commands per second, as last reported by its leader on another
 * node, or 0 if there is no report. */
uint64_t placement_driver_group_keys(const struct node *n, uint32_t group);
uint64_t placement_driver_group_load(const struct node *n, uint32_t group);

/* ---- bootstrap.c ---- */
/* Starts leases and the Paxos replicas of this node. Called once, when the node is a confirmed
 * member of the cluster. */
void node_start_participating(struct node *n);
/* Called once this node knows its node id. Derives the run id and starts connecting to peers. */
void node_on_id_assigned(struct node *n);
/* Loads the node's identity file (cluster id, node id, data directory id) at startup, checks it
 * against the command-line options, and records the new incarnation. Creates the identity if the
 * data directory is empty, and then sets *fresh. Returns false with a message in `error` on
 * failure. */
bool identity_open(struct node *n, bool *fresh, char *error, size_t error_size);
/* Builds the initial cluster map (epoch 0) from the node's identity. Every node listed in
 * --initial-cluster computes the same map. */
void ring_bootstrap(struct node *n);

/* ---- health.c ---- */
/* Checks this node's WAL latency, connectivity, free disk space and clock. While the disk is slow
 * or full or the node is partitioned, transfers its leaderships to other nodes. */
void health_tick(struct node *n);
/* Transfers a few leaderships from this node to the groups' preferred leaders, if those are healthy
 * and up to date. */
void health_rebalance_leaders(struct node *n);

/* ---- join.c ---- */
/* Starts joining an existing cluster through the addresses of --join. Returns false with a message
 * in `error` if no address is known. */
bool join_start(struct node *n, char *error, size_t error_size);
/* Sends or retries the join request until this node has become a member. */
void join_tick(struct node *n);
void join_free(struct node *n);
/* Handles a JOIN frame from a new node: requests a node id from group 0, and later replies on `c`
 * with the id and the cluster map, or with an error. */
void join_on_request(struct node *n, struct io_conn *c, struct bytes payload);
/* Must be called when an incoming connection closes, so that no join reply is written to it. */
void join_conn_lost(struct node *n, struct io_conn *c);
void join_free_requests(struct node *n);

/* ---- map_log.c ---- */
/* Logs the moves, splits and merges that distinguish a group's new row in the cluster map from its
 * old row. */
void map_log_group(struct node *n, const struct ring_group *old, const struct ring_group *row);

/* ---- merge.c ---- */
/* If this replica has applied a merge that the cluster map does not show yet, reports the merge to
 * group 0 and returns true. Followers may call it too. */
bool merge_report(struct group *g);
/* On a group's leader: takes the next step of a requested merge of two neighbouring groups, for
 * either of the two. */
void merge_reconcile(struct group *g);
/* Must be called before a valid DATA log entry is applied. If the entry merges the neighbouring
 * group into this one, retires the neighbour's local replica. Returns false if this node lacks the
 * neighbour's data; the entry must then not be applied, and the replica is rebuilt from a
 * snapshot. */
bool merge_before_apply(struct group *g, const struct paxos_entry *e);

/* ---- disk_rollback.c ---- */
/* Returns true if the peer's HELLO frame shows that its disk was rolled back, for example restored
 * from a copy. Such a peer has forgotten Paxos promises and must not vote. */
bool rollback_detect(const struct node *n, const struct peer *p, const struct wire_hello *h);
/* Sends a rejection on `c` to a peer whose disk was rolled back, and logs a warning. */
void rollback_reject_peer(struct node *n, struct io_conn *c, struct peer *p);
/* Handles a peer's rejection of this node, with message `text`. If the reason is that this node's
 * disk was rolled back, or if this node can fall back to --join, arranges a restart and returns
 * true. Returns false for any other rejection. */
bool rollback_on_rejected(struct node *n, struct peer *p, const char *text);
/* Records the peer's data directory id and incarnation from its HELLO frame in the identity file,
 * so that a later loss or rollback of the peer's disk is detected. `disk` is the id known so far,
 * or 0. If anything changed, the file is written in the background, and peers_on_records_durable is
 * called afterwards. */
void rollback_record_peer(struct node *n, const struct peer *p, const struct wire_hello *h,
                          uint64_t disk);
/* Returns true if everything passed to rollback_record_peer has been written to disk. */
bool rollback_records_durable(const struct node *n);
void rollback_free(struct node *n);

/* ---- transport.c ---- */
#define TEXT_VERSION_TOO_OLD                                                                       \
    "the cluster has been upgraded beyond the version that the rejected node supports; start "     \
    "that node with a newer synod and without --hold-cluster-version"
/* Creates a peer for every other node in the identity file and the cluster map. peers_tick connects
 * to them. */
void peers_start(struct node *n);
/* Creates, updates or retires the peer for node `id` after its row in the cluster map has changed.
 * Stops this node if the row shows that this node was removed. */
void peer_update(struct node *n, uint16_t id);
/* Reconnects to peers, closes connections that have timed out, and sends the heartbeats and STATE
 * frames that are due. */
void peers_tick(struct node *n);
/* Returns true if any other node's reachability, connection state or lease grant has changed since
 * the last call. Idle groups need to run only after such a change. */
bool peers_changed(struct node *n);
void peers_free(struct node *n);
/* The I/O handler for connections that are accepted on the peer port. */
extern const struct io_handler peer_in_handler;
/* Completes the peer handshakes that were waiting until the peers' identities had been written to
 * disk. */
void peers_on_records_durable(struct node *n);

/* ---- reconcile.c ---- */
/* Compares the group with its row in the cluster map. On the leader, takes at most one step towards
 * the requested membership, split or merge, and reports completed changes to group 0. */
void reconcile(struct group *g);
/* Sends `SYNOD MAP subcommand number...` about this group to group 0, which stores the cluster map.
 * `count` is at most 2. The group counts as having a request in flight until `done`, which receives
 * `g` as its context, clears that state. */
void reconcile_send(struct group *g, const char *subcommand, const uint64_t *number, uint32_t count,
                    router_done_fn *done);
/* The default `done` callback for reconcile_send. It ignores the result and lets the group send its
 * next request. */
void reconcile_on_reply(void *ctx, struct parsed_reply result);
/* Takes one step towards proposing a split, seal or merge entry, which `run` produces. No log entry
 * may follow such an entry until it is applied, so writes to the group wait meanwhile. Call it
 * repeatedly until the entry is proposed. */
void reconcile_propose_exclusive(struct group *g, void (*run)(void *ctx, struct view *v));

/* ---- replica_lifecycle.c ---- */
/* Stops this node's replica of `g`, because the entry at log position `at` of group `merged_into`
 * takes over its slots and data. */
void replica_merge_into(struct group *g, struct group *merged_into, uint64_t at);
/* Opens all replicas that are recorded in the storage engine, at startup and before the WAL is
 * replayed. On the first start of a node listed in --initial-cluster, creates the initial replicas.
 * Returns false with a message in `error` on failure. */
bool replicas_open(struct node *n, char *error, size_t error_size);
/* Handles a CREATE frame, with which a group member requests a replica on this node. The new
 * replica starts empty and waits for a snapshot. */
void replica_on_create(struct peer *p, struct bytes payload);
/* Sends a CREATE frame to a member's node that does not have its replica of the group yet. Repeats
 * at most every 250 ms. */
void replica_send_create(struct group *g, struct group_peer *gp);
/* Opens and starts the replica of the new group that a split has created, once its record `child`
 * is durable. `ctx` is the parent group. */
void replica_on_split_child(void *ctx, struct shard *s, const struct shard_record *child);
/* Stops this node's replica of the group. replica_lifecycle_tick later deletes its data and writes
 * a tombstone. */
void replica_drop(struct group *g);
/* Frees the state of a replica creation that is in progress, if there is one. */
void replica_free_creation(struct group *g);
/* Drops the local replica if the cluster map shows that it was removed from the group, and
 * continues the deletion of a dropped replica. */
void replica_lifecycle_tick(struct group *g);

/* ---- map_sync.c ---- */
/* Loads this node's copy of the cluster map from the file "ring" at startup. A missing or damaged
 * file is ignored. Returns false with a message in `error` if the file cannot be opened. */
bool ring_load(struct node *n, char *error, size_t error_size);
/* Writes the cluster map to disk and blocks until it is done. Returns 0 or a negative errno. */
int ring_save_now(struct node *n);
void ring_free(struct node *n);
/* Applies one row to this node's copy of the cluster map. A row that is not newer than the local
 * one is ignored. */
void ring_apply_row(struct node *n, const struct ring_row *row);
/* Callback for a system row that the local replica of group 0 (`ctx`) has stored. Applies the row
 * to the in-memory cluster map if it is a map row. */
void ring_row_stored(void *ctx, struct bytes suffix, struct bytes value);
/* Saves a changed cluster map in the background, proposes the first map of a new cluster, and keeps
 * this node's addresses in the map up to date. */
void ring_tick(struct node *n);
/* Appends a frame to `out` that requests all cluster map rows newer than this node's copy. */
void ring_put_request(const struct node *n, struct buf *out);
/* Records the epoch of a peer's cluster map, and requests the newer rows if the peer is ahead. */
void ring_on_peer_epoch(struct peer *p, uint64_t epoch);
/* Replies to a peer's request for the cluster map rows above an epoch. */
void ring_on_request(struct peer *p, struct bytes payload);
/* Applies the cluster map rows that a peer has sent. Applies none if any row is invalid. */
void ring_on_rows(struct peer *p, struct bytes payload);
/* Appends the cluster map rows that changed after epoch `above` to `out`, as length-prefixed blobs.
 * An epoch of 0 selects all rows. */
void ring_put_rows(struct node *n, uint64_t above, struct buf *out);
/* Sends a SYNOD MAP command to the leader of group 0, which stores the cluster map. `arg` holds the
 * `count` arguments after MAP. `done` is called exactly once with the result. */
void ring_send_command(struct node *n, const struct bytes *arg, uint32_t count,
                       router_done_fn *done, void *ctx);

/* ---- snapshot_transfer.c ---- */
/* Starts, continues and times out the group's snapshot transfers, both outgoing and incoming. */
void transfer_tick(struct group *g);
/* Cancels the snapshot transfer to member `gp`, if there is one. */
void transfer_stop(struct group *g, struct group_peer *gp);
/* Cancels all of the group's outgoing and incoming snapshot transfers. */
void transfer_end(struct group *g);
/* Returns the first log position that must be retained so that the receivers of the snapshots in
 * progress can catch up afterwards. Returns UINT64_MAX if no snapshot is being sent. */
uint64_t transfer_floor(const struct group *g);
/* Handlers for the SNAP_BEGIN, SNAP_CHUNK and SNAP_ACK frames of a snapshot transfer. They borrow
 * `payload` for the call. */
void transfer_on_begin(struct peer *p, struct bytes payload);
void transfer_on_chunk(struct peer *p, struct bytes payload);
void transfer_on_ack(struct peer *p, struct bytes payload);
struct transfer_progress {
    int percent;
    uint64_t bytes, ms; /* bytes sent so far, and milliseconds since the transfer began */
};
/* Stores the progress of the snapshot that this group is sending to `node` in `out`. Returns false
 * if no such transfer is running. */
bool transfer_progress(struct group *g, uint16_t node, struct transfer_progress *out);

#endif
