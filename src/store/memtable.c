#include "store/memtable.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/btree.h"

#include <pthread.h>

/* Rows that applying a trash record frees immediately. The rest wait for the flush. */
#define TRASH_ROWS 1024

/* A wipe, a clear or a trash record, pending or waiting for the flush. */
struct mark {
    uint64_t position;
    uint8_t *prefix; /* Owned; NULL unless it is a trash record. */
    size_t prefix_size;
    uint64_t classes, classes_so_far; /* Of this clear; and of the earlier ones too. */
    uint64_t pushes;                  /* At most memtable.pushes at the end of this clear. */
};

struct marks {
    struct mark *list;
    size_t count, capacity;
};

struct memtable {
    struct btree tree;
    struct slab slab;
    uint64_t applied, last; /* last: the highest position written. */
    /* The pending versions in write order, at indexes [pending_first, pending_end). */
    struct btree_record **pending;
    size_t pending_first, pending_end, pending_capacity;
    uint64_t pushes; /* Counts the versions that were ever appended to `pending`. */
    /* Sorted by position. Only the newest applied wipe is kept. */
    struct marks wipes, clears, trash;
    struct buf hi;  /* If not empty, wipes affect only keys below it (memtable_narrow). */
    uint64_t *pins; /* The pinned positions, unsorted. */
    size_t pin_count;
    bool frozen, released;
    bool ever_pinned; /* Versions may remain that no reader needs any more. */
    /* Protects the tree, the version chains and `frozen` while a position is pinned. */
    pthread_mutex_t mutex;
    uint64_t changes; /* Counts the changes made while a position was pinned. */
};

static void change_begin(struct memtable *t)
{
    if (t->pin_count) {
        pthread_mutex_lock(&t->mutex);
        t->changes++;
    }
}

static void change_end(struct memtable *t)
{
    if (t->pin_count) pthread_mutex_unlock(&t->mutex);
}

void memtable_freeze(struct memtable *t)
{
    change_begin(t);
    t->frozen = true;
    change_end(t);
}

struct memtable *memtable_new(uint64_t applied)
{
    struct memtable *t = mem_zalloc(sizeof *t);
    slab_init(&t->slab);
    pthread_mutex_init(&t->mutex, NULL);
    t->tree.slab = &t->slab;
    t->applied = t->last = applied;
    return t;
}

static void marks_truncate(struct marks *m, size_t count)
{
    ASSERT(count <= m->count);
    while (m->count > count) mem_free(m->list[--m->count].prefix);
}

static void marks_push(struct marks *m, uint64_t position, struct bytes prefix)
{
    ASSERT(m->count == 0 || m->list[m->count - 1].position <= position);
    ARRAY_RESERVE(m->list, m->capacity, m->count + 1);
    m->list[m->count++] = (struct mark){
        position, prefix.size ? mem_dup(prefix.data, prefix.size) : NULL, prefix.size};
}

/* Removes those of the first `count` marks whose prefix is below `hi`, or all of them if `hi` is
 * empty. */
static void marks_drop_front(struct marks *m, size_t count, struct bytes hi)
{
    size_t kept = 0;
    if (count == 0) return;
    for (size_t i = 0; i < m->count; i++) {
        struct mark k = m->list[i];
        if (i >= count || (hi.size && bytes_compare(bytes_of(k.prefix, k.prefix_size), hi) >= 0))
            m->list[kept++] = k;
        else
            mem_free(k.prefix);
    }
    m->count = kept;
}

/* Returns the number of marks at or below `position`. */
static size_t marks_upto(const struct marks *m, uint64_t position)
{
    size_t count = m->count;
    while (count > 0 && m->list[count - 1].position > position) count--;
    return count;
}

static void marks_deinit(struct marks *m)
{
    marks_truncate(m, 0);
    mem_free(m->list);
}

static void memtable_free_if_unused(struct memtable *t)
{
    if (!t->released || t->pin_count) return;
    marks_deinit(&t->wipes);
    marks_deinit(&t->clears);
    marks_deinit(&t->trash);
    buf_deinit(&t->hi);
    mem_free(t->pending);
    mem_free(t->pins);
    slab_deinit(&t->slab);
    pthread_mutex_destroy(&t->mutex);
    mem_free(t);
}

void memtable_free(struct memtable *t)
{
    if (!t) return;
    memtable_freeze(t);
    t->released = true;
    memtable_free_if_unused(t);
}

void memtable_pin(struct memtable *t, uint64_t position)
{
    ASSERT(position >= t->applied || t->frozen);
    t->pins = mem_realloc(t->pins, (t->pin_count + 1) * sizeof *t->pins);
    t->pins[t->pin_count++] = position;
    t->ever_pinned = true;
}

void memtable_unpin(struct memtable *t, uint64_t position)
{
    size_t i = 0;
    while (i < t->pin_count && t->pins[i] != position) i++;
    ASSERT(i < t->pin_count);
    t->pins[i] = t->pins[--t->pin_count];
    memtable_free_if_unused(t);
}

bool memtable_is_frozen(const struct memtable *t)
{
    return t->frozen;
}

/* ---- version chains ---- */

static size_t record_bytes(bool has_older, size_t key_size, size_t value_size)
{
    return sizeof(struct btree_record) + (has_older ? sizeof(void *) : 0) + key_size + value_size;
}

static struct btree_record *record_older(const struct btree_record *r)
{
    struct btree_record *older = NULL;
    if (r->has_older) memcpy(&older, r + 1, sizeof(void *));
    return older;
}

static void record_set_older(struct btree_record *r, struct btree_record *older)
{
    ASSERT(r->has_older);
    memcpy(r + 1, &older, sizeof(void *));
}

static struct btree_record *record_new(struct memtable *t, uint64_t position, struct bytes key,
                                       struct bytes value, bool deleted, struct btree_record *older)
{
    ASSERT(key.size < 1u << 30 && value.size <= UINT32_MAX);
    struct btree_record *r = slab_alloc(&t->slab, record_bytes(older, key.size, value.size));
    *r = (struct btree_record){.position = position,
                               .value_size = (uint32_t)value.size,
                               .key_size = (uint32_t)key.size & 0x3fffffff,
                               .has_older = older != NULL,
                               .deleted = deleted};
    if (older) record_set_older(r, older);
    uint8_t *at = btree_record_key_at(r);
    if (key.size) memcpy(at, key.data, key.size);
    if (value.size) memcpy(at + key.size, value.data, value.size);
    return r;
}

static void record_free(struct memtable *t, struct btree_record *r)
{
    slab_free(&t->slab, r, record_bytes(r->has_older, r->key_size, r->value_size));
}

/* Returns true if a position in [from, to) is pinned. */
static bool is_pinned(const struct memtable *t, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < t->pin_count; i++)
        if (t->pins[i] >= from && t->pins[i] < to) return true;
    return false;
}

/* Frees the versions older than the applied version `r`, except those that a pin still sees. */
static void record_free_older(struct memtable *t, struct btree_record *r)
{
    struct btree_record *older = record_older(r);
    if (!older) return;
    while (older) {
        struct btree_record *next = record_older(older);
        if (is_pinned(t, older->position, r->position)) {
            record_set_older(r, older);
            r = older;
        } else {
            record_free(t, older);
        }
        older = next;
    }
    if (r->has_older) record_set_older(r, NULL);
}

static void pending_push(struct memtable *t, struct btree_record *r)
{
    if (t->pending_first == t->pending_end) t->pending_first = t->pending_end = 0;
    if (t->pending_end == t->pending_capacity) {
        size_t count = t->pending_end - t->pending_first;
        if (count > t->pending_capacity / 2 || count == t->pending_capacity) {
            t->pending_capacity = t->pending_capacity ? t->pending_capacity * 2 : 64;
            t->pending = mem_realloc(t->pending, t->pending_capacity * sizeof *t->pending);
        } else {
            memmove(t->pending, t->pending + t->pending_first, count * sizeof *t->pending);
            t->pending_first = 0;
            t->pending_end = count;
        }
    }
    t->pending[t->pending_end++] = r;
    t->pushes++;
}

/* ---- writing ---- */

/* Returns true if the newest version can be overwritten in place: the same log entry wrote it, and
 * the new value needs a block of the same size. */
static bool record_fits(const struct btree_record *r, uint64_t position, struct bytes value)
{
    size_t old_bytes = record_bytes(r->has_older, r->key_size, r->value_size);
    size_t new_bytes = record_bytes(r->has_older, r->key_size, value.size);
    return r->position == position && slab_block_size(old_bytes) == slab_block_size(new_bytes);
}

/* Returns true if the tombstone `r` must not be overwritten in place, because a repeated clear
 * finds the keys that exist again by their new pending versions. */
static bool keeps_tombstone(const struct memtable *t, const struct btree_record *r)
{
    return r->deleted && t->clears.count;
}

/* Adds a new version to the front of the chain at `slot`. */
static void version_push(struct memtable *t, struct btree_record **slot, uint64_t position,
                         struct bytes key, struct bytes value, bool deleted)
{
    struct btree_record *top = *slot;
    ASSERT(!top || top->position <= position);
    if (top && record_fits(top, position, value) && !keeps_tombstone(t, top)) {
        if (value.size) memmove(btree_record_key_at(top) + top->key_size, value.data, value.size);
        top->value_size = (uint32_t)value.size;
        top->deleted = deleted;
        return;
    }
    struct btree_record *r = record_new(t, position, key, value, deleted, top);
    *slot = r;
    if (position > t->applied)
        pending_push(t, r);
    else
        record_free_older(t, r);
}

static void memtable_note_position(struct memtable *t, uint64_t position)
{
    ASSERT(position > 0 && position >= t->last);
    t->last = position;
}

static void memtable_write(struct memtable *t, uint64_t position, struct bytes key,
                           struct bytes value, bool deleted)
{
    memtable_note_position(t, position);
    change_begin(t);
    version_push(t, btree_insert(&t->tree, key), position, key, value, deleted);
    change_end(t);
}

void memtable_put(struct memtable *t, uint64_t position, struct bytes key, struct bytes value)
{
    memtable_write(t, position, key, value, false);
}

void memtable_del(struct memtable *t, uint64_t position, struct bytes key)
{
    memtable_write(t, position, key, (struct bytes){0}, true);
}

bool memtable_fill(struct memtable *t, struct bytes key, const struct bytes *value)
{
    ASSERT(t->applied > 0);
    change_begin(t);
    struct btree_record **slot = btree_insert(&t->tree, key);
    if (!*slot) version_push(t, slot, t->applied, key, value ? *value : (struct bytes){0}, !value);
    const struct btree_record *r = *slot;
    change_end(t);
    while (r && r->position > t->applied) r = record_older(r);
    return r;
}

/* Keeps only the newest applied wipe, and drops the trash records that it makes redundant. */
static void wipes_collapse(struct memtable *t)
{
    size_t applied = marks_upto(&t->wipes, t->applied);
    if (applied == 0 || t->ever_pinned)
        return; /* A pinned reader may be at a position before the newest wipe. */
    uint64_t newest = t->wipes.list[applied - 1].position;
    marks_drop_front(&t->wipes, applied - 1, (struct bytes){0});
    marks_drop_front(&t->trash, marks_upto(&t->trash, newest - 1), buf_bytes(&t->hi));
}

void memtable_narrow(struct memtable *t, struct bytes hi)
{
    ASSERT(hi.size > 0 && (t->hi.size == 0 || bytes_compare(hi, buf_bytes(&t->hi)) <= 0));
    buf_clear(&t->hi);
    buf_append_bytes(&t->hi, hi);
}

static bool wipe_covers(const struct memtable *t, struct bytes key)
{
    return t->hi.size == 0 || bytes_compare(key, buf_bytes(&t->hi)) < 0;
}

void memtable_wipe(struct memtable *t, uint64_t position)
{
    memtable_note_position(t, position);
    change_begin(t);
    for (struct btree_leaf *l = t->tree.first; l; l = l->next) {
        for (unsigned i = 0; i < l->node.count; i++) {
            struct btree_record **slot = &l->node.record[i];
            if (!(*slot)->deleted && wipe_covers(t, btree_record_key(*slot)))
                version_push(t, slot, position, btree_record_key(*slot), (struct bytes){0}, true);
        }
    }
    change_end(t);
    marks_push(&t->wipes, position, (struct bytes){0});
    wipes_collapse(t);
}

void memtable_trash(struct memtable *t, uint64_t position, struct bytes prefix)
{
    ASSERT(prefix.size > 0);
    memtable_note_position(t, position);
    marks_push(&t->trash, position, prefix);
}

static void clears_push(struct memtable *t, uint64_t position, uint64_t classes, uint64_t pushes)
{
    uint64_t before = memtable_cleared(t, position, NULL);
    marks_push(&t->clears, position, (struct bytes){0});
    t->clears.list[t->clears.count - 1].classes = classes;
    t->clears.list[t->clears.count - 1].classes_so_far = before | classes;
    t->clears.list[t->clears.count - 1].pushes = pushes;
}

static void clear_row(struct memtable *t, uint64_t position, const struct clear_scheme *scheme,
                      struct btree_record **slot)
{
    uint8_t prefix[CLEAR_PREFIX_BYTES];
    struct bytes key = btree_record_key(*slot);
    if (scheme->owns(key, btree_record_value(*slot), prefix))
        marks_push(&t->trash, position, bytes_of(prefix, sizeof prefix));
    version_push(t, slot, position, key, (struct bytes){0}, true);
}

static void clear_range(struct memtable *t, uint64_t position, const struct clear_scheme *scheme,
                        struct engine_range range, uint64_t classes)
{
    unsigned at;
    bool inside = true;
    struct btree_leaf *l = (struct btree_leaf *)btree_seek(&t->tree, range.lo, &at);
    for (; l && inside; l = l->next, at = 0) {
        for (; at < l->node.count && inside; at++) {
            struct btree_record **slot = &l->node.record[at];
            struct bytes key = btree_record_key(*slot);
            inside = bytes_compare(key, range.hi) < 0;
            if (inside && !(*slot)->deleted && clear_covers(scheme, classes, key))
                clear_row(t, position, scheme, slot);
        }
    }
}

/* Returns the latest clear of this pending position from which on all these classes have been
 * cleared, or NULL. Their keys that still exist were all written after it. */
static const struct mark *find_repeated_clear(const struct memtable *t, uint64_t position,
                                              uint64_t classes)
{
    if (position <= t->applied) return NULL;
    for (size_t i = t->clears.count; i-- && t->clears.list[i].position == position;)
        if (!(classes &= ~t->clears.list[i].classes)) return &t->clears.list[i];
    return NULL;
}

/* clear_row appends to `pending`, which may move it, so the loop counts from its start. */
static void clear_written_since(struct memtable *t, const struct mark *earlier,
                                const struct clear_scheme *scheme, uint64_t classes)
{
    size_t count = t->pending_end - t->pending_first;
    uint64_t written = t->pushes - earlier->pushes;
    for (size_t i = written < count ? count - (size_t)written : 0; i < count; i++) {
        struct bytes key = btree_record_key(t->pending[t->pending_first + i]);
        if (!clear_covers(scheme, classes, key)) continue;
        struct btree_record **slot = btree_find(&t->tree, key);
        if (!(*slot)->deleted) clear_row(t, earlier->position, scheme, slot);
    }
}

void memtable_clear(struct memtable *t, uint64_t position, const struct clear_scheme *scheme,
                    struct engine_range range, uint64_t classes)
{
    const struct mark *earlier = find_repeated_clear(t, position, classes);
    memtable_note_position(t, position);
    change_begin(t);
    if (earlier)
        clear_written_since(t, earlier, scheme, classes);
    else
        clear_range(t, position, scheme, range, classes);
    change_end(t);
    clears_push(t, position, classes, t->pushes);
}

/* Frees the first row under an applied trash record without waiting for the flush, because a long
 * string that is overwritten repeatedly would otherwise hold many MiB. Returns false if no more
 * rows can be freed. */
static bool trash_remove_row(struct memtable *t, const struct mark *m)
{
    struct bytes prefix = bytes_of(m->prefix, m->prefix_size);
    unsigned at;
    const struct btree_leaf *leaf = btree_seek(&t->tree, prefix, &at);
    while (leaf && at == leaf->node.count) {
        leaf = leaf->next;
        at = 0;
    }
    struct btree_record *r = leaf ? leaf->node.record[at] : NULL;
    if (!r || r->key_size < prefix.size || r->position > m->position) return false;
    if (memcmp(btree_record_key_at(r), prefix.data, prefix.size) != 0) return false;
    if (record_older(r) || is_pinned(t, r->position, m->position)) return false;
    btree_remove(&t->tree, btree_record_key(r));
    record_free(t, r);
    return true;
}

static void trash_remove_rows(struct memtable *t, uint64_t before)
{
    size_t end = marks_upto(&t->trash, t->applied);
    for (size_t i = marks_upto(&t->trash, before); i < end; i++)
        for (int rows = 0; rows < TRASH_ROWS && trash_remove_row(t, &t->trash.list[i]); rows++)
            continue;
}

void memtable_set_applied(struct memtable *t, uint64_t position)
{
    uint64_t before = t->applied;
    ASSERT(position >= t->applied);
    t->applied = position;
    if (t->last < position) t->last = position;
    change_begin(t);
    while (t->pending_first < t->pending_end && t->pending[t->pending_first]->position <= position)
        record_free_older(t, t->pending[t->pending_first++]);
    if (t->trash.count) trash_remove_rows(t, before);
    change_end(t);
    if (t->wipes.count) wipes_collapse(t);
}

/* Drops the newest version first, so that each one is at the front of its chain. */
void memtable_drop_pending(struct memtable *t)
{
    change_begin(t);
    while (t->pending_end > t->pending_first) {
        struct btree_record *r = t->pending[--t->pending_end], *older = record_older(r);
        struct btree_record **slot = btree_find(&t->tree, btree_record_key(r));
        ASSERT(slot && *slot == r && r->position > t->applied);
        if (older)
            *slot = older;
        else
            btree_remove(&t->tree, btree_record_key(r));
        record_free(t, r);
    }
    change_end(t);
    marks_truncate(&t->wipes, marks_upto(&t->wipes, t->applied));
    marks_truncate(&t->clears, marks_upto(&t->clears, t->applied));
    marks_truncate(&t->trash, marks_upto(&t->trash, t->applied));
    t->last = t->applied;
}

/* The tombstones of a pending wipe move as ordinary versions. They are harmless, because the wipe
 * hides this whole memtable from the new one anyway. */
struct memtable *memtable_split_pending(struct memtable *t)
{
    struct memtable *fresh = memtable_new(t->applied);
    for (size_t i = t->pending_first; i < t->pending_end; i++) {
        struct btree_record *r = t->pending[i];
        memtable_write(fresh, r->position, btree_record_key(r), btree_record_value(r), r->deleted);
    }
    for (size_t i = marks_upto(&t->wipes, t->applied); i < t->wipes.count; i++)
        marks_push(&fresh->wipes, t->wipes.list[i].position, (struct bytes){0});
    for (size_t i = marks_upto(&t->clears, t->applied); i < t->clears.count; i++)
        clears_push(fresh, t->clears.list[i].position, t->clears.list[i].classes, 0);
    for (size_t i = marks_upto(&t->trash, t->applied); i < t->trash.count; i++)
        marks_push(&fresh->trash, t->trash.list[i].position,
                   bytes_of(t->trash.list[i].prefix, t->trash.list[i].prefix_size));
    fresh->last = t->last;
    memtable_drop_pending(t);
    memtable_freeze(t);
    return fresh;
}

/* ---- reading ---- */

enum memtable_result memtable_get(const struct memtable *t, struct bytes key, struct bytes *value,
                                  uint64_t *position)
{
    /* Several threads may read an immutable memtable, so its hints must not change. */
    struct btree_record **slot = (t->frozen ? btree_find : btree_find_hinted)(&t->tree, key);
    if (!slot) return MEMTABLE_NONE;
    if (position) *position = (*slot)->position;
    if ((*slot)->deleted) return MEMTABLE_DELETED;
    *value = btree_record_value(*slot);
    return MEMTABLE_VALUE;
}

uint64_t memtable_last_wipe(const struct memtable *t, uint64_t upto)
{
    size_t count = marks_upto(&t->wipes, upto);
    return count ? t->wipes.list[count - 1].position : 0;
}

uint64_t memtable_cleared(const struct memtable *t, uint64_t upto, uint64_t *position)
{
    size_t count = marks_upto(&t->clears, upto);
    if (position) *position = count ? t->clears.list[count - 1].position : 0;
    return count ? t->clears.list[count - 1].classes_so_far : 0;
}

void memtable_keep_in_plan(const struct memtable *t, struct clear_plan *plan)
{
    for (const struct btree_leaf *l = t->tree.first; l; l = l->next) {
        for (unsigned i = 0; i < l->node.count; i++) {
            const struct btree_record *r = l->node.record[i];
            if (!r->deleted) clear_plan_keep(plan, btree_record_key(r), btree_record_value(r));
        }
    }
}

size_t memtable_trashed(const struct memtable *t, uint64_t upto, struct bytes *list)
{
    size_t count = marks_upto(&t->trash, upto);
    for (size_t i = 0; list && i < count; i++)
        list[i] = bytes_of(t->trash.list[i].prefix, t->trash.list[i].prefix_size);
    return count;
}

bool memtable_has_applied(const struct memtable *t)
{
    if (marks_upto(&t->wipes, t->applied) || marks_upto(&t->clears, t->applied) ||
        marks_upto(&t->trash, t->applied))
        return true;
    size_t keys = 0; /* Keys with only pending versions, counted by their oldest version. */
    if (t->tree.keys > t->pending_end - t->pending_first) return true;
    for (size_t i = t->pending_first; i < t->pending_end; i++) {
        struct btree_record *older = record_older(t->pending[i]);
        if (older && older->position <= t->applied) return true;
        keys += !older;
    }
    return t->tree.keys > keys;
}

bool memtable_has_pending(const struct memtable *t)
{
    return t->last > t->applied;
}

uint64_t memtable_keys(const struct memtable *t)
{
    return t->tree.keys;
}

size_t memtable_bytes(const struct memtable *t)
{
    return sizeof *t + t->slab.bytes + t->pending_capacity * sizeof *t->pending +
           (t->wipes.capacity + t->clears.capacity + t->trash.capacity) * sizeof(struct mark);
}

void memtable_seek(const struct memtable *t, struct bytes key, uint64_t upto,
                   struct memtable_cursor *c)
{
    *c = (struct memtable_cursor){.memtable = t, .upto = upto};
    c->leaf = btree_seek(&t->tree, key, &c->at);
}

void memtable_seek_pinned(const struct memtable *t, struct bytes key, uint64_t upto,
                          struct memtable_cursor *c)
{
    *c = (struct memtable_cursor){
        .memtable = t, .upto = upto, .needs_lock = true, .key = key, .changes = UINT64_MAX};
}

/* Returns the newest version in the chain that is visible to the cursor. */
static enum memtable_result cursor_visible_version(const struct memtable_cursor *c,
                                                   const struct btree_record *r, struct bytes *key,
                                                   struct bytes *value)
{
    while (r && r->position > c->upto) r = record_older(r);
    if (!r) return MEMTABLE_NONE;
    *key = btree_record_key(r);
    *value = r->deleted ? (struct bytes){0} : btree_record_value(r);
    return r->deleted ? MEMTABLE_DELETED : MEMTABLE_VALUE;
}

static enum memtable_result cursor_step(struct memtable_cursor *c, struct bytes *key,
                                        struct bytes *value)
{
    const struct btree_leaf *leaf = c->leaf;
    while (leaf) {
        if (c->at == leaf->node.count) {
            if (!leaf->next) return MEMTABLE_NONE;
            c->leaf = leaf = leaf->next;
            c->at = 0;
            continue;
        }
        enum memtable_result found =
            cursor_visible_version(c, leaf->node.record[c->at++], key, value);
        if (found != MEMTABLE_NONE) return found;
    }
    return MEMTABLE_NONE;
}

static enum memtable_result cursor_step_back(struct memtable_cursor *c, struct bytes *key,
                                             struct bytes *value)
{
    const struct btree_leaf *leaf = c->leaf;
    while (leaf) {
        if (c->at == 0) {
            if (!leaf->prev) return MEMTABLE_NONE;
            c->leaf = leaf = leaf->prev;
            c->at = leaf->node.count;
            continue;
        }
        enum memtable_result found =
            cursor_visible_version(c, leaf->node.record[--c->at], key, value);
        if (found != MEMTABLE_NONE) return found;
    }
    return MEMTABLE_NONE;
}

static enum memtable_result cursor_step_locked(struct memtable_cursor *c, bool back,
                                               struct bytes *key, struct bytes *value)
{
    const struct memtable *t = c->memtable;
    pthread_mutex_lock((pthread_mutex_t *)&t->mutex);
    if (c->changes != t->changes) {
        c->changes = t->changes;
        c->leaf = btree_seek(&t->tree, c->key, &c->at);
        if (c->after_key && !back) (void)cursor_step(c, key, value);
    }
    enum memtable_result found = (back ? cursor_step_back : cursor_step)(c, key, value);
    if (found != MEMTABLE_NONE) {
        c->key = *key;
        c->after_key = true;
    }
    c->needs_lock = !t->frozen;
    pthread_mutex_unlock((pthread_mutex_t *)&t->mutex);
    return found;
}

enum memtable_result memtable_next(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value)
{
    return c->needs_lock ? cursor_step_locked(c, false, key, value) : cursor_step(c, key, value);
}

enum memtable_result memtable_prev(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value)
{
    return c->needs_lock ? cursor_step_locked(c, true, key, value)
                         : cursor_step_back(c, key, value);
}

void memtable_check(const struct memtable *t)
{
    btree_check(&t->tree);
    uint64_t pending = 0;
    for (const struct btree_leaf *l = t->tree.first; l; l = l->next) {
        for (unsigned i = 0; i < l->node.count; i++) {
            const struct btree_record *r = l->node.record[i];
            ASSERT(r && r->position <= t->last);
            while (r && r->position > t->applied) {
                const struct btree_record *older = record_older(r);
                ASSERT(!older || (older->position <= r->position &&
                                  bytes_equal(btree_record_key(older), btree_record_key(r))));
                pending++;
                r = older;
            }
            ASSERT(!r || !record_older(r) || t->ever_pinned); /* INV-TABLE-1 */
        }
    }
    ASSERT(pending == t->pending_end - t->pending_first);
    ASSERT(marks_upto(&t->wipes, t->applied) <= 1 || t->ever_pinned);
}
