/* Writes replies in RESP2 or RESP3, according to the connection's protocol version.
 *
 * Each function appends to the reply's buffer, and output cannot be taken back. A command must
 * therefore finish its checks before it starts its reply. A reply belongs to the thread that runs
 * the command. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_H
#define SYNOD_REDIS_PROTOCOL_REPLY_H

#include "base/buf.h"
#include "redis/protocol/failure.h"

struct view; /* shard/view.h */

struct reply {
    struct buf *out;
    uint8_t version; /* RESP version: 2 or 3 */
    /* If not NULL, the state of the running command (its view), which limits the reply's size. A
     * string that does not fit is omitted and the command is marked as rejected, so the incomplete
     * reply is never sent. command_run sets this field. */
    struct view *view;
    /* Receives the reason of each error that is written. NULL if the owner of the buffer does not
     * need the outcome, as for the items of an array. */
    enum failure *failure;
};

/* Returns a reply that writes into the temporary buffer `part`, for items whose count is not known
 * yet. The buffer counts as working memory of the command. reply_append_part appends its bytes to
 * the whole reply. */
static inline struct reply reply_part(const struct reply *whole, struct buf *part)
{
    return (struct reply){part, whole->version, whole->view, NULL};
}
void reply_append_part(struct reply *whole, const struct buf *part);

#define REPLY_I64_MAX 20 /* digits and sign of an int64 */
/* Writes `v` in decimal, without a terminating NUL. Returns the number of bytes written. */
size_t reply_format_i64(char text[REPLY_I64_MAX], int64_t v);

#define REPLY_HUMAN_MAX 5120
/* Writes `v` as INCRBYFLOAT and HINCRBYFLOAT store it: 17 decimal places, no trailing zeros and no
 * exponent. `v` must be finite. Returns the number of bytes written. */
size_t reply_format_human(char text[REPLY_HUMAN_MAX], long double v);

void reply_ok(struct reply *r);
void reply_simple(struct reply *r, const char *text);
/* Writes an error that follows from the arguments and the data (OUTCOME_OWN_ERROR). `text` starts
 * with an error code such as "ERR". CR and LF become spaces. */
void reply_error(struct reply *r, const char *text);
void reply_errorf(struct reply *r, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Writes the error for a limit, a permission, the server's state or a fault, with the code and the
 * text that the table has for `why`. */
void reply_fail(struct reply *r, enum failure why);
/* Like reply_fail, with a text that follows the table's code. */
void reply_failf(struct reply *r, enum failure why, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Passes on an error that other code has written. `text` starts with its code. */
void reply_relay(struct reply *r, enum failure why, struct bytes text);
void reply_i64(struct reply *r, int64_t v);
void reply_bulk(struct reply *r, struct bytes s);
void reply_bulk_head(struct reply *r, size_t size); /* the caller appends the bytes and CR LF */
void reply_bulk_str(struct reply *r, const char *text);
void reply_bulk_i64(struct reply *r, int64_t v); /* a decimal number as a bulk string */
void reply_nil(struct reply *r);                 /* RESP2: $-1, RESP3: _ */
void reply_nil_array(struct reply *r);           /* RESP2: *-1, RESP3: _ */
void reply_array(struct reply *r, size_t count); /* the caller writes `count` replies next */
/* Starts a map; the caller writes 2 * `pairs` replies next. In RESP2 it is a flat array. */
void reply_map(struct reply *r, size_t pairs);
void reply_push(struct reply *r, size_t count); /* starts a push message; RESP2: an array */
void reply_set(struct reply *r, size_t count);
/* Moves the last bytes written, from offset `from` to the end, back to offset `to`. Use this for
 * the header of an array or map whose count is known only after its items were written. */
void reply_move_header(struct reply *r, size_t from, size_t to);
/* Writes a double in the shortest form that parses back to the same value, as Redis does. In RESP2
 * it is a bulk string. */
void reply_double(struct reply *r, long double v);
void reply_bool(struct reply *r, bool v);                /* RESP2: the integer 0 or 1 */
void reply_verbatim(struct reply *r, struct bytes text); /* RESP2: bulk string, RESP3: =txt: */

/* Implements DEBUG PROTOCOL, which client libraries use in their tests. Writes a sample reply of
 * the RESP type named `kind`, or an error that lists the valid names. `attributes` is true if the
 * receiver can parse RESP3 attributes. */
void reply_sample(struct reply *r, struct bytes kind, bool attributes);

#endif
