/* Tests for src/base: number parsing, globs, maps, buffers, random numbers and timers. */
#include "test.h"
#include "base/timer.h"
#include "base/buf.h"
#include "base/assert.h"
#include "base/assert_scope.h"
#include "base/fiber.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/node_set.h"
#include "base/prng.h"
#include "base/shared_queue.h"

TEST(integers_are_parsed_as_strictly_as_redis_does)
{
    static const char *bad[] = {
        "", "-", "+1", " 1", "1 ", "01", "-0", "1a", "9223372036854775808", "-9223372036854775809"};
    int64_t v = 7;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_false(bytes_to_i64(bytes_str(bad[i]), &v));
    assert_int_equal(v, 7);

    assert_true(bytes_to_i64(BYTES("-9223372036854775808"), &v));
    assert_true(v == INT64_MIN);
    assert_true(bytes_to_i64(BYTES("9223372036854775807"), &v));
    assert_true(v == INT64_MAX);
    assert_true(bytes_to_i64(BYTES("0"), &v));
    assert_int_equal(v, 0);
}

TEST(ids_are_sixteen_hexadecimal_digits_and_nothing_else)
{
    static const char *const bad[] = {"",
                                      "123",
                                      "0123456789abcde",
                                      "0123456789abcdef0",
                                      "0123456789abcdeg",
                                      "0123456789abcd\x15"
                                      "f",
                                      "-123456789abcdef",
                                      "0123456789abcd f",
                                      "0x23456789abcdef"};
    uint64_t v = 7;
    assert_true(bytes_to_hex64(BYTES("0123456789abcdef"), &v) && v == 0x0123456789abcdef);
    assert_true(bytes_to_hex64(BYTES("FEDCBA9876543210"), &v) && v == 0xfedcba9876543210);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_false(bytes_to_hex64(bytes_str(bad[i]), &v));
    assert_true(v == 0xfedcba9876543210);
}

TEST(globs_match_as_in_redis)
{
    static const struct {
        const char *pattern, *text;
        bool match;
    } row[] = {
        {"*", "", true},
        {"**", "", false},
        {"a**", "a", true},
        {"[b-\xff]", "z", true},
        {"[b-\xff]", "a", false},
        {"h?llo", "hello", true},
        {"h[ae]llo", "hillo", false},
        {"h[^e]llo", "hello", false},
        {"h[a-b]llo", "hbllo", true},
        {"a\\*b", "a*b", true},
        {"a\\*b", "axb", false},
        {"*a*b*c", "xxaxxbxxc", true},
        {"*a*b*c", "xxaxxbxx", false},
        {"", "", true},
        {"", "a", false},
        {"[", "[", false},
        {"[\\.-_]", "A", false},
        {"[\\.-_]", "-", true},
        {"[a-z\\_-]x", "-x", true},
    };
    for (size_t i = 0; i < sizeof row / sizeof *row; i++)
        assert_int_equal(bytes_glob(bytes_str(row[i].pattern), bytes_str(row[i].text), false),
                         row[i].match);
    assert_true(bytes_glob(BYTES("HeL*"), BYTES("hELlo"), true));
}

/* Reference matcher for patterns that consist of letters, '?' and '*'. */
static bool naive_glob(const char *pattern, const char *text)
{
    if (*pattern == '*')
        return naive_glob(pattern + 1, text) || (*text && naive_glob(pattern, text + 1));
    if (!*pattern || !*text) return *pattern == *text;
    return (*pattern == '?' || *pattern == *text) && naive_glob(pattern + 1, text + 1);
}

TEST(a_glob_match_that_is_suspended_at_random_agrees_with_a_naive_one)
{
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < 50000; round++) {
        char pattern[8] = "", text[10] = "";
        for (size_t i = prng_below(&r, sizeof pattern); i--;)
            pattern[i] = "ab?*"[prng_below(&r, 4)];
        for (size_t i = prng_below(&r, sizeof text); i--;) text[i] = "ab"[prng_below(&r, 2)];
        struct glob g = {0};
        enum glob_result result = GLOB_SUSPENDED;
        while (result == GLOB_SUSPENDED) {
            int64_t steps = (int64_t)prng_below(&r, 4);
            result = glob_run(&g, bytes_str(pattern), bytes_str(text), false, &steps);
            assert_true(steps >= 0);
        }
        assert_int_equal(result == GLOB_MATCH,
                         naive_glob(pattern, text) && (*text || strlen(pattern) < 2));
    }
}

TEST(a_glob_meter_is_exhausted_by_backtracking_and_not_by_ordinary_patterns)
{
    static char text[1 << 16];
    struct glob_meter m = {0};
    memset(text, 'a', sizeof text);
    for (int i = 0; i < 200; i++)
        assert_false(glob_metered(&m, BYTES("*:[0-9]*"), bytes_of(text, sizeof text), false));
    assert_int_equal(m.excess, 0);
    for (int i = 0; i < 200; i++)
        assert_false(
            glob_metered(&m, BYTES("*????????????????b"), bytes_of(text, sizeof text), false));
    assert_true(m.exhausted);
    assert_int_equal(m.excess, GLOB_EXCESS_MAX);
}

TEST(a_map_agrees_with_an_array_under_random_use)
{
    enum { KEYS = 500 };
    static char value[KEYS];
    bool there[KEYS] = {0};
    struct map m = {0};
    struct prng r;
    prng_init(&r, 1);

    for (int step = 0; step < 20000; step++) {
        uint64_t k = prng_below(&r, KEYS);
        if (prng_chance(&r, 500000)) {
            map_put(&m, k, &value[k]);
            there[k] = true;
        } else {
            assert_int_equal(map_remove(&m, k) != NULL, there[k]);
            there[k] = false;
        }
        k = prng_below(&r, KEYS);
        assert_ptr_equal(map_get(&m, k), there[k] ? &value[k] : NULL);
    }
    size_t at = 0, seen = 0, expected = 0;
    uint64_t key;
    void *v;
    while (map_next(&m, &at, &key, &v)) {
        assert_true(there[key]);
        seen++;
    }
    for (size_t i = 0; i < KEYS; i++) expected += there[i];
    assert_int_equal(seen, expected);
    map_deinit(&m);
}

TEST(a_bounded_number_is_no_larger_than_its_bound)
{
    struct buf b = {0};
    for (uint64_t v = 0; v < 3; v++) buf_varint(&b, 999 + v);
    struct reader r = reader_of(buf_bytes(&b));
    assert_int_equal(reader_bounded(&r, 1000), 999);
    assert_int_equal(reader_bounded(&r, 1000), 1000);
    assert_false(r.bad);
    assert_int_equal(reader_bounded(&r, 1000), 0);
    assert_true(r.bad);
    buf_deinit(&b);
}

TEST(a_reader_decodes_the_contents_of_a_buffer_and_never_reads_past_the_end)
{
    struct buf b = {0};
    buf_u8(&b, 1), buf_u16(&b, 2), buf_u32(&b, 3), buf_u64(&b, 4), buf_varint(&b, UINT64_MAX),
        buf_blob(&b, BYTES("abc"));

    for (size_t cut = 0; cut <= b.size; cut++) {
        uint8_t *copy = malloc(cut ? cut : 1); /* The exact size lets ASan detect an overrun. */
        memcpy(copy, b.data, cut);
        struct reader r = reader_of(bytes_of(copy, cut));
        bool same = reader_u8(&r) == 1;
        same &= reader_u16(&r) == 2;
        same &= reader_u32(&r) == 3;
        same &= reader_u64(&r) == 4;
        same &= reader_varint(&r) == UINT64_MAX;
        same &= bytes_equal(reader_blob(&r), BYTES("abc"));
        assert_int_equal(!r.bad, cut == b.size);
        assert_int_equal(same, cut == b.size);
        free(copy);
    }
    buf_deinit(&b);
}

TEST(the_same_seed_gives_the_same_numbers)
{
    struct prng a, b, c;
    prng_init(&a, 42), prng_init(&b, 42), prng_init(&c, 43);
    bool differ = false;
    for (int i = 0; i < 100; i++) {
        uint64_t x = prng_u64(&a);
        assert_true(x == prng_u64(&b));
        differ |= x != prng_u64(&c);
        assert_true(prng_below(&a, 10) < 10);
        (void)prng_below(&b, 10);
    }
    assert_true(differ);
}

struct timed {
    struct timer timer;
    uint64_t due; /* Deadline in the model, or UINT64_MAX if the timer is not set. */
    const uint64_t *now;
};

static void timed_fire(struct timer *a)
{
    struct timed *t = (struct timed *)a;
    assert_int_equal(t->due, *t->now);
    t->due = UINT64_MAX;
}

TEST(timers_fire_at_the_same_times_as_in_a_reference_model)
{
    struct timed timed[200];
    struct timer_heap all = {0};
    struct prng random;
    uint64_t now = 0;
    prng_init(&random, 1);
    for (int i = 0; i < 200; i++) timed[i] = (struct timed){{.fire = timed_fire}, UINT64_MAX, &now};
    for (; now < 50000; now++) {
        struct timed *t = &timed[prng_below(&random, 200)];
        uint64_t at = now + prng_below(&random, 1000), next = UINT64_MAX;
        if (at % 4 == 0)
            timer_cancel(&all, &t->timer), t->due = UINT64_MAX;
        else
            timer_set(&all, &t->timer, at), t->due = at < t->due ? at : t->due;
        timer_heap_fire(&all, now, 200);
        for (int i = 0; i < 200; i++)
            if (timed[i].due < next) next = timed[i].due;
        assert_true(next > now && timer_heap_next(&all) == next);
    }
    timer_heap_deinit(&all);
}

struct stepper {
    struct fiber *fiber;
    int steps;
    bool caught;
};

static void step_and_fail(void *ctx)
{
    struct stepper *s = ctx;
    for (int i = 0; i < 3; i++) s->steps++, fiber_suspend(s->fiber);
    ASSERT(s->steps == 0);
}

static void step_in_scope(void *ctx)
{
    struct stepper *s = ctx;
    struct assert_failure failure;
    s->caught = !assert_try(step_and_fail, s, &failure);
}

TEST(fibers_take_turns_and_keep_their_own_assertion_scopes)
{
    struct stepper s[2] = {{fiber_new()}, {fiber_new()}};
    for (int run = 0; run < 2; run++) {
        for (int i = 0; i < 2; i++) {
            s[i] = (struct stepper){s[i].fiber};
            fiber_start(s[i].fiber, step_in_scope, &s[i]);
        }
        for (int turn = 0; turn < 6; turn++) {
            assert_false(fiber_resume(s[turn % 2].fiber));
            assert_int_equal(s[turn % 2].steps, turn / 2 + 1);
            assert_null(assert_scope_current);
        }
        for (int i = 0; i < 2; i++) assert_true(fiber_resume(s[i].fiber) && s[i].caught);
    }
    for (int i = 0; i < 2; i++) fiber_free(s[i].fiber);
}

TEST(sets_of_nodes_agree_with_arrays_of_flags)
{
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < 2000; round++) {
        struct node_set set[2] = {0};
        bool has[2][NODE_POSITIONS + 1] = {0};
        for (uint64_t steps = prng_below(&r, 1u << round % 10); steps; steps--) {
            uint16_t id = (uint16_t)prng_below(&r, 1000);
            uint64_t which = prng_below(&r, 2);
            bool adds = has[which][node_position(id)] = prng_below(&r, 4);
            (adds ? node_set_add : node_set_remove)(&set[which], id);
        }
        int count = 0, only_a = 0, only_b = 0;
        for (uint16_t i = 0; i <= NODE_POSITIONS; i++) {
            bool a = has[0][i], b = has[1][i];
            assert_int_equal(node_set_has(node_set_union(set[0], set[1]), i), a || b);
            assert_int_equal(node_set_has(node_set_common(set[0], set[1]), i), a && b);
            assert_int_equal(node_set_has(node_set_minus(set[0], set[1]), i), a && !b);
            count += a;
            only_a += a && !b;
            only_b += b && !a;
        }
        assert_int_equal(node_set_count(set[0]), count);
        assert_int_equal(node_set_overlaps(set[0], set[1]), only_a < count);
        assert_int_equal(node_set_equal(set[0], set[1]), !only_a && !only_b);
        NODE_SET_FOR_EACH (position, &set[0]) {
            assert_true(has[0][position]);
            count--;
        }
        assert_int_equal(count, has[0][0]);
    }
}

TEST(a_keyed_hash_depends_on_the_secret_and_a_stored_hash_does_not)
{
    uint64_t keyed = hash64_keyed(BYTES("key"), 1), stored = hash64_numbered(BYTES("key"), 1);
    hash_set_secret(7);
    assert_int_not_equal(hash64_keyed(BYTES("key"), 1), keyed);
    assert_int_not_equal(hash64_keyed(BYTES("key"), 1), hash64_keyed(BYTES("key"), 2));
    assert_int_equal(hash64_numbered(BYTES("key"), 1), stored);
    hash_set_secret(0);
}

static void add_at_random(struct prng *prng, struct shared_queue *q, struct shared_buf *shared,
                          struct buf *model)
{
    uint64_t own = prng_below(prng, UINT64_MAX);
    struct bytes s = bytes_of(&own, own % 9);
    if (prng_below(prng, 2))
        buf_append_bytes(&q->own, s);
    else
        shared_queue_add(q, shared), s = shared_buf_bytes(shared);
    buf_append_bytes(model, s);
}

TEST(a_shared_queue_returns_the_same_bytes_as_a_plain_buffer)
{
    struct shared_buf *shared = shared_buf_copy(BYTES("the bytes that are shared"));
    struct shared_queue q = {}, other = {};
    SCOPED_BUF model = {}, taken = {};
    struct prng prng;
    prng_init(&prng, 1);
    for (int i = 0; i < 20000; i++) {
        add_at_random(&prng, &q, shared, &model);
        for (uint64_t k = prng_below(&prng, 4); k; k--)
            add_at_random(&prng, &other, shared, &model);
        shared_queue_move(&q, &other);
        size_t size = prng_below(&prng, i / 1000 % 2 ? 120 : 60);
        shared_queue_take(&q, &taken, size);
        assert_int_equal(taken.size, size < model.size ? size : model.size);
        assert_true(bytes_equal(buf_bytes(&taken), bytes_of(model.data, taken.size)));
        buf_drop_front(&model, taken.size);
        buf_clear(&taken);
        assert_int_equal(shared_queue_size(&q), model.size);
        assert_true(model.size || (shared->refs == 1 && !shared_queue_charge(&q)));
    }
    shared_queue_add(&q, shared);
    shared_queue_deinit(&q);
    assert_int_equal(shared->refs, 1);
    shared_buf_release(shared);
}
