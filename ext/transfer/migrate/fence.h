/* A fence makes a Redis server reject its clients' writes with NOREPLICAS, because it raises
 * min-replicas-to-write beyond any number of replicas. It lasts until the server restarts.
 *
 * All calls block. */
#ifndef SYNOD_TRANSFER_MIGRATE_FENCE_H
#define SYNOD_TRANSFER_MIGRATE_FENCE_H

#include "ext/transfer/migrate/source.h"

#include "base/buf.h"

#define FENCE_REPLICAS 1000000
#define FENCE_LAG_S    10 /* Redis's default. A limit of 0 would disable the fence. */

struct fence_settings {
    int64_t replicas, lag_s;
};
#define FENCE_UP ((struct fence_settings){FENCE_REPLICAS, FENCE_LAG_S})

static inline bool fence_is_up(struct fence_settings s)
{
    return s.replicas == FENCE_REPLICAS && s.lag_s;
}

/* These return false if the server refuses CONFIG or the connection fails. */
bool fence_read(struct client *c, struct fence_settings *s);
bool fence_write(struct client *c, struct fence_settings s);
/* Appends the request of fence_write to the client's pipeline. */
void fence_append_write(struct client *c, struct fence_settings s);

/* Adds the addresses of the master's replicas to `addresses`, an array of strings of
 * OPTION_ADDRESS_MAX bytes each, unless it has them. */
void fence_list_replicas(struct client *master, struct buf *addresses);

#endif
