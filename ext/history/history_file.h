/* The file that holds a node's history: two streams of records, of which each overwrites its own
 * oldest block when it is full. history_file.c defines the format.
 *
 * A write never goes to the only copy of a record that is still kept. The growing last block of a
 * stream alternates between two places, so a torn write loses only the records that it added. A
 * damaged block loses only its own records. Age is the order of writing and not the time in a
 * record, so a jump of the clock erases nothing.
 *
 * While the file cannot be opened or written, a bounded backlog of the newest records stays in
 * memory and can still be read.
 *
 * Threading: the functions block. One thread at a time may use a file. */
#ifndef SYNOD_EXT_HISTORY_HISTORY_FILE_H
#define SYNOD_EXT_HISTORY_HISTORY_FILE_H

#include "base/io.h"

#define HISTORY_FILE_BYTES_MIN    (16 * IO_BLOCK)
#define HISTORY_BODY_BYTES_MAX    1024
#define HISTORY_BACKLOG_BYTES_MAX (64u << 10) /* per stream */

/* Samples have three quarters of the file, so that a flood of events cannot displace them. */
enum history_stream { HISTORY_SAMPLES, HISTORY_EVENTS, HISTORY_STREAMS };

struct history_record {
    int64_t from_ms, to_ms; /* Unix time; 0 <= from_ms <= to_ms */
    struct bytes body;
};

/* Describes a write. The latest one shows how the process that made it has ended. */
struct history_stamp {
    int64_t written_ms; /* Unix time; 0: there was no write */
    bool stopping;      /* the node was shutting down */
};

typedef void history_each(void *ctx, const struct history_record *r);

/* Appends an encoded record to `records`. A time before 1970 is stored as 0. */
void history_record_put(struct buf *records, const struct history_record *r);
/* Decodes the next record, whose body points into the input. Returns false at the end of the input,
 * and if it is malformed. */
bool history_record_next(struct reader *records, struct history_record *out);

/* Does no I/O. `bytes` is the size of a new file, at least HISTORY_FILE_BYTES_MIN. */
struct history_file *history_file_new(struct io *io, uint32_t bytes);
/* Does no I/O either. The backend closes the file when it is freed. */
void history_file_free(struct history_file *f);
/* Opens the file unless it is open, and then sets *last. With `may_create`, it creates a missing
 * file and replaces one that is too small. Returns 0 or a negative errno. */
int history_file_open(struct history_file *f, bool may_create, struct history_stamp *last);
/* Adds encoded records to the backlog, and drops the oldest ones that exceed its limit. */
void history_file_append(struct history_file *f, enum history_stream stream, struct bytes records);
/* Writes the backlogs to the open file. Returns 0 or a negative errno. */
int history_file_sync(struct history_file *f, struct history_stamp stamp);
/* Visits the records that overlap the range [from_ms, to_ms], in the order of their appending. */
void history_file_each(struct history_file *f, enum history_stream stream, int64_t from_ms,
                       int64_t to_ms, history_each *each, void *ctx);
/* Returns the earliest time in the written records of a stream, or 0 if there are none. */
int64_t history_file_oldest_ms(const struct history_file *f, enum history_stream stream);

#endif
