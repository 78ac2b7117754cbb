#include "store/layers.h"

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "store/cache.h"
#include "store/fetch.h"
#include "store/merge_iter.h"
#include "store/ranges.h"
#include "store/memtable.h"

#include <errno.h>
#include <stdlib.h>

#define ALL_VERSIONS UINT64_MAX

/* A key range of the memtable being flushed, with the record to store for it. It is the group's own
 * range or one that a split has removed. A merge adds a part with only a record. */
struct part {
    struct buf lo, hi;
    bool wiped;       /* The flush deletes the engine's existing data in this range. */
    uint64_t cleared; /* The classes whose existing data it deletes. */
    bool has_holes;   /* Only for a range that a split has removed. */
    struct buf record_key, record;
};

struct parts {
    struct part *list;
    size_t count;
};

/* The state of a flush, which a pool thread uses while it ingests the immutable memtable. */
struct flush {
    struct io_work work;
    bool running;
    /* The applied position of the immutable memtable; after success, that of the engine. */
    uint64_t position;
    bool has_fill;
    struct parts parts; /* The split-off ranges and the group's own range, sorted by record key. */
    size_t part_at;     /* Index of the next record to yield. */
    struct engine_source source;
    struct engine_range *wipe;  /* The wiped parts and the trashed prefixes. */
    struct range_set discarded; /* A copy for the pool thread. */
    struct ranges trash;
    size_t trash_at;
    struct memtable_cursor cursor;
    int error;
    struct cache_warmer warmer; /* Reuses the cursor after the ingestion. */
};

struct layers {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    bool owns_cache; /* A private cache of size 0, which only keeps borrowed values alive. */
    struct buf lo, hi, applied_key;
    const struct clear_scheme *scheme;
    void (*flushed)(void *ctx, uint64_t position, int error);
    void *ctx;

    uint64_t applied;
    struct memtable *memtable;
    struct parts split_parts; /* Splits and merges since the active memtable was started. */
    /* The memtable being flushed, or NULL. It has no pending writes. */
    struct memtable *immutable;
    struct flush flush;
    struct range_set holes;
    struct range_set discarded, newly_discarded; /* In both memtables, and in the active one. */
    bool has_fill;      /* layers_fill was called since the active memtable was started. */
    struct buf record;  /* The applied record that the engine holds. */
    struct buf scratch; /* Buffer for a value read from the engine before it is cached. */
};

static void layers_parts_free(struct parts *p)
{
    for (size_t i = 0; i < p->count; i++) {
        buf_deinit(&p->list[i].lo);
        buf_deinit(&p->list[i].hi);
        buf_deinit(&p->list[i].record_key);
        buf_deinit(&p->list[i].record);
    }
    mem_free(p->list);
    *p = (struct parts){0};
}

/* The part has the wipes and clears that `t` has now. `t` is NULL for a part without keys. */
static void layers_parts_add(struct parts *p, const struct buf *lo, const struct buf *hi,
                             const struct memtable *t, struct bytes record_key, struct bytes record)
{
    p->list = mem_realloc(p->list, (p->count + 1) * sizeof *p->list);
    struct part *part = &p->list[p->count++];
    *part = (struct part){.wiped = t && memtable_last_wipe(t, ALL_VERSIONS),
                          .cleared = t ? memtable_cleared(t, ALL_VERSIONS, NULL) : 0};
    buf_append_bytes(&part->lo, buf_bytes(lo));
    buf_append_bytes(&part->hi, buf_bytes(hi));
    buf_append_bytes(&part->record_key, record_key);
    buf_append_bytes(&part->record, record);
}

struct layers *layers_new(const struct layers_options *o)
{
    ASSERT(o->hi.size > 0 && bytes_compare(o->lo, o->hi) < 0 &&
           bytes_compare(o->hi, o->applied_key) <= 0);
    struct layers *s = mem_zalloc(sizeof *s);
    s->io = o->io;
    s->engine = o->engine;
    s->cache = o->cache ? o->cache : value_cache_new(0);
    s->owns_cache = !o->cache;
    buf_append_bytes(&s->lo, o->lo);
    buf_append_bytes(&s->hi, o->hi);
    buf_append_bytes(&s->applied_key, o->applied_key);
    buf_append_bytes(&s->record, o->record);
    s->scheme = o->scheme;
    s->flushed = o->flushed;
    s->ctx = o->ctx;
    s->memtable = memtable_new(0);
    list_init(&s->flush.warmer.link);
    cache_invalidate_range(s->cache, o->lo, o->hi);
    return s;
}

void layers_free(struct layers *s)
{
    if (!s) return;
    list_remove(&s->flush.warmer.link);
    memtable_free(s->memtable);
    memtable_free(s->immutable);
    if (s->owns_cache) value_cache_free(s->cache);
    ranges_deinit(&s->flush.trash);
    mem_free(s->flush.wipe);
    layers_parts_free(&s->flush.parts);
    layers_parts_free(&s->split_parts);
    range_set_deinit(&s->holes), range_set_deinit(&s->flush.discarded);
    range_set_deinit(&s->discarded), range_set_deinit(&s->newly_discarded);
    buf_deinit(&s->record);
    buf_deinit(&s->lo);
    buf_deinit(&s->hi);
    buf_deinit(&s->applied_key);
    buf_deinit(&s->scratch);
    mem_free(s);
}

enum engine_result layers_flushed_record(struct layers *s, struct buf *record)
{
    return engine_get(s->engine, buf_bytes(&s->applied_key), true, record);
}

struct bytes layers_record(const struct layers *s)
{
    return buf_bytes(&s->record);
}

void layers_get_backend(const struct layers *s, struct io **io, struct engine **engine)
{
    *io = s->io;
    *engine = s->engine;
}

static bool in_range(const struct layers *s, struct bytes key)
{
    return bytes_compare(buf_bytes(&s->lo), key) <= 0 && bytes_compare(key, buf_bytes(&s->hi)) < 0;
}

/* ---- reading ---- */

/* Returns true if a wipe or a clear in this memtable hides the key in the older layers, and then
 * sets *position to its log position. */
static bool is_hidden_by(const struct layers *s, const struct memtable *t, struct bytes key,
                         uint64_t *position)
{
    *position = memtable_last_wipe(t, ALL_VERSIONS);
    return *position || clear_covers(s->scheme, memtable_cleared(t, ALL_VERSIONS, position), key);
}

/* Looks a key up in the memtables. A wipe or clear counts as a deletion. MEMTABLE_NONE means that
 * the engine must be read. */
static enum memtable_result layers_lookup(const struct layers *s, struct bytes key,
                                          struct bytes *value, uint64_t *position)
{
    const struct memtable *layer[] = {s->memtable, s->immutable};
    for (int i = 0; i < 2 && layer[i]; i++) {
        enum memtable_result found = memtable_get(layer[i], key, value, position);
        if (found != MEMTABLE_NONE) return found;
        if (is_hidden_by(s, layer[i], key, position)) return MEMTABLE_DELETED;
    }
    *position = 0;
    return MEMTABLE_NONE;
}

/* Reads a key from the value cache, or else from the engine. */
static enum engine_result layers_get_engine(struct layers *s, struct bytes key,
                                            enum layers_read_mode mode, struct bytes *value)
{
    if (s->holes.count && range_set_covers(&s->holes, key)) return ENGINE_E_IO;
    if (s->discarded.count && range_set_covers(&s->discarded, key)) return ENGINE_E_IO;
    switch (cache_get(s->cache, key, value)) {
    case CACHE_VALUE: return ENGINE_FOUND;
    case CACHE_ABSENT: return ENGINE_ABSENT;
    case CACHE_NONE: break;
    }
    struct fetch_state *fetches = cache_fetch_state(s->cache);
    bool first = mode == LAYERS_READ_FIRST_ATTEMPT;
    if (first && fetch_skips_lookup(fetches)) return ENGINE_MISS;
    bool blocks = mode == LAYERS_READ_BLOCKING;
    enum engine_result result =
        !blocks && s->engine->ops->get_paged && fetch_admits_paged_read(fetches)
            ? s->engine->ops->get_paged(s->engine, key, &s->scratch)
            : engine_get(s->engine, key, blocks, &s->scratch);
    if (first) fetch_note_lookup(fetches, result == ENGINE_MISS);
    if (result == ENGINE_FOUND || result == ENGINE_ABSENT) {
        struct bytes kept =
            cache_fill(s->cache, key, buf_bytes(&s->scratch), result == ENGINE_ABSENT);
        if (result == ENGINE_FOUND) *value = kept;
    }
    if (s->scratch.capacity > 1u << 16)
        buf_deinit(&s->scratch); /* Do not keep the memory of one large value forever. */
    return result;
}

enum engine_result layers_read(struct layers *s, struct bytes key, enum layers_read_mode mode,
                               struct bytes *value, uint64_t *position)
{
    *value = (struct bytes){0};
    switch (layers_lookup(s, key, value, position)) {
    case MEMTABLE_VALUE: return ENGINE_FOUND;
    case MEMTABLE_DELETED: return ENGINE_ABSENT;
    case MEMTABLE_NONE: break;
    }
    return layers_get_engine(s, key, mode, value);
}

/* Adds all layers that are visible at position `upto` to the iterator. */
static void layers_merge_add_layers(const struct layers *s, struct merge_iter *m, uint64_t upto,
                                    bool block)
{
    merge_iter_add_memtable(m, s->memtable, upto);
    if (memtable_last_wipe(s->memtable, upto)) return;
    merge_iter_hide(m, s->scheme, memtable_cleared(s->memtable, upto, NULL));
    if (s->immutable) {
        merge_iter_add_memtable(m, s->immutable, upto);
        if (memtable_last_wipe(s->immutable, upto)) return;
        merge_iter_hide(m, s->scheme, memtable_cleared(s->immutable, upto, NULL));
    }
    merge_iter_add_engine(m, s->engine, NULL, block);
}

/* Ends a new iterator at the first hole in its direction. Returns the result for reaching its end.
 */
static enum engine_result layers_merge_stop_at_hole(struct merge_iter *m,
                                                    const struct range_set *holes)
{
    struct engine_range range = {m->lo, m->hi};
    if (!range_set_stop_at(holes, &range, m->reverse)) return ENGINE_ABSENT;
    m->lo = range.lo;
    m->hi = range.hi;
    return ENGINE_E_IO;
}

/* Calls `each` for the iterator's rows, then releases the iterator. */
static enum engine_result
layers_merge_visit(struct merge_iter *m, enum engine_result at_end,
                   bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct bytes key, value;
    enum engine_result result;
    while ((result = merge_iter_next(m, &key, &value)) == ENGINE_FOUND)
        if (!each(ctx, key, value)) break;
    merge_iter_deinit(m);
    return result == ENGINE_ABSENT ? at_end : result;
}

/* Like layers_range, with the range and direction taken from the initialized iterator `m`. */
static enum engine_result
layers_visit(struct layers *s, struct merge_iter *m, uint64_t upto, bool block,
             bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    ASSERT(m->hi.size > 0);
    enum engine_result at_end = layers_merge_stop_at_hole(m, &s->holes);
    if (layers_merge_stop_at_hole(m, &s->discarded) == ENGINE_E_IO) at_end = ENGINE_E_IO;
    if (bytes_compare(m->lo, m->hi) >= 0) return at_end;
    layers_merge_add_layers(s, m, upto, block);
    return layers_merge_visit(m, at_end, each, ctx);
}

enum engine_result layers_range(struct layers *s, struct bytes lo, struct bytes hi, bool reverse,
                                bool block,
                                bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, lo, hi, reverse);
    return layers_visit(s, &m, ALL_VERSIONS, block, each, ctx);
}

enum engine_result
layers_range_applied(struct layers *s, struct bytes lo, struct bytes hi, bool block,
                     bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, lo, hi, false);
    return layers_visit(s, &m, s->applied, block, each, ctx);
}

enum engine_result
layers_range_salvaged(struct layers *s, struct engine_range range,
                      bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct merge_iter m;
    struct bytes key, value;
    enum engine_result result;
    merge_iter_init(&m, range.lo, range.hi, false);
    merge_iter_add_memtable(&m, s->memtable, ALL_VERSIONS);
    if (s->immutable) merge_iter_add_memtable(&m, s->immutable, ALL_VERSIONS);
    merge_iter_add_salvaged(&m, s->engine);
    while ((result = merge_iter_next(&m, &key, &value)) == ENGINE_FOUND)
        if (layers_get(s, key, true, &value) == ENGINE_FOUND && !each(ctx, key, value)) break;
    merge_iter_deinit(&m);
    return result;
}

/* ---- pins ---- */

struct layers_pin {
    struct engine *engine;
    struct engine_snapshot *snap;
    struct memtable *memtable, *immutable; /* Either may be NULL. */
    bool copied;                           /* `memtable` is a private copy. */
    bool wiped[2];       /* A wipe in `memtable` [0] or `immutable` [1] hides the older layers. */
    uint64_t cleared[2]; /* The classes that these memtables hide in the older layers. */
    const struct clear_scheme *scheme;
    uint64_t upto;
    struct range_set holes;
};

struct layers_pin *layers_pin_new(struct layers *s)
{
    struct layers_pin *p = mem_alloc(sizeof *p);
    *p = (struct layers_pin){.engine = s->engine, .upto = s->applied, .immutable = s->immutable};
    if (memtable_has_applied(s->memtable)) p->memtable = s->memtable;
    if (p->memtable) memtable_pin(p->memtable, p->upto);
    if (p->immutable) memtable_pin(p->immutable, p->upto);
    p->wiped[0] = p->memtable && memtable_last_wipe(p->memtable, p->upto);
    p->wiped[1] = p->immutable && memtable_last_wipe(p->immutable, p->upto);
    p->cleared[0] = p->memtable ? memtable_cleared(p->memtable, p->upto, NULL) : 0;
    p->cleared[1] = p->immutable ? memtable_cleared(p->immutable, p->upto, NULL) : 0;
    p->scheme = s->scheme;
    range_set_add_all(&p->holes, &s->holes), range_set_add_all(&p->holes, &s->discarded);
    p->snap = engine_snapshot_new(s->engine);
    return p;
}

void layers_pin_free(struct layers_pin *p)
{
    if (!p) return;
    if (p->copied)
        memtable_free(p->memtable);
    else if (p->memtable)
        memtable_unpin(p->memtable, p->upto);
    if (p->immutable) memtable_unpin(p->immutable, p->upto);
    engine_snapshot_free(p->engine, p->snap);
    range_set_deinit(&p->holes);
    mem_free(p);
}

/* Returns an immutable copy of the versions that are visible at position `upto`. The memtable must
 * have no wipe. */
static struct memtable *memtable_copy(const struct memtable *t, uint64_t upto)
{
    struct memtable *copy = memtable_new(0);
    struct memtable_cursor c;
    struct bytes key, value;
    enum memtable_result found;
    memtable_seek(t, (struct bytes){0}, upto, &c);
    while ((found = memtable_next(&c, &key, &value)) != MEMTABLE_NONE) {
        if (found == MEMTABLE_VALUE)
            memtable_put(copy, upto, key, value);
        else
            memtable_del(copy, upto, key);
    }
    memtable_set_applied(copy, upto);
    memtable_freeze(copy);
    return copy;
}

bool layers_pin_detach(struct layers_pin *p)
{
    if (!p->memtable || memtable_is_frozen(p->memtable)) return true;
    if (memtable_bytes(p->memtable) > LAYERS_PIN_COPY_MAX || p->wiped[0]) return false;
    struct memtable *copy = memtable_copy(p->memtable, p->upto);
    memtable_unpin(p->memtable, p->upto);
    p->memtable = copy;
    p->copied = true;
    return true;
}

/* Returns false if a wipe hides the engine. */
static bool pin_merge_memtables(const struct layers_pin *p, struct merge_iter *m)
{
    const struct memtable *layer[] = {p->memtable, p->immutable};
    for (int i = 0; i < 2; i++) {
        if (!layer[i]) continue;
        merge_iter_add_pinned(m, layer[i], p->upto);
        if (p->wiped[i]) return false;
        merge_iter_hide(m, p->scheme, p->cleared[i]);
    }
    return true;
}

enum engine_result
layers_pin_fetch_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                       bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, lo, hi, false);
    enum engine_result at_end = layers_merge_stop_at_hole(&m, &p->holes);
    if (bytes_compare(m.lo, m.hi) >= 0) return at_end;
    if (pin_merge_memtables(p, &m)) merge_iter_add_engine(&m, p->engine, NULL, true);
    return layers_merge_visit(&m, at_end, each, ctx);
}

enum engine_result layers_pin_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, lo, hi, false);
    enum engine_result at_end = layers_merge_stop_at_hole(&m, &p->holes);
    if (bytes_compare(m.lo, m.hi) >= 0) return at_end;
    if (pin_merge_memtables(p, &m)) merge_iter_add_snapshot(&m, p->engine, p->snap);
    return layers_merge_visit(&m, at_end, each, ctx);
}

enum engine_result
layers_pin_lookup_range(const struct layers_pin *p, struct bytes lo, struct bytes hi, bool reverse,
                        bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, lo, hi, reverse);
    enum engine_result at_end = layers_merge_stop_at_hole(&m, &p->holes);
    if (bytes_compare(m.lo, m.hi) >= 0) return at_end;
    if (pin_merge_memtables(p, &m)) merge_iter_add_engine(&m, p->engine, p->snap, true);
    return layers_merge_visit(&m, at_end, each, ctx);
}

static enum engine_result pin_get_engine(const struct layers_pin *p, struct engine_iter **scan,
                                         struct bytes lo, struct bytes hi, struct bytes key,
                                         struct bytes *value)
{
    struct bytes at;
    enum engine_result result = ENGINE_FOUND;
    if (range_set_covers(&p->holes, key)) return ENGINE_E_IO;
    if (!*scan) result = engine_scan_new(p->engine, p->snap, lo, hi, scan);
    if (result != ENGINE_FOUND) return result;
    engine_iter_seek(p->engine, *scan, key);
    result = engine_iter_next(p->engine, *scan, &at, value);
    return result == ENGINE_FOUND && !bytes_equal(at, key) ? ENGINE_ABSENT : result;
}

/* Like layers_lookup, for a pin. */
static enum memtable_result pin_lookup(const struct layers_pin *p, struct bytes key,
                                       struct bytes *value)
{
    const struct memtable *layer[] = {p->memtable, p->immutable};
    for (int i = 0; i < 2; i++) {
        struct memtable_cursor c;
        struct bytes at;
        if (!layer[i]) continue;
        memtable_seek_pinned(layer[i], key, p->upto, &c);
        enum memtable_result found = memtable_next(&c, &at, value);
        if (found != MEMTABLE_NONE && bytes_equal(at, key)) return found;
        if (p->wiped[i] || clear_covers(p->scheme, p->cleared[i], key)) return MEMTABLE_DELETED;
    }
    return MEMTABLE_NONE;
}

enum engine_result layers_pin_get(const struct layers_pin *p, struct engine_iter **scan,
                                  struct bytes lo, struct bytes hi, struct bytes key,
                                  struct bytes *value)
{
    enum memtable_result found = pin_lookup(p, key, value);
    if (found == MEMTABLE_NONE) return pin_get_engine(p, scan, lo, hi, key, value);
    return found == MEMTABLE_VALUE ? ENGINE_FOUND : ENGINE_ABSENT;
}

enum engine_result layers_pin_fetch(const struct layers_pin *p, struct bytes key, struct buf *value)
{
    struct bytes in_memory;
    enum memtable_result found = pin_lookup(p, key, &in_memory);
    if (found == MEMTABLE_NONE && range_set_covers(&p->holes, key)) return ENGINE_E_IO;
    if (found == MEMTABLE_NONE) return p->engine->ops->get_at(p->engine, p->snap, key, value);
    buf_clear(value);
    if (found == MEMTABLE_DELETED) return ENGINE_ABSENT;
    buf_append_bytes(value, in_memory);
    return ENGINE_FOUND;
}

void layers_pin_scan_end(const struct layers_pin *p, struct engine_iter *scan)
{
    if (scan) engine_iter_free(p->engine, scan);
}

/* ---- engine data that the memtable has made obsolete ---- */

#define TOMBSTONE_BYTES 128

struct layers_shadow {
    struct layers_pin *pin;
    struct buf lo, hi;
    struct ranges trash; /* The prefixes are borrowed from the pinned memtable. */
};

struct layers_shadow *layers_shadow_new(struct layers *s)
{
    struct layers_shadow *h = mem_zalloc(sizeof *h);
    h->pin = layers_pin_new(s);
    h->lo = buf_copy(buf_bytes(&s->lo));
    h->hi = buf_copy(buf_bytes(&s->hi));
    if (h->pin->memtable) ranges_add_trash(&h->trash, s->memtable, s->applied);
    return h;
}

/* Estimates the bytes freed by deleted keys and by keys overwritten with shorter values. A
 * tombstone counts even if it hides nothing, because range reads step over it. */
static uint64_t shadow_of_keys(const struct layers_pin *p, struct bytes lo, uint64_t stride)
{
    struct memtable_cursor c;
    struct bytes key, value;
    SCOPED_BUF stored = {0};
    uint64_t bytes = 0;
    memtable_seek_pinned(p->memtable, lo, p->upto, &c);
    for (enum memtable_result found; (found = memtable_next(&c, &key, &value)) != MEMTABLE_NONE;) {
        if (hash64(key, 2) % stride != 0) continue;
        if (found == MEMTABLE_DELETED) bytes += TOMBSTONE_BYTES;
        if (engine_get(p->engine, key, true, &stored) != ENGINE_FOUND) continue;
        if (found == MEMTABLE_DELETED)
            bytes += key.size + stored.size;
        else if (stored.size > value.size)
            bytes += stored.size - value.size;
    }
    return bytes * stride;
}

uint64_t layers_shadow_estimate(struct layers_shadow *h, uint64_t stride)
{
    struct engine *e = h->pin->engine;
    if (!h->pin->memtable) return 0;
    /* The size of a class is unknown, so a clear is assumed to delete everything. */
    if (h->pin->wiped[0] || h->pin->cleared[0])
        return e->ops->range_bytes(e, buf_bytes(&h->lo), buf_bytes(&h->hi));
    uint64_t bytes = shadow_of_keys(h->pin, buf_bytes(&h->lo), stride);
    ranges_sort(&h->trash);
    /* The trash is not sampled, because a single collection may be most of the store. */
    for (size_t i = 0; i < h->trash.count; i++)
        bytes += e->ops->range_bytes(e, h->trash.list[i].lo, h->trash.list[i].hi);
    return bytes;
}

void layers_shadow_free(struct layers_shadow *h)
{
    if (!h) return;
    ranges_deinit(&h->trash);
    layers_pin_free(h->pin);
    buf_deinit(&h->lo);
    buf_deinit(&h->hi);
    mem_free(h);
}

static void fetch_read(struct layers_fetch *f)
{
    struct bytes lo = buf_bytes(&f->lo), hi = buf_bytes(&f->hi), key, value;
    if (hi.size == 0) {
        f->result = engine_get(f->engine, lo, true, &f->value);
        if (!f->reservation)
            buf_deinit(&f->value);
        else if (!fetch_hold_value(cache_fetch_state(f->cache), &f->value))
            f->reservation = 0;
        return;
    }
    struct engine_iter *it;
    f->result = engine_iter_new(f->engine, lo, hi, f->reverse, true, &it);
    if (f->result != ENGINE_FOUND) return;
    for (size_t bytes = 0; !f->bytes_max || bytes < f->bytes_max;) {
        f->result = engine_iter_next(f->engine, it, &key, &value);
        if (f->result != ENGINE_FOUND) break;
        bytes += key.size + value.size;
    }
    engine_iter_free(f->engine, it);
}

static void fetch_run(void *ctx)
{
    struct layers_fetch *f = ctx;
    engine_count_rows(f->engine, true);
    fetch_read(f);
    engine_count_rows(f->engine, false);
}

static void fetch_finish_if_complete(void *ctx)
{
    struct layers_fetch *f = ctx;
    if (f->reading || (f->batch && !fetch_batch_is_idle(f->batch))) return;
    fetch_batch_free(f->batch);
    f->batch = NULL;
    f->done(f->ctx, f);
}

static void fetch_done(void *ctx)
{
    struct layers_fetch *f = ctx;
    f->offered_large = f->reservation && f->value.size > FETCH_LARGE_BYTES;
    if (f->reservation && f->result != ENGINE_E_IO)
        cache_fill_reserved(f->cache, f->reservation, buf_bytes(&f->lo), buf_bytes(&f->value),
                            f->result == ENGINE_ABSENT);
    if (f->reservation) fetch_release_value(cache_fetch_state(f->cache), &f->value);
    f->reading = false;
    fetch_finish_if_complete(f);
}

/* A key outside the group's range must not be cached, because another group's memtable may have
 * it. A private cache is not used, because it may be freed before the fetch ends. */
static bool fetch_add(struct layers *s, struct layers_fetch *f, struct bytes key, bool hint)
{
    struct bytes value;
    uint64_t position;
    if (!f->cache || !in_range(s, key) || (!f->hi.size && bytes_equal(key, buf_bytes(&f->lo))))
        return true;
    if (layers_lookup(s, key, &value, &position) != MEMTABLE_NONE) return true;
    if (!f->batch)
        f->batch = fetch_batch_new(s->io, s->engine, s->cache, fetch_finish_if_complete, f);
    return fetch_batch_add(f->batch, key, hint);
}

bool layers_fetch_hint(struct layers *s, struct layers_fetch *f, struct bytes key)
{
    ASSERT(layers_fetch_is_running(f));
    return fetch_add(s, f, key, true);
}

void layers_fetch_submit(struct layers_fetch *f)
{
    if (f->batch) fetch_batch_submit(f->batch);
}

void layers_fetch_deinit(struct layers_fetch *f)
{
    fetch_batch_free(f->batch);
    f->batch = NULL;
    buf_deinit(&f->lo);
    buf_deinit(&f->hi);
    buf_deinit(&f->extra_keys);
    buf_deinit(&f->value);
}

void layers_fetch(struct layers *s, struct layers_fetch *f)
{
    struct bytes lo = buf_bytes(&f->lo), hi = buf_bytes(&f->hi), value;
    uint64_t position;
    f->engine = s->engine;
    f->cache = s->owns_cache ? NULL : s->cache;
    f->reservation = 0;
    f->value = (struct buf){0};
    if (hi.size == 0 && f->cache && layers_lookup(s, lo, &value, &position) == MEMTABLE_NONE)
        f->reservation = cache_reserve(f->cache, lo);
    f->work = (struct io_work){.run = fetch_run, .done = fetch_done, .ctx = f, .read = true};
    f->reading = true;
    f->batch = NULL;
    io_work(s->io, &f->work);
    for (struct reader more = reader_of(buf_bytes(&f->extra_keys)); reader_remaining(&more);)
        (void)fetch_add(s, f, reader_blob(&more), false);
    layers_fetch_submit(f);
}

/* ---- writing ---- */

/* Every change to the layers invalidates the values that were borrowed from them. */
static void end_borrowing(struct layers *s)
{
    if (s->owns_cache) value_cache_end_iteration(s->cache);
}

void layers_put(struct layers *s, uint64_t position, struct bytes key, struct bytes value)
{
    ASSERT(in_range(s, key));
    memtable_put(s->memtable, position, key, value);
    cache_invalidate(s->cache, key);
    end_borrowing(s);
}

void layers_del(struct layers *s, uint64_t position, struct bytes key)
{
    ASSERT(in_range(s, key));
    memtable_del(s->memtable, position, key);
    cache_invalidate(s->cache, key);
    end_borrowing(s);
}

void layers_wipe(struct layers *s, uint64_t position)
{
    memtable_wipe(s->memtable, position);
    cache_invalidate_range(s->cache, buf_bytes(&s->lo), buf_bytes(&s->hi));
    end_borrowing(s);
}

void layers_clear(struct layers *s, uint64_t position, uint64_t classes)
{
    struct engine_range range = {buf_bytes(&s->lo), buf_bytes(&s->hi)};
    ASSERT(s->scheme);
    memtable_clear(s->memtable, position, s->scheme, range, classes);
    cache_clear(s->cache, s->scheme, classes);
    range_set_round_to_slots(&s->holes);
    end_borrowing(s);
}

void layers_trash(struct layers *s, uint64_t position, struct bytes prefix)
{
    ASSERT(in_range(s, prefix));
    memtable_trash(s->memtable, position, prefix);
    end_borrowing(s);
}

/* Appends as blobs the keys of `range` whose newest version has a position in [first, end). */
static void list_keys(const struct memtable *t, struct engine_range range, uint64_t first,
                      uint64_t end, struct buf *keys)
{
    struct memtable_cursor c;
    struct bytes key, value;
    uint64_t position;
    memtable_seek(t, range.lo, ALL_VERSIONS, &c);
    while (memtable_next(&c, &key, &value) != MEMTABLE_NONE && bytes_compare(key, range.hi) < 0) {
        (void)memtable_get(t, key, &value, &position);
        if (position >= first && position < end) buf_blob(keys, key);
    }
}

void layers_discard(struct layers *s, uint64_t position, struct engine_range range)
{
    SCOPED_BUF keys = {0};
    list_keys(s->memtable, range, 0, position, &keys);
    if (s->immutable) list_keys(s->immutable, range, 0, position, &keys);
    for (struct reader r = reader_of(buf_bytes(&keys)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r), value;
        uint64_t written;
        if (memtable_get(s->memtable, key, &value, &written) == MEMTABLE_NONE || written < position)
            layers_del(s, position, key);
    }
    range_set_remove(&s->holes, range);
    range_set_add(&s->discarded, range), range_set_add(&s->newly_discarded, range);
}

bool layers_is_discarding(const struct layers *s)
{
    return s->discarded.count;
}

bool layers_has_pending(const struct layers *s, struct engine_range range)
{
    SCOPED_BUF keys = {0};
    uint64_t cleared_at;
    list_keys(s->memtable, range, s->applied + 1, ALL_VERSIONS, &keys);
    return keys.size ||
           (memtable_cleared(s->memtable, ALL_VERSIONS, &cleared_at) && cleared_at > s->applied);
}

void layers_set_applied(struct layers *s, uint64_t position)
{
    ASSERT(position >= s->applied);
    s->applied = position;
    memtable_set_applied(s->memtable, position);
}

void layers_drop_pending(struct layers *s)
{
    memtable_drop_pending(s->memtable);
    end_borrowing(s);
}

/* ---- holes ---- */

const struct range_set *layers_holes(const struct layers *s)
{
    return &s->holes;
}

void layers_add_holes(struct layers *s, const struct range_set *holes)
{
    range_set_add_all(&s->holes, holes);
}

bool layers_may_fill(const struct layers *s)
{
    return s->applied && !layers_has_wipe(s) && !layers_has_unflushed_split(s);
}

/* Lists the applied trash, whose prefixes are borrowed from the memtables. */
static void layers_find_trash(const struct layers *s, struct ranges *trash)
{
    ranges_add_trash(trash, s->memtable, s->applied);
    if (s->immutable) ranges_add_trash(trash, s->immutable, s->applied);
    ranges_sort(trash);
}

bool layers_fill(struct layers *s, struct engine_range range, struct engine_source *rows)
{
    struct ranges trash = {0};
    struct bytes key, value, newer;
    size_t trash_at = 0;
    bool deleted, filled = true;
    ASSERT(layers_may_fill(s));
    layers_find_trash(s, &trash);
    while (filled && rows->next(rows->ctx, &key, &value, &deleted)) {
        ASSERT(in_range(s, key));
        if (ranges_cover(&trash, &trash_at, key)) continue;
        if (s->immutable && memtable_get(s->immutable, key, &newer, NULL) != MEMTABLE_NONE)
            continue;
        filled = memtable_fill(s->memtable, key, deleted ? NULL : &value);
        cache_invalidate(s->cache, key);
        s->has_fill = true;
    }
    s->has_fill |= range_set_overlaps(&s->holes, range);
    if (filled) range_set_remove(&s->holes, range);
    ranges_deinit(&trash);
    end_borrowing(s);
    return filled;
}

bool layers_has_unflushed_fill(const struct layers *s)
{
    return s->has_fill || s->flush.has_fill;
}

struct layers_rows {
    struct layers_pin *pin;
    struct ranges trash;
    size_t trash_at;
    bool (*each)(void *ctx, struct bytes key, struct bytes value);
    void *ctx;
};

struct layers_rows *layers_rows_new(struct layers *s)
{
    struct layers_rows *r = mem_zalloc(sizeof *r);
    r->pin = layers_pin_new(s);
    range_set_deinit(&r->pin->holes);
    layers_find_trash(s, &r->trash);
    return r;
}

static bool visit_unless_trash(void *ctx, struct bytes key, struct bytes value)
{
    struct layers_rows *r = ctx;
    return ranges_cover(&r->trash, &r->trash_at, key) || r->each(r->ctx, key, value);
}

enum engine_result layers_rows_each(struct layers_rows *r, struct engine_range range,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx)
{
    r->each = each;
    r->ctx = ctx;
    return layers_pin_range(r->pin, range.lo, range.hi, visit_unless_trash, r);
}

void layers_rows_free(struct layers_rows *r)
{
    if (!r) return;
    ranges_deinit(&r->trash);
    layers_pin_free(r->pin);
    mem_free(r);
}

/* ---- flushing ---- */

static bool hides_older_layers(const struct memtable *t, uint64_t upto)
{
    return t && (memtable_last_wipe(t, upto) || memtable_cleared(t, upto, NULL));
}

size_t layers_memtable_bytes(const struct layers *s)
{
    return memtable_bytes(s->memtable);
}

size_t layers_memory(const struct layers *s)
{
    return memtable_bytes(s->memtable) + (s->immutable ? memtable_bytes(s->immutable) : 0);
}

bool layers_flushing(const struct layers *s)
{
    return s->flush.running;
}

static bool flush_wiped(const struct flush *f, struct bytes key)
{
    for (size_t i = 0; i < f->parts.count; i++) {
        const struct part *p = &f->parts.list[i];
        if (bytes_compare(buf_bytes(&p->lo), key) <= 0 && bytes_compare(key, buf_bytes(&p->hi)) < 0)
            return p->wiped;
    }
    ASSERT(false);
    return false;
}

/* Yields the immutable memtable's keys in order, then the records, which sort after the keys of all
 * groups. */
static bool flush_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct layers *s = ctx;
    struct flush *f = &s->flush;
    enum memtable_result found;
    while ((found = memtable_next(&f->cursor, key, value)) != MEMTABLE_NONE) {
        *deleted = found == MEMTABLE_DELETED;
        /* The wipe already deletes it in the engine. */
        if (*deleted && flush_wiped(f, *key)) continue;
        if (!ranges_cover(&f->trash, &f->trash_at, *key)) return true;
    }
    if (f->part_at == f->parts.count) return false;
    const struct part *p = &f->parts.list[f->part_at++];
    *key = buf_bytes(&p->record_key);
    *value = buf_bytes(&p->record);
    *deleted = false;
    return true;
}

/* Ingests a memtable that has clears. */
static int flush_ingest_clearing(struct layers *s)
{
    const struct parts *parts = &s->flush.parts;
    struct clear_plan plan = {s->scheme};
    bool read = true;
    memtable_keep_in_plan(s->immutable, &plan);
    for (const struct part *p = parts->list; read && p < parts->list + parts->count; p++) {
        struct engine_range range = {buf_bytes(&p->lo), buf_bytes(&p->hi)};
        read = clear_plan_replace(&plan, s->engine, range, p->cleared);
    }
    clear_plan_finish(&plan);
    int error = read ? clear_plan_ingest(&plan, s->engine, &s->flush.source) : -EIO;
    clear_plan_deinit(&plan);
    return error;
}

/* The discarded ranges are wiped first, because the rest of the flush may be unable to read them.
 * After a crash in between, the log repeats the discard. */
static int flush_discarded(struct layers *s)
{
    const struct range_set *set = &s->flush.discarded;
    SCOPED_BUF wipe = {0};
    for (uint32_t i = 0; i < set->count; i++) {
        struct engine_range range = range_set_at(set, i);
        buf_append(&wipe, &range, sizeof range);
    }
    struct engine_source source = {engine_no_rows, NULL, (const void *)wipe.data, set->count};
    return set->count ? engine_ingest(s->engine, &source) : 0;
}

static void flush_run(void *ctx)
{
    struct layers *s = ctx;
    if ((s->flush.error = flush_discarded(s))) return;
    s->flush.error = memtable_cleared(s->immutable, ALL_VERSIONS, NULL)
                         ? flush_ingest_clearing(s)
                         : engine_ingest(s->engine, &s->flush.source);
}

/* Drops the immutable memtable after the engine has ingested it and its records. */
static void flush_succeeded(struct layers *s)
{
    struct flush *f = &s->flush;
    for (size_t i = 0; i < f->parts.count; i++) {
        const struct part *p = &f->parts.list[i];
        if (!bytes_equal(buf_bytes(&p->record_key), buf_bytes(&s->applied_key))) continue;
        buf_clear(&s->record);
        buf_append_bytes(&s->record, buf_bytes(&p->record));
    }
    layers_parts_free(&f->parts);
    memtable_free(s->immutable);
    s->immutable = NULL;
    f->has_fill = false;
    for (uint32_t i = 0; i < s->discarded.count; i++)
        cache_invalidate_range(s->cache, range_set_at(&s->discarded, i).lo,
                               range_set_at(&s->discarded, i).hi);
    range_set_deinit(&s->discarded);
    range_set_add_all(&s->discarded, &s->newly_discarded);
    end_borrowing(s);
}

static void flush_end(void *ctx)
{
    struct layers *s = ctx;
    ASSERT(s->flush.running && s->immutable);
    s->flush.running = false;
    ranges_deinit(&s->flush.trash);
    mem_free(s->flush.wipe);
    s->flush.wipe = NULL;
    if (s->flush.error == 0) flush_succeeded(s);
    s->flushed(s->ctx, s->flush.position, s->flush.error);
}

/* Returns true if the active memtable has replaced or hidden a row of the immutable one. */
static bool is_superseded(const struct layers *s, struct bytes key)
{
    struct bytes value;
    uint64_t position;
    if (memtable_get(s->memtable, key, &value, NULL) != MEMTABLE_NONE) return true;
    return is_hidden_by(s, s->memtable, key, &position);
}

/* Copies some rows of the ingested memtable into the value cache. Each KiB counts as another row.
 * Rows beyond the group's range belong to the child of a split. */
static bool flush_warm_cache(void *ctx, size_t rows)
{
    struct layers *s = ctx;
    struct flush *f = &s->flush;
    struct bytes key, value;
    for (size_t done = 0; done < rows; done += 1 + (key.size + value.size) / 1024) {
        enum memtable_result found = memtable_next(&f->cursor, &key, &value);
        if (found == MEMTABLE_NONE || bytes_compare(key, buf_bytes(&s->hi)) >= 0) return false;
        if (!ranges_cover(&f->trash, &f->trash_at, key) && !is_superseded(s, key))
            cache_warm(s->cache, key, value, found == MEMTABLE_DELETED);
    }
    return true;
}

/* The flush counts as running until the cache has its rows. Reads thus find each row in memory
 * throughout, and neither another flush nor a snapshot installation can overtake the copying. */
static void flush_done(void *ctx)
{
    struct layers *s = ctx;
    struct flush *f = &s->flush;
    if (f->error) return flush_end(s);
    f->trash_at = 0;
    memtable_seek(s->immutable, buf_bytes(&s->lo), ALL_VERSIONS, &f->cursor);
    f->warmer.step = flush_warm_cache;
    f->warmer.done = flush_end;
    f->warmer.ctx = s;
    cache_warmer_start(s->cache, &f->warmer);
}

static int part_compare(const void *a, const void *b)
{
    return bytes_compare(buf_bytes(&((const struct part *)a)->record_key),
                         buf_bytes(&((const struct part *)b)->record_key));
}

/* Copies the rows and trash of `from` to `to`, at the applied position. Passes the rows of the
 * classes `hidden` to the plan instead. */
static void fold_rows(const struct layers *s, struct memtable *to, const struct memtable *from,
                      uint64_t hidden, struct clear_plan *plan)
{
    struct ranges trash = {0};
    struct memtable_cursor c;
    struct bytes key, value;
    memtable_seek(from, (struct bytes){0}, ALL_VERSIONS, &c);
    for (enum memtable_result found; (found = memtable_next(&c, &key, &value)) != MEMTABLE_NONE;) {
        if (clear_covers(s->scheme, hidden, key))
            found == MEMTABLE_VALUE ? clear_plan_drop(plan, key, value) : (void)0;
        else if (found == MEMTABLE_VALUE)
            memtable_put(to, s->applied, key, value);
        else
            memtable_del(to, s->applied, key);
    }
    ranges_add_trash(&trash, from, ALL_VERSIONS);
    for (size_t i = 0; i < trash.count; i++) memtable_trash(to, s->applied, trash.list[i].lo);
    ranges_deinit(&trash);
}

/* Replaces two successive immutable memtables by one with the same effect. `newer` has no wipe. */
static struct memtable *fold(const struct layers *s, struct memtable *older, struct memtable *newer)
{
    struct memtable *both = memtable_new(0);
    struct clear_plan plan = {s->scheme};
    uint64_t hidden = memtable_cleared(newer, ALL_VERSIONS, NULL);
    if (memtable_last_wipe(older, ALL_VERSIONS)) memtable_wipe(both, s->applied);
    memtable_clear(both, s->applied, s->scheme, (struct engine_range){0},
                   hidden | memtable_cleared(older, ALL_VERSIONS, NULL));
    fold_rows(s, both, older, hidden, &plan);
    fold_rows(s, both, newer, 0, &plan);
    memtable_keep_in_plan(newer, &plan);
    clear_plan_finish(&plan);
    for (size_t at = 0; at < plan.garbage.size; at += CLEAR_PREFIX_BYTES)
        memtable_trash(both, s->applied, bytes_of(plan.garbage.data + at, CLEAR_PREFIX_BYTES));
    memtable_set_applied(both, s->applied);
    memtable_freeze(both);
    clear_plan_deinit(&plan);
    memtable_free(older);
    memtable_free(newer);
    return both;
}

/* If the memtable of a failed flush still exists, it becomes part of the new immutable one. */
static void layers_freeze(struct layers *s, struct bytes record)
{
    struct parts *parts = &s->flush.parts;
    struct memtable *failed = s->immutable;
    s->immutable = s->memtable;
    s->memtable = memtable_split_pending(s->immutable);
    if (failed && memtable_last_wipe(s->immutable, ALL_VERSIONS))
        memtable_free(failed);
    else if (failed)
        s->immutable = fold(s, failed, s->immutable);
    s->flush.position = s->applied;
    s->flush.has_fill |= s->has_fill;
    s->has_fill = false;
    range_set_deinit(&s->newly_discarded);
    layers_parts_free(parts);
    *parts = s->split_parts;
    s->split_parts = (struct parts){0};
    layers_parts_add(parts, &s->lo, &s->hi, s->immutable, buf_bytes(&s->applied_key), record);
    qsort(parts->list, parts->count, sizeof *parts->list, part_compare);
    end_borrowing(s);
}

/* Builds the list of ranges that the engine deletes before it ingests the memtable. */
static void flush_make_wipe(struct flush *f)
{
    size_t count = f->trash.count;
    f->wipe = mem_alloc((f->parts.count + count) * sizeof *f->wipe);
    if (count) memcpy(f->wipe, f->trash.list, count * sizeof *f->wipe);
    for (size_t i = 0; i < f->parts.count; i++) {
        const struct part *p = &f->parts.list[i];
        if (p->wiped)
            f->wipe[count++] = (struct engine_range){buf_bytes(&p->lo), buf_bytes(&p->hi)};
    }
    f->source.wipe = f->wipe;
    f->source.wipe_count = count;
}

static void flush_start(struct layers *s)
{
    struct flush *f = &s->flush;
    ASSERT(!f->running && !memtable_has_pending(s->immutable));
    f->running = true;
    f->part_at = f->trash_at = 0;
    range_set_deinit(&f->discarded);
    range_set_add_all(&f->discarded, &s->discarded);
    ranges_add_trash(&f->trash, s->immutable, ALL_VERSIONS);
    ranges_sort(&f->trash);
    f->source = (struct engine_source){.next = flush_next, .ctx = s};
    flush_make_wipe(f);
    memtable_seek(s->immutable, buf_bytes(&s->lo), ALL_VERSIONS, &f->cursor);
    f->work = (struct io_work){.run = flush_run, .done = flush_done, .ctx = s};
    io_work(s->io, &f->work);
}

/* Returns true if a later wipe or clear may have deleted the keys of a memtable whose flush has
 * failed. On a full disk that memtable might never fit, and no space could then be freed. */
static bool supersedes_failed_flush(const struct layers *s)
{
    return !layers_has_unflushed_split(s) && hides_older_layers(s->memtable, s->applied);
}

bool layers_flush(struct layers *s, uint64_t applied, struct bytes record)
{
    layers_set_applied(s, applied);
    if (s->flush.running) return false;
    if (!s->immutable || supersedes_failed_flush(s)) {
        if (s->flush.position == applied && !memtable_has_applied(s->memtable) && !s->has_fill)
            return false;
        layers_freeze(s, record);
    }
    flush_start(s);
    return true;
}

void layers_narrow(struct layers *s, struct bytes at, struct bytes record_key, struct bytes record)
{
    struct buf lo = {0};
    ASSERT(bytes_compare(buf_bytes(&s->lo), at) < 0 && in_range(s, at));
    ASSERT(!memtable_has_pending(s->memtable) &&
           !bytes_equal(record_key, buf_bytes(&s->applied_key)));
    buf_append_bytes(&lo, at);
    layers_parts_add(&s->split_parts, &lo, &s->hi, s->memtable, record_key, record);
    s->split_parts.list[s->split_parts.count - 1].has_holes =
        range_set_overlaps(&s->holes, (struct engine_range){at, buf_bytes(&s->hi)});
    memtable_narrow(s->memtable, at);
    buf_deinit(&s->hi);
    s->hi = lo;
    range_set_clip(&s->holes, (struct engine_range){buf_bytes(&s->lo), at});
    end_borrowing(s);
}

bool layers_has_wipe(const struct layers *s)
{
    return s->discarded.count || hides_older_layers(s->memtable, ALL_VERSIONS) ||
           hides_older_layers(s->immutable, ALL_VERSIONS);
}

void layers_widen(struct layers *s, struct bytes new_hi, struct bytes record_key,
                  struct bytes record)
{
    const struct buf none = {0};
    ASSERT(bytes_compare(buf_bytes(&s->hi), new_hi) < 0);
    ASSERT(bytes_compare(new_hi, buf_bytes(&s->applied_key)) <= 0);
    ASSERT(!layers_has_wipe(s) && !memtable_has_pending(s->memtable));
    layers_parts_add(&s->split_parts, &none, &none, NULL, record_key, record);
    buf_clear(&s->hi);
    buf_append_bytes(&s->hi, new_hi);
    end_borrowing(s);
}

bool layers_has_unflushed_split(const struct layers *s)
{
    return s->split_parts.count > 0 || s->flush.parts.count > 1;
}

struct bytes layers_unflushed_hi(const struct layers *s, bool *has_holes)
{
    struct bytes hi = buf_bytes(&s->hi);
    const struct parts *all[] = {&s->split_parts, &s->flush.parts};
    *has_holes = false;
    for (int i = 0; i < 2; i++) {
        for (const struct part *p = all[i]->list; p < all[i]->list + all[i]->count; p++) {
            if (bytes_compare(hi, buf_bytes(&p->hi)) < 0) hi = buf_bytes(&p->hi);
            *has_holes |= p->has_holes;
        }
    }
    return hi;
}

/* ---- checks ---- */

static bool keep_row(void *ctx, struct bytes key, struct bytes value)
{
    clear_plan_keep(ctx, key, value);
    return true;
}

/* Finds the prefixes that the flushes of the applied clears will delete. Returns false if a read
 * fails. */
static bool plan_garbage(struct layers *s, struct clear_plan *plan)
{
    struct engine_range range = {buf_bytes(&s->lo), buf_bytes(&s->hi)};
    uint64_t hidden = memtable_cleared(s->memtable, s->applied, NULL);
    if (s->immutable) {
        struct memtable_cursor c;
        struct bytes key, value;
        enum memtable_result found;
        memtable_seek(s->immutable, range.lo, s->applied, &c);
        while (hidden && (found = memtable_next(&c, &key, &value)) != MEMTABLE_NONE)
            if (found == MEMTABLE_VALUE && clear_covers(s->scheme, hidden, key))
                clear_plan_drop(plan, key, value);
        hidden |= memtable_cleared(s->immutable, s->applied, NULL);
    }
    bool read = !hidden || (clear_plan_scan(plan, s->engine, range, hidden) &&
                            layers_range_applied(s, range.lo, range.hi, true, keep_row, plan) ==
                                ENGINE_ABSENT);
    clear_plan_finish(plan);
    return read;
}

enum engine_result layers_each_live(struct layers *s,
                                    void (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx)
{
    struct ranges trash = {0};
    struct clear_plan plan = {s->scheme};
    if (s->holes.count || s->discarded.count || !plan_garbage(s, &plan)) {
        clear_plan_deinit(&plan);
        return ENGINE_E_IO;
    }
    layers_find_trash(s, &trash);

    struct merge_iter m;
    struct bytes key, value;
    size_t trash_at = 0;
    merge_iter_init(&m, buf_bytes(&s->lo), buf_bytes(&s->hi), false);
    layers_merge_add_layers(s, &m, s->applied, true);
    enum engine_result result;
    while ((result = merge_iter_next(&m, &key, &value)) == ENGINE_FOUND) {
        if (ranges_cover(&trash, &trash_at, key) || clear_plan_is_garbage(&plan, key)) continue;
        each(ctx, key, value);
    }
    merge_iter_deinit(&m);
    ranges_deinit(&trash);
    clear_plan_deinit(&plan);
    return result == ENGINE_ABSENT ? ENGINE_FOUND : result;
}

static void add_to_digest(void *ctx, struct bytes key, struct bytes value)
{
    uint64_t *digest_and_keys = ctx;
    digest_and_keys[0] += hash64(value, hash64(key, 0));
    digest_and_keys[1]++;
}

enum engine_result layers_digest(struct layers *s, uint64_t *digest, uint64_t *keys)
{
    uint64_t digest_and_keys[2] = {0};
    enum engine_result result = layers_each_live(s, add_to_digest, digest_and_keys);
    *digest = digest_and_keys[0];
    *keys = digest_and_keys[1];
    return result;
}

struct layers_digest {
    struct layers_pin *pin;
    struct buf from, hi; /* The keys that remain. */
    struct ranges trash; /* The prefixes are borrowed from the pinned memtables. */
    size_t trash_at, bytes_left;
    struct buf next;
    uint64_t digest_and_keys[2];
};

struct layers_digest *layers_digest_new(struct layers *s)
{
    struct layers_digest *d = mem_zalloc(sizeof *d);
    ASSERT(!layers_has_wipe(s));
    d->pin = layers_pin_new(s);
    d->from = buf_copy(buf_bytes(&s->lo));
    d->hi = buf_copy(buf_bytes(&s->hi));
    layers_find_trash(s, &d->trash);
    return d;
}

static bool digest_row(void *ctx, struct bytes key, struct bytes value)
{
    struct layers_digest *d = ctx;
    if (!d->bytes_left) {
        buf_append_bytes(&d->next, key);
        return false;
    }
    size_t size = key.size + value.size;
    d->bytes_left -= size < d->bytes_left ? size : d->bytes_left;
    if (!ranges_cover(&d->trash, &d->trash_at, key)) add_to_digest(d->digest_and_keys, key, value);
    return true;
}

enum engine_result layers_digest_step(struct layers_digest *d, size_t bytes)
{
    ASSERT(bytes > 0);
    d->bytes_left = bytes;
    enum engine_result result =
        layers_pin_range(d->pin, buf_bytes(&d->from), buf_bytes(&d->hi), digest_row, d);
    buf_deinit(&d->from);
    d->from = d->next;
    d->next = (struct buf){0};
    return result;
}

void layers_digest_result(const struct layers_digest *d, uint64_t *digest, uint64_t *keys)
{
    *digest = d->digest_and_keys[0];
    *keys = d->digest_and_keys[1];
}

void layers_digest_free(struct layers_digest *d)
{
    if (!d) return;
    ranges_deinit(&d->trash);
    layers_pin_free(d->pin);
    buf_deinit(&d->from);
    buf_deinit(&d->hi);
    mem_free(d);
}

void layers_check(const struct layers *s)
{
    memtable_check(s->memtable);
    ASSERT(!s->flush.running || s->immutable);
    if (!s->immutable) return;
    memtable_check(s->immutable);
    ASSERT(!memtable_has_pending(s->immutable) && s->flush.position <= s->applied);
}
