/* The stored expiry times that are the ends of relative lifetimes, as those of SET EX are. A node
 * records them while its clock may still be set for the first time, because that step must move
 * them and no others (node/replica/clock_step.h).
 *
 * A record is a fingerprint of the time and of the *name* of its key, field or token, because on a
 * busy node every millisecond is the end of some relative lifetime. The table has a fixed size. It
 * reuses records that have passed, and otherwise drops the latest times, which then do not move.
 * The fields of a renamed or copied hash have new names, so they do not move either.
 *
 * Threading: the relative_ends_note functions may run on any thread, and the others on the event
 * loop. */
#ifndef SYNOD_SHARD_RELATIVE_ENDS_H
#define SYNOD_SHARD_RELATIVE_ENDS_H

#include "base/hash.h"

#include <stdint.h>

struct relative_ends;

struct relative_ends *relative_ends_new(void); /* free it with mem_free */

/* The key of a token is its row, in database 0. */
static inline uint64_t relative_ends_key_name(uint8_t db, struct bytes key)
{
    return hash64_numbered(key, db);
}
static inline uint64_t relative_ends_field_name(uint8_t db, struct bytes key, struct bytes field)
{
    return hash64_numbered(field, relative_ends_key_name(db, key));
}

/* Records that a lifetime from `base_ms` ends at `end_ms`. */
void relative_ends_note(struct relative_ends *e, uint64_t name, int64_t base_ms, int64_t end_ms);
/* Forgets an equal relative time that the name has had. */
void relative_ends_note_absolute(struct relative_ends *e, uint64_t name, int64_t end_ms);
/* Records that the expiry time `end_ms` of one name is copied to another. */
void relative_ends_note_alias(struct relative_ends *e, uint64_t from, uint64_t to, int64_t now_ms,
                              int64_t end_ms);
/* Records that a key and its expiry times are copied between two slots. */
void relative_ends_note_copy(struct relative_ends *e, uint16_t from_slot, uint16_t to_slot);

/* Begins a move, after the time has stepped forward from `from_ms` to `to_ms`. All times before
 * `all_before_ms` count as relative. */
void relative_ends_begin_move(struct relative_ends *e, int64_t from_ms, int64_t to_ms,
                              int64_t all_before_ms);
void relative_ends_end_move(struct relative_ends *e);
/* `e` may be nullptr, and any thread may call this. */
[[nodiscard]] bool relative_ends_is_moving(const struct relative_ends *e);

/* The following functions require a move. */

int64_t relative_ends_last_ms(const struct relative_ends *e); /* no later time has to move */
[[nodiscard]] bool relative_ends_must_move(const struct relative_ends *e, uint64_t name,
                                           int64_t ms);
int64_t relative_ends_step_ms(const struct relative_ends *e);
/* Returns the new value of a time that must move, and records that for a further step. */
int64_t relative_ends_move(struct relative_ends *e, uint64_t name, int64_t ms);

/* A move consists of passes over slots. The first pass has all slots, and a further one has those
 * that have received a copy from an unfinished slot. Returns false if no pass is needed. */
[[nodiscard]] bool relative_ends_begin_pass(struct relative_ends *e);
[[nodiscard]] bool relative_ends_is_in_pass(const struct relative_ends *e, uint16_t slot);
void relative_ends_finish_slot(struct relative_ends *e, uint16_t slot);

#endif
