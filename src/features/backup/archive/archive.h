/* The vocabulary of a backup archive: everything that one cluster has stored under
 * TARGET/CLUSTER-ID/ (src/features/backup/archive/README.md; the bytes are in
 * docs/internals/formats.md).
 *
 * Data objects hold pieces, and each piece covers a range of slots and of commit timestamps. Index
 * objects name the data objects. Only what an index names is part of the backup.
 *
 * data_object.h writes and reads data objects, catalog.h reads and extends the index, plan.h finds
 * the pieces of a restore point, and verify.h checks everything. None of them uses a clock or
 * random numbers of its own. The functions in this header keep no state. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_ARCHIVE_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_ARCHIVE_H

#include "object_store/object_store.h"

#define ARCHIVE_SLOTS        16384
#define ARCHIVE_SHA256_BYTES 32
/* The most pieces in one data object. */
#define ARCHIVE_PIECES_MAX 16384
/* The limit for piece.live_bytes and disk_bytes, so that sums of them cannot overflow. */
#define ARCHIVE_GROUP_BYTES_MAX (UINT64_C(1) << 48)

struct master_keys;
struct prefetch;

/* The location of an archive. The pointers are borrowed. */
struct archive {
    struct object_store *store;
    uint64_t cluster;         /* names the folder, as 16 hexadecimal digits */
    struct master_keys *keys; /* NULL if there are none */
    /* The id of the master key with which a writer signs. If it is 0, a writer signs as the last
     * index was signed, or not at all. */
    uint64_t signing_key;
    /* With `keys`, plans and verification reject an unsigned index unless it precedes the signed
     * ones and describes nothing after this Unix time. */
    int64_t trusted_until_ms;
    /* The number of indexes, and of data objects, that plans, replay and verification download at
     * the same time. With 0, they start no threads. */
    uint32_t parallel_reads;
    struct prefetch *prefetch; /* private to src/features/backup (prefetch.h); otherwise NULL */
};

/* Every result except ARCHIVE_OK and ARCHIVE_END comes with a message in a struct object_error. */
enum archive_result {
    ARCHIVE_OK,
    ARCHIVE_END,     /* an iterator has no more items */
    ARCHIVE_FAILED,  /* the store failed, or the call was cancelled; it may be repeated */
    ARCHIVE_DAMAGED, /* an object is missing, truncated or altered; the message names it */
    ARCHIVE_NO_KEY,  /* an object needs a master key that was not given */
    ARCHIVE_REFUSED, /* the request is invalid, and repeating it does not help */
    ARCHIVE_FENCED,  /* another coordinator has claimed the catalog */
};

enum piece_kind {
    /* All valid entries of one group with commit timestamps in (from_ts, to_ts]. */
    PIECE_LOG = 1,
    /* One part of a base: the sorted rows of the slots as of to_ts. */
    PIECE_BASE,
    /* A statement that the log of the slots up to to_ts will not be shipped. It has no data. */
    PIECE_GAP,
};

/* Fields that a kind does not use are 0. */
struct piece {
    uint8_t kind;              /* enum piece_kind */
    uint16_t slot_lo, slot_hi; /* [slot_lo, slot_hi) */
    uint32_t group;
    uint64_t from_ts, to_ts;
    /* LOG: the piece accounts for the log positions (from_position, to_position]. BASE:
     * to_position is the applied position. */
    uint64_t from_position, to_position;
    /* LOG: the origin (paxos.h) of the entry at to_position, from which the next upload tells which
     * entries are valid. */
    uint64_t to_origin;
    uint64_t records; /* the number of entries or rows; the writer counts them */
    /* LOG: the size of the slots at the time of the upload, and an estimate of the disk space that
     * they need (sizes.h). live_bytes is 0 only if the uploader did not know the size. */
    uint64_t live_bytes, disk_bytes;

    /* BASE only. The parts of one base differ only in `records`, and from `part` on. */
    uint64_t full;       /* the full backup (catalog_status.pending_full) */
    uint64_t base_id;    /* random and not 0; distinguishes attempts to upload the same slots */
    int64_t now_ms;      /* the group's time, as used for expiry */
    uint64_t objid_base; /* as in the applied record */
    uint32_t part;       /* 0, 1, 2, ... in key order */
    bool last;
    /* The writer sets these, so that a restore of some slots can skip the other parts: the slots
     * [rows_lo, rows_hi) that the part's rows span, and whether one is keys_is_shared. */
    uint16_t rows_lo, rows_hi;
    bool has_shared_rows;
};

/* The description of a data object. If no piece has a record, nothing is stored, and `size` is 0.
 * An idle cluster therefore uploads only indexes. {0} is valid and empty. */
struct data_object {
    /* catalog_status.ticket at a time before the upload began. It is part of the name, so that
     * pruning can tell an abandoned upload from a running one. */
    uint64_t ticket;
    uint64_t id; /* random; the rest of the name */
    uint64_t size;
    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    bool encrypted;
    uint32_t piece_count;
    struct piece *pieces; /* owned */
};

void data_object_deinit(struct data_object *o);
/* Appends the description, as it is stored in an index or sent to the coordinator. */
void data_object_encode(const struct data_object *o, struct buf *out);
/* Decodes and validates one description. On failure, returns false and leaves *o empty. */
bool data_object_decode(struct reader *r, struct data_object *o);
void data_object_name(uint64_t cluster, const struct data_object *o, char name[OBJECT_NAME_MAX]);

/* A restore point is the end of a millisecond. Returns its highest commit timestamp. */
static inline uint64_t archive_ts_of_ms(int64_t ms)
{
    return (uint64_t)ms << 16 | 0xffff;
}
/* Returns the last millisecond that ends at or before `ts`, or -1 if there is none. */
static inline int64_t archive_ms_ended_by(uint64_t ts)
{
    return (int64_t)(ts >> 16) - ((ts & 0xffff) != 0xffff);
}

#endif
