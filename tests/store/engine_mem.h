/* A storage engine in memory, with faults, for the simulator and the tests. */
#ifndef SYNOD_TESTS_STORE_ENGINE_MEM_H
#define SYNOD_TESTS_STORE_ENGINE_MEM_H

#include "store/engine.h"

/* A simulated disk outlives the engines that are opened on it, so stored data survives closing and
 * reopening an engine. */
struct engine_mem_disk;
struct engine_mem_disk *engine_mem_disk_new(void);
/* Returns an independent copy of the simulated disk with its current data. */
struct engine_mem_disk *engine_mem_disk_copy(struct engine_mem_disk *d);
void engine_mem_disk_free(struct engine_mem_disk *d);
struct engine *engine_mem_open(struct engine_mem_disk *d);
/* Simulates cache misses. From now on, a non-blocking read returns ENGINE_MISS with a probability
 * of `ppm` per million, unless its key has been read with block = true before. */
void engine_mem_set_miss(struct engine *e, uint32_t ppm, uint64_t seed);
/* Simulates a full disk. While `full` is set, writes to the storage engine fail with -ENOSPC. */
void engine_mem_set_full(struct engine_mem_disk *d, bool full);
/* Makes the simulated disk keep deleted and overwritten rows until they are erased. */
void engine_mem_keep_garbage(struct engine_mem_disk *d);
/* Calls `each` with the key and the value of every row on the simulated disk, garbage included. */
void engine_mem_each_stored(struct engine_mem_disk *d, void (*each)(void *ctx, struct bytes row),
                            void *ctx);
/* Calls `each` for the current rows in order. */
void engine_mem_each_row(struct engine_mem_disk *d,
                         void (*each)(void *ctx, struct bytes key, struct bytes value,
                                      bool is_corrupt),
                         void *ctx);
/* Simulates disk corruption. The records now stored in the key range [lo, hi) become unreadable
 * until they are overwritten or deleted. Returns false if the range is empty. */
bool engine_mem_corrupt(struct engine_mem_disk *d, struct bytes lo, struct bytes hi);
/* Makes all corrupt records readable again. */
void engine_mem_heal(struct engine_mem_disk *d);
/* Returns true if any key-value record on the simulated disk is corrupt. */
bool engine_mem_is_corrupt(struct engine_mem_disk *d);

#endif
