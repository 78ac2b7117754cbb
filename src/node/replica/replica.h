/* One replica of a group: its Paxos state machine, WAL records and shard (group.c), its leader
 * terms (term.c), command evaluation (evaluate.c), transaction locks (txn_locks.c), and watched and
 * awaited keys (key_watchers.c).
 *
 * The router module passes commands to a replica, and the cluster module creates, moves and drops
 * it. A replica has no access to clients, requests or other replicas; it notifies higher modules
 * through struct replica_hooks.
 *
 * Guarantee: a reply from replica_evaluate may be sent once its barrier is BARRIER_READY. Its data
 * is then durable on a majority and not stale. BARRIER_NOT_DONE means that the command will never
 * take effect. Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_REPLICA_H
#define SYNOD_NODE_REPLICA_REPLICA_H

#include "node/core/memory_budget.h"
#include "node/core/time_slice.h"
#include "node/replica/group.h"
#include "node/replica/lock_order.h"
#include "node/replica/snapshot_pin.h"

struct timeline;

struct replica_hooks {
    /* A cluster map row was applied, or was found when the replica was opened. */
    void (*map_row)(void *group, struct bytes suffix, struct bytes value);
    /* The group was split; `child` describes the new group's replica. */
    void (*split_applied)(void *group, struct shard *s, const struct shard_record *child);
    /* Called before a valid data entry is applied. Returns false for a merge that this replica
     * cannot apply. */
    bool (*can_apply)(struct group *g, const struct paxos_entry *e);
    void (*member_left)(struct group *g, struct group_peer *gp);
    /* Returns the first log position that running snapshot transfers need. */
    uint64_t (*log_needed)(const struct group *g);
    waits_wake *wake; /* a key that a blocked client waits for was written */
    void (*txn_ended)(struct group *g, struct txn_id id);
    void (*job_written)(struct node *n);
    void (*slots_changed)(struct node *n);
    void (*unreadable)(struct node *n); /* a read from the storage engine failed */
    void (*on_timer)(struct timer *timer);
};

/* ---- consistency_check.c ---- */
enum consistency { CONSISTENCY_UNKNOWN, CONSISTENCY_SAME, CONSISTENCY_DIFFERENT };
/* Compares the state checksum in a peer's report with the local one. Starts a rebuild if the local
 * replica is the one that has diverged. */
void consistency_check(struct group *g, struct group_peer *gp, const struct wire_state *s);
void consistency_reset(struct group *g); /* discards all results; call after a snapshot install */

/* ---- snapshot_freeze.c ---- */
/* Call these at the leader before and after it evaluates an internal command of the database
 * snapshot protocol. */
void group_freeze_before_command(struct group *g);
void group_freeze_after_command(struct group *g);
/* true while the leader delays replies for a database snapshot */
bool group_is_frozen(struct group *g);
/* Returns true if a database snapshot's freeze delays the reply behind this barrier. */
bool group_freeze_delays(struct group *g, const struct reply_barrier *h);
void group_freeze_tick(struct group *g);
void group_freeze_term_end(struct group *g);

/* ---- term.c ---- */
void group_term_begin(struct group *g);
void group_term_end(struct group *g);
void group_past_terms_tick(struct group *g);
/* Records, for replies that still wait from an ended leader term, whether this chosen entry is that
 * term's own proposal and was applied. */
void group_record_proposal_result(struct group *g, const struct paxos_entry *e, bool valid);
/* Returns the Unix time in ms by which the group's keys expire. It never precedes the time of the
 * group's log entries. */
int64_t group_time_ms(struct group *g);
/* Returns the barrier for the reply to a command that was just evaluated. `seen_position` is the
 * last log position that the command depends on. Also schedules the proposal of a write, or the
 * leadership confirmation for a read. */
struct reply_barrier group_barrier(struct group *g, uint64_t seen_position, bool wrote);
/* Returns whether the reply may be sent (READY), must wait (WAIT), certainly had no effect
 * (NOT_DONE), or belongs to a write whose outcome was lost with the leadership (UNKNOWN). */
enum barrier_state group_barrier_state(struct group *g, const struct reply_barrier *h);

/* ---- group.c ---- */
/* Executes one effect that the Paxos state machine emits. `ctx` is the group. */
void group_emit(void *ctx, const struct paxos_effect *fx);
void group_window_grow(struct group *g, uint32_t wanted);
/* Enlarges the Paxos log window enough to process the event; `ev` may be NULL. */
void group_window_fit(struct group *g, const struct paxos_event *ev);
void group_set_campaigning(struct group *g,
                           bool campaigning); /* maintains node->replicas.campaigning */
/* Frees unfinished WAL reads for followers. Call it after the WAL is closed, which abandons its
 * reads. */
void group_free_learns(struct node *n);
/* Handles a Paxos message from node `from`. If `parent_buf` is not NULL, it contains `payload`, and
 * entry values reference it instead of being copied. */
void group_message(struct group *g, struct bytes payload, struct shared_buf *parent_buf,
                   uint16_t from);
/* Reports that the group's WAL appends up to Paxos sequence number `lsn` are durable. */
void group_synced(struct group *g, uint64_t lsn);
/* Leader: confirms this loop iteration's reads, proposes the batch of its writes, and starts a
 * requested membership change or hand-over. */
void group_end_iteration(struct group *g);
/* Passes one event to the group's Paxos state machine and executes the resulting effects. */
void group_step(struct group *g, struct paxos_event *ev);
/* Follower: stops following a ballot whose replica has been dropped from its node, so that a new
 * leader can be elected. */
void group_release_dead_ballot(struct group *g);
/* Copies the membership from Paxos after it has changed. */
void group_config_changed(struct group *g);
/* Runs the timeouts of the group's Paxos state machine and schedules the next one, unless the group
 * is quiescent. */
void group_paxos_tick(struct group *g);

/* ---- retention.c ---- */
void group_note_chosen_hint(struct group *g, uint64_t chosen, uint64_t wal_lsn);
void group_flush_done(void *ctx, struct shard *s, int error);
/* Returns the position up to which this replica would know the chosen entries even after a
 * crash. */
uint64_t group_durable_chosen(struct group *g);
/* Returns the position up to which a majority of the voters would know the chosen entries even
 * after a crash. */
uint64_t group_majority_durable(struct group *g);
/* Returns the position up to which every data replica has the chosen entries on disk; `all`
 * includes witnesses. Members on dead or removed nodes are ignored. Returns 0 if no data replica
 * remains. */
uint64_t group_all_durable(struct group *g, bool all);
bool group_wal_covers_applied(
    const struct group *g); /* true if all applied entries are durable in the local WAL */
/* Recomputes the first position of the group that the WAL must retain. */
void group_update_wal_floor(struct group *g);
/* Starts a flush of the group's memtable. Returns false if a flush is not allowed now or there is
 * nothing to flush. */
bool group_flush(struct group *g);
void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s);
/* Returns an upper bound, in ns, on how far the local replica's data lags behind its leader;
 * UINT64_MAX if no bound is known. */
uint64_t group_staleness(struct group *g);

/* ---- key_watchers.c ---- */
/* Leader: wakes the clients that are blocked on a written key. replica_wake_all wakes all blocked
 * clients, for example when any key may have changed or the leadership has ended. */
void replica_wake_key(struct group *g, struct bytes key);
void replica_wake_all(struct group *g);
/* Leader: call after a command has written. Marks its keys as modified for WATCH and wakes the
 * clients that are blocked on them. */
void replica_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a);
void replica_wrote_key(struct group *g, struct bytes key);
/* Leader, if client-side caching is in use: queues invalidations for the keys that the last
 * evaluation (node->view) changed. `touched` lists the keys that scripts wrote, as blobs. Returns
 * the invalidation round that the writer's reply must wait for, or 0. */
uint64_t replica_invalidate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            struct bytes touched, uint64_t writer);
void replica_invalidate_key(struct node *n, struct bytes key, uint64_t writer);
/* Returns a cluster-wide id for a client, made of its node id and its client id. */
static inline uint64_t replica_writer_id(uint16_t node, uint64_t client)
{
    return (uint64_t)node << 56 | client;
}

/* ---- open.c ---- */
/* Opens the replica that record `r` in the storage engine describes. It takes part in Paxos after
 * group_start. On failure returns false and writes the cause to `error`. */
bool group_open(struct group *g, const struct shard_record *r, char *error, size_t error_size);
/* Frees the Paxos state and the messages that wait for the WAL. The shard stays open. */
void group_stop(struct group *g);
bool group_open_shard(struct group *g, char *error, size_t error_size);
/* Replays one WAL record at startup. */
void group_restore(struct group *g, const struct wal_record *r);
void group_start(struct group *g);
void group_free(struct group *g);
/* Keeps WAL entries below the last installed snapshot from being served to followers. Call it once
 * the WAL is open. */
void group_skip_wal_before_snapshot(struct group *g);
void group_install_begin(struct group *g);
/* Resumes Paxos after a snapshot was installed. The shard must be open. */
void group_installed(struct group *g, const struct paxos_config *config);

/* ---- members.c ---- */
bool group_can_write(struct group *g); /* true if the leader has capacity for another write */
/* Returns true if this node is the group's working leader. See also group_accepts_commands. */
bool group_serves(const struct group *g);
/* Returns true if this node has won the election but is still learning the entries of earlier
 * leaders, or if it was the last leader and campaigns again. Forwarded commands must be queued
 * meanwhile: if one were rejected and the next executed, the first could not be resent in order. */
bool group_may_serve_soon(const struct group *g);
/* Returns true if a command may be evaluated now. That excludes a leadership hand-over, because the
 * command's outcome could be lost with the old term, while the successor can simply execute it. */
bool group_accepts_commands(const struct group *g);
uint16_t group_leader_node(const struct group *g); /* 0: unknown */
/* Returns true if this node leads the group or is in contact with its last known leader. */
bool group_leader_is_reachable(const struct group *g);
/* Returns the record for the group's replica on `node`, and creates it if needed. Returns NULL for
 * this node, for a non-member, or if the table is full. */
struct group_peer *group_peer(struct group *g, uint16_t node);
/* Leader: transfers the leadership to `replica` once all evaluated writes are proposed. */
void group_hand_over(struct group *g, uint16_t replica);
void group_hand_over_to_best(
    struct group *g); /* to the healthy, connected voter with the longest log */
uint16_t group_preferred_leader(const struct group *g); /* the node that should lead; 0: any */
/* Leader: records that this follower can catch up only by a snapshot. */
void group_peer_needs_snapshot(struct group *g, struct group_peer *gp);
bool group_member_is_reachable(const struct group *g, uint16_t node);
/* true if this node can reach a majority of the voters */
bool group_has_majority(const struct group *g);
/* Returns true if Redis Cluster clients see this node as the master of the group's slots. */
bool group_master_is_local(const struct group *g);
/* Returns the node that hosts `replica`, or 0 if it is unknown. */
uint16_t group_node_of(const struct group *g, uint16_t replica);
/* Remembers the node of a replica that sent a message but is not in the local membership, so that
 * replies can reach it. */
void group_note_non_member(struct group *g, uint16_t replica, uint16_t node);
/* Returns the node that is shown to Redis Cluster clients as the group's master: the leader if it
 * is known, otherwise the first member. */
uint16_t group_master(const struct group *g);

/* ---- rebuild.c ---- */
/* Marks the local replica's data as suspect; `reason` is a short clause for the log and is copied.
 * Once another replica could lead, this one gives up its leadership and is rebuilt from a snapshot.
 * Until then it keeps its data. May be called at any time and repeatedly. */
void group_rebuild(struct group *g, const char *reason);
/* Like group_rebuild, for a replica that can no longer apply log entries either. */
void rebuild_lost(struct group *g, const char *reason);
/* Call when the storage engine failed to read the group's data; starts a rebuild and a scrub.
 * Returns true if another replica is about to lead, so that the command can be retried there. */
bool rebuild_on_read_error(struct group *g);
/* Call when a newly elected leader cannot read the rows that it needs (prepared transactions or the
 * cluster map). It serves nothing, and resigns once another replica could lead. */
void rebuild_on_election_error(struct group *g);
/* Marks the replica as healthy, after its data was replaced or dropped. */
void rebuild_reset(struct group *g);
void rebuild_tick(struct group *g);

/* ---- evaluate.c ---- */
#define REPLY_MAX (64u << 20) /* per command and group, because a reply must fit in one frame */
#define ERR_DISK_FULL                                                                              \
    "OOM the disk of the group's leader is nearly full: writes are rejected, reads and deletes "   \
    "still work; delete data or add disk space"
/* The result of replica_evaluate. With any result except EVAL_DONE, the command had no effect and
 * produced no reply. */
enum eval_result {
    EVAL_DONE,
    EVAL_CACHE_MISS,   /* data must be read from disk; node->view names the rows */
    EVAL_LOCKED,       /* a script reached a key that a transaction has locked; retry later */
    EVAL_CROSS_GROUP,  /* the command reached a key of another group */
    EVAL_NEEDS_CREDIT, /* the reply needs node->replicas.reply_bytes_needed, more than its credit */
    /* a split or merge is running, or a read failed and the leader will change */
    EVAL_RETRY_LATER,
    EVAL_LONG_RUNNING, /* too slow for the event loop; offload it (offload.c) */
    EVAL_BLOCKED,      /* a blocking command found no data (blocked.c) */
};
/* The result of a write that was evaluated on a pool thread while its keys were locked. */
struct offload_result {
    const struct view *view;
    struct bytes effects; /* the encoded changes; empty if the command was rejected */
    struct buf *reply;    /* replica_evaluate takes over its memory */
};
struct eval_options {
    uint8_t version; /* RESP version */
    uint8_t db;
    bool block; /* read from disk synchronously instead of reporting a cache miss */
    size_t reply_credit;
    uint32_t user_id;  /* the requester's ACL user (redis/acl/users.h) */
    uint64_t writer;   /* replica_writer_id; 0: no client */
    bool long_running; /* known to be slow: return EVAL_LONG_RUNNING as early as possible */
    bool cheap_only;   /* return EVAL_LONG_RUNNING above slice_cheap_ns of work */
    /* if set, apply this result instead of running the command */
    const struct offload_result *offloaded;
    /* the already staged part of a large string argument, or NULL */
    struct staged_string *staged_string;
    /* the already staged part of the effects, or NULL */
    const struct write_set_staging *staged_effects;
    /* on EVAL_LOCKED, receives the key that stopped a script; may be NULL */
    struct lock_wait *wait;
};
/* Evaluates a command in a group that this node leads, and appends the reply to `out`. The reply
 * may be sent once *barrier is ready. It has at most o.reply_credit bytes; pass REPLY_MAX for no
 * extra limit. The command's pub/sub messages are left in node->view. */
enum eval_result replica_evaluate(struct group *g, const struct command *cmd,
                                  const struct cmd_args *a, struct eval_options o, struct buf *out,
                                  struct reply_barrier *barrier);
/* Executes a read on a follower's applied state and appends the reply to `out`. Returns false, with
 * nothing appended, if the read cannot be completed from memory. */
bool replica_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           struct eval_options o, struct buf *out);
/* Writes the error reply for a command whose evaluation was aborted (v->refused). `effects_max` is
 * the limit on one command's writes, in bytes. */
void replica_reply_refused(struct reply *out, const struct view *v, size_t effects_max);
/* the error reply for a failed storage engine read */
void replica_reply_io_error(struct reply *out);
/* Returns true if the command must be rejected because it needs space and the disk is nearly
 * full. */
bool replica_rejects_disk_full(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a);
/* Charges an evaluation that ran on the event loop to the current time slice. */
void replica_charge_slice(struct node *n, const struct command *cmd, const struct view *v);
/* Adds an evaluated command to the INFO counters. */
void replica_count_command(struct node *n, const struct command *cmd, const struct view *v);
/* Call after a command has run. Returns the size of its reply in bytes, or an estimate if the reply
 * was cut short. Marks the view as refused if the reply exceeds its limit. `before` is the size
 * that v->reply had before the command. */
size_t replica_reply_bytes_needed(struct view *v, size_t before);
/* Returns true for a read that can be offloaded to a pool thread without locking its keys. */
bool replica_is_offloadable_read(const struct command *cmd);
/* Returns the estimated CPU time in ns that the command may use on the event loop before it is
 * offloaded; UINT64_MAX if it cannot be offloaded. */
uint64_t replica_inline_ns_max(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a);
/* Like node_prepare_view, for a command that runs on a pool thread. Returns a reference to the ACL
 * users, which the caller releases when the command has finished. */
struct users *replica_prepare_offload_view(struct node *n, uint32_t user_id, struct view *v);

/* ---- hot_keys.c ---- */
#define SAMPLE_EVERY 128 /* one in this many evaluations is sampled */
void sample_command(struct node *n, const struct command *cmd, const struct cmd_args *a,
                    uint64_t began);
void sample_chosen(struct group *g);
/* Ages the weights of the hot keys and sorts them, hottest first. */
void hot_keys_decay(struct node *n);

/* ---- trace.c ---- */
struct timeline *trace_begin(const struct group *g, const struct command *cmd);
void trace_end(struct timeline *t);
void trace_evaluated(struct node *n, struct timeline *t, uint64_t position);
void trace_append(struct group *g, uint64_t position, uint64_t lsn);
void trace_sent(struct group *g, uint64_t last, uint16_t node);
void trace_synced(struct group *g, uint64_t lsn);
void trace_accepted(struct group *g, uint64_t position, uint16_t node);
void trace_chosen(struct group *g, uint64_t position);
void trace_report(const struct group *g, const struct timeline *t, struct buf *out);
/* Writes one RESP array that contains each line of `text`, followed by `reply`, which is already
 * encoded. Every line must end in a newline. */
void trace_put_lines(struct reply *out, struct bytes text, struct bytes reply);

/* ---- txn_locks.c ---- */
/* Return the id and the age for a transaction that begins now. The age is a Lamport timestamp; a
 * smaller value means an older transaction. */
struct txn_id txn_new_id(struct node *n);
uint64_t txn_age(struct node *n);
/* Locks the keys of a single-group command exclusively, as a new transaction of this age. Returns
 * the lock owner, or NULL if the command must wait. A command that has waited keeps the age of its
 * `claim` (lock_order.h). */
struct lock_owner *txn_lock_local(struct group *g, uint64_t age, const struct command *cmd,
                                  const struct cmd_args *a, struct lock_claim **claim);
/* Adds locks to an owner from txn_lock_local. `items` must be a valid encoded list of lock items.
 * Returns false if the request must wait. */
bool txn_lock_more_local(struct group *g, struct txn_id id, uint64_t age, struct bytes items,
                         struct lock_claim **claim);
/* Returns true if the command may be evaluated now, or false if it must wait for transaction locks.
 * `arrived_at` is when the request reached this node. `claim` is its place in the lock queue
 * (lock_order.h), or NULL if the caller will not wait; a LOCK command always waits. */
bool txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                 uint64_t arrived_at, struct lock_claim **claim);
/* Updates the leader's lock table after an internal transaction command was evaluated. */
void txn_after_evaluate(struct group *g, const struct command *cmd, const struct cmd_args *a);
/* Restores the locks of prepared and decided transactions on a new leader. Returns false if the
 * storage engine cannot be read. */
bool txn_term_begin(struct group *g);
void txn_term_end(struct group *g);
bool txn_allowed_when_sealed(const struct group *g, const struct command *cmd);
/* Aborts the group's unprepared transactions and delays new ones for 500 ms. Returns true if no
 * transaction holds locks in the group any more. */
bool txn_drain(struct group *g);
/* txn_drain for a split or a merge, which calls it repeatedly. Transactions that began before the
 * first call get up to 10 s to finish, and the group keeps accepting transactions meanwhile. */
bool txn_drain_for_reshape(struct group *g);
/* Lets transactions begin again, after the split or merge is applied. */
void txn_drain_end(struct group *g);

/* ---- txn_follower.c ---- */
/* Shard callback for each applied transaction record. Keeps a follower's set of prepared
 * transactions up to date. */
void txn_row_applied(void *ctx, struct shard *s, struct bytes key, struct bytes value,
                     bool deleted);
void txn_prepared_reset(struct group *g);
/* Returns true if a follower may serve this read. Returns false if a prepared transaction has
 * locked the keys, because its client may already have seen the commit while its writes are not yet
 * applied here. */
bool txn_allows_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a);

#endif
