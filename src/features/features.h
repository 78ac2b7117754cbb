/* The list of features (node/core/feature.h). Only the features, the extensions and features.c
 * include it. */
#ifndef SYNOD_FEATURES_FEATURES_H
#define SYNOD_FEATURES_FEATURES_H

#include "base/extension.h"
#include "node/core/feature.h"

/* A feature's index in n->feature[] and g->feature[], and its place in the order of the calls. Ids
 * are neither stored nor sent, so they may change. */
enum feature_id {
    FEATURE_BACKUP,
    FEATURE_ERASURE,
    FEATURE_EVICTION,
    FEATURE_EXPORT,
    FEATURE_FEEDS,
    FEATURE_JOBS,
    FEATURE_SITES,
    FEATURE_STANDBY,
    FEATURE_TOKENS,
    FEATURE_COUNT,
};

/* The tables of the extensions. Their ids follow those above. */
EXTENSION_LIST(features, struct feature);
#define FEATURE_ID(table) (FEATURE_COUNT + EXTENSION_INDEX(features, table))

extern const struct feature backup_feature;
extern const struct feature erasure_feature;
extern const struct feature eviction_feature;
extern const struct feature export_feature;
extern const struct feature feeds_feature;
extern const struct feature jobs_feature;
extern const struct feature no_indexer_feature; /* has no state, and so no id */
extern const struct feature sites_feature;
extern const struct feature standby_feature;
extern const struct feature tokens_feature;

#endif
