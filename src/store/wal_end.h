/* The file `wal-end`, which remembers how far the WAL reached. The segments alone cannot show that
 * their newest file is missing or older, or that their last blocks were zeroed. The file also tells
 * whether the machine has stopped under the running node, which a disk's write cache may not have
 * survived. docs/internals/formats.md has the layout.
 *
 * The file is only evidence, so the WAL also opens without it, or on a disk too full to create it.
 */
#ifndef SYNOD_STORE_WAL_END_H
#define SYNOD_STORE_WAL_END_H

#include "base/io.h"

#define WAL_END_FILE "wal-end"

struct wal_end_record {
    uint64_t wal_id;
    uint64_t lsn;  /* all records up to this one were on disk */
    uint64_t boot; /* as in struct wal_options; 0 after a clean stop */
};

/* Returns zeroes if the file is missing, and only an unknown boot if it is unreadable. */
struct wal_end_record wal_end_load(struct io *io);

/* The writer of an open WAL. */
struct wal_end {
    struct io_file *file; /* NULL if it could not be created */
    uint8_t *raw;
    struct io_write op;
    bool is_writing, follows_flush;
    struct wal_end_record written;
    uint64_t written_at, sequence,
        writes;           /* the time, the tail segment and the WAL's writes then */
    uint64_t doubt_until; /* see wal_doubt_until */
};

struct wal;
void wal_end_open(struct wal *l);
/* Returns when wal_end_update has something to write, or UINT64_MAX. */
uint64_t wal_end_deadline(const struct wal *l);
void wal_end_update(struct wal *l, uint64_t now);
/* Makes the next update due at once. Call it after each flush: a WAL that reaches the file's
 * position then has all entries of the store, even if the store cannot tell its own position. */
void wal_end_note_flush(struct wal *l);

#endif
