/* The GROUP query. It keeps statistics per group, where the group is a field's value or a part of
 * the key. The hash of that name selects the reduce partition.
 *
 * The groups are in a hash table. Whenever that is full, they move to an external sort, which adds
 * up the statistics of equal names. The table and the sorter each get half of the memory. */
#include "base/key_table.h"
#include "features/jobs/task/aggregate_impl.h"
#include "features/jobs/task/sorter.h"

/* A partial result ends with the group that reaches this size, because a reduce task must hold a
 * whole one in memory. */
#define PARTIAL_BYTES (256u << 10)

struct grouping {
    struct key_table tab;
    struct numbers *numbers; /* Indexed like the entries of `tab`. */
    uint32_t capacity;
    uint32_t encoded;   /* The entry of `tab` at which the next partial result starts. */
    bool has_long_name; /* The sorter cannot take some name in `tab`. */

    struct sorter *sorter; /* NULL until the table is first full. */
    struct groups *sorted; /* NULL until the input has ended. */
    struct {
        bool exists;
        uint32_t partition;
        struct bytes name;
        struct numbers numbers;
    } next; /* The current group of `sorted`. */
    struct buf scratch;
};

static void table_clear(struct grouping *g)
{
    key_table_deinit(&g->tab);
    mem_free(g->numbers);
    g->numbers = NULL;
    g->capacity = 0;
}

static size_t table_memory(const struct grouping *g)
{
    return key_table_memory(&g->tab) + g->capacity * sizeof *g->numbers;
}

static void group_deinit(struct aggregate *a)
{
    struct grouping *g = a->state;
    table_clear(g);
    sorter_free(g->sorter);
    buf_deinit(&g->scratch);
}

/* ---- spilling ---- */

static bool can_spill(const struct aggregate *a)
{
    const struct grouping *g = a->state;
    return a->host.spill_max && !g->has_long_name;
}

static void sorter_failed(struct aggregate *a)
{
    const struct grouping *g = a->state;
    if (a->status != AGGREGATE_OK) return;
    a->status = AGGREGATE_E_SPILL;
    a->error = sorter_error(g->sorter);
}

/* Adds up the statistics of the iterator's current group. Returns false if the query must stop. */
static bool read_total(struct aggregate *a, struct groups *from, struct bytes name,
                       struct numbers *total)
{
    struct bytes value;
    struct numbers part;
    int found;
    *total = (struct numbers){0};
    while ((found = groups_value(from, &value)) > 0) {
        struct reader r = reader_of(value);
        numbers_get(&part, &r);
        numbers_merge(total, &part);
    }
    if (found < 0) sorter_failed(a);
    return agg_charge(a, AGG_ITEM_NS + name.size);
}

static bool combine(void *ctx, struct groups *from, uint32_t partition, struct bytes name,
                    struct sorter_run *out)
{
    struct aggregate *a = ctx;
    struct grouping *g = a->state;
    struct numbers total;
    if (!read_total(a, from, name, &total)) return false;
    buf_clear(&g->scratch);
    numbers_put(&total, &g->scratch);
    sorter_write(out, partition, name, buf_bytes(&g->scratch));
    return true;
}

/* Moves all groups from the table to the sorter. */
static void spill(struct aggregate *a)
{
    struct grouping *g = a->state;
    SCOPED_BUF value = {0};
    if (!g->sorter)
        g->sorter = sorter_new(&(struct sorter_options){.memory_max = a->memory_max / 2,
                                                        .spill_fd = a->host.spill_fd,
                                                        .spill_max = a->host.spill_max,
                                                        .combine = combine,
                                                        .ctx = a});
    for (uint32_t i = 0; i < g->tab.count && agg_charge(a, AGG_ITEM_NS); i++) {
        struct bytes name = key_table_at(&g->tab, i);
        buf_clear(&value);
        numbers_put(&g->numbers[i], &value);
        if (!sorter_add(g->sorter, agg_partition(name, a->host.partitions), name,
                        buf_bytes(&value)))
            sorter_failed(a);
    }
    table_clear(g);
}

static void sorted_advance(struct aggregate *a)
{
    struct grouping *g = a->state;
    int found = groups_next(g->sorted, &g->next.partition, &g->next.name);
    if (found < 0) sorter_failed(a);
    g->next.exists = found > 0 && read_total(a, g->sorted, g->next.name, &g->next.numbers);
}

/* Ends the input of a query that has spilled, and reads the first group. Does nothing if called
 * again. */
static void sorted_open(struct aggregate *a)
{
    struct grouping *g = a->state;
    if (g->sorted || a->status != AGGREGATE_OK) return;
    if (g->has_long_name)
        a->status = AGGREGATE_E_FULL;
    else
        spill(a);
    if (a->status == AGGREGATE_OK) g->sorted = sorter_groups(g->sorter);
    g->sorted ? sorted_advance(a) : sorter_failed(a);
}

/* ---- input ---- */

/* The result is valid until the next call. */
static struct numbers *group_of(struct aggregate *a, struct bytes name)
{
    struct grouping *g = a->state;
    if (can_spill(a) && table_memory(g) > a->memory_max / 2) spill(a);
    g->has_long_name |= name.size > SORTER_KEY_MAX;
    uint32_t i = key_table_add(&g->tab, name), was = g->capacity;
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
    struct numbers *n = group_of(a, key);
    if (a->query.group_op != JOB_OP_COUNT) return agg_numbers_of(a, r, add, n);
    struct bytes field;
    char number[40];
    if (a->query.field.size ? agg_field(r, a->query.field, number, &field) : !r->continuation)
        n->count++;
    return true;
}

static void group_merge(struct aggregate *a, struct reader *r)
{
    struct numbers other;
    while (!r->bad && reader_remaining(r) && agg_charge(a, AGG_ITEM_NS)) {
        struct bytes name = reader_blob(r);
        numbers_get(&other, r);
        if (!r->bad) numbers_merge(group_of(a, name), &other);
    }
}

/* ---- output ---- */

static bool encode_sorted(struct aggregate *a, uint32_t partition, size_t end, struct buf *out)
{
    struct grouping *g = a->state;
    for (sorted_open(a); g->next.exists && g->next.partition == partition; sorted_advance(a)) {
        if (out->size >= end) return true;
        buf_blob(out, g->next.name);
        numbers_put(&g->next.numbers, out);
    }
    return false;
}

/* Encoding: a sequence of (name, statistics). */
static bool group_encode(struct aggregate *a, uint32_t partition, uint32_t partitions,
                         struct buf *out)
{
    struct grouping *g = a->state;
    size_t end = out->size + PARTIAL_BYTES;
    if (g->sorter) return encode_sorted(a, partition, end, out);
    for (; g->encoded < g->tab.count && agg_charge(a, AGG_ITEM_NS); g->encoded++) {
        struct bytes name = key_table_at(&g->tab, g->encoded);
        if (agg_partition(name, partitions) != partition) continue;
        if (out->size >= end) return true;
        buf_blob(out, name);
        numbers_put(&g->numbers[g->encoded], out);
    }
    g->encoded = 0;
    return false;
}

static void put_row(struct aggregate *a, struct bytes name, const struct numbers *n)
{
    char text[40];
    struct bytes value;
    if (agg_numbers_result(n, a->query.group_op, text, &value)) agg_row(a, name, value);
}

static void group_finish(struct aggregate *a)
{
    struct grouping *g = a->state;
    uint64_t count = 0;
    if (g->sorter) {
        for (sorted_open(a); g->next.exists; sorted_advance(a), count++)
            put_row(a, g->next.name, &g->next.numbers);
    } else {
        uint32_t *order = key_table_sorted(&g->tab);
        for (; count < g->tab.count && agg_charge(a, AGG_ITEM_NS); count++)
            put_row(a, key_table_at(&g->tab, order[count]), &g->numbers[order[count]]);
        mem_free(order);
    }
    agg_note_number(a, "groups", count);
}

/* A table that can spill keeps its own bound. */
static size_t group_memory(const struct aggregate *a)
{
    return can_spill(a) ? 0 : table_memory(a->state);
}

const struct agg_kind agg_group = {.state_size = sizeof(struct grouping),
                                   .deinit = group_deinit,
                                   .record = group_record,
                                   .encode_part = group_encode,
                                   .merge = group_merge,
                                   .finish = group_finish,
                                   .memory = group_memory};
