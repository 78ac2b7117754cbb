/* The catalog of search indexes (catalog.h) as an opaque row, for restores and standbys. They copy
 * the row of slot 0 to all groups, and leave out the rows of the indexes. Any thread may call the
 * functions. */
#ifndef SYNOD_REDIS_INDEX_CATALOG_ROW_H
#define SYNOD_REDIS_INDEX_CATALOG_ROW_H

#include "base/buf.h"
#include "shard/key_layout.h"

#define CATALOG_FIRST_KEY bytes_of((const uint8_t[]){0, 0, KEYS_INDEX_CATALOG}, 3)

bool catalog_row_is_valid(struct bytes row);
/* Appends a copy of a valid row without its indexes, as a flush leaves it. */
void catalog_drop_all(struct bytes row, struct buf *out);
/* Appends a copy of a valid row in which each index has a new id, and so is built again. Leaves out
 * dropped indexes. */
void catalog_renumber(struct bytes row, struct buf *out);
/* Appends the definition and the aliases of each index of a valid row as two blobs. Leaves out
 * dropped indexes. */
void catalog_list_definitions(struct bytes row, struct buf *out);

#endif
