/* A read-ahead buffer that speeds up scans of a database snapshot. A collection, such as a hash or
 * set, is stored as a range of rows (key-value records in the storage engine), and a scan reads one
 * such range for each collection. Opening an engine iterator for each range costs about ten times
 * as much as reading its rows. This buffer therefore reads whole hash slots at once, so that most
 * of these range reads are served from memory. Only one thread may use a buffer at a time. */
#ifndef SYNOD_NODE_DB_SNAPSHOT_READ_AHEAD_H
#define SYNOD_NODE_DB_SNAPSHOT_READ_AHEAD_H

#include "base/buf.h"
#include "store/layers.h"

/* The size of the read-ahead buffer is a compromise. A small buffer needs many refills, and each
 * starts with a storage engine seek that must skip everything written since the snapshot. A buffer
 * much larger than the CPU cache is written to main memory and read back from there. */
/* A refill of the read-ahead buffer stops at the first hash slot boundary after this many bytes, or
 * at the hard limit READ_AHEAD_BYTES_MAX. */
#define READ_AHEAD_BYTES     (1u << 20)
#define READ_AHEAD_BYTES_MAX (2u << 20)

struct read_ahead_row {
    /* The location of one key-value record in the read-ahead buffer: the key starts at byte offset
     * `at`, and the value follows it. */
    uint32_t at, key_size, value_size;
};

/* A buffer of consecutive key-value records that were read ahead from a database snapshot.
 * Zero-initialize it and set `state` to the snapshot's data, which must outlive the buffer. */
struct read_ahead {
    const struct layers_pin *state;
    struct buf lo, hi; /* the buffer holds every row with a key in [lo, hi) */
    struct buf rows;
    struct read_ahead_row *row;
    uint32_t count, capacity;
    uint32_t next; /* index of the first row after the most recently visited range */
    /* True while a scan iterates over the buffered records. Reads that the scan's callback makes
     * must then not refill the buffer. */
    bool scanning;
};

void read_ahead_free(struct read_ahead *a);
/* Calls `each` for every stored key-value record of the snapshot with a key in [lo, hi), in
 * ascending order, until it returns false. `each` may call this function again. Returns
 * ENGINE_FOUND if `each` stopped the scan, ENGINE_ABSENT at the end of the range, or ENGINE_E_IO on
 * a read error. May block on the disk. */
enum engine_result read_ahead_range(struct read_ahead *a, struct bytes lo, struct bytes hi,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);

#endif
