/* JSON values (RFC 8259) in a binary form that is read in place. A value is a `struct bytes`, and
 * each element or member of it is a part of those bytes that is a value itself. Members keep their
 * order, and integers and doubles stay distinct and exact.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_JSON_JSON_H
#define SYNOD_JSON_JSON_H

#include "base/buf.h"

/* The maximum nesting of arrays and objects, as in RedisJSON. It bounds every recursion. */
#define JSON_DEPTH_MAX 128

/* The names avoid those of jansson, which is linked into the same program. */
enum jv_type { JV_NULL, JV_FALSE, JV_TRUE, JV_INTEGER, JV_DOUBLE, JV_STRING, JV_ARRAY, JV_OBJECT };

/* Receives the cost of an operation before it is incurred: estimated CPU time and working memory.
 * The operation stops if `charge` returns false. A NULL meter allows everything. */
struct jv_meter {
    bool (*charge)(void *ctx, uint64_t ns, size_t bytes);
    void *ctx;
};

/* Appends the value of a JSON text to `out`. On failure, leaves `out` unchanged and appends the
 * cause to `error`, unless the meter stopped the operation. */
bool jv_parse(struct bytes text, const struct jv_meter *meter, struct buf *out, struct buf *error);
/* Appends the value as compact JSON text. */
void jv_print(struct bytes value, struct buf *out);

enum jv_type jv_type_of(struct bytes value);
/* Returns the number of an integer or a double. */
double jv_number(struct bytes value);
/* Returns the unescaped UTF-8 bytes of a string. They point into `value`. */
struct bytes jv_string(struct bytes value);
/* Returns the number of elements of an array, or of members of an object. */
uint32_t jv_count(struct bytes value);
/* Return the element or member value, and the member's name, at an index below jv_count. */
struct bytes jv_at(struct bytes value, uint32_t index);
struct bytes jv_name_at(struct bytes object, uint32_t index);
/* Sets *out to the value of a member. Returns false if the object has no member with this name. */
bool jv_member(struct bytes object, struct bytes name, struct bytes *out);

#endif
