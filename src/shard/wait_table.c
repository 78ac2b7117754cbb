#include "shard/wait_table.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/mem.h"

struct row {          /* of one key and class */
    struct row *next; /* of the same key */
    uint64_t key, class;
    struct list places;
};

struct place {
    struct list link;
    struct row *row;
    struct waiter *waiter;
};

struct waiter {
    uint64_t since;
    void *who;
    bool woken;
    uint32_t places;
    struct place place[];
};

/* ---- rows ---- */

static struct row *row_at(struct waits *w, uint64_t key, uint64_t class)
{
    struct row *first = map_get(&w->rows, key), *row = first;
    while (row && row->class != class) row = row->next;
    if (row) return row;
    row = mem_zalloc(sizeof *row);
    *row = (struct row){.next = first, .key = key, .class = class};
    list_init(&row->places);
    map_put(&w->rows, key, row);
    return row;
}

static void row_end(struct waits *w, struct row *row)
{
    struct row *first = map_get(&w->rows, row->key), **at = &first;
    while (*at != row) at = &(*at)->next;
    *at = row->next;
    if (first)
        map_put(&w->rows, row->key, first);
    else
        (void)map_remove(&w->rows, row->key);
    mem_free(row);
}

static struct place *place_of(struct list *link)
{
    return LIST_OF(link, struct place, link);
}

/* Most come last; who comes again was mostly the first. */
static void stand(struct row *row, struct place *p)
{
    struct list *head = &row->places, *before = head->prev;
    uint64_t since = p->waiter->since;
    if (!list_empty(head) && since < place_of(head->next)->waiter->since)
        before = head;
    else
        while (before != head && place_of(before)->waiter->since > since) before = before->prev;
    list_push_front(before, &p->link);
    p->row = row;
}

/* ---- waiters ---- */

struct waiter *waits_add(struct waits *w, void *who, uint64_t since, const struct waits_item *item,
                         uint32_t items)
{
    struct waiter *x = mem_zalloc(sizeof *x + items * sizeof x->place[0]);
    x->since = since;
    x->who = who;
    x->places = items;
    for (uint32_t i = 0; i < items; i++) {
        x->place[i].waiter = x;
        stand(row_at(w, hash64(item[i].key, 0), item[i].class), &x->place[i]);
    }
    w->count++;
    return x;
}

void waits_drop(struct waits *w, struct waiter *x)
{
    ASSERT(w->count > 0);
    for (uint32_t i = 0; i < x->places; i++) {
        struct row *row = x->place[i].row;
        list_remove(&x->place[i].link);
        if (list_empty(&row->places)) row_end(w, row);
    }
    mem_free(x);
    if (--w->count == 0) map_deinit(&w->rows);
}

/* ---- waking ----
 *
 * Those to be woken are named first: who is woken changes the rows. */

static void name_one(struct buf *named, struct waiter *x)
{
    if (x->woken) return;
    x->woken = true;
    buf_append(named, &x, sizeof x);
}

static void name_row(struct buf *named, const struct row *row, bool all)
{
    for (struct list *l = row->places.next; l != &row->places; l = l->next) {
        name_one(named, place_of(l)->waiter);
        if (!all && row->class) return;
    }
}

static void wake_named(struct buf *named, waits_wake *wake, void *ctx)
{
    for (size_t at = 0; at < named->size; at += sizeof(struct waiter *)) {
        struct waiter *x;
        memcpy(&x, named->data + at, sizeof x);
        x->woken = false;
        wake(ctx, x->who);
    }
    buf_deinit(named);
}

void waits_written(struct waits *w, struct bytes key, waits_wake *wake, void *ctx)
{
    struct buf named = {0};
    for (const struct row *row = map_get(&w->rows, hash64(key, 0)); row; row = row->next)
        name_row(&named, row, false);
    wake_named(&named, wake, ctx);
}

void waits_written_all(struct waits *w, waits_wake *wake, void *ctx)
{
    struct buf named = {0};
    size_t at = 0;
    uint64_t key;
    void *first;
    while (map_next(&w->rows, &at, &key, &first))
        for (const struct row *row = first; row; row = row->next) name_row(&named, row, true);
    wake_named(&named, wake, ctx);
}

/* ---- for tests ---- */

static void check_row(const struct row *row, uint64_t key)
{
    uint64_t since = 0;
    ASSERT(row->key == key && !list_empty(&row->places));
    for (struct list *l = row->places.next; l != &row->places; l = l->next) {
        const struct place *p = place_of(l);
        ASSERT(p->row == row && p->waiter->since >= since);
        since = p->waiter->since;
    }
}

void waits_check(const struct waits *w)
{
    size_t at = 0;
    uint64_t key;
    void *first;
    ASSERT((w->count == 0) == (w->rows.count == 0));
    while (map_next(&w->rows, &at, &key, &first))
        for (const struct row *row = first; row; row = row->next) check_row(row, key);
}
