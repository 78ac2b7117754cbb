/* A partial restore: copies some keys of a restore point into a running cluster.
 *
 * The backup is replayed into a scratch storage engine in $TMPDIR or /var/tmp. Its keys are then
 * converted to commands, as by `synod export` and `synod import`, so the cluster may have any
 * layout and any colocation rules. No node runs on the scratch engine. Its files are encrypted with
 * a key that exists only in memory, and are deleted however the process ends. */
#ifndef SYNOD_FEATURES_BACKUP_CLI_PARTIAL_H
#define SYNOD_FEATURES_BACKUP_CLI_PARTIAL_H

#include "features/backup/archive/replay.h"
#include "cli/options.h"

struct partial_options {
    char address[OPTION_ADDRESS_MAX]; /* A node of the running cluster. */
    const char *match;                /* A glob pattern for the keys, or NULL for all. */
    uint64_t db;                      /* The only database to restore, if has_db is set. */
    uint64_t into_db;         /* The database that receives its keys, if has_into_db is set. */
    const char *skipped_file; /* A new file for the names of the keys that exist, or NULL. */
    bool has_db, has_into_db;
    bool dry_run; /* Change nothing. */
    bool replace; /* Overwrite keys that exist. */
};

/* Uses the catalog, the restore point and the batch size of `source`. Prints progress, a summary
 * and any error, and returns the exit status. */
int restore_partial(struct replay_options source, const struct partial_options *options);

#endif
