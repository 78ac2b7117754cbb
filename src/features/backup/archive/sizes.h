/* Finds the groups that a cluster had at a restore point, and estimates their sizes. Each log piece
 * records the size of its group, so this reads a few indexes and no data object.
 *
 * The result does not depend on later appends or on any full backup. The nodes of a new cluster
 * therefore get the same one, even if the archive is still growing.
 *
 * Threading: the function blocks on the store, and keeps no state. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_SIZES_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_SIZES_H

#include "features/backup/archive/catalog.h"
#include "node/cluster/initial_layout.h"

/* Sets the groups of `layout`, which must have none, without placing them. `to_ms` must be a
 * restore point. Slots about which no readable index has a size count as empty. Fails only if the
 * store does. */
enum archive_result backup_find_sizes(const struct catalog *c, int64_t to_ms,
                                      struct initial_layout *layout, struct object_error *error);

#endif
