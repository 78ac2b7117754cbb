#include "store/clear.h"

#include "base/assert.h"
#include "base/mem.h"
#include "store/ranges.h"

#include <errno.h>
#include <stdlib.h>

/* Slots are replaced while their survivors take at most this part of their size on disk. The copies
 * then fit into the space that the node reserves for a compaction. */
#define SURVIVORS_DIVISOR   8
#define SURVIVORS_BYTES_MAX (256u << 20)
/* The first slots of a range may exceed that by this part of the range, and at most by this much.
 */
#define SLACK_DIVISOR   256
#define SLACK_BYTES_MAX (64u << 10)
/* After this many slots with too many survivors, the remaining slots are assumed to be alike. */
#define CROWDED_SLOTS_MAX 16

struct run {
    uint8_t lo[CLEAR_RUN_BYTES], hi[CLEAR_RUN_BYTES];
    uint64_t classes;
};

struct slots {
    uint8_t lo[CLEAR_SLOT_BYTES], hi[CLEAR_SLOT_BYTES];
};

/* The rows with this prefix survive, unless they are in one of the classes. */
struct survivors {
    uint8_t prefix[CLEAR_PREFIX_BYTES]; /* Padded with zeros. */
    uint8_t size;
    uint64_t classes;
};

/* Writes the lowest key above all keys with this prefix to `end`, which has the same size. */
static void prefix_end(const uint8_t *prefix, size_t size, uint8_t *end)
{
    memcpy(end, prefix, size);
    while (size && ++end[size - 1] == 0) size--;
    ASSERT(size > 0); /* No group's range reaches the end of the key space. */
}

bool clear_skip_run(struct engine *e, struct engine_iter *it, struct bytes key, struct bytes hi)
{
    uint8_t end[CLEAR_RUN_BYTES];
    ASSERT(key.size >= sizeof end);
    prefix_end(key.data, sizeof end, end);
    if (bytes_compare(bytes_of(end, sizeof end), hi) >= 0) return false;
    engine_iter_seek(e, it, bytes_of(end, sizeof end));
    return true;
}

/* ---- reading with seeks ---- */

/* A scan of the engine's current state reads far ahead after each seek, unlike one of a snapshot.
 */
struct cursor {
    struct engine *engine;
    struct engine_snapshot *snapshot;
    struct engine_iter *iter;
    struct bytes hi, key, value;
    enum engine_result result;
    bool is_in_damage; /* The cursor then has no values, and may yield keys that do not exist. */
};

static void cursor_next(struct cursor *c)
{
    c->result = engine_iter_next(c->engine, c->iter, &c->key, &c->value);
}

static void cursor_open_in_damage(struct cursor *c, struct engine *e, struct engine_range range)
{
    *c = (struct cursor){e, .iter = e->ops->salvaged_keys_new(e, range), .hi = range.hi,
                         .is_in_damage = true};
    cursor_next(c);
}

static void cursor_open(struct cursor *c, struct engine *e, struct engine_range range)
{
    *c = (struct cursor){e, engine_snapshot_new(e), .hi = range.hi};
    c->result = engine_scan_new(e, c->snapshot, range.lo, range.hi, &c->iter);
    if (c->result == ENGINE_FOUND) cursor_next(c);
}

static void cursor_seek(struct cursor *c, struct bytes key)
{
    if (c->result == ENGINE_E_IO) return;
    c->result = ENGINE_ABSENT;
    if (bytes_compare(key, c->hi) >= 0) return;
    engine_iter_seek(c->engine, c->iter, key);
    cursor_next(c);
}

/* Moves past all keys that begin with the first `size` bytes of `key`. */
static void cursor_skip(struct cursor *c, const uint8_t *key, size_t size)
{
    uint8_t end[CLEAR_PREFIX_BYTES];
    prefix_end(key, size, end);
    cursor_seek(c, bytes_of(end, size));
}

static bool cursor_is_in(const struct cursor *c, const uint8_t *prefix, size_t size)
{
    return c->result == ENGINE_FOUND && c->key.size >= size && !memcmp(c->key.data, prefix, size);
}

/* Returns false if a read has failed. Accepts a cursor that is zeroed or closed. */
static bool cursor_close(struct cursor *c)
{
    if (c->iter) engine_iter_free(c->engine, c->iter);
    if (c->snapshot) engine_snapshot_free(c->engine, c->snapshot);
    c->iter = NULL;
    c->snapshot = NULL;
    return c->result != ENGINE_E_IO;
}

/* ---- planning ---- */

static void add_owned(const struct clear_plan *p, struct buf *prefixes, struct bytes key,
                      struct bytes value)
{
    uint8_t prefix[CLEAR_PREFIX_BYTES];
    if (p->scheme->owns(key, value, prefix)) buf_append(prefixes, prefix, sizeof prefix);
}

static bool is_owned(const struct clear_plan *p, struct bytes key)
{
    return key.size >= CLEAR_PREFIX_BYTES && key.data[CLEAR_SLOT_BYTES] == p->scheme->owned_kind;
}

/* Makes the prefix of an owned row garbage, unless the plan keeps an owner of it. */
static void add_garbage(struct clear_plan *p, struct bytes key)
{
    struct buf *all = &p->garbage;
    if (!all->size ||
        memcmp(all->data + all->size - CLEAR_PREFIX_BYTES, key.data, CLEAR_PREFIX_BYTES) != 0)
        buf_append(all, key.data, CLEAR_PREFIX_BYTES);
}

void clear_plan_drop(struct clear_plan *p, struct bytes key, struct bytes value)
{
    add_owned(p, &p->garbage, key, value);
}

void clear_plan_keep(struct clear_plan *p, struct bytes key, struct bytes value)
{
    add_owned(p, &p->kept, key, value);
    if (p->swept && is_owned(p, key) && range_set_covers(p->swept, key)) add_garbage(p, key);
}

static void add_run(struct clear_plan *p, struct bytes key, uint64_t classes)
{
    struct run run = {.classes = classes};
    if (p->runs.size && !memcmp(p->runs.data + p->runs.size - sizeof run, key.data, sizeof run.lo))
        return;
    memcpy(run.lo, key.data, sizeof run.lo);
    prefix_end(run.lo, sizeof run.lo, run.hi);
    buf_append(&p->runs, &run, sizeof run);
}

/* Drops the rows of these classes in the cursor's slot, and moves the cursor past that slot. */
static void scan_slot(struct clear_plan *p, struct cursor *c, uint64_t classes)
{
    uint8_t slot[CLEAR_SLOT_BYTES];
    memcpy(slot, c->key.data, sizeof slot);
    while (cursor_is_in(c, slot, sizeof slot)) {
        if (clear_covers(p->scheme, classes, c->key)) {
            add_run(p, c->key, classes);
            clear_plan_drop(p, c->key, c->value);
        }
        if (clear_covers(p->scheme, classes, bytes_of(c->key.data, CLEAR_RUN_BYTES)))
            cursor_next(c);
        else
            cursor_skip(c, c->key.data, CLEAR_RUN_BYTES);
    }
}

/* Moves the cursor forward until it is in one of the slots. Returns false at its end. */
static bool cursor_find_slot(struct cursor *c, const struct engine_slots *slots)
{
    while (c->result == ENGINE_FOUND) {
        uint32_t current = be16_get(c->key.data), slot = current;
        while (slot <= UINT16_MAX && !(slots->bits[slot / 8] >> slot % 8 & 1)) slot++;
        if (slot > UINT16_MAX) return false;
        if (slot == current) return true;
        cursor_seek(c,
                    bytes_of((uint8_t[]){(uint8_t)(slot >> 8), (uint8_t)slot}, CLEAR_SLOT_BYTES));
    }
    return false;
}

/* Skips the slots without rows of these classes. A seek reads a block from each level of the
 * engine, so seeks through all slots can read most of the large values of other classes. */
bool clear_plan_scan(struct clear_plan *p, struct engine *e, struct engine_range range,
                     uint64_t classes)
{
    struct cursor c;
    if (!classes) return true;
    struct engine_slots slots = {0};
    if (!e->ops->class_slots(e, range, p->scheme->class_of, classes, &slots))
        memset(&slots, 0xff, sizeof slots);
    cursor_open(&c, e, range);
    while (cursor_find_slot(&c, &slots)) scan_slot(p, &c, classes);
    return cursor_close(&c);
}

static int prefix_compare(const void *a, const void *b)
{
    return memcmp(a, b, CLEAR_PREFIX_BYTES);
}

static int run_compare(const void *a, const void *b)
{
    return memcmp(a, b, CLEAR_RUN_BYTES);
}

static int slot_compare(const void *a, const void *b)
{
    return memcmp(a, b, CLEAR_SLOT_BYTES);
}

static void sort(struct buf *array, size_t size, int (*compare)(const void *, const void *))
{
    if (array->size) qsort(array->data, array->size / size, size, compare);
}

static bool has_prefix_of(const struct buf *prefixes, struct bytes key)
{
    return prefixes->size && key.size >= CLEAR_PREFIX_BYTES &&
           bsearch(key.data, prefixes->data, prefixes->size / CLEAR_PREFIX_BYTES,
                   CLEAR_PREFIX_BYTES, prefix_compare);
}

/* ---- replacing slots ---- */

struct search {
    struct clear_plan *plan;
    uint64_t classes;
    struct cursor cursor;
    uint8_t first[CLEAR_SLOT_BYTES]; /* The slots from this one to the current are replaced. */
    uint8_t slot[CLEAR_SLOT_BYTES], next[CLEAR_SLOT_BYTES];
    uint64_t bytes, bytes_max, slack_bytes; /* The survivors of those slots, and their limit. */
    uint64_t earlier_bytes;                 /* The survivors of the slots before `first`. */
    struct buf owned; /* The prefixes that have a surviving owner in the current slot. */
    size_t kept_at;   /* The offset in plan->kept of the first prefix after the earlier slots. */
};

static uint64_t bytes_between(const struct search *s, const uint8_t *lo, const uint8_t *hi,
                              size_t size)
{
    struct engine *e = s->cursor.engine;
    return e->ops->range_bytes(e, bytes_of(lo, size), bytes_of(hi, size));
}

/* Counts more survivors. Returns false if there are too many. */
static bool admit(struct search *s, uint64_t bytes)
{
    s->bytes += bytes;
    if (s->bytes > s->bytes_max)
        s->bytes_max = s->slack_bytes +
                       bytes_between(s, s->first, s->next, CLEAR_SLOT_BYTES) / SURVIVORS_DIVISOR;
    return (s->bytes <= s->bytes_max && s->earlier_bytes + s->bytes <= SURVIVORS_BYTES_MAX);
}

static void add_survivors(struct search *s, const uint8_t *prefix, uint8_t size)
{
    struct survivors survivors = {.size = size, .classes = s->classes};
    memcpy(survivors.prefix, prefix, size);
    buf_append(&s->plan->survivors, &survivors, sizeof survivors);
}

/* Moves the cursor past its run. Returns false if the run has too many survivors. */
static bool search_run(struct search *s)
{
    const struct clear_scheme *scheme = s->plan->scheme;
    struct cursor *c = &s->cursor;
    uint8_t run[CLEAR_RUN_BYTES];
    memcpy(run, c->key.data, sizeof run);
    uint64_t classes = scheme->class_of(bytes_of(run, sizeof run));
    if (run[CLEAR_SLOT_BYTES] == scheme->owned_kind || (classes && !(classes & ~s->classes))) {
        cursor_skip(c, run, sizeof run);
        return true;
    }
    add_survivors(s, run, sizeof run);
    for (; cursor_is_in(c, run, sizeof run); cursor_next(c)) {
        if (clear_covers(scheme, s->classes, c->key)) continue;
        if (!admit(s, c->key.size + c->value.size)) return false;
        add_owned(s->plan, &s->owned, c->key, c->value);
    }
    return true;
}

/* Adds the prefixes that newer rows own in the current slot. */
static void add_kept(struct search *s)
{
    const struct buf *kept = &s->plan->kept;
    for (; s->kept_at < kept->size; s->kept_at += CLEAR_PREFIX_BYTES) {
        int order = slot_compare(kept->data + s->kept_at, s->slot);
        if (order > 0) break;
        if (order == 0) buf_append(&s->owned, kept->data + s->kept_at, CLEAR_PREFIX_BYTES);
    }
}

/* Moves the cursor past its slot. Returns false if the slot has too many survivors. */
static bool search_slot(struct search *s)
{
    struct cursor *c = &s->cursor;
    memcpy(s->slot, c->key.data, sizeof s->slot);
    prefix_end(s->slot, sizeof s->slot, s->next);
    buf_clear(&s->owned);
    while (cursor_is_in(c, s->slot, sizeof s->slot))
        if (!search_run(s)) return false;
    add_kept(s);
    sort(&s->owned, CLEAR_PREFIX_BYTES, prefix_compare);
    for (size_t at = 0; at < s->owned.size; at += CLEAR_PREFIX_BYTES) {
        uint8_t *prefix = s->owned.data + at, end[CLEAR_PREFIX_BYTES];
        if (at && prefix_compare(prefix - CLEAR_PREFIX_BYTES, prefix) == 0) continue;
        cursor_seek(c, bytes_of(prefix, CLEAR_PREFIX_BYTES));
        add_survivors(s, prefix, CLEAR_PREFIX_BYTES);
        if (!cursor_is_in(c, prefix, CLEAR_PREFIX_BYTES)) continue;
        prefix_end(prefix, sizeof end, end);
        if (!admit(s, c->value.size + bytes_between(s, prefix, end, sizeof end))) return false;
    }
    if (s->owned.size) cursor_seek(c, bytes_of(s->next, sizeof s->next));
    return true;
}

static void add_replaced(struct clear_plan *p, const uint8_t *lo, const uint8_t *hi)
{
    struct slots slots;
    memcpy(slots.lo, lo, sizeof slots.lo);
    memcpy(slots.hi, hi, sizeof slots.hi);
    if (slot_compare(lo, hi) < 0) buf_append(&p->replaced, &slots, sizeof slots);
}

/* Ends the replaced slots before the current one, and deletes the rows from there to the slot `end`
 * one by one. */
static bool scan_crowded(struct search *s, const uint8_t *end)
{
    struct engine_range range = {bytes_of(s->slot, sizeof s->slot), bytes_of(end, sizeof s->slot)};
    add_replaced(s->plan, s->first, s->slot);
    memcpy(s->first, end, sizeof s->first);
    s->bytes = s->bytes_max = 0;
    cursor_seek(&s->cursor, range.hi);
    return clear_plan_scan(s->plan, s->cursor.engine, range, s->classes);
}

static bool replace_slots(struct clear_plan *p, struct engine *e, struct engine_range range,
                          uint64_t classes)
{
    struct search s = {p, classes};
    uint8_t hi[CLEAR_SLOT_BYTES] = {0};
    ASSERT(range.lo.size <= sizeof s.first && range.hi.size <= sizeof hi);
    memcpy(s.first, range.lo.data, range.lo.size);
    memcpy(hi, range.hi.data, range.hi.size);
    s.slack_bytes = e->ops->range_bytes(e, range.lo, range.hi) / SLACK_DIVISOR;
    if (s.slack_bytes > SLACK_BYTES_MAX) s.slack_bytes = SLACK_BYTES_MAX;
    sort(&p->kept, CLEAR_PREFIX_BYTES, prefix_compare);
    cursor_open(&s.cursor, e, range);
    bool read = true;
    for (unsigned crowded = 0; read && s.cursor.result == ENGINE_FOUND;) {
        size_t listed = p->survivors.size;
        uint64_t bytes = s.bytes;
        if (search_slot(&s)) continue;
        p->survivors.size = listed;
        s.earlier_bytes += bytes;
        read = scan_crowded(&s, ++crowded < CROWDED_SLOTS_MAX ? s.next : hi);
    }
    add_replaced(p, s.first, hi);
    buf_deinit(&s.owned);
    return cursor_close(&s.cursor) && read;
}

/* ---- damaged slots ---- */

/* Visits one row, and moves the cursor on. */
static void survey_row(struct clear_plan *p, struct cursor *c, uint64_t classes, bool sweeps)
{
    SCOPED_BUF value = {0};
    if (is_owned(p, c->key)) {
        if (sweeps) add_garbage(p, c->key);
        return cursor_skip(c, c->key.data, CLEAR_PREFIX_BYTES);
    }
    if (!c->is_in_damage || engine_get(c->engine, c->key, true, &value) == ENGINE_FOUND) {
        if (c->is_in_damage) c->value = buf_bytes(&value);
        if (clear_covers(p->scheme, classes, c->key)) {
            add_run(p, c->key, classes);
            clear_plan_drop(p, c->key, c->value);
        } else if (sweeps) {
            add_owned(p, &p->kept, c->key, c->value);
        }
    }
    cursor_next(c);
}

/* Drops the readable rows of the classes. With `sweeps`, also drops the prefixes that have no
 * readable owner. */
static bool survey_rows(struct clear_plan *p, struct engine *e, struct engine_range range,
                        uint64_t classes, bool sweeps)
{
    bool read = true;
    for (struct engine_range part; read && range_set_next_part(p->damage, &range, &part);) {
        struct cursor c;
        if (p->damage && range_set_covers(p->damage, part.lo))
            cursor_open_in_damage(&c, e, part);
        else
            cursor_open(&c, e, part);
        while (c.result == ENGINE_FOUND) survey_row(p, &c, classes, sweeps);
        read = cursor_close(&c);
    }
    return read;
}

static bool clear_damaged_slot(struct clear_plan *p, struct engine *e, uint16_t number,
                               uint64_t classes)
{
    uint8_t lo[CLEAR_RUN_BYTES], hi[CLEAR_RUN_BYTES];
    bool may_hide_owner = false;
    be16_put(lo, number);
    for (unsigned kind = 0; kind <= UINT8_MAX; kind++) {
        lo[CLEAR_SLOT_BYTES] = (uint8_t)kind;
        prefix_end(lo, sizeof lo, hi);
        struct engine_range run = {bytes_of(lo, sizeof lo), bytes_of(hi, sizeof hi)};
        uint64_t has = p->scheme->class_of(run.lo);
        if (kind == p->scheme->owned_kind || !range_set_overlaps(p->damage, run)) continue;
        if (has && !(has & ~classes)) {
            range_set_add(&p->wiped, run);
            continue;
        }
        may_hide_owner = true;
        if (has & classes) add_run(p, run.lo, classes);
    }
    struct engine_range slot = {bytes_of(lo, CLEAR_SLOT_BYTES), bytes_of(hi, CLEAR_SLOT_BYTES)};
    return survey_rows(p, e, slot, classes, !may_hide_owner);
}

static bool clear_damaged_slots(struct clear_plan *p, struct engine *e, struct engine_range range,
                                uint64_t classes)
{
    struct engine_slots used = {0};
    bool is_known = e->ops->class_slots(e, range, p->scheme->class_of, classes, &used), read = true;
    for (uint16_t slot = be16_get(range.lo.data); read && slot < be16_get(range.hi.data); slot++)
        if (!is_known || used.bits[slot / 8] >> slot % 8 & 1)
            read = clear_damaged_slot(p, e, slot, classes);
    return read;
}

bool clear_plan_replace(struct clear_plan *p, struct engine *e, struct engine_range range,
                        uint64_t classes)
{
    struct range_set damaged = {0};
    bool read = true;
    if (p->damage) range_set_add_all(&damaged, p->damage);
    range_set_round_to_slots(&damaged);
    for (struct engine_range part; classes && read && range_set_next_part(&damaged, &range, &part);)
        read = range_set_covers(&damaged, part.lo) ? clear_damaged_slots(p, e, part, classes)
                                                   : replace_slots(p, e, part, classes);
    range_set_deinit(&damaged);
    return read;
}

bool clear_plan_sweep(struct clear_plan *p, struct engine *e, struct engine_range range,
                      uint64_t classes)
{
    bool read = true;
    for (struct engine_range part; read && range_set_next_part(p->swept, &range, &part);)
        if (p->swept && range_set_covers(p->swept, part.lo))
            read = survey_rows(p, e, part, classes, true);
    return read;
}

/* ---- the finished plan ---- */

void clear_plan_finish(struct clear_plan *p)
{
    size_t size = 0;
    sort(&p->kept, CLEAR_PREFIX_BYTES, prefix_compare);
    for (size_t at = 0; at < p->garbage.size; at += CLEAR_PREFIX_BYTES) {
        if (has_prefix_of(&p->kept, bytes_of(p->garbage.data + at, CLEAR_PREFIX_BYTES))) continue;
        memmove(p->garbage.data + size, p->garbage.data + at, CLEAR_PREFIX_BYTES);
        size += CLEAR_PREFIX_BYTES;
    }
    p->garbage.size = size;
    sort(&p->garbage, CLEAR_PREFIX_BYTES, prefix_compare);
    sort(&p->runs, sizeof(struct run), run_compare);
    sort(&p->replaced, sizeof(struct slots), slot_compare);
    sort(&p->survivors, sizeof(struct survivors), prefix_compare);
}

bool clear_plan_is_garbage(const struct clear_plan *p, struct bytes key)
{
    return has_prefix_of(&p->garbage, key);
}

void clear_plan_deinit(struct clear_plan *p)
{
    range_set_deinit(&p->wiped);
    buf_deinit(&p->garbage);
    buf_deinit(&p->kept);
    buf_deinit(&p->runs);
    buf_deinit(&p->replaced);
    buf_deinit(&p->survivors);
}

/* ---- ingesting ---- */

/* The next row of one of the two inputs of an ingestion. */
struct row {
    struct bytes key, value;
    bool exists, deleted;
    bool pending; /* The row has been read, and not yet yielded. */
};

struct ingestion {
    const struct clear_plan *plan;
    const struct engine_source *source;
    struct engine_source merged;
    /* An array of struct engine_range: `wiped`, `replaced`, and then those with spared rows. */
    struct buf ranges;
    struct ranges wiped, replaced; /* The source's ranges and the plan's slots, each sorted. */
    struct row written, copied;    /* From the source, and from the survivors. */
    struct cursor cursor;          /* Reads the survivors. */
    size_t survivors_at;           /* The offset in plan->survivors of the rows being read. */
    size_t cursor_at;              /* The first range of `replaced` that the cursor has not had. */
    struct range_set expendable;
    /* Positions in `wiped` and `replaced`, for each of the ascending sequences of keys. */
    size_t written_at, copied_at, spared_at[2];
};

static bool has_lost_owner(struct ingestion *g, struct bytes key)
{
    const struct clear_plan *p = g->plan;
    if (!ranges_cover(&g->replaced, &g->written_at, key)) return clear_plan_is_garbage(p, key);
    if (!is_owned(p, key) || has_prefix_of(&p->kept, key)) return false;
    return !p->survivors.size ||
           !bsearch(key.data, p->survivors.data, p->survivors.size / sizeof(struct survivors),
                    sizeof(struct survivors), prefix_compare);
}

static void read_written(struct ingestion *g)
{
    struct row *r = &g->written;
    do r->exists = g->source->next(g->source->ctx, &r->key, &r->value, &r->deleted);
    while (r->exists && has_lost_owner(g, r->key));
}

/* The cursor must not leave the replaced slots, because the slots between them may have damage. */
static void enter_replaced(struct ingestion *g, struct bytes key)
{
    struct cursor *c = &g->cursor;
    if ((c->iter && bytes_compare(key, c->hi) < 0) || c->result == ENGINE_E_IO) return;
    while (bytes_compare(key, g->replaced.list[g->cursor_at].hi) >= 0) g->cursor_at++;
    (void)cursor_close(c);
    cursor_open(c, c->engine, g->replaced.list[g->cursor_at++]);
}

/* Moves the cursor to the first survivor from its position on, if there is one. */
static bool find_survivor(struct ingestion *g)
{
    const struct clear_plan *p = g->plan;
    struct cursor *c = &g->cursor;
    for (; g->survivors_at < p->survivors.size; g->survivors_at += sizeof(struct survivors)) {
        const struct survivors *s = (const void *)(p->survivors.data + g->survivors_at);
        struct bytes prefix = bytes_of(s->prefix, s->size);
        enter_replaced(g, prefix);
        if (c->result == ENGINE_FOUND && bytes_compare(c->key, prefix) < 0) cursor_seek(c, prefix);
        for (; cursor_is_in(c, s->prefix, s->size); cursor_next(c))
            if (!clear_covers(p->scheme, s->classes, c->key) &&
                !ranges_cover(&g->wiped, &g->copied_at, c->key))
                return true;
    }
    return false;
}

static void read_copied(struct ingestion *g)
{
    struct row *r = &g->copied;
    if (r->exists) cursor_next(&g->cursor);
    r->exists = find_survivor(g);
    r->key = g->cursor.key;
    r->value = g->cursor.value;
    /* The snapshot ends before the ingestion, so that it does not delay the removal of files. */
    if (!r->exists && !cursor_close(&g->cursor)) g->merged.error = -EIO;
}

/* Merges the source's rows with the survivors, which are older. */
static bool ingestion_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct ingestion *g = ctx;
    if (!g->written.pending) read_written(g);
    if (!g->copied.pending) read_copied(g);
    if (g->merged.error || (!g->written.exists && !g->copied.exists)) return false;
    int order = !g->copied.exists    ? -1
                : !g->written.exists ? 1
                                     : bytes_compare(g->written.key, g->copied.key);
    g->written.pending = order > 0;
    g->copied.pending = order < 0;
    const struct row *r = order <= 0 ? &g->written : &g->copied;
    *key = r->key;
    *value = r->value;
    *deleted = r->deleted;
    return true;
}

static bool ingestion_spares(void *ctx, struct bytes key)
{
    struct ingestion *g = ctx;
    const struct clear_plan *p = g->plan;
    if (ranges_cover(&g->wiped, &g->spared_at[0], key) ||
        ranges_cover(&g->replaced, &g->spared_at[1], key))
        return false;
    const struct run *run =
        p->runs.size
            ? bsearch(key.data, p->runs.data, p->runs.size / sizeof *run, sizeof *run, run_compare)
            : NULL;
    return !(run && clear_covers(p->scheme, run->classes, key)) && !clear_plan_is_garbage(p, key);
}

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

static void add_range(struct ingestion *g, const uint8_t *lo, const uint8_t *hi, size_t size)
{
    struct engine_range range = {bytes_of(lo, size), bytes_of(hi, size)};
    buf_append(&g->ranges, &range, sizeof range);
}

/* The garbage of one run shares a range, so that the number of ranges is bounded. Returns the
 * memory of the upper bounds, which the caller frees. */
static uint8_t *add_garbage_ranges(struct ingestion *g)
{
    const struct buf *all = &g->plan->garbage;
    uint8_t *ends = mem_alloc(all->size + 1), *end = ends;
    for (size_t first = 0, at = CLEAR_PREFIX_BYTES; first < all->size; at += CLEAR_PREFIX_BYTES) {
        if (at < all->size && run_compare(all->data + first, all->data + at) == 0) continue;
        prefix_end(all->data + at - CLEAR_PREFIX_BYTES, CLEAR_PREFIX_BYTES, end);
        add_range(g, all->data + first, end, CLEAR_PREFIX_BYTES);
        end += CLEAR_PREFIX_BYTES;
        first = at;
    }
    return ends;
}

/* Adds the ranges with damage as ordinary wipes, which the engine can drop. Unreadable garbage is
 * expendable, and so are the unreadable rows of a run that is cleared only in part. */
static void add_damaged_ranges(struct ingestion *g, struct range_set *wiped)
{
    const struct clear_plan *p = g->plan;
    uint8_t lo[CLEAR_PREFIX_BYTES], hi[CLEAR_PREFIX_BYTES];
    if (!p->damage || !p->damage->count) return;
    if (g->source->expendable) range_set_add_all(&g->expendable, g->source->expendable);
    for (size_t at = 0; at < p->runs.size; at += sizeof(struct run)) {
        const struct run *run = (const void *)(p->runs.data + at);
        struct engine_range rows = {bytes_of(run->lo, sizeof run->lo),
                                    bytes_of(run->hi, sizeof run->hi)};
        if (range_set_overlaps(p->damage, rows) && !range_set_overlaps(&p->wiped, rows))
            range_set_add(&g->expendable, rows);
    }
    range_set_add_all(wiped, &p->wiped);
    for (size_t at = 0; at < p->garbage.size; at += sizeof lo) {
        memcpy(lo, p->garbage.data + at, sizeof lo);
        prefix_end(lo, sizeof lo, hi);
        struct engine_range rows = {bytes_of(lo, sizeof lo), bytes_of(hi, sizeof hi)};
        if (range_set_overlaps(p->damage, rows)) range_set_add(wiped, rows);
        prefix_end(lo, CLEAR_RUN_BYTES, hi);
        rows.lo.size = rows.hi.size = CLEAR_RUN_BYTES;
        if (range_set_overlaps(p->damage, rows)) range_set_add(&g->expendable, rows);
    }
    for (uint32_t i = 0; i < wiped->count; i++)
        buf_append(&g->ranges, (struct engine_range[]){range_set_at(wiped, i)},
                   sizeof(struct engine_range));
    g->merged.expendable = &g->expendable;
}

int clear_plan_ingest(struct clear_plan *p, struct engine *e, const struct engine_source *source)
{
    struct ingestion g = {p,
                          source,
                          {.next = ingestion_next, .ctx = &g, .spares = ingestion_spares},
                          .cursor.engine = e};
    const struct run *run = (const void *)p->runs.data;
    const struct slots *slots = (const void *)p->replaced.data;
    size_t replaced = p->replaced.size / sizeof *slots;
    struct range_set damaged = {0};
    buf_reserve(&g.ranges, sizeof *source->wipe);
    buf_append(&g.ranges, source->wipe, source->wipe_count * sizeof *source->wipe);
    add_damaged_ranges(&g, &damaged);
    size_t wiped = g.ranges.size / sizeof *source->wipe;
    sort(&g.ranges, sizeof *source->wipe, range_compare);
    for (size_t i = 0; i < replaced; i++) add_range(&g, slots[i].lo, slots[i].hi, CLEAR_SLOT_BYTES);
    for (size_t i = 0; i < p->runs.size / sizeof *run; i++)
        if (!range_set_covers(&p->wiped, bytes_of(run[i].lo, CLEAR_RUN_BYTES)))
            add_range(&g, run[i].lo, run[i].hi, CLEAR_RUN_BYTES);
    uint8_t *ends = add_garbage_ranges(&g);
    struct engine_range *all = (void *)g.ranges.data;
    g.wiped = (struct ranges){all, wiped};
    g.replaced = (struct ranges){all + wiped, replaced};
    g.merged.wipe = all;
    g.merged.wipe_count = g.ranges.size / sizeof *all;
    g.merged.spared_count = g.merged.wipe_count - wiped - replaced;
    int error = engine_ingest(e, &g.merged);
    (void)cursor_close(&g.cursor);
    mem_free(ends);
    buf_deinit(&g.ranges);
    range_set_deinit(&damaged), range_set_deinit(&g.expendable);
    return error;
}
