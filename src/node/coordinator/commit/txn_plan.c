/* Determines a cross-group transaction's keys, their lock modes and their groups. */
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/coordinator/commit/txn_plan.h"
#include "redis/command/database.h"
#include "redis/command/multi.h"
#include "redis/acl/required.h"
#include "redis/command/idempotency.h"
#include "redis/command/full_disk.h"

#include <stdlib.h>

static void items_reserve(struct transaction *t)
{
    ARRAY_RESERVE(t->item, t->item_capacity, t->items + 1);
}

static void plan_item(void *ctx, struct lock_item item)
{
    struct transaction *t = ctx;
    items_reserve(t);
    t->item[t->items++] = (struct txn_lock_item){item.key, (uint8_t)item.mode, item.db};
}

/* Records are looked up in a database of their own, because a user's key may have their bytes. */
static uint8_t namespace_of(uint8_t mode, uint8_t db)
{
    return mode == LOCK_RECORD ? UINT8_MAX : db;
}

static int key_order(const struct txn_lock_item *item, uint8_t db, struct bytes key)
{
    uint8_t own = namespace_of(item->mode, item->db);
    return own != db ? own - db : bytes_compare(item->key, key);
}

static int item_order(const void *a, const void *b)
{
    const struct txn_lock_item *x = a, *y = b;
    int c = key_order(x, namespace_of(y->mode, y->db), y->key);
    return c ? c : (int)y->mode - (int)x->mode;
}

/* Sorts the items and keeps each key once, in its strongest mode. The internal record comes
 * last. */
static void plan_sort(struct transaction *t)
{
    uint32_t kept = 0, in_order = 1;
    while (in_order < t->items && item_order(&t->item[in_order - 1], &t->item[in_order]) <= 0)
        in_order++;
    if (in_order < t->items) qsort(t->item, t->items, sizeof *t->item, item_order);
    for (uint32_t i = 0; i < t->items; i++)
        if (i == 0 || t->item[i].mode == LOCK_RECORD ||
            key_order(&t->item[kept - 1], t->item[i].db, t->item[i].key))
            t->item[kept++] = t->item[i];
    t->items = t->item_index.sorted = kept;
}

static uint32_t part_of_group(const struct transaction *t, uint32_t group)
{
    uintptr_t i = (uintptr_t)map_get(&t->part_of, group);
    return i ? (uint32_t)i - 1 : t->parts;
}

uint32_t transaction_part_of_slot(const struct transaction *t, uint16_t slot)
{
    uintptr_t i = (uintptr_t)map_get(&t->item_index.by_slot, slot);
    if (i) return (uint32_t)i - 1;
    return part_of_group(t, t->node->slot_group[slot]);
}

static uint32_t part_add(struct transaction *t, uint32_t group)
{
    ARRAY_RESERVE(t->part, t->part_capacity, t->parts + 1);
    t->part[t->parts] = (struct txn_participant){.group = group};
    map_put(&t->part_of, group, (void *)(uintptr_t)(t->parts + 1));
    return t->parts++;
}

/* Binds the slot to its participant for the rest of the attempt. If there is none yet, `add` adds
 * the slot's group. */
static uint32_t bind_slot(struct transaction *t, uint16_t slot,
                          uint32_t (*add)(struct transaction *t, uint32_t group))
{
    uint32_t part = transaction_part_of_slot(t, slot);
    if (part == t->parts) part = add(t, t->node->slot_group[slot]);
    map_put(&t->item_index.by_slot, slot, (void *)(uintptr_t)(part + 1));
    return part;
}

static void plan_parts(struct transaction *t)
{
    const struct node *n = t->node;
    for (uint32_t i = 0; i < t->items; i++) {
        uint16_t slot = txn_slot(&n->identity.colocation, t->item[i].mode, t->item[i].key);
        t->item[i].part = bind_slot(t, slot, part_add);
    }
    t->state = mem_zalloc((t->parts + 1) * sizeof *t->state);
}

/* Returns the index of the first declared item whose key is not less than `key`. */
static uint32_t item_place(const struct transaction *t, uint8_t db, struct bytes key)
{
    uint32_t lo = 0, hi = t->item_index.sorted;
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        const struct txn_lock_item *item = &t->item[mid];
        if (key_order(item, db, key) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

struct txn_lock_item *transaction_item_of(const struct transaction *t, uint8_t db, struct bytes key)
{
    uint32_t i = item_place(t, db, key);
    if (i < t->item_index.sorted && key_order(&t->item[i], db, key) == 0) return &t->item[i];
    if (!t->item_index.by_hash.count) return NULL;
    i = (uint32_t)(uintptr_t)map_get(&t->item_index.by_hash, hash64_keyed(key, db));
    while (i && (t->item[i - 1].skipped || key_order(&t->item[i - 1], db, key)))
        i = t->item[i - 1].hash_next;
    return i ? &t->item[i - 1] : NULL;
}

struct txn_lock_item *transaction_find_lock(const struct transaction *t, struct lock_item lock)
{
    return transaction_item_of(t, namespace_of(lock.mode, lock.db), lock.key);
}

struct bytes txn_watches_of(const struct request *r)
{
    struct cmd_args a;
    bool is_exec = idempotency_unwrap(r->command, &r->args, &a)->kind == CMD_IS_BATCH;
    return is_exec ? a.v[2] : (struct bytes){0};
}

/* Two clients may have different versions of one key, so the hash covers the whole watch. */
static void note_failed_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct transaction *t = ctx;
    (void)key;
    map_put(&t->failed_watches, hash64_keyed(watch, db), t);
}

void transaction_note_failed_watches(struct transaction *t, struct bytes watches)
{
    multi_watched_each(watches, note_failed_watch, t);
}

struct watch_search {
    const struct map *failed;
    bool found;
};

static void find_failed_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct watch_search *s = ctx;
    (void)key;
    s->found |= map_get(s->failed, hash64_keyed(watch, db)) != NULL;
}

bool transaction_watch_has_failed(const struct transaction *t, const struct request *r)
{
    struct watch_search s = {&t->failed_watches};
    if (s.failed->count) multi_watched_each(txn_watches_of(r), find_failed_watch, &s);
    return s.found;
}

static void plan_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct transaction *t = ctx;
    const struct txn_lock_item *item = transaction_item_of(t, db, key);
    if (item) buf_append_bytes(&t->part[item->part].watches, watch);
}

void transaction_plan_keys(struct transaction *t)
{
    const struct request *r = t->r;
    if (t->items) return;
    txn_keys(r->command, &r->args, r->caller.db, plan_item, t);
    if (txn_row_key(&t->node->identity.colocation, r->command, &r->args, &t->token))
        plan_item(t, (struct lock_item){LOCK_RECORD, 0, buf_bytes(&t->token)});
    plan_sort(t);
}

void transaction_plan(struct transaction *t)
{
    const struct request *r = t->r;
    transaction_plan_keys(t);
    plan_parts(t);
    multi_watched_each(txn_watches_of(r), plan_watch, t);
    t->allowed_on_full_disk = !full_disk_rejects_command(r->command, &r->args);
    transaction_put_all_items(t);
}

/* ---- adding locks incrementally ---- */

/* The first batch has all items, so it needs no list. */
uint32_t transaction_round_count(const struct transaction *t)
{
    if (!t->round) return t->items;
    return t->item_index.round == t->round ? t->item_index.count : 0;
}

struct txn_lock_item *transaction_round_item(const struct transaction *t, uint32_t i)
{
    return &t->item[t->round ? t->item_index.in_round[i] : i];
}

void transaction_raise_item(struct transaction *t, struct txn_lock_item *item, enum lock_mode mode)
{
    struct txn_item_index *x = &t->item_index;
    item->mode = (uint8_t)mode;
    if (item->round == t->round) return;
    item->round = t->round;
    if (x->round != t->round) {
        x->round = t->round;
        x->count = 0;
    }
    ARRAY_RESERVE(x->in_round, x->capacity, x->count + 1);
    x->in_round[x->count++] = (uint32_t)(item - t->item);
}

/* Appends a lock on a copy of `key` to the current batch. */
static struct txn_lock_item *item_append(struct transaction *t, uint8_t db, struct bytes key,
                                         enum lock_mode mode)
{
    uint16_t slot = txn_slot(&t->node->identity.colocation, mode, key);
    uint32_t part = bind_slot(t, slot, transaction_plan_group);
    items_reserve(t);
    struct txn_lock_item *item = &t->item[t->items++];
    *item = (struct txn_lock_item){.key = bytes_of(mem_dup(key.data, key.size), key.size),
                                   .db = db,
                                   .part = part,
                                   .owned = true};
    transaction_raise_item(t, item, mode);
    return item;
}

static void add_key(struct transaction *t, uint8_t db, struct bytes key, enum lock_mode mode)
{
    struct txn_lock_item *item = transaction_item_of(t, namespace_of(mode, db), key);
    if (item) {
        if (item->mode < mode) transaction_raise_item(t, item, mode);
        return;
    }
    uint64_t hash = hash64_keyed(key, namespace_of(mode, db));
    item = item_append(t, db, key, mode);
    item->hash_next = (uint32_t)(uintptr_t)map_get(&t->item_index.by_hash, hash);
    map_put(&t->item_index.by_hash, hash, (void *)(uintptr_t)t->items);
}

void transaction_free_items(struct transaction *t)
{
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].owned) mem_free((void *)t->item[i].key.data);
    mem_free(t->item);
    mem_free(t->item_index.in_round);
    map_deinit(&t->item_index.by_hash);
    map_deinit(&t->item_index.by_slot);
    map_deinit(&t->failed_watches);
}

uint32_t transaction_plan_group(struct transaction *t, uint32_t group)
{
    uint32_t i = part_of_group(t, group);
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
static void add_command_key(void *ctx, uint8_t db, struct bytes key)
{
    struct command_planning *p = ctx;
    bool is_first = !p->keys++ || p->t->r->command->kind == CMD_IS_MOVE;
    uint8_t need = is_first ? p->needs.first : p->needs.others;
    add_key(p->t, db, key, need & ACL_ACCESS_WRITE ? LOCK_EXCLUSIVE : LOCK_SHARED);
}

void transaction_plan_command(struct transaction *t)
{
    const struct request *r = t->r;
    struct command_planning p = {t, acl_required_key_access(r->command, &r->args)};
    database_keys(r->command, &r->args, r->caller.db, add_command_key, &p);
    if (full_disk_rejects_command(r->command, &r->args)) t->allowed_on_full_disk = false;
}

void transaction_plan_key(struct transaction *t, uint8_t db, struct bytes key, enum lock_mode mode)
{
    t->undeclared_keys = true;
    add_key(t, db, key, mode);
}

void transaction_plan_member(struct transaction *t, const struct transaction *m)
{
    for (uint32_t i = 0; i < m->items; i++)
        transaction_plan_key(t, m->item[i].db, m->item[i].key, (enum lock_mode)m->item[i].mode);
    multi_watched_each(txn_watches_of(m->r), plan_watch, t);
    if (t->allowed_on_full_disk && full_disk_rejects_command(m->r->command, &m->r->args))
        t->allowed_on_full_disk = false;
}

uint32_t transaction_plan_scan(struct transaction *t, struct bytes page)
{
    uint32_t i = bind_slot(t, be16_get(page.data), transaction_plan_group);
    t->undeclared_keys = t->part[i].scans = true;
    struct page_request request = page_of(page);
    t->part[i].cleared_dbs |= request.cleared_dbs;
    if (!request.cleared_dbs) t->part[i].scanned_dbs |= 1ull << request.db;
    memcpy(t->part[i].slot, page.data, 2);
    return i;
}

static bool has_item(struct bytes items, struct bytes item)
{
    for (struct reader r = reader_of(items); reader_remaining(&r);) {
        const uint8_t *at = r.at;
        (void)locks_next_item(&r, &(struct lock_item){0});
        if (bytes_equal(item, bytes_of(at, (size_t)(r.at - at)))) return true;
    }
    return false;
}

uint32_t transaction_plan_search(struct transaction *t, struct bytes page)
{
    SCOPED_BUF item = {0};
    uint32_t i = bind_slot(t, be16_get(page.data), transaction_plan_group);
    struct txn_participant *p = &t->part[i];
    t->undeclared_keys = true;
    page_of(page).type->put_lock(&item, page);
    p->has_search_lock = !item.size || has_item(buf_bytes(&p->search_items), buf_bytes(&item));
    if (!p->has_search_lock) buf_append_bytes(&p->search_items, buf_bytes(&item));
    return i;
}

void transaction_plan_tokens(struct transaction *t)
{
    const struct buf *row = t->interactive.token_rows;
    for (int i = 0; i < TXN_TOKEN_ROWS_MAX && row[i].size; i++)
        (void)item_append(t, 0, buf_bytes(&row[i]), LOCK_RECORD);
}

static void put_item(struct transaction *t, const struct txn_lock_item *item)
{
    struct txn_participant *p = &t->part[item->part];
    if (item->skipped) return; /* P1 */
    locks_put_item(item->optional ? &p->optional : &p->items, (enum lock_mode)item->mode, item->db,
                   item->key);
}

void transaction_put_items(struct transaction *t, uint32_t i)
{
    buf_clear(&t->part[i].items);
    for (uint32_t k = 0; k < transaction_round_count(t); k++)
        if (transaction_round_item(t, k)->part == i) put_item(t, transaction_round_item(t, k));
}

/* Sizes the only participant's lock list at once, because growing a list of many MiB by doubling
 * costs more than filling it. Each item is assumed to need 4 bytes besides its key. */
static void reserve_all_items(struct transaction *t)
{
    size_t size = 0;
    for (uint32_t k = 0; k < t->items; k++) size += t->item[k].key.size + 4;
    if (size) (void)buf_reserve(&t->part[0].items, size);
}

void transaction_put_all_items(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        struct txn_participant *p = &t->part[i];
        buf_clear(&p->items);
        for (uint64_t dbs = p->scanned_dbs; dbs; dbs &= dbs - 1)
            locks_put_item(&p->items, LOCK_GROUP, (uint8_t)__builtin_ctzll(dbs),
                           bytes_of(p->slot, 2));
        if (p->cleared_dbs) locks_put_clear(&p->items, be16_get(p->slot), p->cleared_dbs);
        buf_append_bytes(&p->items, buf_bytes(&p->search_items));
    }
    if (t->parts == 1) reserve_all_items(t);
    for (uint32_t k = 0; k < t->items; k++) put_item(t, &t->item[k]);
}
