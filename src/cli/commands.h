/* The subcommands of the synod program. Each receives its full name in argv[0] ("synod cluster"),
 * followed by its own arguments, and returns an exit status from cli/options.h. */
#ifndef SYNOD_CLI_COMMANDS_H
#define SYNOD_CLI_COMMANDS_H

#include "base/extension.h"

/* The sections of `synod help`, in their order. */
enum help_section {
    HELP_RUN,
    HELP_DATA,
    HELP_MONITOR,
    HELP_CHANGE,
    HELP_PROTECT,
    HELP_TRANSFER,
    HELP_HELP,
    HELP_SECTIONS,
};

struct subcommand {
    const char *name;
    int (*run)(int argc, char **argv);
    enum help_section section;
    const char *help;
    const char *before; /* the built-in subcommand that follows it; NULL: none */
};

/* The subcommands of features and extensions. */
EXTENSION_LIST(subcommands, struct subcommand);

int cmd_server(int argc, char **argv);
int cmd_init(int argc, char **argv);
int cmd_check(int argc, char **argv);
int cmd_upgrade(int argc, char **argv);
int cmd_cluster(int argc, char **argv);
int cmd_status(int argc, char **argv);
int cmd_doctor(int argc, char **argv);
int cmd_health(int argc, char **argv);
int cmd_node(int argc, char **argv);
int cmd_group(int argc, char **argv);
int cmd_set(int argc, char **argv);
int cmd_lock(int argc, char **argv);
int cmd_key(int argc, char **argv);
int cmd_log(int argc, char **argv);
int cmd_explain(int argc, char **argv);

#endif
