/* Copies and compares the search indexes of database 0, through FT._LIST and FT.INFO. The source
 * may run RediSearch or valkey-search. All calls block. */
#ifndef SYNOD_TRANSFER_MIGRATE_INDEXES_H
#define SYNOD_TRANSFER_MIGRATE_INDEXES_H

#include "ext/transfer/migrate/sides.h"

/* Replaces *definitions with a blob for each index of the source, which holds the arguments of
 * FT.CREATE as blobs. If FT.INFO does not describe an index in full, the blob has only its name. A
 * source that refuses FT._LIST has no indexes. Returns false if the connection has failed. */
bool indexes_read(struct client *source, struct buf *definitions, char error[SOURCE_ERROR_MAX]);

/* Sends a command to synod. Returns NULL if it may have failed for a temporary cause. */
typedef const struct client_reply *indexes_write(void *ctx, size_t argc, const struct bytes *argv);

/* Drops the indexes that are only in `before`, and creates those that are only in `after`, unless
 * synod has them. Both are results of indexes_read. Prints a warning for each index that cannot be
 * created. Returns false as soon as `write` returns NULL. */
bool indexes_apply(struct bytes before, struct bytes after, indexes_write *write, void *ctx);

/* Compares the names of the indexes of the reachable masters with those of synod. Prints each
 * difference, and sets *missing and *extra to the numbers of indexes that synod lacks or has alone.
 * Returns false with a message in s->error. */
bool indexes_compare(struct sides *s, uint64_t *missing, uint64_t *extra);

#endif
