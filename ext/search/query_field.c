/* The clauses of a query that are in braces or brackets: tags, numbers, circles, vectors and
 * attributes. */
#include "ext/search/query_parser.h"

#include "base/mem.h"
#include "ext/search/vector.h"

#include <math.h>
#include <stdlib.h>

#define WEIGHT_MAX      1e9
#define SORTED_TAGS_MIN 4

/* ---- tags ---- */

/* Reads an unquoted tag, which may contain spaces. */
static struct bytes read_tag(struct parser *p)
{
    size_t from = p->at;
    for (int c; (c = parser_byte(p, 0)) >= 0 && !parser_is_one_of(c, "|}*"); p->at++) {
        int next = parser_byte(p, 1);
        bool sign = c == '-' && next >= '0' && next <= '9';
        if (c == '\\' && next >= 0)
            p->at++;
        else if (!sign && parser_is_one_of(c, "-(){[]:;~%\"@$"))
            parser_fail_syntax(p, "put a backslash before punctuation in a tag, or quote the tag");
    }
    if (p->at == from) parser_fail_syntax(p, "expected a tag");
    return p->failed ? BYTES("") : bytes_of(p->text.data + from, p->at - from);
}

static struct query_node *parse_tag(struct parser *p, int field, bool usable)
{
    bool pattern = parser_accept(p, "*");
    int c = parser_byte(p, 0);
    if (c == 'w' && parser_byte(p, 1) == '\'') return parser_fail(p, PARSER_NO_WILDCARDS);
    struct bytes tag = c == '"' || c == '\'' ? parser_quoted(p)
                       : c == '$'            ? parser_parameter(p)
                                             : read_tag(p);
    bool prefix = parser_accept(p, "*");
    if (!usable) return NULL;
    const struct schema_field *f = &p->schema->field[field];
    term_normalize_tag(f, parser_unescape(p, tag), &p->word);
    if (pattern) return parser_pattern(p, field, buf_bytes(&p->word), !prefix);
    if (!p->word.size && !prefix && !f->index_empty) return parser_fail(p, PARSER_NOT_EMPTY);
    return parser_text_terms(p, field, buf_bytes(&p->word),
                             prefix ? QUERY_TAG_PREFIX : QUERY_VALUE);
}

int query_compare_terms(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

/* Without the sorted list, a query for n ids would compare each of them with n documents. */
static void sort_tags(struct parser *p, struct query_node *any)
{
    size_t count = 0;
    for (const struct query_node *n = any->child; n; n = n->next, count++)
        if (n->form != QUERY_VALUE) return;
    if (count < SORTED_TAGS_MIN || !view_sorts(p->view, count)) return;
    for (const struct query_node *n = any->child; n; n = n->next)
        buf_append(&any->tags, &n->lo, sizeof n->lo);
    qsort(any->tags.data, count, sizeof(struct bytes), query_compare_terms);
    any->field = any->child->field;
    p->query->listed_tags += (uint32_t)count;
}

struct query_node *parser_tags(struct parser *p, int field)
{
    bool usable = parser_field_is(p, field, FIELD_TAG);
    struct query_node *any = parser_node(p, QUERY_OR);
    do parser_add(any, parse_tag(p, field, usable));
    while (parser_accept(p, "|"));
    parser_expect(p, "}");
    sort_tags(p, any);
    return any;
}

/* ---- numbers and circles ---- */

/* Reads a number or a name, or a parameter in its place. Returns empty bytes if none follows. */
static struct bytes read_value(struct parser *p)
{
    (void)parser_accept(p, ",");
    if (parser_next(p) == '$') return parser_parameter(p);
    size_t from = p->at;
    for (int c; (c = parser_byte(p, 0)) >= 0 && !parser_is_space(c); p->at++)
        if (parser_is_one_of(c, ",;|=()]}")) break;
    return bytes_of(p->text.data + from, p->at - from);
}

static double to_number(struct parser *p, struct bytes text)
{
    double number = 0;
    if (!term_parse_number(text, &number))
        parser_fail(p, "Syntax error before offset %zu: expected a number, not '%.*s'", p->at,
                    SEARCH_SHOWN(text));
    return p->failed ? 0 : number;
}

static uint32_t to_count(struct parser *p, const char *name, struct bytes text, uint32_t max)
{
    int64_t count;
    if (bytes_to_i64(text, &count) && count >= 0 && count <= max) return (uint32_t)count;
    parser_fail(p, "%s must be an integer from 0 to %u, not '%.*s'", name, max, SEARCH_SHOWN(text));
    return 0;
}

struct bound {
    double number;
    bool excluded;
};

static struct bound to_bound(struct parser *p, struct bytes text)
{
    bool excluded = bytes_starts_with(text, "(");
    if (excluded) text = bytes_of(text.data + 1, text.size - 1);
    return (struct bound){to_number(p, text), excluded};
}

static struct bound read_bound(struct parser *p)
{
    (void)parser_accept(p, ",");
    bool excluded = parser_accept(p, "("), negated = parser_accept(p, "-$");
    if (negated || parser_accept(p, "+$")) p->at--;
    struct bound b = to_bound(p, read_value(p));
    return (struct bound){negated ? -b.number : b.number, excluded || b.excluded};
}

static struct query_node *range_node(struct parser *p, int field, struct bound min,
                                     struct bound max)
{
    struct term_range range;
    if (!parser_field_is(p, field, FIELD_NUMERIC)) return parser_node(p, QUERY_OR);
    term_range_of_numbers(min.number, min.excluded, max.number, max.excluded, &range);
    return parser_terms(p, field, &range, QUERY_VALUE);
}

struct query_node *parser_comparison(struct parser *p, int field)
{
    bool differs = parser_accept(p, "!="), equal = differs || parser_accept(p, "==");
    bool above = !equal && parser_accept(p, ">"), below = !equal && !above && parser_accept(p, "<");
    if (!equal && !above && !below) return NULL;
    bool excluded = !equal && !parser_accept(p, "=");
    struct bound b = {read_bound(p).number, excluded};
    struct query_node *n = range_node(p, field, below ? (struct bound){-INFINITY} : b,
                                      above ? (struct bound){INFINITY} : b);
    return differs ? parser_add(parser_node(p, QUERY_NOT), n) : n;
}

static double metres_per_unit(struct parser *p, struct bytes unit)
{
    if (bytes_equal_nocase(unit, "m")) return 1;
    if (bytes_equal_nocase(unit, "km")) return 1000;
    if (bytes_equal_nocase(unit, "mi")) return 1609.34;
    if (bytes_equal_nocase(unit, "ft")) return 0.3048;
    parser_fail(p, "Invalid GeoFilter unit '%.*s'; use m, km, mi or ft", SEARCH_SHOWN(unit));
    return 0;
}

static struct query_node *circle_node(struct parser *p, int field, struct geohash_point center,
                                      struct bytes radius, struct bytes unit)
{
    struct term_range ranges[GEOHASH_RANGES_MAX];
    struct geohash_shape shape = {.center = center, .radius = to_number(p, radius)};
    shape.radius *= metres_per_unit(p, unit);
    if (fabs(center.longitude) > GEOHASH_LONGITUDE_MAX ||
        fabs(center.latitude) > GEOHASH_LATITUDE_MAX)
        parser_fail(p, "Invalid GeoFilter lat/lon; the longitude comes first");
    if (shape.radius < 0 || !isfinite(shape.radius)) parser_fail(p, "Invalid GeoFilter radius");
    if (!parser_field_is(p, field, FIELD_GEO) || p->failed) return parser_node(p, QUERY_OR);

    struct query_node *n = parser_node(p, QUERY_GEO);
    n->field = (uint8_t)field;
    n->center = center;
    n->radius = shape.radius;
    unsigned count = term_ranges_of_shape(&shape, ranges);
    for (unsigned i = 0; i < count; i++)
        parser_add(n, parser_terms(p, field, &ranges[i], QUERY_VALUE));
    return n;
}

struct query_node *parser_filter(struct parser *p, const struct cmd_args *filter)
{
    const struct bytes *a = filter->v;
    int field = query_field_named(p->query, p->schema, a[0]);
    if (field < 0 && p->options->dialect >= 2)
        parser_fail(p, "Unknown field '%.*s' in a filter", SEARCH_SHOWN(a[0]));
    struct bound first = to_bound(p, a[1]), second = to_bound(p, a[2]);
    if (filter->count == 3) return range_node(p, field, first, second);
    return circle_node(p, field, (struct geohash_point){first.number, second.number}, a[3], a[4]);
}

/* ---- vectors ---- */

/* Reads the parameter that holds a vector, and adds its clause to the query. */
static struct query_vector *read_vector(struct parser *p, int field)
{
    struct query *q = p->query;
    if (parser_next(p) != '$')
        return parser_fail_syntax(p, "expected the parameter that holds the vector");
    struct bytes blob = parser_parameter(p);
    if (!parser_field_is(p, field, FIELD_VECTOR) || p->failed) return NULL;
    if (q->vector_count == QUERY_VECTORS_MAX)
        return parser_fail(p, "a query may have at most %d vector clauses", QUERY_VECTORS_MAX);

    const struct schema_field *f = &p->schema->field[field];
    struct query_vector *v = &q->vector[q->vector_count++];
    *v = (struct query_vector){.field = (uint8_t)field, .k = UINT64_MAX, .radius = INFINITY};
    v->vector = mem_alloc(f->vector.dimensions * sizeof(float));
    if (vector_from_blob(&f->vector, blob, v->vector)) return v;
    return parser_fail(p,
                       "the query vector has %zu bytes, but field '%.*s' needs %u finite numbers "
                       "of its declared TYPE",
                       blob.size, SEARCH_SHOWN(f->name), f->vector.dimensions);
}

static struct query_node *parse_vector_range(struct parser *p, int field)
{
    double radius = to_number(p, read_value(p));
    if (radius < 0) parser_fail(p, "the radius of VECTOR_RANGE must not be negative");
    struct query_vector *v = read_vector(p, field);
    if (!v) return NULL;
    v->radius = radius;
    struct query_node *n = parser_node(p, QUERY_VECTOR);
    n->index = p->query->vector_count - 1;
    return n;
}

static struct query_node *parse_numbers(struct parser *p, int field)
{
    struct bound first = read_bound(p);
    if (parser_next(p) == ']' && !first.excluded) return range_node(p, field, first, first);
    struct bound second = read_bound(p);
    struct bytes radius = read_value(p);
    if (!radius.size) return range_node(p, field, first, second);
    return circle_node(p, field, (struct geohash_point){first.number, second.number}, radius,
                       read_value(p));
}

struct query_node *parser_brackets(struct parser *p, int field)
{
    (void)parser_next(p);
    size_t at = p->at;
    struct bytes word = parser_word(p);
    bool vector = bytes_equal_nocase(word, "vector_range");
    if (bytes_equal_nocase(word, "within") || bytes_equal_nocase(word, "contains") ||
        bytes_equal_nocase(word, "intersects") || bytes_equal_nocase(word, "disjoint"))
        return parser_fail(p, "GEOSHAPE queries are not supported");
    if (!vector) p->at = at;
    if (vector && p->options->dialect < 2) parser_fail_syntax(p, "VECTOR_RANGE needs DIALECT 2");
    struct query_node *n = vector ? parse_vector_range(p, field) : parse_numbers(p, field);
    parser_expect(p, "]");
    return n;
}

static void set_vector_attribute(struct parser *p, struct query_vector *v, struct bytes name,
                                 struct bytes value)
{
    if (bytes_equal_nocase(name, "as") || bytes_equal_nocase(name, "yield_distance_as")) {
        buf_clear(&v->name);
        buf_append_bytes(&v->name, parser_unescape(p, value));
    } else if (bytes_equal_nocase(name, "ef_runtime")) {
        v->shortlist = to_count(p, "EF_RUNTIME", value, QUERY_KNN_MAX);
    } else if (bytes_equal_nocase(name, "hybrid_policy")) {
        if (!bytes_equal_nocase(value, "batches") && !bytes_equal_nocase(value, "adhoc_bf"))
            parser_fail(p, "HYBRID_POLICY must be BATCHES or ADHOC_BF");
    } else if (bytes_equal_nocase(name, "batch_size") || bytes_equal_nocase(name, "epsilon") ||
               bytes_equal_nocase(name, "shard_k_ratio")) {
        (void)to_number(p, value); /* these only tune a search that is exact here */
    } else {
        parser_fail(p, "the vector attribute '%.*s' is not supported", SEARCH_SHOWN(name));
    }
}

void parser_knn(struct parser *p)
{
    if (p->options->dialect < 2) parser_fail_syntax(p, "KNN needs DIALECT 2");
    parser_expect(p, "[");
    if (!bytes_equal_nocase(read_value(p), "knn")) parser_fail_syntax(p, "expected KNN");
    uint32_t k = to_count(p, "the k of KNN", read_value(p), QUERY_KNN_MAX);
    parser_expect(p, "@");
    struct query_vector *v = read_vector(p, parser_field(p));
    if (!v) return;
    v->k = k;
    p->query->knn = v;
    buf_append_bytes(&v->name, BYTES("__"));
    buf_append_bytes(&v->name, p->schema->field[v->field].name);
    buf_append_bytes(&v->name, BYTES("_score"));
    for (struct bytes name; (name = read_value(p)).size;) {
        struct bytes value = read_value(p);
        if (!value.size) parser_fail_syntax(p, "expected a value");
        set_vector_attribute(p, v, name, value);
    }
    parser_expect(p, "]");
    parser_attributes(p, NULL, v);
}

/* ---- attributes ---- */

static void set_attribute(struct parser *p, struct query_node *n, struct query_vector *v,
                          struct bytes name, struct bytes value)
{
    if (bytes_equal_nocase(name, "weight")) {
        n->weight = to_number(p, value);
        if (n->weight < 0 || n->weight > WEIGHT_MAX)
            parser_fail(p, "$weight must be from 0 to %.0f", WEIGHT_MAX);
    } else if (v) {
        set_vector_attribute(p, v, name, value);
    } else if (bytes_equal_nocase(name, "slop")) {
        n->slop = bytes_equal(value, BYTES("-1")) ? QUERY_ANY_SLOP
                                                  : to_count(p, "$slop", value, INT32_MAX);
    } else if (bytes_equal_nocase(name, "inorder")) {
        n->in_order = bytes_equal_nocase(value, "true");
        if (!n->in_order && !bytes_equal_nocase(value, "false"))
            parser_fail(p, "$inorder must be true or false");
    } else {
        parser_fail(p, "the attribute '$%.*s' is not supported here", SEARCH_SHOWN(name));
    }
}

void parser_attributes(struct parser *p, struct query_node *node, struct query_vector *vector)
{
    struct query_node dropped;
    size_t at = p->at;
    if (!parser_accept(p, "=>") || !parser_accept(p, "{")) {
        p->at = at;
        return;
    }
    while (parser_accept(p, "$")) {
        struct bytes name = parser_word(p);
        parser_expect(p, ":");
        struct bytes value = read_value(p);
        if (!value.size) parser_fail_syntax(p, "expected a value");
        set_attribute(p, node ? node : &dropped, vector, name, value);
        if (!parser_accept(p, ";")) break;
    }
    parser_expect(p, "}");
}
