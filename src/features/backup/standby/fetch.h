/* The applier's work on a pool thread: reading the archive and building the next batch. Private to
 * this folder.
 *
 * Threading: while fetch_run runs, it owns the whole struct. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_FETCH_H
#define SYNOD_FEATURES_BACKUP_STANDBY_FETCH_H

#include "features/backup/standby/standby_batch.h"

struct fetch_start {
    struct standby_builder *builder; /* loaded at `position`; owned */
    struct archive archive;
    struct log_position position;
    size_t batch_bytes, reader_bytes;
    int64_t until_ms; /* the first batch ends here at the latest */
};

struct standby_fetch {
    /* If set, the run first replaces the reader and the builder. Without a new builder, it then
     * does nothing else. */
    bool restarts;
    struct fetch_start start;

    /* The results of the last run. It may have both a batch and an error. */
    enum archive_result result; /* ARCHIVE_END: the archive has nothing newer */
    struct object_error error;
    int64_t rejected_ms; /* the millisecond of an entry that the builder rejected, or 0 */
    bool is_drained;     /* it has read all the log that its last poll of the archive has found */
    bool has_batch;
    struct standby_batch batch;   /* the caller takes the effects */
    struct log_position position; /* the end of the last batch */
    uint64_t fetched_bytes;

    struct log_reader *reader;
    struct standby_builder *builder;
};

/* After an error other than ARCHIVE_FAILED, the next run must restart. */
void standby_fetch_run(struct standby_fetch *f);
/* May wait for downloads that have begun. */
void standby_fetch_deinit(struct standby_fetch *f);

#endif
