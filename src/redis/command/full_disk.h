/* Decides which requests a nearly full disk rejects (guarantee G8).
 *
 * Most commands are judged before they run, by CMD_DENYOOM. A request with a script is judged
 * afterwards, by its effects, because queues and locks use scripts to pop and to delete. Redis lets
 * a script write anything after its first write. Here, that would use up the reserve for deletes.
 *
 * The functions are pure functions of their arguments. */
#ifndef SYNOD_REDIS_COMMAND_FULL_DISK_H
#define SYNOD_REDIS_COMMAND_FULL_DISK_H

#include "redis/command/command.h"

/* Returns true if the request runs on a full disk although it has CMD_DENYOOM. The caller must
 * check its evaluation with full_disk_rejects_effects. */
bool full_disk_checks_effects(const struct command *c, const struct cmd_args *a);
/* Returns true if the request is rejected without running. */
bool full_disk_rejects_command(const struct command *c, const struct cmd_args *a);
/* Returns true if the evaluation has added data. It may add a little if it deletes more, like a
 * consumer that deletes a job and counts it. */
bool full_disk_rejects_effects(const struct view *v);
/* Counts the reply that a token stores for such a request as added data, unless it is small or
 * about the size of the data that the request has deleted, as after a pop. */
void full_disk_count_reply(struct view *v, size_t reply_bytes);

#endif
