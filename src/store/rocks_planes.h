/* The map from the engine's keys to the keys that RocksDB stores. The engine deletes a large range
 * by changing this map, without reading the range or writing a tombstone.
 *
 * A *stored key* is one byte, the *plane*, followed by the engine's key. The map divides the keys
 * into *spans*, each of which has a plane. At first, all data is in plane 0. To *drop* a range, the
 * map gives it a plane in which it is empty. Its rows in the old plane become *garbage*, which no
 * read visits. The engine removes them later, mostly by deleting whole files.
 *
 * INV-PLANES-1: each value in RocksDB lies in its span's plane or in a range of garbage. These
 * ranges overlap neither each other nor a span of their plane.
 *
 * The system keys (prefix 0xffff) are the last span, and always have PLANE_SYSTEM. The map itself
 * is stored under the key PLANES_KEY (docs/internals/formats.md).
 *
 * Threading: several threads may read a map that none changes. */
#ifndef SYNOD_STORE_ROCKS_PLANES_H
#define SYNOD_STORE_ROCKS_PLANES_H

#include "store/engine.h"
#include "store/rocks_calls.h"

#define PLANE_SYSTEM 0xff
#define PLANES_KEY   "\xff"

struct planes_garbage {
    struct rocks_range range;
    uint64_t since; /* The first version of the map that does not need the rows. */
};

struct planes {
    uint64_t version;         /* Orders the maps of one process; not stored. */
    struct rocks_bound *span; /* The first stored key of each span, in the engine's key order. */
    size_t span_count, span_capacity;
    struct planes_garbage *garbage; /* Sorted. */
    size_t garbage_count, garbage_capacity;
};

static inline struct bytes rocks_bound_bytes(const struct rocks_bound *bound)
{
    return bytes_of(bound->data, bound->size);
}
/* Returns the engine's key for a stored key. */
static inline struct bytes planes_strip(struct bytes stored)
{
    return bytes_of(stored.data + 1, stored.size - 1);
}

/* Initializes `p` from the output of planes_encode, or as the map of a new store if `encoded` is
 * empty. Returns false if it is malformed; `p` must be deinitialized even then. */
bool planes_decode(struct planes *p, struct bytes encoded);
void planes_encode(const struct planes *p, struct buf *out);
void planes_copy(struct planes *to, const struct planes *from);
void planes_deinit(struct planes *p);

/* Returns the index of the span that contains the key. */
size_t planes_find(const struct planes *p, struct bytes key);
/* Returns the index of the last span that overlaps a range, which must not be empty. */
size_t planes_find_last(const struct planes *p, struct engine_range range);
/* Replaces the contents of `out` by the stored key for `key`. */
void planes_store_key(const struct planes *p, struct bytes key, struct buf *out);
/* Replaces the contents of `lo` and `hi` by the stored bounds of the part of `range` that lies in a
 * span. The two must overlap. */
void planes_store_range(const struct planes *p, size_t span, struct engine_range range,
                        struct buf *lo, struct buf *hi);
/* Returns the stored bounds of a span other than the last. */
struct rocks_range planes_span_range(const struct planes *p, size_t span);

/* Makes a range empty, and its rows garbage. Returns false, and changes nothing, if the range has
 * system keys or a long bound, or if all planes have rows in it. */
bool planes_drop(struct planes *p, struct engine_range range);
/* Removes a range of garbage from the list. RocksDB must have no value in it. */
void planes_forget(struct planes *p, size_t garbage);
/* Returns true if a span could become a part of the span before it. */
bool planes_may_join(const struct planes *p, size_t span);
/* Does that, which keeps the map small. RocksDB must have no value in the span. */
void planes_join(struct planes *p, size_t span);

#endif
