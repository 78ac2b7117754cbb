/* The record of an archive's known losses (README.md#damage). The indexes say which restore points
 * were written, and this record says which of them have since been found unusable. Listings omit
 * those. A restore ignores the record, because it is exact or fails anyway.
 *
 * The coordinator marks all full backups when its check fails, because it reads only the newest and
 * stops at the first fault. `synod backup verify` replaces that with exact times.
 *
 * The record is not signed, because a forged one deletes nothing and is reported.
 *
 * Threading: the functions that take an error block on the store. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_DAMAGE_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_DAMAGE_H

#include "features/backup/archive/catalog.h"

/* {0} is the record of an archive without losses. Times are Unix ms. */
struct archive_damage {
    uint64_t number;  /* of the stored object that this record continues, or 0 */
    uint64_t checks;  /* the cluster's count of failed checks that it reflects */
    int64_t lost_ms;  /* when the target was found to have lost indexes, or 0 */
    bool is_accepted; /* The operator has seen all of it, so it causes no finding. */
    bool is_damaged;  /* The stored record is damaged, so its marks are unknown. */
    struct buf marks; /* private */
};
void damage_deinit(struct archive_damage *d);

/* Replaces *d with the newest record. */
[[nodiscard]] enum archive_result damage_read(const struct archive *a, struct archive_damage *d,
                                              struct object_error *error);
/* Stores *d as the next record, without the marks of pruned full backups. Returns ARCHIVE_FAILED if
 * another writer has done so since damage_read. */
[[nodiscard]] enum archive_result damage_write(const struct catalog *c, struct archive_damage *d,
                                               struct object_error *error);

constexpr int64_t DAMAGE_NONE = INT64_MAX;
/* Records that the full backup with this id provides no restore point after `intact_ms`, or removes
 * its mark if that is DAMAGE_NONE. Returns true if the record has changed. */
bool damage_mark(struct archive_damage *d, uint64_t full, int64_t intact_ms);
/* Adds the marks of `more`, except where `d` has an earlier time. */
void damage_merge(struct archive_damage *d, const struct archive_damage *more);
/* Marks every full backup if the stored record was damaged, because it may have marked any. */
void damage_assume_worst(struct archive_damage *d, const struct catalog *c);
/* Returns the full backup without the restore points that are marked. */
struct catalog_full damage_clip(const struct archive_damage *d, struct catalog_full f);

/* Divides catalog_ranges into the usable restore points and the others, and replaces the contents
 * of both buffers with ascending arrays of struct catalog_range. */
void damage_divide(const struct archive_damage *d, const struct catalog *c, struct buf *usable,
                   struct buf *damaged);

#endif
