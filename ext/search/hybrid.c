/* FT.HYBRID (redis.io/commands/ft.hybrid), as a `struct search_ops`.
 *
 * The clauses SEARCH and VSIM become two subqueries, which the driver runs as FT.SEARCH on one
 * state of all groups. The coordinator combines their rankings, and sends the keys and scores back
 * to the groups. These documents then pass through the steps of FT.AGGREGATE (aggregate.h).
 *
 * The request's `statistics` have SCORES doubles for each of its keys, in ascending order of the
 * keys. An answer is the number of documents that the group has found (varint), and then the answer
 * of the aggregation. */
#include "ext/search/aggregate.h"

#include "base/array.h"
#include "ext/search/search_run.h"
#include "ext/search/vector.h"

#include <math.h>

/* The defaults are those of RediSearch. */
#define K_DEFAULT        10
#define WINDOW_DEFAULT   20
#define CONSTANT_DEFAULT 60
#define ALPHA_DEFAULT    0.3
#define BETA_DEFAULT     0.7
#define WEIGHT_MAX       1e9
#define SUBQUERY_ARGS    18 /* at most, besides the client's parameters */
#define VECTOR_PARAMETER "__hybrid_vector"

/* The first two are also the numbers of the subqueries. */
enum score { SCORE_TEXT, SCORE_VECTOR, SCORE_COMBINED, SCORES };
_Static_assert(SCORES <= SEARCH_DISTANCES_MAX, "a hit carries its scores as distances");

struct hybrid {
    struct aggregate_plan plan; /* first, so that the state is also that of search_ops_aggregate */
    struct search *search;
    uint32_t at; /* the next argument */

    struct bytes text, scorer;
    struct bytes field, vector, filter;
    enum vector_metric metric;
    uint64_t k, shortlist, window;
    double radius;
    bool is_linear;
    double constant, weight[SEARCH_SUBQUERIES_MAX];
    struct bytes alias[SCORES]; /* empty without YIELD_SCORE_AS */

    struct doc_set keys; /* of the combined ranking */
    uint64_t found;      /* those that have been visited, or that the groups have reported */
};

/* ---- arguments ---- */

static bool take(struct hybrid *h, const char *word)
{
    const struct cmd_args *a = &h->search->args;
    bool found = h->at < a->count && bytes_equal_nocase(a->v[h->at], word);
    h->at += found;
    return found;
}

static bool take_value(struct hybrid *h, const char *option, struct bytes *out)
{
    const struct cmd_args *a = &h->search->args;
    if (h->at == a->count) return search_fail(h->search, "ERR %s needs an argument", option);
    *out = a->v[h->at++];
    return true;
}

static bool take_count(struct hybrid *h, const char *option, uint64_t min, uint64_t *out)
{
    return search_parse_count(h->search, &h->at, option, SEARCH_LIMIT_MAX, out) &&
           (*out >= min || search_fail(h->search, "ERR %s must be positive", option));
}

static bool take_number(struct hybrid *h, const char *option, double min, double max, double *out)
{
    struct bytes text = {0};
    if (!take_value(h, option, &text)) return false;
    return (term_parse_number(text, out) && *out >= min && *out <= max) ||
           search_fail(h->search, "ERR Bad arguments for %s: expected a number from %g to %g",
                       option, min, max);
}

static bool take_alias(struct hybrid *h, enum score score)
{
    struct bytes name = {0};
    if (!take_value(h, "YIELD_SCORE_AS", &name)) return false;
    bool is_taken = h->alias[score].size || !name.size || bytes_equal(name, BYTES("__key")) ||
                    (score != SCORE_COMBINED && bytes_equal(name, BYTES("__score")));
    for (int i = 0; i < SCORES; i++) is_taken |= bytes_equal(name, h->alias[i]);
    h->alias[score] = name;
    return !is_taken ||
           search_fail(h->search, "ERR YIELD_SCORE_AS needs one distinct name for each score");
}

static bool fail_unknown(struct hybrid *h, const char *clause)
{
    return search_fail(h->search, "ERR the argument '%.*s' of %s is unknown or not supported",
                       SEARCH_SHOWN(h->search->args.v[h->at]), clause);
}

/* Parses a count, and then that many arguments with `parse_option`. */
static bool parse_counted(struct hybrid *h, const char *clause,
                          bool (*parse_option)(struct hybrid *h))
{
    struct cmd_args list = {0};
    if (!search_parse_list(h->search, &h->at, clause, &list)) return false;
    uint32_t end = h->at;
    for (h->at -= list.count; h->at < end;)
        if (!view_work(h->search->view, 200) || !parse_option(h)) return false;
    return h->at == end ||
           search_fail(h->search, "ERR the count after %s must include names and values", clause);
}

static bool parse_search(struct hybrid *h)
{
    (void)take(h, "2"); /* the optional number of subqueries */
    if (!take(h, "SEARCH"))
        return search_fail(h->search, "ERR FT.HYBRID needs SEARCH and a query after the index");
    for (bool valid = take_value(h, "SEARCH", &h->text); valid;) {
        if (take(h, "VSIM")) return true;
        if (!h->scorer.size && take(h, "SCORER"))
            valid = take_value(h, "SCORER", &h->scorer) && view_work(h->search->view, 200);
        else if (take(h, "YIELD_SCORE_AS"))
            valid = take_alias(h, SCORE_TEXT);
        else
            valid = search_fail(h->search, "ERR FT.HYBRID needs VSIM at position %u", h->at);
    }
    return false;
}

/* SHARD_K_RATIO, EPSILON, POLICY and BATCH_SIZE only tune a search that is exact here. */
static bool parse_knn_option(struct hybrid *h)
{
    if (take(h, "K")) return take_count(h, "K", 1, &h->k);
    if (take(h, "EF_RUNTIME")) return take_count(h, "EF_RUNTIME", 1, &h->shortlist);
    if (take(h, "SHARD_K_RATIO")) return take_number(h, "SHARD_K_RATIO", 0, 1, &(double){0});
    return take(h, "YIELD_SCORE_AS") ? take_alias(h, SCORE_VECTOR) : fail_unknown(h, "KNN");
}

static bool parse_range_option(struct hybrid *h)
{
    if (take(h, "RADIUS")) return take_number(h, "RADIUS", 0, INFINITY, &h->radius);
    if (take(h, "EPSILON")) return take_number(h, "EPSILON", 0, INFINITY, &(double){0});
    return take(h, "YIELD_SCORE_AS") ? take_alias(h, SCORE_VECTOR) : fail_unknown(h, "RANGE");
}

static bool parse_filter_option(struct hybrid *h)
{
    if (!h->filter.data) return take_value(h, "FILTER", &h->filter);
    if (take(h, "BATCH_SIZE")) return take_count(h, "BATCH_SIZE", 1, &(uint64_t){0});
    if (!take(h, "POLICY")) return fail_unknown(h, "FILTER");
    return take(h, "ADHOC") || take(h, "ADHOC_BF") || take(h, "BATCHES") ||
           search_fail(h->search, "ERR POLICY must be ADHOC or BATCHES");
}

/* The documented syntax has a count, but clients send the filter without one. */
static bool parse_filter(struct hybrid *h)
{
    const struct cmd_args *a = &h->search->args;
    bool is_counted = h->at < a->count && bytes_to_i64(a->v[h->at], &(int64_t){0});
    if (!(is_counted ? parse_counted(h, "FILTER", parse_filter_option) : parse_filter_option(h)))
        return false;
    return h->filter.size || search_fail(h->search, "ERR the FILTER of VSIM needs a query");
}

static bool parse_vsim(struct hybrid *h)
{
    struct search *s = h->search;
    if (!take_value(h, "VSIM", &h->field) || !take_value(h, "VSIM", &h->vector)) return false;
    if (!bytes_starts_with(h->field, "@"))
        return search_fail(s, "ERR VSIM needs the name of a vector field, with an @ before it");
    h->field = bytes_of(h->field.data + 1, h->field.size - 1);
    if (take(h, "KNN")) {
        if (!parse_counted(h, "KNN", parse_knn_option)) return false;
    } else if (take(h, "RANGE")) {
        h->k = SEARCH_LIMIT_MAX, h->radius = NAN;
        if (!parse_counted(h, "RANGE", parse_range_option)) return false;
        if (isnan(h->radius)) return search_fail(s, "ERR RANGE needs RADIUS");
    }
    if (take(h, "YIELD_SCORE_AS") && !take_alias(h, SCORE_VECTOR)) return false;
    if (take(h, "FILTER") && !parse_filter(h)) return false;
    return !take(h, "YIELD_SCORE_AS") || take_alias(h, SCORE_VECTOR);
}

static bool parse_combine_option(struct hybrid *h)
{
    if (take(h, "WINDOW")) return take_count(h, "WINDOW", 1, &h->window);
    if (take(h, "YIELD_SCORE_AS")) return take_alias(h, SCORE_COMBINED);
    if (!h->is_linear && take(h, "CONSTANT"))
        return take_number(h, "CONSTANT", 0, WEIGHT_MAX, &h->constant);
    if (h->is_linear && take(h, "ALPHA"))
        return take_number(h, "ALPHA", -WEIGHT_MAX, WEIGHT_MAX, &h->weight[SCORE_TEXT]);
    if (h->is_linear && take(h, "BETA"))
        return take_number(h, "BETA", -WEIGHT_MAX, WEIGHT_MAX, &h->weight[SCORE_VECTOR]);
    return fail_unknown(h, h->is_linear ? "LINEAR" : "RRF");
}

static bool parse_combine(struct hybrid *h)
{
    double *weight = h->weight;
    if (!(h->is_linear = take(h, "LINEAR")) && !take(h, "RRF"))
        return search_fail(h->search, "ERR COMBINE needs RRF or LINEAR");
    weight[SCORE_TEXT] = weight[SCORE_VECTOR] = NAN;
    if (!parse_counted(h, h->is_linear ? "LINEAR" : "RRF", parse_combine_option)) return false;
    if (!isnan(weight[SCORE_TEXT]) != !isnan(weight[SCORE_VECTOR]))
        return search_fail(h->search, "ERR LINEAR needs both ALPHA and BETA, or neither");
    if (isnan(weight[SCORE_TEXT]))
        weight[SCORE_TEXT] = ALPHA_DEFAULT, weight[SCORE_VECTOR] = BETA_DEFAULT;
    return !take(h, "YIELD_SCORE_AS") || take_alias(h, SCORE_COMBINED);
}

/* ---- subqueries ---- */

/* Older clients send the vector itself, whose first byte may be a $. */
static bool find_vector(struct hybrid *h, struct bytes *blob)
{
    struct search *s = h->search;
    const struct cmd_args *params = &search_run_of(s)->options.params;
    int field = query_field_named(&search_run_of(s)->query, s->schema, h->field);
    if (field < 0 || s->schema->field[field].type != FIELD_VECTOR)
        return search_fail(s, "ERR VSIM needs a vector field, but the index has none named '%.*s'",
                           SEARCH_SHOWN(h->field));
    const struct vector_spec *spec = &s->schema->field[field].vector;
    h->metric = spec->metric;
    *blob = h->vector;
    if (!bytes_starts_with(h->vector, "$")) return true;
    struct bytes name = bytes_of(h->vector.data + 1, h->vector.size - 1);
    for (uint32_t i = 0; i < params->count; i += 2)
        if (bytes_equal(params->v[i], name)) return *blob = params->v[i + 1], true;
    return blob->size == vector_blob_bytes(spec) ||
           search_fail(s, "ERR No such parameter '%.*s'; supply it with PARAMS",
                       SEARCH_SHOWN(name));
}

static bool build_knn_query(struct hybrid *h, struct bytes *query)
{
    if (!view_allocates(h->search->view, 2 * h->filter.size)) return false;
    SCOPED_BUF text = buf_copy(h->filter.data ? h->filter : BYTES("*"));
    buf_printf(&text, " =>[KNN %u @", (unsigned)(h->k < h->window ? h->k : h->window));
    for (size_t i = 0; i < h->field.size; i++) {
        if (text_is_separator(h->field.data[i])) buf_u8(&text, '\\');
        buf_u8(&text, h->field.data[i]);
    }
    buf_printf(&text, " $" VECTOR_PARAMETER " EF_RUNTIME %u]", (unsigned)h->shortlist);
    return cell_arena_copy(&h->plan.arena, buf_bytes(&text), query);
}

static void add_word(struct cmd_args *a, const char *word)
{
    a->v[a->count++] = bytes_str(word);
}

static void add_number(struct hybrid *h, struct cmd_args *a, uint64_t number)
{
    char text[REPLY_I64_MAX];
    (void)cell_arena_copy(&h->plan.arena, bytes_of(text, reply_format_i64(text, (int64_t)number)),
                          &a->v[a->count++]);
}

static bool add_subquery(struct hybrid *h, struct bytes query, struct bytes blob)
{
    struct search *s = h->search;
    const struct search_run *r = search_run_of(s);
    const struct cmd_args *params = &r->options.params;
    struct cmd_args *a = &s->subquery[s->subquery_count++];
    if (!(a->v = cell_arena_alloc(&h->plan.arena, (SUBQUERY_ARGS + params->count) * sizeof *a->v)))
        return false;
    add_word(a, "FT.SEARCH");
    a->v[a->count++] = s->args.v[1];
    a->v[a->count++] = query;
    add_word(a, "NOCONTENT");
    add_word(a, "LIMIT"), add_word(a, "0"), add_number(h, a, h->window);
    add_word(a, "DIALECT"), add_number(h, a, s->dialect);
    add_word(a, "TIMEOUT"), add_number(h, a, r->timeout_ms);
    add_word(a, "PARAMS"), add_number(h, a, 2 + params->count);
    add_word(a, VECTOR_PARAMETER), a->v[a->count++] = blob;
    for (uint32_t i = 0; i < params->count; i++) a->v[a->count++] = params->v[i];
    return !s->view->missed;
}

static bool build_subqueries(struct hybrid *h)
{
    struct cmd_args *text = &h->search->subquery[SCORE_TEXT];
    struct bytes blob = {0}, knn = {0};
    if (!find_vector(h, &blob) || !build_knn_query(h, &knn) ||
        !add_subquery(h, h->text, BYTES("")) || !add_subquery(h, knn, blob))
        return false;
    if (h->scorer.data) add_word(text, "SCORER"), text->v[text->count++] = h->scorer;
    /* Ranks alone need fewer statistics. */
    if (h->is_linear || h->alias[SCORE_TEXT].size) add_word(text, "WITHSCORES");
    return true;
}

/* In a group, the request has the combined ranking. */
static bool parse(struct search *s, void *state)
{
    struct hybrid *h = state;
    const struct search_request *request = &search_run_of(s)->request;
    *h = (struct hybrid){.search = s,
                         .at = 2,
                         .k = K_DEFAULT,
                         .window = WINDOW_DEFAULT,
                         .radius = INFINITY,
                         .constant = CONSTANT_DEFAULT};
    if (!parse_search(h) || !parse_vsim(h) || (take(h, "COMBINE") && !parse_combine(h)))
        return false;
    if (!aggregate_parse_hybrid(s, &h->plan, h->at, h->alias, SCORES)) return false;
    if (!(request->flags & SEARCH_RELOADS)) return build_subqueries(h);
    return doc_set_read(s->view, &h->keys, request->reloaded) &&
           (request->statistics.size == h->keys.count * SCORES * sizeof(double) ||
            search_fail_malformed(s));
}

/* ---- combining the rankings ---- */

/* Converts a distance to a score that is 1 for equal vectors of length 1, and lower for others. */
static double similarity(const struct hybrid *h, double distance)
{
    return h->metric == VECTOR_L2 ? 1 / (1 + distance) : 1 - distance / 2;
}

/* Reciprocal rank fusion is from Cormack, Clarke and Buettcher, SIGIR 2009. */
static void add_ranking(struct hybrid *h, enum score which, const struct keyed *hit, size_t count,
                        double (*scores)[SCORES])
{
    for (size_t i = 0; i < count; i++) {
        double *score = scores[doc_set_find(&h->keys, hit[i].key) - h->keys.item];
        score[which] = which == SCORE_TEXT ? hit[i].distance : similarity(h, hit[i].distance);
        score[SCORE_COMBINED] +=
            h->is_linear ? h->weight[which] * score[which] : 1 / (h->constant + (double)i + 1);
    }
}

static bool combine(struct search *s, void *state, const struct search_ranking *ranking,
                    struct buf *keys, struct buf *statistics)
{
    struct hybrid *h = state;
    size_t count[] = {ranking[SCORE_TEXT].count, ranking[SCORE_VECTOR].count};
    const struct keyed *near = ranking[SCORE_VECTOR].hit;
    while (count[SCORE_VECTOR] && near[count[SCORE_VECTOR] - 1].distance > h->radius)
        count[SCORE_VECTOR]--;
    for (size_t which = 0; which < COUNT_OF(count); which++)
        for (size_t i = 0; i < count[which]; i++)
            if (!doc_set_add(s->view, &h->keys, ranking[which].hit[i].key, 0)) return false;
    if (!doc_set_seal(s->view, &h->keys) || !view_sorts(s->view, h->keys.count)) return false;

    double(*scores)[SCORES] = cell_arena_alloc(&h->plan.arena, h->keys.count * sizeof *scores);
    if (s->view->missed) return false;
    for (size_t i = 0; i < h->keys.count; i++)
        scores[i][SCORE_TEXT] = scores[i][SCORE_VECTOR] = NAN;
    for (enum score which = 0; which < COUNT_OF(count); which++)
        add_ranking(h, which, ranking[which].hit, count[which], scores);
    doc_set_write(&h->keys, keys);
    for (size_t i = 0; i < h->keys.count; i++)
        for (int which = 0; which < SCORES; which++)
            search_put_double(statistics, scores[i][which]);
    return view_allocates(s->view, 3 * (keys->size + statistics->size));
}

/* ---- the steps ---- */

static bool visit(struct search *s, void *state, const struct search_hit *hit)
{
    struct hybrid *h = state;
    const struct keyed *known = doc_set_find(&h->keys, hit->key);
    struct reader in = reader_of(search_run_of(s)->request.statistics);
    struct search_hit scored = *hit;
    if (!known) return search_fail_malformed(s);
    (void)reader_take(&in, (size_t)(known - h->keys.item) * SCORES * sizeof(double));
    for (int which = 0; which < SCORES; which++) scored.distance[which] = search_read_double(&in);
    scored.score = scored.distance[SCORE_COMBINED];
    h->found++;
    return search_ops_aggregate.visit(s, state, &scored);
}

static bool flush(struct search *s, void *state, struct buf *answer)
{
    buf_varint(answer, ((struct hybrid *)state)->found);
    return search_ops_aggregate.flush(s, state, answer);
}

static bool merge(struct search *s, void *state, struct bytes answer)
{
    struct reader in = reader_of(answer);
    ((struct hybrid *)state)->found += reader_bounded(&in, UINT32_MAX);
    if (in.bad) return search_fail_malformed(s);
    return search_ops_aggregate.merge(s, state, reader_take(&in, reader_remaining(&in)));
}

static bool reply(struct search *s, void *state, struct reply *out)
{
    const struct hybrid *h = state;
    if (h->found == h->keys.count) return search_ops_aggregate.reply(s, state, out);
    search_retry_after_expiry(s);
    return false;
}

static void deinit(void *state)
{
    struct hybrid *h = state;
    if (h->search) doc_set_deinit(h->search->view, &h->keys);
    search_ops_aggregate.deinit(state);
}

const struct search_ops search_ops_hybrid = {
    sizeof(struct hybrid), parse, visit, flush, merge, reply, deinit, .combine = combine};

void ft_hybrid(struct view *v, const struct cmd_args *a, struct reply *out)
{
    search_run(v, a, out, SEARCH_FT_HYBRID);
}
