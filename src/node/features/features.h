/* The list of features (node/core/feature.h). Only the features, features.c and node.c include
 * it. */
#ifndef SYNOD_NODE_FEATURES_FEATURES_H
#define SYNOD_NODE_FEATURES_FEATURES_H

#include "node/core/feature.h"

/* A feature's index in n->feature[] and g->feature[], and its place in the order of the calls. Ids
 * are neither stored nor sent, so they may change. */
enum feature_id {
    FEATURE_BACKUP,
    FEATURE_COUNT,
};

extern const struct feature backup_feature;

/* The tables by id, followed by NULL. */
extern const struct feature *const features[FEATURE_COUNT + 1];

#endif
