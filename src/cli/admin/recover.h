/* `synod group recover`: lists the replicas in the data directory of a stopped node, or makes them
 * the only members of their groups. It blocks. */
#ifndef SYNOD_CLI_ADMIN_RECOVER_H
#define SYNOD_CLI_ADMIN_RECOVER_H

#include "crypto/key_source.h"

struct recover_options {
    struct key_source keys;
    bool yes, json, in_place;
};

/* `args` holds the directory, and then the groups to recover. `command` is the name for usage
 * errors. Returns an exit status. */
int group_recover(const char *command, const struct recover_options *o, int count, char **args);

#endif
