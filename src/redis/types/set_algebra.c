/* The union, intersection and difference of sets. All sets store their members in the same order
 * (sets.c), so these commands merge their sources. */
#include "redis/types/sets_internal.h"
#include "base/mem.h"

#define SOURCES_MAX 65536 /* non-empty sets per command; each needs 1 KiB of memory */

struct source {
    struct collection c;
    struct counted_map_cursor p;
    uint16_t number; /* its index among the sources */
    bool has_member; /* p is on a member, not at the end */
};

struct sources {
    struct source *source; /* the first set, and the other sets that are not empty */
    uint32_t count;
    bool has_empty; /* at least one input set is empty */
    bool has_numbered;
};

/* The destination of the result: a reply, a new set, or neither if members are only counted. */
struct result {
    struct reply *out;
    struct collection *into;
    struct counted_map_cursor end; /* cursor at the end of `into` */
    uint64_t count, limit;         /* a limit of 0 means unlimited */
    /* Holds the members back while the result may still be compact; afterwards NULL. */
    struct compact_list *held;
    uint16_t *held_source; /* for each of them, the number of its source */
    /* Set if Redis would not sort the leading integers whose serial number is at least this. */
    uint64_t unsorted_from;
    bool is_intersection;
    bool may_have_strings; /* `into` is not numbered yet, but may have to be */
};

typedef void combine_fn(struct view *v, struct sources *s, struct result *r);

static void sources_end(struct sources *s)
{
    while (s->count) collection_end(&s->source[--s->count].c);
    mem_free(s->source);
}

/* Opens the input sets. Returns false, with nothing left open, after an error reply or a cache
 * miss. */
static bool sources_open(struct view *v, const struct bytes *keys, uint32_t count,
                         struct sources *s, struct reply *out)
{
    size_t size = (count < SOURCES_MAX ? count : SOURCES_MAX) * sizeof *s->source;
    if (!view_allocates(v, size)) return false;
    *s = (struct sources){.source = mem_alloc(size)};
    for (uint32_t i = 0; i < count; i++) {
        struct source *x = &s->source[s->count];
        bool opened = s->count < SOURCES_MAX && set_get(v, keys[i], &x->c, out);
        if (s->count == SOURCES_MAX)
            reply_failf(out, FAILURE_LIMIT,
                        "too many input sets: a command can combine at most 65536 non-empty sets");
        if (!opened) {
            sources_end(s);
            return false;
        }
        bool empty = x->c.map[0].count == 0;
        x->number = (uint16_t)s->count;
        s->has_empty |= empty;
        s->has_numbered |= x->c.o.numbered;
        if (i && empty)
            collection_end(&x->c);
        else
            s->count++;
    }
    for (uint32_t i = 0; i < s->count; i++)
        s->source[i].has_member = counted_map_at(&s->source[i].c.map[0], 0, &s->source[i].p);
    return true;
}

/* Equivalent to bytes_compare for two keys of a map. Most comparisons are decided by the hashes. */
static inline int compare(struct bytes a, struct bytes b)
{
    uint64_t x = be64_get(a.data), y = be64_get(b.data);
    return x != y ? (x < y ? -1 : 1) : bytes_compare(a, b);
}

static void step(struct source *x)
{
    x->has_member = counted_map_next(&x->c.map[0], &x->p);
}

/* Advances to the first member that is greater than or equal to `key`. Returns true if it equals
 * `key`. */
static bool advance_to(struct source *x, struct bytes key)
{
    int order = -1;
    for (unsigned steps = 0; x->has_member && (order = compare(x->p.key, key)) < 0; steps++)
        if (steps < STEP_MAX)
            step(x);
        else
            x->has_member = counted_map_seek(&x->c.map[0], key, &x->p);
    return order == 0;
}

/* `key` must be greater than all earlier keys. */
static void emit(struct result *r, struct bytes key, struct bytes serial)
{
    struct collection *c = r->into;
    int64_t number;
    if (r->out) reply_bulk(r->out, collection_member(key));
    if (!c) return;
    if (r->may_have_strings && (serial.size || !bytes_to_i64(collection_member(key), &number))) {
        c->o.numbered = true;
        r->may_have_strings = false;
    }
    (void)counted_map_append(&c->map[0], &r->end, key, serial);
}

static void release_held(struct result *r)
{
    for (uint32_t i = 0; i < r->held->count; i++) emit(r, r->held->entry[i].key, (struct bytes){0});
    r->held = NULL;
}

/* Adds the current member of `x` to the result. Returns false when the limit is reached. */
static inline bool put(struct result *r, const struct source *x)
{
    struct compact_list *l = r->held;
    r->count++;
    if (l && r->count <= (x->c.o.numbered ? COMPACT_MEMBERS_MAX : COMPACT_ELEMENTS_MAX)) {
        r->held_source[l->count] = x->number;
        l->entry[l->count++] = (struct counted_map_entry){x->p.key, x->p.value};
        return true;
    }
    if (l) release_held(r);
    emit(r, x->p.key, (struct bytes){0});
    return r->count != r->limit;
}

/* Returns how many of the sorted members at the start are integers that the new set sorts. */
static uint32_t count_leading_integers(const struct result *r)
{
    const struct compact_list *l = r->held;
    uint32_t count = 0;
    for (int64_t number; count < l->count; count++) {
        struct reader serial = reader_of(compact_at(l, count)->value);
        if (!bytes_to_i64(compact_member_at(l, count), &number)) break;
        if (r->unsorted_from && reader_varint(&serial) >= r->unsorted_from) break;
    }
    return r->is_intersection && count < l->count ? 0 : count;
}

/* Stores the held members as if they were added in the order of their sources. */
static void store_held(struct result *r)
{
    const struct compact_list *l = r->held;
    struct counted_map_rows *rows = &r->into->rows;
    uint64_t serial[COMPACT_ELEMENTS_MAX];
    uint8_t text[COMPACT_SERIAL_BYTES_MAX];
    bool numbers = l->count <= COMPACT_MEMBERS_MAX;
    uint32_t leading = numbers ? count_leading_integers(r) : l->count;
    r->into->o.numbered = numbers && r->unsorted_from;
    for (uint32_t rank = 0; rank < l->count; rank++)
        serial[l->place[rank].index] = rank < leading ? 0 : ++rows->last_id;
    for (uint32_t i = 0; i < l->count; i++) {
        size_t size = serial[i] ? (size_t)(varint_write(text, serial[i]) - text) : 0;
        emit(r, l->entry[i].key, bytes_of(text, size));
    }
}

/* Call after the last put. */
static void put_held(struct result *r)
{
    if (!r->held) return;
    compact_sort_members(r->held, r->into ? r->held_source : NULL);
    r->out ? set_reply_list(r->held, r->out) : store_held(r);
}

/* prefetch_hint declares that `walked` members will be looked up in each set. Rows on another node
 * cost one round trip each, while a whole set takes only a few requests. The whole set is therefore
 * fetched unless it is thousands of times larger than the number of lookups. */
#define PREFETCH_RATIO 4096
static void prefetch_hint(struct sources *s, uint64_t walked)
{
    for (uint32_t i = 0; i < s->count; i++)
        s->source[i].c.rows.prefetch_all = s->source[i].c.map[0].count / PREFETCH_RATIO <= walked;
}

/* Iterates over the smallest set, and keeps the members that all other sets contain. */
static void intersect(struct view *v, struct sources *s, struct result *r)
{
    struct source *smallest = s->source, *end = s->source + s->count;
    r->is_intersection = true;
    if (s->has_empty) return;
    for (struct source *x = s->source; x < end; x++)
        if (x->c.map[0].count < smallest->c.map[0].count) smallest = x;
    prefetch_hint(s, smallest->c.map[0].count);
    for (; smallest->has_member; step(smallest)) {
        bool all = true;
        for (struct source *x = s->source; all && x < end; x++)
            all = x == smallest || advance_to(x, smallest->p.key);
        if (v->missed || (all && !put(r, smallest))) break;
    }
}

/* A binary min-heap of sets, ordered by their current members, and then as in the command. */
struct heap {
    struct source **at;
    uint32_t count;
};

static bool precedes(const struct source *x, const struct source *y)
{
    int order = compare(x->p.key, y->p.key);
    return order ? order < 0 : x < y;
}

static void heap_sink(struct heap *h, uint32_t i)
{
    struct source *x = h->at[i];
    for (uint32_t below; (below = 2 * i + 1) < h->count; i = below) {
        if (below + 1 < h->count && precedes(h->at[below + 1], h->at[below])) below++;
        if (precedes(x, h->at[below])) break;
        h->at[i] = h->at[below];
    }
    h->at[i] = x;
}

/* Restores the heap after the set at the top has advanced. */
static void heap_update_top(struct heap *h)
{
    if (!h->at[0]->has_member) h->at[0] = h->at[--h->count];
    if (h->count) heap_sink(h, 0);
}

/* Builds a heap of the sets from index `from` on. */
static struct heap heap_new(struct sources *s, uint32_t from)
{
    struct heap h = {.at = mem_alloc((s->count + 1) * sizeof(struct source *))};
    for (uint32_t i = from; i < s->count; i++)
        if (s->source[i].has_member) h.at[h.count++] = &s->source[i];
    for (uint32_t i = h.count / 2; i-- > 0;) heap_sink(&h, i);
    return h;
}

static void set_union(struct view *v, struct sources *s, struct result *r)
{
    struct heap h = heap_new(s, 0);
    struct bytes last = {0}; /* a map key is never empty */
    prefetch_hint(s, UINT64_MAX);
    while (h.count && !v->missed) {
        struct bytes key = h.at[0]->p.key;
        if ((!last.size || compare(key, last)) && !put(r, h.at[0])) break;
        last = key;
        step(h.at[0]);
        heap_update_top(&h);
    }
    mem_free(h.at);
}

/* If the other sets are small, Redis copies the first set and then removes their members. A removed
 * string then still ends the sorting of integers. Returns the serial number of the first string in
 * that case, and otherwise 0. */
static uint64_t first_copied_string(struct sources *s)
{
    struct collection *first = &s->source->c;
    struct compact_list l;
    uint64_t all = 0;
    int64_t number;
    for (uint32_t i = 0; i < s->count; i++) all += s->source[i].c.map[0].count;
    if (!first->o.numbered || !compact_fits(&first->o) || s->count * first->o.count / 2 <= all)
        return 0;
    compact_list_members(&first->map[0], &l);
    for (uint32_t rank = 0; rank < l.count; rank++) {
        struct reader serial = reader_of(compact_at(&l, rank)->value);
        if (!bytes_to_i64(compact_member_at(&l, rank), &number)) return reader_varint(&serial);
    }
    return 0;
}

/* Keeps the members of the first set that no other set contains. Another set advances only when it
 * is behind the first, which is efficient both for many small sets and for a few large ones. */
static void subtract(struct view *v, struct sources *s, struct result *r)
{
    struct heap h = heap_new(s, 1);
    if (r->into) r->unsorted_from = first_copied_string(s);
    prefetch_hint(s, s->source->c.map[0].count);
    for (struct source *x = s->source; x->has_member && !v->missed; step(x)) {
        bool other = false;
        while (h.count && !other && compare(h.at[0]->p.key, x->p.key) <= 0) {
            other = advance_to(h.at[0], x->p.key);
            heap_update_top(&h);
        }
        if (!v->missed && !other && !put(r, x)) break;
    }
    mem_free(h.at);
}

/* Inserts the header of a set reply with `count` members at offset `at`. */
static void put_head(struct reply *out, size_t at, uint64_t count)
{
    struct buf head = {0}, *b = out->out;
    reply_set(&(struct reply){&head, out->version}, count);
    (void)buf_reserve(b, head.size);
    if (b->size > at) memmove(b->data + at + head.size, b->data + at, b->size - at);
    memcpy(b->data + at, head.data, head.size);
    b->size += head.size;
    buf_deinit(&head);
}

static void combine(struct view *v, const struct cmd_args *a, combine_fn *fn, struct reply *out)
{
    struct sources s;
    struct compact_list held;
    uint16_t held_source[COMPACT_ELEMENTS_MAX];
    struct result r = {.out = out, .held = &held, .held_source = held_source};
    held.count = 0;
    if (!sources_open(v, a->v + 1, a->count - 1, &s, out)) return;
    size_t at = out->out->size;
    fn(v, &s, &r);
    put_held(&r);
    put_head(out, at, r.count);
    sources_end(&s);
}

void sets_sinter(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, intersect, out);
}

void sets_sunion(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, set_union, out);
}

void sets_sdiff(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, subtract, out);
}

/* destination key [key ...]. The destination may also be an input, because it is written last. */
static void store(struct view *v, const struct cmd_args *a, combine_fn *fn, struct reply *out)
{
    struct sources s;
    struct collection c;
    struct object o;
    struct compact_list held;
    uint16_t held_source[COMPACT_ELEMENTS_MAX];
    struct result r = {.into = &c, .held_source = held_source};
    held.count = 0;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (!sources_open(v, a->v + 2, a->count - 2, &s, out)) return;
    r.may_have_strings = s.has_numbered;
    if (s.has_numbered) r.held = &held; /* integers alone are sorted when they are read */
    collection_new(v, &o, OBJECT_SET, &c);
    (void)counted_map_at(&c.map[0], 0, &r.end);
    fn(v, &s, &r);
    put_held(&r);
    reply_i64(out, (int64_t)r.count);
    sources_end(&s);
    collection_end(&c);
}

void sets_sinterstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, intersect, out);
}

void sets_sunionstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, set_union, out);
}

void sets_sdiffstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, subtract, out);
}

/* numkeys key [key ...] [LIMIT limit]. If `approx` is true, the APPROX option is accepted, but the
 * count is still exact. */
static void count(struct view *v, const struct cmd_args *a, combine_fn *fn, bool approx,
                  struct reply *out)
{
    struct sources s;
    struct result r = {0};
    int64_t keys, limit = 0;
    if (!bytes_to_i64(a->v[1], &keys) || keys < 1)
        return reply_error(out, "ERR numkeys should be greater than 0");
    if (keys > a->count - 2)
        return reply_error(out, "ERR Number of keys can't be greater than number of args");
    for (uint32_t i = 2 + (uint32_t)keys; i < a->count; i++) {
        if (approx && bytes_equal_nocase(a->v[i], "approx")) continue;
        if (!bytes_equal_nocase(a->v[i], "limit") || i + 1 == a->count)
            return reply_error(out, ERR_SYNTAX);
        if (!bytes_to_i64(a->v[++i], &limit) || limit < 0)
            return reply_error(out, "ERR LIMIT can't be negative");
    }
    if (!sources_open(v, a->v + 2, (uint32_t)keys, &s, out)) return;
    r.limit = (uint64_t)limit;
    fn(v, &s, &r);
    reply_i64(out, (int64_t)r.count);
    sources_end(&s);
}

void sets_sintercard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, intersect, false, out);
}

void sets_sunioncard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, set_union, true, out);
}

void sets_sdiffcard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, subtract, false, out);
}
