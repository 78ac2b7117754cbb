/* libFuzzer target for the input of the HTTP port: the head of a request, and its credentials. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/frontend/http_request.h"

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

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const uint8_t *end = memmem(data, size, "\r\n\r\n", 4);
    size_t head_size = end ? (size_t)(end - data) + 4 : 0;
    if (head_size) {
        void *copy = mem_dup(data, head_size); /* so that ASan detects a read beyond the head */
        check_head(bytes_of(copy, head_size));
        mem_free(copy);
    }
    return 0;
}
