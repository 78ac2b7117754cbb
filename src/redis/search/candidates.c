/* The index keeps no statistics of terms. The planner therefore counts each clause's postings up to
 * a cap, and raises the cap until some plan stays below it. */
#include "redis/search/candidates.h"

#include "base/hash.h"

#define CAP_FIRST  64
#define CAP_GROWTH 8
/* A candidate costs about as much as this many records in a scan. */
#define SCANNED_PER_CANDIDATE 8
#define CANDIDATE_BYTES       1024 /* the working memory that must be free for each one */
#define SEEK_NS               5000
#define MAP_ENTRY_BYTES       64

struct planner {
    struct index_rows *rows;
    const struct matcher *matcher;
    bool has_ranges;
    struct doc_set *out;
};

static bool each_posting(struct index_rows *r, const struct query_node *n, rows_each *each,
                         void *ctx)
{
    uint64_t anchors = 1 + (uint64_t)(r->view->slot_hi - r->view->slot_lo - 1) / ROWS_ANCHOR_SLOTS;
    return view_work(r->view, anchors * SEEK_NS) &&
           rows_each_posting(r, n->field, n->lo, n->hi, each, ctx);
}

/* ---- choosing clauses ---- */

/* Returns true if every match of the node has one of its postings. */
static bool has_postings(const struct planner *p, const struct query_node *n)
{
    if (!view_work(p->rows->view, 10)) return false;
    if (n->kind == QUERY_VECTOR) return p->has_ranges;
    if (n->kind == QUERY_TERMS) return !n->pattern.size;
    if (n->kind != QUERY_AND && n->kind != QUERY_OR)
        return n->kind == QUERY_WORD || n->kind == QUERY_GEO;
    for (const struct query_node *c = n->child; c; c = c->next)
        if (has_postings(p, c) == (n->kind == QUERY_AND)) return n->kind == QUERY_AND;
    return n->kind == QUERY_OR;
}

struct probe {
    struct view *view;
    uint64_t count, cap;
    struct buf *keys; /* may be NULL */
};

static bool count_posting(void *ctx, struct bytes key, struct bytes value)
{
    struct probe *probe = ctx;
    (void)value;
    if (probe->keys && view_allocates(probe->view, 2 * key.size)) buf_blob(probe->keys, key);
    return ++probe->count < probe->cap && !probe->view->missed;
}

/* A short probe keeps its keys, which saves a second seek in each anchor. */
static uint64_t count_terms(struct planner *p, struct query_node *n, uint64_t cap)
{
    struct probe probe = {p->matcher->view, 0, cap, cap <= CAP_FIRST ? &n->keys : NULL};
    if (n->counted || n->postings >= cap) return n->postings;
    bool done = each_posting(p->rows, n, count_posting, &probe) && !probe.view->missed;
    n->counted = done && probe.count < cap;
    if (!n->counted) buf_deinit(&n->keys);
    return n->postings = done ? probe.count : cap;
}

/* Returns the number of postings that the best plan for the node reads, or at least `cap` if it is
 * not below that. */
static uint64_t count_postings(struct planner *p, struct query_node *n, uint64_t cap)
{
    if (n->kind == QUERY_TERMS) return count_terms(p, n, cap);
    if (n->kind == QUERY_VECTOR) return p->matcher->in_range[n->index].count;
    uint64_t count = n->kind == QUERY_AND ? cap : 0;
    for (struct query_node *c = n->child; c; c = c->next) {
        if (n->kind != QUERY_AND) {
            if (count < cap) count += count_postings(p, c, cap - count);
        } else if (count > 0 && has_postings(p, c)) {
            uint64_t own = count_postings(p, c, count);
            if (own < count) count = own, n->rarest = c;
        }
    }
    return count;
}

/* ---- collecting keys ---- */

static bool add_candidate(void *ctx, struct bytes key, struct bytes value)
{
    struct planner *p = ctx;
    (void)value;
    return doc_set_add(p->matcher->view, p->out, key, 0);
}

static void collect(struct planner *p, const struct query_node *n)
{
    if (n->kind == QUERY_AND) return collect(p, n->rarest);
    for (const struct query_node *c = n->child; c; c = c->next) collect(p, c);
    for (struct reader r = reader_of(buf_bytes(&n->keys)); reader_remaining(&r);)
        (void)add_candidate(p, reader_blob(&r), (struct bytes){0});
    if (n->postings && !n->keys.size) (void)each_posting(p->rows, n, add_candidate, p);
    if (n->kind != QUERY_VECTOR) return;
    const struct doc_set *near = &p->matcher->in_range[n->index];
    for (size_t i = 0; i < near->count; i++)
        if (!add_candidate(p, near->item[i].key, (struct bytes){0})) break;
}

bool candidates_find(struct index_rows *r, const struct matcher *m, enum candidates_mode mode,
                     struct doc_set *out)
{
    struct planner p = {r, m, mode == CANDIDATES_WITH_RANGES, out};
    struct view *v = m->view;
    if (!has_postings(&p, m->query->root) || v->missed) return false;
    uint64_t cap_max = mode == CANDIDATES_FEW ? 0 : r->counts.documents / SCANNED_PER_CANDIDATE;
    if (cap_max > v->memory_max / CANDIDATE_BYTES) cap_max = v->memory_max / CANDIDATE_BYTES;
    for (uint64_t cap = CAP_FIRST; count_postings(&p, m->query->root, cap) >= cap;) {
        if (cap >= cap_max || r->view->missed || v->missed) return false;
        cap = cap * CAP_GROWTH < cap_max ? cap * CAP_GROWTH : cap_max;
    }
    collect(&p, m->query->root);
    return doc_set_seal(v, out) && !r->view->missed;
}

/* ---- document frequencies ---- */

struct distinct {
    struct view *view;
    struct map hashes; /* of keys; a collision only changes a score slightly */
};

static bool add_distinct(void *ctx, struct bytes key, struct bytes value)
{
    struct distinct *d = ctx;
    size_t before = d->hashes.count;
    (void)value;
    map_put(&d->hashes, hash64(key, 0), d);
    return view_allocates(d->view, (d->hashes.count - before) * MAP_ENTRY_BYTES);
}

bool candidates_count(struct index_rows *r, const struct query_node *word, uint64_t *count)
{
    struct distinct d = {r->view};
    const struct query_node *first = word->child;
    if (first && !first->next && first->form != QUERY_PREFIX) { /* one posting per document */
        struct probe probe = {r->view, 0, UINT64_MAX};
        bool done = each_posting(r, first, count_posting, &probe);
        return *count = probe.count, done;
    }
    for (const struct query_node *n = first; n && each_posting(r, n, add_distinct, &d);)
        n = n->next;
    *count = d.hashes.count;
    view_frees(r->view, d.hashes.count * MAP_ENTRY_BYTES);
    map_deinit(&d.hashes);
    return !r->view->missed;
}
