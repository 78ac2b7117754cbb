/* The GROUP query. It keeps statistics per group, where the group is a field's value or a part of
 * the key. The hash of that name selects the reduce partition. */
#include "base/key_table.h"
#include "job/aggregate_impl.h"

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
