#include "shard/read_ahead.h"

#include "base/hash.h"
#include "base/mem.h"
#include "shard/key_layout.h"

constexpr uint64_t READS_MIN = 16; /* They cost more than the estimate of the collection's size. */
constexpr uint64_t SEEK_IN_ROWS = 16; /* A scan reads about this many rows in the time of a seek. */
/* A collection that is larger than this times its files is mostly in the memtables. */
constexpr uint64_t COMPRESSION_MAX = 16;

struct object_reads {
    uint64_t count, bytes, stored_bytes;
    bool is_loaded;
};

struct load {
    struct row_copies *rows;
    size_t bytes_max;
};

static bool add_row(void *ctx, struct bytes key, struct bytes value)
{
    struct load *l = ctx;
    if (l->rows->bytes + key.size + value.size > l->bytes_max) return false;
    (void)row_copies_add(l->rows, key, value);
    return true;
}

void read_ahead_note(struct read_ahead *a, const struct layers_pin *pin, struct bytes key,
                     size_t value_size, size_t bytes_max)
{
    if (key.size < KEYS_SUB_HEAD || key.data[2] != KEYS_SUB) return;
    struct bytes prefix = bytes_of(key.data, KEYS_SUB_HEAD);
    uint64_t hash = hash64_keyed(prefix, 0);
    struct object_reads *o = map_get(&a->objects, hash);
    if (!o) map_put(&a->objects, hash, o = mem_zalloc(sizeof *o));
    o->bytes += value_size;
    if (o->is_loaded || ++o->count < READS_MIN) return;

    SCOPED_BUF end = {};
    keys_sub(&end, be16_get(key.data), be64_get(key.data + 3) + 1, (struct bytes){});
    if (o->count == READS_MIN)
        o->stored_bytes = layers_pin_file_bytes(pin, prefix, buf_bytes(&end));
    if (o->bytes * SEEK_IN_ROWS < o->stored_bytes) return;
    o->is_loaded = true;
    uint64_t wanted = a->rows.bytes + COMPRESSION_MAX * o->stored_bytes;
    struct load l = {&a->rows, wanted < bytes_max ? wanted : bytes_max};
    (void)layers_pin_range(pin, prefix, buf_bytes(&end), add_row, &l);
}

void read_ahead_deinit(struct read_ahead *a)
{
    uint64_t hash;
    void *reads;
    for (size_t at = 0; map_next(&a->objects, &at, &hash, &reads);) mem_free(reads);
    map_deinit(&a->objects);
    row_copies_free(&a->rows);
}
