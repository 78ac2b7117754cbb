/* Removes damaged SST files from the RocksDB store. No compaction can read a damaged file, and an
 * open store has no call to drop a file from its upper levels. The node
 * therefore writes a repair plan atomically into the store's directory, and the plan is executed
 * when the store is next opened. An interrupted repair runs again. The plan is the file `mend`:
 *
 *   magic:8 "ynodmend", checksum:8 (XXH3 of the rest),
 *   count:4 of damaged files (number:8 each),
 *   count:4 of ranges to wipe (blobs lo, hi),
 *   the map of planes (a blob; rocks_planes.h),
 *   count:4 of rows (blobs key, value)
 *
 * The rows are all system keys (prefix 0xffff), because the damaged files may have held some of
 * them. The plan is encrypted if the store is. The functions that access the disk block. */
#ifndef SYNOD_STORE_ROCKS_REPAIR_H
#define SYNOD_STORE_ROCKS_REPAIR_H

#include "store/engine.h"
#include "store/rocks_fs.h"

/* Durably writes the repair plan that is executed when RocksDB is next opened. The plan has the
 * numbers of `count` damaged SST files, the key ranges that the batch `source` deletes, and all
 * replica metadata records as updated by that batch. It reads those records from `e`, whose
 * encoded map is `planes`. Returns 0 or a negative errno. */
int rocks_repair_write(struct rocks_fs *fs, const char *path, struct engine *e, struct bytes planes,
                       const uint64_t *file, uint32_t count, struct engine_source *source);

struct rocks_repair;
/* Reads the saved plan for removing damaged files from the RocksDB store in `path`; free it with
 * rocks_repair_free. Returns NULL with *error set to 0 if there is no plan, or to a negative errno
 * if it is unreadable. */
struct rocks_repair *rocks_repair_read(struct rocks_fs *fs, const char *path, int *error);
/* Returns the file numbers of the damaged SST files that the repair plan removes. The array is
 * borrowed from the plan. */
const uint64_t *rocks_repair_files(const struct rocks_repair *m, uint32_t *count);
/* Returns the store's encoded map of planes, which is borrowed from the plan. */
struct bytes rocks_repair_planes(const struct rocks_repair *m);
/* Returns the batch of changes that completes a repair of RocksDB: the key ranges to delete and the
 * replica metadata records to rewrite. It is borrowed from the repair plan. */
const struct engine_source *rocks_repair_source(struct rocks_repair *m);
/* Durably deletes the repair plan after it has been executed. Returns 0 or a negative errno. */
int rocks_repair_end(const char *path);
void rocks_repair_free(struct rocks_repair *m);

#endif
