/* The rows of the command table, one array a file: the file that holds a type's commands describes
 * them too. table.c gathers them.
 *
 * Within an array rows rise by full name, compared as bytes: "name", or "parent|name" for a
 * subcommand ("client" < "client|id" < "command"), as they are listed for people; a test
 * checks the order. A container ("client") has a row of its own with the flag CMD_CONTAINER and fn
 * NULL; its subcommands may stand in another array than it does ("memory|usage" is data,
 * "memory|doctor" local). */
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
COMMANDS(fields_ttl);    /* hash_expiry.c: fields that expire */
COMMANDS(lists);         /* lists.c */
COMMANDS(sets);          /* sets.c */
COMMANDS(sort);          /* sort.c */
COMMANDS(zsets);         /* zsets.c */
COMMANDS(zranges);       /* zranges.c */
COMMANDS(zmerge);        /* zset_algebra.c */
COMMANDS(streams);       /* streams.c */
COMMANDS(stream_read);   /* stream_read.c: XREAD and XREADGROUP */
COMMANDS(stream_groups); /* stream_groups.c, and XINFO */
COMMANDS(await);         /* blocking.c: what nodes ask for clients that wait */
COMMANDS(notice);        /* message.c: publish and subscribe */
COMMANDS(geo);           /* geo.c */
COMMANDS(dump);          /* dump.c: values in Redis's format */
COMMANDS(keys);          /* keys.c and scan.c: keys of any type, and the key space */
COMMANDS(local);         /* server_table.c: connection, server, cluster; rows only, fn is NULL */
COMMANDS(ring);          /* cluster_map.c: the cluster map, in group 0 */
COMMANDS(cut);           /* db_snapshot.c: cuts of the whole database */
COMMANDS(job);           /* job.c: the rows of jobs, in group 0 */
COMMANDS(txn);           /* participant.c: parts of transactions over groups */
COMMANDS(script);        /* script.c: running scripts, and keeping them */
COMMANDS(function);      /* function.c: libraries, in group 0 */

#undef COMMANDS

#endif
