/* The extension that maintains the indexes of the catalog (catalog.h). The core stores, locks and
 * copies the catalog, but cannot interpret a definition. The indexer's feature derives the rows of
 * the indexes at each leader (node/replica/leader_hooks.h).
 *
 * A program has at most one indexer. Without one, a node stops before it would lead a group that
 * has indexes, because its writes would leave them wrong. Any thread may call the functions. */
#ifndef SYNOD_REDIS_INDEX_INDEXER_H
#define SYNOD_REDIS_INDEX_INDEXER_H

#include "base/buf.h"
#include "base/extension.h"

struct indexer {
    /* Appends the prefixes of the keys that an index covers, as blobs. Returns false if it cannot
     * parse the definition. */
    bool (*put_prefixes)(struct bytes definition, struct buf *out);
    /* The full name of a command that, with the argument DUMP, returns all definitions as a string
     * of records for an RDB file. */
    const char *list_command;
};
EXTENSION_LIST(indexers, struct indexer);

/* Returns NULL if the program has no indexer. */
static inline const struct indexer *indexer_get(void)
{
    return EXTENSION_COUNT(indexers) ? EXTENSION_AT(indexers, 0) : NULL;
}

#endif
