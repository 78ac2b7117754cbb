/* Set commands. A set is a counted map (redis/encoding/counted_map.h) whose keys are an 8-byte hash
 * of the member followed by the member.
 *
 * All sets therefore store their members in the same order, so union, intersection and difference
 * are computed by merging. A random member is selected by drawing a random rank. Replies list a
 * small set in Redis's order (redis/encoding/compact.h). */
#include "redis/types/random_ranks.h"
#include "redis/types/sets_internal.h"
#include "redis/command/args.h"
#include "rdb/pack.h"
#include "redis/command/scan.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/lookahead.h"

#include <stdlib.h>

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

#define DRAW_NS 100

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

void set_reply_list(const struct compact_list *l, struct reply *out)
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
    uint64_t *rank = random_ranks_draw(v, e->count, count);
    if (!rank) return;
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
    uint64_t *rank = random_ranks_draw(v, e->count, count);
    if (!rank) return;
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

/* Redis keeps no order in a set with such a long member anyway. */
static bool has_member_of_two_forms(const struct compact_list *l)
{
    uint32_t i = 0;
    while (i < l->count && !rdb_listpack_has_two_forms(compact_member_at(l, i))) i++;
    return i < l->count;
}

/* Only a listpack keeps any order, but it needs Redis 7.2. */
static void dump_list(const struct compact_list *l, uint8_t target, struct buf *out)
{
    SCOPED_BUF pack = {0};
    if (target == RDB_FOR_REDIS_7_0 || !has_unsorted_integers(l) || has_member_of_two_forms(l)) {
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
