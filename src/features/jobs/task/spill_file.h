/* A temporary file of a task, which is appended to and read at any offset.
 *
 * The file is always encrypted, whether or not the node has a master key, because its key needs no
 * management: it is random and exists only in this process's memory. A worker therefore never
 * receives a key from the node.
 *
 * The file consists of blocks of 4096 bytes, each of which ends with a tag. The nonce is the number
 * of the block. The last, incomplete block stays in memory, so no block is written twice.
 *
 * Threading: one thread appends. When it has finished, any number of threads may read. */
#ifndef SYNOD_FEATURES_JOBS_TASK_SPILL_FILE_H
#define SYNOD_FEATURES_JOBS_TASK_SPILL_FILE_H

#include "base/buf.h"

struct spill_file;

/* Loads the cipher. A process must call this before it enters the sandbox, in which OpenSSL cannot
 * read its configuration. */
void spill_file_prepare(void);
/* Returns the size on disk of a file that holds `bytes` bytes. */
uint64_t spill_file_disk_bytes(uint64_t bytes);

/* Starts writing at the beginning of `fd`, which is borrowed. */
struct spill_file *spill_file_new(int fd);
void spill_file_free(struct spill_file *f); /* accepts NULL */
/* Returns false and sets errno if the write fails. All later appends then fail too. */
bool spill_file_append(struct spill_file *f, struct bytes data);
/* Appends to `out` the `size` bytes at the offset `at`, which must all have been written. Returns
 * false and sets errno if the read fails; EBADMSG means that the file was truncated or altered. */
bool spill_file_read(const struct spill_file *f, uint64_t at, size_t size, struct buf *out);

#endif
