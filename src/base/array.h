/* Helpers for plain C arrays. Thread-safe, as long as each array has one user. */
#ifndef SYNOD_BASE_ARRAY_H
#define SYNOD_BASE_ARRAY_H

#include "base/mem.h"

/* The number of elements of an array whose size the compiler knows. */
#define COUNT_OF(array) (sizeof(array) / sizeof *(array))

/* Makes the allocated array `items` hold at least `count` elements, and updates the variable
 * `capacity`. NULL with a capacity of 0 is a valid empty array. New elements are uninitialized, and
 * pointers to the old ones may become invalid. The capacity doubles, so appending takes amortized
 * constant time. The caller bounds `count`, and frees the array with mem_free. The arguments are
 * evaluated several times. */
#define ARRAY_RESERVE(items, capacity, count)                                                      \
    do {                                                                                           \
        if ((count) <= (capacity)) break;                                                          \
        while ((capacity) < (count)) (capacity) = (capacity) ? 2 * (capacity) : 8;                 \
        (items) = mem_realloc((items), (size_t)(capacity) * sizeof *(items));                      \
    } while (0)

#endif
