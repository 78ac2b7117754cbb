/* Divides large rows into pieces for RocksDB.
 *
 * RocksDB puts a whole row into one block. An iterator, and so a compaction, holds a block from
 * each sorted run, even if it only passes by. Rows of many MiB would therefore need dozens of times
 * their size in memory (tests/assumptions/rocksdb-empty-range-loads-large-rows.sh). A row above
 * PIECES_ROW_BYTES is instead stored under three kinds of keys:
 *
 *   key                                  the *marker*: 16 fixed bytes, and size:8 of the value
 *   0xfffd key                           the row's *directory entry*: count:2 of its pieces
 *   0xfffe escaped(key) 0x0000 index:2   a piece
 *
 * The numbers are big-endian. escaped() appends 0xff to each zero byte. Both reserved *regions*
 * thus have the order of the rows, and a range of rows is a range in each of them. The directory
 * entries are tiny, so a batch finds the pieces that it replaces without reading any.
 *
 * INV-PIECES-1: a row has a directory entry and pieces exactly while it is divided. One ingestion
 * changes all three. A value that only looks like a marker has neither.
 *
 * All keys here are the engine's keys, without a plane (rocks_planes.h).
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_PIECES_H
#define SYNOD_STORE_ROCKS_PIECES_H

#include "store/engine.h"

#define PIECES_ROW_BYTES (256u << 10)
#define PIECES_MAX       UINT16_MAX /* per row */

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

/* Returns the number of pieces for a value above `row_bytes`, or 0 if the key starts with 0xff. */
uint32_t pieces_count(struct bytes key, struct bytes value, uint32_t row_bytes);
/* Returns the part of `value` that is piece number `index` of `count`. */
struct bytes pieces_slice(struct bytes value, uint32_t index, uint32_t count);
/* Appends the marker for a value of this size. */
void pieces_encode_marker(size_t value_bytes, struct buf *out);
/* Returns true, and sets *value_bytes, if a stored value has the form of a marker. */
bool pieces_decode_marker(struct bytes stored, size_t *value_bytes);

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
