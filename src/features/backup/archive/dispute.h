/* A dispute stops all pruning of an archive. A cluster opens one when it finds that another cluster
 * has continued its archive. Neither can tell which of them is the original, so both histories must
 * stay until the operator resolves it (src/features/backup/README.md#one-writer).
 *
 * A dispute is not signed, because a forged one deletes nothing and is reported.
 *
 * Threading: the functions block on the store. Each may be repeated. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_DISPUTE_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_DISPUTE_H

#include "features/backup/archive/archive.h"

#define DISPUTE_TEXT                                                                               \
    "the backup is disputed and is not pruned, because two clusters have tried to continue it, "   \
    "such as an original and a copy of its disks; stop the unwanted one or run SYNOD BACKUP FORK " \
    "on it, and then run synod backup resolve"

enum archive_result dispute_open(const struct archive *a, struct object_error *error);
enum archive_result dispute_resolve(const struct archive *a, struct object_error *error);
/* Returns ARCHIVE_REFUSED, with DISPUTE_TEXT as the message, if the archive is disputed. */
enum archive_result dispute_check(const struct archive *a, struct object_error *error);

#endif
