/* Checks a whole archive without a cluster.
 *
 * Reads every index, checkpoint and data object that pruning has kept, decodes every row and
 * effect, and plans the newest restore point of every full backup. It continues after a problem, so
 * that each damaged object is named. Its memory is that of one plan and a few objects.
 *
 * Threading: blocks on the store. A backup may be running; only the indexes that the catalog has
 * seen are checked. Objects that a prune deletes meanwhile are reported as missing. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_VERIFY_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_VERIFY_H

#include "features/backup/archive/catalog.h"

struct verify_totals {
    uint64_t indexes, objects, bytes, rows, entries;
    uint64_t bytes_estimate; /* the expected final value of `bytes` */
    uint64_t problems;
};

struct verify_hooks {
    /* Is called once for each problem. The text names the object or the full backup. */
    void (*problem)(void *ctx, const char *text);
    /* Optional. Is called after each index and data object. Returning false cancels with
     * ARCHIVE_FAILED. */
    bool (*progress)(void *ctx, const struct verify_totals *totals);
    void *ctx;
};

/* Returns ARCHIVE_OK if there is no problem, and ARCHIVE_DAMAGED if it reported any. After
 * any other result, the check is incomplete. */
enum archive_result archive_verify(const struct catalog *c, const struct verify_hooks *hooks,
                                   struct verify_totals *totals, struct object_error *error);

#endif
