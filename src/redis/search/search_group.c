/* One group's answers to the requests of a search (search_run.h).
 *
 * The group normally reads its stored index rows, and leaves out the keys that the searching
 * transaction has written. Two cases have no stored rows, and first index their documents into a
 * temporary view: the transaction's own writes, and an index that the transaction has created. */
#include "redis/search/search_run.h"

#include "base/mem.h"
#include "redis/command/scan.h"
#include "redis/encoding/fields.h"
#include "redis/search/candidates.h"
#include "redis/search/catalog.h"
#include "redis/search/vector.h"
#include "ring/slot.h"

#include <math.h>

/* A group with at most this many documents counts words at once, although writers wait for that. */
#define ALWAYS_COUNTED_MAX 128

struct group_search {
    struct search_run run;
    struct view *view;
    struct schema *schema;
    struct index_rows rows;
    struct view *temporary; /* NULL if the rows are stored */
    struct doc_set changed; /* the keys to leave out */
    struct record_parts parts;
    struct matcher matcher;
    double *statistics;
    /* Unless `narrowed` is false, only these keys can match. */
    struct doc_set candidates;
    bool narrowed;
    uint64_t visited, hidden;
};

static bool has_stopped(struct group_search *g)
{
    if (g->temporary && g->temporary->refused) view_refuse(g->view, g->temporary->refused);
    return g->run.error.size || !search_work(&g->run.search, 0);
}

/* ---- requests ---- */

void search_request_encode(const struct search_request *q, struct buf *out)
{
    buf_u8(out, q->command);
    buf_u8(out, q->flags);
    buf_u32(out, q->index_id);
    buf_blob(out, q->definition);
    buf_blob(out, q->args);
    buf_blob(out, q->changed);
    buf_blob(out, q->statistics);
    buf_blob(out, q->reloaded);
}

static bool decode_request(struct bytes request, struct search_request *q)
{
    struct reader r = reader_of(request);
    q->command = reader_u8(&r);
    q->flags = reader_u8(&r);
    q->index_id = reader_u32(&r);
    q->definition = reader_blob(&r);
    q->args = reader_blob(&r);
    q->changed = reader_blob(&r);
    q->statistics = reader_blob(&r);
    q->reloaded = reader_blob(&r);
    return !r.bad && !reader_remaining(&r);
}

static bool decode_args(struct search *s, struct bytes blobs)
{
    struct reader r = reader_of(blobs);
    for (; reader_remaining(&r) && !r.bad; s->args.count++) (void)reader_blob(&r);
    if (r.bad) return search_fail_malformed(s);
    if (!view_allocates(s->view, s->args.count * sizeof *s->args.v)) return false;
    s->args.v = mem_alloc(s->args.count * sizeof *s->args.v);
    r = reader_of(blobs);
    for (uint32_t i = 0; i < s->args.count; i++) s->args.v[i] = reader_blob(&r);
    return true;
}

static bool decode_statistics(struct group_search *g)
{
    struct reader r = reader_of(g->run.request.statistics);
    size_t count = 1 + (size_t)g->run.query.word_count;
    if (!search_run_counts_words(&g->run)) return true;
    if (reader_remaining(&r) != count * sizeof(double))
        return search_fail_malformed(&g->run.search);
    g->statistics = mem_alloc(count * sizeof(double));
    for (size_t i = 0; i < count; i++) g->statistics[i] = search_read_double(&r);
    g->matcher.average_length = g->statistics[0];
    g->matcher.idf = g->statistics + 1;
    return true;
}

/* ---- temporary rows ---- */

static enum view_result get_nothing(void *ctx, struct bytes key, struct bytes *value)
{
    (void)ctx;
    (void)key;
    (void)value;
    return VIEW_ABSENT;
}

static enum view_result range_of_nothing(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                         view_each *each, void *each_ctx)
{
    (void)ctx;
    (void)lo;
    (void)hi;
    (void)reverse;
    (void)each;
    (void)each_ctx;
    return VIEW_ABSENT;
}

static bool index_temporarily(void *ctx, uint64_t cursor, const struct object *o)
{
    struct group_search *g = ctx;
    struct view *t = g->temporary;
    size_t size = t->effects.size;
    uint64_t work = t->work;
    (void)cursor;
    if (!schema_covers(g->schema, o->key) ||
        record_build(g->view, g->schema, o, 0, &g->parts) != RECORD_BUILT)
        return !g->view->missed;
    (void)rows_update(&g->rows, o->key, &g->parts);
    return view_allocates(g->view, 4 * (t->effects.size - size)) &&
           view_work(g->view, t->work - work) && !has_stopped(g);
}

/* Indexes the changed keys if `overlay` is set, and otherwise all keys of the group. */
static bool open_temporary_rows(struct group_search *g, bool overlay)
{
    struct view *v = g->view, *t = g->temporary = mem_alloc(sizeof *t);
    struct object o;
    view_init(t);
    view_begin(t, &(struct view_source){get_nothing, range_of_nothing, NULL}, v->now_ms, 0, 0, 0,
               SLOT_COUNT);
    t->colocation = v->colocation;
    (void)rows_open(&g->rows, t, g->schema, g->run.request.index_id);
    if (!overlay)
        (void)scan_slots(v, scan_slot_cursor(v->slot_lo), v->slot_hi, index_temporarily, g);
    for (size_t i = 0; overlay && i < g->changed.count; i++)
        if (object_get_stored(v, 0, g->changed.item[i].key, &o) == OBJECT_OK)
            (void)index_temporarily(g, 0, &o);
    if (overlay) doc_set_deinit(v, &g->changed);
    if (has_stopped(g)) return false;
    rows_close(&g->rows);
    (void)rows_open(&g->rows, t, g->schema, g->run.request.index_id);
    g->rows.counts.slots_pending = 0;
    t->work = v->work;
    t->work_max = v->work_max;
    t->memory_max = v->memory_max;
    return true;
}

static bool open_group(struct group_search *g, struct bytes request, bool overlay)
{
    struct search_request *q = &g->run.request;
    struct search *s = &g->run.search;
    struct catalog catalog;
    struct catalog_entry entry;
    if (!decode_request(request, q)) return search_fail_malformed(s);
    if (!view_work(g->view, 5000 + q->definition.size * 20)) return false;
    s->schema = g->schema = schema_parse(q->definition, &g->run.error);
    g->matcher = (struct matcher){s, g->view, g->schema, &g->run.query};
    if (!g->schema || !doc_set_read(g->view, &g->changed, q->changed)) return false;
    if (q->args.size && !(decode_args(s, q->args) && search_run_parse(&g->run))) return false;
    if (!overlay && !catalog_read_local(g->view, &catalog)) return false;
    if (overlay || !catalog_find_id(&catalog, q->index_id, &entry))
        return open_temporary_rows(g, overlay);
    return rows_open(&g->rows, g->view, g->schema, q->index_id);
}

static void close_group(struct group_search *g)
{
    search_run_deinit(&g->run);
    rows_close(&g->rows);
    if (g->matcher.view) matcher_deinit(&g->matcher);
    doc_set_deinit(g->view, &g->changed);
    doc_set_deinit(g->view, &g->candidates);
    record_parts_deinit(&g->parts);
    if (g->temporary) view_deinit(g->temporary);
    mem_free(g->temporary);
    mem_free(g->statistics);
    mem_free(g->run.search.args.v);
    if (g->schema) schema_free(g->schema);
}

/* Sets *record to empty bytes if the key is not a document of this group. Returns false if the
 * search must stop. */
static bool get_record(struct group_search *g, struct bytes key, struct bytes *record)
{
    return rows_get_record(&g->rows, key, record) && view_work(g->view, 100);
}

/* ---- SCATTER_COUNTS ---- */

/* Subtracts the stored records of the changed keys from the counts. */
static bool subtract_changed(struct group_search *g, uint64_t *having)
{
    struct bytes record;
    for (size_t i = 0; i < g->changed.count && get_record(g, g->changed.item[i].key, &record);
         i++) {
        if (!record.size) continue;
        g->rows.counts.documents--;
        g->rows.counts.words -= record_length(record);
        if (!view_work(g->view, g->run.query.node_count * (20 + record.size / 2))) break;
        for (const struct query_node *n = g->run.query.allocated; n; n = n->allocated_before)
            if (n->kind == QUERY_WORD && n->index != QUERY_UNSCORED)
                having[n->index] -= match_has_posting(n, record);
    }
    return !has_stopped(g);
}

/* Returns an upper bound on the hits at any time, or SEARCH_SEVERAL if there may be more than one.
 */
static uint8_t bound_hits(struct group_search *g)
{
    struct bytes record;
    uint8_t hits = 0;
    if (!(g->run.request.flags & SEARCH_MAY_SKIP_WORDS) || g->run.query.vector_count ||
        !candidates_find(&g->rows, &g->matcher, CANDIDATES_FEW, &g->candidates))
        return SEARCH_SEVERAL;
    for (size_t i = 0; i < g->candidates.count && hits < SEARCH_SEVERAL; i++) {
        struct bytes key = g->candidates.item[i].key;
        if (!get_record(g, key, &record) || !record.size) continue;
        if (record_expire_ms(record) >= 0 || match_record(&g->matcher, key, record)) hits++;
    }
    return hits;
}

static void answer_counts(struct group_search *g, bool may_skip, struct buf *answer)
{
    const struct query *q = &g->run.query;
    const struct index_counts *counts = &g->rows.counts;
    uint64_t *having = mem_zalloc((q->word_count + 1) * sizeof *having);
    uint8_t hits = bound_hits(g);
    bool skips = may_skip && q->word_count && counts->documents > ALWAYS_COUNTED_MAX;
    if (q->word_count && !counts->slots_pending && !skips) {
        for (const struct query_node *n = q->allocated; n && !has_stopped(g);
             n = n->allocated_before)
            if (n->kind == QUERY_WORD && n->index != QUERY_UNSCORED)
                (void)candidates_count(&g->rows, n, &having[n->index]);
        if (!MUTANT(scores_count_changed_twice)) (void)subtract_changed(g, having);
    }
    buf_varint(answer, counts->slots_pending);
    buf_varint(answer, counts->documents);
    buf_varint(answer, counts->words);
    buf_varint(answer, hits);
    buf_varint(answer, skips);
    for (uint32_t i = 0; i < q->word_count; i++) buf_varint(answer, having[i]);
    mem_free(having);
}

/* ---- documents ---- */

/* Returns false if the search must not see the document. If some of its fields have expired,
 * replaces *record with one that lacks them. */
static bool is_visible(struct group_search *g, struct bytes key, struct bytes *record)
{
    struct view *v = g->view;
    struct object o;
    uint64_t fields;
    if (!record->size || (doc_set_find(&g->changed, key) && !MUTANT(search_keeps_overwritten)))
        return false;
    if (!scatter_is_expired(v, key, record_expire_ms(*record)) || MUTANT(search_shows_expired))
        return !v->missed;
    if (object_get_stored(v, 0, key, &o) != OBJECT_OK || scatter_is_expired(v, key, o.expire_ms) ||
        o.type != OBJECT_HASH || !fields_count(v, &o, &fields) || !fields ||
        record_build(v, g->schema, &o, view_expiry_ms(v), &g->parts) != RECORD_BUILT)
        return false;
    *record = buf_bytes(&g->parts.record);
    return !scatter_is_expired(v, key, record_expire_ms(*record));
}

/* Returns true if the document matches, and then fills in *hit. */
static bool examine(struct group_search *g, struct bytes key, struct bytes record,
                    struct search_hit *hit)
{
    struct matcher *m = &g->matcher;
    if (has_stopped(g) || !is_visible(g, key, &record)) return false;
    if (!match_record(m, key, record)) return false;
    if (m->undecided)
        return search_fail(
            &g->run.search,
            "ERR a pattern that begins with * cannot be compared with the key '%.*s', "
            "which has a word or tag of %d bytes or more",
            SEARCH_SHOWN(key), TERM_TEXT_MAX);
    if (g->run.query.knn && !record_has_field(record, g->run.query.knn->field)) return false;
    double score = g->run.document_scores ? 1 : m->score;
    *hit = (struct search_hit){key, record, g->schema->score > 0 ? g->schema->score * score : 0};
    memcpy(hit->distance, m->distance, sizeof hit->distance);
    return true;
}

static bool visit_record(void *ctx, struct bytes key, struct bytes record)
{
    struct group_search *g = ctx;
    struct search_hit hit;
    if (examine(g, key, record, &hit)) {
        g->visited++;
        (void)g->run.ops->visit(&g->run.search, g->run.state, &hit);
    }
    return !has_stopped(g);
}

static bool accepts_key(void *ctx, struct bytes key)
{
    struct search_hit hit;
    struct bytes record;
    return get_record(ctx, key, &record) && examine(ctx, key, record, &hit);
}

static bool count_hidden(void *ctx, struct bytes key, struct bytes value)
{
    struct group_search *g = ctx;
    (void)value;
    g->hidden += !doc_set_find(&g->changed, key) && !accepts_key(g, key);
    return !has_stopped(g);
}

/* Answers * without a scan. Only a changed or expired document can be hidden. */
static void visit_first_records(struct group_search *g)
{
    struct search *s = &g->run.search;
    struct bytes record;
    uint8_t never[8] = {0}, now[8];
    be64_put(now, (uint64_t)view_expiry_ms(g->view));
    (void)rows_each_posting(&g->rows, RECORD_EXPIRY_FIELD, bytes_of(never, 8), bytes_of(now, 8),
                            count_hidden, g);
    for (size_t i = 0; i < g->changed.count && get_record(g, g->changed.item[i].key, &record); i++)
        g->hidden += record.size > 0;
    if (s->page_end) (void)rows_first_records(&g->rows, s->page_end + g->hidden, visit_record, g);
    s->unvisited = g->rows.counts.documents - g->hidden - g->visited;
}

static void visit_matches(struct group_search *g)
{
    struct bytes record;
    /* A view that tracks lifetimes must see each expiry time. */
    if (!g->narrowed && g->run.query.root->kind == QUERY_ALL && g->run.search.orders_by_key &&
        !g->view->lifetime.tracked)
        return visit_first_records(g);
    if (!g->narrowed) return (void)rows_each_record(&g->rows, visit_record, g);
    for (size_t i = 0; i < g->candidates.count; i++) {
        struct bytes key = g->candidates.item[i].key;
        if (!get_record(g, key, &record) || !visit_record(g, key, record)) break;
    }
}

/* ---- vectors ---- */

struct neighbours {
    struct group_search *group;
    struct doc_set *set;
};

static void add_neighbour(void *ctx, struct bytes key, double distance)
{
    struct neighbours *n = ctx;
    (void)doc_set_add(n->group->view, n->set, key, distance);
}

static bool accepts_neighbour(void *ctx, struct bytes key)
{
    return accepts_key(((struct neighbours *)ctx)->group, key);
}

/* A KNN clause finds only matching documents, and a range finds all within its radius. */
static bool find_neighbours(struct group_search *g, const struct query_vector *clause,
                            struct doc_set *out)
{
    struct neighbours n = {g, out};
    SCOPED_BUF keys = {0};
    bool knn = clause == g->run.query.knn;
    for (size_t i = 0; i < g->candidates.count && !has_stopped(g); i++)
        buf_blob(&keys, g->candidates.item[i].key);
    struct vector_query q = {.field = clause->field,
                             .vector = clause->vector,
                             .k = clause->k,
                             .radius = clause->radius,
                             .shortlist = clause->shortlist,
                             .keys = g->narrowed ? &keys : NULL,
                             .accepts = knn ? accepts_neighbour : NULL,
                             .found = add_neighbour,
                             .ctx = &n};
    if (!has_stopped(g) && clause->k) (void)vector_search(&g->rows, g->view, &q);
    return !has_stopped(g) && doc_set_seal(g->view, out);
}

/* Replaces the answer that begins at `start` with the run's error. */
static void put_error(struct search_run *r, struct buf *answer, size_t start)
{
    buf_truncate(answer, start);
    buf_u8(answer, 1);
    buf_append_bytes(answer, buf_bytes(&r->error));
    buf_clear(&r->error);
}

/* An error concerns only this hit, which may not be among the nearest of all groups. */
static void answer_hit(struct search_run *r, const struct search_hit *hit, struct buf *part)
{
    buf_clear(part);
    buf_u8(part, 0);
    (void)r->ops->visit(&r->search, r->state, hit);
    if (!r->search.view->missed) (void)r->ops->flush(&r->search, r->state, part);
    if (r->error.size) put_error(r, part, 0);
}

static void answer_nearest(struct group_search *g, struct buf *answer)
{
    struct search_run *r = &g->run;
    struct doc_set nearest = {0};
    SCOPED_BUF part = {0};
    struct search_hit hit;
    struct bytes record;
    (void)find_neighbours(g, r->query.knn, &nearest);
    for (size_t i = 0; i < nearest.count && !has_stopped(g); i++) {
        const struct keyed *n = &nearest.item[i];
        if (!get_record(g, n->key, &record) || !examine(g, n->key, record, &hit)) continue;
        hit.distance[r->search.knn_distance] = n->distance;
        answer_hit(r, &hit, &part);
        if (!view_allocates(g->view, n->key.size + part.size)) break;
        search_put_double(answer, n->distance);
        buf_blob(answer, n->key);
        buf_blob(answer, buf_bytes(&part));
    }
    doc_set_deinit(g->view, &nearest);
}

/* ---- SCATTER_SEARCH ---- */

static bool narrow_to_given_keys(struct group_search *g)
{
    const struct search_run *r = &g->run;
    if (r->request.flags & SEARCH_RELOADS) {
        g->narrowed = true;
        return doc_set_read(g->view, &g->candidates, r->request.reloaded);
    }
    g->narrowed = r->in_keys.count > 0;
    for (uint32_t i = 0; i < r->in_keys.count; i++)
        if (!doc_set_add(g->view, &g->candidates, r->in_keys.v[i], 0)) break;
    return doc_set_seal(g->view, &g->candidates);
}

/* Chooses the candidates, and evaluates each VECTOR_RANGE for them. */
static bool narrow(struct group_search *g)
{
    const struct query *q = &g->run.query;
    uint32_t ranges = q->vector_count - !!q->knn;
    if (!narrow_to_given_keys(g)) return false;
    if (!g->narrowed)
        g->narrowed = candidates_find(&g->rows, &g->matcher, CANDIDATES_ANY, &g->candidates);
    for (uint32_t i = 0; i < ranges && !has_stopped(g); i++)
        (void)find_neighbours(g, &q->vector[i], &g->matcher.in_range[i]);
    if (ranges && !g->narrowed && !has_stopped(g))
        g->narrowed =
            candidates_find(&g->rows, &g->matcher, CANDIDATES_WITH_RANGES, &g->candidates);
    return !has_stopped(g);
}

static void answer_search(struct group_search *g, struct buf *answer)
{
    struct search_run *r = &g->run;
    if (!r->ops || g->rows.counts.slots_pending) return (void)search_fail_malformed(&r->search);
    if (!decode_statistics(g) || !narrow(g)) return;
    if (r->query.knn) return answer_nearest(g, answer);
    visit_matches(g);
    if (!has_stopped(g)) (void)r->ops->flush(&r->search, r->state, answer);
}

static void answer_request(struct view *v, enum scatter_kind kind, bool overlay,
                           struct bytes request, struct buf *answer)
{
    struct group_search g = {.run.search.view = v, .view = v};
    size_t start = answer->size, memory = v->memory;
    buf_u8(answer, 0);
    if (open_group(&g, request, overlay))
        kind == SCATTER_SEARCH ? answer_search(&g, answer)
                               : answer_counts(&g, kind == SCATTER_COUNTS, answer);
    if (has_stopped(&g)) put_error(&g.run, answer, start);
    close_group(&g);
    v->memory = memory; /* only the answer remains */
    (void)view_allocates(v, answer->size - start);
}

void search_answer_counts(struct view *v, struct bytes request, struct buf *answer)
{
    answer_request(v, SCATTER_COUNTS, false, request, answer);
}

void search_answer_words(struct view *v, struct bytes request, struct buf *answer)
{
    answer_request(v, SCATTER_WORDS, false, request, answer);
}

void search_answer_search(struct view *v, struct bytes request, struct buf *answer)
{
    answer_request(v, SCATTER_SEARCH, false, request, answer);
}

void search_answer_overlay(struct view *v, enum scatter_kind kind, struct bytes request,
                           struct buf *answer)
{
    answer_request(v, kind, true, request, answer);
}
