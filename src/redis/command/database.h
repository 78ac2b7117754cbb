/* Numbered databases (SELECT). Each request carries its connection's database number to the node
 * that runs it. There the number becomes part of the storage key of every Redis key that the
 * command accesses (shard/key_layout.h). Commands ignore the number, except those that change it:
 * MOVE, COPY, and SELECT in a script or inside MULTI.
 *
 * A key name has the same hash slot, and therefore the same replication group, in all databases. It
 * has a separate lock in each (shard/lock_table.h). */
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
/* Like command_keys for a command that runs in database `db`, but also reports the database of each
 * key. MOVE has its key in two databases, and COPY may have its destination in another one. */
typedef void database_key_fn(void *ctx, uint8_t db, struct bytes key);
void database_keys(const struct command *c, const struct cmd_args *a, uint8_t db,
                   database_key_fn *each, void *ctx);
/* Returns the database in which the commands after `c` run, if `c` runs in `db` inside MULTI. */
uint8_t database_after(const struct command *c, const struct cmd_args *a, uint8_t db);
/* Returns true if the arguments are valid for FLUSHDB or FLUSHALL. Otherwise writes an error to
 * `out`. */
bool database_flush_parse(const struct cmd_args *a, struct reply *out);

#endif
