#include "ext/bloom/filter.h"

#include "base/assert.h"
#include "base/hash.h"
#include "redis/encoding/change.h"

#define PAGE_BITS       (BLOOM_PAGE * 8)
#define HEADER_ROW      0
#define PAGE_ROW(page)  (2 * (page) + 2)
#define DELTA_ROW(page) (2 * (page) + 3)
#define ITEM_NS         100 /* for the hash and the reply of an item */
#define PROBE_NS        20  /* without its rows, which a cached or an empty page does not have */
#define PAGE_NS         500 /* for each page of a long read or write, including its row */

/* ---- rows ---- */

/* The result is valid until the next call. */
static struct bytes row_key(struct bloom_filter *f, uint64_t number)
{
    uint32_t name = __builtin_bswap32((uint32_t)number);
    memcpy(f->row + KEYS_SUB_HEAD, &name, sizeof name);
    return bytes_of(f->row, sizeof f->row);
}

static uint32_t row_number(const uint8_t *name)
{
    return (uint32_t)be16_get(name) << 16 | be16_get(name + 2);
}

/* Returns the row, or nothing if it is absent. After a cache miss, also sets *missed. */
static struct bytes row_get(struct bloom_filter *f, uint64_t number, bool *missed)
{
    struct bytes value;
    if (view_get(f->view, row_key(f, number), &value) != VIEW_MISS) return value;
    *missed = true;
    (void)lookahead_continue(f->view, &f->ahead);
    return (struct bytes){0};
}

static struct bytes page_get(struct bloom_filter *f, uint64_t page, bool *missed)
{
    return page < f->pages_end ? row_get(f, PAGE_ROW(page), missed) : (struct bytes){0};
}

static struct bytes delta_get(struct bloom_filter *f, uint64_t page, bool *missed)
{
    return f->has_deltas ? row_get(f, DELTA_ROW(page), missed) : (struct bytes){0};
}

uint64_t bloom_rows_end(const struct bloom_filter *f)
{
    uint64_t pages = (bloom_header_array_bytes(bloom_header_of(f)) + BLOOM_PAGE - 1) / BLOOM_PAGE;
    return PAGE_ROW(f->has_deltas ? pages : f->pages_end);
}

static bool has_missed(const struct bloom_filter *f)
{
    return f->ahead.active || f->view->missed;
}

static unsigned delta_at(struct bytes delta, size_t offset)
{
    return (delta.data[offset] | delta.data[offset + 1] << 8) % PAGE_BITS;
}

static bool delta_has(struct bytes delta, unsigned bit)
{
    for (size_t i = 0; i + 1 < delta.size; i += 2)
        if (delta_at(delta, i) == bit) return true;
    return false;
}

static bool page_has(struct bytes page, unsigned bit)
{
    return bit / 8 < page.size && page.data[bit / 8] >> bit % 8 & 1;
}

static void apply_delta(uint8_t page[BLOOM_PAGE], struct bytes delta)
{
    for (size_t i = 0; i + 1 < delta.size; i += 2)
        page[delta_at(delta, i) / 8] |= (uint8_t)(1 << delta_at(delta, i) % 8);
}

static void apply_page(uint8_t page[BLOOM_PAGE], struct bytes stored)
{
    ASSERT(stored.size <= BLOOM_PAGE);
    if (stored.size) memcpy(page, stored.data, stored.size);
}

static void page_put(struct bloom_filter *f, uint64_t page, const uint8_t bytes[BLOOM_PAGE])
{
    size_t size = BLOOM_PAGE;
    while (size && !bytes[size - 1]) size--;
    if (!size) return;
    view_put(f->view, row_key(f, PAGE_ROW(page)), bytes_of(bytes, size));
    f->pages_end = u64_max(f->pages_end, page + 1);
}

/* ---- the key ---- */

static void begin(struct bloom_filter *f)
{
    struct buf row = {f->row, 0, sizeof f->row};
    keys_sub(&row, f->o.slot, f->o.objid, (struct bytes){0});
}

static void count_items(struct bloom_filter *f, uint64_t items)
{
    struct bloom_header *h = (void *)f->header.data;
    h->items += items;
    h->part[h->parts - 1].items += items;
    f->added += items;
}

bool bloom_open(struct view *v, const struct object *o, struct bloom_filter *f)
{
    struct reader r = reader_of(o->string);
    struct bytes header;
    *f = (struct bloom_filter){.view = v, .original = *o, .o = *o};
    f->version = f->old_version = reader_u64(&r);
    uint64_t added = reader_varint(&r);
    f->pages_end = reader_varint(&r);
    f->has_deltas = reader_varint(&r);
    begin(f);
    if (view_get(v, row_key(f, HEADER_ROW), &header) == VIEW_MISS) return false;
    const struct bloom_header *h = (const void *)header.data;
    ASSERT(header.size > sizeof *h && header.size == bloom_header_bytes(h).size);
    f->header = buf_copy(header);
    count_items(f, added);
    return true;
}

void bloom_create(struct view *v, const struct object *o, struct bytes header,
                  struct bloom_filter *f)
{
    *f =
        (struct bloom_filter){v, *o, *o, buf_copy(header), .header_changed = true, .changed = true};
    f->o.type = OBJECT_BLOOM;
    f->o.maps = true;
    f->o.count = 1;
    f->o.objid = view_new_objid(v);
    f->version = f->old_version = view_hash_seed(v);
    begin(f);
}

static void put_key(struct bloom_filter *f, struct bytes redo)
{
    SCOPED_BUF state = {0};
    if (f->header_changed) view_put(f->view, row_key(f, HEADER_ROW), buf_bytes(&f->header));
    buf_u64(&state, f->version);
    buf_varint(&state, f->header_changed ? 0 : f->added);
    buf_varint(&state, f->pages_end);
    buf_varint(&state, f->has_deltas);
    f->o.string = buf_bytes(&state);
    f->o.element_bytes = f->header.size + bloom_header_array_bytes(bloom_header_of(f));
    object_put_collection(f->view, &f->original, &f->o);
    if (change_needs_redo(f->view, &f->original)) change_describe_redo(f->view, &f->original, redo);
}

void bloom_end(struct bloom_filter *f, struct bytes redo)
{
    lookahead_end(f->view, &f->ahead);
    if (f->changed && !f->view->missed) put_key(f, redo);
    if (f->new_bits.size && !f->view->missed)
        bloom_cache_advance(f->view, &f->o, f->old_version, f->version, buf_bytes(&f->new_bits));
    buf_deinit(&f->new_bits);
    buf_deinit(&f->header);
}

/* ---- items ---- */

static void read_page_rows(struct bloom_filter *f, uint64_t page, uint8_t out[BLOOM_PAGE],
                           bool *missed)
{
    memset(out, 0, BLOOM_PAGE);
    apply_page(out, page_get(f, page, missed));
    apply_delta(out, delta_get(f, page, missed));
}

/* `bit` is a position in the array. After a cache miss, it counts as set. */
static bool bit_is_set(struct bloom_filter *f, uint64_t bit, bool *missed)
{
    uint64_t page = bit / PAGE_BITS;
    unsigned at = bit % PAGE_BITS;
    if (!f->cached)
        return page_has(page_get(f, page, missed), at) ||
               delta_has(delta_get(f, page, missed), at) || *missed;
    uint8_t read[BLOOM_PAGE];
    const uint8_t *bytes = bloom_cache_get(f->cached, page);
    if (!bytes) read_page_rows(f, page, read, missed);
    if (!bytes && !*missed) bloom_cache_put(f->cached, page, read);
    return page_has(bytes_of(bytes ? bytes : read, BLOOM_PAGE), at) || *missed;
}

/* Most absent items fail an early probe. After a cache miss, this therefore looks ahead at only
 * about as many probes as have succeeded, and then returns false. */
static bool part_has(struct bloom_filter *f, const struct bloom_part *p, uint64_t first_bit,
                     struct bloom_hash hash)
{
    bool missed = false;
    for (uint32_t i = 0, end = p->hashes; i < end; i++) {
        bool had_missed = missed;
        if (!view_work(f->view, PROBE_NS)) return false;
        if (!bit_is_set(f, first_bit + bloom_probe(p, hash, i), &missed)) return false;
        if (missed && !had_missed && 2 * i + 2 < end) end = 2 * i + 2;
    }
    return !missed;
}

/* The last part is the largest, so the search starts there. */
static bool has_hash(struct bloom_filter *f, struct bloom_hash hash)
{
    const struct bloom_header *h = bloom_header_of(f);
    uint64_t start = bloom_header_array_bytes(h);
    for (uint32_t i = h->parts; i-- && !f->view->missed;)
        if (part_has(f, &h->part[i], 8 * (start -= h->part[i].bytes), hash)) return true;
    return false;
}

bool bloom_has(struct bloom_filter *f, struct bytes item)
{
    /* A step of an enclosing lookahead may have left writes that no version describes. */
    if (!f->cached && !f->view->miss.ahead.active)
        f->cached = bloom_cache_open(f->view, &f->o, f->version);
    return view_work(f->view, item.size + ITEM_NS) && has_hash(f, bloom_hash_of(item));
}

static void set_bit(struct bloom_filter *f, uint64_t bit)
{
    uint64_t page = bit / PAGE_BITS;
    unsigned at = bit % PAGE_BITS;
    uint8_t grown[2 * BLOOM_DELTA_BITS + 2];
    bool missed = false;
    struct bytes stored = page_get(f, page, &missed);
    if (page_has(stored, at)) return;
    struct bytes delta = delta_get(f, page, &missed);
    if (has_missed(f) || delta_has(delta, at)) return;

    ASSERT(delta.size + 2 <= sizeof grown);
    if (delta.size) memcpy(grown, delta.data, delta.size);
    grown[delta.size] = (uint8_t)at, grown[delta.size + 1] = (uint8_t)(at >> 8);
    delta = bytes_of(grown, delta.size + 2);
    f->has_deltas = true;
    f->version = hash_mix(f->version) + bit;
    if (f->view->features) buf_u64(&f->new_bits, bit);
    if (delta.size < sizeof grown) return view_put(f->view, row_key(f, DELTA_ROW(page)), delta);

    uint8_t merged[BLOOM_PAGE] = {0};
    apply_page(merged, stored);
    apply_delta(merged, delta);
    page_put(f, page, merged);
    view_del(f->view, row_key(f, DELTA_ROW(page)));
}

static bool grow(struct bloom_filter *f)
{
    const struct bloom_header *h = bloom_header_of(f);
    struct bloom_part last = h->part[h->parts - 1];
    uint64_t capacity;
    if (__builtin_mul_overflow(last.capacity, (uint64_t)h->expansion, &capacity) ||
        !view_work(f->view, 4 * f->header.size) ||
        !bloom_header_add_part(&f->header, capacity, last.error / 2))
        return false;
    return f->header_changed = true;
}

enum bloom_added bloom_add(struct bloom_filter *f, struct bytes item)
{
    struct bloom_hash hash = bloom_hash_of(item);
    if (!view_work(f->view, item.size) || has_hash(f, hash)) return BLOOM_PRESENT;
    const struct bloom_header *h = bloom_header_of(f);
    if (h->part[h->parts - 1].items >= h->part[h->parts - 1].capacity) {
        if (h->options & BLOOM_NONSCALING) return BLOOM_FULL;
        if (!grow(f)) return BLOOM_TOO_LARGE;
        h = bloom_header_of(f);
    }
    const struct bloom_part *last = &h->part[h->parts - 1];
    uint64_t first_bit = 8 * (bloom_header_array_bytes(h) - last->bytes);
    for (uint32_t i = 0; i < last->hashes && !f->view->missed; i++)
        set_bit(f, first_bit + bloom_probe(last, hash, i));
    count_items(f, 1);
    f->changed = true;
    return BLOOM_ADDED;
}

/* ---- ranges of the array ---- */

/* Visits the rows of the pages that overlap the array's bytes [from, to). */
static void each_row(struct bloom_filter *f, uint64_t from, uint64_t to, view_each *each, void *ctx)
{
    uint8_t lo[sizeof f->row];
    if (!f->has_deltas) to = u64_min(to, f->pages_end * BLOOM_PAGE);
    if (from >= to) return;
    memcpy(lo, row_key(f, PAGE_ROW(from / BLOOM_PAGE)).data, sizeof lo);
    (void)view_range(f->view, bytes_of(lo, sizeof lo),
                     row_key(f, PAGE_ROW((to - 1) / BLOOM_PAGE + 1)), false, each, ctx);
}

struct page_walk {
    bloom_page_fn *each;
    void *ctx;
    bool has_page; /* `bytes` has not been passed on yet */
    uint64_t page;
    uint8_t bytes[BLOOM_PAGE];
};

static bool walk_flush(struct page_walk *w)
{
    bool goes_on = !w->has_page || w->each(w->ctx, w->page * BLOOM_PAGE, w->bytes);
    w->has_page = false;
    memset(w->bytes, 0, sizeof w->bytes);
    return goes_on;
}

static bool walk_row(void *ctx, struct bytes key, struct bytes value)
{
    struct page_walk *w = ctx;
    ASSERT(key.size == KEYS_SUB_HEAD + 4);
    uint64_t number = row_number(key.data + KEYS_SUB_HEAD), page = number / 2 - 1;
    if (page != w->page && !walk_flush(w)) return false;
    w->page = page;
    w->has_page = true;
    (number == PAGE_ROW(page) ? apply_page : apply_delta)(w->bytes, value);
    return true;
}

void bloom_each_page(struct bloom_filter *f, uint64_t from, uint64_t to, bloom_page_fn *each,
                     void *ctx)
{
    struct page_walk w = {each, ctx};
    each_row(f, from, to, walk_row, &w);
    if (!f->view->missed) (void)walk_flush(&w);
}

struct reading {
    uint8_t *out;
    uint64_t from, to;
};

static bool read_page(void *ctx, uint64_t at, const uint8_t page[BLOOM_PAGE])
{
    const struct reading *r = ctx;
    uint64_t from = u64_max(at, r->from), to = u64_min(at + BLOOM_PAGE, r->to);
    memcpy(r->out + (from - r->from), page + (from - at), to - from);
    return true;
}

void bloom_read(struct bloom_filter *f, uint64_t from, size_t size, struct buf *out)
{
    if (!size || !view_work(f->view, size / BLOOM_PAGE * PAGE_NS)) return;
    struct reading r = {memset(buf_reserve(out, size), 0, size), from, from + size};
    bloom_each_page(f, r.from, r.to, read_page, &r);
    out->size += size;
}

static bool list_row(void *numbers, struct bytes key, struct bytes value)
{
    (void)value;
    buf_u32(numbers, row_number(key.data + KEYS_SUB_HEAD));
    return true;
}

void bloom_write(struct bloom_filter *f, uint64_t at, struct bytes bytes)
{
    if (!bytes.size || !view_work(f->view, bytes.size / BLOOM_PAGE * PAGE_NS)) return;
    uint64_t end = at + bytes.size, first = at / BLOOM_PAGE, last = (end - 1) / BLOOM_PAGE;
    uint8_t edge[2][BLOOM_PAGE], page[BLOOM_PAGE];
    bool missed;
    SCOPED_BUF old = {0};
    read_page_rows(f, first, edge[0], &missed);
    read_page_rows(f, last, edge[1], &missed);
    if (has_missed(f)) return;
    /* A filter that is loaded in order has no old rows, except for one shared page. */
    if (!f->has_deltas && f->pages_end == first + 1)
        buf_u32(&old, (uint32_t)PAGE_ROW(first));
    else
        each_row(f, at, end, list_row, &old);

    for (struct reader r = reader_of(buf_bytes(&old)); reader_remaining(&r) && !f->view->missed;)
        view_del(f->view, row_key(f, reader_u32(&r)));
    for (uint64_t n = first; n <= last && !f->view->missed; n++) {
        uint64_t start = n * BLOOM_PAGE, from = u64_max(start, at),
                 to = u64_min(start + BLOOM_PAGE, end);
        memcpy(page, edge[n != first], BLOOM_PAGE);
        memcpy(page + (from - start), bytes.data + (from - at), to - from);
        page_put(f, n, page);
    }
    f->version = hash64_numbered(bytes, hash_mix(f->version) - at - 1);
    f->changed = true;
}

/* ---- backups ---- */

bool bloom_inline_is_valid(struct bytes value)
{
    struct reader r = reader_of(value);
    (void)reader_u64(&r);
    (void)reader_bounded(&r, INT64_MAX / 2);
    (void)reader_bounded(&r, BLOOM_BYTES_MAX / BLOOM_PAGE);
    (void)reader_bounded(&r, 1);
    return !r.bad && !reader_remaining(&r);
}

bool bloom_row_is_valid(unsigned map, struct bytes name, struct bytes value)
{
    (void)map;
    if (name.size != 4 || !value.size) return false;
    uint32_t number = row_number(name.data);
    if (number < PAGE_ROW(0)) return number == HEADER_ROW && !bloom_header_check(value);
    return number % 2 ? value.size % 2 == 0 && value.size / 2 <= BLOOM_DELTA_BITS
                      : value.size <= BLOOM_PAGE;
}
