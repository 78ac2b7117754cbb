/* The only file outside src/features that names a feature. */
#include "features/features.h"
#include "base/assert.h"
#include "node/loop.h"
#include "redis/index/indexer.h"

static const struct feature *const built_in[FEATURE_COUNT] = {
    /* clang-format off */
    [FEATURE_BACKUP] = &backup_feature,
    [FEATURE_ERASURE] = &erasure_feature,
    [FEATURE_EVICTION] = &eviction_feature,
    [FEATURE_EXPORT] = &export_feature,
    [FEATURE_FEEDS] = &feeds_feature,
    [FEATURE_JOBS] = &jobs_feature,
    [FEATURE_SITES] = &sites_feature,
    [FEATURE_STANDBY] = &standby_feature,
    [FEATURE_TOKENS] = &tokens_feature,
    /* clang-format on */
};

void features_list(const struct feature **out)
{
    ASSERT(FEATURE_COUNT + EXTENSION_COUNT(features) + !indexer_get() <= FEATURES_MAX);
    for (size_t id = 0; id < FEATURE_COUNT; id++) *out++ = built_in[id];
    EXTENSION_FOR_EACH (features, f) *out++ = f;
    if (!indexer_get()) *out++ = &no_indexer_feature;
    *out = NULL;
}
