/* The options with which `synod restore` describes the new cluster, so that each node restores only
 * its own groups (node/cluster/initial_layout.h). The functions keep no state. */
#ifndef SYNOD_FEATURES_BACKUP_CLI_RESTORE_LAYOUT_H
#define SYNOD_FEATURES_BACKUP_CLI_RESTORE_LAYOUT_H

#include "cli/options.h"
#include "node/cluster/initial_layout.h"

struct layout_args {
    const char *nodes, *node, *zones, *capacities; /* NULL if not given */
    uint64_t replicas, groups;                     /* 0 if not given */
    /* The results of restore_layout_parse, which are zero without --nodes: the new cluster without
     * groups, and this node's id in it. */
    struct initial_layout cluster;
    uint16_t id;
};

/* The entries of an option table. `args` is a struct layout_args. */
/* clang-format off */
#define LAYOUT_OPTIONS(args)                                                                       \
    {"nodes", OPTION_TEXT, &(args).nodes, .value = "NAME,...",                                     \
     .help = "The new cluster's initial nodes, under any names. List them in the "     \
             "order of --seeds, without witnesses. Default: none."},                               \
    {"node", OPTION_TEXT, &(args).node, .value = "NAME",                                           \
     .help = "The one of --nodes for which DIR is restored. Default: none."},                      \
    {"zones", OPTION_TEXT, &(args).zones, .value = "NAME,...",                                     \
     .help = "The --zone of each of --nodes. Default: one zone."},                                 \
    {"capacities", OPTION_TEXT, &(args).capacities, .value = "N,...",                              \
     .help = "The --capacity of each of --nodes. Default: 100 each."},                             \
    {"replicas", OPTION_NUMBER, &(args).replicas, 1, PLACEMENT_REPLICAS_MAX, .value = "N",         \
     .help = "With --nodes, the number of replicas per group. Default: one on each node, up to "   \
             "5."},                                                                                \
    {"groups", OPTION_NUMBER, &(args).groups, 1, 16384, .value = "N",                              \
     .help = "With --nodes, the number of groups. Default: as many as at TIME, or more if the "    \
             "nodes need more."}
/* clang-format on */

/* Checks the options and sets the results. Returns an exit status, and prints any error. */
int restore_layout_parse(const char *command, struct layout_args *args);

/* Returns false with a message if the groups of `node`, or all groups if it is 0, need more than
 * `free_bytes` in `dir`. A negative `free_bytes` is unknown. */
bool restore_layout_fits(const struct initial_layout *l, uint16_t node, int64_t free_bytes,
                         const char *dir, char *error, size_t error_size);

/* Prints one line about the node's part of the layout. */
void restore_layout_print(const struct initial_layout *l, uint16_t node);

#endif
