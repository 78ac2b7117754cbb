/* A collection is a key whose elements are stored in counted maps (B+ trees, see
 * redis/encoding/counted_map.h): a list, set, sorted set, stream, or large hash
 * (redis/encoding/fields.h).
 *
 * The key's meta record (redis/encoding/object.h) stores in o->string the highest allocated run id
 * (LEB128), followed by the header of each map. The type determines the number of maps.
 *
 * A command opens the collection, reads and changes its maps in memory, and calls collection_end,
 * which writes all changes once. Data read from a collection is valid only until the next write to
 * the view, whichever collection makes that write. */
#ifndef SYNOD_REDIS_ENCODING_COLLECTION_H
#define SYNOD_REDIS_ENCODING_COLLECTION_H

#include "redis/encoding/counted_map.h"
#include "redis/encoding/object.h"

#define COLLECTION_MAPS 3

struct collection {
    struct object o, original; /* original: the object as object_get returned it */
    bool replaces;             /* the collection overwrites the key's previous value */
    /* A copy of o.string, because another write to the view may invalidate the borrowed bytes. */
    struct buf heads;
    struct counted_map_rows rows;
    struct counted_map map[COLLECTION_MAPS]; /* all empty if the key does not exist */
};

/* Looks up `key` and opens it as a collection of `type`. A missing key opens as an empty
 * collection. Returns false after a WRONGTYPE reply or a cache miss; do not call collection_end in
 * that case. */
bool collection_get(struct view *v, struct bytes key, uint8_t type, struct collection *c,
                    struct reply *out);
/* Opens an existing collection that object_get has already looked up. */
void collection_open(struct view *v, const struct object *o, struct collection *c);
/* Opens an empty collection without expiry that will replace the key's current value, of any type.
 * `o` is the result of object_get for that key. */
void collection_new(struct view *v, const struct object *o, uint8_t type, struct collection *c);

/* Writes the changes to the view, unless the view had a cache miss, and frees the collection's
 * memory. If the first map is empty, the key is deleted; only a stream may exist without
 * elements. */
void collection_end(struct collection *c);

/* Returns the count to store in the meta record. For a stream this is the number of entries plus
 * one, because a stream may be empty and a count of 0 deletes the key. */
static inline uint64_t collection_count(const struct collection *c)
{
    return c->map[0].count + (c->o.type == OBJECT_STREAM);
}

/* Returns the number of counted maps that an object type uses, or 0 for strings. */
static inline unsigned collection_maps(uint8_t type)
{
    static const uint8_t maps[OBJECT_TYPES] = {[OBJECT_HASH] = 2,
                                               [OBJECT_LIST] = 1,
                                               [OBJECT_SET] = 1,
                                               [OBJECT_ZSET] = 2,
                                               [OBJECT_STREAM] = 3};
    return maps[type];
}

/* In sets, sorted sets and hashes, each map key starts with an 8-byte prefix that determines the
 * order: either a hash of the member or its score. The member follows the prefix. */
#define COLLECTION_PREFIX_SIZE 8
static inline struct bytes collection_member(struct bytes key)
{
    return (struct bytes){key.data + COLLECTION_PREFIX_SIZE, key.size - COLLECTION_PREFIX_SIZE};
}

/* Estimates the stored bytes of the collection from `samples` evenly spaced entries of each map.
 * With 0 samples, or at least o->count, it adds up all rows. The result is meaningless after a
 * cache miss. */
uint64_t collection_bytes(struct view *v, const struct object *o, uint64_t samples);

#define COLLECTION_ERR_COPY                                                                        \
    "ERR cannot copy a key larger than 32 MiB that was created in the same transaction, or "       \
    "before all nodes are upgraded. RENAME works for any size if both names have the same {tag}"

/* Copies the collection `from`, including its expiry, to the key of `to`. Returns false after a
 * cache miss, or after an error reply if the collection is larger than COMMAND_VALUE_MAX. */
bool collection_copy(struct view *v, const struct object *from, const struct object *to,
                     struct reply *out);

#endif
