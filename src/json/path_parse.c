/* Parses JSONPath by recursive descent, following the grammar in appendix A of RFC 9535. RedisJSON
 * adds more characters in unquoted names, a dot before a bracket, and the operator =~.
 *
 * Each parse function returns the index of its node. After the first error the input appears to
 * have ended, so all loops finish and the result is discarded. */
#include "base/array.h"
#include "base/mem.h"
#include "json/path_tree.h"

#define INTEGER_MAX ((INT64_C(1) << 53) - 1)

struct parser {
    struct jpath *path;
    struct bytes text;
    size_t at;
    uint32_t nesting, regexes;
    struct buf *error;
    bool exceeds_limit;
    bool failed;
};

static struct path_node *node(struct parser *p, uint32_t index)
{
    return path_node(p->path, index);
}

static uint32_t add_node(struct parser *p, enum path_kind kind, uint32_t child)
{
    struct path_node n = {.kind = (uint8_t)kind, .child = child};
    buf_append(&p->path->nodes, &n, sizeof n);
    return (uint32_t)(p->path->nodes.size / sizeof n - 1);
}

/* Appends `child` to the children of `parent`, the last of which is *last, or 0. */
static void add_child(struct parser *p, uint32_t parent, uint32_t *last, uint32_t child)
{
    *(*last ? &node(p, *last)->next : &node(p, parent)->child) = child;
    *last = child;
}

static bool begin_failure(struct parser *p)
{
    bool first = !p->failed;
    if (first) buf_printf(p->error, "Error occurred on position %zu of the path, ", p->at + 1);
    p->failed = true;
    p->at = p->text.size;
    return first;
}

static uint32_t expected(struct parser *p, const char *choices)
{
    if (begin_failure(p)) buf_printf(p->error, "expected one of the following: %s", choices);
    return 0;
}

static uint32_t exceeded(struct parser *p, int limit, const char *unit)
{
    if (!begin_failure(p)) return 0;
    buf_printf(p->error, "the limit is %d %s", limit, unit);
    p->exceeds_limit = true;
    return 0;
}

static int peek(const struct parser *p)
{
    return p->at < p->text.size ? p->text.data[p->at] : -1;
}

static bool is_one_of(int c, const char *set)
{
    return c > 0 && strchr(set, c);
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

static bool is_name_char(int c)
{
    return c >= 0x80 || is_digit(c) || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') ||
           is_one_of(c, "_-:$/+#%^~`");
}

static void skip_blanks(struct parser *p)
{
    while (is_one_of(peek(p), " \t\r\n")) p->at++;
}

static bool take(struct parser *p, const char *token)
{
    if (!bytes_starts_with(bytes_of(p->text.data + p->at, p->text.size - p->at), token))
        return false;
    p->at += strlen(token);
    return true;
}

static bool take_after_blanks(struct parser *p, const char *token)
{
    skip_blanks(p);
    return take(p, token);
}

static uint32_t add_constant(struct parser *p, enum path_kind kind, size_t at)
{
    uint32_t n = add_node(p, kind, 0);
    node(p, n)->constant.at = (uint32_t)at;
    node(p, n)->constant.size = (uint32_t)(p->path->constants.size - at);
    return n;
}

static uint32_t add_literal(struct parser *p, struct bytes json, const char *choices)
{
    SCOPED_BUF cause = {0};
    size_t at = p->path->constants.size;
    bool valid = jv_parse(json, NULL, &p->path->constants, &cause);
    return valid ? add_constant(p, PATH_LITERAL, at) : expected(p, choices);
}

/* Converts a string in either kind of quotes to JSON, which has the same escapes otherwise. */
static uint32_t parse_string(struct parser *p)
{
    int quote = p->text.data[p->at++], c;
    SCOPED_BUF json = {0};
    buf_u8(&json, '"');
    while ((c = peek(p)) >= 0 && c != quote) {
        p->at++;
        if (c == '\\' && peek(p) == quote) {
            c = p->text.data[p->at++];
        } else if (c == '\\') {
            if (peek(p) < 0 || peek(p) == '"') break;
            buf_u8(&json, '\\');
            c = p->text.data[p->at++];
        }
        if (c == '"') buf_u8(&json, '\\');
        buf_u8(&json, (uint8_t)c);
    }
    if (c == quote) buf_u8(&json, '"');
    uint32_t n =
        add_literal(p, buf_bytes(&json), "a string with valid escapes and a closing quote");
    if (n) p->at++;
    return n;
}

static uint32_t parse_quoted_name(struct parser *p)
{
    uint32_t index = parse_string(p);
    if (!index) return 0;
    struct path_node *n = node(p, index);
    struct bytes name = jv_string(path_constant(p->path, n));
    n->kind = PATH_NAME;
    n->constant.at = name.size ? (uint32_t)(name.data - p->path->constants.data) : 0;
    n->constant.size = (uint32_t)name.size;
    return index;
}

static int64_t parse_optional_integer(struct parser *p)
{
    skip_blanks(p);
    size_t start = p->at;
    take(p, "-");
    while (is_digit(peek(p))) p->at++;
    int64_t value = PATH_OMITTED;
    if (p->at > start && (!bytes_to_i64(bytes_of(p->text.data + start, p->at - start), &value) ||
                          value > INTEGER_MAX || value < -INTEGER_MAX))
        expected(p, "an integer of at most 53 bits without leading zeros");
    return value;
}

static uint32_t parse_index_or_slice(struct parser *p)
{
    int64_t start = parse_optional_integer(p), end = PATH_OMITTED, step = PATH_OMITTED;
    bool slice = take_after_blanks(p, ":");
    if (slice) {
        end = parse_optional_integer(p);
        if (take_after_blanks(p, ":")) step = parse_optional_integer(p);
    } else if (start == PATH_OMITTED) {
        return expected(p, "a quoted name, an index, a slice, a filter or *");
    }
    uint32_t index = add_node(p, slice ? PATH_SLICE : PATH_INDEX, 0);
    struct path_node *n = node(p, index);
    n->slice.start = start;
    n->slice.end = end;
    n->slice.step = step == PATH_OMITTED ? 1 : step;
    return index;
}

static uint32_t parse_condition(struct parser *p);

static uint32_t parse_bracketed_selector(struct parser *p)
{
    skip_blanks(p);
    if (is_one_of(peek(p), "'\"")) return parse_quoted_name(p);
    if (take(p, "*")) return add_node(p, PATH_WILDCARD, 0);
    if (take(p, "?")) return add_node(p, PATH_FILTER, parse_condition(p));
    return parse_index_or_slice(p);
}

static uint32_t parse_bare_selector(struct parser *p)
{
    if (take(p, "*")) return add_node(p, PATH_WILDCARD, 0);
    size_t at = p->path->constants.size;
    while (is_name_char(peek(p))) buf_u8(&p->path->constants, p->text.data[p->at++]);
    if (p->path->constants.size == at) return expected(p, "a name, [ or *");
    return add_constant(p, PATH_NAME, at);
}

static uint32_t parse_segment(struct parser *p)
{
    bool descends = take(p, "..");
    if (!descends) take(p, ".");
    uint32_t segment = add_node(p, descends ? PATH_DESCENDANTS : PATH_CHILDREN, 0), last = 0;
    if (take(p, "[")) {
        do add_child(p, segment, &last, parse_bracketed_selector(p));
        while (take_after_blanks(p, ","));
        if (!take(p, "]")) return expected(p, "a comma or ]");
    } else {
        add_child(p, segment, &last, parse_bare_selector(p));
    }
    uint8_t kind = node(p, last)->kind;
    node(p, segment)->singular =
        !descends && node(p, segment)->child == last && (kind == PATH_NAME || kind == PATH_INDEX);
    return segment;
}

/* Consumes blanks only if a segment follows them. */
static bool segment_follows(struct parser *p)
{
    size_t before = p->at;
    skip_blanks(p);
    if (is_one_of(peek(p), ".[")) return true;
    p->at = before;
    return false;
}

/* Parses the segments after $ or @. `bare` is true if the first one may lack its dot. */
static uint32_t parse_query(struct parser *p, enum path_kind kind, bool bare)
{
    uint32_t query = add_node(p, kind, 0), last = 0;
    bool singular = true;
    for (; bare || segment_follows(p); bare = false) {
        add_child(p, query, &last, parse_segment(p));
        singular = singular && node(p, last)->singular;
    }
    node(p, query)->singular = singular;
    p->path->last_segment = last; /* The outermost query ends last. */
    return query;
}

static bool is_query(struct parser *p, uint32_t n)
{
    return node(p, n)->kind == PATH_ABSOLUTE || node(p, n)->kind == PATH_RELATIVE;
}

/* The next three functions check the types of section 2.4.3. */
static uint32_t as_nodes(struct parser *p, uint32_t n)
{
    return is_query(p, n) ? n : expected(p, "a query that begins with @ or $");
}

static uint32_t as_value(struct parser *p, uint32_t n)
{
    if (is_query(p, n) ? node(p, n)->singular : node(p, n)->kind < PATH_MATCH) return n;
    return expected(p, "a literal, a query with at most one match, length, count or value");
}

static uint32_t as_test(struct parser *p, uint32_t n)
{
    if (is_query(p, n) || node(p, n)->kind >= PATH_MATCH) return n;
    return expected(p, "a comparison, a query, match or search");
}

static uint32_t add_binary(struct parser *p, enum path_kind kind, uint32_t left, uint32_t right)
{
    node(p, left)->next = right;
    uint32_t n = add_node(p, kind, left);
    if (kind != PATH_MATCH && kind != PATH_SEARCH) return n;
    if (p->regexes == JPATH_REGEXES_MAX)
        return exceeded(p, JPATH_REGEXES_MAX, "regular expressions");
    node(p, n)->regex = p->regexes++;
    return n;
}

static bool enter(struct parser *p)
{
    if (p->nesting == JPATH_NESTING_MAX) exceeded(p, JPATH_NESTING_MAX, "levels of nesting");
    p->nesting += !p->failed;
    return !p->failed;
}

static uint32_t parse_term(struct parser *p);

static uint32_t parse_call(struct parser *p, enum path_kind kind)
{
    if (!enter(p)) return 0;
    uint32_t first = parse_term(p), n;
    first = kind == PATH_COUNT || kind == PATH_VALUE ? as_nodes(p, first) : as_value(p, first);
    if (kind < PATH_MATCH)
        n = add_node(p, kind, first);
    else if (take_after_blanks(p, ","))
        n = add_binary(p, kind, first, as_value(p, parse_term(p)));
    else
        n = expected(p, "a comma");
    p->nesting--;
    return take_after_blanks(p, ")") ? n : expected(p, ")");
}

static uint32_t parse_term(struct parser *p)
{
    static const char *const functions[] = {"length(", "count(", "value(", "match(", "search("};
    skip_blanks(p);
    if (take(p, "$")) return parse_query(p, PATH_ABSOLUTE, false);
    if (take(p, "@")) return parse_query(p, PATH_RELATIVE, false);
    if (is_one_of(peek(p), "'\"")) return parse_string(p);
    for (unsigned i = 0; i < COUNT_OF(functions); i++)
        if (take(p, functions[i])) return parse_call(p, PATH_LENGTH + i);
    size_t start = p->at;
    if (!take(p, "true") && !take(p, "false") && !take(p, "null"))
        while (is_one_of(peek(p), "0123456789+-.eE")) p->at++;
    return add_literal(p, bytes_of(p->text.data + start, p->at - start),
                       "@, $, a literal, length, count, value, match or search");
}

static uint32_t parse_parenthesized(struct parser *p)
{
    uint32_t n = parse_condition(p);
    return take_after_blanks(p, ")") ? n : expected(p, "an operator or )");
}

static uint32_t parse_basic(struct parser *p)
{
    static const char *const comparisons[] = {"==", "!=", "<=", ">=", "<", ">"};
    if (take_after_blanks(p, "!")) {
        uint32_t n = take_after_blanks(p, "(") ? parse_parenthesized(p) : as_test(p, parse_term(p));
        return add_node(p, PATH_NOT, n);
    }
    if (take(p, "(")) return parse_parenthesized(p);
    uint32_t left = parse_term(p);
    enum path_kind kind = PATH_SEARCH;
    bool compares = take_after_blanks(p, "=~");
    for (unsigned i = 0; !compares && i < COUNT_OF(comparisons); i++) {
        compares = take(p, comparisons[i]);
        kind = PATH_EQ + i;
    }
    if (!compares) return as_test(p, left);
    left = as_value(p, left);
    return add_binary(p, kind, left, as_value(p, parse_term(p)));
}

/* Parses a chain of || or && into one node, so that its length does not deepen the tree. */
static uint32_t parse_chain(struct parser *p, enum path_kind kind)
{
    uint32_t chain = add_node(p, kind, 0), last = 0;
    do add_child(p, chain, &last, kind == PATH_OR ? parse_chain(p, PATH_AND) : parse_basic(p));
    while (take_after_blanks(p, kind == PATH_OR ? "||" : "&&"));
    return node(p, chain)->child == last ? last : chain;
}

static uint32_t parse_condition(struct parser *p)
{
    if (!enter(p)) return 0;
    uint32_t n = parse_chain(p, PATH_OR);
    p->nesting--;
    return n;
}

struct jpath *jpath_compile(struct bytes text, struct buf *error, bool *exceeds_limit)
{
    struct jpath *path = mem_zalloc(sizeof *path);
    struct parser p = {.path = path, .text = text.size ? text : BYTES(""), .error = error};
    add_node(&p, PATH_WILDCARD, 0); /* Node 0 absorbs the links that are made after an error. */
    if (text.size > JPATH_BYTES_MAX) {
        p.at = JPATH_BYTES_MAX;
        exceeded(&p, JPATH_BYTES_MAX, "bytes");
    }
    /* A legacy path may begin with a name that begins with $. */
    path->legacy = !take(&p, "$") || is_name_char(peek(&p));
    if (path->legacy && !p.failed) p.at = 0;
    bool legacy_root = text.size == 1 && path->legacy && take(&p, ".");
    path->query = parse_query(&p, PATH_ABSOLUTE, path->legacy && !legacy_root);
    if (p.at < text.size) expected(&p, "a dot, [ or the end of the path");
    if (exceeds_limit) *exceeds_limit = p.exceeds_limit;
    if (!p.failed) return path;
    jpath_free(path);
    return NULL;
}

void jpath_free(struct jpath *p)
{
    if (!p) return;
    buf_deinit(&p->nodes);
    buf_deinit(&p->constants);
    mem_free(p);
}

bool jpath_is_legacy(const struct jpath *p)
{
    return p->legacy;
}

bool jpath_is_root(const struct jpath *p)
{
    return !p->last_segment;
}

bool jpath_is_singular(const struct jpath *p)
{
    return path_node(p, p->query)->singular;
}

bool jpath_last_name(const struct jpath *p, struct bytes *name)
{
    const struct path_node *segment = path_node(p, p->last_segment);
    if (!segment->singular || path_node(p, segment->child)->kind != PATH_NAME) return false;
    *name = path_constant(p, path_node(p, segment->child));
    return true;
}
