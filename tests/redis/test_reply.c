/* Tests for the exact bytes of replies in RESP2 and RESP3. */
#include "test.h"
#include "base/prng.h"
#include "redis/protocol/reply_parse.h"
#include "redis/protocol/reply.h"

#include <inttypes.h>
#include <math.h>

#define EXPECT_REPLY(protocol, call, text)                                                         \
    do {                                                                                           \
        struct buf b = {0};                                                                        \
        struct reply r = {&b, protocol};                                                           \
        call;                                                                                      \
        EXPECT_BYTES(buf_bytes(&b), text);                                                         \
        buf_deinit(&b);                                                                            \
    } while (0)
#define EXPECT_BOTH(call, two, three)                                                              \
    do {                                                                                           \
        EXPECT_REPLY(2, call, two);                                                                \
        EXPECT_REPLY(3, call, three);                                                              \
    } while (0)

TEST(each_reply_type_is_encoded_for_resp2_and_resp3)
{
    EXPECT_BOTH(reply_ok(&r), "+OK\r\n", "+OK\r\n");
    EXPECT_BOTH(reply_simple(&r, "PONG"), "+PONG\r\n", "+PONG\r\n");
    EXPECT_BOTH(reply_error(&r, "ERR no"), "-ERR no\r\n", "-ERR no\r\n");
    EXPECT_BOTH(reply_errorf(&r, "ERR %d\r\n+OK", 7), "-ERR 7  +OK\r\n",
                "-ERR 7  +OK\r\n"); /* Line breaks in an error are replaced. */
    EXPECT_BOTH(reply_bulk(&r, BYTES("a\r\n")), "$3\r\na\r\n\r\n", "$3\r\na\r\n\r\n");
    EXPECT_BOTH(reply_bulk(&r, (struct bytes){0}), "$0\r\n\r\n", "$0\r\n\r\n");
    EXPECT_BOTH(reply_bulk_i64(&r, -12), "$3\r\n-12\r\n", "$3\r\n-12\r\n");
    EXPECT_BOTH(reply_nil(&r), "$-1\r\n", "_\r\n");
    EXPECT_BOTH(reply_nil_array(&r), "*-1\r\n", "_\r\n");
    EXPECT_BOTH(reply_array(&r, 12), "*12\r\n", "*12\r\n");
    EXPECT_BOTH(reply_map(&r, 3), "*6\r\n", "%3\r\n");
    EXPECT_BOTH(reply_set(&r, 3), "*3\r\n", "~3\r\n");
    EXPECT_BOTH(reply_bool(&r, true), ":1\r\n", "#t\r\n");
    EXPECT_BOTH(reply_bool(&r, false), ":0\r\n", "#f\r\n");
    EXPECT_BOTH(reply_verbatim(&r, BYTES("hi")), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n");
}

TEST(doubles_use_the_shortest_form_that_round_trips)
{
    EXPECT_BOTH(reply_double(&r, 0.1), "$3\r\n0.1\r\n", ",0.1\r\n");
    EXPECT_BOTH(reply_double(&r, 3), "$1\r\n3\r\n", ",3\r\n");
    EXPECT_BOTH(reply_double(&r, 1e300), "$6\r\n1e+300\r\n", ",1e+300\r\n");
    EXPECT_BOTH(reply_double(&r, INFINITY), "$3\r\ninf\r\n", ",inf\r\n");
    EXPECT_BOTH(reply_double(&r, -INFINITY), "$4\r\n-inf\r\n", ",-inf\r\n");
    EXPECT_BOTH(reply_double(&r, 0.30000000000000004), "$19\r\n0.30000000000000004\r\n",
                ",0.30000000000000004\r\n");
}

TEST(integers_are_written_as_printf_writes_them)
{
    struct prng g;
    prng_init(&g, 1);
    for (int i = 0; i < 100000; i++) {
        char expected[32], text[REPLY_I64_MAX];
        int64_t v = (int64_t)(prng_u64(&g) >> prng_below(&g, 64));
        if (prng_chance(&g, 500000)) v = -v;
        if (i == 0) v = INT64_MIN;
        if (i == 1) v = INT64_MAX;
        int size = snprintf(expected, sizeof expected, "%" PRId64, v);
        assert_int_equal(reply_format_i64(text, v), size);
        assert_memory_equal(text, expected, (size_t)size);
        (void)snprintf(expected, sizeof expected, ":%" PRId64 "\r\n", v);
        EXPECT_REPLY(2, reply_i64(&r, v), expected);
    }
}

TEST(human_readable_numbers_have_no_exponent_and_no_trailing_zeros)
{
    static const struct {
        long double v;
        const char *text;
    } row[] = {
        {0, "0"},
        {-0.0L, "0"},
        {3, "3"},
        {100, "100"},
        {0.1L, "0.1"},
        {-1.5L, "-1.5"},
        {1e20L, "100000000000000000000"},
        {1e-18L, "0"},
        {-1e-18L, "0"},
    };
    char text[REPLY_HUMAN_MAX];
    for (size_t i = 0; i < sizeof row / sizeof *row; i++)
        EXPECT_BYTES(bytes_of(text, reply_format_human(text, row[i].v)), row[i].text);
    assert_true(reply_format_human(text, 1e4932L) > 4900); /* The longest number fits. */
}

TEST(a_reply_is_read_back_as_a_status_and_a_value)
{
    struct parsed_reply all = reply_parse(
                            BYTES("*4\r\n:-7\r\n$3\r\na\r\n\r\n$-1\r\n-TRYAGAIN soon\r\n")),
                        item;
    assert_true(reply_parse_next(&all, &item) && reply_is_integer(item, -7));
    assert_true(reply_parse_next(&all, &item) && item.type == REPLY_TYPE_STRING);
    EXPECT_BYTES(item.bytes, "a\r\n");
    assert_true(reply_parse_next(&all, &item) && item.type == REPLY_TYPE_NIL);
    assert_true(reply_parse_next(&all, &item) && item.failure == FAILURE_OWN);
    EXPECT_BYTES(item.bytes, "TRYAGAIN soon");
    assert_false(reply_parse_next(&all, &item));
    assert_int_equal(reply_parse(BYTES("-ERR no\r\n")).failure, FAILURE_OWN);
}

TEST(a_truncated_reply_has_an_unknown_status)
{
    struct bytes whole = BYTES("$10\r\n0123456789\r\n");
    for (size_t size = 0; size < whole.size; size++)
        assert_int_equal(reply_parse(bytes_of(whole.data, size)).failure, FAILURE_NO_REPLY);
}

static void random_reply(struct prng *r, struct reply *out, int depth)
{
    switch (prng_below(r, depth ? 13 : 9)) {
    case 0: reply_ok(out); break;
    case 1: reply_error(out, "ERR x"); break;
    case 2: reply_i64(out, (int64_t)prng_u64(r)); break;
    case 3: reply_bulk(out, BYTES("a\r\nb")); break;
    case 4: reply_nil(out); break;
    case 5: reply_nil_array(out); break;
    case 6: reply_double(out, 1.5L); break;
    case 7: reply_bool(out, true); break;
    case 8: reply_verbatim(out, BYTES("text")); break;
    case 9:
        reply_map(out, 2);
        for (int i = 0; i < 4; i++) random_reply(r, out, depth - 1);
        break;
    case 10: reply_array(out, 0); break;
    default:
        reply_array(out, 3);
        for (int i = 0; i < 3; i++) random_reply(r, out, depth - 1);
    }
}

TEST(every_prefix_of_a_reply_is_incomplete)
{
    struct buf b = {0};
    struct prng r;
    prng_init(&r, 11);
    for (int round = 0; round < 2000; round++) {
        struct reply out = {&b, (uint8_t)(2 + prng_below(&r, 2))};
        buf_clear(&b);
        random_reply(&r, &out, 4);
        size_t whole = b.size;
        for (size_t cut = 0; cut < whole; cut++)
            assert_int_equal(reply_parse_size(bytes_of(b.data, cut)), REPLY_INCOMPLETE);
        assert_int_equal(reply_parse_size(buf_bytes(&b)), whole);
        random_reply(&r, &out, 1); /* a following reply is ignored */
        assert_int_equal(reply_parse_size(buf_bytes(&b)), whole);
    }
    buf_deinit(&b);
}

TEST(each_type_of_element_is_parsed_with_its_value)
{
    static const struct {
        const char *wire;
        enum reply_type type;
        int64_t number;
        const char *text;
    } row[] = {
        {"+OK\r\n", REPLY_TYPE_SIMPLE, 0, "OK"},
        {"-ERR x\r\n", REPLY_TYPE_ERROR, 0, "ERR x"},
        {"!5\r\nERR\nx\r\n", REPLY_TYPE_ERROR, 0, "ERR\nx"},
        {":-7\r\n", REPLY_TYPE_INTEGER, -7, "-7"},
        {"$0\r\n\r\n", REPLY_TYPE_STRING, 0, ""},
        {"=5\r\ntxt:a\r\n", REPLY_TYPE_VERBATIM, 0, "txt:a"},
        {"$-1\r\n", REPLY_TYPE_NIL, 0, ""},
        {"*-1\r\n", REPLY_TYPE_NIL, 0, ""},
        {"_\r\n", REPLY_TYPE_NIL, 0, ""},
        {"#t\r\n", REPLY_TYPE_BOOLEAN, 1, "t"},
        {",-inf\r\n", REPLY_TYPE_DOUBLE, 0, "-inf"},
        {"(12\r\n", REPLY_TYPE_BIG_NUMBER, 0, "12"},
        {"*1\r\n_\r\n", REPLY_TYPE_ARRAY, 1, "_\r\n"},
        {"~1\r\n_\r\n", REPLY_TYPE_SET, 1, "_\r\n"},
        {">1\r\n_\r\n", REPLY_TYPE_PUSH, 1, "_\r\n"},
        {"%1\r\n_\r\n_\r\n", REPLY_TYPE_MAP, 2, "_\r\n_\r\n"},
        {"|1\r\n_\r\n_\r\n:1\r\n", REPLY_TYPE_ATTRIBUTE, 3, "_\r\n_\r\n:1\r\n"},
    };
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct bytes wire = bytes_str(row[i].wire);
        struct parsed_reply o = reply_parse(wire);
        assert_int_equal(o.type, row[i].type);
        assert_int_equal(o.number, row[i].number);
        EXPECT_BYTES(o.bytes, row[i].text);
        assert_int_equal(reply_parse_size(wire), wire.size);
        for (size_t cut = 0; cut < wire.size; cut++)
            assert_int_equal(reply_parse_size(bytes_of(wire.data, cut)), REPLY_INCOMPLETE);
    }
}

TEST(malformed_replies_are_rejected)
{
    static const char *const bad[] = {"x",
                                      "\r\n",
                                      "$x\r\n",
                                      "$-2\r\n",
                                      "$1\r\nabc",
                                      "*-2\r\n",
                                      "%-1\r\n",
                                      "~-1\r\n",
                                      "+a\rb",
                                      "+a\nb",
                                      ":\r\n",
                                      ":1x\r\n",
                                      "#x\r\n",
                                      "_x\r\n",
                                      "=3\r\ntxt\r\n",
                                      "*2\r\n:1\r\nx",
                                      "$99999999999\r\n",
                                      "*99999999999\r\n",
                                      "$111111111111111111111"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        if (reply_parse_size(bytes_str(bad[i])) != REPLY_MALFORMED)
            fail_msg("'%s' was not rejected", bad[i]);
}

TEST(the_nesting_of_a_reply_is_bounded)
{
    struct buf deep = {0};
    for (int i = 0; i <= REPLY_PARSE_DEPTH_MAX; i++) buf_printf(&deep, "*1\r\n");
    buf_printf(&deep, ":1\r\n");
    assert_int_equal(reply_parse_size(buf_bytes(&deep)), REPLY_MALFORMED);
    assert_int_equal(reply_parse_size(bytes_of(deep.data + 4, deep.size - 4)), deep.size - 4);
    buf_deinit(&deep);
}

TEST(every_failure_has_a_row_whose_code_its_text_shows)
{
    for (enum failure why = FAILURE_WRONGTYPE; why < FAILURE_COUNT; why++) {
        SCOPED_BUF text = {0};
        enum failure recorded = FAILURE_NONE;
        struct reply out = {&text, 2, .failure = &recorded};
        failure_text(why) ? reply_fail(&out, why) : reply_failf(&out, why, "because %d", 1);
        struct parsed_reply got = reply_parse(buf_bytes(&text));
        assert_int_equal(recorded, why);
        assert_int_not_equal(failure_outcome(why), OUTCOME_DONE);
        assert_int_equal(error_code_of(got.bytes), failure_code(why));
        /* Only UNKNOWN leaves the outcome open (G5). */
        assert_int_equal(failure_code(why) == ERROR_UNKNOWN,
                         failure_outcome(why) == OUTCOME_UNKNOWN);
        assert_int_equal(failure_decode(failure_outcome(why), why), why);
        assert_int_equal(failure_outcome(failure_decode(failure_outcome(why), 255)),
                         failure_outcome(why));
    }
}

TEST(failures_keep_the_numbers_that_older_nodes_send)
{
    assert_int_equal(FAILURE_REPLY_LOST, 64);
    assert_int_equal(FAILURE_LOGIN_ENDED, 65);
}

TEST(a_code_is_a_whole_first_word)
{
    assert_int_equal(error_code_of(BYTES("UNKNOWN")), ERROR_UNKNOWN);
    assert_int_equal(error_code_of(BYTES("UNKNOWN_SKU 42")), ERROR_OTHER);
    assert_int_equal(error_code_of(BYTES("BUSYKEY Target key name already exists.")), ERROR_OTHER);
    assert_int_equal(error_code_of(BYTES("ERR cannot fetch: OOM now")), ERROR_ERR);
    assert_int_equal(error_code_of((struct bytes){0}), ERROR_OTHER);
}

/* A long double distinguishes any two decimal numbers of 17 digits. */
TEST(a_double_has_the_shortest_digits_that_printf_finds, CI)
{
    struct prng random;
    char text[BYTES_DOUBLE_MAX], expected[400];
    prng_init(&random, 1);
    for (int i = 0; i < 200000; i++) {
        double v = (double)(prng_u64(&random) >> (11 + (i % 3 ? 0 : prng_below(&random, 53))));
        v /= i % 2 ? pow(-10, (double)prng_below(&random, 24))
                   : pow(-2, (double)prng_below(&random, 80));
        int digits = 15;
        do snprintf(expected, sizeof expected, "%.*g", digits++, v);
        while (strtod(expected, NULL) != v);
        size_t size = bytes_put_double(text, v);
        bool is_padded = text[size - 1] == '0' && strchr(text, '.') && !strchr(text, 'e');
        if (strtold(text, NULL) != strtold(expected, NULL) || is_padded)
            fail_msg("%s instead of %s", text, expected);
    }
}
