/* The coordinator of a search. It sends up to four rounds of requests to all groups. Writers wait
 * only for the first.
 *
 * 1. SCATTER_COUNTS takes the prefix lock, and returns the statistics for scores. A large group
 *    skips the counts of the query's words, because they are costly for a common word.
 * 2. SCATTER_WORDS returns the skipped counts, unless there is at most one hit to be ordered.
 * 3. SCATTER_SEARCH returns the hits.
 * 4. If most contents would be discarded, round 3 omits them, and search_reload fetches those of
 *    the chosen page.
 *
 * A command with subqueries runs rounds 1 and 2 for the first of them, round 3 for each, and round
 * 4 for the documents that it chooses. */
#include "redis/command/follow.h"
#include "ext/search/search_run.h"

#include "base/mem.h"
#include "ext/search/catalog_access.h"
#include "ext/search/match.h"
#include "shard/follow_epoch.h"
#include "ring/slot.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

/* Round 4 is used if the groups could otherwise send more than this many documents in vain. */
#define DISCARDED_MAX  2048
#define ARGS_BYTES_MAX (2u << 20) /* each group receives a copy */

/* The answers of one round. That of the transaction's own writes comes after those of the groups.
 */
struct round {
    struct scatter_parts parts;
    struct buf overlay;
};

struct coordinator {
    struct search_run run; /* first, so that search_reload can convert its address */
    struct reply *out;
    struct buf args, changed, statistics, chosen;
    struct round counts, hits, reloaded;
    uint64_t slots_pending; /* of the backfill */
    uint32_t fields_needed; /* no query uses a field with this number or a higher one */
    bool is_subquery;
};

static void round_deinit(struct round *r)
{
    scatter_parts_deinit(&r->parts);
    buf_deinit(&r->overlay);
}

static uint32_t answer_count(const struct round *r)
{
    return r->parts.count + (r->overlay.size > 0);
}

static struct bytes whole_answer_at(const struct round *r, uint32_t i)
{
    return i < r->parts.count ? r->parts.part[i].answer : buf_bytes(&r->overlay);
}

/* Fails if the answer is an error. */
static bool check_status(struct search *s, struct bytes answer)
{
    if (answer.size && answer.data[0] == 0) return true;
    if (answer.size < 2) return search_fail_malformed(s);
    enum failure why = answer.data[0] == FAILURE_LIMIT ? FAILURE_LIMIT : FAILURE_OWN;
    return search_fail_with(s, why, "%.*s", answer.size < 500 ? (int)answer.size - 1 : 500,
                            (const char *)answer.data + 1);
}

static struct bytes without_status(struct bytes answer)
{
    return bytes_of(answer.data + 1, answer.size - 1);
}

static struct bytes answer_at(const struct round *r, uint32_t i)
{
    return without_status(whole_answer_at(r, i));
}

/* The overlay comes first, because nothing may be read after the last request. */
static bool run_round(struct coordinator *c, enum scatter_kind kind, bool last, struct round *out)
{
    struct search *s = &c->run.search;
    SCOPED_BUF request = {0};
    search_request_encode(&c->run.request, &request);
    struct scatter scatter = {kind, buf_bytes(&request), s->schema->prefixes, last};
    if (c->changed.size && (kind != SCATTER_COUNTS || c->run.request.args.size))
        search_answer_overlay(s->view, kind, scatter.request, &out->overlay);
    /* After a flush in this transaction, the groups have no document that it has not written. */
    if (!s->view->missed && !(s->view->cleared_dbs & 1))
        (void)scatter_read(s->view, &scatter, &out->parts);
    for (uint32_t i = 0; i < answer_count(out) && !s->view->missed; i++)
        if (!check_status(s, whole_answer_at(out, i))) return false;
    return !s->view->missed;
}

/* ---- counts ---- */

static bool list_changed_keys(struct coordinator *c)
{
    struct search *s = &c->run.search;
    struct doc_set keys = {0};
    if (doc_set_add_changes(s->view, &keys, s->schema)) doc_set_write(&keys, &c->changed);
    doc_set_deinit(s->view, &keys);
    c->run.request.changed = buf_bytes(&c->changed);
    return view_allocates(s->view, 3 * c->changed.size);
}

struct totals {
    uint64_t slots_pending, documents, words;
    uint64_t hits, skipped; /* see SEARCH_MAY_SKIP_WORDS */
    uint64_t rows;          /* the most hits that the groups can send */
    uint64_t *having;       /* the documents of each scored word */
};

static bool sum_counts(struct coordinator *c, enum scatter_kind kind, uint32_t word_count,
                       struct totals *t)
{
    const struct query_vector *knn = c->run.query.knn;
    uint64_t rows_max = knn ? knn->k : c->run.search.page_end;
    *t = (struct totals){.having = memset(t->having, 0, word_count * sizeof *t->having)};
    round_deinit(&c->counts);
    if (!run_round(c, kind, false, &c->counts)) return false;
    for (uint32_t i = 0; i < answer_count(&c->counts); i++) {
        struct reader in = reader_of(answer_at(&c->counts, i));
        t->slots_pending += reader_bounded(&in, SLOT_COUNT);
        uint64_t documents = reader_varint(&in);
        t->documents += documents;
        t->rows += documents < rows_max ? documents : rows_max;
        t->words += reader_varint(&in);
        t->hits += reader_bounded(&in, SEARCH_SEVERAL);
        t->skipped += reader_bounded(&in, 1);
        for (uint32_t w = 0; w < word_count; w++) t->having[w] += reader_varint(&in);
        if (in.bad || reader_remaining(&in)) return search_fail_malformed(&c->run.search);
    }
    return true;
}

static void wait_for_backfill(struct coordinator *c, uint64_t slots_pending)
{
    char text[256];
    unsigned percent = slots_pending < SLOT_COUNT
                           ? (unsigned)((SLOT_COUNT - slots_pending) * 100 / SLOT_COUNT)
                           : 0;
    (void)snprintf(text, sizeof text,
                   "the index '%.*s' is still being built (%u%% done); "
                   "search again once FT.INFO shows 'indexing 0'",
                   SEARCH_SHOWN(c->run.search.schema->name), percent);
    scatter_retry(c->run.search.view, c->out, text);
}

static bool count_documents(struct coordinator *c)
{
    struct search_run *r = &c->run;
    struct search *s = &r->search;
    uint32_t word_count = search_run_counts_words(r) ? r->query.word_count : 0;
    struct totals t = {.having = mem_zalloc((word_count + 1) * sizeof *t.having)};
    if (!word_count) r->request.args = (struct bytes){0};
    /* The weight of a query's only word does not change the order. */
    uint8_t unweighted = word_count == 1 && s->scores_only_order ? SEARCH_UNWEIGHTED : 0;
    if (word_count && s->scores_only_order) r->request.flags = SEARCH_MAY_SKIP_WORDS | unweighted;
    bool done = sum_counts(c, SCATTER_COUNTS, word_count, &t);
    r->request.flags = unweighted;
    c->slots_pending = done ? t.slots_pending : 0;
    if (done && !t.slots_pending && t.skipped && t.hits >= SEARCH_SEVERAL)
        done = sum_counts(c, SCATTER_WORDS, word_count, &t);

    if (word_count)
        search_put_double(&c->statistics,
                          t.words && t.documents ? (double)t.words / (double)t.documents : 1);
    for (uint32_t w = 0; w < word_count; w++)
        search_put_double(&c->statistics, unweighted ? 1 : match_idf(t.documents, t.having[w]));
    mem_free(t.having);
    r->request.args = buf_bytes(&c->args);
    r->request.statistics = buf_bytes(&c->statistics);
    uint64_t discarded_max = s->view->at_coordinator ? DISCARDED_MAX : 0; /* else a round is free */
    s->defers_contents = s->has_contents && t.rows > s->page_size + discarded_max;
    r->request.flags = s->defers_contents ? SEARCH_DEFERS_CONTENTS : 0;
    return done && !c->slots_pending && !s->view->missed;
}

/* ---- hits ---- */

struct neighbour {
    double distance;
    struct bytes key, answer;
};

static int compare_neighbours(const void *left, const void *right)
{
    const struct neighbour *a = left, *b = right;
    if (a->distance != b->distance) return a->distance < b->distance ? -1 : 1;
    return bytes_compare(a->key, b->key);
}

static bool read_neighbours(struct search *s, struct reader in, struct buf *list)
{
    while (reader_remaining(&in)) {
        struct neighbour n = {search_read_double(&in)};
        n.key = reader_blob(&in);
        n.answer = reader_blob(&in);
        if (in.bad || isnan(n.distance)) return search_fail_malformed(s);
        if (!view_allocates(s->view, 2 * sizeof n)) return false;
        buf_append(list, &n, sizeof n);
    }
    return true;
}

static bool merge_nearest(struct search_run *r, const struct round *round)
{
    SCOPED_BUF list = {0};
    bool done = true;
    for (uint32_t i = 0; done && i < answer_count(round); i++)
        done = read_neighbours(&r->search, reader_of(answer_at(round, i)), &list);
    struct neighbour *n = (struct neighbour *)list.data;
    size_t count = list.size / sizeof *n;
    done = done && view_sorts(r->search.view, count);
    if (done && count) qsort(n, count, sizeof *n, compare_neighbours);
    for (size_t i = 0; done && i < count && i < r->query.knn->k; i++)
        done = check_status(&r->search, n[i].answer) &&
               r->ops->merge(&r->search, r->state, without_status(n[i].answer));
    return done;
}

static bool collect_hits(struct coordinator *c, struct round *round)
{
    struct search_run *r = &c->run;
    bool last = !r->search.defers_contents && !c->is_subquery;
    if (!run_round(c, SCATTER_SEARCH, last, round)) return false;
    if (r->query.knn) return merge_nearest(r, round);
    for (uint32_t i = 0; i < answer_count(round); i++)
        if (!r->ops->merge(&r->search, r->state, answer_at(round, i))) return false;
    return true;
}

bool search_reload(struct search *s, struct bytes keys)
{
    struct coordinator *c = (struct coordinator *)s;
    s->defers_contents = false;
    c->run.request.flags = SEARCH_RELOADS;
    c->run.request.reloaded = keys;
    return collect_hits(c, &c->reloaded);
}

void search_retry_after_expiry(struct search *s)
{
    scatter_retry(s->view, NULL, "documents expired during the search; search again");
}

/* ---- the command ---- */

static bool encode_args(struct coordinator *c)
{
    struct search *s = &c->run.search;
    size_t size = 0;
    for (uint32_t i = 0; i < s->args.count; i++) size += s->args.v[i].size + 4;
    if (size > ARGS_BYTES_MAX)
        return search_fail_with(s, FAILURE_LIMIT,
                                "ERR the arguments of a search exceed %u MiB; split it",
                                ARGS_BYTES_MAX >> 20);
    if (!view_allocates(s->view, 3 * size) || !view_work(s->view, size)) return false;
    for (uint32_t i = 0; i < s->args.count; i++) buf_blob(&c->args, s->args.v[i]);
    return true;
}

static bool coordinator_begin(struct coordinator *c)
{
    const struct query *q = &c->run.query;
    if (!search_run_parse(&c->run) || !encode_args(c) || !list_changed_keys(c)) return false;
    c->run.request.args = buf_bytes(&c->args);
    c->fields_needed = q->named_fields;
    for (const struct query_node *n = q->allocated; n; n = n->allocated_before)
        if (n->kind == QUERY_TERMS && n->field >= c->fields_needed)
            c->fields_needed = n->field + 1u;
    return true;
}

static void coordinator_deinit(struct coordinator *c)
{
    search_run_deinit(&c->run);
    round_deinit(&c->counts);
    round_deinit(&c->hits);
    round_deinit(&c->reloaded);
    buf_deinit(&c->args);
    buf_deinit(&c->changed);
    buf_deinit(&c->statistics);
    buf_deinit(&c->chosen);
}

/* Only the first subquery takes the lock, so that the others read the state that it has pinned. */
static bool rank_subqueries(struct coordinator *c, struct coordinator *sub,
                            struct search_ranking *ranking)
{
    uint32_t count = c->run.search.subquery_count;
    for (uint32_t i = 0; i < count; i++) {
        if (!coordinator_begin(&sub[i])) return false;
        if (sub[i].fields_needed > c->fields_needed) c->fields_needed = sub[i].fields_needed;
    }
    if (sub->run.query.knn)
        return search_fail(&c->run.search, "ERR SEARCH cannot have a KNN clause; use VSIM for it");
    bool done = count_documents(sub);
    c->slots_pending = sub->slots_pending;
    sub->run.request.flags |= SEARCH_OMITS_TOTAL;
    for (uint32_t i = 0; done && i < count; i++)
        done = collect_hits(&sub[i], &sub[i].hits) &&
               ft_search_rank(&sub[i].run.search, sub[i].run.state, &ranking[i]);
    return done;
}

static bool collect_combined_hits(struct coordinator *c)
{
    struct search_run *r = &c->run;
    struct search *s = &r->search;
    struct coordinator *sub = mem_zalloc(s->subquery_count * sizeof *sub);
    struct search_ranking ranking[SEARCH_SUBQUERIES_MAX] = {0};
    for (uint32_t i = 0; i < s->subquery_count; i++) {
        sub[i].run.search = (struct search){s->view, s->subquery[i], s->schema};
        sub[i].run.request = (struct search_request){SEARCH_FT_SEARCH, 0, r->request.index_id,
                                                     r->request.definition};
        sub[i].is_subquery = true;
    }
    bool done = rank_subqueries(c, sub, ranking) &&
                r->ops->combine(s, r->state, ranking, &c->chosen, &c->statistics);
    for (uint32_t i = 0; i < s->subquery_count; i++) {
        const struct buf *error = &sub[i].run.error;
        if (error->size)
            (void)search_fail_with(s, search_run_failure(&sub[i].run), "%.*s", (int)error->size,
                                   (const char *)error->data);
        mem_free(ranking[i].hit);
        coordinator_deinit(&sub[i]);
    }
    mem_free(sub);
    r->request.statistics = buf_bytes(&c->statistics);
    return done && search_reload(s, buf_bytes(&c->chosen));
}

static bool check_loaded(struct view *v)
{
    if (!follow_is_loading(v)) return true;
    view_refuse(v, VIEW_LOADING);
    return false;
}

/* Returns true if the index that FT.ALTER has replaced may answer instead of the one that is being
 * built. A word without a field also uses the new TEXT fields. */
static bool may_use_replaced(struct coordinator *c, const struct catalog_entry *e,
                             struct catalog_entry *replaced)
{
    struct view *v = c->run.search.view;
    struct catalog catalog;
    if (e->replaced || !catalog_read(v, &catalog) ||
        !catalog_find_replaced(&catalog, c->run.search.schema->name, replaced))
        return false;
    struct schema *old = catalog_schema(v, replaced);
    uint32_t fields = old ? old->field_count : 0;
    schema_free(old);
    return !v->missed && c->fields_needed <= fields;
}

/* `e` is borrowed from the view, so only its numbers remain valid. */
static void search_index(struct view *v, const struct cmd_args *a, struct reply *out,
                         enum search_command command, const struct catalog_entry *e)
{
    struct schema *schema = catalog_schema(v, e);
    struct coordinator c = {.run.search = {v, *a, schema}, .out = out};
    struct search_run *r = &c.run;
    struct catalog_entry replaced;
    if (!schema) return;
    r->request = (struct search_request){(uint8_t)command, 0, e->id, schema->definition};
    if (check_loaded(v) && catalog_permits(v, a, schema, CATALOG_READS, out) &&
        coordinator_begin(&c) &&
        (r->ops->combine ? collect_combined_hits(&c)
                         : count_documents(&c) && collect_hits(&c, &c.hits)))
        (void)r->ops->reply(&r->search, r->state,
                            &(struct reply){out->out, r->search.is_valkey ? 2 : out->version});
    if (r->error.size && !v->missed) reply_relay(out, search_run_failure(r), buf_bytes(&r->error));
    if (c.slots_pending && may_use_replaced(&c, e, &replaced))
        search_index(v, a, out, command, &replaced);
    else if (c.slots_pending)
        wait_for_backfill(&c, c.slots_pending);

    coordinator_deinit(&c);
    schema_free(schema);
}

void search_run(struct view *v, const struct cmd_args *a, struct reply *out,
                enum search_command command)
{
    struct catalog c;
    struct catalog_entry e;
    int shown = a->v[1].size < SCHEMA_NAME_MAX ? (int)a->v[1].size : SCHEMA_NAME_MAX;
    if (!catalog_read(v, &c)) return;
    if (catalog_find(&c, a->v[1], &e))
        search_index(v, a, out, command, &e);
    else
        reply_errorf(out, "%.*s: no such index", shown, (const char *)a->v[1].data);
}
