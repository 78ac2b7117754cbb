/* Tests that a short request which would allocate a lot of memory is rejected before it does. The
 * limits here are far below a node's. Without them, each request would take tens of MiB. */
#include "base/mem.h"
#include "redis/heap.h"
#include "redis/world.h"
#include "script/engine.h"

#define LIMIT    (256u << 10)
#define PEAK_MAX (8 * LIMIT)

static const struct world_limits limits = {.reply = LIMIT, .effects = LIMIT, .memory = LIMIT};

/* Runs the command made of `head`, `times` copies of `part`, and `tail`. Checks the peak allocation
 * and returns the reply. */
static const char *repeat(struct world *w, const char *head, const char *part, int times,
                          const char *tail, size_t peak_max)
{
    struct buf line = {0};
    struct bytes *v = mem_alloc((size_t)(4 * times + 16) * sizeof *v);
    uint32_t count = 0;
    buf_printf(&line, "%s ", head);
    for (int i = 0; i < times; i++) buf_printf(&line, "%s ", part);
    buf_printf(&line, "%s", tail);
    buf_u8(&line, 0);
    for (char *word = strtok((char *)line.data, " "); word; word = strtok(NULL, " "))
        v[count++] = bytes_str(word);
    buf_deinit(&w->first);
    heap_mark();
    const char *reply = world_run_args(w, v, count);
    if (heap_peak() > peak_max) fail_msg("'%s %s ...' took %zu bytes", head, part, heap_peak());
    mem_free(v);
    buf_deinit(&line);
    return reply;
}

static void refused(struct world *w, const char *head, const char *part, int times,
                    const char *tail)
{
    w->limits = limits;
    assert_string_equal(repeat(w, head, part, times, tail, PEAK_MAX), WORLD_REFUSED);
    w->limits = (struct world_limits){0};
}

/* Runs `line` with one more argument, which is `number` padded with zeros to `size` bytes. */
static void with_long_word(struct world *w, const char *line, int size, int number)
{
    struct buf word = {0};
    buf_printf(&word, "%0*d", size, number);
    buf_u8(&word, 0);
    w->unchecked = true;
    assert_true(strncmp(repeat(w, line, "", 0, (char *)word.data, SIZE_MAX), "ERR", 3) != 0);
    buf_deinit(&word);
}

TEST(repeated_fields_and_ids_do_not_multiply_a_value)
{
    WORLD(w);
    with_long_word(&w, "hset h f", 1000, 0);
    refused(&w, "hmget h", "f", 20000, "");
    refused(&w, "hgetex h fields 20000", "f", 20000, "");
    refused(&w, "hrandfield h -5000 withvalues", "", 0, "");
    with_long_word(&w, "xadd x 1-1 f", 450, 0);
    EXPECT_RUN(&w, "xgroup create x g 0", "OK");
    refused(&w, "xclaim x g c 0", "1-1", 40000, "force");
    with_long_word(&w, "sadd s", 450, 0);
    refused(&w, "srandmember s -40000", "", 0, "");
    with_long_word(&w, "zadd z 1", 450, 0);
    refused(&w, "zrandmember z -40000", "", 0, "");
    world_deinit(&w);
}

TEST(sort_is_refused_before_it_multiplies_items_or_weights)
{
    WORLD(w);
    for (int i = 0; i < 100; i++) with_long_word(&w, "rpush l", 1000, i);
    refused(&w, "sort l", "get #", 300, "");
    refused(&w, "sort l", "get #", 300, "store other");
    assert_string_equal(repeat(&w, "rpush ones", "1", 2000, "", SIZE_MAX), "2000");
    refused(&w, "sort ones", "get nothing", 3000, "");
    with_long_word(&w, "set weight1", 20000, 0);
    refused(&w, "sort ones by weight* alpha limit 0 1", "", 0, "");
    world_add(&w, "rpush many", "", 0, 100000);
    refused(&w, "sort many limit 0 1", "", 0, "");
    world_deinit(&w);
}

TEST(a_key_that_is_named_many_times_is_not_copied_each_time)
{
    WORLD(w);
    /* Makes the root row large. */
    for (int i = 0; i < 4; i++) with_long_word(&w, "zadd long 1", 30000, i);
    refused(&w, "zunion 300", "long", 300, "");
    world_add(&w, "sadd s", "", 0, 1000);
    refused(&w, "zunion 300", "s", 300, "");
    refused(&w, "sunion", "s", 20000, "");
    refused(&w, "zdiff 40000", "nothing", 40000, "");
    world_deinit(&w);
}

TEST(many_matches_do_not_multiply_a_json_value)
{
    static char line[40000];
    WORLD(w);
    EXPECT_RUN(&w, "json.set j $ []", "OK");
    assert_string_equal(repeat(&w, "json.arrappend j .", "[]", 2000, "", SIZE_MAX), "2000");
    snprintf(line, sizeof line, "\"%030000d\"", 0);
    refused(&w, "json.set j $[*]", "", 0, line);
    refused(&w, "json.merge j $[*]", "", 0, line);
    refused(&w, "json.arrappend j $[*]", "", 0, line);
    refused(&w, "json.get j indent", "", 0, line);
    refused(&w, "json.get j", "$..*", 5000, "");
    refused(&w, "json.mget", "j", 5000, "$");
    world_deinit(&w);
}

TEST(a_command_on_a_large_key_is_refused_before_it_has_copied_the_key, VERIFY)
{
    static const char *const lines[] = {
        "dump z",
        "zrangestore other z 0 -1",
        "zremrangebyrank z 0 50000",
        "zscan z 0 count 100000",
        "zrandmember z 90000",
        "zinterstore other 1 z",
        "georadius z -180 -85 9000 km",
        "sunionstore other s",
        "srandmember s 20000",
        "sscan s 0 count 100000",
        "bitop not other bits",
        "dump bits",
        "lcs a a len",
    };
    WORLD(w);
    world_add(&w, "zadd z", "0000000000000000000000000000", 0, 200000);
    world_add(&w, "sadd s", "a member that is not short at all ", 0, 100000);
    with_long_word(&w, "set a", 2000, 0);
    EXPECT_RUN(&w, "setbit bits 100000000 1", "0");
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) refused(&w, lines[i], "", 0, "");
    world_deinit(&w);
}

TEST(each_command_of_a_script_has_the_whole_working_memory)
{
    WORLD(w);
    struct script_engine *engine = script_engine_new(&(struct script_host){0});
    w.scripts = script_engine_runner(engine);
    world_add(&w, "rpush l", "", 0, 1000);
    w.limits = limits;
    EXPECT_RUN(&w, "eval \"for i = 1, 50 do redis.call('sort', 'l') end return 1\" 0", "1");
    world_deinit(&w);
    script_engine_free(engine);
}

TEST(a_script_cannot_multiply_a_string_by_passing_it_many_times)
{
    WORLD(w);
    struct script_engine *engine = script_engine_new(&(struct script_host){0});
    script_engine_limits(engine)->memory = 4 * LIMIT;
    w.scripts = script_engine_runner(engine);
    heap_mark();
    EXPECT_RUN(&w,
               "eval \"local t, s = {}, ('x'):rep(30000) for i = 1, 1000 do t[i] = s end "
               "return redis.pcall('xadd', 'x', '*', unpack(t))\" 0",
               "ERR the arguments of redis.call are larger than a script's memory limit; pass "
               "fewer or smaller arguments");
    assert_in_range(heap_peak(), 0, PEAK_MAX);
    world_deinit(&w);
    script_engine_free(engine);
}

TEST(command_descriptions_are_not_repeated_without_limit)
{
    WORLD(w);
    const char *error = "ERR the reply would be larger than 1 MiB; name each command only once";
    assert_string_equal(repeat(&w, "command docs", "cluster", 5000, "", 3 << 20), error);
    assert_string_equal(repeat(&w, "command info", "cluster", 5000, "", 3 << 20), error);
    (void)world_run(&w, "command docs");
    /* Naming each command once stays within the limit. */
    assert_in_range(w.first.size, 50000, 1 << 19);
    world_deinit(&w);
}

TEST(a_description_that_functions_share_is_not_copied_without_limit)
{
    WORLD(w);
    struct script_engine *engine = script_engine_new(&(struct script_host){0});
    w.scripts = script_engine_runner(engine);
    heap_mark();
    EXPECT_RUN(
        &w,
        "function load \"#!lua name=lib\\nlocal text = ('x'):rep(100000) for i = 1, 400 do "
        "redis.register_function{function_name = 'f' .. i, callback = function() end, "
        "description = text} end\"",
        "ERR the descriptions of the library's functions are larger than 8 MiB; shorten them");
    assert_in_range(heap_peak(), 0, 20 << 20);
    world_deinit(&w);
    script_engine_free(engine);
}

TEST(an_element_is_added_beside_a_large_one_without_copying_that)
{
    static const char *const cases[][2] = {{"hset k m", "hset k a v"},
                                           {"hset k m", "hset k z v"},
                                           {"rpush k", "lpush k v"},
                                           {"rpush k", "rpush k v"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        WORLD(w);
        with_long_word(&w, cases[i][0], 2 * LIMIT, 0);
        w.limits = limits;
        assert_string_equal(repeat(&w, cases[i][1], "", 0, "", LIMIT), i < 2 ? "1" : "2");
        world_deinit(&w);
    }
}
