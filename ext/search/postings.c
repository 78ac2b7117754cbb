/* The index keeps no statistics of terms. The planner therefore reads each leaf up to a cap, and
 * raises the cap until some plan stays below it. A leaf continues where it has stopped. */
#include "ext/search/postings.h"

#include "base/assert.h"
#include "ext/search/fuzzy.h"

#define CAP_FIRST  16
#define CAP_GROWTH 8
#define FEW        2 /* a clause with so few postings needs no comparison with the others */
/* Reading a record, or seeking a row, costs about as much as this many postings. */
#define POSTINGS_PER_RECORD 16
/* A fuzzy word steps over this many postings before it seeks. */
#define SKIPPED_MAX 8
#define POSTING_NS  150
#define FUZZY_NS    200

/* The postings of one leaf for one document. */
struct hit {
    struct query_node *leaf;
    uint32_t frequency;
    uint32_t next; /* the number of the document's previous hit plus 1 */
};

static struct view *view_of(const struct postings *p)
{
    return p->rows->view;
}

static size_t leaf_count(const struct postings *p)
{
    return p->leaves.size / sizeof(struct query_node *);
}

static struct query_node *leaf_at(const struct postings *p, size_t i)
{
    return ((struct query_node **)(void *)p->leaves.data)[i];
}

static struct hit *hit_at(const struct postings *p, uint32_t number)
{
    return number ? (struct hit *)(void *)p->hits.data + number - 1 : NULL;
}

/* ---- the table ---- */

static bool charge(struct postings *p, size_t bytes)
{
    p->charged_bytes += bytes;
    p->overflows |= p->charged_bytes > view_of(p)->memory_max / 4 || p->charged_bytes > INT32_MAX;
    return view_allocates(view_of(p), bytes) && !p->overflows;
}

void postings_deinit(struct postings *p)
{
    if (p->charged_bytes) view_frees(view_of(p), p->charged_bytes);
    p->charged_bytes = 0;
    key_table_deinit(&p->keys);
    buf_deinit(&p->documents);
    buf_deinit(&p->hits);
    buf_deinit(&p->leaves);
}

/* A list of tags and a circle are single leaves, whose children are their ranges. */
static bool is_leaf(const struct query_node *n)
{
    return n->kind == QUERY_TERMS ? !n->pattern.size : n->kind == QUERY_GEO || n->tags.size;
}

static void rewind_leaf(struct query_node *n)
{
    n->plan.range = n->kind == QUERY_TERMS ? n : n->child;
    n->plan.postings = 0;
    n->plan.complete = n->plan.drives = false;
    buf_clear(&n->plan.resume);
}

static void list_leaves(struct postings *p, struct query_node *n)
{
    p->has_choice |= n->kind == QUERY_AND;
    if (is_leaf(n)) return buf_append(&p->leaves, &n, sizeof n);
    for (struct query_node *c = n->child; c; c = c->next) list_leaves(p, c);
}

static void clear_table(struct postings *p, const struct anchor *a)
{
    view_frees(view_of(p), p->charged_bytes);
    p->anchor = a;
    p->charged_bytes = p->documents.size = p->hits.size = 0;
    p->adds_documents = true;
    p->overflows = false;
    key_table_clear(&p->keys, view_hash_seed(view_of(p)));
}

void postings_begin(struct postings *p, const struct anchor *a)
{
    if (!p->leaves.size) list_leaves(p, p->matcher->query->root);
    for (size_t i = 0; i < leaf_count(p); i++) rewind_leaf(leaf_at(p, i));
    clear_table(p, a);
}

uint32_t postings_add(struct postings *p, struct bytes key, enum match_verdict verdict)
{
    uint32_t count = p->keys.count, number = key_table_add(&p->keys, key);
    if (number < count) return number;
    struct posted_document d = {(uint8_t)(doc_set_find(p->stale, key) ? MATCH_NO : verdict)};
    buf_append(&p->documents, &d, sizeof d);
    (void)charge(p, KEY_TABLE_ENTRY_BYTES + 2 * (key.size + sizeof d));
    return number;
}

/* Without a leaf, only adds the document. */
static void add_hit(struct postings *p, struct query_node *leaf, const struct posting *posting,
                    uint32_t frequency)
{
    uint32_t number = p->adds_documents ? postings_add(p, posting->key, MATCH_UNKNOWN)
                                        : key_table_find(&p->keys, posting->key);
    if (number == KEY_TABLE_ABSENT || !leaf) return;
    struct posted_document *d = postings_document(p, number);
    struct hit *latest = hit_at(p, d->hit);
    if (latest && latest->leaf == leaf) {
        latest->frequency += frequency;
        return;
    }
    buf_append(&p->hits, &(struct hit){leaf, frequency, d->hit}, sizeof(struct hit));
    d->hit = (uint32_t)(p->hits.size / sizeof(struct hit));
    if (posting->length && !(d->fields >> leaf->field % 64 & 1)) {
        d->fields |= 1ull << leaf->field % 64;
        d->length += posting->length;
    }
    (void)charge(p, 2 * sizeof(struct hit));
}

/* ---- reading a leaf ---- */

struct leaf_reader {
    struct postings *table;
    struct query_node *leaf;
    uint64_t cap;
    bool counts_stems; /* a posting counts even if it has no position */
    bool stopped;
    struct term skip_to; /* for a fuzzy word: no lower term matches */
    unsigned skipped;
};

static bool matches_fuzzy(struct leaf_reader *r, struct bytes term)
{
    bool is_skipped = bytes_compare(term, term_bytes(&r->skip_to)) < 0;
    r->skipped = is_skipped ? r->skipped + 1 : 0;
    return !is_skipped && view_work(view_of(r->table), FUZZY_NS) &&
           fuzzy_matches(buf_bytes(&r->leaf->fuzzy), r->leaf->distance, term, &r->skip_to);
}

static bool read_posting(void *ctx, const struct posting *posting)
{
    struct leaf_reader *r = ctx;
    struct query_node *n = r->leaf;
    uint32_t frequency =
        n->form >= QUERY_EXACT && !r->counts_stems ? posting->positions : posting->frequency;
    bool matches = n->kind == QUERY_GEO ? match_point(n, posting->term)
                   : n->fuzzy.size      ? matches_fuzzy(r, posting->term)
                                        : true;
    if (matches && frequency) add_hit(r->table, r->counts_stems ? NULL : n, posting, frequency);
    if (++n->plan.postings < r->cap && r->skipped < SKIPPED_MAX && !r->table->overflows)
        return view_work(view_of(r->table), POSTING_NS);
    buf_clear(&n->plan.resume);
    if (r->skipped) {
        buf_append_bytes(&n->plan.resume, term_bytes(&r->skip_to));
    } else {
        buf_append_bytes(&n->plan.resume, posting->term);
        buf_append_bytes(&n->plan.resume, posting->key);
        buf_u8(&n->plan.resume, 0);
    }
    r->stopped = true;
    return false;
}

/* Reads until the leaf is complete, or has had `cap` postings. Returns their number. */
static uint64_t read_leaf(struct postings *p, struct query_node *n, uint64_t cap, bool counts_stems)
{
    while (n->plan.range && n->plan.postings < cap && !p->overflows && !view_of(p)->missed) {
        const struct query_node *range = n->plan.range;
        struct leaf_reader r = {p, n, cap, counts_stems};
        struct bytes lo = n->plan.resume.size ? buf_bytes(&n->plan.resume) : range->lo;
        (void)rows_each_posting(p->rows, p->anchor, n->field, lo, range->hi, false, read_posting,
                                &r);
        if (r.stopped) continue;
        buf_clear(&n->plan.resume);
        n->plan.range = range == n ? NULL : range->next;
    }
    n->plan.complete = !n->plan.range;
    return n->plan.complete || n->plan.postings > cap ? n->plan.postings : cap;
}

/* ---- choosing the driving leaves ---- */

static bool has_postings(const struct postings *p, const struct query_node *n)
{
    if (!view_work(view_of(p), 10)) return false;
    if (n->kind == QUERY_VECTOR) return p->matcher->knows_ranges;
    if (is_leaf(n) || n->kind == QUERY_WORD) return true;
    if (n->kind != QUERY_AND && n->kind != QUERY_OR) return false;
    for (const struct query_node *c = n->child; c; c = c->next)
        if (has_postings(p, c) == (n->kind == QUERY_AND)) return n->kind == QUERY_AND;
    return n->kind == QUERY_OR;
}

bool postings_cover_query(const struct postings *p)
{
    return has_postings(p, p->matcher->query->root);
}

static uint64_t count_postings(struct postings *p, struct query_node *n, uint64_t cap);

/* Starts with the operand that was the rarest in the previous anchor. */
static uint64_t count_rarest(struct postings *p, struct query_node *n, uint64_t cap)
{
    struct query_node *first = n->plan.rarest;
    uint64_t count = first ? count_postings(p, first, cap) : cap;
    if (count > cap) count = cap;
    for (struct query_node *c = n->child; c && (count > FEW || count == cap); c = c->next) {
        if (c == first || !has_postings(p, c)) continue;
        uint64_t own = count_postings(p, c, count);
        if (own >= count) continue;
        count = own;
        n->plan.rarest = c;
    }
    return count;
}

/* Returns the number of postings that the best plan for the node reads, or at least `cap` if it is
 * not below that. */
static uint64_t count_postings(struct postings *p, struct query_node *n, uint64_t cap)
{
    if (is_leaf(n)) return read_leaf(p, n, cap, false);
    if (n->kind == QUERY_AND) return count_rarest(p, n, cap);
    uint64_t count = 0;
    for (struct query_node *c = n->child; c && count < cap; c = c->next)
        count += count_postings(p, c, cap - count);
    return count;
}

static void mark_drivers(struct query_node *n)
{
    n->plan.drives = true;
    if (n->kind == QUERY_AND) return mark_drivers(n->plan.rarest);
    for (struct query_node *c = n->child; c && !is_leaf(n); c = c->next) mark_drivers(c);
}

bool postings_find_candidates(struct postings *p, uint64_t count_max)
{
    struct query_node *root = p->matcher->query->root;
    uint64_t cap = p->has_choice && count_max > CAP_FIRST ? CAP_FIRST : count_max;
    while (count_postings(p, root, cap) >= cap) {
        if (cap == count_max || p->overflows || view_of(p)->missed) return false;
        cap = cap < count_max / CAP_GROWTH ? cap * CAP_GROWTH : count_max;
    }
    if (p->overflows || view_of(p)->missed) return false;
    mark_drivers(root);
    for (uint32_t i = 0; i < p->keys.count; i++) {
        struct posted_document *d = postings_document(p, i);
        const struct hit *h = hit_at(p, d->hit);
        while (h && !h->leaf->plan.drives) h = hit_at(p, h->next);
        if (!h) d->verdict = MATCH_NO;
    }
    return true;
}

/* ---- verdicts ---- */

/* Shows the document's hits to the matcher, or hides them again. */
static void post_hits(const struct postings *p, const struct posted_document *d, bool shown)
{
    for (const struct hit *h = hit_at(p, d->hit); h; h = hit_at(p, h->next))
        h->leaf->plan.frequency = shown ? h->leaf->plan.frequency + h->frequency : 0;
}

static enum match_verdict check_document(struct postings *p, const struct posted_document *d,
                                         uint32_t length, bool scores)
{
    post_hits(p, d, true);
    enum match_verdict verdict = match_postings(p->matcher, length, scores);
    post_hits(p, d, false);
    return verdict;
}

double postings_score(struct postings *p, uint32_t number, uint32_t length)
{
    const struct posted_document *d = postings_document(p, number);
    if (!p->matcher->idf || !length) return d->score_max;
    (void)check_document(p, d, length, true);
    return p->matcher->score;
}

/* The postings come in order of expiry, so the first live candidate limits the reply's lifetime. */
static bool note_lifetime(struct postings *p, struct bytes key, int64_t expire_ms)
{
    if (!p->adds_documents && key_table_find(&p->keys, key) == KEY_TABLE_ABSENT) return true;
    view_note_lifetime(view_of(p), expire_ms);
    return false;
}

static bool mark_expired(void *ctx, const struct posting *posting)
{
    struct postings *p = ctx;
    ASSERT(posting->term.size == 8);
    int64_t expire_ms = (int64_t)be64_get(posting->term.data);
    if (expire_ms >= view_expiry_ms(view_of(p))) return note_lifetime(p, posting->key, expire_ms);
    uint32_t number = p->adds_documents ? postings_add(p, posting->key, MATCH_UNKNOWN)
                                        : key_table_find(&p->keys, posting->key);
    if (number != KEY_TABLE_ABSENT) postings_document(p, number)->hit = 0;
    return true;
}

/* A document without hits keeps its MATCH_UNKNOWN. */
bool postings_add_expired(struct postings *p)
{
    const struct view *v = view_of(p);
    uint8_t never[8] = {0}, end[8];
    if (!p->anchor->counts.expiring) return true;
    bool is_tracked = v->lifetime.tracked && v->lifetime.until_ms > view_expiry_ms(v);
    be64_put(end, (uint64_t)(is_tracked ? v->lifetime.until_ms : view_expiry_ms(v)));
    return rows_each_posting(p->rows, p->anchor, RECORD_EXPIRY_FIELD, bytes_of(never, 8),
                             bytes_of(end, 8), false, mark_expired, p);
}

bool postings_check_candidates(struct postings *p)
{
    uint64_t candidates = 0, seeks = p->anchor->counts.expiring > 0;
    for (uint32_t i = 0; i < p->keys.count; i++)
        candidates += postings_document(p, i)->verdict == MATCH_UNKNOWN;
    for (size_t i = 0; i < leaf_count(p); i++) seeks += !leaf_at(p, i)->plan.complete;
    /* A view that tracks lifetimes may have to read every expiry time to find a candidate's. */
    if (view_of(p)->lifetime.tracked) seeks += p->anchor->counts.expiring / POSTINGS_PER_RECORD;
    if (candidates <= seeks) return true;
    uint64_t budget = (candidates - seeks) * POSTINGS_PER_RECORD;
    p->adds_documents = false;
    for (size_t i = 0; i < leaf_count(p) && budget; i++) {
        uint64_t before = leaf_at(p, i)->plan.postings;
        budget -= read_leaf(p, leaf_at(p, i), before + budget, false) - before;
    }
    if (!postings_add_expired(p)) return false;
    for (uint32_t i = 0; i < p->keys.count && !view_of(p)->missed; i++) {
        struct posted_document *d = postings_document(p, i);
        if (d->verdict != MATCH_UNKNOWN || !d->hit) continue;
        d->verdict = (uint8_t)check_document(p, d, d->length, p->matcher->idf);
        d->score_max = p->matcher->idf ? p->matcher->score : 0;
    }
    return !view_of(p)->missed;
}

/* ---- document frequencies ---- */

static bool count_posting(void *count, const struct posting *posting)
{
    (void)posting;
    ++*(uint64_t *)count;
    return true;
}

/* A word with several terms or fields needs the table, so that each document counts once. */
static void count_in_anchor(struct postings *p, const struct anchor *a, struct query_node *word,
                            uint64_t *count)
{
    const struct query_node *only = word->child && !word->child->next ? word->child : NULL;
    if (only && only->form != QUERY_PREFIX && !p->stale->count)
        return (void)rows_each_posting(p->rows, a, only->field, only->lo, only->hi, false,
                                       count_posting, count);
    clear_table(p, a);
    for (struct query_node *n = word->child; n; n = n->next) {
        rewind_leaf(n);
        (void)read_leaf(p, n, UINT64_MAX, true);
    }
    if (p->overflows) view_refuse(view_of(p), VIEW_MEMORY);
    for (uint32_t i = 0; i < p->keys.count; i++)
        *count += postings_document(p, i)->verdict != MATCH_NO;
}

bool postings_count_word(struct postings *p, struct query_node *word, uint64_t *count)
{
    *count = 0;
    for (const struct anchor *a = NULL; (a = rows_next_anchor(p->rows, a));)
        if (a->counts.documents && !view_of(p)->missed) count_in_anchor(p, a, word, count);
    return !view_of(p)->missed;
}
