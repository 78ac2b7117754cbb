/* The *pages* through which a transaction's coordinator carries out scatter.h. A page is a virtual
 * row that is never stored: a group's leader computes it when a SYNOD LOCK requests it.
 *
 *   key:   the group's first slot:2, KEYS_SCATTER, mode:1, kind:1, then the prefixes (blob) if the
 *          mode takes a lock, or else the transaction's time:8, and then the request
 *   value: the slot after the group's last:2, and the answer
 *
 * A page of the kind SCATTER_SLOTS is followed by the group's catalog row.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_SEARCH_SCATTER_PAGE_H
#define SYNOD_REDIS_SEARCH_SCATTER_PAGE_H

#include "redis/search/scatter.h"
#include "shard/key_layout.h"
#include "shard/lock_table.h"

#define SCATTER_PAGE_HEAD 5

/* The numbers are sent between nodes. */
enum page_mode {
    PAGE_READS_CATALOG,  /* takes a prefix lock without prefixes, in the first group only */
    PAGE_WRITES_CATALOG, /* locks the catalog row exclusively */
    PAGE_LOCKS,          /* takes a prefix lock */
    PAGE_KEEPS_LOCK,     /* needs the prefix lock */
    PAGE_UNLOCKS,        /* needs it, and releases it once the group's state is read or pinned */
    PAGE_PINS, /* the same, and the transaction's later pages are computed on that pinned state */
};

static inline enum page_mode scatter_page_mode(struct bytes page)
{
    return (enum page_mode)page.data[3];
}
/* Returns true if the page takes no lock, because it relies on that of an earlier page. */
static inline bool scatter_page_is_locked(struct bytes page)
{
    return scatter_page_mode(page) >= PAGE_KEEPS_LOCK;
}
static inline bool scatter_page_unlocks(struct bytes page)
{
    return scatter_page_mode(page) >= PAGE_UNLOCKS;
}
/* Returns true if the storage key is a well-formed page. The other functions require that. */
static inline bool scatter_is_page(struct bytes key)
{
    return key.size > SCATTER_PAGE_HEAD && key.data[2] == KEYS_SCATTER &&
           key.data[3] <= PAGE_PINS && key.data[4] < SCATTER_KINDS &&
           (!scatter_page_is_locked(key) || key.size >= SCATTER_PAGE_HEAD + 8);
}
/* Returns the time in Unix ms at which a page that takes no lock is computed. */
static inline int64_t scatter_page_time_ms(struct bytes page)
{
    struct reader r = reader_of(keys_suffix(page, SCATTER_PAGE_HEAD));
    return (int64_t)reader_u64(&r);
}
/* Returns the page that the command requests if it is a SYNOD LOCK, and otherwise NULL. */
static inline const struct bytes *scatter_page_of(const struct command *c, const struct cmd_args *a)
{
    return c->kind == CMD_IS_LOCK && scatter_is_page(a->v[5]) ? &a->v[5] : NULL;
}

/* Appends the lock that the page takes, if any, to a list of lock items. */
void scatter_page_put_lock(struct buf *items, struct bytes page);
/* Computes a page for the transaction `o` at a leader, and appends it in the format of
 * shard/remote_rows.h. Returns false after a cache miss, or if the page is for another group. */
bool scatter_page_build(struct view *v, struct lock_owner *o, struct bytes page, struct buf *out);

#endif
