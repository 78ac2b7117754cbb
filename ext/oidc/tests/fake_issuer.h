/* An issuer for tests in simulated time. It signs tokens, and answers the fetches of nodes.
 * There is one in a process, because the nodes' callbacks have no context for it. */
#ifndef SYNOD_EXT_OIDC_TESTS_FAKE_ISSUER_H
#define SYNOD_EXT_OIDC_TESTS_FAKE_ISSUER_H

#include "node/node.h"

#include <cjose/jwk.h>
#include <jansson.h>

#define FAKE_ISSUER "https://issuer.example"

struct fake_issuer {
    json_t *keys;                /* the published array */
    const char *name, *keys_url; /* in the discovery document */
    bool is_down;
    uint32_t requests;
    void (*on_request)(void); /* may be NULL */
};
extern struct fake_issuer fake_issuer;

void fake_issuer_init(void); /* without keys */
void fake_issuer_deinit(void);
bool fake_issuer_fetch(void *ctx, struct node_fetch *f);

/* Returns a new key for ES256. */
cjose_jwk_t *fake_key_new(const char *id);
void fake_issuer_publish(const cjose_jwk_t *key);
/* Returns a token that is valid until the next call. Releases `claims`. */
const char *fake_sign(const cjose_jwk_t *key, const char *algorithm, json_t *claims);

#endif
