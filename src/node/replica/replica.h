/* seat: one replica at work. Paxos, its records in the log, its shard (group.c); its leaderships
 * (term.c); commands evaluated on it (evaluate.c); its key table: locks (txn_locks.c), watches and
 * waiters (key_watchers.c).
 *
 * For `call`, which brings it commands, and `fleet`, which makes, moves and ends it. It knows no
 * client, no request and no other seat; what it has to tell goes through struct seat_hooks.
 *
 * It promises: what evaluate.c answers may leave once its hold is HOLD_READY, and is then on disk
 * at a majority and not stale; HOLD_NOT_DONE means that it never will be done. */
#ifndef SYNOD_NODE_REPLICA_REPLICA_H
#define SYNOD_NODE_REPLICA_REPLICA_H

#include "node/core/memory_budget.h"
#include "node/core/time_slice.h"
#include "node/replica/group.h"
#include "node/replica/lock_order.h"
#include "node/replica/snapshot_pin.h"

struct timeline;

struct replica_hooks {
    void (*map_row)(void *group, struct bytes suffix, struct bytes value); /* applied, or found */
    void (*split_applied)(void *group, struct shard *s,
                          const struct shard_record *child); /* of a split */
    /* Before a valid entry is applied. False: it is a merge that cannot be followed here. */
    bool (*can_apply)(struct group *g, const struct paxos_entry *e);
    void (*member_left)(struct group *g, struct group_peer *gp);
    uint64_t (*log_needed)(const struct group *g); /* from this position on, behind snapshots */
    waits_wake *wake;                              /* a key was written that this one waits for */
    void (*txn_ended)(struct group *g, struct txn_id id);
    void (*job_written)(struct node *n);
    void (*slots_changed)(struct node *n);
    void (*unreadable)(struct node *n); /* the store */
    void (*on_timer)(struct timer *timer);
};

/* ---- consistency_check.c ---- */
enum consistency { CONSISTENCY_UNKNOWN, CONSISTENCY_SAME, CONSISTENCY_DIFFERENT };
void consistency_check(struct group *g, struct group_peer *gp, const struct wire_state *s);
void consistency_reset(struct group *g); /* it has another state now */

/* ---- snapshot_freeze.c ---- */
/* At the leader of a group. Before and after one of a cut's commands is evaluated. */
void group_freeze_before_command(struct group *g);
void group_freeze_after_command(struct group *g);
bool group_is_frozen(struct group *g);                                    /* replies are held */
bool group_freeze_delays(struct group *g, const struct reply_barrier *h); /* this one is */
void group_freeze_tick(struct group *g);
void group_freeze_term_end(struct group *g);

/* ---- term.c ---- */
void group_term_begin(struct group *g);
void group_term_end(struct group *g);
void group_past_terms_tick(struct group *g);
void group_record_proposal_result(struct group *g, const struct paxos_entry *e, bool valid);
int64_t group_time_ms(struct group *g);
struct reply_barrier group_barrier(struct group *g, uint64_t seen_position, bool wrote);
enum barrier_state group_barrier_state(struct group *g, const struct reply_barrier *h);

/* ---- group.c ---- */
void group_emit(void *ctx, const struct paxos_effect *fx); /* ctx: the group; paxos' sink */
void group_window_grow(struct group *g, uint32_t wanted);
void group_window_fit(struct group *g, const struct paxos_event *ev); /* room for the event */
void group_set_campaigning(struct group *g, bool campaigning);        /* counted */
void group_free_learns(struct node *n); /* after the log: it forgets its reads */
/* whole: what the payload is a part of, if it may be kept; else NULL. */
void group_message(struct group *g, struct bytes payload, struct shared_buf *parent_buf,
                   uint16_t from);
void group_synced(struct group *g, uint64_t lsn);
void group_end_iteration(struct group *g); /* proposes the open batch, asks for reads */
void group_step(struct group *g, struct paxos_event *ev);
void group_release_dead_ballot(struct group *g); /* that binds a replica which does not lead */
void group_config_changed(struct group *g);      /* looks whether the configuration changed */
/* Time has passed for its machine. */
void group_paxos_tick(struct group *g);

/* ---- retention.c ---- */
void group_note_chosen_hint(struct group *g, uint64_t chosen, uint64_t wal_lsn);
void group_flush_done(void *ctx, struct shard *s, int error);
uint64_t group_durable_chosen(struct group *g);
uint64_t group_majority_durable(struct group *g);
uint64_t group_all_durable(struct group *g, bool all);
bool group_wal_covers_applied(
    const struct group *g); /* all that is applied is in this node's log, on disk */
void group_update_wal_floor(struct group *g);
bool group_flush(struct group *g); /* starts one, if it may and there is something to flush */
void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s);
/* ns that what a replica here shows may be behind its leader; UINT64_MAX: nobody knows. */
uint64_t group_staleness(struct group *g);

/* ---- key_watchers.c ---- */
/* Leader: a key was written to, or any may have been; or who waits is to ask again. */
void replica_wake_key(struct group *g, struct bytes key);
void replica_wake_all(struct group *g);
/* Leader: an evaluation of this command has written. */
void replica_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a);
void replica_wrote_key(struct group *g, struct bytes key);
/* Leader, while node->stale is wanted: who caches what the node's view has just changed is to be
 * told. `touched`: keys (blobs) that scripts wrote to. Returns the round for which the writer
 * waits. */
uint64_t replica_invalidate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            struct bytes touched, uint64_t writer);
void replica_invalidate_key(struct node *n, struct bytes key, uint64_t writer);
/* A client, as all nodes can name it. */
static inline uint64_t replica_writer_id(uint16_t node, uint64_t client)
{
    return (uint64_t)node << 56 | client;
}

/* ---- open.c ---- */
bool group_open(struct group *g, const struct shard_record *r, char *error, size_t error_size);
void group_stop(struct group *g); /* the machine is gone; the shard stays */
bool group_open_shard(struct group *g, char *error, size_t error_size);
void group_restore(struct group *g, const struct wal_record *r);
void group_start(struct group *g);
void group_free(struct group *g);
void group_skip_wal_before_snapshot(struct group *g); /* once the log is open */
void group_install_begin(struct group *g);
void group_installed(struct group *g, const struct paxos_config *config); /* the shard is open */

/* ---- members.c ---- */
bool group_can_write(struct group *g);    /* an evaluation that writes may be started */
bool group_serves(const struct group *g); /* leads; evaluates commands, if group_begins too */
/* It does not serve yet, but will once it has learnt what its predecessors chose. Others send it
 * commands already; if it refused one and did the next, the first could not be sent again. */
bool group_is_elected(const struct group *g);
/* A command may be evaluated now. Not while the leadership is handed over: it could be lost with
 * the old era, where the successor can simply be asked. */
bool group_accepts_commands(const struct group *g);
uint16_t group_leader_node(const struct group *g); /* 0: unknown */
/* Returns true if this node leads the group or is in contact with its last known leader. */
bool group_leader_is_reachable(const struct group *g);
struct group_peer *group_peer(struct group *g, uint16_t node); /* NULL: neither a member nor room */
/* Leader: the leadership goes to that replica, once all that was evaluated is proposed. */
void group_hand_over(struct group *g, uint16_t replica);
void group_hand_over_to_best(
    struct group *g); /* the leadership, to whoever is there and has most of the log */
uint16_t group_preferred_leader(const struct group *g); /* the node that is to lead; 0: no matter */
void group_peer_needs_snapshot(struct group *g,
                               struct group_peer *gp); /* leader: it needs a snapshot */
bool group_member_is_reachable(const struct group *g, uint16_t node);
bool group_has_majority(const struct group *g); /* of its voters is reachable from this node */
/* Do the cluster's clients take this node for the master of that group's slots? */
bool group_master_is_local(const struct group *g);
/* 0: not known. */
uint16_t group_node_of(const struct group *g, uint16_t replica);
/* A replica that is not in its configuration spoke from there. */
void group_note_non_member(struct group *g, uint16_t replica, uint16_t node);
/* The node that clients of a cluster are told of. */
uint16_t group_master(const struct group *g);

/* ---- rebuild.c ---- */
/* The state of the replica here is not to be relied on; why, in a few words ("its store cannot be
 * read"). It gives the leadership away and gets the state of a peer, once some other replica could
 * lead; until then it stays as it is. May be called at any time, and again. */
void group_rebuild(struct group *g, const char *reason);
void rebuild_lost(struct group *g, const char *reason); /* and it cannot follow the log any more */
/* The store failed to read something of the group's. True: somebody else can be asked, and is about
 * to lead. */
bool rebuild_on_read_error(struct group *g);
/* It was elected, and the store cannot say what a leader must know: it serves nothing, and resigns
 * once some other replica could lead. */
void rebuild_on_election_error(struct group *g);
void rebuild_reset(struct group *g); /* it has another state now, or none */
void rebuild_tick(struct group *g);

/* ---- evaluate.c ---- */
#define REPLY_MAX                                                                                  \
    (64u << 20) /* bytes of one command's reply in one group: it travels in one frame */
#define ERR_DISK_FULL                                                                              \
    "OOM the disk of the leader is nearly full: writes are refused until there is room; reads "    \
    "and deletes go on"
/* Evaluates a command at the group led here; the reply is appended to `out`, to leave when *hold is
 * fulfilled; it has `room` bytes at most, REPLY_MAX if nobody else knows better. Its notices are in
 * the node's view. But for RAN_DONE nothing was appended, and nothing happened. */
enum eval_result {
    EVAL_DONE,
    EVAL_CACHE_MISS,   /* the node's view says what to fetch */
    EVAL_LOCKED,       /* a script came to a key that a transaction has; again later */
    EVAL_CROSS_GROUP,  /* it came to a key that is not the group's */
    EVAL_NEEDS_CREDIT, /* the reply takes node->reply_wanted bytes, more than there is room for */
    EVAL_RETRY_LATER, /* a split is under way; or the store cannot be read, and another will lead */
    EVAL_LONG_RUNNING, /* it takes long: offload.c has it done */
    EVAL_BLOCKED,      /* nothing is there for it yet (blocked.c) */
};
/* What a command came to on another thread, while its keys were locked. */
struct offload_result {
    const struct view *view;
    struct bytes effects; /* none, if it was refused */
    struct buf *reply;    /* seat_run takes it */
};
struct eval_options {
    uint8_t version; /* RESP */
    uint8_t db;
    bool block; /* read the disk rather than miss */
    size_t reply_credit;
    uint32_t user_id;  /* of who asks (redis/acl/users.h) */
    uint64_t writer;   /* seat_writer; 0: no client */
    bool long_running; /* it is known to take long: RAN_LONG as soon as may be */
    bool cheap_only;   /* RAN_LONG unless it is light (slice_light) */
    const struct offload_result *offloaded;         /* it is not evaluated, for it was; or NULL */
    struct staged_string *staged_string;            /* what is written of it already, or NULL; */
    const struct write_set_staging *staged_effects; /* ... of its effects */
    struct lock_wait *wait; /* RAN_LOCKED: receives the key that stopped a script; or NULL */
};
enum eval_result replica_evaluate(struct group *g, const struct command *cmd,
                                  const struct cmd_args *a, struct eval_options o, struct buf *out,
                                  struct reply_barrier *barrier);
/* Reads what is applied here, at a replica that does not lead. False: it would take the disk;
 * nothing was appended. */
bool replica_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           struct eval_options o, struct buf *out);
/* Why the view refused; effects_max: bytes. */
void replica_reply_refused(struct reply *out, const struct view *v, size_t effects_max);
void replica_reply_io_error(struct reply *out); /* the engine did */
bool replica_rejects_disk_full(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a);
/* Of the turn's slice, what an evaluation on the reactor has taken. */
void replica_charge_slice(struct node *n, const struct command *cmd, const struct view *v);
/* For INFO: a command was evaluated over this view. */
void replica_count_command(struct node *n, const struct command *cmd, const struct view *v);
/* The command of this view has ended. How many bytes its reply takes, or may take; it is refused if
 * there is no room for them. `before`: what v->reply held then. */
size_t replica_reply_bytes_needed(struct view *v, size_t before);
/* If it takes long it needs no locks on another thread. */
bool replica_is_offloadable_read(const struct command *cmd);
/* What it may compute on the reactor (struct view); UINT64_MAX: it cannot be done elsewhere. */
uint64_t replica_inline_ns_max(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a);
/* node_equip for a view on another thread. The caller releases the users when that is done. */
struct users *replica_prepare_offload_view(struct node *n, uint32_t user_id, struct view *v);

/* ---- hot_keys.c ---- */
#define SAMPLE_EVERY 128 /* of so many evaluations one is looked at */
void sample_command(struct node *n, const struct command *cmd, const struct cmd_args *a,
                    uint64_t began);
void sample_chosen(struct group *g);
void hot_keys_decay(struct node *n); /* and sorts usage.hot, the hottest first */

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
/* Lines of text, each ending in a line feed, and then a reply: as one array. */
void trace_put_lines(struct reply *out, struct bytes text, struct bytes reply);

/* ---- txn_locks.c ---- */
/* Of a transaction that begins now. */
struct txn_id txn_new_id(struct node *n);
uint64_t txn_age(struct node *n);
/* Begins one of that age, with the locks of a command of this group alone. NULL: it must wait.
 * claim: see lock_order.h; a command that has waited keeps the age of its claim. */
struct lock_owner *txn_lock_local(struct group *g, uint64_t age, const struct command *cmd,
                                  const struct cmd_args *a, struct lock_claim **claim);
/* Adds sound lock items to an owner from txn_lock_here. Returns false if it must wait. */
bool txn_lock_more_local(struct group *g, struct txn_id id, uint64_t age, struct bytes items,
                         struct lock_claim **claim);
/* May it be evaluated, or must it wait? came: when the asker's request came to this node.
 * claim: see lock_order.h; NULL if the caller will not wait, which a LOCK always does. */
bool txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                 uint64_t arrived_at, struct lock_claim **claim);
void txn_after_evaluate(struct group *g, const struct command *cmd, const struct cmd_args *a);
bool txn_term_begin(struct group *g); /* false: the store cannot be read */
void txn_term_end(struct group *g);
bool txn_allowed_when_sealed(const struct group *g, const struct command *cmd);
/* Nobody is prepared here, and nothing is locked. If not, none begins for a while. */
bool txn_drain(struct group *g);
/* txn_quiet for a split or a merge, which calls it repeatedly. Transactions that began before the
 * first call get up to 10 s to finish, and the group stays open meanwhile. */
bool txn_drain_for_reshape(struct group *g);
/* The split or merge is applied: transactions may begin again. */
void txn_drain_end(struct group *g);

/* ---- txn_follower.c ---- */
/* Who is prepared, as a replica knows that does not lead. */
void txn_row_applied(void *ctx, struct shard *s, struct bytes key, struct bytes value,
                     bool deleted);
void txn_prepared_reset(struct group *g);
/* READONLY: a transaction that was answered may have effects there that are not done yet. */
bool txn_allows_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a);

#endif
