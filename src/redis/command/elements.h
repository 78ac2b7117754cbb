/* The lookahead (shard/lookahead.h) for commands that name many elements of one collection, such as
 * HMGET and ZADD. After a miss, the command runs once for each element on its own, and each run is
 * undone. The command's code thus finds the rows that it needs, and never continues in a collection
 * that a miss has left half changed. Threading: as for the view. */
#ifndef SYNOD_REDIS_COMMAND_ELEMENTS_H
#define SYNOD_REDIS_COMMAND_ELEMENTS_H

#include "redis/command/command.h"

#define ELEMENTS_ARGS_MIN 6 /* A shorter command has too few elements to gain anything. */

/* Call after the command has missed. `start` is the view's state before the command. Does nothing
 * for other kinds of commands. */
void elements_look_ahead(const struct command *c, struct view *v, const struct cmd_args *a,
                         struct view_mark start);

#endif
