/* The commands and ACL categories of Redis 8.8, its bundled modules and Valkey 9.1 that synod does
 * not implement.
 *
 * They are not in the command table, so COMMAND does not list them and clients that probe for a
 * feature find it absent. synod knows their names for two reasons: a client that sends one gets an
 * error with the reason, and an ACL file that names one still loads. The functions have no state
 * and may run on any thread. */
#ifndef SYNOD_REDIS_COMMAND_UNSUPPORTED_H
#define SYNOD_REDIS_COMMAND_UNSUPPORTED_H

#include "redis/command/command.h"

/* Returns a sentence that explains why synod lacks the command, or NULL if no other server is known
 * to have it. `full_name` is in lower case, such as "json.set" or "module|load". Call it only for a
 * name that the command table does not have. */
const char *unsupported_reason(const char *full_name);
/* Returns true if the name only has the prefix of a module whose other commands synod has, as
 * "ft.dropindx" does. It may then be a misspelling of one of those. */
bool unsupported_may_be_misspelled(const char *full_name);
/* Like unsupported_reason, for a request whose command or subcommand is unknown. */
const char *unsupported_request_reason(const struct cmd_args *a);
/* Returns true if `name`, without the @, is the ACL category of an unsupported data type. */
bool unsupported_category(struct bytes name);

#endif
