/* The leader's side of blocking commands. A SYNOD AWAIT that finds no data waits in the group's
 * wait table until one of its keys is written (redis/command/blocking.h, frontend/blocked.c). */
#include "node/router/request.h"
#include "base/hash.h"
#include "redis/command/blocking.h"
#include "shard/key_layout.h"

void key_wait_set_age(struct request *q)
{
    if (!q->key_wait.blocked_since) return;
    SCOPED_BUF waited = {0};
    buf_u64(&waited, q->node->now - q->key_wait.blocked_since);
    memcpy((void *)q->args.v[2].data, waited.data, waited.size); /* the request's own copy */
}

/* Returns the waiter's wake-up class. A write wakes one consumer of each class and database, and
 * all waiters that only read (class 0). */
static uint64_t class_of(const struct blocking_item *item, uint8_t db)
{
    switch (item->kind) {
    case 's':
    case 'S': return 0;
    case 'g': return hash64_numbered(item->arg, db) | 1u << 8;
    default: return item->kind | 0x20u | (uint64_t)db << 9; /* lowercase */
    }
}

struct key_wait_items {
    struct group *group;
    struct buf items;
    uint8_t db;
};

static void add_item(void *ctx, const struct blocking_item *item)
{
    struct key_wait_items *p = ctx;
    struct waits_item i = {item->key, class_of(item, p->db), p->db};
    buf_append(&p->items, &i, sizeof i);
}

static void found_empty(void *ctx, const struct blocking_item *item)
{
    const struct key_wait_items *p = ctx;
    lock_order_key_empty(p->group, p->db, item->key);
}

void key_wait_begin(struct request *r, struct group *g)
{
    struct key_wait_items p = {.group = g, .db = r->caller.db};
    key_wait_set_age(r);
    struct reader in = reader_of(r->args.v[2]);
    uint64_t waited = reader_u64(&in),
             now = r->origin.node ? r->arrived_at
                                  : r->node->now; /* when the wait time was measured */
    blocking_await_items(&r->args, add_item, &p);
    if (g->lock_queue.pops) blocking_await_items(&r->args, found_empty, &p);
    handoff_decline(g, r->key_wait.handoff);
    list_remove(&r->link);
    r->deadline = DEADLINE_NEVER;
    r->misses = 0;
    request_set_parked(r, true);
    r->key_wait.waiter = waits_add(&g->waits, r, waited < now ? now - waited : 0,
                                   (const struct waits_item *)(const void *)p.items.data,
                                   (uint32_t)(p.items.size / sizeof(struct waits_item)));
    buf_deinit(&p.items);
}

void key_wait_end(struct request *r)
{
    struct group *g = group_of(r->node, r->group);
    if (!r->key_wait.waiter) return;
    waits_drop(&g->waits, r->key_wait.waiter);
    r->key_wait.waiter = NULL;
    request_wait(r, g);
    group_signal(g, WAIT_ANY_REASON);
}

static void note_awaited(void *ctx, const struct blocking_item *item)
{
    struct handoff *h = ctx;
    h->has_popper |= (item->kind | 0x20) == 'l' || (item->kind | 0x20) == 'z';
    if ((item->kind | 0x20) == 'l' && item->arg.size)
        h->destination_hash = keys_name_hash(h->db, item->arg);
}

void key_wait_wake(void *ctx, void *request)
{
    struct handoff *h = ctx; /* NULL if all clients are woken */
    struct request *r = request;
    r->key_wait.delayed_until = HANDOFF_EXEMPT;
    if (h) {
        r->key_wait.handoff = h->id;
        h->waiters++;
        blocking_await_items(&r->args, note_awaited, h);
    }
    key_wait_end(r);
}
