/* seat: one replica at work. Paxos, its records in the log, its shard (group.c); its leaderships
 * (term.c); commands evaluated on it (evaluate.c); its key table: locks (txn_locks.c), watches and
 * waiters (key_watchers.c).
 *
 * For `call`, which brings it commands, and `fleet`, which makes, moves and ends it. It knows no
 * client, no request and no other seat; what it has to tell goes through struct seat_hooks.
 *
 * It promises: what evaluate.c answers may leave once its hold is HOLD_READY, and is then on disk at a
 * majority and not stale; HOLD_NOT_DONE means that it never will be done. */
#ifndef SYNOD_NODE_REPLICA_REPLICA_H
#define SYNOD_NODE_REPLICA_REPLICA_H

#include "node/core/memory_budget.h"
#include "node/core/time_slice.h"
#include "node/replica/group.h"
#include "node/replica/lock_order.h"
#include "node/replica/snapshot_pin.h"

struct timeline;

struct seat_hooks {
    void (*map_row)(void *group, struct bytes suffix, struct bytes value); /* applied, or found */
    void (*born)(void *group, struct shard *s, const struct shard_record *newborn); /* of a split */
    /* Before a valid entry is applied. False: it is a merge that cannot be followed here. */
    bool (*follows)(struct group *g, const struct paxos_entry *e);
    void (*member_left)(struct group *g, struct group_peer *gp);
    uint64_t (*log_needed)(const struct group *g); /* from this position on, behind snapshots */
    waits_wake *wake;                              /* a key was written that this one waits for */
    void (*txn_ended)(struct group *g, struct txn_id id);
    void (*job_written)(struct node *n);
    void (*slots_changed)(struct node *n);
    void (*unreadable)(struct node *n); /* the store */
    void (*look)(struct alarm *group_look);
};

/* ---- consistency_check.c ---- */
enum agree_same { AGREE_UNKNOWN, AGREE_SAME, AGREE_OTHER };
void agree_heard(struct group *g, struct group_peer *gp, const struct wire_state *s);
void agree_forget(struct group *g); /* it has another state now */

/* ---- snapshot_freeze.c ---- */
/* At the leader of a group. Before and after one of a cut's commands is evaluated. */
void cut_before(struct group *g);
void cut_after(struct group *g);
bool cut_holds(struct group *g);                       /* replies are held */
bool cut_keeps(struct group *g, const struct hold *h); /* this one is */
void cut_look(struct group *g);
void cut_era_end(struct group *g);

/* ---- term.c ---- */
void group_era_begin(struct group *g);
void group_era_end(struct group *g);
void group_eras_look(struct group *g);
void group_fates_note(struct group *g, const struct paxos_entry *e, bool valid);
int64_t group_time_ms(struct group *g);
struct hold group_hold(struct group *g, uint64_t saw, bool wrote);
enum hold_state group_hold_state(struct group *g, const struct hold *h);

/* ---- group.c ---- */
void group_emit(void *ctx, const struct paxos_effect *fx); /* ctx: the group; paxos' sink */
void group_ring_grow(struct group *g, uint32_t wanted);
void group_ring_fit(struct group *g, const struct paxos_event *ev); /* room for the event */
void group_campaigns(struct group *g, bool does);                   /* counted */
void group_free_learns(struct node *n); /* after the log: it forgets its reads */
/* whole: what the payload is a part of, if it may be kept; else NULL. */
void group_message(struct group *g, struct bytes payload, struct value *whole, uint16_t from);
void group_synced(struct group *g, uint64_t lsn);
void group_turn(struct group *g); /* proposes the open batch, asks for reads */
void group_step(struct group *g, struct paxos_event *ev);
void group_free_dead_ballot(struct group *g); /* that binds a replica which does not lead */
void group_configured(struct group *g);       /* looks whether the configuration changed */
/* Time has passed for its machine. */
void group_tick(struct group *g);

/* ---- retention.c ---- */
void group_hint_note(struct group *g, uint64_t chosen, uint64_t log_lsn);
void group_flush_done(void *ctx, struct shard *s, int error);
uint64_t group_durable_chosen(struct group *g);
uint64_t group_majority_knows(struct group *g);
uint64_t group_held(struct group *g, bool all);
bool group_log_covers(
    const struct group *g); /* all that is applied is in this node's log, on disk */
void group_set_floor(struct group *g);
bool group_flush(struct group *g); /* starts one, if it may and there is something to flush */
void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s);
/* ns that what a replica here shows may be behind its leader; UINT64_MAX: nobody knows. */
uint64_t group_staleness(struct group *g);

/* ---- key_watchers.c ---- */
/* Leader: a key was written to, or any may have been; or who waits is to ask again. */
void seat_wake(struct group *g, struct bytes key);
void seat_wake_all(struct group *g);
/* Leader: an evaluation of this command has written. */
void seat_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a);
void seat_wrote_key(struct group *g, struct bytes key);
/* Leader, while node->stale is wanted: who caches what the node's view has just changed is to be
 * told. `touched`: keys (blobs) that scripts wrote to. Returns the round for which the writer
 * waits. */
uint64_t seat_stale(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    struct bytes touched, uint64_t writer);
void seat_stale_key(struct node *n, struct bytes key, uint64_t writer);
/* A client, as all nodes can name it. */
static inline uint64_t seat_writer(uint16_t node, uint64_t client)
{
    return (uint64_t)node << 56 | client;
}

/* ---- open.c ---- */
bool group_open(struct group *g, const struct shard_record *r, char *error, size_t error_size);
void group_stop(struct group *g); /* the machine is gone; the shard stays */
bool group_open_shard(struct group *g, char *error, size_t error_size);
void group_restore(struct group *g, const struct log_record *r);
void group_start(struct group *g);
void group_free(struct group *g);
void group_trust_log(struct group *g); /* once the log is open */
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
bool group_begins(const struct group *g);
uint16_t group_leader_node(const struct group *g); /* 0: unknown */
/* Returns true if this node leads the group or is in contact with its last known leader. */
bool group_leader_is_reachable(const struct group *g);
struct group_peer *group_peer(struct group *g, uint16_t node); /* NULL: neither a member nor room */
/* Leader: the leadership goes to that replica, once all that was evaluated is proposed. */
void group_hand_over(struct group *g, uint16_t replica);
void group_give_away(
    struct group *g); /* the leadership, to whoever is there and has most of the log */
uint16_t group_home(const struct group *g); /* the node that is to lead; 0: no matter */
void group_peer_lags(struct group *g, struct group_peer *gp); /* leader: it needs a snapshot */
bool group_member_lives(const struct group *g, uint16_t node);
bool group_has_majority(const struct group *g); /* of its voters is reachable from this node */
/* Do the cluster's clients take this node for the master of that group's slots? */
bool group_is_mine(const struct group *g);
/* 0: not known. */
uint16_t group_node_of(const struct group *g, uint16_t replica);
/* A replica that is not in its configuration spoke from there. */
void group_meet(struct group *g, uint16_t replica, uint16_t node);
/* The node that clients of a cluster are told of. */
uint16_t group_master(const struct group *g);

/* ---- rebuild.c ---- */
/* The state of the replica here is not to be relied on; why, in a few words ("its store cannot be
 * read"). It gives the leadership away and gets the state of a peer, once some other replica could
 * lead; until then it stays as it is. May be called at any time, and again. */
void group_rebuild(struct group *g, const char *why);
void rebuild_lost(struct group *g, const char *why); /* and it cannot follow the log any more */
/* The store failed to read something of the group's. True: somebody else can be asked, and is about
 * to lead. */
bool rebuild_unread(struct group *g);
/* It was elected, and the store cannot say what a leader must know: it serves nothing, and resigns
 * once some other replica could lead. */
void rebuild_blind(struct group *g);
void rebuild_over(struct group *g); /* it has another state now, or none */
void rebuild_look(struct group *g);

/* ---- evaluate.c ---- */
#define REPLY_MAX                                                                                  \
    (64u << 20) /* bytes of one command's reply in one group: it travels in one frame */
#define TEXT_FULL                                                                                  \
    "OOM the disk of the leader is nearly full: writes are refused until there is room; reads "    \
    "and deletes go on"
/* Evaluates a command at the group led here; the reply is appended to `out`, to leave when *hold is
 * fulfilled; it has `room` bytes at most, REPLY_MAX if nobody else knows better. Its notices are in
 * the node's view. But for RAN_DONE nothing was appended, and nothing happened. */
enum ran {
    RAN_DONE,
    RAN_MISSED,  /* the node's view says what to fetch */
    RAN_LOCKED,  /* a script came to a key that a transaction has; again later */
    RAN_FOREIGN, /* it came to a key that is not the group's */
    RAN_LARGE,   /* the reply takes node->reply_wanted bytes, more than there is room for */
    RAN_LATER,   /* a split is under way; or the store cannot be read, and another will lead */
    RAN_LONG,    /* it takes long: offload.c has it done */
    RAN_WAITS,   /* nothing is there for it yet (blocked.c) */
};
/* What a command came to on another thread, while its keys were locked. */
struct made {
    const struct view *view;
    struct bytes effects; /* none, if it was refused */
    struct buf *reply;    /* seat_run takes it */
};
struct run_options {
    uint8_t version; /* RESP */
    uint8_t db;
    bool block; /* read the disk rather than miss */
    size_t room;
    uint32_t ticket;                /* of who asks (redis/acl/users.h) */
    uint64_t writer;                /* seat_writer; 0: no client */
    bool lengthy;                   /* it is known to take long: RAN_LONG as soon as may be */
    bool brief;                     /* RAN_LONG unless it is light (slice_light) */
    const struct made *made;        /* it is not evaluated, for it was; or NULL */
    struct content_ahead *ahead;    /* what is written of it already, or NULL; */
    const struct made_ahead *taken; /* ... of its effects */
    struct lock_wait *wait; /* RAN_LOCKED: receives the key that stopped a script; or NULL */
};
enum ran seat_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                  struct run_options o, struct buf *out, struct hold *hold);
/* Reads what is applied here, at a replica that does not lead. False: it would take the disk;
 * nothing was appended. */
bool seat_run_stale(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    struct run_options o, struct buf *out);
/* Why the view refused; effects_max: bytes. */
void seat_reply_refused(struct reply *out, const struct view *v, size_t effects_max);
void seat_reply_failed(struct reply *out); /* the engine did */
bool seat_refuses_full(const struct node *n, const struct command *cmd, const struct cmd_args *a);
/* Of the turn's slice, what an evaluation on the reactor has taken. */
void seat_spend(struct node *n, const struct command *cmd, const struct view *v);
/* For INFO: a command was evaluated over this view. */
void seat_count(struct node *n, const struct command *cmd, const struct view *v);
/* The command of this view has ended. How many bytes its reply takes, or may take; it is refused if
 * there is no room for them. `before`: what v->reply held then. */
size_t seat_reply_wants(struct view *v, size_t before);
/* If it takes long it needs no locks on another thread. */
bool seat_may_read_away(const struct command *cmd);
/* What it may compute on the reactor (struct view); UINT64_MAX: it cannot be done elsewhere. */
uint64_t seat_work_max(const struct node *n, const struct command *cmd, const struct cmd_args *a);
/* node_equip for a view on another thread. The caller releases the users when that is done. */
struct users *seat_equip_away(struct node *n, uint32_t ticket, struct view *v);

/* ---- hot_keys.c ---- */
#define SAMPLE_EVERY 128 /* of so many evaluations one is looked at */
void sample_command(struct node *n, const struct command *cmd, const struct cmd_args *a,
                    uint64_t began);
void sample_chosen(struct group *g);
void sample_cool(struct node *n); /* and sorts usage.hot, the hottest first */

/* ---- trace.c ---- */
struct timeline *trace_begin(const struct group *g, const struct command *cmd);
void trace_end(struct timeline *t);
void trace_evaluated(struct node *n, struct timeline *t, uint64_t position);
void trace_append(struct group *g, uint64_t position, uint64_t lsn);
void trace_sent(struct group *g, uint64_t last, uint16_t node);
void trace_synced(struct group *g, uint64_t lsn);
void trace_accepted(struct group *g, uint64_t upto, uint16_t node);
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
struct lock_owner *txn_lock_here(struct group *g, uint64_t age, const struct command *cmd,
                                 const struct cmd_args *a, struct lock_claim **claim);
/* Adds sound lock items to an owner from txn_lock_here. Returns false if it must wait. */
bool txn_lock_more_here(struct group *g, struct txn_id id, uint64_t age, struct bytes items,
                        struct lock_claim **claim);
/* May it be evaluated, or must it wait? came: when the asker's request came to this node.
 * claim: see lock_order.h; NULL if the caller will not wait, which a LOCK always does. */
bool txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                 uint64_t came, struct lock_claim **claim);
void txn_ran(struct group *g, const struct command *cmd, const struct cmd_args *a);
bool txn_era_begin(struct group *g); /* false: the store cannot be read */
void txn_era_end(struct group *g);
bool txn_answers_sealed(const struct group *g, const struct command *cmd);
/* Nobody is prepared here, and nothing is locked. If not, none begins for a while. */
bool txn_quiet(struct group *g);
/* txn_quiet for a split or a merge, which calls it repeatedly. Transactions that began before the
 * first call get up to 10 s to finish, and the group stays open meanwhile. */
bool txn_quiet_in_turn(struct group *g);
/* The split or merge is applied: transactions may begin again. */
void txn_quiet_end(struct group *g);

/* ---- txn_follower.c ---- */
/* Who is prepared, as a replica knows that does not lead. */
void txn_row_applied(void *ctx, struct shard *s, struct bytes key, struct bytes value,
                     bool deleted);
void txn_prepared_forget(struct group *g);
/* READONLY: a transaction that was answered may have effects there that are not done yet. */
bool txn_may_read(struct group *g, const struct command *cmd, const struct cmd_args *a);

#endif
