/* libFuzzer target for JSONPath. The first line of the input is a path, and the rest is a document.
 * Every match must lie within the document, and a singular path must have at most one. */
#include "json/path.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct run {
    struct bytes root;
    uint64_t matches, spent_ns;
};

static bool charge(void *ctx, uint64_t ns, size_t bytes)
{
    struct run *r = ctx;
    return (r->spent_ns += ns + bytes) < 2000000;
}

static bool check_match(void *ctx, struct bytes match)
{
    struct run *r = ctx;
    if (match.data < r->root.data || match.data + match.size > r->root.data + r->root.size) abort();
    r->matches++;
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const uint8_t *end = size ? memchr(data, '\n', size) : NULL;
    size_t length = end ? (size_t)(end - data) : size;
    struct buf error = {0}, document = {0};
    struct jpath *path = jpath_compile(bytes_of(data, length), &error, NULL);
    if (!path == !error.size) abort();
    if (path) {
        if (!jv_parse(bytes_of(data + length, size - length), NULL, &document, &error))
            jv_parse(
                BYTES("{\"a\":[1,2.5,\"ab\",{\"a\":null,\"b\":[true,[]]}],\"b\":\"a+\",\"\":{}}"),
                NULL, &document, &error);
        struct run r = {.root = buf_bytes(&document)};
        struct jv_meter meter = {charge, &r};
        struct bytes name;
        jpath_select(path, r.root, &meter, check_match, &r);
        if (jpath_is_singular(path) && r.matches > 1) abort();
        if (jpath_last_name(path, &name))
            jpath_select_parents(path, r.root, &meter, check_match, &r);
    }
    jpath_free(path);
    buf_deinit(&error), buf_deinit(&document);
    return 0;
}
