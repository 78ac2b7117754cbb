/* Tests of JSONPath: its syntax, its results and its limits. */
#include "json/path.h"
#include "test.h"

#define SHOP                                                                                       \
    "{\"name\":\"oak\",\"limit\":2,\"a-b\":1,\"a:b\":2,\"0\":3,\"$x\":4,\"it's\":5,"               \
    "\"n\":[0,1,2,3,4],\"items\":[{\"id\":1,\"tags\":[\"a\",\"bc\"]},"                             \
    "{\"id\":2.0,\"note\":null},{\"id\":3,\"tags\":[],\"note\":\"żółw\"}]}"

/* The result of a search: the matches as JSON text, or an error, and its cost. */
struct result {
    struct buf text;
    uint64_t ns, ns_max;
    size_t bytes;
};

static bool charge(void *ctx, uint64_t ns, size_t bytes)
{
    struct result *r = ctx;
    r->bytes += bytes;
    r->ns += ns;
    return r->ns <= r->ns_max;
}

static bool print_match(void *ctx, struct bytes match)
{
    struct result *r = ctx;
    if (r->text.size > 1000) return true;
    if (r->text.size) buf_u8(&r->text, ' ');
    jv_print(match, &r->text);
    return true;
}

static struct result search(const char *path, const char *json, uint64_t ns_max)
{
    struct result r = {.ns_max = ns_max};
    struct buf document = {0};
    assert_true(jv_parse(bytes_str(json), NULL, &document, &r.text));
    struct jpath *p = jpath_compile(bytes_str(path), &r.text, NULL);
    if (p &&
        !jpath_select(p, buf_bytes(&document), &(struct jv_meter){charge, &r}, print_match, &r)) {
        buf_clear(&r.text);
        buf_printf(&r.text, r.ns > ns_max ? "stopped" : "too costly");
    }
    buf_u8(&r.text, 0);
    jpath_free(p);
    buf_deinit(&document);
    return r;
}

static void expect(const char *json, const char *path, const char *matches)
{
    struct result r = search(path, json, 4ull * JPATH_WORK_NS_MAX);
    if (strcmp((char *)r.text.data, matches) != 0)
        fail_msg("%s gives '%s', expected '%s'", path, (char *)r.text.data, matches);
    buf_deinit(&r.text);
}

static void expect_error(const char *path, const char *part)
{
    struct result r = search(path, "0", UINT64_MAX);
    if (!strstr((char *)r.text.data, part)) fail_msg("%s gives '%s'", path, (char *)r.text.data);
    buf_deinit(&r.text);
}

/* Returns head, `count` times left, middle, `count` times right, and tail. */
static char *repeated(struct buf *b, const char *head, const char *left, const char *middle,
                      const char *right, const char *tail, int count)
{
    buf_clear(b);
    buf_printf(b, "%s", head);
    for (int i = 0; i < count; i++) buf_append_bytes(b, bytes_str(left));
    buf_printf(b, "%s", middle);
    for (int i = 0; i < count; i++) buf_append_bytes(b, bytes_str(right));
    buf_append(b, tail, strlen(tail) + 1);
    return (char *)b->data;
}

TEST(selectors_match_in_the_order_of_the_rfc)
{
    expect(SHOP, "$.name", "\"oak\"");
    expect(SHOP, "$['limit', \"n\\u0061me\"]", "2 \"oak\"");
    expect(SHOP, "$['it\\'s']", "5");
    expect(SHOP, "$.n[-1,0,0,5,-9]", "4 0 0");
    expect(SHOP, "$.n[1:-1]", "1 2 3");
    expect(SHOP, "$.n[::-2]", "4 2 0");
    expect(SHOP, "$.n[9:-9:-3]", "4 1");
    expect(SHOP, "$.n[::0]", "");
    expect(SHOP, "$ .items[*] .id", "1 2.0 3");
    expect(SHOP, "$.name[0]", "");
    expect("[[1,[2]],3]", "$..*", "[1,[2]] 3 1 [2] 2");
    expect("{\"b\":{\"a\":1},\"a\":2}", "$..a", "2 1");
}

TEST(filters_compare_values_and_test_for_matches)
{
    expect(SHOP, "$.items[?@.note].id", "2.0 3");
    expect(SHOP, "$.items[?!@.note].id", "1");
    expect(SHOP, "$.items[?(@.id == $.limit)].id", "2.0");
    expect(SHOP, "$.items[?@.note != null].id", "1 3");
    expect(SHOP, "$.items[?@.x <= @.y && @.id > 2].id", "3");
    expect(SHOP, "$.n[?@ == 0 || @ > 1 && !(@ >= 3)]", "0 2");
    expect(SHOP, "$.items[?@.tags[?@ > 'b']].id", "1");
    expect(SHOP, "$.items[?length(@.note) == 4 || count(@.tags.*) == 2].id", "1 3");
    expect(SHOP, "$.items[?value(@..note) == null].id", "2.0");
    expect("[9007199254740992,9007199254740993]", "$[?@ > 9007199254740992.0]", "9007199254740993");
    expect("[{\"a\":1,\"b\":[2]},{\"b\":[2.0],\"a\":1},{\"a\":1}]", "$[?@ == $[0]].b", "[2] [2.0]");
}

TEST(match_covers_the_whole_string_and_search_any_part)
{
    const char *words = "[\"ab\",\"cab\",\"AB\",\"a\\r\",\"aż\",1,\"ab\\n\"]";
    expect(words, "$[?match(@, 'a|a.')]", "\"ab\" \"aż\"");
    expect(words, "$[?search(@, 'b$')]", "\"ab\" \"cab\"");
    expect(words, "$[?@ =~ '(?i)^ab$']", "\"ab\" \"AB\"");
    expect(words, "$[?@ =~ '(']", "");
    expect("[[\"ab\",\"a.\"],[\"ab\",\"b.\"],[\"ab\",\"\"]]", "$[?match(@[0], @[1])][1]", "\"a.\"");
}

TEST(the_extensions_of_redisjson_and_legacy_paths_are_accepted)
{
    const char *const cases[][2] = {{"$.a-b", "1"},    {"$.a:b", "2"},      {"$.0", "3"},
                                    {"$.$x", "4"},     {"$x", "4"},         {"$.n.[1]", "1"},
                                    {".limit", "2"},   {"n[2]", "2"},       {"[\"a-b\"]", "1"},
                                    {".['a:b']", "2"}, {"..id", "1 2.0 3"}, {"*[4]", "4"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        expect(SHOP, cases[i][0], cases[i][1]);
    expect("7", ".", "7");
}

static void expect_shape(const char *text, bool legacy, bool root, bool singular, const char *last)
{
    struct buf error = {0};
    struct jpath *p = jpath_compile(bytes_str(text), &error, NULL);
    struct bytes name;
    assert_int_equal(jpath_is_legacy(p), legacy);
    assert_int_equal(jpath_is_root(p), root);
    assert_int_equal(jpath_is_singular(p), singular);
    assert_int_equal(jpath_last_name(p, &name), last != NULL);
    if (last) EXPECT_BYTES(name, last);
    jpath_free(p);
}

TEST(a_path_reports_its_shape)
{
    expect_shape("$", false, true, true, NULL);
    expect_shape(".", true, true, true, NULL);
    expect_shape("$a", true, false, true, "$a");
    expect_shape("$[0]['']", false, false, true, "");
    expect_shape("$.a[0]", false, false, true, NULL);
    expect_shape("$.*.a", false, false, false, "a");
    expect_shape("..a", true, false, false, NULL);
    expect_shape("$['a','b']", false, false, false, NULL);
    expect_shape("$[?@.a]", false, false, false, NULL);
}

TEST(the_parents_of_a_last_name_need_not_have_that_member)
{
    struct result r = {0};
    struct buf document = {0};
    assert_true(jv_parse(BYTES("[{\"a\":1},{},2]"), NULL, &document, &r.text));
    struct jpath *p = jpath_compile(BYTES("$[?@ != 2].a"), &r.text, NULL);
    assert_true(jpath_select_parents(p, buf_bytes(&document), NULL, print_match, &r));
    EXPECT_BYTES(buf_bytes(&r.text), "{\"a\":1} {}");
    jpath_free(p);
    buf_deinit(&document), buf_deinit(&r.text);
}

TEST(an_invalid_path_is_rejected_with_its_position)
{
    const char *const invalid[] = {"",
                                   "$.",
                                   "$...a",
                                   "$ ",
                                   "$[]",
                                   "$[01]",
                                   "$[1:2:3:4]",
                                   "$['a",
                                   "$['\\\"']",
                                   "$['\\",
                                   "$[?1]",
                                   "$[?@.*==1]",
                                   "$[?(@.a]",
                                   "$[?@==01]",
                                   "$[?count(1)==1]",
                                   "$[?length(@)]",
                                   "$[?match(@)]",
                                   "$[?match(@,'a')==true]",
                                   "$[9007199254740992]"};
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++)
        expect_error(invalid[i], "expected one of the following");
    expect_error("$.a]", "Error occurred on position 4 ");
}

TEST(size_and_nesting_are_bounded)
{
    struct buf b = {0};
    expect("[1]", repeated(&b, "$[?", "(", "@", ")", "]", JPATH_NESTING_MAX - 1), "1");
    expect_error(repeated(&b, "$[?", "(", "@", ")", "]", JPATH_NESTING_MAX), "32 levels");
    expect_error(repeated(&b, "$", "[?@", "", "]", "", 1000), "32 levels");
    expect_error(repeated(&b, "$[?", "length(", "@", ")", "==1]", 1000), "32 levels");
    expect_error(repeated(&b, "$[?", "@=~'a'||", "@", "", "]", 17), "16 regular expressions");
    expect_error(repeated(&b, "$", ".a", "", "", "", JPATH_BYTES_MAX / 2), "16384 bytes");
    expect("[1]", repeated(&b, "$[?", "@&&", "@", "", "]", 5000), "1");
    expect("[\"a\"]", repeated(&b, "$[?@=~'", "a", "", "", "']", 1025), "too costly");
    buf_deinit(&b);
}

static void expect_stopped(const char *json, const char *path)
{
    struct result r = search(path, json, 1000000);
    assert_string_equal((char *)r.text.data, "stopped");
    buf_deinit(&r.text);
}

TEST(the_meter_stops_costly_paths_even_without_matches)
{
    struct buf b = {0};
    expect_stopped(repeated(&b, "", "[", "", "]", "", 100), "$..*..*..*..*.x");
    expect_stopped(repeated(&b, "[", "0,", "0", "", "]", 100), "$[?$[?$[?$[?@ == 1]]]]");
    expect_stopped(repeated(&b, "[", "0,", "0", "", "]", 1000), "$[?$ != $]");
    expect_stopped(repeated(&b, "[\"", "a", "", "", "\"]", 5000), "$[?@ =~ '[ab]{4000}[bc]']");
    expect_stopped(repeated(&b, "[\"", "ab", "", "", "\"]", 500), "$[?@ =~ '(a|b)*[cd]']");
    buf_deinit(&b);
}

TEST(a_search_has_its_own_limit_on_work)
{
    struct buf b = {0};
    expect(repeated(&b, "[\"", "a", "", "", "\"]", 100000), "$[?@ =~ 'a{30000}[bc]']",
           "too costly");
    buf_deinit(&b);
}

TEST(the_memory_of_a_regular_expression_is_charged_and_bounded)
{
    struct buf b = {0};
    struct result r = search("$[?match(@, '(a|b)*')]",
                             repeated(&b, "[\"", "a", "", "", "\"]", 200000), UINT64_MAX);
    assert_string_equal((char *)r.text.data, "too costly");
    assert_in_range(r.bytes, 4 << 20, 24 << 20);
    buf_deinit(&b), buf_deinit(&r.text);
}
