#include "base/key_table.h"

#include "base/hash.h"
#include "base/mem.h"

#include <stdlib.h>

#define SLOTS_MIN 64

void key_table_deinit(struct key_table *t)
{
    mem_free(t->slot);
    buf_deinit(&t->text);
    buf_deinit(&t->ends);
    *t = (struct key_table){0};
}

void key_table_clear(struct key_table *t, uint64_t seed)
{
    if (t->mask > 16 * (t->count + SLOTS_MIN)) key_table_deinit(t);
    if (t->count) memset(t->slot, 0, ((size_t)t->mask + 1) * sizeof *t->slot);
    buf_clear(&t->text);
    buf_clear(&t->ends);
    t->count = 0;
    t->seed = seed;
}

static void grow(struct key_table *t)
{
    uint32_t mask = t->slot ? 2 * t->mask + 1 : SLOTS_MIN - 1;
    uint64_t *slot = mem_zalloc(((size_t)mask + 1) * sizeof *slot);
    for (size_t i = 0; t->slot && i <= t->mask; i++) {
        if (!t->slot[i]) continue;
        uint32_t at = (uint32_t)(t->slot[i] >> 32);
        while (slot[at & mask]) at++;
        slot[at & mask] = t->slot[i];
    }
    mem_free(t->slot);
    t->slot = slot;
    t->mask = mask;
}

/* Returns the string's slot, or the empty one that it would get. */
static uint64_t *slot_of_key(const struct key_table *t, struct bytes key, uint32_t hash)
{
    for (uint32_t at = hash;; at++) {
        uint64_t *s = &t->slot[at & t->mask];
        if (!*s || (*s >> 32 == hash && bytes_equal(key_table_at(t, (uint32_t)*s - 1), key)))
            return s;
    }
}

uint32_t key_table_add(struct key_table *t, struct bytes key)
{
    uint32_t hash = (uint32_t)hash64(key, t->seed);
    if (t->count >= t->mask / 2) grow(t);
    uint64_t *s = slot_of_key(t, key, hash);
    if (!*s) {
        (void)buf_reserve(&t->text, key.size + 1);
        buf_append_bytes(&t->text, key);
        buf_append(&t->ends, &t->text.size, sizeof t->text.size);
        *s = (uint64_t)hash << 32 | ++t->count;
    }
    return (uint32_t)*s - 1;
}

uint32_t key_table_find(const struct key_table *t, struct bytes key)
{
    if (!t->count) return KEY_TABLE_ABSENT;
    return (uint32_t)*slot_of_key(t, key, (uint32_t)hash64(key, t->seed)) - 1;
}

size_t key_table_memory(const struct key_table *t)
{
    return t->text.capacity + t->ends.capacity + ((size_t)t->mask + 1) * sizeof *t->slot;
}

static int compare_strings(const void *a, const void *b, void *t)
{
    return bytes_compare(key_table_at(t, *(const uint32_t *)a),
                         key_table_at(t, *(const uint32_t *)b));
}

uint32_t *key_table_sorted(const struct key_table *t)
{
    uint32_t *number = mem_alloc((t->count + 1) * sizeof *number);
    for (uint32_t i = 0; i < t->count; i++) number[i] = i;
    qsort_r(number, t->count, sizeof *number, compare_strings, (void *)t);
    return number;
}
