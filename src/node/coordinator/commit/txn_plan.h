/* The locks of an attempt: their keys, modes and groups. These functions only update the plan, and
 * send nothing. Locks are added in rounds, and t->round numbers the current one.
 *
 * Threading: event loop only, except that a suspended attempt's evaluation may look up an item. */
#ifndef SYNOD_NODE_COORDINATOR_COMMIT_TXN_PLAN_H
#define SYNOD_NODE_COORDINATOR_COMMIT_TXN_PLAN_H

#include "node/coordinator/state/transaction.h"

/* Determines the transaction's keys and lock modes from the request's arguments, and assigns the
 * keys to groups by the current cluster map. */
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
/* The same for a user key or a record, in any mode. */
struct txn_lock_item *transaction_find_lock(const struct transaction *t, struct lock_item lock);
/* Adds the keys, the token and the watches of `m`, after transaction_plan_keys(m). */
void transaction_plan_member(struct transaction *t, const struct transaction *m);

/* Returns the encoded watches of an EXEC (redis/command/multi.h), which are borrowed from its
 * arguments. They are empty for any other request. */
struct bytes txn_watches_of(const struct request *r);
/* Records the watches that a leader has reported as failed. */
void transaction_note_failed_watches(struct transaction *t, struct bytes watches);
/* Returns true if `r` has one of those. */
bool transaction_watch_has_failed(const struct transaction *t, const struct request *r);

#endif
