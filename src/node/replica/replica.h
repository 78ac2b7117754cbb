/* One replica of a replication group: its Paxos state machine, WAL records and data (group.c), its
 * terms as leader (term.c), command execution (evaluate.c), transaction locks (txn_locks.c), and
 * keys that clients WATCH or block on (key_watchers.c).
 *
 * The router module passes commands to a replica, and the cluster module creates, moves and drops
 * it. A replica has no access to clients, requests or other replicas; it notifies higher modules
 * through struct replica_hooks.
 *
 * Guarantee: each reply from replica_evaluate has a barrier, the conditions that it waits for. The
 * reply may be sent once the barrier is BARRIER_READY. Its data is then durable on a majority and
 * not stale. BARRIER_NOT_DONE means that the command will never take effect.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_REPLICA_H
#define SYNOD_NODE_REPLICA_REPLICA_H

#include "node/core/memory_budget.h"
#include "node/core/time_slice.h"
#include "node/replica/group.h"
#include "node/replica/lock_order.h"
#include "node/replica/snapshot_pin.h"

struct read_index;
struct read_usage;
struct timeline;

struct replica_hooks {
    /* Called for each record of the cluster map (the table of nodes, groups and settings) that the
     * replica applies from its log, or finds on disk when it is opened. */
    void (*map_row)(void *group, struct bytes suffix, struct bytes value);
    /* Called after the group's hash slots were divided between it and a new group. `child`
     * describes the new group's local replica. */
    void (*split_applied)(void *group, struct shard *s, const struct shard_record *child);
    /* Called before the replica applies a committed log entry that changes data. Returns false if
     * the entry merges two groups and this replica cannot perform that merge. */
    bool (*can_apply)(struct group *g, const struct paxos_entry *e);
    void (*member_left)(struct group *g, struct group_peer *gp);
    /* Returns the oldest log index that must be kept for the receivers of snapshots. */
    uint64_t (*transfer_floor)(const struct group *g);
    bool (*any_above)(const struct group *g, bool (*lacks)(const struct group *)); /* repair.h */
    waits_wake *wake; /* a key that a blocked client waits for was written */
    /* pubsub_publish and pubsub_is_confirmed (frontend/pubsub/pubsub_bus.h) */
    int64_t (*publish)(struct node *n, struct bytes messages, struct bytes stamps,
                       struct message_receipt *receipt);
    bool (*is_confirmed)(struct node *n, struct message_receipt *receipt);
    /* losses_announce and losses_discard (frontend/pubsub/losses.h) */
    void (*announce)(struct node *n, struct bytes messages);
    void (*discard)(struct node *n, struct bytes messages);
    void (*txn_ended)(struct group *g, struct txn_id id);
    void (*slots_changed)(struct node *n);
    void (*unreadable)(struct node *n);      /* a read from the storage engine failed */
    bool (*may_flush)(const struct node *n); /* groups_have_room_for_flush */
    /* repair_restart, repair_stop and repair_on_read_error (groups/repair.h) */
    void (*restart_repair)(struct group *g);
    void (*stop_repair)(struct group *g);
    void (*read_failed)(struct group *g);
    void (*on_timer)(struct timer *timer);
};

/* ---- consistency_check.c ---- */
enum consistency { CONSISTENCY_UNKNOWN, CONSISTENCY_SAME, CONSISTENCY_DIFFERENT };
/* Compares the data checksum that another replica has reported with the local replica's. If the
 * local replica is the one that has diverged, starts replacing its data with a peer's. */
void consistency_check(struct group *g, struct group_peer *gp, const struct wire_state *s);
void consistency_reset(struct group *g); /* discards all results; call after a snapshot install */

/* ---- snapshot_freeze.c ---- */
/* The leader calls these two functions before and after it executes one of the internal commands
 * that create a database snapshot. They maintain the freeze, a short period in which the leader
 * delays replies. */
void group_freeze_before_command(struct group *g);
void group_freeze_after_command(struct group *g, const struct command *cmd);
/* Adjusts the barrier of the reply to such a command, which the freeze does not delay. */
void group_freeze_exempt(const struct command *cmd, struct reply_barrier *barrier);
/* Returns true if a database snapshot is being taken. The leader must not split or merge the group
 * meanwhile, and should not change its members or hand it over. */
bool group_is_reserved(struct group *g);
/* Returns true if this waiting reply must be delayed further, because the leader briefly withholds
 * replies while a cluster-wide database snapshot is created. */
bool group_freeze_delays(struct group *g, const struct reply_barrier *h);
void group_freeze_tick(struct group *g);
void group_freeze_term_end(struct group *g);

/* ---- term.c ---- */
void group_term_begin(struct group *g);
void group_term_end(struct group *g);
void group_past_terms_tick(struct group *g);
/* Returns true if the barrier's term ended more than GROUP_PROPOSAL_RESULT_SOON ago. */
bool group_result_is_overdue(const struct group *g, const struct reply_barrier *h);
/* Resolves writes that were in flight when this node stopped leading. For a newly committed log
 * entry, records whether it is the one that this node had proposed at that index and was applied,
 * so that the waiting clients get the correct reply. */
void group_record_proposal_result(struct group *g, const struct paxos_entry *e, bool valid);
/* Returns the group's current Unix time in ms, against which its keys' expiry times are compared.
 * It is never earlier than the timestamps in the group's log. */
int64_t group_time_ms(struct group *g);
/* Returns the Unix time of the node's commit clock. The group's next entry, and everything that a
 * later message of this node causes, will have at least this time. */
int64_t group_commit_ms(struct group *g);
/* Returns the conditions (the barrier) that must hold before the reply to a just-executed command
 * may be sent. `seen_position` is the last log index that the command depends on. Also schedules
 * the replication of a write or, for a read, the check that this node is still the leader. */
struct reply_barrier group_barrier(struct group *g, uint64_t seen_position, bool wrote);
/* Like group_barrier, for a read that needs no such check. */
struct reply_barrier group_confirmed_barrier(const struct group *g, uint64_t seen_position);
/* Returns the state of a command's delayed reply: it may be sent (READY), it must wait (WAIT), the
 * command certainly had no effect (NOT_DONE), or the command is a write whose outcome is unknown
 * because this node stopped leading (UNKNOWN). */
enum barrier_state group_barrier_state(struct group *g, const struct reply_barrier *h);

/* ---- group.c ---- */
/* Performs one action that the Paxos state machine requests, such as sending a message, writing to
 * the WAL or applying a committed entry. `ctx` is the group. */
void group_emit(void *ctx, const struct paxos_effect *fx);
void group_window_grow(struct group *g, uint32_t wanted);
/* Enlarges the in-memory buffer of recent log entries, so that the Paxos state machine has enough
 * space to process the event; `ev` may be NULL. */
void group_window_fit(struct group *g, const struct paxos_event *ev);
void group_set_campaigning(struct group *g,
                           bool campaigning); /* maintains node->replicas.campaigning */
/* Returns false, and logs an error, if the message is too large to be sent. */
bool group_fits_frame(struct group *g, const struct paxos_message *m);
/* Requests the chosen entries that the local replica lacks from another replica. */
void group_fetch(struct group *g, uint16_t replica);
/* Handles a Paxos message from node `from`. If `parent_buf` is not NULL, it contains `payload`, and
 * entry values reference it instead of being copied. */
void group_message(struct group *g, struct bytes payload, struct shared_buf *parent_buf,
                   uint16_t from);
/* Notifies the group's Paxos state machine that its WAL records up to sequence number `lsn` (in
 * Paxos's own numbering) are now on disk. */
void group_synced(struct group *g, uint64_t lsn);
/* Does the leader's work at the end of an event loop iteration: confirms that it was still the
 * leader for the iteration's reads, proposes the iteration's writes as one log entry, and starts
 * any requested membership change or leadership transfer. */
void group_end_iteration(struct group *g);
/* Makes the leader propose an entry soon, without effects if no command writes, so that the group's
 * commit timestamp (shard->commit_ts) reaches the present. Returns false if this replica cannot
 * write now, or the cluster has no commit timestamps yet. */
bool group_propose_mark(struct group *g);
/* Passes one event, such as a message or a timeout, to the group's Paxos state machine, and
 * performs the actions that it requests. */
void group_step(struct group *g, struct paxos_event *ev);
/* Makes a follower stop following a leader or candidate whose replica is known to have been deleted
 * from its node, so that a new leader can be elected. */
void group_release_dead_ballot(struct group *g);
/* Updates the group's cached list of members from the Paxos state machine after a membership
 * change. */
void group_config_changed(struct group *g);
/* Runs the due timeouts of the group's Paxos state machine and schedules the next one. An idle
 * (quiescent) group gets no further timer. */
void group_paxos_tick(struct group *g);

/* ---- retention.c ---- */
void group_note_chosen_hint(struct group *g, uint64_t chosen, uint64_t wal_lsn);
void group_flush_done(void *ctx, struct shard *s, int error);
/* Returns this replica's durable commit index: the log index up to which it would still know, after
 * a crash, that the entries are committed. */
uint64_t group_durable_chosen(struct group *g);
/* Returns the log index up to which a majority of the voters would still know, after a crash, that
 * the entries are committed. */
uint64_t group_majority_durable(struct group *g);
/* Returns the log index up to which every replica that stores data has the committed entries on
 * disk. If `all` is set, witnesses (voters without data) count too. Members on dead or removed
 * nodes are ignored. Returns 0 if no replica with data remains. */
uint64_t group_all_durable(struct group *g, bool all);
bool group_wal_covers_applied(
    const struct group *g); /* true if all applied entries are durable in the local WAL */
/* Recomputes the oldest log index of this group that the node's write-ahead log must still keep. */
void group_update_wal_floor(struct group *g);
/* Call if the group's entries keep the WAL over its quota, and no flush could be started. */
void group_relieve_wal(struct group *g);
/* Call once the engine durably marks the replica as installing a snapshot. Recovery then no longer
 * needs its chosen entries. */
void group_release_before_snapshot(struct group *g);
/* Measures the WAL's write rate once per second. Returns true if the floors of all groups should
 * then be updated. */
bool retention_review(struct node *n);
/* Returns the time in which the recent writes would fill the room for this node's WAL. */
uint64_t retention_window_ms(const struct node *n);
/* Returns for how long a node may stay away and still catch up from the log: the shortest window of
 * a reachable node, and at most the dead-node timeout. */
uint64_t retention_absence_limit_ms(struct node *n);
/* Frees the flushes that are remembered for a witness. Call it when the shard is replaced. */
void group_forget_witness_starts(struct group *g);
/* Starts a flush of the group's memtable. Returns false if a flush is not allowed now or there is
 * nothing to flush. */
bool group_flush(struct group *g);
void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s);
/* Returns an upper bound, in ns, on how far the local replica's data lags behind its leader;
 * UINT64_MAX if no bound is known. */
uint64_t group_staleness(struct group *g);

/* ---- key_watchers.c ---- */
/* At the leader, replica_wake_key wakes the clients that are blocked (for example in BLPOP) on a
 * key that was just written. replica_wake_all wakes all blocked clients, for example when any key
 * may have changed or this node has stopped leading. */
void replica_wake_key(struct group *g, uint8_t db, struct bytes key);
void replica_wake_all(struct group *g);
/* Returns a cluster-wide id for a client, made of its node's position and its client id. */
static inline uint64_t replica_writer_id(uint16_t node, uint64_t client)
{
    return (uint64_t)node_position(node) << 55 | client;
}
/* Returns the position of the node in such an id. */
static inline uint16_t replica_writer_position(uint64_t writer)
{
    /* A client id has 53 bits, and an unordered request sets the highest bit of `client`. */
    return writer >> 55 & 0xff;
}

/* Moves the messages of node->view to the group's outbox, which orders them by the keys that the
 * effects change. `publisher` may be NULL. Updates the barrier. */
void replica_publish(struct group *g, struct bytes effects, const struct publisher *publisher,
                     struct reply_barrier *barrier);

struct write_origin { /* all zero for a leader's own write */
    const struct command *command;
    const struct cmd_args *args;
    uint64_t writer;                   /* replica_writer_id; 0: no client */
    const struct publisher *publisher; /* may be NULL */
};
/* The end of every write at a leader. Call it once the effects of node->view have joined the batch.
 * Notifies features, WATCH, blocked clients and client-side caches, and queues the view's messages.
 * If there are messages, `barrier` must hold the write's conditions. It receives the further
 * conditions for the writer's reply. */
void replica_wrote(struct group *g, const struct write_origin *o, struct reply_barrier *barrier);

/* ---- report.c ---- */

struct node_evaluation;
/* Passes an evaluation at this leader to node_callbacks.on_evaluation. Fills in its group, its
 * ballot and, unless it is of a pinned state, its position. `seed` is that of its view. */
void replica_report(const struct group *g, struct node_evaluation *e, uint64_t seed);
/* Like replica_report, for the leader's own deletion of expired or evicted data. */
void replica_report_deletions(const struct group *g, const struct view *v);

/* ---- open.c ---- */
/* Opens a replica from its metadata record `r` in the storage engine. The replica takes part in
 * consensus only after group_start. On failure returns false and writes the cause to `error`. */
bool group_open(struct group *g, const struct shard_record *r, char *error, size_t error_size);
/* Stops the replica's part in consensus: frees its Paxos state and the outgoing messages that wait
 * for a WAL write. The replica's stored data stays open. */
void group_stop(struct group *g);
bool group_open_shard(struct group *g, char *error, size_t error_size);
/* Passes the replica's rows of the cluster map to the node, and sets rebuild.map_unreadable. */
void group_read_map(struct group *g);
/* Replays one WAL record at startup. */
void group_restore(struct group *g, const struct wal_record *r);
void group_start(struct group *g);
void group_free(struct group *g);
/* Frees all that the group owns, but keeps its struct and its timer. */
void group_deinit(struct group *g);
/* Prevents WAL entries that precede the replica's last installed snapshot from being sent to
 * followers, because they may never have been committed. Call it once the WAL is open. */
void group_skip_wal_before_snapshot(struct group *g);
void group_install_begin(struct group *g);
/* Resumes the replica's part in consensus after it has installed a snapshot from the leader. The
 * replica's stored data (its shard) must already be open. */
void group_installed(struct group *g, const struct paxos_config *config);
/* Skips the entries that a flush has removed from the overlap (docs/internals/paxos.md, P21). */
void group_skip_to_log_start(struct group *g);

/* ---- members.c ---- */
bool group_can_write(struct group *g); /* true if the leader has capacity for another write */
/* Returns true if this node is the group's leader and its replica can still apply log entries.
 * group_accepts_commands is the stricter test for running a command. */
bool group_serves(const struct group *g);
/* Returns true if this node is likely to lead the group soon: it has won the election but is still
 * fetching earlier leaders' log entries, or it was the last leader and is a candidate again.
 * Forwarded commands must be queued meanwhile: if one were rejected and the next executed, the
 * first could not be resent in order. */
bool group_may_serve_soon(const struct group *g);
/* Returns true if this node leads the group and may execute a command now. It may not while it is
 * transferring the leader role, because the command's outcome could become unknown, whereas the
 * next leader can simply execute it. */
bool group_accepts_commands(const struct group *g);
uint16_t group_leader_node(const struct group *g); /* 0: unknown */
/* Call when a STATE frame says that `node` leads the group. */
void group_note_leader_claim(struct group *g, uint16_t node);
/* Returns true if this node leads the group or is in contact with its last known leader. */
bool group_leader_is_reachable(const struct group *g);
/* Returns this replica's record of the progress of the group's replica on another node, and creates
 * the record if needed. Returns NULL if `node` is this node or is not a member, or if the table of
 * records is full. */
struct group_peer *group_peer(struct group *g, uint16_t node);
/* Makes the leader transfer its role to `replica`, once all writes that it has already executed are
 * proposed to the log. */
void group_hand_over(struct group *g, uint16_t replica);
/* Returns the replica that should take over from this leader, or 0 if none can. A node on probation
 * is the last choice. */
uint16_t group_best_successor(struct group *g);
void group_hand_over_to_best(
    struct group *g); /* to the healthy, connected voter with the longest log */
uint16_t group_preferred_leader(const struct group *g); /* the node that should lead; 0: any */
/* Leader: records that this follower can catch up only by a snapshot. */
void group_peer_needs_snapshot(struct group *g, struct group_peer *gp);
bool group_member_is_reachable(const struct group *g, uint16_t node);
/* Returns true if every member votes, is reachable from this node and has free disk space. A merge
 * is cancelled otherwise, because all members must store its seal. */
bool group_members_can_merge(struct node *n, const struct paxos_config *config);
/* Returns true if this node can reach a majority of the group's voting replicas. */
bool group_has_majority(const struct group *g);
/* Returns true if Redis Cluster clients see this node as the master of the group's slots. */
bool group_master_is_local(const struct group *g);
/* Returns the node that hosts `replica`, or 0 if it is unknown. */
uint16_t group_node_of(const struct group *g, uint16_t replica);
/* Remembers the node of a replica that sent a message but is not in the local membership, so that
 * replies can reach it. */
void group_note_non_member(struct group *g, uint16_t replica, uint16_t node);
/* Returns true if the member's node is removed, or is dead and still unreachable. */
bool group_member_is_gone(const struct group *g, uint16_t node);
/* Returns the node that is shown to Redis Cluster clients as the group's master: the leader if it
 * is known, otherwise the first member. */
uint16_t group_master(const struct group *g);

/* ---- rebuild.c ---- */
/* Marks the local replica's data as possibly damaged (suspect); `reason` is a short clause for the
 * server log and is copied. Once another replica could lead, this one gives up any leader role and
 * replaces its data with a peer's snapshot. Until then it keeps its data. May be called at any time
 * and repeatedly. */
void group_rebuild(struct group *g, const char *reason);
/* Marks the local replica as so damaged that it can no longer apply log entries. Its data will be
 * replaced with a snapshot from another replica. */
void rebuild_lost(struct group *g, const char *reason);
/* Makes a replica that is not suspect REPLICA_DAMAGED for this reason, or healthy if it is NULL. */
void rebuild_set_damage(struct group *g, const char *reason);
/* Call when the storage engine failed to read the group's data. Marks the replica as damaged, and
 * starts a scan for corrupt files. Returns true if another replica is
 * about to lead, so that the failed command can be retried there. */
bool rebuild_on_read_error(struct group *g);
/* Call when a newly elected leader cannot read from disk the records that it needs (prepared
 * two-phase commit transactions, or the cluster's metadata). The leader then serves no commands,
 * and resigns once another replica could lead. */
void rebuild_on_election_error(struct group *g);
/* Marks the replica as healthy, after its data was replaced or dropped. */
void rebuild_reset(struct group *g);
void rebuild_tick(struct group *g);

/* ---- evaluate.c ---- */
#define REPLY_MAX (64u << 20) /* per command and group, because a reply must fit in one frame */
/* The outcome of trying to execute a command at the group's leader (replica_evaluate). With any
 * result except EVAL_DONE, the command had no effect and produced no reply. */
enum eval_result {
    EVAL_DONE,
    EVAL_CACHE_MISS,   /* data must be read from disk; node->view names the rows */
    EVAL_LOCKED,       /* a script reached a key that a transaction has locked; retry later */
    EVAL_CROSS_GROUP,  /* the command reached a key of another group */
    EVAL_NEEDS_CREDIT, /* the reply needs node->replicas.reply_bytes_needed, more than its credit */
    /* The command must be retried later: the group's hash slots are being split or merged, or a
     * disk read failed and another replica is about to lead. */
    EVAL_RETRY_LATER,
    EVAL_LONG_RUNNING, /* too slow for the event loop; offload it (offload.c) */
    EVAL_BLOCKED,      /* a blocking command found no data (blocked.c) */
};
/* The changes and the reply of a slow write command that ran on a background thread while its keys
 * were locked. */
struct offload_result {
    const struct view *view;
    struct bytes effects; /* the encoded changes; empty if the command was rejected */
    struct buf *reply;    /* replica_evaluate takes over its memory */
    enum failure failure; /* of that reply */
    uint64_t seed;        /* of the random numbers that the command used */
};
struct eval_options {
    struct caller caller;
    uint64_t more_dbs;  /* as in struct request */
    bool block;         /* read from disk synchronously instead of reporting a cache miss */
    bool first_attempt; /* as in struct shard_task */
    uint64_t seed;      /* for the command's random numbers; 0 draws a new one */
    size_t reply_credit;
    uint64_t writer;                   /* replica_writer_id; 0: no client */
    const struct publisher *publisher; /* orders the command's messages; may be NULL */
    bool long_running; /* known to be slow: return EVAL_LONG_RUNNING as early as possible */
    bool is_pipelined; /* earlier commands of its connection have no reply yet */
    bool is_confirmed; /* its sender has confirmed the leadership (paxos_is_confirmed_by) */
    bool has_receipt; /* a write that only publishes must still open a log entry, for its receipt */
    bool must_log;    /* so must a write that changes nothing */
    bool cheap_only;  /* return EVAL_LONG_RUNNING above slice_cheap_ns of work */
    /* The result of a command that has already run on a background thread. If set, the leader
     * applies this result instead of running the command. */
    const struct offload_result *offloaded;
    /* The part of a very large string argument that was replicated in pieces before the command
     * runs, or NULL. */
    struct staged_string *staged_string;
    /* The part of a very large command's writes that was replicated in pieces in advance, still
     * invisible to readers, or NULL. */
    const struct write_set_staging *staged_effects;
    /* Output: if a script stops because it reached a key that a transaction has locked
     * (EVAL_LOCKED), this receives the key. May be NULL. */
    struct lock_wait *wait;
    uint64_t *compute_ns; /* Output: the duration of the evaluation is added to it. */
};
/* Executes a command in a group that this node leads, and appends the reply to `out`. The reply may
 * be sent only once the conditions returned in *barrier hold, for example that the command's writes
 * are committed. The reply has at most o->reply_credit bytes; pass REPLY_MAX for no extra limit.
 * Pub/sub messages that the command published are left in node->view. */
enum eval_result replica_evaluate(struct group *g, const struct command *cmd,
                                  const struct cmd_args *a, const struct eval_options *o,
                                  struct reply *out, struct reply_barrier *barrier);
/* Executes a read on a follower's applied state and appends the reply to `out`. Returns false, with
 * nothing appended, if the read cannot be completed from memory. */
bool replica_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           struct eval_options o, struct reply *out);
/* Like replica_follower_read, for a linearizable read from `conn` that read_index_admits. Adds it
 * to `usage`. Returns EVAL_DONE, EVAL_CACHE_MISS, EVAL_LONG_RUNNING, or EVAL_RETRY_LATER if only
 * the leader can answer. */
enum eval_result replica_index_read(struct group *g, const struct command *cmd,
                                    const struct cmd_args *a, const struct eval_options *o,
                                    const struct read_index *index, struct read_usage *usage,
                                    const struct io_conn *conn, struct reply *out);
/* Writes the error reply for a command that was aborted while it ran, for example because it
 * exceeded a size limit; v->refused holds the cause. `effects_max` is the limit on one command's
 * writes, in bytes. */
void replica_reply_refused(const struct node *n, struct reply *out, const struct view *v,
                           size_t effects_max);
/* Returns the most bytes that this node may reply to `cmd`. Commands between nodes always get
 * REPLY_MAX, because they size their replies without knowing the budget. */
size_t replica_reply_max(const struct node *n, const struct command *cmd);

/* Returns true if the command must be rejected because it needs space and the disks of the
 * group are nearly full (disk_space.h). */
bool replica_rejects_disk_full(const struct group *g, const struct command *cmd,
                               const struct cmd_args *a);
/* Returns true if the command begins a change of keys for a client. Such a command may be delayed,
 * because the cluster's own work does not depend on it. */
bool replica_changes_keys(const struct command *cmd);
/* Deducts the cost of a command that just ran on the event loop from the loop's current time
 * allowance (slice), which keeps each iteration short. */
void replica_charge_slice(struct node *n, const struct command *cmd, const struct view *v);
/* Call after a command has run. Returns the size of its reply in bytes, or an estimate if the reply
 * was cut short. If the reply exceeds its size limit, marks the command as aborted (v->refused).
 * `before` is the size that the reply buffer had before the command. */
size_t replica_reply_bytes_needed(struct view *v, size_t before);
/* Returns true if the command is a read that can run on a background thread without locking its
 * keys. */
bool replica_is_offloadable_read(const struct command *cmd);
/* Returns true for a plain read, which may run again although it has its reply (txn/order.h). */
bool replica_is_repeatable(const struct command *cmd);
/* Call if the evaluation `v` has left out expired data without deleting it. Logs a time at which
 * that data has expired, so that no leader shows it again (G9), and raises *position to the log
 * position that the reply depends on. Returns false if the group cannot write now, in which case
 * the command must not reply. */
bool replica_log_time(struct group *g, const struct command *cmd, const struct cmd_args *a,
                      const struct view *v, uint64_t *position);
/* Makes the group's time at least `time_ms`, for the command `cmd`. Returns false if that needs a
 * log entry, and the group cannot write now. */
bool replica_raise_time(struct group *g, const struct command *cmd, int64_t time_ms);
/* Returns the estimated CPU time in ns that the command may use on the event loop before it is
 * moved to a background thread or, for a script, to its own stack; UINT64_MAX if it cannot be
 * moved. */
uint64_t replica_inline_ns_max(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a);

/* ---- hot_keys.c ---- */
#define SAMPLE_EVERY 128 /* one in this many evaluations is sampled */
/* Counts the keys of a command that this node has run as a member of a batch. */
void sample_keys(struct node *n, const struct command *cmd, const struct cmd_args *a, uint8_t db);
/* Counts the keys and the slot of a command that this node has run as a leader. */
void sample_command(struct node *n, const struct command *cmd, const struct cmd_args *a,
                    uint8_t db);
/* A follower appends the keys of a sampled read to `samples`, which stays small. Its leader passes
 * those bytes to sample_remote_keys. */
void sample_put_keys(struct buf *samples, const struct command *cmd, const struct cmd_args *a,
                     uint8_t db);
void sample_remote_keys(struct node *n, struct bytes samples);
void sample_chosen(struct group *g);
/* Reduces the access scores of the node's hottest (most used) keys as time passes, so that old
 * activity fades, and sorts the keys, hottest first. */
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
 * encoded. trace.c describes the lines. */
void trace_put_lines(struct reply *out, enum trace_form form, struct bytes text,
                     struct bytes reply);

/* ---- txn_locks.c ---- */
/* A LOCK for all keys of a database waits at least this long before the leader rejects it. */
#define TXN_SCAN_WAIT_MIN (200 * MS)
/* These two functions return the id and the start timestamp (age) for a transaction that begins
 * now. The age is a Lamport timestamp; a smaller value means an older transaction, which wins lock
 * conflicts. */
struct txn_id txn_new_id(struct node *n);
uint64_t txn_age(struct node *n);
/* Returns the age for the command of a woken client. It is older than the transactions that its
 * hand-off delays, because those may have locked its other keys meanwhile. */
[[nodiscard]] uint64_t txn_age_after_wakeup(struct node *n);
/* Locks the keys of a single-group command exclusively, on behalf of a new transaction with start
 * timestamp `age`. Returns the record of the lock's owner, or NULL if the command must wait. A
 * command that has already waited keeps the timestamp of its place in the lock queue (`claim`,
 * lock_order.h). */
struct lock_owner *txn_lock_local(struct group *g, uint64_t age, const struct command *cmd,
                                  const struct cmd_args *a, uint8_t db, struct lock_claim **claim);
/* Locks further keys for a command that already holds locks from txn_lock_local. `items` must be a
 * valid encoded list of the keys to lock. Returns false if the command must wait for another
 * transaction. */
bool txn_lock_more_local(struct group *g, struct txn_id id, uint64_t age, struct bytes items,
                         struct lock_claim **claim);
/* Returns true if the command may run now, or false if it must wait for transactions' key locks.
 * `arrived_at` is when the command reached this node. `claim` is its place in the lock queue
 * (lock_order.h), or NULL if the caller will not wait; the internal command that takes a
 * transaction's locks (LOCK) always waits. */
bool txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a, uint8_t db,
                 uint64_t arrived_at, struct lock_claim **claim);
/* Updates the leader's table of key locks after it has executed an internal two-phase commit
 * command, such as a prepare or a commit. Takes the log position of the latest write that the
 * command read, and returns the position that must be chosen before its reply is sent. */
uint64_t txn_after_evaluate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            bool wrote, uint64_t read_position);
/* The part of txn_after_evaluate that a SYNOD LOCK also needs if a pool thread has computed it on
 * the view `v`. It may abort transactions, including that of the request. */
void txn_after_lock(struct group *g, const struct cmd_args *a, const struct view *v);
/* On a newly elected leader, restores from disk the key locks of two-phase commit transactions that
 * are prepared or decided but not yet finished. Returns false if the storage engine cannot be
 * read. */
bool txn_term_begin(struct group *g);
void txn_term_end(struct group *g);
bool txn_allowed_when_sealed(const struct group *g, const struct command *cmd);
/* Returns true if a split, a merge or a planned leader transfer must wait, because it
 * would abort a transaction that began before the first call. Call it at least every 2 s until it
 * returns false, which takes at most 10 s. The group keeps accepting transactions meanwhile. */
bool txn_delays_planned_change(struct group *g);
/* Returns true if txn_delays_planned_change allows txn_drain, and a drain could succeed. */
bool txn_may_drain(struct group *g);
/* Clears the group of transactions before its hash slot range is split or merged. Each call delays
 * new transactions for 500 ms. Returns true if no transaction holds locks in the group any more. */
bool txn_drain(struct group *g);
/* Lets transactions begin in the group again, after they were paused for a split or merge of its
 * hash slot range. */
void txn_drain_end(struct group *g);
/* Returns true if searches have paused for expiry, and the earlier ones have ended. */
bool txn_awaits_expiry(const struct group *g);
/* Call after a step of expiry. Resumes the searches that have paused for it. */
void txn_after_expiry(struct group *g);

/* ---- txn_follower.c ---- */
/* Called whenever the replica applies a change to a stored two-phase commit record. Keeps a
 * follower's set of prepared transactions up to date, so that it serves no reads of their keys. */
void txn_row_applied(void *ctx, struct shard *s, struct bytes key, struct bytes value,
                     bool deleted);
void txn_prepared_reset(struct group *g);
/* Returns the locks of a follower's prepared transactions, or NULL if they cannot be read. */
const struct lock_table *txn_prepared_at_follower(struct group *g);
/* Returns true if a follower may serve this read. Returns false if a prepared transaction has
 * locked the keys, because its client may already have seen the commit while its writes are not yet
 * applied here. */
bool txn_allows_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                              uint8_t db);

#endif
