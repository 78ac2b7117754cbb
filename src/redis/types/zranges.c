/* Range commands for sorted sets: by rank, by score, or by lexicographic order. Each range is first
 * converted to ranks. Counting a range therefore costs only the lookup of its two ends, and a LIMIT
 * offset costs nothing. */
#include "redis/command/args.h"
#include "redis/command/tables.h"
#include "redis/encoding/zset.h"
#include "base/array.h"
#include "base/mem.h"

#include <math.h>
#include <stdlib.h>

enum by { BY_ANY, BY_RANK, BY_SCORE, BY_LEX };

struct bound {
    uint64_t order; /* BY_SCORE: the encoded score. BY_LEX: 1 for "+", and 0 for "-" or a member. */
    struct bytes member;
    bool exclusive; /* the bound itself is not in the range */
};

struct range {
    enum by by;
    bool reverse, scores, limited;
    int64_t offset, limit; /* a negative limit means unlimited */
    struct args_range ranks;
    struct bound low, high;
};

/* ---- parsing ---- */

/* Parses a score bound with strtod, so an empty string counts as 0. */
static bool parse_score_bound(struct bytes text, struct bound *b)
{
    char copy[ZSET_SCORE_TEXT_MAX + 1], *end;
    *b = (struct bound){.exclusive = text.size && text.data[0] == '('};
    if (text.size >= sizeof copy) return false;
    memcpy(copy, text.size ? text.data : (const uint8_t *)"", text.size);
    copy[text.size] = 0;
    double score = strtod(copy + b->exclusive, &end);
    if (*end || isnan(score)) return false;
    b->order = zset_order(score);
    return true;
}

static bool parse_lex_bound(struct bytes text, struct bound *b)
{
    *b = (struct bound){0};
    if (bytes_equal(text, BYTES("-")) || bytes_equal(text, BYTES("+"))) {
        b->order = text.data[0] == '+';
        return true;
    }
    if (!text.size || (text.data[0] != '(' && text.data[0] != '[')) return false;
    b->exclusive = text.data[0] == '(';
    b->member = bytes_of(text.data + 1, text.size - 1);
    return true;
}

/* Parses the two bounds: min and max, or max and min for a reverse range by score or lexicographic
 * order. */
static bool parse_ends(const struct bytes ends[2], struct range *r, struct reply *out)
{
    bool swapped = r->reverse && r->by != BY_RANK;
    struct bytes low = ends[swapped], high = ends[!swapped];
    if (r->by == BY_RANK) return args_parse_range(ends, &r->ranks, out);
    if (r->by == BY_SCORE && parse_score_bound(low, &r->low) && parse_score_bound(high, &r->high))
        return true;
    if (r->by == BY_LEX && parse_lex_bound(low, &r->low) && parse_lex_bound(high, &r->high))
        return true;
    bool is_long = low.size > ZSET_SCORE_TEXT_MAX || high.size > ZSET_SCORE_TEXT_MAX;
    if (r->by == BY_SCORE)
        reply_relay(out, is_long ? FAILURE_LIMIT : FAILURE_OWN,
                    BYTES("ERR min or max is not a float"));
    else
        reply_error(out, "ERR min or max not valid string range item");
    return false;
}

/* Parses the options from argument `at` on. The command's name presets r->by and r->reverse, which
 * restricts the valid options. */
static bool parse_options(const struct cmd_args *a, uint32_t at, bool any, bool stores,
                          struct range *r, struct reply *out)
{
    r->limit = -1;
    for (uint32_t i = at; i < a->count; i++) {
        struct bytes word = a->v[i];
        if (!stores && bytes_equal_nocase(word, "withscores")) {
            r->scores = true;
        } else if (i + 2 < a->count && bytes_equal_nocase(word, "limit")) {
            if (!bytes_to_i64(a->v[i + 1], &r->offset) || !bytes_to_i64(a->v[i + 2], &r->limit)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
            i += 2;
        } else if (any && !r->reverse && bytes_equal_nocase(word, "rev")) {
            r->reverse = true;
        } else if (r->by == BY_ANY && bytes_equal_nocase(word, "byscore")) {
            r->by = BY_SCORE;
        } else if (r->by == BY_ANY && bytes_equal_nocase(word, "bylex")) {
            r->by = BY_LEX;
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    if (r->by == BY_ANY) r->by = BY_RANK;
    if (r->limit != -1 && r->by == BY_RANK) {
        reply_error(out, "ERR syntax error, LIMIT is only supported in combination with "
                         "either BYSCORE or BYLEX");
        return false;
    }
    if (r->scores && r->by == BY_LEX) {
        reply_error(out, "ERR syntax error, WITHSCORES not supported in combination with "
                         "BYLEX");
        return false;
    }
    return true;
}

/* ---- converting bounds to ranks ---- */

/* Returns the number of entries below a bound. If `after` is true, entries equal to the bound count
 * too. */
static uint64_t rank_of(struct counted_map *e, uint64_t order, struct bytes member, bool after)
{
    struct counted_map_cursor p;
    SCOPED_BUF key = {0};
    be64_put(buf_reserve(&key, COLLECTION_PREFIX_SIZE), order + (after && !member.data));
    key.size = COLLECTION_PREFIX_SIZE;
    buf_append_bytes(&key, member);
    if (after && member.data) buf_u8(&key, 0); /* the next key in byte order */
    (void)counted_map_seek(e, buf_bytes(&key), &p);
    return p.rank;
}

static uint64_t rank_of_bound(struct counted_map *e, const struct range *r, const struct bound *b,
                              bool after)
{
    struct counted_map_cursor p;
    if (r->by == BY_SCORE) return rank_of(e, b->order, (struct bytes){0}, after);
    if (!b->member.data) return b->order ? e->count : 0;
    if (!counted_map_at(e, 0, &p)) return 0;
    uint64_t order = zset_order(zset_at(&p).score), low = 0, high = e->count;
    if (!counted_map_at(e, high - 1, &p)) return 0;
    if (order == zset_order(zset_at(&p).score)) return rank_of(e, order, b->member, after);
    /* The scores differ, so Redis leaves the result unspecified. Binary search matches Redis if the
     * members ascend with their scores. */
    while (low < high && counted_map_at(e, (low + high) / 2, &p)) {
        if (bytes_compare(zset_at(&p).member, b->member) < (int)after)
            low = (low + high) / 2 + 1;
        else
            high = (low + high) / 2;
    }
    return low;
}

struct span {
    uint64_t from, count;
};

static struct span find_ranks(struct counted_map *e, struct range *r)
{
    args_clamp_range(&r->ranks, e->count);
    uint64_t from = r->ranks.from, count = r->ranks.count;
    return (struct span){r->reverse && count ? e->count - from - count : from, count};
}

static struct span find(struct counted_map *e, struct range *r)
{
    if (!e->count) return (struct span){0};
    if (r->by == BY_RANK) return find_ranks(e, r);
    uint64_t from = rank_of_bound(e, r, &r->low, r->low.exclusive);
    uint64_t end = rank_of_bound(e, r, &r->high, !r->high.exclusive);
    uint64_t count = end > from ? end - from : 0;
    uint64_t skip = r->offset < 0 || (uint64_t)r->offset > count ? count : (uint64_t)r->offset;
    uint64_t max = r->limit < 0 ? count : (uint64_t)r->limit;
    uint64_t taken = count - skip < max ? count - skip : max;
    return (struct span){r->reverse ? end - skip - taken : from + skip, taken};
}

/* ---- commands ---- */

/* key min max [options] */
static void range(struct view *v, const struct cmd_args *a, enum by by, bool reverse,
                  struct reply *out)
{
    struct collection c;
    struct counted_map_cursor p;
    struct range r = {.by = by, .reverse = reverse};
    if (!parse_options(a, 4, by == BY_ANY, false, &r, out) || !parse_ends(a->v + 2, &r, out) ||
        !zset_get(v, a->v[1], &c, out))
        return;
    struct counted_map *e = &c.map[0];
    struct span s = find(e, &r);
    zset_prefetch_hint(&c, s.count);
    zset_reply_head(out, s.count, r.scores);
    bool more = s.count && counted_map_at(e, r.reverse ? s.from + s.count - 1 : s.from, &p);
    for (uint64_t n = s.count; more;
         more = r.reverse ? counted_map_prev(e, &p) : counted_map_next(e, &p)) {
        struct zset_entry x = zset_at(&p);
        zset_reply(out, &x, r.scores);
        if (--n == 0) break;
    }
    counted_map_read_ahead(e, s.from, s.count);
    collection_end(&c);
}

static void cmd_zrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_ANY, false, out);
}

static void cmd_zrevrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_RANK, true, out);
}

static void cmd_zrangebyscore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_SCORE, false, out);
}

static void cmd_zrevrangebyscore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_SCORE, true, out);
}

static void cmd_zrangebylex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_LEX, false, out);
}

static void cmd_zrevrangebylex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, BY_LEX, true, out);
}

/* ZRANGESTORE destination source min max [options] */
static void cmd_zrangestore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object to;
    struct collection c;
    struct counted_map_cursor p;
    struct range r = {.by = BY_ANY};
    size_t n = 0;
    if (!parse_options(a, 5, true, true, &r, out) || !parse_ends(a->v + 3, &r, out) ||
        object_get(v, a->v[1], &to) == OBJECT_MISSED || !zset_get(v, a->v[2], &c, out))
        return;
    struct span s = find(&c.map[0], &r);
    zset_prefetch_hint(&c, s.count);
    if (!view_allocates(v, s.count * sizeof(struct zset_entry))) return collection_end(&c);
    struct zset_entry *entries = mem_alloc((s.count + 1) * sizeof *entries);
    bool more = s.count && counted_map_at(&c.map[0], s.from, &p);
    for (; more && n < s.count; more = counted_map_next(&c.map[0], &p)) entries[n++] = zset_at(&p);
    counted_map_read_ahead(&c.map[0], s.from, s.count);
    if (zset_store(v, &to, entries, n)) reply_i64(out, (int64_t)n);
    mem_free(entries);
    collection_end(&c);
}

/* key min max -> the number of members in the range */
static void count(struct view *v, const struct cmd_args *a, enum by by, struct reply *out)
{
    struct collection c;
    struct range r = {.by = by, .limit = -1};
    if (!parse_ends(a->v + 2, &r, out) || !zset_get(v, a->v[1], &c, out)) return;
    reply_i64(out, (int64_t)find(&c.map[0], &r).count);
    collection_end(&c);
}

static void cmd_zcount(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, BY_SCORE, out);
}

static void cmd_zlexcount(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count(v, a, BY_LEX, out);
}

static void remove_range(struct view *v, const struct cmd_args *a, enum by by, struct reply *out)
{
    struct collection c;
    struct range r = {.by = by, .limit = -1};
    if (!parse_ends(a->v + 2, &r, out) || !zset_get(v, a->v[1], &c, out)) return;
    struct span s = find(&c.map[0], &r);
    (void)zset_remove_ranks(&c, s.from, s.count);
    reply_i64(out, (int64_t)s.count);
    collection_end(&c);
}

static void cmd_zremrangebyrank(struct view *v, const struct cmd_args *a, struct reply *out)
{
    remove_range(v, a, BY_RANK, out);
}

static void cmd_zremrangebyscore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    remove_range(v, a, BY_SCORE, out);
}

static void cmd_zremrangebylex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    remove_range(v, a, BY_LEX, out);
}

/* ---- command table ---- */

#define KEY     .first = 1, .last = 1, .step = 1, .group = "sorted-set"
#define FOUND   "O(log N + M) where M is the number of members returned"
#define REMOVED "O(M*log N) where M is the number of members removed"

const struct command zranges_commands[] = {
    {"zcount", NULL, 4, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_zcount, .since = "2.0.0",
     .complexity = "O(log N)", .summary = "Counts the members of a sorted set in a score range",
     .syntax = "key min max"},
    {"zlexcount", NULL, 4, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_zlexcount, .since = "2.8.9",
     .complexity = "O(log N)",
     .summary = "Counts the members in a lexicographic range of a sorted set with equal scores",
     .syntax = "key min max"},
    {"zrange", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrange, .since = "1.2.0", .complexity = FOUND,
     .summary = "Returns the members of a sorted set in a rank, score or lexicographic range",
     .syntax = "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]"},
    {"zrangebylex", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrangebylex, .since = "2.8.9",
     .complexity = FOUND,
     .summary = "Returns the members in a lexicographic range of a sorted set with equal scores",
     .syntax = "key min max [LIMIT offset count]"},
    {"zrangebyscore", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrangebyscore, .since = "1.0.5",
     .complexity = FOUND, .summary = "Returns the members of a sorted set in a score range",
     .syntax = "key min max [WITHSCORES] [LIMIT offset count]"},
    {"zrangestore", NULL, -5, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 2, .step = 1,
     .group = "sorted-set", .fn = cmd_zrangestore, .since = "6.2.0",
     .complexity = "O(log N + M*log M) where M is the number of members stored",
     .summary = "Stores the result of ZRANGE in another key",
     .syntax = "destination source start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
     .specs = SPECS_STORES_FROM_ONE, .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
    {"zremrangebylex", NULL, 4, CMD_WRITE, KEY, .fn = cmd_zremrangebylex, .since = "2.8.9",
     .complexity = REMOVED,
     .summary = "Removes the members in a lexicographic range of a sorted set with equal scores",
     .syntax = "key min max", .specs = SPECS_REMOVES_ELEMENTS},
    {"zremrangebyrank", NULL, 4, CMD_WRITE, KEY, .fn = cmd_zremrangebyrank, .since = "2.0.0",
     .complexity = REMOVED, .summary = "Removes the members of a sorted set in a rank range",
     .syntax = "key start stop", .specs = SPECS_REMOVES_ELEMENTS},
    {"zremrangebyscore", NULL, 4, CMD_WRITE, KEY, .fn = cmd_zremrangebyscore, .since = "1.2.0",
     .complexity = REMOVED, .summary = "Removes the members of a sorted set in a score range",
     .syntax = "key min max", .specs = SPECS_REMOVES_ELEMENTS},
    {"zrevrange", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrevrange, .since = "1.2.0",
     .complexity = FOUND,
     .summary = "Returns the members of a sorted set in a rank range, highest score first",
     .syntax = "key start stop [WITHSCORES]"},
    {"zrevrangebylex", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrevrangebylex, .since = "2.8.9",
     .complexity = FOUND,
     .summary = "Returns the members of a sorted set in a lexicographic range, in descending order",
     .syntax = "key max min [LIMIT offset count]"},
    {"zrevrangebyscore", NULL, -4, CMD_READONLY, KEY, .fn = cmd_zrevrangebyscore, .since = "2.2.0",
     .complexity = FOUND,
     .summary = "Returns the members of a sorted set in a score range, highest score first",
     .syntax = "key max min [WITHSCORES] [LIMIT offset count]"},
};
const size_t zranges_command_count = COUNT_OF(zranges_commands);
