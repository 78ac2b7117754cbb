/* Flushes a group's memtable to the storage engine, together with the splits and merges since the
 * last flush (layers.h). */
#include "store/layers_internal.h"
#include "base/assert.h"
#include "base/mem.h"

#include <errno.h>
#include <stdlib.h>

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

uint64_t layers_flush_count(const struct layers *s)
{
    return s->flush.count;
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

/* Ingests a memtable that has clears, or slots to sweep. */
static int flush_ingest_clearing(struct layers *s)
{
    const struct parts *parts = &s->flush.parts;
    struct clear_plan plan = {s->scheme, &s->flush.damage, &s->flush.swept};
    bool read = true;
    memtable_keep_in_plan(s->immutable, &plan);
    for (const struct part *p = parts->list; read && p < parts->list + parts->count; p++) {
        struct engine_range range = {buf_bytes(&p->lo), buf_bytes(&p->hi)};
        read = clear_plan_replace(&plan, s->engine, range, p->cleared);
    }
    for (const struct part *p = parts->list; read && p < parts->list + parts->count; p++) {
        struct engine_range range = {buf_bytes(&p->lo), buf_bytes(&p->hi)};
        read = clear_plan_sweep(&plan, s->engine, range, p->cleared);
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
    struct engine_source source = {engine_no_rows, NULL, (const void *)wipe.data, set->count,
                                   .expendable = &(struct range_set){0}};
    return set->count ? engine_ingest(s->engine, &source) : 0;
}

static void flush_run(void *ctx)
{
    struct layers *s = ctx;
    if ((s->flush.error = flush_discarded(s))) return;
    s->flush.error = memtable_cleared(s->immutable, ALL_VERSIONS, NULL) || s->flush.swept.count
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
    /* Rows may become unreadable before a retry, and a sweep must not keep the flush failing. */
    range_set_deinit(&s->flush.swept);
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

/* A sweep needs all owners of a slot, so it leaves out the slots with a hole or a discard. */
static void freeze_ranges(struct layers *s)
{
    struct flush *f = &s->flush;
    struct range_set incomplete = {0};
    range_set_deinit(&s->newly_discarded), range_set_deinit(&f->discarded);
    range_set_add_all(&f->discarded, &s->discarded);
    range_set_add_all(&incomplete, &s->holes), range_set_add_all(&incomplete, &s->discarded);
    range_set_round_to_slots(&incomplete);
    f->swept = s->unswept;
    s->unswept = (struct range_set){0};
    range_set_remove_all(&f->swept, &incomplete);
    range_set_clip(&f->swept, (struct engine_range){buf_bytes(&s->lo), buf_bytes(&s->hi)});
    range_set_deinit(&incomplete);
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
    s->flush.count++;
    freeze_ranges(s);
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
    range_set_deinit(&f->expendable);
    if (!f->damage.count) return;
    for (size_t i = 0; i < f->trash.count; i++)
        if (range_set_overlaps(&f->damage, f->trash.list[i]))
            range_set_add(&f->expendable, f->trash.list[i]);
    f->source.expendable = &f->expendable;
}

static void flush_start(struct layers *s)
{
    struct flush *f = &s->flush;
    ASSERT(!f->running && !memtable_has_pending(s->immutable));
    f->running = true;
    f->part_at = f->trash_at = 0;
    range_set_deinit(&f->damage);
    range_set_add_all(&f->damage, &s->damage);
    ranges_add_trash(&f->trash, s->immutable, ALL_VERSIONS);
    ranges_sort(&f->trash);
    f->source = (struct engine_source){.next = flush_next, .ctx = s};
    flush_make_wipe(f);
    memtable_seek(s->immutable, buf_bytes(&s->lo), ALL_VERSIONS, &f->cursor);
    f->work = (struct io_work){.run = flush_run, .done = flush_done, .ctx = s};
    io_work(s->io, &f->work);
}

/* Returns true if a later wipe or clear may have deleted the keys of a memtable whose flush has
 * failed. On a full disk that memtable might never fit, and no space could then be freed. Likewise,
 * a discard may have deleted the unreadable rows that the flush needs. */
static bool supersedes_failed_flush(const struct layers *s)
{
    return !layers_has_unflushed_split(s) &&
           (hides_older_layers(s->memtable, s->applied) || s->newly_discarded.count);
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
