/* Tests for the lock table: each rule separately, then all rules against a reference model. */
#include "test.h"

#include "base/hash.h"
#include "base/mem.h"
#include "base/prng.h"
#include "shard/key_layout.h"
#include "shard/lock_queue.h"

/* ---- individual rules ---- */

/* Transaction n has the start time n. In a list of items, "+a" locks a exclusively and "-b" takes a
 * shared lock on b. "*c" locks the prefix c, and "#h" locks the record of the kind h. */
static struct txn_id txn(uint64_t n)
{
    return (struct txn_id){1, n};
}

static void put_items(struct buf *out, const char *text)
{
    for (; *text; text += text[2] ? 3 : 2) {
        if (*text == '*')
            locks_put_item(out, LOCK_PREFIX, 0, bytes_of((char[]){0, 0, 1, text[1]}, 4));
        else if (*text == '#')
            locks_put_item(out, LOCK_RECORD, 0, bytes_of((char[]){0, 0, text[1]}, 3));
        else
            locks_put_item(out, *text == '+' ? LOCK_EXCLUSIVE : LOCK_SHARED, 0,
                           bytes_of(text + 1, 1));
    }
}

static enum locks_result take(struct lock_table *l, uint64_t n, const char *text)
{
    struct buf items = {0};
    put_items(&items, text);
    enum locks_result result = locks_take(l, txn(n), n, buf_bytes(&items), 0);
    buf_deinit(&items);
    locks_check(l);
    return result;
}

static void advance(struct lock_table *l, uint64_t n, enum lock_state state)
{
    locks_advance(l, locks_find(l, txn(n)), state, BYTES("record"), 0);
    locks_check(l);
}

TEST(readers_share_a_lock_and_a_writer_holds_it_exclusively)
{
    struct lock_table l = {0};
    assert_false(locks_conflict(&l, 0, BYTES("a"), LOCK_EXCLUSIVE));
    assert_int_equal(take(&l, 1, "-a"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 2, "-a"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 3, "+a"), LOCKS_WAIT);
    assert_false(locks_conflict(&l, 0, BYTES("a"), LOCK_SHARED));
    assert_true(locks_conflict(&l, 0, BYTES("a"), LOCK_EXCLUSIVE));
    assert_int_equal(take(&l, 1, "+b"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 2, "-b"), LOCKS_WAIT);
    assert_true(locks_conflict(&l, 0, BYTES("b"), LOCK_EXCLUSIVE));
    locks_clear(&l);
}

TEST(a_prefix_lock_stops_only_the_writers_of_its_keys_and_of_the_catalog)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 1, "*a"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 2, "*a -a +b #o"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 3, "+a"), LOCKS_WAIT);
    assert_int_equal(take(&l, 3, "*b"), LOCKS_WAIT);
    assert_int_equal(take(&l, 3, (char[]){'#', KEYS_INDEX_CATALOG, 0}), LOCKS_WAIT);
    assert_true(locks_conflict(&l, 0, BYTES("ab"), LOCK_EXCLUSIVE));
    assert_false(locks_conflict(&l, 0, BYTES("ab"), LOCK_SHARED));
    assert_false(locks_conflict(&l, 0, BYTES("ca"), LOCK_EXCLUSIVE));
    locks_drop(&l, locks_find(&l, txn(2)));
    locks_release_prefixes(&l, locks_find(&l, txn(1)));
    assert_int_equal(take(&l, 3, "+a"), LOCKS_TAKEN);
    assert_non_null(locks_find(&l, txn(1)));
    locks_clear(&l);
}

TEST(after_a_search_has_bypassed_a_writer_the_first_to_commit_aborts_the_other)
{
    for (uint64_t first = 1; first <= 2; first++) {
        struct lock_table l = {0};
        take(&l, 1, "+a");
        locks_find(&l, txn(1))->bypassed = true;
        assert_int_equal(take(&l, 2, "*a"), LOCKS_TAKEN);
        assert_int_equal(take(&l, 3, "*b"), LOCKS_TAKEN);
        locks_abort_bypassing(&l, locks_find(&l, txn(first)));
        assert_null(locks_find(&l, txn(3 - first)));
        assert_int_equal(l.owners, 2);
        locks_clear(&l);
    }
}

/* Returns true if the request of transaction 2 must wait behind the claim of transaction 1. */
static bool queues_behind(const char *claimed, const char *requested)
{
    struct lock_queue q = {0};
    struct buf older = {0}, younger = {0};
    put_items(&older, claimed), put_items(&younger, requested);
    struct lock_claim *claim =
        lock_queue_add(&q, &(struct lock_request){txn(1), 1, buf_bytes(&older), true}, false);
    claim->stalls_at = 1;
    bool waits =
        lock_queue_find_blocker(&q, &(struct lock_table){0},
                                &(struct lock_request){txn(2), 2, buf_bytes(&younger), true}, 0);
    lock_queue_remove(claim);
    buf_deinit(&older), buf_deinit(&younger);
    return waits;
}

TEST(searches_and_the_writers_of_their_keys_wait_in_order_of_age)
{
    assert_true(queues_behind("+a -b", "*a"));
    assert_true(queues_behind("*a", "-b +a"));
    assert_false(queues_behind("-a +b", "*a"));
    assert_false(queues_behind("*a", "-a +b"));
    assert_false(queues_behind("*a", "*a"));
}

static enum locks_result take_in(struct lock_table *l, uint64_t n, enum lock_mode mode, uint8_t db)
{
    SCOPED_BUF items = {0};
    if (mode == LOCK_CLEAR)
        locks_put_clear(&items, 0, 1ull << db);
    else
        locks_put_item(&items, mode, db, BYTES("\0\0"));
    return locks_take(l, txn(n), n, buf_bytes(&items), 0);
}

TEST(scans_flushes_and_keys_conflict_only_within_a_database)
{
    static const enum lock_mode modes[] = {LOCK_SHARED, LOCK_EXCLUSIVE, LOCK_GROUP, LOCK_CLEAR};
    static const bool conflicts[4][4] = {{0, 1, 0, 1}, {1, 1, 1, 1}, {0, 1, 1, 1}, {1, 1, 1, 1}};
    for (int held = 0; held < 4; held++)
        for (int wanted = 0; wanted < 4; wanted++) {
            struct lock_table l = {0};
            assert_int_equal(take_in(&l, 1, modes[held], 63), LOCKS_TAKEN);
            assert_int_equal(take_in(&l, 2, modes[wanted], 0), LOCKS_TAKEN);
            assert_int_equal(take_in(&l, 3, modes[wanted], 63) == LOCKS_WAIT,
                             conflicts[held][wanted]);
            locks_check(&l);
            locks_clear(&l);
        }
}

TEST(a_prefix_lock_covers_only_database_0)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 1, "*a"), LOCKS_TAKEN);
    assert_false(locks_conflict(&l, 1, BYTES("a"), LOCK_EXCLUSIVE));
    assert_int_equal(take_in(&l, 2, LOCK_CLEAR, 1), LOCKS_TAKEN);
    assert_int_equal(take_in(&l, 3, LOCK_CLEAR, 0), LOCKS_WAIT);
    locks_clear(&l);
}

TEST(a_plain_read_waits_for_a_prepared_writer_but_not_for_an_open_one)
{
    struct lock_table l = {0};
    take(&l, 1, "+a -b");
    assert_false(locks_conflict(&l, 0, BYTES("a"), LOCK_SHARED));
    assert_true(locks_conflict(&l, 0, BYTES("a"), LOCK_EXCLUSIVE));
    advance(&l, 1, LOCK_PREPARED);
    assert_true(locks_conflict(&l, 0, BYTES("a"), LOCK_SHARED));
    assert_false(locks_conflict(&l, 0, BYTES("b"), LOCK_SHARED));
    locks_clear(&l);
}

TEST(a_younger_open_transaction_is_wounded_and_loses_all_its_locks)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 5, "-a -b"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 6, "-a +c"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 4, "+a"), LOCKS_TAKEN);
    assert_null(locks_find(&l, txn(5)));
    assert_null(locks_find(&l, txn(6)));
    assert_false(locks_conflict(&l, 0, BYTES("c"), LOCK_SHARED));
    assert_int_equal(l.held, 1);
    locks_clear(&l);
}

TEST(the_transaction_id_breaks_a_tie_in_age)
{
    struct lock_table l = {0};
    struct buf items = {0};
    put_items(&items, "+a");
    struct txn_id low = {1, 9}, high = {2, 1};
    assert_int_equal(locks_take(&l, high, 7, buf_bytes(&items), 0), LOCKS_TAKEN);
    assert_int_equal(locks_take(&l, low, 7, buf_bytes(&items), 0), LOCKS_TAKEN);
    assert_null(locks_find(&l, high));
    assert_int_equal(locks_take(&l, high, 7, buf_bytes(&items), 0), LOCKS_WAIT);
    buf_deinit(&items);
    locks_clear(&l);
}

TEST(an_older_transaction_waits_for_a_prepared_one)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 5, "+a"), LOCKS_TAKEN);
    advance(&l, 5, LOCK_PREPARED);
    assert_int_equal(take(&l, 1, "-a"), LOCKS_WAIT);
    EXPECT_BYTES(locks_find(&l, txn(5))->record, "record");
    locks_clear(&l);
}

TEST(a_decided_owner_stays_but_its_keys_are_free)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 5, "+a -b"), LOCKS_TAKEN);
    advance(&l, 5, LOCK_PREPARED);
    advance(&l, 5, LOCK_DECIDED);
    assert_int_equal(l.held, 0);
    assert_int_equal(take(&l, 6, "+a +b"), LOCKS_TAKEN);
    assert_int_equal(locks_find(&l, txn(5))->state, LOCK_DECIDED);
    locks_clear(&l);
}

TEST(a_request_that_must_wait_acquires_no_locks_and_wounds_no_transaction)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 1, "-b"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 9, "+a"), LOCKS_TAKEN);
    uint64_t tokens = l.tokens;
    assert_int_equal(take(&l, 5, "+c +a +b"), LOCKS_WAIT); /* `a` is available, but `b` is not. */
    assert_non_null(locks_find(&l, txn(9)));
    assert_null(locks_find(&l, txn(5)));
    assert_false(locks_conflict(&l, 0, BYTES("c"), LOCK_EXCLUSIVE));
    assert_int_equal(l.tokens, tokens);
    locks_clear(&l);
}

TEST(a_shared_key_becomes_exclusive_if_no_older_one_shares_it)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 1, "-a"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 2, "-a"), LOCKS_TAKEN);
    assert_int_equal(take(&l, 2, "+a"), LOCKS_WAIT);
    assert_int_equal(take(&l, 1, "+a"), LOCKS_TAKEN);
    assert_null(locks_find(&l, txn(2)));
    assert_int_equal(take(&l, 1, "-a"), LOCKS_TAKEN); /* Does not downgrade the lock. */
    assert_int_equal(take(&l, 2, "-a"), LOCKS_WAIT);
    locks_clear(&l);
}

TEST(an_owner_keeps_start_and_token_and_no_token_is_given_twice)
{
    struct lock_table l = {0};
    assert_int_equal(take(&l, 5, "+a"), LOCKS_TAKEN);
    uint64_t token = locks_find(&l, txn(5))->token;
    assert_int_not_equal(token, 0);
    assert_int_equal(locks_take(&l, txn(5), 1, BYTES(""), 77), LOCKS_TAKEN);
    assert_int_equal(locks_find(&l, txn(5))->start, 5);
    assert_int_equal(locks_find(&l, txn(5))->token, token);
    assert_int_equal(locks_find(&l, txn(5))->at, 77);
    locks_clear(&l);
    assert_int_equal(take(&l, 5, "+a"), LOCKS_TAKEN);
    assert_true(locks_find(&l, txn(5))->token > token);
    locks_clear(&l);
}

static void each_item(void *ctx, struct lock_item item)
{
    buf_printf(ctx, "%c%.*s ", item.mode == LOCK_EXCLUSIVE ? '+' : '-', (int)item.key.size,
               (const char *)item.key.data);
}

TEST(items_are_visited_in_the_order_in_which_they_were_put)
{
    struct buf items = {0}, seen = {0};
    put_items(&items, "+b -a +a");
    locks_items(buf_bytes(&items), each_item, &seen);
    EXPECT_BYTES(buf_bytes(&seen), "+b -a +a ");
    buf_deinit(&items);
    buf_deinit(&seen);
}

TEST(truncated_items_and_unknown_modes_are_rejected)
{
    struct buf items = {0};
    struct bytes encoded = {0};
    put_items(&items, "+a -b");
    locks_put_item(&items, LOCK_SHARED, 0, (struct bytes){0});
    assert_int_equal(items.size, 11); /* mode, database, size and key; the last key is empty */
    for (size_t size = 0; size <= items.size; size++) {
        encoded = bytes_of(items.data, size);
        assert_int_equal(locks_items_valid(encoded),
                         size == 0 || size == 4 || size == 8 || size == 11);
    }
    for (size_t at = 0; at < items.size; at += 4)
        for (unsigned mode = 0; mode < 256; mode++) {
            uint8_t was = items.data[at];
            items.data[at] = (uint8_t)mode;
            assert_int_equal(locks_items_valid(encoded), mode <= LOCK_EXCLUSIVE);
            items.data[at] = was;
        }
    assert_true(locks_items_valid(bytes_of("\2\0\2ab", 5)));
    assert_false(locks_items_valid(bytes_of("\2\1\2ab", 5)));  /* A record is in no database. */
    assert_false(locks_items_valid(bytes_of("\1\100\1a", 4))); /* There is no database 64. */
    assert_false(locks_items_valid(bytes_of("\2\0\1a", 4)));   /* A row key must contain a slot. */
    assert_false(locks_items_valid(bytes_of("\1\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\1", 12)));
    assert_false(locks_items_valid(bytes_of("\0\0\x80", 3)));
    buf_deinit(&items);
}

/* ---- reference model: an array of owners, each with a mode for every key ---- */

#define KEYS   200
#define OWNERS 24 /* Number of distinct transaction ids. */

enum { FREE, SHARED, EXCLUSIVE }; /* SHARED and EXCLUSIVE are the lock_mode plus 1. */

struct model_owner {
    struct txn_id id;
    uint64_t start, token, at;
    int state;
    char record[16];
    uint8_t mode[KEYS];
};

struct model {
    struct model_owner owner[OWNERS]; /* In order of creation. */
    int owners;
    uint64_t tokens;
};

struct model_items {
    struct buf bytes;
    int count;
    struct {
        unsigned key, mode;
    } item[16];
};

static struct model_owner *model_find(struct model *t, struct txn_id id)
{
    for (int i = 0; i < t->owners; i++)
        if (txn_equal(t->owner[i].id, id)) return &t->owner[i];
    return NULL;
}

static void model_drop(struct model *t, struct model_owner *o)
{
    t->owners--;
    memmove(o, o + 1, (size_t)(&t->owner[t->owners] - o) * sizeof *o);
}

static struct model_owner *model_begin(struct model *t, struct txn_id id, uint64_t start)
{
    assert_true(t->owners < OWNERS);
    struct model_owner *o = &t->owner[t->owners++];
    *o = (struct model_owner){.id = id, .start = start, .token = ++t->tokens};
    return o;
}

static bool model_older(const struct model_owner *a, uint64_t start, struct txn_id id)
{
    if (a->start != start) return a->start < start;
    return a->id.coordinator < id.coordinator ||
           (a->id.coordinator == id.coordinator && a->id.seq < id.seq);
}

static bool model_conflicts(const struct model_owner *o, struct txn_id id, unsigned key,
                            unsigned mode)
{
    return !txn_equal(o->id, id) && o->mode[key] &&
           (o->mode[key] == EXCLUSIVE || mode == EXCLUSIVE);
}

static void model_acquire(struct model_owner *o, const struct model_items *items)
{
    for (int i = 0; i < items->count; i++) {
        uint8_t *mode = &o->mode[items->item[i].key];
        if (*mode < items->item[i].mode) *mode = (uint8_t)items->item[i].mode;
    }
}

static enum locks_result model_take(struct model *t, struct txn_id id, uint64_t start,
                                    const struct model_items *items, uint64_t now)
{
    struct model_owner *me = model_find(t, id);
    bool drop[OWNERS] = {0};
    if (me) start = me->start;
    for (int i = 0; i < items->count; i++)
        for (int o = 0; o < t->owners; o++) {
            struct model_owner *other = &t->owner[o];
            if (!model_conflicts(other, id, items->item[i].key, items->item[i].mode)) continue;
            if (other->state == LOCK_PREPARED || model_older(other, start, id)) return LOCKS_WAIT;
            drop[o] = true;
        }
    for (int o = t->owners - 1; o >= 0; o--)
        if (drop[o]) model_drop(t, &t->owner[o]);
    me = model_find(t, id);
    if (!me) me = model_begin(t, id, start);
    me->at = now;
    model_acquire(me, items);
    return LOCKS_TAKEN;
}

/* Returns true if a prepared transaction holds the key exclusively. */
static bool model_written(const struct model *t, unsigned key)
{
    bool written = false;
    for (int o = 0; o < t->owners; o++)
        written |= t->owner[o].state == LOCK_PREPARED && t->owner[o].mode[key] == EXCLUSIVE;
    return written;
}

/* Returns the strongest mode in which any owner holds the key. */
static unsigned model_strongest(const struct model *t, unsigned key)
{
    unsigned strongest = FREE;
    for (int o = 0; o < t->owners; o++)
        if (t->owner[o].mode[key] > strongest) strongest = t->owner[o].mode[key];
    return strongest;
}

/* ---- fixture ---- */

struct rig {
    struct lock_table locks;
    struct model model;
    struct prng random;
    struct buf key[KEYS];
    unsigned keys;
    uint64_t now;
    struct model_items items;
    unsigned taken, waited, dropped, restored, advanced;
};

static struct rig *rig_new(uint64_t seed, unsigned keys)
{
    struct rig *r = mem_zalloc(sizeof *r);
    prng_init(&r->random, seed);
    r->keys = keys;
    for (unsigned k = 1; k < keys; k++) { /* Key 0 is empty. */
        buf_printf(&r->key[k], "%u", k);
        buf_u8(&r->key[k], 0);
        for (unsigned i = 0; i < k; i++) buf_u8(&r->key[k], (uint8_t)i);
    }
    return r;
}

static void rig_free(struct rig *r)
{
    locks_clear(&r->locks);
    for (unsigned k = 0; k < KEYS; k++) buf_deinit(&r->key[k]);
    buf_deinit(&r->items.bytes);
    mem_free(r);
}

static unsigned below(struct rig *r, unsigned bound)
{
    return (unsigned)prng_below(&r->random, bound);
}

/* Returns the nth transaction id. Ids 2k and 2k + 1 collide in the hash table of owners
 * (src/shard/lock_table.c). */
static struct txn_id id_at(unsigned n)
{
    uint64_t coordinator = n / 8, seq = n / 2 % 4;
    if (n % 2 == 0) return (struct txn_id){coordinator, seq};
    return (struct txn_id){100 + coordinator,
                           seq ^ hash_mix(coordinator) ^ hash_mix(100 + coordinator)};
}

static void random_items(struct rig *r, bool free_only)
{
    struct model_items *items = &r->items;
    buf_clear(&items->bytes);
    items->count = 0;
    for (unsigned left = below(r, below(r, 4) ? 4 : 16); left > 0; left--) {
        unsigned key = below(r, r->keys), mode = below(r, 3) ? SHARED : EXCLUSIVE;
        unsigned others = model_strongest(&r->model, key);
        if (free_only && others && (others == EXCLUSIVE || mode == EXCLUSIVE)) continue;
        items->item[items->count].key = key;
        items->item[items->count++].mode = mode;
        locks_put_item(&items->bytes, mode == SHARED ? LOCK_SHARED : LOCK_EXCLUSIVE, 0,
                       buf_bytes(&r->key[key]));
    }
    assert_true(locks_items_valid(buf_bytes(&items->bytes)));
}

static void operate_take(struct rig *r, struct txn_id id)
{
    const struct model_owner *o = model_find(&r->model, id);
    if (o && o->state != LOCK_OPEN) return;
    uint64_t start = below(r, 10);
    random_items(r, false);
    int owners = r->model.owners + !o;
    enum locks_result expected = model_take(&r->model, id, start, &r->items, r->now);
    assert_int_equal(locks_take(&r->locks, id, start, buf_bytes(&r->items.bytes), r->now),
                     expected);
    r->taken += expected == LOCKS_TAKEN;
    r->waited += expected == LOCKS_WAIT;
    r->dropped += expected == LOCKS_TAKEN && r->model.owners < owners;
}

static void operate_restore(struct rig *r, struct txn_id id)
{
    if (model_find(&r->model, id)) return;
    enum lock_state state = below(r, 2) ? LOCK_PREPARED : LOCK_DECIDED;
    random_items(r, true);
    if (state == LOCK_DECIDED) r->items.count = 0, buf_clear(&r->items.bytes);
    struct model_owner *o = model_begin(&r->model, id, below(r, 10));
    o->state = (int)state;
    o->at = r->now;
    snprintf(o->record, sizeof o->record, "r%u", (unsigned)r->now);
    model_acquire(o, &r->items);
    const struct lock_owner *made = locks_restore(
        &r->locks, id, o->start, state, buf_bytes(&r->items.bytes), bytes_str(o->record), r->now);
    assert_ptr_equal(made, locks_find(&r->locks, id));
    r->restored++;
}

static void operate_advance(struct rig *r, struct txn_id id)
{
    struct model_owner *o = model_find(&r->model, id);
    if (!o || o->state == LOCK_DECIDED) return;
    o->state++;
    o->at = r->now;
    snprintf(o->record, sizeof o->record, "a%u", (unsigned)r->now);
    if (o->state == LOCK_DECIDED) memset(o->mode, FREE, sizeof o->mode);
    locks_advance(&r->locks, locks_find(&r->locks, id), (enum lock_state)o->state,
                  bytes_str(o->record), r->now);
    r->advanced++;
}

static void operate_drop(struct rig *r, struct txn_id id)
{
    struct model_owner *o = model_find(&r->model, id);
    if (!o) return;
    model_drop(&r->model, o);
    locks_drop(&r->locks, locks_find(&r->locks, id));
}

static void rig_operate(struct rig *r)
{
    struct txn_id id = id_at(below(r, OWNERS));
    unsigned dice = below(r, 1000);
    r->now++;
    if (dice < 700) {
        operate_take(r, id);
    } else if (dice < 720) {
        operate_restore(r, id);
    } else if (dice < 820) {
        operate_advance(r, id);
    } else if (dice < 998) {
        operate_drop(r, id);
    } else {
        locks_clear(&r->locks);
        r->model.owners = 0; /* The token counter is not reset. */
    }
}

static void rig_compare(struct rig *r)
{
    const struct lock_owner *o = r->locks.first;
    uint32_t held = 0;
    for (int i = 0; i < r->model.owners; i++, o = o->next) {
        const struct model_owner *t = &r->model.owner[i];
        uint32_t before = held;
        for (unsigned k = 0; k < r->keys; k++) held += t->mode[k] != FREE;
        assert_non_null(o);
        assert_true(txn_equal(o->id, t->id));
        assert_ptr_equal(locks_find(&r->locks, t->id), o);
        assert_int_equal(o->start, t->start);
        assert_int_equal(o->token, t->token);
        assert_int_equal(o->at, t->at);
        assert_int_equal(o->state, t->state);
        EXPECT_BYTES(o->record, t->record);
        assert_int_equal(o->locks != NULL, held > before);
    }
    assert_null(o);
    assert_int_equal(r->locks.owners, r->model.owners);
    assert_int_equal(r->locks.tokens, r->model.tokens);
    assert_int_equal(r->locks.held, held);
    for (unsigned k = 0; k < r->keys; k++) {
        unsigned strongest = model_strongest(&r->model, k);
        struct bytes key = buf_bytes(&r->key[k]);
        assert_int_equal(locks_conflict(&r->locks, 0, key, LOCK_SHARED),
                         model_written(&r->model, k));
        assert_int_equal(locks_conflict(&r->locks, 0, key, LOCK_EXCLUSIVE), strongest != FREE);
    }
    for (unsigned n = 0; n < OWNERS; n++)
        assert_int_equal(!locks_find(&r->locks, id_at(n)), !model_find(&r->model, id_at(n)));
}

static void operations(uint64_t seed, unsigned keys)
{
    struct rig *r = rig_new(seed, keys);
    for (int step = 0; step < 2000; step++) {
        rig_operate(r);
        locks_check(&r->locks);
        rig_compare(r);
    }
    /* Every outcome must occur often enough. */
    assert_true(r->taken > 5 && r->waited > 5 && r->dropped > 5);
    assert_true(r->restored > 5 && r->advanced > 5);
    rig_free(r);
}

TEST(the_lock_table_agrees_with_a_reference_model)
{
    for (uint64_t seed = 1; seed <= test_rounds(10); seed++) {
        operations(seed, 3);
        operations(seed, 20);
        operations(seed, KEYS);
    }
}

TEST(a_table_stays_usable_after_its_only_owner_drops_many_locks)
{
    struct lock_table l = {0};
    struct buf items = {0};
    const uint32_t last = 2999;
    for (uint32_t i = 0; i <= last; i++)
        locks_put_item(&items, LOCK_EXCLUSIVE, 0, bytes_of(&i, sizeof i));
    for (uint64_t seq = 1; seq <= 2; seq++) {
        struct txn_id id = {1, seq};
        assert_int_equal(locks_take(&l, id, seq, buf_bytes(&items), 0), LOCKS_TAKEN);
        assert_true(locks_conflict(&l, 0, bytes_of(&last, sizeof last), LOCK_EXCLUSIVE));
        locks_drop(&l, locks_find(&l, id));
        locks_check(&l);
        assert_null(l.bucket);
        assert_false(locks_conflict(&l, 0, bytes_of(&last, sizeof last), LOCK_EXCLUSIVE));
    }
    locks_clear(&l);
    buf_deinit(&items);
}
