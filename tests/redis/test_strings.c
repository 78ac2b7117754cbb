/* Tests for the replies and writes of string commands. differential.py compares these commands with
 * redis-server, so this file concentrates on cases that need a controlled clock or that Redis 7
 * lacks. */
#include "redis/world.h"
#include "base/mem.h"
#include "base/prng.h"
#include "redis/encoding/string_value.h"
#include "ring/slot.h"
#include "shard/key_layout.h"
#include "ring/ring.h"
#include "base/array.h"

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
    EXPECT_RUN(&w, "set a 1 ifeq 1", "nil"); /* An absent key equals no value. */
    EXPECT_RUN(&w, "get a", "nil");
    EXPECT_RUN(&w, "set a 1 ifne 1", "OK");
    EXPECT_RUN(&w, "set a 2 ifne 1", "nil");
    EXPECT_RUN(&w, "set a 2 ifeq x", "nil");
    EXPECT_RUN(&w, "set a 2 ifeq 1", "OK");
    EXPECT_RUN(&w, "set a 3 ifeq 2 get ex 10", "'2'");
    /* Returns the old value although the condition fails. */
    EXPECT_RUN(&w, "set a 4 ifeq 2 get", "'3'");
    EXPECT_RUN(&w, "get a", "'3'");
    EXPECT_RUN(&w, "ttl a", "10");
    EXPECT_RUN(&w, "set a 4 ifeq 3 nx", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 nx ifne 3", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 ifne 3 ifeq 3", "ERR syntax error");
    EXPECT_RUN(&w, "set a 4 ifeq", "ERR syntax error");
    world_run(&w, "hset h f v");
    EXPECT_RUN(&w, "set h 1 ifne x",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "set h 1", "OK"); /* Without a condition, SET replaces a key of any type. */
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(delex_deletes_only_if_the_condition_holds)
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

TEST(conditions_can_compare_the_digest_of_a_value)
{
    WORLD(w);
    EXPECT_RUN(&w, "digest a", "nil");
    EXPECT_RUN(&w, "set a \"Hello world\"", "OK");
    EXPECT_RUN(&w, "digest a", "'b6acb9d84a38ff74'"); /* The example in the Redis documentation. */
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
    EXPECT_RUN(&w, "msetex 2 nx 1 nx 2 nx", "1"); /* A key may have the name of an option. */
    EXPECT_RUN(&w, "get nx", "'2'");
    EXPECT_RUN(&w, "msetex 0 a 1", "ERR invalid numkeys value");
    EXPECT_RUN(&w, "msetex x a 1", "ERR invalid numkeys value");
    EXPECT_RUN(&w, "msetex 2 a 1 b", "ERR wrong number of key-value pairs");
    EXPECT_RUN(&w, "msetex 1 a 1 b 2", "ERR syntax error");
    EXPECT_RUN(&w, "msetex 1 a 1 ex 0", "ERR invalid expire time in 'msetex' command");
    EXPECT_RUN(&w, "msetex 1 a 1 get", "ERR syntax error");
    world_deinit(&w);
}

/* The expected values follow the Redis 8.8 documentation. */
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
    EXPECT_RUN(&w, "increx a byfloat inf", "ERR BYFLOAT increment cannot be Infinity");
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

TEST(an_expired_key_is_absent_and_any_access_deletes_it)
{
    static const char *meet[] = {"get a",    "getex a ex 10", "getdel a",
                                 "strlen a", "mget a",        "getrange a 0 -1",
                                 "lcs a b",  "delex a",       "set a 1 xx"};
    for (size_t i = 0; i < sizeof meet / sizeof *meet; i++) {
        WORLD(w);
        EXPECT_RUN(&w, "set a 1 px 100", "OK");
        w.now_ms += 100;
        /* As in Redis, the key exists during its last millisecond. */
        EXPECT_RUN(&w, "get a", "'1'");
        assert_false(w.wrote);
        w.now_ms += 1;
        world_run(&w, meet[i]);
        /* The deletion is replicated, so that a later leader with a slower clock cannot show the
         * key again. */
        assert_true(w.wrote);
        assert_int_equal(w.count, 0);
        assert_int_equal(w.keys, 0);
        w.now_ms -= 50;
        EXPECT_RUN(&w, "get a", "nil");
        world_deinit(&w);
    }
}

TEST(a_new_key_inherits_neither_value_nor_ttl_from_an_expired_one)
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
    EXPECT_RUN(&w, "getex a ex 0", "nil"); /* The key is looked up before the time is validated. */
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

#define TOO_LONG "ERR string exceeds maximum allowed size (512 MiB)"

TEST(values_over_512_mib_are_refused_and_change_nothing)
{
    WORLD(w);
    EXPECT_RUN(&w, "setrange a 536870911 x", "536870912");
    EXPECT_RUN(&w, "append a x", TOO_LONG);
    EXPECT_RUN(&w, "setrange a 536870912 x", TOO_LONG);
    EXPECT_RUN(&w, "setrange b 9223372036854775807 x", TOO_LONG);
    EXPECT_RUN(&w, "setrange b 9223372036854775807 \"\"", "0");
    EXPECT_RUN(&w, "setrange b -1 x", "ERR offset is out of range");
    EXPECT_RUN(&w, "strlen a", "536870912");
    EXPECT_RUN(&w, "getrange a -2 -1", "'\\x00x'");
    EXPECT_RUN(&w, "exists b", "0");
    world_deinit(&w);
}

TEST(lcs_rejects_inputs_that_need_too_large_a_table)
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

/* The commands of a transaction share one view. A command that reads an earlier command's write
 * borrows bytes from the view, and those bytes move when the command writes. */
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
    w.view.cleared_dbs = 1; /* Prevents reads from the source. */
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

/* ---- comparison with a reference model ---- */

#define MODEL_KEYS 4
struct model {
    bool there[MODEL_KEYS];
    int64_t value[MODEL_KEYS], expire_ms[MODEL_KEYS];
};

static void model_expire(struct model *t, int64_t now_ms)
{
    for (int k = 0; k < MODEL_KEYS; k++)
        if (t->there[k] && t->expire_ms[k] >= 0 && now_ms > t->expire_ms[k]) t->there[k] = false;
}

TEST(counters_with_ttls_agree_with_a_reference_model_as_time_passes, CI)
{
    WORLD(w);
    struct model t = {0};
    struct prng r;
    prng_init(&r, 9);
    for (int step = 0; step < 20000; step++) {
        char line[64], expected[64];
        int k = (int)prng_below(&r, MODEL_KEYS), n = (int)prng_below(&r, 50) - 25;
        w.now_ms += (int64_t)prng_below(&r, 20);
        model_expire(&t, w.now_ms);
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

/* ---- chunked strings ---- */

#define LONG_KEYS 3
#define LONG_MAX  (3 * STRING_VALUE_CHUNK + 100)

struct long_model {
    struct world *w;
    struct prng r;
    uint8_t *bytes[LONG_KEYS]; /* LONG_MAX bytes each. */
    int64_t size[LONG_KEYS];   /* -1 if the key does not exist. */
    int64_t expire_ms[LONG_KEYS];
    uint8_t *scratch;
};

static const char *const long_key[LONG_KEYS] = {"{a}1", "{a}2", "b"}; /* Two keys share a slot. */

/* Returns a random size up to `most`, usually at or near a chunk boundary. */
static size_t some_size(struct long_model *t, size_t most)
{
    size_t unit = prng_below(&t->r, 2) ? STRING_VALUE_CHUNK : STRING_VALUE_PAGE;
    size_t n = prng_below(&t->r, 4) ? prng_below(&t->r, 4) * unit + prng_below(&t->r, 5)
                                    : prng_below(&t->r, LONG_MAX);
    n = n > 2 ? n - 2 : n;
    return n < most ? n : most;
}

static struct bytes some_bytes(struct long_model *t, size_t most)
{
    size_t size = some_size(t, most);
    uint64_t x = prng_u64(&t->r) | 1;
    for (size_t i = 0; i < size; i++)
        t->scratch[i] = (uint8_t)((x = x * 6364136223846793005u + 9) >> 56);
    return bytes_of(t->scratch, size);
}

static void expect_reply(struct long_model *t, struct bytes *v, uint32_t count, struct bytes bulk)
{
    char head[32];
    struct bytes got = world_run_raw(t->w, v, count);
    int n = snprintf(head, sizeof head, "$%zu\r\n", bulk.size);
    assert_int_equal(got.size, (size_t)n + bulk.size + 2);
    assert_memory_equal(got.data, head, (size_t)n);
    if (bulk.size) assert_memory_equal(got.data + n, bulk.data, bulk.size);
    assert_memory_equal(got.data + n + bulk.size, "\r\n", 2);
}

static void expect_text(struct long_model *t, struct bytes *v, uint32_t count, const char *text)
{
    assert_string_equal(world_run_args(t->w, v, count), text);
}

static struct bytes number(char *text, size_t size, int64_t n)
{
    return bytes_of(text, (size_t)snprintf(text, size, "%lld", (long long)n));
}

/* Writes `piece` at offset `at` in the model and updates the string's size. */
static void model_write(struct long_model *t, int k, size_t at, struct bytes piece)
{
    int64_t had = t->size[k] < 0 ? 0 : t->size[k], end = (int64_t)(at + piece.size);
    if (t->size[k] < 0) t->expire_ms[k] = -1;
    if ((int64_t)at > had) memset(t->bytes[k] + had, 0, at - (size_t)had);
    if (piece.size) memcpy(t->bytes[k] + at, piece.data, piece.size);
    t->size[k] = end > had ? end : had;
}

static void model_copy(struct long_model *t, int from, int to)
{
    memcpy(t->bytes[to], t->bytes[from], LONG_MAX);
    t->size[to] = t->size[from];
    t->expire_ms[to] = t->expire_ms[from];
}

static struct bytes own_bytes(const struct long_model *t, int k)
{
    return bytes_of(t->bytes[k], t->size[k] < 0 ? 0 : (size_t)t->size[k]);
}

/* Runs SET, APPEND or SETRANGE. */
static void step_write(struct long_model *t, int k, uint64_t how)
{
    char text[2][32];
    struct bytes v[4] = {{0}, bytes_str(long_key[k])}, piece;
    size_t had = own_bytes(t, k).size, at;
    if (how == 0) {
        v[0] = bytes_str("set"), v[2] = piece = some_bytes(t, LONG_MAX);
        expect_text(t, v, 3, "OK");
        t->size[k] = -1;
        model_write(t, k, 0, piece);
    } else if (how == 1) {
        v[0] = bytes_str("append"), v[2] = piece = some_bytes(t, LONG_MAX - had);
        model_write(t, k, had, piece);
        (void)number(text[0], sizeof text[0], t->size[k]);
        expect_text(t, v, 3, text[0]);
    } else {
        at = some_size(t, LONG_MAX);
        v[0] = bytes_str("setrange"), v[2] = number(text[0], sizeof text[0], (int64_t)at);
        v[3] = piece = some_bytes(t, LONG_MAX - at);
        if (piece.size) model_write(t, k, at, piece);
        (void)number(text[1], sizeof text[1], t->size[k] < 0 ? 0 : t->size[k]);
        expect_text(t, v, 4, text[1]);
    }
}

/* Runs SET with IFEQ or IFNE against the key's current value. */
static void step_compare(struct long_model *t, int k)
{
    struct bytes piece = some_bytes(t, LONG_MAX);
    bool equal = prng_below(&t->r, 2), there = t->size[k] >= 0;
    struct bytes v[] = {
        bytes_str("set"), bytes_str(long_key[k]), piece, bytes_str(equal ? "ifeq" : "ifne"),
        own_bytes(t, k),  bytes_str("keepttl")};
    expect_text(t, v, 6, equal == there ? "OK" : "nil");
    if (equal != there) return;
    if (there) t->size[k] = 0;
    model_write(t, k, 0, piece);
}

static void step_move(struct long_model *t, int k, bool copy)
{
    int to = (int)prng_below(&t->r, LONG_KEYS);
    struct bytes v[] = {bytes_str(copy ? "copy" : "rename"), bytes_str(long_key[k]),
                        bytes_str(long_key[to]), bytes_str("replace")};
    if (k == to || t->size[k] < 0) return;
    expect_text(t, v, copy ? 4 : 3, copy ? "1" : "OK");
    model_copy(t, k, to);
    if (!copy) t->size[k] = -1;
}

static void step_long(struct long_model *t)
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
        /* An end offset of -1 would mean the whole string. */
        if (at + piece.size) expect_reply(t, v, 4, piece);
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

TEST(chunked_strings_agree_with_a_reference_model, CI)
{
    WORLD(w);
    struct long_model t = {.w = &w, .size = {-1, -1, -1}, .scratch = mem_alloc(LONG_MAX)};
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
    mem_free(t.scratch);
    world_deinit(&w);
}

TEST(a_change_to_a_long_string_writes_only_the_affected_chunks)
{
    WORLD(w);
    EXPECT_RUN(&w, "setrange a 10000000 x", "10000001"); /* The gap is not stored. */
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

static void set_filled(struct world *w, const char *key, char byte, size_t size)
{
    SCOPED_BUF text = {0};
    struct bytes v[] = {
        BYTES("set"), bytes_str(key), {memset(buf_reserve(&text, size), byte, size), size}};
    assert_string_equal(world_run_args(w, v, 3), "OK");
}

TEST(a_small_change_logs_at_most_one_page_after_the_first, CI)
{
    static const char *const changes[] = {"setbit a %d00 1", "setrange a %d00 x",
                                          "append a %d",     "bitfield a incrby u8 #%d00 1",
                                          "expire a %d00",   "getex a ex %d00"};
    static const size_t sizes[] = {4000, 30000, 1100000};
    char line[64];
    WORLD(w);
    w.unchecked = true;
    for (size_t i = 0; i < COUNT_OF(sizes) * COUNT_OF(changes); i++) {
        set_filled(&w, "a", 1, sizes[i % COUNT_OF(sizes)]);
        for (int n = 1; n < 30; n += 7) {
            snprintf(line, sizeof line, changes[i / COUNT_OF(sizes)], n);
            (void)world_run(&w, line);
            if (n > 1) assert_in_range(w.view.effects.size, 1, 1150);
        }
        world_check(&w);
    }
    set_filled(&w, "a", 1, 8400000); /* needs no conversion */
    EXPECT_RUN(&w, "setbit a 0 1", "0");
    assert_in_range(w.view.effects.size, 1, 1150);
    world_deinit(&w);
}

TEST(a_session_is_not_logged_again_when_its_expiry_is_renewed)
{
    WORLD(w);
    set_filled(&w, "a", 1, 1000);
    EXPECT_RUN(&w, "expire a 100", "1"); /* A cached page keeps its single row. */
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    EXPECT_RUN(&w, "expire a 200", "1");
    EXPECT_RUN(&w, "expire a 300", "1");
    assert_in_range(w.view.effects.size, 1, 100);
    set_filled(&w, "a", 2, 900);
    EXPECT_RUN(&w, "expire a 400", "1");
    assert_in_range(w.view.effects.size, 1, 100);
    EXPECT_RUN(&w, "setrange a 898 ab", "900");
    EXPECT_RUN(&w, "append a c", "901");
    EXPECT_RUN(&w, "copy a b", "1");
    EXPECT_RUN(&w, "setrange b 1100 d", "1101");
    EXPECT_RUN(&w, "getrange b 898 901", "'abc\\x00'");
    EXPECT_RUN(&w, "del b", "1");
    EXPECT_RUN(&w, "set a short keepttl", "OK");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    EXPECT_RUN(&w, "ttl a", "400");
    world_deinit(&w);
}

TEST(a_small_change_of_a_hyperloglog_or_a_document_logs_few_pages)
{
    SCOPED_BUF line = {0};
    WORLD(w);
    world_add(&w, "pfadd h", "visitor", 0, 5000);
    buf_printf(&line, "json.set j $ '{\"n\":1,\"s\":\"%030000d\"}'%c", 0, 0);
    EXPECT_RUN(&w, (char *)line.data, "OK");
    for (int i = 0; i < 20; i++) {
        world_add(&w, "pfadd h", "new", i, i + 1);
        if (i > 5) assert_in_range(w.view.effects.size, 0, 1150);
        (void)world_run(&w, "json.numincrby j $.n 1");
        if (i) assert_in_range(w.view.effects.size, 1, 1150);
    }
    EXPECT_RUN(&w, "json.get j $.n", "'[21]'");
    world_deinit(&w);
}

TEST(a_paged_string_can_be_a_number)
{
    WORLD(w);
    set_filled(&w, "a", '0', 2000);
    EXPECT_RUN(&w, "append a 1.5", "2003");
    EXPECT_RUN(&w, "incrbyfloat a 1", "'2.5'");
    world_deinit(&w);
}

TEST(a_conversion_that_would_exceed_a_limit_is_left_out)
{
    WORLD(w);
    set_filled(&w, "a", 1, 1000000);
    w.limits = (struct world_limits){.effects = 500000};
    EXPECT_RUN(&w, "setbit a 0 1", "0");
    w.limits = (struct world_limits){.memory = 500000};
    EXPECT_RUN(&w, "setbit a 1 1", "0");
    world_deinit(&w);
}

/* string_value_write copies an inline string into a buffer of one chunk. */
TEST(a_meta_record_with_more_than_one_chunk_of_inline_data_is_malformed)
{
    static const uint8_t record[2 + STRING_VALUE_CHUNK + 1] = {OBJECT_STRING};
    struct object o = {0};
    assert_true(object_decode_value(bytes_of(record, sizeof record - 1), &o));
    assert_false(object_decode_value(bytes_of(record, sizeof record), &o));
}

/* Returns true if a command would now attach the staged chunks instead of writing them again. */
static bool reuses_chunks(struct world *w, struct staged_string *staged)
{
    struct view *v = world_begin(w);
    staged_string_open(v, staged);
    return v->staged.value == staged;
}

TEST(a_staged_string_is_not_reused_after_its_chunks_have_expired)
{
    static const uint8_t text[2 * STRING_VALUE_CHUNK];
    struct staged_string staged = {.bytes = {text, sizeof text}, .slot = 7};
    struct buf marker = {0};
    WORLD(w);
    staged_string_write(world_begin(&w), &staged, sizeof text);
    world_apply(&w, buf_bytes(&w.view.effects)); /* world_commit rejects chunks without a key */
    assert_true(reuses_chunks(&w, &staged));

    keys_staged(&marker, staged.slot, (uint64_t)staged.until_ms, staged.objid);
    staged_string_expire(world_begin(&w), buf_bytes(&marker));
    world_commit(&w);
    assert_false(reuses_chunks(&w, &staged));
    buf_deinit(&marker);
    world_deinit(&w);
}
