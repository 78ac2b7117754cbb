/* The bytes of a string, however they are stored.
 *
 * One of at most CONTENT_PIECE bytes lies in its meta record (redis/encoding/object.h), o->string.
 * A longer one lies in *pieces* of as much, each a record of its own, 's' objid, number:4
 * big-endian (shard/key_layout.h), and o->count is its size; what a piece lacks, or a piece that is
 * not there, is zeros. So to change, or to replace, a long string costs what is written, not what
 * is there. */
#ifndef SYNOD_REDIS_ENCODING_STRING_VALUE_H
#define SYNOD_REDIS_ENCODING_STRING_VALUE_H

#include "redis/encoding/object.h"

#define STRING_VALUE_CHUNK (64u << 10)

/* o: a string, or OBJECT_NONE, which has no bytes. */
static inline size_t string_value_size(const struct object *o)
{
    return o->objid ? (size_t)o->count : o->string.size;
}

/* Appends `size` bytes from `from` on, which it has, to `out`. False: the view missed. */
bool string_value_read(struct view *v, const struct object *o, size_t from, size_t size,
                       struct buf *out);
/* All of it, borrowed: from the view as view_get's, or from `room`, which is the caller's. */
bool string_value_get(struct view *v, const struct object *o, struct buf *scratch,
                      struct bytes *out);
bool string_value_equals(struct view *v, const struct object *o, struct bytes other, bool *equal);
/* What DIGEST says of it: XXH3, 64 bits. False: the view missed. */
bool string_value_digest(struct view *v, const struct object *o, uint64_t *digest);
/* As one bulk string. */
void string_value_reply(struct view *v, const struct object *o, size_t from, size_t size,
                        struct reply *out);

/* Makes the key a string with these bytes, which are not the view's, whatever it was; expire_ms as
 * in struct object. `was` is what object_get gave. */
void string_value_put(struct view *v, const struct object *original, struct bytes bytes,
                      int64_t expire_ms);
/* Writes `bytes`, which are not the view's, at `offset`; what then lies between is zeros, and the
 * expiry stays. `was` is a string or OBJECT_NONE. False: the view missed. */
bool string_value_write(struct view *v, const struct object *original, size_t offset,
                        struct bytes bytes);

/* ---- ahead ---- */

#define STAGED_STRING_TTL_MS 60000 /* that it is kept: longer than any command is tried */

/* A very long string is written piece by piece before the command that gives it to a key, so that
 * no entry of the log, and no turn, is as large: a prologue that nobody sees. A row says of the
 * pieces that they are nobody's (KEYS_AHEAD); it goes with the command, or, with them, when it
 * expires. */
struct staged_string {
    struct bytes bytes; /* the command's argument */
    uint16_t slot;
    uint64_t objid; /* 0: nothing is written yet */
    int64_t until_ms;
    size_t written;
    bool used;
};

/* Writes the next `most` bytes, or so. */
void staged_string_write(struct view *v, struct staged_string *a, size_t max);
/* Around the command, in its view: content_put then finds what is written. Where it has expired
 * meanwhile, or FLUSHALL came, the command writes all by itself. */
void staged_string_open(struct view *v, struct staged_string *a);
void staged_string_close(struct view *v);
void staged_string_expire(struct view *v, struct bytes row);

#endif
