/* A key whose elements lie in counted ordered maps (redis/encoding/counted_map.h): lists, sets,
 * sorted sets, streams, and hashes that are not small (redis/encoding/fields.h). Its meta record
 * (redis/encoding/object.h) has, in o->string: id of the newest run (LEB128), then the heads of its
 * maps, one or more as the type has them.
 *
 * A command looks the key up, reads and changes its maps, and ends: then what changed is written,
 * once. What it reads is borrowed until the view is written to, by this collection or another. */
#ifndef SYNOD_REDIS_ENCODING_COLLECTION_H
#define SYNOD_REDIS_ENCODING_COLLECTION_H

#include "redis/encoding/counted_map.h"
#include "redis/encoding/object.h"

#define COLLECTION_MAPS 3

struct collection {
    struct object o, original; /* was: as object_get gave it */
    bool replaces;             /* whatever else was there */
    struct buf heads;          /* o.string, to keep: others may write before this one does */
    struct counted_map_rows rows;
    struct counted_map map[COLLECTION_MAPS]; /* a key that is not there has empty ones */
};

/* Looks up a key of this type, or none. False: answered (WRONGTYPE) or missed; nothing to end. */
bool collection_get(struct view *v, struct bytes key, uint8_t type, struct collection *c,
                    struct reply *out);
/* The same of what object_get gave. */
void collection_open(struct view *v, const struct object *o, struct collection *c);
/* The key as it would be if it were made now, whatever it was: an empty collection, without expiry.
 * `o` is what object_get gave. */
void collection_new(struct view *v, const struct object *o, uint8_t type, struct collection *c);

/* Writes what changed, but not if the view missed. A collection whose first map is empty goes, but
 * for a stream. */
void collection_end(struct collection *c);

/* Its o.count. A stream's is one more than its entries: it may have none. */
static inline uint64_t collection_count(const struct collection *c)
{
    return c->map[0].count + (c->o.type == OBJECT_STREAM);
}

/* How many maps a type has; 0: it has none (strings). */
static inline unsigned collection_maps(uint8_t type)
{
    static const uint8_t maps[OBJECT_TYPES] = {[OBJECT_HASH] = 2,
                                               [OBJECT_LIST] = 1,
                                               [OBJECT_SET] = 1,
                                               [OBJECT_ZSET] = 2,
                                               [OBJECT_STREAM] = 3};
    return maps[type];
}

/* In sets, sorted sets and hashes keys begin with 8 bytes, by which they are in order: a hash of
 * the member or its score. */
#define COLLECTION_PREFIX_SIZE 8
static inline struct bytes collection_member(struct bytes key)
{
    return (struct bytes){key.data + COLLECTION_PREFIX_SIZE, key.size - COLLECTION_PREFIX_SIZE};
}

/* Estimates the stored bytes of the collection from `samples` evenly spaced entries of each map.
 * With 0 samples, or at least o->count, it adds up all rows. Meaningless if the view missed. */
uint64_t collection_bytes(struct view *v, const struct object *o, uint64_t samples);

#define COLLECTION_ERR_COPY                                                                        \
    "ERR the key is larger than 32 MiB, and was made in this transaction, or not all nodes "       \
    "are upgraded; it was not copied. RENAME takes any size if both names have the same {tag}"

/* Gives `to`'s key a copy of what `from` has, its expiry too. False: missed, or answered: it is too
 * large. */
bool collection_copy(struct view *v, const struct object *from, const struct object *to,
                     struct reply *out);

#endif
