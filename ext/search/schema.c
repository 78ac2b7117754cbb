#include "ext/search/schema.h"
#include "base/array.h"
#include "base/mem.h"
#include "ext/search/term.h"
#include "ext/search/text.h"

#include <math.h>
#include <stdlib.h>

#define WORD(text)                                                                                 \
    {                                                                                              \
        (const uint8_t *)(text), sizeof(text) - 1                                                  \
    }
static const struct bytes default_stop_words[] = {
    WORD("a"),    WORD("an"),    WORD("and"),   WORD("are"),  WORD("as"),   WORD("at"),
    WORD("be"),   WORD("but"),   WORD("by"),    WORD("for"),  WORD("if"),   WORD("in"),
    WORD("into"), WORD("is"),    WORD("it"),    WORD("no"),   WORD("not"),  WORD("of"),
    WORD("on"),   WORD("or"),    WORD("such"),  WORD("that"), WORD("the"),  WORD("their"),
    WORD("then"), WORD("there"), WORD("these"), WORD("they"), WORD("this"), WORD("to"),
    WORD("was"),  WORD("will"),  WORD("with")};

/* In the order of their enums. */
static const char *const type_names[] = {"TAG", "NUMERIC", "TEXT", "GEO", "VECTOR", NULL};
static const char *const metric_names[] = {"L2", "IP", "COSINE", NULL};
static const char *const element_names[] = {"FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16",
                                            "INT8",    "UINT8",   NULL};

/* A schema with the memory that it points to. */
struct owned_schema {
    struct schema schema;
    struct buf fields, stop_words, stop_text;
    uint8_t definition[];
};

/* ---- arguments ---- */

struct parser {
    struct owned_schema *owned;
    struct schema *s;
    struct reader args;
    struct buf *error;
    bool failed;
};

/* Reports the first error, as `before`, the quoted argument and `after`. */
static void fail(struct parser *p, const char *before, struct bytes argument, const char *after)
{
    if (p->failed) return;
    p->failed = true;
    buf_printf(p->error, "ERR FT.CREATE: %s '%.*s'%s", before,
               (int)(argument.size < 64 ? argument.size : 64),
               argument.size ? (const char *)argument.data : "", after);
}

static void fail_limit(struct parser *p, const char *things, unsigned max)
{
    if (!p->failed) buf_printf(p->error, "ERR FT.CREATE: the limit is %u %s", max, things);
    p->failed = true;
}

static bool has_more(const struct parser *p)
{
    return !p->failed && !p->args.bad && reader_remaining(&p->args);
}

/* Consumes the argument that must follow `previous`. */
static struct bytes take_after(struct parser *p, struct bytes previous)
{
    if (!has_more(p)) fail(p, "an argument is missing after", previous, "");
    struct bytes argument = reader_blob(&p->args);
    if (argument.size > SCHEMA_NAME_MAX) fail_limit(p, "bytes in an argument", SCHEMA_NAME_MAX);
    return argument;
}

/* Consumes the next argument if it is `keyword`. */
static bool accept_word(struct parser *p, const char *keyword)
{
    struct reader rest = p->args;
    if (!has_more(p) || !bytes_equal_nocase(reader_blob(&rest), keyword)) return false;
    p->args = rest;
    return true;
}

/* Returns the position of a word in a list that ends with NULL, or -1. */
static int position_in(const char *const *names, struct bytes word)
{
    for (int i = 0; names[i]; i++)
        if (bytes_equal_nocase(word, names[i])) return i;
    return -1;
}

static uint8_t take_choice(struct parser *p, struct bytes option, const char *const *names,
                           const char *what, const char *remedy)
{
    struct bytes word = take_after(p, option);
    int position = position_in(names, word);
    if (position < 0) fail(p, what, word, remedy);
    return (uint8_t)(position < 0 ? 0 : position);
}

static uint32_t take_count(struct parser *p, struct bytes option, uint32_t max, const char *things)
{
    int64_t count = 0;
    if (!bytes_to_i64(take_after(p, option), &count) || count < 0)
        fail(p, "a count must follow", option, "");
    if (count > max) fail_limit(p, things, max);
    return p->failed ? 0 : (uint32_t)count;
}

static double take_number(struct parser *p, struct bytes option)
{
    double number = 0;
    if (!term_parse_number(take_after(p, option), &number) || number < 0 || isinf(number))
        fail(p, "a number of at least 0 must follow", option, "");
    return number;
}

/* Returns the arguments from `start` up to the next one, as blobs. */
static struct bytes taken_since(const struct parser *p, const uint8_t *start)
{
    return bytes_of(start, (size_t)(p->args.at - start));
}

/* ---- fields ---- */

static void parse_vector(struct parser *p, struct schema_field *f)
{
    static const char *const algorithms[] = {"FLAT", "HNSW", NULL};
    /* These tune structures that synod does not build. */
    static const char *const tuning[] = {"INITIAL_CAP", "BLOCK_SIZE", "M", "EF_CONSTRUCTION",
                                         "EF_RUNTIME",  "EPSILON",    NULL};
    struct vector_spec *spec = &f->vector;
    spec->approximate = take_choice(p, BYTES("VECTOR"), algorithms, "unsupported vector algorithm",
                                    "; use FLAT or HNSW");
    uint32_t count = take_count(p, bytes_str(algorithms[spec->approximate]), 64, "vector options");
    if (count % 2) fail(p, "the vector field", f->name, " needs an even number of arguments");
    const uint8_t *start = p->args.at;
    bool has_element = false, has_metric = false;
    for (uint32_t i = 0; i < count && !p->failed; i += 2) {
        struct bytes option = take_after(p, f->name);
        if (bytes_equal_nocase(option, "TYPE")) {
            spec->element = take_choice(p, option, element_names, "unsupported vector type",
                                        "; use FLOAT32, FLOAT64, FLOAT16, BFLOAT16, INT8 or UINT8");
            has_element = true;
        } else if (bytes_equal_nocase(option, "DISTANCE_METRIC")) {
            spec->metric = take_choice(p, option, metric_names, "unsupported distance metric",
                                       "; use L2, IP or COSINE");
            has_metric = true;
        } else if (bytes_equal_nocase(option, "DIM")) {
            spec->dimensions = take_count(p, option, SCHEMA_DIMENSIONS_MAX, "dimensions");
        } else if (position_in(tuning, option) >= 0) {
            (void)take_number(p, option);
        } else {
            fail(p, "unsupported vector option", option, "");
        }
    }
    f->vector_options = taken_since(p, start);
    if (!has_element || !has_metric || !spec->dimensions)
        fail(p, "the vector field", f->name, " needs TYPE, DISTANCE_METRIC and a DIM above 0");
}

/* Like accept_word for an option with a value, but leaves a field that has the option's name. */
static bool accept_valued(struct parser *p, const char *keyword)
{
    struct reader before = p->args;
    if (!accept_word(p, keyword)) return false;
    struct reader rest = p->args;
    struct bytes next = reader_blob(&rest);
    if (position_in(type_names, next) < 0 && !bytes_equal_nocase(next, "AS")) return true;
    p->args = before;
    return false;
}

/* Returns false if the next argument is not an option of this field. */
static bool parse_field_option(struct parser *p, struct schema_field *f)
{
    bool tag = f->type == FIELD_TAG, text = f->type == FIELD_TEXT;
    if (accept_word(p, "INDEXMISSING")) return f->index_missing = true;
    if (f->type == FIELD_VECTOR) return false;
    if (accept_word(p, "SORTABLE")) return f->sortable = true;
    if (accept_word(p, "NOINDEX")) return f->no_index = true;
    if (f->sortable && accept_word(p, "UNF")) return f->unnormalized = true;
    if (tag && accept_word(p, "CASESENSITIVE")) return f->case_sensitive = true;
    if (text && accept_word(p, "NOSTEM")) return f->no_stem = true;
    if ((tag || text) && accept_word(p, "WITHSUFFIXTRIE")) return f->suffix_trie = true;
    if ((tag || text) && accept_word(p, "INDEXEMPTY")) return f->index_empty = true;
    if (text && accept_valued(p, "PHONETIC")) fail(p, "unsupported option", BYTES("PHONETIC"), "");
    if (text && accept_valued(p, "WEIGHT")) {
        f->weight = take_number(p, BYTES("WEIGHT"));
        return true;
    }
    if (!tag || !accept_valued(p, "SEPARATOR")) return false;
    struct bytes separator = take_after(p, BYTES("SEPARATOR"));
    if (separator.size == 1 && separator.data[0] < 0x80)
        f->separator = separator.data[0];
    else
        fail(p, "the separator", separator, " must be one ASCII character");
    return true;
}

static struct jpath *compile_path(struct parser *p, struct bytes source)
{
    SCOPED_BUF cause = {0};
    if (!p->s->on_json || p->failed) return NULL;
    buf_append_bytes(&cause, BYTES(": "));
    struct jpath *path = jpath_compile(source, &cause, NULL);
    buf_u8(&cause, 0);
    if (!path) fail(p, "invalid path", source, (const char *)cause.data);
    return path;
}

static void parse_field(struct parser *p)
{
    struct schema *s = p->s;
    struct schema_field f = {.weight = 1};
    if (s->field_count == SCHEMA_FIELDS_MAX) return fail_limit(p, "fields", SCHEMA_FIELDS_MAX);
    f.name = f.source = take_after(p, BYTES("SCHEMA"));
    if (accept_word(p, "AS")) f.name = take_after(p, BYTES("AS"));
    if (schema_field_named(s, f.name) >= 0) fail(p, "Duplicate field in schema:", f.name, "");
    f.type = take_choice(p, f.name, type_names, "unsupported field type",
                         "; use TAG, NUMERIC, TEXT, GEO or VECTOR");
    if (f.type == FIELD_TAG && !s->on_json) f.separator = ',';
    if (f.type == FIELD_VECTOR) parse_vector(p, &f);
    while (parse_field_option(p, &f)) {
    }
    if (f.sortable && (s->on_json || f.case_sensitive)) f.unnormalized = true;
    f.path = compile_path(p, f.source);
    buf_append(&p->owned->fields, &f, sizeof f);
    s->field = (struct schema_field *)(void *)p->owned->fields.data;
    s->field_count++;
}

/* ---- options of the index ---- */

static void parse_prefixes(struct parser *p, struct bytes option)
{
    uint32_t count = take_count(p, option, SCHEMA_PREFIXES_MAX, "prefixes");
    const uint8_t *start = p->args.at;
    for (uint32_t i = 0; i < count; i++) (void)take_after(p, option);
    if (count) p->s->prefixes = taken_since(p, start);
}

static int compare_words(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void parse_stop_words(struct parser *p, struct bytes option)
{
    struct buf *words = &p->owned->stop_words, *text = &p->owned->stop_text;
    uint32_t count = take_count(p, option, SCHEMA_STOP_WORDS_MAX, "stop words");
    buf_clear(words);
    buf_clear(text);
    struct bytes *word = (struct bytes *)(void *)buf_reserve(words, (count + 1) * sizeof *word);
    (void)buf_reserve(text, 1);
    for (uint32_t i = 0; i < count; i++) {
        size_t before = text->size;
        text_fold(take_after(p, option), text);
        word[i].size = text->size - before;
    }
    for (size_t i = 0, at = 0; i < count; at += word[i++].size) word[i].data = text->data + at;
    qsort(word, count, sizeof *word, compare_words);
    p->s->own_stop_words = true;
    p->s->stop_word = word;
    p->s->stop_word_count = count;
}

static void parse_index_option(struct parser *p)
{
    static const char *const key_types[] = {"HASH", "JSON", NULL};
    /* These only let RediSearch save memory. */
    static const char *const hints[] = {"MAXTEXTFIELDS", "NOOFFSETS", "NOHL",
                                        "NOFIELDS",      "NOFREQS",   NULL};
    struct schema *s = p->s;
    struct bytes option = take_after(p, s->name);
    if (bytes_equal_nocase(option, "ON")) {
        s->on_json =
            take_choice(p, option, key_types, "unsupported key type", "; use HASH or JSON");
    } else if (bytes_equal_nocase(option, "PREFIX")) {
        parse_prefixes(p, option);
    } else if (bytes_equal_nocase(option, "STOPWORDS")) {
        parse_stop_words(p, option);
    } else if (bytes_equal_nocase(option, "SCORE")) {
        s->score = take_number(p, option);
        if (s->score > 1) fail(p, "a number from 0 to 1 must follow", option, "");
    } else if (bytes_equal_nocase(option, "SCORE_FIELD")) {
        s->score_source = take_after(p, option);
    } else if (bytes_equal_nocase(option, "LANGUAGE")) {
        struct bytes name = take_after(p, option);
        s->language = text_language(name);
        if (!s->language) fail(p, "unsupported language", name, "");
    } else if (position_in(hints, option) < 0) {
        fail(p, "unsupported option", option, " before SCHEMA");
    }
}

/* ---- the schema ---- */

static void parse_definition(struct parser *p)
{
    p->s->name = take_after(p, BYTES("FT.CREATE"));
    while (has_more(p) && !accept_word(p, "SCHEMA")) parse_index_option(p);
    if (p->s->score_source.size) p->s->score_path = compile_path(p, p->s->score_source);
    while (has_more(p)) parse_field(p);
    if (p->args.bad || !p->s->field_count)
        fail(p, "the index", p->s->name, " needs SCHEMA and at least one field");
}

struct schema *schema_parse(struct bytes definition, struct buf *error)
{
    struct parser p = {.error = error};
    if (definition.size > SCHEMA_BYTES_MAX) {
        fail_limit(&p, "bytes in a definition", SCHEMA_BYTES_MAX);
        return NULL;
    }
    p.owned = mem_alloc(sizeof *p.owned + definition.size);
    *p.owned = (struct owned_schema){
        .schema = {.definition = bytes_of(p.owned->definition, definition.size),
                   .prefixes = BYTES("\0"),
                   .score = 1,
                   .language = text_language(BYTES("english")),
                   .stop_word = default_stop_words,
                   .stop_word_count = COUNT_OF(default_stop_words)}};
    if (definition.size) memcpy(p.owned->definition, definition.data, definition.size);
    p.s = &p.owned->schema;
    p.args = reader_of(p.s->definition);
    parse_definition(&p);
    if (!p.failed) return p.s;
    schema_free(p.s);
    return NULL;
}

void schema_free(struct schema *s)
{
    struct owned_schema *owned = (struct owned_schema *)s;
    if (!s) return;
    for (uint32_t i = 0; i < s->field_count; i++) jpath_free(s->field[i].path);
    jpath_free(s->score_path);
    buf_deinit(&owned->fields);
    buf_deinit(&owned->stop_words);
    buf_deinit(&owned->stop_text);
    mem_free(owned);
}

int schema_field_named(const struct schema *s, struct bytes name)
{
    for (uint32_t i = 0; i < s->field_count; i++)
        if (bytes_equal(s->field[i].name, name)) return (int)i;
    return -1;
}

bool schema_covers(const struct schema *s, struct bytes key)
{
    for (struct reader r = reader_of(s->prefixes); reader_remaining(&r);) {
        struct bytes prefix = reader_blob(&r);
        if (prefix.size <= key.size && bytes_equal(prefix, bytes_of(key.data, prefix.size)))
            return true;
    }
    return false;
}

bool schema_is_stop_word(const struct schema *s, struct bytes word)
{
    return bsearch(&word, s->stop_word, s->stop_word_count, sizeof word, compare_words) != NULL;
}

uint64_t schema_fingerprint(const struct schema *s)
{
    for (uint32_t i = 0; i < s->field_count; i++) {
        const struct schema_field *f = &s->field[i];
        if (f->type == FIELD_TEXT && !f->no_stem && !f->no_index)
            return text_fingerprint(s->language);
    }
    return text_fingerprint(NULL);
}
