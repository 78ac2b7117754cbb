/* libFuzzer target for tokens and key sets. Random bytes are rarely base64url, so an input is also
 * tried as lines of plain text: a token's header, claims and signature, and a key set. */
#include "base/assert.h"
#include "base/buf.h"
#include "ext/oidc/key_set.h"

#include <cjose/base64.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_token(struct bytes text, const struct key_set *keys)
{
    struct token t;
    int64_t ends_ms;
    uint64_t cost_us = 0;
    (void)token_is_recognized(text);
    if (!token_parse(text, &t)) {
        const struct algorithm *a = algorithm_find(bytes_str(token_string(t.header, "alg")));
        ASSERT(token_check_claims(&t, "db", 1000000, &ends_ms) || ends_ms > 1000000);
        (void)token_value_at(token_claim(&t, "realm.roles"), 1);
        (void)token_value_at(token_claim(&t, "email"), 0);
        if (a) (void)key_set_verify(keys, &t, a, &cost_us);
        ASSERT(cost_us <= 3000);
    }
    token_deinit(&t);
}

static struct bytes take_line(struct bytes *rest)
{
    size_t size = 0;
    while (size < rest->size && rest->data[size] != '\n') size++;
    struct bytes line = bytes_of(rest->data, size);
    size += size < rest->size;
    *rest = bytes_of(rest->data + size, rest->size - size);
    return line;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    SCOPED_BUF token = {0};
    struct bytes rest = bytes_of(data, size);
    for (int i = 0; i < 3; i++) {
        char *text;
        size_t text_size;
        struct bytes line = take_line(&rest);
        if (!cjose_base64url_encode(line.data, line.size, &text, &text_size, NULL)) return 0;
        buf_printf(&token, "%s%.*s", i ? "." : "", (int)text_size, text);
        free(text);
    }
    json_t *document = json_loadb((const char *)rest.data, rest.size, 0, NULL);
    struct key_set *keys = key_set_new(document);
    check_token(buf_bytes(&token), keys);
    check_token(bytes_of(data, size), keys);
    key_set_free(keys);
    json_decref(document);
    return 0;
}
