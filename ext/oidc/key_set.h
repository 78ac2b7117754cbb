/* An issuer's public keys (a JWK Set, RFC 7517), and the check of a token's signature with cjose.
 *
 * Only RSA and ECDSA are supported. A token can therefore never choose "none", or an HMAC whose
 * secret is a public key. Keys and URLs in a token's header are ignored.
 *
 * Threading: one thread at a time may use a set. */
#ifndef SYNOD_EXT_OIDC_KEY_SET_H
#define SYNOD_EXT_OIDC_KEY_SET_H

#include "ext/oidc/token.h"

#define KEY_SET_KEYS_MAX 100

struct algorithm {
    const char *name;
    const char *curve; /* "" for RSA */
    uint32_t cost_us;  /* an estimate for one check */
};
/* Returns NULL if the algorithm is not supported. */
const struct algorithm *algorithm_find(struct bytes name);

struct key_set;

/* Takes the first KEY_SET_KEYS_MAX usable signature keys from a parsed document, which may be NULL
 * or anything else. Returns NULL if there are none. */
struct key_set *key_set_new(const json_t *document);
void key_set_free(struct key_set *s); /* accepts NULL */
size_t key_set_count(const struct key_set *s);
/* Returns the array "keys" of a document with just these keys. The set owns it. */
json_t *key_set_json(const struct key_set *s);

enum key_verdict { KEY_VERIFIED, KEY_UNKNOWN, KEY_MISMATCH };
/* Checks the signature of a parsed token whose header names `a`. Adds the work to *cost_us. */
enum key_verdict key_set_verify(const struct key_set *s, const struct token *t,
                                const struct algorithm *a, uint64_t *cost_us);

#endif
