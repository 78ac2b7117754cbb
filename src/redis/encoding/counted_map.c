#include "redis/encoding/counted_map.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "base/array.h"

#include <stdlib.h>

#define ROOT         0    /* pseudo id of the root run */
#define CHANGE_NS    1250 /* approximate cost of one change */
#define APPEND_NS    200  /* approximate cost of one append in a series */
#define RUN_SPARE    64   /* spare bytes in a copied run, which usually gains an entry next */
#define CHILDREN_MIN 4    /* a split leaves each inner run at least this many children */
/* A cursor that misses after this many steps reads this many times as far ahead. */
#define READ_AHEAD_STEPS  12
#define READ_AHEAD_FACTOR 15

/* ---- entries ---- */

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

static size_t blob_size(struct bytes s)
{
    return varint_size(s.size) + s.size;
}

static uint8_t *blob_write(uint8_t *at, struct bytes s)
{
    at = varint_write(at, s.size);
    if (s.size) memcpy(at, s.data, s.size);
    return at + s.size;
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

static void child_ref_put(struct buf *out, struct bytes key, struct child_ref b)
{
    buf_blob(out, key);
    buf_u8(out, (uint8_t)(varint_size(b.id) + varint_size(b.count)));
    buf_varint(out, b.id);
    buf_varint(out, b.count);
}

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

/* Like run_read, but a miss takes `prefetch_all` into account. */
static bool counted_map_run_load(struct counted_map *e, uint64_t id, struct bytes *run,
                                 struct buf **copy)
{
    bool had_missed = e->rows->view->missed;
    if (run_read(e->rows, id, run, copy)) return true;
    if (e->rows->prefetch_all && !had_missed) prefetch_all_rows(e);
    return false;
}

/* ---- reading ahead ---- */

struct rank_range {
    uint64_t from, to; /* [from, to) */
    unsigned levels;   /* the number of tree levels to read below the root */
};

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

static void counted_map_read_ranks(struct counted_map *e, struct rank_range range)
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

/* ---- changed runs ---- */

bool counted_map_allocates(struct counted_map_rows *r, size_t size)
{
    r->memory += size;
    return view_allocates(r->view, size);
}

/* Returns a writable buffer for run `id`, copying `run` on the first call. */
static struct buf *run_make_writable(struct counted_map *e, uint64_t id, struct bytes run)
{
    if (id == ROOT) {
        if (!e->copy.data || run.data != e->copy.data) {
            buf_clear(&e->copy);
            buf_append_bytes(&e->copy, run);
        }
        return &e->copy;
    }
    struct buf *copy = map_get(&e->rows->changed, id);
    if (copy) return copy;
    copy = mem_alloc(sizeof *copy);
    *copy = (struct buf){mem_alloc(run.size + RUN_SPARE), 0, run.size + RUN_SPARE};
    buf_append_bytes(copy, run);
    map_put(&e->rows->changed, id, copy);
    return copy;
}

static struct buf *run_new(struct counted_map *e, struct bytes run, uint64_t *id)
{
    *id = ++e->rows->last_id;
    return run_make_writable(e, *id, run);
}

static void run_drop(struct counted_map *e, uint64_t id)
{
    buf_clear(run_make_writable(e, id, (struct bytes){0}));
}

/* Points level `l` of the cursor at the writable run `copy`. */
static void cursor_set_run(struct counted_map_cursor *p, unsigned l, uint64_t id, struct buf *copy)
{
    p->level[l].id = id;
    p->level[l].copy = copy;
    p->level[l].run = buf_bytes(copy);
}

/* Replaces `drop` bytes at offset `at` of the cursor's run at level `l` with `size` uninitialized
 * bytes, and returns a pointer to them. */
static uint8_t *resize_range(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                             size_t at, size_t drop, size_t size)
{
    struct buf *b = p->level[l].copy;
    if (!b) {
        size_t runs = e->rows->changed.count;
        b = run_make_writable(e, p->level[l].id, p->level[l].run);
        if (e->rows->changed.count > runs) (void)counted_map_allocates(e->rows, b->size);
    }
    ASSERT(at + drop <= b->size);
    if (size != drop) {
        size_t rest = b->size - at - drop;
        (void)buf_reserve(b, size);
        if (rest) memmove(b->data + at + size, b->data + at + drop, rest);
        b->size = at + size + rest;
    }
    cursor_set_run(p, l, p->level[l].id, b);
    if (l == 0) e->root = p->level[0].run;
    return b->data + at;
}

/* Replaces `drop` bytes at the cursor's offset in level `l` with `in`. */
static void splice(struct counted_map *e, struct counted_map_cursor *p, unsigned l, size_t drop,
                   struct bytes in)
{
    uint8_t *here = resize_range(e, p, l, p->level[l].at, drop, in.size);
    if (in.size) memcpy(here, in.data, in.size);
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

/* Loads the child that the cursor selects at level `l`, and moves to the child's first entry. */
static bool counted_map_descend(struct counted_map *e, struct counted_map_cursor *p, unsigned l)
{
    struct child_ref b = child_ref_read(entry_read(p->level[l].run, p->level[l].at).value);
    p->level[l + 1].id = b.id;
    p->level[l + 1].at = 0;
    return counted_map_run_load(e, b.id, &p->level[l + 1].run, &p->level[l + 1].copy);
}

static void cursor_at_root(const struct counted_map *e, struct counted_map_cursor *p)
{
    p->level[0].id = ROOT;
    p->level[0].run = e->root;
    p->level[0].copy = NULL;
    p->level[0].at = 0;
    p->rank = 0;
    p->earlier_count = 0;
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

/* In the inner run at level `l`, selects the child that contains `rank`, or the last child. */
static void choose_by_rank(struct counted_map_cursor *p, unsigned l, uint64_t rank)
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
static size_t entry_before(struct bytes run, size_t at)
{
    size_t here = 0;
    for (size_t end; (end = entry_read(run, here).end) < at;) here = end;
    return here;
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

/* ---- insertion ---- */

/* Adds `delta` to the entry count of the child that the cursor selects at level `l`. */
static void recount(struct counted_map *e, struct counted_map_cursor *p, unsigned l, int64_t delta)
{
    SCOPED_BUF new = {0};
    struct entry x = entry_read(p->level[l].run, p->level[l].at);
    struct child_ref b = child_ref_read(x.value);
    uint32_t size = varint_size(b.count);
    b.count += (uint64_t)delta;
    if (varint_size(b.count) == size) { /* common case: overwrite the count at the entry's end */
        varint_write(resize_range(e, p, l, x.end - size, size, size), b.count);
        return;
    }
    child_ref_put(&new, x.key, b);
    splice(e, p, l, x.end - p->level[l].at, buf_bytes(&new));
}

/* Appends an inner run, or the part of one that becomes a run, without its first key. */
static void put_without_first_key(struct buf *out, struct bytes run)
{
    size_t at = 0;
    (void)blob_read(run, &at);
    buf_blob(out, (struct bytes){0});
    buf_append(out, run.data + at, run.size - at);
}

static unsigned entries_in(struct bytes run, unsigned max)
{
    unsigned n = 0;
    for (size_t at = 0; at < run.size && n < max; n++) at = entry_read(run, at).end;
    return n;
}

static bool is_full(const struct counted_map *e, const struct counted_map_cursor *p, unsigned l)
{
    struct bytes run = p->level[l].run;
    if (l < e->depth)
        return run.size > COUNTED_MAP_INNER_BYTES &&
               entries_in(run, 2 * CHILDREN_MIN) == 2 * CHILDREN_MIN;
    if (l && e->rows->has_wide_leaves && run.size <= COUNTED_MAP_WIDE_BYTES) return false;
    return run.size > COUNTED_MAP_LEAF_BYTES && (l == 0 || entries_in(run, 2) == 2);
}

/* Adds a tree level: the old root becomes the only child of a new root. */
static void grow_root(struct counted_map *e, struct counted_map_cursor *p)
{
    struct child_ref b = {.count = e->count};
    struct buf root = {0};
    ASSERT(e->depth + 1 < COUNTED_MAP_DEPTH_MAX);
    memmove(&p->level[1], &p->level[0], (e->depth + 1u) * sizeof p->level[0]);
    e->depth++;
    struct buf *copy = run_new(e, e->root, &b.id);
    cursor_set_run(p, 1, b.id, copy);

    child_ref_put(&root, (struct bytes){0}, b);
    buf_deinit(&e->copy);
    e->copy = root;
    e->root = p->level[0].run = buf_bytes(&root);
    p->level[0].copy = NULL;
    p->level[0].at = 0;
}

enum insert_side { MIDDLE, FRONT, BACK };

/* Returns the offset at which to split a run, normally the entry boundary nearest to its middle.
 * After an insertion at either end of the map, the run is split near that end, so that repeated
 * pushes leave full runs behind. */
static size_t split_offset(struct bytes run, unsigned min, enum insert_side end)
{
    size_t best = 0, last = run.size;
    unsigned n = 1, all = entries_in(run, UINT32_MAX);
    if (end == BACK) last = 2 * run.size;
    if (end == FRONT) last = 0;
    for (size_t at = entry_read(run, 0).end; at < run.size; at = entry_read(run, at).end, n++) {
        if (n < min || all - n < min) continue;
        size_t distance = 2 * at > last ? 2 * at - last : last - 2 * at;
        size_t best_distance = 2 * best > last ? 2 * best - last : last - 2 * best;
        if (!best || distance < best_distance) best = at;
    }
    ASSERT(best);
    return best;
}

static uint64_t count_in(struct bytes run, bool inner)
{
    uint64_t count = 0;
    for (size_t at = 0; at < run.size;) {
        struct entry x = entry_read(run, at);
        count += inner ? child_count(x.value) : 1;
        at = x.end;
    }
    return count;
}

/* Returns the shortest prefix of `right` that sorts after `left`. */
static struct bytes separator_key(struct bytes left, struct bytes right)
{
    size_t same = 0;
    while (same < left.size && same < right.size && left.data[same] == right.data[same]) same++;
    return bytes_of(right.data, same < right.size ? same + 1 : same);
}

/* Splits the run at level `l` > 0, and then both halves, until none is too large. */
static void split_run(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                      enum insert_side end)
{
    if (!is_full(e, p, l)) return;
    bool inner = l < e->depth;
    struct bytes run = p->level[l].run;
    size_t split = split_offset(run, inner ? CHILDREN_MIN : 1, end), parent_at = p->level[l - 1].at;
    struct bytes right = bytes_of(run.data + split, run.size - split);
    struct entry above = entry_read(p->level[l - 1].run, parent_at), first = entry_read(right, 0);
    struct child_ref b = child_ref_read(above.value), b2;
    struct buf entries = {0};

    b2.count = count_in(right, inner);
    b.count -= b2.count;
    struct bytes between =
        inner ? first.key : separator_key(entry_read(run, entry_before(run, split)).key, first.key);
    if (inner) put_without_first_key(&entries, right);
    struct buf *new = run_new(e, inner ? buf_bytes(&entries) : right, &b2.id);
    buf_clear(&entries);
    child_ref_put(&entries, above.key, b);
    size_t second = entries.size;
    child_ref_put(&entries, between, b2);
    splice(e, p, l - 1, above.end - parent_at, buf_bytes(&entries));
    buf_deinit(&entries);

    struct buf *left = run_make_writable(e, p->level[l].id, p->level[l].run);
    left->size = split;
    p->level[l - 1].at = parent_at + second; /* right half first, so the left offset stays valid */
    cursor_set_run(p, l, b2.id, new);
    split_run(e, p, l, end);
    p->level[l - 1].at = parent_at;
    cursor_set_run(p, l, b.id, left);
    split_run(e, p, l, end);
}

static void split_overfull(struct counted_map *e, struct counted_map_cursor *p, unsigned from,
                           enum insert_side end)
{
    for (unsigned l = from; is_full(e, p, l); l--) {
        if (l == 0) {
            grow_root(e, p);
            l = 1;
        }
        split_run(e, p, l, end);
    }
}

/* Gives the entry a new leaf beside the cursor's, which has only one entry. A split would have the
 * same result, but it would copy that entry twice and write it again. */
static void insert_beside(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                          struct bytes value)
{
    unsigned l = e->depth - 1u;
    bool is_before = p->level[e->depth].at == 0;
    struct bytes other = entry_read(p->level[e->depth].run, 0).key;
    struct entry above = entry_read(p->level[l].run, p->level[l].at);
    struct child_ref old = child_ref_read(above.value), new = {.count = 1};
    struct buf *run = run_new(e, (struct bytes){0}, &new.id);
    SCOPED_BUF entries = {0};
    buf_blob(run, key);
    buf_blob(run, value);
    child_ref_put(&entries, above.key, is_before ? new : old);
    child_ref_put(&entries, is_before ? separator_key(key, other) : separator_key(other, key),
                  is_before ? old : new);
    splice(e, p, l, above.end - p->level[l].at, buf_bytes(&entries));
}

static void insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                   struct bytes value)
{
    size_t size = blob_size(key) + blob_size(value);
    struct bytes leaf = p->level[e->depth].run;
    bool is_beside = e->depth && leaf.size > COUNTED_MAP_WIDE_BYTES && entries_in(leaf, 2) == 1;
    unsigned changed = e->depth - (is_beside ? 1u : 0u);
    if (is_beside)
        insert_beside(e, p, key, value);
    else
        blob_write(blob_write(resize_range(e, p, changed, p->level[changed].at, 0, size), key),
                   value);
    for (unsigned l = 0; l < changed; l++) recount(e, p, l, 1);
    enum insert_side end = p->rank == e->count ? BACK : p->rank == 0 ? FRONT : MIDDLE;
    e->count++;
    e->rows->entries++;
    e->rows->entry_bytes += (int64_t)size;
    split_overfull(e, p, changed, end);
}

static bool may_insert(struct counted_map *e, struct bytes key, struct bytes value, uint64_t ns)
{
    return view_work(e->rows->view, ns) &&
           counted_map_allocates(e->rows, blob_size(key) + blob_size(value));
}

bool counted_map_insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value)
{
    if (!may_insert(e, key, value, CHANGE_NS)) return false;
    insert(e, p, key, value);
    return true;
}

bool counted_map_append(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value)
{
    uint64_t last = e->rows->last_id;
    if (!may_insert(e, key, value, APPEND_NS)) return false;
    insert(e, p, key, value);
    ASSERT(p->rank + 1 == e->count);
    if (e->rows->last_id != last) { /* a run was split, so the cursor is stale */
        (void)counted_map_at(e, e->count, p);
        return true;
    }
    p->level[e->depth].at = p->level[e->depth].run.size;
    p->rank = e->count;
    return true;
}

/* ---- removal ---- */

/* Shortens the key of the entry at the cursor's offset in the inner run at level `l`. */
static void set_separator(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                          struct bytes key)
{
    struct bytes old = entry_read(p->level[l].run, p->level[l].at).key;
    ASSERT(key.size <= old.size);
    if (bytes_equal(key, old)) return;
    blob_write(resize_range(e, p, l, p->level[l].at, blob_size(old), blob_size(key)), key);
}

/* Removes the entry at the cursor from the inner run at level `l`. */
static void remove_entry(struct counted_map *e, struct counted_map_cursor *p, unsigned l)
{
    splice(e, p, l, entry_read(p->level[l].run, p->level[l].at).end - p->level[l].at,
           (struct bytes){0});
    if (!p->level[l].at && p->level[l].run.size) set_separator(e, p, l, (struct bytes){0});
}

/* Returns the level of the separator that is a prefix of the cursor's key, or -1 if it has none. */
static int separator_level(const struct counted_map *e, const struct counted_map_cursor *p)
{
    int l = e->depth;
    while (l >= 0 && !p->level[l].at) l--;
    return l >= 0 && l < e->depth && entry_read(p->level[l].run, p->level[l].at).key.size ? l : -1;
}

/* Call after the removal of an entry that had a separator. The entry at `rank` has inherited that
 * separator, which may still spell the removed key. Returns false after a cache miss. */
static bool renew_separator(struct counted_map *e, uint64_t rank)
{
    struct counted_map_cursor p;
    if (rank == e->count) return true;
    if (!counted_map_at(e, rank, &p)) return false;
    int l = separator_level(e, &p);
    if (l < 0) return true;
    struct bytes old = entry_read(p.level[l].run, p.level[l].at).key;
    struct bytes key = separator_key(old, p.key);
    if (key.size > old.size) return true; /* it is a prefix of this key too */
    set_separator(e, &p, (unsigned)l, key);
    return true;
}

/* Merges the run at level `l` with a sibling if the result is small enough, and sets *merged
 * accordingly. After a merge the cursor points at the merged run. Returns false after a cache
 * miss. */
static bool merge_with_sibling(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                               bool *merged)
{
    struct bytes above = p->level[l - 1].run, run;
    size_t at = p->level[l - 1].at, end = entry_read(above, at).end;
    size_t max = l < e->depth ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES;

    *merged = false;
    if (end == above.size) { /* the last child merges with its left sibling */
        if (at == 0) return true;
        end = at;
        at = entry_before(above, at);
    }
    struct entry left = entry_read(above, at), right = entry_read(above, end);
    struct child_ref a = child_ref_read(left.value), b = child_ref_read(right.value);
    struct bytes whole[2];
    struct buf *copy;
    if (!counted_map_run_load(e, a.id, &whole[0], &copy) ||
        !counted_map_run_load(e, b.id, &whole[1], &copy))
        return false;
    if (whole[0].size + whole[1].size > max - max / 4) return true;

    struct buf one = buf_copy(whole[0]), entry = {0};
    run = whole[1];
    /* The first key of an inner run is empty. Use the parent's key instead. */
    if (l < e->depth) {
        struct entry first = entry_read(run, 0);
        child_ref_put(&one, right.key, child_ref_read(first.value));
        run = bytes_of(run.data + first.end, run.size - first.end);
    }
    buf_append_bytes(&one, run);
    copy = run_make_writable(e, a.id, whole[0]);
    buf_deinit(copy);
    *copy = one;
    run_drop(e, b.id);
    child_ref_put(&entry, left.key, (struct child_ref){a.id, a.count + b.count});
    p->level[l - 1].at = at;
    splice(e, p, l - 1, right.end - at, buf_bytes(&entry));
    buf_deinit(&entry);
    cursor_set_run(p, l, a.id, copy);
    *merged = true;
    return true;
}

/* While the root has a single child that fits in the root, replaces the root with that child. */
static bool collapse_root(struct counted_map *e)
{
    while (e->depth && e->root.size) {
        struct entry only = entry_read(e->root, 0);
        struct bytes run;
        struct buf *copy;
        if (only.end < e->root.size) return true;
        uint64_t id = child_ref_read(only.value).id;
        if (!counted_map_run_load(e, id, &run, &copy)) return false;
        if (run.size > (e->depth > 1 ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES))
            return true;
        struct buf root = buf_copy(run);
        run_drop(e, id);
        buf_deinit(&e->copy);
        e->copy = root;
        e->root = buf_bytes(&root);
        e->depth--;
    }
    if (!e->root.size) e->depth = 0;
    return true;
}

bool counted_map_replace(struct counted_map *e, struct counted_map_cursor *p, struct bytes value)
{
    if (!view_work(e->rows->view, CHANGE_NS)) return false;
    size_t at = p->level[e->depth].at;
    struct entry x = entry_read(p->level[e->depth].run, at);
    at += blob_size(x.key);
    e->rows->entry_bytes += (int64_t)blob_size(value) - (int64_t)blob_size(x.value);
    blob_write(resize_range(e, p, e->depth, at, x.end - at, blob_size(value)), value);
    split_overfull(e, p, e->depth, MIDDLE);
    return collapse_root(e); /* a single leaf may now fit in the root */
}

/* Rebalances the tree after entries were removed from the cursor's leaf. A small run at either end
 * of the map is not merged, because a queue would empty it soon anyway. */
static bool rebalance(struct counted_map *e, struct counted_map_cursor *p)
{
    bool at_end = p->rank == 0 || p->rank == e->count, merged = true;
    for (unsigned l = e->depth; l > 0 && merged; l--) {
        size_t size = p->level[l].run.size,
               max = l < e->depth ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES;
        if (size == 0) {
            run_drop(e, p->level[l].id);
            remove_entry(e, p, l - 1);
        } else if (size >= max / 4 || at_end) {
            break;
        } else if (!merge_with_sibling(e, p, l, &merged)) {
            return false;
        }
    }
    return collapse_root(e);
}

/* Estimates the size of an unread leaf with `count` entries. The error does not accumulate, because
 * it becomes part of the average by which the next leaves are estimated. The estimate must not be
 * capped at the size of a leaf: the rest of each long entry would then be counted forever. */
static int64_t leaf_bytes_estimate(const struct counted_map_rows *r, uint64_t count)
{
    if (r->entries <= 0) return 0;
    return (int64_t)((double)r->entry_bytes * (double)count / (double)r->entries + 0.5);
}

/* If a leaf starts at rank `from` and has at most `count` entries, empties it without reading it.
 * Returns the number of entries removed, or 0. */
static uint64_t remove_whole_leaf(struct counted_map *e, struct counted_map_cursor *p,
                                  uint64_t from, uint64_t count)
{
    if (count < 2 || e->depth == 0) return 0;
    cursor_at_root(e, p);
    for (unsigned l = 0; l < e->depth; l++) {
        choose_by_rank(p, l, from);
        if (l + 1 < e->depth && !counted_map_descend(e, p, l)) return 0;
    }
    unsigned l = e->depth - 1u;
    struct child_ref b = child_ref_read(entry_read(p->level[l].run, p->level[l].at).value);
    if (p->rank != from || b.count > count) return 0;
    p->level[e->depth].id = b.id;
    p->level[e->depth].at = 0;
    p->level[e->depth].run = (struct bytes){0};
    p->level[e->depth].copy = NULL;
    e->rows->entry_bytes -= leaf_bytes_estimate(e->rows, b.count);
    return b.count;
}

/* Removes up to `count` entries, starting at the cursor, from the cursor's leaf. Returns the number
 * removed. */
static uint64_t remove_from_leaf(struct counted_map *e, struct counted_map_cursor *p,
                                 uint64_t count)
{
    uint64_t n = 0;
    struct bytes run = p->level[e->depth].run;
    size_t at = p->level[e->depth].at;
    for (; n < count && at < run.size; n++) at = entry_read(run, at).end;
    e->rows->entry_bytes -= (int64_t)(at - p->level[e->depth].at);
    splice(e, p, e->depth, at - p->level[e->depth].at, (struct bytes){0});
    return n;
}

/* The average size says little about a map if most entries belong to the other maps. A removal then
 * reads its leaves to learn their size, unless that would be expensive. */
static bool should_read_leaves(const struct counted_map *e, uint64_t count)
{
    enum { ENTRIES_MAX = 256, BYTES_MAX = 4 << 20 };
    if (!count || count > ENTRIES_MAX || e->rows->entries <= 2 * (int64_t)e->count) return false;
    return e->rows->entry_bytes / (int64_t)e->count <= BYTES_MAX / (int64_t)count;
}

/* Updates the tree above the cursor's leaf, which has lost `n` entries. */
static bool finish_removal(struct counted_map *e, struct counted_map_cursor *p, uint64_t n)
{
    e->count -= n;
    e->rows->entries -= (int64_t)n;
    unsigned above = e->depth; /* an empty leaf's parent entry is removed, not recounted */
    if (above && !p->level[e->depth].run.size) above--;
    for (unsigned l = 0; l < above; l++) recount(e, p, l, -(int64_t)n);
    return rebalance(e, p);
}

bool counted_map_remove_at(struct counted_map *e, struct counted_map_cursor *p)
{
    if (!view_work(e->rows->view, CHANGE_NS)) return false;
    bool had_separator = separator_level(e, p) >= 0;
    uint64_t rank = p->rank, n = remove_from_leaf(e, p, 1);
    ASSERT(n == 1);
    return finish_removal(e, p, n) && (!had_separator || renew_separator(e, rank));
}

/* Call when a removal of `count` more entries has failed. Returns false. */
static bool removal_read_ahead(struct counted_map *e, uint64_t from, uint64_t count, bool leaves)
{
    if (e->depth)
        counted_map_read_ranks(
            e, (struct rank_range){from, from + count, e->depth - (leaves ? 0u : 1u)});
    return false;
}

bool counted_map_remove(struct counted_map *e, uint64_t from, uint64_t count)
{
    struct counted_map_cursor p;
    ASSERT(from + count <= e->count);
    bool reads = should_read_leaves(e, count), had_separator = false;
    while (count) {
        if (!view_work(e->rows->view, CHANGE_NS)) return false;
        uint64_t n = reads ? 0 : remove_whole_leaf(e, &p, from, count);
        if (!n && counted_map_at(e, from, &p)) n = remove_from_leaf(e, &p, count);
        if (!n) return removal_read_ahead(e, from, count, reads);
        had_separator |= separator_level(e, &p) >= 0;
        if (!finish_removal(e, &p, n)) return false;
        count -= n;
    }
    return !had_separator || renew_separator(e, from);
}

/* ---- invariant checks ---- */

struct bounds {
    struct bytes from, to;
    bool has_upper; /* false if `to` is unused */
};

static bool key_is_valid(struct bytes key, struct bytes last, bool first, const struct bounds *in)
{
    if (key.size == 0 && last.size == 0) return true; /* the map is a sequence */
    return (first || bytes_compare(last, key) < 0) && bytes_compare(key, in->from) >= 0 &&
           (!in->has_upper || bytes_compare(key, in->to) < 0);
}

static bool has_prefix(struct bytes key, struct bytes prefix)
{
    return prefix.size <= key.size && bytes_equal(bytes_of(key.data, prefix.size), prefix);
}

/* Checks a run and its subtree. Returns false after a cache miss or if an invariant is violated. */
static bool run_is_valid(struct counted_map *e, struct bytes run, unsigned l,
                         const struct bounds *in, uint64_t count, uint64_t *runs)
{
    struct bytes last = {0};
    uint64_t counted = 0;
    size_t max = l < e->depth ? COUNTED_MAP_INNER_BYTES + 64
                              : COUNTED_MAP_LEAF_BYTES; /* 64: slack for counts that grew */
    if (run.size > max &&
        entries_in(run, 2 * CHILDREN_MIN) >= (l < e->depth ? 2 * CHILDREN_MIN : 2))
        return false;
    for (size_t at = 0; at < run.size;) {
        struct entry x = entry_read(run, at);
        bool first = at == 0;
        at = x.end;
        if (l < e->depth && first && x.key.size) return false;
        if (l < e->depth && first) x.key = in->from;
        if (first && !has_prefix(x.key, in->from)) return false;
        if (!key_is_valid(x.key, last, first, in)) return false;
        last = x.key;
        if (l == e->depth) {
            counted++;
            continue;
        }
        struct child_ref b = child_ref_read(x.value);
        struct bounds inner = {x.key, in->to, in->has_upper};
        struct bytes under;
        struct buf *copy;
        if (at < run.size) {
            inner.to = entry_read(run, at).key;
            inner.has_upper = true;
        }
        if (!counted_map_run_load(e, b.id, &under, &copy) || !under.size) return false;
        if (!run_is_valid(e, under, l + 1, &inner, b.count, runs)) return false;
        ++*runs;
        counted += b.count;
    }
    return counted == count;
}

bool counted_map_is_valid(struct counted_map *e, uint64_t *runs)
{
    struct bounds all = {0};
    *runs = 0;
    return run_is_valid(e, e->root, 0, &all, e->count, runs);
}
