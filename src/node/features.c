/* The only file outside src/node/features that names a feature. */
#include "node/features/features.h"
#include "node/loop.h"

_Static_assert(FEATURE_COUNT <= FEATURES_MAX, "raise FEATURES_MAX");

const struct feature *const features[FEATURE_COUNT + 1] = {
    /* clang-format off */
    [FEATURE_BACKUP] = &backup_feature,
    [FEATURE_CONSOLE] = &console_feature,
    [FEATURE_ERASURE] = &erasure_feature,
    [FEATURE_EVICTION] = &eviction_feature,
    [FEATURE_EXPORT] = &export_feature,
    [FEATURE_FEEDS] = &feeds_feature,
    [FEATURE_HISTORY] = &history_feature,
    [FEATURE_JOBS] = &jobs_feature,
    [FEATURE_SEARCH] = &search_feature,
    [FEATURE_SENTINEL] = &sentinel_feature,
    [FEATURE_SITES] = &sites_feature,
    [FEATURE_STANDBY] = &standby_feature,
    [FEATURE_TOKENS] = &tokens_feature,
    /* clang-format on */
};
