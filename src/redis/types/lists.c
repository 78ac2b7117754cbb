/* List commands. A list is a sequence in one counted map (redis/encoding/counted_map.h), so access
 * to either end or to any index reads O(log n) small rows.
 *
 * The blocking commands never wait here. They return an element if there is one, or else the
 * timeout reply; the client's node does the waiting (redis/command/blocking.h). */
#include "redis/command/args.h"
#include "base/array.h"
#include "redis/encoding/collection.h"
#include "redis/command/tables.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "shard/lookahead.h"

static bool list_get(struct view *v, struct bytes key, struct collection *c, struct reply *out)
{
    return collection_get(v, key, OBJECT_LIST, c, out);
}

/* Parses LEFT or RIGHT. */
static bool parse_side(struct bytes word, bool *left)
{
    *left = bytes_equal_nocase(word, "left");
    return *left || bytes_equal_nocase(word, "right");
}

/* ---- pushing ---- */

static bool push(struct collection *c, bool left, struct bytes item)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    REDO(c->redo, left ? "LPUSH" : "RPUSH", item);
    (void)counted_map_at(e, left ? 0 : e->count, &p);
    return counted_map_insert(e, &p, (struct bytes){0}, item);
}

static void push_all(struct view *v, const struct cmd_args *a, bool left, bool only_if_exists,
                     struct reply *out)
{
    struct collection c;
    struct counted_map *e = &c.map[0];
    struct counted_map_cursor end;
    bool ok = true;
    if (!list_get(v, a->v[1], &c, out)) return;
    if (!left) (void)counted_map_at(e, e->count, &end);
    if (!only_if_exists || e->count)
        for (uint32_t i = 2; i < a->count && ok; i++) {
            if (!left) REDO(c.redo, "RPUSH", a->v[i]);
            ok = left ? push(&c, true, a->v[i])
                      : counted_map_append(e, &end, (struct bytes){0}, a->v[i]);
        }
    reply_i64(out, (int64_t)c.map[0].count);
    collection_end(&c);
}

static void cmd_lpush(struct view *v, const struct cmd_args *a, struct reply *out)
{
    push_all(v, a, true, false, out);
}

static void cmd_rpush(struct view *v, const struct cmd_args *a, struct reply *out)
{
    push_all(v, a, false, false, out);
}

static void cmd_lpushx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    push_all(v, a, true, true, out);
}

static void cmd_rpushx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    push_all(v, a, false, true, out);
}

/* ---- popping ---- */

static void redo_pop(struct collection *c, bool left, uint64_t count)
{
    REDO(c->redo, "LTRIM", REDO_NUMBER(left ? count : 0),
         REDO_NUMBER(left ? -1 : -1 - (int64_t)count));
}

/* Call after a pop of `count` elements has missed. */
static void pop_read_ahead(struct counted_map *e, bool left, uint64_t count)
{
    uint64_t pops = lookahead_pops_expected(e->rows->view);
    if (pops || count > 1) counted_map_read_end(e, !left, pops ? pops * count : count);
}

/* Removes up to `count` elements from one end, and replies with them as an array. */
static void pop_some(struct collection *c, bool left, uint64_t count, struct reply *out)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    if (count > e->count) count = e->count;
    reply_array(out, count);
    bool more = count && counted_map_at(e, left ? 0 : e->count - 1, &p);
    for (uint64_t n = 0; more; more = left ? counted_map_next(e, &p) : counted_map_prev(e, &p)) {
        reply_bulk(out, p.value);
        if (++n == count) break;
    }
    if (e->rows->view->missed) return pop_read_ahead(e, left, count);
    redo_pop(c, left, count);
    (void)counted_map_remove(e, left ? 0 : e->count - count, count);
}

/* Removes the element at one end, and replies with it. */
static void pop_one(struct collection *c, bool left, struct reply *out)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    if (!counted_map_at(e, left ? 0 : e->count - 1, &p)) return pop_read_ahead(e, left, 1);
    reply_bulk(out, p.value);
    redo_pop(c, left, 1);
    (void)counted_map_remove_at(e, &p);
}

static void pop(struct view *v, const struct cmd_args *a, bool left, struct reply *out)
{
    struct collection c;
    int64_t count = 1;
    if (a->count > 3)
        return reply_errorf(out, "ERR wrong number of arguments for '%s' command",
                            left ? "lpop" : "rpop");
    if (a->count == 3 && (!bytes_to_i64(a->v[2], &count) || count < 0))
        return reply_error(out, "ERR value is out of range, must be positive");
    if (!list_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count == 0)
        a->count == 3 ? reply_nil_array(out) : reply_nil(out);
    else if (a->count == 3)
        pop_some(&c, left, (uint64_t)count, out);
    else
        pop_one(&c, left, out);
    collection_end(&c);
}

/* LPOP key [count] */
static void cmd_lpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    pop(v, a, true, out);
}

static void cmd_rpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    pop(v, a, false, out);
}

/* Opens the first non-empty list among `n` keys. Returns false, with no collection open, after a
 * cache miss or after writing a reply (WRONGTYPE, or nil if all are empty). */
static bool first_list(struct view *v, const struct bytes *keys, uint32_t n, struct collection *c,
                       struct reply *out)
{
    for (uint32_t i = 0; i < n; i++) {
        if (!list_get(v, keys[i], c, out)) return false;
        if (c->map[0].count) return true;
        collection_end(c);
    }
    reply_nil_array(out);
    return false;
}

/* [timeout] numkeys key [key ...] <LEFT|RIGHT> [COUNT count], with numkeys at argument `at` */
static void mpop(struct view *v, const struct cmd_args *a, uint32_t at, struct reply *out)
{
    static const char *const sides[2] = {"left", "right"};
    struct collection c;
    struct args_mpop m;
    if (!args_parse_mpop(a, at, sides, &m, out)) return;
    if (!first_list(v, m.keys, m.key_count, &c, out)) return;
    reply_array(out, 2);
    reply_bulk(out, c.o.key);
    pop_some(&c, !m.second, m.count, out);
    collection_end(&c);
}

static void cmd_lmpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    mpop(v, a, 1, out);
}

static void cmd_blmpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    mpop(v, a, 2, out);
}

/* BLPOP key [key ...] timeout */
static void bpop(struct view *v, const struct cmd_args *a, bool left, struct reply *out)
{
    struct collection c;
    if (!args_check_timeout(a->v[a->count - 1], out)) return;
    if (!first_list(v, a->v + 1, a->count - 2, &c, out)) return;
    reply_array(out, 2);
    reply_bulk(out, c.o.key);
    pop_one(&c, left, out);
    collection_end(&c);
}

static void cmd_blpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    bpop(v, a, true, out);
}

static void cmd_brpop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    bpop(v, a, false, out);
}

/* ---- moving ---- */

static void move(struct view *v, const struct cmd_args *a, bool from_left, bool to_left,
                 bool blocking, struct reply *out)
{
    struct collection c, d;
    struct counted_map_cursor p;
    struct counted_map *e = &c.map[0];
    struct bytes from = a->v[1], to = a->v[2];
    if (blocking && !args_check_timeout(a->v[a->count - 1], out)) return;
    if (!list_get(v, from, &c, out)) return;
    if (e->count == 0) {
        blocking ? reply_nil_array(out) : reply_nil(out);
        return collection_end(&c);
    }
    if (!list_get(v, to, &d, out)) return collection_end(&c);
    if (counted_map_at(e, from_left ? 0 : e->count - 1, &p)) {
        struct buf item = buf_copy(p.value);
        redo_pop(&c, from_left, 1);
        (void)counted_map_remove_at(e, &p);
        (void)push(bytes_equal(from, to) ? &c : &d, to_left, buf_bytes(&item));
        if (!v->missed) reply_bulk(out, buf_bytes(&item));
        buf_deinit(&item);
    }
    collection_end(&c);
    collection_end(&d);
}

/* LMOVE source destination LEFT|RIGHT LEFT|RIGHT. BLMOVE has a timeout as well. */
static void cmd_lmove(struct view *v, const struct cmd_args *a, struct reply *out)
{
    bool from_left, to_left;
    if (!parse_side(a->v[3], &from_left) || !parse_side(a->v[4], &to_left))
        return reply_error(out, ERR_SYNTAX);
    move(v, a, from_left, to_left, a->count == 6, out);
}

struct lmovem_args {
    bool from_left, to_left, exactly, one_by_one;
    int64_t count;
};

static bool parse_lmovem(const struct cmd_args *a, struct lmovem_args *m, struct reply *out)
{
    *m = (struct lmovem_args){.count = 1};
    bool valid = parse_side(a->v[3], &m->from_left) && parse_side(a->v[4], &m->to_left);
    if (valid && a->count == 5) return true;
    if (!valid || a->count != 8) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    m->exactly = bytes_equal_nocase(a->v[5], "exactly");
    m->one_by_one = bytes_equal_nocase(a->v[7], "obo");
    if (!(m->exactly || bytes_equal_nocase(a->v[5], "count")) ||
        !(m->one_by_one || bytes_equal_nocase(a->v[7], "bulk"))) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    if (bytes_to_i64(a->v[6], &m->count) && m->count > 0) return true;
    reply_error(out, "ERR count should be greater than 0");
    return false;
}

/* Removes all elements before it inserts any, even if both lists are the same. The reply lists them
 * in their final order. */
static void move_many(struct collection *source, struct collection *target,
                      const struct lmovem_args *m, struct reply *out)
{
    struct counted_map *from = &source->map[0], *to = &target->map[0];
    uint64_t count = (uint64_t)m->count < from->count ? (uint64_t)m->count : from->count;
    uint64_t first = m->from_left ? 0 : from->count - count;
    bool reversed = m->one_by_one && m->from_left == m->to_left;
    struct counted_map_cursor p;
    SCOPED_BUF items = {0};
    reply_array(out, count);
    bool ok = counted_map_at(from, reversed ? first + count - 1 : first, &p);
    for (uint64_t n = count; ok;
         ok = reversed ? counted_map_prev(from, &p) : counted_map_next(from, &p)) {
        reply_bulk(out, p.value);
        buf_blob(&items, p.value);
        if (--n == 0) break;
    }
    ok = ok && counted_map_remove(from, first, count);
    redo_pop(source, m->from_left, count);
    uint64_t start = m->to_left ? 0 : to->count, rank = start;
    for (struct reader r = reader_of(buf_bytes(&items)); ok && reader_remaining(&r); rank++) {
        (void)counted_map_at(to, rank, &p);
        ok = counted_map_insert(to, &p, (struct bytes){0}, reader_blob(&r));
    }
    for (uint64_t i = 0; ok && target->redo && i < count; i++) {
        ok = counted_map_at(to, m->to_left ? count - 1 - i : start + i, &p);
        if (ok) REDO(target->redo, m->to_left ? "LPUSH" : "RPUSH", p.value);
    }
}

/* LMOVEM source destination LEFT|RIGHT LEFT|RIGHT [COUNT|EXACTLY count OBO|BULK] */
static void cmd_lmovem(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c, d;
    struct lmovem_args m;
    if (!parse_lmovem(a, &m, out) || !list_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count < (m.exactly ? (uint64_t)m.count : 1)) {
        reply_nil_array(out);
        return collection_end(&c);
    }
    if (!list_get(v, a->v[2], &d, out)) return collection_end(&c);
    move_many(&c, bytes_equal(a->v[1], a->v[2]) ? &c : &d, &m, out);
    collection_end(&c);
    collection_end(&d);
}

static void cmd_rpoplpush(struct view *v, const struct cmd_args *a, struct reply *out)
{
    move(v, a, false, true, a->count == 4, out);
}

/* ---- reading ---- */

static void cmd_llen(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_LIST, &o, out) == OBJECT_OK)
        reply_i64(out, (int64_t)o.count);
}

/* Converts an index to a rank; a negative index counts from the end. Returns false if it is out of
 * range. */
static bool rank_of(const struct counted_map *e, int64_t index, uint64_t *rank)
{
    if (index < 0) index += (int64_t)e->count;
    *rank = (uint64_t)index;
    return index >= 0 && *rank < e->count;
}

/* LINDEX key index */
static void cmd_lindex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    int64_t index;
    uint64_t rank;
    if (!list_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count && !bytes_to_i64(a->v[2], &index))
        reply_error(out, ERR_NOT_INTEGER);
    else if (c.map[0].count && rank_of(&c.map[0], index, &rank))
        counted_map_at(&c.map[0], rank, &p) ? reply_bulk(out, p.value) : (void)0;
    else
        reply_nil(out);
    collection_end(&c);
}

/* LRANGE key start stop */
static void cmd_lrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    struct args_range r;
    if (!args_parse_range(a->v + 2, &r, out) || !list_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    args_clamp_range(&r, e->count);
    reply_array(out, r.count);
    bool more = r.count && counted_map_at(e, r.from, &p);
    for (uint64_t n = r.count; more; more = counted_map_next(e, &p)) {
        reply_bulk(out, p.value);
        if (--n == 0) break;
    }
    counted_map_read_ahead(e, r.from, r.count);
    collection_end(&c);
}

struct lpos {
    int64_t rank, count, max;
    bool counted;
};

static bool parse_lpos(const struct cmd_args *a, struct lpos *l, struct reply *out)
{
    *l = (struct lpos){.rank = 1, .count = 1};
    for (uint32_t i = 3; i < a->count; i += 2) {
        struct bytes word = a->v[i];
        if (i + 1 == a->count) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        if (bytes_equal_nocase(word, "rank")) {
            if (!bytes_to_i64(a->v[i + 1], &l->rank)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
            if (l->rank == 0) {
                reply_error(out, "ERR RANK can't be zero: use 1 to start from the first "
                                 "match, 2 from the second ... or use negative to start from "
                                 "the end of the list");
                return false;
            }
            if (l->rank == INT64_MIN) {
                reply_error(out, "ERR value is out of range, value must between "
                                 "-9223372036854775807 and 9223372036854775807");
                return false;
            }
        } else if (bytes_equal_nocase(word, "count")) {
            l->counted = true;
            if (!bytes_to_i64(a->v[i + 1], &l->count) || l->count < 0) {
                reply_error(out, "ERR COUNT can't be negative");
                return false;
            }
        } else if (bytes_equal_nocase(word, "maxlen")) {
            if (!bytes_to_i64(a->v[i + 1], &l->max) || l->max < 0) {
                reply_error(out, "ERR MAXLEN can't be negative");
                return false;
            }
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

/* LPOS key element [RANK rank] [COUNT count] [MAXLEN length] */
static void cmd_lpos(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    struct lpos l;
    SCOPED_BUF found = {0};
    struct reply positions = {&found, out->version};
    enum { POSITION_BYTES = 12 }; /* approximate size of one position in the reply */
    uint64_t compared = 0, matches = 0, count = 0;

    if (!parse_lpos(a, &l, out) || !list_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    bool reverse = l.rank < 0;
    uint64_t skip = (uint64_t)(reverse ? -l.rank : l.rank) - 1;
    bool more = e->count && counted_map_at(e, reverse ? e->count - 1 : 0, &p);
    for (; more; more = reverse ? counted_map_prev(e, &p) : counted_map_next(e, &p)) {
        if (l.max && compared++ == (uint64_t)l.max) break;
        if (!bytes_equal(p.value, a->v[2]) || matches++ < skip) continue;
        if (!view_allocates(v, POSITION_BYTES)) break;
        reply_i64(&positions, (int64_t)p.rank);
        if (++count == (uint64_t)l.count) break;
    }
    if (l.counted)
        reply_array(out, count);
    else if (!count)
        reply_nil(out);
    reply_append_part(out, &found);
    collection_end(&c);
}

/* ---- modification ---- */

/* LSET key index element */
static void cmd_lset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    int64_t index;
    uint64_t rank;
    if (!list_get(v, a->v[1], &c, out)) return;
    if (c.map[0].count == 0)
        reply_error(out, ERR_NO_KEY);
    else if (!bytes_to_i64(a->v[2], &index))
        reply_error(out, ERR_NOT_INTEGER);
    else if (!rank_of(&c.map[0], index, &rank))
        reply_error(out, ERR_OUT_OF_RANGE);
    else if (counted_map_at(&c.map[0], rank, &p) && counted_map_replace(&c.map[0], &p, a->v[3]))
        reply_ok(out);
    REDO(c.redo, "LSET", a->v[2], a->v[3]);
    collection_end(&c);
}

/* Advances `p` to the first element equal to `item`, and returns false if there is none. `more` is
 * true if `p` is on an element. */
static bool find(struct counted_map *e, bool more, struct counted_map_cursor *p, struct bytes item,
                 bool reverse)
{
    while (more && !bytes_equal(p->value, item))
        more = reverse ? counted_map_prev(e, p) : counted_map_next(e, p);
    return more;
}

/* LINSERT key BEFORE|AFTER pivot element */
static void cmd_linsert(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    bool after = bytes_equal_nocase(a->v[2], "after");
    if (!after && !bytes_equal_nocase(a->v[2], "before")) return reply_error(out, ERR_SYNTAX);
    if (!list_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    if (e->count == 0) {
        reply_i64(out, 0);
    } else if (!find(e, counted_map_at(e, 0, &p), &p, a->v[3], false)) {
        reply_i64(out, -1);
    } else {
        REDO(c.redo, "LINSERT", a->v[2], a->v[3], a->v[4]);
        if (after) (void)counted_map_at(e, p.rank + 1, &p);
        (void)counted_map_insert(e, &p, (struct bytes){0}, a->v[4]);
        reply_i64(out, (int64_t)e->count);
    }
    collection_end(&c);
}

/* LREM key count element. Removes up to |count| matches, or all if count is 0. A negative count
 * starts at the tail. */
static void cmd_lrem(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    int64_t count;
    if (!bytes_to_i64(a->v[2], &count)) return reply_error(out, ERR_NOT_INTEGER);
    if (count == INT64_MIN)
        return reply_error(out, "ERR value is out of range, value must between "
                                "-9223372036854775807 and 9223372036854775807");
    if (!list_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    bool reverse = count < 0;
    uint64_t max = count == 0 ? UINT64_MAX : (uint64_t)(reverse ? -count : count), removed = 0;
    bool more = e->count && counted_map_at(e, reverse ? e->count - 1 : 0, &p);
    while (removed < max && find(e, more, &p, a->v[3], reverse)) {
        uint64_t rank = p.rank;
        if (!counted_map_remove_at(e, &p)) break;
        removed++;
        more = reverse ? rank && counted_map_at(e, rank - 1, &p) : counted_map_at(e, rank, &p);
    }
    REDO(c.redo, "LREM", a->v[2], a->v[3]);
    reply_i64(out, (int64_t)removed);
    collection_end(&c);
}

/* LTRIM key start stop */
static void cmd_ltrim(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct collection c;
    struct args_range r;
    if (!args_parse_range(a->v + 2, &r, out) || !list_get(v, a->v[1], &c, out)) return;
    struct counted_map *e = &c.map[0];
    args_clamp_range(&r, e->count);
    if (c.original.type) notify_record(v, EVENT_WROTE, a->v[1]);
    if (r.count == 0) {
        object_delete(v, &c.original);
    } else if (counted_map_remove(e, r.from + r.count, e->count - r.from - r.count)) {
        (void)counted_map_remove(e, 0, r.from);
        REDO(c.redo, "LTRIM", REDO_NUMBER(r.from), REDO_NUMBER(r.from + r.count - 1));
    }
    reply_ok(out);
    collection_end(&c);
}

/* ---- the data type ---- */

#define LISTPACK_BYTES 8192 /* with about two more bytes for each element */

static bool add_size(void *ctx, const struct counted_map_cursor *p)
{
    uint64_t *bytes = ctx;
    *bytes += p->value.size;
    return *bytes <= LISTPACK_BYTES;
}

static const char *list_encoding(struct view *v, const struct object *o)
{
    uint64_t bytes = 2 * o->count;
    if (bytes <= LISTPACK_BYTES) collection_each(v, o, 0, add_size, &bytes);
    return bytes <= LISTPACK_BYTES ? "listpack" : "quicklist";
}

static void dump_element(const struct counted_map_cursor *p, struct buf *out)
{
    rdb_put_string(out, p->value);
}

static bool list_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                      struct buf *out)
{
    return dump_put_elements(v, o, (struct dump_elements){RDB_LIST, dump_element, part, end, out});
}

static bool put_element_items(void *to, const struct counted_map_cursor *p)
{
    return value_items_put(to, p->value);
}

static void list_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    collection_each(v, o, to->from, put_element_items, to);
}

static bool list_entry_is_valid(unsigned map, struct bytes key, struct bytes value)
{
    (void)map;
    (void)key;
    (void)value;
    return true;
}

const struct value_type list_type = {.name = "list",
                                     .shape = VALUE_ELEMENTS,
                                     .record_type = RECORD_LIST,
                                     .maps = 1,
                                     .is_sequence = true,
                                     .encoding = list_encoding,
                                     .dump = list_dump,
                                     .put_items = list_put_items,
                                     .entry_is_valid = list_entry_is_valid};

/* ---- command table ---- */

#define KEY .first = 1, .last = 1, .step = 1, .group = "list"

const struct command lists_commands[] = {
    {"blmove", NULL, 6, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1, .group = "list",
     .fn = cmd_lmove, .blocks_on = 'l', .timeout = -1, .since = "6.2.0", .complexity = "O(log N)",
     .summary = "Moves an element between lists like LMOVE, blocking while the source is empty",
     .syntax = "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout", .specs = SPECS_MOVES_ELEMENT,
     .emit = EMIT_LMOVE},
    {"blmpop", NULL, -5, CMD_WRITE | CMD_NUMKEYS, .first = 2, .step = 1, .group = "list",
     .fn = cmd_blmpop, .blocks_on = 'l', .timeout = 1, .since = "7.0.0",
     .complexity = "O(N + M) where N is the number of keys and M is the number of elements removed",
     .summary = "Pops elements like LMPOP, blocking while all the lists are empty",
     .syntax = "timeout numkeys key [key ...] <LEFT|RIGHT> [COUNT count]", .specs = SPECS_TAKES,
     .emit = EMIT_MPOP},
    {"blpop", NULL, -3, CMD_WRITE, .first = 1, .last = -2, .step = 1, .group = "list",
     .fn = cmd_blpop, .blocks_on = 'l', .timeout = -1, .since = "2.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Pops the first element of the first non-empty list, blocking while all are empty",
     .syntax = "key [key ...] timeout", .specs = SPECS_TAKES, .event = "lpop"},
    {"brpop", NULL, -3, CMD_WRITE, .first = 1, .last = -2, .step = 1, .group = "list",
     .fn = cmd_brpop, .blocks_on = 'l', .timeout = -1, .since = "2.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Pops the last element of the first non-empty list, blocking while all are empty",
     .syntax = "key [key ...] timeout", .specs = SPECS_TAKES, .event = "rpop"},
    {"brpoplpush", NULL, 4, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1,
     .group = "list", .fn = cmd_rpoplpush, .blocks_on = 'l', .timeout = -1, .since = "2.2.0",
     .complexity = "O(log N)",
     .summary = "Moves an element like RPOPLPUSH, blocking while the source is empty",
     .syntax = "source destination timeout", .specs = SPECS_MOVES_ELEMENT, .emit = EMIT_LMOVE},
    {"lindex", NULL, 3, CMD_READONLY, KEY, .fn = cmd_lindex, .since = "1.0.0",
     .complexity = "O(log N)", .summary = "Returns the element at an index of a list",
     .syntax = "key index"},
    {"linsert", NULL, 5, CMD_WRITE | CMD_DENYOOM, KEY, .fn = cmd_linsert, .since = "2.2.0",
     .complexity = "O(N) where N is the number of elements before the pivot",
     .summary = "Inserts an element before or after another element of a list",
     .syntax = "key <BEFORE|AFTER> pivot element", .specs = SPECS_INSERTS},
    {"llen", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_llen, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Returns the length of a list", .syntax = "key",
     .specs = SPECS_INSPECTS},
    {"lmove", NULL, 5, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1, .group = "list",
     .fn = cmd_lmove, .since = "6.2.0", .complexity = "O(log N)",
     .summary = "Moves an element from one end of a list to either end of the same or another list",
     .syntax = "source destination <LEFT|RIGHT> <LEFT|RIGHT>", .specs = SPECS_MOVES_ELEMENT,
     .emit = EMIT_LMOVE},
    {"lmovem", NULL, -5, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1, .group = "list",
     .fn = cmd_lmovem, .since = "8.10.0",
     .complexity = "O(N) where N is the number of elements moved",
     .summary = "Moves elements between the ends of two lists, one by one or as a block",
     .syntax = "source destination <LEFT|RIGHT> <LEFT|RIGHT> [<COUNT|EXACTLY> count <OBO|BULK>]",
     .specs = SPECS_MOVES_ELEMENT, .emit = EMIT_LMOVE},
    {"lmpop", NULL, -4, CMD_WRITE | CMD_NUMKEYS, .first = 1, .step = 1, .group = "list",
     .fn = cmd_lmpop, .since = "7.0.0",
     .complexity = "O(N + M) where N is the number of keys and M is the number of elements removed",
     .summary = "Pops elements from one end of the first non-empty list",
     .syntax = "numkeys key [key ...] <LEFT|RIGHT> [COUNT count]", .specs = SPECS_TAKES,
     .emit = EMIT_MPOP},
    {"lpop", NULL, -2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_lpop, .since = "1.0.0",
     .complexity = "O(N) where N is the number of elements removed",
     .summary = "Removes and returns the first elements of a list", .syntax = "key [count]",
     .specs = SPECS_TAKES},
    {"lpos", NULL, -3, CMD_READONLY, KEY, .fn = cmd_lpos, .since = "6.0.6",
     .complexity = "O(N) where N is the number of elements compared",
     .summary = "Returns the indexes of the list elements that equal a value",
     .syntax = "key element [RANK rank] [COUNT count] [MAXLEN length]"},
    {"lpush", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_lpush, .since = "1.0.0",
     .complexity = "O(N) where N is the number of elements added",
     .summary = "Adds elements to the head of a list, one after another",
     .syntax = "key element [element ...]", .specs = SPECS_INSERTS},
    {"lpushx", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_lpushx,
     .since = "2.2.0", .complexity = "O(N) where N is the number of elements added",
     .summary = "Adds elements to the head of a list only if the list exists",
     .syntax = "key element [element ...]", .specs = SPECS_INSERTS, .event = "lpush"},
    {"lrange", NULL, 4, CMD_READONLY, KEY, .fn = cmd_lrange, .since = "1.0.0",
     .complexity = "O(log N + M) where M is the number of elements returned",
     .summary = "Returns the elements in an index range of a list", .syntax = "key start stop"},
    {"lrem", NULL, 4, CMD_WRITE, KEY, .fn = cmd_lrem, .since = "1.0.0",
     .complexity = "O(N) where N is the length of the list",
     .summary = "Removes the list elements that equal a value", .syntax = "key count element",
     .specs = SPECS_REMOVES_ELEMENTS},
    {"lset", NULL, 4, CMD_WRITE | CMD_DENYOOM, KEY, .fn = cmd_lset, .since = "1.0.0",
     .complexity = "O(log N)", .summary = "Replaces the element at an index of a list",
     .syntax = "key index element", .specs = SPECS_UPDATES},
    {"ltrim", NULL, 4, CMD_WRITE, KEY, .fn = cmd_ltrim, .since = "1.0.0",
     .complexity = "O(N) where N is the number of elements removed",
     .summary = "Removes all elements outside an index range of a list", .syntax = "key start stop",
     .specs = SPECS_REMOVES_ELEMENTS},
    {"rpop", NULL, -2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_rpop, .since = "1.0.0",
     .complexity = "O(N) where N is the number of elements removed",
     .summary = "Removes and returns the last elements of a list", .syntax = "key [count]",
     .specs = SPECS_TAKES},
    {"rpoplpush", NULL, 3, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1,
     .group = "list", .fn = cmd_rpoplpush, .since = "1.2.0", .complexity = "O(log N)",
     .summary = "Moves the last element of a list to the head of the same or another list",
     .syntax = "source destination", .specs = SPECS_MOVES_ELEMENT, .emit = EMIT_LMOVE},
    {"rpush", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_rpush, .since = "1.0.0",
     .complexity = "O(N) where N is the number of elements added",
     .summary = "Adds elements to the tail of a list, one after another",
     .syntax = "key element [element ...]", .specs = SPECS_INSERTS},
    {"rpushx", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_rpushx,
     .since = "2.2.0", .complexity = "O(N) where N is the number of elements added",
     .summary = "Adds elements to the tail of a list only if the list exists",
     .syntax = "key element [element ...]", .specs = SPECS_INSERTS, .event = "rpush"},
};
const size_t lists_command_count = COUNT_OF(lists_commands);
