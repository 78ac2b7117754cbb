#include "ring/upgrade.h"

static constexpr uint8_t OLDEST_READABLE = 22; /* release 0.12 wrote the versions 22 and 23 */
static constexpr uint8_t SINGLE_SERVER = 25;   /* a cluster looks like one server by default */

bool upgrade_can_read(uint8_t cluster_version)
{
    return cluster_version >= OLDEST_READABLE;
}

bool upgrade_shows_slots(uint8_t cluster_version)
{
    return cluster_version < SINGLE_SERVER;
}
