/* Tests for HyperLogLog estimates and for the safe handling of corrupt values. The expected numbers
 * come from redis-server 7.0, and differential.py compares more of them. */
#include "redis/world.h"
#include "base/prng.h"
#include "shard/key_layout.h"

static const char *const broken = "INVALIDOBJ Corrupted HLL object detected";
static const char *const other = "WRONGTYPE Key is not a valid HyperLogLog string value.";

/* Adds the numbers in [from, to) to the key `a`, 100 per PFADD. */
static void count(struct world *w, int from, int to)
{
    char text[100][12];
    struct bytes v[102] = {BYTES("pfadd"), BYTES("a")};
    while (from < to) {
        uint32_t n = 0;
        for (; n < 100 && from < to; n++, from++)
            v[2 + n] = bytes_of(text[n], (size_t)snprintf(text[n], sizeof text[n], "%d", from));
        (void)world_run_args(w, v, 2 + n);
    }
}

TEST(pfcount_returns_the_same_estimates_as_redis)
{
    WORLD(w);
    EXPECT_RUN(&w, "pfcount a", "0");
    EXPECT_RUN(&w, "pfadd a", "1");
    EXPECT_RUN(&w, "pfadd a", "0");
    EXPECT_RUN(&w, "pfcount a", "0");
    count(&w, 0, 1000);
    EXPECT_RUN(&w, "pfcount a", "1001");
    EXPECT_RUN(&w, "pfdebug encoding a", "sparse");
    assert_int_equal(w.misses, 1);
    count(&w, 1000, 10000);
    EXPECT_RUN(&w, "pfcount a", "9987");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "pfdebug encoding a", "dense");
    EXPECT_RUN(&w, "strlen a", "12304");
    count(&w, 0, 10000);
    assert_false(w.wrote); /* No register has changed. */
    world_deinit(&w);
}

TEST(values_use_the_same_encoding_as_redis)
{
    WORLD(w);
    EXPECT_RUN(&w, "pfadd a x y", "1");
    EXPECT_RUN(&w, "get a",
               "'HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80zS\\x88E\\xa0\\x84"
               "\\x08'");
    EXPECT_RUN(&w, "pfdebug decode a", "'Z:14932 v:3,1 Z:1441 v:2,1 z:9'");
    EXPECT_RUN(&w, "pfdebug todense a", "1");
    EXPECT_RUN(&w, "pfdebug todense a", "0");
    EXPECT_RUN(&w, "pfdebug decode a", "ERR HLL encoding is not sparse");
    EXPECT_RUN(&w, "pfcount a", "2");
    /* The cached cardinality is used as long as the header marks it as valid. */
    EXPECT_RUN(
        &w, "set b \"HYLL\\x01\\x00\\x00\\x00\\x07\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x7f\\xff\"",
        "OK");
    EXPECT_RUN(&w, "pfcount b", "7");
    EXPECT_RUN(&w, "pfcount b c", "0");
    EXPECT_RUN(&w, "pfadd b x", "1");
    EXPECT_RUN(&w, "pfcount b", "1");
    world_deinit(&w);
}

TEST(merging_keeps_the_time_to_live_and_leaves_the_sources_alone)
{
    WORLD(w);
    EXPECT_RUN(&w, "pfadd a 1 2 3", "1");
    EXPECT_RUN(&w, "pfadd b 3 4", "1");
    EXPECT_RUN(&w, "expire a 100", "1");
    EXPECT_RUN(&w, "pfcount a b nosuch", "4");
    EXPECT_RUN(&w, "pfmerge a b nosuch", "OK");
    EXPECT_RUN(&w, "pfcount a", "4");
    EXPECT_RUN(&w, "pfcount b", "2");
    EXPECT_RUN(&w, "pfadd a 5", "1");
    EXPECT_RUN(&w, "ttl a", "100");
    EXPECT_RUN(&w, "pfmerge c", "OK");
    EXPECT_RUN(&w, "pfcount c", "0");
    EXPECT_RUN(&w, "set s x", "OK");
    EXPECT_RUN(&w, "pfmerge d a s", other);
    EXPECT_RUN(&w, "exists d", "0");
    world_deinit(&w);
}

/* ---- corrupt values ---- */

/* Sets `a`, the only key, to `value` in an allocation of the exact size, so that ASan detects an
 * overrun. */
static void set_exact(struct world *w, struct bytes value)
{
    struct bytes v[] = {BYTES("set"), BYTES("a"), value};
    assert_string_equal(world_run_args(w, v, 3), "OK");
    assert_int_equal(w->count, 1);
    struct buf exact = buf_copy(buf_bytes(&w->rows[0].value));
    buf_deinit(&w->rows[0].value);
    w->rows[0].value = exact;
}

/* Runs each command on `value` and checks that a rejected value is left unchanged. */
static void run_all_commands(struct world *w, struct bytes value)
{
    static const char *const lines[] = {"pfcount a",        "pfcount a b",      "pfadd a x y z",
                                        "pfdebug decode a", "pfdebug getreg a", "pfmerge a b"};
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        set_exact(w, value);
        const char *reply = world_run(w, lines[i]);
        if (strcmp(reply, broken) == 0 || strcmp(reply, other) == 0) assert_false(w->wrote);
    }
}

static struct bytes value_of_a(struct world *w, struct buf *storage)
{
    const struct buf *value = &w->rows[0].value;
    buf_clear(storage);
    buf_append(storage, value->data + 2, value->size - 2); /* See redis/encoding/object.h. */
    return buf_bytes(storage);
}

TEST(a_truncated_value_is_rejected)
{
    WORLD(w);
    struct buf storage = {0};
    count(&w, 0, 50);
    struct bytes whole = value_of_a(&w, &storage);
    assert_true(whole.size > 100);
    for (size_t size = 0; size < whole.size; size++) {
        set_exact(&w, bytes_of(whole.data, size));
        EXPECT_RUN(&w, "pfcount a", size < 16 ? other : broken);
        EXPECT_RUN(&w, "pfadd a x", size < 16 ? other : broken);
        assert_false(w.wrote);
    }
    EXPECT_RUN(&w, "flushall", "OK");
    count(&w, 0, 5000);
    whole = value_of_a(&w, &storage);
    assert_int_equal(whole.size, 12304);
    for (size_t size = 12300; size < whole.size; size++) {
        set_exact(&w, bytes_of(whole.data, size));
        EXPECT_RUN(&w, "pfcount a", other);
    }
    buf_deinit(&storage);
    world_deinit(&w);
}

TEST(a_value_with_flipped_bits_is_handled_safely, CI)
{
    WORLD(w);
    struct buf storage = {0};
    struct prng r;
    prng_init(&r, 3);
    for (int elements = 30; elements <= 3000; elements *= 10) {
        EXPECT_RUN(&w, "flushall", "OK");
        count(&w, 0, elements);
        (void)value_of_a(&w, &storage);
        for (int round = 0; round < 300; round++) {
            size_t at = (size_t)prng_below(&r, prng_below(&r, 4) ? storage.size : 20);
            uint8_t was = storage.data[at];
            storage.data[at] ^= (uint8_t)(1 << prng_below(&r, 8));
            run_all_commands(&w, buf_bytes(&storage));
            if (prng_below(&r, 3)) storage.data[at] = was; /* Otherwise the flips accumulate. */
        }
    }
    buf_deinit(&storage);
    world_deinit(&w);
}
