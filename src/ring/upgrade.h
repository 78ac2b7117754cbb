/* Data from before CLUSTER_VERSION_MIN. This release reads it, but does not run at its version.
 *
 * A node whose map has such a version *awaits the upgrade* (node_awaits_upgrade): it takes part in
 * consensus, but serves no client, reconciles no group and runs no feature. Once a majority of the
 * nodes can read the current formats, it has group 0 raise the version.
 *
 * The raise is a log entry, and no decoder anticipates it. A node that sees the new version has
 * therefore seen every earlier change of the map, such as a seal that the previous rules for
 * merges have made final (tests/node/merge_model.c). The functions are pure. */
#ifndef SYNOD_RING_UPGRADE_H
#define SYNOD_RING_UPGRADE_H

#include <stdint.h>

/* The remedy for data that is not readable. */
#define UPGRADE_REMEDY                                                                             \
    "run `synod export` with the release that wrote it, and load the dump into a new cluster "     \
    "with `synod import`"

/* Returns true if this release reads the rows and log entries of that cluster version. */
[[nodiscard]] bool upgrade_can_read(uint8_t cluster_version);

/* Returns true if clusters of that version answered CLUSTER SLOTS without being configured to. */
[[nodiscard]] bool upgrade_shows_slots(uint8_t cluster_version);

#endif
