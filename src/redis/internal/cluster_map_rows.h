/* Helpers for the commands that read and change the cluster map (ring/ring.h), which is stored as
 * rows of group 0.
 *
 * A command calls map_change_begin, reads and writes rows, and calls map_change_end. All rows that
 * it writes get the same new epoch, which is the version number of the map. Every check must come
 * before the first write, so that an error changes nothing. */
#ifndef SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H
#define SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H

#include "redis/command/tables.h"
#include "ring/ring.h"

/* A change of the cluster map by one command. */
struct map_change {
    struct view *v;
    struct reply *out;
    struct ring_settings settings;
    bool changed; /* the epoch was incremented, so the settings row must be written */
};

enum row_found { ROW_FOUND, ROW_ABSENT, ROW_MISS };
/* Reads the row of the cluster map with this type (RING_ROW_*) and id. ROW_MISS means a cache
 * miss. */
enum row_found map_get_row(struct view *v, uint8_t type, uint32_t id, struct ring_row *row);
/* Writes a row, and stamps it with the new epoch of this change. */
void map_put_row(struct map_change *c, struct ring_row *row);
void map_put_node(struct map_change *c, const struct ring_node *n);
void map_put_group(struct map_change *c, const struct ring_group *g);

/* Starts a change by reading the settings row. Returns false after a cache miss, or after writing
 * an error because the cluster has no map yet. */
bool map_change_begin(struct map_change *c, struct view *v, struct reply *out);
/* Writes the settings row with the new epoch, if anything was changed. */
void map_change_end(struct map_change *c);
/* Ends a change that all nodes must have before the client gets its reply. Starts a reply array of
 * two elements and writes the epoch as the first. The caller adds the reply for the client (see
 * node/frontend/cluster_config.c). */
void map_change_end_with_epoch(struct map_change *c);
/* These two functions read the row of a node or of a group. They return false after a cache miss,
 * or after writing an error because the id is unknown. */
bool map_get_node(struct map_change *c, int64_t id, struct ring_node *n);
bool map_get_group(struct map_change *c, int64_t id, struct ring_group *g);

/* Callbacks for the node rows and the group rows of the cluster map. Either may be NULL. */
struct map_visitor {
    void (*node)(void *ctx, const struct ring_node *n);
    void (*group)(void *ctx, const struct ring_group *g);
    void *ctx;
};
/* Calls the visitor for every group row and node row. Returns false after a cache miss. */
bool map_visit(struct view *v, struct map_visitor *w);

bool arg_is(const struct cmd_args *a, uint32_t i, const char *word);
/* Parses argument `i` as an integer. Returns false after writing an error if it is missing or
 * invalid. */
bool arg_i64(struct map_change *c, const struct cmd_args *a, uint32_t i, int64_t *v);
/* Returns true if no move, split or merge of the group is in progress. Otherwise writes a TRYAGAIN
 * error, because a group allows only one such change at a time. */
bool map_check_group_idle(struct map_change *c, const struct ring_group *g);

/* The subcommands MERGE, SEALED, OPEN and MERGED of SYNOD MAP; see cluster_map_merge.c. */
void map_merge(struct view *v, const struct cmd_args *a, struct reply *out);
void map_sealed(struct view *v, const struct cmd_args *a, struct reply *out);
void map_open(struct view *v, const struct cmd_args *a, struct reply *out);
void map_merged(struct view *v, const struct cmd_args *a, struct reply *out);
/* Call this after the members of `g` have changed. If `g` is absorbing a neighbour that is already
 * sealed, sets its target to the neighbour's nodes, because a merge needs both groups on the same
 * nodes. Returns false after a cache miss or an error reply. */
bool merge_keep_colocated(struct map_change *c, struct ring_group *g);

#endif
