/* The TOP and GREP queries, whose state is a list of result rows. */
#include "features/jobs/task/aggregate_impl.h"
#include "base/array.h"

#include <stdlib.h>

/* The row owns `bytes`, which holds the key, the field name and the excerpt, in that order. */
struct stored_row {
    double v;
    uint8_t *bytes;
    uint32_t key, name, excerpt;
};

struct rows {
    struct stored_row *row;
    uint32_t count, capacity;
    size_t total_bytes; /* Approximate memory used by all rows, in bytes. */
};

static struct bytes key_of(const struct stored_row *k)
{
    return bytes_of(k->bytes, k->key);
}
static struct bytes name_of(const struct stored_row *k)
{
    return bytes_of(k->bytes + k->key, k->name);
}
static struct bytes excerpt_of(const struct stored_row *k)
{
    return bytes_of(k->bytes + k->key + k->name, k->excerpt);
}

static struct stored_row stored_row_new(double v, struct bytes key, struct bytes name,
                                        struct bytes excerpt)
{
    struct stored_row k = {.v = v, .key = (uint32_t)key.size, .name = (uint32_t)name.size};
    if (excerpt.size > AGGREGATE_EXCERPT_MAX) excerpt.size = AGGREGATE_EXCERPT_MAX;
    k.excerpt = (uint32_t)excerpt.size;
    struct buf b = {0};
    (void)buf_reserve(&b, key.size + name.size + excerpt.size + 1);
    buf_append_bytes(&b, key);
    buf_append_bytes(&b, name);
    buf_append_bytes(&b, excerpt);
    k.bytes = b.data;
    return k;
}

static size_t row_bytes(const struct stored_row *k)
{
    return (size_t)k->key + k->name + k->excerpt + 64;
}

static void deinit(struct aggregate *a)
{
    struct rows *t = a->state;
    for (uint32_t i = 0; i < t->count; i++) mem_free(t->row[i].bytes);
    mem_free(t->row);
}

static struct stored_row *append(struct rows *t, struct stored_row k)
{
    ARRAY_RESERVE(t->row, t->capacity, t->count + 1);
    t->total_bytes += row_bytes(&k);
    t->row[t->count] = k;
    return &t->row[t->count++];
}

static size_t memory(const struct aggregate *a)
{
    const struct rows *t = a->state;
    return t->total_bytes + t->capacity * sizeof *t->row;
}

static int by_name(const struct stored_row *a, const struct stored_row *b)
{
    int order = bytes_compare(key_of(a), key_of(b));
    if (!order) order = bytes_compare(name_of(a), name_of(b));
    return order ? order : bytes_compare(excerpt_of(a), excerpt_of(b));
}

/* ---- TOP: a heap with the lowest-ranked row at its root ---- */

/* Returns a negative number if `a` precedes `b` in the result. */
static int rank(const struct stored_row *a, const struct stored_row *b)
{
    if (a->v != b->v) return a->v > b->v ? -1 : 1;
    return by_name(a, b);
}

static void swap(struct stored_row *a, struct stored_row *b)
{
    struct stored_row t = *a;
    *a = *b;
    *b = t;
}

static void sift_down(struct rows *t, uint32_t i)
{
    for (;;) {
        uint32_t worst = i;
        for (uint32_t c = 2 * i + 1; c <= 2 * i + 2 && c < t->count; c++)
            if (rank(&t->row[c], &t->row[worst]) > 0) worst = c;
        if (worst == i) return;
        swap(&t->row[i], &t->row[worst]);
        i = worst;
    }
}

static void sift_up(struct rows *t, uint32_t i)
{
    for (; i && rank(&t->row[i], &t->row[(i - 1) / 2]) > 0; i = (i - 1) / 2)
        swap(&t->row[i], &t->row[(i - 1) / 2]);
}

static void top_add(struct aggregate *a, double v, struct bytes key, struct bytes name)
{
    struct rows *t = a->state;
    if (t->count == a->query.n && v < t->row[0].v) return;
    struct stored_row k = stored_row_new(v, key, name, (struct bytes){0});
    if (t->count < a->query.n) {
        append(t, k);
        sift_up(t, t->count - 1);
        return;
    }
    if (rank(&k, &t->row[0]) < 0) {
        t->total_bytes += row_bytes(&k) - row_bytes(&t->row[0]);
        swap(&k, &t->row[0]);
        sift_down(t, 0);
    }
    mem_free(k.bytes);
}

static void top_number(struct aggregate *a, const struct record *r, const struct record_item *item,
                       const struct number *v)
{
    top_add(a, v->d, r->key, item->name);
}

/* Encoding: a sequence of (value:8, key, field name). */
static void top_encode(const struct aggregate *a, struct buf *out)
{
    const struct rows *t = a->state;
    for (uint32_t i = 0; i < t->count; i++) {
        agg_put_double(out, t->row[i].v);
        buf_blob(out, key_of(&t->row[i]));
        buf_blob(out, name_of(&t->row[i]));
    }
}

static void top_merge(struct aggregate *a, struct reader *r)
{
    while (!r->bad && reader_remaining(r)) {
        double v = agg_get_double(r);
        struct bytes key = reader_blob(r), name = reader_blob(r);
        if (v != v) r->bad = true;
        if (!r->bad) top_add(a, v, key, name);
    }
}

static int compare_rank(const void *a, const void *b)
{
    return rank(a, b);
}

static void top_finish(struct aggregate *a)
{
    struct rows *t = a->state;
    char text[40];
    if (t->count) qsort(t->row, t->count, sizeof *t->row, compare_rank);
    for (uint32_t i = 0; i < t->count; i++)
        agg_row3(a, key_of(&t->row[i]), name_of(&t->row[i]), agg_double(t->row[i].v, text));
}

const struct agg_kind agg_top = {.state_size = sizeof(struct rows),
                                 .deinit = deinit,
                                 .number = top_number,
                                 .encode = top_encode,
                                 .merge = top_merge,
                                 .finish = top_finish,
                                 .memory = memory};

/* ---- GREP ---- */

static void grep_value(struct aggregate *a, const struct record *r, const struct record_item *item)
{
    bool member = r->type == RECORD_ZSET;
    struct bytes text = member ? item->name : item->value, find = a->query.argument;
    const uint8_t *at = text.size ? memmem(text.data, text.size, find.data, find.size) : NULL;
    if (!at) return;
    /* If the value is too long to return whole, the excerpt starts at the match. */
    if (text.size > AGGREGATE_EXCERPT_MAX)
        text = bytes_of(at, (size_t)(text.data + text.size - at));
    append(a->state, stored_row_new(0, r->key, member ? (struct bytes){0} : item->name, text));
}

/* Encoding: a sequence of (key, field name, excerpt). */
static void grep_encode(const struct aggregate *a, struct buf *out)
{
    const struct rows *t = a->state;
    for (uint32_t i = 0; i < t->count; i++) {
        buf_blob(out, key_of(&t->row[i]));
        buf_blob(out, name_of(&t->row[i]));
        buf_blob(out, excerpt_of(&t->row[i]));
    }
}

static void grep_merge(struct aggregate *a, struct reader *r)
{
    while (!r->bad && reader_remaining(r)) {
        struct bytes key = reader_blob(r), name = reader_blob(r), excerpt = reader_blob(r);
        if (!r->bad) append(a->state, stored_row_new(0, key, name, excerpt));
    }
}

static int compare_name(const void *a, const void *b)
{
    return by_name(a, b);
}

static void grep_finish(struct aggregate *a)
{
    struct rows *t = a->state;
    if (t->count) qsort(t->row, t->count, sizeof *t->row, compare_name);
    for (uint32_t i = 0; i < t->count; i++)
        agg_row3(a, key_of(&t->row[i]), name_of(&t->row[i]), excerpt_of(&t->row[i]));
}

const struct agg_kind agg_grep = {.state_size = sizeof(struct rows),
                                  .deinit = deinit,
                                  .value = grep_value,
                                  .encode = grep_encode,
                                  .merge = grep_merge,
                                  .finish = grep_finish,
                                  .memory = memory};
