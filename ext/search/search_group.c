/* One group's answers to the requests of a search (search_run.h, group_search.h). */
#include "ext/search/group_search.h"

#include "base/mem.h"
#include "redis/command/scan.h"
#include "ext/search/catalog_access.h"
#include "ext/search/vector.h"

/* A group with at most this many documents counts words at once, although writers wait for that. */
#define ALWAYS_COUNTED_MAX 128
#define FEW_POSTINGS       64 /* read for a bound on the hits */

static bool has_stopped(struct group_search *g)
{
    return group_search_has_stopped(g);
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

/* ---- opening ---- */

static bool add_covered(void *ctx, uint64_t cursor, const struct object *o)
{
    struct group_search *g = ctx;
    (void)cursor;
    return !schema_covers(g->schema, o->key) || doc_set_add(g->view, &g->unindexed, o->key, 0);
}

/* The keys in `changed` belong to the coordinator's answer. */
static bool open_documents(struct group_search *g, const struct doc_set *changed)
{
    struct view *v = g->view;
    struct catalog catalog;
    struct catalog_entry entry;
    if (!catalog_read_local(v, &catalog)) return false;
    if (catalog_find_id(&catalog, g->run.request.index_id, &entry))
        return rows_open(&g->rows, v, g->schema, entry.id) &&
               rows_list_unindexed(&g->rows, changed, &g->stale, &g->unindexed);
    (void)scan_slots(v, scan_slot_cursor(v->slot_lo), v->slot_hi, add_covered, g);
    if (!doc_set_seal(v, &g->unindexed)) return false;
    doc_set_remove(&g->unindexed, changed);
    return true;
}

static bool open_group(struct group_search *g, struct bytes request, bool overlay)
{
    struct search_request *q = &g->run.request;
    struct search *s = &g->run.search;
    struct doc_set changed = {0};
    if (!decode_request(request, q)) return search_fail_malformed(s);
    if (!view_work(g->view, 5000 + q->definition.size * 20)) return false;
    s->schema = g->schema = schema_parse(q->definition, &g->run.error);
    g->rows = (struct index_rows){g->view, g->schema};
    g->matcher = (struct matcher){s, g->view, g->schema, &g->run.query};
    g->postings = (struct postings){&g->rows, &g->matcher, &g->stale};
    if (!g->schema || (q->args.size && !(decode_args(s, q->args) && search_run_parse(&g->run))))
        return false;
    for (const struct query_node *n = g->run.query.allocated; n; n = n->allocated_before)
        g->needs_terms[n->field] |= n->kind == QUERY_TERMS;
    if (q->args.size && s->terms_field >= 0) g->needs_terms[s->terms_field] = true;
    if (overlay) return doc_set_read(g->view, &g->unindexed, q->changed);
    bool opened = doc_set_read(g->view, &changed, q->changed) && open_documents(g, &changed);
    doc_set_deinit(g->view, &changed);
    return opened;
}

static void close_group(struct group_search *g)
{
    search_run_deinit(&g->run);
    postings_deinit(&g->postings);
    rows_close(&g->rows);
    if (g->matcher.view) matcher_deinit(&g->matcher);
    doc_set_deinit(g->view, &g->stale);
    doc_set_deinit(g->view, &g->unindexed);
    doc_set_deinit(g->view, &g->keys);
    record_parts_deinit(&g->parts);
    mem_free(g->statistics);
    mem_free(g->run.search.args.v);
    if (g->schema) schema_free(g->schema);
}

/* ---- SCATTER_COUNTS ---- */

static void count_unindexed(struct group_search *g, uint64_t *having)
{
    struct bytes record;
    for (size_t i = 0; i < g->unindexed.count; i++) {
        if (!group_search_get_record(g, g->unindexed.item[i].key, &record)) return;
        if (!record.size) continue;
        g->rows.counts.documents++;
        g->rows.counts.words += record_length(record);
        if (!view_work(g->view, g->run.query.node_count * (20 + record.size / 2))) return;
        for (const struct query_node *n = g->run.query.allocated; n; n = n->allocated_before)
            if (n->kind == QUERY_WORD && n->index != QUERY_UNSCORED)
                having[n->index] += match_has_posting(n, record);
    }
}

static void count_words(struct group_search *g, uint64_t *having)
{
    bool weighted = !(g->run.request.flags & SEARCH_UNWEIGHTED);
    for (struct query_node *n = g->run.query.allocated; n && weighted && !has_stopped(g);
         n = n->allocated_before)
        if (n->kind == QUERY_WORD && n->index != QUERY_UNSCORED)
            (void)postings_count_word(&g->postings, n, &having[n->index]);
    if (group_search_discount_stale(g)) count_unindexed(g, having);
}

/* Returns an upper bound on the hits at any time, or SEARCH_SEVERAL if there may be more than one.
 */
static uint8_t bound_hits(struct group_search *g)
{
    struct bytes record;
    uint8_t hits = 0;
    if (!(g->run.request.flags & SEARCH_MAY_SKIP_WORDS) || g->run.query.vector_count ||
        g->unindexed.count || !group_search_list_candidates(g, FEW_POSTINGS, &g->keys))
        return SEARCH_SEVERAL;
    for (size_t i = 0; i < g->keys.count && hits < SEARCH_SEVERAL; i++) {
        struct bytes key = g->keys.item[i].key;
        if (!group_search_get_record(g, key, &record) || !record.size ||
            !rows_attach_terms(&g->rows, key, g->needs_terms, &record))
            continue;
        if (record_expire_ms(record) >= 0 || match_record(&g->matcher, key, record)) hits++;
    }
    return hits;
}

/* Unless the words are counted, the number of documents is only an estimate. */
static void answer_counts(struct group_search *g, bool may_skip, struct buf *answer)
{
    const struct query *q = &g->run.query;
    const struct index_counts *counts = &g->rows.counts;
    uint64_t *having = mem_zalloc((q->word_count + 1) * sizeof *having);
    bool is_long = counts->deferred || (counts->documents > ALWAYS_COUNTED_MAX &&
                                        !(g->run.request.flags & SEARCH_UNWEIGHTED));
    uint8_t hits = bound_hits(g);
    bool skips = may_skip && q->word_count && is_long;
    bool counts_words = q->word_count && !counts->slots_pending && !skips;
    if (counts_words) count_words(g, having);
    buf_varint(answer, counts->slots_pending);
    buf_varint(answer, counts->documents + (counts_words ? 0 : g->unindexed.count));
    buf_varint(answer, counts->words);
    buf_varint(answer, hits);
    buf_varint(answer, skips);
    for (uint32_t i = 0; i < q->word_count; i++) buf_varint(answer, having[i]);
    mem_free(having);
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

static bool examine_key(struct group_search *g, struct bytes key, struct search_hit *hit)
{
    struct bytes record;
    return (!g->restricted || doc_set_find(&g->keys, key)) &&
           group_search_get_record(g, key, &record) && group_search_examine(g, key, record, hit);
}

static bool accepts_neighbour(void *ctx, struct bytes key)
{
    return examine_key(((struct neighbours *)ctx)->group, key, &(struct search_hit){0});
}

/* A KNN clause finds only matching documents, and a range finds all within its radius. Unless
 * `keys` is NULL, no other document with stored rows can match. */
static bool find_neighbours(struct group_search *g, const struct query_vector *clause,
                            const struct doc_set *keys, struct doc_set *out)
{
    struct neighbours n = {g, out};
    struct vector_query q = {.field = clause->field,
                             .vector = clause->vector,
                             .k = clause->k,
                             .radius = clause->radius,
                             .shortlist = clause->shortlist,
                             .keys = keys,
                             .stale = &g->stale,
                             .unindexed = &g->unindexed,
                             .accepts = clause == g->run.query.knn ? accepts_neighbour : NULL,
                             .found = add_neighbour,
                             .ctx = &n};
    if (!has_stopped(g) && clause->k) (void)vector_search(&g->rows, &q);
    return !has_stopped(g) && doc_set_seal(g->view, out);
}

/* Evaluates each VECTOR_RANGE, but only for the candidates of a rare clause if there is one. */
static bool find_ranges(struct group_search *g)
{
    const struct query *q = &g->run.query;
    struct doc_set rare = {0};
    uint32_t ranges = q->vector_count - !!q->knn;
    uint64_t rare_max = FEW_POSTINGS + g->rows.counts.documents / 8;
    if (!ranges) return true;
    if (rare_max > g->view->memory_max / 1024) rare_max = g->view->memory_max / 1024;
    const struct doc_set *keys = g->restricted                                      ? &g->keys
                                 : group_search_list_candidates(g, rare_max, &rare) ? &rare
                                                                                    : NULL;
    for (uint32_t i = 0; i < ranges && !has_stopped(g); i++)
        (void)find_neighbours(g, &q->vector[i], keys, &g->matcher.in_range[i]);
    doc_set_deinit(g->view, &rare);
    g->matcher.knows_ranges = true;
    return !has_stopped(g);
}

/* Replaces the answer that begins at `start` with the run's error. */
static void put_error(struct search_run *r, struct buf *answer, size_t start)
{
    buf_truncate(answer, start);
    buf_u8(answer, search_run_failure(r));
    buf_append_bytes(answer, buf_bytes(&r->error));
    buf_clear(&r->error);
    r->failure = FAILURE_NONE;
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
    struct doc_set matches = {0}, nearest = {0};
    SCOPED_BUF part = {0};
    struct search_hit hit;
    const struct doc_set *keys = g->restricted                            ? &g->keys
                                 : group_search_list_matches(g, &matches) ? &matches
                                                                          : NULL;
    (void)find_neighbours(g, r->query.knn, keys, &nearest);
    doc_set_deinit(g->view, &matches);
    for (size_t i = 0; i < nearest.count && !has_stopped(g); i++) {
        const struct keyed *n = &nearest.item[i];
        if (!examine_key(g, n->key, &hit)) continue;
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

static bool restrict_to_given_keys(struct group_search *g)
{
    const struct search_run *r = &g->run;
    g->restricted = r->request.flags & SEARCH_RELOADS || r->in_keys.count;
    if (r->request.flags & SEARCH_RELOADS)
        return doc_set_read(g->view, &g->keys, r->request.reloaded);
    for (uint32_t i = 0; i < r->in_keys.count; i++)
        if (!doc_set_add(g->view, &g->keys, r->in_keys.v[i], 0)) break;
    return doc_set_seal(g->view, &g->keys);
}

static void answer_search(struct group_search *g, struct buf *answer)
{
    struct search_run *r = &g->run;
    if (!r->ops || g->rows.counts.slots_pending) return (void)search_fail_malformed(&r->search);
    if (!decode_statistics(g) || !restrict_to_given_keys(g) || !find_ranges(g)) return;
    if (r->query.knn) return answer_nearest(g, answer);
    bool omits_total = r->request.flags & SEARCH_OMITS_TOTAL;
    if (omits_total ? group_search_visit_best(g) : group_search_visit_matches(g))
        (void)r->ops->flush(&r->search, r->state, answer);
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
