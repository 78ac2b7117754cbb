/* Damaged sorted files, and how a store is rid of them. A merge that meets one stops RocksDB for
 * good, and no call of an open store lets go of a file of its upper levels. So what is to be done
 * is written down beside the store, whole or not at all, and done when it is opened the next time,
 * again if that is cut short:
 *
 *   PATH/mend:  magic:8 "ynodmend", checksum:8 (XXH3 of the rest), count:4 and numbers:8 of files,
 *               count:4 of ranges to wipe (blobs lo, hi), count:4 of rows (blobs key, value)
 *
 * The rows are the system keys (0xffff...), all of them: the files may have had some. */
#ifndef SYNOD_STORE_ROCKS_REPAIR_H
#define SYNOD_STORE_ROCKS_REPAIR_H

#include "store/engine.h"

#include <rocksdb/c.h>

/* Writes it. `read`: options to read the system keys with. 0, or a negative errno. */
int rocks_repair_write(const char *path, rocksdb_t *db, const rocksdb_readoptions_t *read,
                       const uint64_t *file, uint32_t count, struct engine_source *source);

struct rocks_repair;
/* What there is to do; NULL: nothing, or (*error < 0) it cannot be read. */
struct rocks_repair *rocks_repair_read(const char *path, int *error);
const uint64_t *rocks_repair_files(const struct rocks_repair *m, uint32_t *count);
/* Its ranges and rows; borrowed. */
const struct engine_source *rocks_repair_source(struct rocks_repair *m);
/* It is done, durably. 0 or -errno. */
int rocks_repair_end(const char *path);
void rocks_repair_free(struct rocks_repair *m);

#endif
