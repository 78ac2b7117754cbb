/* Who has which keys of a group locked: transactions over several groups, in the memory of the
 * group's leader (docs/internals/two-phase-commit.md). Commands of one group hold no locks; they
 * only ask whether a key is free, and wait holding nothing. The order of waiting requests is kept
 * in shard/lock_queue.h.
 *
 * An owner is *open* while its coordinator still collects locks and evaluates, *prepared* once its
 * Prepared record is evaluated (its locks then follow from that record, and outlive the leader), or
 * *decided*: the anchor keeps its decision, and it has no locks any more.
 *
 * Deadlock is avoided by wound-wait: whoever meets an open owner that began later ends it, and
 * takes its keys; whoever meets one that began earlier, or is prepared, waits. A prepared owner
 * waits for nothing. "Earlier" is (start, id), which a transaction keeps when it is tried again.
 *
 * Iteration depends on the history of calls alone. All bytes are copied. */
#ifndef SYNOD_SHARD_LOCK_TABLE_H
#define SYNOD_SHARD_LOCK_TABLE_H

#include "base/buf.h"
#include "base/map.h"

/* A try of a transaction: never used twice. who: its coordinator's node << 48 | that node's
 * incarnation (its lower 48 bits). */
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

/* RECORD: exclusive too, of no user's key but of a row of the engine, which is named by its key.
 * GROUP: to read all keys, also those that are not there; it is named by a slot:2 of the group.
 */
enum lock_mode { LOCK_SHARED, LOCK_EXCLUSIVE, LOCK_RECORD, LOCK_GROUP };
enum lock_state { LOCK_OPEN, LOCK_PREPARED, LOCK_DECIDED };

struct lock; /* of one key, by one owner */

struct lock_owner {
    struct txn_id id;
    uint64_t start;         /* of its first try: who is older wins */
    uint64_t token;         /* this owner's, and no other's in this table's life; never 0 */
    uint64_t at;            /* when it last did something (the caller's clock) */
    uint64_t began_at;      /* when it took its first lock here */
    uint64_t active_at;     /* when its client last ran a command (locks_note_command) */
    uint64_t committing_at; /* since when; 0: since before this table */
    int64_t since_ms;       /* the group's time when it first read; 0: not known */
    uint64_t read_position; /* OPEN: position of the last entry that it read of (the caller's; 0:
                               none) */
    uint8_t state;
    bool scans, writes;  /* it has LOCK_GROUP; some LOCK_EXCLUSIVE */
    bool committing;     /* who reads what it writes must wait: it is prepared, or about to be
                            (locks_firm) */
    struct bytes record; /* PREPARED, DECIDED: the record's bytes, the owner's copy */
    struct lock *locks;
    struct lock_owner *next, *previous; /* in struct locks, in the order in which they began */
    struct lock_owner *hash_next;       /* the next one whose id has this one's hash */
};

struct lock_table {
    struct lock_owner *first, *last; /* all owners */
    struct map ids;                  /* the owners, by a hash of their id */
    uint32_t owners;
    uint32_t held,
        scanners; /* locks of all owners; who has LOCK_GROUP. Both 0: every key is free */
    struct lock **bucket;
    uint32_t mask;
    uint64_t newest; /* the greatest start of any request so far; the caller may raise it */
    uint64_t tokens; /* the last one given */
};

/* {0} is empty. */
void locks_clear(struct lock_table *l); /* the leadership is over: everybody is forgotten */

/* `to` is empty. All who have locks, as open owners: for locks_bar (exclusive) and locks_read_by.
 */
void locks_copy(struct lock_table *to, const struct lock_table *from);

struct lock_owner *locks_find(const struct lock_table *l, struct txn_id id); /* NULL: not there */

enum locks_result { LOCKS_TAKEN, LOCKS_WAIT };

/* Items: a lock_mode (1), a key (blob), and again. False: malformed (a row's key has its slot at
 * least). */
bool locks_items_valid(struct bytes items);
void locks_put_item(struct buf *out, enum lock_mode mode, struct bytes key);
/* Visits them; items are sound. */
void locks_items(struct bytes items, void (*each)(void *ctx, enum lock_mode mode, struct bytes key),
                 void *ctx);

/* All items for this owner, which is begun if it is not there, or none of them: WAIT, if one of
 * them conflicts with a prepared owner or an older open one. Younger open ones in the way are
 * dropped. Having a key in a mode already is fine; to have it exclusively after shared is a new
 * lock, that conflicts with other sharers. A new owner gets the next token, and `start`; an old one
 * keeps its own. On WAIT nothing changes, and nobody is dropped. */
enum locks_result locks_take(struct lock_table *l, struct txn_id id, uint64_t start,
                             struct bytes items, uint64_t now);

/* A request for locks, or for keys to be free. */
struct lock_request {
    struct txn_id id; /* {0}: a command of this group alone */
    uint64_t start;
    struct bytes items; /* sound */
    /* The request will take the locks. Otherwise its shared items conflict only with firm owners,
     * as in locks_bar. */
    bool acquires;
    /* An older owner gives way too if the conflicting lock is revocable and the owner's active_at
     * is before this time. 0: never. */
    uint64_t aborts_readers_before;
};
/* The order of wound-wait: by start, then by id. */
bool locks_older(const struct lock_request *a, const struct lock_request *b);
/* Returns true if the request must wait for an owner. *began is then the earliest began_at of the
 * owners that it waits for. */
bool locks_blocked(const struct lock_table *l, const struct lock_request *request, uint64_t *began);
/* Drops the owners that conflict with a request that is not blocked. Their tokens become invalid,
 * so they cannot commit. Returns how many of them were older readers. */
uint32_t locks_wound(struct lock_table *l, const struct lock_request *request);
/* Returns true if the transaction has the key in this mode or a stronger one. */
bool locks_has(const struct lock_table *l, struct txn_id id, struct bytes key, enum lock_mode mode);
/* Records a command of an open owner whose client decides when it ends (BEGIN). The command has
 * just locked `items`. The shared ones become revocable, and so do the exclusive ones if the
 * command only reads, because it then locked them only to delete expired keys. */
void locks_note_command(struct lock_table *l, struct lock_owner *o, struct bytes items,
                        bool only_reads, uint64_t now);

/* After a change of leader: an owner as a Prepared record tells (its items cannot conflict), or a
 * decision (items empty). */
struct lock_owner *locks_restore(struct lock_table *l, struct txn_id id, uint64_t start,
                                 enum lock_state state, struct bytes items, struct bytes record,
                                 uint64_t now);
/* An open owner becomes prepared, or a prepared one decided (its locks are let go of). */
void locks_advance(struct lock_table *l, struct lock_owner *o, enum lock_state state,
                   struct bytes record, uint64_t now);
/* An open owner has evaluated, and wants no more locks. */
void locks_mark_committing(struct lock_owner *o, uint64_t now);
void locks_drop(struct lock_table *l, struct lock_owner *o);

/* Would a command of this group alone, which reads (or, exclusive, writes) the key, meet somebody's
 * lock? Who reads meets none of an owner that is not firm: nothing of that one's is there yet, so
 * who reads now comes before it. */
bool locks_conflict(const struct lock_table *l, struct bytes key, enum lock_mode mode);

/* Has somebody the key, or all, who may have read it at that time of the group, or before? */
bool locks_read_by(const struct lock_table *l, struct bytes key, int64_t ms);

/* A key that a request waits for because another owner holds it exclusively. While
 * locks_still_block is true, retrying the request is certain to fail. Waits for any other reason
 * (shared or revocable locks, LOCK_GROUP) are not recorded. {0} records nothing. */
enum lock_waiter { LOCK_WAITER_NONE, LOCK_WAITER_READ, LOCK_WAITER_WRITE, LOCK_WAITER_TXN };
struct lock_wait {
    uint64_t key_hash;
    uint64_t start; /* LOCK_WAITER_TXN: the age of the waiting transaction */
    uint8_t waiter; /* enum lock_waiter; READ and WRITE are single-group commands */
};
/* Records the key in *w if it blocks this waiter now and *w is still empty. The waiter must not
 * own locks in this table. */
void locks_note_wait(const struct lock_table *l, struct bytes key, enum lock_waiter waiter,
                     uint64_t start, struct lock_wait *w);
bool locks_still_block(const struct lock_table *l, const struct lock_wait *w); /* O(1) */

/* Is somebody firm who was so at that time? It ends soon, whoever is so later. */
bool locks_any_committing_by(const struct lock_table *l, uint64_t at);

void locks_check(const struct lock_table *l); /* asserts what must hold */

#endif
