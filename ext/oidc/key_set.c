#include "ext/oidc/key_set.h"
#include "base/array.h"
#include "base/mem.h"

#include <cjose/base64.h>
#include <cjose/jws.h>
#include <openssl/err.h>
#include <stdlib.h>

/* In characters of base64url. The upper limits bound the cost of a check. */
#define MODULUS_SIZE_MIN  342 /* 2048 bits (RFC 7518, section 3.3) */
#define MODULUS_SIZE_MAX  684 /* 4096 bits, and a leading zero */
#define EXPONENT_SIZE_MAX 6

#define COORDINATE_BYTES_MAX 66

#define TRIES_MAX 3 /* keys for one token, which matters if it has no `kid` */

static const struct algorithm algorithms[] = {
    {"RS256", "", 100},      {"RS384", "", 100},       {"RS512", "", 100},
    {"PS256", "", 100},      {"PS384", "", 100},       {"PS512", "", 100},
    {"ES256", "P-256", 100}, {"ES384", "P-384", 1000}, {"ES512", "P-521", 1000},
};

struct key_set {
    json_t *json;                       /* an array with the checked members of each key */
    cjose_jwk_t *key[KEY_SET_KEYS_MAX]; /* in the same order */
};

const struct algorithm *algorithm_find(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(algorithms); i++)
        if (bytes_equal(name, bytes_str(algorithms[i].name))) return &algorithms[i];
    return NULL;
}

/* Some issuers add padding, although RFC 7518 has none. */
static bool copy_number(json_t *to, const json_t *from, const char *name, size_t min, size_t max)
{
    struct bytes text = bytes_str(token_string(from, name));
    while (text.size && text.data[text.size - 1] == '=') text.size--;
    return text.size >= min && text.size <= max && token_is_base64url(text) &&
           !json_object_set_new(to, name, json_stringn((const char *)text.data, text.size));
}

/* Restores the leading zeros that some issuers omit
 * (tests/assumptions/pyjwt-shortens-ec-coordinates.sh). */
static bool copy_coordinate(json_t *to, const json_t *from, const char *name)
{
    const char *curve = token_string(from, "crv");
    size_t full = !strcmp(curve, "P-256") ? 32 : !strcmp(curve, "P-384") ? 48 : 66, size;
    uint8_t padded[COORDINATE_BYTES_MAX] = {0}, *number;
    char *text;
    if (!copy_number(to, from, name, 2, (4 * full + 2) / 3)) return false;
    const char *given = token_string(to, name);
    if (!cjose_base64url_decode(given, strlen(given), &number, &size, NULL)) return false;
    memcpy(padded + full - size, number, size);
    free(number);
    if (!cjose_base64url_encode(padded, full, &text, &size, NULL)) return false;
    json_object_set_new(to, name, json_stringn(text, size));
    free(text);
    return true;
}

static void copy_text(json_t *to, const json_t *from, const char *name)
{
    if (*token_string(from, name)) json_object_set(to, name, json_object_get(from, name));
}

/* Copies the members of a public signature key. Returns false for any other key. */
static bool copy_key(json_t *to, const json_t *from)
{
    const char *type = token_string(from, "kty"), *use = token_string(from, "use");
    copy_text(to, from, "kty");
    copy_text(to, from, "kid");
    copy_text(to, from, "alg");
    if (*use && strcmp(use, "sig") != 0) return false;
    if (strcmp(type, "RSA") == 0)
        return copy_number(to, from, "n", MODULUS_SIZE_MIN, MODULUS_SIZE_MAX) &&
               copy_number(to, from, "e", 2, EXPONENT_SIZE_MAX);
    copy_text(to, from, "crv");
    return strcmp(type, "EC") == 0 && copy_coordinate(to, from, "x") &&
           copy_coordinate(to, from, "y");
}

struct key_set *key_set_new(const json_t *document)
{
    const json_t *all = json_object_get(document, "keys");
    struct key_set *s = mem_zalloc(sizeof *s);
    s->json = json_array();
    for (size_t i = 0; i < json_array_size(all) && key_set_count(s) < KEY_SET_KEYS_MAX; i++) {
        json_t *copy = json_object();
        cjose_jwk_t *key =
            copy_key(copy, json_array_get(all, i)) ? cjose_jwk_import_json(copy, NULL) : NULL;
        s->key[key_set_count(s)] = key;
        if (key) json_array_append(s->json, copy);
        json_decref(copy);
    }
    ERR_clear_error();
    if (key_set_count(s)) return s;
    key_set_free(s);
    return NULL;
}

void key_set_free(struct key_set *s)
{
    if (!s) return;
    for (size_t i = 0; i < key_set_count(s); i++) (void)cjose_jwk_release(s->key[i]);
    json_decref(s->json);
    mem_free(s);
}

size_t key_set_count(const struct key_set *s)
{
    return s ? json_array_size(s->json) : 0;
}

json_t *key_set_json(const struct key_set *s)
{
    return s->json;
}

static bool fits(const json_t *key, const char *id, const struct algorithm *a)
{
    const char *only = token_string(key, "alg");
    return (!*id || strcmp(id, token_string(key, "kid")) == 0) &&
           (!*only || strcmp(only, a->name) == 0) &&
           strcmp(token_string(key, "crv"), a->curve) == 0;
}

static bool has_signed(const cjose_jwk_t *key, const struct token *t)
{
    cjose_jws_t *jws = cjose_jws_import((const char *)t->text.data, t->text.size, NULL);
    bool has = jws && cjose_jws_verify(jws, key, NULL);
    cjose_jws_release(jws);
    ERR_clear_error(); /* tests/assumptions/cjose-leaves-openssl-errors.sh */
    return has;
}

enum key_verdict key_set_verify(const struct key_set *s, const struct token *t,
                                const struct algorithm *a, uint64_t *cost_us)
{
    int tries = 0;
    for (size_t i = 0; i < key_set_count(s) && tries < TRIES_MAX; i++) {
        if (!fits(json_array_get(s->json, i), token_string(t->header, "kid"), a)) continue;
        tries++;
        *cost_us += a->cost_us;
        if (has_signed(s->key[i], t)) return KEY_VERIFIED;
    }
    return tries ? KEY_MISMATCH : KEY_UNKNOWN;
}
