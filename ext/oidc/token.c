#include "ext/oidc/token.h"

#include <cjose/base64.h>
#include <stdlib.h>

#define RECOGNIZED_BYTES_MIN 40 /* less than a signature alone */
/* An issuer's clock may be ahead of the node's, and a token is often used at once. */
#define EARLY_MS_MAX 60000
#define TIME_S_MAX   1e12

#define MALFORMED "is malformed; send a signed JWT, without a prefix or quotes"

bool token_is_recognized(struct bytes secret)
{
    /* The prefix encodes the start of a JSON object. */
    size_t head = secret.size < TOKEN_BYTES_MAX ? secret.size : TOKEN_BYTES_MAX;
    return head >= RECOGNIZED_BYTES_MIN && bytes_starts_with(secret, "eyJ") &&
           memchr(secret.data, '.', head);
}

bool token_is_base64url(struct bytes text)
{
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i], letter = c | 0x20;
        if (!(letter >= 'a' && letter <= 'z') && !(c >= '0' && c <= '9') && c != '-' && c != '_')
            return false;
    }
    return text.size && text.size % 4 != 1;
}

/* A repeated name is rejected, because another parser could choose the other value. */
static json_t *decode_object(struct bytes part)
{
    uint8_t *text;
    size_t size;
    if (!cjose_base64url_decode((const char *)part.data, part.size, &text, &size, NULL))
        return NULL;
    json_t *value = json_loadb((const char *)text, size,
                               JSON_REJECT_DUPLICATES | JSON_DECODE_INT_AS_REAL, NULL);
    free(text);
    if (json_is_object(value)) return value;
    json_decref(value);
    return NULL;
}

const char *token_parse(struct bytes text, struct token *out)
{
    struct bytes part[3];
    *out = (struct token){0};
    if (text.size > TOKEN_BYTES_MAX) return "is longer than 16 KiB; request fewer claims";
    while (text.size && memchr(" \r\n", text.data[text.size - 1], 3)) text.size--;
    for (size_t i = 0, at = 0; i < 3; at += part[i++].size + 1) {
        if (at >= text.size) return MALFORMED;
        const uint8_t *dot = i < 2 ? memchr(text.data + at, '.', text.size - at) : NULL;
        part[i] = bytes_of(text.data + at, (dot ? (size_t)(dot - text.data) : text.size) - at);
        if (!token_is_base64url(part[i])) return MALFORMED;
    }
    *out = (struct token){text, decode_object(part[0]), decode_object(part[1])};
    if (!out->header || !out->claims) return MALFORMED;
    if (json_object_get(out->header, "crit"))
        return "requires an extension (crit); request a plain JWT";
    return NULL;
}

void token_deinit(struct token *t)
{
    json_decref(t->header);
    json_decref(t->claims);
}

const char *token_string(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text ? text : "";
}

const char *token_value_at(const json_t *claim, size_t i)
{
    const json_t *value = json_is_array(claim) ? json_array_get(claim, i) : i ? NULL : claim;
    return !value ? NULL : json_is_string(value) ? json_string_value(value) : "";
}

static bool has_audience(const struct token *t, const char *audience)
{
    const char *each;
    for (size_t i = 0; (each = token_value_at(json_object_get(t->claims, "aud"), i)); i++)
        if (*each && strcmp(each, audience) == 0) return true;
    return false;
}

/* A time is a number of seconds, which may have a fraction. */
static bool parse_time(const json_t *value, int64_t *ms)
{
    double seconds = json_number_value(value);
    *ms = (int64_t)(1000 * (seconds < 0 ? 0 : seconds > TIME_S_MAX ? TIME_S_MAX : seconds));
    return json_is_number(value);
}

const char *token_check_claims(const struct token *t, const char *audience, int64_t now_ms,
                               int64_t *ends_ms)
{
    int64_t begins_ms;
    const json_t *begin = json_object_get(t->claims, "nbf");
    if (!has_audience(t, audience))
        return "is for another audience; request one for the node's oidc-audience";
    if (!parse_time(json_object_get(t->claims, "exp"), ends_ms))
        return "has no expiry (exp); request one that expires";
    if (*ends_ms <= now_ms) return "has expired; get a new one for each login";
    if (begin && (!parse_time(begin, &begins_ms) || begins_ms > now_ms + EARLY_MS_MAX))
        return "is not valid yet (nbf); check the clocks of the node and the issuer";
    /* RFC 7800: such a token is meant to be worthless without a proof that AUTH cannot carry. */
    if (json_object_get(t->claims, "cnf"))
        return "is bound to a key of its holder (cnf); request a bearer token";
    return NULL;
}

const json_t *token_claim(const struct token *t, const char *name)
{
    const json_t *verified = json_object_get(t->claims, "email_verified"), *at = t->claims;
    if (strcmp(name, "email") == 0 && verified && !json_is_true(verified) &&
        strcmp(token_string(t->claims, "email_verified"), "true") != 0)
        return NULL;
    for (const char *dot; !json_object_get(at, name) && (dot = strchr(name, '.')); name = dot + 1)
        at = json_object_getn(at, name, (size_t)(dot - name));
    return json_object_get(at, name);
}
