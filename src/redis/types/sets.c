/* Sets: a counted map (redis/encoding/counted_map.h) whose keys are a hash of the member, 8 bytes,
 * and the member. So members of all sets stand in one order, and what several sets have or have not
 * in common is found by walking them side by side; a random member is one of a random rank. */
#include "redis/command/args.h"
#include "redis/encoding/collection.h"
#include "redis/command/scan.h"
#include "redis/command/tables.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"

#include <stdlib.h>

static bool set_get(struct view *v, struct bytes key, struct collection *c, struct reply *out)
{
    return collection_get(v, key, OBJECT_SET, c, out);
}

/* The member's key in the map; `room` is overwritten. */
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

/* True: it was not there before. */
static bool add(struct counted_map *e, struct buf *scratch, struct bytes member)
{
    struct counted_map_cursor p;
    struct bytes key = key_of(scratch, member);
    return !counted_map_find(e, key, &p) && counted_map_insert(e, &p, key, (struct bytes){0});
}

static bool remove_member(struct counted_map *e, struct buf *scratch, struct bytes member)
{
    struct counted_map_cursor p;
    return counted_map_find(e, key_of(scratch, member), &p) && counted_map_remove(e, p.rank, 1);
}

/* ---- members ---- */

typedef bool change_fn(struct counted_map *e, struct buf *scratch, struct bytes member);

/* Answers how many members changed anything. */
static void change(struct view *v, const struct cmd_args *a, change_fn *fn, struct reply *out)
{
    struct collection c;
    struct buf scratch = {0};
    int64_t changed = 0;
    if (!set_get(v, a->v[1], &c, out)) return;
    for (uint32_t i = 2; i < a->count && !v->missed; i++)
        changed += fn(&c.map[0], &scratch, a->v[i]);
    reply_i64(out, changed);
    collection_end(&c);
    buf_deinit(&scratch);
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
    struct buf scratch = {0};
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_i64(out, has(&c.map[0], &scratch, a->v[2]));
    collection_end(&c);
    buf_deinit(&scratch);
}

static void cmd_smismember(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct buf scratch = {0};
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++)
        reply_i64(out, has(&c.map[0], &scratch, a->v[i]));
    collection_end(&c);
    buf_deinit(&scratch);
}

/* SMOVE source destination member */
static void cmd_smove(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection from, to;
    struct buf scratch = {0};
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
        exists = remove_member(&from.map[0], &scratch, a->v[3]);
        if (exists) (void)add(&to.map[0], &scratch, a->v[3]);
    }
    reply_i64(out, exists);
    collection_end(&from);
    collection_end(&to);
    buf_deinit(&scratch);
}

/* ---- random members ---- */

#define DENSE      4 /* who wants more than one in so many has as good as all drawn */
#define STEP_MAX   8 /* entries that are stepped over rather than looked for */
#define DRAW_NS    100
#define DRAW_BYTES 40 /* of memory for each rank, at most */

static int by_rank(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* `count` different ranks below `size`, rising; each choice is as likely as any other. */
static uint64_t *draw(struct view *v, uint64_t size, uint64_t count)
{
    uint64_t *rank = mem_alloc(count * sizeof *rank), n = 0;
    struct map drawn = {0};
    if (count > size / DENSE) {
        for (uint64_t i = 0; n < count; i++)
            if (prng_below(&v->random, size - i) < count - n) rank[n++] = i;
        return rank;
    }
    for (uint64_t i = size - count; i < size; i++) { /* Floyd's way: i itself was never drawn */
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
    bool found = true;
    for (uint64_t i = 0; found && i < count; i++) {
        if (i && rank[i] - p.rank < STEP_MAX)
            while (found && p.rank < rank[i]) found = counted_map_next(e, &p);
        else
            found = counted_map_at(e, rank[i], &p);
        if (found) reply_bulk(out, collection_member(p.key));
    }
}

static void reply_members(struct counted_map *e, struct reply *out)
{
    struct counted_map_cursor p;
    e->rows->prefetch_all = true;
    for (bool more = counted_map_at(e, 0, &p); more; more = counted_map_next(e, &p))
        reply_bulk(out, collection_member(p.key));
}

static void reply_one(struct counted_map *e, uint64_t rank, struct reply *out)
{
    struct counted_map_cursor p;
    if (counted_map_at(e, rank, &p)) reply_bulk(out, collection_member(p.key));
}

/* `count` different ones, less than there are. */
static void reply_some(struct counted_map *e, uint64_t count, struct reply *out)
{
    struct view *v = e->rows->view;
    if (!view_sorts(v, count) || !view_allocates(v, count * DRAW_BYTES)) return;
    uint64_t *rank = draw(v, e->count, count);
    reply_array(out, count);
    reply_ranks(e, rank, count, out);
    mem_free(rank);
}

/* `count` members, each any. */
static void reply_any(struct counted_map *e, uint64_t count, struct reply *out)
{
    struct view *v = e->rows->view;
    struct counted_map_cursor p;
    size_t before = out->out->size;
    if (!view_work(v, count * DRAW_NS)) return;
    reply_array(out, count);
    for (uint64_t i = 0; i < count && counted_map_at(e, prng_below(&v->random, e->count), &p);
         i++) {
        reply_bulk(out, collection_member(p.key));
        if (out->out->size - before < ARGS_RANDOM_BYTES) continue;
        out->out->size = before;
        return reply_error(out, ERR_RANDOM_BYTES);
    }
}

static void cmd_smembers(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    if (!set_get(v, a->v[1], &c, out)) return;
    reply_set(out, c.map[0].count);
    reply_members(&c.map[0], out);
    collection_end(&c);
}

/* SRANDMEMBER key [count]: count different members, or -count that may repeat */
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
        reply_members(e, out);
    } else {
        reply_some(e, (uint64_t)count, out);
    }
    collection_end(&c);
}

static void pop_some(struct counted_map *e, uint64_t count, struct reply *out)
{
    struct view *v = e->rows->view;
    if (!view_sorts(v, count) || !view_allocates(v, count * DRAW_BYTES)) return;
    uint64_t *rank = draw(v, e->count, count);
    reply_set(out, count);
    reply_ranks(e, rank, count, out);
    while (count && counted_map_remove(e, rank[count - 1], 1)) count--; /* the last first */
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
        (void)counted_map_remove(e, rank, 1);
    } else if (count && (uint64_t)count < e->count) {
        pop_some(e, (uint64_t)count, out);
    } else {
        reply_set(out, count ? e->count : 0);
        if (count) reply_members(e, out);
        if (count && c.original.type) notify_record(v, EVENT_WROTE, a->v[1]);
        if (count && !v->missed) object_delete(v, &c.original);
    }
    collection_end(&c);
}

/* ---- SSCAN ----
 *
 * The cursor is the first 53 bits of the next member's hash: it needs no memory of the walk and
 * survives any change of the set. Members that agree in these bits are never divided between two
 * calls; the first group is returned by the call with cursor 0, so 0 never means "go on". A set
 * that lies in one record comes whole, for that costs no more. */

#define POSITION_SHIFT (64 - SCAN_CURSOR_BITS)

static uint64_t position_of(struct bytes key)
{
    return be64_get(key.data) >> POSITION_SHIFT;
}

/* Returns the cursor of the next call. */
static uint64_t scan(struct counted_map *e, uint64_t cursor, const struct scan_options *s,
                     size_t *count, struct reply *items)
{
    struct view *v = e->rows->view;
    struct counted_map_cursor p;
    uint8_t first[COLLECTION_PREFIX_SIZE];
    uint64_t visited = 0, position = 0;
    be64_put(first, e->depth ? cursor << POSITION_SHIFT : 0);
    bool more = counted_map_seek(e, bytes_of(first, sizeof first), &p);
    for (; more; more = counted_map_next(e, &p), visited++) {
        bool enough = e->depth && visited && (visited >= s->count || view_should_yield(v));
        if (enough && position_of(p.key) != position) return position_of(p.key);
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
    struct buf items = {0};
    uint64_t cursor;
    size_t count = 0;
    if (!scan_cursor_parse(a->v[2], &cursor, out) || !set_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count == 0) {
        scan_reply(out, 0, 0, &items);
    } else if (scan_options_parse(&options, a, 3, OBJECT_SET, out)) {
        struct reply part = reply_part(out, &items);
        cursor = scan(&c.map[0], cursor, &options, &count, &part);
        scan_reply(out, cursor, count, &items);
    }
    buf_deinit(&items);
    collection_end(&c);
}

/* ---- several sets ---- */

#define SOURCES_MAX 65536 /* that exist, in one command: each takes a KiB of memory */

struct source {
    struct collection c;
    struct counted_map_cursor p;
    bool has_member; /* p is before a member */
};

struct sources {
    struct source *source; /* the first set, and those of the others that are not empty */
    uint32_t count;
    bool has_empty; /* one of them is empty */
};

/* Where the members of the result go: into a reply or a set, or they are only counted. */
struct result {
    struct reply *out;
    struct counted_map *into;
    struct counted_map_cursor end; /* of `into` */
    uint64_t count, limit;         /* limit: 0: none */
};

typedef void combine_fn(struct view *v, struct sources *s, struct result *r);

static void sources_end(struct sources *s)
{
    while (s->count) collection_end(&s->source[--s->count].c);
    mem_free(s->source);
}

/* False: answered or missed; there is nothing to end. */
static bool sources_open(struct view *v, const struct bytes *keys, uint32_t count,
                         struct sources *s, struct reply *out)
{
    size_t size = (count < SOURCES_MAX ? count : SOURCES_MAX) * sizeof *s->source;
    if (!view_allocates(v, size)) return false;
    *s = (struct sources){.source = mem_alloc(size)};
    for (uint32_t i = 0; i < count; i++) {
        struct source *x = &s->source[s->count];
        bool opened = s->count < SOURCES_MAX && set_get(v, keys[i], &x->c, out);
        if (s->count == SOURCES_MAX) reply_error(out, "ERR more than 65536 sets at once");
        if (!opened) return sources_end(s), false;
        bool empty = x->c.map[0].count == 0;
        s->has_empty |= empty;
        if (i && empty)
            collection_end(&x->c);
        else
            s->count++;
    }
    for (uint32_t i = 0; i < s->count; i++)
        s->source[i].has_member = counted_map_at(&s->source[i].c.map[0], 0, &s->source[i].p);
    return true;
}

static void step(struct source *x)
{
    x->has_member = counted_map_next(&x->c.map[0], &x->p);
}

/* Goes on to the first member that is not before `key`. True: it is there. */
static bool advance_to(struct source *x, struct bytes key)
{
    for (unsigned steps = 0; x->has_member && bytes_compare(x->p.key, key) < 0; steps++)
        if (steps < STEP_MAX)
            step(x);
        else
            x->has_member = counted_map_seek(&x->c.map[0], key, &x->p);
    return x->has_member && bytes_equal(x->p.key, key);
}

/* False: it is enough. `key` is greater than all before. */
static bool put(struct result *r, struct bytes key)
{
    r->count++;
    if (r->out) reply_bulk(r->out, collection_member(key));
    if (r->into) (void)counted_map_append(r->into, &r->end, key, (struct bytes){0});
    return r->count != r->limit;
}

/* So many members are about to be looked for in each set. What of it lies elsewhere comes a row at
 * a time, a round trip each, or all in a few pieces: so it does if that is not thousands of times
 * as much. */
#define PREFETCH_RATIO 4096
static void prefetch_hint(struct sources *s, uint64_t walked)
{
    for (uint32_t i = 0; i < s->count; i++)
        s->source[i].c.rows.prefetch_all = s->source[i].c.map[0].count / PREFETCH_RATIO <= walked;
}

/* What the smallest has and all others have. */
static void intersect(struct view *v, struct sources *s, struct result *r)
{
    struct source *smallest = s->source, *end = s->source + s->count;
    if (s->has_empty) return;
    for (struct source *x = s->source; x < end; x++)
        if (x->c.map[0].count < smallest->c.map[0].count) smallest = x;
    prefetch_hint(s, smallest->c.map[0].count);
    for (; smallest->has_member; step(smallest)) {
        bool all = true;
        for (struct source *x = s->source; all && x < end; x++)
            all = x == smallest || advance_to(x, smallest->p.key);
        if (v->missed || (all && !put(r, smallest->p.key))) break;
    }
}

/* Sets by their next members, the least at 0: a binary heap. */
struct heap {
    struct source **at;
    uint32_t count;
};

static void heap_sink(struct heap *h, uint32_t i)
{
    struct source *x = h->at[i];
    for (uint32_t below; (below = 2 * i + 1) < h->count; i = below) {
        if (below + 1 < h->count && bytes_compare(h->at[below + 1]->p.key, h->at[below]->p.key) < 0)
            below++;
        if (bytes_compare(x->p.key, h->at[below]->p.key) <= 0) break;
        h->at[i] = h->at[below];
    }
    h->at[i] = x;
}

/* After the first one went on. */
static void heap_update_top(struct heap *h)
{
    if (!h->at[0]->has_member) h->at[0] = h->at[--h->count];
    if (h->count) heap_sink(h, 0);
}

/* Of the sets from `from` on. */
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
    struct bytes last = {0}; /* no key is empty */
    prefetch_hint(s, UINT64_MAX);
    while (h.count && !v->missed) {
        struct bytes key = h.at[0]->p.key;
        if (!bytes_equal(key, last) && !put(r, key)) break;
        last = key;
        step(h.at[0]);
        heap_update_top(&h);
    }
    mem_free(h.at);
}

/* The first without all others: of these each goes on only where it is behind, so that neither many
 * small ones nor a few large ones cost more than they must. */
static void subtract(struct view *v, struct sources *s, struct result *r)
{
    struct heap h = heap_new(s, 1);
    prefetch_hint(s, s->source->c.map[0].count);
    for (struct source *x = s->source; x->has_member && !v->missed; step(x)) {
        bool other = false;
        while (h.count && !other && bytes_compare(h.at[0]->p.key, x->p.key) <= 0) {
            other = advance_to(h.at[0], x->p.key);
            heap_update_top(&h);
        }
        if (!v->missed && !other && !put(r, x->p.key)) break;
    }
    mem_free(h.at);
}

/* Puts the head of a set of so many before what was written since `at`. */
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
    struct result r = {.out = out};
    if (!sources_open(v, a->v + 1, a->count - 1, &s, out)) return;
    size_t at = out->out->size;
    fn(v, &s, &r);
    put_head(out, at, r.count);
    sources_end(&s);
}

static void cmd_sinter(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, intersect, out);
}

static void cmd_sunion(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, set_union, out);
}

static void cmd_sdiff(struct view *v, const struct cmd_args *a, struct reply *out)
{
    combine(v, a, subtract, out);
}

/* destination key [key ...]: it may be among the keys, for it is written to at the end */
static void store(struct view *v, const struct cmd_args *a, combine_fn *fn, struct reply *out)
{
    struct sources s;
    struct collection c;
    struct object o;
    struct result r = {.into = &c.map[0]};
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (!sources_open(v, a->v + 2, a->count - 2, &s, out)) return;
    collection_new(v, &o, OBJECT_SET, &c);
    (void)counted_map_at(r.into, 0, &r.end);
    fn(v, &s, &r);
    reply_i64(out, (int64_t)r.count);
    sources_end(&s);
    collection_end(&c);
}

static void cmd_sinterstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, intersect, out);
}

static void cmd_sunionstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, set_union, out);
}

static void cmd_sdiffstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, subtract, out);
}

/* numkeys key [key ...] [LIMIT limit], and, if it is known, APPROX, which allows less than the
 * exact count that comes all the same */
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

static void cmd_sintercard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, intersect, false, out);
}

static void cmd_sunioncard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, set_union, true, out);
}

static void cmd_sdiffcard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, subtract, false, out);
}

/* ---- rows ---- */

#define KEY   .first = 1, .last = 1, .step = 1, .group = "set"
#define KEYS  .first = 1, .last = -1, .step = 1, .group = "set"
#define COUNT CMD_READONLY | CMD_NUMKEYS, .first = 1, .step = 1, .group = "set"

const struct command sets_commands[] = {
    {"sadd", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_sadd, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Adds members and returns how many are new", .syntax = "key member [member ...]"},
    {"scard", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_scard, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Returns the number of members", .syntax = "key"},
    {"sdiff", NULL, -2, CMD_READONLY, KEYS, .fn = cmd_sdiff, .since = "1.0.0",
     .complexity = "O(N) where N is the number of members of all sets, or less",
     .summary = "Returns what the first set has and no other", .syntax = "key [key ...]"},
    {"sdiffcard", NULL, -3, COUNT, .fn = cmd_sdiffcard, .since = "8.10.0",
     .complexity = "O(N) where N is the number of members of all sets, or less",
     .summary = "Counts what the first set has and no other",
     .syntax = "numkeys key [key ...] [LIMIT limit]"},
    {"sdiffstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = cmd_sdiffstore, .since = "1.0.0",
     .complexity = "O(N) where N is the number of members of all sets, or less",
     .summary = "Stores what the first set has and no other",
     .syntax = "destination key [key ...]"},
    {"sinter", NULL, -2, CMD_READONLY, KEYS, .fn = cmd_sinter, .since = "1.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Returns what all sets have", .syntax = "key [key ...]"},
    {"sintercard", NULL, -3, COUNT, .fn = cmd_sintercard, .since = "7.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Counts what all sets have", .syntax = "numkeys key [key ...] [LIMIT limit]"},
    {"sinterstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = cmd_sinterstore,
     .since = "1.0.0",
     .complexity = "O(N * M) where N is the size of the smallest set, M the number of sets",
     .summary = "Stores what all sets have", .syntax = "destination key [key ...]"},
    {"sismember", NULL, 3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_sismember, .since = "1.0.0",
     .complexity = "O(log N)", .summary = "Tells whether the set has a member",
     .syntax = "key member"},
    {"smembers", NULL, 2, CMD_READONLY, KEY, .fn = cmd_smembers, .since = "1.0.0",
     .complexity = "O(N) where N is the size of the set", .summary = "Returns all members",
     .syntax = "key"},
    {"smismember", NULL, -3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_smismember, .since = "6.2.0",
     .complexity = "O(log N) for each member", .summary = "Tells which members the set has",
     .syntax = "key member [member ...]"},
    {"smove", NULL, 4, CMD_WRITE | CMD_FAST, .first = 1, .last = 2, .step = 1, .group = "set",
     .fn = cmd_smove, .since = "1.0.0", .complexity = "O(log N)",
     .summary = "Moves a member from one set to another", .syntax = "source destination member"},
    {"spop", NULL, -2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_spop, .since = "1.0.0",
     .complexity = "O(log N) for each member", .summary = "Removes and returns random members",
     .syntax = "key [count]"},
    {"srandmember", NULL, -2, CMD_READONLY, KEY, .fn = cmd_srandmember, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Returns random members, each as likely as any other", .syntax = "key [count]"},
    {"srem", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_srem, .since = "1.0.0",
     .complexity = "O(log N) for each member",
     .summary = "Removes members; the key goes with its last one",
     .syntax = "key member [member ...]"},
    {"sscan", NULL, -3, CMD_READONLY, KEY, .fn = cmd_sscan, .since = "2.8.0",
     .complexity = "O(COUNT) a call", .summary = "Walks over the members of a set",
     .syntax = "key cursor [MATCH pattern] [COUNT count]"},
    {"sunion", NULL, -2, CMD_READONLY, KEYS, .fn = cmd_sunion, .since = "1.0.0",
     .complexity = "O(N) where N is the number of members of all sets",
     .summary = "Returns what any of the sets has", .syntax = "key [key ...]"},
    {"sunioncard", NULL, -3, COUNT, .fn = cmd_sunioncard, .since = "8.10.0",
     .complexity = "O(N) where N is the number of members of all sets",
     .summary = "Counts what any of the sets has; with APPROX too it is exact",
     .syntax = "numkeys key [key ...] [APPROX] [LIMIT limit]"},
    {"sunionstore", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS, .fn = cmd_sunionstore,
     .since = "1.0.0", .complexity = "O(N) where N is the number of members of all sets",
     .summary = "Stores what any of the sets has", .syntax = "destination key [key ...]"},
};
const size_t sets_command_count = sizeof sets_commands / sizeof *sets_commands;
