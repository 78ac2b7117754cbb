/* The rows of the cluster map (ring/ring.h) as a command of the map reads and writes them: over the
 * view it is evaluated on, with one new epoch for all that it changes. Every check comes before the
 * first write. */
#ifndef SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H
#define SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H

#include "redis/command/tables.h"
#include "ring/ring.h"

struct map_change {
    struct view *v;
    struct reply *out;
    struct ring_settings settings;
    bool changed; /* the settings are to be written, with a new epoch */
};

enum row_found { ROW_FOUND, ROW_ABSENT, ROW_MISS };
enum row_found map_get_row(struct view *v, uint8_t type, uint32_t id, struct ring_row *row);
void map_put_row(struct map_change *c, struct ring_row *row);
void map_put_node(struct map_change *c, const struct ring_node *n);
void map_put_group(struct map_change *c, const struct ring_group *g);

/* False: missed, or there is no map yet (answered). */
bool map_change_begin(struct map_change *c, struct view *v, struct reply *out);
void map_change_end(struct map_change *c);
/* Ends one that all nodes are to have before a client hears of it: answers an array of its epoch
 * and, which the caller adds, the reply for the client (node/frontend/cluster_config.c). */
void map_change_end_with_epoch(struct map_change *c);
/* The node or group, or an error (answered), or a miss: false. */
bool map_get_node(struct map_change *c, int64_t id, struct ring_node *n);
bool map_get_group(struct map_change *c, int64_t id, struct ring_group *g);

/* Calls `each` for every node (group) row. False: missed. */
struct map_visitor {
    void (*node)(void *ctx, const struct ring_node *n);
    void (*group)(void *ctx, const struct ring_group *g);
    void *ctx;
};
bool map_visit(struct view *v, struct map_visitor *w);

bool arg_is(const struct cmd_args *a, uint32_t i, const char *word);
bool arg_i64(struct map_change *c, const struct cmd_args *a, uint32_t i, int64_t *v);
/* One change of a group at a time: false, and answered, if there is one under way. */
bool map_check_group_idle(struct map_change *c, const struct ring_group *g);

/* cluster_map_merge.c */
void map_merge(struct view *v, const struct cmd_args *a, struct reply *out);
void map_sealed(struct view *v, const struct cmd_args *a, struct reply *out);
void map_open(struct view *v, const struct cmd_args *a, struct reply *out);
void map_merged(struct view *v, const struct cmd_args *a, struct reply *out);
/* A group that takes another over has changed its members: it goes back to where the other is. */
bool merge_keep_colocated(struct map_change *c, struct ring_group *g);

#endif
