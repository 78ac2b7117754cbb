/* Keeps the keys of one issuer current.
 *
 * A pool thread fetches the keys at startup, every five minutes, and when no known key verifies a
 * token. A successful fetch replaces all keys, and a failed one changes none. The keys are also
 * kept in the data directory, so that a node can restart while the issuer is down.
 *
 * Threading: event loop only. */
#ifndef SYNOD_EXT_OIDC_ISSUER_H
#define SYNOD_EXT_OIDC_ISSUER_H

#include "ext/oidc/key_set.h"
#include "ext/oidc/options.h"
#include "node/core/core.h"

#define ISSUER_REFRESH_NS (300000 * MS)
#define ISSUER_PAUSE_NS   (5000 * MS) /* the least time between two fetches */
#define ISSUER_WAIT_NS    (3000 * MS) /* logins wait for a fetch until it has taken this long */

struct issuer {
    struct node *node;
    struct issuer_options options;
    char file[16];
    struct key_set *keys; /* NULL: none are known */
    struct buf saved;     /* the content of the file */

    struct key_fetch *fetch; /* in progress, or NULL */
    uint64_t due_at, pause_until;
    uint64_t wait_until; /* 0 unless logins may wait for the fetch */
    uint64_t fetches, failures;
    uint64_t failing_since;
    char error[1200]; /* of the last fetch; empty if it has succeeded */
};

/* Returns NULL if issuer `index` is not configured. Reads the saved keys, which blocks. */
struct issuer *issuer_new(struct node *n, int index);
void issuer_free(struct issuer *i); /* No pool thread may be running. */
void issuer_tick(struct issuer *i);
/* Starts a fetch unless the last one was too recent. Returns true if a login may wait for one. The
 * waiting logins are resumed when it ends, or after ISSUER_WAIT_NS. */
bool issuer_request_keys(struct issuer *i);

#endif
