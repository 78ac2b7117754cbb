/* A disk buffer for one shard's replication stream. The link appends to the spool as fast as the
 * source sends, and the applier reads at its own pace, so the source's output buffer stays empty.
 *
 * Positions are replication offsets: the byte at position N is the one that follows a
 * master_repl_offset of N. The spool holds a contiguous range of the stream in segment files, and
 * a segment is deleted once it has been applied.
 *
 * The checkpoint in synod is authoritative and the spool may be lost, so nothing is synced. Files
 * that were written before the machine's last boot are therefore discarded.
 *
 * One thread appends and one thread reads. All functions are thread-safe. */
#ifndef SYNOD_CLI_MIGRATE_SPOOL_H
#define SYNOD_CLI_MIGRATE_SPOOL_H

#include "base/buf.h"
#include "cli/migrate/checkpoint.h"

struct spool;

/* ---- reading ---- */

/* Appends up to `size_max` bytes of the stream, starting at `offset`, to `out`. Waits up to
 * `wait_ms` if there are none yet. Returns the number of bytes, which may end anywhere in a
 * command, or -1 with errno set if the disk fails. `offset` must not have been released. */
int64_t spool_read(struct spool *s, uint64_t offset, size_t size_max, uint32_t wait_ms,
                   struct buf *out);
/* Returns the offset after the last byte received. */
uint64_t spool_end(struct spool *s);
/* Allows the bytes before `offset` to be deleted. */
void spool_release(struct spool *s, uint64_t offset);
/* Copies the replication id of the stream, which changes when the source fails over. The latest id
 * is valid for every offset in the spool. */
void spool_replid(struct spool *s, char replid[REPLID_SIZE + 1]);

#endif
