/* The options that name the issuers. They come from the node's own configuration and never change,
 * because a client that could set them could log in as others, or send the node's files away.
 * Threading: the functions are pure. */
#ifndef SYNOD_EXT_OIDC_OPTIONS_H
#define SYNOD_EXT_OIDC_OPTIONS_H

#include "node/core/setting_table.h"

#define ISSUERS_MAX 2

enum oidc_option {
    OIDC_ISSUER,
    OIDC_AUDIENCE,
    OIDC_CLAIM,
    OIDC_USER_PREFIX,
    OIDC_ALGORITHMS,
    OIDC_KEYS,
    OIDC_CA_FILE,
    OIDC_BEARER_FILE,
    OIDC_OPTIONS
};

struct issuer_options {
    const struct setting *row; /* the first of its OIDC_OPTIONS rows */
    char value[OIDC_OPTIONS][SETTING_TEXT_MAX + 1];
};

/* Reads the options of issuer `index` from a list of settings (ring/parameters.h). Returns false if
 * that issuer is not configured. */
bool issuer_options_read(struct bytes values, int index, struct issuer_options *out);
/* Returns true for a URL with HTTPS or, if `allows_local` is set, with HTTP to this machine. */
bool issuer_url_is_safe(const char *url, bool allows_local);

#endif
