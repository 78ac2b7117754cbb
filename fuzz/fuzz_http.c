/* libFuzzer target for the input of the HTTP port: the head of a request, its credentials, and the
 * conversions between JSON and RESP. The bytes after the head are tried both as a list of commands
 * in JSON and as a reply in RESP. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/features/console/console.h"
#include "redis/protocol/reply_parse.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_field(struct bytes field, struct bytes head)
{
    if (!field.size) return;
    ASSERT(field.data >= head.data && field.data + field.size <= head.data + head.size);
    ASSERT(!memchr(field.data, '\r', field.size) && !memchr(field.data, '\n', field.size));
}

static void check_head(struct bytes head)
{
    struct http_request r;
    struct buf decoded = {0};
    struct bytes user, password;
    if (!http_request_parse(head, &r)) return;
    const struct bytes fields[] = {
        r.method,        r.path,         r.host,           r.origin,
        r.authorization, r.content_type, r.content_length, r.transfer_encoding};
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) check_field(fields[i], head);
    ASSERT(http_host_is_known(r.host, "db.example:80, ,b") || !http_host_is_known(r.host, NULL));
    ASSERT(!http_is_same_origin(&r) || !r.origin.data || r.origin.size > r.host.size);
    if (http_basic_decode(http_credentials(&r, "basic"), &decoded, &user, &password))
        ASSERT(user.size + 1 + password.size == decoded.size);
    buf_deinit(&decoded);
}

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
    const uint8_t *end = memmem(data, size, "\r\n\r\n", 4);
    size_t head_size = end ? (size_t)(end - data) + 4 : 0;
    if (head_size) {
        void *copy = mem_dup(data, head_size); /* so that ASan detects a read beyond the head */
        check_head(bytes_of(copy, head_size));
        mem_free(copy);
    }
    check_commands(bytes_of(data + head_size, size - head_size));
    check_reply(bytes_of(data + head_size, size - head_size));
    return 0;
}
