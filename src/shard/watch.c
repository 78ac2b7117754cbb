#include "shard/watch.h"
#include "base/hash.h"

/* An entry of the maps has this flag in its lowest bit, then the user who last watched the key, and
 * then the key's version. */
#define ENTRY_EXPIRED 1u
#define USERS         1024u /* Users whose ids differ by a multiple of this count as one. */
#define VERSION_UNIT  (2 * USERS)

static uint32_t user_of(const void *entry)
{
    return (uint32_t)((uintptr_t)entry / 2 % USERS);
}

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

/* Discards the old generation, except for the versions of users who are within their share. */
static void begin_generation(struct watch *w)
{
    uint32_t count[USERS] = {0}, users = 0;
    uint64_t hash;
    void *entry;
    for (size_t at = 0; map_next(&w->young, &at, &hash, &entry);) users += !count[user_of(entry)]++;
    for (size_t at = 0; map_next(&w->old, &at, &hash, &entry);) users += !count[user_of(entry)]++;
    uint32_t share = WATCH_KEYS / 2 / users;
    for (size_t at = 0; map_next(&w->old, &at, &hash, &entry);)
        if (count[user_of(entry)] <= share && !map_get(&w->young, hash))
            map_put(&w->young, hash, entry);
    map_deinit(&w->old);
    w->old = w->young;
    w->young = (struct map){0};
}

uint64_t watch_begin(struct watch *w, uint32_t user_id, uint8_t db, struct bytes key, bool expired)
{
    uint64_t hash = hash64_keyed(key, db);
    uintptr_t version = entry_of(w, hash) / VERSION_UNIT;
    if (!version) version = ++w->last;
    if (w->young.count >= WATCH_KEYS) begin_generation(w);
    map_put(&w->young, hash,
            (void *)(version * VERSION_UNIT + user_id % USERS * 2 + (expired ? ENTRY_EXPIRED : 0)));
    return version;
}

uint64_t watch_version(const struct watch *w, uint8_t db, struct bytes key)
{
    return entry_of(w, hash64_keyed(key, db)) / VERSION_UNIT;
}

void watch_written(struct watch *w, uint8_t db, struct bytes key, bool deleted)
{
    uint64_t hash = hash64_keyed(key, db);
    uintptr_t entry = entry_of(w, hash);
    if (!entry) return;
    entry_remove(w, hash);
    if (deleted && entry & ENTRY_EXPIRED) map_put(&w->young, hash, (void *)(entry - ENTRY_EXPIRED));
}

void watch_clear(struct watch *w)
{
    map_deinit(&w->young);
    map_deinit(&w->old);
}
