/* The arguments of MIGRATE. The command table needs them to find the keys, and the client's node to
 * run the command (features/export/migrate.c). */
#ifndef SYNOD_FEATURES_EXPORT_MIGRATE_ARGS_H
#define SYNOD_FEATURES_EXPORT_MIGRATE_ARGS_H

#include "redis/command/command.h"

/* All bytes point into the command's arguments. */
struct migrate_args {
    struct bytes host, port, db;
    int64_t timeout_ms; /* positive */
    bool copy, replace;
    const struct bytes *auth; /* a password, or a user name and a password */
    const struct bytes *keys;
    uint32_t auth_count, key_count;
};

/* Parses a command of valid arity. Returns NULL, or the text of an error reply. */
const char *migrate_args_parse(const struct cmd_args *a, struct migrate_args *out);
/* A command_key_finder. */
bool migrate_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key), void *ctx);

#endif
