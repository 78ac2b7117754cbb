/* Helpers for the commands that read and change the cluster map: the record of all nodes,
 * replication groups and settings (ring/ring.h). The map is stored as rows (key-value records) in
 * group 0. A command calls map_change_begin, reads and writes rows, and calls map_change_end. All
 * rows that it writes get the same new epoch, which is the version number of the map. Every check
 * must come before the first write, so that an error changes nothing. */
#ifndef SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H
#define SYNOD_REDIS_INTERNAL_CLUSTER_MAP_ROWS_H

#include "redis/command/tables.h"
#include "ring/ring.h"

/* The state of one command while it changes the cluster map (the record of all nodes, replication
 * groups and settings). */
struct map_change {
    struct view *v;
    struct reply *out;
    struct ring_settings settings;
    /* The command has incremented the cluster map's version number (epoch), so the settings record
     * that holds it must be written. */
    bool changed;
};

enum row_found { ROW_FOUND, ROW_ABSENT, ROW_MISS };
/* Reads one record of the cluster map, such as that of a node or a replication group, by type
 * (RING_ROW_*) and id. Returns ROW_MISS if the record must first be loaded from disk. */
enum row_found map_get_row(struct view *v, uint8_t type, uint32_t id, struct ring_row *row);
/* Writes one record of the cluster map, and stamps it with the map's new version number (epoch). */
void map_put_row(struct map_change *c, struct ring_row *row);
void map_put_node(struct map_change *c, const struct ring_node *n);
void map_put_group(struct map_change *c, const struct ring_group *g);

/* Starts a change to the cluster map by reading the cluster's settings. Returns false if they must
 * first be loaded from disk, or after writing an error because the cluster has no map yet. */
bool map_change_begin(struct map_change *c, struct view *v, struct reply *out);
/* Ends a change to the cluster map. If anything was changed, stores the cluster's settings with the
 * map's new version number (epoch). */
void map_change_end(struct map_change *c);
/* Ends a change that concerns only c->settings, and replies OK. */
void map_settings_changed(struct map_change *c);
/* Ends a change to the cluster map that all nodes must receive before the client gets its reply.
 * Starts a reply array of two elements, and writes the map's version number (epoch), which the
 * nodes must reach, as the first. The caller adds the reply for the client (see
 * node/frontend/cluster_config.c). */
void map_change_end_with_epoch(struct map_change *c);
/* Records in the cluster map that the function libraries have changed, or that the scripts were
 * flushed, so that every node discards its copy. Does nothing while there is no map. Returns false,
 * having written nothing, if the settings must first be loaded from disk. */
enum map_code { MAP_LIBRARIES, MAP_SCRIPTS };
bool map_note_code_change(struct view *v, enum map_code code);
/* These two functions read the cluster map's record of a node or of a replication group. They
 * return false if the record must first be loaded from disk, or after writing an error because the
 * id is unknown. */
bool map_get_node(struct map_change *c, int64_t id, struct ring_node *n);
bool map_get_group(struct map_change *c, int64_t id, struct ring_group *g);

/* Callbacks that receive each node and each replication group in the cluster map. Either may be
 * NULL. */
struct map_visitor {
    void (*node)(void *ctx, const struct ring_node *n);
    void (*group)(void *ctx, const struct ring_group *g);
    void *ctx;
};
/* Calls the visitor for every replication group and every node in the cluster map. Returns false if
 * data must first be loaded from disk. */
bool map_visit(struct view *v, struct map_visitor *w);
/* Chooses the id of a new group: the lowest fresh id at the position of a group that was merged
 * away, or else the next unused position. The caller must write the group's row. Returns false if
 * data must first be loaded from disk, or after an error reply. */
bool map_new_group_id(struct map_change *c, uint32_t *id);

bool arg_is(const struct cmd_args *a, uint32_t i, const char *word);
/* Parses argument `i` as an integer. Returns false after writing an error if it is missing or
 * invalid. */
bool arg_i64(struct map_change *c, const struct cmd_args *a, uint32_t i, int64_t *v);
/* Returns true if the replication group is not moving a replica to another node, splitting its hash
 * slots, or merging with a neighbor. Otherwise writes a TRYAGAIN error, because a group allows only
 * one such change at a time. */
bool map_check_group_idle(struct map_change *c, const struct ring_group *g);

/* Argument `i`, if it exists, is the epoch of the map on which the placement driver has based a
 * change of the group. Returns false after an error reply if the group is held (struct ring_hold)
 * and has changed since, because the driver may then not know of the operator's request. */
bool map_check_hold_is_known(struct map_change *c, const struct ring_group *g,
                             const struct cmd_args *a, uint32_t i);

/* The operator's command SYNOD NODE. See cluster_map_nodes.c. */
void map_node_command(struct view *v, const struct cmd_args *a, struct reply *out);
/* The internal command `SYNOD MAP CERTIFICATE node key-id expiry-s`, which records that the node
 * uses this certificate (ring/certificates.h). See cluster_map_certificates.c. */
void map_certificate(struct view *v, const struct cmd_args *a, struct reply *out);
/* Revokes the certificates of the nodes `removed`, unless their host stays in the cluster. Returns
 * false, having written nothing, if data must first be loaded from disk. */
bool map_revoke_certificates(struct map_change *c, const struct ring_node *removed, size_t count);
/* Starts or cancels a drain in *n, which the caller must write. For a node that is not live, the
 * change takes effect when it returns. */
void map_set_drained(const struct map_change *c, struct ring_node *n, bool drained);

/* The internal commands that record in the cluster map the steps of merging two adjacent
 * replication groups: SYNOD MAP MERGE, SEALED, OPEN and MERGED. See cluster_map_merge.c. */
void map_merge(struct view *v, const struct cmd_args *a, struct reply *out);
void map_sealed(struct view *v, const struct cmd_args *a, struct reply *out);
void map_open(struct view *v, const struct cmd_args *a, struct reply *out);
void map_merged(struct view *v, const struct cmd_args *a, struct reply *out);
/* Keeps two merging replication groups on the same nodes, as a merge requires. Call this after the
 * members of group `g` have changed. If `g` is absorbing a neighbor that is already sealed (has
 * stopped serving requests), sets the desired members of `g` to the neighbor's nodes. Returns false
 * if data must first be loaded from disk, or after an error reply. */
bool merge_keep_colocated(struct map_change *c, struct ring_group *g);

/* The internal command SYNOD MAP GOAL, which starts or ends a change of the number of groups. See
 * cluster_map_layout.c. */
void map_goal(struct view *v, const struct cmd_args *a, struct reply *out);
/* Runs SYNOD SET for a setting that concerns the number of groups, and replies. Returns false,
 * without a reply, if the command names another setting or its value is out of range. */
bool map_set_layout(struct map_change *c, const struct cmd_args *a);

/* The internal command `SYNOD MAP ZONES moves node...`, with which the placement driver makes the
 * zones of these nodes the leaders' zones. `moves` is 1 if the leaders leave another zone. */
void map_leader_zones(struct view *v, const struct cmd_args *a, struct reply *out);
/* MAP SURVIVE 0: sets `survive zone`, unless the operator has chosen `survive node`. */
void map_survive_zone(struct view *v, const struct cmd_args *a, struct reply *out);
/* Runs SYNOD SET for `survive` and `leader-zones`. Returns false, without a reply, if the command
 * names another setting. */
bool map_set_zones(struct map_change *c, const struct cmd_args *a);
/* These functions check a change against the settings about zones: a new replica count, a node that
 * is drained or removed together with `lanes`, which include it, a group's new target nodes, and a
 * group's new leader. They return false after an error reply, or if data must first be loaded from
 * disk. */
bool zones_check_replicas(struct map_change *c, uint32_t replicas);
bool zones_check_leaving(struct map_change *c, uint16_t node, struct node_set lanes,
                         const char *operation);
bool zones_check_target(struct map_change *c, const struct ring_group *g, const char *remedy);
bool zones_check_leader(struct map_change *c, const struct ring_group *g, uint16_t node);

/* The internal command `SYNOD MAP CONFIG set removed [first rules]`, which changes the CONFIG
 * parameters in one step. `set` and `removed` are lists (ring/parameters.h). `first` and `rules`
 * also change the default user, as in SYNOD MAP USERS (redis/acl/users.h). */
void map_config(struct view *v, const struct cmd_args *a, struct reply *out);
/* Writes the users row that the SYNOD MAP USERS command `a` asks for, and sets *removed to the
 * number of users that a DEL removed. Returns false, having written nothing, after an error reply
 * or if the row must first be loaded from disk. Defined in redis/acl/users.c. */
bool map_change_users(struct map_change *c, const struct cmd_args *a, uint32_t *removed);

#endif
