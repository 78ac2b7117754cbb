/* Tests for the table of requests that wait for keys, mainly against a reference model. */
#include "test.h"

#include "base/mem.h"
#include "base/prng.h"
#include "shard/wait_table.h"

#define KEYS    6
#define CLASSES 3 /* Waiters of class 0 consume nothing, so a write wakes them all. */
#define WAITERS 40

struct model_waiter {
    struct waiter *waiter; /* NULL if not waiting. */
    uint64_t since, order;
    bool at[KEYS][CLASSES], woken;
};

struct model {
    struct wait_table w;
    struct model_waiter one[WAITERS];
    uint64_t orders;
};

static struct bytes key_of(uint32_t i)
{
    static const char names[KEYS + 1] = "abcdef";
    return bytes_of(names + i, 1);
}

static void add(struct model *t, struct model_waiter *o, uint64_t since, struct prng *random)
{
    struct waits_item item[4];
    uint32_t items = 1 + (uint32_t)prng_below(random, 4);
    *o = (struct model_waiter){.since = since, .order = ++t->orders};
    for (uint32_t i = 0; i < items; i++) {
        uint32_t key = (uint32_t)prng_below(random, KEYS),
                 class = (uint32_t)prng_below(random, CLASSES);
        item[i] = (struct waits_item){key_of(key), class};
        o->at[key][class] = true;
    }
    o->waiter = waits_add(&t->w, o, since, item, items);
}

static void drop(struct model *t, struct model_waiter *o)
{
    waits_drop(&t->w, o->waiter);
    o->waiter = NULL;
}

static void wake(void *ctx, void *owner)
{
    struct model_waiter *o = owner;
    assert_false(o->woken);
    o->woken = true;
    drop(ctx, o);
}

/* Returns true if no waiter of this key and class started before `o`. Ties may go either way. */
static bool is_first(const struct model *t, const struct model_waiter *o, uint32_t key,
                     uint32_t class)
{
    for (uint32_t i = 0; i < WAITERS; i++)
        if (t->one[i].waiter && t->one[i].at[key][class] && t->one[i].since < o->since)
            return false;
    return true;
}

static void write_key(struct model *t, uint32_t key)
{
    bool must[WAITERS] = {0};
    for (uint32_t i = 0; i < WAITERS; i++)
        for (uint32_t class = 0; t->one[i].waiter && class < CLASSES; class ++)
            must[i] |= t->one[i].at[key][class] && (!class || is_first(t, &t->one[i], key, class));
    waits_written(&t->w, 0, key_of(key), wake, t);
    for (uint32_t i = 0; i < WAITERS; i++) {
        assert_int_equal(t->one[i].woken, must[i]);
        t->one[i].woken = false;
    }
}

TEST(a_write_wakes_the_same_waiters_as_in_a_reference_model)
{
    for (uint64_t seed = 0; seed < 300; seed++) {
        struct prng random;
        struct model t = {0};
        prng_init(&random, seed);
        for (int step = 0; step < 300; step++) {
            struct model_waiter *o = &t.one[prng_below(&random, WAITERS)];
            if (prng_below(&random, 3) == 0)
                write_key(&t, (uint32_t)prng_below(&random, KEYS));
            else if (!o->waiter) /* Start times are unique. */
                add(&t, o, prng_below(&random, 1000) * WAITERS + (uint64_t)(o - t.one), &random);
            else if (prng_below(&random, 2))
                drop(&t, o);
            waits_check(&t.w);
        }
        waits_written_all(&t.w, wake, &t);
        assert_int_equal(t.w.count, 0);
        assert_null(t.w.queues.slots);
    }
}

static void count(void *ctx, void *owner)
{
    (void)owner;
    ++*(int *)ctx;
}

TEST(a_waiter_that_stays_registered_can_be_woken_again)
{
    struct wait_table w = {0};
    int woken = 0;
    struct waits_item items[] = {{BYTES("a"), 1}, {BYTES("a"), 1}, {BYTES("b"), 0}};
    struct waiter *x = waits_add(&w, &woken, 5, items, 3);
    waits_written(&w, 0, BYTES("a"), count, &woken);
    waits_written(&w, 0, BYTES("b"), count, &woken);
    waits_written(&w, 0, BYTES("c"), count, &woken);
    waits_written_all(&w, count, &woken);
    assert_int_equal(woken, 3);
    waits_drop(&w, x);
    assert_int_equal(w.count, 0);
}
