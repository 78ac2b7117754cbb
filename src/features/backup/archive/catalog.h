/* The catalog: a summary of an archive's index objects, and the means to add to them
 * (src/features/backup/archive/README.md).
 *
 * Indexes have consecutive numbers and are created only if absent, so all writers agree on their
 * order. Every 128 indexes, the summary is stored as a checkpoint. Loading therefore takes a
 * bounded number of requests, and the summary's size depends only on the numbers of slots and of
 * full backups.
 *
 * INV-CATALOG-1: the summary never claims more than the indexes prove. A log piece that does not
 * connect to the shipped log is a gap, and a base counts only once all its parts were appended.
 * INV-CATALOG-2: a successful append is visible to every later load, even if pruning has freed the
 * index numbers that a stale writer would use.
 * INV-CATALOG-3: objects are deleted only below a floor that a checkpoint records, and no append
 * can name an object below that floor.
 * INV-CATALOG-4: after the first signed index, no writer appends or applies an unsigned one, and no
 * writer builds on a signature that it could not check.
 *
 * Threading: a catalog belongs to one thread at a time. Functions that take an error block on the
 * store, and the others do no I/O. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_CATALOG_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_CATALOG_H

#include "features/backup/archive/archive.h"

/* No new full backup can begin while this many are kept. */
#define CATALOG_FULLS_MAX 16384
/* The most pieces in one append. */
#define CATALOG_BATCH_PIECES_MAX 65536

struct catalog;

/* Reads the summary of an archive, which may be empty. `archive` is copied. Skips damaged indexes
 * and checkpoints, and counts them in catalog_status.damaged. Sets *out to NULL on failure. */
enum archive_result catalog_load(const struct archive *archive, struct catalog **out,
                                 struct object_error *error);
void catalog_free(struct catalog *c); /* accepts NULL */
const struct archive *catalog_archive(const struct catalog *c);

/* ---- the summary; a returned array is valid until the next call that blocks ---- */

struct catalog_status {
    uint64_t first_index, last_index; /* last_index is 0 if the archive is empty */
    uint64_t owner;                   /* of the newest claim, or 0 */
    uint64_t ticket;                  /* for uploads that begin now */
    uint64_t pending_full;            /* the full backup that has begun and is incomplete, or 0 */
    uint32_t pending_slots;           /* the slots for which it has a base */
    int64_t pending_began_ms;
    /* True if shipping the log cannot yield new restore points until a full backup completes,
     * because there is none or because of a gap. */
    bool needs_full;
    int64_t restorable_ms; /* the newest restore point, or 0 */
    uint64_t gaps;         /* how often a gap has ended the restore points */
    uint64_t damaged;      /* objects that were skipped while loading */
    uint64_t signed_since; /* the first index that is signed with a master key, or 0 */
    /* True if the newest full backup began before that index. Its restore points then rely on
     * unsigned indexes, which a restore rejects by default. */
    bool needs_signed_full;
};
struct catalog_status catalog_status(const struct catalog *c);

/* A full backup that has a base for every slot. */
struct catalog_full {
    uint64_t id;                    /* the number of the index that began it */
    int64_t began_ms, completed_ms; /* by the coordinator's clock */
    /* The restore points that it provides, inclusive. It provides none while to_ms < from_ms, that
     * is, until the log of every slot has reached its newest base. */
    int64_t from_ms, to_ms;
    uint64_t base_bytes, base_rows;
    uint64_t log_bytes; /* appended between its beginning and the next one's */
    bool encrypted;     /* all those objects are encrypted */
    /* For planning and pruning: the index that completed it, its oldest base, and the lowest ticket
     * of any object that was appended since it began. */
    uint64_t completed_index, base_ts_min, ticket_min;
};

static inline bool full_is_restorable(const struct catalog_full *f)
{
    return f->from_ms <= f->to_ms;
}

/* Returns the complete full backups, oldest first. */
const struct catalog_full *catalog_fulls(const struct catalog *c, uint32_t *count);

/* Consecutive restore points, inclusive. The times between two ranges are gaps. */
struct catalog_range {
    int64_t from_ms, to_ms;
};
/* Returns the ranges in ascending order. The caller frees the array with mem_free. */
struct catalog_range *catalog_ranges(const struct catalog *c, uint32_t *count);
/* The same for any full backups, such as those that damage.h has shortened. */
struct catalog_range *catalog_ranges_of(const struct catalog_full *fulls, uint32_t full_count,
                                        uint32_t *count);

/* Adjacent slots with the same progress. */
struct catalog_span {
    uint16_t slot_lo, slot_hi;
    /* The log is shipped without a gap for (since_ts, shipped_ts]. Both are 0 at first. The next
     * piece must have from_ts <= shipped_ts, or it makes a gap. */
    uint64_t since_ts, shipped_ts;
    /* The end of the last log piece; group 0 and position 0 after a PIECE_GAP. A piece of the same
     * group that connects by time must have from_position <= position. */
    uint32_t group;
    uint64_t position, origin;
    /* The pending full backup has a base for these slots. A base that is older than since_ts is
     * useless, so it is discarded and this becomes false again. */
    bool has_base;
};
/* Returns the span that contains `slot`. To visit all spans, continue at its slot_hi. */
struct catalog_span catalog_span_at(const struct catalog *c, uint16_t slot);

/* Returns ARCHIVE_OK unless there is a sign that the cluster had backed up more than the newest
 * restore point: a lost index, a gap at the end, or a summary that is not authentic. The message of
 * any other result describes the sign. Makes at most two requests. */
enum archive_result catalog_check_newest(const struct catalog *c, struct object_error *error);

/* Returns ARCHIVE_FENCED if an index or a data object has a number beyond the end of the archive,
 * which catalog_check_newest would take for such a sign. A new load and catalog_succeed move the
 * end past that object. */
enum archive_result catalog_check_end(const struct catalog *c, struct object_error *error);

/* Sets *highest to the highest number above `next` of any index or data object, or to 0. Unlike
 * catalog_check_end, it may run beside appends. Both read the whole folders of a directory. */
enum archive_result archive_find_highest(const struct archive *archive, uint64_t next,
                                         uint64_t *highest, struct object_error *error);

/* ---- appending ---- */

/* Makes the caller the coordinator, so that the appends of earlier ones return ARCHIVE_FENCED.
 * `owner` is random and not 0. The summary is current afterwards. A coordinator that was fenced
 * but is still the leader may claim again. */
enum archive_result catalog_claim(struct catalog *c, uint64_t owner, int64_t now_ms,
                                  struct object_error *error);

/* Like catalog_claim, but returns ARCHIVE_FENCED and writes nothing if the newest claim is no
 * longer the one in catalog_status.owner. After any failure, load the catalog again. */
enum archive_result catalog_succeed(struct catalog *c, uint64_t owner, int64_t now_ms,
                                    struct object_error *error);

/* Sets *owner to the coordinator as of index `number`, or to 0 if that index does not exist. */
enum archive_result archive_index_owner(const struct archive *archive, uint64_t number,
                                        uint64_t *owner, struct object_error *error);

/* Records the Unix time in ms at which the writer's clock stopped being unset: INT64_MAX
 * if it still is, and 0 if it never was. The following indexes are marked until a restore point has
 * reached that time (clock_shift.h). */
void catalog_note_clock(struct catalog *c, int64_t set_at_ms);

struct catalog_batch {
    int64_t now_ms;
    /* Begins a full backup, and abandons the pending one. It completes by itself, in the append
     * that gives the last slot a base. */
    bool begin_full;
    /* Their pieces take effect in this order. A slot's log pieces must be appended in the order of
     * time, and a base's parts in the order of their numbers; they may be spread over any number of
     * appends. Duplicates, and parts of other full backups than the pending one, are ignored. To
     * record a gap, add an object of size 0 with a PIECE_GAP. */
    const struct data_object *objects;
    uint32_t object_count;
};

/* Writes the next index. After ARCHIVE_FAILED it may exist nevertheless; append the same objects
 * again, or continue from the spans. Returns ARCHIVE_REFUSED, and writes nothing, if a piece is
 * malformed or skips log positions, or if an object's ticket was pruned. Like every function
 * that writes, it returns ARCHIVE_NO_KEY if the archive is signed with a key that was not given. */
enum archive_result catalog_append(struct catalog *c, const struct catalog_batch *batch,
                                   struct object_error *error);

/* ---- pruning ---- */

struct archive_damage;

/* A full backup is kept if either rule keeps it. If both are 0, all are kept. Only full backups
 * that provide a restore point count, and the newest of them is always kept. */
struct retention {
    uint32_t fulls; /* the newest n */
    /* Those needed for all restore points within this time before the newest restore point. The
     * clock is not used, so neither a wrong clock nor an outage shortens the history. */
    int64_t duration_ms;
    /* A marked full backup keeps its predecessor, which may have its points. May be nullptr. */
    const struct archive_damage *damage;
    /* Unless 0, the id of a full backup that the caller has read. It becomes the oldest one, or
     * else all are kept. */
    uint64_t replacement;
};

/* Returns how many of the oldest full backups the retention does not keep. */
uint32_t catalog_expired_fulls(const struct catalog *c, struct retention retention);
/* Removes those from the catalog and raises the floor. Deletes nothing, and writes nothing if
 * nothing would change. Needs no claim, and does not fence the coordinator. Returns ARCHIVE_FENCED
 * if this catalog had the claim and has lost it, and ARCHIVE_REFUSED in a dispute (dispute.h). */
enum archive_result catalog_prune(struct catalog *c, struct retention retention, int64_t now_ms,
                                  struct object_error *error);

/* Indexes below `index` and data objects with a ticket below `ticket` are garbage. That includes
 * the leftovers of interrupted uploads from that period. */
struct archive_floor {
    uint64_t index, ticket;
};
struct archive_floor catalog_floor(const struct catalog *c);

/* The objects that one call of archive_sweep should delete, because each call reads the whole
 * folders of a directory. */
#define SWEEP_STEP_OBJECTS 16000

struct sweep_totals {
    uint64_t objects, bytes;
    atomic_bool is_cancelled; /* Another thread may set it, to end the call with ARCHIVE_OK. */
};
/* Deletes at most `objects_max` objects below the floor, and adds them to *totals. Returns
 * ARCHIVE_END if none are left, and ARCHIVE_OK if there may be more. It may be interrupted, and may
 * run on any thread or machine at the same time as anything else. */
enum archive_result archive_sweep(const struct archive *archive, struct archive_floor floor,
                                  uint64_t objects_max, struct sweep_totals *totals,
                                  struct object_error *error);

#endif
