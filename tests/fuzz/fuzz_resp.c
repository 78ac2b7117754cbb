/* libFuzzer target for the RESP request and reply parsers. Parsing a request in one piece must give
 * the same result as parsing it in two, even though the buffer moves in between. The first byte
 * selects the split point. Returned sizes must stay within the input. */
#include "base/assert.h"
#include "base/mem.h"
#include "redis/protocol/reply_parse.h"
#include "redis/protocol/resp.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* The result of one parse. It holds a copy of the arguments, because the input may be freed before
 * the comparison. */
struct parse_result {
    int64_t size;
    uint32_t count;
    struct buf args;
};

static struct parse_result parse(struct resp_args *a, struct bytes in)
{
    struct parse_result s = {.size = resp_parse(a, in)};
    ASSERT(s.size >= -1 && s.size <= (int64_t)in.size);
    ASSERT((s.size == -1) == (a->error != NULL));
    ASSERT(s.size != 0 || a->want > in.size);
    if (s.size > 0) s.count = a->count;
    for (uint32_t i = 0; i < s.count; i++) buf_blob(&s.args, a->v[i]);
    return s;
}

/* Parses a heap copy of the input, so that ASan detects an overrun or a use after free. */
static struct parse_result parse_copy(struct resp_args *a, struct bytes in)
{
    void *copy = mem_dup(in.data, in.size);
    struct parse_result s = parse(a, bytes_of(copy, in.size));
    mem_free(copy);
    return s;
}

static void check_request(struct bytes in, size_t cut)
{
    struct resp_args whole = {0}, pieces = {0};
    struct parse_result a = parse_copy(&whole, in),
                        first = parse_copy(&pieces, bytes_of(in.data, cut)), b = first;

    if (first.size == 0) b = parse_copy(&pieces, in);
    ASSERT(a.size == b.size && a.count == b.count);
    ASSERT(bytes_equal(buf_bytes(&a.args), buf_bytes(&b.args)));
    buf_deinit(&a.args);
    buf_deinit(&b.args);
    resp_args_deinit(&whole);
    resp_args_deinit(&pieces);
}

static void check_reply(struct bytes in)
{
    void *copy = mem_dup(in.data, in.size);
    int64_t size = reply_parse_size(bytes_of(copy, in.size));
    ASSERT(size >= -1 && size <= (int64_t)in.size);
    if (size > 0) ASSERT(reply_parse_size(bytes_of(copy, (size_t)size)) == size);
    if (size > 1) ASSERT(reply_parse_size(bytes_of(copy, (size_t)size - 1)) == 0);
    if (size > 0) {
        struct parsed_reply reply = reply_parse(bytes_of(copy, (size_t)size)), item;
        ASSERT(reply.bytes.size < (size_t)size);
        while (reply_parse_next(&reply, &item)) ASSERT(item.bytes.size < (size_t)size);
    }
    mem_free(copy);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes in = bytes_of(data + 1, size - 1);
    check_request(in, (size_t)data[0] % (in.size + 1));
    check_reply(in);
    return 0;
}
