/* A hash map from 64-bit integers to pointers, using open addressing, linear probing and
 * backward-shift deletion. {0} is an empty map. The map does not own its values.
 *
 * Iteration order depends only on the sequence of calls, never on addresses, so simulator runs are
 * reproducible. Not thread-safe. */
#ifndef SYNOD_BASE_MAP_H
#define SYNOD_BASE_MAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct map_slot {
    uint64_t key;
    void *value; /* NULL if the entry is free */
};

struct map {
    struct map_slot *slots;
    size_t mask; /* capacity - 1, or 0 if no table is allocated */
    size_t count;
};

void map_deinit(struct map *m);
/* Returns the value for `key`, or NULL if the key is absent. */
void *map_get(const struct map *m, uint64_t key);
/* Inserts or replaces the value for `key`. `value` must not be NULL. */
void map_put(struct map *m, uint64_t key, void *value);
/* Removes `key` and returns its value, or NULL if the key was absent. */
void *map_remove(struct map *m, uint64_t key);
/* Iterates over the entries. Start with *at = 0; returns false after the last entry. The map must
 * not change during the iteration. */
bool map_next(const struct map *m, size_t *at, uint64_t *key, void **value);

#endif
