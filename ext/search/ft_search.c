/* FT.SEARCH (redis.io/commands/ft.search), as a `struct search_ops`. Each group keeps its best
 * offset + limit hits, and the coordinator merges them in the same order.
 *
 * An answer is the number of hits (varint), and for each kept hit its key and order (blobs), its
 * score:8, and its contents (blob). The contents are the name and the value of each field, as
 * blobs. */
#include "ext/search/search.h"

#include "base/mem.h"
#include "ext/search/highlight.h"
#include "ext/search/record.h"

#include <math.h>
#include <stdlib.h>

#define RETURN_MAX    1024
#define LIMIT_DEFAULT 10
/* No reply is larger, so the view refuses before more is loaded in vain. */
#define LOADED_BYTES_MAX (64u << 20)
#define ROW_NS           100

struct row {
    struct search_hit hit; /* without its record */
    /* Rows sort by these bytes, and then by key. They are empty if the value is missing. */
    struct bytes order;
    struct bytes contents; /* at the coordinator */
    uint8_t *memory;       /* in a group: the key and the order */
};

struct column {
    struct bytes source, name;
    struct search_field field;
};

struct ft_search {
    bool no_content, with_scores, with_sort_keys, descending;
    uint64_t offset, limit;
    struct column sort; /* without SORTBY, its name is empty */
    bool returns_all;   /* there is no RETURN */
    struct buf columns;
    struct highlight highlight;

    uint64_t total;
    double score_unit; /* at the coordinator: the divisor of all scores */
    size_t loaded_bytes;
    struct buf rows;
    bool is_full; /* the first offset + limit rows are sorted, and no worse one is needed */
    struct buf order, value, highlighted, contents;
    struct search *search;
};

static size_t column_count(const struct ft_search *f)
{
    return f->columns.size / sizeof(struct column);
}

static struct column *column_at(const struct ft_search *f, size_t i)
{
    return (struct column *)f->columns.data + i;
}

static bool has_column(const struct ft_search *f, struct bytes name)
{
    for (size_t i = 0; i < column_count(f); i++)
        if (bytes_equal(column_at(f, i)->name, name)) return true;
    return false;
}

/* ---- arguments ---- */

static void add_column(struct ft_search *f, struct bytes source, struct bytes name)
{
    struct column c = {source, name};
    if (!has_column(f, name)) buf_append(&f->columns, &c, sizeof c);
}

static bool parse_return(struct search *s, struct ft_search *f, uint32_t *at)
{
    struct cmd_args list;
    if (!search_parse_list(s, at, "RETURN", &list)) return false;
    f->returns_all = false;
    for (uint32_t i = 0; i < list.count; i++) {
        struct bytes source = list.v[i];
        if (i + 1 < list.count && bytes_equal_nocase(list.v[i + 1], "as") && (i += 2) == list.count)
            return search_fail(s, "ERR RETURN needs a name after AS");
        if (column_count(f) == RETURN_MAX)
            return search_fail_with(s, FAILURE_LIMIT, "ERR RETURN may have at most %d fields",
                                    RETURN_MAX);
        if (!view_work(s->view, column_count(f) * (5 + list.v[i].size / 16))) return false;
        add_column(f, source, list.v[i]);
    }
    return true;
}

static bool parse_sort(struct search *s, struct ft_search *f, uint32_t *at)
{
    if (f->sort.name.size) return search_fail(s, "ERR SORTBY may be given only once");
    struct bytes name = *at < s->args.count ? s->args.v[(*at)++] : BYTES("");
    if (bytes_starts_with(name, "@")) name = bytes_of(name.data + 1, name.size - 1);
    if (!name.size) return search_fail(s, "ERR SORTBY needs the name of a field");
    f->sort.name = name;
    if (*at == s->args.count) return true;
    f->descending = bytes_equal_nocase(s->args.v[*at], "desc");
    *at += f->descending || bytes_equal_nocase(s->args.v[*at], "asc");
    return true;
}

static bool parse_argument(struct search *s, struct ft_search *f, uint32_t *at)
{
    struct bytes name = s->args.v[(*at)++];
    if (bytes_equal_nocase(name, "nocontent")) return f->no_content = true;
    if (bytes_equal_nocase(name, "withscores")) return f->with_scores = true;
    if (bytes_equal_nocase(name, "withsortkeys")) return f->with_sort_keys = true;
    if (bytes_equal_nocase(name, "return")) return parse_return(s, f, at);
    if (bytes_equal_nocase(name, "sortby")) return parse_sort(s, f, at);
    if (bytes_equal_nocase(name, "highlight")) return highlight_parse_marks(s, at, &f->highlight);
    if (bytes_equal_nocase(name, "summarize")) return highlight_parse_summary(s, at, &f->highlight);
    if (bytes_equal_nocase(name, "withcount") || bytes_equal_nocase(name, "withoutcount"))
        return true; /* the total is always exact */
    if (bytes_equal_nocase(name, "limit"))
        return search_parse_count(s, at, "LIMIT", s->limit_max, &f->offset) &&
               search_parse_count(s, at, "LIMIT", s->limit_max, &f->limit);
    --*at;
    return search_parse_option(s, at);
}

/* Without RETURN, the distances and the field of SORTBY precede the document. */
static bool open_columns(struct search *s, struct ft_search *f)
{
    const struct search_field *sort = &f->sort.field;
    if (f->sort.name.size && !search_field_open(s, f->sort.name, &f->sort.field)) return false;
    if (f->sort.name.size && sort->distance < 0 &&
        (sort->field < 0 || s->schema->field[sort->field].type == FIELD_VECTOR))
        return search_fail(s,
                           "ERR Property `%.*s` not loaded nor in schema; SORTBY needs a field "
                           "of the index that is not a vector, or a distance",
                           SEARCH_SHOWN(f->sort.name));
    for (uint32_t i = 0; f->returns_all && i < s->distance_count; i++)
        if (s->distance_name[i].size) add_column(f, s->distance_name[i], s->distance_name[i]);
    if (f->returns_all && f->sort.name.size) add_column(f, f->sort.name, f->sort.name);
    for (size_t i = 0; i < column_count(f); i++)
        if (!search_field_open(s, column_at(f, i)->source, &column_at(f, i)->field)) return false;
    return true;
}

static bool parse(struct search *s, void *state)
{
    struct ft_search *f = state;
    *f = (struct ft_search){.limit = LIMIT_DEFAULT, .returns_all = true, .search = s};
    for (uint32_t at = 3; at < s->args.count;)
        if (!parse_argument(s, f, &at)) return false;
    if (!search_parse_query(s, s->args.v[2]) || !open_columns(s, f) ||
        !highlight_check_fields(s, &f->highlight))
        return false;
    f->no_content |= !f->returns_all && !column_count(f);

    bool by_score = !f->sort.name.size && s->knn_distance < 0;
    s->page_size = f->limit;
    s->page_end = f->limit ? f->offset + f->limit : 0;
    s->has_contents = !f->no_content && f->limit;
    s->needs_scores = f->limit && (f->with_scores || by_score);
    if (!search_check_scorer(s, by_score)) return false;
    s->scores_only_order = !f->with_scores;
    s->orders_by_key = !f->limit || (by_score && !s->scores_differ);
    s->descending = f->descending;
    if (!f->sort.name.size || f->sort.field.distance >= 0 || !f->limit) return true;
    const struct schema_field *sorted = &s->schema->field[f->sort.field.field];
    s->needs_records = true;
    if (sorted->type == FIELD_NUMERIC && !sorted->no_index) s->sort_field = f->sort.field.field;
    return true;
}

/* ---- the best rows ---- */

static size_t row_count(const struct ft_search *f)
{
    return f->rows.size / sizeof(struct row);
}

static struct row *row_at(const struct ft_search *f, size_t i)
{
    return (struct row *)f->rows.data + i;
}

static size_t row_bytes(const struct row *r)
{
    return 2 * sizeof *r + r->hit.key.size + r->order.size;
}

static int compare_rows(const void *left, const void *right, void *state)
{
    const struct row *a = left, *b = right;
    if (!a->order.size != !b->order.size) return a->order.size ? -1 : 1;
    int order = ((struct ft_search *)state)->descending ? bytes_compare(b->order, a->order)
                                                        : bytes_compare(a->order, b->order);
    return order ? order : bytes_compare(a->hit.key, b->hit.key);
}

static void truncate_rows(struct ft_search *f, size_t count)
{
    for (; row_count(f) > count; f->rows.size -= sizeof(struct row)) {
        struct row *r = row_at(f, row_count(f) - 1);
        view_frees(f->search->view, row_bytes(r));
        mem_free(r->memory);
    }
    f->is_full = count && row_count(f) == count;
}

static bool sort_rows(struct search *s, struct ft_search *f)
{
    if (!view_sorts(s->view, row_count(f))) return false;
    if (row_count(f)) qsort_r(f->rows.data, row_count(f), sizeof(struct row), compare_rows, f);
    truncate_rows(f, s->page_end);
    return true;
}

/* Keeps the row if it may belong to the best ones. Copies its key and order if `copies` is set. */
static bool offer(struct search *s, struct ft_search *f, struct row r, bool copies)
{
    if (!view_work(s->view, ROW_NS + r.order.size / 8)) return false;
    if (f->is_full && compare_rows(&r, row_at(f, s->page_end - 1), f) > 0) return true;
    if (!view_allocates(s->view, row_bytes(&r))) return false;
    if (copies) {
        struct buf copy = {mem_alloc(r.hit.key.size + r.order.size + 1), 0, SIZE_MAX};
        buf_append_bytes(&copy, r.hit.key), buf_append_bytes(&copy, r.order);
        r.hit.key.data = r.memory = copy.data;
        r.order.data = copy.data + r.hit.key.size;
    }
    buf_append(&f->rows, &r, sizeof r);
    return row_count(f) < 2 * s->page_end + 16 || sort_rows(s, f);
}

static void deinit(void *state)
{
    struct ft_search *f = state;
    truncate_rows(f, 0);
    buf_deinit(&f->columns), buf_deinit(&f->rows);
    buf_deinit(&f->order), buf_deinit(&f->value), buf_deinit(&f->contents);
    buf_deinit(&f->highlighted);
}

/* ---- in a group ---- */

/* Without SORTBY, the nearest hit comes first for KNN, and otherwise the best score. */
static void build_order(struct search *s, struct ft_search *f, const struct search_hit *hit)
{
    int distance = f->sort.name.size ? f->sort.field.distance : s->knn_distance;
    double number = distance >= 0 ? hit->distance[distance] : -hit->score;
    struct term term;
    buf_clear(&f->order);
    buf_u8(&f->order, 0); /* distinguishes an empty string from a missing value */
    if (f->sort.name.size && distance < 0) {
        uint8_t field = (uint8_t)f->sort.field.field;
        if (!record_sort_key(hit->record, s->schema, field, s->view, hit->key, &f->order))
            buf_clear(&f->order);
    } else if (isnan(number)) {
        buf_clear(&f->order);
    } else {
        term_of_number(number, &term);
        buf_append_bytes(&f->order, term_bytes(&term));
    }
}

static bool visit(struct search *s, void *state, const struct search_hit *hit)
{
    struct ft_search *f = state;
    f->total++;
    if (!s->page_end) return true;
    build_order(s, f, hit);
    struct row r = {*hit, buf_bytes(&f->order)};
    r.hit.record = (struct bytes){0};
    return offer(s, f, r, true);
}

static bool may_keep(struct search *s, void *state, const struct search_hit *bound,
                     struct bytes sort_term)
{
    struct ft_search *f = state;
    if (!s->page_end) return false;
    if (f->sort.name.size && !sort_term.size) return true;
    if (!f->is_full && (row_count(f) < s->page_end || !sort_rows(s, f))) return true;
    if (sort_term.size) {
        buf_clear(&f->order);
        buf_u8(&f->order, 0);
        buf_append_bytes(&f->order, sort_term);
    } else {
        build_order(s, f, bound);
    }
    return compare_rows(&(struct row){*bound, buf_bytes(&f->order)}, row_at(f, s->page_end - 1),
                        f) < 0;
}

/* `field` is the number of the schema's field that has the value, or -1. */
static bool put_field(struct ft_search *f, int field, struct bytes name, struct bytes value)
{
    if (!highlight_apply(f->search, &f->highlight, field, &value, &f->highlighted)) return false;
    size_t size = name.size + value.size + 8;
    struct view *v = f->search->view;
    f->loaded_bytes += size;
    if (f->loaded_bytes > LOADED_BYTES_MAX && v->reply)
        (void)view_reply_reserve(v, v->reply, f->loaded_bytes);
    if (!view_allocates(v, size) || !view_work(v, size / 4)) return false;
    buf_blob(&f->contents, name), buf_blob(&f->contents, value);
    return true;
}

static bool put_other_field(void *state, struct bytes name, struct bytes value)
{
    struct ft_search *f = state;
    const struct schema *schema = f->search->schema;
    bool highlights = (f->highlight.marks || f->highlight.summarizes) && !schema->on_json;
    int field = highlights ? (int)schema->field_count - 1 : -1;
    while (field >= 0 && (schema->field[field].type != FIELD_TEXT ||
                          !bytes_equal(schema->field[field].source, name)))
        field--;
    return has_column(f, name) || put_field(f, field, name, value);
}

static bool load_contents(struct search *s, struct ft_search *f, const struct search_hit *hit)
{
    for (size_t i = 0; i < column_count(f); i++) {
        const struct column *c = column_at(f, i);
        bool found;
        buf_clear(&f->value);
        if (!search_load(s, hit, &c->field, NULL, &f->value, &found)) return false;
        if (found && !put_field(f, c->field.field, c->name, buf_bytes(&f->value))) return false;
    }
    return !f->returns_all || search_load_all(s, hit->key, put_other_field, f);
}

static bool flush(struct search *s, void *state, struct buf *answer)
{
    struct ft_search *f = state;
    if (!sort_rows(s, f)) return false;
    buf_varint(answer, f->total + s->unvisited);
    for (size_t i = 0; i < row_count(f); i++) {
        const struct row *r = row_at(f, i);
        buf_clear(&f->contents);
        search_forget_documents(s);
        if (s->has_contents && !s->defers_contents && !load_contents(s, f, &r->hit)) return false;
        buf_blob(answer, r->hit.key), buf_blob(answer, r->order);
        search_put_double(answer, r->hit.score);
        buf_blob(answer, buf_bytes(&f->contents));
    }
    f->total = 0;
    truncate_rows(f, 0);
    return true;
}

/* ---- at the coordinator ---- */

/* Returns the number of fields in a row's contents, or -1 if they are malformed. */
static int64_t count_fields(struct bytes contents)
{
    struct reader in = reader_of(contents);
    int64_t count = 0;
    for (; reader_remaining(&in) && !in.bad; count++)
        (void)reader_blob(&in), (void)reader_blob(&in);
    return in.bad ? -1 : count;
}

static bool merge(struct search *s, void *state, struct bytes answer)
{
    struct ft_search *f = state;
    struct reader in = reader_of(answer);
    f->total += reader_bounded(&in, (uint64_t)1 << 48);
    while (reader_remaining(&in) && !in.bad) {
        struct row r = {.hit.key = reader_blob(&in)};
        r.order = reader_blob(&in);
        r.hit.score = search_read_double(&in);
        r.contents = reader_blob(&in);
        if (!view_work(s->view, r.contents.size / 4)) return false;
        if (count_fields(r.contents) < 0) return search_fail_malformed(s);
        if (!offer(s, f, r, false)) return false;
    }
    return !in.bad || search_fail_malformed(s);
}

static bool sort_merged_rows(struct search *s, struct ft_search *f)
{
    if (!sort_rows(s, f)) return false;
    double best = row_count(f) ? row_at(f, 0)->hit.score : 0;
    f->score_unit = s->scorer == SCORER_BM25_NORM && best > 0 ? best : 1;
    return true;
}

/* Replaces the rows with those of the page, and their contents. */
static bool reload_page(struct search *s, struct ft_search *f)
{
    uint64_t total = f->total, count = row_count(f) - f->offset;
    buf_clear(&f->value);
    for (size_t i = f->offset; i < row_count(f); i++) buf_blob(&f->value, row_at(f, i)->hit.key);
    truncate_rows(f, 0);
    if (!view_allocates(s->view, 3 * f->value.size) || !search_reload(s, buf_bytes(&f->value)) ||
        !sort_rows(s, f))
        return false;
    f->total = total;
    f->offset = 0;
    if (row_count(f) != count) search_retry_after_expiry(s);
    return !s->view->missed;
}

bool ft_search_rank(struct search *s, void *state, struct search_ranking *out)
{
    struct ft_search *f = state;
    if (!sort_merged_rows(s, f) || !view_allocates(s->view, row_count(f) * sizeof *out->hit))
        return false;
    out->hit = mem_alloc((row_count(f) + 1) * sizeof *out->hit);
    for (out->count = 0; out->count < row_count(f); out->count++) {
        const struct row *r = row_at(f, out->count);
        if (r->order.size != 1 + sizeof(double)) return search_fail_malformed(s);
        double number = term_number(bytes_of(r->order.data + 1, sizeof(double)));
        out->hit[out->count] =
            (struct keyed){r->hit.key, s->knn_distance < 0 ? r->hit.score / f->score_unit : number};
    }
    return true;
}

static void reply_sort_key(struct search *s, struct ft_search *f, const struct row *r,
                           struct reply *out)
{
    char digits[BYTES_DOUBLE_MAX];
    const struct search_field *sort = &f->sort.field;
    if (!f->sort.name.size || !r->order.size) return reply_nil(out);
    struct bytes value = bytes_of(r->order.data + 1, r->order.size - 1);
    bool numeric = value.size == sizeof(double) &&
                   (sort->distance >= 0 || s->schema->field[sort->field].type == FIELD_NUMERIC);
    if (numeric) value = bytes_of(digits, bytes_put_double(digits, term_number(value)));
    buf_clear(&f->value);
    buf_u8(&f->value, numeric ? '#' : '$');
    buf_append_bytes(&f->value, value);
    reply_bulk(out, buf_bytes(&f->value));
}

/* Writes the name of the next member of a RESP3 map. RESP2 has only the values. */
static void reply_member(struct reply *out, const char *name)
{
    if (out->version == 3) reply_simple(out, name);
}

static void reply_row(struct search *s, struct ft_search *f, const struct row *r, struct reply *out)
{
    if (out->version == 3) reply_map(out, 2u + f->with_scores + f->with_sort_keys + !f->no_content);
    reply_member(out, "id"), reply_bulk(out, r->hit.key);
    if (f->with_scores) reply_member(out, "score"), reply_double(out, r->hit.score / f->score_unit);
    if (f->with_sort_keys) reply_member(out, "sortkey"), reply_sort_key(s, f, r, out);
    if (!f->no_content) {
        reply_member(out, "extra_attributes"), reply_map(out, (size_t)count_fields(r->contents));
        for (struct reader in = reader_of(r->contents); reader_remaining(&in);)
            reply_bulk(out, reader_blob(&in));
    }
    if (out->version == 3) reply_member(out, "values"), reply_array(out, 0);
}

static bool reply(struct search *s, void *state, struct reply *out)
{
    struct ft_search *f = state;
    if (!sort_merged_rows(s, f)) return false;
    if (s->defers_contents && row_count(f) > f->offset && !reload_page(s, f)) return false;
    size_t count = row_count(f) > f->offset ? row_count(f) - f->offset : 0;
    if (!view_work(s->view, count * 5 * ROW_NS)) return false;
    if (out->version == 3) {
        reply_map(out, 5);
        reply_member(out, "attributes"), reply_array(out, 0);
        reply_member(out, "format"), reply_simple(out, "STRING");
        reply_member(out, "results"), reply_array(out, count);
    } else {
        reply_array(out, 1 + count * (1u + f->with_scores + f->with_sort_keys + !f->no_content));
        reply_i64(out, (int64_t)f->total);
    }
    for (size_t i = 0; i < count; i++) reply_row(s, f, row_at(f, f->offset + i), out);
    if (out->version == 3) {
        reply_member(out, "total_results"), reply_i64(out, (int64_t)f->total);
        reply_member(out, "warning"), reply_array(out, 0);
    }
    return true;
}

const struct search_ops search_ops_search = {
    sizeof(struct ft_search), parse, visit, flush, merge, reply, deinit, may_keep};

void ft_search(struct view *v, const struct cmd_args *a, struct reply *out)
{
    search_run(v, a, out, SEARCH_FT_SEARCH);
}
