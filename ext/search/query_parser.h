/* The state of the query parser. query.c has the operators and words, and query_field.c has the
 * clauses in braces and brackets.
 *
 * After a failure, the parser acts as if the text had ended, so that its loops need no checks. A
 * function returns a NULL node for a clause that has only stop words, and may do so after a
 * failure. */
#ifndef SYNOD_EXT_SEARCH_QUERY_PARSER_H
#define SYNOD_EXT_SEARCH_QUERY_PARSER_H

#include "ext/search/query.h"
#include "ext/search/search.h"

struct field_set {
    bool has[SCHEMA_FIELDS_MAX];
};

struct parser {
    struct query *query;
    struct view *view;
    const struct schema *schema;
    const struct query_options *options;
    struct bytes text;
    size_t at;
    size_t text_bytes; /* of the query and each use of a parameter */
    uint32_t depth, negations;
    const struct field_set *allowed; /* by INFIELDS */
    const struct field_set *fields;  /* those in which the current clause searches for words */
    bool failed;
    struct buf *error;
    struct buf raw, word; /* scratch space */
};

#define PARSER_NOT_EMPTY                                                                           \
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
#define PARSER_NO_WILDCARDS "wildcards (w'a?c') are not supported; use abc*, *abc or *abc*"

void *parser_fail(struct parser *p, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Fails with the position, and with `hint` as the cause. Both functions return NULL. */
void *parser_fail_syntax(struct parser *p, const char *hint);

/* Returns the byte at p->at + ahead, or -1 at the end. */
static inline int parser_byte(const struct parser *p, size_t ahead)
{
    return p->failed || p->at + ahead >= p->text.size ? -1 : p->text.data[p->at + ahead];
}
static inline bool parser_is_space(int c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}
static inline bool parser_in_word(int c)
{
    return c >= 0 && (c == '\\' || !text_is_separator((uint8_t)c));
}
static inline bool parser_is_one_of(int c, const char *set)
{
    return c > 0 && strchr(set, c);
}
/* Skips white space, and then `token` if it follows. Returns true if it did. */
bool parser_accept(struct parser *p, const char *token);
/* Skips white space, and returns the next byte or -1. */
int parser_next(struct parser *p);
void parser_expect(struct parser *p, const char *token);
/* Read a word, or the text between two quotes. The results still have their backslashes. */
struct bytes parser_word(struct parser *p);
struct bytes parser_quoted(struct parser *p);
/* Returns the text without its escaping backslashes. The result is in p->raw. */
struct bytes parser_unescape(struct parser *p, struct bytes text);
/* Reads $name and returns the parameter's value. */
struct bytes parser_parameter(struct parser *p);
/* Reads the name after an @ and returns the field's number. Returns -1 for an unknown field, which
 * is a failure from dialect 2 on. */
int parser_field(struct parser *p);
/* Returns true if `field` is known and has this type. Another type fails like an unknown field. */
bool parser_field_is(struct parser *p, int field, enum field_type type);

struct query_node *parser_node(struct parser *p, enum query_kind kind);
/* Appends a child unless it is NULL, and returns the parent. */
struct query_node *parser_add(struct query_node *parent, struct query_node *child);
struct query_node *parser_terms(struct parser *p, int field, const struct term_range *range,
                                enum query_form form);
/* Returns the node for a normalized word or tag, or for all that begin with it. */
struct query_node *parser_text_terms(struct parser *p, int field, struct bytes text,
                                     enum query_form form);
/* Returns the node for the words or tags that end with a normalized text, or contain it. */
struct query_node *parser_pattern(struct parser *p, int field, struct bytes text, bool is_suffix);

/* ---- query_field.c; each function starts after the opening brace or bracket ---- */

struct query_node *parser_tags(struct parser *p, int field);
struct query_node *parser_brackets(struct parser *p, int field);
/* Parses a comparison such as >= 5. Returns NULL if none follows. */
struct query_node *parser_comparison(struct parser *p, int field);
struct query_node *parser_filter(struct parser *p, const struct cmd_args *filter);
void parser_knn(struct parser *p);
/* Parses =>{$name: value; ...} if it follows. The attributes apply to `node` or to `vector`. */
void parser_attributes(struct parser *p, struct query_node *node, struct query_vector *vector);

#endif
