#include "shard/effects_compact.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* An effect that is kept. Both fields point into the input. */
struct kept {
    struct bytes encoded, key;
};

struct compaction {
    struct kept *kept;
    size_t count, capacity;
    struct map by_key; /* Hash of a row's key -> its index in `kept`, plus 1. */
};

static bool may_combine(const struct effect *e)
{
    if (e->op != EFFECT_PUT && e->op != EFFECT_DEL) return false;
    return keys_is_meta(e->key) || (e->key.size >= KEYS_SUB_HEAD && e->key.data[2] == KEYS_SUB);
}

static void keep(struct compaction *c, struct kept effect)
{
    ARRAY_RESERVE(c->kept, c->capacity, c->count + 1);
    c->kept[c->count++] = effect;
}

/* If two keys have the same hash, the earlier one is forgotten, which only costs log space. */
static void keep_or_replace(struct compaction *c, struct kept write)
{
    uint64_t hash = hash64(write.key, 0);
    size_t earlier = (size_t)(uintptr_t)map_get(&c->by_key, hash);
    if (earlier && bytes_compare(c->kept[earlier - 1].key, write.key) == 0) {
        c->kept[earlier - 1] = write;
        return;
    }
    keep(c, write);
    map_put(&c->by_key, hash, (void *)(uintptr_t)c->count);
}

void effects_compact(struct bytes effects, struct buf *out)
{
    struct compaction c = {0};
    struct reader r = reader_of(effects);
    struct effect e;
    for (const uint8_t *from = r.at; effects_next(&r, &e) == 1; from = r.at) {
        struct kept effect = {bytes_of(from, (size_t)(r.at - from)), e.key};
        bool barrier = e.op == EFFECT_CLEAR || e.op == EFFECT_TRASH;
        if (barrier) {
            map_deinit(&c.by_key);
            c.by_key = (struct map){0};
        }
        if (may_combine(&e))
            keep_or_replace(&c, effect);
        else
            keep(&c, effect);
    }
    for (size_t i = 0; i < c.count; i++) buf_append_bytes(out, c.kept[i].encoded);
    map_deinit(&c.by_key);
    mem_free(c.kept);
}
