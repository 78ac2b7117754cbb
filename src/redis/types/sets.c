/* Set commands. A set is a counted map (redis/encoding/counted_map.h) whose keys are an 8-byte hash
 * of the member followed by the member.
 *
 * All sets therefore store their members in the same order, so union, intersection and difference
 * are computed by merging. A random member is selected by drawing a random rank. Replies list a
 * small set in Redis's order (redis/encoding/compact.h). */
#include "redis/command/args.h"
#include "rdb/pack.h"
#include "redis/encoding/compact.h"
#include "redis/command/scan.h"
#include "redis/command/tables.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/lookahead.h"

#include <stdlib.h>

static bool set_get(struct view *v, struct bytes key, struct collection *c, struct reply *out)
{
    return collection_get(v, key, OBJECT_SET, c, out);
}

/* Builds the member's map key in `scratch`, overwriting its contents. */
static struct bytes key_of(struct buf *scratch, struct bytes member)
{
    buf_clear(scratch);
    be64_put(buf_reserve(scratch, COLLECTION_PREFIX_SIZE + member.size), hash64(member, 0));
    scratch->size = COLLECTION_PREFIX_SIZE;
    buf_append_bytes(scratch, member);
    return buf_bytes(scratch);
}

static bool has(struct counted_map *e, struct buf *scratch, struct bytes member)
{
    struct counted_map_cursor p;
    return counted_map_find(e, key_of(scratch, member), &p);
}

/* Returns true if the member is new. */
static bool add(struct collection *c, struct buf *scratch, struct bytes member)
{
    struct counted_map_cursor p;
    struct bytes key = key_of(scratch, member);
    uint8_t serial[COMPACT_SERIAL_BYTES_MAX];
    if (counted_map_find(&c->map[0], key, &p)) return false;
    REDO(c->redo, "SADD", member);
    return counted_map_insert(&c->map[0], &p, key, compact_number_member(c, member, serial));
}

static bool remove_at(struct collection *c, struct counted_map_cursor *p)
{
    REDO(c->redo, "SREM", collection_member(p->key));
    return counted_map_remove_at(&c->map[0], p);
}

static bool remove_member(struct collection *c, struct buf *scratch, struct bytes member)
{
    struct counted_map_cursor p;
    return counted_map_find(&c->map[0], key_of(scratch, member), &p) && remove_at(c, &p);
}

static bool remove_rank(struct collection *c, uint64_t rank)
{
    struct counted_map_cursor p;
    return counted_map_at(&c->map[0], rank, &p) && remove_at(c, &p);
}

/* ---- members ---- */

typedef bool change_fn(struct collection *c, struct buf *scratch, struct bytes member);

/* Applies `fn` to each member argument, and replies with the number that changed the set. */
static void change(struct view *v, const struct cmd_args *a, change_fn *fn, struct reply *out)
{
    struct collection c;
    SCOPED_BUF scratch = {0};
    int64_t changed = 0;
    if (!set_get(v, a->v[1], &c, out)) return;
    for (uint32_t i = 2; i < a->count && !v->missed; i++) changed += fn(&c, &scratch, a->v[i]);
    reply_i64(out, changed);
    collection_end(&c);
}

static void cmd_sadd(struct view *v, const struct cmd_args *a, struct reply *out)
{
    change(v, a, add, out);
}

static void cmd_srem(struct view *v, const struct cmd_args *a, struct reply *out)
{
    change(v, a, remove_member, out);
}

static void cmd_scard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_SET, &o, out) == OBJECT_OK)
        reply_i64(out, (int64_t)o.count);
}

static void cmd_sismember(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    SCOPED_BUF scratch = {0};
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_i64(out, has(&c.map[0], &scratch, a->v[2]));
    collection_end(&c);
}

static void cmd_smismember(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    SCOPED_BUF scratch = {0};
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++)
        reply_i64(out, has(&c.map[0], &scratch, a->v[i]));
    collection_end(&c);
}

/* SMOVE source destination member */
static void cmd_smove(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection from, to;
    SCOPED_BUF scratch = {0};
    if (!set_get(v, a->v[1], &from, out)) return;
    if (from.map[0].count == 0) {
        reply_i64(out, 0);
        return collection_end(&from);
    }
    if (!set_get(v, a->v[2], &to, out)) return collection_end(&from);
    bool exists;
    if (bytes_equal(a->v[1], a->v[2])) {
        exists = has(&from.map[0], &scratch, a->v[3]);
    } else {
        exists = remove_member(&from, &scratch, a->v[3]);
        if (exists) (void)add(&to, &scratch, a->v[3]);
    }
    reply_i64(out, exists);
    collection_end(&from);
    collection_end(&to);
}

/* ---- random members ---- */

#define DENSE      4 /* a sample above 1/DENSE of the set is drawn by visiting every rank */
#define STEP_MAX   8 /* over fewer entries, stepping is cheaper than a new search */
#define DRAW_NS    100
#define DRAW_BYTES 40 /* upper bound on the memory per drawn rank */

static int by_rank(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Draws `count` distinct ranks below `size`, uniformly at random, in ascending order. The caller
 * frees the array. */
static uint64_t *draw(struct view *v, uint64_t size, uint64_t count)
{
    uint64_t *rank = mem_alloc(count * sizeof *rank), n = 0;
    struct map drawn = {0};
    if (count > size / DENSE) {
        for (uint64_t i = 0; n < count; i++)
            if (prng_below(&v->random, size - i) < count - n) rank[n++] = i;
        return rank;
    }
    /* Floyd's algorithm: i cannot have been drawn yet */
    for (uint64_t i = size - count; i < size; i++) {
        uint64_t r = prng_below(&v->random, i + 1);
        if (map_get(&drawn, r)) r = i;
        map_put(&drawn, r, rank);
        rank[n++] = r;
    }
    map_deinit(&drawn);
    qsort(rank, count, sizeof *rank, by_rank);
    return rank;
}

static void reply_ranks(struct counted_map *e, const uint64_t *rank, uint64_t count,
                        struct reply *out)
{
    struct counted_map_cursor p;
    struct lookahead l = {0};
    bool found = false;
    for (uint64_t i = 0; i < count && lookahead_continue(e->rows->view, &l); i++) {
        if (found && rank[i] - p.rank < STEP_MAX)
            while (found && p.rank < rank[i]) found = counted_map_next(e, &p);
        else
            found = counted_map_at(e, rank[i], &p);
        if (found && !l.active) reply_bulk(out, collection_member(p.key));
    }
    lookahead_end(e->rows->view, &l);
}

static void set_reply_list(const struct compact_list *l, struct reply *out)
{
    size_t size_max = 0;
    for (uint32_t i = 0; i < l->count; i++)
        size_max += l->entry[i].key.size + 4; /* with its prefix */
    struct reply members = compact_reply(out, size_max);
    for (uint32_t rank = 0; rank < l->count; rank++)
        reply_bulk(&members, compact_member_at(l, rank));
}

static void reply_members(struct collection *c, struct reply *out)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    if (compact_fits(&c->o)) {
        struct compact_list l;
        compact_list_members(e, &l);
        return set_reply_list(&l, out);
    }
    e->rows->prefetch_all = true;
    for (bool more = counted_map_at(e, 0, &p); more; more = counted_map_next(e, &p))
        reply_bulk(out, collection_member(p.key));
}

static void reply_one(struct counted_map *e, uint64_t rank, struct reply *out)
{
    struct counted_map_cursor p;
    if (counted_map_at(e, rank, &p)) reply_bulk(out, collection_member(p.key));
}

/* Replies with `count` distinct random members. `count` must be less than the set's size. */
static void reply_some(struct counted_map *e, uint64_t count, struct reply *out)
{
    struct view *v = e->rows->view;
    if (!view_sorts(v, count) || !view_allocates(v, count * DRAW_BYTES)) return;
    uint64_t *rank = draw(v, e->count, count);
    reply_array(out, count);
    reply_ranks(e, rank, count, out);
    mem_free(rank);
}

/* Replies with `count` random members, which may repeat. */
static void reply_any(struct counted_map *e, uint64_t count, struct reply *out)
{
    struct view *v = e->rows->view;
    struct counted_map_cursor p;
    size_t before = out->out->size;
    if (!view_work(v, count * DRAW_NS)) return;
    reply_array(out, count);
    struct lookahead l = {0};
    for (uint64_t i = 0; i < count && lookahead_continue(v, &l); i++) {
        if (!counted_map_at(e, prng_below(&v->random, e->count), &p) || l.active) continue;
        reply_bulk(out, collection_member(p.key));
        if (out->out->size - before < ARGS_RANDOM_BYTES) continue;
        out->out->size = before;
        return reply_failf(out, FAILURE_LIMIT, TEXT_RANDOM_BYTES);
    }
    lookahead_end(v, &l);
}

static void cmd_smembers(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_set(out, c.map[0].count);
    reply_members(&c, out);
    collection_end(&c);
}

/* SRANDMEMBER key [count]. A positive count returns distinct members, and a negative count allows
 * repeats. */
static void cmd_srandmember(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    int64_t count = 0;
    if (a->count > 3) return reply_error(out, ERR_SYNTAX);
    if (a->count == 3 && !args_parse_random(a->v[2], &count, out)) return;
    if (!set_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    if (a->count == 2) {
        e->count ? reply_one(e, prng_below(&v->random, e->count), out) : reply_nil(out);
    } else if (e->count == 0 || count == 0) {
        reply_array(out, 0);
    } else if (count < 0) {
        reply_any(e, (uint64_t)-count, out);
    } else if ((uint64_t)count >= e->count) {
        reply_array(out, e->count);
        reply_members(&c, out);
    } else {
        reply_some(e, (uint64_t)count, out);
    }
    collection_end(&c);
}

static void pop_some(struct collection *c, uint64_t count, struct reply *out)
{
    struct counted_map *e = &c->map[0];
    struct view *v = e->rows->view;
    if (!view_sorts(v, count) || !view_allocates(v, count * DRAW_BYTES)) return;
    uint64_t *rank = draw(v, e->count, count);
    reply_set(out, count);
    reply_ranks(e, rank, count, out);
    /* highest rank first, so the other ranks stay valid */
    while (count && remove_rank(c, rank[count - 1])) count--;
    mem_free(rank);
}

/* SPOP key [count] */
static void cmd_spop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    int64_t count = 1;
    if (a->count > 3) return reply_error(out, ERR_SYNTAX);
    if (a->count == 3 && (!bytes_to_i64(a->v[2], &count) || count < 0))
        return reply_error(out, "ERR value is out of range, must be positive");
    if (!set_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    if (a->count == 2 && e->count == 0) {
        reply_nil(out);
    } else if (a->count == 2) {
        uint64_t rank = prng_below(&v->random, e->count);
        reply_one(e, rank, out);
        (void)remove_rank(&c, rank);
    } else if (count && (uint64_t)count < e->count) {
        pop_some(&c, (uint64_t)count, out);
    } else {
        reply_set(out, count ? e->count : 0);
        if (count) reply_members(&c, out);
        if (count && c.original.type) notify_record(v, EVENT_WROTE, a->v[1]);
        if (count && !v->missed) object_delete(v, &c.original);
    }
    collection_end(&c);
}

/* ---- SSCAN ----
 * The cursor is the first 53 bits of the next member's hash. It needs no server state and stays
 * valid when the set changes. Members that share these bits are always returned in the same call.
 * The first call returns all members at position 0, so a returned cursor of 0 always means that the
 * scan is complete. A set that fits in its meta record is returned whole, because that costs no
 * extra reads. So is a set that Redis would keep in a compact encoding. */

#define POSITION_SHIFT (64 - SCAN_CURSOR_BITS)

static uint64_t position_of(struct bytes key)
{
    return be64_get(key.data) >> POSITION_SHIFT;
}

/* Writes all members to `items` and returns true, if the set is scanned in one call. */
static bool scan_whole(struct collection *c, const struct scan_options *s, size_t *count,
                       struct reply *items)
{
    struct compact_list l;
    if (!compact_fits(&c->o)) return false;
    compact_list_members(&c->map[0], &l);
    for (uint32_t i = 0; c->map[0].depth && i < l.count; i++)
        if (collection_member(l.entry[i].key).size > LISTPACK_VALUE) return false;
    for (uint32_t rank = 0; rank < l.count; rank++) {
        if (!scan_matches(c->rows.view, s, compact_member_at(&l, rank))) continue;
        reply_bulk(items, compact_member_at(&l, rank));
        ++*count;
    }
    return true;
}

/* Writes one page of members to `items`, and returns the next cursor. */
static uint64_t scan(struct counted_map *e, uint64_t cursor, const struct scan_options *s,
                     size_t *count, struct reply *items)
{
    struct view *v = e->rows->view;
    struct counted_map_cursor p;
    uint8_t first[COLLECTION_PREFIX_SIZE];
    uint64_t visited = 0, position = 0;
    be64_put(first, cursor << POSITION_SHIFT);
    bool more = counted_map_seek(e, bytes_of(first, sizeof first), &p);
    for (; more; more = counted_map_next(e, &p), visited++) {
        if (visited >= s->count && position_of(p.key) != position) return position_of(p.key);
        position = position_of(p.key);
        if (!scan_matches(v, s, collection_member(p.key))) continue;
        reply_bulk(items, collection_member(p.key));
        ++*count;
    }
    return 0;
}

/* SSCAN key cursor [MATCH pattern] [COUNT n] */
static void cmd_sscan(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct scan_options options;
    SCOPED_BUF items = {0};
    uint64_t cursor;
    size_t count = 0;
    if (!scan_cursor_parse(a->v[2], &cursor, out) || !set_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count == 0) {
        scan_reply(out, 0, 0, &items);
    } else if (scan_options_parse(&options, a, 3, OBJECT_SET, out)) {
        struct reply part = reply_part(out, &items);
        bool is_whole = scan_whole(&c, &options, &count, &part);
        cursor = is_whole ? 0 : scan(&c.map[0], cursor, &options, &count, &part);
        scan_reply(out, cursor, count, &items);
    }
    collection_end(&c);
}

/* ---- union, intersection and difference ---- */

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

static void sets_sinter(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, intersect, out);
}

static void sets_sunion(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, set_union, out);
}

static void sets_sdiff(struct view *v, const struct cmd_args *a, struct reply *out)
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

static void sets_sinterstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, intersect, out);
}

static void sets_sunionstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, set_union, out);
}

static void sets_sdiffstore(struct view *v, const struct cmd_args *a, struct reply *out)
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

static void sets_sintercard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, intersect, false, out);
}

static void sets_sunioncard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, set_union, true, out);
}

static void sets_sdiffcard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, subtract, false, out);
}

/* ---- the data type ---- */

struct set_fit {
    bool intset, listpack;
};

static bool check_fit(void *ctx, const struct counted_map_cursor *p)
{
    struct set_fit *fit = ctx;
    struct bytes member = collection_member(p->key);
    int64_t n;
    fit->intset = fit->intset && bytes_to_i64(member, &n);
    fit->listpack &= member.size <= LISTPACK_VALUE;
    return fit->intset || fit->listpack;
}

static const char *set_encoding(struct view *v, const struct object *o)
{
    struct set_fit fit = {o->count <= COMPACT_ELEMENTS_MAX, o->count <= LISTPACK_MEMBERS};
    if (fit.intset || fit.listpack) collection_each(v, o, 0, check_fit, &fit);
    return fit.intset ? "intset" : fit.listpack ? "listpack" : "hashtable";
}

static void dump_element(const struct counted_map_cursor *p, struct buf *out)
{
    rdb_put_string(out, collection_member(p->key));
}

/* Returns true if a server that adds the members one by one would change their order, because it
 * sorts the leading integers. */
static bool has_unsorted_integers(const struct compact_list *l)
{
    int64_t number, last = INT64_MIN;
    for (uint32_t i = 0; i < l->count && bytes_to_i64(compact_member_at(l, i), &number); i++) {
        if (number < last) return true;
        last = number;
    }
    return false;
}

/* Only a listpack keeps any order, but it needs Redis 7.2. */
static void dump_list(const struct compact_list *l, uint8_t target, struct buf *out)
{
    SCOPED_BUF pack = {0};
    if (target == RDB_FOR_REDIS_7_0 || !has_unsorted_integers(l)) {
        buf_u8(out, RDB_SET);
        rdb_put_length(out, l->count);
        for (uint32_t i = 0; i < l->count; i++) rdb_put_string(out, compact_member_at(l, i));
        return;
    }
    rdb_listpack_begin(&pack);
    for (uint32_t i = 0; i < l->count; i++) rdb_listpack_string(&pack, compact_member_at(l, i));
    rdb_listpack_end(&pack, l->count);
    buf_u8(out, RDB_SET_LISTPACK);
    rdb_put_string(out, buf_bytes(&pack));
}

static bool set_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                     struct buf *out)
{
    if (!part->from && compact_fits(o)) {
        struct compact_list l;
        compact_list_set(v, o, &l);
        dump_list(&l, part->target, out);
        return !v->missed;
    }
    return dump_put_elements(v, o, (struct dump_elements){RDB_SET, dump_element, part, end, out});
}

static bool put_element_items(void *to, const struct counted_map_cursor *p)
{
    return value_items_put(to, collection_member(p->key));
}

/* A compact set that is not numbered is never divided, because a node of 1.0.0-rc.1 would count the
 * ranks of the other parts in the order of the map. */
static void set_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    struct compact_list l;
    if (!compact_fits(o)) return collection_each(v, o, to->from, put_element_items, to);
    compact_list_set(v, o, &l);
    for (uint64_t rank = to->from; rank < l.count; rank++)
        if (!value_items_put(to, compact_member_at(&l, (uint32_t)rank)) && o->numbered) return;
    to->too_large = to->out->size > to->end;
    to->next = 0;
}

static bool set_entry_is_valid(unsigned map, struct bytes key, struct bytes value)
{
    (void)map;
    return key.size >= COLLECTION_PREFIX_SIZE && value.size <= COMPACT_SERIAL_BYTES_MAX;
}

const struct value_type set_type = {.name = "set",
                                    .shape = VALUE_ELEMENTS,
                                    .record_type = RECORD_SET,
                                    .maps = 1,
                                    .encoding = set_encoding,
                                    .dump = set_dump,
                                    .put_items = set_put_items,
                                    .entry_is_valid = set_entry_is_valid};

/* ---- command table ---- */

#define KEY   .first = 1, .last = 1, .step = 1, .group = "set"
#define KEYS  .first = 1, .last = -1, .step = 1, .group = "set"
#define COUNT CMD_READONLY | CMD_NUMKEYS, .first = 1, .step = 1, .group = "set"

const struct command sets_commands[] = {
    {"sadd", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_sadd, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Adds members to a set and returns the number of new members",
     .syntax = "key member [member ...]", .specs = SPECS_INSERTS, .elements = {2, 1}},
    {"scard", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_scard, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Returns the number of members in a set", .syntax = "key",
     .specs = SPECS_INSPECTS},
    {"sdiff", NULL, -2, CMD_READONLY, KEYS, .fn = sets_sdiff, .since = "1.0.0",
     .complexity = "At most O(N) where N is the total size of all sets",
     .summary = "Returns the members of the first set that are in none of the other sets",
     .syntax = "key [key ...]"},
    {"sdiffcard", NULL, -3, COUNT, .fn = sets_sdiffcard, .since = "8.10.0",
     .complexity = "At most O(N) where N is the total size of all sets",
     .summary = "Counts the members of the first set that are in none of the other sets",
     .syntax = "numkeys key [key ...] [LIMIT limit]"},
    {"sdiffstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = sets_sdiffstore, .since = "1.0.0",
     .complexity = "At most O(N) where N is the total size of all sets",
     .summary = "Stores the members of the first set that are in none of the other sets",
     .syntax = "destination key [key ...]", .specs = SPECS_STORES_FROM_REST,
     .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
    {"sinter", NULL, -2, CMD_READONLY, KEYS, .fn = sets_sinter, .since = "1.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Returns the intersection of sets", .syntax = "key [key ...]"},
    {"sintercard", NULL, -3, COUNT, .fn = sets_sintercard, .since = "7.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Returns the size of the intersection of sets",
     .syntax = "numkeys key [key ...] [LIMIT limit]"},
    {"sinterstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = sets_sinterstore,
     .since = "1.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Stores the intersection of sets", .syntax = "destination key [key ...]",
     .specs = SPECS_STORES_FROM_REST, .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
    {"sismember", NULL, 3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_sismember, .since = "1.0.0",
     .complexity = "O(log N)", .summary = "Checks whether a set contains a member",
     .syntax = "key member", .specs = SPECS_INSPECTS},
    {"smembers", NULL, 2, CMD_READONLY, KEY, .fn = cmd_smembers, .since = "1.0.0",
     .complexity = "O(N) where N is the size of the set", .summary = "Returns all members of a set",
     .syntax = "key"},
    {"smismember", NULL, -3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_smismember, .since = "6.2.0",
     .complexity = "O(log N) for each member",
     .summary = "Checks, for each given member, whether a set contains it",
     .syntax = "key member [member ...]", .elements = {2, 1}},
    {"smove", NULL, 4, CMD_WRITE | CMD_FAST, .first = 1, .last = 2, .step = 1, .group = "set",
     .fn = cmd_smove, .since = "1.0.0", .complexity = "O(log N)",
     .summary = "Moves a member from one set to another", .syntax = "source destination member",
     .specs = SPECS_MOVES_ELEMENT, .emit = EMIT_SMOVE},
    {"spop", NULL, -2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_spop, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Removes and returns random members of a set", .syntax = "key [count]",
     .specs = SPECS_TAKES},
    {"srandmember", NULL, -2, CMD_READONLY, KEY, .fn = cmd_srandmember, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Returns uniformly random members of a set", .syntax = "key [count]"},
    {"srem", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_srem, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Removes members from a set, and deletes the key if no member is left",
     .syntax = "key member [member ...]", .specs = SPECS_REMOVES_ELEMENTS, .elements = {2, 1}},
    {"sscan", NULL, -3, CMD_READONLY, KEY, .fn = cmd_sscan, .since = "2.8.0",
     .complexity = "O(COUNT) a call", .summary = "Iterates over the members of a set with a cursor",
     .syntax = "key cursor [MATCH pattern] [COUNT count]"},
    {"sunion", NULL, -2, CMD_READONLY, KEYS, .fn = sets_sunion, .since = "1.0.0",
     .complexity = "O(N) where N is the total size of all sets",
     .summary = "Returns the union of sets", .syntax = "key [key ...]"},
    {"sunioncard", NULL, -3, COUNT, .fn = sets_sunioncard, .since = "8.10.0",
     .complexity = "O(N) where N is the total size of all sets",
     .summary = "Returns the size of the union of sets. The count is exact even with APPROX",
     .syntax = "numkeys key [key ...] [APPROX] [LIMIT limit]"},
    {"sunionstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = sets_sunionstore,
     .since = "1.0.0", .complexity = "O(N) where N is the total size of all sets",
     .summary = "Stores the union of sets", .syntax = "destination key [key ...]",
     .specs = SPECS_STORES_FROM_REST, .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
};
const size_t sets_command_count = COUNT_OF(sets_commands);
