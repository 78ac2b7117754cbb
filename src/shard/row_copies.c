#include "shard/row_copies.h"

#include "base/hash.h"
#include "base/mem.h"

struct copied_row {
    struct copied_row *next; /* the next row with the same hash */
    size_t key_size, value_size;
    uint8_t data[]; /* the key, then the value */
};

bool row_copies_find(const struct row_copies *l, struct bytes key, struct bytes *value)
{
    const struct copied_row *row = map_get(&l->rows, hash64_keyed(key, 0));
    while (row && !bytes_equal(bytes_of(row->data, row->key_size), key)) row = row->next;
    if (row) *value = bytes_of(row->data + row->key_size, row->value_size);
    return row != NULL;
}

struct bytes row_copies_add(struct row_copies *l, struct bytes key, struct bytes value)
{
    uint64_t hash = hash64_keyed(key, 0);
    struct copied_row *row = mem_alloc(sizeof *row + key.size + value.size + 1);
    *row = (struct copied_row){map_get(&l->rows, hash), key.size, value.size};
    memcpy(row->data, key.data, key.size);
    if (value.size) memcpy(row->data + key.size, value.data, value.size);
    map_put(&l->rows, hash, row);
    l->bytes += sizeof *row + key.size + value.size;
    return bytes_of(row->data + key.size, value.size);
}

void row_copies_free(struct row_copies *l)
{
    size_t at = 0;
    uint64_t hash;
    void *value;
    while (map_next(&l->rows, &at, &hash, &value))
        for (struct copied_row *row = value, *next; row; row = next) {
            next = row->next;
            mem_free(row);
        }
    map_deinit(&l->rows);
    l->bytes = 0;
}
