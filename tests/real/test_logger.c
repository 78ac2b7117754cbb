/* The format of the server's log. */
#include "test.h"
#include "cli/server/logger.h"

#include <jansson.h>
#include <time.h>

#define SOME_MS 1700000000007 /* 2023-11-14 22:13:20.007 UTC */

TEST(a_line_has_utc_milliseconds_and_a_severity_in_any_time_zone)
{
    struct buf out = {0};
    setenv("TZ", "JST-9", 1);
    tzset();
    logger_format(&out, LOG_FORMAT_TEXT, SOME_MS, LOG_LEVEL_WARN, "a");
    logger_format(&out, LOG_FORMAT_JSON, SOME_MS, LOG_LEVEL_ERROR, "b");
    EXPECT_BYTES(buf_bytes(&out),
                 "2023-11-14T22:13:20.007Z WARN  a\n"
                 "{\"time\":\"2023-11-14T22:13:20.007Z\",\"level\":\"error\",\"message\":\"b\"}\n");
    buf_deinit(&out);
}

TEST(an_escape_in_the_message_differs_from_an_escaped_byte)
{
    struct buf out = {0};
    logger_escape(&out, "a\nb\\x0a\x1b\xff");
    EXPECT_BYTES(buf_bytes(&out), "a\\x0ab\\\\x0a\\x1b\\xff");
    buf_deinit(&out);
}

TEST(every_byte_of_a_message_stays_inside_one_printable_line)
{
    char message[256] = "";
    struct buf escaped = {0}, out = {0};
    for (int i = 1; i < 256; i++) message[i - 1] = (char)i;
    logger_escape(&escaped, message);

    for (enum log_format format = LOG_FORMAT_TEXT; format <= LOG_FORMAT_JSON; format++) {
        buf_clear(&out);
        logger_format(&out, format, SOME_MS, LOG_LEVEL_INFO, message);
        for (size_t i = 0; i + 1 < out.size; i++) assert_in_range(out.data[i], 0x20, 0x7e);
        assert_int_equal(out.data[out.size - 1], '\n');
    }

    json_t *line = json_loadb((const char *)out.data, out.size, 0, NULL);
    assert_int_equal(json_object_size(line), 3);
    EXPECT_BYTES(buf_bytes(&escaped), json_string_value(json_object_get(line, "message")));
    json_decref(line);
    buf_deinit(&escaped);
    buf_deinit(&out);
}
