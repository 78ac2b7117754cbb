/* Declares the arrays that make up the command table. Each source file that implements commands
 * also defines their table entries, and table.c joins the arrays. A feature or an extension adds
 * its array to the list `commands` (command.h) instead.
 *
 * Within an array, entries are sorted bytewise by full name, which is "name", or "parent|name" for
 * a subcommand: "client" < "client|id" < "command". HELP and the reference list them in this order,
 * and a test checks it. A command with subcommands, such as "client", has its own entry, with the
 * flag CMD_CONTAINER and no function. Its subcommands may be in other arrays: "memory|usage" runs
 * at a key's leader, whereas "memory|doctor" runs on the client's node. */
#ifndef SYNOD_REDIS_COMMAND_TABLES_H
#define SYNOD_REDIS_COMMAND_TABLES_H

#include "redis/command/command.h"

#define COMMANDS(type)                                                                             \
    extern const struct command type##_commands[];                                                 \
    extern const size_t type##_command_count

COMMANDS(strings);       /* strings.c */
COMMANDS(bits);          /* bitmaps.c, bitfield.c */
COMMANDS(hll);           /* hll.c */
COMMANDS(hashes);        /* hashes.c */
COMMANDS(fields_ttl);    /* hash_expiry.c: expiry of hash fields */
COMMANDS(lists);         /* lists.c */
COMMANDS(sets);          /* sets.c */
COMMANDS(sort);          /* sort.c */
COMMANDS(zsets);         /* zsets.c */
COMMANDS(zranges);       /* zranges.c */
COMMANDS(zmerge);        /* zset_algebra.c */
COMMANDS(streams);       /* streams.c */
COMMANDS(stream_read);   /* stream_read.c: XREAD and XREADGROUP */
COMMANDS(stream_groups); /* stream_groups.c, and XINFO */
COMMANDS(blocking);      /* blocking.c: internal commands for blocked clients */
COMMANDS(message);       /* message.c: publish and subscribe */
COMMANDS(geo);           /* geo.c */
COMMANDS(json_read);     /* json_read.c */
COMMANDS(json_write);    /* json_write.c */
COMMANDS(dump);          /* dump.c: DUMP and RESTORE */
COMMANDS(keys);          /* keys.c and scan.c: keys of any type, and the key space */
COMMANDS(local);         /* server_table.c: connection, server, cluster; rows only, fn is NULL */
COMMANDS(ring);          /* cluster_map.c: the cluster map, in group 0 */
COMMANDS(follow);        /* follow.c: follow mode and the checkpoints of a migration */
COMMANDS(db_snapshot);   /* db_snapshot.c: database snapshots */
COMMANDS(txn);           /* participant.c: two-phase commit */
COMMANDS(script);        /* script.c: running and storing scripts */
COMMANDS(function);      /* function.c: libraries, in group 0 */

#undef COMMANDS

/* The row of a command or subcommand that the client's node runs itself (CMD_LOCAL). An extension
 * names its handler in the `commands` of its feature (node/core/feature.h). */
#define LOCAL_COMMAND(name, arity, flags, group, since, complexity, summary, syntax, ...)          \
    {                                                                                              \
        name, NULL, arity, CMD_LOCAL | (flags), 0, 0, 0, CMD_FANOUT_NONE, NULL, group, since,      \
            complexity, summary, syntax, __VA_ARGS__                                               \
    }
#define LOCAL_SUBCOMMAND(name, parent, arity, flags, group, since, complexity, summary, syntax,    \
                         ...)                                                                      \
    {                                                                                              \
        name, parent, arity, CMD_LOCAL | (flags), 0, 0, 0, CMD_FANOUT_NONE, NULL, group, since,    \
            complexity, summary, syntax, __VA_ARGS__                                               \
    }

#endif
