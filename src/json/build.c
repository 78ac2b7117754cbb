/* Builds values in the binary form. A container's tables follow its children, so nothing has to be
 * moved when it ends. */
#include "json/form.h"

#include <stdlib.h>

bool jv_reserve(struct buf *b, size_t size, const struct jv_meter *meter)
{
    if (b->capacity - b->size >= size) return true;
    size_t capacity = b->capacity ? b->capacity : 64;
    while (capacity < b->size + size) capacity *= 2; /* as in buf_grow */
    if (!jv_charge(meter, 0, capacity - b->capacity)) return false;
    (void)buf_grow(b, size);
    return true;
}

void jv_builder_deinit(struct jv_builder *b)
{
    buf_deinit(&b->out);
    buf_deinit(&b->starts);
}

bool jv_builder_reserve(struct jv_builder *b, size_t size, const struct jv_meter *meter)
{
    return jv_reserve(&b->out, size, meter) && jv_reserve(&b->starts, 2 * sizeof(uint32_t), meter);
}

static void push(struct buf *numbers, size_t number)
{
    uint32_t narrow = (uint32_t)number;
    buf_append(numbers, &narrow, sizeof narrow);
}

static void put_little_endian(struct buf *out, uint64_t number, size_t size)
{
    number = htole64(number);
    memcpy(buf_reserve(out, sizeof number), &number, sizeof number);
    out->size += size;
}

/* ---- scalars ---- */

static void begin(struct jv_builder *b, unsigned tag)
{
    push(&b->starts, b->out.size);
    buf_u8(&b->out, (uint8_t)tag);
}

void jv_put(struct jv_builder *b, struct bytes value)
{
    push(&b->starts, b->out.size);
    buf_append_bytes(&b->out, value);
}

void jv_put_literal(struct jv_builder *b, enum jv_type type)
{
    begin(b, type);
}

void jv_put_integer(struct jv_builder *b, __int128 number)
{
    size_t size = number != 0;
    uint64_t magnitude = (uint64_t)(number < 0 ? ~number : number);
    while (size && size < 8 && magnitude >> (8 * size - 1)) size++;
    begin(b, JV_INTEGER | (number > INT64_MAX ? TAG_UNSIGNED : 0));
    put_little_endian(&b->out, (uint64_t)number, size);
}

void jv_put_double(struct jv_builder *b, double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    begin(b, JV_DOUBLE);
    put_little_endian(&b->out, bits, sizeof bits);
}

void jv_put_string(struct jv_builder *b, struct bytes text)
{
    begin(b, JV_STRING);
    buf_append_bytes(&b->out, text);
}

bool jv_put_text(struct jv_builder *b, struct bytes text, const struct jv_meter *meter,
                 struct buf *error)
{
    size_t start = b->out.size;
    if (!jv_parse_into(text, meter, b, error)) return false;
    push(&b->starts, start);
    return true;
}

/* ---- containers ---- */

size_t jv_open(struct jv_builder *b, enum jv_type type)
{
    begin(b, type);
    return b->starts.size / sizeof(uint32_t);
}

/* The children of the container that is being closed. Child i is [start[i], start[i + 1]). */
struct children {
    const uint8_t *data;
    uint32_t *start, *order;
    size_t count, members;
};

static struct bytes child(const struct children *c, size_t i)
{
    return bytes_of(c->data + c->start[i], c->start[i + 1] - c->start[i]);
}

static int compare_members(const void *x, const void *y, void *ctx)
{
    uint32_t a = *(const uint32_t *)x, b = *(const uint32_t *)y;
    int order = bytes_compare(child(ctx, 2 * a), child(ctx, 2 * b));
    return order ? order : (a > b) - (a < b);
}

static bool repeats_name(const struct children *c, size_t rank)
{
    return rank && bytes_equal(child(c, 2 * c->order[rank - 1]), child(c, 2 * c->order[rank]));
}

/* Fills in c->order. Returns true if all names differ. */
static bool sort_members(struct children *c)
{
    for (size_t i = 0; i < c->members; i++) c->order[i] = (uint32_t)i;
    if (c->members > 1) qsort_r(c->order, c->members, sizeof *c->order, compare_members, c);
    for (size_t rank = 1; rank < c->members; rank++)
        if (repeats_name(c, rank)) return false;
    return true;
}

/* Puts the members again, each name at its first position and with its last value. */
static void drop_repeats(struct jv_builder *b, size_t opened, struct children *c)
{
    struct jv_builder kept = {0};
    SCOPED_BUF space = {0};
    uint32_t *value_of = (uint32_t *)buf_reserve(&space, c->members * sizeof *value_of);
    memset(value_of, 0, c->members * sizeof *value_of);
    for (size_t rank = 0, first = 0; rank < c->members; rank++) {
        if (!repeats_name(c, rank)) first = c->order[rank];
        value_of[first] = 2 * c->order[rank] + 1;
    }
    for (size_t i = 0; i < c->members; i++)
        if (value_of[i]) {
            jv_put(&kept, child(c, 2 * i));
            jv_put(&kept, child(c, value_of[i]));
        }

    b->out.size = c->start[0];
    b->starts.size = opened * sizeof(uint32_t);
    for (size_t i = 0; i < kept.starts.size / sizeof(uint32_t); i++)
        push(&b->starts, b->out.size + ((uint32_t *)kept.starts.data)[i]);
    buf_append_bytes(&b->out, buf_bytes(&kept.out));
    jv_builder_deinit(&kept);
}

static bool put_tables(struct buf *out, const struct children *c, const struct jv_meter *meter)
{
    uint32_t first = c->start[0], size = c->start[c->count] - first;
    unsigned width_log = size > UINT16_MAX ? 2 : size > UINT8_MAX;
    size_t width = 1u << width_log;
    bool uniform = c->count > 0;
    for (size_t i = 1; uniform && i < c->count; i++) uniform = child(c, i).size == child(c, 0).size;
    size_t ends = uniform ? 0 : c->count;

    if (!jv_reserve(out, (ends + c->members) * width + sizeof(uint64_t), meter)) return false;
    out->data[first - 1] |= (uint8_t)(width_log << TAG_WIDTH_SHIFT | (uniform ? TAG_UNIFORM : 0));
    for (size_t i = 0; i < ends; i++) put_little_endian(out, c->start[i + 1] - first, width);
    for (size_t i = 0; i < c->members; i++) put_little_endian(out, c->order[i], width);
    put_little_endian(out, c->count - c->members, width);
    return true;
}

bool jv_close(struct jv_builder *b, size_t opened, const struct jv_meter *meter)
{
    size_t start = ((uint32_t *)b->starts.data)[opened - 1], size = b->out.size - start;
    struct children c = {b->out.data, .count = b->starts.size / sizeof(uint32_t) - opened};
    c.members = b->out.data[start] == JV_OBJECT ? c.count / 2 : 0;
    uint64_t levels = (uint64_t)(64 - __builtin_clzll(c.members | 1));
    if (!jv_charge(meter, c.count * 5 + c.members * levels * 25, 0)) return false;

    /* The free space of `starts` takes the end of the last child, and the order. */
    if (!jv_reserve(&b->starts, (1 + c.members) * sizeof(uint32_t), meter)) return false;
    c.start = (uint32_t *)b->starts.data + opened;
    c.start[c.count] = (uint32_t)b->out.size;
    c.order = c.start + c.count + 1;
    if (!sort_members(&c)) {
        if (!jv_charge(meter, size, 2 * size + 20 * c.members)) return false;
        drop_repeats(b, opened, &c);
        return jv_close(b, opened, meter);
    }
    b->starts.size = opened * sizeof(uint32_t);
    return put_tables(&b->out, &c, meter);
}
