/* Private to the two files that implement counted_map.h. The inline functions are in the inner
 * loops of both. */
#ifndef SYNOD_REDIS_ENCODING_COUNTED_MAP_INTERNAL_H
#define SYNOD_REDIS_ENCODING_COUNTED_MAP_INTERNAL_H

#include "redis/encoding/counted_map.h"
#include "base/assert.h"

#define ROOT 0 /* pseudo id of the root run */

struct entry {
    struct bytes key, value;
    size_t end; /* offset of the next entry */
};

/* Decodes the varint at offset *at and advances *at. Searches spend most of their time here. They
 * do not use a struct reader, because the compiler cannot keep it in registers. */
static inline uint64_t varint_read(struct bytes run, size_t *at)
{
    ASSERT(*at < run.size);
    uint64_t byte = run.data[(*at)++];
    if (__builtin_expect(byte < 0x80, 1)) return byte;
    uint64_t number = byte & 0x7f;
    for (unsigned shift = 7; byte >= 0x80; shift += 7) {
        ASSERT(*at < run.size && shift < 64);
        byte = run.data[(*at)++];
        number |= (byte & 0x7f) << shift;
    }
    return number;
}

static inline struct bytes blob_read(struct bytes run, size_t *at)
{
    uint64_t size = varint_read(run, at);
    ASSERT(size <= run.size - *at);
    struct bytes blob = {run.data + *at, (size_t)size};
    *at += blob.size;
    return blob;
}

__attribute__((always_inline)) static inline struct entry entry_read(struct bytes run, size_t at)
{
    struct entry x = {.key = blob_read(run, &at)};
    x.value = blob_read(run, &at);
    x.end = at;
    return x;
}

struct child_ref { /* the value of an entry in an inner run */
    uint64_t id;
    uint64_t count;
};

static inline struct child_ref child_ref_read(struct bytes value)
{
    size_t at = 0;
    struct child_ref b = {.id = varint_read(value, &at)};
    b.count = varint_read(value, &at);
    ASSERT(b.id != ROOT && b.count);
    return b;
}

/* Returns child_ref_read(value).count. Most counts have one byte, which is the value's last. */
static inline uint64_t child_count(struct bytes value)
{
    const uint8_t *end = value.data + value.size;
    if (value.size >= 2 && (end[-2] | end[-1]) < 0x80) return end[-1];
    return child_ref_read(value).count;
}

struct rank_range {
    uint64_t from, to; /* [from, to) */
    unsigned levels;   /* the number of tree levels to read below the root */
};

static inline void cursor_at_root(const struct counted_map *e, struct counted_map_cursor *p)
{
    p->level[0].id = ROOT;
    p->level[0].run = e->root;
    p->level[0].copy = NULL;
    p->level[0].at = 0;
    p->rank = 0;
    p->earlier_count = 0;
}

/* In the inner run at level `l`, selects the child that contains `rank`, or the last child. */
static inline void choose_by_rank(struct counted_map_cursor *p, unsigned l, uint64_t rank)
{
    struct bytes run = p->level[l].run;
    size_t at = 0;
    uint64_t left = rank - p->rank;
    for (struct entry x; (x = entry_read(run, at)).end < run.size; at = x.end) {
        uint64_t count = child_count(x.value);
        if (left < count) break;
        left -= count;
    }
    p->level[l].at = at;
    p->rank = rank - left;
}

/* Returns the offset of the last entry that starts before offset `at`. */
static inline size_t entry_before(struct bytes run, size_t at)
{
    size_t here = 0;
    for (size_t end; (end = entry_read(run, here).end) < at;) here = end;
    return here;
}

/* ---- counted_map.c ---- */

/* Like run_read, but a miss takes `prefetch_all` into account. */
bool counted_map_run_load(struct counted_map *e, uint64_t id, struct bytes *run, struct buf **copy);
void counted_map_read_ranks(struct counted_map *e, struct rank_range range);
/* Loads the child that the cursor selects at level `l`, and moves to the child's first entry. */
bool counted_map_descend(struct counted_map *e, struct counted_map_cursor *p, unsigned l);

#endif
