/* Finds the pieces that make up a restore point.
 *
 * A plan is a sequence of steps, one for each data object to read. First come the bases, in the
 * order of their slots. Then comes the log, in which each slot's entries ascend by timestamp. The
 * cuts of a step select the records to use, so that each row and entry is used exactly once,
 * whatever duplicates and overlaps the archive has.
 *
 * Memory: the descriptions of the base objects (about 200 bytes for 8 MiB), and the indexes that
 * are read ahead. It does not depend on the length of the log.
 *
 * Threading: a plan belongs to one thread at a time, and blocks on the store. Steps are independent
 * of the plan, so other threads may download their objects ahead of time. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_PLAN_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_PLAN_H

#include "features/backup/archive/catalog.h"

/* The part of a piece to use: its rows in [slot_lo, slot_hi), or the effects on those slots of its
 * entries in (from_ts, to_ts]. One piece may have several cuts, with disjoint slots, or none. */
struct plan_cut {
    uint32_t piece; /* the index in data_object.pieces */
    uint16_t slot_lo, slot_hi;
    uint64_t from_ts, to_ts; /* for a base, both are its timestamp */
};

struct plan_step {
    struct data_object object; /* its size is 0 only for an empty part of a base */
    struct plan_cut *cuts;     /* ordered by piece, and then by slot */
    uint32_t cut_count;
    uint64_t done_ts; /* plan_done_ts before this step */
};
void plan_step_deinit(struct plan_step *step);

struct plan;

/* Returns the id of the newest full backup from which the restore point `to_ms` can be planned, or
 * 0 if there is none. If `before` is not 0, returns the newest one with a lower id from which the
 * log leads to the point without a gap. */
uint64_t plan_choose_full(const struct catalog *c, int64_t to_ms, uint64_t before);

/* Plans the restore point at the end of millisecond `to_ms`. Starts from the full backup with the
 * id `full`, or from the newest one that provides the point if `full` is 0. Returns ARCHIVE_REFUSED
 * if the point is not restorable; the message names the nearest ones. The plan does not refer to
 * the catalog afterwards. Sets *out to NULL on failure. */
enum archive_result plan_open(const struct catalog *c, int64_t to_ms, uint64_t full,
                              struct plan **out, struct object_error *error);
/* Makes a plan that has just been opened continue the log of some slots up to the commit timestamp
 * `to_ts`, which may lie beyond the newest restore point. The other slots get no log. */
void plan_extend(struct plan *p, const bool slots[ARCHIVE_SLOTS], uint64_t to_ts);
void plan_free(struct plan *p); /* accepts NULL */

/* Fills in the next step, which the caller passes to plan_step_deinit. ARCHIVE_END proves that the
 * steps covered every slot up to the restore point. After an error, free the plan. */
enum archive_result plan_next(struct plan *p, struct plan_step *step, struct object_error *error);

/* Returns the timestamp up to which the steps so far cover every slot, or 0 before all bases. */
uint64_t plan_done_ts(const struct plan *p);
/* Returns an estimate of the sum of the steps' object sizes, for progress bars. */
uint64_t plan_bytes_estimate(const struct plan *p);

/* ---- plans without an end, whose caller reads the indexes (log_reader.h) ---- */

/* Plans the log after the timestamp `from_ts`. Do not call plan_next on the result. */
struct plan *plan_continue(uint64_t from_ts);
/* Adds the archive's next object. Returns true if it must be read, and then moves it to *step. */
bool plan_add_object(struct plan *p, struct data_object *o, struct plan_step *step);
/* Returns true if plan_done_ts cannot advance, because the log after it has a gap. */
bool plan_is_at_gap(const struct plan *p);
/* Ends the plan with the newest millisecond that it has reached in any slot, and returns the last
 * timestamp of that millisecond. */
uint64_t plan_limit(struct plan *p);

#endif
