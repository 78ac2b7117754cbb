/* The input format of a map task: a stream of records, each with a key, its type and its value. The
 * frames can be sent through a pipe and parsed in place without copying. This module does no I/O
 * and has no state.
 *
 *   size:4   bytes that follow; fixed-size integers are little-endian
 *   type:1   enum record_type, plus 0x80 if the frame continues the
 *            previous frame's key (a large collection)
 *   key      varint length, bytes
 *   a string or JSON document: the remaining bytes are its value, or its JSON text
 *   other types: count:4, then that many items:
 *     hash       name and value, each as varint length, bytes
 *     list, set  value
 *     zset       member (encoded as a name), score:8 (IEEE double)
 *     stream     an entry's id (as a name); its value is the entry's fields, like a hash's items
 *
 * A frame is valid if its size is at most RECORD_BYTES_MAX, its type is known and its items fill it
 * exactly. record_next() checks the framing, and record_item() checks each item. */
#ifndef SYNOD_FEATURES_JOBS_RECORDS_H
#define SYNOD_FEATURES_JOBS_RECORDS_H

#include "base/buf.h"
#include "redis/types/record_type.h"

/* Maximum encoded size of one input record (a key with its value) of a map task. A job cannot read
 * a larger Redis string. */
#define RECORD_BYTES_MAX (64u << 20)
/* A large Redis collection is passed to a map task in several records. When one record reaches this
 * size, the collection continues in the next. */
#define RECORD_PART_BYTES (1u << 20)

/* Returns true if a record of this type holds one byte string instead of items. */
static inline bool record_is_whole(unsigned type)
{
    return type == RECORD_STRING || type == RECORD_JSON || type == RECORD_MODULE;
}

struct record {
    uint8_t type;
    bool continuation; /* True if this record holds more items of the previous record's key. */
    uint32_t count;    /* The number of items; 1 for a string. */
    struct bytes key;  /* `key` and `rest` point into the stream's buffer. */
    struct bytes rest; /* The value of a string, or the encoded items of a collection. */
    /* For a query with BY on a part of a collection: the encoded item of that name; else empty. */
    struct bytes by_item;
};

struct record_item {
    struct bytes name;  /* The hash field, sorted-set member or stream id; otherwise empty. */
    struct bytes value; /* The item's value. A sorted-set item uses `score` instead. */
    double score;
};

enum record_result { RECORD_OK, RECORD_PARTIAL, RECORD_BAD };

/* Parses the first record of `stream` into `out` and advances `stream` past it. Returns
 * RECORD_PARTIAL, consuming nothing, if the frame is incomplete, and RECORD_BAD if it is
 * malformed. */
enum record_result record_next(struct bytes *stream, struct record *out);

/* Iterates over the items of a record. After the loop, `at.bad` is true if the items were truncated
 * or malformed.
 *
 *   struct reader at = record_items(&r);
 *   while (record_item(&r, &at, &item)) ... */
struct reader record_items(const struct record *r);
bool record_item(const struct record *r, struct reader *at, struct record_item *item);

/* Appends a record for a string or a JSON document to `out`. Returns false, and appends nothing, if
 * the frame would exceed RECORD_BYTES_MAX. */
bool record_put_whole(struct buf *out, enum record_type type, struct bytes key, struct bytes value);
static inline bool record_put_string(struct buf *out, struct bytes key, struct bytes value)
{
    return record_put_whole(out, RECORD_STRING, key, value);
}

struct record_writer {
    struct buf *out;
    size_t start, count_at;
    uint32_t count;
    uint8_t type;
};
/* Starts encoding a Redis collection (hash, list, set or sorted set) into `out`, as an input record
 * for a map task. Add elements with record_put_item() and finish with record_end(). Nothing else
 * may write to `out` in between. */
struct record_writer record_begin(struct buf *out, enum record_type type, struct bytes key,
                                  bool continuation);
/* Appends one element of a Redis collection to the record that is being encoded. Returns false, and
 * appends nothing, if the record would exceed its maximum size (RECORD_BYTES_MAX). */
bool record_put_item(struct record_writer *w, const struct record_item *item);
/* Returns true if the record being encoded for a large collection is full (RECORD_PART_BYTES). The
 * caller should then end it, and put the remaining elements into a further record for the same
 * key. */
static inline bool record_part_full(const struct record_writer *w)
{
    return w->out->size - w->start >= RECORD_PART_BYTES;
}
void record_end(struct record_writer *w);

/* Returns the type's name in jobs, which is the name that TYPE returns, except for "json". */
const char *record_kind_name(unsigned type);
/* Returns the type that has this name in jobs or in TYPE, ignoring case, or RECORD_TYPES. A job
 * cannot select RECORD_MODULE by name. */
enum record_type record_type_named(struct bytes name);

#endif
