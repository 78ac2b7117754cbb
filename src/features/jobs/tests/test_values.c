/* The values that jobs read and emit: tables, JSON documents and streams, in Lua and in queries.
 * Each test runs one map task and one reduce task in this process. */
#include "test.h"
#include "base/prng.h"
#include "features/jobs/task/task_run.h"
#include "features/jobs/task/task_value.h"

#include <stdio.h>

#define WORDS(...) ((const char *const[]){"j", "MAP", __VA_ARGS__, NULL})
#define COPY       " function reduce(k, values, emit) for v in values do emit(k, v) end end"

static struct job_spec spec_of(const char *const *word)
{
    struct bytes arg[16];
    struct job_spec spec;
    struct job_spec_error error;
    size_t count = 0;
    for (; word[count]; count++) arg[count] = bytes_str(word[count]);
    if (!job_spec_submit(arg, count, &spec, &error)) fail_msg("%s", error.text);
    return spec;
}

static bool collect(void *pairs, uint32_t partition, struct bytes piece, char *error)
{
    (void)partition, (void)error;
    buf_append_bytes(pairs, piece);
    return true;
}

static void collect_log(void *text, struct bytes line)
{
    buf_append_bytes(text, line);
}

/* Appends the task's log and error to `text`. */
static bool run_task(const struct job_spec *spec, bool reduces, struct bytes in, struct buf *pairs,
                     struct buf *text)
{
    struct task_run *t =
        task_run_new(&(struct task_run_options){.spec = spec,
                                                .task = {.partitions = 1, .reduces = reduces},
                                                .spill_fd = -1,
                                                .out = collect,
                                                .ctx = pairs,
                                                .log = collect_log,
                                                .log_ctx = text});
    bool good = task_run_feed(t, in) && task_run_end(t);
    if (!good) buf_printf(text, "ERROR %s", task_run_error(t));
    task_run_free(t);
    return good;
}

/* Returns the log, followed by the error or by the rows as "key=value ". The caller frees it. */
static struct buf run(const struct buf *records, const char *const *word)
{
    struct job_spec spec = spec_of(word);
    struct buf mapped = {0}, reduced = {0}, text = {0};
    struct task_value v;
    char number[40];
    if (run_task(&spec, false, buf_bytes(records), &mapped, &text))
        (void)run_task(&spec, true, buf_bytes(&mapped), &reduced, &text);
    for (struct reader r = reader_of(buf_bytes(&reduced)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        assert_true(task_value_get(reader_blob(&r), &v));
        if (v.kind == TASK_ROW && v.bytes.data[0]) continue; /* a note */
        buf_append_bytes(&text, key), buf_u8(&text, '=');
        buf_append_bytes(&text, task_value_text(&v, number)), buf_u8(&text, ' ');
    }
    buf_u8(&text, 0);
    buf_deinit(&mapped), buf_deinit(&reduced);
    return text;
}

static void expect(const struct buf *records, const char *const *word, const char *expected)
{
    struct buf text = run(records, word);
    assert_string_equal((const char *)text.data, expected);
    buf_deinit(&text);
}

static void expect_error(const struct buf *records, const char *const *word, const char *part)
{
    struct buf text = run(records, word);
    if (!strstr((const char *)text.data, "ERROR ") || !strstr((const char *)text.data, part))
        fail_msg("%s\ngave: %s\nexpected: %s", word[3], (const char *)text.data, part);
    buf_deinit(&text);
}

static void put_document(struct buf *records, const char *key, const char *text)
{
    assert_true(record_put_whole(records, RECORD_JSON, bytes_str(key), bytes_str(text)));
}

static struct buf documents(void)
{
    struct buf in = {0};
    put_document(&in, "p:1",
                 "{\"who\":\"ann\",\"size\":10,\"tags\":[\"a\",\"b\"],\"o\":{\"n\":1}}");
    put_document(&in, "p:2", "{\"who\":\"ann\",\"size\":5,\"tags\":[\"a\"]}");
    put_document(&in, "p:3", "{\"who\":null,\"size\":0.5,\"tags\":[]}");
    return in;
}

/* Returns a stream with the entries {kind = "x", n = 1}, {"y", 2} and {"x", 3}. */
static struct buf stream(void)
{
    struct buf in = {0}, fields = {0};
    struct record_writer w = record_begin(&in, RECORD_STREAM, BYTES("s"), false);
    for (int i = 0; i < 3; i++) {
        char id[] = {(char)('1' + i), '-', '0', 0};
        buf_clear(&fields);
        buf_blob(&fields, BYTES("kind")), buf_blob(&fields, i == 1 ? BYTES("y") : BYTES("x"));
        buf_blob(&fields, BYTES("n")), buf_blob(&fields, bytes_of(id, 1));
        assert_true(record_put_item(&w, &(struct record_item){bytes_str(id), buf_bytes(&fields)}));
    }
    record_end(&w);
    buf_deinit(&fields);
    return in;
}

/* ---- Lua ---- */

TEST(tables_pass_through_combine_and_become_json_in_the_result)
{
    struct buf in = documents();
    expect(&in,
           WORDS("LUA",
                 "function map(k, d, emit) emit(d.who or ARGS.none, {n = 1, s = {d.size}}) end "
                 "function combine(k, values, emit) local n, s = 0, 0 "
                 "for v in values do n, s = n + v.n, s + v.s[1] end emit(k, {n = n, s = {s}}) end "
                 "function reduce(k, vs, emit) local v = vs() emit(k, {n = v.n, mean = v.s[1] / "
                 "v.n}) end",
                 "ARG", "none", "?"),
           "?={\"mean\":0.5,\"n\":1} ann={\"mean\":7.5,\"n\":2} ");
    buf_deinit(&in);
}

TEST(a_table_reaches_reduce_exactly)
{
    struct buf in = stream();
    expect(
        &in,
        WORDS("LUA",
              "local function make() local t = {1/3, '\\0\\255', false, [7] = {{}}, ['7'] = 2^53, "
              "[0.5] = cjson.null, [-1] = 1/0} for i = 1, 30 do t['k' .. i] = i end return t end "
              "local function same(a, b) if type(a) ~= 'table' then return a == b end "
              "for k, v in pairs(a) do if not same(v, b[k]) then return false end end "
              "return true end "
              "function map(k) emit(k, make()) end "
              "function reduce(k, vs) local t = vs() emit(k, same(t, make()) and same(make(), t)) "
              "end"),
        "s=true ");
    expect(&in,
           WORDS("LUA", "function map(k) emit(k, {0.1, 2^53, 'a\"\\n\\1/', {}, {[2] = true, z = "
                        "cjson.null}}) end" COPY),
           "s=[0.1,9007199254740992,\"a\\\"\\n\\u0001/\",{},{\"2\":true,\"z\":null}] ");
    buf_deinit(&in);
}

TEST(large_integers_stay_distinct_as_keys)
{
    struct buf in = stream();
    expect(&in, WORDS("LUA", "function map() emit(1e15 + 1, 1) emit(1e15 + 2, 1) end" COPY),
           "1000000000000001=1 1000000000000002=1 ");
    buf_deinit(&in);
}

TEST(documents_and_streams_arrive_as_tables)
{
    static const char source[] = "function map(k, v, emit, kind) emit(kind, v) end" COPY;
    struct buf in = stream();
    put_document(&in, "d", "{\"a\":[1,null,[]],\"gone\":null,\"o\":{}}");
    expect(&in, WORDS("LUA", source),
           "json={\"a\":[1,null,[]],\"o\":{}} "
           "stream=[{\"fields\":{\"kind\":\"x\",\"n\":\"1\"},\"id\":\"1-0\"},"
           "{\"fields\":{\"kind\":\"y\",\"n\":\"2\"},\"id\":\"2-0\"},"
           "{\"fields\":{\"kind\":\"x\",\"n\":\"3\"},\"id\":\"3-0\"}] ");
    buf_deinit(&in);
}

TEST(cjson_and_cmsgpack_work_as_in_scripts)
{
    struct buf in = stream();
    expect(&in,
           WORDS("LUA", "function map(k) emit(cjson.encode(cjson.decode('[1,null,\"/\"]')), "
                        "cmsgpack.unpack(cmsgpack.pack({a = {2}})).a[1]) end" COPY),
           "[1,null,\"\\/\"]=2 ");
    buf_deinit(&in);
}

TEST(the_log_has_one_line_per_call_and_is_bounded)
{
    struct buf in = stream();
    expect(&in, WORDS("LUA", "function map(k) log('a\\nb', 1, nil, {x = {'\\255'}}) end" COPY),
           "a b 1 nil {\"x\":[\"\\xff\"]}\n");
    struct buf text = run(&in, WORDS("LUA", "function map() local t = {} t[1], t[2] = t, t "
                                            "for i = 1, 1e5 do print(t) end end" COPY));
    assert_in_range(text.size, TASK_LOG_MAX / 2, TASK_LOG_MAX + 1);
    assert_non_null(strstr((const char *)text.data, "omitted"));
    buf_deinit(&text), buf_deinit(&in);
}

TEST(typical_mistakes_get_a_remedy)
{
#define MAP(body) "function map(key, doc, emit) " body " end" COPY
#define REDUCE(body)                                                                               \
    "function map(k, d) emit(1, {n = 1}) end function reduce(k, values) " body " end"
    static const char *const row[][2] = {
        {MAP("emit(doc.who, 1)"), "give a default"},
        {MAP("emit(key, doc.o.n)"), "if a field can be missing"},
        {MAP("emit(key, cjson.decode(doc))"), "need no decoding"},
        {MAP("emit(doc.size)"), "write emit(key, value)"},
        {MAP("require('cjson')"), "need no require"},
        {MAP("emit(ARGV[1], 1)"), "ARGS.name"},
        {MAP("emit(key, doc.size > '1')"), "tonumber()"},
        {MAP("doc.self = doc emit(key, doc)"), "contains itself"},
        {MAP("local t = {('x'):rep(1e6)} for i = 1, 30 do t = {t, t} end emit(key, t)"),
         "in parts"},
        {MAP("emit(key, {[true] = 1})"), "not a string or number"},
        {MAP("emit(key, {0/0})"), "division by zero"},
        {MAP("emit(key, {'\\255'})"), "cmsgpack.pack"},
        {"function map(doc, emit) emit(1, 1) end" COPY, "map(key, value, emit)"},
        {REDUCE("for _, v in ipairs(values) do end"), "for v in values do"},
        {REDUCE("emit(k, #values)"), "for v in values do"},
        {REDUCE("for _, v in values do emit(k, v.n) end"), "one variable"},
        {REDUCE("for v in values do end for v in values do end"), "only once"},
    };
    struct buf in = documents();
    for (size_t i = 0; i < sizeof row / sizeof *row; i++)
        expect_error(&in, WORDS("LUA", row[i][0], "LIMITS", "MEMORY", "16m"), row[i][1]);
    buf_clear(&in);
    assert_true(record_put_string(&in, BYTES("k"), BYTES("{\"who\":1}")));
    expect_error(&in, WORDS("LUA", MAP("emit(doc.who, 1)")), "cjson.decode(value)");
    buf_deinit(&in);
}

TEST(returning_a_value_causes_only_one_warning)
{
#define WARNING                                                                                    \
    "the function returned a value but emitted nothing; to produce output, call emit(key, "        \
    "value)\n"
    struct buf in = documents();
    expect(&in, WORDS("LUA", MAP("return key, 1")), WARNING);
    expect(&in, WORDS("LUA", REDUCE("return {n = 1}")), WARNING);
    expect(&in, WORDS("LUA", MAP("return key:gsub('1', function(s) emit(s, 1) end)")), "1=1 ");
    expect(&in, WORDS("LUA", MAP("return doc.size > 9 and emit(key, 1)")), "p:1=1 ");
    buf_deinit(&in);
}

TEST(returning_instead_of_emitting_fails_a_job_with_replace)
{
#define REPLACING(source) WORDS("LUA", source, "INTO", "out:", "REPLACE")
    struct buf in = documents();
    expect_error(&in, REPLACING(MAP("return key, 1")), "map returned a value");
    expect_error(&in, REPLACING(REDUCE("return 3")), "reduce returned a value");
    expect_error(&in, REPLACING(MAP("emit(1, 1)") " function combine() return 3 end"),
                 "combine returned a value");
    expect(&in, REPLACING(MAP("return key:gsub('none', emit)")), "");
    buf_deinit(&in);
}

TEST(a_loop_may_follow_calls_of_values)
{
    struct buf in = stream();
    expect(&in, WORDS("LUA", REDUCE("values() values() for v in values do end emit(k, 1)")),
           "1=1 ");
    buf_deinit(&in);
}

TEST(reduce_can_read_the_deepest_table_that_map_can_emit)
{
    static const char source[] =
        "function map() local t = {} for i = 2, tonumber(ARGS.n) do t = {t} end emit(1, t) end "
        "function reduce(k, values) emit(k, #values()) end";
    struct buf in = stream();
    expect(&in, WORDS("LUA", source, "ARG", "n", "200"), "1=1 ");
    expect_error(&in, WORDS("LUA", source, "ARG", "n", "201"), "more than 200 levels");
    buf_deinit(&in);
}

TEST(a_damaged_table_from_another_task_causes_at_most_an_error)
{
    struct job_spec spec = spec_of(WORDS("LUA", "function map(k, v) emit(k, v) end" COPY));
    struct buf in = documents(), pairs = {0}, out = {0}, text = {0};
    struct prng random;
    unsigned failures = 0;
    prng_init(&random, 1);
    assert_true(run_task(&spec, false, buf_bytes(&in), &pairs, &text));
    for (size_t i = 0; i < pairs.size; i++) {
        uint8_t was = pairs.data[i];
        pairs.data[i] = (uint8_t)prng_below(&random, 256);
        failures += !run_task(&spec, true, buf_bytes(&pairs), &out, &text);
        pairs.data[i] = was;
    }
    assert_true(failures > 10);
    buf_deinit(&in), buf_deinit(&pairs), buf_deinit(&out), buf_deinit(&text);
}

/* ---- queries ---- */

TEST(queries_select_values_in_documents)
{
    struct buf in = documents();
    expect(&in, WORDS("COUNT"), "count=3 ");
    expect(&in, WORDS("SUM"), "sum=16.5 ");
    expect(&in, WORDS("SUM", "FIELD", "size"), "sum=15.5 ");
    expect(&in, WORDS("SUM", "FIELD", "o.n"), "sum=1 ");
    expect(&in, WORDS("COUNT", "FIELD", "$.who"), "count=2 ");
    expect(&in, WORDS("AVG", "FIELD", "$.size", "BY", "$.who"), "ann=7.5 ");
    expect(&in, WORDS("SUM", "FIELD", "$.size", "BY", "$.tags[*]"), "a=15 b=10 ");
    expect(&in, WORDS("COUNT", "FIELD", "$.tags[*]", "BY", "who"), "ann=3 ");
    expect(&in, WORDS("COUNT", "BY", "PART", "1"), "p=3 ");
    expect(&in, WORDS("GREP", "b"), "p:1=tags ");
    expect_error(&in, WORDS("COUNT", "FIELD", "$.*", "BY", "$.tags[*]"), "use a Lua job");
    assert_true(record_put_string(&in, BYTES("text"), BYTES("{\"size\":100}")));
    assert_true(record_put_string(&in, BYTES("other"), BYTES("{")));
    expect(&in, WORDS("SUM", "FIELD", "$.size"), "sum=115.5 ");
    buf_deinit(&in);
}

TEST(queries_read_each_entry_of_a_stream_like_a_hash)
{
    struct buf in = stream();
    expect(&in, WORDS("COUNT"), "count=1 ");
    expect(&in, WORDS("COUNT", "BY", "kind"), "x=2 y=1 ");
    expect(&in, WORDS("SUM", "FIELD", "n", "BY", "kind"), "x=4 y=2 ");
    buf_deinit(&in);
}

TEST(the_database_and_the_arguments_of_a_job_survive_encoding)
{
    struct job_spec spec = spec_of(WORDS("LUA", "x", "ARG", "a", "1", "DB", "5")), back;
    struct buf encoded = {0};
    job_spec_encode(&spec, &encoded);
    assert_true(job_spec_decode(buf_bytes(&encoded), &back));
    assert_true(back.db == 5 && bytes_equal(back.argument[0].value, BYTES("1")));
    buf_deinit(&encoded);
}
