/* Every account on a machine can read a process's command line, so the server removes the secrets
 * from its own. */
#ifndef SYNOD_CLI_SERVER_COMMAND_LINE_H
#define SYNOD_CLI_SERVER_COMMAND_LINE_H

/* Overwrites the secrets in the arguments of main, and returns a copy to use instead. */
[[nodiscard]] char **command_line_hide_secrets(int argc, char **argv);
/* Executes this program again, with the same arguments and secrets. Returns only on failure. */
void command_line_execute_again(void);

#endif
