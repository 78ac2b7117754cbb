/* Cluster membership: which nodes exist and which replicas they hold. This module covers bootstrap
 * and joining, connections between nodes (transport.c), and each node's copy of the cluster map,
 * the record of all nodes and replication groups (map_sync.c).
 *
 * It also replaces the replicas of a dead node. The placement driver, a controller on the leader of
 * group 0, declares the node dead and writes replacement nodes into the cluster map
 * (placement_driver.c). Each group's leader then changes its membership to match (reconcile.c), by
 * creating a replica (replica_lifecycle.c) and sending it a snapshot (snapshot_transfer.c).
 *
 * Invariant: every decision is stored in the cluster map or in a group's Paxos log, so a new leader
 * continues where the old one stopped. Only the time for which a node has been unreachable restarts
 * from zero.
 *
 * The frontend calls this module to report status, and the event loop calls its periodic (tick)
 * functions. All functions run on the event loop thread. */
#ifndef SYNOD_NODE_CLUSTER_CLUSTER_H
#define SYNOD_NODE_CLUSTER_CLUSTER_H

#include "node/router/request.h"
#include "ring/layout.h"
#include "node/wire/refusal.h"

/* Callbacks from the cluster module into the modules above it. */
struct cluster_hooks {
    void (*joined)(struct node *n); /* this node has become a member of an existing cluster */
    /* Called when the ACL users, which are stored in the cluster's metadata, have changed. */
    void (*users_changed)(struct node *n, struct bytes row);
    /* Called before commands are forwarded to a peer again. They may be later than a change of
     * users or code that this node has received only after them. */
    void (*map_fetched)(struct node *n);
    /* Handles a Pub/Sub frame from another node. Returns false if the frame is malformed. */
    bool (*pubsub_frame)(struct peer *p, struct bytes payload);
    /* Handles a frame about client connections. Returns false if the frame is malformed. */
    bool (*clients_frame)(struct peer *p, struct bytes payload);
    /* Handles a command with the client WIRE_CLIENT_RELAYED, whose bytes it only borrows. */
    void (*relayed_read)(struct peer *p, const struct wire_command *w);
    /* Called when the incoming connection from another node, which carried that node's Pub/Sub
     * messages, has closed. */
    void (*peer_lost)(struct peer *p);
    /* Callback that fills in the status (such as disk and memory usage) that this node periodically
     * sends to the other nodes. */
    void (*fill_report)(struct node *n, struct wire_report *r);
};

/* ---- tracking which replication groups have a working leader (availability.c) ---- */
/* Records whether another node has a replica of a group and leads it, according to a row of that
 * node's periodic status message. The group need not be known on this node yet. */
void availability_record(struct peer *p, const struct wire_state *s);
/* Clears the record of the peer's replicas and of the groups that it leads. */
void availability_forget(struct peer *p);
/* Returns the voters whose nodes are reachable, but have no replica that could vote: it is missing,
 * forked, or still without data. This node needs no replica of the group to know them. */
[[nodiscard]] struct node_set availability_empty_voters(const struct group *g);
/* The same for operators. It omits the moment in which the voters of a new group create it. */
[[nodiscard]] struct node_set availability_lasting_empty_voters(const struct group *g);
/* Returns true if the node has reported a forked replica. The time is linear in its replicas. */
[[nodiscard]] bool availability_has_fork(const struct node *n, uint16_t id);
/* Returns true if the node has reported that it waits for absent voters after a power cut. */
[[nodiscard]] bool availability_doubts_log(const struct node *n, uint16_t id);
/* If the group has a majority, but elects no leader because of that wait, returns the absent
 * voters (docs/internals/paxos.md, P22). Otherwise returns an empty set. */
[[nodiscard]] struct node_set availability_awaited_voters(const struct group *g);
/* Returns the id of the reachable node that currently serves the group as its leader, or 0. */
uint16_t availability_serving_node(const struct group *g);
/* Returns the node id to show to operators as a replication group's leader, or 0 if the group is
 * unavailable. For up to a second during a leader change it still returns the previous leader,
 * provided that the previous leader is reachable. */
uint16_t availability_leader(const struct group *g);
/* Returns true if the group has had no leader for a second, or none since this node started. A
 * shorter gap, as in a failover, a split or a merge, only delays requests. */
bool availability_is_outage(const struct group *g);
/* Returns the members that are unreachable, except dead nodes without replicas. Nothing depends on
 * those, and they remain members only until an operator removes them. */
struct node_set availability_missing_nodes(struct node *n);
/* Logs changes in the reachability of peers and in the leaders and availability of groups. */
void availability_tick(struct node *n);

/* ---- authenticating new connections between nodes (handshake.c) ---- */
#define TEXT_SECRET_MISMATCH                                                                       \
    "the two nodes have different cluster secrets; start all nodes with the same --secret-file, "  \
    "unless one of them is a clone that must stay apart"
/* Registers a connection that was accepted on the peer port and starts its authentication. If too
 * many connections are still in their handshake, the oldest one is closed. */
void handshake_accept(struct node *n, struct io_conn *c);
/* Returns the authentication state of an incoming connection. The connection must have been
 * registered with handshake_accept and not yet removed. */
struct peer_auth *handshake_auth_of(const struct node *n, const struct io_conn *c);
/* Records the node for which an incoming connection with TLS is meant (peer_tls_put_receiver).
 * Returns false if the payload is malformed. */
bool handshake_on_receiver(struct node *n, const struct io_conn *c, struct bytes payload);
/* Returns true if an incoming connection with TLS is not meant for this node. */
bool handshake_is_misdirected(const struct node *n, const struct io_conn *c);
/* Pauses an incoming connection, whose HELLO from run `run` of node `id` stays unconsumed. It
 * resumes once this node has reached that run, and is rejected if that takes too long. */
void handshake_hold(struct node *n, struct io_conn *c, uint16_t id, uint64_t run);
bool handshake_is_held(const struct node *n, const struct io_conn *c);
/* Returns true if this node has sent its HELLO while it held the connection. */
bool handshake_is_answered(const struct node *n, const struct io_conn *c);
/* Closes the connections that the run has opened before `c`, if they were held. */
void handshake_close_earlier(struct node *n, const struct io_conn *c, uint64_t run);
/* Answers, resumes or rejects the connections that are held. */
void handshake_review_held(struct node *n);
/* Sends an error to a connection that failed authentication, and logs a rate-limited warning. */
void handshake_reject(struct node *n, struct io_conn *c);
/* Returns true at most once in 10 s. A rejected node keeps reconnecting, so callers use this to
 * limit how often they log the rejection. */
bool handshake_may_warn(struct node *n);
/* Stops tracking an incoming connection, because its handshake is complete or it has closed. */
void handshake_remove(struct node *n, const struct io_conn *c);
/* Closes all incoming connections that are still in their handshake. */
void handshake_free(struct node *n);

/* ---- deciding which nodes hold replicas and leaders (placement_driver.c) ---- */
/* Runs the placement driver, the controller that decides which nodes hold replicas and leaders, if
 * this node leads the metadata group (group 0). The driver records node states, such as dead, in
 * the cluster's metadata. It requests replica moves, leader changes, and splits and merges of
 * replication groups, one at a time. */
void placement_driver_tick(struct node *n);
void placement_driver_free(struct node *n);
/* Appends to `out` a human-readable list of the replicas that rebalancing would move between nodes.
 * This is a dry run that moves nothing. */
void placement_driver_describe_plan(struct node *n, struct buf *out);

/* ---- measuring load and data size, for placement and the layout (load_report.c) ---- */
/* Measures this node and sends the result to the other nodes, once per load_report_interval. */
void load_report_tick(struct node *n);
uint64_t load_report_interval(const struct node *n); /* in ns */
/* Returns true if the cluster makes decisions from the measurements, so that nodes send them. */
bool load_report_is_needed(const struct node *n);
/* Returns the recent share of this node's commands that are in ordered pipelines over several
 * slots. It is current only if the cluster has several groups, or reports are needed. */
[[nodiscard]] unsigned load_report_pipelined_percent(const struct node *n);
/* Returns the longest round trip in ns that two reachable nodes have recently reported for the link
 * between them, or 0 if there is none. */
uint64_t load_report_rtt_max(struct node *n);
/* Returns the size of the local replica of `g`, which must have data. disk_bytes is an estimate
 * that errs on the high side: writes count without compression until they are measured on disk. */
struct group_size {
    uint64_t live_bytes, disk_bytes;
} load_report_group_size(const struct group *g);
/* Commands per second that count as nothing much. Placement adds them to each group's load. */
#define GROUP_LOAD_MIN 500

/* The last report of a group's leader. All zeros means that there is none. */
struct group_report {
    uint32_t group;
    uint16_t leader;           /* node id */
    uint16_t slot_lo, slot_hi; /* of the group's row in the map when the report arrived */
    uint64_t keys;
    struct group_size size;
    /* Commands per second: now, and averaged over several of the layout's periods. */
    uint64_t load, lasting_load;
    /* If this node leads the group: its term and its number of commands at the last sample. */
    uint32_t sampled_term;
    uint64_t sampled_commands;
};
struct group_report load_report_of_group(const struct node *n, uint32_t group);
/* Records the report of a group's leader on `node`. */
void load_report_on_state(struct node *n, uint16_t node, const struct wire_state *s);
/* Adds the size and the lasting load of a group that this node leads to its report. */
void load_report_fill_state(const struct group *g, struct wire_state *s);
/* Returns the disk space that a node has for further replicas, or UINT64_MAX if that is unknown or
 * the node is a witness. */
uint64_t load_report_room(const struct node *n, uint16_t node);
bool load_report_has_room(const struct node *n, uint16_t node, uint64_t disk_bytes);
/* Stores another node's measurements. Returns false if the frame is malformed. */
bool load_report_on_frame(struct peer *p, struct bytes payload);
/* Fills in `in` from the cluster map and the nodes' recent measurements. It has no groups if this
 * node has no map yet. The caller frees in->group with mem_free. */
void load_report_describe(struct node *n, struct layout_input *in);
/* Like load_report_describe, but leaves out the groups, so there is nothing to free. */
void load_report_describe_nodes(struct node *n, struct layout_input *in);
void load_report_free(struct node *n);

/* ---- starting a node and forming a new cluster (bootstrap.c) ---- */
/* Starts this node's leader leases and its Paxos replicas, so that it takes part in consensus.
 * Called once, when the node is a confirmed member of the cluster. `is_first_time` means that no
 * earlier process has done so with this data directory. */
void node_start_participating(struct node *n, bool is_first_time);
/* Called once this node knows its node id. Derives the run id (the Redis INFO field that identifies
 * this run of the process) and starts connecting to the other nodes. */
void node_on_id_assigned(struct node *n);
/* Loads the node's identity file (cluster id, node id, data directory id) at startup, checks it
 * against the command-line options, and records this start of the process in it. Creates the
 * identity if the data directory is empty, and then sets *fresh. Returns false with a message in
 * `error` on failure. */
bool identity_open(struct node *n, bool *fresh, char *error, size_t error_size);
/* Builds the first version of the cluster map (the record of all nodes and replication groups) from
 * the node's identity file. Every initial node computes the same map. */
void ring_bootstrap(struct node *n);

/* Makes this empty node one of the initial nodes in `plan`, saves its identity and restarts it.
 * plan->cluster is 0 on the node that creates the cluster. Stops the node if its options would give
 * a different cluster than the plan's. */
void bootstrap_from_seeds(struct node *n, const struct wire_seed *plan);
/* Lets an initial node participate for the first time, once it may. */
void bootstrap_if_ready(struct node *n);
/* Lets a node that has a cluster map, and does not participate yet, do so if it may. */
void node_participate_if_ready(struct node *n);

/* ---- cluster ids (cluster_id.c) ---- */
uint64_t cluster_id_of_addresses(const struct identity *id); /* of a single node */
uint64_t cluster_id_of_seeds(const struct identity *id);     /* with --seeds */
/* Returns true for an initial node of a cluster that was created through --seeds. The cluster id
 * then fixes the data directories of all initial nodes. */
bool bootstrap_was_seeded(const struct identity *id);

/* ---- finding or creating a cluster through --seeds (seeds.c) ---- */
/* Members dial a lost node's address at least every 1.5 s. The first seed waits this long before it
 * bootstraps, so that surviving members which are not seeds can reach it. */
#define SEEDS_LISTEN_MS 2000
/* Starts probing the seeds. Returns false with a message in `error` if there are none, or if the
 * options are invalid. */
bool seeds_start(struct node *n, char *error, size_t error_size);
/* Returns true if this node stays up after its removal, and rejoins at its next start. Other nodes
 * exit: one without seeds cannot rejoin, and a further lane is deleted by its supervisor. */
bool seeds_outlast_removal(const struct node *n);
/* Makes this node rejoin as a new one, unless it was removed while it was running. */
void seeds_on_removal(struct node *n);
/* Probes the seeds until this node is a member, and makes a removed node rejoin. */
void seeds_tick(struct node *n);
void seeds_free(struct node *n);
/* Answers another node's PROBE frame on connection `c`. */
void seeds_on_probe(struct node *n, struct io_conn *c, struct bytes payload);
/* Records that the node at `address` is a member of a cluster, which prevents bootstrapping. */
void seeds_on_contact(struct node *n, struct bytes address);
/* Returns the peer address of a member to join through, or "" if none is known. */
const char *seeds_join_address(const struct node *n);
/* Returns true if the seeds' answers show that this is none of the cluster's initial nodes. */
bool seeds_is_latecomer(const struct node *n);

/* ---- checking this node's own health (health.c) ---- */
/* Checks this node's write-ahead log latency, connectivity, free disk space and clock. While the
 * disk is stalled or full or the node is partitioned or on probation, hands the leader role of each
 * group that it leads to another node. */
void health_tick(struct node *n);
/* Balances leaders across nodes: for a few of the replication groups that this node leads, hands
 * the leader role to the group's preferred node, if that node is healthy and up to date. */
void health_rebalance_leaders(struct node *n);

/* ---- adding a new node to an existing cluster (join.c) ---- */
/* Starts joining an existing cluster through the seeds. Fails like seeds_start. */
bool join_start(struct node *n, char *error, size_t error_size);
/* Sends or retries the join request until this node has become a member, and times out the probes
 * of other nodes' requests. */
void join_tick(struct node *n);
void join_free(struct node *n);
/* Handles a new node's request to join the cluster. Checks that its address leads to it, obtains a
 * node id from the metadata group (group 0), and later replies on connection `c` with the id and
 * the cluster map (the record of all nodes and groups), or with an error. */
void join_on_request(struct node *n, struct io_conn *c, struct bytes payload);
/* Must be called when an incoming connection closes, so that no join reply is written to it. */
void join_conn_lost(struct node *n, struct io_conn *c);
void join_free_requests(struct node *n);

/* ---- logging changes of the cluster's layout (map_log.c) ---- */
/* Compares the old and new versions of a replication group's entry in the cluster's metadata.
 * Writes a log message for each change: a replica moved to another node, or the group was split or
 * merged. */
void map_log_group(struct node *n, const struct ring_group *old, const struct ring_group *row);
/* Records an event for SYNOD EVENTS if a node's state in the cluster map has changed. */
void map_log_node(struct node *n, const struct ring_node *old, const struct ring_node *row);
/* Logs the placement driver's decision `l` about the number of groups, with its reason. `in` is the
 * input from which it was made. */
void map_log_layout(struct node *n, const struct layout_input *in, const struct layout_decision *l);

/* ---- merging two replication groups with adjacent hash slots (merge.c) ---- */
/* If this replica has applied the merge of two replication groups, but the cluster's metadata does
 * not show the merge yet, reports it to the metadata group (group 0) and returns true. Followers
 * may call it too. */
bool merge_report(struct group *g);
/* Takes the next step of a requested merge of two replication groups with adjacent hash slots. Runs
 * on the leader of each of the two groups. */
void merge_reconcile(struct group *g);
/* Must be called before a replica applies a log entry with data changes. If the entry merges the
 * replication group with the adjacent hash slots into this one, retires that group's local replica.
 * Returns false if this node lacks that group's data; the entry must then not be applied, and the
 * replica is rebuilt from a snapshot. */
bool merge_before_apply(struct group *g, const struct paxos_entry *e);

/* ---- detecting a node whose disk has reverted to an older state (disk_rollback.c) ---- */
/* Returns true if another node's handshake message shows that its disk has reverted to an older
 * state, for example because it was restored from a copy. Such a node has lost the record of its
 * votes and must not vote again. */
bool rollback_detect(const struct node *n, const struct peer *p, const struct wire_hello *h);
/* Rejects the connection `c` of a node whose disk has reverted to an older state (for example a
 * restored backup): stores the rejection, sends it an error and logs a warning. */
void rollback_reject_peer(struct node *n, struct io_conn *c, struct peer *p,
                          const struct wire_hello *h);
/* Handles the error message `text` with which another node rejected this node's connection.
 * Arranges a restart and returns true in two cases: this node's disk has reverted to an older
 * state, or this node was rejected as an initial member but can join through a seed instead.
 * Returns false for any other rejection. */
bool rollback_on_rejected(struct node *n, struct peer *p, const struct refusal *why);
/* Returns the value of wire_hello.has_gone_on for node `to`. */
bool rollback_has_gone_on(struct node *n, uint16_t to);
/* Returns true if the HELLO comes from a process that this node has reached at the peer's address,
 * or from one that knows of its own rollback. */
bool rollback_may_check(const struct node *n, const struct peer *p, const struct wire_hello *h);
/* Saves another node's data directory id and incarnation (the id of its current process run), taken
 * from its handshake, in this node's identity file. This lets this node detect later that the other
 * node's disk was lost or reverted. `disk` is the directory id known so far, or 0. If anything
 * changed, the file is written in the background, and peers_on_records_durable is called
 * afterwards. */
void rollback_record_peer(struct node *n, const struct peer *p, const struct wire_hello *h,
                          uint64_t disk);
/* Returns true if all disk ids and process run ids that this node has recorded about other nodes
 * (rollback_record_peer) have been written to disk. */
bool rollback_records_durable(const struct node *n);
/* Marks the data directory to be set aside, and restarts the node, which then joins as a new node
 * through the addresses in `join`. Does nothing while the identity file is being written, so the
 * caller must repeat the call. */
void rollback_set_aside(struct node *n, const char *join, const char *reason);
/* Writes the identity file and blocks until it is durable. Stops the node and returns false if the
 * write fails. */
bool identity_save_or_stop(struct node *n);
/* Writes the identity file in the background. A failed write stops the node. */
void identity_save_async(struct node *n);
/* Keeps identity.data_ahead_ms current, for a later start with an unset clock. */
void identity_save_data_ahead(struct node *n);
void rollback_free(struct node *n);

/* ---- agreement on the colocation rules (colocation_rules.c) ---- */
/* Sets the rules in the identity of a node that bootstraps a new cluster, from its options. On
 * failure returns false and writes the cause and the remedy to `error`. */
bool colocation_bootstrap(struct node *n, char *error, size_t error_size);
/* Checks --colocate against the rules in an existing identity. An initial node that has never taken
 * part in its cluster adopts the option instead. Fails like colocation_bootstrap. */
bool colocation_resume(struct node *n, char *error, size_t error_size);
/* Sets the rules in the identity of a joining node from the cluster map's encoded `rows`. Stops the
 * node and returns false if its --colocate option contradicts them. */
bool colocation_adopt(struct node *n, struct bytes rows);
/* Returns true if the sender of a HELLO has this node's rules. Otherwise writes a rejection to
 * `c`. */
bool colocation_accepts_peer(struct node *n, struct io_conn *c, const struct wire_hello *h);

/* ---- heartbeats (heartbeat.c) ---- */
#define STATE_INTERVAL (500 * MS) /* between periodic STATE frames */
/* A loaded round trip waits for several loop iterations, so it takes up to this many times the
 * lateness of the heartbeat timers. */
#define HEARTBEAT_LATENESS_FACTOR 12
/* Sends the heartbeats that are due. `with_state` is true if STATE frames follow at once. */
void heartbeats_tick(struct node *n, bool with_state);
/* A node whose WAL is stuck sends none, so that its leases expire and other nodes take over. */
bool heartbeats_may_send(const struct node *n);
void heartbeat_on_frame(struct peer *p, struct bytes payload);

/* ---- the peers' clocks (clock_sync.c) ---- */
/* Starts a measurement of the peer's clock, unless the peer is disconnected. */
void clock_sync_request(struct peer *p);
/* Starts the measurements that are due. `with_state` is true if STATE frames follow at once. */
void clock_sync_tick(struct node *n, bool with_state);
/* These handle a TIME frame from p->in and a TIME_REPLY from p->out. They return false if the frame
 * is malformed. */
bool clock_sync_on_request(struct peer *p, struct bytes payload);
bool clock_sync_on_reply(struct peer *p, struct bytes payload);

/* ---- connections to the other nodes (transport.c) ---- */
#define TEXT_VERSION_TOO_OLD                                                                       \
    "the cluster needs a higher cluster version than the rejected node offers; start that node "   \
    "with a newer synod and without --hold-cluster-version"
/* Creates the connection state (a struct peer) for every other node listed in the identity file or
 * the cluster's metadata. peers_tick later connects to those nodes. */
void peers_start(struct node *n);
/* Creates, updates or retires the connection state for node `id`, after that node's entry in the
 * cluster's metadata has changed. Stops this node if the entry shows that this node was removed
 * from the cluster. */
void peer_update(struct node *n, uint16_t id);
/* Reconnects to other nodes, closes connections that have timed out, and sends the heartbeats and
 * status messages that are due. */
void peers_tick(struct node *n);
/* Returns true if any other node's reachability, connection state or leader lease has changed since
 * the last call. Idle replication groups need to run their periodic work only after such a
 * change. */
bool peers_changed(struct node *n);
void peers_free(struct node *n);
/* Writes this node's HELLO for node `to`. The records of peers must be durable. */
void peers_send_hello(struct node *n, struct io_conn *c, uint16_t to);
/* Returns how long the handshake of the established connection to the peer has taken. */
static inline uint64_t peer_handshake_ns(const struct peer *p)
{
    return p->up_since + PEER_CONNECT_NS - p->dial_at;
}
/* The I/O handler for connections that are accepted on the peer port. */
extern const struct io_handler peer_in_handler;
/* Called when the ids received in other nodes' handshakes have been saved to disk. Completes the
 * handshakes that were waiting for that write. */
void peers_on_records_durable(struct node *n);

/* ---- changing a replication group to match its desired configuration (reconcile.c) ---- */
/* Compares a replication group with its desired configuration in the cluster's metadata. On the
 * group's leader, takes at most one step towards the desired membership, or towards a requested
 * split or merge of the group. Reports completed changes to the metadata group (group 0). */
void reconcile(struct group *g);
/* Sends the internal command `SYNOD MAP subcommand number...`, which updates this replication
 * group's entry in the cluster's metadata, to the group that stores the metadata (group 0). `count`
 * is the count of numbers, at most 2. The group sends no further such request until the callback
 * `done`, which receives `g` as its context, clears the in-flight flag. */
void reconcile_send(struct group *g, const char *subcommand, const uint64_t *number, uint32_t count,
                    router_done_fn *done);
/* The default callback for the reply to a replication group's request to update the cluster's
 * metadata (reconcile_send). It ignores the result and lets the group send its next request. */
void reconcile_on_reply(void *ctx, struct parsed_reply result);
/* Proposes a CONFIG entry with the current members, unless another entry must come first. */
void reconcile_repeat_config(struct group *g);
/* Takes one step towards proposing a log entry that splits the replication group, merges it with
 * another, or seals it (stops it before a merge). The callback `run` produces the entry. No log
 * entry may follow such an entry until it is applied, so writes to the group wait meanwhile. Call
 * this repeatedly until the entry is proposed. */
void reconcile_propose_exclusive(struct group *g, void (*run)(void *ctx, struct view *v));
/* The same for an entry that requires a group without transactions. */
void reconcile_drain_and_propose(struct group *g, void (*run)(void *ctx, struct view *v));

/* ---- creating and deleting this node's replicas (replica_lifecycle.c) ---- */
/* Stops this node's replica of group `g`, because `g` is being merged into the group `merged_into`.
 * That group takes over the hash slots and data with the entry at its log index `at`. */
void replica_merge_into(struct group *g, struct group *merged_into, uint64_t at);
/* Opens all replicas that are recorded in the storage engine, at startup and before the WAL is
 * replayed. On the first start of an initial node, creates the initial replicas.
 * Returns false with a message in `error` on failure. */
bool replicas_open(struct node *n, char *error, size_t error_size);
/* Handles a request (CREATE frame) from a member of a replication group to create a replica of that
 * group on this node. The new replica starts empty and waits for a snapshot. */
void replica_on_create(struct peer *p, struct bytes payload);
/* Handles the reply that the replica can never be created. Returns false if it is malformed. */
[[nodiscard]] bool replica_on_dropped(struct peer *p, struct bytes payload);
/* Sends a request to create a replica to a node that is a member of the replication group but has
 * no replica of it yet. Repeats the request at most every 250 ms. */
void replica_send_create(struct group *g, struct group_peer *gp);
/* Called after a replication group (`ctx`) has been split in two and the new group's metadata
 * (`child`) is durable. Opens and starts this node's replica of the new group. */
void replica_on_split_child(void *ctx, struct shard *s, const struct shard_record *child);
/* Stops this node's replica of the group. replica_lifecycle_tick later deletes its data and writes
 * a tombstone (a durable marker that the replica was deleted). */
void replica_drop(struct group *g);
/* Frees the state of a replica creation that is in progress, if there is one. */
void replica_free_creation(struct group *g);
/* Periodic check that stops this node's replica if the cluster's metadata shows that it was removed
 * from its group, and continues deleting the data of a removed replica. */
void replica_lifecycle_tick(struct group *g);

/* ---- this node's copy of the cluster map, the record of all nodes and groups (map_sync.c) ---- */
/* Loads this node's copy of the cluster map from the file "ring" at startup. A missing or damaged
 * file is ignored. Returns false with a message in `error` if the file cannot be opened. */
bool ring_load(struct node *n, char *error, size_t error_size);
/* Returns false with a message if this node's map has a version that it cannot read. */
bool ring_check_version(const struct node *n, char *error, size_t error_size);
/* Writes the cluster map to disk and blocks until it is done. Returns 0 or a negative errno. */
int ring_save_now(struct node *n);
void ring_free(struct node *n);
/* Applies one entry (a node, a replication group or settings) to this node's copy of the cluster
 * map, the cluster-wide metadata. An entry that is not newer than the local one is ignored. */
void ring_apply_row(struct node *n, const struct ring_row *row);
/* Called when this node's replica of the metadata group (`ctx`) has stored an internal key-value
 * record. If the record is an entry of the cluster map (the list of nodes and groups), applies it
 * to the in-memory copy of that map. */
void ring_row_stored(void *ctx, struct bytes suffix, struct bytes value);
/* Periodic work for the cluster map (the record of all nodes and groups): saves a changed copy to
 * disk in the background, proposes the first map of a new cluster, and keeps this node's addresses
 * in the map up to date. */
void ring_tick(struct node *n);
/* Appends to `out` a message that requests from another node all entries of the cluster map (the
 * record of nodes and groups) that are newer than this node's copy. */
void ring_put_request(const struct node *n, struct buf *out);
/* Records the version number (epoch) of another node's copy of the cluster's metadata, and requests
 * the newer entries if that copy is ahead of this node's. */
void ring_on_peer_epoch(struct peer *p, uint64_t epoch);
/* Requests the peer's map, unless this node has fetched it since the two last lost contact. */
void ring_catch_up_with(struct peer *p);
/* Call it when the connection to the peer is new, or the silence of either node ends. */
void ring_on_peer_return(struct peer *p);
/* Returns true if this node has the maps of a majority of the nodes, and is still in contact with
 * those nodes. It then has every change of a setting that a client has seen confirmed. */
bool ring_is_confirmed(struct node *n);
/* Returns true if the peer has yet to report the last change of users, parameters or code, and its
 * connection to this node is older than that change. */
[[nodiscard]] bool ring_peer_lacks_rules(const struct peer *p);
/* Returns true if that change may have been confirmed without the peer. That connection must then
 * be closed before another of its frames is handled. */
[[nodiscard]] bool ring_peer_has_missed_rules(const struct peer *p);
/* Replies to another node's request for the entries of the cluster's metadata that changed after a
 * given version number (epoch). */
void ring_on_request(struct peer *p, struct bytes payload);
/* Applies the entries of the cluster's metadata that another node has sent to this node's copy.
 * Applies none if any entry is invalid. */
void ring_on_rows(struct peer *p, struct bytes payload);
/* Appends to `out` the entries of the cluster's metadata that changed after version (epoch)
 * `above`, each prefixed by its length. A version of 0 selects all entries. */
void ring_put_rows(struct node *n, uint64_t above, struct buf *out);
/* Sends the internal command SYNOD MAP, which operates on the cluster's metadata, to the leader of
 * the group that stores the metadata (group 0). `arg` holds the `count` arguments after MAP. The
 * callback `done` is called exactly once with the result. */
void ring_send_command(struct node *n, const struct bytes *arg, uint32_t count,
                       router_done_fn *done, void *ctx);
struct wire_join ring_describe_self(const struct node *n);
/* Asks group 0 to add the described node to the cluster map, or to update its row. */
void ring_send_join(struct node *n, const struct wire_join *w, router_done_fn *done, void *ctx);

/* ---- sending a snapshot to a new or lagging replica (snapshot_transfer.c) ---- */
/* Starts, continues and times out the group's snapshot transfers, both outgoing and incoming. */
void transfer_tick(struct group *g);
/* Cancels the snapshot transfer to member `gp`, if there is one. */
void transfer_stop(struct group *g, struct group_peer *gp);
/* Cancels all of the group's outgoing and incoming snapshot transfers. */
void transfer_end(struct group *g);
/* Returns the first log index that must be retained so that the receivers of the snapshots in
 * progress can catch up afterwards. Returns UINT64_MAX if no snapshot is being sent. */
uint64_t transfer_floor(const struct group *g);
/* Handlers for the SNAP_BEGIN, SNAP_CHUNK and SNAP_ACK frames of a snapshot transfer. They borrow
 * `payload` for the call. */
void transfer_on_begin(struct peer *p, struct bytes payload);
void transfer_on_chunk(struct peer *p, struct bytes payload);
void transfer_on_ack(struct peer *p, struct bytes payload);
/* Fills in the snapshot that the local replica is receiving. Leaves `out` alone without one. */
void transfer_describe_incoming(const struct group *g, struct wire_transfer *out);
/* Returns the snapshot that the member on `node` is receiving, as far as this replica knows. */
struct wire_transfer transfer_progress(struct group *g, uint16_t node);
/* Returns true if the member on `node` is known to be sending a snapshot to another member. */
bool transfer_is_sender(struct group *g, uint16_t node);

#endif
