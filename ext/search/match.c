#include "ext/search/match.h"

#include "ext/search/fuzzy.h"

#include <math.h>
#include <stdlib.h>

#define K1 1.2
#define B  0.75

#define NODE_NS        20
#define BYTES_PER_NS   2 /* of a record, while its terms are compared */
#define POSITION_NS    60
#define POINT_NS       100
#define LOOKUP_NS      100
#define STEM_NS        1000
#define FUZZY_NS       100
#define POSTED_NODE_NS 8

void matcher_deinit(struct matcher *m)
{
    for (int i = 0; i < QUERY_VECTORS_MAX; i++) doc_set_deinit(m->view, &m->in_range[i]);
    buf_deinit(&m->positions), buf_deinit(&m->cursors);
}

/* ---- terms ---- */

/* Returns the terms of a field, or none after a refusal. */
static struct reader terms_of(struct matcher *m, uint8_t field)
{
    struct reader terms = record_terms(m->record, field);
    uint64_t ns = NODE_NS + (uint64_t)field * 2 + reader_remaining(&terms) / BYTES_PER_NS;
    if (!search_work(m->search, ns)) terms.at = terms.end;
    return terms;
}

static bool next_in(struct reader *terms, const struct query_node *n, struct record_term *out)
{
    while (record_next_term(terms, out))
        if (bytes_compare(out->term, n->lo) >= 0) return bytes_compare(out->term, n->hi) < 0;
    return false;
}

/* A cut term that may have the pattern gets the result that favours a match of the whole query. */
static bool has_pattern(struct matcher *m, const struct query_node *n, struct bytes term)
{
    struct bytes text = term_text(term), pattern = buf_bytes(&n->pattern);
    bool is_cut = term.size > TERM_TEXT_MAX;
    size_t from = n->is_suffix && text.size > pattern.size ? text.size - pattern.size : 0;
    bool found = !(is_cut && n->is_suffix) && search_work(m->search, NODE_NS + text.size) &&
                 memmem(text.data + from, text.size - from, pattern.data, pattern.size);
    m->undecided |= is_cut && !found;
    return found || (is_cut && !m->negated);
}

static bool is_near_enough(const struct query_node *n, struct bytes term)
{
    return !n->fuzzy.size || fuzzy_matches(buf_bytes(&n->fuzzy), n->distance, term, NULL);
}

/* Reads the next term that a QUERY_TERMS node accepts. */
static bool next_accepted(struct matcher *m, struct reader *terms, const struct query_node *n,
                          struct record_term *out)
{
    while (next_in(terms, n, out)) {
        if (n->fuzzy.size && !(search_work(m->search, FUZZY_NS) && is_near_enough(n, out->term)))
            continue;
        if (!n->pattern.size ||
            ((n->form < QUERY_EXACT || out->positions.size) && has_pattern(m, n, out->term)))
            return true;
    }
    return false;
}

bool match_word(struct matcher *m, const struct query_node *n, struct bytes word)
{
    struct term t;
    term_of_text(n->form == QUERY_STEM ? text_stem(&m->query->stemmer, m->schema->language, word)
                                       : word,
                 &t);
    struct bytes term = term_bytes(&t);
    return bytes_compare(term, n->lo) >= 0 && bytes_compare(term, n->hi) < 0 &&
           is_near_enough(n, term) && (!n->pattern.size || has_pattern(m, n, term));
}

/* Only the record can decide a clause. Returns the result that favours a match of the query. */
static bool assume(struct matcher *m)
{
    m->undecided = true;
    return !m->negated;
}

static uint32_t posted_frequency(struct matcher *m, const struct query_node *leaf)
{
    return leaf->plan.complete ? leaf->plan.frequency : assume(m);
}

/* Returns the number of the document's values that a QUERY_TERMS node matches. */
static uint32_t frequency(struct matcher *m, const struct query_node *n)
{
    struct record_term t;
    uint32_t count = 0;
    if (!m->record.size) return posted_frequency(m, n);
    for (struct reader terms = terms_of(m, n->field); next_accepted(m, &terms, n, &t);)
        count += n->form >= QUERY_EXACT ? record_position_count(&t) : t.frequency;
    return count;
}

bool match_has_posting(const struct query_node *word, struct bytes record)
{
    struct record_term t;
    for (const struct query_node *n = word->child; n; n = n->next) {
        struct reader terms = record_terms(record, n->field);
        while (next_in(&terms, n, &t))
            if (is_near_enough(n, t.term)) return true;
    }
    return false;
}

static bool has_listed_tag(struct matcher *m, const struct query_node *n)
{
    struct record_term t;
    if (!m->record.size) return posted_frequency(m, n);
    struct reader terms = terms_of(m, n->field);
    while (record_next_term(&terms, &t) && search_work(m->search, LOOKUP_NS))
        if (bsearch(&t.term, n->tags.data, n->tags.size / sizeof t.term, sizeof t.term,
                    query_compare_terms))
            return true;
    return false;
}

bool match_point(const struct query_node *circle, struct bytes term)
{
    return geohash_distance(circle->center, term_point(term)) <= circle->radius;
}

static bool matches_circle(struct matcher *m, const struct query_node *n)
{
    struct record_term t;
    if (!m->record.size) return posted_frequency(m, n);
    struct reader terms = terms_of(m, n->field);
    while (record_next_term(&terms, &t) && search_work(m->search, POINT_NS))
        if (match_point(n, t.term)) return true;
    return false;
}

/* ---- words ---- */

double match_idf(uint64_t documents, uint64_t having)
{
    double without = having < documents ? (double)(documents - having) : 0;
    return log(1 + (without + 0.5) / ((double)having + 0.5));
}

static double word_score(const struct matcher *m, double idf, double frequency)
{
    if (m->search->scorer == SCORER_DISMAX) return frequency;
    if (m->search->scorer == SCORER_TFIDF) return idf * frequency / (m->length ? m->length : 1);
    double length = m->length / m->average_length;
    return idf * frequency * (K1 + 1) / (frequency + K1 * (1 - B + B * length));
}

static bool matches_word(struct matcher *m, const struct query_node *n, double *score)
{
    bool found = false, scored = m->idf && n->index != QUERY_UNSCORED;
    double weighted = 0;
    for (const struct query_node *c = n->child; c && (scored || !found); c = c->next) {
        uint32_t count = frequency(m, c);
        weighted += count * m->schema->field[c->field].weight;
        found |= count > 0;
    }
    if (!found || !scored || !m->scores) return found;
    *score = word_score(m, m->idf[n->index], weighted);
    return true;
}

/* ---- phrases and proximity ---- */

/* A word's place is its field times 2^32, plus its position there. */
struct cursor {
    size_t at, end; /* indexes of the places of one operand */
};

static uint64_t place_at(const struct matcher *m, const struct cursor *c)
{
    return ((const uint64_t *)m->positions.data)[c->at];
}

static void add_places(struct matcher *m, uint8_t field, struct bytes positions)
{
    uint64_t place = (uint64_t)field << 32;
    if (!search_work(m->search, positions.size * POSITION_NS) ||
        !view_allocates(m->view, positions.size * sizeof place))
        return;
    size_t end = m->positions.size + positions.size * sizeof place;
    for (struct reader r = reader_of(positions); reader_remaining(&r) && !r.bad;) {
        place += reader_varint(&r);
        buf_append(&m->positions, &place, sizeof place);
    }
    view_frees(m->view, end - m->positions.size);
}

/* A record has no positions for a stem, so the words that have it are found by stemming. */
static void add_places_of_stem(struct matcher *m, const struct query_node *n)
{
    struct record_term t;
    struct term stem;
    struct reader terms = terms_of(m, n->field);
    while (record_next_term(&terms, &t) && search_work(m->search, STEM_NS)) {
        term_of_text(text_stem(&m->query->stemmer, m->schema->language, term_text(t.term)), &stem);
        if (bytes_equal(term_bytes(&stem), n->lo) && !bytes_equal(t.term, n->lo))
            add_places(m, n->field, t.positions);
    }
}

static void collect_places(struct matcher *m, const struct query_node *n)
{
    struct record_term t;
    if (!search_work(m->search, NODE_NS) || n->kind == QUERY_NOT || n->kind == QUERY_OPTIONAL)
        return;
    for (const struct query_node *c = n->child; c; c = c->next) collect_places(m, c);
    if (n->kind != QUERY_TERMS || n->form < QUERY_STEM) return;
    for (struct reader terms = terms_of(m, n->field); next_accepted(m, &terms, n, &t);) {
        add_places(m, n->field, t.positions);
        if (n->form == QUERY_STEM && t.frequency > record_position_count(&t))
            add_places_of_stem(m, n);
    }
}

static int compare_places(const void *a, const void *b)
{
    return (*(const uint64_t *)a > *(const uint64_t *)b) -
           (*(const uint64_t *)a < *(const uint64_t *)b);
}

static bool are_near(uint64_t first, uint64_t last, size_t words, uint32_t slop)
{
    bool same_field = first >> 32 == last >> 32;
    return same_field && (uint32_t)last - (uint64_t)(uint32_t)first < words + slop;
}

/* For each place of the first operand, takes the earliest following place of each other one. */
static bool has_sequence(struct matcher *m, struct cursor *c, size_t count, uint32_t slop)
{
    for (; c[0].at < c[0].end && search_work(m->search, count * 5); c[0].at++) {
        for (size_t i = 1; i < count; i++) {
            while (c[i].at < c[i].end && place_at(m, &c[i]) <= place_at(m, &c[i - 1])) c[i].at++;
            if (c[i].at == c[i].end) return false;
        }
        if (are_near(place_at(m, &c[0]), place_at(m, &c[count - 1]), count, slop)) return true;
    }
    return false;
}

/* Slides a window that has one place of each operand. */
static bool has_window(struct matcher *m, struct cursor *c, size_t count, uint32_t slop)
{
    while (search_work(m->search, count * 5)) {
        struct cursor *first = c, *last = c;
        for (size_t i = 1; i < count; i++) {
            if (place_at(m, &c[i]) < place_at(m, first)) first = &c[i];
            if (place_at(m, &c[i]) > place_at(m, last)) last = &c[i];
        }
        if (are_near(place_at(m, first), place_at(m, last), count, slop)) return true;
        if (++first->at == first->end) break;
    }
    return false;
}

/* Checks the order and the distance of an intersection's operands. Ignores those without words. */
static bool matches_proximity(struct matcher *m, const struct query_node *n)
{
    buf_clear(&m->positions), buf_clear(&m->cursors);
    for (const struct query_node *c = n->child; c; c = c->next) {
        struct cursor range = {.at = m->positions.size / sizeof(uint64_t)};
        collect_places(m, c);
        range.end = m->positions.size / sizeof(uint64_t);
        if (range.end == range.at) continue;
        qsort((uint64_t *)m->positions.data + range.at, range.end - range.at, sizeof(uint64_t),
              compare_places);
        buf_append(&m->cursors, &range, sizeof range);
    }
    size_t count = m->cursors.size / sizeof(struct cursor);
    bool near = count < 2 || (n->in_order ? has_sequence : has_window)(
                                 m, (struct cursor *)m->cursors.data, count, n->slop);
    view_frees(m->view, m->positions.size);
    return near;
}

/* ---- operators ---- */

static bool matches(struct matcher *m, const struct query_node *n, double *sum);

static bool matches_all(struct matcher *m, const struct query_node *n, double *score)
{
    for (const struct query_node *c = n->child; c; c = c->next)
        if (!matches(m, c, score)) return false;
    if (n->slop == QUERY_ANY_SLOP && !n->in_order) return true;
    return m->record.size ? matches_proximity(m, n) : assume(m);
}

static bool matches_any(struct matcher *m, const struct query_node *n, double *score)
{
    bool found = false, needs_all = m->idf || m->query->vector_count > !!m->query->knn;
    for (const struct query_node *c = n->child; c && (needs_all || !found); c = c->next) {
        double own = 0;
        found |= matches(m, c, &own);
        *score = m->search->scorer == SCORER_DISMAX ? fmax(*score, own) : *score + own;
    }
    return found;
}

static bool matches_negation(struct matcher *m, const struct query_node *n)
{
    double ignored = 0;
    m->negated = !m->negated;
    bool found = matches(m, n->child, &ignored);
    m->negated = !m->negated;
    return !found;
}

static bool matches_vector(struct matcher *m, const struct query_node *n)
{
    const struct keyed *item = m->record.size ? doc_set_find(&m->in_range[n->index], m->key) : NULL;
    if (!item || !record_has_field(m->record, m->query->vector[n->index].field)) return false;
    m->distance[n->index] = item->distance;
    return true;
}

static bool matches_node(struct matcher *m, const struct query_node *n, double *score)
{
    switch ((enum query_kind)n->kind) {
    case QUERY_ALL: return true;
    case QUERY_AND: return matches_all(m, n, score);
    case QUERY_OR: return n->tags.size ? has_listed_tag(m, n) : matches_any(m, n, score);
    case QUERY_NOT: return matches_negation(m, n);
    case QUERY_OPTIONAL: return (void)matches_any(m, n, score), true;
    case QUERY_TERMS: return frequency(m, n) > 0;
    case QUERY_WORD: return matches_word(m, n, score);
    case QUERY_GEO: return matches_circle(m, n);
    case QUERY_MISSING: return m->record.size ? !record_has_field(m->record, n->field) : assume(m);
    case QUERY_VECTOR: return matches_vector(m, n);
    }
    return false;
}

/* Adds the node's score to *sum if it matches. */
static bool matches(struct matcher *m, const struct query_node *n, double *sum)
{
    double score = 0;
    if ((m->record.size && !search_work(m->search, NODE_NS)) || !matches_node(m, n, &score))
        return false;
    if (n->weight > 0) *sum += n->weight * score;
    return true;
}

bool match_record(struct matcher *m, struct bytes key, struct bytes record)
{
    m->key = key;
    m->record = record;
    m->length = record_length(record);
    m->scores = true;
    m->score = 0;
    m->undecided = false;
    for (int i = 0; i < QUERY_VECTORS_MAX; i++) m->distance[i] = NAN;
    return matches(m, m->query->root, &m->score) && !m->view->missed;
}

/* Every leaf of a score is visited even without `scores`, so that the verdict is MATCH_UNKNOWN if
 * the score is. */
enum match_verdict match_postings(struct matcher *m, uint32_t length, bool scores)
{
    m->record = (struct bytes){0};
    m->length = length;
    m->scores = scores;
    m->score = 0;
    m->undecided = false;
    if (!search_work(m->search,
                     POSTED_NODE_NS * (uint64_t)(m->query->node_count - m->query->listed_tags)) ||
        !matches(m, m->query->root, &m->score))
        return MATCH_NO;
    return m->undecided ? MATCH_UNKNOWN : MATCH_YES;
}
