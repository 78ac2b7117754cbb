/* Prefetching. When a command misses the cache, the keys that will be needed next are loaded in
 * parallel with the missing row: the command's other keys, and those of the client's commands
 * behind it. The commands then run in order, as usual.
 *
 * A prefetch only fills the value cache (store/fetch.h), so it cannot change a reply or the order
 * of commands. It loads each key's meta row, which contains a short string or a small collection.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_PREFETCH_H
#define SYNOD_NODE_ROUTER_PREFETCH_H

#include "node/router/request.h"

/* Sets r->fetch.extra_keys before the request's fetch starts. */
void prefetch_list_own_keys(struct request *r);
/* Extends the request's running fetch by the forwarded commands that wait behind it. */
void prefetch_followers(struct request *r);
/* Extends `f`, for which the client waits, by the current and upcoming commands
 * (window.h). Does nothing if `f` is not running. Skips commands that the client may not run. */
void prefetch_pipeline(const struct client *c, struct layers_fetch *f);

#endif
