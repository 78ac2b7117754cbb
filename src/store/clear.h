/* Clearing: the deletion of all rows of some classes, in a time that does not depend on the number
 * of rows on disk. FLUSHDB and FLUSHALL use it, and a class is then a Redis database.
 *
 * A memtable records a clear as one mark, which hides the rows of those classes in the older layers
 * (memtable.h). The flush of that memtable deletes them from the engine, with a *plan*.
 *
 * A row may *own* all rows with some prefix, as a collection owns its elements. Owned rows have no
 * class, because their owner can move to another one. INV-CLEAR-1: a prefix has at most one owner,
 * and a prefix that has lost its owner never gets another. A plan therefore deletes the prefixes
 * that the hidden rows own, except those that a newer row has taken over.
 *
 * Usually few rows survive a clear. The plan then *replaces* whole slots: it wipes them, which the
 * engine does without reading them, and writes the survivors again. It finds the survivors with a
 * few seeks per slot. That relies on INV-CLEAR-2: each owned row has an owner in its own slot. The
 * plan reads the hidden rows only in slots with many survivors, such as those of another class.
 *
 * A slot with *damage*, which are ranges that cannot be scanned, is never replaced. The plan wipes
 * the cleared runs in it, so that their unreadable rows cannot return. An unreadable owner may
 * survive, so the prefixes without a readable owner stay. That suspends INV-CLEAR-2 for the slot,
 * until it is repaired and a plan has *swept* it.
 *
 * One thread uses a plan at a time. */
#ifndef SYNOD_STORE_CLEAR_H
#define SYNOD_STORE_CLEAR_H

#include "store/range_set.h"

#define CLEAR_SLOT_BYTES   2
#define CLEAR_RUN_BYTES    3  /* The rows whose keys agree in this many bytes are a *run*. */
#define CLEAR_PREFIX_BYTES 11 /* The size of an owned prefix. */

/* Describes the rows to the store. Both functions are pure, and any thread may call them. */
struct clear_scheme {
    /* Returns the bit of the row's class, or 0 if no clear deletes it. For just the first
     * CLEAR_RUN_BYTES of a key, returns the bits of all classes that the run can hold. */
    uint64_t (*class_of)(struct bytes key);
    /* Returns true, and sets `prefix`, if the row owns other rows. */
    bool (*owns)(struct bytes key, struct bytes value, uint8_t prefix[CLEAR_PREFIX_BYTES]);
    uint8_t owned_kind; /* The last byte of the runs that consist of owned rows. */
};

/* Returns true if the row is in one of the classes. `scheme` may be NULL if `classes` is 0. */
static inline bool clear_covers(const struct clear_scheme *scheme, uint64_t classes,
                                struct bytes key)
{
    return classes && scheme->class_of(key) & classes;
}
/* Moves an ascending iterator, which has just yielded `key`, past the rest of that run. Returns
 * false, without moving it, if the run extends to the iterator's upper bound `hi`. */
bool clear_skip_run(struct engine *e, struct engine_iter *it, struct bytes key, struct bytes hi);

/* Set the first three fields, and zero the others. A plan needs CLEAR_PREFIX_BYTES of memory for
 * each owner, and a few bytes for each run. */
struct clear_plan {
    const struct clear_scheme *scheme;
    const struct range_set *damage; /* Borrowed; NULL or empty if there is none. */
    /* Borrowed, and may be NULL: the slots to sweep. Point reads must find all their owners. */
    const struct range_set *swept;
    struct range_set wiped;   /* The cleared runs that have damage. */
    struct buf garbage, kept; /* Arrays of prefixes. */
    struct buf runs;          /* The runs that have hidden rows, each with its classes. */
    struct buf replaced;      /* The ranges of slots that are replaced. */
    struct buf survivors;     /* The runs and prefixes in those slots that have rows to keep. */
};

/* Notes a row that a clear deletes. */
void clear_plan_drop(struct clear_plan *p, struct bytes key, struct bytes value);
/* Notes a row that is newer than the dropped ones, and exists. */
void clear_plan_keep(struct clear_plan *p, struct bytes key, struct bytes value);
/* Drops the engine's rows of these classes in [lo, hi), which must consist of whole runs. Blocks.
 * Returns false if a read fails. */
bool clear_plan_scan(struct clear_plan *p, struct engine *e, struct engine_range range,
                     uint64_t classes);
/* Has the effect of clear_plan_scan, but replaces slots where that is cheaper, and then does not
 * list their garbage. The range must consist of whole slots. Call clear_plan_keep first. A partial
 * restore omits owners, which breaks INV-CLEAR-2, and therefore must not use this function. */
bool clear_plan_replace(struct clear_plan *p, struct engine *e, struct engine_range range,
                        uint64_t classes);
/* Drops the prefixes without an owner in the slots of p->swept that lie in `range`, which has these
 * classes cleared. Call it after all calls of clear_plan_replace. Returns false if a read fails. */
bool clear_plan_sweep(struct clear_plan *p, struct engine *e, struct engine_range range,
                      uint64_t classes);
/* Call it once, after the last row. Leaves the prefixes without an owner in p->garbage, sorted. */
void clear_plan_finish(struct clear_plan *p);
bool clear_plan_is_garbage(const struct clear_plan *p, struct bytes key);
/* Like engine_ingest, but atomically also deletes the scanned rows and the garbage. */
int clear_plan_ingest(struct clear_plan *p, struct engine *e, const struct engine_source *source);
void clear_plan_deinit(struct clear_plan *p);

#endif
