#include "shard/watch.h"
#include "base/hash.h"
#include "base/mutant.h"

/* An entry of the maps is twice the key's version, plus this flag. */
#define ENTRY_EXPIRED 1u

static uintptr_t entry_of(const struct watch *w, uint64_t hash)
{
    void *entry = map_get(&w->young, hash);
    return (uintptr_t)(entry ? entry : map_get(&w->old, hash));
}

static void entry_remove(struct watch *w, uint64_t hash)
{
    (void)map_remove(&w->young, hash);
    (void)map_remove(&w->old, hash);
}

uint64_t watch_begin(struct watch *w, uint8_t db, struct bytes key, bool expired)
{
    uint64_t hash = hash64_keyed(key, db);
    uintptr_t version = entry_of(w, hash) / 2;
    if (!version) version = ++w->last;
    if (w->young.count >= WATCH_KEYS) {
        map_deinit(&w->old);
        w->old = w->young;
        w->young = (struct map){0};
    }
    map_put(&w->young, hash, (void *)(2 * version + (expired ? ENTRY_EXPIRED : 0)));
    return version;
}

uint64_t watch_version(const struct watch *w, uint8_t db, struct bytes key)
{
    return entry_of(w, hash64_keyed(key, db)) / 2;
}

void watch_written(struct watch *w, uint8_t db, struct bytes key, bool deleted)
{
    uint64_t hash = hash64_keyed(key, db);
    uintptr_t entry = entry_of(w, hash);
    if (!entry) return;
    entry_remove(w, hash);
    if (deleted && entry & ENTRY_EXPIRED && !MUTANT(watch_sees_old_expiry))
        map_put(&w->young, hash, (void *)(entry - ENTRY_EXPIRED));
}

void watch_clear(struct watch *w)
{
    map_deinit(&w->young);
    map_deinit(&w->old);
}
