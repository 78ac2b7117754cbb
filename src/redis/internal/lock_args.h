/* What a SYNOD LOCK asks for. Only lock_args.c knows the positions of its arguments:
 *
 *   SYNOD LOCK txn start token lo hi reverse watches items
 *
 * A LOCK takes the locks in `items`, and those in `optional` that are free. It checks `watches`,
 * and then reads one of three things:
 *
 * - If `lo` is empty: the meta row of each key that it has locked. Without items, it only
 *   renews the transaction's existing locks, so that they do not time out.
 * - If `lo` is a page (page.h): that part of a scan, a flush or a search. The router and the
 *   coordinator know a page only by its traits (lock_traits), such as PAGE_SCANS for all keys.
 * - Otherwise: the rows [lo, hi), or only the row `lo` if `hi` is empty, and then `more_rows`.
 *
 * participant.h describes the reply. The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_INTERNAL_LOCK_ARGS_H
#define SYNOD_REDIS_INTERNAL_LOCK_ARGS_H

#include "redis/internal/page.h"

#define LOCK_ARGS_COUNT 8 /* after SYNOD LOCK */

/* The command for which the locks are taken. The numbers are sent between nodes. */
enum lock_purpose {
    LOCK_FOR_ANY,
    LOCK_FOR_BEGIN_READ = 'r',  /* a command between BEGIN and COMMIT that only reads */
    LOCK_FOR_BEGIN_WRITE = 'w', /* such a command that may write */
    LOCK_FOR_BLOCKING = 'b',    /* a blocking command after a wake-up, such as BLMOVE */
    LOCK_FOR_BATCH = 'a',       /* a batch, which also gets the rows of small collections */
};

/* The bytes are borrowed from the arguments. */
struct lock_args {
    struct txn_id id; /* `txn`; zero if that is malformed */
    uint64_t start;   /* the transaction's age, 8 bytes; the older one wins a conflict */
    uint8_t purpose;  /* enum lock_purpose; encoded as an optional byte after `start` */
    /* The transaction expects to write nothing, and may pass slow owners (shard/lock_table.h). An
     * optional byte after `purpose`. */
    bool only_reads;
    uint64_t token; /* the lock token that this leader has granted before; 0: none yet */
    struct bytes lo, hi;
    bool reverse; /* 8 bytes; the range is read from its end */
    /* Further storage keys, which follow `reverse` as blobs. They are hints (shard/lookahead.h), so
     * their rows are read only while the reply is small. An empty blob precedes the two keys
     * of a range. */
    struct bytes more_rows;
    struct bytes watches; /* as in redis/command/multi.h */
    struct bytes items;   /* lock items (shard/lock_table.h); see lock_args_each_item */
    /* Further lock items, which follow `token`. The LOCK never waits for one of them and never
     * aborts its owner, but skips it. */
    struct bytes optional;
    struct page_request page; /* page_of(lo); lock_args_encode ignores it */
};

/* Decodes the arguments of a SYNOD LOCK, in constant time. The caller has checked their number. */
struct lock_args lock_args_decode(const struct cmd_args *a);
/* Fills in `arg`, whose bytes are borrowed from `lock` and from the empty buffer `storage`. */
void lock_args_encode(const struct lock_args *lock, struct buf *storage,
                      struct bytes arg[LOCK_ARGS_COUNT]);
/* Calls `each` for every lock item, optional or not. Returns false, without any call, if they are
 * malformed. */
bool lock_args_each_item(const struct lock_args *lock, lock_item_fn *each, void *ctx);

/* Returns the enum page_trait bits of the page that the command requests. They are 0 for a LOCK of
 * ordinary rows, and for any other command. */
static inline uint32_t lock_traits(const struct command *c, const struct cmd_args *a)
{
    return c->kind == CMD_IS_LOCK ? lock_args_decode(a).page.traits : 0;
}

static inline bool lock_is_interactive(const struct lock_args *lock)
{
    return lock->purpose == LOCK_FOR_BEGIN_READ || lock->purpose == LOCK_FOR_BEGIN_WRITE;
}

#endif
