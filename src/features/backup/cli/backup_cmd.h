/* The subcommands of `synod backup`. Each blocks, prints its result or its error, and returns an
 * exit status. */
#ifndef SYNOD_FEATURES_BACKUP_CLI_BACKUP_CMD_H
#define SYNOD_FEATURES_BACKUP_CLI_BACKUP_CMD_H

#include "features/backup/cli/backup_args.h"

/* The parsed command line. */
struct backup_request {
    const char *command; /* the name for usage errors */
    struct backup_args args;
    char at[OPTION_ADDRESS_MAX];
    bool no_wait, json, dry_run, shallow, yes;
    uint64_t timeout_s;
    uint64_t keep, keep_for_s; /* 0 if not given */
};

int backup_create(const struct backup_request *q);
int backup_list(const struct backup_request *q);
int backup_verify(const struct backup_request *q);
int backup_prune(const struct backup_request *q);
int backup_resolve(const struct backup_request *q);

#define BACKUP_BYTES_SIZE 24

/* Formats a size for people, such as "1.5 GiB", and returns `out`. */
const char *backup_bytes_format(uint64_t bytes, char out[BACKUP_BYTES_SIZE]);

#endif
