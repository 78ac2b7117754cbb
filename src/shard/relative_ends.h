/* The stored expiry times that are the ends of relative lifetimes, as those of SET EX are. A node
 * records them while its clock may still be set for the first time, because that step must move
 * them and no others (node/replica/clock_step.h).
 *
 * A time is recorded as one bit, by its remainder. Memory is therefore constant, and no relative
 * time is missed. An absolute time is mistaken for one if it has the same remainder as a relative
 * one, and is not later than all of them. It then passes late, which is the safe direction.
 *
 * Threading: relative_ends_note and relative_ends_note_copy may run on any thread, and the others
 * on the event loop. */
#ifndef SYNOD_SHARD_RELATIVE_ENDS_H
#define SYNOD_SHARD_RELATIVE_ENDS_H

#include <stdint.h>

struct relative_ends;

struct relative_ends *relative_ends_new(void); /* free it with mem_free */

/* Records that a lifetime from `base_ms` ends at `end_ms`. `e` may be nullptr. */
void relative_ends_note(struct relative_ends *e, int64_t base_ms, int64_t end_ms);
/* Records that a key and its expiry times are copied between two slots. `e` may be nullptr. */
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
[[nodiscard]] bool relative_ends_must_move(const struct relative_ends *e, int64_t ms);
int64_t relative_ends_step_ms(const struct relative_ends *e);
/* Returns the new value of a time that must move, and records that for a further step. */
int64_t relative_ends_move(struct relative_ends *e, int64_t ms);

/* A move consists of passes over slots. The first pass has all slots, and a further one has those
 * that have received a copy from an unfinished slot. Returns false if no pass is needed. */
[[nodiscard]] bool relative_ends_begin_pass(struct relative_ends *e);
[[nodiscard]] bool relative_ends_is_in_pass(const struct relative_ends *e, uint16_t slot);
void relative_ends_finish_slot(struct relative_ends *e, uint16_t slot);

#endif
