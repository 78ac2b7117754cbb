/* Tests of JSON values and of the JSON.* commands. The model is a tree of jansson's. */
#include "base/prng.h"
#include "json/json.h"
#include "redis/encoding/string_value.h"
#include "redis/types/value_type.h"
#include "redis/world.h"

#include <jansson.h>
#include <math.h>

/* Runs a command whose arguments are separated by single spaces and have no quoting. Returns the
 * reply with each double quote replaced by a backtick, which the line may use too. */
__attribute__((format(printf, 2, 3))) static const char *run(struct world *w, const char *format,
                                                             ...)
{
    struct bytes args[16];
    uint32_t count = 0;
    char *line;
    va_list list;
    va_start(list, format);
    assert_true(vasprintf(&line, format, list) > 0);
    va_end(list);
    for (char *at = line; (at = strchr(at, '`'));) *at = '"';
    for (char *word = strtok(line, " "); word; word = strtok(NULL, " "))
        args[count++] = bytes_str(word);
    char *reply = (char *)world_run_args(w, args, count);
    for (char *at = reply; (at = strchr(at, '"'));) *at = '`';
    free(line);
    return reply;
}
#define CHECK(w, line, expected)   assert_string_equal(run(w, "%s", line), expected)
#define CHECK_FAILS(w, line, part) assert_non_null(strstr(run(w, "%s", line), part))

/* Returns the compact form of a text, or the cause of its error. */
static const char *reprint(struct bytes text, struct buf *out)
{
    struct buf value = {0};
    buf_clear(out);
    if (jv_parse(text, NULL, &value, out)) {
        assert_true(jv_is_valid(buf_bytes(&value)));
        jv_print(buf_bytes(&value), out);
    }
    buf_u8(out, 0);
    buf_deinit(&value);
    return (const char *)out->data;
}

/* ---- values ---- */

TEST(texts_are_printed_in_one_form)
{
    static const char *const cases[][2] = {
        {" [1e2, 1.10, 1E30,\n-0, 1e-5, 1e-6, 1.5e-7, 1e15, 1e16, 5e-324, 0e999] ",
         "[100.0,1.1,1e30,-0.0,0.00001,1e-6,1.5e-7,1000000000000000.0,1e16,5e-324,0.0]"},
        {"[127,128,-128,-129,18446744073709551615,-9223372036854775808]", NULL},
        {"[18446744073709551616,-9223372036854775809]",
         "[1.8446744073709552e19,-9.223372036854776e18]"},
        {"9007199254740993.0", "9007199254740992.0"},
        {"9007199254740993.001", "9007199254740994.0"},
        {"\"\\u00e9\\ud83d\\ude00\\/\\u0000\\u001F\\n\"",
         "\"\303\251\360\237\230\200/\\u0000\\u001f\\n\""},
        {"{\"b\":1,\"a\":2,\"b\":[3],\"\":{},\"a\":4,\"b\":5}", "{\"b\":5,\"a\":4,\"\":{}}"},
        {"", "EOF while parsing a value at line 1 column 0"},
        {"[1,\n]", "trailing comma at line 2 column 1"},
        {"01", "invalid number at line 1 column 2"},
        {"1e400", "number out of range at line 1 column 5"},
        {"\"\\ud800\"", "lone leading surrogate in hex escape at line 1 column 8"},
        {"\"\300\200\"", "invalid unicode code point at line 1 column 2"},
        {"\"\355\240\200\"", "invalid unicode code point at line 1 column 2"},
        {"nullx", "trailing characters at line 1 column 5"},
    };
    struct buf out = {0};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(reprint(bytes_str(cases[i][0]), &out), cases[i][cases[i][1] != NULL]);
    buf_deinit(&out);
}

TEST(doubles_are_read_and_printed_exactly)
{
    struct prng r;
    struct buf out = {0};
    char text[64];
    prng_init(&r, 1);
    for (int i = 0; i < 20000; i++) {
        uint64_t digits = prng_u64(&r) >> prng_below(&r, 64);
        int exponent = i % 8 ? (int)prng_below(&r, 60) - 35 : (int)prng_below(&r, 620) - 340;
        snprintf(text, sizeof text, "%llue%d", (unsigned long long)digits, exponent);
        double number = strtod(text, NULL);
        assert_true(strtod(reprint(bytes_str(text), &out), NULL) == number);
        if (digits >= 1000000000000000 || !isnormal(number)) continue;
        /* No two numbers of up to 15 digits are the same double, so these digits are the shortest.
         */
        assert_true(strtold((const char *)out.data, NULL) == strtold(text, NULL));
    }
    buf_deinit(&out);
}

static bool add_time(void *ctx, uint64_t ns, size_t bytes)
{
    (void)bytes;
    return *(uint64_t *)ctx += ns, true;
}

TEST(a_large_object_with_repeated_names_keeps_their_order)
{
    struct buf text = {0}, value = {0};
    struct bytes member;
    uint64_t ns = 0;
    for (int i = 0; i < 40000; i++) buf_printf(&text, "%c\"%d\":%d", i ? ',' : '{', i % 20000, i);
    buf_u8(&text, '}');
    assert_true(jv_parse(buf_bytes(&text), &(struct jv_meter){add_time, &ns}, &value, NULL));
    assert_in_range(ns, 40000 * 100, 40000 * 2000);
    assert_int_equal(jv_count(buf_bytes(&value)), 20000);
    assert_true(bytes_equal(jv_name_at(buf_bytes(&value), 19999), BYTES("19999")));
    assert_true(jv_member(buf_bytes(&value), BYTES("777"), &member));
    assert_true(jv_integer(member) == 20777);
    buf_deinit(&text), buf_deinit(&value);
}

TEST(a_damaged_value_is_rejected_or_is_another_json_value)
{
    struct buf value = {0}, text = {0}, out = {0};
    unsigned rejected = 0;
    assert_true(jv_parse(BYTES("{\"b\":[1,2],\"a\":{\"\":1.5,\"c\":[null,\"x\",{}]}}"), NULL,
                         &value, NULL));
    for (size_t i = 0; i < value.size * 256; i++) {
        struct buf damaged = buf_copy(buf_bytes(&value));
        damaged.data[i / 256] = (uint8_t)i;
        bool valid = jv_is_valid(buf_bytes(&damaged));
        buf_clear(&text);
        if (valid) jv_print(buf_bytes(&damaged), &text);
        if (valid)
            assert_true(bytes_equal(bytes_str(reprint(buf_bytes(&text), &out)), buf_bytes(&text)));
        rejected += !valid;
        buf_deinit(&damaged);
    }
    assert_in_range(rejected, value.size * 128, value.size * 255);
    buf_deinit(&value), buf_deinit(&text), buf_deinit(&out);
}

/* ---- commands against the model ---- */

static json_t *random_value(struct prng *r, int depth)
{
    static const char *const names[] = {"a", "b", "c"};
    uint64_t kind = prng_below(r, depth ? 9 : 4);
    if (kind == 0) return prng_below(r, 2) ? json_null() : json_boolean(prng_below(r, 2));
    if (kind == 1) return json_sprintf("%0*d", (int)prng_below(r, 90), 0);
    if (kind < 4) return json_integer((json_int_t)prng_below(r, 600) - 300);
    json_t *container = kind < 6 ? json_array() : json_object();
    for (uint64_t n = prng_below(r, 5); n; n--) {
        json_t *child = random_value(r, depth - 1);
        kind < 6 ? json_array_append_new(container, child)
                 : json_object_set_new(container, names[prng_below(r, 3)], child);
    }
    return container;
}

static json_t *merged(json_t *value, json_t *patch)
{
    const char *name;
    json_t *member;
    if (!json_is_object(patch)) return json_deep_copy(patch);
    json_t *result = json_is_object(value) ? json_deep_copy(value) : json_object();
    json_object_foreach(patch, name, member) json_is_null(member)
        ? json_object_del(result, name)
        : json_object_set_new(result, name, merged(json_object_get(result, name), member));
    return result;
}

enum model_op { SET, MERGE, DEL, CLEAR, INCR, TOGGLE, STRAPPEND, APPEND, INSERT, POP, TRIM, OPS };
static const struct {
    const char *name, *arguments;
    bool has_operand;
} model_ops[OPS] = {{"set", "", true},    {"merge", "", true},     {"del", ""},
                    {"clear", ""},        {"numincrby", "200"},    {"toggle", ""},
                    {"strappend", "`x`"}, {"arrappend", "", true}, {"arrinsert", "0", true},
                    {"arrpop", "0"},      {"arrtrim", "0 1"}};

/* Returns the new value of a match, or NULL to delete it. */
static json_t *changed(enum model_op op, json_t *value, json_t *operand)
{
    if (op == DEL) return NULL;
    if (op == SET) return json_deep_copy(operand);
    if (op == MERGE) return merged(value, operand);
    if (op == TOGGLE && json_is_boolean(value)) return json_boolean(json_is_false(value));
    if (op == STRAPPEND && json_is_string(value))
        return json_sprintf("%sx", json_string_value(value));
    /* jansson ignores each of these calls for a value of another type. */
    if (op == CLEAR) json_integer_set(value, 0), json_array_clear(value), json_object_clear(value);
    if (op == INCR) json_integer_set(value, json_integer_value(value) + 200);
    if (op == APPEND) json_array_append_new(value, json_deep_copy(operand));
    if (op == INSERT) json_array_insert_new(value, 0, json_deep_copy(operand));
    if (op == POP) json_array_remove(value, 0);
    while (op == TRIM && json_array_size(value) > 2) json_array_remove(value, 2);
    return json_incref(value);
}

/* Applies the operation to the matches of $..a, the innermost first. */
static void model_apply(enum model_op op, json_t *node, json_t *operand)
{
    const char *name;
    json_t *child;
    for (size_t i = 0; i < json_array_size(node); i++)
        model_apply(op, json_array_get(node, i), operand);
    json_object_foreach(node, name, child) model_apply(op, child, operand);
    if (!(child = json_object_get(node, "a"))) return;
    child = changed(op, child, operand);
    child ? json_object_set_new(node, "a", child) : json_object_del(node, "a");
}

static char *text_of(json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
    for (char *at = text; (at = strchr(at, '"'));) *at = '`';
    return text;
}

TEST(writes_with_nested_matches_agree_with_a_model)
{
    WORLD(w);
    struct prng r;
    prng_init(&r, 2);
    for (int round = 0; round < 150; round++) {
        json_t *model = json_pack("[oo]", random_value(&r, 4), random_value(&r, 4));
        char *text = text_of(model);
        assert_string_equal(run(&w, "json.set k $ %s", text), "OK");
        for (int step = 0; step < 6; step++) {
            enum model_op op = (enum model_op)prng_below(&r, OPS);
            json_t *operand = random_value(&r, 2);
            char *argument = text_of(operand);
            run(&w, "json.%s k $..a %s %s", model_ops[op].name, model_ops[op].arguments,
                model_ops[op].has_operand ? argument : "");
            model_apply(op, model, operand);
            free(text);
            text = text_of(model);
            const char *reply = run(&w, "json.get k");
            assert_true(bytes_equal(bytes_of(reply + 1, strlen(reply) - 2), bytes_str(text)));
            free(argument), json_decref(operand);
        }
        free(text), json_decref(model);
    }
    world_deinit(&w);
}

/* ---- single rules ---- */

TEST(replies_follow_the_kind_of_path_and_the_protocol)
{
    WORLD(w);
    CHECK(&w, "json.set k . {`b`:{`n`:1.5},`n`:1,`a`:[true,`x`]}", "OK");
    CHECK(&w, "json.get k $.n .a $.z", "'{`$.n`:[1],`.a`:[[true,`x`]],`$.z`:[]}'");
    CHECK(&w, "json.get k n .b.n", "'{`n`:1,`.b.n`:1.5}'");
    CHECK(&w, "json.get k indent > newline / space _ $.b", "'[/>{/>>`n`:_1.5/>}/]'");
    CHECK(&w, "json.get k .z", "ERR Path '.z' does not exist");
    CHECK(&w, "json.numincrby k $.* 1", "'[null,2,null]'");
    CHECK(&w, "json.numincrby k ..n 1", "'2.5'");
    CHECK(&w, "json.numincrby k $['n','n'] 1", "'[4,4]'");
    CHECK(&w, "json.resp k .a", "[[, true, 'x']");
    CHECK(&w, "json.type k .z", "nil");
    CHECK(&w, "json.get k $.a[-9]", "'[]'");
    CHECK(&w, "json.mget k none .n", "['4', nil]");
    w.version = 3;
    CHECK(&w, "json.numincrby k ..n 1", "[5, ,3.5]");
    CHECK(&w, "json.type k $.n", "[['integer']]");
    CHECK(&w, "json.get k format expand $.b", "[[{'n': ,3.5}]]");
    world_deinit(&w);
}

TEST(set_keeps_the_expiry_and_del_keeps_the_order)
{
    WORLD(w);
    CHECK(&w, "json.set k $.a 1", "ERR new objects must be created at the root");
    CHECK(&w, "json.set k $ {`a`:1,`b`:2} nx", "OK");
    CHECK(&w, "pexpire k 500", "1");
    CHECK(&w, "json.set k $ {`c`:1,`b`:2,`a`:3} xx", "OK");
    CHECK(&w, "json.set k $.x.y 1", "nil");
    CHECK(&w, "json.set k $.d 1 xx", "nil");
    CHECK(&w, "json.merge k $.d {`e`:null}", "OK");
    CHECK(&w, "json.del k $.c", "1");
    CHECK(&w, "json.get k", "'{`b`:2,`a`:3,`d`:{`e`:null}}'");
    CHECK(&w, "pttl k", "500");
    CHECK(&w, "json.del k $..*", "3");
    CHECK(&w, "exists k", "0");
    world_deinit(&w);
}

TEST(a_path_cannot_create_a_name_that_is_not_utf8)
{
    WORLD(w);
    CHECK(&w, "json.set k $ {}", "OK");
    CHECK(&w, "json.set k .\377 1", "ERR the path is not valid UTF-8");
    CHECK(&w, "json.get k $ $.\377", "ERR the path is not valid UTF-8");
    CHECK_FAILS(&w, "json.merge k $['\\ud800'] 1", "ERR");
    CHECK(&w, "json.get k", "'{}'");
    world_deinit(&w);
}

TEST(a_layout_cannot_make_a_reply_of_any_size)
{
    WORLD(w);
    w.unchecked = true;
    CHECK(&w, "json.set k $ [[[[[[[[[[[[[[[[[[[[1]]]]]]]]]]]]]]]]]]]]", "OK");
    assert_non_null(strstr(run(&w, "json.get k indent %0200000d", 0), "64 MiB for a reply"));
    world_deinit(&w);
}

TEST(an_error_at_a_later_match_changes_nothing)
{
    static const char *const lines[] = {"json.numincrby k $..n 1",
                                        "json.nummultby k $..n 1e308",
                                        "json.numpowby k $..n 3",
                                        "json.arrinsert k $..a 1 0",
                                        "json.mset new $ 1 k $.n 0 k $.x.y 0",
                                        "json.mset k $ 1 string $ 1"};
    WORLD(w);
    CHECK(&w, "json.set k $ {`n`:1,`a`:[1],`o`:{`n`:9223372036854775807,`a`:[]}}", "OK");
    CHECK(&w, "set string 1", "OK");
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        assert_in_range(*run(&w, "%s", lines[i]), 'E', 'W');
        assert_false(w.wrote);
    }
    CHECK(&w, "json.mset k $ {} k $.n 18446744073709551614", "OK");
    CHECK(&w, "json.numincrby k n 1", "'18446744073709551615'");
    CHECK(&w, "json.numincrby k n 1", "ERR numeric overflow");
    world_deinit(&w);
}

TEST(no_write_exceeds_the_depth_limit)
{
    WORLD(w);
    char nest[2 * JSON_DEPTH_MAX + 1] = "";
    memset(nest, '[', JSON_DEPTH_MAX), memset(nest + JSON_DEPTH_MAX, ']', JSON_DEPTH_MAX);
    assert_string_equal(run(&w, "json.set deep $ %s", nest), "OK");
    assert_non_null(strstr(run(&w, "json.set deep $ [%s]", nest), "recursion limit exceeded"));
    CHECK_FAILS(&w, "json.arrappend deep $..* []", "recursion limit exceeded");
    CHECK_FAILS(&w, "json.merge deep $..[?length(@)==0] {`a`:{}}", "recursion limit exceeded");
    CHECK(&w, "json.set deep $..[?length(@)==0] {}", "OK");
    CHECK_FAILS(&w, "json.resp deep", "at most 24 levels");
    CHECK(&w, "json.set k $ {}", "OK");
    assert_non_null(strstr(run(&w, "json.set k $.a %s", nest), "recursion limit exceeded"));
    assert_string_equal(run(&w, "json.set k $.a %.*s", 2 * JSON_DEPTH_MAX - 2, nest + 1), "OK");
    world_deinit(&w);
}

TEST(a_document_whose_text_is_too_large_is_rejected)
{
    WORLD(w);
    struct buf line = {0};
    w.unchecked = true;
    for (int i = 0; i < 1000; i++) buf_printf(&line, "%c``", i ? ',' : '[');
    assert_string_equal(run(&w, "json.set k $ %.*s]", (int)line.size, line.data), "OK");
    buf_clear(&line);
    for (int i = 0; i < 5600; i++) buf_printf(&line, "\\u0001");
    const char *reply = run(&w, "json.strappend k $.* `%.*s`", (int)line.size, line.data);
    assert_string_equal(reply, "ERR " JSON_TOO_LARGE);
    buf_deinit(&line);
    world_deinit(&w);
}

TEST(a_long_document_stays_a_document_when_it_moves_and_shrinks)
{
    WORLD(w);
    assert_string_equal(run(&w, "json.set k $ [1,`%0150000d`]", 0), "OK");
    CHECK(&w, "copy k copy", "1");
    CHECK(&w, "json.numincrby k [0] 1", "'2'");
    CHECK(&w, "rename k other", "OK");
    CHECK(&w, "json.mget copy other [0]", "['1', '2']");
    assert_in_range(atoi(run(&w, "memory usage other")), 150000, 151000);
    CHECK_FAILS(&w, "strlen other", "WRONGTYPE");
    assert_string_equal(run(&w, "set copy %070000d", 0), "OK");
    CHECK(&w, "type copy", "string");
    CHECK(&w, "json.del other [1]", "1");
    CHECK(&w, "rename other copy", "OK");
    CHECK(&w, "json.get copy", "'[2]'");
    assert_int_equal(w.count, 1);
    world_deinit(&w);
}

TEST(a_document_that_is_too_large_for_a_feed_is_not_read)
{
    WORLD(w);
    struct object o;
    struct buf out = {0};
    struct value_items to = {&out, 1000};
    assert_string_equal(run(&w, "json.set k $ `%0150000d`", 0), "OK");
    struct view *v = world_begin(&w);
    assert_int_equal(object_get(v, BYTES("k"), &o), OBJECT_OK);
    uint64_t work = v->work;
    json_document_type.put_items(v, &o, &to);
    assert_true(to.too_large);
    assert_int_equal(v->work, work);
    world_deinit(&w);
}

static bool notified(struct world *w, const char *line, const char *event)
{
    run(w, "%s", line);
    return w->messages.size && memmem(w->messages.data, w->messages.size, event, strlen(event));
}

TEST(writes_publish_module_events_only_if_they_change_something)
{
    WORLD(w);
    assert_true(notify_parse_flags(BYTES("Ed"), &w.events));
    assert_true(notified(&w, "json.set k $ {`a`:[],`b`:1}", ":json.set"));
    assert_false(notified(&w, "json.arrpop k $.a", ":json"));
    assert_true(notified(&w, "json.forget k $.b", ":json.del"));
    assert_true(notified(&w, "json.del k", ":json.del"));
    world_deinit(&w);
}

/* One such path is within the limit. */
TEST(the_paths_of_one_command_share_a_limit_on_their_time, CI)
{
    const char *path = "$[?count($[?count($.*)>0])>0]";
    char zeros[2 * 200 + 1] = "";
    WORLD(w);
    w.unchecked = true;
    for (int i = 0; i < 200; i++) strcat(zeros, ",0");
    assert_string_equal(run(&w, "json.set k $ [0%s]", zeros), "OK");
    assert_null(strstr(run(&w, "json.get k %s", path), "ERR"));
    assert_non_null(strstr(run(&w, "json.get k %1$s %1$s %1$s %1$s", path), "simplify"));
    assert_non_null(
        strstr(run(&w, "json.mset k %1$s 0 k %1$s 0 k %1$s 0 k %1$s 0", path), "simplify"));
    world_deinit(&w);
}

TEST(a_write_at_a_path_stores_only_the_chunks_that_change)
{
    struct world w;
    SCOPED_BUF text = {0};
    world_init(&w);
    for (int i = 0; i < 5000; i++) buf_printf(&text, "%c`%0200d`", i ? ',' : '[', i);
    assert_string_equal(run(&w, "JSON.SET k $ %.*s]", (int)text.size, text.data), "OK");
    CHECK(&w, "JSON.ARRAPPEND k . 7", "5001"); /* converts the document to pages */
    CHECK(&w, "JSON.ARRPOP k", "'7'");
    CHECK(&w, "JSON.ARRAPPEND k . 7", "5001");
    assert_in_range(w.effects.size, 1, STRING_VALUE_CHUNK / 2); /* the array's offsets move */
    assert_string_equal(run(&w, "JSON.SET k [2500] `%0200d`", 1), "OK");
    assert_in_range(w.effects.size, 1, 3 * STRING_VALUE_PAGE);
    memcpy(text.data + 2500 * 203 + 198, "0001", 4);
    CHECK(&w, "JSON.ARRINSERT k . 0 8", "5002");
    CHECK(&w, "JSON.ARRTRIM k . 1 3000", "3000");
    const char *stored = strchr(run(&w, "JSON.GET k"), '[');
    assert_memory_equal(stored, text.data, 3000 * 203);
    assert_string_equal(stored + 3000 * 203, "]'");
    CHECK(&w, "JSON.ARRTRIM k . 0 1", "2");
    world_deinit(&w);
}
