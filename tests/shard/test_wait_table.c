/* Who waits for keys: each rule alone, and all of them against a naive twin. */
#include "test.h"

#include "base/mem.h"
#include "base/prng.h"
#include "shard/wait_table.h"

#define KEYS    6
#define CLASSES 3 /* 0: takes nothing */
#define WAITERS 40

struct one {               /* of the twin */
    struct waiter *waiter; /* NULL: it does not wait */
    uint64_t since, order;
    bool at[KEYS][CLASSES], woken;
};

struct twin {
    struct wait_table w;
    struct one one[WAITERS];
    uint64_t orders;
};

static struct bytes key_of(uint32_t i)
{
    static const char names[KEYS + 1] = "abcdef";
    return bytes_of(names + i, 1);
}

static void add(struct twin *t, struct one *o, uint64_t since, struct prng *random)
{
    struct waits_item item[4];
    uint32_t items = 1 + (uint32_t)prng_below(random, 4);
    *o = (struct one){.since = since, .order = ++t->orders};
    for (uint32_t i = 0; i < items; i++) {
        uint32_t key = (uint32_t)prng_below(random, KEYS),
                 class = (uint32_t)prng_below(random, CLASSES);
        item[i] = (struct waits_item){key_of(key), class};
        o->at[key][class] = true;
    }
    o->waiter = waits_add(&t->w, o, since, item, items);
}

static void drop(struct twin *t, struct one *o)
{
    waits_drop(&t->w, o->waiter);
    o->waiter = NULL;
}

static void wake(void *ctx, void *who)
{
    struct one *o = who;
    assert_false(o->woken);
    o->woken = true;
    drop(ctx, o);
}

/* Of a class the one that began first; who began at the same time may be any. */
static bool is_first(const struct twin *t, const struct one *o, uint32_t key, uint32_t class)
{
    for (uint32_t i = 0; i < WAITERS; i++)
        if (t->one[i].waiter && t->one[i].at[key][class] && t->one[i].since < o->since)
            return false;
    return true;
}

static void write_key(struct twin *t, uint32_t key)
{
    bool must[WAITERS] = {0};
    for (uint32_t i = 0; i < WAITERS; i++)
        for (uint32_t class = 0; t->one[i].waiter && class < CLASSES; class ++)
            must[i] |= t->one[i].at[key][class] && (!class || is_first(t, &t->one[i], key, class));
    waits_written(&t->w, key_of(key), wake, t);
    for (uint32_t i = 0; i < WAITERS; i++) {
        assert_int_equal(t->one[i].woken, must[i]);
        t->one[i].woken = false;
    }
}

TEST(whoever_a_naive_twin_would_wake_is_woken)
{
    for (uint64_t seed = 0; seed < 300; seed++) {
        struct prng random;
        struct twin t = {0};
        prng_init(&random, seed);
        for (int step = 0; step < 300; step++) {
            struct one *o = &t.one[prng_below(&random, WAITERS)];
            if (prng_below(&random, 3) == 0)
                write_key(&t, (uint32_t)prng_below(&random, KEYS));
            else if (!o->waiter) /* each began at a time of its own */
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

static void count(void *ctx, void *who)
{
    (void)who;
    ++*(int *)ctx;
}

TEST(who_is_woken_and_stays_can_be_woken_again)
{
    struct wait_table w = {0};
    int woken = 0;
    struct waits_item items[] = {{BYTES("a"), 1}, {BYTES("a"), 1}, {BYTES("b"), 0}};
    struct waiter *x = waits_add(&w, &woken, 5, items, 3);
    waits_written(&w, BYTES("a"), count, &woken);
    waits_written(&w, BYTES("b"), count, &woken);
    waits_written(&w, BYTES("c"), count, &woken);
    waits_written_all(&w, count, &woken);
    assert_int_equal(woken, 3);
    waits_drop(&w, x);
    assert_int_equal(w.count, 0);
}

TEST_MAIN
