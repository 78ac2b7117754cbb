/* Buckets and sets of values are balanced trees (Andersson, "Balanced Search Trees Made Simple",
 * 1993), so that no choice of values makes them slow, and their order is always the same.
 *
 * A flushed state is a sequence of buckets. Each is its key cells (blob), and for each reducer a
 * count (varint). Unless the count is 0, put_partial adds the rest of the reducer's state. */
#include "ext/search/aggregate_group.h"

#include "base/hash.h"
#include "ext/search/aggregate_sum.h"

#include <math.h>

#define TREE_HEIGHT_MAX   80
#define SAMPLE_HASH_BYTES 8
/* COUNT_DISTINCTISH is a HyperLogLog with a standard error of 3.3 %. */
#define SKETCH_BITS      10
#define SKETCH_REGISTERS (1 << SKETCH_BITS)

struct grouping_entry {
    struct grouping_entry *left, *right;
    struct bytes key;
    uint64_t level;
    uint64_t payload[]; /* a bucket's struct partial per reducer, or the frequency of a value */
};

/* The state of one reducer in one bucket. */
struct partial {
    uint64_t count; /* the number of values added */
    union {
        struct sum *sum; /* followed by the sum of squares for STDDEV */
        double extreme;
        struct grouping_entry *values;
        uint8_t *registers;
        struct first *first;
        struct sample *sample;
    };
};

struct sample {
    struct grouping_entry *entries;
    struct bytes bound; /* unless it is empty, no higher entry can belong to the result */
};

struct first {
    size_t capacity, order_size, size;
    uint8_t data[]; /* the bytes by which the row sorts, and then its encoded cell */
};

/* ---- trees ---- */

static struct grouping_entry *insert(struct grouping_entry *t, struct grouping_entry *e)
{
    if (!t) return e;
    if (bytes_compare(e->key, t->key) < 0)
        t->left = insert(t->left, e);
    else
        t->right = insert(t->right, e);
    struct grouping_entry *up = t->left;
    if (up && up->level == t->level) t->left = up->right, up->right = t, t = up;
    up = t->right;
    if (up && up->right && up->right->level == t->level)
        t->right = up->left, up->left = t, t = up, t->level++;
    return t;
}

/* Returns the payload of a key, which is zeroed if the key is new, or NULL after a refusal. */
static void *find_or_add(struct grouping *g, struct grouping_entry **root, struct bytes key,
                         size_t payload_size)
{
    struct grouping_entry *e = *root;
    if (!view_work(g->arena.view, (e ? e->level + 1 : 1) * (60 + key.size / 4))) return NULL;
    for (int order; e && (order = bytes_compare(key, e->key));) e = order < 0 ? e->left : e->right;
    if (e) return e->payload;
    e = cell_arena_alloc(&g->arena, sizeof *e + payload_size);
    if (!e || !cell_arena_copy(&g->arena, key, &e->key)) return NULL;
    *root = insert(*root, e);
    return e->payload;
}

struct walk {
    struct grouping_entry *next, *above[TREE_HEIGHT_MAX];
    unsigned depth;
};

static void walk_begin(struct walk *w, struct grouping_entry *root)
{
    w->next = root, w->depth = 0;
}

/* Returns the entries in ascending order, and NULL at the end or after a refusal. */
static struct grouping_entry *walk_next(struct grouping *g, struct walk *w)
{
    for (; w->next; w->next = w->next->left) w->above[w->depth++] = w->next;
    if (!w->depth || !view_work(g->arena.view, 50)) return NULL;
    struct grouping_entry *e = w->above[--w->depth];
    w->next = e->right;
    return e;
}

/* ---- adding values ---- */

/* Allocates the sums or registers of a reducer when it gets its first value. */
static bool prepare(struct grouping *g, const struct reducer *r, struct partial *p)
{
    if (p->count) return true;
    if (r->kind == REDUCE_COUNT_DISTINCTISH)
        return (p->registers = cell_arena_alloc(&g->arena, SKETCH_REGISTERS));
    if (r->kind < REDUCE_SUM || r->kind > REDUCE_STDDEV) return true;
    return (p->sum =
                cell_arena_alloc(&g->arena, sizeof *p->sum * (r->kind == REDUCE_STDDEV ? 2 : 1)));
}

static void add_extreme(const struct reducer *r, struct partial *p, double x)
{
    p->extreme = !p->count ? x : r->kind == REDUCE_MIN ? fmin(p->extreme, x) : fmax(p->extreme, x);
}

static void add_to_set(struct grouping *g, struct partial *p, struct bytes cell, uint64_t times)
{
    uint64_t *frequency = find_or_add(g, &p->values, cell, sizeof *frequency);
    if (frequency) *frequency += times;
}

static void add_to_sketch(struct partial *p, struct bytes cell)
{
    uint64_t hash = hash64(cell, 0);
    uint8_t *reg = &p->registers[hash % SKETCH_REGISTERS];
    uint8_t rank = (uint8_t)(__builtin_clzll(hash | (SKETCH_REGISTERS - 1)) + 1);
    if (rank > *reg) *reg = rank;
}

static void add_first(struct grouping *g, struct partial *p, struct bytes data, size_t order_size)
{
    struct first *f = p->first;
    if (f && bytes_compare(bytes_of(data.data, order_size), bytes_of(f->data, f->order_size)) >= 0)
        return;
    if (!f || f->capacity < data.size) {
        size_t capacity = f ? 2 * data.size : data.size;
        if (!(f = cell_arena_alloc(&g->arena, sizeof *f + capacity))) return;
        f->capacity = capacity, p->first = f;
    }
    f->order_size = order_size, f->size = data.size;
    memcpy(f->data, data.data, data.size);
}

static void reduce_first(struct grouping *g, const struct reducer *r, struct partial *p,
                         const struct cell *row, struct bytes rank)
{
    struct view *v = g->arena.view;
    buf_clear(&g->scratch);
    if (r->has_order) cell_put_order(v, &g->scratch, row[r->order.column], r->order.descending);
    if (cell_reserve(v, &g->scratch, rank.size)) buf_append_bytes(&g->scratch, rank);
    size_t order_size = g->scratch.size;
    cell_put(v, &g->scratch, row[r->column]);
    if (!v->missed) add_first(g, p, buf_bytes(&g->scratch), order_size);
    p->count++;
}

/* A sample has the rows whose ranks have the lowest hashes, so it is the same on every layout. An
 * entry of its set is such a hash, and then the encoded cell. */
static void add_to_sample(struct grouping *g, const struct reducer *r, struct partial *p,
                          struct bytes entry)
{
    struct walk w;
    if (p->count && p->sample->bound.size && bytes_compare(entry, p->sample->bound) > 0) return;
    if (!p->count && !(p->sample = cell_arena_alloc(&g->arena, sizeof *p->sample))) return;
    (void)find_or_add(g, &p->sample->entries, entry, 0);
    if (++p->count % (r->sample_size + 1)) return;
    walk_begin(&w, p->sample->entries);
    struct grouping_entry *e = walk_next(g, &w);
    for (uint64_t i = 1; e && i < r->sample_size; i++) e = walk_next(g, &w);
    if (e) p->sample->bound = e->key;
}

static void reduce_sample(struct grouping *g, const struct reducer *r, struct partial *p,
                          struct cell c, struct bytes rank)
{
    struct view *v = g->arena.view;
    struct reader items = reader_of(c.bytes);
    buf_clear(&g->scratch);
    if (c.type <= CELL_NULL || (c.type == CELL_LIST && !cell_next(&items, &c))) return;
    if (!view_work(v, 20 + rank.size / 4) || !cell_reserve(v, &g->scratch, SAMPLE_HASH_BYTES))
        return;
    buf_u64(&g->scratch, hash64(rank, 0));
    cell_put(v, &g->scratch, c);
    if (!v->missed) add_to_sample(g, r, p, buf_bytes(&g->scratch));
}

/* Appends the first entries of a sample as blobs, or else only their cells. */
static void put_sample(struct grouping *g, const struct reducer *r, const struct partial *p,
                       bool has_hashes, struct buf *out)
{
    struct walk w;
    struct grouping_entry *e;
    walk_begin(&w, p->count ? p->sample->entries : NULL);
    for (uint64_t i = 0; i < r->sample_size && (e = walk_next(g, &w)); i++)
        if (has_hashes)
            cell_put_blob(g->arena.view, out, e->key);
        else if (cell_reserve(g->arena.view, out, e->key.size))
            buf_append(out, e->key.data + SAMPLE_HASH_BYTES, e->key.size - SAMPLE_HASH_BYTES);
}

/* The reducers up to QUANTILE skip values that are not numbers, and the others skip nulls. */
static void reduce_cell(struct grouping *g, const struct reducer *r, struct partial *p,
                        struct cell c)
{
    struct view *v = g->arena.view;
    double x = 0;
    if (c.type <= CELL_NULL || !view_work(v, 60 + 4 * (uint64_t)c.bytes.size)) return;
    if (r->kind <= REDUCE_QUANTILE && !cell_to_number(c, &x)) return;
    if (!prepare(g, r, p)) return;
    if (r->kind <= REDUCE_STDDEV) {
        sum_add(p->sum, x);
        if (r->kind == REDUCE_STDDEV) sum_add_product(p->sum + 1, x, x);
    } else if (r->kind <= REDUCE_MAX) {
        add_extreme(r, p, x);
    } else {
        buf_clear(&g->scratch);
        cell_put(v, &g->scratch, r->kind == REDUCE_QUANTILE ? cell_of_number(x) : c);
        if (r->kind == REDUCE_COUNT_DISTINCTISH)
            add_to_sketch(p, buf_bytes(&g->scratch));
        else
            add_to_set(g, p, buf_bytes(&g->scratch), 1);
    }
    p->count++;
}

static void reduce(struct grouping *g, const struct reducer *r, struct partial *p,
                   const struct cell *row, struct bytes rank)
{
    if (r->kind == REDUCE_COUNT) {
        p->count++;
    } else if (r->kind == REDUCE_FIRST_VALUE) {
        reduce_first(g, r, p, row, rank);
    } else if (r->kind == REDUCE_RANDOM_SAMPLE) {
        reduce_sample(g, r, p, row[r->column], rank);
    } else if (row[r->column].type != CELL_LIST) {
        reduce_cell(g, r, p, row[r->column]);
    } else {
        struct reader items = reader_of(row[r->column].bytes);
        for (struct cell item; cell_next(&items, &item);) reduce_cell(g, r, p, item);
    }
}

static struct partial *bucket(struct grouping *g, struct bytes key)
{
    if (!view_work(g->arena.view, 10 * (uint64_t)g->reducer_count)) return NULL;
    return find_or_add(g, &g->buckets, key, g->reducer_count * sizeof(struct partial));
}

struct addition {
    struct search *search;
    const struct cell *row;
    struct bytes rank;
    uint32_t combinations;
};

/* Appends the key cells from number `k` on to bucket_key, and adds the row to that bucket. */
static bool add_to_buckets(struct grouping *g, struct addition *a, uint32_t k)
{
    struct view *v = g->arena.view;
    if (k == g->key_count) {
        if (++a->combinations > GROUPING_COMBINATIONS_MAX)
            return search_fail_with(a->search, FAILURE_LIMIT,
                                    "ERR the lists in one row may form at most %d groups",
                                    GROUPING_COMBINATIONS_MAX);
        struct partial *p = bucket(g, buf_bytes(&g->bucket_key));
        for (uint32_t i = 0; p && i < g->reducer_count; i++)
            reduce(g, &g->reducer[i], &p[i], a->row, a->rank);
        return search_work(a->search, 0);
    }
    struct cell c = a->row[g->key[k].column];
    struct reader items = reader_of(c.type == CELL_LIST ? c.bytes : BYTES(""));
    if (c.type == CELL_ABSENT || (c.type == CELL_LIST && !cell_next(&items, &c)))
        c = (struct cell){.type = CELL_NULL};
    size_t size = g->bucket_key.size;
    do {
        g->bucket_key.size = size;
        cell_put(v, &g->bucket_key, c);
        if (!add_to_buckets(g, a, k + 1)) return false;
    } while (cell_next(&items, &c));
    return true;
}

bool grouping_add(struct search *s, struct grouping *g, const struct cell *row, struct bytes rank)
{
    buf_clear(&g->bucket_key);
    return add_to_buckets(g, &(struct addition){s, row, rank, 0}, 0);
}

/* ---- flushing and merging ---- */

static void put_partial(struct grouping *g, const struct reducer *r, const struct partial *p,
                        struct buf *out)
{
    struct view *v = g->arena.view;
    if (!cell_reserve(v, out, 20 + 2 * SUM_BYTES_MAX)) return;
    buf_varint(out, p->count);
    if (!p->count || r->kind == REDUCE_COUNT) return;
    if (r->kind <= REDUCE_STDDEV) {
        sum_put(p->sum, out);
        if (r->kind == REDUCE_STDDEV) sum_put(p->sum + 1, out);
    } else if (r->kind <= REDUCE_MAX) {
        cell_put(v, out, cell_of_number(p->extreme));
    } else if (r->kind <= REDUCE_TOLIST) {
        struct walk w;
        walk_begin(&w, p->values);
        for (struct grouping_entry *e;
             (e = walk_next(g, &w)) && cell_reserve(v, out, e->key.size + 11);) {
            buf_varint(out, e->payload[0]);
            buf_append_bytes(out, e->key);
        }
        buf_u8(out, 0);
    } else if (r->kind == REDUCE_COUNT_DISTINCTISH) {
        cell_put_blob(v, out, bytes_of(p->registers, SKETCH_REGISTERS));
    } else if (r->kind == REDUCE_RANDOM_SAMPLE) {
        put_sample(g, r, p, true, out);
        cell_put_blob(v, out, BYTES(""));
    } else {
        buf_varint(out, p->first->order_size);
        cell_put_blob(v, out, bytes_of(p->first->data, p->first->size));
    }
}

bool grouping_flush(struct grouping *g, struct buf *answer)
{
    struct walk w;
    walk_begin(&w, g->buckets);
    for (struct grouping_entry *e; (e = walk_next(g, &w));) {
        cell_put_blob(g->arena.view, answer, e->key);
        for (uint32_t i = 0; i < g->reducer_count; i++)
            put_partial(g, &g->reducer[i], (struct partial *)e->payload + i, answer);
    }
    g->buckets = NULL;
    cell_arena_clear(&g->arena);
    return !g->arena.view->missed;
}

static bool has_cells(struct bytes encoded, uint32_t count)
{
    struct reader r = reader_of(encoded);
    for (uint32_t i = 0; i < count; i++) cell_get(&r);
    return !r.bad && !reader_remaining(&r);
}

static void merge_set(struct grouping *g, struct partial *p, struct reader *in)
{
    struct cell c;
    for (uint64_t times; !g->arena.view->missed && (times = reader_varint(in));) {
        const uint8_t *start = in->at;
        if (cell_next(in, &c))
            add_to_set(g, p, bytes_of(start, (size_t)(in->at - start)), times);
        else
            in->bad = true;
    }
}

static void merge_sample(struct grouping *g, const struct reducer *r, struct partial *p,
                         struct reader *in)
{
    for (struct bytes entry; !g->arena.view->missed && (entry = reader_blob(in)).size;) {
        struct reader cell = reader_of(entry);
        (void)reader_take(&cell, SAMPLE_HASH_BYTES);
        in->bad |= cell_get(&cell).type == CELL_LIST || cell.bad || reader_remaining(&cell);
        if (in->bad) return;
        add_to_sample(g, r, p, entry);
    }
}

static void merge_partial(struct grouping *g, const struct reducer *r, struct partial *p,
                          struct reader *in)
{
    uint64_t count = reader_bounded(in, UINT32_MAX);
    if (!count || !prepare(g, r, p)) return;
    if (r->kind == REDUCE_RANDOM_SAMPLE) return merge_sample(g, r, p, in);
    if (r->kind >= REDUCE_SUM && r->kind <= REDUCE_STDDEV) {
        sum_merge(p->sum, in);
        if (r->kind == REDUCE_STDDEV) sum_merge(p->sum + 1, in);
    } else if (r->kind == REDUCE_MIN || r->kind == REDUCE_MAX) {
        add_extreme(r, p, cell_get(in).number);
    } else if (r->kind >= REDUCE_QUANTILE && r->kind <= REDUCE_TOLIST) {
        merge_set(g, p, in);
    } else if (r->kind == REDUCE_COUNT_DISTINCTISH) {
        struct bytes other = reader_blob(in);
        in->bad |= other.size != SKETCH_REGISTERS;
        for (size_t i = 0; !in->bad && i < SKETCH_REGISTERS; i++)
            if (other.data[i] > p->registers[i]) p->registers[i] = other.data[i];
    } else if (r->kind == REDUCE_FIRST_VALUE) {
        uint64_t order_size = reader_varint(in);
        struct bytes data = reader_blob(in);
        in->bad |= order_size > data.size ||
                   !has_cells(bytes_of(data.data + order_size, data.size - order_size), 1);
        if (!in->bad) add_first(g, p, data, order_size);
    }
    p->count += count;
}

bool grouping_merge(struct search *s, struct grouping *g, struct bytes answer)
{
    struct reader in = reader_of(answer);
    while (!in.bad && reader_remaining(&in)) {
        struct bytes key = reader_blob(&in);
        in.bad |= !has_cells(key, g->key_count);
        struct partial *p = bucket(g, key);
        for (uint32_t i = 0; p && i < g->reducer_count; i++)
            merge_partial(g, &g->reducer[i], &p[i], &in);
        if (s->view->missed) return false;
    }
    return !in.bad || search_fail_malformed(s);
}

/* ---- results ---- */

static struct cell cell_of(struct bytes encoded)
{
    struct reader r = reader_of(encoded);
    return cell_get(&r);
}

/* Flajolet et al., "HyperLogLog", 2007, figure 3. */
static double estimate(const uint8_t *registers)
{
    double m = SKETCH_REGISTERS, sum = 0, empty = 0;
    for (size_t i = 0; i < SKETCH_REGISTERS; i++)
        sum += ldexp(1, -registers[i]), empty += !registers[i];
    double raw = 0.7213 / (1 + 1.079 / m) * m * m / sum;
    return round(raw <= 2.5 * m && empty > 0 ? m * log(m / empty) : raw);
}

/* A quantile is the lowest value that has at least that fraction of the values at or below it. */
static struct cell set_result(struct grouping *g, const struct reducer *r, const struct partial *p)
{
    struct walk w;
    uint64_t distinct = 0, total = 0;
    buf_clear(&g->scratch);
    walk_begin(&w, p->values);
    for (struct grouping_entry *e; (e = walk_next(g, &w)); distinct++) {
        total += e->payload[0];
        if (r->kind == REDUCE_QUANTILE && (double)total / (double)p->count >= r->quantile)
            return cell_of(e->key);
        if (r->kind == REDUCE_TOLIST && cell_reserve(g->arena.view, &g->scratch, e->key.size))
            buf_append_bytes(&g->scratch, e->key);
    }
    if (r->kind != REDUCE_TOLIST)
        return cell_of_number(r->kind == REDUCE_QUANTILE ? NAN : (double)distinct);
    struct cell list = {.type = CELL_LIST};
    cell_arena_copy(&g->arena, buf_bytes(&g->scratch), &list.bytes);
    return list;
}

static struct cell sample_result(struct grouping *g, const struct reducer *r,
                                 const struct partial *p)
{
    struct cell list = {.type = CELL_LIST};
    buf_clear(&g->scratch);
    put_sample(g, r, p, false, &g->scratch);
    cell_arena_copy(&g->arena, buf_bytes(&g->scratch), &list.bytes);
    return list;
}

static struct cell result(struct grouping *g, const struct reducer *r, const struct partial *p)
{
    double count = (double)p->count;
    switch (r->kind) {
    case REDUCE_COUNT: return cell_of_number(count);
    case REDUCE_SUM: return cell_of_number(p->count ? sum_value(p->sum) : NAN);
    case REDUCE_AVG: return cell_of_number(p->count ? sum_value(p->sum) / count : NAN);
    case REDUCE_STDDEV:
        return cell_of_number(p->count ? sum_deviation(p->sum, p->sum + 1, p->count) : 0);
    case REDUCE_MIN: return cell_of_number(p->count ? p->extreme : INFINITY);
    case REDUCE_MAX: return cell_of_number(p->count ? p->extreme : -INFINITY);
    case REDUCE_COUNT_DISTINCTISH:
        return cell_of_number(p->count && view_work(g->arena.view, 10000) ? estimate(p->registers)
                                                                          : 0);
    case REDUCE_RANDOM_SAMPLE: return sample_result(g, r, p);
    case REDUCE_FIRST_VALUE: break;
    default: return set_result(g, r, p);
    }
    const struct first *f = p->first;
    struct cell c =
        f ? cell_of(bytes_of(f->data + f->order_size, f->size - f->order_size)) : (struct cell){0};
    if (c.type == CELL_ABSENT) c.type = CELL_NULL;
    return c;
}

bool grouping_each(struct grouping *g, struct cell *row, bool (*each)(void *ctx), void *ctx)
{
    struct view *v = g->arena.view;
    struct walk w;
    walk_begin(&w, g->buckets);
    for (struct grouping_entry *e; (e = walk_next(g, &w));) {
        struct reader keys = reader_of(e->key);
        for (uint32_t i = 0; i < g->key_count; i++) row[i] = cell_get(&keys);
        for (uint32_t i = 0; i < g->reducer_count; i++)
            row[g->key_count + i] = result(g, &g->reducer[i], (struct partial *)e->payload + i);
        if (!view_work(v, 100 * (uint64_t)g->reducer_count) || !each(ctx)) return false;
    }
    return !v->missed;
}

void grouping_deinit(struct grouping *g)
{
    cell_arena_deinit(&g->arena);
    buf_deinit(&g->bucket_key);
    buf_deinit(&g->scratch);
}
