/* The *pages* through which a transaction's coordinator carries out scatter.h. They are of the type
 * scatter_page_type (redis/internal/page.h).
 *
 *   key:   the group's first slot:2, KEYS_SCATTER, mode:1, kind:1, then the prefixes (blob) if the
 *          mode takes a lock, or else the transaction's time:8, and then the request
 *   value: the slot after the group's last:2, and the answer
 *
 * A page of the kind SCATTER_SLOTS that takes a lock is followed by the group's catalog row.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_INDEX_SCATTER_PAGE_H
#define SYNOD_REDIS_INDEX_SCATTER_PAGE_H

#include "redis/internal/page.h"
#include "redis/index/scatter.h"
#include "shard/key_layout.h"

#define SCATTER_PAGE_HEAD 5

/* The numbers are sent between nodes. */
enum scatter_mode {
    SCATTER_READS_CATALOG,  /* takes a prefix lock without prefixes, in the first group only */
    SCATTER_WRITES_CATALOG, /* locks the catalog row exclusively */
    SCATTER_LOCKS,          /* takes a prefix lock */
    SCATTER_KEEPS_LOCK,     /* needs the prefix lock */
    SCATTER_UNLOCKS,        /* needs it, and releases it once the group's state is read or pinned */
    SCATTER_PINS, /* the same, and the transaction's later pages are computed on that pinned state
                   */
};

static inline enum scatter_mode scatter_page_mode(struct bytes page)
{
    return (enum scatter_mode)page.data[3];
}
/* Returns true if the page takes no lock, because it relies on that of an earlier page. */
static inline bool scatter_page_is_locked(struct bytes page)
{
    return scatter_page_mode(page) >= SCATTER_KEEPS_LOCK;
}

#endif
