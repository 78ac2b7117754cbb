/* Login by token: the state of a node (README.md). Threading: event loop only. */
#ifndef SYNOD_EXT_OIDC_OIDC_H
#define SYNOD_EXT_OIDC_OIDC_H

#include "base/rate_limit.h"
#include "ext/oidc/issuer.h"
#include "node/core/feature.h"

#define OIDC_SOURCES 1024

struct oidc {
    struct issuer *issuer[ISSUERS_MAX]; /* the configured ones, followed by NULL */
    uint64_t logins, rejections, unchecked;
    struct rate_limit log_rate;

    /* The times until which the work for rejected tokens has been paid for (log_in.c). */
    uint64_t source_paid_until[OIDC_SOURCES]; /* by a hash of the client's address */
    uint64_t shared_paid_until, waiting_paid_until;
    uint64_t seed;
};

EXTENSION_DECLARE(features, oidc_feature);
#define FEATURE_OIDC FEATURE_ID(oidc_feature)

/* Returns NULL if no issuer is configured. */
static inline struct oidc *oidc_of(const struct node *n)
{
    return n->feature[FEATURE_OIDC];
}

/* The hook `log_in`. */
bool oidc_log_in(struct node *n, struct login_attempt *a);

#endif
