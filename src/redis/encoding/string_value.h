/* Access to the bytes of a Redis string, independent of its storage format. A *short* string is
 * stored inline, in the record that holds the key's type and expiry (o->string,
 * redis/encoding/object.h). It has at most STRING_VALUE_CHUNK bytes.
 *
 * A *long* string is split into *chunks*, and o->count is its length. Each chunk is a separate
 * record whose storage key is 's', the string's object id and the 4-byte big-endian chunk number
 * (shard/key_layout.h). A missing chunk, or the missing tail of a chunk, reads as zeros. Chunks
 * have STRING_VALUE_CHUNK bytes, or STRING_VALUE_PAGE bytes if the string is *paged*.
 *
 * The log holds whole records. Few large records suit a value that is read and replaced whole, and
 * pages suit one that changes in places. A string therefore becomes paged with its first partial
 * change. One above 8 MiB is paged from the start, because its conversion would take long.
 *
 * The functions that read also accept the other types for which object_type_is_bytes is true. */
#ifndef SYNOD_REDIS_ENCODING_STRING_VALUE_H
#define SYNOD_REDIS_ENCODING_STRING_VALUE_H

#include "redis/encoding/object.h"

#define STRING_VALUE_CHUNK (64u << 10)
#define STRING_VALUE_PAGE  1024u
/* A string above this size moves into a chunk when its expiry is replaced by another one. */
#define STRING_VALUE_RENEWED 512u
#define STRING_VALUE_MAX                                                                           \
    (512u << 20) /* as in Redis; only partial writes can exceed COMMAND_VALUE_MAX */

static inline size_t string_value_chunk_bytes(const struct object *o)
{
    return o->paged ? STRING_VALUE_PAGE : STRING_VALUE_CHUNK;
}

/* Returns the string's length in bytes. `o` must be a string or OBJECT_NONE, which has length 0. */
static inline size_t string_value_size(const struct object *o)
{
    return o->objid ? (size_t)o->count : o->string.size;
}

/* Receives bytes that start at the string's offset `at`. Returns false to stop the visit. */
typedef bool string_piece_fn(void *ctx, size_t at, struct bytes piece);
/* Visits the stored pieces of `size` bytes at offset `from` in order, without copying them. No
 * piece is empty, and the bytes between them are zeros. Returns false if data must first be loaded.
 */
bool string_value_each(struct view *v, const struct object *o, size_t from, size_t size,
                       string_piece_fn *each, void *ctx);
/* Appends `size` bytes of the string, starting at offset `from`, to `out`. The range must lie
 * within the string. Returns false if data must first be loaded from disk. */
bool string_value_read(struct view *v, const struct object *o, size_t from, size_t size,
                       struct buf *out);
/* Sets *out to the whole string. A short string is not copied, and is valid until the command next
 * writes any data. A long string is assembled in `scratch`, which the caller owns. Returns false if
 * data must first be loaded from disk, or after refusing a string above COMMAND_VALUE_MAX. */
bool string_value_get(struct view *v, const struct object *o, struct buf *scratch,
                      struct bytes *out);
/* Sets *equal to whether the stored string equals `other`. Returns false if data must first be
 * loaded from disk. */
bool string_value_equals(struct view *v, const struct object *o, struct bytes other, bool *equal);
/* Parses the string as INCRBYFLOAT does. Returns false if it is no number, or after a cache miss.
 */
bool string_value_to_double(struct view *v, const struct object *o, long double *number);
/* Computes the stored string's 64-bit XXH3 hash, as the DIGEST command returns it. Returns false if
 * data must first be loaded from disk. */
bool string_value_digest(struct view *v, const struct object *o, uint64_t *digest);
/* Sets `key` to the storage key of the first chunk of the long string `o`. */
void string_value_first_row(const struct object *o, struct buf *key);
/* Writes `size` bytes of the string, starting at offset `from`, as one bulk string reply. */
void string_value_reply(struct view *v, const struct object *o, size_t from, size_t size,
                        struct reply *out);

/* Replaces the key's value, of any type, with a string. `bytes` must not point into the view (the
 * command's buffer of reads and writes). `original` is the key's current state from object_get, and
 * `expire_ms` is in Unix milliseconds or -1 for no expiry. */
void string_value_put(struct view *v, const struct object *original, struct bytes bytes,
                      int64_t expire_ms);
/* Like string_value_put, for any type for which object_type_is_bytes is true. */
void string_value_put_as(struct view *v, const struct object *original, uint8_t type,
                         struct bytes bytes, int64_t expire_ms);
/* Replaces the value of an existing key, and keeps its type and expiry. Writes only the chunks that
 * differ from `old`, which is the result of string_value_get. */
void string_value_update(struct view *v, const struct object *original, struct bytes old,
                         struct bytes bytes);
/* Overwrites the string with `bytes` at `offset`, as SETRANGE does, padding any gap with zeros and
 * keeping the expiry. `bytes` must not point into the view (the command's buffer of reads and
 * writes). The key `original` must be a string or absent. Returns false if data must first be
 * loaded from disk. */
bool string_value_write(struct view *v, const struct object *original, size_t offset,
                        struct bytes bytes);
/* Moves a short string into a chunk if that saves later changes of its expiry from logging much.
 * Reads then need a second row. Call it before the expiry becomes `expire_ms`, or -1. */
void string_value_detach(struct view *v, struct object *o, int64_t expire_ms);

/* ---- staged strings: long values that are replicated in chunks before their command runs ---- */

/* How long the chunks of a long string, written ahead of the command that stores it, are kept if
 * that command never completes. This is longer than any command is retried. */
#define STAGED_STRING_TTL_MS 60000

/* A very long string is *staged*: its chunks are written in several log entries before the command
 * that assigns it to a key. This keeps each log entry and each event loop iteration small. Staged
 * chunks are invisible to clients. A marker record (KEYS_STAGED) shows that no key owns the chunks
 * yet. The command deletes the marker. If the marker expires first, it is deleted together with the
 * chunks. */
struct staged_string {
    struct bytes bytes; /* the command argument that is being staged */
    uint16_t slot;
    bool paged;
    uint64_t objid; /* 0 until the first chunk is written */
    int64_t until_ms;
    size_t written;
    bool used;
};

/* Writes the next chunks of a long string ahead of the command that will assign it to a key: about
 * `max` bytes, rounded up to whole chunks. The first call also writes an expiring marker record, so
 * that abandoned chunks are deleted. */
void staged_string_write(struct view *v, struct staged_string *a, size_t max);
/* Call these two functions before and after running a command whose long string argument was
 * already written in chunks (staged). In between, storing that argument reuses the chunks instead
 * of writing them again. If the chunks have expired, the command
 * writes the whole string itself. */
void staged_string_open(struct view *v, struct staged_string *a);
void staged_string_close(struct view *v);
/* Deletes the chunks of a long string that were written in advance but never assigned to a key.
 * `row` is the storage key of their expired marker record, which is deleted too. */
void staged_string_expire(struct view *v, struct bytes row);

#endif
