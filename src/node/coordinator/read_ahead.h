/* A read-ahead buffer for scanning the pinned state of a database snapshot.
 *
 * A scan reads one range of rows for each key that holds a collection. Opening an engine iterator
 * for each such range costs about ten times as much as reading its rows. This buffer therefore
 * reads whole slots at once, so that most nested range reads are served from memory. Only one
 * thread may use a buffer at a time. */
#ifndef SYNOD_NODE_COORDINATOR_READ_AHEAD_H
#define SYNOD_NODE_COORDINATOR_READ_AHEAD_H

#include "base/buf.h"
#include "store/layers.h"

/* The buffer size is a compromise. Each refill starts with a seek, which must skip everything
 * written since the snapshot. But a buffer much larger than the CPU cache is written to main memory
 * and read back from there. */
/* A refill stops at the first slot boundary after this size, or at READ_AHEAD_BYTES_MAX. */
#define READ_AHEAD_BYTES     (1u << 20)
#define READ_AHEAD_BYTES_MAX (2u << 20)

struct read_ahead_row {
    /* `at` is the offset in the `rows` buffer, where the key is followed by the value. */
    uint32_t at, key_size, value_size;
};

/* Zero-initialize this struct and set `state`, which must outlive it. */
struct read_ahead {
    const struct layers_pin *state;
    struct buf lo, hi; /* the buffer holds every row with a key in [lo, hi) */
    struct buf rows;
    struct read_ahead_row *row;
    uint32_t count, capacity;
    uint32_t next; /* index of the first row after the most recently visited range */
    /* An outer scan is in progress, so nested reads must not replace the buffered rows. */
    bool scanning;
};

void read_ahead_free(struct read_ahead *a);
/* Calls `each` for every row of the snapshot with a key in [lo, hi), in ascending order, until it
 * returns false. `each` may call this function again. Returns ENGINE_FOUND if `each` stopped the
 * scan, ENGINE_ABSENT at the end of the range, or ENGINE_E_IO on a read error. May block on the
 * disk. */
enum engine_result read_ahead_range(struct read_ahead *a, struct bytes lo, struct bytes hi,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);

#endif
