/* COPY, and RENAME to another slot, for a value that is too large for one log entry.
 *
 * The command becomes a transaction that locks both keys. Its coordinator copies the value's rows,
 * about 1 MiB at a time, to a new object in the destination slot (node/coordinator/txn_copy.c). No
 * key refers to that object yet, so the commit only has to write the destination key's meta record.
 *
 * Until the commit, a marker row (KEYS_STAGED) records that the object is unreferenced, and names
 * its destination key. If the marker still exists when that key is no longer locked, the copy was
 * abandoned, and the expiry sweep deletes both the marker and the object.
 *
 * The command requests the copy by reading a virtual row, which is never stored (name:N is a field
 * of N bytes):
 *
 *   key:   slot:2, KEYS_COPY, prefix of the source's rows:11, copy number:8, destination key
 *   value: the storage key of the marker row */
#ifndef SYNOD_REDIS_INTERNAL_STAGED_COPY_H
#define SYNOD_REDIS_INTERNAL_STAGED_COPY_H

#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#define STAGED_COPY_HEAD (3 + KEYS_SUB_HEAD + 8)

/* Returns true if `key` is the key of that virtual row. */
static inline bool staged_copy_is_request(struct bytes key)
{
    return key.size >= STAGED_COPY_HEAD && key.data[2] == KEYS_COPY;
}
/* Copies a large value from `from` to `to` by staging, or causes a cache miss so that the command
 * runs again once the rows are staged. Returns false, and changes nothing, if the value is small or
 * staging is unavailable; the caller then copies it directly. */
bool staged_copy_run(struct view *v, const struct object *from, const struct object *to);
/* Writes a batch of copied `rows` (shard/remote_rows.h) at the leader of the destination `key`. The
 * rows go to the object of the marker row `marker`, or to a new object if `marker` is empty.
 * Replies with the storage key of the marker row. Returns false if the input is malformed. */
bool staged_copy_write_rows(struct view *v, struct bytes key, struct bytes marker,
                            struct bytes rows, struct reply *out);
/* Returns true if the copy that a marker row (KEYS_STAGED) belongs to is still running, because its
 * destination key is locked. The expiry sweep calls this before it deletes the staged rows. */
bool staged_copy_in_progress(struct view *v, const struct lock_table *l, struct bytes marker);

#endif
