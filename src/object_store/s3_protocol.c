#include "object_store/s3_protocol.h"

#include "base/array.h"
#include "base/assert.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define SECRET_PART_BYTES 16

void s3_append_headers(struct buf *out, const struct s3_request *r, const char *session_token)
{
    uint8_t digest[EVP_MAX_MD_SIZE], base64[25];
    unsigned size;
    int hashed = EVP_Digest(r->body.data, r->body.size, digest, &size, EVP_sha256(), NULL);
    ASSERT(hashed);
    buf_printf(out, "x-amz-content-sha256: ");
    for (unsigned i = 0; i < size; i++) buf_printf(out, "%02x", digest[i]);
    buf_u8(out, 0);
    if (strcmp(r->method, "PUT") == 0) {
        buf_printf(out, "content-type: application/octet-stream%c", 0);
        /* Buckets with object lock require Content-MD5. OpenSSL in FIPS mode has no MD5. */
        if (EVP_Digest(r->body.data, r->body.size, digest, &size, EVP_md5(), NULL)) {
            EVP_EncodeBlock(base64, digest, (int)size);
            buf_printf(out, "content-md5: %s%c", base64, 0);
        }
    }
    if (r->if_absent) buf_printf(out, "if-none-match: *%c", 0);
    if (r->first_byte) buf_printf(out, "range: bytes=0-0%c", 0);
    if (session_token) buf_printf(out, "x-amz-security-token: %s%c", session_token, 0);
    buf_u8(out, 0);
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
    for (size_t i = 0; i < COUNT_OF(entities); i++) {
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

void s3_quote_error(struct bytes xml, const char *name, struct bytes secret, char *out,
                    size_t out_size)
{
    size_t part = secret.size < SECRET_PART_BYTES ? secret.size : SECRET_PART_BYTES;
    (void)s3_xml_text(xml, name, out, out_size);
    size_t size = strlen(out);
    for (size_t at = 0; part && at + part <= size; at++)
        if (memmem(secret.data, secret.size, out + at, part)) size = 0;
    out[size - (size && out[size - 1] == '.')] = 0;
}

bool s3_parse_time(const char *text, int64_t *unix_s)
{
    struct tm time = {0}, zone = {0};
    const char *rest = strptime(text, "%Y-%m-%dT%H:%M:%S", &time);
    if (rest && *rest == '.') rest += 1 + strspn(rest + 1, "0123456789");
    if (rest) rest = strptime(rest, "%z", &zone);
    if (!rest || *rest) return false;
    *unix_s = (int64_t)timegm(&time) - zone.tm_gmtoff;
    return *unix_s > 0;
}
