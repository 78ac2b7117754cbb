/* Writes and reads the data objects of a backup: compressed with zstd, checksummed, and encrypted
 * if the archive has master keys (docs/internals/formats.md).
 *
 * An object holds either one part of a base, or log pieces of any number of groups.
 *
 * Threading: a writer or reader belongs to one thread at a time. The calls compress, encrypt or
 * block on the store, so a node makes them on pool threads. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_DATA_OBJECT_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_DATA_OBJECT_H

#include "features/backup/archive/archive.h"

/* A writer is full when it has stored this many bytes, or has taken eight times as many. */
#define DATA_OBJECT_BYTES (8u << 20)
/* The largest entry, or key and value together. It exceeds what nodes can send to each other. */
#define DATA_RECORD_BYTES_MAX (128u << 20)

/* ---- writing ---- */

struct data_writer;

/* Starts one object in memory. `archive` is copied. See struct data_object for `ticket` and `id`;
 * never use a pair twice. */
struct data_writer *data_writer_new(const struct archive *archive, uint64_t ticket, uint64_t id);
void data_writer_free(struct data_writer *w); /* accepts NULL */
/* Returns true if the caller should end the piece and upload. Check it after each record and each
 * piece. */
bool data_writer_is_full(const struct data_writer *w);

/* Begins a log piece or a part of a base. The end of a log piece (to_ts and to_position),
 * `records`, `last` and the description of the rows are ignored, because later calls determine
 * them. */
void data_writer_begin(struct data_writer *w, const struct piece *piece);

/* Adds the valid DATA entry at `position`, which must follow the previous position. `ts` must be
 * above the piece's from_ts and the previous entry's timestamp. `value` is the whole entry. */
void data_writer_entry(struct data_writer *w, uint64_t position, uint64_t ts, struct bytes value);
/* Accounts for the next position without storing anything. Use it for an entry that changes no row:
 * a no-op, a configuration, an invalid entry or a mark. */
void data_writer_skip(struct data_writer *w, uint64_t position);
/* Ends a log piece. The caller guarantees that the slots have no other entry up to `to_ts`, which
 * must be at least from_ts and the last entry's timestamp. */
void data_writer_end_log(struct data_writer *w, uint64_t to_ts);

/* Adds a row of a base. Keys must ascend, also from one part to the next. */
void data_writer_row(struct data_writer *w, struct bytes key, struct bytes value);
/* Ends a part of a base. A part may be empty. */
void data_writer_end_base(struct data_writer *w, bool last);

/* Completes the object and stores it. On success, *out describes it, and the caller passes that to
 * catalog_append and then to data_object_deinit. After ARCHIVE_FAILED the call may be repeated.
 * Returns ARCHIVE_REFUSED if an earlier call broke a rule, for example by omitting a position. */
enum archive_result data_writer_upload(struct data_writer *w, struct data_object *out,
                                       struct object_error *error);

/* ---- reading ---- */

/* An entry of a log piece, or a row of a base. It is valid until the reader's next call. */
struct data_record {
    uint32_t piece;        /* the index in data_object.pieces */
    uint64_t position, ts; /* entries only */
    struct bytes key;      /* rows only */
    struct bytes value;
};

struct data_reader;

/* Downloads an object and checks its size and SHA-256. `object` is borrowed until the reader is
 * freed. The reader holds the stored bytes and one decompressed frame. Sets *out to NULL on
 * failure. */
enum archive_result data_reader_open(const struct archive *archive,
                                     const struct data_object *object, struct data_reader **out,
                                     struct object_error *error);
/* Returns the next record, ARCHIVE_END or ARCHIVE_DAMAGED. Checks the order and the bounds of keys,
 * positions and timestamps. Only ARCHIVE_END proves that the object matches its description. */
enum archive_result data_reader_next(struct data_reader *r, struct data_record *record,
                                     struct object_error *error);
void data_reader_free(struct data_reader *r); /* accepts NULL */

#endif
