#include "node/frontend/http_request.h"
#include "base/mem.h"

#include <openssl/evp.h>
#include <strings.h>

/* Removes and returns the bytes of *rest before `separator`, or all of them. Also removes the
 * separator. */
static struct bytes take_until(struct bytes *rest, const char *separator)
{
    size_t skip = strlen(separator);
    const uint8_t *at = rest->size ? memmem(rest->data, rest->size, separator, skip) : NULL;
    struct bytes taken = bytes_of(rest->data, at ? (size_t)(at - rest->data) : rest->size);
    size_t used = taken.size + (at ? skip : 0);
    if (used) *rest = bytes_of(rest->data + used, rest->size - used);
    return taken;
}

static struct bytes trimmed(struct bytes b)
{
    while (b.size && (b.data[0] == ' ' || b.data[0] == '\t')) b.data++, b.size--;
    while (b.size && (b.data[b.size - 1] == ' ' || b.data[b.size - 1] == '\t')) b.size--;
    return b;
}

static bool has_control(struct bytes line)
{
    for (size_t i = 0; i < line.size; i++)
        if (line.data[i] < ' ' && line.data[i] != '\t') return true;
    return false;
}

static struct bytes *field_named(struct http_request *r, struct bytes name)
{
    if (bytes_equal_nocase(name, "host")) return &r->host;
    if (bytes_equal_nocase(name, "origin")) return &r->origin;
    if (bytes_equal_nocase(name, "authorization")) return &r->authorization;
    if (bytes_equal_nocase(name, "content-type")) return &r->content_type;
    if (bytes_equal_nocase(name, "content-length")) return &r->content_length;
    return bytes_equal_nocase(name, "transfer-encoding") ? &r->transfer_encoding : NULL;
}

static bool parse_field(struct bytes line, struct http_request *r)
{
    if (has_control(line) || !memchr(line.data, ':', line.size)) return false;
    struct bytes name = take_until(&line, ":"), *field = field_named(r, name);
    if (!name.size || trimmed(name).size != name.size || (field && field->data)) return false;
    if (field) *field = trimmed(line);
    r->is_forwarded |= bytes_glob(BYTES("*forwarded*"), name, true) ||
                       bytes_equal_nocase(name, "x-real-ip") || bytes_equal_nocase(name, "via");
    return true;
}

bool http_request_parse(struct bytes head, struct http_request *r)
{
    struct bytes line = take_until(&head, "\r\n");
    if (has_control(line)) return false;
    *r = (struct http_request){.method = take_until(&line, " ")};
    struct bytes target = take_until(&line, " ");
    r->path = take_until(&target, "?");
    if (!bytes_starts_with(line, "HTTP/1.") || !bytes_starts_with(r->path, "/")) return false;
    while ((line = take_until(&head, "\r\n")).size)
        if (!parse_field(line, r)) return false;
    return true;
}

static bool consists_of(struct bytes b, const char *characters)
{
    for (size_t i = 0; i < b.size; i++)
        if (!b.data[i] || !strchr(characters, b.data[i])) return false;
    return b.size > 0;
}

bool http_is_remote(const struct http_request *r)
{
    struct bytes rest = r->host, name = take_until(&rest, ":");
    bool is_loopback = bytes_equal_nocase(name, "localhost") ||
                       bytes_starts_with(r->host, "[::1]") ||
                       (bytes_starts_with(name, "127.") && consists_of(name, "0123456789."));
    return r->is_forwarded || !is_loopback;
}

bool http_path_is(const struct http_request *r, const char *path)
{
    return bytes_equal(r->path, bytes_str(path));
}

struct bytes http_credentials(const struct http_request *r, const char *scheme)
{
    struct bytes rest = r->authorization;
    return bytes_equal_nocase(take_until(&rest, " "), scheme) ? trimmed(rest) : (struct bytes){0};
}

/* OpenSSL skips white space, accepts "=" anywhere and counts the padding as data, so the text is
 * checked first. */
bool http_base64_decode(struct bytes base64, struct buf *out)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    size_t padding = 0;
    if (!base64.size) return true;
    if (base64.size % 4) return false;
    while (padding < 2 && base64.data[base64.size - 1 - padding] == '=') padding++;
    if (!consists_of(bytes_of(base64.data, base64.size - padding), digits)) return false;
    uint8_t *plain = mem_alloc(base64.size);
    int size = EVP_DecodeBlock(plain, base64.data, (int)base64.size);
    if (size > 0) buf_append(out, plain, base64.size / 4 * 3 - padding);
    mem_free(plain);
    return size > 0;
}

bool http_basic_decode(struct bytes base64, struct buf *decoded, struct bytes *user,
                       struct bytes *password)
{
    if (!http_base64_decode(base64, decoded)) return false;
    *password = buf_bytes(decoded);
    *user = take_until(password, ":");
    return user->size < decoded->size;
}

bool http_host_is_known(struct bytes host, const char *names)
{
    if (bytes_starts_with(host, "[")) return consists_of(host, "[]:.0123456789abcdefABCDEF");
    struct bytes name = take_until(&host, ":");
    if (consists_of(name, ".0123456789") || bytes_equal_nocase(name, "localhost")) return true;
    for (struct bytes rest = bytes_str(names ? names : ""); name.size && rest.size;) {
        struct bytes entry = trimmed(take_until(&rest, ",")), known = take_until(&entry, ":");
        if (known.size == name.size &&
            !strncasecmp((const char *)known.data, (const char *)name.data, name.size))
            return true;
    }
    return false;
}

/* Either scheme is accepted, because a proxy may terminate TLS. */
bool http_is_same_origin(const struct http_request *r)
{
    struct bytes rest = r->origin;
    if (!rest.data) return true;
    struct bytes scheme = take_until(&rest, "://");
    return (bytes_equal(scheme, BYTES("http")) || bytes_equal(scheme, BYTES("https"))) &&
           bytes_equal(rest, r->host);
}
