/* The CONFIG parameters that control the placement of data. Unlike the others
 * (node/core/setting_table.h), they are fields of struct ring_settings, and group 0 checks each
 * change against the nodes that the cluster has. The functions are pure. */
#ifndef SYNOD_NODE_CORE_PLACEMENT_SETTINGS_H
#define SYNOD_NODE_CORE_PLACEMENT_SETTINGS_H

#include "base/quantity.h"
#include "ring/ring.h"

enum {
    PLACEMENT_REPLICAS,
    PLACEMENT_SURVIVE,
    PLACEMENT_LEADER_ZONES,
    PLACEMENT_DEAD_NODE_TIMEOUT,
    PLACEMENT_MOVES_MAX,
    PLACEMENT_GROUPS,
    PLACEMENT_LAYOUT_PERIOD,
    PLACEMENT_SPLIT_BYTES,
    PLACEMENT_SPLIT_BUSY_PERCENT,
    PLACEMENT_SETTINGS
};

struct placement_setting {
    const char *name;
    uint64_t min, max; /* in `unit`; a max of 0 marks a text, which only group 0 validates */
    enum quantity_unit unit;
    bool has_auto;
    const char *help; /* ends with the default */
};

extern const struct placement_setting placement_settings[PLACEMENT_SETTINGS];

/* Looks up a name, ignoring case. Returns NULL if there is no such setting. */
const struct placement_setting *placement_setting_find(struct bytes name);
/* Appends the value as CONFIG GET shows it and CONFIG SET accepts it: a duration has a unit, and a
 * size is in bytes. `groups` is the number of groups that serve. */
void placement_setting_get(const struct placement_setting *s, const struct ring_settings *ring,
                           uint32_t groups, struct buf *out);
/* Appends that value for leader-zones. */
void placement_put_leader_zones(const struct ring_zones *z, struct buf *out);
/* Validates `text`, and appends the two arguments of SYNOD SET to `name` and `value`. On failure
 * returns false and appends the reason to `why`. */
bool placement_setting_parse(const struct placement_setting *s, struct bytes text, struct buf *name,
                             struct buf *value, struct buf *why);

#endif
