#include "shard/wait_table.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/mem.h"
#include "shard/key_layout.h"

struct wait_queue {          /* The waiters for one key and class. */
    struct wait_queue *next; /* The next queue of the same key. */
    uint64_t key, class;
    struct list entries;
};

struct queue_entry {
    struct list link;
    struct wait_queue *queue;
    struct waiter *waiter;
};

struct waiter {
    uint64_t since;
    void *owner;
    bool woken;
    uint32_t entry_count;
    struct queue_entry entry[];
};

/* ---- queues ---- */

static uint64_t hash_of(uint8_t db, struct bytes key)
{
    return keys_name_hash(db, key);
}

static struct wait_queue *queue_get_or_add(struct wait_table *w, uint64_t key, uint64_t class)
{
    struct wait_queue *first = map_get(&w->queues, key), *queue = first;
    while (queue && queue->class != class) queue = queue->next;
    if (queue) return queue;
    queue = mem_zalloc(sizeof *queue);
    *queue = (struct wait_queue){.next = first, .key = key, .class = class};
    list_init(&queue->entries);
    map_put(&w->queues, key, queue);
    return queue;
}

static void queue_remove(struct wait_table *w, struct wait_queue *queue)
{
    struct wait_queue *first = map_get(&w->queues, queue->key), **at = &first;
    while (*at != queue) at = &(*at)->next;
    *at = queue->next;
    if (first)
        map_put(&w->queues, queue->key, first);
    else
        (void)map_remove(&w->queues, queue->key);
    mem_free(queue);
}

static struct queue_entry *entry_of(struct list *link)
{
    return LIST_OF(link, struct queue_entry, link);
}

/* Inserts in order of waiting time. A new waiter usually goes last and a returning one first, so
 * both cases are fast. */
static void enqueue(struct wait_queue *queue, struct queue_entry *p)
{
    struct list *head = &queue->entries, *before = head->prev;
    uint64_t since = p->waiter->since;
    if (!list_empty(head) && since < entry_of(head->next)->waiter->since)
        before = head;
    else
        while (before != head && entry_of(before)->waiter->since > since) before = before->prev;
    list_push_front(before, &p->link);
    p->queue = queue;
}

/* ---- waiters ---- */

struct waiter *waits_add(struct wait_table *w, void *owner, uint64_t since,
                         const struct waits_item *item, uint32_t items)
{
    struct waiter *x = mem_zalloc(sizeof *x + items * sizeof x->entry[0]);
    x->since = since;
    x->owner = owner;
    x->entry_count = items;
    for (uint32_t i = 0; i < items; i++) {
        x->entry[i].waiter = x;
        enqueue(queue_get_or_add(w, hash_of(item[i].db, item[i].key), item[i].class), &x->entry[i]);
    }
    w->count++;
    return x;
}

void waits_drop(struct wait_table *w, struct waiter *x)
{
    ASSERT(w->count > 0);
    for (uint32_t i = 0; i < x->entry_count; i++) {
        struct wait_queue *queue = x->entry[i].queue;
        list_remove(&x->entry[i].link);
        if (list_empty(&queue->entries)) queue_remove(w, queue);
    }
    mem_free(x);
    if (--w->count == 0) map_deinit(&w->queues);
}

/* Waking has two phases. The waiters are collected first, because the wake callback changes the
 * queues. */

static void collect_waiter(struct buf *collected, struct waiter *x)
{
    if (x->woken) return;
    x->woken = true;
    buf_append(collected, &x, sizeof x);
}

static void collect_queue(struct buf *collected, const struct wait_queue *queue, bool all)
{
    for (struct list *l = queue->entries.next; l != &queue->entries; l = l->next) {
        collect_waiter(collected, entry_of(l)->waiter);
        if (!all && queue->class) return;
    }
}

static void wake_collected(struct buf *collected, waits_wake *wake, void *ctx)
{
    for (size_t at = 0; at < collected->size; at += sizeof(struct waiter *)) {
        struct waiter *x;
        memcpy(&x, collected->data + at, sizeof x);
        x->woken = false;
        wake(ctx, x->owner);
    }
    buf_deinit(collected);
}

void waits_written(struct wait_table *w, uint8_t db, struct bytes key, waits_wake *wake, void *ctx)
{
    struct buf collected = {0};
    for (const struct wait_queue *queue = map_get(&w->queues, hash_of(db, key)); queue;
         queue = queue->next)
        collect_queue(&collected, queue, false);
    wake_collected(&collected, wake, ctx);
}

void waits_written_all(struct wait_table *w, waits_wake *wake, void *ctx)
{
    struct buf collected = {0};
    size_t at = 0;
    uint64_t key;
    void *first;
    while (map_next(&w->queues, &at, &key, &first))
        for (const struct wait_queue *queue = first; queue; queue = queue->next)
            collect_queue(&collected, queue, true);
    wake_collected(&collected, wake, ctx);
}

/* ---- for tests ---- */

static void check_queue(const struct wait_queue *queue, uint64_t key)
{
    uint64_t since = 0;
    ASSERT(queue->key == key && !list_empty(&queue->entries));
    for (struct list *l = queue->entries.next; l != &queue->entries; l = l->next) {
        const struct queue_entry *p = entry_of(l);
        ASSERT(p->queue == queue && p->waiter->since >= since);
        since = p->waiter->since;
    }
}

void waits_check(const struct wait_table *w)
{
    size_t at = 0;
    uint64_t key;
    void *first;
    ASSERT((w->count == 0) == (w->queues.count == 0));
    while (map_next(&w->queues, &at, &key, &first))
        for (const struct wait_queue *queue = first; queue; queue = queue->next)
            check_queue(queue, key);
}
