/* Changes a counted map, splits and merges its runs, and checks the invariants that these changes
 * keep (counted_map.h). */
#include "redis/encoding/counted_map_internal.h"
#include "base/mem.h"

#define CHANGE_NS    1250 /* approximate cost of one change */
#define APPEND_NS    200  /* approximate cost of one append in a series */
#define RUN_SPARE    64   /* spare bytes in a copied run, which usually gains an entry next */
#define CHILDREN_MIN 4    /* a split leaves each inner run at least this many children */

static size_t blob_size(struct bytes s)
{
    return varint_size(s.size) + s.size;
}

static uint8_t *blob_write(uint8_t *at, struct bytes s)
{
    at = varint_write(at, s.size);
    if (s.size) memcpy(at, s.data, s.size);
    return at + s.size;
}

static void child_ref_put(struct buf *out, struct bytes key, struct child_ref b)
{
    buf_blob(out, key);
    buf_u8(out, (uint8_t)(varint_size(b.id) + varint_size(b.count)));
    buf_varint(out, b.id);
    buf_varint(out, b.count);
}

/* ---- changed runs ---- */

bool counted_map_allocates(struct counted_map_rows *r, size_t size)
{
    r->memory += size;
    return view_allocates(r->view, size);
}

/* Returns a writable buffer for run `id`, copying `run` on the first call. */
static struct buf *run_make_writable(struct counted_map *e, uint64_t id, struct bytes run)
{
    if (id == ROOT) {
        if (!e->copy.data || run.data != e->copy.data) {
            buf_clear(&e->copy);
            buf_append_bytes(&e->copy, run);
        }
        return &e->copy;
    }
    struct buf *copy = map_get(&e->rows->changed, id);
    if (copy) return copy;
    copy = mem_alloc(sizeof *copy);
    *copy = (struct buf){mem_alloc(run.size + RUN_SPARE), 0, run.size + RUN_SPARE};
    buf_append_bytes(copy, run);
    map_put(&e->rows->changed, id, copy);
    return copy;
}

static struct buf *run_new(struct counted_map *e, struct bytes run, uint64_t *id)
{
    *id = ++e->rows->last_id;
    return run_make_writable(e, *id, run);
}

static void run_drop(struct counted_map *e, uint64_t id)
{
    buf_clear(run_make_writable(e, id, (struct bytes){0}));
}

/* Points level `l` of the cursor at the writable run `copy`. */
static void cursor_set_run(struct counted_map_cursor *p, unsigned l, uint64_t id, struct buf *copy)
{
    p->level[l].id = id;
    p->level[l].copy = copy;
    p->level[l].run = buf_bytes(copy);
}

/* Replaces `drop` bytes at offset `at` of the cursor's run at level `l` with `size` uninitialized
 * bytes, and returns a pointer to them. */
static uint8_t *resize_range(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                             size_t at, size_t drop, size_t size)
{
    struct buf *b = p->level[l].copy;
    if (!b) {
        size_t runs = e->rows->changed.count;
        b = run_make_writable(e, p->level[l].id, p->level[l].run);
        if (e->rows->changed.count > runs) (void)counted_map_allocates(e->rows, b->size);
    }
    ASSERT(at + drop <= b->size);
    if (size != drop) {
        size_t rest = b->size - at - drop;
        (void)buf_reserve(b, size);
        if (rest) memmove(b->data + at + size, b->data + at + drop, rest);
        b->size = at + size + rest;
    }
    cursor_set_run(p, l, p->level[l].id, b);
    if (l == 0) e->root = p->level[0].run;
    return b->data + at;
}

/* Replaces `drop` bytes at the cursor's offset in level `l` with `in`. */
static void splice(struct counted_map *e, struct counted_map_cursor *p, unsigned l, size_t drop,
                   struct bytes in)
{
    uint8_t *here = resize_range(e, p, l, p->level[l].at, drop, in.size);
    if (in.size) memcpy(here, in.data, in.size);
}

/* ---- insertion ---- */

/* Adds `delta` to the entry count of the child that the cursor selects at level `l`. */
static void recount(struct counted_map *e, struct counted_map_cursor *p, unsigned l, int64_t delta)
{
    SCOPED_BUF new = {0};
    struct entry x = entry_read(p->level[l].run, p->level[l].at);
    struct child_ref b = child_ref_read(x.value);
    uint32_t size = varint_size(b.count);
    b.count += (uint64_t)delta;
    if (varint_size(b.count) == size) { /* common case: overwrite the count at the entry's end */
        varint_write(resize_range(e, p, l, x.end - size, size, size), b.count);
        return;
    }
    child_ref_put(&new, x.key, b);
    splice(e, p, l, x.end - p->level[l].at, buf_bytes(&new));
}

/* Appends an inner run, or the part of one that becomes a run, without its first key. */
static void put_without_first_key(struct buf *out, struct bytes run)
{
    size_t at = 0;
    (void)blob_read(run, &at);
    buf_blob(out, (struct bytes){0});
    buf_append(out, run.data + at, run.size - at);
}

static unsigned entries_in(struct bytes run, unsigned max)
{
    unsigned n = 0;
    for (size_t at = 0; at < run.size && n < max; n++) at = entry_read(run, at).end;
    return n;
}

static bool is_full(const struct counted_map *e, const struct counted_map_cursor *p, unsigned l)
{
    struct bytes run = p->level[l].run;
    if (l < e->depth)
        return run.size > COUNTED_MAP_INNER_BYTES &&
               entries_in(run, 2 * CHILDREN_MIN) == 2 * CHILDREN_MIN;
    if (l && e->rows->has_wide_leaves && run.size <= COUNTED_MAP_WIDE_BYTES) return false;
    return run.size > COUNTED_MAP_LEAF_BYTES && (l == 0 || entries_in(run, 2) == 2);
}

/* Adds a tree level: the old root becomes the only child of a new root. */
static void grow_root(struct counted_map *e, struct counted_map_cursor *p)
{
    struct child_ref b = {.count = e->count};
    struct buf root = {0};
    ASSERT(e->depth + 1 < COUNTED_MAP_DEPTH_MAX);
    memmove(&p->level[1], &p->level[0], (e->depth + 1u) * sizeof p->level[0]);
    e->depth++;
    struct buf *copy = run_new(e, e->root, &b.id);
    cursor_set_run(p, 1, b.id, copy);

    child_ref_put(&root, (struct bytes){0}, b);
    buf_deinit(&e->copy);
    e->copy = root;
    e->root = p->level[0].run = buf_bytes(&root);
    p->level[0].copy = NULL;
    p->level[0].at = 0;
}

enum insert_side { MIDDLE, FRONT, BACK };

/* Returns the offset at which to split a run, normally the entry boundary nearest to its middle.
 * After an insertion at either end of the map, the run is split near that end, so that repeated
 * pushes leave full runs behind. */
static size_t split_offset(struct bytes run, unsigned min, enum insert_side end)
{
    size_t best = 0, last = run.size;
    unsigned n = 1, all = entries_in(run, UINT32_MAX);
    if (end == BACK) last = 2 * run.size;
    if (end == FRONT) last = 0;
    for (size_t at = entry_read(run, 0).end; at < run.size; at = entry_read(run, at).end, n++) {
        if (n < min || all - n < min) continue;
        size_t distance = 2 * at > last ? 2 * at - last : last - 2 * at;
        size_t best_distance = 2 * best > last ? 2 * best - last : last - 2 * best;
        if (!best || distance < best_distance) best = at;
    }
    ASSERT(best);
    return best;
}

static uint64_t count_in(struct bytes run, bool inner)
{
    uint64_t count = 0;
    for (size_t at = 0; at < run.size;) {
        struct entry x = entry_read(run, at);
        count += inner ? child_count(x.value) : 1;
        at = x.end;
    }
    return count;
}

/* Returns the shortest prefix of `right` that sorts after `left`. */
static struct bytes separator_key(struct bytes left, struct bytes right)
{
    size_t same = 0;
    while (same < left.size && same < right.size && left.data[same] == right.data[same]) same++;
    return bytes_of(right.data, same < right.size ? same + 1 : same);
}

/* Splits the run at level `l` > 0, and then both halves, until none is too large. */
static void split_run(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                      enum insert_side end)
{
    if (!is_full(e, p, l)) return;
    bool inner = l < e->depth;
    struct bytes run = p->level[l].run;
    size_t split = split_offset(run, inner ? CHILDREN_MIN : 1, end), parent_at = p->level[l - 1].at;
    struct bytes right = bytes_of(run.data + split, run.size - split);
    struct entry above = entry_read(p->level[l - 1].run, parent_at), first = entry_read(right, 0);
    struct child_ref b = child_ref_read(above.value), b2;
    struct buf entries = {0};

    b2.count = count_in(right, inner);
    b.count -= b2.count;
    struct bytes between =
        inner ? first.key : separator_key(entry_read(run, entry_before(run, split)).key, first.key);
    if (inner) put_without_first_key(&entries, right);
    struct buf *new = run_new(e, inner ? buf_bytes(&entries) : right, &b2.id);
    buf_clear(&entries);
    child_ref_put(&entries, above.key, b);
    size_t second = entries.size;
    child_ref_put(&entries, between, b2);
    splice(e, p, l - 1, above.end - parent_at, buf_bytes(&entries));
    buf_deinit(&entries);

    struct buf *left = run_make_writable(e, p->level[l].id, p->level[l].run);
    left->size = split;
    p->level[l - 1].at = parent_at + second; /* right half first, so the left offset stays valid */
    cursor_set_run(p, l, b2.id, new);
    split_run(e, p, l, end);
    p->level[l - 1].at = parent_at;
    cursor_set_run(p, l, b.id, left);
    split_run(e, p, l, end);
}

static void split_overfull(struct counted_map *e, struct counted_map_cursor *p, unsigned from,
                           enum insert_side end)
{
    for (unsigned l = from; is_full(e, p, l); l--) {
        if (l == 0) {
            grow_root(e, p);
            l = 1;
        }
        split_run(e, p, l, end);
    }
}

/* Gives the entry a new leaf beside the cursor's, which has only one entry. A split would have the
 * same result, but it would copy that entry twice and write it again. */
static void insert_beside(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                          struct bytes value)
{
    unsigned l = e->depth - 1u;
    bool is_before = p->level[e->depth].at == 0;
    struct bytes other = entry_read(p->level[e->depth].run, 0).key;
    struct entry above = entry_read(p->level[l].run, p->level[l].at);
    struct child_ref old = child_ref_read(above.value), new = {.count = 1};
    struct buf *run = run_new(e, (struct bytes){0}, &new.id);
    SCOPED_BUF entries = {0};
    buf_blob(run, key);
    buf_blob(run, value);
    child_ref_put(&entries, above.key, is_before ? new : old);
    child_ref_put(&entries, is_before ? separator_key(key, other) : separator_key(other, key),
                  is_before ? old : new);
    splice(e, p, l, above.end - p->level[l].at, buf_bytes(&entries));
}

static void insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                   struct bytes value)
{
    size_t size = blob_size(key) + blob_size(value);
    struct bytes leaf = p->level[e->depth].run;
    bool is_beside = e->depth && leaf.size > COUNTED_MAP_WIDE_BYTES && entries_in(leaf, 2) == 1;
    unsigned changed = e->depth - (is_beside ? 1u : 0u);
    if (is_beside)
        insert_beside(e, p, key, value);
    else
        blob_write(blob_write(resize_range(e, p, changed, p->level[changed].at, 0, size), key),
                   value);
    for (unsigned l = 0; l < changed; l++) recount(e, p, l, 1);
    enum insert_side end = p->rank == e->count ? BACK : p->rank == 0 ? FRONT : MIDDLE;
    e->count++;
    e->rows->entries++;
    e->rows->entry_bytes += (int64_t)size;
    split_overfull(e, p, changed, end);
}

static bool may_insert(struct counted_map *e, struct bytes key, struct bytes value, uint64_t ns)
{
    return view_work(e->rows->view, ns) &&
           counted_map_allocates(e->rows, blob_size(key) + blob_size(value));
}

bool counted_map_insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value)
{
    if (!may_insert(e, key, value, CHANGE_NS)) return false;
    insert(e, p, key, value);
    return true;
}

bool counted_map_append(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value)
{
    uint64_t last = e->rows->last_id;
    if (!may_insert(e, key, value, APPEND_NS)) return false;
    insert(e, p, key, value);
    ASSERT(p->rank + 1 == e->count);
    if (e->rows->last_id != last) { /* a run was split, so the cursor is stale */
        (void)counted_map_at(e, e->count, p);
        return true;
    }
    p->level[e->depth].at = p->level[e->depth].run.size;
    p->rank = e->count;
    return true;
}

/* ---- removal ---- */

/* Shortens the key of the entry at the cursor's offset in the inner run at level `l`. */
static void set_separator(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                          struct bytes key)
{
    struct bytes old = entry_read(p->level[l].run, p->level[l].at).key;
    ASSERT(key.size <= old.size);
    if (bytes_equal(key, old)) return;
    blob_write(resize_range(e, p, l, p->level[l].at, blob_size(old), blob_size(key)), key);
}

/* Removes the entry at the cursor from the inner run at level `l`. */
static void remove_entry(struct counted_map *e, struct counted_map_cursor *p, unsigned l)
{
    splice(e, p, l, entry_read(p->level[l].run, p->level[l].at).end - p->level[l].at,
           (struct bytes){0});
    if (!p->level[l].at && p->level[l].run.size) set_separator(e, p, l, (struct bytes){0});
}

/* Returns the level of the separator that is a prefix of the cursor's key, or -1 if it has none. */
static int separator_level(const struct counted_map *e, const struct counted_map_cursor *p)
{
    int l = e->depth;
    while (l >= 0 && !p->level[l].at) l--;
    return l >= 0 && l < e->depth && entry_read(p->level[l].run, p->level[l].at).key.size ? l : -1;
}

/* Call after the removal of an entry that had a separator. The entry at `rank` has inherited that
 * separator, which may still spell the removed key. Returns false after a cache miss. */
static bool renew_separator(struct counted_map *e, uint64_t rank)
{
    struct counted_map_cursor p;
    if (rank == e->count) return true;
    if (!counted_map_at(e, rank, &p)) return false;
    int l = separator_level(e, &p);
    if (l < 0) return true;
    struct bytes old = entry_read(p.level[l].run, p.level[l].at).key;
    struct bytes key = separator_key(old, p.key);
    if (key.size > old.size) return true; /* it is a prefix of this key too */
    set_separator(e, &p, (unsigned)l, key);
    return true;
}

/* Merges the run at level `l` with a sibling if the result is small enough, and sets *merged
 * accordingly. After a merge the cursor points at the merged run. Returns false after a cache
 * miss. */
static bool merge_with_sibling(struct counted_map *e, struct counted_map_cursor *p, unsigned l,
                               bool *merged)
{
    struct bytes above = p->level[l - 1].run, run;
    size_t at = p->level[l - 1].at, end = entry_read(above, at).end;
    size_t max = l < e->depth ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES;

    *merged = false;
    if (end == above.size) { /* the last child merges with its left sibling */
        if (at == 0) return true;
        end = at;
        at = entry_before(above, at);
    }
    struct entry left = entry_read(above, at), right = entry_read(above, end);
    struct child_ref a = child_ref_read(left.value), b = child_ref_read(right.value);
    struct bytes whole[2];
    struct buf *copy;
    if (!counted_map_run_load(e, a.id, &whole[0], &copy) ||
        !counted_map_run_load(e, b.id, &whole[1], &copy))
        return false;
    if (whole[0].size + whole[1].size > max - max / 4) return true;

    struct buf one = buf_copy(whole[0]), entry = {0};
    run = whole[1];
    /* The first key of an inner run is empty. Use the parent's key instead. */
    if (l < e->depth) {
        struct entry first = entry_read(run, 0);
        child_ref_put(&one, right.key, child_ref_read(first.value));
        run = bytes_of(run.data + first.end, run.size - first.end);
    }
    buf_append_bytes(&one, run);
    copy = run_make_writable(e, a.id, whole[0]);
    buf_deinit(copy);
    *copy = one;
    run_drop(e, b.id);
    child_ref_put(&entry, left.key, (struct child_ref){a.id, a.count + b.count});
    p->level[l - 1].at = at;
    splice(e, p, l - 1, right.end - at, buf_bytes(&entry));
    buf_deinit(&entry);
    cursor_set_run(p, l, a.id, copy);
    *merged = true;
    return true;
}

/* While the root has a single child that fits in the root, replaces the root with that child. */
static bool collapse_root(struct counted_map *e)
{
    while (e->depth && e->root.size) {
        struct entry only = entry_read(e->root, 0);
        struct bytes run;
        struct buf *copy;
        if (only.end < e->root.size) return true;
        uint64_t id = child_ref_read(only.value).id;
        if (!counted_map_run_load(e, id, &run, &copy)) return false;
        if (run.size > (e->depth > 1 ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES))
            return true;
        struct buf root = buf_copy(run);
        run_drop(e, id);
        buf_deinit(&e->copy);
        e->copy = root;
        e->root = buf_bytes(&root);
        e->depth--;
    }
    if (!e->root.size) e->depth = 0;
    return true;
}

bool counted_map_replace(struct counted_map *e, struct counted_map_cursor *p, struct bytes value)
{
    if (!view_work(e->rows->view, CHANGE_NS)) return false;
    size_t at = p->level[e->depth].at;
    struct entry x = entry_read(p->level[e->depth].run, at);
    at += blob_size(x.key);
    e->rows->entry_bytes += (int64_t)blob_size(value) - (int64_t)blob_size(x.value);
    blob_write(resize_range(e, p, e->depth, at, x.end - at, blob_size(value)), value);
    split_overfull(e, p, e->depth, MIDDLE);
    return collapse_root(e); /* a single leaf may now fit in the root */
}

/* Rebalances the tree after entries were removed from the cursor's leaf. A small run at either end
 * of the map is not merged, because a queue would empty it soon anyway. */
static bool rebalance(struct counted_map *e, struct counted_map_cursor *p)
{
    bool at_end = p->rank == 0 || p->rank == e->count, merged = true;
    for (unsigned l = e->depth; l > 0 && merged; l--) {
        size_t size = p->level[l].run.size,
               max = l < e->depth ? COUNTED_MAP_INNER_BYTES : COUNTED_MAP_LEAF_BYTES;
        if (size == 0) {
            run_drop(e, p->level[l].id);
            remove_entry(e, p, l - 1);
        } else if (size >= max / 4 || at_end) {
            break;
        } else if (!merge_with_sibling(e, p, l, &merged)) {
            return false;
        }
    }
    return collapse_root(e);
}

/* Estimates the size of an unread leaf with `count` entries. The error does not accumulate, because
 * it becomes part of the average by which the next leaves are estimated. The estimate must not be
 * capped at the size of a leaf: the rest of each long entry would then be counted forever. */
static int64_t leaf_bytes_estimate(const struct counted_map_rows *r, uint64_t count)
{
    if (r->entries <= 0) return 0;
    return (int64_t)((double)r->entry_bytes * (double)count / (double)r->entries + 0.5);
}

/* If a leaf starts at rank `from` and has at most `count` entries, empties it without reading it.
 * Returns the number of entries removed, or 0. */
static uint64_t remove_whole_leaf(struct counted_map *e, struct counted_map_cursor *p,
                                  uint64_t from, uint64_t count)
{
    if (count < 2 || e->depth == 0) return 0;
    cursor_at_root(e, p);
    for (unsigned l = 0; l < e->depth; l++) {
        choose_by_rank(p, l, from);
        if (l + 1 < e->depth && !counted_map_descend(e, p, l)) return 0;
    }
    unsigned l = e->depth - 1u;
    struct child_ref b = child_ref_read(entry_read(p->level[l].run, p->level[l].at).value);
    if (p->rank != from || b.count > count) return 0;
    p->level[e->depth].id = b.id;
    p->level[e->depth].at = 0;
    p->level[e->depth].run = (struct bytes){0};
    p->level[e->depth].copy = NULL;
    e->rows->entry_bytes -= leaf_bytes_estimate(e->rows, b.count);
    return b.count;
}

/* Removes up to `count` entries, starting at the cursor, from the cursor's leaf. Returns the number
 * removed. */
static uint64_t remove_from_leaf(struct counted_map *e, struct counted_map_cursor *p,
                                 uint64_t count)
{
    uint64_t n = 0;
    struct bytes run = p->level[e->depth].run;
    size_t at = p->level[e->depth].at;
    for (; n < count && at < run.size; n++) at = entry_read(run, at).end;
    e->rows->entry_bytes -= (int64_t)(at - p->level[e->depth].at);
    splice(e, p, e->depth, at - p->level[e->depth].at, (struct bytes){0});
    return n;
}

/* The average size says little about a map if most entries belong to the other maps. A removal then
 * reads its leaves to learn their size, unless that would be expensive. */
static bool should_read_leaves(const struct counted_map *e, uint64_t count)
{
    enum { ENTRIES_MAX = 256, BYTES_MAX = 4 << 20 };
    if (!count || count > ENTRIES_MAX || e->rows->entries <= 2 * (int64_t)e->count) return false;
    return e->rows->entry_bytes / (int64_t)e->count <= BYTES_MAX / (int64_t)count;
}

/* Updates the tree above the cursor's leaf, which has lost `n` entries. */
static bool finish_removal(struct counted_map *e, struct counted_map_cursor *p, uint64_t n)
{
    e->count -= n;
    e->rows->entries -= (int64_t)n;
    unsigned above = e->depth; /* an empty leaf's parent entry is removed, not recounted */
    if (above && !p->level[e->depth].run.size) above--;
    for (unsigned l = 0; l < above; l++) recount(e, p, l, -(int64_t)n);
    return rebalance(e, p);
}

bool counted_map_remove_at(struct counted_map *e, struct counted_map_cursor *p)
{
    if (!view_work(e->rows->view, CHANGE_NS)) return false;
    bool had_separator = separator_level(e, p) >= 0;
    uint64_t rank = p->rank, n = remove_from_leaf(e, p, 1);
    ASSERT(n == 1);
    return finish_removal(e, p, n) && (!had_separator || renew_separator(e, rank));
}

/* Call when a removal of `count` more entries has failed. Returns false. */
static bool removal_read_ahead(struct counted_map *e, uint64_t from, uint64_t count, bool leaves)
{
    if (e->depth)
        counted_map_read_ranks(
            e, (struct rank_range){from, from + count, e->depth - (leaves ? 0u : 1u)});
    return false;
}

bool counted_map_remove(struct counted_map *e, uint64_t from, uint64_t count)
{
    struct counted_map_cursor p;
    ASSERT(from + count <= e->count);
    bool reads = should_read_leaves(e, count), had_separator = false;
    while (count) {
        if (!view_work(e->rows->view, CHANGE_NS)) return false;
        uint64_t n = reads ? 0 : remove_whole_leaf(e, &p, from, count);
        if (!n && counted_map_at(e, from, &p)) n = remove_from_leaf(e, &p, count);
        if (!n) return removal_read_ahead(e, from, count, reads);
        had_separator |= separator_level(e, &p) >= 0;
        if (!finish_removal(e, &p, n)) return false;
        count -= n;
    }
    return !had_separator || renew_separator(e, from);
}

/* ---- invariant checks ---- */

struct bounds {
    struct bytes from, to;
    bool has_upper; /* false if `to` is unused */
};

static bool key_is_valid(struct bytes key, struct bytes last, bool first, const struct bounds *in)
{
    if (key.size == 0 && last.size == 0) return true; /* the map is a sequence */
    return (first || bytes_compare(last, key) < 0) && bytes_compare(key, in->from) >= 0 &&
           (!in->has_upper || bytes_compare(key, in->to) < 0);
}

static bool has_prefix(struct bytes key, struct bytes prefix)
{
    return prefix.size <= key.size && bytes_equal(bytes_of(key.data, prefix.size), prefix);
}

/* Checks a run and its subtree. Returns false after a cache miss or if an invariant is violated. */
static bool run_is_valid(struct counted_map *e, struct bytes run, unsigned l,
                         const struct bounds *in, uint64_t count, uint64_t *runs)
{
    struct bytes last = {0};
    uint64_t counted = 0;
    size_t max = l < e->depth ? COUNTED_MAP_INNER_BYTES + 64
                              : COUNTED_MAP_LEAF_BYTES; /* 64: slack for counts that grew */
    if (run.size > max &&
        entries_in(run, 2 * CHILDREN_MIN) >= (l < e->depth ? 2 * CHILDREN_MIN : 2))
        return false;
    for (size_t at = 0; at < run.size;) {
        struct entry x = entry_read(run, at);
        bool first = at == 0;
        at = x.end;
        if (l < e->depth && first && x.key.size) return false;
        if (l < e->depth && first) x.key = in->from;
        if (first && !has_prefix(x.key, in->from)) return false;
        if (!key_is_valid(x.key, last, first, in)) return false;
        last = x.key;
        if (l == e->depth) {
            counted++;
            continue;
        }
        struct child_ref b = child_ref_read(x.value);
        struct bounds inner = {x.key, in->to, in->has_upper};
        struct bytes under;
        struct buf *copy;
        if (at < run.size) {
            inner.to = entry_read(run, at).key;
            inner.has_upper = true;
        }
        if (!counted_map_run_load(e, b.id, &under, &copy) || !under.size) return false;
        if (!run_is_valid(e, under, l + 1, &inner, b.count, runs)) return false;
        ++*runs;
        counted += b.count;
    }
    return counted == count;
}

bool counted_map_is_valid(struct counted_map *e, uint64_t *runs)
{
    struct bounds all = {0};
    *runs = 0;
    return run_is_valid(e, e->root, 0, &all, e->count, runs);
}
