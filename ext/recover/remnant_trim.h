/* Makes slots consistent from which arbitrary rows are missing (remnant.h).
 *
 * A value that lacks rows is rebuilt if the others suffice, and otherwise deleted. Elements and
 * index rows go with their key or token, and missing rows of the expiry index are written again.
 * All other rows stand alone, and stay.
 *
 * Threading: the function blocks on the engine. */
#ifndef SYNOD_EXT_RECOVER_REMNANT_TRIM_H
#define SYNOD_EXT_RECOVER_REMNANT_TRIM_H

#include "store/engine.h"

struct remnant_trim {
    struct engine *engine;
    /* For a row that the engine lacks, returns true if it does not exist, and false if it may be
     * lost. Sparse strings and Bloom filters have such gaps. */
    bool (*is_known)(void *ctx, struct bytes key);
    void *ctx;
    int64_t now_ms;
    uint64_t objid_max; /* of all values; a rebuild raises it */
    struct buf *losses; /* receives a line for each value that loses data */
};

/* Returns 0 or a negative errno. */
[[nodiscard]] int remnant_trim(struct remnant_trim *trim, uint16_t slot_lo, uint16_t slot_hi);

#endif
