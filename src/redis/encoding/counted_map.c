/* Reads a counted map: its header, lookups by key and by rank, and iteration (counted_map.h). */
#include "redis/encoding/counted_map_internal.h"
#include "base/mem.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "base/array.h"

#include <stdlib.h>

/* A cursor that misses after this many steps reads this many times as far ahead. */
#define READ_AHEAD_STEPS  12
#define READ_AHEAD_FACTOR 15

/* ---- runs ---- */

#define NAME_SHORT  4 /* bytes of a run's key after the object's prefix */
#define NAME_LONG   12
#define ROW_KEY_MAX (KEYS_SUB_HEAD + NAME_LONG)

void counted_map_row_key(struct buf *out, uint16_t slot, uint64_t objid, uint64_t id)
{
    uint8_t name[NAME_LONG] = {0xff, 0xff, 0xff, 0xff};
    size_t size = id > COUNTED_MAP_SHORT_ID_MAX ? NAME_LONG : NAME_SHORT;
    be64_put(name + NAME_LONG - 8, id);
    keys_sub(out, slot, objid, bytes_of(name + NAME_LONG - size, size));
}

bool counted_map_row_id(struct bytes key, uint64_t *id)
{
    bool is_short = key.size == KEYS_SUB_HEAD + NAME_SHORT;
    if ((!is_short && key.size != ROW_KEY_MAX) || key.data[2] != KEYS_SUB) return false;
    *id = be64_get(key.data + key.size - 8);
    if (is_short) *id &= COUNTED_MAP_SHORT_ID_MAX;
    return is_short || (*id > COUNTED_MAP_SHORT_ID_MAX &&
                        be64_get(key.data + KEYS_SUB_HEAD) >> 32 == UINT32_MAX);
}

/* A lookahead can list only single rows. That takes a walk over the whole map, so it is not
 * repeated for the command's further misses. */
static void prefetch_all_rows(struct counted_map *e)
{
    struct counted_map_rows *r = e->rows;
    if (r->view->miss.ahead.active) {
        r->prefetch_all = false;
        return counted_map_read_ahead(e, 0, e->count);
    }
    uint8_t scratch[2][KEYS_SUB_HEAD];
    struct buf lo = {scratch[0], 0, sizeof scratch[0]}, hi = {scratch[1], 0, sizeof scratch[1]};
    keys_sub(&lo, r->slot, r->objid, (struct bytes){0});
    keys_sub(&hi, r->slot, r->objid + 1, (struct bytes){0});
    view_miss_all(r->view, buf_bytes(&lo), buf_bytes(&hi));
}

/* Reads run `id`. Sets *copy to its buffer in `changed`, or to NULL if it is unmodified. Returns
 * false after a cache miss. */
static inline bool run_read(struct counted_map_rows *r, uint64_t id, struct bytes *run,
                            struct buf **copy)
{
    *copy = map_get(&r->changed, id);
    if (*copy) {
        *run = buf_bytes(*copy);
        return true;
    }

    uint8_t scratch[ROW_KEY_MAX];
    struct buf key = {scratch, 0, sizeof scratch};
    ASSERT(r->objid);
    counted_map_row_key(&key, r->slot, r->objid, id);
    enum view_result got = view_get(r->view, buf_bytes(&key), run);
    ASSERT(got != VIEW_ABSENT); /* the storage engine verifies checksums, so no run gets lost */
    return got == VIEW_FOUND;
}

bool counted_map_run_load(struct counted_map *e, uint64_t id, struct bytes *run, struct buf **copy)
{
    bool had_missed = e->rows->view->missed;
    if (run_read(e->rows, id, run, copy)) return true;
    if (e->rows->prefetch_all && !had_missed) prefetch_all_rows(e);
    return false;
}

/* ---- reading ahead ---- */

/* Reads the descendants of an inner run that have entries in the range. The run's first entry has
 * rank `rank`. Returns false if the lookahead must end. */
static bool read_below(struct counted_map *e, struct bytes run, uint64_t rank,
                       struct rank_range range, struct lookahead *l)
{
    range.levels--;
    for (size_t at = 0; at < run.size && rank < range.to;) {
        struct entry x = entry_read(run, at);
        struct child_ref b = child_ref_read(x.value);
        struct bytes child;
        struct buf *copy;
        if (rank + b.count > range.from) {
            if (!lookahead_continue(e->rows->view, l)) return false;
            if (run_read(e->rows, b.id, &child, &copy) && range.levels &&
                !read_below(e, child, rank, range, l))
                return false;
        }
        rank += b.count;
        at = x.end;
    }
    return true;
}

void counted_map_read_ranks(struct counted_map *e, struct rank_range range)
{
    struct lookahead l = {0};
    if (!e->rows->view->missed || !range.levels) return;
    /* With prefetch_all, a first miss already covers the whole collection. */
    if (e->rows->prefetch_all && !e->rows->view->miss.ahead.active) return;
    (void)read_below(e, e->root, 0, range, &l);
    lookahead_end(e->rows->view, &l);
}

void counted_map_read_ahead(struct counted_map *e, uint64_t from, uint64_t count)
{
    if (count) counted_map_read_ranks(e, (struct rank_range){from, from + count, e->depth});
}

void counted_map_read_end(struct counted_map *e, bool last, uint64_t count)
{
    counted_map_read_ahead(e, last && count < e->count ? e->count - count : 0, count);
}

static void each_cached_below(const struct counted_map_rows *r, struct bytes run, unsigned levels,
                              counted_map_row_fn *each, void *ctx)
{
    uint8_t scratch[ROW_KEY_MAX];
    struct buf key = {scratch, 0, sizeof scratch};
    for (size_t at = 0; levels && at < run.size;) {
        struct entry x = entry_read(run, at);
        struct bytes child;
        at = x.end;
        counted_map_row_key(&key, r->slot, r->objid, child_ref_read(x.value).id);
        if (view_peek_source(r->view, buf_bytes(&key), &child) != VIEW_FOUND) return;
        each(ctx, buf_bytes(&key), child);
        each_cached_below(r, child, levels - 1, each, ctx);
    }
}

void counted_map_each_cached_row(const struct counted_map *e, counted_map_row_fn *each, void *ctx)
{
    each_cached_below(e->rows, e->root, e->depth, each, ctx);
}

/* Call when a cursor could not move on from `rank`. Returns false. */
static bool cursor_read_ahead(struct counted_map *e, uint64_t rank, bool reverse)
{
    uint64_t count = e->steps < READ_AHEAD_STEPS ? 0 : e->steps * READ_AHEAD_FACTOR;
    if (reverse && count > rank) count = rank;
    counted_map_read_ahead(e, reverse ? rank - count : rank, count);
    return false;
}

/* ---- map header ---- */

bool counted_map_decode(struct counted_map *e, struct counted_map_rows *rows, struct reader *in)
{
    *e = (struct counted_map){.rows = rows};
    e->depth = (uint8_t)reader_bounded(in, COUNTED_MAP_DEPTH_MAX - 1);
    e->count = reader_varint(in);
    e->root = reader_blob(in);
    return !in->bad && (e->count == 0) == (e->root.size == 0);
}

void counted_map_encode(const struct counted_map *e, struct buf *out)
{
    buf_varint(out, e->depth);
    buf_varint(out, e->count);
    buf_blob(out, e->root);
}

void counted_map_deinit(struct counted_map *e)
{
    buf_deinit(&e->copy);
}

void counted_map_rows_deinit(struct counted_map_rows *r)
{
    size_t at = 0;
    uint64_t id;
    void *run;
    while (map_next(&r->changed, &at, &id, &run)) {
        buf_deinit(run);
        mem_free(run);
    }
    map_deinit(&r->changed);
    view_frees(r->view, r->memory);
    r->memory = 0;
}

static int by_id(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Writes the runs in id order, so that the same operations always produce the same bytes. */
void counted_map_write(struct counted_map_rows *r)
{
    uint32_t count = (uint32_t)r->changed.count, n = 0;
    if (!count) return;
    uint64_t *ids = mem_alloc(count * sizeof *ids);
    uint8_t scratch[ROW_KEY_MAX];
    struct buf key = {scratch, 0, sizeof scratch};
    size_t at = 0;
    uint64_t id;
    void *run;

    while (map_next(&r->changed, &at, &id, &run)) ids[n++] = id;
    qsort(ids, count, sizeof *ids, by_id);
    if (!r->objid) r->objid = view_new_objid(r->view);
    for (uint32_t i = 0; i < count; i++) {
        const struct buf *b = map_get(&r->changed, ids[i]);
        counted_map_row_key(&key, r->slot, r->objid, ids[i]);
        if (b->size)
            view_put(r->view, buf_bytes(&key), buf_bytes(b));
        else
            view_del(r->view, buf_bytes(&key));
    }
    mem_free(ids);
}

/* ---- lookup ---- */

static bool load_entry(const struct counted_map *e, struct counted_map_cursor *p)
{
    const struct bytes run = p->level[e->depth].run;
    if (p->level[e->depth].at == run.size) return false;
    struct entry x = entry_read(run, p->level[e->depth].at);
    p->key = x.key;
    p->value = x.value;
    return true;
}

bool counted_map_descend(struct counted_map *e, struct counted_map_cursor *p, unsigned l)
{
    struct child_ref b = child_ref_read(entry_read(p->level[l].run, p->level[l].at).value);
    p->level[l + 1].id = b.id;
    p->level[l + 1].at = 0;
    return counted_map_run_load(e, b.id, &p->level[l + 1].run, &p->level[l + 1].copy);
}

/* A search key, with its first 8 bytes cached as an integer because most comparisons are decided
 * there. */
struct search_key {
    struct bytes key;
    uint64_t head;
};

static inline uint64_t head_of(struct bytes key)
{
    uint64_t head = 0;
    if (key.size >= 8) return be64_get(key.data);
    for (size_t i = 0; i < key.size; i++) head |= (uint64_t)key.data[i] << (56 - 8 * i);
    return head;
}

/* Equivalent to bytes_compare(key, s->key). */
static inline int compare(struct bytes key, const struct search_key *s)
{
    uint64_t head = head_of(key);
    if (head != s->head) return head < s->head ? -1 : 1;
    return bytes_compare(key, s->key);
}

/* In the inner run at level `l`, selects the child in which `key` belongs. */
static void choose_by_key(struct counted_map_cursor *p, unsigned l, const struct search_key *key)
{
    struct bytes run = p->level[l].run;
    size_t chosen = 0;
    uint64_t rank = p->rank;
    for (struct entry x = entry_read(run, 0); x.end < run.size;) {
        size_t at = x.end;
        if (compare(blob_read(run, &at), key) > 0) break;
        rank += child_count(x.value);
        chosen = x.end;
        x.value = blob_read(run, &at);
        x.end = at;
    }
    p->level[l].at = chosen;
    p->rank = rank;
}

/* Moves the cursor from the root to the last entry or to the end of the map, which needs no
 * counts. Queues and streams do this in most commands. */
static bool descend_right(struct counted_map *e, uint64_t rank, struct counted_map_cursor *p)
{
    for (unsigned l = 0; l < e->depth; l++) {
        p->level[l].at = entry_before(p->level[l].run, p->level[l].run.size);
        if (!counted_map_descend(e, p, l)) return false;
    }
    struct bytes run = p->level[e->depth].run;
    p->level[e->depth].at = rank == e->count ? run.size : entry_before(run, run.size);
    p->rank = rank;
    return load_entry(e, p);
}

bool counted_map_at(struct counted_map *e, uint64_t rank, struct counted_map_cursor *p)
{
    ASSERT(rank <= e->count);
    cursor_at_root(e, p);
    if (e->count - rank <= 1) return descend_right(e, rank, p);
    for (unsigned l = 0; l < e->depth; l++) {
        choose_by_rank(p, l, rank);
        if (!counted_map_descend(e, p, l)) return false;
    }
    struct bytes run = p->level[e->depth].run;
    size_t at = 0;
    for (; p->rank < rank; p->rank++) at = entry_read(run, at).end;
    p->level[e->depth].at = at;
    return load_entry(e, p);
}

/* Descends to the leaf for `key`, and stops at the key or at its insertion point. */
static bool search(struct counted_map *e, struct bytes key, struct counted_map_cursor *p)
{
    struct search_key sought = {key, head_of(key)};
    cursor_at_root(e, p);
    for (unsigned l = 0; l < e->depth; l++) {
        choose_by_key(p, l, &sought);
        if (!counted_map_descend(e, p, l)) return false;
    }
    struct bytes run = p->level[e->depth].run;
    size_t at = 0;
    uint64_t rank = p->rank;
    for (; at < run.size; rank++) {
        struct entry x = entry_read(run, at);
        if (compare(x.key, &sought) >= 0) break;
        at = x.end;
    }
    p->level[e->depth].at = at;
    p->rank = rank;
    return true;
}

bool counted_map_find(struct counted_map *e, struct bytes key, struct counted_map_cursor *p)
{
    return search(e, key, p) && load_entry(e, p) && bytes_equal(p->key, key);
}

/* Moves the cursor from the end of a leaf to the first entry of the next leaf. */
static bool next_run(struct counted_map *e, struct counted_map_cursor *p)
{
    unsigned l = e->depth;
    while (l > 0) {
        l--;
        size_t end = entry_read(p->level[l].run, p->level[l].at).end;
        if (end == p->level[l].run.size) continue;
        p->level[l].at = end;
        for (; l < e->depth; l++)
            if (!counted_map_descend(e, p, l)) return false;
        return load_entry(e, p);
    }
    return false;
}

bool counted_map_seek(struct counted_map *e, struct bytes key, struct counted_map_cursor *p)
{
    if (!search(e, key, p)) return false;
    if (load_entry(e, p)) return true;
    return next_run(e, p);
}

bool counted_map_next(struct counted_map *e, struct counted_map_cursor *p)
{
    unsigned l = e->depth;
    p->level[l].at = (size_t)(p->value.data + p->value.size - p->level[l].run.data);
    ASSERT(p->level[l].at <= p->level[l].run.size);
    p->rank++;
    p->earlier_count = 0;
    e->steps++;
    return load_entry(e, p) || next_run(e, p) || cursor_read_ahead(e, p->rank, false);
}

static struct counted_map_entry *list_leaf(struct bytes run, struct counted_map_entry *next,
                                           const struct counted_map_entry *end)
{
    size_t at = 0;
    for (; at < run.size && next < end; next++) {
        size_t key_size = run.data[at], value_at = at + key_size + 2;
        if (value_at <= run.size && (key_size | run.data[value_at - 1]) < 0x80) { /* short sizes */
            next->key = (struct bytes){run.data + at + 1, key_size};
            next->value = (struct bytes){run.data + value_at, run.data[value_at - 1]};
            at = value_at + next->value.size;
        } else {
            next->key = blob_read(run, &at);
            next->value = blob_read(run, &at);
        }
    }
    ASSERT(at == run.size);
    return next;
}

/* Lists the entries below a run at `next`, and returns their end, or NULL after a cache miss. */
static struct counted_map_entry *list_below(struct counted_map *e, struct bytes run,
                                            unsigned levels, struct counted_map_entry *next,
                                            const struct counted_map_entry *end)
{
    if (!levels) return list_leaf(run, next, end);
    for (size_t at = 0; next && at < run.size;) {
        struct entry x = entry_read(run, at);
        struct bytes child;
        struct buf *copy;
        if (!counted_map_run_load(e, child_ref_read(x.value).id, &child, &copy)) return NULL;
        next = list_below(e, child, levels - 1, next, end);
        at = x.end;
    }
    return next;
}

uint32_t counted_map_list(struct counted_map *e, struct counted_map_entry *entries,
                          uint32_t capacity)
{
    const struct counted_map_entry *end =
        list_below(e, e->root, e->depth, entries, entries + capacity);
    if (!end) counted_map_read_ahead(e, 0, e->count);
    return end ? (uint32_t)(end - entries) : 0;
}

/* Moves the cursor from the first entry of a leaf to the end of the previous leaf. */
static bool previous_run(struct counted_map *e, struct counted_map_cursor *p)
{
    unsigned l = e->depth;
    while (p->level[l].at == 0) l--;
    for (; l < e->depth; l++) {
        p->level[l].at = entry_before(p->level[l].run, p->level[l].at);
        if (!counted_map_descend(e, p, l)) return false;
        p->level[l + 1].at = p->level[l + 1].run.size;
    }
    return true;
}

/* Entries can be decoded only forwards, so one pass over a leaf lists the last offsets. The list
 * stays empty if they do not fit. */
static void list_earlier(struct counted_map_cursor *p, struct bytes run, size_t end)
{
    unsigned count = 0;
    for (size_t at = 0; at < end; at = entry_read(run, at).end) {
        if (at > UINT16_MAX) return;
        if (count == COUNT_OF(p->earlier)) count = 0;
        p->earlier[count++] = (uint16_t)at;
    }
    p->earlier_count = count;
}

bool counted_map_prev(struct counted_map *e, struct counted_map_cursor *p)
{
    size_t *at = &p->level[e->depth].at;
    const struct bytes *run = &p->level[e->depth].run;
    if (p->rank == 0) return false;
    e->steps++;
    if (!*at && !previous_run(e, p)) return cursor_read_ahead(e, p->rank, true);
    if (!p->earlier_count) list_earlier(p, *run, *at);
    *at = p->earlier_count ? p->earlier[--p->earlier_count] : entry_before(*run, *at);
    p->rank--;
    return load_entry(e, p);
}
