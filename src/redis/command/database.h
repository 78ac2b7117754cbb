/* Numbered databases. A connection is in one, each of its requests carries that number to wherever
 * it is evaluated, and there it is the view's `db`, by which objects find their rows
 * (shard/key_layout.h). Commands know nothing of it, but for those that change it: SELECT in a
 * script or behind MULTI, MOVE and COPY.
 *
 * A key's slot, and so its group, is the same in all databases. So is its lock: a transaction has a
 * name in all of them, so that it need not know in advance where its commands will be. */
#ifndef SYNOD_REDIS_COMMAND_DATABASE_H
#define SYNOD_REDIS_COMMAND_DATABASE_H

#include "redis/command/command.h"

#define DATABASE_CLUSTER_VERSION 1  /* of the cluster, below which there is database 0 alone */
#define DATABASE_COUNT           16 /* unless a node is told otherwise */

/* Reads the number of one of `count` databases. False: `out` has the error, *db is unchanged. */
bool database_parse(struct bytes text, uint8_t count, uint8_t *db, struct reply *out);
/* What a SELECT names, whether there is such a one or not; -1: no number. */
int64_t database_of_select(const struct cmd_args *select);
/* Are these the arguments of a FLUSHDB or FLUSHALL? False: `out` has the error. */
bool database_flush_parse(const struct cmd_args *a, struct reply *out);

#endif
