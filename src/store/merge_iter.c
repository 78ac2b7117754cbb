#include "store/merge_iter.h"

#include "base/assert.h"

void merge_iter_init(struct merge_iter *m, struct bytes lo, struct bytes hi, bool reverse)
{
    *m = (struct merge_iter){.lo = lo, .hi = hi, .reverse = reverse, .failed = ENGINE_FOUND};
}

void merge_iter_add_memtable(struct merge_iter *m, const struct memtable *t, uint64_t upto)
{
    ASSERT(m->count < MERGE_LAYERS_MAX && !m->engine);
    struct merge_source *s = &m->source[m->count++];
    memtable_seek(t, m->reverse ? m->hi : m->lo, upto, &s->cursor);
    s->consumed = true;
    s->hidden = m->hidden;
}

void merge_iter_add_pinned(struct merge_iter *m, const struct memtable *t, uint64_t upto)
{
    ASSERT(m->count < MERGE_LAYERS_MAX && !m->engine);
    struct merge_source *s = &m->source[m->count++];
    memtable_seek_pinned(t, m->reverse ? m->hi : m->lo, upto, &s->cursor);
    s->consumed = true;
    s->hidden = m->hidden;
}

void merge_iter_hide(struct merge_iter *m, const struct clear_scheme *scheme, uint64_t classes)
{
    m->scheme = scheme;
    m->hidden |= classes;
}

static void add_iter(struct merge_iter *m, struct engine *e, enum engine_result result,
                     struct engine_iter *iter)
{
    ASSERT(m->count < MERGE_LAYERS_MAX && !m->engine);
    if (result != ENGINE_FOUND) {
        m->failed = result;
        return;
    }
    m->engine = e;
    m->source[m->count++] =
        (struct merge_source){.iter = iter, .hidden = m->hidden, .consumed = true};
}

void merge_iter_add_engine(struct merge_iter *m, struct engine *e, const struct engine_snapshot *at,
                           bool block)
{
    struct engine_iter *iter = NULL;
    enum engine_result result = e->ops->iter_new(e, at, m->lo, m->hi, m->reverse, block, &iter);
    add_iter(m, e, result, iter);
}

void merge_iter_add_snapshot(struct merge_iter *m, struct engine *e,
                             const struct engine_snapshot *at)
{
    struct engine_iter *iter = NULL;
    ASSERT(!m->reverse);
    enum engine_result result = engine_scan_new(e, at, m->lo, m->hi, &iter);
    add_iter(m, e, result, iter);
}

void merge_iter_add_salvaged(struct merge_iter *m, struct engine *e)
{
    add_iter(m, e, ENGINE_FOUND, e->ops->salvaged_keys_new(e, (struct engine_range){m->lo, m->hi}));
}

void merge_iter_deinit(struct merge_iter *m)
{
    for (unsigned i = 0; i < m->count; i++)
        if (m->source[i].iter) engine_iter_free(m->engine, m->source[i].iter);
    m->count = 0;
}

static void source_step_engine(struct merge_iter *m, struct merge_source *s)
{
    enum engine_result result = engine_iter_next(m->engine, s->iter, &s->key, &s->value);
    s->found = result == ENGINE_FOUND ? MEMTABLE_VALUE : MEMTABLE_NONE;
    if (result == ENGINE_MISS || result == ENGINE_E_IO) m->failed = result;
}

static void source_step(struct merge_iter *m, struct merge_source *s)
{
    s->consumed = false;
    if (s->iter) {
        source_step_engine(m, s);
    } else if (m->reverse) {
        s->found = memtable_prev(&s->cursor, &s->key, &s->value);
        if (s->found != MEMTABLE_NONE && bytes_compare(s->key, m->lo) < 0) s->found = MEMTABLE_NONE;
    } else {
        s->found = memtable_next(&s->cursor, &s->key, &s->value);
        if (s->found != MEMTABLE_NONE && bytes_compare(s->key, m->hi) >= 0)
            s->found = MEMTABLE_NONE;
    }
}

/* The engine may have millions of hidden keys, so a run that has no others is not read. */
static void source_skip_hidden(struct merge_iter *m, struct merge_source *s)
{
    while (s->found != MEMTABLE_NONE && clear_covers(m->scheme, s->hidden, s->key)) {
        bool seeks = s->iter && !m->reverse &&
                     !clear_covers(m->scheme, ~s->hidden, bytes_of(s->key.data, CLEAR_RUN_BYTES));
        if (seeks && !clear_skip_run(m->engine, s->iter, s->key, m->hi))
            s->found = MEMTABLE_NONE;
        else
            source_step(m, s);
    }
}

/* Returns the newest source that has the next key, and marks every source at that key as consumed.
 * Returns NULL if all sources are exhausted. */
static struct merge_source *merge_pick(struct merge_iter *m)
{
    struct merge_source *best = NULL;
    for (unsigned i = 0; i < m->count; i++) {
        struct merge_source *s = &m->source[i];
        if (s->found == MEMTABLE_NONE) continue;
        int order = best ? bytes_compare(s->key, best->key) : -1;
        if (m->reverse ? !best || order > 0 : order < 0) best = s;
    }
    for (unsigned i = 0; best && i < m->count; i++) {
        struct merge_source *s = &m->source[i];
        s->consumed = s->found != MEMTABLE_NONE && (s == best || bytes_equal(s->key, best->key));
    }
    return best;
}

enum engine_result merge_iter_next(struct merge_iter *m, struct bytes *key, struct bytes *value)
{
    for (;;) {
        for (struct merge_source *s = m->source; s < m->source + m->count; s++) {
            if (!s->consumed) continue;
            source_step(m, s);
            if (s->hidden) source_skip_hidden(m, s);
        }
        if (m->failed != ENGINE_FOUND) return m->failed;

        struct merge_source *s = merge_pick(m);
        if (!s) return ENGINE_ABSENT;
        if (s->found == MEMTABLE_DELETED) continue;
        *key = s->key;
        *value = s->value;
        return ENGINE_FOUND;
    }
}
