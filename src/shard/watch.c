#include "shard/watch.h"
#include "base/hash.h"

static void *version_of(const struct watch *w, uint64_t hash)
{
    void *version = map_get(&w->young, hash);
    return version ? version : map_get(&w->old, hash);
}

uint64_t watch_begin(struct watch *w, uint8_t db, struct bytes key)
{
    uint64_t hash = hash64_numbered(key, db);
    void *version = version_of(w, hash);
    if (!version) version = (void *)++w->last;
    if (w->young.count >= WATCH_KEYS) {
        map_deinit(&w->old);
        w->old = w->young;
        w->young = (struct map){0};
    }
    map_put(&w->young, hash, version);
    return (uintptr_t)version;
}

uint64_t watch_version(const struct watch *w, uint8_t db, struct bytes key)
{
    return (uintptr_t)version_of(w, hash64_numbered(key, db));
}

void watch_written(struct watch *w, uint8_t db, struct bytes key)
{
    uint64_t hash = hash64_numbered(key, db);
    (void)map_remove(&w->young, hash);
    (void)map_remove(&w->old, hash);
}

void watch_clear(struct watch *w)
{
    map_deinit(&w->young);
    map_deinit(&w->old);
}
