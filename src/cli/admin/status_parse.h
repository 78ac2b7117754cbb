/* Fetches the reply of SYNOD STATUS, and looks up its fields, for commands that print the cluster's
 * state or wait for it to change. cli/admin/status.h documents the JSON. A status `o` is the whole
 * reply, and nodes and groups are objects in it. */
#ifndef SYNOD_CLI_ADMIN_STATUS_PARSE_H
#define SYNOD_CLI_ADMIN_STATUS_PARSE_H

#include "base/bytes.h"
#include "cli/client.h"

#include <jansson.h>

/* Returns the status, which the caller releases with json_decref. Returns NULL with a message in
 * `error` if the text is no status. */
json_t *status_parse(struct bytes json, char *error, size_t error_size);
/* Likewise for the status of the node connected to `c`. Each group is described by its leader if
 * that replies within a second, because only a leader knows its followers' lag and transfers. */
json_t *status_fetch(struct client *c, char *error, size_t error_size);

/* ---- fields of an object, which may be NULL; a missing one counts as 0, "" or false ---- */

long long status_number(const json_t *object, const char *name); /* It may be in a string. */
const char *status_text(const json_t *object, const char *name);
static inline bool status_flag(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}
static inline bool status_is(const json_t *object, const char *name, const char *text)
{
    return strcmp(status_text(object, name), text) == 0;
}
static inline size_t status_count(const json_t *object, const char *array)
{
    return json_array_size(json_object_get(object, array));
}
static inline json_t *status_cluster(const json_t *o)
{
    return json_object_get(o, "cluster");
}
/* Loops over the elements of an array in `object`. item##_at is the index. */
#define STATUS_EACH(item, object, array)                                                           \
    for (size_t item##_at = 0, item##_once = 1; item##_once; item##_once = 0)                      \
        for (json_t * item; (item = json_array_get(json_object_get(object, array), item##_at));    \
             item##_at++)

/* ---- lookups; the find functions return NULL if nothing matches ---- */

const json_t *status_find_node(const json_t *o, int64_t id);
const json_t *status_find_self(const json_t *o);
const json_t *status_find_node_at(const json_t *o, const char *address);
const json_t *status_find_replica(const json_t *group, int64_t node);
/* Returns the number of replicas on the node. */
size_t status_replica_count(const json_t *o, int64_t node);
/* Returns true if `a` and `b` are one node, or lanes of one host. Either may be NULL. */
bool status_same_host(const json_t *a, const json_t *b);
/* Returns the number of replicas on all lanes of the node's host. */
size_t status_host_replica_count(const json_t *o, int64_t node);
/* Returns the node that stands for the host of `n`: its newest lane 0, or else its first lane. */
const json_t *status_host_of(const json_t *o, const json_t *n);
/* Returns true if the node is unreachable, but another lane of its host is up. */
bool status_is_failed_lane(const json_t *o, int64_t node);
/* Returns the number of groups that are changing members, splitting or merging. */
size_t status_move_count(const json_t *o);

#endif
