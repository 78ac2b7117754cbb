/* Memory allocation that never fails. If memory runs out, the process prints an error and aborts.
 * That is safe because every acknowledged write is already in the write-ahead log.
 *
 * Callers must bound any size that comes from a peer or a client before allocating. Pure layers
 * such as src/paxos must not use these functions. Thread-safe. */
#ifndef SYNOD_BASE_MEM_H
#define SYNOD_BASE_MEM_H

#include <stddef.h>
#include <stdint.h>

void *mem_alloc(size_t size);              /* uninitialized */
void *mem_zalloc(size_t size);             /* zeroed */
void *mem_realloc(void *old, size_t size); /* like realloc(3) */
void *mem_dup(const void *data, size_t size);
char *mem_strdup(const char *text);
void mem_free(void *p); /* accepts NULL */

/* mem_allocated_total returns the total bytes that all threads have allocated so far, counting only
 * blocks of at least MEM_COUNTED_BYTES_MIN. Freeing memory does not reduce the total. */
#define MEM_COUNTED_BYTES_MIN 1024u
uint64_t mem_allocated_total(void);

#endif
