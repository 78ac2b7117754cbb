/* Saves the keys that are still whole in the slots for which a salvage has no complete source.
 *
 * One unreadable file can span thousands of slots, although the log and the newer files still have
 * many of their keys. A *remnant* is what one replica can read of such a slot: the rows that a
 * point read returns, with its log applied. Those rows are current, but others are missing. The
 * values that lack a row are therefore deleted afterwards, together with all that belongs to no
 * key.
 *
 * Threading: the functions block on the survivors and the engine. */
#ifndef SYNOD_EXT_RECOVER_REMNANT_H
#define SYNOD_EXT_RECOVER_REMNANT_H

#include "ext/recover/recovery.h"

/* Returns the replica whose remnant the slot gets if the plan leaves it empty, or nullptr. */
[[nodiscard]] const struct survivor_replica *remnant_source(const struct recovery_plan *plan,
                                                            uint16_t slot);

/* Like recovery_replay, but also fills the empty parts of the plan with their remnants. */
[[nodiscard]] bool remnant_replay(const struct recovery_plan *plan, struct replay_options options,
                                  struct replay_result *result);

#endif
