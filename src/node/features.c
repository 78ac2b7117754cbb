/* The only file outside src/node/features that names a feature. */
#include "node/features/features.h"

_Static_assert(FEATURE_COUNT <= FEATURES_MAX, "raise FEATURES_MAX");

const struct feature *const features[FEATURE_COUNT + 1] = {
    [FEATURE_BACKUP] = &backup_feature,
};
