/* Reads and writes a group's rows through its memtables, the value cache and the storage engine
 * (layers.h). */
#include "store/layers_internal.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/fetch.h"

void layers_parts_free(struct parts *p)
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

void layers_parts_add(struct parts *p, const struct buf *lo, const struct buf *hi,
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
    range_set_deinit(&s->damage), range_set_deinit(&s->flush.damage);
    range_set_deinit(&s->unswept), range_set_deinit(&s->flush.swept);
    range_set_deinit(&s->flush.expendable);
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

/* ---- reading ---- */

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

void layers_merge_add_layers(const struct layers *s, struct merge_iter *m, uint64_t upto,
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

enum engine_result layers_merge_stop_at_hole(struct merge_iter *m, const struct range_set *holes)
{
    struct engine_range range = {m->lo, m->hi};
    if (!range_set_stop_at(holes, &range, m->reverse)) return ENGINE_ABSENT;
    m->lo = range.lo;
    m->hi = range.hi;
    return ENGINE_E_IO;
}

enum engine_result layers_merge_visit(struct merge_iter *m, enum engine_result at_end,
                                      bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                      void *ctx)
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

static enum engine_result
range_salvaged(struct layers *s, struct engine_range range,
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

enum engine_result
layers_range_readable(struct layers *s, struct engine_range range,
                      bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx)
{
    enum engine_result result = ENGINE_ABSENT;
    struct engine_range part;
    while (result == ENGINE_ABSENT && range_set_next_part(&s->damage, &range, &part))
        result = range_set_covers(&s->damage, part.lo)
                     ? range_salvaged(s, part, each, ctx)
                     : layers_range(s, part.lo, part.hi, false, true, each, ctx);
    return result;
}

/* ---- fetching rows into the cache ---- */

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

const struct range_set *layers_damage(const struct layers *s)
{
    return &s->damage;
}

void layers_set_damage(struct layers *s, const struct range_set *damage)
{
    range_set_deinit(&s->damage);
    range_set_add_all(&s->damage, damage);
}

void layers_sweep(struct layers *s, const struct range_set *slots)
{
    if (!s->scheme || !slots->count) return;
    range_set_add_all(&s->unswept, slots);
    s->has_fill = true;
}

bool layers_may_fill(const struct layers *s)
{
    return s->applied && !layers_has_wipe(s) && !layers_has_unflushed_split(s);
}

void layers_find_trash(const struct layers *s, struct ranges *trash)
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

static bool next_saved_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct reader *row = ctx;
    if (!reader_remaining(row)) return false;
    *key = reader_blob(row);
    *value = reader_blob(row);
    *deleted = false;
    return true;
}

bool layers_save_cached(struct layers *s, const struct range_set *ranges)
{
    SCOPED_BUF keys = {0}, row = {0};
    bool is_saved = layers_may_fill(s);
    if (is_saved) cache_list_keys(s->cache, ranges, &keys);
    for (struct reader r = reader_of(buf_bytes(&keys)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r), value;
        if (range_set_covers(&s->holes, key) ||
            engine_get(s->engine, key, true, &row) != ENGINE_E_IO ||
            cache_get(s->cache, key, &value) != CACHE_VALUE)
            continue;
        buf_clear(&row);
        buf_blob(&row, key), buf_blob(&row, value);
        struct reader one = reader_of(buf_bytes(&row));
        is_saved &=
            layers_fill(s, (struct engine_range){0}, &(struct engine_source){next_saved_row, &one});
    }
    return is_saved;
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

struct layers_rows *layers_rows_new_readable(struct layers *s)
{
    struct layers_rows *r = mem_zalloc(sizeof *r);
    r->pin = layers_pin_new(s);
    layers_find_trash(s, &r->trash);
    return r;
}

struct layers_rows *layers_rows_new(struct layers *s)
{
    struct layers_rows *r = layers_rows_new_readable(s);
    range_set_deinit(&r->pin->holes), range_set_deinit(&r->pin->damage);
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
    return layers_pin_range_readable(r->pin, range.lo, range.hi, visit_unless_trash, r);
}

void layers_rows_free(struct layers_rows *r)
{
    if (!r) return;
    ranges_deinit(&r->trash);
    layers_pin_free(r->pin);
    mem_free(r);
}
