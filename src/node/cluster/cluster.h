/* fleet: which nodes there are, and which replicas they hold. Founding and joining; connections
 * (transport.c); the map (map_sync.c). A dead node's replicas are replaced here: placement_driver.c
 * gives it up and writes into the map where they shall live, each group's leader makes it so
 * (reconcile.c), by a new replica (replica_lifecycle.c) and a snapshot (snapshot_transfer.c).
 *
 * For `front`, which shows it, and the turn. It promises: what was decided is in the map or in a
 * group's log, so whoever leads next goes on; only how long a node has been silent is counted anew.
 */
#ifndef SYNOD_NODE_CLUSTER_CLUSTER_H
#define SYNOD_NODE_CLUSTER_CLUSTER_H

#include "node/router/request.h"

struct cluster_hooks {
    void (*users_changed)(struct node *n, struct bytes row); /* the map has others */
    void (*job_frame)(struct peer *p, struct bytes payload);
    bool (*pubsub_frame)(struct peer *p, struct bytes payload); /* false: malformed */
    void (*peer_lost)(struct peer *p); /* the connection on which these came */
    void (*fill_report)(struct node *n, struct wire_report *r); /* what the node says of itself */
};

/* ---- availability.c ---- */
/* Records a row of the peer's STATE frame. The group need not be known here yet. */
void availability_record(struct peer *p, uint32_t group, bool leads);
void availability_forget(struct peer *p); /* forgets all of the peer's rows */
/* Returns the reachable node that serves the group now, or 0. */
uint16_t availability_serving_node(const struct group *g);
/* Returns the leader to report to operators, or 0 if the group is unavailable. For up to a second
 * between two leaders this is still the previous one, provided that it is reachable. */
uint16_t availability_leader(const struct group *g);
void availability_tick(struct node *n); /* logs what changed */

/* ---- handshake.c ---- */
#define TEXT_SECRET_MISMATCH                                                                       \
    "the two nodes do not have the same secret: give all the same --secret-file"
void handshake_begin_auth(struct node *n, struct io_conn *c, struct peer_auth *auth,
                          bool outgoing); /* it begins */
void handshake_accept(struct node *n, struct io_conn *c);
struct peer_auth *handshake_auth_of(const struct node *n,
                                    const struct io_conn *c); /* of one that is there */
void handshake_reject(struct node *n, struct io_conn *c);
/* Returns true at most once in 10 s. A refused node dials again and again, so its refusal is logged
 * only then. */
bool handshake_may_warn(struct node *n);
void handshake_remove(struct node *n, const struct io_conn *c); /* it is a peer now, or gone */
void handshake_free(struct node *n);

/* ---- placement_driver.c ---- */
void placement_driver_tick(struct node *n);
void placement_driver_on_state(struct node *n, uint16_t node,
                               const struct wire_state *s); /* a leader's row */
void placement_driver_free(struct node *n);
void placement_driver_describe_plan(struct node *n,
                                    struct buf *out); /* what would be moved, for people */
uint64_t placement_driver_group_keys(const struct node *n,
                                     uint32_t group); /* as its leader last said */
uint64_t placement_driver_group_load(const struct node *n, uint32_t group);

/* ---- bootstrap.c ---- */
void node_start_participating(struct node *n);
void node_on_id_assigned(struct node *n); /* the node's id is known now */
/* At the start. False: `error` says why. */
bool identity_open(struct node *n, bool *fresh, char *error, size_t error_size);
void ring_bootstrap(struct node *n);

/* ---- health.c ---- */
void health_tick(struct node *n);
void health_rebalance_leaders(struct node *n);

/* ---- join.c ---- */
bool join_start(struct node *n, char *error, size_t error_size);
void join_tick(struct node *n);
void join_free(struct node *n);
void join_on_request(struct node *n, struct io_conn *c, struct bytes payload);
void join_conn_lost(struct node *n, struct io_conn *c);
void join_free_requests(struct node *n);

/* ---- map_log.c ---- */
/* Logs how a group's row of the cluster map differs from the previous one. */
void map_log_group(struct node *n, const struct ring_group *old, const struct ring_group *row);

/* ---- merge.c ---- */
bool merge_report(struct group *g);    /* any replica: tells the keeper of one that is done */
void merge_reconcile(struct group *g); /* leader: steps toward a merge, either side */
/* A valid DATA entry is about to be applied. False: it is a merge that cannot be followed. */
bool merge_before_apply(struct group *g, const struct paxos_entry *e);

/* ---- disk_rollback.c ---- */
bool rollback_detect(const struct node *n, const struct peer *p, const struct wire_hello *h);
void rollback_reject_peer(struct node *n, struct io_conn *c, struct peer *p);
/* Another node refuses this one. False: for something else. */
bool rollback_on_rejected(struct node *n, struct peer *p, const char *text);
/* Its disk (disk: as it is known; 0: not) and its life are written down; peers_noted follows. */
void rollback_record_peer(struct node *n, const struct peer *p, const struct wire_hello *h,
                          uint64_t disk);
bool rollback_records_durable(const struct node *n); /* all of them are on disk */
void rollback_free(struct node *n);

/* ---- transport.c ---- */
#define TEXT_VERSION_TOO_OLD                                                                       \
    "the cluster has been upgraded beyond this node: start it with the newer synod, and without "  \
    "--hold-level"
void peers_start(struct node *n);
void peer_update(struct node *n, uint16_t id); /* its row is new or changed */
void peers_tick(struct node *n);
bool peers_changed(struct node *n); /* since the last call: silence, connections, support */
void peers_free(struct node *n);
extern const struct io_handler peer_in_handler;
void peers_on_records_durable(struct node *n); /* what was said in HELLOs is on disk */

/* ---- reconcile.c ---- */
void reconcile(struct group *g);
/* Sends SYNOD MAP what number... to the keeper, about this group. */
void reconcile_send(struct group *g, const char *subcommand, const uint64_t *number, uint32_t count,
                    router_done_fn *done);
void reconcile_on_reply(void *ctx, struct parsed_reply result); /* that all of them end with */
/* One step toward an entry that stands alone: writes wait until it is applied. */
void reconcile_propose_exclusive(struct group *g, void (*run)(void *ctx, struct view *v));

/* ---- replica_lifecycle.c ---- */
void replica_merge_into(struct group *g, struct group *merged_into,
                        uint64_t at);                               /* its slots are heir's now */
bool replicas_open(struct node *n, char *error, size_t error_size); /* at start, before the log */
void replica_on_create(struct peer *p, struct bytes payload);
void replica_send_create(struct group *g,
                         struct group_peer *gp); /* leader: you are to have a replica */
void replica_on_split_child(void *ctx, struct shard *s, const struct shard_record *child);
void replica_drop(struct group *g);
void replica_free_creation(struct group *g);
void replica_lifecycle_tick(struct group *g);

/* ---- map_sync.c ---- */
bool ring_load(struct node *n, char *error, size_t error_size); /* at start */
int ring_save_now(struct node *n); /* blocking; 0 or a negative errno */
void ring_free(struct node *n);
void ring_apply_row(struct node *n, const struct ring_row *row);
void ring_row_stored(void *ctx, struct bytes suffix, struct bytes value);
void ring_tick(struct node *n);
void ring_put_request(const struct node *n,
                      struct buf *out); /* "which rows do you have that I lack?" */
void ring_on_peer_epoch(struct peer *p, uint64_t epoch);
void ring_on_request(struct peer *p, struct bytes payload);
void ring_on_rows(struct peer *p, struct bytes payload);
void ring_put_rows(struct node *n, uint64_t above, struct buf *out);
/* Sends a SYNOD MAP command (words after MAP) to the keeper; done is called once. */
void ring_send_command(struct node *n, const struct bytes *arg, uint32_t count,
                       router_done_fn *done, void *ctx);

/* ---- snapshot_transfer.c ---- */
void transfer_tick(struct group *g);
void transfer_stop(struct group *g, struct group_peer *gp); /* the one to this member */
void transfer_end(struct group *g);                         /* all of the group's, both ways */
uint64_t transfer_floor(const struct group *g); /* positions from here on are needed after one */
void transfer_on_begin(struct peer *p, struct bytes payload);
void transfer_on_chunk(struct peer *p, struct bytes payload);
void transfer_on_ack(struct peer *p, struct bytes payload);
struct transfer_progress {
    int percent;
    uint64_t bytes, ms; /* sent so far, in this time */
};
/* Of a snapshot on its way to the node. False: there is none. */
bool transfer_progress(struct group *g, uint16_t node, struct transfer_progress *out);

#endif
