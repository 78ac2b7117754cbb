#include "ext/search/highlight.h"

#include "ext/search/match.h"
#include "ext/search/search_run.h"

#include <stdlib.h>

#define FRAGMENTS_DEFAULT 3
#define WORDS_DEFAULT     20
#define COUNT_MAX         100000
#define WORD_NS           100
#define COMPARISON_NS     500

/* ---- options ---- */

static bool take_word(struct search *s, uint32_t *at, const char *word)
{
    bool found = *at < s->args.count && bytes_equal_nocase(s->args.v[*at], word);
    *at += found;
    return found;
}

static bool take_text(struct search *s, uint32_t *at, const char *option, struct bytes *out)
{
    if (*at == s->args.count) return search_fail(s, "ERR Bad arguments for %s", option);
    *out = s->args.v[(*at)++];
    return true;
}

bool highlight_parse_marks(struct search *s, uint32_t *at, struct highlight *h)
{
    h->marks = true;
    h->open = BYTES("<b>");
    h->close = BYTES("</b>");
    for (bool valid = true; valid;) {
        if (take_word(s, at, "fields"))
            valid = search_parse_list(s, at, "FIELDS", &h->marked);
        else if (take_word(s, at, "tags"))
            valid = take_text(s, at, "TAGS", &h->open) && take_text(s, at, "TAGS", &h->close);
        else
            return true;
    }
    return false;
}

bool highlight_parse_summary(struct search *s, uint32_t *at, struct highlight *h)
{
    h->summarizes = true;
    h->fragments = FRAGMENTS_DEFAULT;
    h->fragment_words = WORDS_DEFAULT;
    h->separator = BYTES("... ");
    for (bool valid = true; valid;) {
        if (take_word(s, at, "fields"))
            valid = search_parse_list(s, at, "FIELDS", &h->summarized);
        else if (take_word(s, at, "frags"))
            valid = search_parse_count(s, at, "FRAGS", COUNT_MAX, &h->fragments);
        else if (take_word(s, at, "len"))
            valid = search_parse_count(s, at, "LEN", COUNT_MAX, &h->fragment_words);
        else if (take_word(s, at, "separator"))
            valid = take_text(s, at, "SEPARATOR", &h->separator);
        else
            return (h->fragments && h->fragment_words) ||
                   search_fail(s, "ERR SUMMARIZE needs FRAGS and LEN of at least 1");
    }
    return false;
}

static bool check_names(struct search *s, const struct cmd_args *names)
{
    if (names->count > SCHEMA_FIELDS_MAX)
        return search_fail_with(s, FAILURE_LIMIT, "ERR FIELDS may have at most %d names",
                                SCHEMA_FIELDS_MAX);
    for (uint32_t i = 0; i < names->count; i++)
        if (query_field_named(&search_run_of(s)->query, s->schema, names->v[i]) < 0)
            return search_fail(s, "ERR Property `%.*s` is not in schema",
                               SEARCH_SHOWN(names->v[i]));
    return true;
}

bool highlight_check_fields(struct search *s, const struct highlight *h)
{
    return check_names(s, &h->marked) && check_names(s, &h->summarized);
}

/* ---- finding the words ---- */

struct word {
    size_t begin, end; /* offsets in the text */
    bool matches;
};

struct writer {
    struct search *search;
    const struct highlight *options;
    struct matcher matcher;
    uint8_t field;
    bool marks;
    struct bytes text;
    const struct word *word;
    size_t count;
    struct buf *out;
};

static bool is_wanted(struct writer *w, const struct query_node *n, struct bytes word)
{
    if (n->kind == QUERY_TERMS)
        return n->field == w->field && search_work(w->search, COMPARISON_NS) &&
               match_word(&w->matcher, n, word);
    for (const struct query_node *c = n->child; c && n->kind != QUERY_NOT; c = c->next)
        if (search_work(w->search, 5) && is_wanted(w, c, word)) return true;
    return false;
}

static bool find_words(struct writer *w, struct buf *words)
{
    struct search *s = w->search;
    SCOPED_BUF folded = {0};
    for (struct bytes rest = w->text; search_work(s, WORD_NS);) {
        struct word word = {w->text.size - rest.size};
        if (!text_next_word(&rest, &folded)) return true;
        while (text_is_separator(w->text.data[word.begin]) && w->text.data[word.begin] != '\\')
            word.begin++;
        word.end = w->text.size - rest.size;
        word.matches = !schema_is_stop_word(s->schema, buf_bytes(&folded)) &&
                       is_wanted(w, w->matcher.query->root, buf_bytes(&folded));
        if (!view_allocates(s->view, 2 * sizeof word)) break;
        buf_append(words, &word, sizeof word);
    }
    return false;
}

/* ---- writing ---- */

static void put(struct writer *w, struct bytes text)
{
    if (view_allocates(w->search->view, 2 * text.size) &&
        search_work(w->search, 10 + text.size / 8))
        buf_append_bytes(w->out, text);
}

/* Writes the text between two offsets, which has the words [first, end). */
static void put_words(struct writer *w, size_t first, size_t end, size_t from, size_t to)
{
    for (const struct word *word = w->word + first; w->marks && first < end; word++, first++) {
        if (!word->matches) continue;
        put(w, bytes_of(w->text.data + from, word->begin - from));
        put(w, w->options->open);
        put(w, bytes_of(w->text.data + word->begin, word->end - word->begin));
        put(w, w->options->close);
        from = word->end;
    }
    put(w, bytes_of(w->text.data + from, to - from));
}

/* Matches that are close enough to share one fragment. They are in the words [first, end). */
struct fragment {
    size_t first, end, matches;
};

static int compare_positions(const void *left, const void *right)
{
    const struct fragment *a = left, *b = right;
    return (a->first > b->first) - (a->first < b->first);
}

static int compare_matches(const void *left, const void *right)
{
    const struct fragment *a = left, *b = right;
    return a->matches == b->matches ? compare_positions(a, b) : a->matches > b->matches ? -1 : 1;
}

/* Lists the fragments with the most matches in the order of the text, or else its beginning. */
static size_t choose_fragments(const struct writer *w, struct buf *list)
{
    size_t length = w->options->fragment_words;
    for (size_t i = 0; i < w->count; i++) {
        if (!w->word[i].matches) continue;
        struct fragment f = {i};
        for (size_t k = i; k < w->count && k < f.first + length; k++)
            if (w->word[k].matches) f = (struct fragment){f.first, k + 1, f.matches + 1};
        buf_append(list, &f, sizeof f);
        i = f.end - 1;
    }
    if (!list->size)
        buf_append(list, &(struct fragment){0, w->count < length ? w->count : length},
                   sizeof(struct fragment));
    size_t count = list->size / sizeof(struct fragment);
    qsort(list->data, count, sizeof(struct fragment), compare_matches);
    if (count > w->options->fragments) count = w->options->fragments;
    qsort(list->data, count, sizeof(struct fragment), compare_positions);
    return count;
}

/* Each fragment has as many words before its matches as after them, and repeats no word. */
static void put_summary(struct writer *w)
{
    SCOPED_BUF list = {0};
    size_t count = choose_fragments(w, &list), used = 0;
    const struct fragment *f = (const void *)list.data;
    for (size_t i = 0; i < count; i++) {
        size_t context = (w->options->fragment_words - (f[i].end - f[i].first)) / 2;
        size_t first = f[i].first - used > context ? f[i].first - context : used;
        size_t limit = i + 1 < count ? f[i + 1].first : w->count;
        used = limit - f[i].end > context ? f[i].end + context : limit;
        put_words(w, first, used, w->word[first].begin, w->word[used - 1].end);
        put(w, w->options->separator);
    }
}

static bool has_name(const struct cmd_args *names, struct bytes name)
{
    for (uint32_t i = 0; i < names->count; i++)
        if (bytes_equal(names->v[i], name)) return true;
    return !names->count;
}

bool highlight_apply(struct search *s, const struct highlight *h, int field, struct bytes *text,
                     struct buf *storage)
{
    if (field < 0 || s->schema->field[field].type != FIELD_TEXT) return true;
    struct bytes name = s->schema->field[field].name;
    bool summarizes = h->summarizes && has_name(&h->summarized, name);
    struct writer w = {s,
                       h,
                       {s, s->view, s->schema, &search_run_of(s)->query},
                       (uint8_t)field,
                       h->marks && has_name(&h->marked, name),
                       *text,
                       .out = storage};
    SCOPED_BUF words = {0};
    size_t memory = s->view->memory;
    if (!(w.marks || summarizes) || !find_words(&w, &words) || !words.size)
        return search_work(s, 0);
    w.word = (const void *)words.data;
    w.count = words.size / sizeof *w.word;
    buf_clear(storage);
    summarizes ? put_summary(&w) : put_words(&w, 0, w.count, 0, text->size);
    *text = buf_bytes(storage);
    view_frees(s->view, s->view->memory - memory);
    return search_work(s, 0);
}
