/* FT.TAGVALS (redis.io/commands/ft.tagvals), as a `struct search_ops`. It reads the record of every
 * document, because postings also have the tags of expired keys. An answer is a flushed grouping
 * (aggregate_group.h) with one bucket for each tag. */
#include "ext/search/aggregate_group.h"
#include "ext/search/record.h"
#include "ext/search/term.h"

static const struct aggregate_key first_column = {0};

struct tag_values {
    struct grouping tags;
    struct cell tag;
    struct buf text;
    struct reply *out;
    size_t count;
};

static bool parse(struct search *s, void *state)
{
    struct tag_values *t = state;
    struct search_field f;
    t->tags = (struct grouping){.key = &first_column, .key_count = 1, .arena.view = s->view};
    if (!search_parse_query(s, BYTES("*")) || !search_field_open(s, s->args.v[2], &f)) return false;
    if (f.field < 0) return search_fail(s, "No such field");
    if (s->schema->field[f.field].type != FIELD_TAG) return search_fail(s, "Not a tag field");
    s->terms_field = f.field;
    return s->needs_records = true;
}

static bool visit(struct search *s, void *state, const struct search_hit *hit)
{
    struct tag_values *t = state;
    struct record_term tag;
    for (struct reader r = record_terms(hit->record, (uint8_t)s->terms_field);
         record_next_term(&r, &tag);) {
        if (!term_unescape(tag.term, &t->text))
            return search_fail_with(s, FAILURE_LIMIT,
                                    "ERR FT.TAGVALS cannot list a tag of %d bytes or more, which "
                                    "the key '%.*s' has; use FT.AGGREGATE with GROUPBY",
                                    TERM_TEXT_MAX, SEARCH_SHOWN(hit->key));
        t->tag = cell_of_string(buf_bytes(&t->text));
        if (!grouping_add(s, &t->tags, &t->tag, BYTES(""))) return false;
    }
    return true;
}

static bool flush(struct search *s, void *state, struct buf *answer)
{
    (void)s;
    return grouping_flush(&((struct tag_values *)state)->tags, answer);
}

static bool merge(struct search *s, void *state, struct bytes answer)
{
    return grouping_merge(s, &((struct tag_values *)state)->tags, answer);
}

static bool reply_tag(void *state)
{
    struct tag_values *t = state;
    reply_bulk(t->out, t->tag.bytes);
    t->count++;
    return true;
}

static bool reply(struct search *s, void *state, struct reply *out)
{
    struct tag_values *t = state;
    size_t start = out->out->size;
    (void)s;
    t->out = out;
    (void)grouping_each(&t->tags, &t->tag, reply_tag, t); /* a refusal replaces the reply */
    size_t end = out->out->size;
    reply_set(out, t->count);
    reply_move_header(out, end, start);
    return true;
}

static void deinit(void *state)
{
    struct tag_values *t = state;
    grouping_deinit(&t->tags);
    buf_deinit(&t->text);
}

const struct search_ops search_ops_tag_values = {
    sizeof(struct tag_values), parse, visit, flush, merge, reply, deinit};

void ft_tagvals(struct view *v, const struct cmd_args *a, struct reply *out)
{
    search_run(v, a, out, SEARCH_FT_TAGVALS);
}
