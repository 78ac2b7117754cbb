/* Writing RESP replies, in version 2 or 3 as the connection speaks. A reply is appended to `out`;
 * nothing is ever taken back but by reply_error on an empty reply, so commands check first and
 * answer after. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_H
#define SYNOD_REDIS_PROTOCOL_REPLY_H

#include "base/buf.h"

struct view; /* shard/view.h */

struct reply {
    struct buf *out;
    uint8_t version; /* 2 or 3 */
    /* Limits the size, if not NULL. A string that does not fit is left out and the view refuses, so
     * the incomplete reply is never sent. command_run sets it. */
    struct view *view;
};

/* A reply into a temporary buffer, for items whose count is not known yet. It counts as working
 * memory of the command. reply_append_part appends the buffer's bytes to the whole reply. */
static inline struct reply reply_part(const struct reply *whole, struct buf *part)
{
    return (struct reply){part, whole->version, whole->view};
}
void reply_append_part(struct reply *whole, const struct buf *part);

#define REPLY_I64_MAX 20 /* digits and sign of an int64 */
/* Writes v in decimal, without a NUL; returns its size. */
size_t reply_format_i64(char text[REPLY_I64_MAX], int64_t v);

#define REPLY_HUMAN_MAX 5120
/* Writes v as INCRBYFLOAT and HINCRBYFLOAT store it: 17 decimals, trailing zeros cut, never an
 * exponent. v is finite. */
size_t reply_format_human(char text[REPLY_HUMAN_MAX], long double v);

void reply_ok(struct reply *r);
void reply_simple(struct reply *r, const char *text);
void reply_error(struct reply *r,
                 const char *text); /* "ERR ..." or another prefix; one line, no CR LF */
void reply_errorf(struct reply *r, const char *format, ...) __attribute__((format(printf, 2, 3)));
void reply_error_bytes(struct reply *r, struct bytes text); /* one that another reply had */
void reply_i64(struct reply *r, int64_t v);
void reply_bulk(struct reply *r, struct bytes s);
void reply_bulk_head(struct reply *r, size_t size); /* then so many bytes, and CR LF */
void reply_bulk_str(struct reply *r, const char *text);
void reply_bulk_i64(struct reply *r, int64_t v); /* a bulk string with a number in it */
void reply_nil(struct reply *r);                 /* $-1 or _ */
void reply_nil_array(struct reply *r);           /* *-1 or _ */
void reply_array(struct reply *r, size_t count); /* then count replies */
void reply_map(struct reply *r,
               size_t pairs); /* then 2 * pairs replies; version 2: an array of that many */
void reply_push(struct reply *r, size_t count); /* what nobody asked for; version 2: an array */
void reply_set(struct reply *r, size_t count);
/* Moves what was written last, from offset `from` on, to offset `to`: the head of an array or a map
 * whose count is known only behind it. */
void reply_move_header(struct reply *r, size_t from, size_t to);
void reply_double(struct reply *r,
                  long double v); /* version 2: bulk; shortest form that reads back, as Redis */
/* The same as reply_format_human writes it. */
void reply_human(struct reply *r, long double v);
void reply_bool(struct reply *r, bool v);                /* version 2: integer */
void reply_verbatim(struct reply *r, struct bytes text); /* version 2: bulk; 3: =txt: */

/* DEBUG PROTOCOL: a reply of this kind, or an error that names them all; for tests of clients.
 * `attributes`: whoever reads it knows these. */
void reply_sample(struct reply *r, struct bytes kind, bool attributes);

#endif
