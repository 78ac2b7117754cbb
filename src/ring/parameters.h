/* A list of named values: the form in which the cluster map stores the results of CONFIG SET.
 *
 * A list is a sequence of blobs, in which names and values alternate. Each name occurs once. This
 * module gives the names no meaning (node/core/settings.h does), so a node preserves the entries
 * of a newer release. The functions are pure, and treat a malformed list as ending at the fault. */
#ifndef SYNOD_RING_PARAMETERS_H
#define SYNOD_RING_PARAMETERS_H

#include "base/buf.h"

#define PARAMETERS_BYTES_MAX (64 << 10) /* of the list in the cluster map */
/* The start of the names that nodes set for themselves (features/backup/node/retention.h). */
#define PARAMETER_RETENTION_PREFIX "backup-retention-of-node-"
#define PARAMETER_AGREED_PREFIX    "agreed-"      /* node/cluster/agreed_options.h */
#define PARAMETER_KEY_PREFIX       "certificate-" /* ring/certificates.h */

/* Returns true if the entry describes this cluster's nodes, so that a standby keeps its own. */
static inline bool parameter_is_about_nodes(struct bytes name)
{
    return bytes_starts_with(name, PARAMETER_RETENTION_PREFIX) ||
           bytes_starts_with(name, PARAMETER_AGREED_PREFIX) ||
           bytes_starts_with(name, PARAMETER_KEY_PREFIX);
}

struct parameter {
    struct bytes name, value; /* both point into the list */
};

/* Reads the next entry of a list. Returns false at its end. */
bool parameters_next(struct reader *list, struct parameter *out);
/* Returns true and sets *value, which points into `list`, if the list has exactly this name. */
bool parameters_find(struct bytes list, struct bytes name, struct bytes *value);
/* Appends an entry to a list that does not have the name yet. */
void parameters_append(struct buf *list, struct bytes name, struct bytes value);
/* Changes `list`: adds or replaces the entries of the list `set`, and removes the entries that the
 * list `removed` names. Neither may point into `list`. */
void parameters_update(struct buf *list, struct bytes set, struct bytes removed);

#endif
