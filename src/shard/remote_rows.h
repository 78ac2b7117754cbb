/* The rows that the coordinator of a cross-group transaction has fetched from the participating
 * groups. The coordinator evaluates the transaction's commands on a view (shard/view.h) that reads
 * from this cache. A read of data that has not been fetched is a cache miss: the coordinator then
 * requests the data from its group and evaluates again.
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
/* Returns the approximate memory used by the fetched rows, in bytes. */
size_t remote_rows_bytes(const struct remote_rows *r);

/* Decodes one fetch result from `in` and adds it to the cache. A result is a key range with all its
 * rows; a single key is the range [key, key 0x00). Numbers are little-endian:
 *
 *   lo blob, hi blob, count:4, then `count` pairs of key blob and value blob
 *
 * The keys must ascend and lie in the range. `keys` is true if single keys were requested. Returns
 * false, adding nothing, if the result is malformed. */
bool remote_rows_add(struct remote_rows *r, struct reader *in, bool keys);

/* Runs at the participant. Reads the rows in [lo, hi), or the single key `lo` if `hi` is empty, and
 * appends them to `out` in the format of remote_rows_add. Stops after about bytes_max bytes, and
 * then shortens the encoded range to end at the last row read (to begin there, if `reverse` is
 * set). Returns false, leaving `out` unchanged, if the view had a cache miss. */
bool remote_rows_encode(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                        size_t bytes_max, struct buf *out);

/* Encodes a single computed row, which is not stored anywhere, in the format of remote_rows_add. */
void remote_rows_encode_one(struct bytes key, struct bytes value, struct buf *out);

/* Returns a data source that lets a view read the fetched rows. A partly fetched range is visited
 * from its start (from its end in reverse) up to the first gap. If the callback needs more rows,
 * the result is VIEW_MISS. */
struct view_source remote_rows_source(struct remote_rows *r);
/* Narrows a missed read to the data to request next. The input is the range [lo, hi), or the single
 * key `lo` if `hi` is empty. It is overwritten with the first part, in the direction of reading,
 * that has not been fetched. Both are left empty if nothing is missing. */
void remote_rows_missing(const struct remote_rows *r, struct buf *lo, struct buf *hi, bool reverse);

#endif
