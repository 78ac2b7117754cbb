/* Reads and writes Redis keys through a view, the command's read/write overlay on the group's state
 * (shard/view.h). Each key has one *meta record*, which stores its type, expiry and any small
 * value. The elements of large collections and the chunks of long strings are separate rows
 * (records in the storage engine) under the key's object id (objid).
 *
 * The value of a meta record starts with:
 *
 *   type:1
 *   flags:1      bit 0: has an expiry, bit 1: packed, bit 2: long string,
 *                bit 3: hash in counted maps (B+ trees), bit 4: has element_bytes,
 *                bit 5: paged long string, bit 6: numbered
 *   expire_ms:8  little-endian; present only if bit 0 is set
 *
 * The rest depends on the type:
 * - Short string: its bytes.
 * - Long string (redis/encoding/string_value.h): objid:8 and count:8, little-endian.
 * - JSON document: its binary form (json/json.h), stored like a short or long string.
 * - Packed hash: the count (LEB128) and the fields (redis/encoding/fields.h).
 * - Any other collection: objid:8 (omitted if packed), the count (LEB128), element_bytes (LEB128;
 *   only if bit 4 is set), and the map headers (redis/encoding/collection.h).
 * - A type of an extension: like such a collection, with its own bytes in place of the headers.
 *
 * All commands treat an expired key as absent. The first command that finds it also deletes it, so
 * that a later leader with a slower clock cannot expose it again. Even a read can therefore produce
 * writes. As in Redis, a key is still live during the millisecond of its expiry.
 *
 * A key with an expiry also has a row in the expiry index (shard/key_layout.h, 'x'). Only this
 * module writes and deletes that row, and only this module updates the counts of keys and of
 * live bytes (view_count). A key's *live bytes* follow from its meta record alone: the size of its
 * name and value, and a fixed overhead. */
#ifndef SYNOD_REDIS_ENCODING_OBJECT_H
#define SYNOD_REDIS_ENCODING_OBJECT_H

#include "redis/command/notify.h"
#include "shard/access_table.h"

/* The numbers are stored. Each type has a row in redis/types/value_type.h. */
enum object_type {
    OBJECT_NONE = 0,
    OBJECT_STRING = 1,
    OBJECT_HASH = 2,
    OBJECT_LIST = 3, /* the types from here to streams are always collections (collection.h) */
    OBJECT_SET = 4,
    OBJECT_ZSET = 5,
    OBJECT_STREAM = 6,
    OBJECT_JSON = 7,
    OBJECT_BLOOM = 8, /* the types from here on belong to extensions */
    OBJECT_TYPES
};

static inline bool object_type_is_extension(uint8_t type)
{
    return type >= OBJECT_BLOOM;
}

/* Returns true if a value of this type is one byte string, which string_value.h stores. */
static inline bool object_type_is_bytes(uint8_t type)
{
    return type == OBJECT_STRING || type == OBJECT_JSON;
}

struct object {
    /* True if the key's elements are stored in B+ trees (redis/encoding/collection.h), or in the
     * rows of an extension's type. */
    bool maps;
    bool numbered; /* the elements may have serial numbers (redis/encoding/compact.h) */
    bool paged;    /* a long string has small chunks (string_value.h) */
    bool hidden;   /* the object came from object_get_hidden */
    uint8_t type;  /* OBJECT_NONE if the key is absent or has expired */
    uint16_t slot;
    struct bytes key;
    int64_t expire_ms; /* Unix milliseconds, or -1 for no expiry */
    /* The data that is stored inline with the key: a short string, the fields of a small hash, or
     * the headers of a collection's B+ trees. Points into the command's read buffer (its view). */
    struct bytes string;
    /* For a collection or long string: the object id under which its elements are stored, and its
     * element count or length. The id is 0 if the whole value is stored inline with the key. */
    uint64_t objid, count;
    /* For a collection with an object id: the size of all entries of its B+ trees. It is 0 if the
     * meta record lacks it, and the live bytes are then estimated from the count. */
    uint64_t element_bytes;
    /* The live bytes of the key as it is stored. It is 0 if the key is absent, or if the object did
     * not come from a meta record. */
    uint64_t live_bytes;
};

/* Bytes that the storage engine needs for each record besides its key and value: sequence number,
 * lengths, and a share of the index and the filter. */
#define OBJECT_ROW_OVERHEAD 16

enum object_result { OBJECT_OK, OBJECT_MISSED };

/* Looks up a Redis key in the command's selected database, and fills in `o` with its type, expiry
 * and inline data. An absent or expired key yields type OBJECT_NONE. If the key is not in memory,
 * returns OBJECT_MISSED and the command must return at once; it runs again after the data is loaded
 * from disk. */
enum object_result object_get(struct view *v, struct bytes key, struct object *o);
/* Looks up a Redis key as object_get does, but does not count as a use of the key for eviction. */
enum object_result object_peek(struct view *v, struct bytes key, struct object *o);
/* Looks up a key of database `db` as it is stored, even if it has expired. Has no side effects. */
enum object_result object_get_stored(struct view *v, uint8_t db, struct bytes key,
                                     struct object *o);
/* Looks up a hidden object, such as the stream of a change feed. Hidden objects are in no database,
 * so scans and the other lookup functions do not find them. They have no expiry, and are left out
 * of the counts of keys and live bytes. */
enum object_result object_get_hidden(struct view *v, struct bytes key, struct object *o);
/* Returns when and how often the existing key `o` was used. The result is zero if the view has no
 * access table. */
struct access_info object_access(const struct view *v, const struct object *o);
/* Replaces that history of the existing key `o`. */
void object_set_access(struct view *v, const struct object *o, int64_t idle_ms, uint8_t frequency);
/* Undoes the writes since the savepoint, as view_rewind does, but keeps the deletion of keys and
 * hash fields that were found expired. The client may learn that they were absent, so a node with a
 * slower clock must not find them again (guarantee G9). Returns false if it has skipped a key
 * because of a cache miss, which view.miss then names. A caller that can be restarted sets
 * view.missed, so that its effects do not depend on the cache. */
bool object_rewind_except_expiry(struct view *v, struct view_mark to);
/* Lowers v->lifetime to the time at which the key or one of its fields expires. Ignores those that
 * have already expired. May leave the view with a miss. */
void object_note_lifetime(struct view *v, const struct object *o);
/* Returns true if the key, or a hash field of it, that expired at Unix time `ms` may be deleted
 * now. Returns false while a transaction has the key locked, because that transaction may have seen
 * the key before it expired and may extend its life. No client may then observe the key as expired,
 * so the current command is also stopped (VIEW_LOCKED) and waits for the lock. A follower does not
 * know the locks, so it stops the command and leaves it to the leader. */
bool object_may_expire(struct view *v, struct bytes key, int64_t ms);
/* Looks up a Redis key as object_get does, but in database `db` instead of the command's selected
 * database. */
enum object_result object_get_in(struct view *v, uint8_t db, struct bytes key, struct object *o);
/* Looks up a Redis key and checks its type. If the key exists with another type, writes a WRONGTYPE
 * error to `out` and returns OBJECT_MISSED, the same result as for data that is not in memory, so
 * that the command simply returns. An absent key passes the check. */
enum object_result object_get_typed(struct view *v, struct bytes key, uint8_t type,
                                    struct object *o, struct reply *out);

/* Replaces the key's value, of any type, with a short string that is stored inline with the key.
 * `o` is the key's current state from object_get, and `expire_ms` is in Unix milliseconds or -1 for
 * no expiry. Use string_value_put for strings that may be long. */
void object_put_string(struct view *v, const struct object *o, struct bytes value,
                       int64_t expire_ms);
/* Like object_put_string, for any type for which object_type_is_bytes is true. */
void object_put_bytes(struct view *v, const struct object *o, uint8_t type, struct bytes value,
                      int64_t expire_ms);
/* Stores the metadata `o` of a collection or long string under its key: type, object id, element
 * count, inline data and expiry. `original` is the key's state before the command changed it. If
 * the count is 0, deletes only the key itself; the caller must already have deleted the
 * elements. */
void object_put_collection(struct view *v, const struct object *original, struct object *o);
/* Call instead if elements have changed but the meta record has not. Adds the key to the list of
 * changes (change.h). */
void object_note_elements(struct view *v, const struct object *original, struct object *o);
/* Gives the string `o` a new object id, under which the caller then writes the same bytes as
 * chunks. Clients see no change, and the caller must go on to make one. */
void object_relocate(struct view *v, struct object *o, bool paged);
/* Returns true if the evaluation has written the key's meta record. */
bool object_is_written(struct view *v, const struct object *o);
/* Changes only the key's expiry. As in Redis, this counts as a write for WATCH even if the expiry
 * is unchanged. Afterwards the key's inline data (o->string) must not be used. */
void object_set_expiry(struct view *v, struct object *o, int64_t expire_ms);
/* Deletes a Redis key and all its stored elements. Does nothing if the key is absent. */
void object_delete(struct view *v, const struct object *o);

/* Tells the store which rows a flush deletes: the classes are the databases, and a meta row owns
 * the rows under its object id (store/clear.h). */
extern const struct clear_scheme object_clear_scheme;

/* Decodes a Redis key's meta record (the stored record with its type, expiry and inline data), as
 * found by a range scan of the storage. Returns false if the record is corrupt. */
bool object_decode(struct bytes meta_key, struct bytes meta_value, struct object *o);
/* Fills in all fields of `o` except its key and slot from the value of a meta record. Returns false
 * if the value is malformed. */
bool object_decode_value(struct bytes meta_value, struct object *o);
/* Appends the stored form of the metadata of the collection `o` (type, expiry, count and inline
 * data). Writes `objid` in place of the collection's own object id, the id under which its elements
 * are stored. */
void object_encode(struct buf *out, const struct object *o, uint64_t objid);

#endif
