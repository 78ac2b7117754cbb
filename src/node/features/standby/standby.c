/* The table of the feature that makes a cluster a standby (docs/internals/standby.md). */
#include "node/features/features.h"
#include "node/features/standby/applier.h"

const struct feature standby_feature = {
    .free = applier_deinit,
    .tick = applier_tick,
    .internal_command_ran = applier_note_command,
};
