/* The GROUP and JOIN queries. GROUP keeps statistics per group, where the group is a hash field's
 * value or a part of the key. JOIN keeps, for each value of a field, the keys on both sides that
 * have it. Both choose the reduce partition by hashing that value. */
#include "base/key_table.h"
#include "job/aggregate_impl.h"
#include "base/array.h"

#include <stdlib.h>

/* ---- GROUP ---- */

struct groups {
    struct key_table tab;
    struct numbers *numbers; /* Indexed like the entries of `tab`. */
    uint32_t capacity;
};

static void group_deinit(struct aggregate *a)
{
    struct groups *g = a->state;
    key_table_deinit(&g->tab);
    mem_free(g->numbers);
}

static struct numbers *group_of(struct groups *g, struct bytes key)
{
    uint32_t i = key_table_add(&g->tab, key), was = g->capacity;
    if (i >= g->capacity) {
        g->capacity = g->capacity ? g->capacity * 2 : 32;
        g->numbers = mem_realloc(g->numbers, g->capacity * sizeof *g->numbers);
        memset(g->numbers + was, 0, (g->capacity - was) * sizeof *g->numbers);
    }
    return &g->numbers[i];
}

/* Finds the n-th colon-separated part of `key`, counting from 1. Returns false if there are fewer
 * parts. */
static bool key_part(struct bytes key, uint32_t n, struct bytes *out)
{
    const uint8_t *at = key.data, *end = key.data + key.size;
    for (;; n--) {
        const uint8_t *colon = at < end ? memchr(at, ':', (size_t)(end - at)) : NULL;
        *out = bytes_of(at, (size_t)((colon ? colon : end) - at));
        if (n == 1) return true;
        if (!colon) return false;
        at = colon + 1;
    }
}

static void add(void *ctx, const struct number *v)
{
    numbers_add(ctx, v);
}

static bool group_record(struct aggregate *a, const struct record *r)
{
    struct bytes key;
    char text[40];
    struct record named = {.type = r->type, .rest = r->by_item.size ? r->by_item : r->rest};
    if (a->group) {
        key = *a->group;
    } else if (a->query.by == JOB_BY_PART ? !key_part(r->key, a->query.n, &key)
                                          : !agg_field(&named, a->query.by_field, text, &key)) {
        a->skipped += !r->continuation;
        return true;
    }
    struct numbers *n = group_of(a->state, key);
    if (a->query.group_op != JOB_OP_COUNT) return agg_numbers_of(a, r, add, n);
    struct bytes field;
    char number[40];
    if (a->query.field.size ? agg_field(r, a->query.field, number, &field) : !r->continuation)
        n->count++;
    return true;
}

/* Encoding: a sequence of (group key, statistics). */
static void group_encode(const struct aggregate *a, uint32_t partition, uint32_t partitions,
                         struct buf *out)
{
    const struct groups *g = a->state;
    for (uint32_t i = 0; i < g->tab.count; i++) {
        struct bytes key = key_table_at(&g->tab, i);
        if (agg_partition(key, partitions) != partition) continue;
        buf_blob(out, key);
        numbers_put(&g->numbers[i], out);
    }
}

static void group_merge(struct aggregate *a, struct reader *r)
{
    struct numbers other;
    while (!r->bad && reader_remaining(r)) {
        struct bytes key = reader_blob(r);
        numbers_get(&other, r);
        if (!r->bad) numbers_merge(group_of(a->state, key), &other);
    }
}

static void group_finish(struct aggregate *a)
{
    struct groups *g = a->state;
    uint32_t *order = key_table_sorted(&g->tab);
    char text[40];
    struct bytes value;
    for (uint32_t i = 0; i < g->tab.count; i++)
        if (agg_numbers_result(&g->numbers[order[i]], a->query.group_op, text, &value))
            agg_row(a, key_table_at(&g->tab, order[i]), value);
    mem_free(order);
    agg_note_number(a, "groups", g->tab.count);
}

static size_t group_memory(const struct aggregate *a)
{
    const struct groups *g = a->state;
    return key_table_memory(&g->tab) + g->capacity * sizeof *g->numbers;
}

const struct agg_kind agg_group = {.partitioned = true,
                                   .state_size = sizeof(struct groups),
                                   .deinit = group_deinit,
                                   .record = group_record,
                                   .encode = group_encode,
                                   .merge = group_merge,
                                   .finish = group_finish,
                                   .memory = group_memory};

/* ---- JOIN ---- */

enum { LEFT = 1, RIGHT = 2 };

struct join_entry { /* One key in the linked list of keys that share a join value. */
    uint32_t next;  /* Index + 1 of the next entry, or 0 at the end of the list. */
    uint32_t key;
    uint8_t side;
};

struct join {
    struct key_table value, key;
    uint32_t *first; /* For each join value, the index + 1 of its first entry. */
    uint32_t first_capacity;
    struct join_entry *entry;
    uint32_t entry_count, entry_capacity;
};

static void join_deinit(struct aggregate *a)
{
    struct join *j = a->state;
    key_table_deinit(&j->value);
    key_table_deinit(&j->key);
    mem_free(j->first);
    mem_free(j->entry);
}

static void join_add(struct join *j, struct bytes value, struct bytes key, uint8_t side)
{
    uint32_t v = key_table_add(&j->value, value), was = j->first_capacity;
    if (v >= j->first_capacity) {
        j->first_capacity = j->first_capacity ? j->first_capacity * 2 : 32;
        j->first = mem_realloc(j->first, j->first_capacity * sizeof *j->first);
        memset(j->first + was, 0, (j->first_capacity - was) * sizeof *j->first);
    }
    ARRAY_RESERVE(j->entry, j->entry_capacity, j->entry_count + 1);
    j->entry[j->entry_count] =
        (struct join_entry){.next = j->first[v], .key = key_table_add(&j->key, key), .side = side};
    j->first[v] = ++j->entry_count;
}

static bool join_record(struct aggregate *a, const struct record *r)
{
    struct bytes value;
    char text[40];
    uint8_t side = (uint8_t)((bytes_glob(a->match, r->key, false) ? LEFT : 0) |
                             (bytes_glob(a->query.argument, r->key, false) ? RIGHT : 0));
    if (!agg_field(r, a->query.field, text, &value))
        a->skipped += !r->continuation;
    else if (side)
        join_add(a->state, value, r->key, side);
    return true;
}

/* Encoding: a sequence of (join value, key, side:1). */
static void join_encode(const struct aggregate *a, uint32_t partition, uint32_t partitions,
                        struct buf *out)
{
    const struct join *j = a->state;
    for (uint32_t v = 0; v < j->value.count; v++) {
        struct bytes value = key_table_at(&j->value, v);
        if (agg_partition(value, partitions) != partition) continue;
        for (uint32_t m = j->first[v]; m; m = j->entry[m - 1].next) {
            buf_blob(out, value);
            buf_blob(out, key_table_at(&j->key, j->entry[m - 1].key));
            buf_u8(out, j->entry[m - 1].side);
        }
    }
}

static void join_merge(struct aggregate *a, struct reader *r)
{
    while (!r->bad && reader_remaining(r)) {
        struct bytes value = reader_blob(r), key = reader_blob(r);
        uint8_t side = reader_u8(r);
        if (!side || side > (LEFT | RIGHT)) r->bad = true;
        if (!r->bad) join_add(a->state, value, key, side);
    }
}

/* Stores in `out` the keys of one join value that are on `side`, and returns their count. */
static uint32_t keys_on_side(const struct join *j, uint32_t first, uint8_t side, struct bytes *out)
{
    uint32_t n = 0;
    for (uint32_t m = first; m; m = j->entry[m - 1].next)
        if (j->entry[m - 1].side & side) out[n++] = key_table_at(&j->key, j->entry[m - 1].key);
    return n;
}

static int by_bytes(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void join_finish(struct aggregate *a)
{
    struct join *j = a->state;
    uint32_t *order = key_table_sorted(&j->value);
    struct bytes *left = mem_alloc((j->entry_count + 1) * sizeof *left);
    struct bytes *right = mem_alloc((j->entry_count + 1) * sizeof *right);
    for (uint32_t i = 0; i < j->value.count; i++) {
        uint32_t l = keys_on_side(j, j->first[order[i]], LEFT, left);
        uint32_t r = keys_on_side(j, j->first[order[i]], RIGHT, right);
        qsort(left, l, sizeof *left, by_bytes);
        qsort(right, r, sizeof *right, by_bytes);
        for (uint32_t x = 0; x < l; x++)
            for (uint32_t y = 0; y < r; y++)
                agg_row3(a, key_table_at(&j->value, order[i]), left[x], right[y]);
    }
    mem_free(left);
    mem_free(right);
    mem_free(order);
    agg_note_number(a, "values", j->value.count);
}

static size_t join_memory(const struct aggregate *a)
{
    const struct join *j = a->state;
    return key_table_memory(&j->value) + key_table_memory(&j->key) +
           j->first_capacity * sizeof *j->first + j->entry_capacity * sizeof *j->entry;
}

const struct agg_kind agg_join = {.partitioned = true,
                                  .state_size = sizeof(struct join),
                                  .deinit = join_deinit,
                                  .record = join_record,
                                  .encode = join_encode,
                                  .merge = join_merge,
                                  .finish = join_finish,
                                  .memory = join_memory};
