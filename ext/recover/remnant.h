/* Saves what is still readable in the slots for which a salvage has no complete source.
 *
 * One bad block makes a slot incomplete, and one unreadable file can span thousands of slots. A
 * *remnant* is what the replicas of one history can read of such a slot: the rows that a point read
 * returns, and those that their logs write. A witness has only the latter.
 *
 * INV-REMNANT-1: each row of a remnant is current as of the newest of those logs, unless the
 * operator has asked for outdated ones (survivor_admit_holes).
 * INV-REMNANT-2: a row is then deleted only if it depends on a lost one (remnant_trim.h).
 *
 * Threading: the functions block on the survivors and the engine. */
#ifndef SYNOD_EXT_RECOVER_REMNANT_H
#define SYNOD_EXT_RECOVER_REMNANT_H

#include "ext/recover/recovery.h"

/* Returns the replica whose history the slot gets if the plan leaves it empty, or nullptr. */
[[nodiscard]] const struct survivor_replica *remnant_source(const struct recovery_plan *plan,
                                                            uint16_t slot);
/* Returns the newest replica that has rows of the slot, or NULL. */
const struct survivor_replica *remnant_rows(const struct recovery_plan *plan, uint16_t slot);
/* Like recovery_leaves_out, for a slot of `r` that the plan leaves empty. */
[[nodiscard]] bool remnant_leaves_out(const struct recovery_plan *plan, uint16_t slot,
                                      const struct survivor_replica *r);

/* Like recovery_replay, but also fills the empty parts of the plan with their remnants. The
 * survivors' engines must be on RocksDB. Checks the values of those parts, and of the parts whose
 * base has lost its record. Appends lines about the incomplete values to `losses`. */
[[nodiscard]] bool remnant_replay(const struct recovery_plan *plan, struct replay_options options,
                                  struct replay_result *result, struct buf *losses);

#endif
