/* JSON values (RFC 8259) in a binary form that is read in place. A value is a `struct bytes`, and
 * each element or member of it is a part of those bytes that is a value itself. Members keep their
 * order, and integers and doubles stay distinct and exact.
 *
 * A value begins with a tag, whose low four bits are its enum jv_type. Its size is not stored in
 * it, but follows from its container. Integers are little-endian. After the tag come:
 *
 *   null, false, true   nothing
 *   integer             0 to 8 bytes in two's complement; unsigned if the tag has bit 4
 *   double              8 bytes; the number is finite
 *   string              its UTF-8 bytes
 *   array               elements, ends, count
 *   object              alternately names (strings) and values, ends, order, count
 *
 * `ends` has the offset of each child's end, counted from the byte after the tag. It is omitted if
 * the tag has bit 6, which means that all children have one size. `order` has the indexes of the
 * members, sorted by name. Names are unique. Bits 4 and 5 of the tag are the binary logarithm of
 * the width in bytes of all these numbers.
 *
 * Only jv_is_valid accepts untrusted values. The functions have no state, so any thread may call
 * them. */
#ifndef SYNOD_JSON_JSON_H
#define SYNOD_JSON_JSON_H

#include "base/buf.h"

/* The maximum nesting of arrays and objects. It bounds every recursion, and is that of RedisJSON's
 * parser, which must be able to read an exported document. */
#define JSON_DEPTH_MAX 127

/* The maximum size of a value in the binary form. */
#define JSON_BYTES_MAX (32u << 20)
#define JSON_TOO_LARGE "JSON document exceeds maximum allowed size (32 MiB in synod)"

/* The names avoid those of jansson, which is linked into the same program. */
enum jv_type { JV_NULL, JV_FALSE, JV_TRUE, JV_INTEGER, JV_DOUBLE, JV_STRING, JV_ARRAY, JV_OBJECT };

/* Receives the cost of an operation before it is incurred: estimated CPU time and working memory.
 * The operation stops if `charge` returns false. A NULL meter allows everything. */
struct jv_meter {
    bool (*charge)(void *ctx, uint64_t ns, size_t bytes);
    void *ctx;
};

static inline bool jv_charge(const struct jv_meter *meter, uint64_t ns, size_t bytes)
{
    return !meter || meter->charge(meter->ctx, ns, bytes);
}
/* Makes room for `size` more bytes, and charges the meter for the growth. */
bool jv_reserve(struct buf *b, size_t size, const struct jv_meter *meter);

/* ---- text ---- */

/* Appends the value of a JSON text to `out`. On failure, leaves `out` unchanged and appends the
 * cause to `error`, unless the meter stopped the operation. A repeated name keeps its first
 * position and its last value. Integers outside [-2^63, 2^64) become doubles. */
bool jv_parse(struct bytes text, const struct jv_meter *meter, struct buf *out, struct buf *error);
/* Appends the value as compact JSON text, which has at most six times the size of the value. */
void jv_print(struct bytes value, struct buf *out);

/* The options of JSON.GET: the text for each level of nesting, for each line end, and after each
 * colon. */
struct jv_layout {
    struct bytes indent, newline, space;
};
/* Like jv_print, with a layout, which may be NULL. Charges the meter for the time and for the
 * growth of `out`. Returns false, with a part of the text appended, if the meter stops it. */
bool jv_print_metered(struct bytes value, const struct jv_layout *layout,
                      const struct jv_meter *meter, struct buf *out);

/* Sets *size to the size of the compact text. Returns false if the meter stops it. */
bool jv_text_size(struct bytes value, const struct jv_meter *meter, size_t *size);

/* ---- reading ---- */

/* Returns true if the other functions can safely read these bytes. Takes linear time. */
bool jv_is_valid(struct bytes value);

static inline enum jv_type jv_type_of(struct bytes value)
{
    return (enum jv_type)(value.data[0] & 15);
}
static inline bool jv_is_number(struct bytes value)
{
    return jv_type_of(value) == JV_INTEGER || jv_type_of(value) == JV_DOUBLE;
}
static inline bool jv_is_container(struct bytes value)
{
    return jv_type_of(value) >= JV_ARRAY;
}
/* Returns the exact number of an integer, which is in [-2^63, 2^64). */
__int128 jv_integer(struct bytes value);
/* Returns the number of an integer or a double. */
double jv_number(struct bytes value);
/* Returns the unescaped UTF-8 bytes of a string. They point into `value`. */
struct bytes jv_string(struct bytes value);
/* Returns the number of elements of an array, or of members of an object. */
uint32_t jv_count(struct bytes value);
/* Return the element or member value, and the member's name, at an index below jv_count. */
struct bytes jv_at(struct bytes value, uint32_t index);
struct bytes jv_name_at(struct bytes object, uint32_t index);
/* Sets *out to the value of a member. Returns false if the object has no member with this name.
 * Takes logarithmic time. */
bool jv_member(struct bytes object, struct bytes name, struct bytes *out);
/* Returns the nesting of arrays and objects, which is 0 for a scalar. Takes linear time. */
uint32_t jv_depth(struct bytes value);
/* Compares two numbers exactly. Returns a negative value, 0 or a positive value. */
int jv_compare_numbers(struct bytes a, struct bytes b);
/* Compares two values in linear time, ignoring the order of members. 1 and 1.0 are equal unless
 * `strict` is set. */
bool jv_equal(struct bytes a, struct bytes b, bool strict);

/* ---- building ---- */

/* Builds one value in `out`. {0} is an empty builder. Between jv_open and jv_close, the caller puts
 * the elements of an array, or alternately the names (as strings) and values of an object. The
 * caller also keeps to JSON_DEPTH_MAX and JSON_BYTES_MAX. No argument may point into `out`. */
struct jv_builder {
    struct buf out;
    struct buf starts;  /* the offset in `out` of each open container, and of their children */
    bool exceeds_limit; /* the latest text was too large or too deep, and may be valid */
};
/* Like jv_parse into b->out, and sets b->exceeds_limit. jv_put_text also adds the value to the open
 * container. */
bool jv_parse_into(struct bytes text, const struct jv_meter *meter, struct jv_builder *b,
                   struct buf *error);
void jv_builder_deinit(struct jv_builder *b);
/* Like jv_reserve, for one value or member of `size` bytes. Only callers with a meter need it. */
bool jv_builder_reserve(struct jv_builder *b, size_t size, const struct jv_meter *meter);
#define JV_SCALAR_MAX 9 /* the size of any scalar except a string */

void jv_put(struct jv_builder *b, struct bytes value);
void jv_put_literal(struct jv_builder *b, enum jv_type type); /* null, false or true */
void jv_put_integer(struct jv_builder *b, __int128 number);   /* in [-2^63, 2^64) */
void jv_put_double(struct jv_builder *b, double number);      /* finite */
/* The text must be UTF-8. The caller may append more of it to b->out. */
void jv_put_string(struct jv_builder *b, struct bytes text);
/* Like jv_parse, but puts the value. */
bool jv_put_text(struct jv_builder *b, struct bytes text, const struct jv_meter *meter,
                 struct buf *error);
/* Starts an array or object, and returns the argument for jv_close. */
size_t jv_open(struct jv_builder *b, enum jv_type type);
/* Ends the innermost open container. Sorts the names of an object, and treats repeated ones like
 * jv_parse. Returns false if the meter stopped it; the builder can then only be freed. */
bool jv_close(struct jv_builder *b, size_t opened, const struct jv_meter *meter);

/* Returns the number of leading bytes of `text` that are valid UTF-8. */
size_t jv_utf8_prefix(struct bytes text);

#endif
