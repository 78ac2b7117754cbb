#include "store/cache.h"

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "store/fetch.h"

#define SEGMENT_BYTES_MAX (256u << 10)
#define SERIAL_BITS       59 /* enough for a thousand years */
#define PAGE_BUCKETS      1024u
#define STAMP_SLOTS       16384u     /* Slots that are equal modulo this number share a stamp. */
#define EPOCH_NS          500000000u /* The longest epoch; see is_settled. */
/* Limits on the work of one event loop iteration. An insertion may evict EVICT_FACTOR times its own
 * size, which is more than it needs on average, because entries with a hit are only moved. */
#define EVICT_FACTOR      8
#define EVICT_BYTES       (64u << 10)
#define SHRINK_BYTES      (8u << 20)
#define SWEEP_BUCKETS     4096u
#define SWEEP_INTERVAL_NS 10000000u
/* A flush adds a larger row only if its key was in use. Copying it would cost about as much as
 * reading it again. */
#define WARM_ROW_BYTES_MAX 8192u

enum entry_state {
    ENTRY_VALUE,
    ENTRY_ABSENT,
    ENTRY_RESERVED,
    ENTRY_WRITTEN, /* The value is obsolete. The entry keeps the key's place until the flush. */
    ENTRY_REMOVED, /* The entry is not in the hash table, and only occupies its segment. */
};

struct entry {
    struct entry *next;            /* Next entry in the hash bucket. */
    uint64_t serial : SERIAL_BITS; /* Grows with each new entry. It is also a reservation's id. */
    uint64_t state : 3;
    bool in_main : 1;
    bool hit : 1; /* The key was used since the entry last moved to the back of a queue. */
    uint32_t hash, key_size, value_size;
    uint8_t bytes[]; /* The key, then the value. */
};

struct segment {
    struct list link;
    size_t size, used; /* Both include this header, which the entries follow. */
};

struct queue {
    struct list segments; /* The oldest is first. */
    struct segment *open; /* Receives new entries; may be NULL. */
    size_t bytes, live_bytes;
};

struct value_cache {
    /* A linear hash table (Litwin, 1980), which grows and shrinks by one bucket at a time. Its
     * buckets are in pages, so no step copies them. mask / 2 < buckets <= mask + 1. */
    struct entry ***page;
    size_t buckets, mask, count;

    struct queue probation, main;
    size_t bytes_max;
    int64_t evict_credit; /* Bytes of segments that insertions may still evict in this iteration. */
    /* Segments that were evicted in this iteration. Their values may still be borrowed. */
    struct list retired;
    size_t retired_bytes;

    uint64_t serial, hits, misses;
    uint64_t settled_serial, epoch_serial, epoch_ends_at;
    size_t epoch_bytes;

    /* An entry is invalid if its serial is at most the stamp of its slot or of its class. */
    uint64_t *slot_stamp; /* NULL until it is needed. */
    uint64_t class_stamp[64], last_stamp;
    const struct clear_scheme *scheme;
    size_t sweep_left; /* The buckets below this index may have invalid entries. */
    uint64_t sweep_at;

    struct list warmers;
    size_t warm_rows, writes; /* writes: since the last step. */
    struct fetch_state fetches;
};

/* ---- entries ---- */

static struct bytes entry_key(const struct entry *e)
{
    return (struct bytes){e->bytes, e->key_size};
}

static struct bytes entry_value(const struct entry *e)
{
    return (struct bytes){e->bytes + e->key_size, e->value_size};
}

static size_t size_for(size_t key_size, size_t value_size)
{
    return (offsetof(struct entry, bytes) + key_size + value_size + 7) & ~(size_t)7;
}

static size_t entry_size(const struct entry *e)
{
    return size_for(e->key_size, e->value_size);
}

static uint32_t hash_of(struct bytes key)
{
    return (uint32_t)hash64_keyed(key, 0);
}

/* Returns the first two bytes of a key, padded with zeros. */
static size_t slot_of(struct bytes key)
{
    return (key.size ? (size_t)key.data[0] << 8 : 0) | (key.size > 1 ? key.data[1] : 0);
}

static bool is_valid(const struct value_cache *c, const struct entry *e)
{
    if (e->serial > c->last_stamp) return true;
    if (c->slot_stamp && e->serial <= c->slot_stamp[slot_of(entry_key(e)) % STAMP_SLOTS])
        return false;
    uint64_t class = c->scheme ? c->scheme->class_of(entry_key(e)) : 0;
    return !class || e->serial > c->class_stamp[__builtin_ctzll(class)];
}

/* Returns true if a use of the entry shows that its key is in the working set. That takes a whole
 * epoch, because a command runs again after its fetch, and a scanning client often sends several
 * commands for one key. An epoch ends after EPOCH_NS, or when 1/16 of the cache was filled. */
static bool is_settled(const struct value_cache *c, const struct entry *e)
{
    return e->serial <= c->settled_serial || e->in_main;
}

static void epoch_end(struct value_cache *c)
{
    c->settled_serial = c->epoch_serial;
    c->epoch_serial = c->serial;
    c->epoch_bytes = 0;
}

static struct queue *queue_of(struct value_cache *c, const struct entry *e)
{
    return e->in_main ? &c->main : &c->probation;
}

/* ---- the hash table ---- */

static struct entry **bucket_at(const struct value_cache *c, size_t i)
{
    return &c->page[i / PAGE_BUCKETS][i % PAGE_BUCKETS];
}

static struct entry **bucket_of(const struct value_cache *c, uint32_t hash)
{
    size_t i = hash & c->mask;
    return bucket_at(c, i < c->buckets ? i : i & c->mask / 2);
}

/* Returns the address of the pointer to the key's entry. That pointer is NULL if there is none. */
static struct entry **entry_find(const struct value_cache *c, struct bytes key, uint32_t hash)
{
    struct entry **at = bucket_of(c, hash);
    while (*at && ((*at)->hash != hash || !bytes_equal(entry_key(*at), key))) at = &(*at)->next;
    return at;
}

/* Returns the key's entry, or NULL if it has none that is valid. */
static struct entry *entry_get(const struct value_cache *c, struct bytes key)
{
    struct entry *e = c->count ? *entry_find(c, key, hash_of(key)) : NULL;
    return e && is_valid(c, e) ? e : NULL;
}

static void bucket_push(struct value_cache *c, struct entry *e)
{
    struct entry **bucket = bucket_of(c, e->hash);
    e->next = *bucket;
    *bucket = e;
}

static void bucket_rehash(struct value_cache *c, struct entry **bucket)
{
    struct entry *e = *bucket, *next;
    for (*bucket = NULL; e; e = next) {
        next = e->next;
        bucket_push(c, e);
    }
}

static void page_add(struct value_cache *c)
{
    size_t i = c->buckets / PAGE_BUCKETS;
    c->page = mem_realloc(c->page, (i + 1) * sizeof *c->page);
    c->page[i] = mem_zalloc(PAGE_BUCKETS * sizeof **c->page);
}

/* Keeps two to four buckets per entry. The work is proportional to the change of the count. */
static void table_fit(struct value_cache *c)
{
    while (c->buckets < 2 * c->count) {
        if (c->buckets % PAGE_BUCKETS == 0) page_add(c);
        if (c->buckets > c->mask) c->mask = c->mask * 2 + 1;
        size_t added = c->buckets++;
        bucket_rehash(c, bucket_at(c, added & c->mask / 2));
    }
    while (c->buckets > 4 * c->count + 1) {
        size_t removed = --c->buckets;
        bucket_rehash(c, bucket_at(c, removed));
        if (removed == c->mask / 2 + 1) c->mask /= 2;
        if (removed % PAGE_BUCKETS == 0) mem_free(c->page[removed / PAGE_BUCKETS]);
    }
}

static void entry_remove(struct value_cache *c, struct entry **at)
{
    struct entry *e = *at;
    *at = e->next;
    e->state = ENTRY_REMOVED;
    queue_of(c, e)->live_bytes -= entry_size(e);
    c->count--;
}

/* ---- segments and eviction ---- */

static size_t used_bytes(const struct value_cache *c)
{
    return c->probation.bytes + c->main.bytes + c->buckets * sizeof **c->page;
}

static size_t segment_bytes(const struct value_cache *c)
{
    size_t size = SEGMENT_BYTES_MAX;
    while (size > c->bytes_max / 64) size /= 2;
    return size;
}

static struct segment *segment_new(size_t size, struct list *list, size_t *total)
{
    struct segment *s = mem_alloc(size);
    *s = (struct segment){.size = size, .used = sizeof *s};
    list_push(list, &s->link);
    *total += size;
    return s;
}

static struct entry *segment_take(struct segment *s, size_t size)
{
    s->used += size;
    return (void *)((uint8_t *)s + s->used - size);
}

/* Returns space for an entry at the back of a queue. A large entry gets its own segment. */
static struct entry *queue_append(struct value_cache *c, struct queue *q, size_t size)
{
    struct segment *s = q->open;
    if (!s || s->size - s->used < size) {
        bool shared = size <= segment_bytes(c) / 8;
        s = segment_new(shared ? segment_bytes(c) : sizeof *s + size, &q->segments, &q->bytes);
        if (shared) q->open = s;
    }
    q->live_bytes += size;
    return segment_take(s, size);
}

enum keep {
    KEEP_NONE,
    KEEP_HIT, /* Entries with a hit move to the back of the main queue. */
    KEEP_ALL, /* All entries move to the back of their own queue. */
};

static void entry_evict(struct value_cache *c, struct entry *e, enum keep keep)
{
    struct entry **at = bucket_of(c, e->hash);
    while (*at != e) at = &(*at)->next;
    if ((keep == KEEP_ALL || (keep == KEEP_HIT && e->hit)) && is_valid(c, e)) {
        queue_of(c, e)->live_bytes -= entry_size(e);
        if (keep == KEEP_HIT) e->in_main = true, e->hit = false;
        *at = memcpy(queue_append(c, queue_of(c, e), entry_size(e)), e, entry_size(e));
    } else {
        entry_remove(c, at);
    }
}

/* Takes the segment with this link out of its queue, and returns its size. */
static size_t segment_retire(struct value_cache *c, struct queue *q, struct list *link,
                             enum keep keep)
{
    struct segment *s = LIST_OF(link, struct segment, link);
    ASSERT(link != &q->segments);
    if (q->open == s) q->open = NULL;
    list_remove(link);
    list_push(&c->retired, link);
    q->bytes -= s->size;
    c->retired_bytes += s->size;
    for (size_t at = sizeof *s; at < s->used;) {
        struct entry *e = (void *)((uint8_t *)s + at);
        at += entry_size(e);
        if (e->state != ENTRY_REMOVED) entry_evict(c, e, keep);
    }
    table_fit(c);
    return s->size;
}

/* Returns false if an entry of this size cannot be cached now. Eviction starts before the cache is
 * full, because it may take several iterations to find a segment without hits. */
static bool make_room(struct value_cache *c, size_t size)
{
    if (size > c->bytes_max / 4) return false;
    c->evict_credit += EVICT_FACTOR * (int64_t)size;
    while (used_bytes(c) + size > c->bytes_max / 32 * 31 && c->evict_credit > 0) {
        struct queue *q =
            c->probation.bytes > c->bytes_max / 4 || !c->main.bytes ? &c->probation : &c->main;
        if (!q->bytes) break;
        c->evict_credit -= (int64_t)segment_retire(c, q, q->segments.next, KEEP_HIT);
    }
    return used_bytes(c) + size + segment_bytes(c) <= c->bytes_max;
}

/* Frees memory after the limit was lowered. Moving entries would free nothing, so the entries that
 * have had the least time to prove their use go first. */
static void shrink(struct value_cache *c)
{
    for (size_t freed = 0; freed < SHRINK_BYTES && used_bytes(c) > c->bytes_max;) {
        if (c->probation.bytes)
            freed += segment_retire(c, &c->probation, c->probation.segments.prev, KEEP_NONE);
        else if (c->main.bytes)
            freed += segment_retire(c, &c->main, c->main.segments.next, KEEP_NONE);
        else
            return;
    }
}

/* Compacts one segment, and returns true, if removed entries occupy most of the queue. */
static bool compact(struct value_cache *c, struct queue *q)
{
    if (q->bytes <= 2 * q->live_bytes + 2 * SEGMENT_BYTES_MAX) return false;
    (void)segment_retire(c, q, q->segments.next, KEEP_ALL);
    return true;
}

/* Removes some invalid entries to free their memory. Lookups do not depend on it. */
static void sweep(struct value_cache *c)
{
    if (c->sweep_left > c->buckets) c->sweep_left = c->buckets;
    for (unsigned i = 0; i < SWEEP_BUCKETS && c->sweep_left; i++) {
        for (struct entry **at = bucket_at(c, --c->sweep_left); *at;) {
            if (is_valid(c, *at))
                at = &(*at)->next;
            else
                entry_remove(c, at);
        }
    }
    table_fit(c);
}

/* Adds an entry, which takes over the standing of an older one with its key. An entry for which
 * there is no room lives only until the end of the iteration. */
static struct entry *entry_add(struct value_cache *c, struct bytes key, struct bytes value,
                               enum entry_state state)
{
    ASSERT(key.size <= UINT32_MAX && value.size <= UINT32_MAX);
    size_t size = size_for(key.size, value.size);
    struct entry head = {.serial = ++c->serial & ((1ull << SERIAL_BITS) - 1),
                         .hash = hash_of(key),
                         .key_size = (uint32_t)key.size,
                         .value_size = (uint32_t)value.size,
                         .state = state & 7};
    struct entry **older = entry_find(c, key, head.hash), *e;
    if (*older && is_valid(c, *older)) head.in_main = (*older)->in_main, head.hit = (*older)->hit;
    if (*older) entry_remove(c, older);
    bool fits = make_room(c, size);
    if (fits)
        e = queue_append(c, queue_of(c, &head), size);
    else
        e = segment_take(segment_new(sizeof(struct segment) + size, &c->retired, &c->retired_bytes),
                         size);
    *e = head;
    if (key.size) memcpy(e->bytes, key.data, key.size);
    if (value.size) memcpy(e->bytes + key.size, value.data, value.size);
    if (!fits) return e;
    bucket_push(c, e);
    c->count++;
    table_fit(c);
    c->epoch_bytes += size;
    if (c->epoch_bytes > c->bytes_max / 16) epoch_end(c);
    return e;
}

/* ---- operations for layers.c ---- */

enum cache_result cache_get(struct value_cache *c, struct bytes key, struct bytes *value)
{
    struct entry *e = entry_get(c, key);
    if (!e || e->state == ENTRY_RESERVED || e->state == ENTRY_WRITTEN) {
        c->misses++;
        return CACHE_NONE;
    }
    c->hits++;
    if (!e->hit && is_settled(c, e)) e->hit = true;
    if (e->state == ENTRY_ABSENT) return CACHE_ABSENT;
    *value = entry_value(e);
    return CACHE_VALUE;
}

struct bytes cache_fill(struct value_cache *c, struct bytes key, struct bytes value, bool absent)
{
    return entry_value(entry_add(c, key, value, absent ? ENTRY_ABSENT : ENTRY_VALUE));
}

void cache_invalidate(struct value_cache *c, struct bytes key)
{
    c->writes++;
    if (c->count == 0) return;
    struct entry **at = entry_find(c, key, hash_of(key)), *e = *at;
    if (!e) return;
    if (e->hit || is_settled(c, e))
        e->state = ENTRY_WRITTEN, e->hit = true;
    else
        entry_remove(c, at);
}

static void stamp_begin(struct value_cache *c)
{
    c->last_stamp = c->serial;
    c->sweep_left = c->buckets;
}

void cache_list_keys(const struct value_cache *c, const struct range_set *ranges, struct buf *out)
{
    for (size_t i = 0; c->count && ranges->count && i < c->buckets; i++) {
        for (const struct entry *e = *bucket_of(c, (uint32_t)i); e; e = e->next) {
            struct bytes key = bytes_of(e->bytes, e->key_size);
            if (e->state == ENTRY_VALUE && is_valid(c, e) && range_set_covers(ranges, key))
                buf_blob(out, key);
        }
    }
}

void cache_invalidate_range(struct value_cache *c, struct bytes lo, struct bytes hi)
{
    if (c->count == 0) return;
    if (!c->slot_stamp) c->slot_stamp = mem_zalloc(STAMP_SLOTS * sizeof *c->slot_stamp);
    size_t end = slot_of(hi) + (hi.size > 2); /* A longer bound lies inside its slot. */
    for (size_t slot = slot_of(lo); slot < end; slot++)
        c->slot_stamp[slot % STAMP_SLOTS] = c->serial;
    stamp_begin(c);
}

void cache_clear(struct value_cache *c, const struct clear_scheme *scheme, uint64_t classes)
{
    c->scheme = scheme;
    for (; classes; classes &= classes - 1) c->class_stamp[__builtin_ctzll(classes)] = c->serial;
    stamp_begin(c);
}

uint64_t cache_reserve(struct value_cache *c, struct bytes key)
{
    struct entry *e = entry_get(c, key);
    /* Keep a value that another fetch has cached. */
    if (e && e->state != ENTRY_WRITTEN) return e->state == ENTRY_RESERVED ? e->serial : 0;
    return entry_add(c, key, (struct bytes){0}, ENTRY_RESERVED)->serial;
}

void cache_fill_reserved(struct value_cache *c, uint64_t reservation, struct bytes key,
                         struct bytes value, bool absent)
{
    struct entry *e = entry_get(c, key);
    if (e && e->state == ENTRY_RESERVED && e->serial == reservation)
        (void)cache_fill(c, key, value, absent);
}

void cache_warm(struct value_cache *c, struct bytes key, struct bytes value, bool absent)
{
    struct entry *e = entry_get(c, key);
    if (e && e->state == ENTRY_WRITTEN && entry_size(e) == size_for(key.size, value.size)) {
        /* The write has ended the borrowing of the old value. */
        e->state = absent ? ENTRY_ABSENT : ENTRY_VALUE;
        e->value_size = (uint32_t)value.size;
        if (value.size) memcpy(e->bytes + key.size, value.data, value.size);
    } else if (e || (value.size > 0 && value.size <= WARM_ROW_BYTES_MAX)) {
        (void)cache_fill(c, key, value, absent);
    }
}

void cache_warmer_start(struct value_cache *c, struct cache_warmer *w)
{
    if (c->warm_rows && w->step(w->ctx, c->warm_rows))
        list_push(&c->warmers, &w->link);
    else
        w->done(w->ctx);
}

size_t cache_capacity(const struct value_cache *c)
{
    return c->bytes_max;
}

struct fetch_state *cache_fetch_state(struct value_cache *c)
{
    return &c->fetches;
}

/* ---- operations for the node ---- */

struct value_cache *value_cache_new(size_t bytes_max)
{
    struct value_cache *c = mem_zalloc(sizeof *c);
    list_init(&c->probation.segments);
    list_init(&c->main.segments);
    list_init(&c->retired);
    list_init(&c->warmers);
    page_add(c);
    c->buckets = 1;
    c->bytes_max = bytes_max;
    fetch_note_cache_limit(cache_fetch_state(c), bytes_max);
    return c;
}

static void segments_free(struct list *head)
{
    struct list *link;
    while ((link = list_pop(head))) mem_free(LIST_OF(link, struct segment, link));
}

void value_cache_free(struct value_cache *c)
{
    if (!c) return;
    segments_free(&c->probation.segments);
    segments_free(&c->main.segments);
    segments_free(&c->retired);
    for (size_t i = 0; i * PAGE_BUCKETS < c->buckets; i++) mem_free(c->page[i]);
    mem_free(c->page);
    mem_free(c->slot_stamp);
    mem_free(c);
}

void value_cache_set_limit(struct value_cache *c, size_t bytes_max)
{
    c->bytes_max = bytes_max;
    fetch_note_cache_limit(cache_fetch_state(c), bytes_max);
}

void value_cache_warm_at_flush(struct value_cache *c, size_t step_rows)
{
    c->warm_rows = step_rows;
}

void value_cache_invalidate(struct value_cache *c, struct bytes lo, struct bytes hi)
{
    cache_invalidate_range(c, lo, hi);
}

/* Takes two more rows for each write, so that the flushes keep up with the writers. */
static void warm(struct value_cache *c)
{
    struct cache_warmer *w = LIST_OF(c->warmers.next, struct cache_warmer, link);
    if (w->step(w->ctx, c->warm_rows + 2 * c->writes)) return;
    list_remove(&w->link);
    w->done(w->ctx);
}

uint64_t value_cache_step(struct value_cache *c, uint64_t now)
{
    if (now >= c->epoch_ends_at) epoch_end(c), c->epoch_ends_at = now + EPOCH_NS;
    if (!list_empty(&c->warmers)) warm(c);
    c->writes = 0;
    if (c->sweep_left && now >= c->sweep_at) sweep(c), c->sweep_at = now + SWEEP_INTERVAL_NS;
    if (compact(c, &c->probation) || compact(c, &c->main) || !list_empty(&c->warmers)) return now;
    return c->sweep_left ? c->sweep_at : UINT64_MAX;
}

bool value_cache_end_iteration(struct value_cache *c)
{
    bool over = used_bytes(c) > c->bytes_max && c->probation.bytes + c->main.bytes > 0;
    if (over) shrink(c);
    segments_free(&c->retired);
    c->retired_bytes = 0;
    c->evict_credit = EVICT_BYTES;
    cache_fetch_state(c)->paged_reads = 0;
    return over;
}

void value_cache_stats(const struct value_cache *c, struct value_cache_stats *out)
{
    *out = (struct value_cache_stats){.hits = c->hits,
                                      .misses = c->misses,
                                      .entries = c->count,
                                      .bytes = used_bytes(c) + c->retired_bytes,
                                      .bytes_max = c->bytes_max};
}
