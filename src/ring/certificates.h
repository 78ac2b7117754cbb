/* The certificates that the nodes have used, so that the removal of a host can revoke them.
 *
 * Each public key is one entry of the cluster map's parameters (parameters.h). An entry outlives a
 * renewal, because the host may have kept the old key. Its owner is a data directory, since a
 * restore reuses node ids. A key that two hosts have used has no owner, and is never revoked.
 *
 * The functions are pure. */
#ifndef SYNOD_RING_CERTIFICATES_H
#define SYNOD_RING_CERTIFICATES_H

#include "ring/parameters.h"

#define CERTIFICATE_ID_CHARS 32
#define CERTIFICATES_MAX     512 /* beyond this, a new one replaces an expired one */

struct certificate {
    char key_id[CERTIFICATE_ID_CHARS + 1];
    enum { CERTIFICATE_OWNED, CERTIFICATE_SHARED, CERTIFICATE_REVOKED } state;
    uint64_t disk; /* of the node that owns it; otherwise 0 */
    int64_t expiry_s;
};

/* Returns false if the entry is not a certificate. */
bool certificate_parse(struct parameter p, struct certificate *out);
/* Reads the next certificate of a list, and skips other entries. Returns false at its end. */
bool certificates_next(struct reader *list, struct certificate *out);
bool certificates_find(struct bytes list, const char *key_id, struct certificate *out);
/* Appends an entry to a list that does not have this key yet. */
void certificates_append(struct buf *list, const struct certificate *c);

#endif
