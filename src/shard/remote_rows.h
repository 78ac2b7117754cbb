/* A cache of the rows (stored key-value records) that the coordinator of a cross-group transaction
 * has fetched from the participating groups. The coordinator runs the transaction's commands
 * against this cache (shard/view.h). A read of data that has not been fetched is a cache miss: the
 * coordinator then requests the data from its group and runs the commands again.
 *
 * The cache tracks single keys, present or absent, and key ranges for which it has every row. It
 * has no locking of its own. */
#ifndef SYNOD_SHARD_REMOTE_ROWS_H
#define SYNOD_SHARD_REMOTE_ROWS_H

#include "shard/view.h"

struct remote_rows; /* Opaque. */

struct remote_rows *remote_rows_new(void);
void remote_rows_free(struct remote_rows *r);
void remote_rows_clear(struct remote_rows *r);
/* Returns the approximate memory, in bytes, of the records that a transaction's coordinator has
 * fetched from other groups. */
size_t remote_rows_bytes(const struct remote_rows *r);

/* Decodes one fetch result from `in` and adds it to the cache. A result is a key range with all its
 * rows; a single key is the range [key, key 0x00). Numbers are little-endian:
 *
 *   lo blob, hi blob, count:4, then `count` pairs of key blob and value blob
 *
 * The keys must ascend and lie in the range. `keys` is true if single keys were requested. Returns
 * false, adding nothing, if the result is malformed. */
bool remote_rows_add(struct remote_rows *r, struct reader *in, bool keys);

/* Serves a transaction coordinator's read at a participating group. Reads the stored records in
 * [lo, hi), or the single key `lo` if `hi` is empty, and appends them to `out` in the format of
 * remote_rows_add. Stops after about bytes_max bytes, and then shortens the encoded range to end at
 * the last record read (to begin there, if `reverse` is set). Returns false, leaving `out`
 * unchanged, if the data must first be loaded from disk. */
bool remote_rows_encode(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                        size_t bytes_max, struct buf *out);

/* Encodes a computed key and value for a transaction's coordinator as if they had been read from
 * storage, in the format of remote_rows_add. */
void remote_rows_encode_one(struct bytes key, struct bytes value, struct buf *out);

/* Returns a data source through which a transaction's commands read the records that its
 * coordinator has fetched. A partly fetched range is visited from its start (from its end in
 * reverse) up to the first gap. If the reader needs more records, the result is a cache miss
 * (VIEW_MISS). */
struct view_source remote_rows_source(struct remote_rows *r);
/* Computes which keys a transaction's coordinator must fetch next after a cache miss. The input is
 * the range [lo, hi) that was read, or the single key `lo` if `hi` is empty. It is overwritten with
 * the first part, in the direction of reading, that has not been fetched. Both bounds are left
 * empty if nothing is missing. */
void remote_rows_missing(const struct remote_rows *r, struct buf *lo, struct buf *hi, bool reverse);

#endif
