/* Checks restore points, snapshots and a change feed against the sequential model (rules M8 to M10
 * of serial_history.h). These copies of the data are recorded during the run. The replay then
 * reports every version of every key, and the copies are compared with those versions.
 *
 * A copy need not be a prefix of the replay's order, because it may order concurrent requests to
 * different groups in another way. A copy may differ from a version only in the keys and hash
 * fields that had expired by the latest time that a group had reached when the copy was made. */
#ifndef SYNOD_SIM_CHECKERS_SERIAL_COPIES_H
#define SYNOD_SIM_CHECKERS_SERIAL_COPIES_H

#include "sim/checkers/serial_history.h"

struct engine;

struct serial_copies *serial_copies_new(struct serial_history *h);
void serial_copies_free(struct serial_copies *c);

/* ---- during the run; `sent` and `replied` are moments from serial_history_now ---- */

void serial_copies_add_restore(struct serial_copies *c, struct engine *restored, int64_t point_ms);

/* Starts to record a snapshot of the clients' database, and discards one that has not ended. */
void serial_copies_begin_snapshot(struct serial_copies *c, uint64_t sent, uint64_t replied);
/* `dump` is a value as SNAPSHOT SCAN WITHDUMPS FOR redis returns it. */
void serial_copies_add_snapshot_key(struct serial_copies *c, struct bytes name, int64_t expire_ms,
                                    struct bytes dump);
void serial_copies_end_snapshot(struct serial_copies *c);

/* Call it when FEED CREATE has replied for the feed of all keys of the clients' database. */
void serial_copies_begin_feed(struct serial_copies *c, uint64_t replied);
/* `txn` is the event's transaction id, and `outline` is from sequential_outline. */
void serial_copies_add_feed_event(struct serial_copies *c, struct bytes name, struct bytes txn,
                                  uint64_t outline, int64_t expire_ms);
/* Records the event of a flush for the slots from `first` to `last`. */
void serial_copies_add_feed_flush(struct serial_copies *c, struct bytes txn, int64_t first,
                                  int64_t last);
/* Records that the feed has delivered all changes that were settled before `moment`. */
void serial_copies_feed_reached(struct serial_copies *c, uint64_t moment);

/* ---- during the replay ---- */

/* Records that `e` has changed a key. `dump` is from sequential_key_state. The event must outlive
 * `c`'s check. */
void serial_copies_add_version(struct serial_copies *c, uint8_t db, struct bytes name,
                               struct key_state state, struct bytes dump,
                               const struct serial_event *e);
/* Checks the rules. Call it after the last version. */
void serial_copies_check(struct serial_copies *c);

#endif
