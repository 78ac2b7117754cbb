/* COMMAND DOCS: converts a row of the command table into the format from which redis-cli and client
 * libraries build their hints and help. */
#ifndef SYNOD_REDIS_COMMAND_DOCS_H
#define SYNOD_REDIS_COMMAND_DOCS_H

#include "redis/command/command.h"

/* Writes one entry of the COMMAND DOCS reply: the command's name, followed by a map of its summary,
 * since, group, complexity, arguments and subcommands. */
void docs_command(const struct command *c, struct reply *out);
/* Returns true if the command's syntax string, from which COMMAND DOCS derives its list of
 * arguments, can be parsed completely. A test checks this for every command. */
bool docs_syntax_ok(const struct command *c);

#endif
