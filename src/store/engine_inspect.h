/* Opens a storage engine on RocksDB (engine.h) only to read it.
 *
 * A store that is opened for writing deletes every SST that its manifest does not list, so a
 * damaged manifest would cost intact files. Tools therefore use this way, and so does a server
 * until it has compared the store with its log.
 *
 * INV-INSPECT-1: nothing in the store's directory is created, changed, renamed or deleted.
 *
 * Threading: the functions block. The caller holds the lock of the data directory. */
#ifndef SYNOD_STORE_ENGINE_INSPECT_H
#define SYNOD_STORE_ENGINE_INSPECT_H

#include "store/engine.h"

enum engine_condition : uint8_t {
    ENGINE_READABLE, /* Single files may still be damaged. */
    ENGINE_NO_STORE, /* The directory is missing, or has no data. */
    ENGINE_DAMAGED,
    ENGINE_IN_REPAIR,   /* A repair is pending, which only engine_rocks_open can finish. */
    ENGINE_UNAVAILABLE, /* It lacks a key, a permission or a resource, or the disk fails. */
};

struct engine_inspection {
    enum engine_condition condition;
    /* Set for ENGINE_READABLE, and if the repair has not begun. The caller closes it. Ingestions
     * fail with -EROFS. */
    struct engine *engine;
    uint64_t sequence;    /* Not lower in a later state of the same store. */
    uint64_t newest_file; /* An ingestion that overlaps no stored file raises only this number. */
    /* The manifest differs from its copy (rocks_manifest.hh), so the SSTs that it does not list may
     * have rows that exist nowhere else. */
    bool is_doubtful;
};

/* Returns true if only `a` has an engine, or if it has a later state of the same store. */
static inline bool engine_inspection_is_newer(const struct engine_inspection *a,
                                              const struct engine_inspection *b)
{
    if (!a->engine || !b->engine) return a->engine;
    return a->sequence != b->sequence ? a->sequence > b->sequence : a->newest_file > b->newest_file;
}

/* Writes a line with the cause and the remedy to `error` unless it returns an engine. */
[[nodiscard]] struct engine_inspection
engine_rocks_inspect(const struct engine_rocks_options *options, char *error, size_t error_size);
/* The same, but ignores the file CURRENT, and reads the newest manifest or the newest copy of one,
 * whichever has the later state. */
[[nodiscard]] struct engine_inspection
engine_rocks_inspect_copy(const struct engine_rocks_options *options, char *error,
                          size_t error_size);

/* Makes iterators leave out the files with the replicas' records, so that damage in those cannot
 * fail a read of the rows. Only point reads then find records. */
void engine_rocks_skip_records(struct engine *e);

/* Visits every row of the range that a point read finds, whatever the damage around it. It also
 * visits the keys of deleted and unreadable rows. The keys come in no order, may repeat, and are
 * borrowed. */
void engine_rocks_each_key(struct engine *e, struct engine_range range,
                           void (*each)(void *ctx, struct bytes key), void *ctx);

/* Appends the name of each SST that the manifest does not list to `names`, with its NUL. */
void engine_rocks_list_strays(struct engine *e, struct buf *names);

#endif
