/* Reads Redis's compact collection encodings, and writes listpacks. Each encoding stores all items
 * of a collection consecutively in one string. An item is a string or an integer; the reader
 * returns integers as decimal text. In the layouts, `name:n` is n bytes.
 *
 *   ziplist   size:4 tail:4 count:2, items, 0xff
 *             item: size of the previous item, encoding, bytes
 *   listpack  size:4 count:2, items, 0xff
 *             item: encoding, bytes, size of those two
 *   intset    width:4 count:4, integers
 *   zipmap    count:1, items, 0xff
 *             field: size, bytes; value: size, free:1, bytes, `free` unused bytes
 *
 * Integers are little-endian, except for string sizes in ziplists. */
#ifndef SYNOD_RDB_PACK_H
#define SYNOD_RDB_PACK_H

#include "base/buf.h"

enum rdb_pack_kind { RDB_PACK_ZIPLIST, RDB_PACK_LISTPACK, RDB_PACK_INTSET, RDB_PACK_ZIPMAP };

struct rdb_pack {
    struct reader in;
    uint8_t kind;
    uint8_t width; /* For an intset: the size of each integer in bytes. */
    bool value; /* For a zipmap: true if the next item is a value, false if it is a field name. */
    bool ended, odd;
    char number[2][24]; /* Text buffers for the two most recently returned integers. */
};

/* Returns an iterator over the items of `s`, which is a ziplist, listpack, intset or zipmap. The
 * iterator borrows `s`. Its error flag, `in.bad`, is set if the collection's header is invalid. */
struct rdb_pack rdb_pack_of(enum rdb_pack_kind kind, struct bytes s);
/* Reads the next item of an encoded collection, such as a listpack. Returns false at the end, or
 * with the error flag `p->in.bad` set if the data is malformed. The item stays valid during one
 * further call, and no longer than the iterator and the encoded bytes. */
bool rdb_pack_next(struct rdb_pack *p, struct bytes *item);
/* Returns true if all items have been read and the collection is properly terminated. */
bool rdb_pack_ends(const struct rdb_pack *p);
/* Reads the next item of an encoded collection as an integer. If the item is missing or not an
 * integer, returns false and sets the iterator's error flag, `p->in.bad`. */
bool rdb_pack_number(struct rdb_pack *p, int64_t *v);

/* Clears `out` and starts a listpack in it. Append items with rdb_listpack_string() and
 * rdb_listpack_number(), then call rdb_listpack_end() with the number of items. */
void rdb_listpack_begin(struct buf *out);
void rdb_listpack_string(struct buf *out, struct bytes s);
void rdb_listpack_number(struct buf *out, int64_t v);
void rdb_listpack_end(struct buf *out, uint32_t items);
/* Returns true if servers disagree on the size that follows this string. Older ones pad it with a
 * leading zero, as rdb_listpack_string() does. Redis 8.8 and Valkey 9.1 do not, and each server
 * reads only its own form. */
bool rdb_listpack_has_two_forms(struct bytes s);
/* Converts the last item of `out`, which is such a string, to the newer form. */
void rdb_listpack_drop_padding(struct buf *out, struct bytes s);

#endif
