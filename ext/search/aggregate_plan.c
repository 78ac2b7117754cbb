/* Parses the arguments of FT.AGGREGATE, or the steps of FT.HYBRID, into a plan. */
#include "ext/search/aggregate.h"

#include "ext/search/term.h"

/* RediSearch cuts the result of a SORTBY without MAX or LIMIT to this many rows. */
#define SORT_LIMIT_DEFAULT 10
#define NO_LIMIT           (UINT64_MAX / 4)

static const char *const reducer_names[REDUCER_KINDS] = {"count",       "sum",
                                                         "avg",         "stddev",
                                                         "min",         "max",
                                                         "quantile",    "count_distinct",
                                                         "tolist",      "count_distinctish",
                                                         "first_value", "random_sample"};

struct parser {
    struct search *search;
    struct aggregate_plan *plan;
    uint32_t at;
    struct row_shape *shape;
    bool collected; /* the plan has reached its boundary */
    bool has_load, loads_all;
    bool omits_score; /* unless a step uses it */
};

static bool take(struct parser *p, const char *word)
{
    const struct cmd_args *a = &p->search->args;
    bool found = p->at < a->count && bytes_equal_nocase(a->v[p->at], word);
    p->at += found;
    return found;
}

static bool fail_arguments(struct parser *p, const char *option)
{
    return search_fail(p->search, "ERR Bad arguments for %s", option);
}

static bool take_any(struct parser *p, const char *option, struct bytes *out)
{
    if (p->at == p->search->args.count) return fail_arguments(p, option);
    *out = p->search->args.v[p->at++];
    return true;
}

static bool take_number(struct parser *p, const char *option, uint64_t max, uint64_t *out)
{
    return search_parse_count(p->search, &p->at, option, max, out);
}

static bool take_list(struct parser *p, const char *option, struct cmd_args *out)
{
    return search_parse_list(p->search, &p->at, option, out);
}

static struct bytes without_at(struct bytes name)
{
    return bytes_starts_with(name, "@") ? bytes_of(name.data + 1, name.size - 1) : name;
}

/* ---- columns ---- */

/* Returns the index of a column, or the number of columns if there is none with this name. */
static uint32_t find_column(const struct row_shape *shape, struct bytes name)
{
    uint32_t i = 0;
    while (i < shape->count && !bytes_equal(row_column(shape, i)->name, name)) i++;
    return i;
}

/* Returns the column with this name, and adds it with the given origin if it is new. */
static struct column *get_column(struct parser *p, struct row_shape *shape, struct bytes name,
                                 enum column_origin origin, uint32_t *index)
{
    if (!view_work(p->search->view, shape->count * (10 + name.size / 16))) return NULL;
    *index = find_column(shape, name);
    if (*index == shape->count) {
        struct column c = {.name = name, .source = name, .origin = (uint8_t)origin};
        if (shape->count == AGGREGATE_COLUMNS_MAX) {
            search_fail_with(p->search, FAILURE_LIMIT, "ERR a row may have at most %d properties",
                             AGGREGATE_COLUMNS_MAX);
            return NULL;
        }
        if (!cell_reserve(p->search->view, &shape->columns, sizeof c)) return NULL;
        buf_append(&shape->columns, &c, sizeof c);
        shape->count++;
    }
    return row_column(shape, *index);
}

static bool fail_unknown(struct parser *p, struct bytes name)
{
    return search_fail(p->search, "ERR Property `%.*s` not loaded nor in pipeline",
                       SEARCH_SHOWN(name));
}

static bool use_column(void *ctx, struct bytes name, uint32_t *index)
{
    struct parser *p = ctx;
    struct column *c = get_column(p, p->shape, without_at(name), COLUMN_IMPLIED, index);
    if (!c) return false;
    c->used = true;
    c->early |= !p->collected;
    return c->origin != COLUMN_IMPLIED || p->shape == &p->plan->documents ||
           fail_unknown(p, c->name);
}

static bool load_column(struct parser *p, struct bytes name, struct bytes source,
                        enum column_origin origin)
{
    uint32_t index;
    struct column *c = get_column(p, &p->plan->documents, name, COLUMN_IMPLIED, &index);
    if (c && c->origin == COLUMN_IMPLIED) c->origin = (uint8_t)origin, c->source = source;
    return c;
}

static bool load_property(struct parser *p, struct bytes name)
{
    return load_column(p, name, name, COLUMN_FIELD);
}

static bool parse_load(struct parser *p)
{
    struct cmd_args list = {0};
    if (p->shape != &p->plan->documents)
        return search_fail(p->search, "ERR LOAD cannot follow GROUPBY");
    p->has_load = true;
    if (take(p, "*")) return p->loads_all = true;
    if (!take_list(p, "LOAD", &list)) return false;
    for (uint32_t i = 0; i < list.count; i++) {
        struct bytes source = without_at(list.v[i]), name = source;
        if (i + 1 < list.count && bytes_equal_nocase(list.v[i + 1], "AS")) {
            if ((i += 2) == list.count) return fail_arguments(p, "LOAD");
            name = list.v[i];
        }
        if (!load_column(p, name, source, COLUMN_FIELD)) return false;
    }
    return true;
}

/* Finds the source of a column of the documents. The query must be parsed, because it names the
 * distances. Fields of the schema need no LOAD, and neither do any hash fields after LOAD *. */
static bool open_column(struct parser *p, struct column *c)
{
    struct search *s = p->search;
    if (c->origin != COLUMN_IMPLIED && c->origin != COLUMN_FIELD) return true;
    if (bytes_equal(c->source, BYTES("__key"))) {
        c->origin = COLUMN_KEY;
    } else if (s->needs_scores && bytes_equal(c->source, BYTES("__score"))) {
        c->origin = COLUMN_SCORE;
    } else {
        if (!search_field_open(s, c->source, &c->field)) return false;
        if (c->origin == COLUMN_IMPLIED && c->field.field < 0 && c->field.distance < 0 &&
            !(p->loads_all && !s->schema->on_json))
            return fail_unknown(p, c->name);
        c->origin = COLUMN_FIELD;
    }
    c->early |= c->origin != COLUMN_FIELD || c->field.distance >= 0;
    s->needs_records |= c->early && c->origin == COLUMN_FIELD && c->field.field >= 0;
    return true;
}

static bool open_columns(struct parser *p)
{
    struct search *s = p->search;
    struct row_shape *shape = &p->plan->documents;
    if (p->plan->is_hybrid && !p->has_load && !load_property(p, BYTES("__key"))) return false;
    for (uint32_t i = 0; i < s->distance_count; i++)
        if (s->distance_name[i].size && !load_property(p, s->distance_name[i])) return false;
    if (s->needs_scores && !p->omits_score && !load_property(p, BYTES("__score"))) return false;
    if (p->loads_all && !load_column(p, BYTES("*"), BYTES("*"), COLUMN_ALL)) return false;
    for (uint32_t i = 0; i < shape->count; i++)
        if (!open_column(p, row_column(shape, i))) return false;
    return true;
}

/* ---- stages ---- */

static struct stage *append_stage(struct parser *p, enum stage_kind kind)
{
    struct aggregate_plan *plan = p->plan;
    struct stage *stage = cell_arena_alloc(&plan->arena, sizeof *stage);
    if (!stage) return NULL;
    *stage = (struct stage){.kind = (uint8_t)kind, .shape = p->shape, .limit = NO_LIMIT};
    if (!p->collected) plan->boundary = plan->stage_count;
    return plan->stage[plan->stage_count++] = stage;
}

static struct stage *add_stage(struct parser *p, enum stage_kind kind)
{
    if (p->plan->stage_count < AGGREGATE_STAGES_MAX) return append_stage(p, kind);
    search_fail_with(p->search, FAILURE_LIMIT, "ERR a command may have at most %d steps",
                     AGGREGATE_STAGES_MAX);
    return NULL;
}

static bool parse_expression(struct parser *p, enum stage_kind kind, const char *option)
{
    struct stage *stage = add_stage(p, kind);
    struct bytes text = {0};
    if (!stage || !take_any(p, option, &text)) return false;
    stage->expression = expression_parse(p->search, &p->plan->arena, text, use_column, p);
    if (!stage->expression || kind == STAGE_FILTER) return stage->expression;
    if (take(p, "AS") && !take_any(p, "AS", &text)) return false;
    struct column *c = get_column(p, p->shape, text, COLUMN_COMPUTED, &stage->column);
    if (c) c->early |= !p->collected; /* A later load would overwrite the result. */
    return c;
}

static bool take_direction(const struct cmd_args *list, uint32_t i, bool *descending)
{
    *descending = i < list->count && bytes_equal_nocase(list->v[i], "DESC");
    return *descending || (i < list->count && bytes_equal_nocase(list->v[i], "ASC"));
}

static bool parse_keys(struct parser *p, const char *option, struct stage *stage)
{
    struct cmd_args list = {0};
    if (!take_list(p, option, &list)) return false;
    if (list.count > 2 * AGGREGATE_COLUMNS_MAX) return fail_arguments(p, option);
    if (!(stage->key = cell_arena_alloc(&p->plan->arena, list.count * sizeof *stage->key)))
        return false;
    for (uint32_t i = 0; i < list.count; i++) {
        struct aggregate_key *key = &stage->key[stage->key_count++];
        if (!use_column(p, list.v[i], &key->column)) return false;
        if (stage->kind == STAGE_SORT) i += take_direction(&list, i + 1, &key->descending);
    }
    return true;
}

/* As in RediSearch, a LIMIT directly before a SORTBY applies to the sorted rows. */
static bool parse_sort(struct parser *p)
{
    struct aggregate_plan *plan = p->plan;
    struct stage *stage = plan->stage_count ? plan->stage[plan->stage_count - 1] : NULL;
    if (stage && stage->kind == STAGE_SORT && !stage->key_count)
        p->collected = plan->boundary < plan->stage_count - 1;
    else if (!(stage = add_stage(p, STAGE_SORT)))
        return false;
    uint64_t max = 0;
    if (!parse_keys(p, "SORTBY", stage)) return false;
    if (!stage->key_count) return fail_arguments(p, "SORTBY");
    if (take(p, "MAX") && !take_number(p, "MAX", p->search->limit_max, &max)) return false;
    stage->has_max = max > 0;
    if (max || !stage->has_limit) stage->limit = max ? max : SORT_LIMIT_DEFAULT;
    return p->collected = true;
}

/* A LIMIT replaces the limit of the preceding SORTBY. After a FILTER it is a stage of its own, and
 * only removes that SORTBY's default limit. */
static bool parse_limit(struct parser *p)
{
    struct aggregate_plan *plan = p->plan;
    uint32_t i = plan->stage_count;
    bool filtered = false;
    for (; i && plan->stage[i - 1]->kind < STAGE_SORT; i--)
        filtered |= plan->stage[i - 1]->kind == STAGE_FILTER;
    struct stage *stage = i ? plan->stage[i - 1] : NULL;
    if (stage && (stage->kind != STAGE_SORT || stage->has_limit)) stage = NULL;
    if (stage && !stage->has_max) stage->limit = NO_LIMIT;
    if ((!stage || filtered) && !(stage = add_stage(p, STAGE_SORT))) return false;
    stage->has_limit = p->collected = true;
    return take_number(p, "LIMIT", p->search->limit_max, &stage->offset) &&
           take_number(p, "LIMIT", INT64_MAX, &stage->limit);
}

static bool take_sample_size(struct reducer *r, const struct cmd_args *list)
{
    int64_t size = 0;
    bool valid = list->count == 2 && bytes_to_i64(list->v[1], &size);
    r->sample_size = (uint64_t)size;
    return valid && r->sample_size <= GROUPING_SAMPLE_MAX;
}

static bool parse_reducer_arguments(struct parser *p, struct reducer *r,
                                    const struct cmd_args *list)
{
    uint32_t count = r->kind != REDUCE_COUNT;
    if (r->kind == REDUCE_QUANTILE && list->count >= 2 &&
        term_parse_number(list->v[1], &r->quantile) && r->quantile >= 0 && r->quantile <= 1)
        count = list->count == 3 ? 3 : 2; /* The third is a resolution, but the result is exact. */
    else if (r->kind == REDUCE_QUANTILE)
        count = UINT32_MAX;
    if (r->kind == REDUCE_RANDOM_SAMPLE) count = take_sample_size(r, list) ? 2 : UINT32_MAX;
    r->has_order =
        r->kind == REDUCE_FIRST_VALUE && list->count >= 3 && bytes_equal_nocase(list->v[1], "BY");
    if (r->has_order) count = 3 + take_direction(list, 3, &r->order.descending);
    if (list->count != count)
        return search_fail(p->search, "ERR Bad arguments for the reducer %s",
                           reducer_names[r->kind]);
    return (!count || use_column(p, list->v[0], &r->column)) &&
           (!r->has_order || use_column(p, list->v[2], &r->order.column));
}

/* Builds the name that RediSearch gives to a reducer without AS. */
static bool generate_alias(struct parser *p, const struct reducer *r, const struct cmd_args *list,
                           struct bytes *alias)
{
    struct buf *b = &p->plan->encoded;
    buf_clear(b);
    buf_printf(b, "__generated_alias%s", reducer_names[r->kind]);
    for (uint32_t i = 0; i < list->count && cell_reserve(p->search->view, b, list->v[i].size + 1);
         i++) {
        struct bytes word = without_at(list->v[i]);
        if (i) buf_u8(b, ',');
        for (size_t k = 0; k < word.size; k++) buf_u8(b, bytes_lower(word.data[k]));
    }
    return cell_arena_copy(&p->plan->arena, buf_bytes(b), alias);
}

static bool add_result(struct parser *p, struct stage *stage, struct bytes name)
{
    uint32_t count = stage->result.count, index;
    if (!get_column(p, &stage->result, name, COLUMN_COMPUTED, &index)) return false;
    return index == count || search_fail(p->search, "ERR Property `%.*s` specified more than once",
                                         SEARCH_SHOWN(name));
}

static bool parse_reducer(struct parser *p, struct stage *stage, struct buf *reducers)
{
    struct reducer r = {0};
    struct bytes name = {0};
    struct cmd_args list = {0};
    if (!take_any(p, "REDUCE", &name)) return false;
    while (r.kind < REDUCER_KINDS && !bytes_equal_nocase(name, reducer_names[r.kind])) r.kind++;
    if (r.kind == REDUCER_KINDS)
        return search_fail(p->search, "ERR Unknown or unsupported reducer '%.*s'",
                           SEARCH_SHOWN(name));
    if (!take_list(p, "REDUCE", &list) || !parse_reducer_arguments(p, &r, &list)) return false;
    buf_append(reducers, &r, sizeof r);
    return (take(p, "AS") ? take_any(p, "AS", &name) : generate_alias(p, &r, &list, &name)) &&
           add_result(p, stage, name);
}

static bool parse_group(struct parser *p)
{
    struct stage *stage = add_stage(p, STAGE_GROUP);
    if (!stage || !parse_keys(p, "GROUPBY", stage)) return false;
    for (uint32_t i = 0; i < stage->key_count; i++)
        if (!add_result(p, stage, row_column(p->shape, stage->key[i].column)->name)) return false;
    struct buf reducers = {0};
    struct bytes copy = {0};
    bool valid = true;
    while (valid && take(p, "REDUCE")) valid = parse_reducer(p, stage, &reducers);
    valid = valid && cell_arena_copy(&p->plan->arena, buf_bytes(&reducers), &copy);
    buf_deinit(&reducers);
    stage->grouping = (struct grouping){stage->key,
                                        (const struct reducer *)copy.data,
                                        stage->key_count,
                                        (uint32_t)(copy.size / sizeof(struct reducer)),
                                        {p->search->view}};
    p->shape = &stage->result;
    p->collected = true;
    return valid;
}

/* The client's node uses the numbers (ext/search/node/cursors.h). */
static bool parse_cursor(struct parser *p)
{
    uint64_t number;
    p->plan->has_cursor = true;
    while (take(p, "COUNT") || take(p, "MAXIDLE"))
        if (!take_number(p, "WITHCURSOR", INT64_MAX, &number)) return false;
    return true;
}

static bool parse_aggregate_option(struct parser *p)
{
    if (take(p, "ADDSCORES")) return p->search->needs_scores = true;
    if (take(p, "WITHCOUNT") || take(p, "WITHOUTCOUNT")) return true;
    if (take(p, "WITHCURSOR")) return parse_cursor(p);
    return search_parse_option(p->search, &p->at);
}

/* NOSORT permits any order, and so also that of the scores. */
static bool parse_hybrid_option(struct parser *p)
{
    struct bytes name = p->search->args.v[p->at];
    if (take(p, "NOSORT")) return true;
    if (bytes_equal_nocase(name, "PARAMS") || bytes_equal_nocase(name, "TIMEOUT") ||
        bytes_equal_nocase(name, "DIALECT"))
        return search_parse_option(p->search, &p->at);
    return search_fail_unknown(p->search, p->at);
}

static bool parse_step(struct parser *p)
{
    if (take(p, "LOAD")) return parse_load(p);
    if (take(p, "APPLY")) return parse_expression(p, STAGE_APPLY, "APPLY");
    if (take(p, "FILTER")) return parse_expression(p, STAGE_FILTER, "FILTER");
    if (take(p, "GROUPBY")) return parse_group(p);
    if (take(p, "SORTBY")) return parse_sort(p);
    if (take(p, "LIMIT")) return parse_limit(p);
    return p->plan->is_hybrid ? parse_hybrid_option(p) : parse_aggregate_option(p);
}

static bool parse_steps(struct parser *p)
{
    struct search *s = p->plan->search = p->search;
    p->plan->arena.view = p->plan->scratch.view = s->view;
    while (p->at < s->args.count)
        if (!view_work(s->view, 200) || !parse_step(p)) return false;
    return true;
}

/* Ends the plan with a sort. Unless a step has limited the rows, it passes on `limit` of them. */
static bool finish_plan(struct parser *p, uint64_t limit)
{
    struct aggregate_plan *plan = p->plan;
    bool sorted = plan->stage_count && plan->stage[plan->stage_count - 1]->kind == STAGE_SORT;
    if (!open_columns(p) || (!sorted && !append_stage(p, STAGE_SORT))) return false;
    for (uint32_t i = 0; i < plan->stage_count; i++) {
        struct row_shape *shape = plan->stage[i]->shape;
        if (plan->stage[i]->has_limit || plan->stage[i]->has_max) limit = NO_LIMIT;
        if (!shape->row)
            shape->row = cell_arena_alloc(&plan->arena, shape->count * sizeof *shape->row);
    }
    if (!sorted) plan->stage[plan->stage_count - 1]->limit = limit;
    return !p->search->view->missed;
}

bool aggregate_parse(struct search *s, struct aggregate_plan *plan)
{
    struct parser p = {.search = s, .plan = plan, .at = 3, .shape = &plan->documents};
    return parse_steps(&p) && search_check_scorer(s, false) &&
           search_parse_query(s, s->args.v[2]) && finish_plan(&p, NO_LIMIT);
}

bool aggregate_parse_hybrid(struct search *s, struct aggregate_plan *plan, uint32_t at,
                            const struct bytes *score_names, uint32_t score_count)
{
    struct parser p = {.search = s, .plan = plan, .at = at, .shape = &plan->documents};
    plan->is_hybrid = s->needs_scores = true;
    s->dialect = 2;
    if (!parse_steps(&p) || !search_parse_query(s, BYTES("*"))) return false;
    for (; s->distance_count < score_count; s->distance_count++)
        s->distance_name[s->distance_count] = score_names[s->distance_count];
    p.omits_score = p.has_load || score_names[score_count - 1].size;
    return finish_plan(&p, SORT_LIMIT_DEFAULT);
}
