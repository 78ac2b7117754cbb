/* A recursive-descent parser for queries. The dialects differ in precedence, from weak to strong:
 *
 *   dialect 1:        -x and ~x,  x y,  @field:x,  x|y,  a run of plain words
 *   dialects 2 to 4:  x|y,  x y,  -x and ~x and @field:x */
#include "ext/search/query_parser.h"

#include "base/mem.h"
#include "ext/search/fuzzy.h"

#include <stdarg.h>
#include <stdio.h>

#define BYTE_NS 30
#define NODE_NS 300

/* ---- errors and tokens ---- */

void *parser_fail(struct parser *p, const char *format, ...)
{
    char text[400];
    va_list args;
    if (p->failed) return NULL;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    buf_printf(p->error, "ERR %s", text);
    p->failed = true;
    return NULL;
}

void *parser_fail_syntax(struct parser *p, const char *hint)
{
    if (p->at >= p->text.size)
        return parser_fail(p, "Syntax error at the end of the query: %s", hint);
    struct bytes rest = bytes_of(p->text.data + p->at, p->text.size - p->at);
    return parser_fail(p, "Syntax error at offset %zu near '%.*s': %s", p->at, SEARCH_SHOWN(rest),
                       hint);
}

int parser_next(struct parser *p)
{
    while (parser_is_space(parser_byte(p, 0))) p->at++;
    return parser_byte(p, 0);
}

bool parser_accept(struct parser *p, const char *token)
{
    size_t size = 0;
    (void)parser_next(p);
    for (; token[size]; size++)
        if (parser_byte(p, size) != token[size]) return false;
    p->at += size;
    return true;
}

void parser_expect(struct parser *p, const char *token)
{
    char hint[32];
    if (parser_accept(p, token)) return;
    (void)snprintf(hint, sizeof hint, "expected '%s'", token);
    parser_fail_syntax(p, hint);
}

static void skip_character(struct parser *p)
{
    p->at += parser_byte(p, 0) == '\\' && parser_byte(p, 1) >= 0 ? 2 : 1;
}

struct bytes parser_word(struct parser *p)
{
    size_t from = p->at;
    while (parser_in_word(parser_byte(p, 0))) skip_character(p);
    return bytes_of(p->text.data + from, p->at - from);
}

struct bytes parser_quoted(struct parser *p)
{
    int quote = parser_byte(p, 0);
    size_t from = ++p->at;
    while (parser_byte(p, 0) >= 0 && parser_byte(p, 0) != quote) skip_character(p);
    if (parser_byte(p, 0) < 0) return parser_fail_syntax(p, "a quote is not closed"), BYTES("");
    return bytes_of(p->text.data + from, p->at++ - from);
}

struct bytes parser_unescape(struct parser *p, struct bytes text)
{
    buf_clear(&p->raw);
    (void)buf_reserve(&p->raw, text.size + 1);
    for (size_t i = 0; i < text.size; i++) {
        i += text.data[i] == '\\' && i + 1 < text.size && text_is_separator(text.data[i + 1]);
        buf_u8(&p->raw, text.data[i]);
    }
    return buf_bytes(&p->raw);
}

/* Charges for the copies and the folding of `size` bytes of text. */
static void charge_text(struct parser *p, size_t size)
{
    if ((p->text_bytes += size) > QUERY_BYTES_MAX)
        parser_fail(p, "the query and its parameters exceed %u MiB; split it",
                    QUERY_BYTES_MAX >> 20);
    else if (!view_work(p->view, size * BYTE_NS) ||
             !view_allocates(p->view, size * 2 * (1 + TEXT_FOLD_GROWTH)))
        p->failed = true;
}

struct bytes parser_parameter(struct parser *p)
{
    const struct cmd_args *params = &p->options->params;
    if (p->options->dialect < 2) parser_fail_syntax(p, "parameters need DIALECT 2");
    p->at++;
    struct bytes name = parser_word(p);
    if (!view_work(p->view, params->count * (5 + name.size / 16))) p->failed = true;
    for (uint32_t i = 0; i < params->count && !p->failed; i += 2) {
        if (!bytes_equal(params->v[i], name)) continue;
        charge_text(p, params->v[i + 1].size);
        if (!p->failed) return params->v[i + 1];
    }
    parser_fail(p, "No such parameter '%.*s'; supply it with PARAMS", SEARCH_SHOWN(name));
    return BYTES("");
}

int query_field_named(struct query *q, const struct schema *s, struct bytes name)
{
    int field = schema_field_named(s, name);
    if (field >= (int)q->named_fields) q->named_fields = (uint32_t)field + 1;
    return field;
}

int parser_field(struct parser *p)
{
    size_t at = p->at;
    /* LangChain does not escape the dot in `@metadata.year`. */
    while (parser_word(p).size && parser_byte(p, 0) == '.') p->at++;
    struct bytes name = parser_unescape(p, bytes_of(p->text.data + at, p->at - at));
    int field = query_field_named(p->query, p->schema, name);
    if (!name.size) parser_fail_syntax(p, "expected the name of a field");
    if (!view_work(p->view, 5 * p->schema->field_count)) p->failed = true;
    if (field < 0 && p->options->dialect >= 2)
        parser_fail(p, "Unknown field '%.*s' at offset %zu; FT.INFO lists the fields",
                    SEARCH_SHOWN(name), at);
    return field;
}

bool parser_field_is(struct parser *p, int field, enum field_type type)
{
    static const char *const names[] = {[FIELD_TAG] = "TAG",
                                        [FIELD_NUMERIC] = "NUMERIC",
                                        [FIELD_TEXT] = "TEXT",
                                        [FIELD_GEO] = "GEO",
                                        [FIELD_VECTOR] = "VECTOR"};
    if (field < 0) return false;
    const struct schema_field *f = &p->schema->field[field];
    if (f->type != type && p->options->dialect >= 2)
        parser_fail(p, "Expected a %s field before offset %zu, but '%.*s' is a %s field",
                    names[type], p->at, SEARCH_SHOWN(f->name), names[f->type]);
    return f->type == type;
}

/* Returns true if a token begins at p->at. Other punctuation only separates words. */
static bool at_token(const struct parser *p)
{
    int c = parser_byte(p, 0);
    if (c == '@' || c == '$') return parser_in_word(parser_byte(p, 1));
    if (c == '=') return parser_byte(p, 1) == '>';
    if (c == '\'') /* an apostrophe after a word is not a quote */
        return p->options->dialect >= 2 && !(p->at && parser_in_word(p->text.data[p->at - 1]));
    return c < 0 || parser_in_word(c) || parser_is_one_of(c, "|(){}[]:;-~*%\"");
}

/* Returns the first byte of the next token, or -1 at the end. */
static int peek(struct parser *p)
{
    while (!at_token(p)) p->at++;
    return parser_byte(p, 0);
}

/* ---- nodes ---- */

static struct query_node *allocate(struct parser *p, enum query_kind kind, size_t extra)
{
    struct query *q = p->query;
    if (++q->node_count > QUERY_NODES_MAX)
        parser_fail(p, "the query has more than %d terms and operators; split it", QUERY_NODES_MAX);
    size_t size = sizeof(struct query_node) + extra;
    if (!view_work(p->view, NODE_NS) || !view_allocates(p->view, size)) p->failed = true;
    struct query_node *n = mem_alloc(size);
    *n = (struct query_node){.kind = (uint8_t)kind,
                             .in_order = p->options->in_order,
                             .slop = p->options->slop,
                             .weight = 1,
                             .allocated_before = q->allocated};
    return q->allocated = n;
}

struct query_node *parser_node(struct parser *p, enum query_kind kind)
{
    return allocate(p, kind, 0);
}

struct query_node *parser_add(struct query_node *parent, struct query_node *child)
{
    if (!child) return parent;
    *(parent->child ? &parent->last_child->next : &parent->child) = child;
    parent->last_child = child;
    return parent;
}

struct query_node *parser_terms(struct parser *p, int field, const struct term_range *range,
                                enum query_form form)
{
    struct query_node *n = allocate(p, QUERY_TERMS, (size_t)range->lo.size + range->hi.size);
    uint8_t *lo = (uint8_t *)(n + 1), *hi = lo + range->lo.size;
    n->field = (uint8_t)field;
    n->form = (uint8_t)form;
    n->lo = bytes_of(memcpy(lo, range->lo.data, range->lo.size), range->lo.size);
    n->hi = bytes_of(memcpy(hi, range->hi.data, range->hi.size), range->hi.size);
    return n;
}

struct query_node *parser_text_terms(struct parser *p, int field, struct bytes text,
                                     enum query_form form)
{
    struct term term;
    struct term_range range;
    if (!view_work(p->view, text.size * 4)) p->failed = true;
    if (p->failed) return NULL;
    if (form != QUERY_PREFIX && form != QUERY_TAG_PREFIX) {
        term_of_text(text, &term);
        term_range_of(&term, &range);
    } else if (!term_range_of_prefix(text, &range)) {
        return parser_fail(p, "a prefix in the query is longer than %d bytes", TERM_TEXT_MAX);
    }
    return parser_terms(p, field, &range, form);
}

struct query_node *parser_pattern(struct parser *p, int field, struct bytes text, bool is_suffix)
{
    struct term term;
    bool tags = p->schema->field[field].type == FIELD_TAG;
    struct query_node *n =
        parser_text_terms(p, field, BYTES(""), tags ? QUERY_TAG_PREFIX : QUERY_PREFIX);
    if (text.size < TERM_TEXT_MAX) term_of_text(text, &term);
    if (text.size >= TERM_TEXT_MAX || term.size > TERM_TEXT_MAX)
        return parser_fail(p, "a pattern in the query must be shorter than %d bytes",
                           TERM_TEXT_MAX);
    if (!n || !view_allocates(p->view, text.size * 2)) return p->failed = true, NULL;
    n->pattern = buf_copy(term_text(term_bytes(&term)));
    n->is_suffix = is_suffix;
    return n;
}

/* Collects the operands of an AND or OR. The operator gets a node only with its second operand. */
struct operands {
    enum query_kind kind;
    struct query_node *node;
    uint32_t count;
};

static void add_operand(struct parser *p, struct operands *o, struct query_node *operand)
{
    if (!operand) return;
    if (++o->count == 2) o->node = parser_add(parser_node(p, o->kind), o->node);
    o->node = o->count == 1 ? operand : parser_add(o->node, operand);
}

/* ---- words ---- */

static bool searches_field(const struct parser *p, uint32_t field)
{
    return p->fields->has[field] && p->schema->field[field].type == FIELD_TEXT;
}

/* Returns the node for the folded word in p->word. */
static struct query_node *word_node(struct parser *p, enum query_form form)
{
    struct query *q = p->query;
    struct bytes word = buf_bytes(&p->word), stem = word;
    if (form != QUERY_PREFIX && !p->options->no_stop_words && schema_is_stop_word(p->schema, word))
        return NULL;
    if (form == QUERY_STEM && p->options->verbatim) form = QUERY_EXACT;
    if (form == QUERY_STEM) stem = text_stem(&q->stemmer, q->language, word);

    struct query_node *n = parser_node(p, QUERY_WORD);
    n->index = p->negations ? QUERY_UNSCORED : q->word_count++;
    for (uint32_t i = 0; i < p->schema->field_count; i++) {
        if (!searches_field(p, i)) continue;
        bool exact = form == QUERY_STEM && p->schema->field[i].no_stem;
        parser_add(n,
                   parser_text_terms(p, (int)i, exact ? word : stem, exact ? QUERY_EXACT : form));
        /* The documents have the stems of another language, so this one may miss the word itself.
         */
        if (!exact && q->language != p->schema->language && !bytes_equal(stem, word))
            parser_add(n, parser_text_terms(p, (int)i, word, QUERY_EXACT));
    }
    return n;
}

static struct query_node *empty_text(struct parser *p)
{
    struct query_node *n = parser_node(p, QUERY_OR);
    for (uint32_t i = 0; i < p->schema->field_count; i++)
        if (searches_field(p, i) && p->schema->field[i].index_empty)
            parser_add(n, parser_text_terms(p, (int)i, BYTES(""), QUERY_VALUE));
    return n->child ? n : parser_fail(p, PARSER_NOT_EMPTY);
}

static struct query_node *parse_phrase(struct parser *p)
{
    struct operands words = {QUERY_AND};
    struct bytes rest = parser_quoted(p);
    if (!rest.size) return empty_text(p);
    while (!p->failed && text_next_word(&rest, &p->word))
        add_operand(p, &words, word_node(p, QUERY_EXACT));
    if (words.count > 1) words.node->slop = 0, words.node->in_order = true;
    return words.node;
}

static struct query_node *parse_missing(struct parser *p)
{
    parser_expect(p, "@");
    int field = parser_field(p);
    parser_expect(p, ")");
    if (p->failed) return NULL;
    if (!p->schema->field[field].index_missing)
        return parser_fail(p, "'ismissing' requires field '%.*s' to be defined with 'INDEXMISSING'",
                           SEARCH_SHOWN(p->schema->field[field].name));
    struct query_node *n = parser_node(p, QUERY_MISSING);
    n->field = (uint8_t)field;
    return n;
}

/* Patterns have no score, because counting their documents would read all postings. */
static struct query_node *pattern_node(struct parser *p, bool is_suffix)
{
    struct query_node *n = parser_node(p, QUERY_OR);
    for (uint32_t i = 0; i < p->schema->field_count; i++)
        if (searches_field(p, i))
            parser_add(n, parser_pattern(p, (int)i, buf_bytes(&p->word), is_suffix));
    return n;
}

/* Parses a word or a parameter, which may have a * on either side. */
static struct query_node *parse_word(struct parser *p)
{
    bool pattern = parser_accept(p, "*");
    buf_clear(&p->word);
    if (parser_byte(p, 0) == '$') {
        text_fold(parser_unescape(p, parser_parameter(p)), &p->word);
        if (!p->word.size) return empty_text(p);
    } else {
        struct bytes word = parser_word(p);
        bool modern = p->options->dialect >= 2;
        if (modern && bytes_equal_nocase(word, "ismissing") && parser_accept(p, "("))
            return parse_missing(p);
        if (modern && bytes_equal(word, BYTES("w")) && parser_byte(p, 0) == '\'')
            return parser_fail(p, PARSER_NO_WILDCARDS);
        if (!text_next_word(&word, &p->word)) return NULL;
    }
    bool prefix = parser_byte(p, 0) == '*';
    p->at += prefix;
    if (pattern) return pattern_node(p, !prefix);
    return word_node(p, prefix ? QUERY_PREFIX : QUERY_STEM);
}

/* Parses a word or a parameter between one to three percent signs. */
static struct query_node *parse_fuzzy(struct parser *p)
{
    uint8_t distance = 0;
    while (distance < FUZZY_DISTANCE_MAX && parser_accept(p, "%")) distance++;
    struct bytes word = parser_next(p) == '$' ? parser_parameter(p) : parser_word(p);
    struct term term;
    if (!text_next_word(&word, &p->word)) return parser_fail_syntax(p, "expected a word after %");
    for (uint8_t i = 0; i < distance; i++) parser_expect(p, "%");
    term_of_text(buf_bytes(&p->word), &term);
    if (term.size > FUZZY_BYTES_MAX + 1)
        return parser_fail(p, "a fuzzy word may have at most %d bytes", FUZZY_BYTES_MAX);
    buf_clear(&p->word);
    struct query_node *n = word_node(p, QUERY_PREFIX);
    for (struct query_node *c = n->child; c && view_allocates(p->view, 2 * term.size);
         c = c->next) {
        c->fuzzy = buf_copy(term_text(term_bytes(&term)));
        c->distance = distance;
    }
    return n;
}

/* Returns true if the next token is a word and not a prefix. */
static bool at_plain_word(struct parser *p)
{
    if (!parser_in_word(peek(p))) return false;
    size_t at = p->at;
    (void)parser_word(p);
    bool plain = parser_byte(p, 0) != '*';
    p->at = at;
    return plain;
}

static struct query_node *parse_words(struct parser *p)
{
    struct operands words = {QUERY_AND};
    if (p->options->dialect >= 2 || !at_plain_word(p)) return parse_word(p);
    while (at_plain_word(p)) add_operand(p, &words, parse_word(p));
    return words.node;
}

/* ---- operators ---- */

static struct query_node *parse_unary(struct parser *p);
static struct query_node *parse_union(struct parser *p);
static struct query_node *parse_intersection(struct parser *p, const char *ends);

static struct query_node *parse_expression(struct parser *p)
{
    return p->options->dialect >= 2 ? parse_union(p) : parse_intersection(p, ")=");
}

/* Parses the clause after an @. */
static struct query_node *parse_field_clause(struct parser *p)
{
    struct field_set fields = {0};
    int field = parser_field(p);
    struct query_node *n = p->options->dialect >= 2 ? parser_comparison(p, field) : NULL;
    if (n) return n;
    if (parser_accept(p, ":")) {
        if (parser_accept(p, "{")) return parser_tags(p, field);
        if (parser_accept(p, "[")) return parser_brackets(p, field);
    } else {
        for (; parser_accept(p, "|"); field = parser_field(p)) {
            if (parser_field_is(p, field, FIELD_TEXT)) fields.has[field] = p->allowed->has[field];
            (void)parser_accept(p, "@");
        }
        parser_expect(p, ":");
    }
    if (parser_field_is(p, field, FIELD_TEXT)) fields.has[field] = p->allowed->has[field];

    const struct field_set *outer = p->fields;
    p->fields = &fields;
    n = p->options->dialect >= 2 ? parse_unary(p) : parse_union(p);
    p->fields = outer;
    return n;
}

static struct query_node *parse_negation(struct parser *p, enum query_kind kind)
{
    p->negations += kind == QUERY_NOT;
    struct query_node *n =
        p->options->dialect >= 2 ? parse_unary(p) : parse_intersection(p, ")=-~\"");
    p->negations -= kind == QUERY_NOT;
    return n ? parser_add(parser_node(p, kind), n) : NULL;
}

static struct query_node *parse_operand(struct parser *p)
{
    int c = peek(p);
    if (c == '"' || c == '\'') return parse_phrase(p);
    if (c == '$' || parser_in_word(c)) return parse_words(p);
    if (c == '*' && (parser_in_word(parser_byte(p, 1)) || parser_byte(p, 1) == '$'))
        return parse_word(p);
    if (c == '%') return parse_fuzzy(p);
    if (!parser_is_one_of(c, "@-~*(")) return parser_fail_syntax(p, "expected a word or a clause");
    p->at++;
    if (c == '@') return parse_field_clause(p);
    if (c == '-' || c == '~') return parse_negation(p, c == '-' ? QUERY_NOT : QUERY_OPTIONAL);
    if (c == '*') return parser_node(p, QUERY_ALL);
    struct query_node *n = parse_expression(p);
    (void)peek(p);
    parser_expect(p, ")");
    return n;
}

static struct query_node *parse_unary(struct parser *p)
{
    if (p->depth == QUERY_DEPTH_MAX)
        return parser_fail(p, "the query is nested more than %d levels deep", QUERY_DEPTH_MAX);
    p->depth++;
    struct query_node *n = parse_operand(p);
    p->depth--;
    parser_attributes(p, n, n && n->kind == QUERY_VECTOR ? &p->query->vector[n->index] : NULL);
    return n;
}

/* Parses operands up to the end of the query, or a token that begins with one of `ends`. */
static struct query_node *parse_intersection(struct parser *p, const char *ends)
{
    struct operands all = {QUERY_AND};
    do add_operand(p, &all, p->options->dialect >= 2 ? parse_unary(p) : parse_union(p));
    while (peek(p) >= 0 && !parser_is_one_of(peek(p), ends));
    return all.node;
}

static struct query_node *parse_union(struct parser *p)
{
    struct operands any = {QUERY_OR};
    do
        add_operand(p, &any,
                    p->options->dialect >= 2 ? parse_intersection(p, ")=|") : parse_unary(p));
    while (peek(p) == '|' && parser_accept(p, "|"));
    return any.node;
}

/* ---- the whole query ---- */

static void select_fields(struct parser *p, struct field_set *fields)
{
    const struct cmd_args *names = &p->options->fields;
    if (!view_work(p->view, (uint64_t)names->count * p->schema->field_count * 5)) p->failed = true;
    memset(fields->has, !names->count, sizeof fields->has);
    for (uint32_t i = 0; i < names->count && !p->failed; i++) {
        int field = query_field_named(p->query, p->schema, names->v[i]);
        if (field >= 0) fields->has[field] = true;
    }
    p->fields = p->allowed = fields;
}

static void parse_query(struct parser *p)
{
    struct operands all = {QUERY_AND};
    struct query_node *n = peek(p) < 0 ? NULL : parse_expression(p);
    if (parser_accept(p, "=>")) parser_knn(p);
    if (peek(p) >= 0) parser_fail_syntax(p, "expected the end of the query");
    add_operand(p, &all, n ? n : parser_node(p, QUERY_OR));
    for (uint32_t i = 0; i < p->options->filter_count; i++)
        add_operand(p, &all, parser_filter(p, &p->options->filter[i]));
    p->query->root = all.node;
}

bool query_parse(struct query *q, struct view *v, const struct schema *s, struct bytes text,
                 const struct query_options *options, struct buf *error)
{
    struct field_set fields;
    struct parser p = {.query = q, .view = v, .schema = s, .options = options, .error = error};
    p.text = text.size ? text : BYTES("");
    q->language = options->language ? options->language : s->language;
    charge_text(&p, text.size);
    select_fields(&p, &fields);
    parse_query(&p);
    buf_deinit(&p.raw), buf_deinit(&p.word);
    return !p.failed && !v->missed;
}

void query_deinit(struct query *q)
{
    for (struct query_node *n = q->allocated, *before; n; n = before) {
        before = n->allocated_before;
        buf_deinit(&n->pattern);
        buf_deinit(&n->fuzzy);
        buf_deinit(&n->tags);
        buf_deinit(&n->plan.resume);
        mem_free(n);
    }
    for (uint32_t i = 0; i < q->vector_count; i++) {
        mem_free(q->vector[i].vector);
        buf_deinit(&q->vector[i].name);
    }
    text_stemmer_deinit(&q->stemmer);
}
