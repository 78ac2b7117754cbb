/* A collection is a list, set, sorted set, stream, or large hash (redis/encoding/fields.h). Its
 * elements are stored in one to three counted maps (B+ trees with entry counts,
 * redis/encoding/counted_map.h), depending on its type. The key's meta record (the record with its
 * type and expiry, redis/encoding/object.h) stores in o->string the highest allocated tree node id
 * (LEB128), followed by the header of each map.
 *
 * A command opens the collection, reads and changes its maps in memory, and calls collection_end,
 * which writes all changes once. Data read from a collection is valid only until the next write to
 * the command's view (its private buffer of reads and writes), whichever collection makes that
 * write. */
#ifndef SYNOD_REDIS_ENCODING_COLLECTION_H
#define SYNOD_REDIS_ENCODING_COLLECTION_H

#include "redis/encoding/counted_map.h"
#include "redis/encoding/object.h"
#include "redis/encoding/redo_log.h"

#define COLLECTION_MAPS 3

struct collection {
    /* The key's current metadata, and its metadata when the collection was opened. */
    struct object o, original;
    bool replaces; /* the collection overwrites the key's previous value */
    /* A private copy of the encoded headers of the collection's B+ trees (o.string), because a
     * later write by the command may invalidate the original bytes. */
    struct buf heads;
    struct counted_map_rows rows;
    struct counted_map map[COLLECTION_MAPS]; /* all empty if the key does not exist */
    /* The code that changes the maps must describe that here with REDO, except for a hash. It is
     * NULL unless a feed may need that, and otherwise points to `redo_log`. */
    struct buf *redo, redo_log;
};

/* Looks up `key` and opens it as a collection of `type` (list, set, sorted set and so on). A
 * missing key opens as an empty collection. Returns false after a WRONGTYPE reply, or if data must
 * first be loaded from disk; do not call collection_end in that case. */
bool collection_get(struct view *v, struct bytes key, uint8_t type, struct collection *c,
                    struct reply *out);
/* Opens an existing list, set or other collection for reading and writing. `o` is the key's
 * metadata, as looked up by object_get. */
void collection_open(struct view *v, const struct object *o, struct collection *c);
/* Opens an empty collection without expiry that will replace the key's current value, of any type.
 * `o` is the result of object_get for that key. */
void collection_new(struct view *v, const struct object *o, uint8_t type, struct collection *c);

/* Closes a collection: adds its changes to the command's writes, and frees its memory. Writes
 * nothing if the command must be rerun because data was not in memory. A collection without
 * elements is deleted, unless its type keeps empty values. The element count of such a type is
 * stored plus one, because a count of 0 deletes the key. */
void collection_end(struct collection *c);

/* Calls `visit` for the entries of the first map of the collection `o`, starting at `rank`, until
 * it returns false. May leave the view with a miss. */
typedef bool collection_visit(void *ctx, const struct counted_map_cursor *p);
void collection_each(struct view *v, const struct object *o, uint64_t rank, collection_visit *visit,
                     void *ctx);

/* Sets, sorted sets and hashes store each member in a B+ tree, under a key that starts with an
 * 8-byte prefix. The prefix determines the order, and is either a hash of the member or its score.
 * The member follows the prefix. */
#define COLLECTION_PREFIX_SIZE 8
static inline struct bytes collection_member(struct bytes key)
{
    return (struct bytes){key.data + COLLECTION_PREFIX_SIZE, key.size - COLLECTION_PREFIX_SIZE};
}

/* Estimates the stored bytes of a collection from `samples` evenly spaced entries of each of its B+
 * trees. If `samples` is 0 or at least the element count, adds up all its stored records instead.
 * The result is meaningless if data must first be loaded from disk. */
uint64_t collection_bytes(struct view *v, const struct object *o, uint64_t samples);

#define COLLECTION_TEXT_COPY                                                                       \
    "cannot copy a key larger than 32 MiB that was created in the same transaction. "              \
    "RENAME works for any size if both names have the same {tag}"

/* Copies the collection `from`, including its expiry, to the key of `to`. Returns false if data
 * must first be loaded from disk, or after an error reply if the collection exceeds the maximum
 * value size (COMMAND_VALUE_MAX). */
bool collection_copy(struct view *v, const struct object *from, const struct object *to,
                     struct reply *out);

#endif
