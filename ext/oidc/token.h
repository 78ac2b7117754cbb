/* Parses a signed JSON Web Token (RFC 7519) and checks its claims. key_set.h checks the signature.
 *
 * The functions accept any input. A result of type `const char *` is NULL for success, and
 * otherwise a static text that completes "the token ...". Threading: no shared state. */
#ifndef SYNOD_EXT_OIDC_TOKEN_H
#define SYNOD_EXT_OIDC_TOKEN_H

#include "base/bytes.h"

#include <jansson.h>

#define TOKEN_BYTES_MAX (16u << 10) /* as for any request before AUTH */

struct token {
    struct bytes text;       /* borrowed; three parts that token_is_base64url accepts */
    json_t *header, *claims; /* objects */
};

/* Returns true if the secret is meant to be a token. It is cheap. */
bool token_is_recognized(struct bytes secret);
/* Returns true for base64url without padding (RFC 7515, section 2). Pass nothing else to cjose. */
bool token_is_base64url(struct bytes text);
/* Ignores white space at the end. Call token_deinit also after a failure. */
const char *token_parse(struct bytes text, struct token *out);
void token_deinit(struct token *t);

/* Returns a member of a JSON object if it is a string, and otherwise "". */
const char *token_string(const json_t *object, const char *name);
/* Checks the audience and the period of validity, and sets *ends_ms to the token's expiry. */
const char *token_check_claims(const struct token *t, const char *audience, int64_t now_ms,
                               int64_t *ends_ms);
/* Returns the claim with this name, or with this path of names between dots. Returns NULL if there
 * is none, and for an email address that the issuer marks as unverified. */
const json_t *token_claim(const struct token *t, const char *name);
/* Many claims are a string or an array of strings. Returns element `i` of either form, "" for an
 * element of another type, and NULL past the end. */
const char *token_value_at(const json_t *claim, size_t i);

#endif
