/* Makes slots consistent from which arbitrary rows are missing (remnant.h).
 *
 * A value that lacks rows is rebuilt if the others suffice, and otherwise deleted. Elements and
 * index rows go with their key or token, and missing rows of the expiry index are written again.
 * All other rows stand alone, and stay.
 *
 * A value with rows from both sides of a gap in the log may pass every check, although its key
 * never had it. It therefore returns to its state before the gap.
 *
 * Threading: the function blocks on the engine. */
#ifndef SYNOD_EXT_RECOVER_REMNANT_TRIM_H
#define SYNOD_EXT_RECOVER_REMNANT_TRIM_H

#include "store/engine.h"

struct remnant_trim {
    struct engine *engine;
    /* For a row that the engine lacks, returns true if it does not exist, and false if it may be
     * lost. Sparse strings and Bloom filters have such gaps. */
    bool (*is_absent)(void *ctx, struct bytes key);
    /* Returns the source of the slot's rows if the log that was applied to them may not have
     * continued them, and otherwise nullptr. */
    struct engine *(*base_before_gap)(void *ctx, uint16_t slot);
    void *ctx;
    int64_t now_ms;
    uint64_t objid_max; /* of all values; a rebuild raises it */
    struct buf *losses; /* receives a line for each value that loses data */
};

/* Returns 0 or a negative errno. */
[[nodiscard]] int remnant_trim(struct remnant_trim *trim, uint16_t slot_lo, uint16_t slot_hi);

#endif
