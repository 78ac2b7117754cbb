/* The state of one attempt at a transaction, which the layers of the coordinator share
 * (coordinator.h). This folder only records; it takes no decision and sends nothing to a group.
 *
 * A layer accesses its own state and that of the layers below it. Only batch/ and the files above
 * it use `batching`, `queued` and `growth`, and commit/ does not use `eval`. tools/layers checks
 * that. A layer reaches those above it only through `callbacks`, `eval.report` and `free`, which
 * transaction_new sets.
 *
 * Threading: event loop only, except that transaction_run reads a suspended attempt. */
#ifndef SYNOD_NODE_COORDINATOR_STATE_TRANSACTION_H
#define SYNOD_NODE_COORDINATOR_STATE_TRANSACTION_H

#include "base/assert.h"
#include "node/coordinator/state/txn_stage.h"
#include "node/router/request.h"
#include "redis/command/idempotency.h"
#include "redis/internal/participant.h"
#include "shard/remote_rows.h"
#include "txn/twopc.h"
#include "redis/command/blocking.h"

#define TXN_ROWS_MAX (128u << 20) /* bytes that a transaction may read */

struct transaction;

/* ---- the state of commit/ ---- */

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

/* The coordinator's state for one group that participates in the transaction. */
struct txn_participant {
    uint32_t group;
    /* An index in this group's replicated log. A replica that has applied the log up to it has
     * everything that the transaction read or prepared in this group. */
    uint64_t read_position;
    uint64_t token;
    int64_t locked_ms; /* the group's time in its latest reply to a LOCK */
    uint64_t due_ms;   /* nothing under its prefix lock expires before this time; 0: unknown */
    /* sequence number of the latest request to this group; replies to earlier ones are ignored */
    uint64_t request_seq;
    uint64_t requested_at; /* time in ns at which the last request was sent to this group */
    /* The type of the last request, such as LOCK or PREPARE, that two-phase commit sent to this
     * group (enum txn_effect_type). It is kept so that the request can be resent. */
    uint8_t last_effect;
    bool commit, resend;
    struct buf items, watches, effects;
    struct buf uses;     /* of its keys, which the next request other than a LOCK reports */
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

/* The pub/sub messages of a transaction (txn_publish.c). */
struct txn_publishing {
    struct buf messages; /* of its own request; those that remain here travel with the reply */
    struct buf ordered, stamps; /* the batch's messages that are published at the commit */
    struct message_receipt receipt;
    struct list link;    /* in node->coordinator.publishing while the receipt is outstanding */
    uint32_t last_voter; /* the participant whose vote waits for the receipt */
    bool overtaken;      /* recovery has committed the transaction and released some of its locks */
};

/* The flushes and swaps that a transaction commits (txn_flush.c). All zeroes mean none. */
struct txn_flush {
    uint64_t flushed_dbs, swapped_dbs; /* bit sets */
    int64_t point_ms;                  /* the restore point just before the transaction */
};

/* How commit/ reports the progress of an attempt. Each callback may end the attempt. */
struct txn_commit_callbacks {
    /* All requested locks and rows have arrived. The attempt must now request more, be given its
     * writes, or be aborted. */
    void (*locked)(struct transaction *t);
    /* A group has answered a request with an error, which the state machine handles afterwards. */
    void (*request_failed)(struct transaction *t, struct parsed_reply error);
    /* The attempt has its outcome, an enum txn_outcome. It does not follow TXN_EV_REJECTED. */
    void (*decided)(struct transaction *t, uint8_t outcome);
};

/* ---- the state of eval/ ---- */

/* Why an evaluation has stopped. Only the first two results come with a view. */
enum txn_eval_result {
    /* The command has run to its end. Its reply is in t->reply, and its writes are in the view. */
    TXN_EVAL_RAN,
    TXN_EVAL_BATCH_RAN, /* the same for all members of a batch */
    /* The command has reached keys that are not locked, and has added them to the current round.
     * The evaluation continues when that round has been requested and granted. */
    TXN_EVAL_NEEDS_KEYS,
    TXN_EVAL_OTHER_GROUP, /* a TXN_KIND_LEADER_SCRIPT needs a key outside its group */
    TXN_EVAL_RETRY,       /* this attempt cannot go on, but a new one may */
    TXN_EVAL_REJECTED,    /* the request cannot be executed, and t->reply has the error */
};

/* The state of executing a transaction's current command on the coordinator, over data fetched from
 * the group leaders (txn_eval.c, txn_offload.c). */
struct txn_evaluation {
    /* Receives the result of each evaluation. It may end the attempt. */
    void (*report)(struct transaction *t, enum txn_eval_result result, struct view *v);
    uint64_t loop_ns; /* total time in ns that its evaluations have taken on the event loop */
    /* The number of already locked keys that the current run of the transaction's command accessed
     * before it reached a key that is not locked yet. */
    uint32_t keys_used;
    /* number of locks requested for keys that were discovered at run time */
    uint32_t keys_discovered;
    /* True if the current run of the transaction's command accessed keys that are not locked yet.
     * The coordinator must lock them and run the command again. */
    bool needs_locks;
    /* The command cannot simply run on the event loop. It runs on a worker thread or, if it
     * contains a script, on its own stack. */
    bool long_running;
    /* The state of a run of the transaction's command that is on a worker thread, or is postponed
     * until the event loop has time for it; NULL otherwise. */
    struct txn_offload *offload;
    struct txn_script *script; /* the stack and Lua state of a script that can pause, or NULL */
    bool has_write_locks;      /* the last run has obtained exclusive locks for all its writes */
    bool keys_are_fixed; /* a run that reaches an unlocked key is refused with VIEW_CROSS_GROUP */
    bool watch_failed;   /* the next run is an EXEC whose watched keys have changed */
    /* The run whose reply the request gets, until that reply is sent (transaction_count_run). */
    struct txn_kept_run {
        bool exists, sampled;
        uint32_t hits, keys_absent;
        uint64_t cpu_ns;
    } kept;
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

/* ---- the state of batch/ ---- */

/* The part that a request may take in batches. It only ever decreases. */
enum txn_batch_role {
    TXN_BATCH_INELIGIBLE, /* see txn_may_batch */
    TXN_BATCH_ALONE,      /* its batch was dissolved, possibly because of this request */
    TXN_BATCH_HEAD_ONLY,  /* it left a batch because it is too large or too slow */
    /* It has met a locked key, and shares a batch only with requests that have one of its keys or
     * its connection. */
    TXN_BATCH_RELATED,
    TXN_BATCH_ANY
};

/* A transaction's relation to batches. All zeroes mean that it always runs alone. */
struct txn_batching {
    struct txn_batch *batch;  /* the batch of which it is the head, or NULL */
    struct transaction *head; /* the head of the batch that it has joined, or NULL */
    struct txn_pool *pool;    /* in which it waits, or which has started it; otherwise NULL */
    struct list pool_link;    /* in that pool, in TXN_STAGE_POOLED */
    uint8_t role;             /* enum txn_batch_role */
    bool committed_batch;     /* it was the head of a batch that has committed */
    /* The request was parsed behind another cross-group request of its connection, and its turn has
     * not come yet. Its deadline does not run meanwhile. */
    bool pipelined;
};

/* The data that a transaction is expected to add. */
struct txn_growth {
    uint64_t dbs; /* the databases that have yet to admit it */
    size_t bytes;
    bool measured; /* the numbers come from a run, and not from the arguments */
};

/* ---- the attempt ---- */

/* The leader term to which a TXN_KIND_LEADER_SCRIPT is bound (txn_leader.c). */
struct txn_at_leader {
    struct group *group; /* NULL for any other transaction */
    uint32_t term;       /* the leader term in which the transaction may run */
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
    uint64_t keepalive_at;
    struct buf cause; /* the latest reason to abort it (transaction_note_cause); empty: none */
    /* A command has been answered, so all later ones run at the same time, t->view->now_ms. */
    bool time_fixed;
    /* The number of keys that were locked when the last command ended, and the Unix time in ms by
     * which the last of them was locked. */
    uint32_t items_locked;
    int64_t locked_ms;
    /* The storage keys of the token of IDEMPOTENT COMMIT. The unused ones are empty and last. */
    struct buf token_rows[TXN_TOKEN_ROWS_MAX];
    struct token_lifetime token_lifetime;
    bool stores_token; /* otherwise COMMIT only checks the token, because nothing could write */
};

/* One attempt at a cross-group transaction. A retry is a new object with a new id. */
struct transaction {
    struct list link; /* in the node's list of transactions that it coordinates */
    struct node *node;
    struct timer timer;
    void (*free)(struct transaction *t); /* see transaction_free_if_over */
    const struct txn_commit_callbacks *callbacks;
    /* The client's request that this transaction attempt executes. NULL once the reply is sent or a
     * new attempt has taken the request over. */
    struct request *r;
    struct txn_id id;
    uint64_t start, began_at, tried_at, begin_at, resend_at;
    /* The TIMEOUT of BEGIN. Other kinds keep their request's deadline here once that has left. */
    uint64_t expires_at;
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
    bool retryable, allowed_on_full_disk;
    bool wants_leaves; /* its LOCKs have the purpose LOCK_FOR_BATCH */
    bool only_reads;   /* as in struct lock_args */
    /* The request has keys of one group only, so its leader could execute it too. It returns there
     * if it is rejected (txn_begin_promoted). */
    bool promoted;
    struct txn_at_leader at_leader;
    /* The state machine is suspended while an evaluation runs on a worker thread or waits for a
     * time slice. An abort then only sets `abort_pending`, and is carried out afterwards. */
    bool suspended, abort_pending;
    struct map failed_watches; /* the hashes of the watches that leaders have reported as failed */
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
    /* The latest requests took no lock and only fetched pages of a search, which were computed at
     * the transaction's time. That time therefore stays as it is. */
    bool keeps_time;
    /* An odd follow epoch, with FOLLOW_STANDBY if that applies, if a group was in follow mode
     * during this attempt or an earlier one; otherwise 0. */
    uint32_t following;
    uint64_t seed;        /* random seed, the same for every evaluation of this attempt */
    bool undeclared_keys; /* a script or a scan accessed keys that the command did not declare */
    struct txn_evaluation eval;
    /* Counts, for each collection (such as a set or list, identified by a hash), how often the
     * transaction lacked part of it and had to fetch that part from the group's leader. */
    struct map missed;
    struct buf reply;
    enum failure failure; /* of that reply */
    /* The first error that has ended the attempt and allows no retry, with its text. */
    enum failure error;
    struct buf error_text;
    struct txn_publishing publishing;
    struct txn_flush flush;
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
    ASSERT(!t || t->r == r);
    return t;
}

/* Returns true for an interactive transaction that is waiting for its client's next command. */
static inline bool transaction_idle(const struct transaction *t)
{
    return t->kind == TXN_KIND_INTERACTIVE && t->stage == TXN_STAGE_RUNNING && !t->r &&
           t->machine.phase == TXN_EVALUATING;
}

/* Returns true if the request waits for data when it finds none, as BLMOVE does. */
static inline bool transaction_may_block(const struct transaction *t)
{
    return blocking_timeout(t->r->command, &t->r->args, &(uint64_t){0});
}

/* Ensures that the transaction's timer fires no later than node time `at`, in ns. */
static inline void transaction_tick_at(struct transaction *t, uint64_t at)
{
    timer_set(&t->node->timers, &t->timer, at);
}

/* Frees the transaction if it has ended and no request to a group is still in flight. Call it at
 * the end of each event that may have ended the transaction. */
static inline void transaction_free_if_over(struct transaction *t)
{
    if (t->stage == TXN_STAGE_OVER && !t->in_flight) t->free(t);
}

/* Attaches request `r` to the transaction, which executes it and replies to it. `r` may be NULL. */
void transaction_attach_request(struct transaction *t, struct request *r);
/* Returns when the transaction times out, which follows from the deadline of its request. */
uint64_t transaction_deadline(const struct transaction *t);
/* Adds the time for further round trips to distant nodes, up to node_fetch_allowance in all. */
void transaction_extend_deadline(struct transaction *t, uint64_t ns);
/* Undoes transaction_attach_request, and returns the request, which must not be NULL. */
struct request *transaction_take_request(struct transaction *t);
/* Records why an interactive transaction is about to be aborted, as a clause that can follow
 * "because". Does nothing for other transactions. */
void transaction_note_cause(struct transaction *t, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Convert a transaction id to and from its text form, node.incarnation.sequence.
 * txn_put_name appends to `out`. txn_get_name returns false if `name` is malformed. */
void txn_put_name(struct buf *out, struct txn_id id);
bool txn_get_name(struct bytes name, struct txn_id *id);

/* Empties the transaction's reply, and returns a writer for the next one. */
static inline struct reply transaction_clear_reply(struct transaction *t)
{
    buf_clear(&t->reply);
    t->failure = FAILURE_NONE;
    return (struct reply){&t->reply, t->r ? t->r->caller.version : 2, .failure = &t->failure};
}
/* Returns the value or the failure of the transaction's reply. */
static inline struct parsed_reply transaction_result(const struct transaction *t)
{
    struct parsed_reply result = reply_parse(buf_bytes(&t->reply));
    if (t->failure) result.failure = t->failure;
    return result;
}

#endif
