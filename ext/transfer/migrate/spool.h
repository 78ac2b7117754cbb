/* A disk buffer for one shard's dump and replication stream. The link writes as fast as the source
 * sends, and the worker reads at its own pace, so the source's output buffer stays empty.
 *
 * Positions are replication offsets: the byte at position N is the one that follows a
 * master_repl_offset of N. The files of the shard NAME are:
 *
 *   NAME.meta   "v1 BOOT-ID REPLICATION-ID FIRST-OFFSET"; exists once the spool has a position
 *   NAME.dump   the dump as of FIRST-OFFSET, until it has been copied
 *   NAME.N      the stream from position N * SPOOL_SEGMENT_BYTES on, until it has been applied
 *
 * The checkpoint in synod is authoritative and the spool may be lost, so nothing is synced. Files
 * from before the machine's last boot may be damaged, and are therefore discarded.
 *
 * Each full resynchronization starts a new generation, which replaces all contents. One thread
 * writes and one reads, and all functions are thread-safe. A function that returns false has set
 * errno, unless its description says otherwise. */
#ifndef SYNOD_TRANSFER_MIGRATE_SPOOL_H
#define SYNOD_TRANSFER_MIGRATE_SPOOL_H

#include "ext/transfer/migrate/checkpoint.h"

#define SPOOL_SEGMENT_BYTES (4 << 20)
#define SPOOL_NAME_MAX      32

/* Creates the directory if necessary and locks it. Returns a descriptor that holds the lock, or -1.
 * errno is EWOULDBLOCK if another process has the lock. */
int spool_directory_open(const char *path);
/* Deletes the files of all shards, and no other files. */
bool spool_directory_clear(int directory);

struct spool;

struct spool_state {
    uint64_t generation;
    bool has_position; /* The following fields are valid. */
    bool has_dump;     /* A complete dump as of `applied` waits to be copied. */
    /* The id changes when the source fails over. The latest id is valid for all positions. */
    char replication_id[SOURCE_ID_MAX];
    int64_t applied, end; /* The spool has the stream between these positions. */
};

/* Opens the spool of the shard `name`, which is "source" or begins with "slots-". Keeps the files
 * of an earlier process if they continue `checkpoint`, or if they have a complete dump and the
 * checkpoint needs one. Otherwise the spool is empty, at the checkpoint's position if it has one.
 * Returns NULL with errno set. */
struct spool *spool_open(int directory, const char *name, const struct checkpoint *checkpoint);
void spool_close(struct spool *s); /* Keeps the files. Accepts NULL. */
struct spool_state spool_state(struct spool *s);

/* ---- writing ---- */

/* Starts a new generation, which is empty and has no position. */
bool spool_reset(struct spool *s);
/* Appends to the dump. The spool must have no position. */
bool spool_append_dump(struct spool *s, struct bytes data);
/* Completes the dump, and gives the spool its position. */
bool spool_finish_dump(struct spool *s, const char *replication_id, int64_t offset);
/* Appends to the stream. The spool must have a position. */
bool spool_append(struct spool *s, struct bytes data);
bool spool_set_replication_id(struct spool *s, const char *replication_id);
/* Returns true if at least `bytes_max` of the stream are not applied yet. Returns false if the
 * reader has taken all of them, because it may need more in order to commit. */
bool spool_is_full(struct spool *s, uint64_t bytes_max);

/* ---- reading ---- */

/* Replaces the contents of `out` with the next bytes of the stream, at most `size_max` of them, and
 * sets *state. Waits up to `wait_ms` if there are none yet. Reads nothing if `generation` has been
 * replaced. */
bool spool_read(struct spool *s, uint64_t generation, size_t size_max, uint32_t wait_ms,
                struct buf *out, struct spool_state *state);
/* Deletes the dump, and the segments that end at or before `offset`. Does nothing if `generation`
 * has been replaced. */
void spool_release(struct spool *s, uint64_t generation, int64_t offset);
/* Returns a new descriptor for the dump, or -1. errno is ESTALE if `generation` was replaced. */
int spool_open_dump(struct spool *s, uint64_t generation);

#endif
