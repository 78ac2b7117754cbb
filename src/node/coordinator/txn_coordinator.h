/* The coordinator's state for one attempt at a transaction over several groups. This header is
 * internal to the coordinator module:
 *
 * - txn_coordinator.c runs the lifecycle, sends requests to the groups and replies to the client.
 * - txn_plan.c determines the keys to lock and their groups.
 * - txn_eval.c evaluates the commands.
 * - txn_interactive.c handles transactions opened by BEGIN, whose commands arrive one by one.
 *
 * All functions run on the event loop thread, except transaction_run. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H

#include "node/coordinator/coordinator.h"
#include "node/coordinator/txn_queue.h"
#include "redis/internal/participant.h"
#include "shard/remote_rows.h"
#include "txn/twopc.h"

/* A key or internal record that the transaction must lock. */
struct txn_lock_item {
    /* points into the request's arguments or the transaction's `token`, unless `owned` */
    struct bytes key;
    uint8_t mode; /* enum lock_mode */
    uint32_t part;
    uint32_t round;   /* the last locking round that requested this lock or a stronger mode */
    uint32_t used_in; /* number of the last evaluation that accessed this key */
    bool owned;       /* `key` is a private copy, which is freed with the transaction */
};

/* The coordinator's state for one group that participates in the transaction. */
struct txn_participant {
    uint32_t group;
    /* A position in the group's log. A replica that has applied it has everything that the
     * transaction read or prepared in this group. */
    uint64_t read_position;
    uint64_t token;
    /* sequence number of the latest request; replies to earlier ones are ignored */
    uint64_t request_seq;
    uint64_t requested_at; /* time in ns at which the last request was sent to this group */
    /* The last request that the two-phase commit state machine issued for this group (enum
     * txn_effect_type). TXN_FX_RETRY resends it. */
    uint8_t last_effect;
    bool commit, resend;
    struct buf items, watches, effects;
    /* Bytes of the encoded lock list `items` that have been sent so far. A long list is sent in
     * several LOCK requests. */
    size_t items_requested;
    /* A range of rows [lo, hi) that the next LOCK request should also read; empty if none. */
    struct buf lo, hi;
    bool reverse;
    /* The transaction locks all keys of this group, for a command such as KEYS or SCAN. */
    bool scans;
    /* if `scans`: one of the group's slots (big-endian), which names the group lock */
    uint8_t slot[2];
};

/* State for detecting that a transaction holds locks while one group does not reply. The
 * coordinator then releases the locks and retries (txn_stall.c). */
struct txn_stall {
    /* time in ns at which this attempt got its first lock; 0 if it has none */
    uint64_t locked_since;
    /* time in ns of the last liveness probe to the groups that have not replied */
    uint64_t probed_at;
    uint32_t probes;  /* number of liveness probes still waiting for a reply */
    uint32_t count;   /* number of this request's attempts that have stalled */
    bool stalled;     /* this attempt stalled while it waited for `group` */
    bool locks_first; /* this attempt locks `group` alone before it locks the other groups */
    uint32_t group;
    struct buf items; /* the encoded locks that the stalled attempt had requested in `group` */
};

/* The evaluation of a transaction's current command (txn_eval.c, txn_offload.c). */
struct txn_evaluation {
    uint64_t loop_ns; /* total time in ns that its evaluations have taken on the event loop */
    /* Number of locked keys that the current evaluation accessed before its first unlocked key. */
    uint32_t keys_used;
    /* number of locks requested for keys that were discovered at run time */
    uint32_t keys_discovered;
    /* The current evaluation accessed keys that are not locked yet. The current locking round
     * requests them. */
    bool needs_locks;
    bool discovers_keys; /* the command discovers its keys while it runs, as a script does */
    /* the command takes too long for the event loop and runs on a worker thread */
    bool long_running;
    /* An abort was requested while `offload` was set. It is carried out afterwards. */
    bool abort_pending;
    /* Not NULL while the evaluation runs on a worker thread or waits for a time slice. */
    struct txn_offload *offload;
    /* For an interactive transaction: its write set before the current evaluation, so that the
     * evaluation can be undone. */
    struct view_mark mark;
    /* The random generator's state before the evaluation, so that a repeated evaluation accesses
     * the same keys. */
    struct prng random;
};

/* The copy of a large value between groups that is in progress (txn_copy.c). */
struct txn_copy {
    struct buf row, lo, hi, staged;
    uint32_t from, to;
};

/* The client's side of a transaction that BEGIN opened (txn_interactive.c). */
struct txn_interactive {
    /* The client's session. NULL once the client has disconnected or has sent COMMIT or
     * ROLLBACK. */
    struct session *session;
    /* the current command is waiting for the client's earlier commands to finish */
    bool command_waiting;
    uint64_t wait_until, keepalive_at;
};

/* One attempt at a cross-group transaction. A retry is a new object with a new id. */
struct transaction {
    struct list link; /* in the node's list of transactions that it coordinates */
    struct node *node;
    struct timer timer;
    /* The client's request. NULL once the reply is sent or a retry has taken the request over. */
    struct request *r;
    struct txn_id id;
    uint64_t start, began_at, tried_at, deadline, begin_at, resend_at;
    /* Time in ns, set when PREPARE is first sent. It extends the deadline, so that a commit that
     * starts late can still finish. */
    uint64_t commit_until;
    /* Earlier attempts; requests to groups that await a reply; and extra rounds of fetching locks
     * or rows. */
    uint32_t tries, in_flight, fetches;
    bool begun, over, retryable, watch_failed, allowed_on_full_disk;
    /* This attempt retries an EXEC with an idempotency token after a watched key changed. It
     * replies nil, unless the token shows that the EXEC has already been executed. */
    bool nil;
    /* Its entry in the queue for contended keys (txn_queue.h), or NULL if it has none. */
    struct queue_entry *queued;
    struct txn machine;
    struct txn_stall stall;
    struct txn_part *state;
    struct txn_participant *part;
    uint32_t parts, part_capacity;
    struct map part_of; /* maps a group id to its index in `part`, plus 1 */
    struct txn_lock_item *item;
    uint32_t items, item_capacity;
    /* Key of the internal record that the transaction also locks, such as the record of its
     * idempotency token (txn_row_key); empty if there is none. */
    struct buf token;
    struct remote_rows *rows;
    int64_t now_ms;
    uint64_t seed;        /* random seed, the same for every evaluation of this attempt */
    bool undeclared_keys; /* a script or a scan accessed keys that the command did not declare */
    struct txn_evaluation eval;
    uint32_t evaluations;
    /* Maps the hash of a collection to how often a row of it had to be fetched from its leader. */
    struct map missed;
    struct buf reply, error, messages;
    uint32_t expired; /* number of expired keys that the transaction's writes delete */
    struct txn_copy copy;
    struct txn_trace *trace; /* NULL unless the client requested TRACE output */
    /* The following fields are for an interactive transaction, which BEGIN opens and whose commands
     * arrive one by one. */
    struct view *view; /* the uncommitted writes of its commands; NULL if it is not interactive */
    struct txn_interactive interactive;
    uint32_t round; /* number of the current locking round; each command starts a new one */
};

/* Returns true for an interactive transaction that is waiting for its client's next command. */
static inline bool transaction_idle(const struct transaction *t)
{
    return t->view && !t->r && !t->over && t->machine.phase == TXN_EVALUATING;
}

/* Determines the transaction's keys and lock modes from the request's arguments, and assigns the
 * keys to groups by the current cluster map (txn_plan.c). */
void transaction_plan(struct transaction *t);
/* Fills t->item with the transaction's keys and lock modes, without assigning them to groups. It is
 * the first step of transaction_plan and may be called before it. */
void transaction_plan_keys(struct transaction *t);
/* For an interactive transaction: adds the keys of its current command to the keys that it
 * locks. */
void transaction_plan_command(struct transaction *t);
/* Adds a key that was discovered during evaluation to the current locking round, or raises the
 * key's lock mode. */
void transaction_plan_key(struct transaction *t, struct bytes key, enum lock_mode mode);
/* Adds a lock on all keys of one group, for a command such as KEYS or SCAN. `page` identifies the
 * batch of keys that the scan needs next, and thereby the group (redis/command/scan_txn.h). */
void transaction_plan_scan(struct transaction *t, struct bytes page);
/* Returns the index of the group in the transaction's participants (t->part). Adds the group,
 * without any keys, if it is not a participant yet. */
uint32_t transaction_plan_group(struct transaction *t, uint32_t group);
/* Adds a lock on the record of the idempotency token that the client sent with COMMIT. */
void transaction_plan_token(struct transaction *t);
/* Encodes the locks that the current locking round needs from participant `part` into that
 * participant's `items` buffer. */
void transaction_put_items(struct transaction *t, uint32_t part);
/* Encodes all of the transaction's locks, from every round, into the `items` buffers of their
 * participants. */
void transaction_put_all_items(struct transaction *t);
/* Returns the index of the group in t->part, or t->parts if the group is not a participant. */
uint32_t transaction_part_of(const struct transaction *t, uint32_t group);
/* Returns the transaction's lock entry for a user key, or NULL if it has none. */
struct txn_lock_item *transaction_item_of(const struct transaction *t, struct bytes key);

/* Evaluates the transaction's command over the rows fetched from the leaders (txn_eval.c).
 * Depending on the result, it then fetches missing locks or rows, starts the commit, or replies. */
void transaction_evaluate(struct transaction *t);
/* Requests the locks of the current locking round from all their groups in parallel. A group that
 * was last contacted before `confirm_before` (a time in ns; 0 disables this) also gets a request,
 * to confirm that its locks are still held. Returns false if no request was sent. */
bool transaction_lock_round(struct transaction *t, uint64_t confirm_before);
/* Creates t->view, which buffers the writes of an interactive transaction until COMMIT. */
void transaction_open_view(struct transaction *t);
/* The three steps of evaluating a transaction on a worker thread. transaction_prepare_view sets up
 * `v` on the event loop, transaction_run executes the command on the worker, and
 * transaction_offload_done handles the result on the event loop. `v` is t->view for an interactive
 * transaction, and a new view otherwise. */
void transaction_prepare_view(struct transaction *t, struct view *v);
void transaction_run(struct transaction *t, struct view *v);
void transaction_offload_done(struct transaction *t, struct view *v);

/* ---- txn_offload.c ---- */
/* Postpones the transaction's evaluation to a later time slice of the event loop. */
void transaction_yield(struct transaction *t);
/* Starts the evaluation of a long-running transaction on a worker thread. */
void transaction_offload(struct transaction *t);
/* Frees the state of an offloaded or postponed evaluation, when the node shuts down. */
void transaction_offload_free(struct transaction *t);

/* ---- txn_coordinator.c ---- */
/* Creates an attempt with a new transaction id. `r` is its request, or NULL for BEGIN. */
struct transaction *transaction_new(struct node *n, struct request *r);
/* Frees the transaction if it has ended and no request to a group is still in flight. */
void transaction_free_if_over(struct transaction *t);
/* Passes an event (enum txn_event_type) about participant `part` to the two-phase commit state
 * machine, and carries out the resulting effects. */
void transaction_event(struct transaction *t, uint8_t event, uint32_t part);
/* Aborts a transaction that cannot be executed and releases its locks. transaction_reject sends the
 * client the error that is already in t->reply, and transaction_reject_with sends `error`.
 * transaction_retry starts a new attempt instead, unless the transaction is interactive or past its
 * deadline. */
void transaction_reject(struct transaction *t);
void transaction_reject_with(struct transaction *t, const char *error);
void transaction_retry(struct transaction *t);
/* Sends t->reply to the client as the reply to the current command, and detaches the request. */
void transaction_reply(struct transaction *t);

/* Sends participant `part` a LOCK request without new keys, bypassing the state machine. The
 * request confirms the existing locks and reads the rows [lo, hi) if that range is not empty.
 * `done` receives `t` as its context and must decrement t->in_flight. */
void transaction_read(struct transaction *t, uint32_t part, struct bytes lo, struct bytes hi,
                      router_done_fn *done);
/* Ensures that the transaction's timer fires no later than node time `at`, in ns. */
static inline void transaction_tick_at(struct transaction *t, uint64_t at)
{
    timer_set(&t->node->timers, &t->timer, at);
}
/* Attaches request `r` to the transaction, which executes it and replies to it. `r` may be NULL. */
void transaction_attach_request(struct transaction *t, struct request *r);
/* Returns true if the transaction's request must wait for earlier requests of the same client. */
static inline bool transaction_must_wait(const struct transaction *t)
{
    return t->r->client && request_must_wait_in_pipeline(t->r->client, t->r);
}

/* Copies a large value to another slot in pieces, for COPY or RENAME, and then evaluates the
 * transaction again (txn_copy.c). `row` is the key, reported missing by the evaluation, that
 * describes the copy (redis/internal/staged_copy.h). */
void transaction_copy(struct transaction *t, struct bytes row);

/* ---- txn_stall.c: releases the locks of a transaction that waits too long for one group ---- */
/* Records that a request is being sent to participant `part`, and arms the stall timeout. */
void transaction_stall_on_request(struct transaction *t, uint32_t part);
/* Records that a group has granted a LOCK request. The stall timeout applies from the first
 * grant. */
void transaction_stall_on_grant(struct transaction *t);
/* Checks whether a group has left a request without a reply for too long while the transaction
 * holds locks. If so, aborts the attempt, or probes the group if the transaction is interactive.
 * Sets the transaction's timer for the next check. */
void transaction_stall_tick(struct transaction *t);
/* Passes the stall count and the stalled group from attempt `t` to its retry `next`. */
void transaction_stall_carry_over(struct transaction *t, struct transaction *next);
/* If the previous attempt stalled on a group, or a participant's leader is unreachable, starts this
 * attempt by locking only that group and returns true. Otherwise returns false, and the caller
 * locks all groups at once. Call it after transaction_plan. */
bool transaction_lock_stalled_first(struct transaction *t);
/* After transaction_lock_stalled_first has obtained the first group's locks, requests the locks of
 * all other groups. Returns false if there is nothing left to lock. */
bool transaction_lock_others(struct transaction *t);

/* Schedules the deletion of a finished transaction's decision record in its primary group.
 * Deletions are sent in batches (txn_gc.c). */
void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id);

/* Returns the client that owns the interactive transaction (txn_interactive.c). */
const struct client *txn_session_client(const struct session *s);
/* Marks an interactive transaction as aborted by the server. The error text `why` is copied, and
 * the client's commands receive it until COMMIT or ROLLBACK. */
void txn_session_aborted(struct session *s, const char *why);
/* For an interactive transaction: starts the waiting command once the client's earlier commands
 * have finished. While the transaction is idle, periodically confirms that its locks are still
 * held. */
void txn_session_tick(struct transaction *t);

/* Convert a transaction id to and from its text form, node.incarnation.sequence (txn_list.c).
 * txn_put_name appends to `out`. txn_get_name returns false if `name` is malformed. */
void txn_put_name(struct buf *out, struct txn_id id);
bool txn_get_name(struct bytes name, struct txn_id *id);
/* Returns the transaction's phase as a static string, for TXN LIST and TXN STATUS. */
const char *txn_phase_name(const struct transaction *t);

/* Starts recording the transaction's steps for TRACE (txn_trace.c). The other txn_trace functions
 * may be called only if t->trace is set. */
void txn_trace_begin(struct transaction *t);
/* Shares the trace of attempt `t` with its retry `next`. */
void txn_trace_retry(const struct transaction *t, struct transaction *next);
/* Releases this attempt's reference to the trace. The last release sends the pending reply. */
void txn_trace_end(struct transaction *t);
/* Sends the traced reply to the client if it has been delayed for 2 s, even if some steps are
 * unfinished. Otherwise sets the transaction's timer. */
void txn_trace_tick(struct transaction *t);
/* Detaches the client's request from the trace at shutdown, so that no reply is sent. */
void txn_trace_drop(struct transaction *t);
/* Records in the trace that the internal command `name`, such as "synod|lock", is sent to
 * participant `part`. Returns the step number for txn_trace_response, or 0 if the trace is full. */
uint32_t txn_trace_request(struct transaction *t, uint32_t part, const char *name);
void txn_trace_response(struct transaction *t, uint32_t step, uint32_t part,
                        struct parsed_reply result, struct bytes report);
void txn_trace_eval_begin(struct transaction *t);
void txn_trace_eval_end(struct transaction *t, const char *outcome);
/* Records that the reply to `r` is ready. The reply is sent together with the trace once all
 * participants have finished, or after 2 s. */
void txn_trace_client_reply(struct transaction *t, struct request *r);

#endif
