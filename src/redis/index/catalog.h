/* The catalog of search indexes. Every group has a copy as a row in its first slot, under
 * KEYS_INDEX_CATALOG. The row is next_id:4, and for each index id:4, replaced:1, created_ms,
 * dropped_ms and owner (varints), and its definition and aliases (blobs). A missing or empty row is
 * the empty catalog.
 *
 * Altering an index adds an entry with a new id, and marks the old one as dropped and *replaced*.
 * The old one answers searches until the new one is built. A name has at most one replaced entry.
 *
 * The catalog changes only in transactions over all groups, so all copies are equal. A flush of
 * database 0 is such a transaction: each leader then removes all entries from its copy. Ids are
 * never reused. A row in a slot that does not begin a group means nothing, and may be out of date.
 *
 * A leader builds the rows of every index in its copy that lacks them (indexer.h). To give a
 * cluster without index rows the indexes of another, write that cluster's row of slot 0 to all
 * groups.
 *
 * The functions have no state, so any thread may call them. Those that take a view return false
 * after a cache miss or a refusal. */
#ifndef SYNOD_REDIS_INDEX_CATALOG_H
#define SYNOD_REDIS_INDEX_CATALOG_H

#include "redis/index/catalog_row.h"
#include "shard/view.h"

/* A user may have at most as many indexes and bytes as remain free for the others. */
#define CATALOG_INDEXES_MAX 4096
#define CATALOG_BYTES_MAX   (2u << 20)
/* A dropped index is maintained for this long, so that creating it again can revive it. */
#define CATALOG_REVIVAL_MS 60000

struct catalog_entry {
    uint32_t id;
    int64_t dropped_ms; /* 0 for an index that clients can see */
    struct bytes name;
    struct bytes definition; /* the indexer's arguments, as blobs; the first is the name */
    int64_t created_ms;
    struct bytes aliases; /* as blobs */
    uint32_t owner;       /* the creator's users_request_id */
    bool replaced;
};

struct catalog {
    uint32_t next_id;
    struct bytes entries; /* points into the row; in ascending order of ids */
};

/* Returns false if the row is malformed. */
bool catalog_decode(struct bytes row, struct catalog *out);
/* Reads the next entry, dropped or not, from reader_of(c->entries). Returns false at the end. */
bool catalog_next(struct reader *entries, struct catalog_entry *out);
bool catalog_has_alias(const struct catalog_entry *e, struct bytes alias);
/* Finds the index with this name or alias that has not been dropped. */
bool catalog_find(const struct catalog *c, struct bytes name, struct catalog_entry *out);
/* Finds the replaced entry with this name. */
bool catalog_find_replaced(const struct catalog *c, struct bytes name, struct catalog_entry *out);
/* Finds an index by its id, even if it has been dropped. */
bool catalog_find_id(const struct catalog *c, uint32_t id, struct catalog_entry *out);

/* Build a row: call catalog_put_head, and then catalog_put_entry for each index. */
void catalog_put_head(struct buf *row, uint32_t next_id);
void catalog_put_entry(struct buf *row, const struct catalog_entry *e);
/* Call after a flush at a coordinator. Drops the indexes in the copies that the transaction has
 * already written, because a leader without indexes derives nothing. */
void catalog_flush_written(struct view *v);

/* Reads the copy of the group that the view belongs to, as in a scatter_answer_fn. The result is
 * borrowed from the view. */
bool catalog_read_local(struct view *v, struct catalog *out);
/* Reads the catalog as a command's transaction sees it, including its own changes and flushes.
 * Outside database 0 there are no indexes. The result is borrowed from the view. */
bool catalog_read(struct view *v, struct catalog *out);

#endif
