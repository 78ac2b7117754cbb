/* The allocator of one memtable, for many small blocks that are finally freed all at once. Blocks
 * are cut from large chunks by advancing a pointer. A freed block goes on the free list of its size
 * class, so a key that is overwritten repeatedly reuses the same two blocks. A block above
 * SLAB_SMALL_MAX bytes gets its own allocation. Blocks never move. The allocator is not
 * thread-safe. */
#ifndef SYNOD_STORE_SLAB_H
#define SYNOD_STORE_SLAB_H

#include "base/list.h"

#include <stdint.h>

#define SLAB_SMALL_MAX 4096u
#define SLAB_CLASSES   76u /* Size classes: steps of 8 bytes up to 512, then four per doubling. */

struct slab_chunk;

struct slab {
    struct slab_chunk *chunks;
    uint8_t *at, *end;  /* The unused part of the newest chunk. */
    size_t chunk_bytes; /* Size of the newest chunk. */
    size_t bytes;       /* Total bytes obtained from the system allocator. */
    /* One list of freed blocks per size class. The array lives in the allocator's first chunk of
     * memory, so an unused allocator allocates nothing. */
    void **free;
    struct list big;
};

void slab_init(struct slab *s);
void slab_deinit(struct slab *s); /* Frees all blocks. */
void *slab_alloc(struct slab *s, size_t size);
/* Frees a block for reuse. `size` must be the size passed to slab_alloc, or another that rounds up
 * to the same block size (slab_block_size). */
void slab_free(struct slab *s, void *block, size_t size);
/* Returns the real size of the block that an allocation of `size` bytes gets. Blocks of equal real
 * size are interchangeable. */
size_t slab_block_size(size_t size);

#endif
