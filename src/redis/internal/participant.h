/* The participant's side of two-phase commit (docs/internals/two-phase-commit.md).
 *
 * The coordinator of a cross-group transaction sends the commands below to the leader of each
 * participating group, which evaluates them like any other command. State that must survive a
 * failover is stored as a row of the group (shard/key_layout.h), so it is replicated, moved and
 * restored with the data. All other state is in the leader's lock table (shard/lock_table.h). One
 * participant, the primary, stores the decision.
 *
 * Subcommands of SYNOD. name:N is a little-endian field of N bytes, and a blob is a length followed
 * by that many bytes.
 *
 *   LOCK txn start token lo hi reverse watches items
 *       Locks the items, waiting if necessary (txn_admits), and reads rows (lock_args.h). Replies
 *       with token:8, now_ms:8, the newest `start` that this leader has seen:8, and the rows
 *       (shard/remote_rows.h). now_ms may have the flags TXN_LOCK_FOLLOWING, TXN_LOCK_STANDBY,
 *       TXN_LOCK_DUE, TXN_LOCK_SKIPPED and TXN_LOCK_WATCH_FAILED. Each of the last three puts a
 *       field before the rows, in that order.
 *   HOLDS txn token
 *       Validates the locks. Replies OK if they are all still held; they then block readers too.
 *   RELEASE txn token [time:8]
 *       Validates the locks like HOLDS and releases them, in a group that was only read. A second
 *       copy of the request gets TXNLOST.
 *   STAGE txn token ...
 *       Writes part of a large copy (redis/internal/staged_copy.h).
 *   APPLY txn token effects [time:8]
 *       Commits in one phase, if this is the only group that writes.
 *   PREPARE txn token record [time:8]
 *       Stores the record. From now on, only the primary's decision can end the transaction.
 *   DECIDE txn [time:8]
 *       Commits at the primary, which must be prepared. Replies 1, or 0 if it is not.
 *   FINISH txn commit
 *       Applies (commit:8 = 1) or discards (0) the prepared writes, and releases the locks. The
 *       commit time (8 bytes) may follow in the same argument.
 *   PREPARED txn
 *       Replies 2 if the transaction is prepared here, 1 if this is the primary and it has
 *       committed, or 0 if it is not prepared here and never will be.
 *   RESOLVE txn
 *       Sent to the primary once some participant is known not to be prepared. Replies 1 if the
 *       transaction had already committed, 0 if it is now aborted, or -1 if it is unknown here and
 *       will stay so.
 *   FORGET txn txn ...
 *       Deletes decisions at the primary once all participants have them. The ids are one argument.
 *   STATE txn
 *       Replies with an encoded struct txn_state, or nil if the transaction is unknown here.
 *
 * RELEASE, APPLY and PREPARE have a time if the transaction has treated stored data as expired
 * without deleting it (view_note_kept). The leader raises the group's time to it.
 *
 * A lock does not count as a use of its key, because only the evaluation shows which keys a command
 * uses. The first HOLDS, RELEASE, APPLY, PREPARE or FINISH that a group receives therefore carries
 * the log of those uses (shard/access_table.h). The log follows the token, or the commit time of
 * FINISH, in the same argument. It is never stored.
 *
 * The replies 1 and 2 also carry the time of the group's record; see struct txn_answer.
 *
 * `txn` is the id, who:8 seq:8. `token` identifies the locks that one leader granted; the first
 * LOCK returns it.
 *
 * The error TXNLOST means that the leader has no locks with this token, for example because an
 * older transaction wounded this one. Its text up to the first semicolon states the cause.
 *
 * A record is state:1 ('P' or 'D'), start:8, primary:4, the number of groups that prepare (LEB128),
 * and group:4 for each of them, including the primary. A 'P' record continues with the lock items
 * (blob; shard/lock_table.h) and the writes (blob). A stored record may end with time:8. */
#ifndef SYNOD_REDIS_INTERNAL_PARTICIPANT_H
#define SYNOD_REDIS_INTERNAL_PARTICIPANT_H

#include "redis/internal/lock_args.h"
#include "redis/internal/write_set.h"
#include "ring/slot.h"
#include "shard/lock_table.h"

/* Set in the now_ms of a reply to SYNOD LOCK if the group is in follow mode. */
#define TXN_LOCK_FOLLOWING (1ull << 63)
/* Set there too if that mode has the flag FOLLOW_STANDBY. */
#define TXN_LOCK_STANDBY (1ull << 61)
/* Set there for a prefix lock. A time:8 follows, before which nothing in the group expires. */
constexpr uint64_t TXN_LOCK_DUE = 1ull << 59;
constexpr uint8_t TXN_LOCK_DUE_CLUSTER_VERSION = 28;
/* Set there if some optional locks were not taken. Their items follow, as a blob. */
#define TXN_LOCK_SKIPPED (1ull << 60)
/* Set there if watched keys have changed. Their watches follow, as a blob. */
#define TXN_LOCK_WATCH_FAILED (1ull << 62)
/* Approximate limit on the bytes of data in one reply to a transaction's lock-and-read request. */
#define TXN_REPLY_ROWS_BYTES (1u << 20)
/* Limits the number of object ids that one transaction allocates for new collections and long
 * strings. A log entry may allocate twice as many. */
#define TXN_OBJECTS_MAX 0x7fffu

/* The durable record in which a participant of two-phase commit (a replication group) stores a
 * prepared or committed transaction. */
struct txn_record {
    uint8_t state; /* TXN_PREPARED or TXN_DECIDED */
    uint64_t start;
    uint32_t primary, count;
    struct bytes groups; /* `count` group ids of 4 bytes each */
    struct bytes items, effects;
    /* Unix ms on the commit clock, or 0 for none: when the group prepared, or if the record is a
     * decision, the transaction's commit time. That is at least the time of every PREPARE. */
    int64_t time_ms;
};
enum { TXN_PREPARED = 'P', TXN_DECIDED = 'D' };

/* A participant's reply to a query about a two-phase commit transaction (SYNOD STATE): whether it
 * is open, prepared or decided there. It is encoded as the state (1 byte, enum lock_state) and the
 * transaction's start time (8 bytes). Unless it is still open, the ids of the primary (the
 * replication group that stores the decision) and of all groups that prepare follow, 4 bytes
 * each. */
struct txn_state {
    uint8_t state;
    uint64_t start;
    uint32_t primary;
    struct bytes groups;
};
/* Decodes a participant's reply to a query about a transaction's state (SYNOD STATE); s->groups
 * points into `in`. Returns false if it is malformed. */
bool txn_state_get(struct bytes in, struct txn_state *s);

/* The integer reply to DECIDE, PREPARED or RESOLVE, which is `value` + 4 * `time_ms`. */
struct txn_answer {
    int value;       /* -1 to 2 */
    int64_t time_ms; /* of the group's record; 0 if there is none */
};
static inline struct txn_answer txn_answer_of(int64_t reply)
{
    return (struct txn_answer){(int)(reply % 4), reply / 4};
}

/* Returns the time for an event that reports the current value of the meta row `row`. That is
 * `now_ms`, or the time at which a transaction that may change the key was prepared, because the
 * transaction's events will follow and may be that early. May cause a cache miss. Only for a
 * leader's view. */
int64_t txn_time_of_value(struct view *v, struct bytes row, int64_t now_ms);

void txn_record_put(struct buf *out, const struct txn_record *r);
/* Decodes a transaction record; its fields point into `in`. Returns false if it is malformed. */
bool txn_record_get(struct bytes in, struct txn_record *r);

void txn_put_id(struct buf *out, struct txn_id id);
bool txn_get_id(struct bytes in, struct txn_id *id);
/* Extracts the transaction id from the storage key of a transaction record. Returns false for any
 * other key. */
bool txn_row_id(struct bytes engine_key, struct txn_id *id);

/* If the evaluation `v` prepares a transaction, initializes `commit` as a view with the writes that
 * its commit will make, and returns true. The caller must then call view_deinit. */
bool txn_preview_commit(const struct view *v, struct view *commit);

/* Returns true for commands that are addressed to a replication group by its id instead of being
 * routed by key, such as the two-phase commit commands. */
static inline bool txn_is_group_command(const struct command *c)
{
    return c->flags & CMD_GROUP;
}
/* Returns the lock mode that a command needs for its keys: exclusive for a write, otherwise
 * shared. */
static inline enum lock_mode txn_mode(const struct command *c)
{
    return c->flags & CMD_WRITE ? LOCK_EXCLUSIVE : LOCK_SHARED;
}
/* Returns the hash slot of a key that a transaction locks. For the modes that lock an internal
 * record or a whole replication group, `key` is a storage key, which starts with its slot;
 * otherwise it is a user's Redis key. */
static inline uint16_t txn_slot(const struct colocation *rules, enum lock_mode mode,
                                struct bytes key)
{
    return mode >= LOCK_RECORD ? be16_get(key.data) : colocation_slot(rules, key);
}
/* Writes the storage key of the internal record that the command uses in addition to its Redis
 * keys: that of an idempotency token (redis/command/idempotency.h) or of a job
 * (features/jobs/job.h). A transaction locks this record, and a command outside a transaction
 * waits for that lock. Returns false if the command uses no such record. */
bool txn_row_key(const struct colocation *rules, const struct command *c, const struct cmd_args *a,
                 struct buf *out);
/* Returns true if the command may be evaluated now in database `db`, or false if it must wait for
 * the locks of a transaction. For SYNOD LOCK, this call also acquires the requested locks. */
bool txn_admits(const struct colocation *rules, struct lock_table *l, const struct command *c,
                const struct cmd_args *a, uint8_t db, uint64_t now);
/* For a command that must wait for a transaction's locks, returns the first locked key that blocks
 * it (shard/lock_table.h). Returns {0} if the command waits for another reason; it must then be
 * retried after every change to the lock table. */
struct lock_wait txn_blocking_key(const struct lock_table *l, const struct command *c,
                                  const struct cmd_args *a, uint8_t db);
/* Fills in the lock table's request for a SYNOD LOCK. Returns false if the LOCK will be rejected,
 * because it is malformed or its transaction has lost its locks. Also updates l->newest, the latest
 * transaction start time that this leader has seen. */
bool txn_lock_request(struct lock_table *l, const struct lock_args *lock, struct lock_request *out);
/* Visits the keys of a request that starts in database `db`, each with the mode that its command
 * needs. For a transaction, these include the watched keys. A key may be visited repeatedly. */
void txn_keys(const struct command *c, const struct cmd_args *a, uint8_t db, lock_item_fn *each,
              void *ctx);
/* Appends the encoded list of locks (shard/lock_table.h) that a command within one replication
 * group needs: its keys in `mode`, and the record of its idempotency token or job, if any. */
void txn_items(const struct colocation *rules, const struct command *c, const struct cmd_args *a,
               uint8_t db, enum lock_mode mode, struct buf *items);
/* If the command is a one-phase commit (SYNOD APPLY) whose transaction still holds its locks,
 * returns the transaction's encoded writes. Otherwise returns empty bytes. */
struct bytes txn_apply_effects(const struct lock_table *l, const struct command *c,
                               const struct cmd_args *a);
/* Like txn_apply_effects, but also for the PREPARE, DECIDE and FINISH of a transaction. */
struct bytes txn_processed_effects(const struct lock_table *l, const struct command *c,
                                   const struct cmd_args *a);
/* Updates the leader's lock table after it has run a command that is addressed to its group
 * (txn_is_group_command). Call this when the command's result is final unless this node stops being
 * the leader. `wrote` is true if the command had effects. `read_position` is the log position of
 * the latest write that the command read.
 *
 * Returns the position that must be chosen before the reply may be sent. For SYNOD LOCK the result
 * is 0, so the reply is sent at once, and the position is remembered with the locks. This is safe
 * because the later validation (HOLDS or RELEASE) waits for that position, and because the
 * transaction's own writes get a later one. */
uint64_t txn_evaluated(struct lock_table *l, const struct command *c, const struct cmd_args *a,
                       bool wrote, uint64_t read_position, uint64_t now);
/* If a SYNOD LOCK requests a page with PAGE_UNLOCKS, returns its
 * transaction. Returns NULL for any other LOCK, and if the transaction was aborted here. */
struct lock_owner *txn_search_owner(const struct lock_table *l, const struct lock_args *lock);
/* Call after a SYNOD LOCK has been answered. If it has searched, calls locks_end_search.
 * Returns true if that has aborted the transaction. */
bool txn_end_search(struct lock_table *l, const struct lock_args *lock, int64_t live_until_ms);
/* Returns the writes that client-side caches and message order attribute to a command that has made
 * `effects`. They see the writes of a transaction when it prepares, and not when it commits. */
struct bytes txn_announced_effects(const struct command *c, const struct cmd_args *a,
                                   struct bytes effects);
/* Returns true for the PREPARE or APPLY of a transaction that has FLUSHALL or FLUSHDB. */
bool txn_is_flush(const struct command *c, const struct cmd_args *a);
/* Returns the Unix time in ms that a RELEASE, APPLY or PREPARE carries, and otherwise 0. */
int64_t txn_log_time_ms(const struct command *c, const struct cmd_args *a);
/* Returns the log of uses that the request carries, which is empty for most commands. */
struct bytes txn_uses(const struct command *c, const struct cmd_args *a);

/* The handlers of the internal two-phase commit commands at a participant's leader: SYNOD LOCK,
 * HOLDS (txn_validate), RELEASE, APPLY, PREPARE, DECIDE, FINISH, PREPARED, RESOLVE, FORGET and
 * STATE. The top of this file specifies each. */
void txn_lock(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_validate(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_release(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_apply(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_prepare(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_decide(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_finish(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_prepared(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_resolve(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_forget(struct view *v, const struct cmd_args *a, struct reply *out);
void txn_state(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
