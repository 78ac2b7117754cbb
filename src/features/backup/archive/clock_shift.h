/* Records the periods in which the times of restore points are not the true times
 * (docs/internals/commit-timestamps.md#wrong-clocks).
 *
 * Commit timestamps never go back, so they stay ahead for a while after clocks that were ahead have
 * been corrected. A restore to such a time would silently give the data of an earlier moment. The
 * coordinator therefore stores a record, and a restore looks for one that covers its time.
 *
 * While the clocks are unset, the times lag by the downtime, and a restore would give the data of a
 * later moment. The end of that period is not known in advance, so its indexes are marked instead.
 *
 * Threading: the functions that take an error block on the store. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_CLOCK_SHIFT_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_CLOCK_SHIFT_H

#include "features/backup/archive/catalog.h"

#define CLOCK_SHIFT_MS_MIN 10000 /* well above the skew that nodes tolerate */

/* All times are in Unix ms. */
struct clock_shift {
    int64_t wall_ms, commit_ms; /* the time of day and the commit clock, read at one moment */
    int64_t trusted_ms;         /* the restore points up to this time are from before the shift */
    bool was_unset;             /* the clocks were unset, and the other fields are 0 */
};

static inline bool clock_shift_matters(const struct clock_shift *s)
{
    return s->commit_ms - s->wall_ms > CLOCK_SHIFT_MS_MIN;
}
/* Returns when the time of day has caught up with the commit clock, which runs at half speed. */
static inline int64_t clock_shift_end_ms(const struct clock_shift *s)
{
    return s->wall_ms + 2 * (s->commit_ms - s->wall_ms);
}
/* Returns the approximate restore point of the true time `ms`, or 0 if that is unknown. */
int64_t clock_shift_point_ms(const struct clock_shift *s, int64_t ms);

/* Stores a shift that matters. Ignores shift.trusted_ms, which follows from the indexes. */
enum archive_result clock_shift_record(const struct catalog *c, struct clock_shift shift,
                                       struct object_error *error);
/* Deletes records that end before the oldest kept full backup. One of them stays, and so do those
 * beyond a limit per call. */
enum archive_result clock_shift_prune(const struct catalog *c, struct object_error *error);
/* Finds a shift that covers the time `ms`, and returns ARCHIVE_END if there is none. A newest
 * restore point far ahead of `wall_ms`, the present time, also counts as a shift, because the
 * cluster may have ended before its clocks were corrected. */
enum archive_result clock_shift_find(const struct catalog *c, int64_t ms, int64_t wall_ms,
                                     struct clock_shift *out, struct object_error *error);

#endif
