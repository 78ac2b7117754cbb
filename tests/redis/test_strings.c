/* String commands: each one's answers and effects; differential.py holds them against redis-server
 * with random arguments, here stand the cases that need a clock, or that Redis 7 does not have. */
#include "redis/world.h"
#include "base/mem.h"
#include "base/prng.h"
#include "redis/encoding/string_value.h"
#include "ring/slot.h"
#include "shard/key_layout.h"

TEST(set_and_get_keep_any_bytes)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a \"\\x00\\xff\\r\\n\"", "OK");
    EXPECT_RUN(&w, "get a", "'\\x00\\xff\\r\\n'");
    EXPECT_RUN(&w, "set \"\" \"\"", "OK");
    EXPECT_RUN(&w, "get \"\"", "''");
    EXPECT_RUN(&w, "get b", "nil");
    assert_int_equal(w.keys, 2);
    world_deinit(&w);
}

TEST(a_read_has_no_effects_and_a_write_to_an_existing_key_has_one)
{
    WORLD(w);
    world_run(&w, "set a 1");
    world_run(&w, "get a");
    assert_false(w.wrote);
    assert_int_equal(w.misses, 1);
    world_run(&w, "set a 2");
    assert_int_equal(w.count, 1);
    world_run(&w, "incr nosuch x");
    assert_false(w.wrote);
    world_deinit(&w);
}

TEST(set_obeys_nx_xx_get_and_keepttl)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a 1 xx", "nil");
    EXPECT_RUN(&w, "set a 1 nx", "OK");
    EXPECT_RUN(&w, "set a 2 nx", "nil");
    EXPECT_RUN(&w, "set a 2 xx get", "'1'");
    EXPECT_RUN(&w, "set a 3 nx get", "'2'");
    EXPECT_RUN(&w, "get a", "'2'");
    EXPECT_RUN(&w, "set b 1 get", "nil");
    EXPECT_RUN(&w, "set a 1 nx xx", "ERR syntax error");
    EXPECT_RUN(&w, "set a 1 ex 10 keepttl", "ERR syntax error");
    EXPECT_RUN(&w, "set a 1 ex", "ERR syntax error");
    EXPECT_RUN(&w, "set a 1 ex 0", "ERR invalid expire time in 'set' command");
    EXPECT_RUN(&w, "set a 1 ex 9223372036854775807", "ERR invalid expire time in 'set' command");
    EXPECT_RUN(&w, "set a 1 ex x", "ERR value is not an integer or out of range");
    EXPECT_RUN(&w, "set a 1 px 1500", "OK");
    EXPECT_RUN(&w, "set a 2 keepttl", "OK");
    EXPECT_RUN(&w, "pttl a", "1500");
    EXPECT_RUN(&w, "set a 3", "OK");
    EXPECT_RUN(&w, "pttl a", "-1");
    assert_int_equal(world_rows(&w, KEYS_EXPIRY), 0);
    world_deinit(&w);
}

TEST(set_compares_with_ifeq_and_ifne)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a 1 ifeq 1", "nil"); /* an absent key equals nothing */
    EXPECT_RUN(&w, "get a", "nil");
    EXPECT_RUN(&w, "set a 1 ifne 1", "OK");
    EXPECT_RUN(&w, "set a 2 ifne 1", "nil");
    EXPECT_RUN(&w, "set a 2 ifeq x", "nil");
    EXPECT_RUN(&w, "set a 2 ifeq 1", "OK");
    EXPECT_RUN(&w, "set a 3 ifeq 2 get ex 10", "'2'");
    EXPECT_RUN(&w, "set a 4 ifeq 2 get", "'3'"); /* not set; the old value all the same */
    EXPECT_RUN(&w, "get a", "'3'");
    EXPECT_RUN(&w, "ttl a", "10");
    EXPECT_RUN(&w, "set a 4 ifeq 3 nx", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 nx ifne 3", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 ifne 3 ifeq 3", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 ifeq", "ERR syntax error");
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "set h 1 ifne x",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "set h 1", "OK"); /* without a comparison SET replaces whatever is there */
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(delex_deletes_only_what_compares)
{
    WORLD(w);
    EXPECT_RUN(&w, "delex a", "0");
    EXPECT_RUN(&w, "set a 1 ex 5", "OK");
    EXPECT_RUN(&w, "delex a ifeq 2", "0");
    EXPECT_RUN(&w, "delex a ifne 1", "0");
    EXPECT_RUN(&w, "delex b ifne 1", "0");
    EXPECT_RUN(&w, "delex a ifeq 1", "1");
    assert_int_equal(w.count, 0);
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "delex h ifeq 1",
               "ERR Key should be of string type if conditions are specified");
    EXPECT_RUN(&w, "delex h", "1");
    EXPECT_RUN(&w, "delex h junk", "ERR syntax error");
    assert_int_equal(w.count, 0);
    world_deinit(&w);
}

TEST(a_digest_stands_for_its_value)
{
    WORLD(w);
    EXPECT_RUN(&w, "digest a", "nil");
    EXPECT_RUN(&w, "set a \"Hello world\"", "OK");
    EXPECT_RUN(&w, "digest a", "'b6acb9d84a38ff74'"); /* as Redis's documentation has it */
    EXPECT_RUN(&w, "set a 1 ifdne b6acb9d84a38ff74", "nil");
    EXPECT_RUN(&w, "set a 1 ifdeq b6acb9d84a38ff75", "nil");
    EXPECT_RUN(&w, "set b 1 ifdeq b6acb9d84a38ff74", "nil");
    EXPECT_RUN(&w, "delex a ifdne b6acb9d84a38ff74", "0");
    EXPECT_RUN(&w, "set a 1 ifdeq B6ACB9D84A38FF74 get", "'Hello world'");
    EXPECT_RUN(&w, "set b 1 ifdne b6acb9d84a38ff74", "OK");
    EXPECT_RUN(&w, "delex b ifdeq b6acb9d84a38ff74", "0");
    EXPECT_RUN(&w, "delex b ifdne b6acb9d84a38ff74", "1");
    EXPECT_RUN(&w, "set a 2 ifdeq 123", "ERR must be exactly 16 hexadecimal characters");
    EXPECT_RUN(&w, "set a 2 ifdeq b6acb9d84a38ff74 ifeq 1", "ERR syntax error");
    EXPECT_RUN(&w, "get a", "'1'");
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "digest h", "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "delifeq h v",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "delifeq a 2", "0");
    EXPECT_RUN(&w, "delifeq a 1", "1");
    EXPECT_RUN(&w, "delifeq a \"\"", "0");
    world_deinit(&w);
}

TEST(msetex_sets_all_with_one_time_to_live_or_none)
{
    WORLD(w);
    EXPECT_RUN(&w, "msetex 2 a 1 b 2 ex 100", "1");
    EXPECT_RUN(&w, "mget a b", "['1', '2']");
    EXPECT_RUN(&w, "ttl b", "100");
    EXPECT_RUN(&w, "msetex 2 b 3 c 3 nx", "0");
    EXPECT_RUN(&w, "msetex 2 b 3 c 3 xx", "0");
    EXPECT_RUN(&w, "msetex 1 c 3 keepttl", "1");
    EXPECT_RUN(&w, "msetex 2 a 4 c 4 xx keepttl", "1");
    EXPECT_RUN(&w, "mget a b c", "['4', '2', '4']");
    EXPECT_RUN(&w, "ttl a", "100");
    EXPECT_RUN(&w, "ttl c", "-1");
    EXPECT_RUN(&w, "msetex 2 nx 1 nx 2 nx", "1"); /* a key may be called so */
    EXPECT_RUN(&w, "get nx", "'2'");
    EXPECT_RUN(&w, "msetex 0 a 1", "ERR invalid numkeys value");
    EXPECT_RUN(&w, "msetex x a 1", "ERR invalid numkeys value");
    EXPECT_RUN(&w, "msetex 2 a 1 b", "ERR wrong number of key-value pairs");
    EXPECT_RUN(&w, "msetex 1 a 1 b 2", "ERR syntax error");
    EXPECT_RUN(&w, "msetex 1 a 1 ex 0", "ERR invalid expire time in 'msetex' command");
    EXPECT_RUN(&w, "msetex 1 a 1 get", "ERR syntax error");
    world_deinit(&w);
}

/* Numbers as the documentation of Redis 8.8 has them. */
TEST(increx_stays_within_its_bounds)
{
    WORLD(w);
    EXPECT_RUN(&w, "increx a", "[1, 1]");
    EXPECT_RUN(&w, "increx a byint -5", "[-4, -5]");
    EXPECT_RUN(&w, "set a 99", "OK");
    EXPECT_RUN(&w, "increx a byint 5 ubound 100 ex 10", "[99, 0]");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "increx a byint 5 ubound 100 saturate", "[100, 1]");
    EXPECT_RUN(&w, "increx a byint -200 lbound 3 saturate", "[3, -97]");
    EXPECT_RUN(&w, "increx a byint 9223372036854775807", "[3, 0]");
    EXPECT_RUN(&w, "increx a byint 9223372036854775807 saturate",
               "[9223372036854775807, 9223372036854775804]");
    EXPECT_RUN(&w, "increx a ubound -5 saturate", "ERR applied increment would overflow");
    EXPECT_RUN(&w, "increx b byint 15 ubound 10", "[0, 0]");
    EXPECT_RUN(&w, "exists b", "0");
    EXPECT_RUN(&w, "set f 1.5", "OK");
    EXPECT_RUN(&w, "increx f byfloat 0.25", "['1.75', '0.25']");
    EXPECT_RUN(&w, "increx f byfloat 10 ubound 10.5", "['1.75', '0']");
    EXPECT_RUN(&w, "increx f byfloat 10 ubound 10.5 saturate", "['10.5', '8.75']");
    EXPECT_RUN(&w, "increx f", "ERR value is not an integer or out of range");
    w.version = 3;
    EXPECT_RUN(&w, "increx f byfloat -0.5", "[,10, ,-0.5]");
    world_deinit(&w);
}

TEST(increx_sets_the_time_to_live_unless_there_is_one)
{
    WORLD(w);
    EXPECT_RUN(&w, "increx a ex 100 enx", "[1, 1]");
    EXPECT_RUN(&w, "increx a ex 500 enx", "[2, 1]");
    EXPECT_RUN(&w, "increx a", "[3, 1]");
    EXPECT_RUN(&w, "ttl a", "100");
    EXPECT_RUN(&w, "increx a px 5000", "[4, 1]");
    EXPECT_RUN(&w, "pttl a", "5000");
    EXPECT_RUN(&w, "increx a persist", "[5, 1]");
    EXPECT_RUN(&w, "ttl a", "-1");
    EXPECT_RUN(&w, "increx a exat 1", "[6, 1]");
    EXPECT_RUN(&w, "exists a", "0");
    EXPECT_RUN(&w, "increx a enx", "ERR ENX flag requires an expiration");
    EXPECT_RUN(&w, "increx a ex 0", "ERR invalid expire time in 'increx' command");
    EXPECT_RUN(&w, "increx a byint \"\"", "ERR Increment is not an integer or out of range");
    EXPECT_RUN(&w, "increx a byfloat x", "ERR Increment is not a valid float");
    EXPECT_RUN(&w, "increx a byfloat inf", "ERR BYFLOAT increment cannot be Infinity or NaN");
    EXPECT_RUN(&w, "increx a ubound 1.5", "ERR UBOUND is not an integer or out of range");
    EXPECT_RUN(&w, "increx a lbound 5 ubound 4", "ERR LBOUND can't be greater than UBOUND");
    static const char *const wrong[] = {"byint 1 byfloat 1",
                                        "byint 1 byint 1",
                                        "ex 1 px 1",
                                        "ex 1 ex 1",
                                        "persist enx",
                                        "ex 1 persist",
                                        "nx",
                                        "byint",
                                        "keepttl"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        char line[64];
        (void)snprintf(line, sizeof line, "increx a %s", wrong[i]);
        EXPECT_RUN(&w, line, "ERR syntax error");
    }
    world_deinit(&w);
}

TEST(an_expired_key_is_absent_and_whoever_meets_it_deletes_it)
{
    static const char *meet[] = {"get a",    "getex a ex 10", "getdel a",
                                 "strlen a", "mget a",        "getrange a 0 -1",
                                 "lcs a b",  "delex a",       "set a 1 xx"};
    for (size_t i = 0; i < sizeof meet / sizeof *meet; i++) {
        WORLD(w);
        EXPECT_RUN(&w, "set a 1 px 100", "OK");
        w.now_ms += 100;
        EXPECT_RUN(&w, "get a", "'1'"); /* as in Redis, it lives through its last millisecond */
        assert_false(w.wrote);
        w.now_ms += 1;
        world_run(&w, meet[i]);
        assert_true(w.wrote); /* the deletion is logged, so that no later leader with a slower clock
                                 shows the key again */
        assert_int_equal(w.count, 0);
        assert_int_equal(w.keys, 0);
        w.now_ms -= 50;
        EXPECT_RUN(&w, "get a", "nil");
        world_deinit(&w);
    }
}

TEST(an_expired_key_does_not_lend_its_value_or_time_to_a_new_one)
{
    WORLD(w);
    world_run(&w, "set n 5 px 10");
    world_run(&w, "set s abc px 10");
    w.now_ms += 11;
    EXPECT_RUN(&w, "incr n", "1");
    EXPECT_RUN(&w, "ttl n", "-1");
    EXPECT_RUN(&w, "append s x", "1");
    EXPECT_RUN(&w, "msetnx s 1 t 2", "0");
    EXPECT_RUN(&w, "set n 7 keepttl", "OK");
    EXPECT_RUN(&w, "pttl n", "-1");
    world_deinit(&w);
}

TEST(getex_moves_removes_and_ends_the_time_to_live)
{
    WORLD(w);
    world_run(&w, "set a 1");
    EXPECT_RUN(&w, "getex a", "'1'");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "getex a ex 10", "'1'");
    EXPECT_RUN(&w, "ttl a", "10");
    EXPECT_RUN(&w, "getex a", "'1'");
    EXPECT_RUN(&w, "ttl a", "10");
    EXPECT_RUN(&w, "getex a persist", "'1'");
    EXPECT_RUN(&w, "ttl a", "-1");
    EXPECT_RUN(&w, "getex a exat 1", "'1'");
    EXPECT_RUN(&w, "exists a", "0");
    EXPECT_RUN(&w, "getex a ex 0", "nil"); /* the key is looked up before the time is looked at */
    EXPECT_RUN(&w, "getex a keepttl", "ERR syntax error");
    world_deinit(&w);
}

TEST(a_time_in_the_past_expires_at_once)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a 1 exat 1", "OK");
    EXPECT_RUN(&w, "get a", "nil");
    assert_int_equal(w.count, 0);
    world_deinit(&w);
}

TEST(several_keys_are_set_in_order_or_not_at_all)
{
    WORLD(w);
    EXPECT_RUN(&w, "mset a 1 b 2 a 3", "OK");
    EXPECT_RUN(&w, "mget a nosuch b a", "['3', nil, '2', '3']");
    EXPECT_RUN(&w, "msetnx c 1 c 2", "1");
    EXPECT_RUN(&w, "get c", "'2'");
    EXPECT_RUN(&w, "msetnx d 1 a 2", "0");
    EXPECT_RUN(&w, "exists d", "0");
    EXPECT_RUN(&w, "mset a 1 b", "ERR wrong number of arguments for 'mset' command");
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "mget h", "[nil]");
    assert_int_equal(w.keys, 4);
    w.version = 3;
    EXPECT_RUN(&w, "mget nosuch", "[nil]");
    world_deinit(&w);
}

TEST(values_over_32_mib_are_refused_and_change_nothing)
{
    WORLD(w);
    w.once = true; /* two runs of 32 MiB each are slow under a sanitizer */
    EXPECT_RUN(&w, "setrange a 33554431 x", "33554432");
    EXPECT_RUN(&w, "append a x", "ERR string exceeds maximum allowed size (32 MiB in synod)");
    EXPECT_RUN(&w, "setrange a 33554432 x",
               "ERR string exceeds maximum allowed size (32 MiB in synod)");
    EXPECT_RUN(&w, "setrange b 9223372036854775807 x",
               "ERR string exceeds maximum allowed size (32 MiB in synod)");
    EXPECT_RUN(&w, "setrange b 9223372036854775807 \"\"", "0");
    EXPECT_RUN(&w, "setrange b -1 x", "ERR offset is out of range");
    EXPECT_RUN(&w, "strlen a", "33554432");
    EXPECT_RUN(&w, "getrange a -2 -1", "'\\x00x'");
    EXPECT_RUN(&w, "exists b", "0");
    world_deinit(&w);
}

TEST(lcs_refuses_a_table_that_would_hold_the_node_up)
{
    WORLD(w);
    world_run(&w, "setrange a 8191 x");
    world_run(&w, "setrange b 8191 x");
    EXPECT_RUN(&w, "lcs a b len",
               "ERR Insufficient memory, transient memory for LCS exceeds 128 MiB");
    EXPECT_RUN(&w, "mset c ohmytext d mynewtext", "OK");
    EXPECT_RUN(&w, "lcs c d", "'mytext'");
    EXPECT_RUN(&w, "lcs c d idx minmatchlen 4 withmatchlen",
               "['matches', [[[4, 7], [5, 8], 4]], 'len', 6]");
    w.version = 3;
    EXPECT_RUN(&w, "lcs c d idx", "{'matches': [[[4, 7], [5, 8]], [[2, 3], [0, 1]]], 'len': 6}");
    world_deinit(&w);
}

/* An earlier command of the same evaluation wrote the key: what a command then borrows are the
 * view's own bytes, which move when it writes. (A transaction runs its commands this way.) */
TEST(commands_that_run_in_one_view_see_each_other)
{
    static const char *line[] = {"set a 5",         "incr a",     "append a x", "set b abc px 5",
                                 "getex a ex 100",  "lcs a b",    "getset b 1", "setrange a 600 y",
                                 "getex a persist", "append a z", "getdel b",   "strlen a"};
    static const char *expected[] = {"OK",    "6",   "2",  "OK",  "'6x'", "''",
                                     "'abc'", "601", NULL, "602", "'1'",  "602"};
    WORLD(w);
    struct view_source source = {0};
    struct buf out = {0}, text = {0};
    struct resp_args args = {0};

    view_begin(&w.view, &source, w.now_ms, 1, 1, 0, SLOT_COUNT);
    w.view.wiped = true; /* nothing is read from the source */
    for (size_t i = 0; i < sizeof line / sizeof *line; i++) {
        struct reply reply = {&out, 2};
        buf_clear(&out), buf_clear(&text), buf_clear(&w.text);
        buf_printf(&text, "%s\r\n", line[i]);
        assert_int_equal(resp_parse(&args, buf_bytes(&text)), text.size);
        struct cmd_args a = {args.v, args.count};
        command_find(&a, NULL)->fn(&w.view, &a, &reply);
        world_text(buf_bytes(&out), &w.text);
        if (expected[i]) EXPECT_BYTES(buf_bytes(&w.text), expected[i]);
    }
    buf_deinit(&out), buf_deinit(&text);
    resp_args_deinit(&args);
    world_deinit(&w);
}

/* ---- against a naive twin ---- */

#define TWIN_KEYS 4
struct twin {
    bool there[TWIN_KEYS];
    int64_t value[TWIN_KEYS], expire_ms[TWIN_KEYS];
};

static void twin_expire(struct twin *t, int64_t now_ms)
{
    for (int k = 0; k < TWIN_KEYS; k++)
        if (t->there[k] && t->expire_ms[k] >= 0 && now_ms > t->expire_ms[k]) t->there[k] = false;
}

TEST(counters_with_times_to_live_agree_with_a_naive_twin_as_the_clock_goes_on)
{
    WORLD(w);
    struct twin t = {0};
    struct prng r;
    prng_init(&r, 9);
    for (int step = 0; step < 20000; step++) {
        char line[64], expected[64];
        int k = (int)prng_below(&r, TWIN_KEYS), n = (int)prng_below(&r, 50) - 25;
        w.now_ms += (int64_t)prng_below(&r, 20);
        twin_expire(&t, w.now_ms);
        switch (prng_below(&r, 4)) {
        case 0:
            (void)snprintf(line, sizeof line, "set k%d %d px %d", k, n, n + 26);
            (void)snprintf(expected, sizeof expected, "OK");
            t.there[k] = true, t.value[k] = n, t.expire_ms[k] = w.now_ms + n + 26;
            break;
        case 1:
            (void)snprintf(line, sizeof line, "incrby k%d %d", k, n);
            if (!t.there[k]) t.there[k] = true, t.value[k] = 0, t.expire_ms[k] = -1;
            t.value[k] += n;
            (void)snprintf(expected, sizeof expected, "%d", (int)t.value[k]);
            break;
        case 2:
            (void)snprintf(line, sizeof line, "getdel k%d", k);
            (void)snprintf(expected, sizeof expected, t.there[k] ? "'%d'" : "nil", (int)t.value[k]);
            t.there[k] = false;
            break;
        default:
            (void)snprintf(line, sizeof line, "get k%d", k);
            (void)snprintf(expected, sizeof expected, t.there[k] ? "'%d'" : "nil", (int)t.value[k]);
        }
        EXPECT_RUN(&w, line, expected);
    }
    world_deinit(&w);
}

/* ---- strings in pieces ---- */

#define LONG_KEYS 3
#define LONG_MAX  (3 * STRING_VALUE_CHUNK + 100)

struct long_twin {
    struct world *w;
    struct prng r;
    uint8_t *bytes[LONG_KEYS]; /* LONG_MAX of each */
    int64_t size[LONG_KEYS];   /* -1: no such key */
    int64_t expire_ms[LONG_KEYS];
    uint8_t *room;
};

static const char *const long_key[LONG_KEYS] = {"{a}1", "{a}2", "b"}; /* two of one slot */

/* Often at the edge of a piece, or near it. */
static size_t some_size(struct long_twin *t, size_t most)
{
    size_t n = prng_below(&t->r, 4)
                   ? prng_below(&t->r, 4) * STRING_VALUE_CHUNK + prng_below(&t->r, 5)
                   : prng_below(&t->r, LONG_MAX);
    n = n > 2 ? n - 2 : n;
    return n < most ? n : most;
}

static struct bytes some_bytes(struct long_twin *t, size_t most)
{
    size_t size = some_size(t, most);
    uint64_t x = prng_u64(&t->r) | 1;
    for (size_t i = 0; i < size; i++)
        t->room[i] = (uint8_t)((x = x * 6364136223846793005u + 9) >> 56);
    return bytes_of(t->room, size);
}

static void expect_reply(struct long_twin *t, struct bytes *v, uint32_t count, struct bytes bulk)
{
    char head[32];
    struct bytes got = world_run_raw(t->w, v, count);
    int n = snprintf(head, sizeof head, "$%zu\r\n", bulk.size);
    assert_int_equal(got.size, (size_t)n + bulk.size + 2);
    assert_memory_equal(got.data, head, (size_t)n);
    if (bulk.size) assert_memory_equal(got.data + n, bulk.data, bulk.size);
    assert_memory_equal(got.data + n + bulk.size, "\r\n", 2);
}

static void expect_text(struct long_twin *t, struct bytes *v, uint32_t count, const char *text)
{
    assert_string_equal(world_run_args(t->w, v, count), text);
}

static struct bytes number(char *text, size_t size, int64_t n)
{
    return bytes_of(text, (size_t)snprintf(text, size, "%lld", (long long)n));
}

/* Writes `piece` at `at` and says what length the reply must have. */
static void twin_write(struct long_twin *t, int k, size_t at, struct bytes piece)
{
    int64_t had = t->size[k] < 0 ? 0 : t->size[k], end = (int64_t)(at + piece.size);
    if (t->size[k] < 0) t->expire_ms[k] = -1;
    if ((int64_t)at > had) memset(t->bytes[k] + had, 0, at - (size_t)had);
    if (piece.size) memcpy(t->bytes[k] + at, piece.data, piece.size);
    t->size[k] = end > had ? end : had;
}

static void twin_copy(struct long_twin *t, int from, int to)
{
    memcpy(t->bytes[to], t->bytes[from], LONG_MAX);
    t->size[to] = t->size[from];
    t->expire_ms[to] = t->expire_ms[from];
}

static struct bytes own_bytes(const struct long_twin *t, int k)
{
    return bytes_of(t->bytes[k], t->size[k] < 0 ? 0 : (size_t)t->size[k]);
}

/* SET, APPEND or SETRANGE. */
static void step_write(struct long_twin *t, int k, uint64_t how)
{
    char text[2][32];
    struct bytes v[4] = {{0}, bytes_str(long_key[k])}, piece;
    size_t had = own_bytes(t, k).size, at;
    if (how == 0) {
        v[0] = bytes_str("set"), v[2] = piece = some_bytes(t, LONG_MAX);
        expect_text(t, v, 3, "OK");
        t->size[k] = -1;
        twin_write(t, k, 0, piece);
    } else if (how == 1) {
        v[0] = bytes_str("append"), v[2] = piece = some_bytes(t, LONG_MAX - had);
        twin_write(t, k, had, piece);
        (void)number(text[0], sizeof text[0], t->size[k]);
        expect_text(t, v, 3, text[0]);
    } else {
        at = some_size(t, LONG_MAX);
        v[0] = bytes_str("setrange"), v[2] = number(text[0], sizeof text[0], (int64_t)at);
        v[3] = piece = some_bytes(t, LONG_MAX - at);
        if (piece.size) twin_write(t, k, at, piece);
        (void)number(text[1], sizeof text[1], t->size[k] < 0 ? 0 : t->size[k]);
        expect_text(t, v, 4, text[1]);
    }
}

/* Sets it if it is, or is not, what it is. */
static void step_compare(struct long_twin *t, int k)
{
    struct bytes piece = some_bytes(t, LONG_MAX);
    bool equal = prng_below(&t->r, 2), there = t->size[k] >= 0;
    struct bytes v[] = {
        bytes_str("set"), bytes_str(long_key[k]), piece, bytes_str(equal ? "ifeq" : "ifne"),
        own_bytes(t, k),  bytes_str("keepttl")};
    expect_text(t, v, 6, equal == there ? "OK" : "nil");
    if (equal != there) return;
    if (there) t->size[k] = 0;
    twin_write(t, k, 0, piece);
}

static void step_move(struct long_twin *t, int k, bool copy)
{
    int to = (int)prng_below(&t->r, LONG_KEYS);
    struct bytes v[] = {bytes_str(copy ? "copy" : "rename"), bytes_str(long_key[k]),
                        bytes_str(long_key[to]), bytes_str("replace")};
    if (k == to || t->size[k] < 0) return;
    expect_text(t, v, copy ? 4 : 3, copy ? "1" : "OK");
    twin_copy(t, k, to);
    if (!copy) t->size[k] = -1;
}

static void step_long(struct long_twin *t)
{
    char text[2][32];
    int k = (int)prng_below(&t->r, LONG_KEYS);
    struct bytes v[4] = {{0}, bytes_str(long_key[k])}, own = own_bytes(t, k), piece;
    uint64_t how = prng_below(&t->r, 12);
    size_t at;

    switch (how) {
    case 6:
        at = some_size(t, own.size);
        v[0] = bytes_str("getrange"), v[2] = number(text[0], sizeof text[0], (int64_t)at);
        piece = bytes_of(own.data + at, some_size(t, own.size - at));
        v[3] = number(text[1], sizeof text[1], (int64_t)(at + piece.size) - 1);
        if (at + piece.size) expect_reply(t, v, 4, piece); /* -1 is the end */
        break;
    case 7: step_move(t, k, true); break;
    case 8: step_move(t, k, false); break;
    case 9:
        v[0] = bytes_str("pexpire"), v[2] = bytes_str("100000");
        expect_text(t, v, 3, t->size[k] < 0 ? "0" : "1");
        t->expire_ms[k] = t->w->now_ms + 100000;
        break;
    case 10: step_compare(t, k); break;
    case 11:
        v[0] = bytes_str("getdel");
        if (t->size[k] >= 0) expect_reply(t, v, 2, own);
        t->size[k] = -1;
        break;
    default: step_write(t, k, how % 3);
    }
}

TEST(strings_in_pieces_agree_with_a_naive_twin)
{
    WORLD(w);
    struct long_twin t = {.w = &w, .size = {-1, -1, -1}, .room = mem_alloc(LONG_MAX)};
    char text[32];
    prng_init(&t.r, 17);
    for (int k = 0; k < LONG_KEYS; k++) t.bytes[k] = mem_zalloc(LONG_MAX);
    for (int step = 0; step < 1500; step++) {
        step_long(&t);
        for (int k = 0; k < LONG_KEYS; k++) {
            struct bytes v[] = {bytes_str("get"), bytes_str(long_key[k])};
            if (t.size[k] < 0)
                expect_text(&t, v, 2, "nil");
            else
                expect_reply(&t, v, 2, bytes_of(t.bytes[k], (size_t)t.size[k]));
            v[0] = bytes_str("pexpiretime");
            (void)number(text, sizeof text, t.size[k] < 0 ? -2 : t.expire_ms[k]);
            expect_text(&t, v, 2, text);
        }
    }
    for (int k = 0; k < LONG_KEYS; k++) mem_free(t.bytes[k]);
    mem_free(t.room);
    world_deinit(&w);
}

TEST(a_change_to_a_long_string_writes_what_it_changes)
{
    WORLD(w);
    EXPECT_RUN(&w, "setrange a 10000000 x", "10000001"); /* what lies between takes no room */
    assert_int_equal(world_rows(&w, KEYS_SUB), 1);
    EXPECT_RUN(&w, "append a yz", "10000003");
    assert_true(w.effects.size < 2 * STRING_VALUE_CHUNK);
    EXPECT_RUN(&w, "getrange a 9999998 -1", "'\\x00\\x00xyz'");
    EXPECT_RUN(&w, "strlen a", "10000003");
    EXPECT_RUN(&w, "incr a", "ERR value is not an integer or out of range");
    EXPECT_RUN(&w, "object encoding a", "'raw'");
    EXPECT_RUN(&w, "hset a f v",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "set a 1", "OK");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

/* As a version without pieces left it: all in the meta record. */
static void set_whole(struct world *w)
{
    EXPECT_RUN(w, "flushall", "OK");
    EXPECT_RUN(w, "set a b", "OK");
    assert_int_equal(w->count, 1);
    struct buf *value = &w->rows[0].value;
    size_t more = 3 * STRING_VALUE_CHUNK - 1;
    memset(buf_reserve(value, more), 'b', more);
    value->size += more;
}

TEST(a_long_string_without_pieces_is_read_and_changed)
{
    WORLD(w);
    set_whole(&w);
    EXPECT_RUN(&w, "strlen a", "196608");
    EXPECT_RUN(&w, "getrange a 196606 -1", "'bb'");
    EXPECT_RUN(&w, "append a cd", "196610");
    EXPECT_RUN(&w, "getrange a 196606 -1", "'bbcd'");
    EXPECT_RUN(&w, "getrange a 65534 65537", "'bbbb'");
    set_whole(&w);
    EXPECT_RUN(&w, "setrange a 65535 xy", "196608");
    EXPECT_RUN(&w, "getrange a 65534 65537", "'bxyb'");
    set_whole(&w);
    EXPECT_RUN(&w, "pexpire a 1000", "1");
    EXPECT_RUN(&w, "rename a c", "OK");
    EXPECT_RUN(&w, "strlen c", "196608");
    EXPECT_RUN(&w, "set c 1", "OK");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST_MAIN
