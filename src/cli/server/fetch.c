#include "cli/server/fetch.h"
#include "object_store/http_client.h"
#include "cli/server/security.h"
#include "base/input.h"

#include <ctype.h>
#include <stdio.h>

#define STALL_TIMEOUT_S 5

#define FAIL(f, ...) (snprintf((f)->error, sizeof((f)->error), __VA_ARGS__), false)

static bool read_file(struct node_fetch *f, const char *path, struct buf *text)
{
    int result = security_read_text(path, text);
    return !result || FAIL(f, "cannot read %s: %s", path, input_error(result));
}

static bool put_authorization(struct node_fetch *f, struct buf *headers)
{
    SCOPED_BUF token = {0};
    if (!read_file(f, f->bearer_file, &token)) return false;
    while (token.size && isspace(token.data[token.size - 1])) token.size--;
    for (size_t i = 0; i < token.size; i++)
        if (!isgraph(token.data[i])) return FAIL(f, "%s must hold a single word", f->bearer_file);
    buf_printf(headers, "Authorization: Bearer ");
    buf_append_bytes(headers, buf_bytes(&token));
    buf_u8(headers, 0);
    return true;
}

/* The process exits without waiting for its pool threads, so nothing cancels a request. */
static bool get(struct node_fetch *f)
{
    static const atomic_bool never;
    SCOPED_BUF headers = {0};
    struct object_error error = {"the reply is too large"};
    if (f->bearer_file && !put_authorization(f, &headers)) return false;
    buf_u8(&headers, 0);
    struct http_client_options options = {f->ca_file, STALL_TIMEOUT_S, &never, f->ca_option};
    struct http_call call = {"GET", f->url, (const char *)headers.data,
                             .reply_size_max = f->bytes_max, .reply = &f->body};
    struct http_client *client = http_client_new(&options, &error);
    bool replied = client && http_client_call(client, &call, &error) == HTTP_REPLIED;
    http_client_free(client);
    if (!replied) return FAIL(f, "cannot fetch %s: %s", f->url, error.text);
    f->status = (int)call.status;
    return f->status == 200 || FAIL(f, "cannot fetch %s: HTTP status %d", f->url, f->status);
}

bool fetch_document(void *ctx, struct node_fetch *f)
{
    (void)ctx;
    if (*f->url != '/') return get(f);
    if (!read_file(f, f->url, &f->body)) return false;
    return f->body.size <= f->bytes_max || FAIL(f, "%s has over %zu bytes", f->url, f->bytes_max);
}
