/* COPY, and RENAME to another slot, for a value that is too large for one log entry.
 *
 * The command becomes a transaction that locks both keys. Its coordinator copies the value's rows,
 * about 1 MiB at a time, to a new object in the destination slot (coordinator/eval/txn_copy.c). No
 * key refers to that object yet, so the commit only has to write the destination key's meta record.
 *
 * Until the commit, a marker row (KEYS_STAGED) records that the object is unreferenced, and names
 * its destination key. If the marker still exists when that key is no longer locked, the copy was
 * abandoned, and background expiry deletes both the marker and the object.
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

/* Returns true if `key` is the special storage key that a COPY or RENAME reads to request that the
 * transaction's coordinator copy a large value in pieces. Nothing is stored under such a key. */
static inline bool staged_copy_is_request(struct bytes key)
{
    return key.size >= STAGED_COPY_HEAD && key.data[2] == KEYS_COPY;
}
/* Copies a value that is too large for one log entry from `from` to `to`. If its pieces have not
 * yet been written to the destination (staged), requests that and makes the command run again
 * afterwards. Returns false, and changes nothing, if the value is small or staging is unavailable;
 * the caller then copies it directly. */
bool staged_copy_run(struct view *v, const struct object *from, const struct object *to);
/* Writes one batch of a large value's storage records (`rows`, shard/remote_rows.h) during a COPY
 * or RENAME, at the leader of the destination `key`. `marker` is the storage key of the marker
 * record that identifies the unfinished copy, or empty to start a new copy. Replies with the
 * marker's storage key. Returns false if the input is malformed. */
bool staged_copy_write_rows(struct view *v, struct bytes key, struct bytes marker,
                            struct bytes rows, struct reply *out);
/* Returns true if an unfinished COPY or RENAME of a large value, identified by its marker record
 * (KEYS_STAGED), is still running, because its destination key is locked. Background expiry checks
 * this before it deletes the partial copy as abandoned. */
bool staged_copy_in_progress(struct view *v, const struct lock_table *l, struct bytes marker);

#endif
