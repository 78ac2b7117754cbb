/* A leader's cache of vector codes (ext/search/code_table.h), which spares searches from scanning
 * rows. A field gets its table when it is first searched, if the memory budget allows. A table
 * always equals the rows, including the pending writes, so exact results do not depend on it.
 *
 * Threading: event loop only. Pool threads read tables through the holds of code_cache_pin_view. */
#ifndef SYNOD_EXT_SEARCH_NODE_CODE_CACHE_H
#define SYNOD_EXT_SEARCH_NODE_CODE_CACHE_H

#include "node/replica/leader_hooks.h"
#include "base/fields.h"

/* The caches of all groups that a node leads. */
struct code_caches;
struct code_caches *code_caches_new(struct node *n);
/* Each group's cache must have been closed. */
void code_caches_free(struct code_caches *all);
/* Starts the filling of tables, and drops tables when memory is short. */
void code_caches_tick(struct code_caches *all);
void code_caches_put_info(const struct code_caches *all, struct fields *out);

/* The cache of one group in one leader term. It must receive all writes until it is closed. */
struct code_cache;
struct code_cache *code_cache_open(struct code_caches *all, struct group *g);
void code_cache_close(struct code_cache *c);
/* Drops all tables, as after a split or a merge. */
void code_cache_clear(struct code_cache *c);

/* These implement the leader hooks of the same names. */
void code_cache_prepare_view(struct code_cache *c, struct view *v);
struct leader_hold *code_cache_pin_view(struct code_cache *c, struct view *v);
void code_cache_written(struct code_cache *c, struct bytes effects);

#endif
