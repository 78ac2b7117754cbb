#include "redis/encoding/compact.h"
#include "base/assert.h"

#define INSERTION_SORT_MAX 12 /* places */

struct reply compact_reply(const struct reply *out, size_t size_max)
{
    const struct view *v = out->view;
    struct reply r = *out;
    if (v && out->out == v->reply && !v->reservation.reserve &&
        out->out->size + size_max <= v->reply_max)
        r.view = NULL;
    return r;
}

/* ---- sorting ----
 * A comparison sort of 500 elements would take longer than the rest of HGETALL. This is a stable
 * MSD radix sort with about one bucket for each element, so that most keys need one pass. */

static void insertion_sort(struct compact_place *place, uint32_t count)
{
    for (uint32_t i = 1; i < count; i++) {
        if (place[i - 1].key <= place[i].key) continue;
        struct compact_place moved = place[i];
        uint32_t to = i;
        for (; to && place[to - 1].key > moved.key; to--) place[to] = place[to - 1];
        place[to] = moved;
    }
}

static unsigned bit_width(uint64_t number)
{
    return 64 - (unsigned)__builtin_clzll(number | 1);
}

/* `copy` is scratch space for `count` places. */
static void sort_by_key(struct compact_place *place, uint32_t count, struct compact_place *copy)
{
    uint16_t end[2 * COMPACT_ELEMENTS_MAX];
    uint64_t min = UINT64_MAX, max = 0;
    if (count <= INSERTION_SORT_MAX) return insertion_sort(place, count);
    for (uint32_t i = 0; i < count; i++) {
        min = place[i].key < min ? place[i].key : min;
        max = place[i].key > max ? place[i].key : max;
    }
    if (min == max) return;

    unsigned width = bit_width(max - min), digit = bit_width(count);
    unsigned shift = width > digit ? width - digit : 0, largest = 0;
    uint32_t buckets = (uint32_t)((max - min) >> shift) + 1;
    memset(end, 0, buckets * sizeof *end);
    memcpy(copy, place, count * sizeof *place);
    for (uint32_t i = 0; i < count; i++) end[(copy[i].key - min) >> shift]++;
    for (uint32_t b = 0, start = 0; b < buckets; b++) {
        unsigned size = end[b];
        largest = size > largest ? size : largest;
        end[b] = (uint16_t)start;
        start += size;
    }
    for (uint32_t i = 0; i < count; i++) place[end[(copy[i].key - min) >> shift]++] = copy[i];
    if (!shift) return;
    if (largest <= INSERTION_SORT_MAX) return insertion_sort(place, count);
    for (uint32_t b = 0, start = 0; b < buckets; start = end[b++])
        if (end[b] - start > 1) sort_by_key(place + start, end[b] - start, copy);
}

void compact_sort(struct compact_list *l)
{
    struct compact_place copy[COMPACT_ELEMENTS_MAX];
    uint32_t differences = 0;
    ASSERT(l->count <= COMPACT_ELEMENTS_MAX);
    sort_by_key(l->place, l->count, copy);
    for (uint32_t i = 0; i < l->count; i++) differences |= l->place[i].group ^ l->place[0].group;
    if (!differences) return;
    for (uint32_t i = 0; i < l->count; i++) l->place[i].key = l->place[i].group;
    sort_by_key(l->place, l->count, copy);
}

/* ---- sets ---- */

/* Returns the value of the 1 to 8 decimal digits before `end`. Reads 8 bytes, and combines pairs of
 * digits, then pairs of those, in one register. */
static inline uint64_t digits_before(const uint8_t *end, size_t count)
{
    uint64_t x = be64_get(end - 8) & 0x0f0f0f0f0f0f0f0f >> (64 - 8 * count);
    x = (x >> 8 & 0x00ff00ff00ff00ff) * 10 + (x & 0x00ff00ff00ff00ff);
    x = (x >> 16 & 0x0000ffff0000ffff) * 100 + (x & 0x0000ffff0000ffff);
    return (x >> 32) * 10000 + (x & UINT32_MAX);
}

/* Returns a number that rises with the integer in the key of a set's entry. bytes_to_i64 would make
 * SMEMBERS a quarter slower. A member that is no integer has no promised place, so it is not
 * checked. The key's prefix makes the 8 bytes before the member readable. */
static inline uint64_t integer_order(struct bytes key)
{
    const uint8_t *at = key.data + COLLECTION_PREFIX_SIZE, *end = key.data + key.size;
    bool is_negative = at < end && *at == '-';
    if (!is_negative && (size_t)(end - at) - 1 < 8)
        return digits_before(end, (size_t)(end - at)) | 1ull << 63;
    size_t digits = (size_t)(end - at) - is_negative;
    if (digits - 1 >= 19) return 0;
    size_t first = (digits - 1) % 8 + 1;
    at += is_negative + first;
    uint64_t number = digits_before(at, first);
    for (; at < end; at += 8) number = number * 100000000 + digits_before(at + 8, 8);
    return (is_negative ? 0 - number : number) ^ 1ull << 63;
}

void compact_sort_members(struct compact_list *l, const uint16_t *source)
{
    for (uint32_t i = 0, count = l->count; i < count; i++) {
        const struct counted_map_entry *x = &l->entry[i];
        struct reader serial = reader_of(x->value);
        uint32_t group = source ? 2u * source[i] : 0;
        if (x->value.size)
            l->place[i] = (struct compact_place){reader_varint(&serial), group + 1, i};
        else
            l->place[i] = (struct compact_place){integer_order(x->key), group, i};
    }
    compact_sort(l);
}

void compact_list_members(struct counted_map *e, struct compact_list *l)
{
    e->rows->prefetch_all = true;
    l->count = counted_map_list(e, l->entry, COMPACT_ELEMENTS_MAX);
    compact_sort_members(l, NULL);
}

void compact_list_set(struct view *v, const struct object *o, struct compact_list *l)
{
    struct counted_map_rows rows = {.view = v, .slot = o->slot, .objid = o->objid};
    struct counted_map e;
    struct reader heads = reader_of(o->string);
    (void)reader_varint(&heads);
    bool valid = counted_map_decode(&e, &rows, &heads);
    ASSERT(valid); /* the storage engine verifies checksums */
    compact_list_members(&e, l);
}

struct bytes compact_number_member(struct collection *c, struct bytes member,
                                   uint8_t scratch[COMPACT_SERIAL_BYTES_MAX])
{
    int64_t number;
    if (!c->o.numbered) c->o.numbered = !bytes_to_i64(member, &number);
    if (!c->o.numbered || c->map[0].count >= COMPACT_MEMBERS_MAX) return (struct bytes){0};
    return bytes_of(scratch, (size_t)(varint_write(scratch, ++c->rows.last_id) - scratch));
}
