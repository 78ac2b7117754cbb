#include "store/cache.h"

#include "base/assert.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/mem.h"
#include "store/fetch.h"

enum entry_state {
    ENTRY_VALUE,
    ENTRY_ABSENT,
    ENTRY_RESERVED,
};

struct entry {
    struct entry *next; /* Next entry in the hash bucket. */
    struct list link;   /* In the eviction queue or in the list of evicted entries. */
    uint64_t hash;
    uint64_t serial; /* Grows with each new entry. It is also the id of a reservation. */
    uint32_t key_size, value_size;
    uint8_t state;
    bool hit;        /* The entry has had a hit since it last moved to the back of the queue. */
    uint8_t bytes[]; /* The key, then the value. */
};

struct value_cache {
    struct entry **bucket; /* NULL until the first entry is added. */
    size_t mask, count;
    struct list queue;
    /* Entries removed in this event loop iteration. Their values may still be borrowed. */
    struct list evicted;
    size_t bytes, bytes_max;
    uint64_t serial, hits, misses;
    /* The entries up to cleared_at[i] are invalid if their class is i (cache_clear). */
    uint64_t cleared_at[64], last_cleared_at;
    const struct clear_scheme *scheme;
    struct fetch_state fetches;
};

struct value_cache *value_cache_new(size_t bytes_max)
{
    struct value_cache *c = mem_zalloc(sizeof *c);
    list_init(&c->queue);
    list_init(&c->evicted);
    c->bytes_max = bytes_max;
    return c;
}

static void entries_free(struct list *head)
{
    struct list *link;
    while ((link = list_pop(head))) mem_free(LIST_OF(link, struct entry, link));
}

void value_cache_end_iteration(struct value_cache *c)
{
    entries_free(&c->evicted);
}

void value_cache_free(struct value_cache *c)
{
    if (!c) return;
    entries_free(&c->evicted);
    entries_free(&c->queue);
    mem_free(c->bucket);
    mem_free(c);
}

static struct bytes entry_key(const struct entry *e)
{
    return (struct bytes){e->bytes, e->key_size};
}

static struct bytes entry_value(const struct entry *e)
{
    return (struct bytes){e->bytes + e->key_size, e->value_size};
}

static size_t entry_size(const struct entry *e)
{
    /* Includes the bucket pointer. */
    return sizeof *e + e->key_size + e->value_size + sizeof(struct entry *);
}

static struct entry *entry_new(struct bytes key, struct bytes value, enum entry_state state)
{
    ASSERT(key.size <= UINT32_MAX && value.size <= UINT32_MAX);
    struct entry *e = mem_alloc(sizeof *e + key.size + value.size);
    *e = (struct entry){.hash = hash64(key, 0),
                        .key_size = (uint32_t)key.size,
                        .value_size = (uint32_t)value.size,
                        .state = (uint8_t)state};
    if (key.size) memcpy(e->bytes, key.data, key.size);
    if (value.size) memcpy(e->bytes + key.size, value.data, value.size);
    return e;
}

/* ---- the hash table ---- */

/* Returns the address of the pointer to the key's entry. That pointer is NULL if there is none. */
static struct entry **entry_find(struct value_cache *c, struct bytes key, uint64_t hash)
{
    struct entry **at = &c->bucket[hash & c->mask];
    while (*at && ((*at)->hash != hash || !bytes_equal(entry_key(*at), key))) at = &(*at)->next;
    return at;
}

static void buckets_grow(struct value_cache *c)
{
    size_t size = c->bucket ? (c->mask + 1) * 2 : 64;
    struct entry **bucket = mem_zalloc(size * sizeof *bucket);
    mem_free(c->bucket);
    c->bucket = bucket;
    c->mask = size - 1;
    for (struct list *l = c->queue.next; l != &c->queue; l = l->next) {
        struct entry *e = LIST_OF(l, struct entry, link);
        e->next = bucket[e->hash & c->mask];
        bucket[e->hash & c->mask] = e;
    }
}

static void entry_unlink(struct value_cache *c, struct entry **at)
{
    struct entry *e = *at;
    *at = e->next;
    list_remove(&e->link);
    list_push(&c->evicted, &e->link);
    ASSERT(c->count > 0 && c->bytes >= entry_size(e));
    c->count--;
    c->bytes -= entry_size(e);
}

static void evict(struct value_cache *c)
{
    while (c->bytes > c->bytes_max) {
        ASSERT(!list_empty(&c->queue));
        struct entry *e = LIST_OF(c->queue.next, struct entry, link);
        if (e->hit) {
            e->hit = false;
            list_remove(&e->link);
            list_push(&c->queue, &e->link);
            continue;
        }
        struct entry **at = &c->bucket[e->hash & c->mask];
        while (*at != e) at = &(*at)->next;
        entry_unlink(c, at);
    }
}

/* Inserts the entry, replacing an older one with its key. An entry larger than half the cache goes
 * straight to the evicted list. */
static void entry_link(struct value_cache *c, struct entry *e)
{
    cache_invalidate(c, entry_key(e));
    e->serial = ++c->serial;
    if (entry_size(e) > c->bytes_max / 2) {
        list_push(&c->evicted, &e->link);
        return;
    }
    if (!c->bucket || c->count > c->mask) buckets_grow(c);
    e->next = c->bucket[e->hash & c->mask];
    c->bucket[e->hash & c->mask] = e;
    list_push(&c->queue, &e->link);
    c->count++;
    c->bytes += entry_size(e);
    evict(c);
}

/* Returns the key's entry, or NULL if it has none that is valid. */
static struct entry *entry_get(struct value_cache *c, struct bytes key)
{
    struct entry *e = c->count ? *entry_find(c, key, hash64(key, 0)) : NULL;
    if (!e || e->serial > c->last_cleared_at) return e;
    uint64_t class = c->scheme->class_of(key);
    return class && e->serial <= c->cleared_at[__builtin_ctzll(class)] ? NULL : e;
}

/* ---- operations for layers.c ---- */

enum cache_result cache_get(struct value_cache *c, struct bytes key, struct bytes *value)
{
    struct entry *e = entry_get(c, key);
    if (!e || e->state == ENTRY_RESERVED) {
        c->misses++;
        return CACHE_NONE;
    }
    c->hits++;
    e->hit = true;
    if (e->state == ENTRY_ABSENT) return CACHE_ABSENT;
    *value = entry_value(e);
    return CACHE_VALUE;
}

struct bytes cache_fill(struct value_cache *c, struct bytes key, struct bytes value, bool absent)
{
    struct entry *e = entry_new(key, value, absent ? ENTRY_ABSENT : ENTRY_VALUE);
    entry_link(c, e);
    return entry_value(e); /* Valid for this iteration, even if it was evicted. */
}

void cache_invalidate(struct value_cache *c, struct bytes key)
{
    if (c->count == 0) return;
    struct entry **at = entry_find(c, key, hash64(key, 0));
    if (*at) entry_unlink(c, at);
}

void cache_invalidate_range(struct value_cache *c, struct bytes lo, struct bytes hi)
{
    for (size_t i = 0; c->count && i <= c->mask; i++) {
        for (struct entry **at = &c->bucket[i]; *at;) {
            struct bytes key = entry_key(*at);
            if (bytes_compare(lo, key) <= 0 && bytes_compare(key, hi) < 0)
                entry_unlink(c, at);
            else
                at = &(*at)->next;
        }
    }
}

void cache_clear(struct value_cache *c, const struct clear_scheme *scheme, uint64_t classes)
{
    c->scheme = scheme;
    c->last_cleared_at = c->serial;
    for (; classes; classes &= classes - 1) c->cleared_at[__builtin_ctzll(classes)] = c->serial;
}

void value_cache_invalidate(struct value_cache *c, struct bytes lo, struct bytes hi)
{
    cache_invalidate_range(c, lo, hi);
}

uint64_t cache_reserve(struct value_cache *c, struct bytes key)
{
    struct entry *e = entry_get(c, key);
    /* Keep a value that another fetch has cached. */
    if (e) return e->state == ENTRY_RESERVED ? e->serial : 0;
    e = entry_new(key, (struct bytes){0}, ENTRY_RESERVED);
    entry_link(c, e);
    return e->serial;
}

void cache_fill_reserved(struct value_cache *c, uint64_t reservation, struct bytes key,
                         struct bytes value, bool absent)
{
    struct entry *e = entry_get(c, key);
    if (e && e->state == ENTRY_RESERVED && e->serial == reservation)
        (void)cache_fill(c, key, value, absent);
}

size_t cache_capacity(const struct value_cache *c)
{
    return c->bytes_max;
}

struct fetch_state *cache_fetch_state(struct value_cache *c)
{
    return &c->fetches;
}

void value_cache_stats(const struct value_cache *c, struct value_cache_stats *out)
{
    *out = (struct value_cache_stats){
        .hits = c->hits, .misses = c->misses, .entries = c->count, .bytes = c->bytes};
}
