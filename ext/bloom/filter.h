/* A Bloom filter in a view (README.md has the reasons for this layout).
 *
 * The bit array (header.h) is divided into *pages* of BLOOM_PAGE bytes. A page has up to two rows,
 * and a bit is set if either of them has it. The rows under the key's object id have a 4-byte
 * big-endian number as their name:
 *
 *   0        the header
 *   2n + 2   the bytes of page n, without trailing zeros
 *   2n + 3   the *delta* of page n: the positions of further set bits, 2 bytes each, little-endian
 *
 * An add rewrites only deltas, and merges a full delta into its page. The key's inline bytes are
 * `version` (8 bytes), and the varints `added`, `pages_end` and `has_deltas` (struct bloom_filter).
 *
 * One thread uses a filter, during one command. After a cache miss, results are meaningless. */
#ifndef SYNOD_BLOOM_FILTER_H
#define SYNOD_BLOOM_FILTER_H

#include "ext/bloom/cache.h"
#include "ext/bloom/header.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#define BLOOM_DELTA_BITS 15u /* at most; more would log more than the merges that they save */

struct bloom_filter {
    struct view *view;
    struct object original, o;
    struct buf header;  /* its counts include `added` */
    uint64_t added;     /* the items of the last part that the header's row does not count */
    uint64_t pages_end; /* no page from this number on has a row with bytes */
    bool has_deltas;    /* false if no page has a delta */
    bool header_changed, changed;
    uint64_t version, old_version; /* cache.h; the second is that before the command */
    struct buf new_bits;           /* those that adds have set, for bloom_cache_advance */
    struct bloom_cached *cached;   /* NULL unless bloom_has may use the cache */
    struct lookahead ahead;
    uint8_t row[KEYS_SUB_HEAD + 4]; /* the storage key of the last row that was used */
};

static inline const struct bloom_header *bloom_header_of(const struct bloom_filter *f)
{
    return (const void *)f->header.data;
}

/* Opens the existing filter `o`. Returns false after a cache miss; do not call bloom_end then. */
bool bloom_open(struct view *v, const struct object *o, struct bloom_filter *f);
/* Opens a filter without set bits at the absent key `o`. Copies the header, which must be valid. */
void bloom_create(struct view *v, const struct object *o, struct bytes header,
                  struct bloom_filter *f);
/* Writes the key if the filter has changed, and frees the filter's memory. `redo` has the commands
 * that repeat the change (redis/encoding/redo_log.h). */
void bloom_end(struct bloom_filter *f, struct bytes redo);

/* The next two functions go on after a cache miss, to find further missing rows. The view shows the
 * miss at the latest after bloom_end. A command may use only one of them, or else bloom_write. */
bool bloom_has(struct bloom_filter *f, struct bytes item);
enum bloom_added {
    BLOOM_PRESENT,
    BLOOM_ADDED,
    BLOOM_FULL,     /* the filter is not scalable */
    BLOOM_TOO_LARGE /* the next part would be out of range */
};
enum bloom_added bloom_add(struct bloom_filter *f, struct bytes item);

/* Returns a number above the names of all rows of the filter. */
uint64_t bloom_rows_end(const struct bloom_filter *f);
/* Calls `each` in order for the pages that have rows and overlap the array's bytes [from, to),
 * until it returns false. `at` is the page's offset in the array. */
typedef bool bloom_page_fn(void *ctx, uint64_t at, const uint8_t page[BLOOM_PAGE]);
void bloom_each_page(struct bloom_filter *f, uint64_t from, uint64_t to, bloom_page_fn *each,
                     void *ctx);
/* Appends `size` bytes of the array. The caller accounts for their memory. */
void bloom_read(struct bloom_filter *f, uint64_t from, size_t size, struct buf *out);
/* Overwrites bytes of the array. `bytes` must not point into the view. */
void bloom_write(struct bloom_filter *f, uint64_t at, struct bytes bytes);

/* These check untrusted data from a backup, as struct value_type describes. */
bool bloom_inline_is_valid(struct bytes value);
bool bloom_row_is_valid(unsigned map, struct bytes name, struct bytes value);

#endif
