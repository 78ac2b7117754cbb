#include "ext/search/tests/sim/documents.h"

#include "base/mem.h"
#include "ext/search/tests/sim/search_sim.h"
#include "ext/search/tests/sim/search_scan.h"
#include "sim/workloads/grammar.h"

#include <stdarg.h>

#define WORDS_MAX     96
#define KM_PER_DEGREE 111.2
/* ARGV has the size of the first command, that command, and a second one. */
#define CALL_BOTH                                                                                  \
    "if(ARGV[1]~='0')then\tredis.pcall(unpack(ARGV,2,ARGV[1]+1))end\t"                             \
    "return(redis.call(unpack(ARGV,ARGV[1]+2)))"

struct builder {
    struct prng *random;
    struct buf word[WORDS_MAX];
    uint32_t words;
    struct scan_query query;
};

static uint32_t below(struct builder *b, uint32_t bound)
{
    return (uint32_t)prng_below(b->random, bound);
}

#define PICK(b, ...)                                                                               \
    ((const char *const[]){                                                                        \
        __VA_ARGS__}[below(b, sizeof((const char *const[]){__VA_ARGS__}) / sizeof(const char *))])
#define ANY_TAG(b)  PICK(b, "red", "blue", "green", "m1")
#define ANY_WORD(b) PICK(b, "oak", "oaks", "elm", "elms", "pine", "pile", "m2")

/* Appends to the last argument. A space begins a new argument, and a tab stands for a space. */
__attribute__((format(printf, 2, 3))) static void put(struct builder *b, const char *format, ...)
{
    char text[256];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    for (const char *p = text; *p; p++) {
        ASSERT(b->words < WORDS_MAX);
        *p == ' ' ? (void)b->words++
                  : buf_u8(&b->word[b->words - 1], *p == '\t' ? ' ' : (uint8_t)*p);
    }
}

static void put_key(struct builder *b, bool json)
{
    put(b, " ");
    grammar_document_key(json, below(b, GRAMMAR_DOCUMENTS), &b->word[b->words - 1]);
}

/* ---- documents ---- */

static void put_vector(struct builder *b, float *vector, bool json)
{
    for (int i = 0; i < SCAN_DIMENSIONS; i++) {
        vector[i] = (float)(1 + below(b, 1000)) / 1000;
        if (json) put(b, "%c%g%s", i ? ',' : '[', vector[i], i == SCAN_DIMENSIONS - 1 ? "]" : "");
        if (!json) buf_append(&b->word[b->words - 1], &vector[i], sizeof(float));
    }
}

static void put_value(struct builder *b, enum scan_field f, bool json)
{
    const char *quote = json ? "\"" : "";
    if (!below(b, 40)) return put(b, "%s", json ? PICK(b, "null", "7", "\"red\"") : "red");
    if (f == SCAN_NUMBER) return put(b, "%u", below(b, 10));
    if (f == SCAN_VECTOR) return put_vector(b, (float[SCAN_DIMENSIONS]){0}, json);
    bool array = json && f == SCAN_TAGS && below(b, 2);
    put(b, "%s%s", array ? "[" : "", quote);
    if (f == SCAN_PLACE) put(b, "%u,0", below(b, 6));
    for (uint32_t left = f == SCAN_TAGS ? 1 + below(b, 2) : 0; left--;)
        put(b, "%s%s", below(b, 8) ? ANY_TAG(b) : "Red\t", !left ? "" : array ? "\",\"" : ",");
    for (uint32_t left = f == SCAN_TEXT ? 1 + below(b, 5) : 0; left--;)
        put(b, "%s%s", ANY_WORD(b), left ? "\t" : "");
    put(b, "%s%s", quote, array ? "]" : "");
}

static void put_document(struct builder *b, bool json)
{
    put_key(b, json);
    put(b, json ? " $ {\"a\":[1]" : " m3 1");
    for (enum scan_field f = 0; f < SCAN_FIELDS; f++) {
        if (!below(b, 6)) continue;
        put(b, json ? ",\"%s\":" : " %s ", scan_field_name(f, json));
        put_value(b, f, json);
    }
    if (json) put(b, "}");
}

static void put_write(struct builder *b)
{
    bool json = below(b, 2);
    enum scan_field f = below(b, SCAN_FIELDS);
    uint32_t roll = below(b, 100), lifetime_ms = 1 + below(b, 400);
    if (roll < 45) {
        put(b, !json ? "hset" : roll < 12 ? "json.mset" : PICK(b, "json.set", "json.merge"));
        for (uint32_t n = json && roll < 12 ? 3 : 1; n; n--) put_document(b, json);
    } else if (roll < 65) {
        put(b, json ? "json.set" : "hset"), put_key(b, json);
        put(b, " %s%s ", json ? "$." : "", scan_field_name(f, json)), put_value(b, f, json);
    } else if (roll < 72) {
        put(b, json ? "json.del" : "hdel"), put_key(b, json);
        put(b, " %s%s", json ? "$." : "", scan_field_name(f, json));
    } else if (roll < 79) {
        put(b, "hpexpire"), put_key(b, false);
        put(b, " %u FIELDS 1 %s", lifetime_ms, scan_field_name(f, false));
    } else if (roll < 86) {
        put(b, "pexpire"), put_key(b, json), put(b, " %u", lifetime_ms);
    } else {
        put(b, roll < 90 ? "del" : roll < 94 ? "rename" : "copy");
        put_key(b, json), put_key(b, below(b, 8) ? json : !json);
        if (roll >= 94) put(b, " REPLACE");
    }
}

/* ---- indexes ---- */

static const char *any_index(struct builder *b)
{
    return PICK(b, "hashes", "hashes", "documents", "documents", "varying");
}

static const char *any_name(struct builder *b)
{
    return below(b, 8) ? any_index(b) : "alias";
}

/* The new field accepts every document that the others do, so the replaced index and the new one
 * give the same answers. */
static void put_alter(struct builder *b)
{
    const char *name = any_name(b);
    bool json = *name == 'd' || (*name != 'h' && below(b, 2));
    put(b, "ft.alter %s SCHEMA ADD %s AS e%u TAG", name, json ? "$.t" : "m3", below(b, 4));
}

static void put_alias(struct builder *b)
{
    if (!below(b, 6)) return put(b, "ft.aliasdel alias");
    put(b, "%s alias %s", PICK(b, "ft.aliasadd", "ft.aliasupdate"), any_index(b));
}

/* Two of the indexes nearly always have the same definition, so that they are revived. */
static void put_create(struct builder *b)
{
    static const char *const fields[] = {"n NUMERIC", "t TAG SEPARATOR ,", "x TEXT", "g GEO",
                                         "v VECTOR"};
    const char *name = any_index(b);
    bool varies = *name == 'v' || !below(b, 8), json = varies ? below(b, 2) : *name == 'd';
    const char *type = json ? "json" : "hash";
    uint32_t prefixes = varies ? below(b, 3) : 2;
    put(b, "ft.create %s ON %s", name, type);
    if (prefixes) put(b, prefixes == 1 ? " PREFIX 1 %s1" : " PREFIX 2 {a} %s", type);
    put(b, " SCHEMA");
    for (enum scan_field f = 0; f < SCAN_FIELDS; f++) {
        put(b, " %s%s AS %s", json ? "$." : "", scan_field_name(f, json), fields[f]);
        if (f < SCAN_PLACE && varies && !below(b, 4)) put(b, " SORTABLE");
    }
    put(b, " %s", varies && below(b, 2) ? "HNSW" : "FLAT");
    put(b, " 6 TYPE FLOAT32 DIM %d DISTANCE_METRIC %s", SCAN_DIMENSIONS,
        varies ? PICK(b, "L2", "IP", "COSINE")
        : json ? "COSINE"
               : "L2");
}

/* ---- searches ---- */

static void put_term(struct builder *b, struct scan_term *t, bool may_be_near)
{
    *t = (struct scan_term){.kind = below(b, TERM_NEAR + may_be_near), .negated = !below(b, 5)};
    for (int i = 0; i < 2; i++) t->word[i] = t->kind == TERM_TAG ? ANY_TAG(b) : ANY_WORD(b);
    uint32_t from = below(b, 6), width = below(b, t->kind == TERM_AREA ? 3 : 8);
    t->lo = t->kind == TERM_AREA ? (double)from - width : from, t->hi = from + width;
    if (t->kind == TERM_NEAR) t->hi = 0.05 * (1 + width);
    if (t->kind == TERM_PREFIX) t->word[0] = PICK(b, "pi", "oa", "elms");
    if (t->negated) put(b, "-");
    switch (t->kind) {
    case TERM_RANGE: return put(b, "@n:[(%g\t%g]", t->lo, t->hi);
    case TERM_TAG: return put(b, "@t:{%s|%s}", t->word[0], t->word[1]);
    case TERM_WORD: return put(b, "%s%s", PICK(b, "", "@x:"), t->word[0]);
    case TERM_PREFIX: return put(b, "%s*", t->word[0]);
    case TERM_PHRASE: return put(b, "\"%s\t%s\"", t->word[0], t->word[1]);
    case TERM_AREA: return put(b, "@g:[%u\t0\t%g\tkm]", from, (width + 0.5) * KM_PER_DEGREE);
    case TERM_NEAR: return put(b, "@v:[VECTOR_RANGE\t%g\t$q]", t->hi);
    }
}

static void put_clauses(struct builder *b, bool are_optional)
{
    struct scan_query *q = &b->query;
    q->clauses = below(b, SCAN_TERMS + 1), q->terms = 1 + below(b, SCAN_TERMS);
    put(b, " %s", !q->clauses ? "*" : are_optional ? "~(" : "(");
    for (uint32_t c = 0; c < q->clauses; c++) {
        for (uint32_t t = 0; t < q->terms; t++)
            put(b, t ? "\t" : c ? "|(" : "("), put_term(b, &q->term[c][t], !q->neighbours);
        put(b, c + 1 < q->clauses ? ")" : "))");
    }
    if (are_optional) q->clauses = 0;
}

static void put_query(struct builder *b)
{
    struct scan_query *q = &b->query;
    q->neighbours = below(b, 4) ? 0 : 1 + below(b, 5);
    put(b, " %s", q->index), put_clauses(b, false);
    if (q->neighbours) put(b, "=>[KNN\t%u\t@v\t$q\tAS\td]", q->neighbours);
}

static void put_hybrid(struct builder *b)
{
    struct scan_query *q = &b->query;
    q->kind = SCAN_HYBRID, q->neighbours = 1 + below(b, 5);
    q->filters_neighbours = below(b, 2), q->is_linear = below(b, 2);
    put(b, "ft.hybrid %s SEARCH", q->index), put_clauses(b, !below(b, 3));
    const struct buf *text = &b->word[b->words - 1];
    put(b, " YIELD_SCORE_AS text VSIM @v $q KNN 2 K %u", q->neighbours);
    if (q->filters_neighbours)
        put(b, " FILTER "), buf_append_bytes(&b->word[b->words - 1], buf_bytes(text));
    put(b, " YIELD_SCORE_AS vector COMBINE %s 2 WINDOW %u", q->is_linear ? "LINEAR" : "RRF",
        q->limit);
    put(b, "%s LIMIT 0 %u", PICK(b, "", " LOAD 4 @__key @__score @n @x"), q->limit);
    put(b, " PARAMS 2 q "), put_vector(b, q->vector, false);
}

static void put_search(struct builder *b)
{
    struct scan_query *q = &b->query;
    uint32_t roll = below(b, 100);
    *q = (struct scan_query){SCAN_SEARCH, any_name(b), .limit = GRAMMAR_KEYS_MAX,
                             .skipped = b->words - 1};
    if (roll < 10) return q->kind = SCAN_INFO, put(b, "ft.info %s", q->index);
    if (roll >= 85) return put_hybrid(b);
    put(b, roll < 30 ? "ft.aggregate" : "ft.search"), put_query(b);
    if (roll < 20) {
        q->kind = SCAN_AGGREGATE;
        put(b, " LOAD 2 @__key @n SORTBY 2 @__key ASC MAX %u", q->limit);
    } else if (roll < 30) {
        q->kind = SCAN_GROUPS;
        put(b, " GROUPBY 1 @t REDUCE COUNT 0 AS count REDUCE SUM 1 @n AS sum");
    } else {
        if (!q->neighbours && !below(b, 3)) q->limit = below(b, 4);
        put(b, "%s", PICK(b, "", " WITHSCORES", " WITHSCORES NOCONTENT", " RETURN 2 n x"));
        put(b, "%s LIMIT 0 %u", PICK(b, "", "", " SORTBY n", " SORTBY x DESC"), q->limit);
    }
    put(b, " DIALECT 2 PARAMS 2 q "), put_vector(b, q->vector, false);
}

/* ---- commands ---- */

static bool has_create(const struct serial_request *r)
{
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++)
        if (s->command == command_named("ft.create") || s->command == command_named("ft.alter"))
            return true;
    return false;
}

/* A transaction can search an index that it creates or alters only if the index is revived. The
 * model does not know for how long that is possible. */
static void put_command(struct builder *b, const struct serial_request *r)
{
    uint32_t roll = r->kind == SERIAL_BEGIN || has_create(r) ? 0 : below(b, 100);
    bool scripted = roll < 88 && !below(b, 6);
    if (scripted) {
        put(b, "eval %s 0  ", CALL_BOTH);
        if (below(b, 3)) put_write(b), put(b, " ");
        buf_printf(&b->word[3], "%u", b->words - 5);
    }
    if (roll < 50) return put_write(b);
    if (roll < 88) return put_search(b);
    if (roll < 90) return put_alias(b);
    if (roll < 92) return put_alter(b);
    if (roll < 99 - below(b, 2)) return put_create(b);
    put(b, "ft.dropindex %s%s", any_index(b), below(b, 4) ? "" : " DD");
}

void documents_add_command(struct prng *random, struct serial_request *r)
{
    struct builder b = {random, .words = 1};
    struct bytes v[WORDS_MAX];
    put_command(&b, r);
    serial_disguise_name(random, &b.word[0]);
    for (uint32_t i = 0; i < b.words; i++) v[i] = buf_bytes(&b.word[i]);
    serial_request_add(r, &(struct cmd_args){v, b.words});
    if (b.query.kind) {
        r->step[r->steps - 1].checker = search_check_step;
        r->step[r->steps - 1].note = mem_dup(&b.query, sizeof b.query);
    }
    for (uint32_t i = 0; i < b.words; i++) buf_deinit(&b.word[i]);
}
