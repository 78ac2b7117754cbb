/* Divides large rows into pieces for RocksDB.
 *
 * RocksDB puts a whole row into one block. An iterator, and so a compaction, holds a block from
 * each sorted run, even if it only passes by. Rows of many MiB would therefore need dozens of times
 * their size in memory. A row above PIECES_ROW_BYTES is instead stored under three kinds of keys:
 *
 *   key                                  PIECES_MARKER
 *   0xfffd key                           size:4 count:4, the row's *directory entry*
 *   0xfffe escaped(key) 0x0000 index:2   a piece; `index` is big-endian
 *
 * escaped() appends 0xff to each zero byte. Both reserved *regions* thus have the order of the
 * rows, and a range of rows is a range in each of them. The directory entries are tiny, so a batch
 * finds the pieces that it replaces without reading any.
 *
 * INV-PIECES-1: a row has a directory entry and pieces exactly while it is divided. One ingestion
 * changes all three. A value that only equals the marker has no directory entry.
 * INV-PIECES-2: no file has values from two regions (rocks_key_partition).
 *
 * All keys here are the engine's keys, without a plane (rocks_planes.h).
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_PIECES_H
#define SYNOD_STORE_ROCKS_PIECES_H

#include "store/engine.h"

#define PIECES_ROW_BYTES (256u << 10)
#define PIECES_MARKER    BYTES("\xff\x00synod.divided\x00")

enum region { REGION_ROWS, REGION_DIRECTORY, REGION_PIECES, REGIONS };

/* The first keys of the reserved regions. */
#define DIRECTORY_PREFIX BYTES("\xff\xfd")
#define PIECES_PREFIX    BYTES("\xff\xfe")

static inline enum region pieces_region(struct bytes key)
{
    if (key.size < 2 || key.data[0] != 0xff) return REGION_ROWS;
    return key.data[1] == 0xfd   ? REGION_DIRECTORY
           : key.data[1] == 0xfe ? REGION_PIECES
                                 : REGION_ROWS;
}

/* Appends the bound in a reserved region that corresponds to a bound between rows. In the
 * directory, that is also the key of the row's entry. */
void pieces_append_bound(struct buf *out, enum region region, struct bytes key);
/* Replaces the contents of `out` by the key of one piece of the row `key`. */
void pieces_key(struct buf *out, struct bytes key, uint32_t index);
/* Appends the key of the row to which a key of any region belongs. */
void pieces_append_row_key(struct buf *out, struct bytes key);

/* The value of a directory entry. */
struct pieces_entry {
    uint32_t value_bytes, count;
};
/* Returns how to divide a row. The count is 0 if the value has at most `row_bytes`, and for keys
 * that start with 0xff. */
struct pieces_entry pieces_plan(struct bytes key, struct bytes value, uint32_t row_bytes);
/* Returns the part of `value` that is piece number `index` of the plan. */
struct bytes pieces_slice(struct pieces_entry plan, struct bytes value, uint32_t index);
void pieces_encode_entry(struct pieces_entry entry, struct buf *out);
/* Returns false if the value is malformed. */
bool pieces_decode_entry(struct bytes encoded, struct pieces_entry *entry);

/* The wiped ranges of a batch, preceded by the ranges that have their directory entries and pieces.
 * The spared ranges have no such counterpart, because only some of their rows are deleted. */
struct pieces_wipes {
    struct engine_range *range;
    size_t count;
    struct buf bounds;
};
/* Borrows the bounds of the ranges of `source`. */
void pieces_wipes_init(struct pieces_wipes *w, const struct engine_source *source);
void pieces_wipes_deinit(struct pieces_wipes *w);

#endif
