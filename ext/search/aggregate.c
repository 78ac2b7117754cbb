/* Runs the plan of FT.AGGREGATE (aggregate.h).
 *
 * Every row has a *rank*, which is a byte string that gives its place in the current order. A
 * document's rank is its KNN distance or hybrid score, if there is one, and its key. A bucket's
 * rank is its key cells. A sort puts its own keys before the rank, so ties are broken alike on
 * every layout.
 *
 * A flushed sort is the number of rows that it has seen (varint), and then the rank (blob) and the
 * cells (blob) of each row that it has kept. */
#include "ext/search/aggregate.h"

#include "base/mem.h"

#include <math.h>
#include <stdlib.h>

struct kept_row {
    struct bytes rank, key, cells; /* `key` is the document's, and is empty at the coordinator */
    uint8_t data[];
};

/* ---- sorting ---- */

static struct kept_row **kept_rows(const struct stage *stage)
{
    return (struct kept_row **)stage->kept.data;
}

static size_t kept_count(const struct stage *stage)
{
    return stage->kept.size / sizeof(struct kept_row *);
}

static size_t kept_bytes(struct bytes rank, struct bytes key, struct bytes cells)
{
    return sizeof(struct kept_row) + rank.size + key.size + cells.size;
}

/* Frees the rows after the first `count`. `v` is NULL once the budget no longer matters. */
static void drop_rows(struct view *v, struct stage *stage, size_t count)
{
    for (; kept_count(stage) > count; stage->kept.size -= sizeof(struct kept_row *)) {
        struct kept_row *r = kept_rows(stage)[kept_count(stage) - 1];
        if (v) view_frees(v, kept_bytes(r->rank, r->key, r->cells));
        mem_free(r);
    }
}

static int compare_rows(const void *a, const void *b)
{
    return bytes_compare((*(struct kept_row *const *)a)->rank,
                         (*(struct kept_row *const *)b)->rank);
}

/* Sorts the kept rows, and drops those beyond the limit. */
static bool trim(struct view *v, struct stage *stage)
{
    size_t count = kept_count(stage);
    if (!view_sorts(v, count)) return false;
    if (count) qsort(kept_rows(stage), count, sizeof(struct kept_row *), compare_rows);
    drop_rows(v, stage, stage->offset + stage->limit);
    stage->full = count >= stage->offset + stage->limit;
    return true;
}

static bool can_be_kept(const struct stage *stage, struct bytes rank)
{
    return stage->limit &&
           (!stage->full ||
            bytes_compare(rank, kept_rows(stage)[stage->offset + stage->limit - 1]->rank) < 0);
}

static struct bytes place(uint8_t **at, struct bytes from)
{
    if (from.size) memcpy(*at, from.data, from.size);
    *at += from.size;
    return bytes_of(*at - from.size, from.size);
}

static bool keep(struct view *v, struct stage *stage, struct bytes rank, struct bytes key,
                 struct bytes cells)
{
    size_t size = kept_bytes(rank, key, cells);
    /* Long ranks also make the comparisons of the sort slow. */
    if (!view_work(v, 100 + size / 2 + rank.size) || !view_allocates(v, size) ||
        !cell_reserve(v, &stage->kept, sizeof(struct kept_row *)))
        return false;
    struct kept_row *r = mem_alloc(size);
    uint8_t *at = r->data;
    r->rank = place(&at, rank), r->key = place(&at, key), r->cells = place(&at, cells);
    buf_append(&stage->kept, &r, sizeof r);
    return kept_count(stage) / 2 < stage->offset + stage->limit || trim(v, stage);
}

static bool encode_row(struct aggregate_plan *p, const struct row_shape *shape)
{
    buf_clear(&p->encoded);
    for (uint32_t i = 0; i < shape->count; i++)
        cell_put(p->search->view, &p->encoded, shape->row[i]);
    return !p->search->view->missed;
}

static bool decode_row(struct aggregate_plan *p, const struct row_shape *shape, struct bytes cells)
{
    struct reader r = reader_of(cells);
    if (!view_work(p->search->view, 20 + 10 * (uint64_t)shape->count + cells.size)) return false;
    for (uint32_t i = 0; i < shape->count; i++) shape->row[i] = cell_get(&r);
    return (!r.bad && !reader_remaining(&r)) || search_fail_malformed(p->search);
}

static bool sort_row(struct aggregate_plan *p, struct stage *stage, struct bytes rank,
                     struct bytes key)
{
    struct view *v = p->search->view;
    stage->seen++;
    buf_clear(&p->order);
    for (uint32_t i = 0; i < stage->key_count; i++)
        cell_put_order(v, &p->order, stage->shape->row[stage->key[i].column],
                       stage->key[i].descending);
    if (!cell_reserve(v, &p->order, rank.size)) return false;
    buf_append_bytes(&p->order, rank);
    if (!can_be_kept(stage, buf_bytes(&p->order))) return true;
    return encode_row(p, stage->shape) &&
           keep(v, stage, buf_bytes(&p->order), key, buf_bytes(&p->encoded));
}

/* Passes the current row from stage number `at` to the next stage that collects rows. */
static bool push(struct aggregate_plan *p, uint32_t at, struct bytes rank, struct bytes key)
{
    for (;; at++) {
        struct stage *stage = p->stage[at];
        struct cell *row = stage->shape->row, result;
        if (stage->kind == STAGE_SORT) return sort_row(p, stage, rank, key);
        if (stage->kind == STAGE_GROUP) return grouping_add(p->search, &stage->grouping, row, rank);
        if (!expression_evaluate(p->search, &p->scratch, stage->expression, row, &result))
            return false;
        if (stage->kind == STAGE_APPLY)
            row[stage->column] = result;
        else if (!expression_is_true(result))
            return true;
    }
}

/* ---- in each group ---- */

static bool append_field(void *ctx, struct bytes name, struct bytes value)
{
    struct aggregate_plan *p = ctx;
    const struct row_shape *shape = &p->documents;
    struct view *v = p->search->view;
    if (!view_work(v, shape->count * (5 + name.size / 16))) return false;
    for (uint32_t i = 0; i < shape->count; i++)
        if (row_column(shape, i)->origin != COLUMN_ALL &&
            bytes_equal(row_column(shape, i)->name, name))
            return true;
    cell_put(v, &p->encoded, cell_of_string(name));
    cell_put(v, &p->encoded, cell_of_string(value));
    return !v->missed;
}

static bool load_cell(struct aggregate_plan *p, const struct column *c,
                      const struct search_hit *hit, struct cell *out)
{
    struct search *s = p->search;
    bool found = true;
    buf_clear(&p->encoded);
    if (c->origin == COLUMN_KEY) {
        *out = cell_of_string(hit->key);
    } else if (c->origin == COLUMN_SCORE) {
        *out = cell_of_number(hit->score);
    } else if (c->origin == COLUMN_ALL) {
        out->type = CELL_LIST;
        return search_load_all(s, hit->key, append_field, p) &&
               cell_arena_copy(&p->scratch, buf_bytes(&p->encoded), &out->bytes);
    } else {
        double number = NAN, *exact = c->used ? &number : NULL;
        if (!search_load(s, hit, &c->field, exact, &p->encoded, &found)) return false;
        *out = (struct cell){!found          ? CELL_ABSENT
                             : isnan(number) ? CELL_STRING
                                             : CELL_NUMBER,
                             number};
        return cell_arena_copy(&p->scratch, buf_bytes(&p->encoded), &out->bytes);
    }
    return true;
}

static bool load_cells(struct aggregate_plan *p, const struct search_hit *hit, bool early)
{
    for (uint32_t i = 0; i < p->documents.count; i++) {
        const struct column *c = row_column(&p->documents, i);
        if (c->origin != COLUMN_COMPUTED && c->early == early &&
            !load_cell(p, c, hit, &p->documents.row[i]))
            return false;
    }
    return true;
}

static bool visit(struct search *s, void *state, const struct search_hit *hit)
{
    struct aggregate_plan *p = state;
    cell_arena_clear(&p->scratch);
    memset(p->documents.row, 0, p->documents.count * sizeof(struct cell));
    buf_clear(&p->rank);
    if (s->knn_distance >= 0)
        cell_put_order(s->view, &p->rank, cell_of_number(hit->distance[s->knn_distance]), false);
    if (p->is_hybrid) cell_put_order(s->view, &p->rank, cell_of_number(hit->score), true);
    if (!view_work(s->view, 5 * (uint64_t)p->documents.count) ||
        !cell_reserve(s->view, &p->rank, hit->key.size))
        return false;
    buf_append_bytes(&p->rank, hit->key);
    return load_cells(p, hit, true) && push(p, 0, buf_bytes(&p->rank), hit->key);
}

static bool flush_rows(struct aggregate_plan *p, struct stage *stage, struct buf *answer)
{
    struct view *v = p->search->view;
    if (!trim(v, stage)) return false;
    buf_varint(answer, stage->seen);
    for (size_t i = 0; i < kept_count(stage); i++) {
        const struct kept_row *r = kept_rows(stage)[i];
        cell_arena_clear(&p->scratch);
        search_forget_documents(p->search);
        if (!decode_row(p, stage->shape, r->cells) || !search_work(p->search, 0) ||
            !load_cells(p, &(struct search_hit){.key = r->key}, false) ||
            !encode_row(p, stage->shape))
            return false;
        cell_put_blob(v, answer, r->rank);
        cell_put_blob(v, answer, buf_bytes(&p->encoded));
    }
    return !v->missed;
}

static bool flush(struct search *s, void *state, struct buf *answer)
{
    struct aggregate_plan *p = state;
    struct stage *stage = p->stage[p->boundary];
    if (stage->kind == STAGE_GROUP) return grouping_flush(&stage->grouping, answer);
    bool flushed = flush_rows(p, stage, answer);
    drop_rows(s->view, stage, 0);
    stage->seen = 0, stage->full = false;
    return flushed;
}

/* ---- at the coordinator ---- */

static bool merge(struct search *s, void *state, struct bytes answer)
{
    struct aggregate_plan *p = state;
    struct stage *stage = p->stage[p->boundary];
    if (stage->kind == STAGE_GROUP) return grouping_merge(s, &stage->grouping, answer);
    struct reader r = reader_of(answer);
    stage->seen += reader_bounded(&r, UINT32_MAX);
    while (!r.bad && reader_remaining(&r)) {
        struct bytes rank = reader_blob(&r), cells = reader_blob(&r);
        if (!decode_row(p, stage->shape, cells)) return false;
        if (can_be_kept(stage, rank) && !keep(s->view, stage, rank, (struct bytes){0}, cells))
            return false;
    }
    return !r.bad || search_fail_malformed(s);
}

struct drain {
    struct aggregate_plan *plan;
    uint32_t at;
};

static bool push_bucket(void *ctx)
{
    struct drain *d = ctx;
    struct aggregate_plan *p = d->plan;
    const struct stage *stage = p->stage[d->at];
    cell_arena_clear(&p->scratch);
    buf_clear(&p->rank);
    for (uint32_t i = 0; i < stage->key_count; i++)
        cell_put_order(p->search->view, &p->rank, stage->result.row[i], false);
    for (uint32_t i = stage->key_count + stage->grouping.reducer_count; i < stage->result.count;
         i++)
        stage->result.row[i] = (struct cell){0};
    return push(p, d->at + 1, buf_bytes(&p->rank), (struct bytes){0});
}

/* Passes on all rows that stage number `at` has collected. */
static bool drain(struct aggregate_plan *p, uint32_t at)
{
    struct stage *stage = p->stage[at];
    if (stage->kind == STAGE_GROUP)
        return grouping_each(&stage->grouping, stage->result.row, push_bucket,
                             &(struct drain){p, at});
    if (!trim(p->search->view, stage)) return false;
    for (size_t i = stage->offset; i < kept_count(stage); i++) {
        const struct kept_row *r = kept_rows(stage)[i];
        cell_arena_clear(&p->scratch);
        if (!decode_row(p, stage->shape, r->cells) || !push(p, at + 1, r->rank, r->key))
            return false;
    }
    drop_rows(p->search->view, stage, 0);
    return true;
}

static size_t item_count(struct cell list)
{
    struct reader items = reader_of(list.bytes);
    size_t count = 0;
    for (struct cell item; cell_next(&items, &item);) count++;
    return count;
}

/* Writes a cell, or up to `count` items of a list without the header of an array. */
static void reply_cell(struct aggregate_plan *p, struct reply *out, struct cell c, size_t count)
{
    struct reader items = reader_of(c.bytes);
    if (c.type == CELL_LIST) {
        for (struct cell item; count-- && cell_next(&items, &item);) reply_cell(p, out, item, 0);
    } else if (c.type == CELL_NUMBER && view_work(p->search->view, 200)) {
        buf_clear(&p->encoded);
        search_print_number(&p->encoded, c.number);
        reply_bulk(out, buf_bytes(&p->encoded));
    } else if (c.type == CELL_STRING) {
        reply_bulk(out, c.bytes);
    } else {
        reply_nil(out);
    }
}

static void reply_properties(struct aggregate_plan *p, struct reply *out,
                             const struct row_shape *shape)
{
    size_t pairs = 0;
    for (uint32_t i = 0; i < shape->count; i++) {
        struct cell c = shape->row[i];
        pairs += row_column(shape, i)->origin == COLUMN_ALL && c.type == CELL_LIST
                     ? item_count(c) / 2
                     : c.type != CELL_ABSENT;
    }
    reply_map(out, pairs);
    for (uint32_t i = 0; i < shape->count; i++) {
        struct cell c = shape->row[i];
        size_t items = c.type == CELL_LIST ? item_count(c) : 0;
        if (row_column(shape, i)->origin == COLUMN_ALL && c.type == CELL_LIST) {
            reply_cell(p, out, c, items / 2 * 2);
        } else if (c.type != CELL_ABSENT) {
            reply_bulk(out, row_column(shape, i)->name);
            if (c.type == CELL_LIST) reply_array(out, items);
            reply_cell(p, out, c, items);
        }
    }
}

static void reply_rows(struct aggregate_plan *p, struct reply *out, const struct stage *stage)
{
    bool is_wrapped = out->version == 3 && !p->is_hybrid;
    for (size_t i = stage->offset; i < kept_count(stage); i++) {
        if (!decode_row(p, stage->shape, kept_rows(stage)[i]->cells)) return;
        if (is_wrapped) reply_map(out, 2), reply_simple(out, "extra_attributes");
        reply_properties(p, out, stage->shape);
        if (is_wrapped) reply_simple(out, "values"), reply_array(out, 0);
    }
}

void aggregate_reply_head(struct reply *out, size_t rows, uint64_t total)
{
    if (out->version < 3) {
        reply_array(out, rows + 1);
        return reply_i64(out, (int64_t)total);
    }
    reply_map(out, 5);
    reply_simple(out, "attributes"), reply_array(out, 0);
    reply_simple(out, "format"), reply_simple(out, "STRING");
    reply_simple(out, "results"), reply_array(out, rows);
}

void aggregate_reply_tail(struct reply *out, uint64_t total)
{
    if (out->version < 3) return;
    reply_simple(out, "total_results"), reply_i64(out, (int64_t)total);
    reply_simple(out, "warning"), reply_array(out, 0);
}

/* A command cannot read a clock, so the time that clients expect is 0. */
static void reply_hybrid(struct aggregate_plan *p, struct reply *out, const struct stage *stage,
                         size_t rows)
{
    reply_map(out, 4);
    reply_simple(out, "total_results"), reply_i64(out, (int64_t)stage->seen);
    reply_simple(out, "results"), reply_array(out, rows);
    reply_rows(p, out, stage);
    reply_simple(out, "warnings"), reply_array(out, 0);
    reply_simple(out, "execution_time"), reply_double(out, 0);
}

static bool reply(struct search *s, void *state, struct reply *out)
{
    struct aggregate_plan *p = state;
    struct stage *last = p->stage[p->stage_count - 1];
    for (uint32_t at = p->boundary; at + 1 < p->stage_count; at++)
        if (p->stage[at]->kind >= STAGE_SORT && !drain(p, at)) return false;
    if (!trim(s->view, last)) return false;
    size_t count = kept_count(last) > last->offset ? kept_count(last) - last->offset : 0;
    if (p->is_hybrid) return reply_hybrid(p, out, last, count), true;
    if (p->has_cursor) reply_array(out, 2);
    aggregate_reply_head(out, count, last->seen);
    reply_rows(p, out, last);
    aggregate_reply_tail(out, last->seen);
    if (p->has_cursor) reply_i64(out, 0);
    return true;
}

static bool parse(struct search *s, void *state)
{
    return aggregate_parse(s, state);
}

static void deinit(void *state)
{
    struct aggregate_plan *p = state;
    for (uint32_t i = 0; i < p->stage_count; i++) {
        struct stage *stage = p->stage[i];
        drop_rows(NULL, stage, 0);
        buf_deinit(&stage->kept);
        buf_deinit(&stage->result.columns);
        grouping_deinit(&stage->grouping);
    }
    buf_deinit(&p->documents.columns);
    buf_deinit(&p->rank), buf_deinit(&p->order), buf_deinit(&p->encoded);
    cell_arena_deinit(&p->arena), cell_arena_deinit(&p->scratch);
}

const struct search_ops search_ops_aggregate = {
    sizeof(struct aggregate_plan), parse, visit, flush, merge, reply, deinit};

void ft_aggregate(struct view *v, const struct cmd_args *a, struct reply *out)
{
    search_run(v, a, out, SEARCH_FT_AGGREGATE);
}
