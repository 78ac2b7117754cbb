/* The options that FT.SEARCH and FT.AGGREGATE share, and the lifetime of a run. */
#include "ext/search/search_run.h"

#include "base/array.h"
#include "base/mem.h"

#include <stdarg.h>
#include <stdio.h>

_Static_assert(SEARCH_DISTANCES_MAX == QUERY_VECTORS_MAX, "each vector clause has a distance");

#define DIALECT_MAX 4

static const struct search_ops *const commands[SEARCH_COMMANDS] = {
    [SEARCH_FT_SEARCH] = &search_ops_search,
    [SEARCH_FT_AGGREGATE] = &search_ops_aggregate,
    [SEARCH_FT_HYBRID] = &search_ops_hybrid,
    [SEARCH_FT_TAGVALS] = &search_ops_tag_values,
};

bool search_fail_with(struct search *s, enum failure why, const char *format, ...)
{
    struct search_run *r = search_run_of(s);
    char text[512];
    va_list args;
    if (r->error.size) return false;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    buf_printf(&r->error, "%s", text);
    r->failure = why;
    return false;
}

bool search_work(struct search *s, uint64_t ns)
{
    struct search_run *r = search_run_of(s);
    if (!view_work(s->view, ns)) return false;
    return !r->timeout_ms || s->view->work - r->work_before < r->timeout_ms * 1000000 ||
           search_fail_with(s, FAILURE_LIMIT,
                            "ERR Timeout limit was reached: the search needs more than %llu ms of "
                            "CPU time in one group; narrow the query",
                            (unsigned long long)r->timeout_ms);
}

bool search_fail_malformed(struct search *s)
{
    return search_fail(s, "ERR a search message from another node is malformed; "
                          "check that all nodes run compatible versions");
}

bool search_fail_unknown(struct search *s, uint32_t at)
{
    return search_fail(s, "ERR the argument '%.*s' at position %u is unknown or not supported",
                       SEARCH_SHOWN(s->args.v[at]), at);
}

bool search_check_scorer(struct search *s, bool knows_best)
{
    return s->scorer != SCORER_BM25_NORM || !s->needs_scores || knows_best ||
           search_fail(s, "ERR SCORER BM25STD.NORM needs FT.SEARCH in the order of the scores, or "
                          "FT.HYBRID; use BM25STD.TANH");
}

bool search_parse_count(struct search *s, uint32_t *at, const char *name, uint64_t max,
                        uint64_t *count)
{
    int64_t n;
    if (*at >= s->args.count || !bytes_to_i64(s->args.v[*at], &n) || n < 0 || (uint64_t)n > max)
        return search_fail(s, "ERR Bad arguments for %s: expected an integer from 0 to %llu", name,
                           (unsigned long long)max);
    ++*at;
    *count = (uint64_t)n;
    return true;
}

static bool take(struct search *s, uint32_t *at, const char *name, uint64_t count,
                 struct cmd_args *list)
{
    if (count > s->args.count - *at)
        return search_fail(s, "ERR Bad arguments for %s: %llu must follow", name,
                           (unsigned long long)count);
    *list = (struct cmd_args){s->args.v + *at, (uint32_t)count};
    *at += (uint32_t)count;
    return true;
}

bool search_parse_list(struct search *s, uint32_t *at, const char *name, struct cmd_args *list)
{
    uint64_t count = 0;
    return search_parse_count(s, at, name, INT32_MAX, &count) && take(s, at, name, count, list);
}

static bool parse_params(struct search *s, uint32_t *at, struct cmd_args *params)
{
    if (params->count) return search_fail(s, "ERR PARAMS may be given only once");
    if (!search_parse_list(s, at, "PARAMS", params)) return false;
    return params->count % 2 == 0 || search_fail(s, "ERR PARAMS needs pairs of names and values");
}

static bool parse_dialect(struct search *s, uint32_t *at)
{
    int64_t n;
    if (*at == s->args.count || !bytes_to_i64(s->args.v[(*at)++], &n) || n < 1 || n > DIALECT_MAX)
        return search_fail(s, "ERR DIALECT must be from 1 to %d", DIALECT_MAX);
    s->dialect = (uint8_t)n;
    return true;
}

static bool parse_scorer(struct search *s, uint32_t *at)
{
    static const struct {
        const char *name;
        enum search_scorer scorer;
    } scorers[] = {{"BM25STD", SCORER_BM25},
                   {"BM25", SCORER_BM25},
                   {"BM25STD.TANH", SCORER_BM25_TANH},
                   {"BM25STD.NORM", SCORER_BM25_NORM},
                   {"TFIDF", SCORER_TFIDF},
                   {"TFIDF.DOCNORM", SCORER_TFIDF},
                   {"DISMAX", SCORER_DISMAX},
                   {"DOCSCORE", SCORER_DOCSCORE}};
    struct cmd_args name = {0};
    if (!take(s, at, "SCORER", 1, &name)) return false;
    for (size_t i = 0; i < COUNT_OF(scorers); i++)
        if (bytes_equal_nocase(name.v[0], scorers[i].name))
            return s->scorer = scorers[i].scorer, true;
    return search_fail(s, "ERR SCORER %.*s is not supported; use BM25STD", SEARCH_SHOWN(name.v[0]));
}

static bool parse_language(struct search *s, uint32_t *at, struct query_options *o)
{
    struct cmd_args name = {0};
    if (!take(s, at, "LANGUAGE", 1, &name)) return false;
    return (o->language = text_language(name.v[0])) ||
           search_fail(s, "ERR LANGUAGE %.*s is not supported", SEARCH_SHOWN(name.v[0]));
}

static bool parse_slop(struct search *s, uint32_t *at, struct query_options *o)
{
    uint64_t slop = QUERY_ANY_SLOP;
    if (*at < s->args.count && bytes_equal(s->args.v[*at], BYTES("-1")))
        ++*at;
    else if (!search_parse_count(s, at, "SLOP", INT32_MAX, &slop))
        return false;
    o->slop = (uint32_t)slop;
    return true;
}

static bool parse_filter(struct search *s, uint32_t *at, bool geo, struct query_options *o)
{
    if (o->filter_count == QUERY_FILTERS_MAX)
        return search_fail_with(s, FAILURE_LIMIT, "ERR a search may have at most %d filters",
                                QUERY_FILTERS_MAX);
    return take(s, at, geo ? "GEOFILTER" : "FILTER", geo ? 5 : 3, &o->filter[o->filter_count++]);
}

bool search_parse_option(struct search *s, uint32_t *at)
{
    struct search_run *r = search_run_of(s);
    struct query_options *o = &r->options;
    struct bytes name = s->args.v[(*at)++];
    if (bytes_equal_nocase(name, "dialect")) return parse_dialect(s, at);
    if (bytes_equal_nocase(name, SEARCH_VALKEY_OPTION)) return s->is_valkey = true;
    if (bytes_equal_nocase(name, SEARCH_UNLIMITED_OPTION)) {
        s->limit_max = SEARCH_LIMIT_LIFTED_MAX;
        return true;
    }
    if (bytes_equal_nocase(name, "params")) return parse_params(s, at, &o->params);
    if (bytes_equal_nocase(name, "verbatim")) return o->verbatim = true;
    if (bytes_equal_nocase(name, "nostopwords")) return o->no_stop_words = true;
    if (bytes_equal_nocase(name, "inorder")) return o->in_order = true;
    if (bytes_equal_nocase(name, "slop")) return parse_slop(s, at, o);
    if (bytes_equal_nocase(name, "scorer")) return parse_scorer(s, at);
    if (bytes_equal_nocase(name, "language")) return parse_language(s, at, o);
    if (bytes_equal_nocase(name, "filter")) return parse_filter(s, at, false, o);
    if (bytes_equal_nocase(name, "geofilter")) return parse_filter(s, at, true, o);
    if (bytes_equal_nocase(name, "inkeys")) return search_parse_list(s, at, "INKEYS", &r->in_keys);
    if (bytes_equal_nocase(name, "infields"))
        return search_parse_list(s, at, "INFIELDS", &o->fields);
    if (bytes_equal_nocase(name, "timeout"))
        return search_parse_count(s, at, "TIMEOUT", INT64_MAX, &r->timeout_ms);
    return search_fail_unknown(s, *at - 1);
}

bool search_parse_query(struct search *s, struct bytes text)
{
    struct search_run *r = search_run_of(s);
    struct query *q = &r->query;
    if (!s->dialect) s->dialect = s->is_valkey ? 2 : 1;
    r->options.dialect = s->dialect;
    if (!r->timeout_ms || r->timeout_ms > SEARCH_TIMEOUT_MS_MAX)
        r->timeout_ms = SEARCH_TIMEOUT_MS_MAX;
    if (!query_parse(q, s->view, s->schema, text, &r->options, &r->error)) return false;
    s->distance_count = q->vector_count;
    for (uint32_t i = 0; i < q->vector_count; i++)
        s->distance_name[i] = buf_bytes(&q->vector[i].name);
    s->knn_distance = q->knn ? (int)(q->knn - q->vector) : -1;
    s->scores_differ =
        s->scorer == SCORER_DOCSCORE ? s->schema->score_source.size > 0 : q->word_count > 0;
    return true;
}

bool search_run_parse(struct search_run *r)
{
    struct search *s = &r->search;
    r->ops = r->request.command < SEARCH_COMMANDS ? commands[r->request.command] : NULL;
    if (!r->ops || s->args.count < 3) return search_fail_malformed(s);
    s->sort_field = s->terms_field = -1;
    s->limit_max = SEARCH_LIMIT_MAX;
    r->work_before = s->view->work;
    s->defers_contents = r->request.flags & SEARCH_DEFERS_CONTENTS;
    r->options.slop = QUERY_ANY_SLOP;
    r->state = mem_zalloc(r->ops->state_size);
    return view_work(s->view, (uint64_t)s->args.count * 100) && r->ops->parse(s, r->state);
}

void search_run_deinit(struct search_run *r)
{
    if (r->state) r->ops->deinit(r->state);
    mem_free(r->state);
    query_deinit(&r->query);
    for (size_t i = 0; i < r->paths.size / sizeof(struct jpath *); i++)
        jpath_free(((struct jpath **)r->paths.data)[i]);
    if (r->document.view) document_close(&r->document);
    buf_deinit(&r->paths), buf_deinit(&r->document_key), buf_deinit(&r->text);
    buf_deinit(&r->error);
}
