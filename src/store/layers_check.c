/* Visits all live rows of a group, for digests and for checks of invariants (layers.h). */
#include "store/layers_internal.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"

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
