#include "node/core/placement_settings.h"
#include "ring/layout.h"

#include <string.h>

#define DAY_MS         86400000
#define TEXT_BYTES_MAX (RING_LEADER_ZONES_MAX * RING_ZONE_BYTES)

const struct placement_setting placement_settings[PLACEMENT_SETTINGS] = {
    [PLACEMENT_REPLICAS] =
        {"replicas", 1, 5,
         .help = "The number of replicas per group, as far as there are enough nodes. Default: the "
                 "value of --replicas at bootstrap, or 3 if one or two initial nodes held every "
                 "group."},
    [PLACEMENT_SURVIVE] = {"survive",
                           .help =
                               "Either node or zone. With zone, every group keeps a majority of "
                               "its voters outside of any one zone, and changes that would break "
                               "this are refused. It needs three zones, and 3 or 5 replicas. "
                               "Default: zone as soon as that is possible, and node before."},
    [PLACEMENT_LEADER_ZONES] =
        {"leader-zones",
         .help = "Up to five zones, separated by commas. Each group is led from the first one that "
                 "has a healthy replica. With auto, leaders move near the clients if zones are "
                 "more than 5 ms apart. Default: auto."},
    [PLACEMENT_DEAD_NODE_TIMEOUT] =
        {"dead-node-timeout", 1000, DAY_MS, QUANTITY_MILLISECONDS,
         .help = "How long a node may be down before its replicas are rebuilt on other nodes. "
                 "Default: the value of --dead-node-timeout at bootstrap, normally 5m."},
    [PLACEMENT_MOVES_MAX] = {"moves-max", 0, RING_GROUPS_MAX,
                             .help =
                                 "The most replicas that one host sends or receives at the same "
                                 "time; 0 stops all moves, including repairs. Default: 2."},
    [PLACEMENT_GROUPS] =
        {"groups", 1, RING_GROUPS_MAX, .has_auto = true,
         .help = "Split or merge groups until there are this many, and keep them. With auto, the "
                 "cluster chooses the number. Default: the value of --groups at bootstrap."},
    [PLACEMENT_LAYOUT_PERIOD] =
        {"layout-period", 100, DAY_MS, QUANTITY_MILLISECONDS,
         .help = "With automatic groups, how long a load must last to cause a split. A merge takes "
                 "10 times as long, and a reversal 60 times. Default: 1m."},
    [PLACEMENT_SPLIT_BYTES] =
        {"split-bytes", 1024, INT64_MAX, QUANTITY_BYTES,
         .help = "With automatic groups, split a group that is larger than this on disk, and merge "
                 "groups only below half of it. Unless it is set, a cluster with one group is not "
                 "split for its size. Default: 16gb."},
    [PLACEMENT_SPLIT_BUSY_PERCENT] =
        {"split-busy-percent", 1, 100,
         .help =
             "With automatic groups, split a group whose leader uses more than this share of a "
             "core for its event loop, if the traffic would gain; 100 disables it. Default: 70."},
};

const struct placement_setting *placement_setting_find(struct bytes name)
{
    for (size_t i = 0; i < PLACEMENT_SETTINGS; i++)
        if (bytes_equal_nocase(name, placement_settings[i].name)) return &placement_settings[i];
    return NULL;
}

void placement_put_leader_zones(const struct ring_zones *z, struct buf *out)
{
    if (!z->listed) return buf_printf(out, "auto");
    for (int i = 0; i < RING_LEADER_ZONES_MAX && z->leaders[i][0]; i++)
        buf_printf(out, "%s%s", i ? "," : "", z->leaders[i]);
}

void placement_setting_get(const struct placement_setting *s, const struct ring_settings *ring,
                           uint32_t groups, struct buf *out)
{
    char text[QUANTITY_TEXT_SIZE];
    struct layout_limits limits = layout_limits(&ring->layout);
    const uint64_t numbers[PLACEMENT_SETTINGS] = {
        [PLACEMENT_REPLICAS] = ring->replicas,
        [PLACEMENT_DEAD_NODE_TIMEOUT] = ring->dead_node_timeout_ms,
        [PLACEMENT_MOVES_MAX] = ring->moves_max,
        [PLACEMENT_GROUPS] = ring->layout.goal ? ring->layout.goal : groups,
        [PLACEMENT_LAYOUT_PERIOD] = limits.period_ms,
        [PLACEMENT_SPLIT_BYTES] = limits.split_bytes,
        [PLACEMENT_SPLIT_BUSY_PERCENT] = limits.busy_percent};
    ptrdiff_t id = s - placement_settings;
    enum quantity_unit shown = s->unit == QUANTITY_BYTES ? QUANTITY_COUNT : s->unit;
    if (id == PLACEMENT_LEADER_ZONES)
        placement_put_leader_zones(&ring->zones, out);
    else if (id == PLACEMENT_SURVIVE)
        buf_printf(out, "%s", ring->zones.survive_zone ? "zone" : "node");
    else if (id == PLACEMENT_GROUPS && ring->layout.automatic)
        buf_printf(out, "auto");
    else
        buf_printf(out, "%s", quantity_format(numbers[id], shown, text));
}

bool placement_setting_parse(const struct placement_setting *s, struct bytes text, struct buf *name,
                             struct buf *value, struct buf *why)
{
    char copy[TEXT_BYTES_MAX + 1] = "", error[QUANTITY_ERROR_SIZE];
    char min[QUANTITY_TEXT_SIZE], max[QUANTITY_TEXT_SIZE];
    uint64_t number;
    if (!text.size || text.size > TEXT_BYTES_MAX || memchr(text.data, 0, text.size))
        return buf_printf(why, "the value is empty, too long or not text"), false;
    memcpy(copy, text.data, text.size);
    buf_printf(name, "%s%s", s->name, s->unit == QUANTITY_MILLISECONDS ? "-ms" : "");
    if (!s->max || (s->has_auto && bytes_equal_nocase(text, "auto")))
        return buf_append_bytes(value, text), true;
    if (!quantity_parse(copy, s->unit, &number, error)) return buf_printf(why, "%s", error), false;
    if (number >= s->min && number <= s->max)
        return buf_printf(value, "%llu", (unsigned long long)number), true;
    buf_printf(why, "the value must be from %s to %s", quantity_format(s->min, s->unit, min),
               quantity_format(s->max, s->unit, max));
    return false;
}
