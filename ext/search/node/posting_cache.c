/* A node's cache of postings (ext/search/rows.h). It has two generations of entries. When the
 * young one is full, it replaces the old one. An entry that is used moves to the young one. */
#include "base/mem.h"
#include "ext/search/node/search.h"
#include "shard/row_copies.h"

#include <pthread.h>

#define BUDGET_DIVISOR       64 /* a generation may use this part of the memory budget */
#define GENERATION_BYTES_MAX (32u << 20)
#define ENTRY_DIVISOR        16 /* an entry may use this part of a generation */

struct generations {
    struct posting_cache cache; /* first, so that its address can be converted */
    pthread_mutex_t mutex;
    struct row_copies young, old;
};

/* Sets *discarded, which the caller frees once it has released the mutex. */
static void add(struct generations *g, struct bytes name, struct bytes entry,
                struct row_copies *discarded)
{
    if (g->young.bytes + entry.size > g->cache.entry_bytes_max * ENTRY_DIVISOR) {
        *discarded = g->old;
        g->old = g->young;
        g->young = (struct row_copies){0};
    }
    (void)row_copies_add(&g->young, name, entry);
}

static bool get(struct posting_cache *c, struct bytes name, struct buf *out)
{
    struct generations *g = (struct generations *)c;
    struct row_copies discarded = {0};
    struct bytes entry;
    pthread_mutex_lock(&g->mutex);
    bool is_young = row_copies_find(&g->young, name, &entry);
    bool found = is_young || row_copies_find(&g->old, name, &entry);
    if (found) buf_append_bytes(out, entry);
    if (found && !is_young) add(g, name, entry, &discarded);
    pthread_mutex_unlock(&g->mutex);
    row_copies_free(&discarded);
    return found;
}

static void put(struct posting_cache *c, struct bytes name, struct bytes entry)
{
    struct generations *g = (struct generations *)c;
    struct row_copies discarded = {0};
    pthread_mutex_lock(&g->mutex);
    if (!row_copies_find(&g->young, name, &(struct bytes){0})) add(g, name, entry, &discarded);
    pthread_mutex_unlock(&g->mutex);
    row_copies_free(&discarded);
}

struct posting_cache *posting_cache_new(uint64_t budget_bytes)
{
    struct generations *g = mem_zalloc(sizeof *g);
    uint64_t bytes = budget_bytes / BUDGET_DIVISOR;
    if (!bytes || bytes > GENERATION_BYTES_MAX) bytes = GENERATION_BYTES_MAX;
    g->cache = (struct posting_cache){get, put, (size_t)bytes / ENTRY_DIVISOR};
    pthread_mutex_init(&g->mutex, NULL);
    return &g->cache;
}

void posting_cache_free(struct posting_cache *c)
{
    struct generations *g = (struct generations *)c;
    row_copies_free(&g->young);
    row_copies_free(&g->old);
    pthread_mutex_destroy(&g->mutex);
    mem_free(g);
}
