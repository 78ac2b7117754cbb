/* Tests of FT.AGGREGATE. The harness hands each document to one of several runs, as if they were
 * groups, and merges their answers in another run. It therefore needs no index or cluster. */
#include "ext/search/aggregate.h"
#include "ext/search/search_run.h"
#include "redis/world.h"

#include <math.h>

#define WORDS_MAX 600

struct fixture {
    struct world world;
    struct schema *schema;
    uint32_t documents, groups;
    struct prng random; /* chooses the documents' groups and order */
    size_t sent_bytes;  /* by the groups of the last aggregation */
    struct world_limits limits;
    struct buf text;
};

/* Splits at spaces outside backquotes. */
static uint32_t split(const char *line, struct bytes *words)
{
    uint32_t count = 0;
    while (*line) {
        bool quoted = *line == '`';
        const char *end = strchrnul(line += quoted, quoted ? '`' : ' ');
        assert_true(count < WORDS_MAX);
        words[count++] = bytes_of(line, (size_t)(end - line));
        for (line = end + quoted; *line == ' ';) line++;
    }
    return count;
}

static void begin(struct fixture *f, const char *definition)
{
    struct bytes words[WORDS_MAX];
    struct buf blobs = {0};
    *f = (struct fixture){.groups = 3};
    world_init(&f->world);
    f->world.unchecked = true;
    prng_init(&f->random, 1);
    for (uint32_t i = 0, count = split(definition, words); i < count; i++)
        buf_blob(&blobs, words[i]);
    f->schema = schema_parse(buf_bytes(&blobs), &f->text);
    assert_non_null(f->schema);
    buf_deinit(&blobs);
}

static void end(struct fixture *f)
{
    schema_free(f->schema);
    world_deinit(&f->world);
    buf_deinit(&f->text);
}

static void add(struct fixture *f, const char *fields)
{
    char line[300];
    snprintf(line, sizeof line, f->schema->on_json ? "JSON.SET d%u $ %s" : "HSET d%u %s",
             f->documents++, fields);
    world_run(&f->world, line);
}

static void begin_shop(struct fixture *f)
{
    begin(f, "ix SCHEMA kind TAG price NUMERIC n NUMERIC");
    add(f, "kind toy price 10 n 1 tags red,blue");
    add(f, "kind toy price 9 tags red");
    add(f, "kind book price 2.5 n 3");
    add(f, "kind toy price 10 n 4");
    add(f, "price 100 n 5");
}

/* Runs one group over the documents i with group_of[i] == group, from a random first document. */
static bool run_group(struct fixture *f, struct search_run *coordinator, const uint8_t *group_of,
                      uint32_t group, struct buf *answer)
{
    struct search_run r = {.search = coordinator->search, .request.command = SEARCH_FT_AGGREGATE};
    bool ok = search_run_parse(&r);
    uint32_t first = (uint32_t)prng_below(&f->random, f->documents + 1);
    for (uint32_t k = 0; ok && k < f->documents; k++) {
        char key[16];
        uint32_t i = (first + k) % f->documents;
        snprintf(key, sizeof key, "d%u", i);
        struct search_hit hit = {.key = bytes_str(key), .score = i / 2.0};
        if (group_of[i] == group) ok = r.ops->visit(&r.search, r.state, &hit);
    }
    ok = ok && r.ops->flush(&r.search, r.state, answer);
    buf_append_bytes(&coordinator->error, buf_bytes(&r.error));
    search_run_deinit(&r);
    f->sent_bytes += answer->size;
    return ok;
}

/* Returns the reply in the notation of world_run, or the error. */
static const char *aggregate(struct fixture *f, const char *steps)
{
    struct bytes words[3 + WORDS_MAX] = {BYTES("FT.AGGREGATE"), BYTES("ix"), BYTES("*")};
    struct view *v = world_begin(&f->world);
    if (f->limits.memory) v->memory_max = f->limits.memory;
    if (f->limits.work_ns) v->work_max = f->limits.work_ns;
    struct search_run r = {.search = {v, {words, 3 + split(steps, words + 3)}, f->schema},
                           .request.command = SEARCH_FT_AGGREGATE};
    uint8_t *group_of = malloc(f->documents + 1);
    for (uint32_t i = 0; i < f->documents; i++)
        group_of[i] = (uint8_t)prng_below(&f->random, f->groups);
    struct buf part = {0};
    bool ok = search_run_parse(&r);
    f->sent_bytes = 0;
    for (uint32_t g = 0; ok && g < f->groups; g++) {
        ok = run_group(f, &r, group_of, g, &part) &&
             r.ops->merge(&r.search, r.state, buf_bytes(&part));
        buf_clear(&part);
    }
    ok = ok && r.ops->reply(&r.search, r.state, &(struct reply){&part, f->world.version});
    buf_clear(&f->text);
    if (ok)
        world_text(buf_bytes(&part), &f->text);
    else
        buf_append_bytes(&f->text, v->missed ? BYTES(WORLD_REFUSED) : buf_bytes(&r.error));
    buf_u8(&f->text, 0);
    search_run_deinit(&r);
    buf_deinit(&part);
    free(group_of);
    return (const char *)f->text.data;
}

#define EXPECT(f, steps, reply) assert_string_equal(aggregate(f, steps), reply)

static void expect_error(struct fixture *f, const char *steps, const char *part)
{
    const char *text = aggregate(f, steps);
    if (strncmp(text, "ERR", 3) != 0 || !strstr(text, part)) fail_msg("%s gives %s", steps, text);
}

TEST(steps_run_in_their_order)
{
    struct fixture f;
    begin_shop(&f);
    EXPECT(&f, "LOAD 4 @__key n AS count LIMIT 1 2",
           "[5, ['__key', 'd1'], ['__key', 'd2', 'count', '3']]");
    EXPECT(&f, "LOAD * FILTER `@price < 5`", "[1, ['price', '2.5', 'kind', 'book', 'n', '3']]");
    EXPECT(&f, "ADDSCORES APPLY @__score*2 AS i SORTBY 2 @i DESC MAX 1",
           "[5, ['__score', '2', 'i', '4']]");
    EXPECT(&f, "SORTBY 4 @price DESC @n DESC MAX 4 LOAD 1 kind",
           "[5, ['price', '100', 'n', '5'], ['price', '10', 'n', '4', 'kind', 'toy'], ['price', "
           "'10', 'n', '1', 'kind', 'toy'], ['price', '9', 'kind', 'toy']]");
    EXPECT(&f, "SORTBY 2 @n DESC LIMIT 3 9", "[5, ['n', '1'], []]");
    EXPECT(&f, "LIMIT 0 1 SORTBY 1 @price", "[5, ['price', '2.5']]");
    EXPECT(&f, "SORTBY 1 @price FILTER @price>9 LIMIT 0 1", "[3, ['price', '10']]");
    EXPECT(&f, "LOAD 1 price APPLY 7 AS price LIMIT 0 1", "[5, ['price', '7']]");
    EXPECT(&f, "LIMIT 0 0", "[5]");
    EXPECT(&f, "APPLY case(exists(@n),@n*2,'none') AS c LIMIT 0 2",
           "[5, ['n', '1', 'c', '2'], ['c', 'none']]");
    f.world.version = 3;
    EXPECT(&f, "LOAD 1 n LIMIT 0 1",
           "{attributes: [], format: STRING, results: [{extra_attributes: {'n': '1'}, values: "
           "[]}], total_results: 5, warning: []}");
    end(&f);
}

TEST(reducers_summarize_each_group)
{
    struct fixture f;
    begin_shop(&f);
    EXPECT(&f, "GROUPBY 1 @kind REDUCE COUNT 0 REDUCE SUM 1 @n AS s",
           "[3, ['kind', 'book', '__generated_aliascount', '1', 's', '3'], ['kind', 'toy', "
           "'__generated_aliascount', '3', 's', '5'], ['kind', nil, '__generated_aliascount', '1', "
           "'s', '5']]");
    EXPECT(&f,
           "GROUPBY 0 REDUCE AVG 1 @n AS a REDUCE MIN 1 @price AS lo REDUCE MAX 1 @price AS hi "
           "REDUCE STDDEV 1 @n AS d",
           "[1, ['a', '3.25', 'lo', '2.5', 'hi', '100', 'd', '1.70782512766']]");
    EXPECT(&f,
           "GROUPBY 0 REDUCE TOLIST 1 @price AS l REDUCE COUNT_DISTINCT 1 @kind AS d REDUCE "
           "COUNT_DISTINCTISH 1 @price AS i",
           "[1, ['l', ['2.5', '9', '10', '100'], 'd', '2', 'i', '4']]");
    EXPECT(&f,
           "GROUPBY 0 REDUCE QUANTILE 2 @price 0.4 AS a REDUCE QUANTILE 2 @price 0.8 AS b REDUCE "
           "QUANTILE 2 @price 1 AS c",
           "[1, ['a', '9', 'b', '10', 'c', '100']]");
    EXPECT(&f,
           "GROUPBY 0 REDUCE FIRST_VALUE 4 @kind BY @n DESC AS a REDUCE FIRST_VALUE 3 @n BY @price "
           "AS b",
           "[1, ['a', nil, 'b', '3']]");
    EXPECT(&f, "SORTBY 1 @price GROUPBY 0 REDUCE FIRST_VALUE 1 @kind AS k", "[1, ['k', 'book']]");
    EXPECT(
        &f,
        "LOAD 1 tags FILTER exists(@tags) APPLY split(@tags) AS t GROUPBY 1 @t REDUCE COUNT 0 AS c",
        "[2, ['t', 'blue', 'c', '1'], ['t', 'red', 'c', '2']]");
    EXPECT(&f, "GROUPBY 1 @price REDUCE COUNT 0 AS c GROUPBY 1 @c REDUCE COUNT 0 AS prices",
           "[2, ['c', '1', 'prices', '3'], ['c', '2', 'prices', '1']]");
    end(&f);
}

TEST(json_numbers_are_numbers_in_every_dialect)
{
    struct fixture f;
    begin(&f, "ix ON JSON SCHEMA $.n AS n NUMERIC");
    add(&f, "'{\"n\":10,\"x\":10,\"s\":\"007\"}'");
    add(&f, "'{\"n\":9,\"x\":9,\"s\":\"01\"}'");
    EXPECT(&f, "LOAD 6 $.x AS x $.s AS s SORTBY 2 @x @s",
           "[2, ['x', '9', 's', '01'], ['x', '10', 's', '007']]");
    EXPECT(&f, "LOAD 1 $.x APPLY @n+1 AS m LIMIT 0 1 DIALECT 3",
           "[2, ['$.x', '[10]', 'n', '10', 'm', '11']]");
    end(&f);
}

TEST(expressions_follow_redisearch)
{
    static const char *const cases[][2] = {
        {"1 + 2 * 3 ^ 2 ^ 0.5 > 10 && !0 || 0", "1"},
        {"10 - 4 - 3 + -1e-1", "2.9"},
        {"7 % 4 / 2", "1.5"},
        {"1 / 0", "nan"},
        {"'5' + ''", "5"},
        {"'10' < '9'", "1"},
        {"'10' < 9", "0"},
        {"'a' != 1", "1"},
        {"NULL < -inf", "1"},
        {"exists(@n) && @n > 0", "0"},
        {"floor(-2.5) + abs(-1) + log2(8)", "1"},
        {"upper('a\\-b')", "A-B"},
        {"substr('hello', -4, -1)", "ell"},
        {"contains('aaa', 'aa')", "2"},
        {"startswith('ab', 'abc') + strlen('é')", "2"},
        {"format('%s%%%s', 1.5, 'x')", "1.5%x"},
        {"geodistance('13.361389,38.115556', 15.087269, 37.502669)", "166274.26"},
        {"month(951868799) + dayofmonth(951868799)", "949363229"}};
    struct fixture f;
    begin(&f, "ix SCHEMA n NUMERIC");
    add(&f, "other 1");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char steps[200], reply[100];
        snprintf(steps, sizeof steps, "APPLY `%s` AS r", cases[i][0]);
        snprintf(reply, sizeof reply, "[1, ['r', '%s']]", cases[i][1]);
        EXPECT(&f, steps, reply);
    }
    end(&f);
}

TEST(errors_name_their_cause)
{
    static const char *const cases[][2] = {
        {"WITHCURSOR COUNT many", "WITHCURSOR"},
        {"APPLY timefmt(1) AS t", "timefmt"},
        {"GROUPBY 0 REDUCE HLL 1 @n", "HLL"},
        {"GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 1001", "random_sample"},
        {"SORTBY 1 @absent", "absent"},
        {"GROUPBY 1 @kind FILTER @n", "`n`"},
        {"APPLY @n+1 AS m", "no value for @n"},
        {"APPLY 'a'+1 AS m", "to a number"},
        {"APPLY strlen(1) AS m", "must be a string"},
        {"APPLY substr('a') AS m", "substr"},
        {"FILTER (1", "offset 2"},
        {"FILTER 'a\\", "quote"},
        {"GROUPBY 2 @n", "GROUPBY"},
        {"GROUPBY 0 LOAD *", "LOAD"},
        {"GROUPBY 2 @n @n", "more than once"},
        {"GROUPBY 0 REDUCE QUANTILE 2 @n 2", "quantile"},
        {"LOAD 2 n AS", "LOAD"},
        {"LIMIT 0 -1", "LIMIT"}};
    struct fixture f;
    begin_shop(&f);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        expect_error(&f, cases[i][0], cases[i][1]);
    end(&f);
}

static void expect_repeated_error(struct fixture *f, const char *head, const char *part, int count,
                                  const char *tail, const char *error)
{
    struct buf steps = {0};
    buf_append_bytes(&steps, bytes_str(head));
    while (count--) buf_append_bytes(&steps, bytes_str(part));
    buf_append(&steps, tail, strlen(tail) + 1);
    expect_error(f, (const char *)steps.data, error);
    buf_deinit(&steps);
}

TEST(size_time_and_memory_are_bounded)
{
    const char *start = "APPLY 'a,' AS s ", *doubling = "APPLY format('%s%s',@s,@s) AS s ";
    struct fixture f;
    begin_shop(&f);
    expect_repeated_error(&f, "FILTER ", "(", 10000, "", "64 levels");
    expect_repeated_error(&f, "FILTER ", "1+", 10000, "1", "1024 operands");
    expect_repeated_error(&f, "", "FILTER 1 ", 65, "", "64 steps");
    expect_repeated_error(&f, start, doubling, 7,
                          "APPLY split(@s) AS a APPLY @a AS b GROUPBY 2 @a @b", "10000 groups");
    expect_repeated_error(&f, start, doubling, 12,
                          "FILTER contains(@s,substr(@s,0,4000)) TIMEOUT 5", "Timeout");
    f.limits.memory = 1 << 20;
    expect_repeated_error(&f, start, doubling, 22, "LIMIT 0 0", WORLD_REFUSED);
    f.limits.memory = 1550 << 10, f.groups = 1;
    /* The strings take 768 KiB, and the buffer in which the last one is built is too much. */
    expect_repeated_error(&f, "APPLY 'abc' AS s ", doubling, 17, "LIMIT 0 0", WORLD_REFUSED);
    f.limits = (struct world_limits){.work_ns = 1000000};
    expect_repeated_error(&f, start, doubling, 18, "LIMIT 0 0", WORLD_REFUSED);
    end(&f);
}

TEST(sums_are_exact_in_any_order)
{
    struct fixture f;
    begin(&f, "ix SCHEMA a NUMERIC t NUMERIC");
    add(&f, "a 1e30 t 1700000000000001");
    add(&f, "a 0.25 t 1700000000000002");
    add(&f, "a -1e30 t 1700000000000004");
    for (int i = 0; i < 10; i++)
        EXPECT(&f, "GROUPBY 0 REDUCE SUM 1 @a AS s REDUCE STDDEV 1 @t AS d",
               "[1, ['s', '0.25', 'd', '1.52752523165']]");
    add(&f, "a -inf t 0");
    EXPECT(&f, "GROUPBY 0 REDUCE SUM 1 @a AS s", "[1, ['s', '-inf']]");
    end(&f);
}

static void begin_random(struct fixture *f, int count)
{
    begin(f, "ix SCHEMA kind TAG x NUMERIC i NUMERIC");
    for (int i = 0; i < count; i++) {
        char fields[100];
        double x = ldexp((double)prng_below(&f->random, 2000) - 1000,
                         (int)prng_below(&f->random, 400) - 200);
        snprintf(fields, sizeof fields, "kind k%d x %.17g i %d", (int)prng_below(&f->random, 4), x,
                 i);
        add(f, fields);
    }
}

TEST(results_do_not_depend_on_the_layout)
{
    static const char *const plans[] = {
        "LOAD 1 i SORTBY 2 @kind DESC LIMIT 20 30", "LOAD * LIMIT 5 5",
        "GROUPBY 1 @kind REDUCE SUM 1 @x REDUCE STDDEV 1 @x REDUCE MIN 1 @x REDUCE TOLIST 1 @i "
        "REDUCE FIRST_VALUE 1 @i REDUCE QUANTILE 2 @x 0.3 REDUCE COUNT_DISTINCTISH 1 @x",
        "GROUPBY 1 @kind REDUCE RANDOM_SAMPLE 2 @i 3 REDUCE RANDOM_SAMPLE 2 @x 0",
        "APPLY @i%7 AS r GROUPBY 2 @r @kind REDUCE COUNT 0 AS c SORTBY 1 @c MAX 9"};
    struct fixture f;
    begin_random(&f, 200);
    for (size_t i = 0; i < sizeof plans / sizeof *plans; i++) {
        f.groups = 1;
        char *expected = strdup(aggregate(&f, plans[i]));
        assert_int_equal(expected[0], '[');
        for (f.groups = 1; f.groups <= 16; f.groups += 3) EXPECT(&f, plans[i], expected);
        free(expected);
    }
    end(&f);
}

TEST(a_sample_is_spread_over_the_rows_and_needs_little_memory)
{
    struct fixture f;
    begin_random(&f, 3000);
    f.limits.memory = 256 << 10;
    EXPECT(&f,
           "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @i 100 AS s GROUPBY 0 REDUCE COUNT_DISTINCT 1 @s AS n "
           "REDUCE AVG 1 @s AS mean APPLY abs(@mean-1500)<300 AS mean",
           "[1, ['n', '100', 'mean', '1']]");
    EXPECT(&f, "FILTER @i==7 GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @i 5 AS s", "[1, ['s', ['7']]]");
    end(&f);
}

TEST(groups_send_partial_results_instead_of_documents)
{
    struct fixture f;
    begin_random(&f, 3000);
    f.limits.memory = 256 << 10;
    aggregate(&f, "GROUPBY 1 @kind REDUCE AVG 1 @i REDUCE COUNT 0");
    assert_in_range(f.sent_bytes, 100, 600);
    EXPECT(&f, "SORTBY 2 @i DESC MAX 2", "[3000, ['i', '2999'], ['i', '2998']]");
    assert_in_range(f.sent_bytes, 100, 300);
    EXPECT(&f, "GROUPBY 0 REDUCE COUNT_DISTINCTISH 1 @i AS n APPLY abs(@n-3000)<300 AS n",
           "[1, ['n', '1']]");
    assert_in_range(f.sent_bytes, 3000, 3200);
    EXPECT(&f, "GROUPBY 1 @i REDUCE STDDEV 1 @x", WORLD_REFUSED);
    end(&f);
}

TEST(the_timeout_stops_the_loading_of_one_document)
{
    struct fixture f;
    begin(&f, "ix ON JSON SCHEMA $.n NUMERIC");
    add(&f, "[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]");
    f.limits.work_ns = 3000000;
    expect_error(&f,
                 "LOAD 9 $[?count($[?count($[?count($.*)>0])>0])<0] AS a "
                 "$[?count($[?count($[?count($.*)>0])>0])<0] AS b "
                 "$[?count($[?count($[?count($.*)>0])>0])<0] AS c TIMEOUT 1",
                 "Timeout");
    end(&f);
}
