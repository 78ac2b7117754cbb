/* The lists through which the core finds the tables of extensions (docs/internals/extensions.md).
 *
 * The linker builds each list from the entries of all object files in a program, in the order of
 * the link. The lists are therefore constant, and a program has exactly the extensions that it was
 * linked with. FreeBSD calls such a list a linker set.
 *
 * The header that defines a kind of table declares its list with EXTENSION_LIST. */
#ifndef SYNOD_BASE_EXTENSION_H
#define SYNOD_BASE_EXTENSION_H

#include <stddef.h>

/* Declares the list `list` of pointers to constant tables of `type`. The linker defines its bounds,
 * or leaves both NULL if the list is empty. */
#define EXTENSION_LIST(list, type)                                                                 \
    typedef const type *const list##_entry;                                                        \
    extern list##_entry __start_synod_##list[] __attribute__((weak));                              \
    extern list##_entry __stop_synod_##list[] __attribute__((weak))

/* Adds the constant `table` to a list. Use it once for each table, outside any function. */
#define EXTENSION_ADD(list, table)                                                                 \
    list##_entry table##_entry __attribute__((used, section("synod_" #list))) = &(table)

/* Declares the entry of `table` for EXTENSION_INDEX, in the files that do not add it. */
#define EXTENSION_DECLARE(list, table) extern list##_entry table##_entry

/* The position of `table` in its list, from 0. It differs between programs, so never store it. */
#define EXTENSION_INDEX(list, table) ((size_t)(&table##_entry - __start_synod_##list))

#define EXTENSION_COUNT(list)     ((size_t)(__stop_synod_##list - __start_synod_##list))
#define EXTENSION_AT(list, index) (__start_synod_##list[index])

/* Iterates the new variable `table` over the tables of a list. */
#define EXTENSION_FOR_EACH(list, table)                                                            \
    for (__typeof__(**__start_synod_##list) *const *table##_at = __start_synod_##list, *table;     \
         table##_at != __stop_synod_##list && (table = *table##_at); table##_at++)

#endif
