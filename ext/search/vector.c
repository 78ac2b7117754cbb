/* The search for the nearest vectors. A *pass* scans the codes and keeps the candidates with the
 * lowest bounds. Their documents are then read in that order, until a bound exceeds the distance of
 * the k-th result. If the candidates run out before that, because of a filter or of many similar
 * vectors, a larger pass continues after the last one. */
#include "ext/search/vector.h"
#include "base/mem.h"
#include "ext/search/code_table.h"
#include "ext/search/document.h"
#include "shard/lookahead.h"

#include <math.h>

#define CANDIDATES_MIN 512 /* in the first pass, and in the shortlist of an approximate search */
#define PASS_GROWTH    16
#define READ_AHEAD     64  /* documents that are fetched together after a cache miss */
#define RANK_NS        200 /* for adding an item to a ranking */
#define LOOKUP_NS      400 /* for finding a code by its key, or for stepping to the next row */

static struct code_cache_state *code_cache_of(const struct view *v)
{
    return v->index_state_cache;
}

/* ---- rankings ---- */

struct ranked {
    double score;
    struct bytes key;
};

/* The `capacity` lowest items by score and key, as a max-heap. It owns copies of their keys. */
struct ranking {
    struct view *view; /* is charged for the memory */
    uint64_t capacity, count;
    double limit; /* no item with a higher score can enter */
    struct buf items;
};

static struct ranked *items_of(const struct ranking *r)
{
    return (void *)r->items.data;
}

static bool precedes(struct ranked a, struct ranked b)
{
    if (a.score != b.score) return a.score < b.score;
    return bytes_compare(a.key, b.key) < 0;
}

/* Counts an item twice, because the array doubles. */
static size_t item_bytes(struct bytes key)
{
    return 2 * sizeof(struct ranked) + key.size + 16;
}

static void item_free(struct ranking *r, struct ranked item)
{
    view_frees(r->view, item_bytes(item.key));
    mem_free((void *)item.key.data);
}

/* Puts `item` in place of the top of a heap. */
static void sift_down(struct ranked *heap, uint64_t count, struct ranked item)
{
    uint64_t at = 0;
    for (uint64_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && precedes(heap[child], heap[child + 1]);
        if (!precedes(item, heap[child])) break;
        heap[at] = heap[child];
    }
    heap[at] = item;
}

static bool ranking_admits(const struct ranking *r, struct ranked item)
{
    return item.score <= r->limit && (r->count < r->capacity || precedes(item, items_of(r)[0]));
}

/* Returns false if the view has refused. */
static bool ranking_add(struct ranking *r, struct ranked item)
{
    if (!ranking_admits(r, item)) return true;
    if (!view_work(r->view, RANK_NS + item.key.size / 8)) return false;
    if (!view_allocates(r->view, item_bytes(item.key))) return false;
    item.key.data = buf_copy(item.key).data;
    if (r->count == r->capacity) {
        item_free(r, items_of(r)[0]);
        sift_down(items_of(r), r->count, item);
    } else {
        buf_append(&r->items, &item, sizeof item);
        struct ranked *heap = items_of(r);
        uint64_t at = r->count++;
        for (; at && precedes(heap[(at - 1) / 2], item); at = (at - 1) / 2)
            heap[at] = heap[(at - 1) / 2];
        heap[at] = item;
    }
    if (r->count == r->capacity) r->limit = items_of(r)[0].score;
    return true;
}

/* Sorts the items in ascending order. Nothing may be added afterwards. */
static bool ranking_sort(struct ranking *r)
{
    struct ranked *heap = items_of(r);
    if (!view_sorts(r->view, r->count)) return false;
    for (uint64_t count = r->count; count > 1; count--) {
        struct ranked top = heap[0];
        sift_down(heap, count - 1, heap[count - 1]);
        heap[count - 1] = top;
    }
    return true;
}

static void ranking_deinit(struct ranking *r)
{
    for (uint64_t i = 0; i < r->count; i++) item_free(r, items_of(r)[i]);
    buf_deinit(&r->items);
    r->count = 0;
}

/* ---- finding candidates ---- */

struct knn {
    struct index_rows *rows;
    struct view *view;
    const struct vector_query *query;
    const struct schema_field *field;
    const struct code_table *table; /* NULL if the rows must be scanned */
    struct vector_probe probe;
    struct ranking candidates, results; /* of the names of vectors (rows.h), and of keys */
    struct ranked done; /* earlier passes have handled the candidates up to this one */
    struct buf done_key, name;
    uint64_t rejected; /* candidates that `accepts` has rejected */
    float *vector;     /* of the current document */
};

static bool offer(void *ctx, struct bytes key, double score)
{
    struct knn *s = ctx;
    struct ranked item = {score, key};
    return !precedes(s->done, item) || ranking_add(&s->candidates, item);
}

static bool offer_code(void *ctx, struct bytes key, struct bytes code)
{
    struct knn *s = ctx;
    double bound;
    if (code.size != vector_code_size(&s->field->vector)) return true;
    vector_probe_bounds(&s->probe, code.data, 1, &bound);
    return offer(s, key, bound);
}

static uint64_t code_ns(const struct knn *s)
{
    return 10 + s->field->vector.dimensions / 10;
}

/* Returns false if the document has no vector with this number. */
static bool offer_vector(struct knn *s, struct bytes key, uint16_t number)
{
    struct bytes code = {0};
    buf_clear(&s->name);
    rows_put_vector_name(&s->name, number, key);
    if (s->table) {
        code.data =
            code_table_find(s->table, buf_bytes(&s->name), code_cache_of(s->view)->position);
        code.size = code.data ? vector_code_size(&s->field->vector) : 0;
    } else {
        view_release_rows(s->view);
        (void)rows_get_code(s->rows, s->query->field, buf_bytes(&s->name), &code);
    }
    return code.size && offer_code(s, buf_bytes(&s->name), code);
}

static bool scan_keys(struct knn *s, const struct doc_set *keys)
{
    struct lookahead ahead = {0};
    uint32_t vectors_max = s->rows->schema->on_json ? UINT16_MAX + 1 : 1;
    uint64_t ns = LOOKUP_NS + code_ns(s);
    if (!view_work(s->view, keys->count * ns)) return false;
    for (size_t i = 0; i < keys->count && lookahead_continue(s->view, &ahead); i++)
        for (uint32_t number = 0; number < vectors_max; number++)
            if (!offer_vector(s, keys->item[i].key, (uint16_t)number) ||
                !view_work(s->view, number ? ns : 0))
                break;
    lookahead_end(s->view, &ahead);
    return !s->view->missed;
}

/* Scans the table's bits, or its codes if `bits` is NULL. Each of them costs `ns`. */
static bool scan_table(struct knn *s, const struct bits_probe *bits, uint64_t ns)
{
    struct code_table_size size = code_table_size(s->table);
    struct code_scan scan = {
        code_cache_of(s->view)->position, &s->probe, bits, offer, &s->candidates.limit, s};
    if (view_work(s->view, (size.live + size.deleted) * ns)) code_table_scan(s->table, &scan);
    return !s->view->missed;
}

/* Each scan declares its cost first, so that a long one is offloaded before it starts. */
static bool scan(struct knn *s, const struct doc_set *keys)
{
    if (keys) return scan_keys(s, keys);
    if (s->table) return scan_table(s, NULL, code_ns(s));
    return view_work(s->view, s->rows->counts.documents * (LOOKUP_NS + code_ns(s))) &&
           rows_each_code(s->rows, s->query->field, offer_code, s) && !s->view->missed;
}

/* ---- reading documents ---- */

static bool has_stopped(const struct knn *s)
{
    return s->view->missed;
}

/* The vector of one document that is nearest to the query. */
struct nearest {
    struct knn *search;
    uint32_t count, number;
    double distance;
};

static bool compare_vector(void *ctx, struct bytes value)
{
    struct nearest *n = ctx;
    struct knn *s = n->search;
    const struct vector_spec *spec = &s->field->vector;
    if (s->field->path && jv_type_of(value) == JV_NULL) return true;
    if (!view_work(s->view, 4 * (uint64_t)spec->dimensions) ||
        !(s->field->path ? vector_from_json : vector_from_blob)(spec, value, s->vector))
        return false;
    double distance = vector_distance(spec, s->query->vector, s->vector);
    if (!n->count || distance < n->distance) {
        n->distance = distance;
        n->number = n->count;
    }
    n->count++;
    return true;
}

/* Reads the document as it is stored. The caller's filter judges expiry. */
static struct nearest find_nearest(struct knn *s, struct bytes key)
{
    struct nearest n = {s};
    struct document d;
    if (document_load(&d, s->view, s->rows->schema, key, 0))
        (void)document_each(&d, s->field->source, s->field->path, compare_vector, &n);
    document_close(&d);
    view_release_rows(s->view);
    return n;
}

static struct bytes key_at(const struct knn *s, uint64_t i)
{
    struct bytes name = items_of(&s->candidates)[i].key;
    return bytes_of(name.data + ROWS_VECTOR_NAME_HEAD, name.size - ROWS_VECTOR_NAME_HEAD);
}

static void read_ahead(struct knn *s, uint64_t from)
{
    struct lookahead ahead = {0};
    for (uint64_t i = from; i < s->candidates.count && i < from + READ_AHEAD; i++) {
        if (!lookahead_continue(s->view, &ahead)) break;
        (void)find_nearest(s, key_at(s, i));
    }
    lookahead_end(s->view, &ahead);
}

/* Adds a document to the results, but only for the candidate `name` of its nearest vector. An empty
 * name stands for any. */
static void rank_document(struct knn *s, struct bytes key, struct bytes name)
{
    const struct vector_query *q = s->query;
    struct reader number = reader_of(name);
    if (q->accepts && !q->accepts(q->ctx, key)) {
        s->rejected++;
        return;
    }
    struct nearest n = find_nearest(s, key);
    if (n.count && !has_stopped(s) && (!name.size || reader_u16(&number) == n.number))
        (void)ranking_add(&s->results, (struct ranked){n.distance, key});
}

/* Reads the documents of the sorted candidates. Returns false if it has not reached a candidate
 * that rules out all later ones. */
static bool refine(struct knn *s)
{
    for (uint64_t i = 0; i < s->candidates.count && !has_stopped(s); i++) {
        struct ranked item = items_of(&s->candidates)[i];
        struct bytes key = key_at(s, i);
        if (item.score > s->results.limit) return true;
        if (ranking_admits(&s->results, (struct ranked){item.score, key}) &&
            !(s->query->stale && doc_set_find(s->query->stale, key)))
            rank_document(s, key, item.key);
        if (has_stopped(s)) read_ahead(s, i);
    }
    return false;
}

/* ---- searching ---- */

static uint64_t at_least(uint64_t minimum, uint64_t count, uint64_t factor)
{
    uint64_t product = count > UINT64_MAX / factor ? UINT64_MAX : count * factor;
    return product > minimum ? product : minimum;
}

static void start_over(struct knn *s)
{
    ranking_deinit(&s->results);
    s->results = (struct ranking){s->view, s->query->k, .limit = s->query->radius};
    s->done = (struct ranked){-INFINITY};
}

static void search_exactly(struct knn *s, const struct doc_set *keys)
{
    uint64_t capacity = at_least(CANDIDATES_MIN, s->query->k, 4);
    for (bool more = true; more; capacity = at_least(0, capacity, PASS_GROWTH)) {
        s->candidates = (struct ranking){s->view, capacity, .limit = s->results.limit};
        more = scan(s, keys) && ranking_sort(&s->candidates) && !refine(s) && !has_stopped(s) &&
               s->candidates.count == capacity;
        if (more) {
            s->done = items_of(&s->candidates)[capacity - 1];
            buf_deinit(&s->done_key);
            s->done_key = buf_copy(s->done.key);
            s->done.key = buf_bytes(&s->done_key);
        }
        ranking_deinit(&s->candidates);
    }
}

/* Finds the keys of the `count` vectors whose bits are nearest to the query. */
static bool find_shortlist(struct knn *s, const struct bits_coder *coder, uint64_t count,
                           struct doc_set *keys)
{
    struct bits_probe bits;
    SCOPED_BUF code = {0};
    vector_encode(&coder->spec, s->query->vector, &code);
    bits_probe_init(&bits, coder, code.data);
    s->candidates = (struct ranking){s->view, count, .limit = INFINITY};
    (void)scan_table(s, &bits, 5 + coder->spec.dimensions / 48);
    for (uint64_t i = 0; i < s->candidates.count; i++)
        (void)doc_set_add(s->view, keys, key_at(s, i), 0);
    ranking_deinit(&s->candidates);
    bits_probe_deinit(&bits);
    return doc_set_seal(s->view, keys);
}

/* Returns false if the search must be exact. That includes a filter that rejects so much of the
 * shortlist that the rest would have a poor recall. */
static bool search_approximately(struct knn *s)
{
    const struct vector_query *q = s->query;
    const struct bits_coder *coder = s->table && !q->keys ? code_table_coder(s->table) : NULL;
    uint64_t count = at_least(at_least(CANDIDATES_MIN, q->shortlist, 1), q->k, 10);
    struct doc_set keys = {0};
    if (!coder || count > code_table_size(s->table).live / 8) return false;
    if (find_shortlist(s, coder, count, &keys)) search_exactly(s, &keys);
    doc_set_deinit(s->view, &keys);
    if (has_stopped(s) || (s->results.count == q->k && s->rejected <= count / 8)) return true;
    start_over(s);
    return false;
}

bool vector_search(struct index_rows *r, const struct vector_query *q)
{
    struct knn s = {r, r->view, q, &r->schema->field[q->field]};
    struct code_field field = {r->id, q->field, s.field->vector};
    struct code_cache_state *cache = code_cache_of(s.view);
    size_t scratch_bytes = 32 * (size_t)field.spec.dimensions;
    if (!q->k) return !has_stopped(&s);
    if (cache && r->anchors.size) s.table = cache->get(cache, &field, r->counts.documents);
    if (!view_allocates(s.view, scratch_bytes)) return false;
    s.vector = mem_alloc(field.spec.dimensions * sizeof *s.vector);
    vector_probe_init(&s.probe, &field.spec, q->vector);
    start_over(&s);
    if (!search_approximately(&s)) search_exactly(&s, q->keys);
    for (size_t i = 0; q->unindexed && i < q->unindexed->count && !has_stopped(&s); i++)
        rank_document(&s, q->unindexed->item[i].key, BYTES(""));
    if (!has_stopped(&s) && ranking_sort(&s.results))
        for (uint64_t i = 0; i < s.results.count && !has_stopped(&s); i++)
            q->found(q->ctx, items_of(&s.results)[i].key, items_of(&s.results)[i].score);
    ranking_deinit(&s.results);
    vector_probe_deinit(&s.probe);
    buf_deinit(&s.done_key);
    buf_deinit(&s.name);
    mem_free(s.vector);
    view_frees(s.view, scratch_bytes);
    return !has_stopped(&s);
}
