/* COPY, and RENAME to another slot, of what is too large for one entry of a log.
 *
 * It becomes a transaction. While that has both keys locked its coordinator copies the object's
 * rows, a MiB at a time, to an object of the new slot that no key has yet
 * (node/coordinator/txn_copy.c); what commits is only the meta record. A row says of the copy that
 * it is nobody's (KEYS_AHEAD), and which key it is for: once that is not locked any more, and the
 * row is still there, both are swept.
 *
 * The command asks for the copy by reading a row that nobody stores:
 *   key:   slot:2 KEYS_COPY, the prefix of the object's rows:11, what tells it from other copies:8,
 * the new key value: the key of that KEYS_AHEAD row */
#ifndef SYNOD_REDIS_INTERNAL_STAGED_COPY_H
#define SYNOD_REDIS_INTERNAL_STAGED_COPY_H

#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#define STAGED_COPY_HEAD (3 + KEYS_SUB_HEAD + 8)

static inline bool staged_copy_is_request(struct bytes key)
{
    return key.size >= STAGED_COPY_HEAD && key.data[2] == KEYS_COPY;
}
/* Makes `to` a copy of `from`, or misses. False: it is not for this way, and nothing was done. */
bool staged_copy_run(struct view *v, const struct object *from, const struct object *to);
/* At the new key's leader. `rows` (shard/remote_rows.h) go to the object of the row `ahead`, or if
 * that is empty to a new one; the reply is its row's key. False: malformed. */
bool staged_copy_write_rows(struct view *v, struct bytes key, struct bytes marker,
                            struct bytes rows, struct reply *out);
/* Of a KEYS_AHEAD row that is due: is its copy under way? */
bool staged_copy_in_progress(struct view *v, const struct lock_table *l, struct bytes marker);

#endif
