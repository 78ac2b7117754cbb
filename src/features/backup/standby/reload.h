/* The applier's work on a pool thread while it reloads a standby from a newer full backup
 * (src/features/backup/standby/README.md). Private to this folder.
 *
 * Threading: while standby_reload_run runs, it owns the whole struct, except for `cancelled`. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_RELOAD_H
#define SYNOD_FEATURES_BACKUP_STANDBY_RELOAD_H

#include "features/backup/standby/standby_batch.h"
#include "node/node.h"

#include <stdatomic.h>

enum reload_task {
    RELOAD_RESTORE, /* the newest restore point, into a scratch engine */
    RELOAD_READ,    /* the next batch of its rows */
    RELOAD_CLOSE
};

struct standby_reload {
    enum reload_task task;
    atomic_bool cancelled;
    const struct node_standby_config *config;
    struct standby_limits limits;
    size_t batch_bytes;

    /* For RELOAD_RESTORE. It does nothing unless a full backup other than `failed_full` has begun
     * after `after_ms`. */
    struct archive archive;
    int64_t after_ms;
    uint64_t failed_full, disk_free_bytes;
    size_t memory_bytes;

    /* The results. `engine` is NULL unless a restore has succeeded. */
    struct object_error error; /* empty after a success */
    struct engine *engine;
    struct standby_state restored;
    int64_t now_ms;    /* the primary's time for expiry */
    struct buf cursor; /* the next key; empty at the start */
    bool at_end;
    struct standby_batch batch; /* the caller takes the effects */
};

void standby_reload_run(struct standby_reload *r);

#endif
