/* Determines a cross-group transaction's keys, their lock modes and their groups. */
#include "base/mem.h"
#include "node/coordinator/txn_coordinator.h"
#include "redis/command/multi.h"
#include "redis/acl/required.h"
#include "redis/command/idempotency.h"

#include <stdlib.h>

struct planning {
    struct transaction *t;
    enum lock_mode mode;
};

static void items_reserve(struct transaction *t)
{
    if (t->items < t->item_capacity) return;
    t->item_capacity = t->item_capacity ? 2 * t->item_capacity : 16;
    t->item = mem_realloc(t->item, t->item_capacity * sizeof *t->item);
}

static void plan_key(void *ctx, struct bytes key)
{
    struct planning *p = ctx;
    struct transaction *t = p->t;
    items_reserve(t);
    t->item[t->items++] = (struct txn_lock_item){.key = key, .mode = (uint8_t)p->mode};
}

static void plan_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    struct planning *p = ctx;
    p->mode = txn_mode(c);
    (void)command_keys(c, a, plan_key, p);
}

static int item_order(const void *a, const void *b)
{
    const struct txn_lock_item *x = a, *y = b;
    int c = (x->mode == LOCK_RECORD) - (y->mode == LOCK_RECORD);
    if (!c) c = bytes_compare(x->key, y->key);
    return c ? c : (int)y->mode - (int)x->mode;
}

/* Sorts the items and keeps each key once, in its strongest mode. The internal record comes
 * last. */
static void plan_sort(struct transaction *t)
{
    uint32_t kept = 0;
    if (t->items) qsort(t->item, t->items, sizeof *t->item, item_order);
    for (uint32_t i = 0; i < t->items; i++)
        if (i == 0 || t->item[i].mode == LOCK_RECORD ||
            !bytes_equal(t->item[i].key, t->item[kept - 1].key))
            t->item[kept++] = t->item[i];
    t->items = kept;
}

uint32_t transaction_part_of(const struct transaction *t, uint32_t group)
{
    uintptr_t i = (uintptr_t)map_get(&t->part_of, group);
    return i ? (uint32_t)i - 1 : t->parts;
}

static uint32_t part_add(struct transaction *t, uint32_t group)
{
    if (t->parts == t->part_capacity) {
        t->part_capacity = t->part_capacity ? 2 * t->part_capacity : 4;
        t->part = mem_realloc(t->part, t->part_capacity * sizeof *t->part);
    }
    t->part[t->parts] = (struct txn_participant){.group = group};
    map_put(&t->part_of, group, (void *)(uintptr_t)(t->parts + 1));
    return t->parts++;
}

static void plan_parts(struct transaction *t)
{
    const struct node *n = t->node;
    for (uint32_t i = 0; i < t->items; i++) {
        uint32_t group =
            n->slot_group[txn_slot(&n->identity.colocation, t->item[i].mode, t->item[i].key)];
        uint32_t part = transaction_part_of(t, group);
        t->item[i].part = part < t->parts ? part : part_add(t, group);
    }
    t->state = mem_zalloc((t->parts + 1) * sizeof *t->state);
}

/* Returns the index at which the key is, or would be inserted. */
static uint32_t item_place(const struct transaction *t, struct bytes key)
{
    uint32_t lo = 0, hi = t->items;
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        const struct txn_lock_item *item = &t->item[mid];
        if (item->mode != LOCK_RECORD && bytes_compare(item->key, key) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

struct txn_lock_item *transaction_item_of(const struct transaction *t, struct bytes key)
{
    uint32_t i = item_place(t, key);
    bool is = i < t->items && t->item[i].mode != LOCK_RECORD && bytes_equal(t->item[i].key, key);
    return is ? &t->item[i] : NULL;
}

static void plan_watch(void *ctx, struct bytes key, struct bytes watch)
{
    struct transaction *t = ctx;
    const struct txn_lock_item *item = transaction_item_of(t, key);
    if (item) buf_append_bytes(&t->part[item->part].watches, watch);
}

static void plan_keys(struct planning *p, const struct command *c, const struct cmd_args *a)
{
    if (c->kind == CMD_IS_BATCH) {
        multi_commands(a, plan_command, p);
        p->mode = LOCK_SHARED;
        (void)multi_watched_keys(a->v[2], plan_key, p);
    } else {
        plan_command(p, c, a);
    }
}

void transaction_plan_keys(struct transaction *t)
{
    const struct request *r = t->r;
    struct planning p = {.t = t};
    struct cmd_args a;
    const struct command *c = idempotency_unwrap(r->command, &r->args, &a);
    if (t->items) return;
    if (!t->nil) plan_keys(&p, c, &a);
    p.mode = LOCK_RECORD;
    if (txn_row_key(&t->node->identity.colocation, r->command, &r->args, &t->token))
        plan_key(&p, buf_bytes(&t->token));
    plan_sort(t);
}

void transaction_plan(struct transaction *t)
{
    const struct request *r = t->r;
    struct cmd_args a;
    const struct command *c = idempotency_unwrap(r->command, &r->args, &a);
    transaction_plan_keys(t);
    plan_parts(t);
    if (c->kind == CMD_IS_BATCH && !t->nil) multi_watched_each(a.v[2], plan_watch, t);
    t->allowed_on_full_disk = !(r->command->flags & CMD_DENYOOM);
    transaction_put_all_items(t);
}

/* ---- adding locks incrementally ---- */

static void add_key(void *ctx, struct bytes key)
{
    struct planning *p = ctx;
    struct transaction *t = p->t;
    uint32_t i = item_place(t, key);
    if (i == t->items || !bytes_equal(t->item[i].key, key)) {
        items_reserve(t);
        memmove(&t->item[i + 1], &t->item[i], (t->items++ - i) * sizeof *t->item);
        t->item[i] = (struct txn_lock_item){.key = bytes_of(mem_dup(key.data, key.size), key.size),
                                            .mode = (uint8_t)p->mode,
                                            .part = UINT32_MAX,
                                            .round = t->round,
                                            .owned = true};
    } else if (t->item[i].mode < p->mode) {
        t->item[i].mode = (uint8_t)p->mode;
        t->item[i].round = t->round;
    }
}

uint32_t transaction_plan_group(struct transaction *t, uint32_t group)
{
    uint32_t i = transaction_part_of(t, group);
    if (i < t->parts) return i;
    (void)part_add(t, group);
    t->state = mem_realloc(t->state, t->parts * sizeof *t->state);
    txn_grow(&t->machine, t->state, t->parts);
    return i;
}

struct command_planning {
    struct transaction *t;
    struct acl_key_access needs;
    uint32_t keys; /* number of keys seen so far */
};

/* A key that the command only reads, such as the source of COPY, gets a shared lock. Permission to
 * read a key would otherwise be enough to block its writers until the transaction ends. */
static void add_command_key(void *ctx, struct bytes key)
{
    struct command_planning *p = ctx;
    uint8_t need = p->keys++ ? p->needs.others : p->needs.first;
    add_key(&(struct planning){p->t, need & ACL_ACCESS_WRITE ? LOCK_EXCLUSIVE : LOCK_SHARED}, key);
}

void transaction_plan_command(struct transaction *t)
{
    const struct request *r = t->r;
    struct command_planning p = {t, acl_required_key_access(r->command, &r->args)};
    (void)command_keys(r->command, &r->args, add_command_key, &p);
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].part == UINT32_MAX)
            t->item[i].part =
                transaction_plan_group(t, t->node->slot_group[node_slot(t->node, t->item[i].key)]);
    if (r->command->flags & CMD_DENYOOM) t->allowed_on_full_disk = false;
}

void transaction_plan_key(struct transaction *t, struct bytes key, enum lock_mode mode)
{
    struct planning p = {t, mode};
    t->undeclared_keys = true;
    add_key(&p, key);
    struct txn_lock_item *item = transaction_item_of(t, key);
    if (item->part == UINT32_MAX)
        item->part = transaction_plan_group(t, t->node->slot_group[node_slot(t->node, key)]);
}

void transaction_plan_scan(struct transaction *t, struct bytes page)
{
    uint32_t i = transaction_plan_group(t, t->node->slot_group[be16_get(page.data)]);
    t->undeclared_keys = t->part[i].scans = true;
    memcpy(t->part[i].slot, page.data, 2);
}

/* The token's record is appended after all keys, which keeps the items sorted. */
void transaction_plan_token(struct transaction *t)
{
    struct bytes row = buf_bytes(&t->token);
    items_reserve(t);
    t->item[t->items++] = (struct txn_lock_item){
        .key = bytes_of(mem_dup(row.data, row.size), row.size),
        .mode = LOCK_RECORD,
        .part = transaction_plan_group(t, t->node->slot_group[be16_get(row.data)]),
        .round = t->round,
        .owned = true};
}

static void put_item(struct transaction *t, const struct txn_lock_item *item)
{
    locks_put_item(&t->part[item->part].items, (enum lock_mode)item->mode, item->key);
}

void transaction_put_items(struct transaction *t, uint32_t i)
{
    buf_clear(&t->part[i].items);
    for (uint32_t k = 0; k < t->items; k++)
        if (t->item[k].part == i && t->item[k].round == t->round) put_item(t, &t->item[k]);
}

void transaction_put_all_items(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        struct txn_participant *p = &t->part[i];
        buf_clear(&p->items);
        if (p->scans) locks_put_item(&p->items, LOCK_GROUP, bytes_of(p->slot, 2));
    }
    for (uint32_t k = 0; k < t->items; k++) put_item(t, &t->item[k]);
}
