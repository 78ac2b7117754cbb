/* The current values of the cluster-wide settings (setting_table.h) on this node.
 *
 * A value comes from the first of these sources that has one:
 *
 * 1. the cluster map, which holds the results of CONFIG SET until a CONFIG RESET;
 * 2. this node's flags and config file (node_config.startup_settings);
 * 3. the default in the table.
 *
 * A node ignores a value of the cluster map that crosses the setting's bound (enum setting_bound).
 *
 * A node has the map's values from its start, because it saves its copy of the map. A node that is
 * cut off from the others keeps its old values until it reconnects.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_SETTINGS_H
#define SYNOD_NODE_CORE_SETTINGS_H

#include "node/core/core.h"
#include "node/core/setting_table.h"

struct settings {
    struct buf cluster, startup; /* sources 1 and 2, as lists (ring/parameters.h) */
    uint64_t epoch;              /* of the map's row that `cluster` came from; 0: there is none */
    uint64_t generation;
    bool changed_locally; /* CONFIG SET has made a change that ends with this process */
    struct setting_value {
        int64_t number;
        struct bytes text;
        int64_t own_number; /* the value without source 1 */
        struct bytes own_text;
        uint64_t databases; /* the bit set of the databases that have a value of their own */
        int64_t of_database[KEYS_DATABASES];
    } value[]; /* by id */
};

/* Returns a setting's value as the number that enum setting_kind describes. */
static inline int64_t setting_number(const struct node *n, enum setting_id id)
{
    return n->cluster.settings->value[id].number;
}
/* Returns a setting's value as CONFIG GET shows it. It is valid until the settings next change. */
static inline struct bytes setting_text(const struct node *n, enum setting_id id)
{
    return n->cluster.settings->value[id].text;
}
/* Returns true and sets *number if database `db` has a value of its own, such as maxmemory-db1. */
static inline bool setting_of_database(const struct node *n, enum setting_id id, uint8_t db,
                                       int64_t *number)
{
    const struct setting_value *v = &n->cluster.settings->value[id];
    if (!(v->databases >> db & 1)) return false;
    *number = v->of_database[db];
    return true;
}
/* Returns a counter that grows whenever any setting may have changed. */
static inline uint64_t settings_generation(const struct node *n)
{
    return n->cluster.settings->generation;
}
/* Returns the number of clients for which this node has descriptors. Each peer needs two. A few
 * clients are always accepted, so that an operator can act. */
static inline uint32_t setting_clients_limit(const struct node *n)
{
    uint32_t limit = n->config.clients_limit, least = limit < 16 ? limit : 16;
    uint32_t peers =
        n->nodes.peer_count > NODE_RESERVED_PEERS ? n->nodes.peer_count - NODE_RESERVED_PEERS : 0;
    return limit > least + 2 * peers ? limit - 2 * peers : least;
}
/* Returns the most clients that this node accepts: maxclients, or fewer if it lacks descriptors. */
static inline uint32_t setting_clients_max(const struct node *n)
{
    int64_t wanted = setting_number(n, SETTING_CLIENTS_MAX);
    return wanted < setting_clients_limit(n) ? (uint32_t)wanted : setting_clients_limit(n);
}

/* Loads the defaults and this node's startup values. The script engine must exist. */
void settings_init(struct node *n);
void settings_free(struct node *n);
/* Takes the values from the cluster map's row, unless this node already has a newer row. Returns
 * true if it took them. An entry that this release cannot parse is kept but has no effect. */
bool settings_apply_row(struct node *n, const struct ring_parameters *row);
/* Computes all values again. Call it after the map's settings row has changed its `events`. */
void settings_refresh(struct node *n);
/* Returns this node's own value of a setting if the setting's bound forbids the value `text`.
 * Otherwise returns NULL. */
const struct bytes *settings_violated_bound(const struct node *n, struct bytes name,
                                            struct bytes text);
/* Returns the current text of any setting, including one without effect. `name` is the stored
 * spelling (struct setting_key). The text is valid until the settings next change. */
struct bytes settings_lookup(const struct node *n, const struct setting *row, struct bytes name);

#endif
