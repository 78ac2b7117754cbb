/* Engine rows that were fetched from elsewhere, as the source of a view: what a transaction over
 * several groups is evaluated on, at its coordinator. What is not known makes the view miss; the
 * coordinator asks the row's group for it and evaluates again.
 *
 * Known are single keys, and ranges in which there are no other rows than those known. */
#ifndef SYNOD_SHARD_REMOTE_ROWS_H
#define SYNOD_SHARD_REMOTE_ROWS_H

#include "shard/view.h"

struct remote_rows; /* opaque */

struct remote_rows *remote_rows_new(void);
void remote_rows_free(struct remote_rows *r);
void remote_rows_clear(struct remote_rows *r);
size_t remote_rows_bytes(const struct remote_rows *r); /* that it holds, roughly */

/* What follows is how an answer travels: one range that is known, and its rows. A single key is the
 * range [key, key 0x00). Numbers little-endian:
 *   lo blob, hi blob, count:4, count times: key blob, value blob    (keys rising, inside the range)
 * rows_add: keys: single keys were asked for, so each answer is about one. False: malformed, and
 * nothing was taken. */
bool remote_rows_add(struct remote_rows *r, struct reader *in, bool keys);

/* The other side: encodes, from a view, what is in [lo, hi), or (hi empty) at the key lo; no more
 * than about bytes_max bytes: the range that is encoded as known ends behind (reverse: begins with)
 * the last row that was taken. False: the view missed, and `out` is as it was. */
bool remote_rows_encode(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                        size_t bytes_max, struct buf *out);

/* The same of one row that is not stored, but computed. */
void remote_rows_encode_one(struct bytes key, struct bytes value, struct buf *out);

/* As view_source says. A range that is known only in part is visited as far as it is known from its
 * beginning (reverse: from its end); if each() wants more, it is VIEW_MISS. ctx: struct rows. */
struct view_source remote_rows_source(struct remote_rows *r);
/* Of what a view missed ([lo, hi), or a key), the first part that is really not known, in the
 * direction of reading: what to ask for next. lo and hi are rewritten. */
void remote_rows_missing(const struct remote_rows *r, struct buf *lo, struct buf *hi, bool reverse);

#endif
