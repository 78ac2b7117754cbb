/* Lets a command, such as a search, read all groups at one point in the serial order of
 * transactions.
 *
 * If one group has all slots and no prepared transaction, a read-only command runs at its leader,
 * and the functions below compute their results there. Any other command runs as a transaction,
 * whose coordinator sends each request to all groups at once (scatter_page.h).
 * Like any read, they return false after a cache miss or a refusal. The command must then return,
 * and runs again from its start. It must repeat the same requests.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_INDEX_SCATTER_H
#define SYNOD_REDIS_INDEX_SCATTER_H

#include "redis/command/command.h"

/* Computes one group's answer to a request, on a view of that group's database. It may run on a
 * pool thread, must not write, and returns at once after a cache miss or a refusal. */
typedef void scatter_answer_fn(struct view *v, struct bytes request, struct buf *answer);

/* The numbers are sent between nodes. The kinds before SCATTER_SEARCH and SCATTER_KEY_COUNT lock
 * the prefixes, and their answers must not depend on the time. The others rely on the lock of an
 * earlier call, and all groups compute them at the transaction's time. Unless other commands follow
 * in the transaction, writers continue meanwhile, and the command must not write or take further
 * locks. */
enum scatter_kind {
    SCATTER_SLOTS,
    SCATTER_INFO,
    SCATTER_COUNTS,
    SCATTER_SEARCH,
    SCATTER_WORDS,
    /* The kinds above use database 0. These use the one in the last byte of their request, and need
     * cluster version 28 (redis/command/scan_moment.h). */
    SCATTER_KEY_COUNT,
    SCATTER_KEYS,
    SCATTER_KINDS
};

/* An extension adds one of these for each kind that it answers. SCATTER_SLOTS needs none, because
 * its answer is empty. A leader refuses a request of any other kind that it cannot answer. */
struct scatter_answer {
    enum scatter_kind kind;
    scatter_answer_fn *fn;
};
EXTENSION_LIST(scatter_answers, struct scatter_answer);

struct scatter {
    enum scatter_kind kind;
    struct bytes request;
    /* The prefixes, as blobs, of the keys whose writers must wait. If there are none, the groups
     * answer at different times. */
    struct bytes prefixes;
    bool last; /* no call follows, so the groups need not keep their state for one */
};

struct scatter_part {
    uint16_t slot_lo, slot_hi;
    struct bytes answer; /* valid until the end of the command's run, or scatter_parts_deinit */
};
/* The answers in ascending order of slots, which they cover exactly. Zero is an empty list. */
struct scatter_parts {
    struct scatter_part *part;
    uint32_t count;
    struct buf local; /* private */
};
void scatter_parts_deinit(struct scatter_parts *p);

/* Collects the answers of all groups. They do not reflect the transaction's own writes. */
bool scatter_read(struct view *v, const struct scatter *s, struct scatter_parts *out);

/* Sets *row to the catalog of indexes as the transaction sees it, or to empty bytes if there is
 * none. Each group has a copy in its first slot, under KEYS_INDEX_CATALOG. */
bool scatter_get_catalog(struct view *v, struct bytes *row);
/* Locks the catalog in all groups, and returns their slots with empty answers. The command may then
 * read and write each group's catalog and its other index rows with view_get and view_put. */
bool scatter_lock_catalog(struct view *v, struct scatter_parts *out);

/* Returns true if an answer must leave out data of `key` that expires at `expire_ms`, which is -1
 * for never. A search that runs at the only group's leader still shows the data while a transaction
 * that may have seen it holds its locks (guarantee G9). Any other search aborts that transaction.
 */
bool scatter_is_expired(struct view *v, struct bytes key, int64_t expire_ms);

/* Makes the command release its locks and run again soon, because the index is not ready. Once its
 * deadline has passed, the client gets TRYAGAIN with `text` instead. The command must return. */
void scatter_retry(struct view *v, struct reply *out, const char *text);

#endif
