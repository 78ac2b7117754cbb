/* Parses expressions by precedence climbing, and evaluates their trees. Conversions between strings
 * and numbers follow RediSearch. */
#include "ext/search/expression.h"

#include "ext/search/term.h"
#include "ext/search/text.h"

#include <math.h>

enum kind {
    OR,
    AND,
    EQ,
    NE,
    LE,
    GE,
    LT,
    GT,
    ADD,
    SUBTRACT,
    MULTIPLY,
    DIVIDE,
    REMAINDER,
    POWER,
    NOT,
    NEGATE,
    LITERAL,
    PROPERTY,
    CALL,
};

static const struct {
    const char *token;
    uint8_t precedence;
} operators[] = {{"||", 1}, {"&&", 2}, {"==", 3}, {"!=", 3}, {"<=", 3}, {">=", 3}, {"<", 3},
                 {">", 3},  {"+", 4},  {"-", 4},  {"*", 5},  {"/", 5},  {"%", 5},  {"^", 6}};
#define UNARY_PRECEDENCE 7

struct expression {
    uint8_t kind;
    uint32_t column;
    struct cell literal; /* or the name of a property */
    const struct expression_function *function;
    struct expression *first, *next; /* the first operand, and the parent's next operand */
};

struct parser {
    struct search *search;
    struct cell_arena *arena;
    struct bytes text;
    size_t at;
    uint32_t nodes, nesting;
    expression_resolve *resolve;
    void *ctx;
};

static struct expression *expected(struct parser *p, const char *what)
{
    search_fail(p->search, "ERR Syntax error at offset %zu of an expression: expected %s", p->at,
                what);
    return NULL;
}

static struct expression *add_node(struct parser *p, enum kind kind, struct expression *first)
{
    if (++p->nodes > EXPRESSION_NODES_MAX) {
        search_fail_with(p->search, FAILURE_LIMIT,
                         "ERR an expression may have at most %d operands and operators",
                         EXPRESSION_NODES_MAX);
        return NULL;
    }
    struct expression *e = cell_arena_alloc(p->arena, sizeof *e);
    if (e) e->kind = (uint8_t)kind, e->first = first;
    return e;
}

/* Skips white space, and returns the rest of the text. */
static struct bytes rest(struct parser *p)
{
    while (p->at < p->text.size && memchr(" \t\r\n", p->text.data[p->at], 4)) p->at++;
    return bytes_of(p->text.data + p->at, p->text.size - p->at);
}

static bool take(struct parser *p, const char *token)
{
    if (!bytes_starts_with(rest(p), token)) return false;
    p->at += strlen(token);
    return true;
}

/* Consumes a name or a number. */
static struct bytes take_word(struct parser *p)
{
    struct bytes r = rest(p);
    bool number = r.size && (r.data[0] == '.' || (r.data[0] >= '0' && r.data[0] <= '9'));
    size_t size = 0;
    for (; size < r.size; size++) {
        uint8_t c = r.data[size];
        bool sign = number && (c == '+' || c == '-') && bytes_lower(r.data[size - 1]) == 'e';
        if (text_is_separator(c) && c != '.' && !sign) break;
    }
    p->at += size;
    return bytes_of(r.data, size);
}

static struct expression *add_literal(struct parser *p, struct cell literal)
{
    struct expression *e = add_node(p, LITERAL, NULL);
    if (e) e->literal = literal;
    return e;
}

/* A backslash protects punctuation and spaces, and stays before any other character. */
static struct expression *parse_string(struct parser *p, uint8_t quote)
{
    const uint8_t *text = p->text.data;
    size_t end = p->at, size = 0;
    while (end < p->text.size && text[end] != quote) end += text[end] == '\\' ? 2 : 1;
    if (end >= p->text.size) return expected(p, "a closing quote");
    uint8_t *string = cell_arena_alloc(p->arena, end - p->at);
    if (!string) return NULL;
    for (; p->at < end; p->at++) {
        p->at += text[p->at] == '\\' && text_is_separator(text[p->at + 1]);
        string[size++] = text[p->at];
    }
    p->at++;
    return add_literal(p, cell_of_string(bytes_of(string, size)));
}

static struct expression *parse_property(struct parser *p)
{
    struct bytes name = take_word(p);
    if (!name.size) return expected(p, "a name after @");
    struct expression *e = add_node(p, PROPERTY, NULL);
    if (!e || !p->resolve(p->ctx, name, &e->column)) return NULL;
    e->literal.bytes = name;
    return e;
}

static struct expression *parse(struct parser *p, unsigned precedence_min);

static struct expression *parse_call(struct parser *p, struct bytes name)
{
    const struct expression_function *f = expression_function_named(name);
    if (!f) {
        search_fail(p->search, "ERR Unknown or unsupported function name '%.*s'",
                    SEARCH_SHOWN(name));
        return NULL;
    }
    struct expression *e = add_node(p, CALL, NULL);
    if (!e) return NULL;
    e->function = f;
    size_t count = 0;
    for (struct expression **last = &e->first; !take(p, ")"); last = &(*last)->next, count++) {
        if (count && !take(p, ",")) return expected(p, "a comma or )");
        if (!(*last = parse(p, 1))) return NULL;
    }
    if (count >= f->count_min && count <= strlen(f->types)) return e;
    search_fail(p->search, "ERR wrong number of arguments for the function '%s'", f->name);
    return NULL;
}

static struct expression *parse_unary(struct parser *p, enum kind kind)
{
    struct expression *operand = parse(p, UNARY_PRECEDENCE);
    return operand ? add_node(p, kind, operand) : NULL;
}

static struct expression *parse_operand(struct parser *p)
{
    if (take(p, "!")) return parse_unary(p, NOT);
    if (take(p, "-")) return parse_unary(p, NEGATE);
    if (take(p, "+")) return parse(p, UNARY_PRECEDENCE);
    if (take(p, "@")) return parse_property(p);
    if (take(p, "'") || take(p, "\"")) return parse_string(p, p->text.data[p->at - 1]);
    if (take(p, "(")) {
        struct expression *e = parse(p, 1);
        return !e || take(p, ")") ? e : expected(p, "an operator or )");
    }
    struct bytes word = take_word(p);
    double number;
    if (word.size && take(p, "(")) return parse_call(p, word);
    if (bytes_equal_nocase(word, "null")) return add_literal(p, (struct cell){.type = CELL_NULL});
    if (term_parse_number(word, &number)) return add_literal(p, cell_of_number(number));
    return expected(p, "a number, a string, a @property or a function");
}

static struct expression *parse(struct parser *p, unsigned precedence_min)
{
    if (++p->nesting > EXPRESSION_NESTING_MAX) {
        search_fail_with(p->search, FAILURE_LIMIT,
                         "ERR an expression may have at most %d levels of nesting",
                         EXPRESSION_NESTING_MAX);
        return NULL;
    }
    struct expression *left = parse_operand(p);
    while (left) {
        enum kind kind = OR;
        while (kind <= POWER &&
               (operators[kind].precedence < precedence_min || !take(p, operators[kind].token)))
            kind++;
        if (kind > POWER) break;
        left->next = parse(p, operators[kind].precedence + (kind != POWER));
        left = left->next ? add_node(p, kind, left) : NULL;
    }
    p->nesting--;
    return left;
}

const struct expression *expression_parse(struct search *s, struct cell_arena *arena,
                                          struct bytes text, expression_resolve *resolve, void *ctx)
{
    struct parser p = {s, arena, text, .resolve = resolve, .ctx = ctx};
    if (!view_work(s->view, 50 * (uint64_t)text.size)) return NULL;
    struct expression *e = parse(&p, 1);
    return e && rest(&p).size ? expected(&p, "an operator") : e;
}

bool expression_is_true(struct cell c)
{
    return c.type == CELL_NUMBER ? c.number != 0 : c.bytes.size > 0;
}

static bool fail_conversion(struct search *s)
{
    return search_fail(s, "ERR Error converting a value in an expression to a number");
}

/* Sets *x and *y to numbers that compare like the cells. Null is below all other values. */
static bool comparable(struct cell a, struct cell b, double *x, double *y)
{
    if (a.type == CELL_NULL || b.type == CELL_NULL)
        *x = a.type, *y = b.type;
    else if (a.type == b.type && a.type != CELL_NUMBER)
        *x = bytes_compare(a.bytes, b.bytes), *y = 0;
    else
        return cell_to_number(a, x) && cell_to_number(b, y);
    return true;
}

static double compute(enum kind kind, double x, double y)
{
    switch (kind) {
    case EQ: return x == y;
    case NE: return x != y;
    case LE: return x <= y;
    case GE: return x >= y;
    case LT: return x < y;
    case GT: return x > y;
    case ADD: return x + y;
    case SUBTRACT: return x - y;
    case MULTIPLY: return x * y;
    case DIVIDE: return y == 0 ? NAN : x / y;
    case REMAINDER: return fmod(x, y);
    case POWER: return pow(x, y);
    default: return -x;
    }
}

static bool evaluate_operator(struct search *s, struct cell_arena *scratch,
                              const struct expression *e, const struct cell *row, struct cell *out)
{
    struct cell a, b = cell_of_number(0);
    if (!expression_evaluate(s, scratch, e->first, row, &a)) return false;
    bool logical = e->kind <= AND, truth = expression_is_true(a);
    if (e->kind == NOT || (logical && truth == (e->kind == OR))) {
        *out = cell_of_number(truth != (e->kind == NOT));
        return true;
    }
    if (e->first->next && !expression_evaluate(s, scratch, e->first->next, row, &b)) return false;
    double x, y;
    if (logical)
        *out = cell_of_number(expression_is_true(b));
    else if (e->kind <= GT ? comparable(a, b, &x, &y)
                           : cell_to_number(a, &x) && cell_to_number(b, &y))
        *out = cell_of_number(compute(e->kind, x, y));
    else if (e->kind <= NE)
        *out = cell_of_number(e->kind == NE);
    else
        return fail_conversion(s);
    return true;
}

/* Not inlined, so that long chains of operators have small stack frames. */
__attribute__((noinline)) static bool evaluate_call(struct search *s, struct cell_arena *scratch,
                                                    const struct expression *e,
                                                    const struct cell *row, struct cell *out)
{
    struct cell argument[EXPRESSION_ARGUMENTS_MAX];
    struct expression_call call = {e->function, s, scratch, argument, 0};
    if (!e->function->call)
        return expression_evaluate(s, scratch, e->first, row, out) &&
               expression_evaluate(s, scratch,
                                   expression_is_true(*out) ? e->first->next : e->first->next->next,
                                   row, out);
    for (const struct expression *a = e->first; a; a = a->next) {
        char type = e->function->types[call.count];
        struct cell *c = &argument[call.count++];
        if (type == '?' && a->kind == PROPERTY)
            *c = row[a->column];
        else if (!expression_evaluate(s, scratch, a, row, c))
            return false;
        if (type == 'n' && !cell_to_number(*c, &c->number)) return fail_conversion(s);
        if (type == 's' && c->type != CELL_STRING)
            return search_fail(s, "ERR argument %u of the function '%s' must be a string",
                               call.count, e->function->name);
    }
    return e->function->call(&call, out);
}

bool expression_evaluate(struct search *s, struct cell_arena *scratch, const struct expression *e,
                         const struct cell *row, struct cell *out)
{
    if (e->kind == LITERAL || e->kind == PROPERTY)
        *out = e->kind == LITERAL ? e->literal : row[e->column];
    else if (!(e->kind == CALL ? evaluate_call : evaluate_operator)(s, scratch, e, row, out))
        return false;
    if (out->type == CELL_ABSENT)
        return search_fail(s, "ERR a row has no value for @%.*s; filter with exists(@%.*s) first",
                           SEARCH_SHOWN(e->literal.bytes), SEARCH_SHOWN(e->literal.bytes));
    /* This also pays for the operation that reads the result. */
    return search_work(s, 40 + 4 * (uint64_t)out->bytes.size);
}
