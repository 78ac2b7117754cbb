/* Lists the links that write to this cluster (ext/transfer/links.md). Each link has a checkpoint,
 * a hash whose name ends with SITE_SUFFIX. That is a hash tag, so one slot has all checkpoints.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_FEATURES_SITES_CHECKPOINTS_H
#define SYNOD_FEATURES_SITES_CHECKPOINTS_H

#include "base/bytes.h"

#define SITE_SUFFIX ":{synod-link}"
#define SITES_MAX   10000
/* A site is late once its lag exceeds its link's delay by this much. */
#define SITE_LAG_MS_MAX 60000

/* The elements of one site in the reply of SYNOD SITES. Ages follow this cluster's clock. */
enum site_column {
    SITE_NAME,  /* of the checkpoint, without SITE_SUFFIX */
    SITE_STATE, /* "stopped" if there is an error */
    SITE_ERROR,
    SITE_DB, /* the columns from here on are integers */
    SITE_SILENT_MS,
    SITE_LAG_MS, /* -1 if the link has never caught up */
    SITE_DELAY_MS,
    SITE_PENDING,
    SITE_GAPS,
    SITE_LOST,
    SITE_COLUMNS
};

static inline bool site_is_late(int64_t lag_ms, int64_t delay_ms, int64_t lag_ms_max)
{
    return lag_ms < 0 || lag_ms - delay_ms > lag_ms_max;
}

struct diagnosis;
struct node;
/* Adds the findings of `synod doctor` (findings.c). */
void sites_diagnose(struct node *n, struct diagnosis *d);

#endif
