#include "features/backup/cli/restore_layout.h"

#include <stdio.h>

#define CAPACITY_MAX 1000000 /* as for `synod server --capacity` */
/* The engine needs this fraction of the data's size in addition, to merge its files. */
#define HEADROOM_DIVISOR 8

/* The items of a comma-separated list, by node id. */
struct items {
    uint32_t count;
    struct bytes item[INITIAL_NODES_MAX + 1];
};

/* Returns false if an item is empty, or if there are too many. */
static bool split(const char *list, struct items *out)
{
    for (out->count = 0;; list++) {
        size_t size = strcspn(list, ",");
        if (!size || out->count == INITIAL_NODES_MAX) return false;
        out->item[++out->count] = bytes_of(list, size);
        list += size;
        if (!*list) return true;
    }
}

static int parse_nodes(const char *command, struct layout_args *a)
{
    struct items names;
    if (!split(a->nodes, &names))
        return cli_usage(command, "--nodes must be 1 to %d names separated by commas",
                         INITIAL_NODES_MAX);
    for (uint16_t id = 1; id <= names.count; id++) {
        struct bytes name = names.item[id];
        for (uint16_t other = 1; other < id; other++)
            if (bytes_equal(name, names.item[other]))
                return cli_usage(command, "--nodes lists %.*s twice; list each node once",
                                 (int)name.size, (const char *)name.data);
        if (a->node && bytes_equal(name, bytes_str(a->node))) a->id = id;
    }
    if (!a->id) return cli_usage(command, "--nodes needs --node with one of its names");
    a->cluster.node_count = names.count;
    a->cluster.replicas = a->replicas ? (uint32_t)a->replicas : initial_replicas(names.count);
    if (a->cluster.replicas <= names.count) return EXIT_DONE;
    return cli_usage(command, "--replicas must be at most the number of --nodes (%u)", names.count);
}

static bool parse_zones(const char *list, struct initial_layout *l)
{
    struct items zones;
    if (!split(list, &zones) || zones.count != l->node_count) return false;
    for (uint32_t id = 1; id <= zones.count; id++) {
        if (zones.item[id].size >= sizeof l->node[id].zone) return false;
        memcpy(l->node[id].zone, zones.item[id].data, zones.item[id].size);
    }
    return true;
}

static bool parse_capacities(const char *list, struct initial_layout *l)
{
    struct items numbers;
    if (!split(list, &numbers) || numbers.count != l->node_count) return false;
    for (uint32_t id = 1; id <= numbers.count; id++) {
        int64_t capacity;
        if (!bytes_to_i64(numbers.item[id], &capacity) || capacity < 1 || capacity > CAPACITY_MAX)
            return false;
        l->node[id].capacity = (uint32_t)capacity;
    }
    return true;
}

int restore_layout_parse(const char *command, struct layout_args *a)
{
    if (!a->nodes && (a->node || a->zones || a->capacities || a->replicas || a->groups))
        return cli_usage(command,
                         "--node, --zones, --capacities, --replicas and --groups need --nodes");
    int status = a->nodes ? parse_nodes(command, a) : EXIT_DONE;
    if (status != EXIT_DONE) return status;
    if (a->zones && !parse_zones(a->zones, &a->cluster))
        return cli_usage(command, "--zones must have a name of up to %d bytes for each of --nodes",
                         RING_ZONE_BYTES - 1);
    if (a->capacities && !parse_capacities(a->capacities, &a->cluster))
        return cli_usage(command,
                         "--capacities must have a number from 1 to %d for each of --nodes",
                         CAPACITY_MAX);
    return EXIT_DONE;
}

bool restore_layout_fits(const struct initial_layout *l, uint16_t node, int64_t free_bytes,
                         const char *dir, char *error, size_t error_size)
{
    uint64_t needed = 0;
    for (uint32_t i = 0; i < l->group_count; i++)
        if (!node || initial_layout_holds(l, i, node)) needed += l->group[i].disk_bytes;
    needed += needed / HEADROOM_DIVISOR;
    if (free_bytes < 0 || needed <= (uint64_t)free_bytes) return true;
    snprintf(error, error_size,
             "cannot restore into '%s': it needs about %.1f MB, but its disk has %.1f MB free; %s, "
             "use a larger disk, or add --force to try anyway",
             dir, (double)needed / 1e6, (double)free_bytes / 1e6,
             node ? "give all nodes more --nodes, fewer --replicas or other --capacities"
                  : "restore only this node's groups with --nodes and --node");
    return false;
}

void restore_layout_print(const struct initial_layout *l, uint16_t node)
{
    uint32_t own = 0;
    for (uint32_t i = 0; i < l->group_count; i++) own += initial_layout_holds(l, i, node);
    printf("node %u of %u has %u of %u groups, with --replicas %u\n", node, l->node_count, own,
           l->group_count, l->replicas);
}
