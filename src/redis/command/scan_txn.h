/* KEYS, SCAN, DBSIZE, RANDOMKEY, FLUSHDB and FLUSHALL inside a script or MULTI, which by that
 * becomes a transaction over groups.
 *
 * Its coordinator reads keys in *pages*: rows that nobody stores. A group's leader computes one
 * when a LOCK asks for it, and keeps all that would write there waiting until the transaction ends
 * (LOCK_GROUP), so no key comes or goes unseen.
 *
 *   key:   slot:2 KEYS_PAGE db:1 place:8 [pattern (blob)] from this place on
 * (redis/command/scan.h); no pattern: the group's count alone value: next place:8, keys looked
 * at:8, mixed:1, and of each that matches: key (blob), type:1, expire_ms:8, objid:8 */
#ifndef SYNOD_REDIS_COMMAND_SCAN_TXN_H
#define SYNOD_REDIS_COMMAND_SCAN_TXN_H

#include "redis/command/notify.h"
#include "shard/key_layout.h"

#define SCAN_TXN_PAGE_HEAD 12

/* Is it one of those? */
static inline bool scan_txn_accepts(const struct command *c)
{
    return c->fanout && c->fn && !(c->flags & CMD_INTERNAL);
}
void scan_txn_run(const struct command *c, struct view *v, const struct cmd_args *a,
                  struct reply *out);
/* How any command of a script, or of MULTI, is run. */
static inline void command_run_inner(const struct command *c, struct view *v,
                                     const struct cmd_args *a, struct reply *out)
{
    c->fanout ? contain_run(scan_txn_run, c, v, a, out) : command_run(c, v, a, out);
}

static inline bool scan_txn_is_page(struct bytes key)
{
    return key.size >= SCAN_TXN_PAGE_HEAD && key.data[2] == KEYS_PAGE;
}
static inline uint8_t scan_txn_page_db(struct bytes key)
{
    return key.data[3];
}
static inline bool scan_txn_is_first_page(struct bytes key)
{
    return scan_txn_is_page(key) && !be64_get(key.data + 4);
}
/* The key of the page like this one that begins with the slot. */
void scan_txn_page_at(struct buf *out, struct bytes page, uint16_t slot);
/* At the leader, in the page's database: appends it as a row (shard/remote_rows.h). False: the view
 * missed. */
bool scan_txn_build_page(struct view *v, struct bytes key, struct buf *out);

#endif
