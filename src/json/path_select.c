/* Evaluates a JSONPath depth first, which gives the order of RFC 9535 without storing node lists.
 * Each segment descends in the document, so JSON_DEPTH_MAX bounds the recursion of one query, and
 * JPATH_NESTING_MAX bounds the number of queries in progress. */
#include "json/path_tree.h"
#include "json/regex.h"

#define NODE_NS 15
/* Small costs are added up, and passed to the caller's meter in batches of this size. */
#define BATCH_NS 10000

struct evaluation {
    const struct jpath *path;
    struct bytes root;
    const struct jv_meter *meter;
    uint64_t unbilled_ns, remaining_ns;
    bool failed;
    struct jv_meter regex_meter;
    struct regex *regex[JPATH_REGEXES_MAX];
};

/* One query in progress. The functions that take it return false to end the query. */
struct walk {
    struct evaluation *e;
    uint32_t end; /* the first segment that is not applied, or 0 */
    jpath_each *each;
    void *ctx;
};

/* An operand of a comparison or function. */
struct operand {
    enum { NOTHING, NUMBER, OTHER } kind;
    long double number; /* exact for every 64-bit integer and double */
    struct bytes value;
};

static bool bill(struct evaluation *e, size_t bytes)
{
    uint64_t ns = e->unbilled_ns;
    e->unbilled_ns = 0;
    e->failed = e->failed || ns > e->remaining_ns || !jv_charge(e->meter, ns, bytes);
    e->remaining_ns -= ns;
    return !e->failed;
}

static bool spend(struct evaluation *e, uint64_t ns)
{
    e->unbilled_ns += ns;
    return e->unbilled_ns < BATCH_NS ? !e->failed : bill(e, 0);
}

static bool charge_regex(void *ctx, uint64_t ns, size_t bytes)
{
    return spend(ctx, ns) && (!bytes || bill(ctx, bytes));
}

static const struct path_node *node(const struct evaluation *e, uint32_t index)
{
    return path_node(e->path, index);
}

static uint32_t child_count(struct bytes value)
{
    return jv_is_container(value) ? jv_count(value) : 0;
}

static bool holds(struct evaluation *e, const struct path_node *n, struct bytes current);
static bool apply_segment(const struct walk *w, uint32_t segment, struct bytes value);

static int64_t slice_bound(int64_t given, int64_t omitted, int64_t count, int64_t lowest)
{
    if (given == PATH_OMITTED) return omitted;
    if (given < 0) given += count;
    return given < lowest ? lowest : given > count + lowest ? count + lowest : given;
}

/* Section 2.3.4.2.2. */
static bool apply_slice(const struct walk *w, const struct path_node *n, uint32_t next,
                        struct bytes array)
{
    int64_t count = jv_count(array), step = n->slice.step;
    bool up = step > 0;
    int64_t start = slice_bound(n->slice.start, up ? 0 : count - 1, count, up ? 0 : -1);
    int64_t end = slice_bound(n->slice.end, up ? count : -1, count, up ? 0 : -1);
    for (int64_t i = start; step && (up ? i < end : i > end); i += step)
        if (!apply_segment(w, next, jv_at(array, (uint32_t)i))) return false;
    return true;
}

/* Passes each child that the selector `n` selects to the segment `next`. `value` has children. */
static bool apply_selector(const struct walk *w, const struct path_node *n, uint32_t next,
                           struct bytes value)
{
    struct evaluation *e = w->e;
    struct bytes child;
    uint32_t count = child_count(value);
    if (n->kind == PATH_NAME)
        return jv_type_of(value) != JV_OBJECT ||
               !spend(e, (32 - __builtin_clz(count)) * (NODE_NS + n->constant.size / 16)) ||
               !jv_member(value, path_constant(e->path, n), &child) ||
               apply_segment(w, next, child);
    if (n->kind == PATH_INDEX || n->kind == PATH_SLICE) {
        if (jv_type_of(value) != JV_ARRAY) return true;
        if (n->kind == PATH_SLICE) return apply_slice(w, n, next, value);
        int64_t i = n->slice.start < 0 ? n->slice.start + count : n->slice.start;
        return i < 0 || i >= count || apply_segment(w, next, jv_at(value, (uint32_t)i));
    }
    for (uint32_t i = 0; i < count && !e->failed; i++) {
        child = jv_at(value, i);
        if (n->kind == PATH_FILTER && !holds(e, node(e, n->child), child)) continue;
        if (!apply_segment(w, next, child)) return false;
    }
    return true;
}

static bool apply_segment(const struct walk *w, uint32_t segment, struct bytes value)
{
    struct evaluation *e = w->e;
    if (!spend(e, NODE_NS)) return false;
    if (segment == w->end) return w->each(w->ctx, value);
    const struct path_node *s = node(e, segment);
    uint32_t count = child_count(value);
    for (uint32_t i = s->child; count && i; i = node(e, i)->next)
        if (!spend(e, NODE_NS) || !apply_selector(w, node(e, i), s->next, value)) return false;
    for (uint32_t i = 0; s->kind == PATH_DESCENDANTS && i < count; i++)
        if (!apply_segment(w, segment, jv_at(value, i))) return false;
    return true;
}

struct matches {
    uint64_t count, count_max;
    struct bytes last;
};

static bool count_match(void *ctx, struct bytes match)
{
    struct matches *m = ctx;
    m->last = match;
    return ++m->count < m->count_max;
}

static struct matches run_query(struct evaluation *e, const struct path_node *query,
                                struct bytes current, uint64_t count_max)
{
    struct matches m = {.count_max = count_max};
    struct walk w = {e, 0, count_match, &m};
    apply_segment(&w, query->child, query->kind == PATH_ABSOLUTE ? e->root : current);
    return m;
}

static struct operand number_operand(long double number)
{
    return (struct operand){.kind = NUMBER, .number = number};
}

static struct operand operand_of(struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    if (type == JV_INTEGER) return number_operand((long double)jv_integer(value));
    if (type == JV_DOUBLE) return number_operand(jv_number(value));
    return (struct operand){.kind = OTHER, .value = value};
}

static bool is_string(const struct operand *o)
{
    return o->kind == OTHER && jv_type_of(o->value) == JV_STRING;
}

/* The length of a string is its number of code points. */
static struct operand length_of(struct evaluation *e, struct operand o)
{
    if (o.kind != OTHER || jv_type_of(o.value) < JV_STRING) return (struct operand){0};
    if (!is_string(&o)) return number_operand(jv_count(o.value));
    struct bytes text = jv_string(o.value);
    size_t length = 0;
    if (spend(e, text.size))
        for (size_t i = 0; i < text.size; i++) length += (text.data[i] & 0xc0) != 0x80;
    return number_operand(length);
}

static struct operand evaluate(struct evaluation *e, const struct path_node *n,
                               struct bytes current)
{
    const struct path_node *argument = node(e, n->child);
    if (!spend(e, NODE_NS)) return (struct operand){0};
    switch (n->kind) {
    case PATH_LITERAL: return operand_of(path_constant(e->path, n));
    case PATH_LENGTH: return length_of(e, evaluate(e, argument, current));
    case PATH_COUNT: return number_operand(run_query(e, argument, current, UINT64_MAX).count);
    default: break;
    }
    struct matches m = run_query(e, n->kind == PATH_VALUE ? argument : n, current, 2);
    return m.count == 1 ? operand_of(m.last) : (struct operand){0};
}

/* Section 2.3.5.2.2: 1 equals 1.0, and the order of members does not matter. */
static bool equal(struct evaluation *e, struct operand a, struct operand b)
{
    if (a.kind != b.kind || !spend(e, NODE_NS)) return false;
    if (a.kind != OTHER) return a.number == b.number;
    size_t size = a.value.size < b.value.size ? a.value.size : b.value.size;
    return spend(e, jv_is_container(a.value) ? size * NODE_NS : size / 8) &&
           jv_equal(a.value, b.value, false);
}

static bool less(struct evaluation *e, struct operand a, struct operand b)
{
    if (a.kind == NUMBER && b.kind == NUMBER) return a.number < b.number;
    return is_string(&a) && is_string(&b) && spend(e, a.value.size / 8) &&
           bytes_compare(jv_string(a.value), jv_string(b.value)) < 0;
}

static bool matches_regex(struct evaluation *e, const struct path_node *n, struct operand subject,
                          struct operand pattern)
{
    if (!is_string(&subject) || !is_string(&pattern)) return false;
    struct regex **r = &e->regex[n->regex];
    if (!*r) *r = regex_new(&e->regex_meter, n->kind == PATH_MATCH);
    enum regex_result result = regex_test(*r, jv_string(pattern.value), jv_string(subject.value));
    if (result == REGEX_STOPPED) e->failed = true;
    return result == REGEX_MATCH;
}

static bool compares(struct evaluation *e, const struct path_node *n, struct bytes current)
{
    struct operand a = evaluate(e, node(e, n->child), current);
    struct operand b = evaluate(e, node(e, node(e, n->child)->next), current);
    switch (n->kind) {
    case PATH_EQ: return equal(e, a, b);
    case PATH_NE: return !equal(e, a, b);
    case PATH_LT: return less(e, a, b);
    case PATH_GT: return less(e, b, a);
    case PATH_LE: return less(e, a, b) || equal(e, a, b);
    case PATH_GE: return less(e, b, a) || equal(e, a, b);
    default: return matches_regex(e, n, a, b);
    }
}

/* The result is meaningless once the evaluation has failed. apply_segment then reports no match. */
static bool holds(struct evaluation *e, const struct path_node *n, struct bytes current)
{
    if (!spend(e, NODE_NS)) return false;
    switch (n->kind) {
    case PATH_ABSOLUTE:
    case PATH_RELATIVE: return run_query(e, n, current, 1).count;
    case PATH_NOT: return !holds(e, node(e, n->child), current);
    case PATH_OR:
    case PATH_AND:
        for (uint32_t i = n->child; i; i = node(e, i)->next)
            if (holds(e, node(e, i), current) == (n->kind == PATH_OR)) return n->kind == PATH_OR;
        return n->kind == PATH_AND;
    default: return compares(e, n, current);
    }
}

static bool select_until(const struct jpath *p, uint32_t end, struct bytes root,
                         const struct jv_meter *meter, jpath_each *each, void *ctx)
{
    struct evaluation e = {.path = p, .root = root, .meter = meter};
    e.remaining_ns = JPATH_WORK_NS_MAX + (uint64_t)JPATH_WORK_NS_PER_BYTE * root.size;
    e.regex_meter = (struct jv_meter){charge_regex, &e};
    apply_segment(&(struct walk){&e, end, each, ctx}, node(&e, p->query)->child, root);
    for (unsigned i = 0; i < JPATH_REGEXES_MAX; i++) regex_free(e.regex[i]);
    return bill(&e, 0);
}

bool jpath_select(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                  jpath_each *each, void *ctx)
{
    return select_until(p, 0, root, meter, each, ctx);
}

bool jpath_select_parents(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                          jpath_each *each, void *ctx)
{
    return select_until(p, p->last_segment, root, meter, each, ctx);
}
