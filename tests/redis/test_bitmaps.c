/* Bitmap tests that differential.py cannot cover: operations that Redis 7.0 lacks, strings that are
 * stored in chunks, and the number of bytes that a change writes. */
#include "redis/world.h"
#include "base/prng.h"
#include "redis/encoding/string_value.h"
#include "shard/key_layout.h"

TEST(setting_a_bit_of_a_long_string_writes_only_one_chunk)
{
    WORLD(w);
    EXPECT_RUN(&w, "setbit a 80000007 1", "0"); /* The gap is not stored. */
    assert_int_equal(world_rows(&w, KEYS_SUB), 1);
    EXPECT_RUN(&w, "strlen a", "10000001");
    EXPECT_RUN(&w, "setbit a 3 1", "0");
    assert_true(w.effects.size < 2 * STRING_VALUE_PAGE);
    assert_int_equal(world_rows(&w, KEYS_SUB), 2);
    EXPECT_RUN(&w, "getbit a 80000007", "1");
    EXPECT_RUN(&w, "getbit a 80000006", "0");
    EXPECT_RUN(&w, "getbit a 268435455", "0");
    EXPECT_RUN(&w, "setbit a 3 1", "1");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "bitcount a", "2");
    EXPECT_RUN(&w, "bitcount a 4 80000007 bit", "1");
    EXPECT_RUN(&w, "bitpos a 1 1", "80000007");
    EXPECT_RUN(&w, "bitpos a 1 4 80000006 bit", "-1");
    EXPECT_RUN(&w, "bitpos a 0 10000000", "80000000");
    world_deinit(&w);
}

TEST(a_bitmap_reaches_512_mib_without_needing_that_memory)
{
    static const char *const beyond = "ERR bit offset is not an integer or out of range";
    WORLD(w);
    w.limits = (struct world_limits){1 << 20, 1 << 20, 1 << 20};
    EXPECT_RUN(&w, "setbit a 4294967295 1", "0");
    EXPECT_RUN(&w, "strlen a", "536870912");
    EXPECT_RUN(&w, "setbit a 4294967296 1", beyond);
    EXPECT_RUN(&w, "getbit a 4294967296", beyond);
    EXPECT_RUN(&w, "setbit a 9223372036854775807 1", beyond);
    EXPECT_RUN(&w, "setbit a 9223372036854775808 1", beyond);
    EXPECT_RUN(&w, "bitfield a get u8 4294967292", "[16]"); /* Bits past the end read as zero. */
    assert_non_null(strstr(world_run(&w, "bitfield a set u8 4294967292 1"), "string exceeds"));
    EXPECT_RUN(&w, "bitfield a set u4 4294967292 6 get u4 #1073741823", "[1, 6]");
    EXPECT_RUN(&w, "bitfield a get u8 #536870912", beyond);
    EXPECT_RUN(&w, "rename a b", "OK");
    EXPECT_RUN(&w, "bitcount b", "2");
    EXPECT_RUN(&w, "bitpos b 1", "4294967293");
    EXPECT_RUN(&w, "get b", WORLD_REFUSED);
    EXPECT_RUN(&w, "dump b", WORLD_REFUSED);
    w.limits.memory = 0;
    EXPECT_RUN(&w, "bitop not c b", WORLD_REFUSED);
    EXPECT_RUN(&w, "digest b", WORLD_REFUSED);
    world_deinit(&w);
}

TEST(bitcount_and_bitpos_agree_with_a_reference_model_on_strings_with_gaps)
{
    enum { PAGE_BITS = 8 * STRING_VALUE_PAGE, BITS = 80 * PAGE_BITS };
    static bool model[BITS];
    char line[80];
    struct prng r;
    prng_init(&r, 5);
    WORLD(w);
    snprintf(line, sizeof line, "setbit a %d 0", BITS - 1);
    EXPECT_RUN(&w, line, "0");
    for (int step = 0; step < 600; step++) {
        int from = (int)(1 + prng_below(&r, 78)) * PAGE_BITS - (int)prng_below(&r, 80), ones = 0;
        int to = from + (int)prng_below(&r, step % 2 ? 100 : (uint64_t)(BITS - from)),
            first[2] = {-1, -1};
        if (step % 7 == 0) {
            snprintf(line, sizeof line, "bitfield a set i64 %d -1", from);
            (void)world_run(&w, line);
            memset(model + from, true, 64);
        }
        for (int i = to; i >= from; i--) ones += model[i], first[model[i]] = i;
        snprintf(line, sizeof line, "bitcount a %d %d bit", from, to);
        assert_int_equal(atoi(world_run(&w, line)), ones);
        for (int bit = 0; bit < 2; bit++) {
            snprintf(line, sizeof line, "bitpos a %d %d %d bit", bit, from, to);
            assert_int_equal(atoi(world_run(&w, line)), first[bit]);
        }
    }
    world_deinit(&w);
}

TEST(a_bitfield_may_span_two_chunks_and_each_is_written_once)
{
    WORLD(w);
    EXPECT_RUN(&w, "setrange a 300000 x", "300001");
    EXPECT_RUN(&w, "bitfield a set i64 524270 -2 incrby i64 524270 1 get i64 524270",
               "[0, -1, -1]");
    assert_true(w.effects.size < 3 * STRING_VALUE_PAGE);
    EXPECT_RUN(&w, "bitcount a 0 200000", "64");
    EXPECT_RUN(&w, "bitpos a 1", "524270");
    EXPECT_RUN(&w, "bitpos a 0 524270 -1 bit", "524334");
    EXPECT_RUN(&w, "bitfield a get u1 0 overflow fail incrby u1 524270 1 set u8 #300001 7",
               "[0, nil, 0]");
    EXPECT_RUN(&w, "strlen a", "300002");
    EXPECT_RUN(&w, "getrange a -2 -1", "'x\\x07'");
    world_deinit(&w);
}

TEST(bitfield_at_distant_offsets_converts_a_short_string_to_chunks)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a hello ex 100", "OK");
    EXPECT_RUN(&w, "bitfield a set u8 0 74 set u8 #200000 65 set u8 #70000 66", "[104, 0, 0]");
    EXPECT_RUN(&w, "getrange a 0 5", "'Jello\\x00'");
    EXPECT_RUN(&w, "getrange a 200000 -1", "'A'");
    EXPECT_RUN(&w, "getrange a 70000 70000", "'B'");
    EXPECT_RUN(&w, "ttl a", "100");
    world_deinit(&w);
}

TEST(bitop_replaces_its_destination_and_clears_the_ttl)
{
    WORLD(w);
    EXPECT_RUN(&w, "mset a abc b \"\"", "OK");
    EXPECT_RUN(&w, "set c x ex 100", "OK");
    EXPECT_RUN(&w, "bitop or c a b", "3");
    EXPECT_RUN(&w, "ttl c", "-1");
    EXPECT_RUN(&w, "bitop not c b", "0");
    EXPECT_RUN(&w, "exists c", "0");
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "bitop and h a", "3"); /* The destination may have any type. */
    EXPECT_RUN(&w, "get h", "'abc'");
    EXPECT_RUN(&w, "bitop andor d a",
               "ERR BITOP ANDOR must be called with at least two source keys.");
    EXPECT_RUN(&w, "bitop diff d a",
               "ERR BITOP DIFF must be called with at least two source keys.");
    EXPECT_RUN(&w, "bitop one d a", "3");
    world_deinit(&w);
}

/* ---- comparison with a reference model ---- */

#define SOURCES 4

/* Computes one result bit as the Redis 8.2 documentation defines the operation. */
static bool expected_bit(const char *op, const bool *bit, uint32_t sources)
{
    uint32_t ones = 0, others;
    for (uint32_t i = 0; i < sources; i++) ones += bit[i];
    others = ones - bit[0];
    if (strcmp(op, "and") == 0) return ones == sources;
    if (strcmp(op, "or") == 0) return ones > 0;
    if (strcmp(op, "xor") == 0) return ones % 2;
    if (strcmp(op, "diff") == 0) return bit[0] && !others;
    if (strcmp(op, "diff1") == 0) return !bit[0] && others;
    if (strcmp(op, "andor") == 0) return bit[0] && others;
    return ones == 1;
}

struct sources {
    uint8_t text[SOURCES][64];
    size_t size[SOURCES];
    uint32_t count;
};

static void expect_bitop(struct world *w, const char *op, const struct sources *s)
{
    static const char *const names[SOURCES] = {"a", "b", "c", "d"};
    struct bytes v[3 + SOURCES] = {BYTES("bitop"), bytes_str(op), BYTES("to")};
    uint8_t expected[64] = {0}, reply[80];
    size_t size = 0;
    for (uint32_t i = 0; i < s->count; i++) {
        struct bytes set[] = {BYTES("set"), bytes_str(names[i]), bytes_of(s->text[i], s->size[i])};
        assert_string_equal(world_run_args(w, set, 3), "OK");
        v[3 + i] = set[1];
        if (s->size[i] > size) size = s->size[i];
    }
    for (size_t n = 0; n < size * 8; n++) {
        bool bit[SOURCES] = {0};
        for (uint32_t i = 0; i < s->count; i++)
            bit[i] = n / 8 < s->size[i] && s->text[i][n / 8] >> (7 - n % 8) & 1;
        if (expected_bit(op, bit, s->count)) expected[n / 8] |= (uint8_t)(0x80 >> n % 8);
    }
    (void)world_run_args(w, v, 3 + s->count);
    struct bytes get[] = {BYTES("get"), BYTES("to")}, got = world_run_raw(w, get, 2);
    int head = snprintf((char *)reply, sizeof reply, size ? "$%zu\r\n" : "$-1\r\n", size);
    memcpy(reply + head, expected, size);
    assert_int_equal(got.size, (size_t)head + size + (size ? 2 : 0));
    assert_memory_equal(got.data, reply, (size_t)head + size);
}

TEST(every_bitop_agrees_with_a_reference_model, CI)
{
    static const char *const ops[] = {"and", "or", "xor", "diff", "diff1", "andor", "one"};
    WORLD(w);
    struct prng r;
    prng_init(&r, 5);
    for (int round = 0; round < 3000; round++) {
        struct sources s = {.count = 2 + (uint32_t)prng_below(&r, SOURCES - 1)};
        for (uint32_t i = 0; i < s.count; i++) {
            s.size[i] = (size_t)prng_below(&r, prng_below(&r, 2) ? 4 : sizeof s.text[i]);
            for (size_t n = 0; n < s.size[i]; n++) s.text[i][n] = (uint8_t)prng_u64(&r);
        }
        expect_bitop(&w, ops[prng_below(&r, sizeof ops / sizeof *ops)], &s);
    }
    world_deinit(&w);
}
