#include "backup/s3_protocol.h"

#include "base/assert.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum { DIGEST_SIZE = 32, DIGEST_HEX_SIZE = 2 * DIGEST_SIZE + 1 };

static void to_hex(const uint8_t digest[DIGEST_SIZE], char hex[DIGEST_HEX_SIZE])
{
    for (int i = 0; i < DIGEST_SIZE; i++) snprintf(hex + 2 * i, 3, "%02x", digest[i]);
}

static void sha256_hex(struct bytes data, char hex[DIGEST_HEX_SIZE])
{
    uint8_t digest[DIGEST_SIZE];
    int done = EVP_Digest(data.data, data.size, digest, NULL, EVP_sha256(), NULL);
    ASSERT(done);
    to_hex(digest, hex);
}

/* Replaces `key` with the HMAC of `data` under it. */
static void hmac_step(struct buf *key, struct bytes data)
{
    uint8_t digest[DIGEST_SIZE];
    bool done = HMAC(EVP_sha256(), key->data, (int)key->size, data.data, data.size, digest, NULL);
    ASSERT(done);
    buf_clear(key);
    buf_append(key, digest, sizeof digest);
}

/* The three forms in which a signature needs the headers. They must be added in name order. */
struct signed_headers {
    struct buf *sent;
    struct buf canonical, names;
};

static void add_header(struct signed_headers *h, const char *name, const char *value)
{
    buf_printf(h->sent, "%s: %s%c", name, value, 0);
    buf_printf(&h->canonical, "%s:%s\n", name, value);
    buf_printf(&h->names, "%s%s", h->names.size ? ";" : "", name);
}

/* Buckets with object lock require Content-MD5. OpenSSL in FIPS mode has no MD5. */
static void add_body_headers(struct signed_headers *h, struct bytes body)
{
    uint8_t md5[16], base64[25];
    if (EVP_Digest(body.data, body.size, md5, NULL, EVP_md5(), NULL)) {
        EVP_EncodeBlock(base64, md5, sizeof md5);
        add_header(h, "content-md5", (const char *)base64);
    }
    add_header(h, "content-type", "application/octet-stream");
}

static void compute_signature(const struct s3_credentials *c, const char *time,
                              struct bytes canonical_request, char signature[DIGEST_HEX_SIZE])
{
    char request_hash[DIGEST_HEX_SIZE];
    struct buf key = {0}, text = {0};
    sha256_hex(canonical_request, request_hash);
    buf_printf(&text, "AWS4-HMAC-SHA256\n%s\n%.8s/%s/s3/aws4_request\n%s", time, time, c->region,
               request_hash);
    buf_printf(&key, "AWS4%s", c->secret_key);
    hmac_step(&key, bytes_of(time, 8));
    hmac_step(&key, bytes_str(c->region));
    hmac_step(&key, BYTES("s3"));
    hmac_step(&key, BYTES("aws4_request"));
    hmac_step(&key, buf_bytes(&text));
    to_hex(key.data, signature);
    buf_deinit(&key);
    buf_deinit(&text);
}

void s3_sign(const struct s3_credentials *c, const struct s3_request *r, int64_t now_s,
             struct buf *headers)
{
    char time[32], body_hash[DIGEST_HEX_SIZE], signature[DIGEST_HEX_SIZE];
    struct tm parts;
    strftime(time, sizeof time, "%Y%m%dT%H%M%SZ", gmtime_r(&(time_t){now_s}, &parts));
    sha256_hex(r->body, body_hash);

    struct signed_headers h = {headers};
    if (strcmp(r->method, "PUT") == 0) add_body_headers(&h, r->body);
    add_header(&h, "host", r->host);
    if (r->if_absent) add_header(&h, "if-none-match", "*");
    add_header(&h, "x-amz-content-sha256", body_hash);
    add_header(&h, "x-amz-date", time);
    if (c->session_token) add_header(&h, "x-amz-security-token", c->session_token);

    struct buf canonical = {0};
    buf_printf(&canonical, "%s\n%s\n%s\n%.*s\n%.*s\n%s", r->method, r->path, r->query,
               (int)h.canonical.size, h.canonical.data, (int)h.names.size, h.names.data, body_hash);
    compute_signature(c, time, buf_bytes(&canonical), signature);
    buf_printf(headers,
               "authorization: AWS4-HMAC-SHA256 Credential=%s/%.8s/%s/s3/aws4_request, "
               "SignedHeaders=%.*s, Signature=%s%c%c",
               c->access_key, time, c->region, (int)h.names.size, h.names.data, signature, 0, 0);
    buf_deinit(&canonical);
    buf_deinit(&h.canonical);
    buf_deinit(&h.names);
}

void s3_append_encoded(struct buf *out, struct bytes text)
{
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = bytes_lower(text.data[i]);
        bool plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || (c && strchr("-_.~", c));
        buf_printf(out, plain ? "%c" : "%%%02X", text.data[i]);
    }
}

/* Advances *xml past the first occurrence of `text`. Returns its start, or NULL. */
static const uint8_t *skip_past(struct bytes *xml, const char *text)
{
    size_t size = strlen(text);
    const uint8_t *at = xml->size ? memmem(xml->data, xml->size, text, size) : NULL;
    if (at) *xml = bytes_of(at + size, xml->size - (size_t)(at - xml->data) - size);
    return at;
}

bool s3_xml_next(struct bytes *xml, const char *name, struct bytes *contents)
{
    char opening[48], closing[48];
    snprintf(opening, sizeof opening, "<%s", name);
    snprintf(closing, sizeof closing, "</%s>", name);
    do {
        if (!skip_past(xml, opening)) return false;
    } while (!bytes_starts_with(*xml, ">") && !bytes_starts_with(*xml, " "));
    if (!skip_past(xml, ">")) return false;
    const uint8_t *start = xml->data, *end = skip_past(xml, closing);
    if (end) *contents = bytes_of(start, (size_t)(end - start));
    return end != NULL;
}

/* Decodes the character or the entity at the start of `text`, and sets *size to its length. */
static unsigned long decode_character(struct bytes text, size_t *size)
{
    static const char *const entities[] = {"&amp;", "&lt;", "&gt;", "&quot;", "&apos;"};
    for (size_t i = 0; i < sizeof entities / sizeof *entities; i++) {
        *size = strlen(entities[i]);
        if (bytes_starts_with(text, entities[i])) return (unsigned long)"&<>\"'"[i];
    }
    const uint8_t *end = memchr(text.data, ';', text.size < 10 ? text.size : 10);
    *size = 1;
    if (!end || !bytes_starts_with(text, "&#")) return text.data[0];
    *size = (size_t)(end - text.data) + 1;
    char digits[10];
    snprintf(digits, sizeof digits, "%.*s", (int)*size - 2, (const char *)text.data + 2);
    return *digits == 'x' ? strtoul(digits + 1, NULL, 16) : strtoul(digits, NULL, 10);
}

bool s3_xml_text(struct bytes xml, const char *name, char *out, size_t out_size)
{
    struct bytes text = {0};
    bool found = s3_xml_next(&xml, name, &text);
    for (size_t size; text.size && out_size > 1; out_size--) {
        unsigned long c = decode_character(text, &size);
        *out++ = c >= ' ' && c <= '~' ? (char)c : '?';
        text = bytes_of(text.data + size, text.size - size);
    }
    *out = 0;
    return found && !text.size;
}
