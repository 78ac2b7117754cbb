/* Numbered databases (SELECT). Each request carries its connection's database number to the node
 * that runs it. There the number becomes part of the storage key of every Redis key that the
 * command accesses (shard/key_layout.h). Commands ignore the number, except those that change it:
 * MOVE, COPY, and SELECT in a script or inside MULTI.
 *
 * A key name has the same hash slot, and therefore the same replication group, in all databases. It
 * also has a single lock for all databases, so a transaction need not know in advance which
 * databases its commands will use. */
#ifndef SYNOD_REDIS_COMMAND_DATABASE_H
#define SYNOD_REDIS_COMMAND_DATABASE_H

#include "redis/command/command.h"

#define DATABASE_COUNT 16 /* the default of --databases */

/* Parses a database number below `count` into *db. On failure, writes an error to `out`, leaves *db
 * unchanged and returns false. */
bool database_parse(struct bytes text, uint8_t count, uint8_t *db, struct reply *out);
/* Returns the database number in the arguments of a SELECT, without checking its range. Returns -1
 * if the argument is not an integer. */
int64_t database_of_select(const struct cmd_args *select);
/* Returns true if the arguments are valid for FLUSHDB or FLUSHALL. Otherwise writes an error to
 * `out`. */
bool database_flush_parse(const struct cmd_args *a, struct reply *out);

#endif
