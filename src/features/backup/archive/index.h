/* The names of an archive's objects, and the encoding of its indexes (docs/internals/formats.md).
 * Private to src/features/backup and its tests. The functions keep no state. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_INDEX_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_INDEX_H

#include "features/backup/archive/catalog.h"

#define ARCHIVE_FORMAT_VERSION 1
#define DATA_OBJECT_BYTES_MAX  (160u << 20)
/* The limit for indexes and checkpoints. */
#define INDEX_BYTES_MAX (16u << 20)
/* Index numbers stay far below this, so arithmetic on them cannot overflow. */
#define INDEX_NUMBER_MAX (UINT64_C(1) << 62)

#define FOLDER_DATA       "data"
#define FOLDER_INDEX      "index"
#define FOLDER_CHECKPOINT "checkpoint"

/* ---- archive.c ---- */

/* Formats error->text and returns `result`. */
enum archive_result archive_error(struct object_error *error, enum archive_result result,
                                  const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Reports that the object `name` is damaged. `how` completes the sentence, as in "is missing". */
enum archive_result archive_damaged(struct object_error *error, const char *name, const char *how);
void archive_sha256(struct bytes data, uint8_t out[ARCHIVE_SHA256_BYTES]);
void archive_name(uint64_t cluster, const char *folder, uint64_t number,
                  char name[OBJECT_NAME_MAX]);
/* Returns ARCHIVE_END, with a message, if the object does not exist. */
enum archive_result archive_get(const struct archive *a, const char *name, size_t size_max,
                                struct buf *out, struct object_error *error);
/* Calls `each` in ascending order for the objects of a folder whose number (the ticket of a data
 * object) is at least `from`, until it returns false. Ignores names of any other form. */
enum archive_result archive_list(const struct archive *a, const char *folder, uint64_t from,
                                 bool (*each)(void *ctx, uint64_t number,
                                              const struct object_entry *entry),
                                 void *ctx, struct object_error *error);
/* Formats Unix milliseconds as 2026-03-01T14:30:00.250Z, and returns `text`. */
bool data_object_is_valid(const struct data_object *o);
void pieces_encode(const struct piece *pieces, uint32_t count, struct buf *out);

/* ---- index.c ---- */

/* Indexes and checkpoints have the same envelope, which identifies the object and ends with a
 * SHA-256. envelope_begin needs an empty buffer. */
void envelope_begin(struct buf *out, const char *folder, uint64_t cluster, uint64_t number);
void envelope_end(struct buf *out);

/* Describes the signature of an envelope. {0} means that it has none. */
struct signature {
    uint64_t since; /* the first index of the archive that is signed */
    uint64_t key;   /* the id of the master key */
    bool checked;   /* false if that key was not given */
};

#define UNSIGNED_TEXT "was forged: it is not signed, although earlier indexes are"

/* Adds a signature to a complete envelope. Returns ARCHIVE_NO_KEY if the key is gone. */
enum archive_result envelope_sign(const struct archive *a, struct signature signature,
                                  struct buf *raw, struct object_error *error);
/* Downloads an object into `raw`, checks its envelope, and sets *body to the bytes inside. Returns
 * ARCHIVE_END, with a message, if the object does not exist. A wrong signature is damage, but the
 * caller must judge one that is absent or unchecked. */
enum archive_result envelope_read(const struct archive *a, const char *folder, uint64_t number,
                                  struct buf *raw, struct reader *body, struct signature *signature,
                                  struct object_error *error);
/* Returns ARCHIVE_OK if an envelope is authentic, if the operator trusts it, or if the archive has
 * no keys. `newest_ms` is the latest time that the envelope describes. */
enum archive_result envelope_check_trust(const struct archive *a, const char *name,
                                         struct signature signature, bool must_be_signed,
                                         int64_t newest_ms, struct object_error *error);

struct index_prune {
    uint64_t full; /* the oldest full backup that is kept; 0 if the index does not prune */
    struct archive_floor floor;
    uint64_t log_ts; /* no log piece below the floor ends after this */
};

struct index {
    uint64_t number;
    uint8_t sha256[ARCHIVE_SHA256_BYTES];   /* its own; set by index_encode and index_read */
    uint8_t previous[ARCHIVE_SHA256_BYTES]; /* zeros if there is none, or if it was damaged */
    struct signature signature;             /* set by index_read */
    uint64_t owner;                         /* the coordinator from this index on */
    uint64_t checkpoint;                    /* the newest one that the writer knew, or 0 */
    uint64_t log_ts_before;                 /* no log piece of an earlier index ends after this */
    int64_t now_ms;
    bool begin_full;
    bool clock_was_unset; /* see catalog_note_clock */
    struct index_prune prune;
    struct data_object *objects;
    uint32_t object_count;
};

void index_encode(struct index *x, uint64_t cluster, struct buf *out);
/* Decodes the bytes inside the envelope. On failure, returns false and leaves no objects in *x. */
bool index_decode(struct reader *body, struct index *x);
/* Returns ARCHIVE_END, with a message, if the index does not exist. */
enum archive_result index_read(const struct archive *a, uint64_t number, struct index *x,
                               struct object_error *error);
/* Calls index_read and then envelope_check_trust. A caller that uses the pieces of an index must
 * read it with this function. `signed_since` is as in struct catalog_status. */
enum archive_result index_read_trusted(const struct archive *a, uint64_t signed_since,
                                       uint64_t number, struct index *x,
                                       struct object_error *error);
/* Returns ARCHIVE_DAMAGED if `x` was written after another index than the one with the SHA-256
 * `previous`, which is all zeros if it is unknown. */
enum archive_result index_check_order(const struct archive *a, const struct index *x,
                                      const uint8_t previous[ARCHIVE_SHA256_BYTES],
                                      struct object_error *error);
void index_deinit(struct index *x);

/* Walks back from the index floor->index, but not below `first`, to the newest index before which
 * no log piece ends after `ts`. Lowers the floor so that it keeps the indexes on the way and their
 * objects. Sets *log_ts to a bound for the log below the floor. It accepts unsigned indexes,
 * because a forged one can only cause the loss that deleting it would cause. */
enum archive_result index_find_log_start(const struct archive *a, uint64_t first, uint64_t ts,
                                         struct archive_floor *floor, uint64_t *log_ts,
                                         struct object_error *error);

#endif
