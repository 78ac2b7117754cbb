/* libFuzzer target for JSON. The input is read both as text and as a binary value. An accepted
 * input must be printed as a text that parses to an equal value, and prints the same again. */
#include "json/json.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_members(struct bytes value)
{
    struct bytes found;
    for (uint32_t i = 0; jv_is_container(value) && i < jv_count(value); i++) {
        struct bytes child = jv_at(value, i);
        if (jv_type_of(value) == JV_OBJECT &&
            (!jv_member(value, jv_name_at(value, i), &found) || found.data != child.data))
            abort();
        check_members(child);
    }
}

static void check_round_trip(struct bytes value)
{
    struct buf text = {0}, parsed = {0}, again = {0}, error = {0};
    size_t size;
    if (!jv_is_valid(value) || jv_depth(value) > JSON_DEPTH_MAX) abort();
    check_members(value);
    jv_print(value, &text);
    if (!jv_text_size(value, NULL, &size) || size != text.size || size > 6 * value.size) abort();
    if (!jv_parse(buf_bytes(&text), NULL, &parsed, &error) || parsed.size > 4 * text.size) abort();
    jv_print(buf_bytes(&parsed), &again);
    if (!jv_equal(value, buf_bytes(&parsed), true)) abort();
    if (!bytes_equal(buf_bytes(&text), buf_bytes(&again))) abort();
    buf_deinit(&text), buf_deinit(&parsed), buf_deinit(&again), buf_deinit(&error);
}

/* A text that is one number must have the value that the C library gives it. */
static void check_number(struct bytes text, struct bytes value)
{
    struct buf copy = {0};
    buf_append_bytes(&copy, text);
    buf_u8(&copy, 0);
    if (jv_number(value) != strtod((const char *)copy.data, NULL)) abort();
    buf_deinit(&copy);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes input = bytes_of(data, size);
    struct buf value = {0}, error = {0};
    bool parsed = jv_parse(input, NULL, &value, &error);
    if (parsed != !error.size || parsed == !value.size) abort();
    if (parsed) check_round_trip(buf_bytes(&value));
    if (parsed && jv_is_number(buf_bytes(&value))) check_number(input, buf_bytes(&value));
    if (jv_is_valid(input)) check_round_trip(input);
    buf_deinit(&value), buf_deinit(&error);
    return 0;
}
