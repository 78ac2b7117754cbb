/* Union, intersection and difference of sorted sets, returned to the client or stored. A plain set
 * counts as a sorted set whose scores are all 1. The result is built in memory, and its members are
 * borrowed from the view. */
#include "redis/command/tables.h"
#include "redis/encoding/zset.h"
#include "base/array.h"
#include "base/mem.h"
#include "shard/lookahead.h"

#include <math.h>
#include <stdlib.h>

/* A lookup costs about as much as this many steps of a cursor. */
#define STEPS_PER_LOOKUP 8
#define MEMBER_NS        100 /* for each member and source of an intersection or difference */
#define WALKS_MAX        8   /* further sources use lookups */

enum op { UNION, INTER, DIFF };
enum aggregate { SUM, MIN, MAX, COUNT /* like SUM, with all scores taken as 1 */ };

struct source {
    struct collection c;
    double weight;
    bool ignores_scores; /* every score counts as 1 */
};

struct merge {
    enum op op;
    enum aggregate aggregate;
    bool scores, counts; /* counts: reply only with the size, up to `limit` */
    uint64_t limit;
    struct source *sources; /* in argument order */
    struct source **order;  /* in merge order */
    uint32_t source_count;
    struct zset_entry *entries;
    size_t count, capacity;
};

/* ---- parsing ---- */

/* Parses numkeys at argument `at`, and checks that enough keys follow. */
static bool parse_keys(const struct cmd_args *a, uint32_t at, const char *name, struct merge *m,
                       struct reply *out)
{
    int64_t keys;
    if (!bytes_to_i64(a->v[at], &keys)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    if (keys < 1) {
        reply_errorf(out, "ERR at least 1 input key is needed for '%s' command", name);
        return false;
    }
    if (keys > (int64_t)a->count - at - 1) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    m->source_count = (uint32_t)keys;
    return true;
}

static bool parse_weights(const struct bytes *weights, struct merge *m, struct reply *out)
{
    for (uint32_t i = 0; i < m->source_count; i++)
        if (!zset_score_argument(weights[i], &m->sources[i].weight,
                                 "ERR weight value is not a float", out))
            return false;
    return true;
}

static bool parse_aggregate(struct bytes word, struct merge *m)
{
    static const char *const name[] = {"sum", "min", "max", "count"};
    for (int i = 0; i <= COUNT; i++)
        if (bytes_equal_nocase(word, name[i])) {
            m->aggregate = (enum aggregate)i;
            return true;
        }
    return false;
}

static bool parse_options(const struct cmd_args *a, uint32_t at, bool stores, struct merge *m,
                          struct reply *out)
{
    bool combines = m->op != DIFF && !m->counts;
    for (uint32_t i = at; i < a->count; i++) {
        uint32_t left = a->count - i - 1;
        int64_t limit;
        if (combines && left >= m->source_count && bytes_equal_nocase(a->v[i], "weights")) {
            if (!parse_weights(a->v + i + 1, m, out)) return false;
            i += m->source_count;
        } else if (combines && left && bytes_equal_nocase(a->v[i], "aggregate")) {
            if (!parse_aggregate(a->v[++i], m)) {
                reply_error(out, ERR_SYNTAX);
                return false;
            }
        } else if (!stores && !m->counts && bytes_equal_nocase(a->v[i], "withscores")) {
            m->scores = true;
        } else if (m->counts && left && bytes_equal_nocase(a->v[i], "limit")) {
            if (!bytes_to_i64(a->v[++i], &limit) || limit < 0) {
                reply_error(out, "ERR LIMIT can't be negative");
                return false;
            }
            m->limit = (uint64_t)limit;
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

/* ---- sources ---- */

/* A lookup may delete an expired key, and that write invalidates borrowed data. All keys are
 * therefore looked up before any is opened. */
static bool open_sources(struct view *v, const struct bytes *keys, struct merge *m,
                         struct reply *out)
{
    struct object o;
    for (uint32_t i = 0; i < m->source_count; i++) {
        if (object_get(v, keys[i], &o) == OBJECT_MISSED) return false;
        if (o.type != OBJECT_NONE && o.type != OBJECT_SET && o.type != OBJECT_ZSET) {
            reply_fail(out, FAILURE_WRONGTYPE);
            return false;
        }
    }
    if (!view_allocates(v, m->source_count * sizeof *m->sources)) return false;
    m->sources = mem_zalloc(m->source_count * sizeof *m->sources);
    m->order = mem_alloc(m->source_count * sizeof *m->order);
    for (uint32_t i = 0; i < m->source_count; i++) {
        struct source *s = &m->sources[i];
        if (object_get(v, keys[i], &o) == OBJECT_MISSED) return false;
        if (o.type == OBJECT_NONE)
            collection_new(v, &o, OBJECT_ZSET, &s->c);
        else
            collection_open(v, &o, &s->c);
        s->weight = 1;
        m->order[i] = s;
    }
    return true;
}

static void merge_deinit(struct merge *m)
{
    for (uint32_t i = 0; m->sources && i < m->source_count; i++)
        if (m->sources[i].c.rows.view) collection_end(&m->sources[i].c);
    mem_free(m->sources);
    mem_free(m->order);
    mem_free(m->entries);
}

static uint64_t size_of(const struct source *s)
{
    return s->c.map[0].count;
}

/* Sorts the smallest set first, as Redis does, because floating-point sums depend on the order. */
static int by_size(const void *a, const void *b)
{
    const struct source *x = *(struct source *const *)a, *y = *(struct source *const *)b;
    if (size_of(x) != size_of(y)) return size_of(x) < size_of(y) ? -1 : 1;
    return x < y ? -1 : 1; /* ties keep the argument order */
}

static double apply_weight(const struct source *s, double score)
{
    double product = s->weight * score;
    return isnan(product) ? 0 : product;
}

static struct zset_entry entry_of(const struct source *s, const struct counted_map_cursor *p)
{
    if (s->c.o.type == OBJECT_SET)
        return (struct zset_entry){apply_weight(s, 1), collection_member(p->key)};
    struct zset_entry x = p->value.size ? zset_at_hash(p) : zset_at(p);
    x.score = apply_weight(s, s->ignores_scores ? 1 : x.score);
    return x;
}

/* Returns the map that has the members in the order of their hashes. It is empty for a small sorted
 * set. */
static struct counted_map *by_hash(struct source *s)
{
    return &s->c.map[s->c.o.type == OBJECT_ZSET];
}

/* A cursor in the map by_hash of a source, which follows that of the first source. */
struct walk {
    struct counted_map_cursor at;
    bool is_used, more;
};

static bool walk_to(struct source *s, struct walk *w, struct bytes key, double *score)
{
    int order = 1;
    while (w->more && (order = bytes_compare(w->at.key, key)) < 0)
        w->more = counted_map_next(by_hash(s), &w->at);
    if (order == 0 && s->c.o.type == OBJECT_ZSET) *score = zset_at_hash(&w->at).score;
    return order == 0;
}

/* Finds the member of `key`, an entry of the first source. `w` may be NULL. */
static bool find(struct source *s, struct walk *w, struct bytes key, double *score)
{
    *score = 1;
    bool exists = w && w->is_used             ? walk_to(s, w, key, score)
                  : s->c.o.type == OBJECT_SET ? zset_find_plain(&s->c, collection_member(key))
                                              : zset_find(&s->c, collection_member(key), score);
    if (!exists) return false;
    if (s->ignores_scores) *score = 1;
    *score *= s->weight; /* 0 * inf is NaN, which MIN and MAX ignore, as in Redis */
    return true;
}

/* ---- merging ---- */

static double aggregated(enum aggregate how, double a, double b)
{
    if (how == MIN) return b < a ? b : a;
    if (how == MAX) return b > a ? b : a;
    return isnan(a + b) ? 0 : a + b; /* inf + -inf counts as 0 */
}

static void add(struct merge *m, struct zset_entry x)
{
    ARRAY_RESERVE(m->entries, m->capacity, m->count + 1);
    m->entries[m->count++] = x;
}

/* Starts a walk in each source that is not much larger than the first. Returns the map of the first
 * source that must be read. */
static struct counted_map *begin_walks(struct merge *m, struct walk walk[WALKS_MAX])
{
    struct counted_map *first = by_hash(m->order[0]);
    bool any = false;
    for (uint32_t i = 1; i < m->source_count && i < WALKS_MAX; i++) {
        struct counted_map *e = by_hash(m->order[i]);
        any |= walk[i].is_used = e->count && e->count <= STEPS_PER_LOOKUP * first->count;
        walk[i].more = walk[i].is_used && counted_map_at(e, 0, &walk[i].at);
    }
    return any ? first : &m->order[0]->c.map[0];
}

/* Keeps the members of the first source that are in all other sources (INTER) or in none (DIFF). */
static void filter(struct view *v, struct merge *m)
{
    struct walk walk[WALKS_MAX];
    struct counted_map *first = begin_walks(m, walk);
    struct counted_map_cursor p;
    struct lookahead l = {0};
    double score;
    bool more = first->count && counted_map_at(first, 0, &p);
    for (; more && m->count < m->limit; more = counted_map_next(first, &p)) {
        struct zset_entry x = entry_of(m->order[0], &p);
        bool stays = true;
        for (uint32_t i = 1; stays && i < m->source_count; i++) {
            bool exists = find(m->order[i], i < WALKS_MAX ? &walk[i] : NULL, p.key, &score);
            stays = exists == (m->op == INTER);
            if (exists && stays) x.score = aggregated(m->aggregate, x.score, score);
        }
        if (stays && view_allocates(v, sizeof x)) add(m, x);
        if (!lookahead_continue(v, &l)) break;
    }
    lookahead_end(v, &l);
}

struct union_entry {
    struct zset_entry x;
    size_t sequence;
};

#define UNION_BYTES (sizeof(struct zset_entry) + sizeof(struct union_entry)) /* for each member */

static int by_member(const void *a, const void *b)
{
    const struct union_entry *x = a, *y = b;
    int order = bytes_compare(x->x.member, y->x.member);
    return order ? order : x->sequence < y->sequence ? -1 : 1;
}

/* Collects the members of all sources, and aggregates the scores of duplicates. */
static void merge_union(struct merge *m)
{
    struct counted_map_cursor p;
    for (uint32_t i = 0; i < m->source_count; i++) {
        struct counted_map *e = &m->order[i]->c.map[0];
        bool more = e->count && counted_map_at(e, 0, &p);
        for (; more; more = counted_map_next(e, &p)) add(m, entry_of(m->order[i], &p));
    }
    size_t all = m->count;
    struct union_entry *items = mem_alloc((all + 1) * sizeof *items);
    for (size_t i = 0; i < all; i++) items[i] = (struct union_entry){m->entries[i], i};
    qsort(items, all, sizeof *items, by_member);
    m->count = 0;
    for (size_t i = 0; i < all; i++) {
        struct zset_entry *last = m->count ? &m->entries[m->count - 1] : NULL;
        if (last && bytes_equal(last->member, items[i].x.member))
            last->score = aggregated(m->aggregate, last->score, items[i].x.score);
        else
            m->entries[m->count++] = items[i].x;
    }
    mem_free(items);
}

/* Parses "numkeys key [key ...] [options]" from argument `at` on, and computes the result. Returns
 * false after an error reply or a cache miss. */
static bool merge(struct view *v, const struct cmd_args *a, uint32_t at, const char *name,
                  struct merge *m, struct reply *out)
{
    m->limit = UINT64_MAX;
    if (!parse_keys(a, at, name, m, out) || !open_sources(v, a->v + at + 1, m, out) ||
        !parse_options(a, at + 1 + m->source_count, at > 1, m, out))
        return false;
    if (!m->limit) m->limit = UINT64_MAX;
    if (m->op != DIFF) qsort(m->order, m->source_count, sizeof *m->order, by_size);
    uint64_t walked = m->op == UNION ? UINT64_MAX : size_of(m->order[0]);
    uint64_t visited = 0;
    for (uint32_t i = 0; i < m->source_count; i++) {
        m->sources[i].ignores_scores = m->aggregate == COUNT;
        zset_prefetch_hint(&m->sources[i].c, walked);
        visited += size_of(m->order[i]) < walked ? size_of(m->order[i]) : walked;
    }
    if (m->op == UNION && !view_sorts(v, visited)) return false;
    if (m->op != UNION && !view_work(v, (m->limit < visited ? m->limit : visited) * MEMBER_NS))
        return false;
    if (m->op == UNION && !view_allocates(v, visited * UNION_BYTES)) return false;
    m->op == UNION ? merge_union(m) : filter(v, m);
    if (v->missed || (m->op != UNION && !m->counts && !view_sorts(v, m->count))) return false;
    if (m->count && !m->counts) qsort(m->entries, m->count, sizeof *m->entries, zset_compare);
    return !v->missed;
}

/* ---- commands ---- */

static void merge_and_reply(struct view *v, const struct cmd_args *a, enum op op, const char *name,
                            struct reply *out)
{
    struct merge m = {.op = op};
    if (merge(v, a, 1, name, &m, out)) {
        zset_reply_head(out, m.count, m.scores);
        for (size_t i = 0; i < m.count; i++) zset_reply(out, &m.entries[i], m.scores);
    }
    merge_deinit(&m);
}

static void cmd_zunion(struct view *v, const struct cmd_args *a, struct reply *out)
{
    merge_and_reply(v, a, UNION, "zunion", out);
}

static void cmd_zinter(struct view *v, const struct cmd_args *a, struct reply *out)
{
    merge_and_reply(v, a, INTER, "zinter", out);
}

static void cmd_zdiff(struct view *v, const struct cmd_args *a, struct reply *out)
{
    merge_and_reply(v, a, DIFF, "zdiff", out);
}

static void cmd_zintercard(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct merge m = {.op = INTER, .counts = true};
    if (merge(v, a, 1, "zintercard", &m, out)) reply_i64(out, (int64_t)m.count);
    merge_deinit(&m);
}

/* destination numkeys key [key ...] [options] */
static void store(struct view *v, const struct cmd_args *a, enum op op, const char *name,
                  struct reply *out)
{
    struct object to;
    struct merge m = {.op = op};
    /* Must come first: a request with an invalid key count may have been routed to any group. */
    if (!parse_keys(a, 2, name, &m, out)) return;
    if (object_get(v, a->v[1], &to) == OBJECT_MISSED) return;
    if (merge(v, a, 2, name, &m, out) && zset_store(v, &to, m.entries, m.count))
        reply_i64(out, (int64_t)m.count);
    merge_deinit(&m);
}

static void cmd_zunionstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, UNION, "zunionstore", out);
}

static void cmd_zinterstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, INTER, "zinterstore", out);
}

static void cmd_zdiffstore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    store(v, a, DIFF, "zdiffstore", out);
}

/* ---- command table ---- */

#define KEYS CMD_READONLY | CMD_NUMKEYS, .first = 1, .last = 0, .step = 1, .group = "sorted-set"
#define STORED                                                                                     \
    CMD_WRITE | CMD_DENYOOM | CMD_NUMKEYS, .first = 2, .last = 1, .step = 1, .group = "sorted-set"
#define UNION_COST "O(N*log N) where N is the total size of all sets"
#define INTER_COST "O(N*K*log N) where N is the size of the smallest of K sets"
#define DIFF_COST  "O(N*K*log N) where N is the size of the first of K sets"

const struct command zmerge_commands[] = {
    {"zdiff", NULL, -3, KEYS, .fn = cmd_zdiff, .since = "6.2.0", .complexity = DIFF_COST,
     .summary = "Returns the members of the first sorted set that are in none of the others",
     .syntax = "numkeys key [key ...] [WITHSCORES]"},
    {"zdiffstore", NULL, -4, STORED, .fn = cmd_zdiffstore, .since = "6.2.0",
     .complexity = DIFF_COST,
     .summary = "Stores the members of the first sorted set that are in none of the others",
     .syntax = "destination numkeys key [key ...]", .specs = SPECS_STORES_FROM_COUNTED,
     .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
    {"zinter", NULL, -3, KEYS, .fn = cmd_zinter, .since = "6.2.0", .complexity = INTER_COST,
     .summary = "Returns the intersection of sorted sets",
     .syntax =
         "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX|COUNT>] "
         "[WITHSCORES]"},
    {"zintercard", NULL, -3, KEYS, .fn = cmd_zintercard, .since = "7.0.0", .complexity = INTER_COST,
     .summary = "Returns the size of the intersection of sorted sets",
     .syntax = "numkeys key [key ...] [LIMIT limit]"},
    {"zinterstore", NULL, -4, STORED, .fn = cmd_zinterstore, .since = "2.0.0",
     .complexity = INTER_COST, .summary = "Stores the intersection of sorted sets",
     .syntax = "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] "
               "[AGGREGATE <SUM|MIN|MAX|COUNT>]",
     .specs = SPECS_STORES_FROM_COUNTED, .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
    {"zunion", NULL, -3, KEYS, .fn = cmd_zunion, .since = "6.2.0", .complexity = UNION_COST,
     .summary = "Returns the union of sorted sets",
     .syntax =
         "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX|COUNT>] "
         "[WITHSCORES]"},
    {"zunionstore", NULL, -4, STORED, .fn = cmd_zunionstore, .since = "2.0.0",
     .complexity = UNION_COST, .summary = "Stores the union of sorted sets",
     .syntax = "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] "
               "[AGGREGATE <SUM|MIN|MAX|COUNT>]",
     .specs = SPECS_STORES_FROM_COUNTED, .keymiss = KEYMISS_SOURCES, .traits = CMD_OVERWRITES},
};
const size_t zmerge_command_count = COUNT_OF(zmerge_commands);
