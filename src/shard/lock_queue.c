#include "shard/lock_queue.h"
#include "base/list.h"
#include "base/mem.h"
#include "shard/key_layout.h"

/* The claims for locks on many keys are queued as shared claims on a key with this hash. */
#define WIDE_HASH 0x7072656669786573ull

/* The claims on one key. Both lists have the oldest claim first. */
struct key_queue {
    uint64_t hash;
    struct list shared, exclusive;
};

struct claim_entry {
    struct list link;         /* In the shared or the exclusive list of its key. */
    struct claim_entry *next; /* The claim's next entry. */
    struct key_queue *key_queue;
    struct lock_claim *claim;
};

static struct lock_claim *claim_at(const struct list *link)
{
    return LIST_OF(link, struct claim_entry, link)->claim;
}

/* ---- adding and removing ---- */

static struct key_queue *key_queue_get_or_add(struct lock_queue *q, uint64_t hash)
{
    struct key_queue *key_queue = map_get(&q->keys, hash);
    if (key_queue) return key_queue;
    key_queue = mem_alloc(sizeof *key_queue);
    key_queue->hash = hash;
    list_init(&key_queue->shared);
    list_init(&key_queue->exclusive);
    map_put(&q->keys, hash, key_queue);
    return key_queue;
}

static void entry_add(void *ctx, struct lock_item item)
{
    struct lock_claim *claim = ctx;
    bool wide = item.mode >= LOCK_GROUP, shared = wide || item.mode == LOCK_SHARED;
    struct key_queue *key_queue =
        key_queue_get_or_add(claim->queue, wide ? WIDE_HASH : keys_name_hash(item.db, item.key));
    struct list *head = shared ? &key_queue->shared : &key_queue->exclusive, *before = head;
    while (before->prev != head && locks_older(&claim->request, &claim_at(before->prev)->request))
        before = before->prev;
    struct claim_entry *entry = mem_alloc(sizeof *entry);
    *entry = (struct claim_entry){.next = claim->entries, .key_queue = key_queue, .claim = claim};
    claim->entries = entry;
    list_push(before, &entry->link);
}

void lock_queue_extend(struct lock_claim *claim, struct bytes items)
{
    buf_append_bytes(&claim->items, items);
    claim->request.items = buf_bytes(&claim->items);
    locks_items(items, entry_add, claim);
}

struct lock_claim *lock_queue_add(struct lock_queue *q, const struct lock_request *request,
                                  bool pops)
{
    struct lock_claim *claim = mem_alloc(sizeof *claim);
    *claim = (struct lock_claim){.queue = q, .request = *request, .pops = pops};
    q->claims++;
    q->pops += pops;
    lock_queue_extend(claim, request->items);
    return claim;
}

void lock_queue_remove(struct lock_claim *claim)
{
    struct lock_queue *q = claim->queue;
    for (struct claim_entry *entry = claim->entries, *next; entry; entry = next) {
        struct key_queue *key_queue = entry->key_queue;
        next = entry->next;
        list_remove(&entry->link);
        mem_free(entry);
        if (list_empty(&key_queue->shared) && list_empty(&key_queue->exclusive))
            mem_free(map_remove(&q->keys, key_queue->hash));
    }
    q->pops -= claim->pops;
    if (--q->claims == 0) map_deinit(&q->keys);
    buf_deinit(&claim->items);
    mem_free(claim);
}

/* ---- searching ---- */

struct search {
    const struct lock_queue *queue;
    const struct lock_table *locks;
    const struct lock_request *request;
    uint64_t now;
    struct lock_claim *found;
};

/* Searches the claims that need the key in `mode`. */
static void search_list(struct search *s, const struct list *head, struct lock_item item,
                        enum lock_mode mode)
{
    if (s->found || list_empty(head)) return;
    bool covers_all = locks_conflict(s->locks, item.db, item.key, mode);
    for (const struct list *l = head->next; l != head && !s->found; l = l->next) {
        struct lock_claim *claim = claim_at(l);
        if (!locks_older(&claim->request, s->request)) return;
        if (covers_all || s->now < claim->stalls_at) s->found = claim;
    }
}

/* A stalled claim is passed, because it would hold up all writers of a database, or all searches of
 * an index. */
static bool is_ahead(const struct search *s, const struct lock_claim *claim)
{
    return locks_older(&claim->request, s->request) && s->now < claim->stalls_at;
}

/* Searches the claims for many keys that conflict with the request. */
static void search_wide(struct search *s, const struct list *head)
{
    for (const struct list *l = head->next; l != head && !s->found; l = l->next)
        if (is_ahead(s, claim_at(l)) &&
            locks_items_cover(claim_at(l)->request.items, s->request->items))
            s->found = claim_at(l);
}

/* A claim is in the list of each of its keys, so only its first entry counts. */
static void search_covered(struct search *s, const struct list *head)
{
    for (const struct list *l = head->next; l != head && !s->found; l = l->next)
        if (&claim_at(l)->entries->link == l && is_ahead(s, claim_at(l)) &&
            locks_items_cover(s->request->items, claim_at(l)->request.items))
            s->found = claim_at(l);
}

/* Searches the claims that write a key which the request's prefix locks cover. */
static void search_writers(struct search *s)
{
    size_t at = 0;
    uint64_t hash;
    for (void *value; !s->found && map_next(&s->queue->keys, &at, &hash, &value);) {
        const struct key_queue *key_queue = value;
        search_covered(s, &key_queue->exclusive);
        search_covered(s, &key_queue->shared);
    }
}

static void search_item(void *ctx, struct lock_item item)
{
    struct search *s = ctx;
    if (item.mode == LOCK_PREFIX) search_writers(s);
    if (s->found || item.mode >= LOCK_GROUP) return;
    const struct key_queue *key_queue = map_get(&s->queue->keys, keys_name_hash(item.db, item.key));
    if (!key_queue || locks_has(s->locks, s->request->id, item)) return;
    search_list(s, &key_queue->exclusive, item, LOCK_EXCLUSIVE);
    if (item.mode != LOCK_SHARED) search_list(s, &key_queue->shared, item, LOCK_SHARED);
}

struct lock_claim *lock_queue_find_blocker(const struct lock_queue *q,
                                           const struct lock_table *locks,
                                           const struct lock_request *request, uint64_t now)
{
    struct search s = {q, locks, request, now, NULL};
    if (q->claims) locks_items(request->items, search_item, &s);
    const struct key_queue *wide = q->claims ? map_get(&q->keys, WIDE_HASH) : NULL;
    if (wide) search_wide(&s, &wide->shared);
    return s.found;
}

/* A claim is in the list of each of its keys, so only its first entry counts. */
static size_t list_claims(const struct list *head, const struct lock_claim **claims, size_t max)
{
    size_t count = 0;
    for (const struct list *l = head->next; l != head && count < max; l = l->next)
        if (&claim_at(l)->entries->link == l) claims[count++] = claim_at(l);
    return count;
}

size_t lock_queue_list(const struct lock_queue *q, const struct lock_claim **claims, size_t max)
{
    size_t count = 0, at = 0;
    uint64_t hash;
    for (void *value; count < max && map_next(&q->keys, &at, &hash, &value);) {
        const struct key_queue *key_queue = value;
        count += list_claims(&key_queue->exclusive, claims + count, max - count);
        count += list_claims(&key_queue->shared, claims + count, max - count);
    }
    return count;
}

void lock_queue_pops(const struct lock_queue *q, uint8_t db, struct bytes key,
                     void (*each)(void *ctx, struct lock_claim *claim), void *ctx)
{
    const struct key_queue *key_queue = q->pops ? map_get(&q->keys, keys_name_hash(db, key)) : NULL;
    if (!key_queue) return;
    for (const struct list *l = key_queue->exclusive.next; l != &key_queue->exclusive; l = l->next)
        if (claim_at(l)->pops) each(ctx, claim_at(l));
}
