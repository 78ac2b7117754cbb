/* Pages: the virtual rows by which a transaction's coordinator scans, flushes and searches a group.
 * A page is never stored. The coordinator names it in a SYNOD LOCK (lock_args.h), and the group's
 * leader computes it. Like any storage key, a page's key starts with a slot and a kind.
 *
 * Each type of page has one struct page_type beside its commands, and page.c lists them. The node
 * knows a page only through that struct. The functions have no state, so any thread may call them.
 */
#ifndef SYNOD_REDIS_INTERNAL_PAGE_H
#define SYNOD_REDIS_INTERNAL_PAGE_H

#include "redis/command/command.h"
#include "shard/lock_table.h"

/* Every page has either PAGE_SCANS or PAGE_QUERIES. */
enum page_trait {
    /* It locks all keys of a database in its group, and the coordinator visits the groups in turn.
     */
    PAGE_SCANS = 1 << 0,
    PAGE_STARTS_SCAN = 1 << 1, /* the first page of the first group, where scans queue */
    /* The coordinator requests it from all groups at once. It may be computed on a pool thread. */
    PAGE_QUERIES = 1 << 2,
    PAGE_ONE_GROUP = 1 << 3,      /* only the first group is needed after all */
    PAGE_BLOCKS_WRITERS = 1 << 4, /* it locks the keys with certain prefixes */
    /* It takes no lock, but relies on that of an earlier page. It is computed at `time_ms`. */
    PAGE_NEEDS_LOCK = 1 << 5,
    PAGE_UNLOCKS = 1 << 6, /* that lock is released once the group's state is read or pinned */
    PAGE_PINS = 1 << 7,    /* the transaction's later pages are computed on the same state */
};

/* What a key requests. All zeroes mean that it is an ordinary row. */
struct page_request {
    const struct page_type *type;
    uint32_t traits;      /* enum page_trait */
    uint8_t db;           /* the database in which it is computed */
    uint64_t cleared_dbs; /* for a flush: the bit set of its databases */
    int64_t time_ms;      /* for PAGE_NEEDS_LOCK: Unix ms */
};

struct page_type {
    /* Fills in *out, except for its type. Returns false if `key` is no page of this type. */
    bool (*decode)(struct bytes key, struct page_request *out);
    /* Writes to `out` the key of the same request for the group that starts at `slot`. */
    void (*key_at)(struct buf *out, struct bytes key, uint16_t slot);
    /* Appends the lock that the page takes, if any, to a list of lock items. */
    void (*put_lock)(struct buf *items, struct bytes key);
    /* Computes the page at a leader for the transaction `o`, and appends it in the format of
     * shard/remote_rows.h. Returns false after a cache miss, or if it is for another group. */
    bool (*build)(struct view *v, struct lock_owner *o, struct bytes key, struct buf *out);
};
extern const struct page_type scan_page_type;    /* redis/command/scan_txn.h */
extern const struct page_type scatter_page_type; /* redis/index/scatter_page.h */

/* Decodes any storage key, which may also be empty or come from a peer. */
struct page_request page_of(struct bytes key);

#endif
