/* Reads, compares and validates values in the binary form. */
#include "json/form.h"

#include <math.h>

static struct bytes payload_of(struct bytes value)
{
    return bytes_of(value.data + 1, value.size - 1);
}

static uint64_t get_little_endian(const uint8_t *at, size_t size)
{
    uint64_t number = 0;
    while (size--) number = number << 8 | at[size];
    return number;
}

/* ---- scalars ---- */

__int128 jv_integer(struct bytes value)
{
    size_t size = value.size - 1;
    __int128 number = get_little_endian(value.data + 1, size);
    bool negative = size && value.data[size] & 0x80 && !(value.data[0] & TAG_UNSIGNED);
    return negative ? number - ((__int128)1 << 8 * size) : number;
}

double jv_number(struct bytes value)
{
    uint64_t bits;
    double number;
    if (jv_type_of(value) == JV_INTEGER) return (double)jv_integer(value);
    memcpy(&bits, value.data + 1, sizeof bits);
    bits = le64toh(bits);
    memcpy(&number, &bits, sizeof number);
    return number;
}

struct bytes jv_string(struct bytes value)
{
    return payload_of(value);
}

/* ---- containers ---- */

static size_t width_of(struct bytes container)
{
    return (size_t)1 << (container.data[0] >> TAG_WIDTH_SHIFT & 3);
}

uint32_t jv_count(struct bytes value)
{
    size_t width = width_of(value);
    return (uint32_t)get_little_endian(value.data + value.size - width, width);
}

/* The parts of a container, as offsets from `data`. The children of an object are its names and its
 * values. */
struct parts {
    const uint8_t *data;
    size_t width, children, ends, order;
    bool uniform;
};

static inline struct parts parts_of(struct bytes container)
{
    size_t count = jv_count(container), members = jv_type_of(container) == JV_OBJECT ? count : 0;
    struct parts p = {container.data + 1, width_of(container), count + members,
                      .uniform = container.data[0] & TAG_UNIFORM};
    p.order = container.size - 1 - p.width * (members + 1);
    p.ends = p.order - (p.uniform ? 0 : p.width * p.children);
    return p;
}

static inline size_t entry(const struct parts *p, size_t table, size_t index)
{
    return (size_t)get_little_endian(p->data + table + p->width * index, p->width);
}

static inline struct bytes child(const struct parts *p, size_t index)
{
    if (p->uniform) {
        size_t size = (uint32_t)p->ends / (uint32_t)p->children;
        return bytes_of(p->data + size * index, size);
    }
    size_t start = index ? entry(p, p->ends, index - 1) : 0;
    return bytes_of(p->data + start, entry(p, p->ends, index) - start);
}

/* Returns the name, and the value, of the member that has this rank in the order of names. */
static struct bytes ranked_name(const struct parts *p, size_t rank)
{
    return payload_of(child(p, 2 * entry(p, p->order, rank)));
}

static struct bytes ranked_value(const struct parts *p, size_t rank)
{
    return child(p, 2 * entry(p, p->order, rank) + 1);
}

struct bytes jv_at(struct bytes value, uint32_t index)
{
    struct parts p = parts_of(value);
    return child(&p, jv_type_of(value) == JV_OBJECT ? 2 * index + 1 : index);
}

struct bytes jv_name_at(struct bytes object, uint32_t index)
{
    struct parts p = parts_of(object);
    return payload_of(child(&p, 2 * index));
}

bool jv_member(struct bytes object, struct bytes name, struct bytes *out)
{
    struct parts p = parts_of(object);
    for (size_t low = 0, high = p.children / 2; low < high;) {
        size_t middle = (low + high) / 2;
        int order = bytes_compare(name, ranked_name(&p, middle));
        if (order == 0) return *out = ranked_value(&p, middle), true;
        if (order < 0)
            high = middle;
        else
            low = middle + 1;
    }
    return false;
}

uint32_t jv_depth(struct bytes value)
{
    if (!jv_is_container(value)) return 0;
    struct parts p = parts_of(value);
    uint32_t deepest = 0;
    for (size_t i = 0; i < p.children; i++) {
        uint32_t depth = jv_depth(child(&p, i));
        if (depth > deepest) deepest = depth;
    }
    return deepest + 1;
}

/* ---- comparison ---- */

int jv_compare_numbers(struct bytes a, struct bytes b)
{
    double x = jv_number(a), y = jv_number(b);
    bool a_whole = jv_type_of(a) == JV_INTEGER, b_whole = jv_type_of(b) == JV_INTEGER;
    if (x != y || (!a_whole && !b_whole)) return (x > y) - (x < y);
    /* An integer rounds to the other number, so both are whole and fit in 128 bits. */
    __int128 m = a_whole ? jv_integer(a) : (__int128)x, n = b_whole ? jv_integer(b) : (__int128)y;
    return (m > n) - (m < n);
}

bool jv_equal(struct bytes a, struct bytes b, bool strict)
{
    enum jv_type type = jv_type_of(a);
    if (jv_is_number(a) && jv_is_number(b))
        return (!strict || type == jv_type_of(b)) && jv_compare_numbers(a, b) == 0;
    if (type != jv_type_of(b)) return false;
    if (!jv_is_container(a)) return bytes_equal(a, b);
    struct parts p = parts_of(a), q = parts_of(b);
    bool equal = p.children == q.children;
    for (size_t i = 0, count = jv_count(a); equal && i < count; i++)
        equal = type == JV_ARRAY ? jv_equal(child(&p, i), child(&q, i), strict)
                                 : bytes_equal(ranked_name(&p, i), ranked_name(&q, i)) &&
                                       jv_equal(ranked_value(&p, i), ranked_value(&q, i), strict);
    return equal;
}

/* ---- validation ---- */

size_t jv_utf8_prefix(struct bytes text)
{
    static const uint32_t lowest[] = {0, 0, 0x80, 0x800, 0x10000};
    size_t at = 0;
    for (size_t size; at < text.size; at += size) {
        uint32_t code = text.data[at];
        size = code < 0x80 ? 1 : (size_t)__builtin_clz(~(code << 24));
        if (code < 0x80) continue;
        if (size < 2 || size > 4 || size > text.size - at) break;
        code &= 0x7fu >> size;
        for (size_t i = 1; i < size; i++) {
            if (text.data[at + i] >> 6 != 2) return at;
            code = code << 6 | (text.data[at + i] & 63);
        }
        if (code < lowest[size] || code > 0x10ffff || code >> 11 == 0xd800 >> 11) break;
    }
    return at;
}

/* Checks that the tables fit, and that the children are not empty and fill the rest. */
static bool parts_are_valid(struct bytes container)
{
    size_t width = width_of(container), end = 0;
    if (container.data[0] & 0x80 || width > 4 || container.size <= width) return false;
    if (jv_count(container) > container.size) return false;
    struct parts p = parts_of(container);
    if (p.order > container.size || p.ends > p.order) return false; /* a subtraction wrapped */
    if (p.uniform) return p.children && p.ends && p.ends % p.children == 0;
    for (size_t i = 0; i < p.children; end = entry(&p, p.ends, i++))
        if (entry(&p, p.ends, i) <= end) return false;
    return end == p.ends;
}

/* Names that ascend strictly are unique, and `order` is then a permutation. */
static bool names_are_valid(const struct parts *p)
{
    for (size_t rank = 0; rank < p->children / 2; rank++) {
        size_t index = entry(p, p->order, rank);
        if (index >= p->children / 2 || jv_type_of(child(p, 2 * index)) != JV_STRING) return false;
        if (rank && bytes_compare(ranked_name(p, rank - 1), ranked_name(p, rank)) >= 0)
            return false;
    }
    return true;
}

static bool is_valid(struct bytes value, uint32_t depth)
{
    switch (value.data[0]) {
    case JV_NULL:
    case JV_FALSE:
    case JV_TRUE: return value.size == 1;
    case JV_INTEGER:
    case JV_INTEGER | TAG_UNSIGNED: return value.size <= 9;
    case JV_DOUBLE: return value.size == 9 && isfinite(jv_number(value));
    case JV_STRING: return jv_utf8_prefix(payload_of(value)) == value.size - 1;
    }
    enum jv_type type = jv_type_of(value);
    if (type != JV_ARRAY && type != JV_OBJECT) return false;
    if (depth == JSON_DEPTH_MAX || !parts_are_valid(value)) return false;
    struct parts p = parts_of(value);
    for (size_t i = 0; i < p.children; i++)
        if (!is_valid(child(&p, i), depth + 1)) return false;
    return type == JV_ARRAY || names_are_valid(&p);
}

bool jv_is_valid(struct bytes value)
{
    return value.size > 0 && value.size <= JSON_BYTES_MAX && is_valid(value, 0);
}
