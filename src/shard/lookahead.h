/* Finds many missing rows in one evaluation. A command must be repeated after a cache miss
 * (shard/view.h), so one that stopped at each miss would wait for the disk, or for another group,
 * once per row. With a lookahead, the evaluation skips the step that missed and continues, only to
 * list the rows that the later steps miss. The runner fetches them together with the first. Each
 * round reveals one more level of the collections' trees, so the number of rounds depends on their
 * depth and not on the number of rows.
 *
 *     struct lookahead l = {0};
 *     for (i = 0; i < count && lookahead_continue(v, &l); i++) step(v, i);
 *     lookahead_end(v, &l);
 *
 * The code must leave its data consistent when a step misses, or undo the step. Lookaheads may be
 * nested.
 *
 * Invariants:
 * - The list is only a hint. A lookahead ends with the first miss, so all its replies and writes
 *   are discarded, and a wrong guess costs only a read.
 * - A step reads through the view like any command, so a transaction lists only rows of keys that
 *   it has locked.
 * - The list is bounded by LOOKAHEAD_ROWS_MAX and LOOKAHEAD_BYTES_MAX.
 *
 * Threading: as for the view. */
#ifndef SYNOD_SHARD_LOOKAHEAD_H
#define SYNOD_SHARD_LOOKAHEAD_H

#include "shard/view.h"

#define LOOKAHEAD_ROWS_MAX  2048u
#define LOOKAHEAD_BYTES_MAX (256u << 10) /* of storage keys */

enum lookahead_kind {
    LOOKAHEAD_OTHER, /* such as a page of a scan; a lookahead stops there */
    LOOKAHEAD_META,
    LOOKAHEAD_ELEMENTS, /* a row of a collection, a long string or a search index */
};

/* The state of one loop. Initialize it with zeros. */
struct lookahead {
    bool active; /* A step has missed. */
    bool nested;
    /* The parts of the view that view_rewind does not restore. */
    struct view_meters meters;
    uint64_t dbs_written, delayed_dbs, objid_next;
    struct access_table *access;
};

/* A runner calls this before each evaluation, if it fetches the rows in v->miss.ahead. */
static inline void lookahead_enable(struct view *v, bool enabled)
{
    v->miss.ahead.enabled = enabled;
    v->miss.ahead.active = false;
    v->miss.ahead.defer_until = 0;
}

enum lookahead_kind lookahead_kind_of(struct bytes row);
/* Called by the view for each miss of the range [lo, hi), or of the row `lo` if `hi` is empty. */
void lookahead_note_miss(struct view *v, struct bytes lo, struct bytes hi);

/* For a loop that also goes on after a refusal or an unlocked key, and so clears each miss itself.
 * Call lookahead_begin after the first miss, and stop when the list has no room. */
void lookahead_begin(struct view *v, struct lookahead *l);
bool lookahead_has_room(const struct view *v);

/* The slow paths of the next two functions. */
bool lookahead_skip_miss(struct view *v, struct lookahead *l);
void lookahead_restore_miss(struct view *v, const struct lookahead *l);

/* Returns true if the next step may run. After a miss, that requires room in the list, and clears
 * v->missed until lookahead_end. Returns false after a refusal, or for a key that is not locked. */
static inline bool lookahead_continue(struct view *v, struct lookahead *l)
{
    return !v->missed || lookahead_skip_miss(v, l);
}
/* If a step has missed, leaves the view with the first miss. Drops a later refusal, because the
 * real evaluation may not meet it. */
static inline void lookahead_end(struct view *v, const struct lookahead *l)
{
    if (l->active) lookahead_restore_miss(v, l);
}

/* For a pop that has just missed. Skipped pops remove nothing, so they all miss the same row and
 * reveal no other. Returns the number of pops for which the caller should read ahead instead. That
 * is 0 except when their number has doubled, which keeps the total work linear. */
static inline uint64_t lookahead_pops_expected(const struct view *v)
{
    uint32_t repeats = v->miss.ahead.repeats;
    bool doubled = repeats > 1 && !(repeats & (repeats - 1));
    return v->missed && v->miss.ahead.active && doubled ? 2ull * repeats : 0;
}

#endif
