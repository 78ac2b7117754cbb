/* The coordinator's state for one attempt at a transaction over several groups. This header is
 * internal to the coordinator module:
 *
 * - txn_coordinator.c runs the lifecycle, sends requests to the groups and replies to the client.
 * - txn_stage.h names its kinds and stages.
 * - txn_plan.c determines the keys to lock and their groups.
 * - txn_eval.c evaluates the commands.
 * - txn_batch.h lets one transaction execute several requests.
 * - txn_script.c runs scripts so that they can pause, including those of a single group.
 * - txn_interactive.c handles transactions opened by BEGIN, whose commands arrive one by one.
 *
 * All functions run on the event loop thread, except transaction_run. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H

#include "base/assert.h"
#include "base/mutant.h"
#include "node/coordinator/coordinator.h"
#include "node/coordinator/batch/txn_batch.h"
#include "node/coordinator/batch/txn_growth.h"
#include "node/coordinator/batch/txn_queue.h"
#include "node/coordinator/state/txn_stage.h"
#include "redis/internal/participant.h"
#include "shard/remote_rows.h"
#include "txn/twopc.h"

#define TXN_ROWS_MAX (128u << 20) /* bytes that a transaction may read */

/* A key or internal record that the transaction must lock. */
struct txn_lock_item {
    /* The key to lock. Unless `owned` is set, its bytes are borrowed from the request's arguments
     * or from the transaction's `token` buffer. */
    struct bytes key;
    uint8_t mode; /* enum lock_mode */
    uint8_t db;
    uint32_t part;
    /* the last batch of lock requests that included this lock or a stronger mode */
    uint32_t round;
    uint32_t used_in;   /* number of the last evaluation that accessed this key */
    uint32_t hash_next; /* in txn_item_index.by_hash: the next item's index plus 1, or 0 */
    bool owned;         /* `key` is a private copy, which is freed with the transaction */
    bool optional;      /* its leader may skip it (lock_args.h) */
    bool skipped;       /* it is not held, and transaction_item_of no longer finds it */
    bool awaited;       /* a client was blocked on the key when it was locked */
};

/* Finds a transaction's lock items without searching them all (txn_plan.c). */
struct txn_item_index {
    uint32_t sorted;    /* this many items, the declared ones, come first and are sorted by key */
    struct map by_hash; /* the later items: maps the hash of a key to an index plus 1 */
    uint32_t round;     /* the batch of lock requests that `in_round` describes */
    uint32_t *in_round; /* the indexes of the items in that batch */
    uint32_t count, capacity;
    struct map by_slot; /* maps the slot of each lock to its participant's index plus 1 */
};

/* The leader term to which a TXN_KIND_LEADER_SCRIPT is bound (txn_script.c). */
struct txn_at_leader {
    struct group *group; /* NULL for any other transaction */
    uint32_t term;       /* the leader term in which the transaction may run */
};

/* The coordinator's state for one group that participates in the transaction. */
struct txn_participant {
    uint32_t group;
    /* An index in this group's replicated log. A replica that has applied the log up to it has
     * everything that the transaction read or prepared in this group. */
    uint64_t read_position;
    uint64_t token;
    int64_t locked_ms; /* the group's time in its latest reply to a LOCK */
    /* sequence number of the latest request to this group; replies to earlier ones are ignored */
    uint64_t request_seq;
    uint64_t requested_at; /* time in ns at which the last request was sent to this group */
    /* The type of the last request, such as LOCK or PREPARE, that two-phase commit sent to this
     * group (enum txn_effect_type). It is kept so that the request can be resent. */
    uint8_t last_effect;
    bool commit, resend;
    struct buf items, watches, effects;
    struct buf optional; /* the optional lock items of the next LOCK */
    /* The number of bytes of this group's encoded list of keys to lock that have been sent so far.
     * A long list is sent in several LOCK requests. */
    size_t items_requested;
    /* A range [lo, hi) of stored key-value records that the group should read and return with its
     * reply to the next LOCK request; empty if none. */
    struct buf lo, hi;
    bool reverse;
    struct buf more_rows; /* further storage keys for that request, as blobs */
    /* The transaction locks all keys of a database in this group, for a command such as KEYS or
     * FLUSHDB. */
    bool scans;
    uint64_t scanned_dbs, cleared_dbs; /* the databases of its LOCK_GROUP and LOCK_CLEAR here */
    /* for a lock on all keys of the group: one of its slots (big-endian), which names the lock */
    uint8_t slot[2];
    struct buf search_items; /* the locks that its searches have requested here */
    bool has_search_lock;    /* the page in `lo` needs no lock that is not in search_items yet */
    uint8_t last_member;     /* the member of the batch whose writes end `effects` */
};

/* State for detecting that a transaction holds locks while one group does not reply. The
 * coordinator then releases the locks and retries (txn_stall.c). */
struct txn_stall {
    /* time in ns at which this transaction attempt got its first lock; 0 if it has none */
    uint64_t locked_since;
    /* time in ns of the last liveness probe to the groups that have not replied to the
     * transaction */
    uint64_t probed_at;
    uint32_t probes; /* number of liveness probes still waiting for a reply */
    uint32_t count;  /* number of this request's attempts that have stalled */
    bool stalled;    /* this attempt stalled while it waited for `group` */
    /* time in ns at which it first locked all keys of a database in a group; 0 if it has not */
    uint64_t scanning_since;
    struct buf first_page; /* the page by which this or an earlier attempt queued for such a lock */
    bool scan_rejected;    /* a leader has rejected such a lock after a wait */
    uint64_t obstructed_epoch; /* node.leader_epoch when a long back-off began; 0: none did */
    bool locks_first; /* this attempt locks `group` alone before it locks the other groups */
    uint32_t group;
    struct buf items; /* the encoded locks that the stalled attempt had requested in `group` */
};

/* The state of executing a transaction's current command on the coordinator, over data fetched from
 * the group leaders (txn_eval.c, txn_offload.c). */
struct txn_evaluation {
    uint64_t loop_ns; /* total time in ns that its evaluations have taken on the event loop */
    /* The number of already locked keys that the current run of the transaction's command accessed
     * before it reached a key that is not locked yet. */
    uint32_t keys_used;
    /* number of locks requested for keys that were discovered at run time */
    uint32_t keys_discovered;
    /* The latest requests took no lock and only fetched pages of a search, which were computed at
     * the transaction's time. That time therefore stays as it is. */
    bool keeps_time;
    /* True if the current run of the transaction's command accessed keys that are not locked yet.
     * The coordinator must lock them and run the command again. */
    bool needs_locks;
    /* The command cannot simply run on the event loop. It runs on a worker thread or, if it
     * contains a script, on its own stack. */
    bool long_running;
    /* True if the transaction was to be aborted while its command was running on a worker thread or
     * was postponed. The abort is carried out when that run ends. */
    bool abort_pending;
    /* The state of a run of the transaction's command that is on a worker thread, or is postponed
     * until the event loop has time for it; NULL otherwise. */
    struct txn_offload *offload;
    struct txn_script *script; /* the stack and Lua state of a script that can pause, or NULL */
    struct txn_at_leader at_leader;
    uint32_t runs; /* how often the evaluation has started */
    /* For a transaction opened by BEGIN: a savepoint in its buffered writes, taken before the
     * current command ran, so that the command's writes can be undone. */
    struct view_mark mark;
    /* The random generator's state before the transaction's command first ran. It is restored when
     * the command runs again, so that the command accesses the same keys. */
    struct prng random;
};

/* The progress of copying a large value in pieces from one group to another, for COPY or RENAME
 * (txn_copy.c). */
struct txn_copy {
    struct buf row, lo, hi, staged;
    uint32_t from, to;
};

#define TXN_TOKEN_ROWS_MAX 3
#define CAUSE_ROUTE        "a group of its keys has a new leader, or was split or merged"

/* The state that connects an interactive transaction (opened by BEGIN) to its client
 * (txn_interactive.c). */
struct txn_interactive {
    /* The client connection's state for this BEGIN transaction. NULL once the client has
     * disconnected or has sent COMMIT or ROLLBACK. */
    struct session *session;
    /* the current command is waiting for the client's earlier commands to finish */
    bool command_waiting;
    uint64_t wait_until, keepalive_at;
    struct buf cause; /* the latest reason to abort it (txn_session_note_cause); empty: none */
    /* A command has been answered, so all later ones run at the same time, t->view->now_ms. */
    bool time_fixed;
    /* The number of keys that were locked when the last command ended, and the Unix time in ms by
     * which the last of them was locked. */
    uint32_t items_locked;
    int64_t locked_ms;
    /* The storage keys of the token of IDEMPOTENT COMMIT. The unused ones are empty and last. */
    struct buf token_rows[TXN_TOKEN_ROWS_MAX];
    bool stores_token; /* otherwise COMMIT only checks the token, because nothing could write */
};

/* The pub/sub messages of a transaction (txn_publish.c). */
struct txn_publishing {
    struct buf messages; /* of its own request; those that remain here travel with the reply */
    struct buf ordered, stamps; /* the batch's messages that are published at the commit */
    struct message_receipt receipt;
    struct list link;    /* in node->coordinator.publishing while the receipt is outstanding */
    uint32_t last_voter; /* the participant whose vote waits for the receipt */
    bool overtaken;      /* recovery has committed the transaction and released some of its locks */
};

/* One attempt at a cross-group transaction. A retry is a new object with a new id. */
struct transaction {
    struct list link; /* in the node's list of transactions that it coordinates */
    struct node *node;
    struct timer timer;
    /* The client's request that this transaction attempt executes. NULL once the reply is sent or a
     * new attempt has taken the request over. */
    struct request *r;
    struct txn_id id;
    uint64_t start, began_at, tried_at, deadline, begin_at, resend_at;
    uint64_t tried_epoch; /* node->leader_epoch at tried_at */
    /* A second deadline in ns, set when two-phase commit first sends PREPARE. The transaction times
     * out at the later of its two deadlines, so that a commit that starts late can still finish. */
    uint64_t commit_until;
    int64_t commit_ms; /* the commit time (struct txn_record); 0 until it is known */
    /* Three counters of the transaction: its earlier attempts, its requests to groups that await a
     * reply, and the extra round trips that it made to fetch locks or data. */
    uint32_t tries, in_flight, fetches;
    uint8_t kind;  /* enum txn_kind */
    uint8_t stage; /* enum txn_stage */
    bool retryable, watch_failed, allowed_on_full_disk;
    /* True if a WATCHed key has changed and this attempt only checks the EXEC's idempotency token
     * (the client's id for detecting resends). The reply is nil, unless the token shows that the
     * EXEC has already been executed. */
    bool nil;
    /* The transaction's entry in this node's queue of transactions that compete for the same keys
     * (txn_queue.h), or NULL if it has none. */
    struct queue_entry *queued;
    struct txn_growth growth;
    struct txn_batching batching;
    struct txn machine;
    struct txn_stall stall;
    struct txn_part *state;
    struct txn_participant *part;
    uint32_t parts, part_capacity;
    struct map part_of; /* maps a group id to its index in `part`, plus 1 */
    struct txn_lock_item *item;
    uint32_t items, item_capacity;
    struct txn_item_index item_index;
    /* The key of an internal record that the transaction locks in addition to user keys, such as
     * the record that detects a resent IDEMPOTENT request (txn_row_key); empty if there is none. */
    struct buf token;
    struct remote_rows *rows;
    /* The latest Unix time that a participant, or this node with a trusted clock, has reported; 0
     * if there is none yet. */
    int64_t now_ms;
    /* An odd follow epoch, with FOLLOW_STANDBY if that applies, if a group was in follow mode
     * during this attempt or an earlier one; otherwise 0. */
    uint32_t following;
    uint64_t seed;        /* random seed, the same for every evaluation of this attempt */
    bool undeclared_keys; /* a script or a scan accessed keys that the command did not declare */
    struct txn_evaluation eval;
    /* Counts, for each collection (such as a set or list, identified by a hash), how often the
     * transaction lacked part of it and had to fetch that part from the group's leader. */
    struct map missed;
    struct buf reply, error;
    struct txn_publishing publishing;
    uint32_t expired; /* number of expired keys that the transaction's writes delete */
    int64_t log_ms;   /* view_lifetime.log_ms of the evaluation that is being committed */
    struct txn_copy copy;
    struct txn_trace *trace; /* NULL unless the client requested TRACE output */
    /* The following fields are for an interactive transaction, which BEGIN opens and whose commands
     * arrive one by one. */
    struct view *view; /* the uncommitted writes of its commands; NULL if it is not interactive */
    struct txn_interactive interactive;
    /* number of the current batch of lock requests; each command starts a new one */
    uint32_t round;
};

/* Returns the transaction that executes the request, or NULL if there is none. */
static inline struct transaction *transaction_of(const struct request *r)
{
    struct transaction *t = r->owner.transaction;
    if (MUTANT(sync_read_as_transaction) && r->owner.timer)
        t = LIST_OF(r->owner.timer, struct transaction, timer);
    ASSERT(!t || t->r == r);
    return t;
}

/* Returns true for an interactive transaction that is waiting for its client's next command. */
static inline bool transaction_idle(const struct transaction *t)
{
    return t->kind == TXN_KIND_INTERACTIVE && t->stage == TXN_STAGE_RUNNING && !t->r &&
           t->machine.phase == TXN_EVALUATING;
}

/* Determines the transaction's keys and lock modes from the request's arguments, and assigns the
 * keys to groups by the current cluster map (txn_plan.c). */
void transaction_plan(struct transaction *t);
/* Lists the keys that the transaction must lock, with their lock modes, in t->item. Does not assign
 * the keys to groups yet. This is the first step of transaction_plan and may be called before
 * it. */
void transaction_plan_keys(struct transaction *t);
/* For an interactive transaction: adds the keys of its current command to the keys that it
 * locks. */
void transaction_plan_command(struct transaction *t);
/* Adds a key that the transaction's command accessed without declaring it, as a script may, to the
 * next batch of lock requests. If the key is already listed, raises its lock mode. */
void transaction_plan_key(struct transaction *t, uint8_t db, struct bytes key, enum lock_mode mode);
/* Adds a lock on all keys of one group to the transaction, for a command such as KEYS or SCAN.
 * `page` identifies the batch of keys that the scan needs next, and thereby the group
 * (PAGE_SCANS). Returns the index of that participant. */
uint32_t transaction_plan_scan(struct transaction *t, struct bytes page);
/* The same for a page of a search (PAGE_QUERIES). */
uint32_t transaction_plan_search(struct transaction *t, struct bytes page);
/* Returns the index of the group in the transaction's array of participating groups. Adds the
 * group, without any keys, if it does not participate yet. */
uint32_t transaction_plan_group(struct transaction *t, uint32_t group);
/* For `IDEMPOTENT token COMMIT`: makes the transaction also lock the stored records of that token,
 * which detect a resent COMMIT. */
void transaction_plan_tokens(struct transaction *t);
/* Builds the key list for the next LOCK request to the participating group with index `part`. The
 * list has the locks that the transaction newly needs there, and is stored in that participant's
 * `items` buffer. */
void transaction_put_items(struct transaction *t, uint32_t part);
/* Builds, for each participating group, the encoded list of all of the transaction's locks in that
 * group, including those requested earlier. Each list is stored in the participant's `items`
 * buffer. */
void transaction_put_all_items(struct transaction *t);
/* Returns the index of the participant that serves the slot for this attempt, or t->parts if there
 * is none. The cluster map may change at any time, and may be out of date. A slot therefore stays
 * with the participant of its first lock, which rejects the transaction if it has lost the slot.
 * Only a slot without a lock is looked up in the current map. */
uint32_t transaction_part_of_slot(const struct transaction *t, uint16_t slot);
/* Iterate over the locks in the current batch of lock requests (t->round): `i` is below the count.
 */
uint32_t transaction_round_count(const struct transaction *t);
struct txn_lock_item *transaction_round_item(const struct transaction *t, uint32_t i);
/* Raises the mode of one of the transaction's locks, and adds it to the current batch. */
void transaction_raise_item(struct transaction *t, struct txn_lock_item *item, enum lock_mode mode);
void transaction_free_items(struct transaction *t);
/* Returns the transaction's lock entry for a user key, or NULL if it has none. */
struct txn_lock_item *transaction_item_of(const struct transaction *t, uint8_t db,
                                          struct bytes key);

/* Runs the transaction's command on the coordinator, over the data fetched from the group leaders
 * (txn_eval.c). Depending on the result, it then fetches missing locks or data, starts the commit,
 * or replies to the client. */
void transaction_evaluate(struct transaction *t);
/* Requests the locks that the transaction newly needs from all their groups in parallel. A group
 * that was last contacted before `confirm_before` (a time in ns; 0 disables this) also gets a
 * request, to confirm that its locks are still held. Returns false if no request was sent. */
bool transaction_lock_round(struct transaction *t, uint64_t confirm_before);
/* Creates the private buffer (t->view) that holds the writes of a BEGIN transaction until
 * COMMIT. */
void transaction_open_view(struct transaction *t);
/* The three steps of running a transaction's command on a worker thread. transaction_prepare_view
 * sets up the view `v` (the command's private buffer of reads and writes) on the event loop.
 * transaction_run executes the command on the worker. transaction_offload_done handles the result
 * on the event loop. A transaction opened by BEGIN passes its own view, t->view; any other passes a
 * new one. */
void transaction_prepare_view(struct transaction *t, struct view *v);
/* Returns the argument of lookahead_enable for a run on `v`. */
bool transaction_may_look_ahead(const struct transaction *t);
/* Sets the time at which the next run on `v` takes place. */
void transaction_set_view_time(const struct transaction *t, struct view *v);
/* Sets the state of follow mode in a view. Call it after node_prepare_view. */
void transaction_prepare_follow(const struct transaction *t, struct view *v);
void transaction_run(struct transaction *t, struct view *v, struct buf *reply);
void transaction_offload_done(struct transaction *t, struct view *v);

/* The steps of an evaluation, for the members of a batch. */
/* Resets the limits and counters that apply to each command of a transaction separately. */
void transaction_reset_evaluation(struct transaction *t);
/* Runs the command on the event loop, on a view that transaction_prepare_view has set up. The
 * view refuses a long command with VIEW_LONG_RUNNING. */
void transaction_run_inline(struct transaction *t, struct view *v);
/* Requests the locks or rows that the run on `v` lacked. May instead reject or retry `t`. */
void transaction_fetch_missing(struct transaction *t, const struct view *v);
/* Upgrades shared locks on keys that the evaluation wrote, which happens when a read finds an
 * expired key and deletes it. Examines the effects from offset `from`. Returns the participant
 * to pass to transaction_lock_more, or UINT32_MAX if there is none. */
uint32_t transaction_upgrade_locks(struct transaction *t, const struct view *v, size_t from);
void transaction_lock_more(struct transaction *t, uint32_t part);
/* Starts to commit the writes in `v`, or rejects `t` if they are too large. */
void transaction_start_commit(struct transaction *t, const struct view *v);
/* Handles the result of a run that could pause, whose reply is in t->reply. */
void transaction_evaluated(struct transaction *t, struct view *v);

/* ---- txn_script.c ---- */
/* Gives the transaction a stack and a Lua state (t->eval.script), unless it has them. Returns false
 * if the node has TXN_SCRIPTS_MAX in use. */
bool transaction_script_reserve(struct transaction *t);
/* Starts or continues the evaluation on the reserved stack. The stack is released when the
 * evaluation ends. */
void transaction_script_run(struct transaction *t);
bool transaction_script_is_paused(const struct transaction *t);
/* Abandons a paused evaluation, if there is one, and releases the stack. Call it before the request
 * is detached from the transaction. */
void transaction_script_end(struct transaction *t);

/* ---- txn_script.c: transactions that a leader coordinates for a script of its group ----
 * These functions accept only such a transaction. */
/* Call after transaction_plan. If the leader or the keys' group has changed, ends the transaction,
 * returns its request to the router, and returns false. */
bool transaction_may_begin_at_leader(struct transaction *t);
/* Aborts the transaction because its script needs another group, and restarts the request as a
 * cross-group transaction on its client's node. */
void transaction_leave_group(struct transaction *t);
/* Returns true if the forwarding node can accept the reply now. Otherwise aborts the transaction;
 * the request runs again when credit arrives (router/flow_control.c). */
bool transaction_reply_has_credit(struct transaction *t, const struct view *v);
/* Fails the request like any other write whose outcome the leader does not know. */
void transaction_unknown_at_leader(struct transaction *t);

/* ---- txn_publish.c ---- */
/* Call for each member of the evaluated transaction `head` (txn_batch_each), once its writes are
 * known. If it writes, takes over the member's messages and makes the commit use PREPARE. */
void transaction_collect_messages(void *head, struct transaction *member);
/* Call before TXN_EV_YES is reported for a participant. If that vote commits the transaction,
 * publishes its messages. Returns true if txn_publish_turn will report the event instead. */
bool transaction_publish_on_vote(struct transaction *t, uint32_t part);
/* Returns a transaction whose last vote no longer has to wait, or NULL. */
struct transaction *transaction_take_confirmed(struct node *n);
void transaction_free_messages(struct transaction *t);

/* ---- txn_offload.c ---- */
/* Postpones running the transaction's command until the event loop has time for it, so that other
 * clients are not delayed. */
void transaction_yield(struct transaction *t);
/* Starts the evaluation of a long-running transaction on a worker thread. */
void transaction_offload(struct transaction *t);
/* At shutdown, frees the state of a transaction's command that was handed to a worker thread or
 * postponed. */
void transaction_offload_free(struct transaction *t);

/* ---- txn_coordinator.c ---- */
/* Creates the coordinator's state for one attempt at a transaction, with a new transaction id. `r`
 * is the request to execute, or NULL for a transaction opened by BEGIN. */
struct transaction *transaction_new(struct node *n, enum txn_kind kind, struct request *r);
/* Starts an attempt that has been admitted: plans its keys and requests their locks. */
void transaction_begin(struct transaction *t);
/* Frees the transaction if it has ended and no request to a group is still in flight. */
void transaction_free_if_over(struct transaction *t);
/* Passes an event (enum txn_event_type) about the participating group with index `part` to the
 * two-phase commit state machine. Then carries out the actions that the state machine returns, such
 * as sending requests. */
void transaction_event(struct transaction *t, uint8_t event, uint32_t part);
/* Aborts a transaction that cannot be executed and releases its locks. transaction_reject sends the
 * client the error that is already in t->reply, and transaction_reject_with sends `error`.
 * transaction_retry starts a new attempt instead, unless the transaction is interactive or past its
 * deadline. A batch that is rejected is dissolved instead, and a promoted request returns to the
 * router. No client gets the error then. */
void transaction_reject(struct transaction *t);
void transaction_reject_with(struct transaction *t, const char *error);
void transaction_retry(struct transaction *t);
/* Sends the transaction's buffered reply (t->reply) to the client, and detaches the finished
 * request from the transaction. */
void transaction_reply(struct transaction *t);

/* Reads more data for a transaction from the participating group with index `part`, outside the
 * two-phase commit state machine. Sends a LOCK request without new keys, which confirms the
 * existing locks and returns the stored records in [lo, hi) if that range is not empty. `done`
 * receives `t` as its context and must decrement t->in_flight, the count of outstanding
 * requests. */
void transaction_read(struct transaction *t, uint32_t part, struct bytes lo, struct bytes hi,
                      router_done_fn *done);
/* Ensures that the transaction's timer fires no later than node time `at`, in ns. */
static inline void transaction_tick_at(struct transaction *t, uint64_t at)
{
    timer_set(&t->node->timers, &t->timer, at);
}
/* Attaches request `r` to the transaction, which executes it and replies to it. `r` may be NULL. */
void transaction_attach_request(struct transaction *t, struct request *r);

/* Copies a large value to another hash slot in pieces, for COPY or RENAME, and then runs the
 * transaction's command again (txn_copy.c). `row` is an internal key, produced by the command's
 * previous run, that describes the needed copy (redis/internal/staged_copy.h). */
void transaction_copy(struct transaction *t, struct bytes row);

/* ---- txn_stall.c: releases the locks of a transaction that waits too long for one group ---- */
/* Records that the transaction is sending a request to the participating group with index `part`,
 * and starts the timeout that detects a group that does not reply. */
void transaction_stall_on_request(struct transaction *t, uint32_t part);
/* Records that a group has granted locks to the transaction. From the first grant on, the
 * transaction may block others, so its wait for the remaining groups is limited by a timeout. */
void transaction_stall_on_grant(struct transaction *t);
/* Checks whether a group has left a request without a reply for too long while the transaction
 * holds locks. If so, aborts the attempt, or probes the group if the transaction is interactive.
 * Sets the transaction's timer for the next check. */
void transaction_stall_tick(struct transaction *t);
/* When transaction attempt `t` is retried as `next`, passes on how many attempts timed out waiting
 * for a group, and which group that was. */
void transaction_stall_carry_over(struct transaction *t, struct transaction *next);
/* Avoids holding locks in healthy groups while waiting for an unresponsive one. If the
 * transaction's previous attempt timed out on a group, or a group's leader is unreachable, requests
 * only that group's locks and returns true. Otherwise returns false, and the caller locks all
 * groups at once. The retry of a scan likewise begins with the first group. Call it after
 * transaction_plan. */
bool transaction_lock_stalled_first(struct transaction *t);
/* For a transaction that first locked only a previously unresponsive group: requests the locks of
 * all other groups, now that the first has granted its locks. Returns false if there is nothing
 * left to lock. */
bool transaction_lock_others(struct transaction *t);

/* Schedules the deletion of the record that stores a finished transaction's commit or abort
 * decision. `group` is the group that holds the record. Deletions are sent in batches
 * (txn_gc.c). */
void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id);

/* Returns the client that owns the interactive transaction (txn_interactive.c). */
const struct client *txn_session_client(const struct session *s);
/* Marks an interactive transaction as aborted by the server, with the error text `error`. The
 * client's commands receive a TXNABORT error with that cause until COMMIT or ROLLBACK. */
void txn_session_aborted(struct session *s, struct bytes error);
/* Records why an interactive transaction is about to be aborted, as a clause that can follow
 * "because". Does nothing for other transactions. */
void txn_session_note_cause(struct transaction *t, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Does the same for a participant's error reply. */
void txn_session_note_error(struct transaction *t, struct parsed_reply error);
/* Appends the text of an interactive transaction's TXNABORT error, with the recorded cause. */
void txn_session_put_abort(const struct transaction *t, struct buf *out);
/* Sends the reply of an interactive transaction's command, which is in t->reply. Aborts the
 * transaction if the server has rejected the command, or if data that it has read expired before it
 * had locked all its keys. */
void txn_session_reply(struct transaction *t);
/* For an interactive transaction: starts the waiting command once the client's earlier commands
 * have finished. While the transaction is idle, periodically confirms that its locks are still
 * held. */
void txn_session_tick(struct transaction *t);

/* Convert a transaction id to and from its text form, node.incarnation.sequence (txn_name.c).
 * txn_put_name appends to `out`. txn_get_name returns false if `name` is malformed. */
void txn_put_name(struct buf *out, struct txn_id id);
bool txn_get_name(struct bytes name, struct txn_id *id);
/* Returns the transaction's phase as a static string, for TXN LIST and TXN STATUS. */
const char *txn_phase_name(const struct transaction *t);

/* Starts recording the transaction's steps for the TRACE command, which reports them to the client
 * (txn_trace.c). The other txn_trace functions may be called only for a transaction whose recording
 * has been started (t->trace is set). */
void txn_trace_begin(struct transaction *t);
/* When transaction attempt `t` is retried as `next`, makes both record into the same TRACE
 * report. */
void txn_trace_retry(const struct transaction *t, struct transaction *next);
/* Releases a transaction attempt's reference to its TRACE report. When the last attempt does so,
 * the client receives its delayed reply together with the report. */
void txn_trace_end(struct transaction *t);
/* The reply to a transaction under TRACE is delayed until all its steps are recorded. This function
 * sends the reply anyway once it has waited for 2 s, and otherwise sets the transaction's timer to
 * check again. */
void txn_trace_tick(struct transaction *t);
/* At shutdown, detaches the client's request from the transaction's TRACE report, so that no reply
 * is sent. */
void txn_trace_drop(struct transaction *t);
/* Records in the transaction's TRACE report that the internal command `name`, such as "synod|lock",
 * is sent to the participating group with index `part`. Returns the step number to pass to
 * txn_trace_response, or 0 if the report is full. */
uint32_t txn_trace_request(struct transaction *t, uint32_t part, const char *name);
void txn_trace_response(struct transaction *t, uint32_t step, uint32_t part,
                        struct parsed_reply result, struct bytes report);
void txn_trace_eval_begin(struct transaction *t);
void txn_trace_eval_end(struct transaction *t, const char *outcome);
/* For a transaction under TRACE: records that the reply to request `r` is ready. The reply is sent
 * together with the report once all participating groups have finished, or after 2 s. */
void txn_trace_client_reply(struct transaction *t, struct request *r);

#endif
