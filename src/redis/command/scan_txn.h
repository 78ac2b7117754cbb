/* KEYS, SCAN, DBSIZE, RANDOMKEY, FLUSHDB and FLUSHALL inside a script or MULTI, and SWAPDB and
 * the flushes anywhere. Such a command turns its script or MULTI into a cross-group transaction.
 *
 * The transaction's coordinator reads the key space in pages (redis/internal/page.h). The leader
 * blocks the writers of that database in its group until the transaction ends (LOCK_GROUP), so no
 * key can appear or disappear unnoticed.
 *
 * In the format of a page, name:N is a field of N bytes, and a blob is a length followed by that
 * many bytes:
 *
 *   key:   slot:2, KEYS_PAGE, db:1, cursor:8, [pattern (blob), [1:1]]
 *   value: next cursor:8, keys visited:8, and for each matching key:
 *          key (blob), type:1, expire_ms:8, objid:8
 *
 * If the page's key ends with 1, each unexpired key has the bit 0x40 in its type, and ends with the
 * value of its meta record (blob).
 *
 * The page starts at the cursor (redis/command/scan.h). Without a pattern, it holds only the
 * group's key count.
 *
 * A flush reads no keys. It requests each group's count with SCAN_TXN_PAGE_CLEARS in `db`, which
 * locks the flushed databases exclusively (LOCK_CLEAR) and returns the group's slots. It then
 * writes one CLEAR for each group. Such a page ends with the group's follow epoch:4 and its next
 * object id:8. */
#ifndef SYNOD_REDIS_COMMAND_SCAN_TXN_H
#define SYNOD_REDIS_COMMAND_SCAN_TXN_H

#include "redis/command/notify.h"
#include "shard/key_layout.h"

#define SCAN_TXN_PAGE_CLEARS 0x80
#define SCAN_TXN_PAGE_ALL    0x40 /* the flush concerns all databases */

/* Returns true for KEYS, SCAN, DBSIZE, RANDOMKEY, FLUSHDB, FLUSHALL, SWAPDB and CMD_FANOUT_SCATTER.
 */
static inline bool scan_txn_accepts(const struct command *c)
{
    return c->fanout && c->fn && !(c->flags & CMD_INTERNAL);
}
/* Returns true if a command on the whole key space is a transaction even outside MULTI. */
static inline bool scan_txn_is_required(const struct command *c)
{
    return c->fanout == CMD_FANOUT_SWAP || c->fanout == CMD_FANOUT_OK ||
           c->fanout == CMD_FANOUT_FLUSH;
}
/* Implements FLUSHALL and FLUSHDB. */
cmd_fn scan_txn_flushall, scan_txn_flushdb;
/* Runs a command on the whole key space (KEYS, SCAN, FLUSHALL and so on) inside a script or MULTI.
 * This is possible only at the coordinator of a transaction across replication groups. Anywhere
 * else, the function stops the request, so that it is restarted as such a transaction. */
void scan_txn_run(const struct command *c, struct view *v, const struct cmd_args *a,
                  struct reply *out);
/* A group that a transaction has locked exclusively. */
struct locked_group {
    uint16_t slot_lo, slot_hi;
    uint32_t follow_epoch;
    uint64_t objid_next;
};
/* Locks all groups as FLUSHALL does, and appends a struct locked_group for each to `groups`. Needs
 * a coordinator. Returns false after a cache miss. */
bool scan_txn_lock_groups(struct view *v, struct buf *groups);
/* Implements SWAPDB. Only meta records move, so the size of a collection does not matter. */
void scan_txn_swapdb(struct view *v, const struct cmd_args *a, struct reply *out);
/* Runs one command inside a script or MULTI. Commands on the whole key space, such as KEYS, take a
 * special path (scan_txn_run), because they involve all replication groups. */
static inline void command_run_inner(const struct command *c, struct view *v,
                                     const struct cmd_args *a, struct reply *out)
{
    size_t before = v->effects.size;
    if (!c->fanout)
        command_run(c, v, a, out);
    else if (follow_admits(v, c, a))
        contain_run(scan_txn_run, c, v, a, out);
    if ((c->flags & (CMD_DENYOOM | CMD_SCRIPT)) == CMD_DENYOOM && v->effects.size > before)
        v->added += v->effects.size - before;
}

#endif
