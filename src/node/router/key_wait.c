/* At a leader: a SYNOD AWAIT that finds nothing waits in the key table until one of its keys is
 * written (redis/command/blocking.h, frontend/blocked.c). */
#include "node/router/request.h"
#include "base/hash.h"
#include "redis/command/blocking.h"

void park_note_age(struct request *q)
{
    if (!q->waits_since || MUTANT(MUTANT_WORD_YOUNG)) return;
    struct buf waited = {0};
    buf_u64(&waited, q->node->now - q->waits_since);
    memcpy((void *)q->args.v[2].data, waited.data, waited.size); /* the request's own copy */
    buf_deinit(&waited);
}

/* Of those who take something one is told in each database, of those who only read all are. */
static uint64_t class_of(const struct await_item *item, uint8_t db)
{
    switch (item->kind) {
    case 's':
    case 'S': return 0;
    case 'g': return hash64(item->what, db) | 1u << 8;
    default: return item->kind | 0x20u | (uint64_t)db << 9; /* in small letters */
    }
}

struct parking {
    struct buf items;
    uint8_t db;
};

static void park_item(void *ctx, const struct await_item *item)
{
    struct parking *p = ctx;
    struct waits_item i = {item->key, class_of(item, MUTANT(MUTANT_DB_ONE_LINE) ? 0 : p->db)};
    buf_append(&p->items, &i, sizeof i);
}

static void found_empty(void *ctx, const struct await_item *item)
{
    lock_order_key_empty(ctx, item->key);
}

void park_begin(struct request *r, struct group *g)
{
    struct parking p = {.db = r->db};
    park_note_age(r);
    struct reader in = reader_of(r->args.v[2]);
    uint64_t waited = reader_u64(&in),
             now = r->origin ? r->came : r->node->now; /* when it said so */
    await_asked(&r->args, park_item, &p);
    if (g->lock_queue.pops) await_asked(&r->args, found_empty, g);
    list_remove(&r->link);
    r->deadline = UINT64_MAX;
    r->misses = 0;
    request_rests(r, true);
    r->waiter = waits_add(&g->waits, r, waited < now ? now - waited : 0,
                          (const struct waits_item *)(const void *)p.items.data,
                          (uint32_t)(p.items.size / sizeof(struct waits_item)));
    buf_deinit(&p.items);
}

void park_end(struct request *r)
{
    struct group *g = r->node->group[r->group];
    if (!r->waiter) return;
    waits_drop(&g->waits, r->waiter);
    r->waiter = NULL;
    request_wait(r, g);
    group_signal(g, CAUSE_ANY);
}

void park_woken(void *ctx, void *who)
{
    (void)ctx;
    park_end(who);
}
