#include "ext/oidc/tests/fake_issuer.h"
#include "base/assert.h"

#include <cjose/jws.h>
#include <stdio.h>
#include <stdlib.h>

struct fake_issuer fake_issuer;

void fake_issuer_init(void)
{
    fake_issuer = (struct fake_issuer){json_array(), FAKE_ISSUER, FAKE_ISSUER "/keys"};
}

void fake_issuer_deinit(void)
{
    json_decref(fake_issuer.keys);
}

bool fake_issuer_fetch(void *ctx, struct node_fetch *f)
{
    struct fake_issuer *i = &fake_issuer;
    (void)ctx;
    i->requests++;
    if (i->on_request) i->on_request();
    if (i->is_down) return strcpy(f->error, "connection refused"), false;
    json_t *document = strcmp(f->url, FAKE_ISSUER "/.well-known/openid-configuration") == 0
                           ? json_pack("{s:s,s:s}", "issuer", i->name, "jwks_uri", i->keys_url)
                           : json_pack("{s:O}", "keys", i->keys);
    char *text = json_dumps(document, 0);
    buf_append_bytes(&f->body, bytes_str(text));
    free(text);
    json_decref(document);
    return true;
}

cjose_jwk_t *fake_key_new(const char *id)
{
    cjose_jwk_t *key = cjose_jwk_create_EC_random(CJOSE_JWK_EC_P_256, NULL);
    ASSERT(key);
    if (id) (void)cjose_jwk_set_kid(key, id, strlen(id), NULL);
    return key;
}

void fake_issuer_publish(const cjose_jwk_t *key)
{
    char *text = cjose_jwk_to_json(key, false, NULL);
    json_array_append_new(fake_issuer.keys, json_loads(text, 0, NULL));
    free(text);
}

const char *fake_sign(const cjose_jwk_t *key, const char *algorithm, json_t *claims)
{
    static char token[4096];
    const char *exported;
    char *text = json_dumps(claims, JSON_COMPACT);
    json_t *header = json_pack("{s:s,s:s*}", "alg", algorithm, "kid", cjose_jwk_get_kid(key, NULL));
    cjose_jws_t *jws = cjose_jws_sign(key, header, (const uint8_t *)text, strlen(text), NULL);
    bool is_signed = jws && cjose_jws_export(jws, &exported, NULL);
    ASSERT(is_signed);
    snprintf(token, sizeof token, "%s", exported);
    cjose_jws_release(jws);
    json_decref(header);
    json_decref(claims);
    free(text);
    return token;
}
