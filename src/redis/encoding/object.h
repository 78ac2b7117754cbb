/* Reads and writes Redis keys through a view, the command's read/write overlay on the group's state
 * (shard/view.h). Each key has one *meta record*. The elements of large collections and the chunks
 * of long strings are separate rows under the key's object id (objid).
 *
 * The value of a meta record starts with:
 *
 *   type:1
 *   flags:1      bit 0: has an expiry, bit 1: packed, bit 2: long string, bit 3: hash in counted
 *   maps
 *   expire_ms:8  little-endian; present only if bit 0 is set
 *
 * The rest depends on the type:
 * - Short string: its bytes.
 * - Long string (redis/encoding/string_value.h) or legacy hash: objid:8 and count:8, little-endian.
 * - Packed hash: the count (LEB128) and the fields (redis/encoding/fields.h).
 * - Any other collection: objid:8 (omitted if packed), the count (LEB128), and the map headers
 *   (redis/encoding/collection.h).
 *
 * All commands treat an expired key as absent. The first command that finds it also deletes it, so
 * that a later leader with a slower clock cannot expose it again. Even a read can therefore produce
 * writes. As in Redis, a key is still live during the millisecond of its expiry.
 *
 * A key with an expiry also has a row in the expiry index (shard/key_layout.h, 'x'). Only this
 * module writes and deletes that row, and only this module updates the count of live keys
 * (view_count). */
#ifndef SYNOD_REDIS_ENCODING_OBJECT_H
#define SYNOD_REDIS_ENCODING_OBJECT_H

#include "redis/command/notify.h"

enum object_type {
    OBJECT_NONE = 0,
    OBJECT_STRING = 1,
    OBJECT_HASH = 2,
    OBJECT_LIST = 3, /* this and later types are always collections (collection.h) */
    OBJECT_SET = 4,
    OBJECT_ZSET = 5,
    OBJECT_STREAM = 6,
    OBJECT_TYPES
};

struct object {
    bool maps;    /* the elements are stored in counted maps (redis/encoding/collection.h) */
    uint8_t type; /* OBJECT_NONE if the key is absent or has expired */
    uint16_t slot;
    struct bytes key;
    int64_t expire_ms; /* Unix milliseconds, or -1 for no expiry */
    /* A short string, a packed hash, or the map headers of a collection. Borrowed from the view. */
    struct bytes string;
    /* Used by collections and long strings. objid is 0 if the whole value is in the meta record. */
    uint64_t objid, count;
};

/* Bytes that the storage engine needs for a row besides its key and value: sequence number,
 * lengths, and a share of the index and the filter. */
#define OBJECT_ROW_OVERHEAD 16

enum object_result { OBJECT_OK, OBJECT_MISSED };

/* Looks up `key` in the view's current database. An absent or expired key yields type OBJECT_NONE.
 * On OBJECT_MISSED (a cache miss) the command must return at once; it runs again after the data is
 * loaded. */
enum object_result object_get(struct view *v, struct bytes key, struct object *o);
/* Returns true if the key, or a hash field of it, that expired at Unix time `ms` may be deleted
 * now. Returns false while a transaction has the key locked.
 *
 * That transaction may have seen the key before it expired, and may extend its life. In that case
 * no client may observe the key as expired, so the view is also refused with VIEW_LOCKED and the
 * command waits for the lock. */
bool object_may_expire(struct view *v, struct bytes key, int64_t ms);
/* Like object_get, but looks in database `db` instead of the view's current database. */
enum object_result object_get_in(struct view *v, uint8_t db, struct bytes key, struct object *o);
/* Like object_get, but also checks the type. If the key exists with another type, writes a
 * WRONGTYPE error to `out` and returns OBJECT_MISSED, so that the command simply returns. An absent
 * key passes the check. */
enum object_result object_get_typed(struct view *v, struct bytes key, uint8_t type,
                                    struct object *o, struct reply *out);

/* Replaces the key's value, of any type, with a string stored in the meta record. `o` is the result
 * of object_get, and `expire_ms` is in Unix milliseconds or -1. Use string_value_put for strings
 * that may be long. */
void object_put_string(struct view *v, const struct object *o, struct bytes value,
                       int64_t expire_ms);
/* Writes the meta record of a collection or long string from `o`: type, objid, count, packed data
 * and expiry. `original` is the result of object_get. If o->count is 0, deletes only the key
 * itself; the caller must already have deleted the elements. */
void object_put_collection(struct view *v, const struct object *original, struct object *o);
/* Changes only the key's expiry. As in Redis, this counts as a write for WATCH even if the expiry
 * is unchanged. Invalidates o->string. */
void object_set_expiry(struct view *v, struct object *o, int64_t expire_ms);
/* Deletes the key and all its element rows. Does nothing for OBJECT_NONE. */
void object_delete(struct view *v, const struct object *o);
const char *object_type_name(uint8_t type);

/* Decodes a meta record that a range scan returned. Returns false if it is corrupt. */
bool object_decode(struct bytes meta_key, struct bytes meta_value, struct object *o);
/* Appends the meta record value for the collection `o`, with `objid` in place of its own object
 * id. */
void object_encode(struct buf *out, const struct object *o, uint64_t objid);

#endif
