/* Divides a filter's bit array into the arguments of BF.LOADCHUNK, and leaves out long runs of
 * zeros. The chunks depend only on the array, and not on the pieces in which it arrives.
 *
 * One thread uses a struct bloom_chunks at a time. */
#ifndef SYNOD_BLOOM_CHUNKS_H
#define SYNOD_BLOOM_CHUNKS_H

#include "ext/bloom/header.h"

#define BLOOM_LOAD_COMMAND "BF.LOADCHUNK"

struct bloom_chunks {
    const struct bloom_header *header;
    /* Receives a chunk. Returns false to stop. */
    bool (*put)(void *ctx, uint64_t iterator, struct bytes chunk);
    void *ctx;
    /* The rest starts with zeros. */
    struct buf chunk;
    uint64_t start,
        limit; /* the chunk's offset in the array, and the highest end that it may have */
};

/* Adds bytes of the array. `at` must not be before the end of the previous call's bytes, and the
 * bytes in between are zeros. Returns false if `put` has stopped. */
bool bloom_chunks_add(struct bloom_chunks *c, uint64_t at, struct bytes bytes);
/* Passes on the last chunk, and frees the memory. Returns false if `put` has stopped. */
bool bloom_chunks_end(struct bloom_chunks *c);

#endif
