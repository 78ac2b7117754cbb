/* Finds the matches of a search in one group (group_search.h).
 *
 * The postings of each anchor give most documents a verdict. A record is read only if the verdict
 * is unknown, or if the command needs the record of a hit that may belong to its page. */
#include "ext/search/group_search.h"

#include "redis/encoding/fields.h"

#include <math.h>

/* Looking up a record costs about as much as this many records in a scan. */
#define SCANNED_PER_LOOKUP 8
/* A numeric field is walked in order if at least one in this many of the documents is a hit. */
#define WALKED_PER_HIT 64
#define TANH_DIVISOR   4    /* RediSearch's default */
#define LISTED_MIN     512  /* matches that are always worth a list */
#define LISTED_BYTES   1024 /* the working memory that must be free for each of them */
/* A lower limit on its work means that a view can be offloaded. */
#define INLINE_NS_MAX 1000000000

bool group_search_has_stopped(struct group_search *g)
{
    return g->run.error.size || !search_work(&g->run.search, 0);
}

/* ---- single documents ---- */

static bool build_record(struct group_search *g, struct bytes key, int64_t now_ms,
                         struct bytes *record)
{
    struct object o;
    *record = (struct bytes){0};
    if (object_get_stored(g->view, 0, key, &o) != OBJECT_OK) return !g->view->missed;
    enum record_result result = record_build(g->view, g->schema, &o, now_ms, &g->parts);
    if (result == RECORD_BUILT) *record = buf_bytes(&g->parts.record);
    if (result != RECORD_TOO_LARGE) return result != RECORD_MISSED;
    return search_fail(&g->run.search,
                       "ERR the key '%.*s' is too large for this index, because its %.*s; shorten "
                       "or delete it, and search again",
                       SEARCH_SHOWN(key), (int)g->parts.error.size,
                       (const char *)g->parts.error.data);
}

bool group_search_get_record(struct group_search *g, struct bytes key, struct bytes *record)
{
    *record = (struct bytes){0};
    search_forget_documents(&g->run.search);
    if (!view_work(g->view, 100)) return false;
    if (doc_set_find(&g->unindexed, key)) return build_record(g, key, 0, record);
    return doc_set_find(&g->stale, key) || rows_get_record(&g->rows, key, record);
}

bool group_search_discount_stale(struct group_search *g)
{
    search_forget_documents(&g->run.search);
    return rows_discount(&g->rows, &g->stale);
}

/* Returns false if the search must not see the document. If some of its fields have expired,
 * replaces *record with one that lacks them. */
static bool is_visible(struct group_search *g, struct bytes key, struct bytes *record)
{
    struct view *v = g->view;
    struct object o;
    uint64_t fields;
    if (!scatter_is_expired(v, key, record_expire_ms(*record))) return !v->missed;
    if (object_get_stored(v, 0, key, &o) != OBJECT_OK || scatter_is_expired(v, key, o.expire_ms) ||
        o.type != OBJECT_HASH || !fields_count(v, &o, &fields) || !fields ||
        !build_record(g, key, view_expiry_ms(v), record) || !record->size)
        return false;
    return !scatter_is_expired(v, key, record_expire_ms(*record));
}

static struct search_hit hit_of(const struct group_search *g, struct bytes key, struct bytes record,
                                double score)
{
    enum search_scorer scorer = g->run.search.scorer;
    double own = record.size                    ? record_score(record, g->schema)
                 : g->schema->score_source.size ? 1
                                                : g->schema->score;
    struct search_hit hit = {key, record,
                             own > 0 ? own * (scorer == SCORER_DOCSCORE ? 1 : score) : 0};
    if (scorer == SCORER_BM25_TANH) hit.score = tanh(hit.score / TANH_DIVISOR);
    for (int i = 0; i < SEARCH_DISTANCES_MAX; i++) hit.distance[i] = NAN;
    return hit;
}

bool group_search_examine(struct group_search *g, struct bytes key, struct bytes record,
                          struct search_hit *hit)
{
    struct matcher *m = &g->matcher;
    if (!record.size || group_search_has_stopped(g) || !is_visible(g, key, &record) ||
        !rows_attach_terms(&g->rows, key, g->needs_terms, &record) || !match_record(m, key, record))
        return false;
    if (m->undecided)
        return search_fail(
            &g->run.search,
            "ERR a pattern that begins with * cannot be compared with the key '%.*s', "
            "which has a word or tag of %d bytes or more",
            SEARCH_SHOWN(key), TERM_TEXT_MAX);
    if (g->run.query.knn && !record_has_field(record, g->run.query.knn->field)) return false;
    *hit = hit_of(g, key, record, m->score);
    memcpy(hit->distance, m->distance, sizeof hit->distance);
    return true;
}

/* ---- passing on hits ---- */

struct visit {
    struct group_search *g;
    struct postings *table;
    struct search *search;
    struct doc_set *list; /* receives the keys instead of the command, unless it is NULL */
    uint64_t list_max;
    bool needs_records; /* of hits */
    bool matches_all;   /* every stored document that is not in the table matches */
    bool page_is_full;  /* a walk in the order of the page has passed its end */
    uint64_t handled;   /* documents that have been visited, counted or found not to match */
};

static bool continues(const struct visit *t)
{
    return !group_search_has_stopped(t->g) && (!t->list || t->list->count <= t->list_max);
}

static void pass_hit(struct visit *t, const struct search_hit *hit)
{
    struct search_run *r = &t->g->run;
    (void)(t->list ? doc_set_add(t->g->view, t->list, hit->key, 0)
                   : r->ops->visit(t->search, r->state, hit));
}

static void visit_record(struct visit *t, struct bytes key, struct bytes record)
{
    struct search_hit hit;
    if (group_search_examine(t->g, key, record, &hit)) pass_hit(t, &hit);
}

static bool visit_key(struct visit *t, struct bytes key)
{
    struct bytes record;
    if (group_search_get_record(t->g, key, &record)) visit_record(t, key, record);
    return continues(t);
}

/* Returns true if the document is visited apart from the stored rows of its anchor. */
static bool is_special(const struct group_search *g, struct bytes key)
{
    for (uint32_t i = 0; i < g->run.query.vector_count; i++)
        if (doc_set_find(&g->matcher.in_range[i], key)) return true;
    return doc_set_find(&g->stale, key);
}

static bool visit_stored(void *ctx, struct bytes key, struct bytes record)
{
    struct visit *t = ctx;
    search_forget_documents(t->search);
    if (!is_special(t->g, key)) visit_record(t, key, record);
    return continues(t);
}

static bool may_keep(const struct visit *t, struct bytes key, double score, struct bytes sort_term)
{
    const struct search_run *r = &t->g->run;
    struct search_hit bound = hit_of(t->g, key, BYTES(""), score);
    return t->list || !r->ops->may_keep || r->ops->may_keep(t->search, r->state, &bound, sort_term);
}

/* ---- the documents of the table ---- */

static void count_hit(struct visit *t, struct posted_document *d)
{
    d->verdict = MATCH_NO;
    t->search->unvisited++;
    t->handled++;
}

/* Returns true if the document needs its record. Otherwise visits or counts it, if it is a hit. */
static bool settle(struct visit *t, uint32_t number)
{
    struct posted_document *d = postings_document(t->table, number);
    if (d->verdict != MATCH_YES) return d->verdict == MATCH_UNKNOWN;
    struct bytes key = key_table_at(&t->table->keys, number);
    if (t->page_is_full || !may_keep(t, key, postings_score(t->table, number, 0), BYTES(""))) {
        count_hit(t, d);
    } else if (!t->needs_records) {
        struct search_hit hit = hit_of(t->g, key, BYTES(""), 0);
        d->verdict = MATCH_NO;
        t->handled++;
        pass_hit(t, &hit);
    }
    return d->verdict != MATCH_NO;
}

static void finish(struct visit *t, uint32_t number, struct bytes key, struct bytes record)
{
    struct posted_document *d = postings_document(t->table, number);
    bool is_hit = d->verdict == MATCH_YES && record.size;
    d->verdict = MATCH_NO;
    t->handled++;
    if (!is_hit) return visit_record(t, key, record);
    struct search_hit hit =
        hit_of(t->g, key, record, postings_score(t->table, number, record_length(record)));
    pass_hit(t, &hit);
}

static bool finish_by_lookup(struct visit *t, uint32_t number)
{
    struct bytes key = key_table_at(&t->table->keys, number), record;
    if (settle(t, number) && group_search_get_record(t->g, key, &record))
        finish(t, number, key, record);
    return continues(t);
}

static bool finish_scanned(void *ctx, struct bytes key, struct bytes record)
{
    struct visit *t = ctx;
    uint32_t number = key_table_find(&t->table->keys, key);
    search_forget_documents(t->search);
    if (number != KEY_TABLE_ABSENT) {
        if (settle(t, number)) finish(t, number, key, record);
    } else if (t->matches_all && !is_special(t->g, key)) {
        t->page_is_full = t->search->orders_by_key && !may_keep(t, key, 0, BYTES(""));
        if (t->page_is_full) return false;
        t->handled++;
        visit_record(t, key, record);
    }
    return continues(t);
}

/* A document with several numbers appears once for each, and so also at its sort key. */
static bool finish_in_order(void *ctx, const struct posting *p)
{
    struct visit *t = ctx;
    bool descends = t->search->descending;
    t->page_is_full = !may_keep(t, descends ? BYTES("") : p->key, 0, p->term);
    if (t->page_is_full) return false;
    if (!may_keep(t, p->key, 0, p->term)) return true;
    uint32_t number = t->matches_all ? postings_add(t->table, p->key, MATCH_YES)
                                     : key_table_find(&t->table->keys, p->key);
    return number == KEY_TABLE_ABSENT || finish_by_lookup(t, number);
}

struct bounds {
    struct bytes lo, hi;
};
#define ALL_NUMBERS ((struct bounds){BYTES(""), BYTES("\xff\xff")})

/* Returns bounds on the only number that a match of `n` has in the field. */
static struct bounds bounds_of(const struct query_node *n, int field)
{
    if (n->kind == QUERY_TERMS && n->field == field) return (struct bounds){n->lo, n->hi};
    if ((n->kind != QUERY_AND && n->kind != QUERY_OR) || !n->child || n->tags.size)
        return ALL_NUMBERS;
    struct bounds all = bounds_of(n->child, field);
    for (const struct query_node *c = n->child->next; c; c = c->next) {
        struct bounds own = bounds_of(c, field);
        if ((bytes_compare(own.lo, all.lo) > 0) == (n->kind == QUERY_AND)) all.lo = own.lo;
        if ((bytes_compare(own.hi, all.hi) < 0) == (n->kind == QUERY_AND)) all.hi = own.hi;
    }
    return all;
}

/* The query limits the walk, unless a document may match with one number and sort by another. */
static void walk_sort_field(struct visit *t, const struct anchor *a)
{
    uint8_t field = (uint8_t)t->search->sort_field;
    uint64_t arrays = a->counts.arrays & (ROWS_ARRAYS_KNOWN | rows_array_bit(field));
    bool is_single = !t->g->schema->on_json || arrays == ROWS_ARRAYS_KNOWN;
    struct bounds b = is_single ? bounds_of(t->g->run.query.root, field) : ALL_NUMBERS;
    (void)rows_each_posting(&t->g->rows, a, field, b.lo, b.hi, t->search->descending,
                            finish_in_order, t);
}

static uint64_t settle_all(struct visit *t)
{
    uint64_t unsettled = 0;
    for (uint32_t i = 0; i < t->table->keys.count && continues(t); i++) unsettled += settle(t, i);
    return unsettled;
}

static void finish_all_by_lookup(struct visit *t)
{
    for (uint32_t i = 0; i < t->table->keys.count && finish_by_lookup(t, i); i++) {
    }
}

static bool walks_in_order(const struct visit *t)
{
    return t->search->sort_field >= 0 && t->search->page_end && !t->list;
}

/* ---- anchors ---- */

static void visit_candidates(struct visit *t, const struct anchor *a)
{
    struct postings *p = t->table;
    if (!postings_find_candidates(p, UINT64_MAX))
        return (void)rows_each_record(&t->g->rows, a, visit_stored, t);
    for (uint32_t i = 0; t->g->matcher.knows_ranges && i < p->keys.count; i++)
        if (is_special(t->g, key_table_at(&p->keys, i)))
            postings_document(p, i)->verdict = MATCH_NO;
    if (!postings_check_candidates(p)) return;
    uint64_t unsettled = settle_all(t);
    if (walks_in_order(t) && unsettled > t->search->page_end &&
        unsettled * WALKED_PER_HIT > a->counts.documents) {
        walk_sort_field(t, a);
        unsettled = settle_all(t);
    }
    if (unsettled * SCANNED_PER_LOOKUP > a->counts.documents)
        (void)rows_each_record(&t->g->rows, a, finish_scanned, t);
    else if (unsettled)
        finish_all_by_lookup(t);
}

/* Answers * from the beginning of the page's order. Only a document with expired data can fail to
 * match. Documents that lack the sort field come last, and need a scan. */
static void visit_first(struct visit *t, const struct anchor *a)
{
    if (!postings_add_expired(t->table)) return;
    finish_all_by_lookup(t);
    if (walks_in_order(t)) walk_sort_field(t, a);
    if (!t->page_is_full && t->search->page_end)
        (void)rows_each_record(&t->g->rows, a, finish_scanned, t);
}

/* A search that will not finish on the event loop leaves it before more work is wasted. */
static void predict_work(struct view *v, uint64_t work_before, uint64_t done, uint64_t total)
{
    if (v->work_max < INLINE_NS_MAX && done * 32 > total &&
        (double)(v->work - work_before) / (double)done * (double)total > 1.25 * (double)v->work_max)
        view_refuse(v, VIEW_LONG_RUNNING);
}

static void visit_anchors(struct visit *t)
{
    struct group_search *g = t->g;
    bool covered = postings_cover_query(t->table);
    uint64_t documents = 0, work_before = g->view->work;
    for (const struct anchor *a = NULL; continues(t) && (a = rows_next_anchor(&g->rows, a));) {
        if (!a->counts.documents) continue;
        postings_begin(t->table, a);
        t->page_is_full = false;
        if (t->matches_all)
            visit_first(t, a);
        else if (covered)
            visit_candidates(t, a);
        else
            (void)rows_each_record(&g->rows, a, visit_stored, t);
        documents += a->counts.documents;
        if (!t->matches_all)
            predict_work(g->view, work_before, documents, g->rows.counts.documents);
        if (t->list && t->list->count > LISTED_MIN &&
            t->list->count * SCANNED_PER_LOOKUP > documents)
            t->list_max = 0;
    }
}

/* ---- the whole group ---- */

/* Visits each document that is within a VECTOR_RANGE and has stored rows, once. */
static void visit_ranges(struct visit *t)
{
    const struct doc_set *in_range = t->g->matcher.in_range;
    for (uint32_t i = 0; i < t->g->run.query.vector_count; i++) {
        for (size_t k = 0; k < in_range[i].count; k++) {
            struct bytes key = in_range[i].item[k].key;
            bool known = doc_set_find(&t->g->unindexed, key);
            for (uint32_t before = 0; before < i; before++)
                known |= doc_set_find(&in_range[before], key) != NULL;
            if (!known && !visit_key(t, key)) return;
        }
    }
}

bool group_search_visit_matches(struct group_search *g)
{
    struct search *s = &g->run.search;
    struct visit t = {g, &g->postings, s};
    const struct doc_set *keys = g->restricted ? &g->keys : &g->unindexed;
    for (size_t i = 0; i < keys->count && visit_key(&t, keys->item[i].key); i++) {
    }
    if (g->restricted) return continues(&t);
    t.needs_records = s->needs_records || g->matcher.idf || g->schema->score_source.size;
    t.matches_all =
        g->run.query.root->kind == QUERY_ALL && (s->orders_by_key || s->sort_field >= 0);
    visit_ranges(&t);
    visit_anchors(&t);
    if (t.matches_all && group_search_discount_stale(g))
        s->unvisited += g->rows.counts.documents - t.handled;
    return continues(&t);
}

static uint32_t count_scored_words(const struct query_node *n)
{
    uint32_t count = n->kind == QUERY_WORD && n->index != QUERY_UNSCORED;
    for (const struct query_node *c = n->child; c; c = c->next) count += count_scored_words(c);
    return count;
}

/* Returns the clause ~x of a query such as `~x filter`, if only x can add to a score. */
static struct query_node *optional_text(const struct query *q)
{
    struct query_node *n = q->root;
    if (q->vector_count || !q->word_count) return NULL;
    if (n->kind == QUERY_AND && n->slop == QUERY_ANY_SLOP && !n->in_order)
        for (n = n->child; n && n->kind != QUERY_OPTIONAL;) n = n->next;
    return n && n->kind == QUERY_OPTIONAL && count_scored_words(n) == q->word_count ? n : NULL;
}

/* redisvl makes its text optional, which would need a scan. The documents without the text have the
 * score 0, so they are needed only if the others do not fill the page. */
bool group_search_visit_best(struct group_search *g)
{
    struct query_node *text = g->matcher.idf ? optional_text(&g->run.query) : NULL;
    struct visit t = {g, &g->postings, &g->run.search};
    if (!text) return group_search_visit_matches(g);
    text->kind = QUERY_OR;
    if (!group_search_visit_matches(g)) return false;
    text->kind = QUERY_NOT;
    g->run.query.root->plan.rarest = NULL; /* a negation cannot drive a plan */
    return may_keep(&t, BYTES(""), 0, BYTES("")) ? group_search_visit_matches(g) : continues(&t);
}

bool group_search_list_matches(struct group_search *g, struct doc_set *out)
{
    struct visit t = {g, &g->postings, &g->run.search, out};
    const double *idf = g->matcher.idf;
    t.list_max = LISTED_MIN + g->rows.counts.documents / SCANNED_PER_LOOKUP;
    if (t.list_max > g->view->memory_max / LISTED_BYTES)
        t.list_max = g->view->memory_max / LISTED_BYTES;
    if (g->run.query.root->kind == QUERY_ALL) return false;
    g->matcher.idf = NULL;
    visit_ranges(&t);
    visit_anchors(&t);
    g->matcher.idf = idf;
    return continues(&t) && doc_set_seal(g->view, out);
}

bool group_search_list_candidates(struct group_search *g, uint64_t postings_max,
                                  struct doc_set *out)
{
    struct postings *p = &g->postings;
    if (!postings_cover_query(p)) return false;
    for (const struct anchor *a = NULL; (a = rows_next_anchor(&g->rows, a));) {
        if (!a->counts.documents) continue;
        postings_begin(p, a);
        if (out->count >= postings_max || !postings_find_candidates(p, postings_max - out->count))
            return false;
        for (uint32_t i = 0; i < p->keys.count; i++)
            if (postings_document(p, i)->verdict != MATCH_NO &&
                !doc_set_add(g->view, out, key_table_at(&p->keys, i), 0))
                return false;
    }
    return doc_set_seal(g->view, out);
}
