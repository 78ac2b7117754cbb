/* The mark with which a forced promotion retires the old primary
 * (src/features/backup/standby/README.md). It is an object in the old primary's archive, which
 * names the successor by the id of its backup.
 *
 * A reader with master keys accepts only a signed mark, because write access to the store must not
 * suffice to stop a cluster's writes.
 *
 * Threading: the functions block on the store. Each may be repeated. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_RETIREMENT_H
#define SYNOD_FEATURES_BACKUP_STANDBY_RETIREMENT_H

#include "features/backup/archive/archive.h"

/* {0} means no mark. */
struct retirement {
    uint64_t successor;
    uint64_t serial; /* distinguishes the promotions of one successor */
};

/* Decides between clusters that were promoted without knowing of each other: the first to call this
 * wins. Sets *rival to the winner's mark, or to {0} if the caller may write its own. A cluster
 * whose backup is `overridden` counts as lost. */
enum archive_result retirement_claim(const struct archive *a, struct retirement mark,
                                     uint64_t overridden, struct retirement *rival,
                                     struct object_error *error);
/* Marks the archive, with the key that signs its newest index. Fails if the archive is empty,
 * because the store is then not the one that the old primary reads. */
enum archive_result retirement_mark(const struct archive *a, struct retirement mark,
                                    struct object_error *error);
/* Records that this mark no longer applies. It does not affect any other mark. */
enum archive_result retirement_dismiss(const struct archive *a, struct retirement mark,
                                       struct object_error *error);
/* Reads the newest mark, unless it is forged or dismissed. Usually makes one request. */
enum archive_result retirement_find(const struct archive *a, struct retirement *mark,
                                    struct object_error *error);

/* A cluster that has stopped accepting writes records that in its own archive, with the revision of
 * its role as the serial. A lower revision later shows that it has lost that change. */
enum archive_result retirement_record_hold(const struct archive *a, struct retirement hold,
                                           struct object_error *error);
enum archive_result retirement_find_hold(const struct archive *a, struct retirement *hold,
                                         struct object_error *error);

/* Returns ARCHIVE_OK if a standby with this store and these keys could follow the archive. */
enum archive_result retirement_check_successor(const struct archive *a, struct object_error *error);

#endif
