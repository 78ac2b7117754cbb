/* A cluster's own certificate authority, with P-256 keys (RFC 5280). The functions use no files.
 * On failure they return false after printing an error. */
#ifndef SYNOD_CLI_INIT_AUTHORITY_H
#define SYNOD_CLI_INIT_AUTHORITY_H

#include "base/buf.h"

#define AUTHORITY_DAYS      7305
#define AUTHORITY_NODE_DAYS 730

/* A certificate and its private key, in PEM format. */
struct credential {
    struct buf certificate, key;
};
void credential_deinit(struct credential *c);

/* Both functions fill the zeroed *out, which the caller releases even after a failure. */
bool authority_create(struct credential *out);
/* Issues a node's certificate. `names` lists its DNS names and IP addresses, separated by
 * newlines. Fails if the authority has expired, or does not match its key. */
bool authority_issue(const struct credential *ca, const char *names, struct credential *out);

/* Appends a certificate for the authority `next` that `ca` has signed. A node that sends it after
 * its own is accepted by those who trust either authority (RFC 5280, section 3.2). */
bool authority_cross_sign(const struct credential *ca, const struct credential *next,
                          struct buf *out);
/* Moves the certificate that has signed `link` from the list `trusted` to the end of `retired`.
 * Returns false, without an error, if the list has no such certificate. */
bool authority_retire(struct buf *trusted, struct bytes link, struct buf *retired);

/* Returns true for a numeric IPv4 or IPv6 address. */
bool authority_is_ip(const char *name);

#endif
