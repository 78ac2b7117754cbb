/* The in-memory storage engine for the simulator and tests. Its data is an immutable sorted array
 * that every ingestion replaces. A batch is therefore atomic, and an iterator keeps the array that
 * it started with. The simulated disk outlives the engines opened on it, as files outlive
 * processes. */
#include "store/engine_mem.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "base/prng.h"
#include "base/fields.h"
#include "store/range_set.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>

#define SCRUB_ITEMS 256

struct item {
    uint32_t refs; /* Number of arrays that contain the item. */
    uint32_t key_size, value_size;
    enum { INTACT, CORRUPT, SCRUBBED, REMOVED } corrupt;
    uint8_t bytes[];
};

struct array {
    uint32_t refs; /* Held by the disk, iterators and snapshots. */
    size_t count;
    uint64_t bytes;
    struct item *item[];
};

struct engine_snapshot {
    struct array *array;
};

struct engine_mem_disk {
    /* Protects `array` and all reference counts, because real pool threads ingest while the event
     * loop reads. */
    pthread_mutex_t lock;
    struct array *array;
    bool full, keeps_garbage;
    uint64_t damage_changes;
    struct item **garbage; /* Replaced items, oldest first. Each holds a reference. */
    size_t garbage_count, garbage_capacity;
};

struct engine_mem {
    struct engine engine;
    struct engine_mem_disk *disk;
    uint32_t miss_ppm;
    struct prng prng;
    struct map warm; /* The set of hashes of keys that were read with block = true. */
    uint64_t gets, misses, ingests;
    bool needs_reopen;
    bool recalls_damage; /* A scrub before the engine was opened has found some. */
    size_t unerased; /* The running erasure must remove this many of the first items of garbage. */
};

struct engine_iter {
    struct engine_mem *engine;
    struct array *array;
    size_t at, end; /* The next item is `at` when ascending, and `end - 1` when descending. */
    bool reverse, block, skips_damage;
};

static struct bytes item_key(const struct item *i)
{
    return (struct bytes){i->bytes, i->key_size};
}

static struct bytes item_value(const struct item *i)
{
    return (struct bytes){i->bytes + i->key_size, i->value_size};
}

static struct item *item_new(struct bytes key, struct bytes value)
{
    struct item *i = mem_alloc(sizeof *i + key.size + value.size);
    i->refs = 0;
    i->corrupt = INTACT;
    i->key_size = (uint32_t)key.size;
    i->value_size = (uint32_t)value.size;
    if (key.size) memcpy(i->bytes, key.data, key.size);
    if (value.size) memcpy(i->bytes + key.size, value.data, value.size);
    return i;
}

static struct array *array_new(size_t capacity)
{
    struct array *a = mem_alloc(sizeof *a + capacity * sizeof *a->item);
    a->refs = 1;
    a->count = 0;
    a->bytes = 0;
    return a;
}

static void array_push(struct array *a, struct item *i)
{
    ASSERT(a->count == 0 || bytes_compare(item_key(a->item[a->count - 1]), item_key(i)) < 0);
    i->refs++;
    a->bytes += i->key_size + i->value_size;
    a->item[a->count++] = i;
}

static void item_release(struct item *i)
{
    if (--i->refs == 0) mem_free(i);
}

static void array_release(struct array *a)
{
    ASSERT(a->refs > 0);
    if (--a->refs) return;
    for (size_t i = 0; i < a->count; i++) item_release(a->item[i]);
    mem_free(a);
}

static size_t array_lower(const struct array *a, struct bytes key)
{
    size_t low = 0, high = a->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(item_key(a->item[middle]), key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct engine_mem_disk *engine_mem_disk_new(void)
{
    struct engine_mem_disk *d = mem_zalloc(sizeof *d);
    pthread_mutex_init(&d->lock, NULL);
    d->array = array_new(0);
    return d;
}

struct engine_mem_disk *engine_mem_disk_copy(struct engine_mem_disk *d)
{
    struct engine_mem_disk *copy = mem_zalloc(sizeof *copy);
    pthread_mutex_init(&copy->lock, NULL);
    copy->array = array_new(d->array->count);
    for (size_t i = 0; i < d->array->count; i++)
        array_push(copy->array,
                   item_new(item_key(d->array->item[i]), item_value(d->array->item[i])));
    return copy;
}

void engine_mem_disk_free(struct engine_mem_disk *d)
{
    if (!d) return;
    array_release(d->array);
    while (d->garbage_count) item_release(d->garbage[--d->garbage_count]);
    mem_free(d->garbage);
    pthread_mutex_destroy(&d->lock);
    mem_free(d);
}

void engine_mem_set_full(struct engine_mem_disk *d, bool full)
{
    d->full = full;
}

void engine_mem_keep_garbage(struct engine_mem_disk *d)
{
    d->keeps_garbage = true;
}

void engine_mem_each_stored(struct engine_mem_disk *d, void (*each)(void *ctx, struct bytes row),
                            void *ctx)
{
    for (size_t i = 0; i < d->array->count + d->garbage_count; i++) {
        const struct item *x =
            i < d->array->count ? d->array->item[i] : d->garbage[i - d->array->count];
        each(ctx, bytes_of(x->bytes, x->key_size + x->value_size));
    }
}

void engine_mem_each_row(struct engine_mem_disk *d,
                         void (*each)(void *ctx, struct bytes key, struct bytes value,
                                      bool is_corrupt),
                         void *ctx)
{
    for (struct item **i = d->array->item; i < d->array->item + d->array->count; i++)
        each(ctx, item_key(*i), item_value(*i), (*i)->corrupt);
}

bool engine_mem_corrupt(struct engine_mem_disk *d, struct bytes lo, struct bytes hi)
{
    pthread_mutex_lock(&d->lock);
    struct array *a = d->array;
    size_t from = array_lower(a, lo), to = array_lower(a, hi);
    for (size_t i = from; i < to; i++)
        if (!a->item[i]->corrupt) a->item[i]->corrupt = CORRUPT;
    d->damage_changes++;
    pthread_mutex_unlock(&d->lock);
    return from < to;
}

void engine_mem_heal(struct engine_mem_disk *d)
{
    pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < d->array->count; i++)
        if (d->array->item[i]->corrupt != REMOVED) d->array->item[i]->corrupt = INTACT;
    d->damage_changes++;
    pthread_mutex_unlock(&d->lock);
}

bool engine_mem_is_corrupt(struct engine_mem_disk *d)
{
    bool corrupt = false;
    pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < d->array->count && !corrupt; i++) corrupt = d->array->item[i]->corrupt;
    pthread_mutex_unlock(&d->lock);
    return corrupt;
}

static struct engine_mem *mem_of(struct engine *e)
{
    return (struct engine_mem *)e;
}

/* Returns true if this read should simulate a cache miss. A key that was read with block = true
 * never misses again. */
static bool mem_misses(struct engine_mem *m, struct bytes key, bool block)
{
    if (m->miss_ppm == 0) return false;
    pthread_mutex_lock(&m->disk->lock);
    uint64_t hash = hash64(key, 0);
    bool miss = false;
    if (block)
        map_put(&m->warm, hash, m);
    else
        miss = !map_get(&m->warm, hash) && prng_chance(&m->prng, m->miss_ppm);
    m->misses += miss;
    pthread_mutex_unlock(&m->disk->lock);
    return miss;
}

/* Reads from the snapshot `at`, or from the current state if it is NULL. */
static enum engine_result lookup(struct engine_mem *m, const struct engine_snapshot *at,
                                 struct bytes key, bool block, struct buf *value)
{
    buf_clear(value);
    m->gets += !block;
    if (mem_misses(m, key, block)) return ENGINE_MISS;
    pthread_mutex_lock(&m->disk->lock);
    const struct array *a = at ? at->array : m->disk->array;
    size_t i = array_lower(a, key);
    bool found = i < a->count && bytes_equal(item_key(a->item[i]), key);
    bool corrupt = found && a->item[i]->corrupt;
    if (found && !corrupt) buf_append_bytes(value, item_value(a->item[i]));
    pthread_mutex_unlock(&m->disk->lock);
    return corrupt ? ENGINE_E_IO : found ? ENGINE_FOUND : ENGINE_ABSENT;
}

static enum engine_result mem_get(struct engine *e, struct bytes key, bool block, struct buf *value)
{
    return lookup(mem_of(e), NULL, key, block, value);
}

static enum engine_result mem_get_at(struct engine *e, const struct engine_snapshot *at,
                                     struct bytes key, struct buf *value)
{
    return lookup(mem_of(e), at, key, true, value);
}

/* Iterates over the snapshot `at`, or over the current state if it is NULL. */
static struct engine_iter *iter_make(struct engine_mem *m, const struct engine_snapshot *at,
                                     struct bytes lo, struct bytes hi, bool reverse, bool block)
{
    struct engine_iter *it = mem_zalloc(sizeof *it);
    pthread_mutex_lock(&m->disk->lock);
    struct array *a = at ? at->array : m->disk->array;
    a->refs++;
    *it = (struct engine_iter){.engine = m,
                               .array = a,
                               .at = array_lower(a, lo),
                               .end = array_lower(a, hi),
                               .reverse = reverse,
                               .block = block};
    pthread_mutex_unlock(&m->disk->lock);
    return it;
}

static enum engine_result mem_iter_new(struct engine *e, const struct engine_snapshot *at,
                                       struct bytes lo, struct bytes hi, bool reverse, bool block,
                                       struct engine_iter **out)
{
    struct engine_mem *m = mem_of(e);
    *out = NULL;
    if (mem_misses(m, lo, block) || mem_misses(m, hi, block)) return ENGINE_MISS;
    *out = iter_make(m, at, lo, hi, reverse, block);
    return ENGINE_FOUND;
}

static enum engine_result mem_scan_new(struct engine *e, const struct engine_snapshot *at,
                                       struct bytes lo, struct bytes hi, struct engine_iter **out)
{
    *out = iter_make(mem_of(e), at, lo, hi, false, true);
    return ENGINE_FOUND;
}

static struct engine_iter *mem_salvaged_keys_new(struct engine *e, struct engine_range range)
{
    struct engine_iter *it = iter_make(mem_of(e), NULL, range.lo, range.hi, false, true);
    it->skips_damage = true;
    return it;
}

static struct engine_snapshot *mem_snapshot_new(struct engine *e)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    struct engine_snapshot *s = mem_alloc(sizeof *s);
    pthread_mutex_lock(&d->lock);
    s->array = d->array;
    s->array->refs++;
    pthread_mutex_unlock(&d->lock);
    return s;
}

static void mem_snapshot_free(struct engine *e, struct engine_snapshot *s)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    pthread_mutex_lock(&d->lock);
    array_release(s->array);
    pthread_mutex_unlock(&d->lock);
    mem_free(s);
}

static enum engine_result mem_iter_next(struct engine_iter *it, struct bytes *key,
                                        struct bytes *value)
{
    while (it->skips_damage && it->at < it->end && it->array->item[it->at]->corrupt) it->at++;
    if (it->at >= it->end) return ENGINE_ABSENT;
    const struct item *i = it->array->item[it->reverse ? it->end - 1 : it->at];
    if (mem_misses(it->engine, item_key(i), it->block)) return ENGINE_MISS;
    if (i->corrupt) return ENGINE_E_IO;
    *key = item_key(i);
    *value = item_value(i);
    if (it->reverse)
        it->end--;
    else
        it->at++;
    return ENGINE_FOUND;
}

static void mem_iter_seek(struct engine_iter *it, struct bytes key)
{
    ASSERT(!it->reverse);
    it->at = array_lower(it->array, key); /* No lock is needed, because arrays are immutable. */
}

static void mem_iter_free(struct engine_iter *it)
{
    pthread_mutex_t *lock = &it->engine->disk->lock;
    pthread_mutex_lock(lock);
    array_release(it->array);
    pthread_mutex_unlock(lock);
    mem_free(it);
}

static bool range_hides(const struct engine_source *s, struct bytes key)
{
    for (size_t i = 0; i < s->wipe_count; i++)
        if (bytes_compare(s->wipe[i].lo, key) <= 0 && bytes_compare(key, s->wipe[i].hi) < 0)
            return i < s->wipe_count - s->spared_count || !s->spares(s->ctx, key);
    return false;
}

/* Copies the batch into new items. A value_size of UINT32_MAX marks a deletion. */
static struct item **batch_read(struct engine_source *source, size_t *count)
{
    struct item **list = NULL;
    size_t capacity = 0;
    struct bytes key, value;
    bool deleted;
    *count = 0;
    while (source->next(source->ctx, &key, &value, &deleted)) {
        ASSERT(*count == 0 || bytes_compare(item_key(list[*count - 1]), key) < 0);
        ARRAY_RESERVE(list, capacity, *count + 1);
        struct item *i = item_new(key, deleted ? (struct bytes){0} : value);
        if (deleted) i->value_size = UINT32_MAX;
        list[(*count)++] = i;
    }
    return list;
}

static void array_push_old(struct array *to, struct item *i, const struct engine_source *source)
{
    if (!range_hides(source, item_key(i))) array_push(to, i);
}

/* Keeps the items of `old` that the disk's current array lacks. */
static void keep_garbage(struct engine_mem_disk *d, const struct array *old)
{
    for (size_t i = 0, at = 0; i < old->count; i++) {
        struct item *x = old->item[i];
        while (at < d->array->count && d->array->item[at] != x &&
               bytes_compare(item_key(d->array->item[at]), item_key(x)) < 0)
            at++;
        if (at < d->array->count && d->array->item[at] == x) continue;
        ARRAY_RESERVE(d->garbage, d->garbage_capacity, d->garbage_count + 1);
        d->garbage[d->garbage_count++] = x;
        x->refs++;
    }
}

static int mem_ingest(struct engine *e, struct engine_source *source)
{
    struct engine_mem *m = mem_of(e);
    if (m->needs_reopen) return -EAGAIN;
    if (m->disk->full) return -ENOSPC;
    size_t count, at = 0;
    struct item **batch = batch_read(source, &count);
    if (source->error) {
        while (count) mem_free(batch[--count]);
        mem_free(batch);
        return source->error;
    }

    pthread_mutex_lock(&m->disk->lock);
    struct array *old = m->disk->array, *new = array_new(old->count + count);
    for (size_t i = 0; i < count; i++) {
        int order = -1;
        while (at < old->count &&
               (order = bytes_compare(item_key(old->item[at]), item_key(batch[i]))) < 0)
            array_push_old(new, old->item[at++], source);
        if (at < old->count && order == 0) at++; /* The batch replaces this item. */
        if (batch[i]->value_size == UINT32_MAX)
            mem_free(batch[i]);
        else
            array_push(new, batch[i]);
    }
    while (at < old->count) array_push_old(new, old->item[at++], source);
    m->disk->array = new;
    if (m->disk->keeps_garbage) keep_garbage(m->disk, old);
    array_release(old);
    m->ingests++;
    pthread_mutex_unlock(&m->disk->lock);
    mem_free(batch);
    return 0;
}

/* Each call removes about half of the remaining garbage, so that an erasure takes a while. */
static struct engine_erasure mem_erase(struct engine *e, bool restart)
{
    struct engine_mem *m = mem_of(e);
    struct engine_mem_disk *d = m->disk;
    size_t removed = 0;
    pthread_mutex_lock(&d->lock);
    if (restart) m->unerased = d->garbage_count;
    size_t wanted = d->full ? 0 : m->unerased < 64 ? m->unerased : m->unerased / 2;
    while (removed < wanted && d->garbage[removed]->refs == 1) item_release(d->garbage[removed++]);
    d->garbage_count -= removed;
    m->unerased -= removed;
    if (removed) memmove(d->garbage, d->garbage + removed, d->garbage_count * sizeof *d->garbage);
    pthread_mutex_unlock(&d->lock);
    if (!m->unerased) return (struct engine_erasure){ENGINE_ERASED, 100};
    if (d->full) return (struct engine_erasure){ENGINE_ERASURE_AWAITS_SPACE};
    return (struct engine_erasure){removed ? ENGINE_ERASING : ENGINE_ERASURE_AWAITS_READER};
}

static void mem_stats(struct engine *e, struct fields *out)
{
    const struct engine_mem *m = mem_of(e);
    fields_text(out, "engine", "mem");
    fields_u64(out, "engine_gets", m->gets);
    fields_u64(out, "engine_misses", m->misses);
    fields_u64(out, "engine_ingests", m->ingests);
}

static uint64_t mem_disk_bytes(struct engine *e)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    pthread_mutex_lock(&d->lock);
    uint64_t bytes = d->array->bytes;
    pthread_mutex_unlock(&d->lock);
    return bytes;
}

static uint64_t mem_range_bytes(struct engine *e, struct bytes lo, struct bytes hi)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    uint64_t bytes = 0;
    pthread_mutex_lock(&d->lock);
    for (size_t i = array_lower(d->array, lo), end = array_lower(d->array, hi); i < end; i++)
        bytes += d->array->item[i]->key_size + d->array->item[i]->value_size;
    pthread_mutex_unlock(&d->lock);
    return bytes;
}

static bool mem_class_slots(struct engine *e, struct engine_range range, engine_class_fn *class_of,
                            uint64_t classes, struct engine_slots *slots)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    pthread_mutex_lock(&d->lock);
    size_t end = array_lower(d->array, range.hi);
    for (size_t i = array_lower(d->array, range.lo); i < end; i++) {
        struct bytes key = item_key(d->array->item[i]);
        uint16_t slot = be16_get(key.data);
        if (class_of(key) & classes) slots->bits[slot / 8] |= (uint8_t)(1u << slot % 8);
    }
    pthread_mutex_unlock(&d->lock);
    return true;
}

static bool mem_due_times(struct engine *e, uint16_t slot_lo, uint16_t slot_hi,
                          engine_due_fn *due_of, uint64_t *due)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    uint8_t lo[2], hi[2];
    be16_put(lo, slot_lo), be16_put(hi, slot_hi);
    pthread_mutex_lock(&d->lock);
    size_t end = array_lower(d->array, bytes_of(hi, 2));
    for (size_t i = array_lower(d->array, bytes_of(lo, 2)); i < end; i++) {
        struct bytes key = item_key(d->array->item[i]);
        uint64_t *earliest = &due[be16_get(key.data) - slot_lo];
        if (due_of(key) < *earliest) *earliest = due_of(key);
    }
    pthread_mutex_unlock(&d->lock);
    return true;
}

/* Treats each run of SCRUB_ITEMS consecutive items as one file. */
static uint64_t mem_scrub(struct engine *e, uint64_t *cursor, uint64_t rate,
                          struct engine_damage *damage)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    uint64_t size = 0;
    (void)rate;
    mem_of(e)->recalls_damage = false;
    pthread_mutex_lock(&d->lock);
    const struct array *a = d->array;
    size_t at = *cursor, end = at + SCRUB_ITEMS < a->count ? at + SCRUB_ITEMS : a->count;
    for (size_t i = at; i < end; i++) {
        size += a->item[i]->key_size + a->item[i]->value_size;
        if (!a->item[i]->corrupt) continue;
        if (a->item[i]->corrupt == CORRUPT) a->item[i]->corrupt = SCRUBBED;
        (void)snprintf(damage->description, sizeof damage->description,
                       "a key range of the storage engine is damaged");
    }
    *cursor = end < a->count ? end : 0;
    pthread_mutex_unlock(&d->lock);
    return size;
}

static bool mem_suspects_damage(struct engine *e)
{
    return mem_of(e)->recalls_damage;
}

static uint64_t mem_damage_epoch(struct engine *e)
{
    return mem_of(e)->disk->damage_changes + 1;
}

/* Reports each series of corrupt items as one range. */
static int mem_salvage(struct engine *e, struct range_set *unreadable)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    int result = -ENOENT;
    pthread_mutex_lock(&d->lock);
    const struct array *a = d->array;
    for (size_t i = 0; i < a->count; i++) {
        if (a->item[i]->corrupt < SCRUBBED) continue;
        struct bytes lo = item_key(a->item[i]);
        while (i < a->count && a->item[i]->corrupt) i++;
        SCOPED_BUF hi = buf_copy(item_key(a->item[i - 1]));
        buf_u8(&hi, 0);
        range_set_add(unreadable, (struct engine_range){lo, buf_bytes(&hi)});
        result = 0;
    }
    pthread_mutex_unlock(&d->lock);
    return result;
}

/* The wiped rows stay unreadable until the engine is opened again. */
static int mem_repair(struct engine *e, struct engine_source *source)
{
    struct engine_mem_disk *d = mem_of(e)->disk;
    size_t wipe_count = source->wipe_count;
    source->wipe_count = 0;
    int error = mem_ingest(e, source);
    source->wipe_count = wipe_count;
    if (error) return error;
    mem_of(e)->needs_reopen = true;
    for (size_t i = 0; i < d->array->count; i++)
        if (range_hides(source, item_key(d->array->item[i]))) d->array->item[i]->corrupt = REMOVED;
    return 0;
}

static void remove_damage(struct engine_mem_disk *d)
{
    pthread_mutex_lock(&d->lock);
    struct array *old = d->array;
    d->array = array_new(old->count);
    for (size_t i = 0; i < old->count; i++)
        if (old->item[i]->corrupt != REMOVED) array_push(d->array, old->item[i]);
    array_release(old);
    pthread_mutex_unlock(&d->lock);
}

static void mem_close(struct engine *e)
{
    struct engine_mem *m = mem_of(e);
    map_deinit(&m->warm);
    mem_free(m);
}

struct engine *engine_mem_open(struct engine_mem_disk *d)
{
    static const struct engine_ops ops = {
        .get = mem_get,
        .get_at = mem_get_at,
        .iter_new = mem_iter_new,
        .scan_new = mem_scan_new,
        .snapshot_new = mem_snapshot_new,
        .snapshot_free = mem_snapshot_free,
        .iter_next = mem_iter_next,
        .iter_seek = mem_iter_seek,
        .iter_free = mem_iter_free,
        .ingest = mem_ingest,
        .stats = mem_stats,
        .disk_bytes = mem_disk_bytes,
        .range_bytes = mem_range_bytes,
        .class_slots = mem_class_slots,
        .due_times = mem_due_times,
        .erase = mem_erase,
        .scrub = mem_scrub,
        .suspects_damage = mem_suspects_damage,
        .salvage = mem_salvage,
        .damage_epoch = mem_damage_epoch,
        .salvaged_keys_new = mem_salvaged_keys_new,
        .repair = mem_repair,
        .close = mem_close,
    };
    struct engine_mem *m = mem_zalloc(sizeof *m);
    m->engine.ops = &ops;
    m->disk = d;
    remove_damage(d);
    pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < d->array->count; i++)
        m->recalls_damage |= d->array->item[i]->corrupt == SCRUBBED;
    pthread_mutex_unlock(&d->lock);
    return &m->engine;
}

void engine_mem_set_miss(struct engine *e, uint32_t ppm, uint64_t seed)
{
    struct engine_mem *m = mem_of(e);
    m->miss_ppm = ppm;
    prng_init(&m->prng, seed);
}
