/* A hash table that numbers distinct byte strings from 0, in the order in which they are added. It
 * owns copies of the strings.
 *
 * {0} is an empty table. One thread uses a table at a time. */
#ifndef SYNOD_BASE_KEY_TABLE_H
#define SYNOD_BASE_KEY_TABLE_H

#include "base/buf.h"

#define KEY_TABLE_ABSENT UINT32_MAX
/* The most memory that a string needs besides twice its size. */
#define KEY_TABLE_ENTRY_BYTES 48

struct key_table {
    uint32_t count;
    /* The rest is private. */
    uint32_t mask;
    uint64_t seed;
    uint64_t *slot; /* the low half of a hash, and below it the string's number plus 1 */
    struct buf text, ends;
};
void key_table_deinit(struct key_table *t);
/* Empties the table. Clients that cannot know `seed` cannot choose strings that collide. */
void key_table_clear(struct key_table *t, uint64_t seed);
/* Returns the bytes that the table has allocated. */
size_t key_table_memory(const struct key_table *t);
/* Returns the numbers of all strings, in the order of the strings. The caller frees the array. */
uint32_t *key_table_sorted(const struct key_table *t);

/* Returns the string's number, which is the previous t->count if the string is new. */
uint32_t key_table_add(struct key_table *t, struct bytes key);
/* Returns the string's number, or KEY_TABLE_ABSENT. */
uint32_t key_table_find(const struct key_table *t, struct bytes key);
/* The result is valid until the next key_table_add. */
static inline struct bytes key_table_at(const struct key_table *t, uint32_t number)
{
    const size_t *end = (const size_t *)(const void *)t->ends.data;
    size_t begin = number ? end[number - 1] : 0;
    return bytes_of(t->text.data + begin, end[number] - begin);
}

#endif
