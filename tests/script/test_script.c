/* Tests for the semantics of scripts and functions in one group. The fixture repeats every run with
 * cache misses. redis/differential.py compares reply conversions and error texts with
 * redis-server. */
#include "fixture.h"
#include "redis/acl/users.h"
#include "redis/command/script_store.h"
#include "shard/key_layout.h"

TEST(a_script_reads_and_writes_keys_that_it_declared_and_others)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_EVAL(&f, "return redis.call('set', KEYS[1], ARGV[1])", "OK");
    EXPECT_EVAL(&f, "return redis.call('get', 'k')", "'v'");
    EXPECT_EVAL(&f,
                "redis.call('set', 'a', 1) redis.call('set', 'b', 2) return redis.call('mget', "
                "'a', 'b', 'c')",
                "['1', '2', nil]");
    EXPECT_RUN(&f.w, "GET b", "'2'");
    fixture_deinit(&f);
}

/* Redis keeps the writes that precede an error. In synod, a script is a transaction
 * (INV-SCRIPT-3). */
TEST(a_failed_script_is_rolled_back)
{
    struct fixture f;
    fixture_init(&f);
    expect_error(&f, "redis.call('set', 'a', 1) redis.call('hset', 'h', 'f', 'v') error('no')",
                 "no");
    EXPECT_RUN(&f.w, "EXISTS a h", "0");
    EXPECT_EVAL(&f, "redis.call('set', 'a', 1) return redis.call('hset', 'a', 'f', 'v')",
                "WRONGTYPE Operation against a key holding the wrong kind of value script: "
                "4fd3831d6c4000e0aa2f51fccb017b215c0f7c5b, on @user_script:1.");
    EXPECT_RUN(&f.w, "EXISTS a", "0");
    EXPECT_EVAL(&f, "redis.call('set', 'a', 1) redis.pcall('hset', 'a', 'f', 'v') return 'on'",
                "'on'");
    EXPECT_RUN(&f.w, "GET a", "'1'");
    EXPECT_EVAL(&f, "redis.call('set', 'a', 2) return redis.error_reply('my error')", "my error");
    EXPECT_RUN(&f.w, "GET a", "'2'"); /* Returning an error value is not a failure. */
    fixture_deinit(&f);
}

/* The error shows that the key was absent, so a slower clock must not bring the key back (G9). */
TEST(a_key_that_a_failed_script_found_expired_stays_deleted)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_RUN(&f.w, "SET lease 1 PX 10", "OK");
    EXPECT_RUN(&f.w, "SET live 1 PX 1000", "OK");
    f.w.now_ms += 20;
    expect_error(&f,
                 "local seen = redis.call('exists', 'lease') redis.call('set', 'lease', 2) "
                 "redis.call('del', 'live') error('found ' .. seen)",
                 "found 0");
    f.w.now_ms -= 20;
    EXPECT_RUN(&f.w, "MGET lease live", "[nil, '1']");
    fixture_deinit(&f);
}

/* The fixture runs the script twice, with and without cache misses, and compares the effects. */
TEST(the_effects_of_a_failed_script_do_not_depend_on_the_cache)
{
    struct fixture f;
    fixture_init(&f);
    world_add(&f.w, "HSET h", "field", 0, 600);
    EXPECT_RUN(&f.w, "HPEXPIRE h 10 FIELDS 1 field0", "[1]");
    f.w.now_ms += 20;
    expect_error(&f, "redis.call('set', 'h', 1) error('undone')", "undone");
    f.w.now_ms -= 20;
    EXPECT_RUN(&f.w, "HLEN h", "299");
    fixture_deinit(&f);
}

TEST(a_script_reads_its_own_writes)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_EVAL(&f, "for i = 1, 100 do redis.call('incr', 'n') end return redis.call('get', 'n')",
                "'100'");
    EXPECT_EVAL(&f,
                "for i = 1, 100 do redis.call('hset', 'h', i, i) end redis.call('del', 'h') "
                "redis.call('hset', 'h', 'x', 'y') return redis.call('hgetall', 'h')",
                "['x', 'y']");
    fixture_deinit(&f);
}

TEST(any_bytes_pass_through)
{
    struct fixture f;
    fixture_init(&f);
    struct bytes v[] = {
        BYTES("EVAL"),
        BYTES("redis.call('set', KEYS[1], ARGV[1]) return {KEYS[1], redis.call('get', "
              "KEYS[1]), #ARGV[1]}"),
        BYTES("1"), BYTES("\0\xff\r\n"), BYTES("\xc3\x28\0\x80")};
    assert_string_equal(world_run_args(&f.w, v, 5), "['\\x00\\xff\\r\\n', '\\xc3(\\x00\\x80', 4]");
    fixture_deinit(&f);
}

TEST(time_and_random_numbers_come_from_the_evaluation)
{
    struct fixture f;
    fixture_init(&f);
    f.w.now_ms = 1234567;
    EXPECT_EVAL(&f, "return redis.call('time')", "['1234', '567000']");
    const char *draw = "return math.random(1e9)";
    uint64_t seed = f.w.seed;
    char *first = strdup(fixture_eval(&f, draw));
    assert_string_not_equal(fixture_eval(&f, draw), first);
    f.w.seed = seed;
    EXPECT_EVAL(&f, draw, first);
    free(first);
    fixture_deinit(&f);
}

TEST(read_only_scripts_do_not_write)
{
    struct fixture f;
    fixture_init(&f);
    const char *refused = "Write commands are not allowed from read-only scripts.";
    struct bytes v[] = {BYTES("EVAL_RO"),
                        BYTES("local r = redis.pcall('set', 'a', 1) return r.err"), BYTES("0")};
    assert_non_null(strstr(world_run_args(&f.w, v, 3), refused));
    expect_error(&f, "#!lua flags=no-writes\nredis.call('set', 'a', 1)", refused);
    EXPECT_RUN(&f.w, "EXISTS a", "0");
    fixture_deinit(&f);
}

TEST(a_script_with_an_idempotency_token_runs_once)
{
    struct fixture f;
    fixture_init(&f);
    struct bytes once[] = {BYTES("SYNOD"),
                           BYTES("ONCE"),
                           BYTES("t"),
                           BYTES("EVAL"),
                           BYTES("return redis.call('incr', KEYS[1])"),
                           BYTES("1"),
                           BYTES("n")};
    assert_string_equal(world_run_args(&f.w, once, 7), "1");
    assert_string_equal(world_run_args(&f.w, once, 7), "1");
    EXPECT_RUN(&f.w, "GET n", "'1'");
    fixture_deinit(&f);
}

/* ---- loaded scripts and functions ---- */

TEST(loaded_scripts_are_rows_and_bounded)
{
    struct fixture f;
    fixture_init(&f);
    const char *sha = "'e0e1f9fabfc9d4800c877a703b823ac0578ff8db'";
    struct bytes load[] = {BYTES("SCRIPT"), BYTES("LOAD"), BYTES("return 1")};
    assert_string_equal(world_run_args(&f.w, load, 3), sha);
    assert_true(f.w.wrote);
    assert_string_equal(world_run_args(&f.w, load, 3), sha);
    assert_false(f.w.wrote); /* The script is already stored. */
    EXPECT_RUN(&f.w, "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db e0 +", "[1, 0, 1]");
    EXPECT_RUN(&f.w, "SYNOD SCRIPT e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "'return 1'");
    EXPECT_RUN(&f.w, "FLUSHALL", "OK");
    EXPECT_RUN(&f.w, "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "[1]");
    EXPECT_RUN(&f.w, "SCRIPT FLUSH", "OK");
    EXPECT_RUN(&f.w, "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "[0]");

    struct buf body = {0};
    f.w.unchecked = true;
    while (body.size <= SCRIPT_CODE_MAX) buf_u8(&body, ' ');
    load[2] = buf_bytes(&body);
    assert_non_null(strstr(world_run_args(&f.w, load, 3), "limit of 1024 KiB"));
    buf_deinit(&body);
    fixture_deinit(&f);
}

/* Returns true if the generated script was stored before the call. */
static bool touch_script(struct fixture *f, int number, int size, bool loads)
{
    SCOPED_BUF body = {0};
    char sha[SHA1_HEX];
    buf_printf(&body, "return %*d", size - 7, number);
    script_sha1_hex(buf_bytes(&body), sha);
    struct bytes exists[] = {BYTES("SCRIPT"), BYTES("EXISTS"), bytes_of(sha, sizeof sha)};
    struct bytes load[] = {BYTES("SCRIPT"), BYTES("LOAD"), buf_bytes(&body)};
    bool was_stored = strcmp(world_run_args(&f->w, exists, 3), "[1]") == 0;
    if (loads) assert_memory_equal(world_run_args(&f->w, load, 3) + 1, sha, sizeof sha);
    return was_stored;
}

TEST(a_program_that_generates_scripts_evicts_only_its_own, CI)
{
    enum { LARGE = SCRIPT_CODE_MAX, SMALL = 20 };
    struct fixture f;
    struct users *users = users_decode(BYTES(""));
    fixture_init(&f);
    for (int i = 0; i < 8; i++) (void)touch_script(&f, i, LARGE, true);
    f.w.user = users->user[0];
    (void)touch_script(&f, 0, SMALL, true);
    f.w.user = NULL;
    assert_true(touch_script(&f, 0, SMALL, true));
    for (int i = 8; i < 24; i++) {
        assert_false(touch_script(&f, i, LARGE, true));
        assert_int_equal(touch_script(&f, 1, SMALL, true), i > 8); /* each load renews it */
    }
    for (int i = 0; i < 24; i++)
        assert_int_equal(touch_script(&f, i, LARGE, false), i < 8 || i > 16);
    assert_true(touch_script(&f, 0, SMALL, false));
    assert_int_equal(world_rows(&f.w, KEYS_SCRIPT), 1 + 8 + 2 + 3 * 9);
    EXPECT_RUN(&f.w, "SCRIPT FLUSH", "OK");
    assert_int_equal(world_rows(&f.w, KEYS_SCRIPT), 1);
    fixture_deinit(&f);
    users_release(users);
}

static const char *load_library(struct fixture *f, const char *code, bool replace)
{
    struct bytes v[] = {BYTES("FUNCTION"), BYTES("LOAD"), BYTES("REPLACE"), bytes_str(code)};
    if (!replace) v[2] = v[3];
    return world_run_args(&f->w, v, replace ? 4 : 3);
}

static const char *call(struct fixture *f, const char *function, const char *code)
{
    struct buf text = {0};
    script_put_function(&text, bytes_str(function), bytes_str(code));
    struct bytes v[] = {BYTES("FCALL"), buf_bytes(&text), BYTES("1"), BYTES("k"), BYTES("v")};
    const char *reply = world_run_args(&f->w, v, 5);
    buf_deinit(&text);
    return reply;
}

#define SCRATCH "\n--synod-scratch-variables\n"
#define COUNTER                                                                                    \
    "#!lua name=counter\nlocal n\nredis.register_function('count', function(keys, args) n = "      \
    "(n or 0) + 1 return {n, keys[1], args[1], redis.call('incr', keys[1])} end)" SCRATCH

TEST(functions_keep_no_state_between_calls)
{
    struct fixture f;
    fixture_init(&f);
    assert_string_equal(load_library(&f, COUNTER, false), "'counter'");
    assert_string_equal(load_library(&f, COUNTER, false), "ERR Library 'counter' already exists");
    assert_string_equal(load_library(&f, COUNTER, true), "'counter'");
    assert_string_equal(call(&f, "count", COUNTER), "[1, 'k', 'v', 1]");
    assert_string_equal(call(&f, "count", COUNTER), "[1, 'k', 'v', 2]");
    assert_string_equal(call(&f, "nosuch", COUNTER), "ERR Function not found");
    /* Only a node resolves a function's name to its code. */
    EXPECT_RUN(&f.w, "FCALL count 0", "ERR Function not found");
    fixture_deinit(&f);
}

#define VARIABLES                                                                                  \
    "#!lua name=l\nlocal n, none, t, key = 0, nil, {3, 1, 2, x = 1, sub = {}}, {} "                \
    "local set, object = {[key] = 1}, setmetatable({}, {__index = {}}) "                           \
    "local words = ('a b c d e f g h i'):gmatch('%a') "                                            \
    "local co = coroutine.wrap(function() for i = 1, 99 do coroutine.yield(i) end end) "           \
    "local function put(to) to.x = 2 end cjson.encode_number_precision(3) "                        \
    "local function show() return cjson.encode{n, t, key, 1 / 3, none, object.x, t.y} end "        \
    "redis.register_function('show', show) "

TEST(no_change_to_a_variable_of_a_library_reaches_the_next_call)
{
    static const char *const changes[] = {
        "n = 1",
        "n = -n",
        "none = 1",
        "t.x = 2",
        "t.x = nil",
        "t.y = 1",
        "t.sub[1] = 1",
        "put(t)",
        "t = {}",
        "next(set).x = 1",
        "getmetatable(object).__index.x = 1",
        "rawset(t, 'x', 2)",
        "table.insert(t, 4)",
        "table.remove(t)",
        "table.sort(t)",
        "pcall(rawset, t, 1, 0)",
        "setmetatable(t, {__index = {y = 1}})",
        "loadstring('(...).x = 2')(t)",
        "local u = {} setmetatable(u, {__newindex = t}) u.x = 2",
        "local u = {} u = t u.x = 2",
        "local u = n and t or {} u.x = 2",
        "local u = t if none then u = {} end u.x = 2",
        "local u = {} for i = 1, 2 do u.x = 2 u = t end",
        "local u = {} while not u.sub or u.x == 1 do u.x = 2 u = t end",
        "local u = {} local function f() u = t end f() u.x = 2",
        "do local a, b = {}, {} end local a, b = unpack{t, t} b.x = 2",
        "do local a, b, c, d, e = {}, {}, {}, {}, {} end for _, u in ipairs{t} do u.x = 2 end",
        "coroutine.wrap(function() t.x = 2 end)()",
        "for i = 1, 2000 do t[i] = i end",
        "return words()",
        "return co()",
        "cjson.encode_number_precision(9)",
        "t.x = 2 error('stop')",
        "t.x = 2 while true do end",
        "for i = 1, 1e9 do t[i] = i end"};
    struct fixture f;
    char code[1000];
    fixture_init(&f);
    script_engine_limits(f.e)->steps = 1000000;
    script_engine_limits(f.e)->memory = 1 << 20;
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        snprintf(code, sizeof code, "%s redis.register_function('f', function() %s end)", VARIABLES,
                 changes[i]);
        char *shown = strdup(call(&f, "show", code)), *first = strdup(call(&f, "f", code));
        assert_non_null(strstr(shown, ",0.333]"));
        if (strcmp(call(&f, "show", code), shown) != 0 || strcmp(call(&f, "f", code), first) != 0)
            fail_msg("a later call sees the effect of: %s", changes[i]);
        free(shown), free(first);
    }
    fixture_deinit(&f);
}

TEST(a_call_that_changes_its_library_fails_and_writes_nothing_unless_that_is_scratch_space)
{
    static const char *const changes[][2] = {{"n = n + 1", "'n'"},
                                             {"n = nil", "'n'"},
                                             {"none = 'closed'", "'none'"},
                                             {"none = {}", "'none'"},
                                             {"t = {}", "'t'"},
                                             {"put(t)", "'x'"},
                                             {"t.y = (t.y or 0) + 1", "'y'"},
                                             {"t.sub = nil", "'sub'"},
                                             {"t.sub[42] = true", "an item"},
                                             {"t[1] = t[1] + 1", "an item"},
                                             {"table.remove(t)", "an item"},
                                             {"words()", "an iterator"},
                                             {"setmetatable(t, {})", "a metatable"},
                                             {"n = 1 n = 0 t.y = 1 t.y = nil", nullptr}};
    struct fixture f;
    char code[1000];
    int count = 0;
    fixture_init(&f);
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        for (int is_scratch = 0; is_scratch < 2; is_scratch++) {
            snprintf(code, sizeof code,
                     "%s redis.register_function('f', function() %s "
                     "return redis.call('incr', 'k') end)%s",
                     VARIABLES, changes[i][0], is_scratch ? SCRATCH : "");
            const char *reply = call(&f, "f", code);
            if (changes[i][1] && !is_scratch)
                assert_non_null(strstr(reply, changes[i][1]));
            else
                assert_int_equal(atoi(reply), ++count);
        }
    }
    fixture_deinit(&f);
}

TEST(a_counter_is_found_whatever_the_calls_before_it_have_done)
{
    static const char code[] =
        VARIABLES "redis.register_function('counts', function() n = n + 1 end) "
                  "redis.register_function('removes', function() local s = t.sub t.sub = nil t.z = "
                  "1 t.z, t.sub = nil, s return 1 end) "
                  "redis.register_function('resumes', function() return co() end) "
                  "-- without --synod-scratch-variables";
    struct fixture f;
    fixture_init(&f);
    for (int i = 0; i < 6; i++) {
        if (i < 3) assert_string_equal(call(&f, "removes", code), "1");
        if (i >= 3) assert_non_null(strstr(call(&f, "resumes", code), "has a coroutine or"));
        assert_non_null(strstr(call(&f, "counts", code), "the variable 'n'"));
    }
    fixture_deinit(&f);
}

TEST(a_call_pays_neither_for_other_functions_nor_for_tables_that_it_only_reads)
{
    static const char code[] =
        "#!lua name=l\nlocal n, memo, all = nil, {}, {} for i = 1, 1000 do "
        "all[i] = function() return i end redis.register_function('f' .. i, all[i]) end "
        "redis.register_function('reads', function() local r = {} "
        "for i = 1, 2 do r[i] = all[i]() end table.insert(r, 3) return r end) "
        "redis.register_function('writes', function(k) n = (n or 0) + 1 memo[k] = n return n "
        "end)" SCRATCH;
    struct fixture f;
    fixture_init(&f);
    for (int round = 0; round < 3; round++) {
        assert_string_equal(call(&f, "f7", code), "7");
        assert_string_equal(call(&f, "reads", code), "[1, 2, 3]");
        assert_string_equal(call(&f, "writes", code), "1");
        script_engine_limits(f.e)->steps = 500;
    }
    fixture_deinit(&f);
}

TEST(functions_whose_tables_fit_only_one_at_a_time_are_all_checked)
{
    static const char code[] =
        "#!lua name=l\nfor _, name in ipairs{'f', 'g', 'h'} do local t = {} "
        "for i = 1, 8000 do t[i] = {n = i} end "
        "redis.register_function(name, function() if name == 'h' then t[1].n = 0 end "
        "return t[7].n end) end";
    struct fixture f;
    fixture_init(&f);
    for (int i = 0; i < 6; i++) assert_string_equal(call(&f, i % 2 ? "f" : "g", code), "7");
    assert_non_null(strstr(call(&f, "h", code), "the field 'n'"));
    fixture_deinit(&f);
}

TEST(loaded_libraries_keep_a_bounded_amount_of_memory)
{
    struct fixture f;
    char code[200];
    fixture_init(&f);
    for (int i = 0; i < 40; i++) {
        snprintf(code, sizeof code,
                 "#!lua name=l\nlocal s redis.register_function('f', "
                 "function() s = ('%02d'):rep(2e6) return #s end)" SCRATCH,
                 i);
        assert_string_equal(call(&f, "f", code), "4000000");
        assert_true(script_engine_memory(f.e) < SCRIPT_MEMORY);
    }
    fixture_deinit(&f);
}

/* Loads the library `name`, with `count` functions named `prefix` and a number. */
static const char *load_many(struct fixture *f, const char *name, const char *prefix, int count)
{
    char code[200];
    snprintf(code, sizeof code,
             "#!lua name=%s\nfor i = 1, %d do redis.register_function('%s' .. i, type) end", name,
             count, prefix);
    return load_library(f, code, true);
}

TEST(function_names_are_unique_across_libraries_and_their_number_is_bounded, CI)
{
    struct fixture f;
    fixture_init(&f);
    f.w.unchecked = true;
    for (char name[] = "a"; name[0] <= 'j'; name[0]++)
        assert_int_equal(load_many(&f, name, name, 10000)[0], '\'');
    assert_non_null(strstr(load_many(&f, "k", "k", 1), "limited to 100000 functions"));
    assert_string_equal(load_many(&f, "a", "a", 9000), "'a'");
    assert_string_equal(load_many(&f, "k", "J999", 1), "ERR Function J9991 already exists");
    assert_string_equal(load_many(&f, "k", "a999", 1), "'k'");
    fixture_deinit(&f);
}

/* Runs FUNCTION RESTORE ... REPLACE with two libraries that each register one function. */
static const char *restore_two(struct fixture *f, const char *const library[2],
                               const char *const function[2])
{
    struct buf dump = {0};
    char code[200];
    for (int i = 0; i < 2; i++) {
        snprintf(code, sizeof code, "#!lua name=%s\nredis.register_function('%s', type)",
                 library[i], function[i]);
        function_dump_library(&dump, bytes_str(code));
    }
    function_dump_end(&dump);
    struct bytes v[] = {BYTES("FUNCTION"), BYTES("RESTORE"), buf_bytes(&dump), BYTES("REPLACE")};
    const char *reply = world_run_args(&f->w, v, 4);
    buf_deinit(&dump);
    return reply;
}

TEST(the_libraries_of_a_payload_are_checked_against_each_other)
{
    static const char *const ab[] = {"a", "b"}, *const ba[] = {"b", "a"}, *const aa[] = {"a", "a"};
    struct fixture f;
    fixture_init(&f);
    assert_string_equal(restore_two(&f, aa, ab), "ERR Library a already exists");
    assert_string_equal(restore_two(&f, ab, aa), "ERR Function a already exists");
    assert_string_equal(restore_two(&f, ab, ab), "OK");
    assert_string_equal(restore_two(&f, ab, ba), "OK"); /* The libraries swap their functions. */
    fixture_deinit(&f);
}

TEST(function_restore_accepts_only_an_intact_dump)
{
    struct fixture f;
    struct buf dump = {0};
    fixture_init(&f);
    assert_string_equal(load_library(&f, COUNTER, false), "'counter'");
    struct bytes request[] = {BYTES("FUNCTION"), BYTES("DUMP")};
    struct bytes reply = world_run_raw(&f.w, request, 2);
    const uint8_t *line = memchr(reply.data, '\n', reply.size);
    buf_append(&dump, line + 1, reply.size - (size_t)(line + 1 - reply.data) - 2);

    struct bytes put[] = {BYTES("FUNCTION"), BYTES("RESTORE"), buf_bytes(&dump), BYTES("APPEND")};
    assert_string_equal(world_run_args(&f.w, put, 4), "ERR Library counter already exists");
    put[3] = BYTES("REPLACE");
    assert_string_equal(world_run_args(&f.w, put, 4), "OK");
    EXPECT_RUN(&f.w, "FUNCTION FLUSH", "OK");
    put[3] = BYTES("FLUSH");
    assert_string_equal(world_run_args(&f.w, put, 4), "OK");
    EXPECT_RUN(&f.w, "FUNCTION STATS",
               "['running_script', nil, 'engines', ['LUA', ['libraries_count', 1, "
               "'functions_count', 1]]]");
    for (size_t i = 0; i < dump.size; i++) { /* A change to any byte must be rejected. */
        dump.data[i] ^= 1;
        assert_string_equal(world_run_args(&f.w, put, 4),
                            "ERR DUMP payload version or checksum are wrong");
        dump.data[i] ^= 1;
    }
    for (size_t size = 0; size < dump.size; size++) {
        put[2] = bytes_of(dump.data, size);
        assert_string_equal(world_run_args(&f.w, put, 4),
                            "ERR DUMP payload version or checksum are wrong");
    }
    buf_deinit(&dump);
    fixture_deinit(&f);
}

/* This payload comes from redis-server 7.0.15 and contains a compressed string. */
TEST(a_payload_of_redis_is_understood)
{
    struct fixture f;
    fixture_init(&f);
    static const char payload[] =
        "\xf5\xc3\x40\x47\x40\x7b\x1f\x23\x21\x6c\x75\x61\x20\x6e\x61\x6d\x65\x3d\x7a\x7a\x0a"
        "\x72\x65\x64\x69\x73\x2e\x72\x65\x67\x69\x73\x74\x65\x72\x5f\x66\x75\x6e\x0b\x63\x74"
        "\x69\x6f\x6e\x28\x27\x7a\x7a\x27\x2c\x20\xe0\x00\x0e\x0a\x29\x20\x72\x65\x74\x75\x72"
        "\x6e\x20\x27\x61\xe0\x2c\x00\x05\x27\x20\x65\x6e\x64\x29\x0a\x00\x05\x10\xcc\xfc\xfa"
        "\xb1\xfb\x56";
    struct bytes put[] = {BYTES("FUNCTION"), BYTES("RESTORE"),
                          bytes_of(payload, sizeof payload - 1)};
    assert_string_equal(world_run_args(&f.w, put, 3), "OK");
    EXPECT_RUN(
        &f.w, "FUNCTION LIST",
        "[['library_name', 'zz', 'engine', 'LUA', 'functions', [['name', 'zz', 'description', nil, "
        "'flags', []]]]]");
    fixture_deinit(&f);
}

TEST(the_api_has_the_additions_of_redis_8_and_valkey)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_EVAL(&f, "return {server.call('ping'), server.SERVER_NAME}", "[PONG, 'synod']");
    expect_error(&f, "server.call = nil", "readonly table");
    EXPECT_EVAL(&f, "local t = os.clock() return os.clock() >= t", "1");
    EXPECT_EVAL(&f, "redis.debug('x') return redis.breakpoint()", "nil");
    EXPECT_EVAL(
        &f, "cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[],{}]'))",
        "'[[],{}]'");
    EXPECT_EVAL(&f, "return cjson.encode(cjson.decode('[[]]'))", "'[{}]'");
    fixture_deinit(&f);
}

TEST(numbers_become_arguments_in_their_shortest_form)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_EVAL(&f, "return redis.call('echo', 0.1)", "'0.1'");
    EXPECT_EVAL(&f, "return redis.call('incrby', KEYS[1], 1e17)", "100000000000000000");
    EXPECT_EVAL(&f, "return redis.call('echo', -1/0)", "'-inf'");
    fixture_deinit(&f);
}

TEST(resp3_replies_become_tables_that_name_their_type)
{
    struct fixture f;
    fixture_init(&f);
    EXPECT_RUN(&f.w, "HSET h f v", "1");
    EXPECT_RUN(&f.w, "SADD s m", "1");
    EXPECT_EVAL(&f, "redis.setresp(3) return redis.call('hgetall', 'h').map.f", "'v'");
    EXPECT_EVAL(&f, "redis.setresp(3) return tostring(redis.call('smembers', 's').set.m)",
                "'true'");
    EXPECT_EVAL(&f, "return {big_number = '12\\r\\n3'}", "'12  3'");
    fixture_deinit(&f);
}

TEST(the_options_of_cjson_take_effect)
{
    struct fixture f;
    fixture_init(&f);
    expect_error(&f, "cjson.decode_max_depth(1) return cjson.decode('[[1]]')", "nested");
    expect_error(&f, "cjson.decode_invalid_numbers(false) return cjson.decode('0x10')", "invalid");
    EXPECT_EVAL(&f, "cjson.encode_invalid_numbers('null') return cjson.encode(1 / 0)", "'null'");
    EXPECT_EVAL(&f, "return cjson.new().encode({cjson.encode_keep_buffer()})", "'[true]'");
    fixture_deinit(&f);
}
