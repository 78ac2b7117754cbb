/* The console's own JSON code, compared with Jansson. */
#include "test.h"

#include "base/hash.h"
#include "ext/console/console.h"

static void expect_like_jansson(struct bytes s)
{
    struct buf resp = {0}, text = {0};
    reply_bulk(&(struct reply){&resp, 3}, s);
    struct bytes in = buf_bytes(&resp);

    console_reply_to_json(&in, &text);

    json_t *got =
        json_loadb((const char *)text.data, text.size, JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
    json_t *wanted = json_stringn((const char *)s.data, s.size);
    assert_true(wanted ? json_equal(got, wanted) : json_is_string(json_object_get(got, "base64")));
    json_decref(got), json_decref(wanted);
    buf_deinit(&resp), buf_deinit(&text);
}

TEST(a_reply_is_a_string_exactly_if_it_is_valid_utf8)
{
    static const uint8_t edges[] = {0,    '\n', '\r', 0x1f, '"',  '\\', 0x7f, 0x80,
                                    0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xdf,
                                    0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5};
    for (unsigned i = 0; i < 256; i++) expect_like_jansson(bytes_of(&(uint8_t){(uint8_t)i}, 1));
    for (uint64_t round = 0; round < 200000; round++) {
        uint8_t s[4];
        for (size_t i = 0; i < sizeof s; i++) s[i] = edges[hash_mix(round * 4 + i) % sizeof edges];
        expect_like_jansson(bytes_of(s, round % 5));
    }
}

TEST(the_count_of_values_ignores_punctuation_in_strings)
{
    assert_int_equal(console_count_json_values(BYTES("[\"a,[{\\\",\", 1, {\"b\": 2}]")), 5);
    assert_int_equal(console_count_json_values(BYTES("[\"\\\\\", 1]")), 3);
}
