/* Reads the log of a growing archive from a restore point on, for a standby
 * (src/features/backup/standby/README.md).
 *
 * The reader yields each entry once and in the order of timestamps. It yields an entry only once it
 * has downloaded the whole millisecond in all slots. It downloads an object only when that advances
 * the restore point, so a group that lags in the archive does not make it hold the others' logs.
 *
 * Memory: about twice bytes_max and one data object, or the largest millisecond if that is more.
 * Objects are downloaded again if their entries do not fit.
 *
 * Threading: a reader belongs to one thread at a time. log_reader_fill and log_reader_free block
 * on the store. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_LOG_READER_H
#define SYNOD_FEATURES_BACKUP_STANDBY_LOG_READER_H

#include "features/backup/archive/archive.h"

struct log_position {
    int64_t point_ms;
    uint64_t index; /* no earlier index has log after point_ms; 0 if unknown */
};

/* An entry of the log. Only its effects on the slots [slot_lo, slot_hi) count. */
struct log_entry {
    uint64_t ts;
    uint16_t slot_lo, slot_hi;
    struct bytes value;
};

struct log_reader;

/* `archive` is copied. If it has master keys, every index must be signed and every data object
 * encrypted. */
struct log_reader *log_reader_new(const struct archive *archive, struct log_position from,
                                  size_t bytes_max);
void log_reader_free(struct log_reader *r); /* accepts NULL */

/* Reads one data object or some indexes. Call it when log_reader_take has nothing. Returns
 * ARCHIVE_END if the archive has nothing new. After ARCHIVE_FAILED the call may be repeated. After
 * any other error, the position is still valid, but the reader must be freed. */
enum archive_result log_reader_fill(struct log_reader *r, struct object_error *error);
/* Returns true if the next log_reader_fill would only poll for a new index. */
bool log_reader_is_drained(const struct log_reader *r);
/* Returns false if no entry is ready. The entry is valid until the next call. */
bool log_reader_take(struct log_reader *r, struct log_entry *entry);
/* Returns the newest restore point all of whose entries have been taken. */
struct log_position log_reader_position(const struct log_reader *r);
/* Returns the stored size of the data objects that were downloaded since the last call. */
uint64_t log_reader_take_fetched(struct log_reader *r);

#endif
