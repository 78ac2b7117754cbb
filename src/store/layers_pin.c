/* Pins, which keep one state of a group's rows readable, and the estimate of the engine's data that
 * the memtable has made obsolete (layers.h). */
#include "store/layers_internal.h"
#include "base/hash.h"
#include "base/mem.h"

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
    range_set_add_all(&p->damage, &s->damage);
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
    range_set_deinit(&p->holes), range_set_deinit(&p->damage);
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
layers_pin_salvaged_keys(const struct layers_pin *p, struct engine_range range,
                         bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct merge_iter m;
    merge_iter_init(&m, range.lo, range.hi, false);
    if (pin_merge_memtables(p, &m)) merge_iter_add_salvaged(&m, p->engine);
    return layers_merge_visit(&m, ENGINE_ABSENT, each, ctx);
}

struct readable_visit {
    const struct layers_pin *pin;
    bool (*each)(void *ctx, struct bytes key, struct bytes value);
    void *ctx;
};

static bool visit_if_readable(void *ctx, struct bytes key, struct bytes)
{
    const struct readable_visit *v = ctx;
    SCOPED_BUF value = {0};
    return layers_pin_fetch(v->pin, key, &value) != ENGINE_FOUND ||
           v->each(v->ctx, key, buf_bytes(&value));
}

enum engine_result
layers_pin_range_readable(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                          bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    struct readable_visit visit = {p, each, ctx};
    struct engine_range rest = {lo, hi}, part;
    enum engine_result result = ENGINE_ABSENT;
    while (result == ENGINE_ABSENT && range_set_next_part(&p->damage, &rest, &part))
        result = range_set_covers(&p->damage, part.lo)
                     ? layers_pin_salvaged_keys(p, part, visit_if_readable, &visit)
                     : layers_pin_range(p, part.lo, part.hi, each, ctx);
    return result;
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

uint64_t layers_pin_file_bytes(const struct layers_pin *p, struct bytes lo, struct bytes hi)
{
    return p->engine->ops->range_bytes(p->engine, lo, hi);
}

void layers_pin_scan_end(const struct layers_pin *p, struct engine_iter *scan)
{
    if (scan) engine_iter_free(p->engine, scan);
}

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
