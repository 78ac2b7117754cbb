/* The lock table of one group: the key locks of cross-group transactions, kept in the memory of the
 * group's leader (docs/internals/two-phase-commit.md). Single-group commands take no locks. They
 * only check that their keys are free, and otherwise wait while holding nothing. shard/lock_queue.h
 * orders the waiting requests.
 *
 * Each lock belongs to a numbered database, and locks of different databases do not conflict. The
 * exception is a name that all databases share (keys_name_db).
 *
 * A transaction in the table is an *owner*, in one of three states:
 *
 * - open: its coordinator is still acquiring locks and evaluating commands;
 * - prepared: the leader has evaluated its Prepared record, from which a new leader restores the
 *   locks;
 * - decided: its primary group keeps the commit decision, and it holds no locks.
 *
 * Wound-wait prevents deadlock. A request that conflicts with a younger open owner aborts that
 * owner and takes the lock. A request that conflicts with an older or a prepared owner waits. A
 * prepared owner never waits. Age is the pair (start, id), and a retried transaction keeps its
 * start.
 *
 * A transaction that only reads may *pass* an older open owner that is slow: it gets its shared
 * lock despite that owner's exclusive one, and precedes the owner in the serial order. The owner
 * aborts it when it begins to commit. A passer must not prepare, because it could not be aborted.
 *
 * Iteration order is deterministic. The table copies all bytes passed to it.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_LOCK_TABLE_H
#define SYNOD_SHARD_LOCK_TABLE_H

#include "base/buf.h"
#include "base/map.h"

/* The id of one attempt of a transaction; never reused. `coordinator` identifies the process that
 * coordinates it: the node id << 48, plus the low 48 bits of a number that changes with each
 * restart of that node. */
struct txn_id {
    uint64_t coordinator, seq;
};
static inline uint16_t txn_node(struct txn_id t)
{
    return (uint16_t)(t.coordinator >> 48);
}
static inline bool txn_equal(struct txn_id a, struct txn_id b)
{
    return a.coordinator == b.coordinator && a.seq == b.seq;
}

/* The kinds of lock that a transaction can hold. LOCK_SHARED and LOCK_EXCLUSIVE lock a Redis key.
 * LOCK_RECORD exclusively locks an internal record, identified by its storage key. LOCK_GROUP is a
 * read lock on all keys of one database in the group, including absent ones; its key is any of the
 * group's hash slots, as 2 bytes. LOCK_CLEAR is an exclusive lock on such keys, for a flush; its
 * key is such a slot and the bit set of the flushed databases, as 8 bytes. LOCK_PREFIX is a shared
 * lock on the catalog of search indexes, and on all keys that begin with certain prefixes; its key
 * is such a slot and the prefixes, as blobs. A transaction takes them in one database only. */
enum lock_mode { LOCK_SHARED, LOCK_EXCLUSIVE, LOCK_RECORD, LOCK_GROUP, LOCK_CLEAR, LOCK_PREFIX };
enum lock_state { LOCK_OPEN, LOCK_PREPARED, LOCK_DECIDED };

/* As a set of databases, this also includes the records that are in no database. */
#define LOCK_ALL_DBS UINT64_MAX

/* One element of an encoded list of locks. */
struct lock_item {
    enum lock_mode mode;
    uint8_t db; /* 0 for LOCK_RECORD and LOCK_CLEAR */
    struct bytes key;
};
typedef void lock_item_fn(void *ctx, struct lock_item item);

/* The bit sets of the databases in which a transaction holds or requests locks. */
struct lock_dbs {
    uint64_t used;    /* with a lock of any mode but LOCK_PREFIX; the catalog is in database 0 */
    uint64_t written; /* with a LOCK_EXCLUSIVE */
    uint64_t scanned; /* with a LOCK_GROUP */
    uint64_t cleared; /* with a LOCK_CLEAR */
};

struct lock; /* One owner's lock on one key. */

/* State that the caller keeps for an open owner, and embeds in a struct of its own. */
struct lock_attachment {
    void (*free)(struct lock_attachment *a); /* called when the owner leaves the table */
};

/* A transaction that holds locks in this group, or whose commit decision is stored here. */
struct lock_owner {
    struct txn_id id;
    /* Start time of the transaction's first attempt. The older transaction wins a lock conflict. */
    uint64_t start;
    uint64_t token;     /* Identifies this owner. Never 0, and never reused by this table. */
    uint64_t at;        /* Time of the owner's last activity, on the caller's clock. */
    uint64_t began_at;  /* Time at which it took its first lock in this group. */
    uint64_t active_at; /* Time at which its client last ran a command (locks_note_command). */
    /* Time at which the transaction began to commit, from when on readers wait for the keys that it
     * writes. It is 0 if the transaction was restored after a leader change. */
    uint64_t committing_at;
    /* The transaction may have seen data alive that expires at or after this time, on the group's
     * clock; 0 if unknown. */
    int64_t since_ms;
    /* The earliest expiry time of the live keys and hash fields that its LOCK requests have read;
     * INT64_MAX if there is none, and 0 if the transaction was restored after a leader change. */
    int64_t live_until_ms;
    int64_t snapshot_ms; /* The time of the latest database snapshot since it took its locks. */
    /* Another search may have left out the data under its locks that expired before this time. */
    int64_t overruled_ms;
    /* The highest log position whose writes the transaction has read, or 0. The caller maintains it
     * until the transaction is prepared (two-phase commit). */
    uint64_t read_position;
    uint8_t state;
    struct lock_dbs dbs;
    bool searches; /* It holds a LOCK_PREFIX, in the database `prefix_db`. */
    uint8_t prefix_db;
    /* Set by the caller for a transaction that may be idle or waiting. Prefix locks are then
     * granted despite its locks, until one side begins to commit (locks_abort_bypassing). */
    bool bypassed;
    bool is_slow;        /* see locks_mark_slow */
    bool has_passed;     /* It has taken locks with lock_request.passes. */
    struct buf prefixes; /* The prefixes of all those locks, as blobs. */
    /* The transaction is prepared (two-phase commit) or about to be, so readers of the keys that it
     * writes must wait. */
    bool committing;
    /* For the caller's recovery: the owner has no coordinator because it is a command of this
     * leader, its coordinator has reported that the attempt has ended, and the time of the next
     * query for that. */
    bool is_local, has_ended;
    uint64_t query_at;
    struct bytes record; /* If prepared or decided: a copy of its transaction record. */
    struct lock_attachment *attachment; /* NULL at first */
    struct lock *locks;
    struct lock_owner *next, *previous; /* The list of all owners, in order of creation. */
    struct lock_owner *hash_next;       /* The next owner whose id has the same hash. */
};

/* The reason why an open owner has lost its locks. */
enum lock_loss {
    LOCK_LOSS_OTHER_TERM, /* this table has not granted them in the current leader term */
    LOCK_LOSS_UNRECORDED,
    LOCK_LOSS_CONFLICT,
    LOCK_LOSS_IDLE_READER,
    LOCK_LOSS_SEARCH,
    LOCK_LOSS_SCAN,
    LOCK_LOSS_FLUSH,
    LOCK_LOSS_SNAPSHOT,
    LOCK_LOSS_RESHAPE,
    LOCK_LOSS_SILENCE, /* the coordinator has stopped refreshing them */
};

struct lock_table {
    struct lock_owner *first, *last; /* The list of all owners. */
    struct map ids;                  /* Maps the hash of a transaction id to its owner. */
    uint32_t owners;
    /* The number of locks held on single keys, and the number of transactions with a lock on
     * the whole group. If both are 0, no key is locked. */
    uint32_t held, scanners;
    uint32_t searchers; /* The number of those transactions that hold a LOCK_PREFIX. */
    uint32_t slow_owners;
    /* The set of enum lock_skipper that have skipped a key while prefix locks were held without a
     * gap. */
    uint8_t skipped_by;
    struct lock **bucket;
    uint32_t mask;
    uint64_t newest; /* The latest start time of any request so far. The caller may raise it. */
    uint64_t tokens; /* The last token issued. */
    /* A reply has left out stored data that expired just before this time, on the group's clock.
     * The caller raises it. */
    int64_t left_out_ms;
    /* The latest start time of a transaction that has lost its locks to the time of a search. */
    uint64_t overruled_start;
    struct lock_losses *losses; /* Recent calls of locks_abort; NULL before the first. */
    struct lock_snapshot {      /* The caller's notes on the previous database snapshot. */
        uint64_t newer_start;   /* Transactions with an earlier start time are older than it. */
        uint64_t yields; /* How often an attempt at the next one has met such a transaction. */
    } snapshot;
};

/* A zeroed struct lock_table is an empty table. */
/* Removes all transactions and their locks from the lock table. Call when this replica stops being
 * the leader. */
void locks_clear(struct lock_table *l);

/* Copies all transactions that hold locks into the empty lock table `to`, as if none had begun to
 * commit. The copy keeps the tokens, and supports only two queries: whether a write must wait
 * (locks_conflict with LOCK_EXCLUSIVE), and whether a transaction may have read a key. */
void locks_copy(struct lock_table *to, const struct lock_table *from);

/* Calls `each` with hash64(key, 0) for every key for which readers must wait. Returns false if
 * the committing transactions hold more than `max` locks, or if one of them is a flush. */
bool locks_each_committing(const struct lock_table *l, uint32_t max,
                           void (*each)(void *ctx, uint64_t hash), void *ctx);

/* Returns the transaction's entry in the lock table, or NULL if it has none. */
struct lock_owner *locks_find(const struct lock_table *l, struct txn_id id);

enum locks_result { LOCKS_TAKEN, LOCKS_WAIT };

/* Returns true if `items` is a well-formed encoded list of locks. Each item is a lock mode byte, a
 * database byte and a length-prefixed key. For a lock on an internal record or on the whole group,
 * the key must contain at least its 2-byte hash slot. */
bool locks_items_valid(struct bytes items);
void locks_put_item(struct buf *out, enum lock_mode mode, uint8_t db, struct bytes key);
void locks_put_clear(struct buf *out, uint16_t slot, uint64_t dbs);
/* Decodes the next item of a list; its key is borrowed. Returns false at the end. */
bool locks_next_item(struct reader *items, struct lock_item *out);
/* Returns the bit set of the databases to which the item belongs. */
uint64_t locks_item_dbs(struct lock_item item);
/* Calls `each` with each lock in an encoded list of locks. The list must be
 * well-formed (locks_items_valid). */
void locks_items(struct bytes items, lock_item_fn *each, void *ctx);

/* Acquires all the locks in `items` for a transaction, or none of them. Returns LOCKS_WAIT,
 * changing nothing, if one conflicts with an older transaction or one that is prepared (two-phase
 * commit). Otherwise aborts the conflicting younger transactions (wound-wait) and returns
 * LOCKS_TAKEN.
 *
 * Requesting a lock that is already held succeeds. An upgrade from shared to exclusive conflicts
 * with the other shared holders. A transaction that is new to the lock table gets the start time
 * `start` and a new token (a serial number for its entry); an existing one keeps its own. */
enum locks_result locks_take(struct lock_table *l, struct txn_id id, uint64_t start,
                             struct bytes items, uint64_t now);

/* A request to acquire key locks, or to wait until keys are free of conflicting locks. */
struct lock_request {
    struct txn_id id; /* Zero for a single-group command. */
    uint64_t start;
    struct bytes items; /* A valid list of lock items (locks_items_valid). */
    /* True if the request will acquire the locks, false if it only waits for the keys to be free.
     * In the second case, its reads wait only for transactions that have begun to commit. */
    bool acquires;
    /* Lets the lock request abort even an older transaction, if that one is an idle interactive
     * transaction that has only read the key, and ran its last command before this time. 0 disables
     * this. */
    uint64_t aborts_readers_before;
    bool passes; /* It passes slow owners, and all claims. Its items must be shared locks. */
};
/* Like locks_take. A transaction that is in the table keeps its own start time. */
enum locks_result locks_take_request(struct lock_table *l, struct lock_request request,
                                     uint64_t now);
/* Returns true if `reader` shares a key with `writer`, which it has passed; NULL stands for any. */
bool locks_is_passing(const struct lock_table *l, const struct lock_owner *reader,
                      const struct lock_owner *writer);
/* Lets readers pass an open owner until it begins to commit. */
void locks_mark_slow(struct lock_table *l, struct lock_owner *o);
/* Returns true if lock request `a` is older than `b`, and so wins a conflict with it. Compares the
 * transactions' start times, then their ids. */
bool locks_older(const struct lock_request *a, const struct lock_request *b);
/* Returns true if another transaction holds a lock that conflicts with the request. Otherwise the
 * request neither waits nor aborts a transaction, which this one pass over its keys establishes. */
bool locks_any_conflict(const struct lock_table *l, const struct lock_request *request);
/* Returns true if the lock request must wait for a transaction that holds a conflicting lock.
 * *began is then the earliest time at which one of those transactions took its first lock in this
 * group. */
bool locks_blocked(const struct lock_table *l, const struct lock_request *request, uint64_t *began);
/* Returns one of the transactions for which the request must wait, or NULL. *item is then the lock
 * that the request needs, and borrows from the request. Its mode is LOCK_GROUP if either side locks
 * the whole group. */
const struct lock_owner *locks_find_blocker(const struct lock_table *l,
                                            const struct lock_request *request,
                                            struct lock_item *item);
/* Aborts the transactions whose locks conflict with the request, so that they can no longer commit.
 * The request must not have to wait for any of them (locks_blocked). Returns how many of them were
 * older, idle transactions that had only read the key. */
uint32_t locks_wound(struct lock_table *l, const struct lock_request *request);
/* Returns true if the transaction holds this lock on a key, or a stronger one. */
bool locks_has(const struct lock_table *l, struct txn_id id, struct lock_item item);
/* Returns true if the transaction holds a lock in one of the databases of the bit set `dbs`. */
bool locks_owner_uses(const struct lock_owner *o, uint64_t dbs);
/* Records that an interactive transaction (BEGIN) has just run a command that locked `items`. The
 * shared locks become revocable: a writer may abort the transaction if its client goes idle. The
 * exclusive locks become revocable too if the command only reads, because it then took them only to
 * delete expired keys. */
void locks_note_command(struct lock_table *l, struct lock_owner *o, struct bytes items,
                        bool only_reads, uint64_t now);

/* Puts a transaction back into the lock table from its stored two-phase commit record after a
 * leader change. A prepared transaction gets its locks back, and these cannot conflict with any
 * others. For a transaction whose outcome is already decided, the lock list `items` must be
 * empty. */
struct lock_owner *locks_restore(struct lock_table *l, struct txn_id id, uint64_t start,
                                 enum lock_state state, struct bytes items, struct bytes record,
                                 uint64_t now);
/* Moves a transaction to its next two-phase commit state, from running to prepared or from prepared
 * to decided, and keeps a copy of its stored record. A decided transaction releases its locks. */
void locks_advance(struct lock_table *l, struct lock_owner *o, enum lock_state state,
                   struct bytes record, uint64_t now);
/* Marks a transaction as committing: it has run all its commands and needs no more locks. From now
 * on, readers wait for the keys that it writes. */
void locks_mark_committing(struct lock_owner *o, uint64_t now);
/* Returns true if a lock on many keys in `wide`, which is a LOCK_GROUP, LOCK_CLEAR or LOCK_PREFIX,
 * conflicts with a lock in `other`. Both are valid lists of lock items. */
bool locks_items_cover(struct bytes wide, struct bytes other);
/* Call when the transaction begins to commit. Aborts the readers that have passed it, the searches
 * that have bypassed it, and the transactions that its own searches have bypassed. */
void locks_abort_bypassing(struct lock_table *l, const struct lock_owner *o);
/* Returns true if the search `o` must wait before locks_settle: for a transaction that cannot be
 * aborted, or for an older one that searches could starve. */
bool locks_settle_must_wait(const struct lock_table *l, const struct lock_owner *o, int64_t ms);
/* Lets the search `o` leave out all data that has expired before `ms`. No lock keeps that data
 * visible any longer, and the transactions that have seen it alive are aborted. */
void locks_settle(struct lock_table *l, struct lock_owner *o, int64_t ms);
/* Call when a search has read the group. The data that it has found live expires at `live_until_ms`
 * or later. Aborts `o` if another search may have left out such data. */
void locks_end_search(struct lock_table *l, struct lock_owner *o, int64_t live_until_ms);
/* Releases the transaction's prefix locks. It keeps its entry and its token. */
void locks_release_prefixes(struct lock_table *l, struct lock_owner *o);
/* Releases all locks of a transaction, removes it from the lock table and frees its entry `o`. */
void locks_drop(struct lock_table *l, struct lock_owner *o);
/* Like locks_drop, for an open owner whose coordinator has not asked for it. The table remembers
 * the reason for the latest 1,024 interactive transactions, whose clients receive it. */
void locks_abort(struct lock_table *l, struct lock_owner *o, enum lock_loss why);
/* Returns why the table has no open owner with this token. */
enum lock_loss locks_loss(const struct lock_table *l, uint64_t token);

/* Returns true if a command outside any cross-group transaction must wait for a transaction's lock
 * before it reads (LOCK_SHARED) or writes (LOCK_EXCLUSIVE) the key. A read waits only for
 * transactions that have begun to commit. Any other transaction has written nothing yet, so the
 * read is serialized before it. */
bool locks_conflict(const struct lock_table *l, uint8_t db, struct bytes key, enum lock_mode mode);

/* Returns true if expiry or eviction must leave the key alone, and then may set l->skipped_by. */
enum lock_skipper { LOCK_SKIPPED_BY_EXPIRY = 1, LOCK_SKIPPED_BY_EVICTION = 2 };
bool locks_skip_key(struct lock_table *l, uint8_t db, struct bytes key, enum lock_skipper who);

/* Returns a prepared transaction that holds a lock on the key or flushes its database, or NULL. */
const struct lock_owner *locks_prepared_owner(const struct lock_table *l, uint8_t db,
                                              struct bytes key);

/* Returns true if a transaction that holds a lock on the key, or on its whole database, may have
 * read the key at or before the time `ms`, on the clock by which the group expires keys. */
bool locks_read_by(const struct lock_table *l, uint8_t db, struct bytes key, int64_t ms);

/* The kind of request that waits for another transaction's exclusive lock: a read, a write or a
 * transaction. A struct lock_wait remembers the key of such a wait, so that the request is not
 * retried in vain while the key stays locked (locks_still_block). Waits for other kinds of lock are
 * not remembered. A zeroed struct means no wait. */
enum lock_waiter { LOCK_WAITER_NONE, LOCK_WAITER_READ, LOCK_WAITER_WRITE, LOCK_WAITER_TXN };
struct lock_wait {
    uint64_t key_hash;
    uint64_t start; /* For LOCK_WAITER_TXN: the start time of the waiting transaction. */
    uint8_t waiter; /* An enum lock_waiter. READ and WRITE are single-group commands. */
};
/* If an exclusive lock on the key makes a request wait now, remembers the key in *w, so that the
 * caller can cheaply check when to retry. Does nothing if *w already has a key. The waiting request
 * must hold no locks in this table. */
void locks_note_wait(const struct lock_table *l, uint8_t db, struct bytes key,
                     enum lock_waiter waiter, uint64_t start, struct lock_wait *w);
/* Returns true if the locked key that *w remembers still makes its request wait, so that a retry
 * would fail. Takes constant time. */
bool locks_still_block(const struct lock_table *l, const struct lock_wait *w);

/* Returns true if a transaction that uses one of the databases `dbs`, and had begun to commit by
 * the time `at`, has not finished yet. Transactions that began to commit later are ignored, so a
 * caller that waits for false cannot starve. */
bool locks_any_committing_by(const struct lock_table *l, uint64_t dbs, uint64_t at);

void locks_check(const struct lock_table *l); /* Asserts the invariants of the table. */

#endif
