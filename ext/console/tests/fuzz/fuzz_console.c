/* libFuzzer target for the console's conversions between JSON and RESP. The input is tried both as
 * a list of commands in JSON and as a reply in RESP. */
#include "base/assert.h"
#include "ext/console/console.h"
#include "redis/protocol/reply_parse.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Accepted commands must give exactly one RESP array each, or replies would be misattributed. */
static void check_commands(struct bytes text)
{
    struct buf resp = {0};
    json_t *commands = json_loadb((const char *)text.data, text.size, JSON_ALLOW_NUL, NULL);
    if (!console_commands_from_json(commands, &resp)) {
        size_t at = 0;
        for (size_t i = 0; i < json_array_size(commands); i++) {
            int64_t size = reply_parse_size(bytes_of(resp.data + at, resp.size - at));
            ASSERT(size > 0);
            at += (size_t)size;
        }
        ASSERT(at == resp.size);
    }
    json_decref(commands);
    buf_deinit(&resp);
}

/* A script can return any reply, and each must become valid JSON. */
static void check_reply(struct bytes reply)
{
    struct buf text = {0};
    int64_t size = reply_parse_size(reply);
    if (size <= 0) return;
    reply.size = (size_t)size;
    console_reply_to_json(&reply, &text);
    json_t *value =
        json_loadb((const char *)text.data, text.size, JSON_ALLOW_NUL | JSON_DECODE_ANY, NULL);
    ASSERT(value && !reply.size);
    json_decref(value);
    buf_deinit(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    check_commands(bytes_of(data, size));
    check_reply(bytes_of(data, size));
    return 0;
}
