/* The state of `synod migrate`, shared by its parts (docs/internals/migration.md).
 *
 * A standalone source has one shard, and a source cluster has one for each master. Every shard has
 * two threads. The link thread receives the replication stream into the spool. The worker thread
 * copies the dump into synod and then runs the applier, or runs the SCAN fallback. The main thread
 * handles signals and prints progress. */
#ifndef SYNOD_CLI_MIGRATE_MIGRATION_H
#define SYNOD_CLI_MIGRATE_MIGRATION_H

#include "cli/migrate/checkpoint.h"
#include "cli/migrate/spool.h"
#include "cli/retry_client.h"

#include <stdatomic.h>

#define MIGRATE_SLOTS    16384
#define MIGRATE_NAME_MAX 48

struct source;

/* The command line. Constant once parsed. */
struct migrate_options {
    const char *url;
    char at[OPTION_ADDRESS_MAX]; /* The address of a synod node, or "". */
    const char *psync_command;
    const char *spool_dir;
    uint64_t spool_bytes_max; /* For each shard. */
    bool replace;
};

struct migration {
    struct migrate_options options;
    struct source *source;
    int64_t run;    /* The reply of SYNOD FOLLOW START. */
    uint64_t owner; /* This process's id in checkpoints. */
    int stop_fd;    /* Becomes readable, and stays so, when all threads must return. */
    atomic_bool stopping, failed;
};

/* Counters that a shard's threads update and the progress line shows. */
struct shard_progress {
    _Atomic uint64_t keys_copied;
    _Atomic uint64_t commands_applied;
    _Atomic uint64_t keys_refetched; /* Keys fetched again because a command on them failed. */
    _Atomic uint64_t problems;       /* The number of calls of shard_problem. */
    _Atomic uint64_t applied_offset; /* Set by shard_committed. */
};

/* Fields without a note belong to the worker thread. */
struct migrate_shard {
    struct migration *migration;      /* Constant. */
    char name[MIGRATE_NAME_MAX];      /* The checkpoint's name. Constant. */
    bool in_cluster;                  /* Constant. */
    uint8_t slots[MIGRATE_SLOTS / 8]; /* The shard's slots; all for a standalone one. Constant. */
    /* The connection to synod. Every new connection is attached to the migration. */
    struct retry_client target;
    struct checkpoint checkpoint; /* The latest checkpoint known to be stored in synod. */
    struct spool *spool;          /* NULL in the SCAN fallback. */
    atomic_bool interrupted;      /* The link has ended, and the spool will not grow. */
    struct shard_progress progress;
};

/* ---- functions for the worker thread ---- */

static inline bool shard_has_slot(const struct migrate_shard *s, unsigned slot)
{
    return s->slots[slot / 8] >> slot % 8 & 1;
}

/* Returns true if the worker must return, without finishing its work. */
static inline bool shard_must_return(const struct migrate_shard *s)
{
    return s->migration->stopping || s->interrupted;
}

/* Prints a line that names the shard. Any thread may call these three. */
void shard_log(const struct migrate_shard *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Reports data that could not be migrated. The migration continues. */
void shard_problem(struct migrate_shard *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints an error, stops the whole migration with exit status 1, and returns false. */
bool shard_fail(struct migrate_shard *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Returns the checkpoint that follows `previous` when the stream has been applied up to `offset`.
 * `previous` may still be in flight, so that batches can be pipelined. */
struct checkpoint shard_next_checkpoint(struct migrate_shard *s, const struct checkpoint *previous,
                                        uint64_t offset, uint64_t database);
/* Records that synod has stored `c`, and releases the spool up to its offset. */
void shard_committed(struct migrate_shard *s, const struct checkpoint *c);
/* Stores `c` without any data, with retries. The function sets its owner and sequence. Returns
 * false if the migration is stopping or has failed. */
bool shard_store(struct migrate_shard *s, struct checkpoint c);
/* Reads the stored checkpoint after a lost reply or a CHECKPOINT error, and passes it to
 * shard_committed. Returns false if the migration is stopping or has failed, which includes a
 * takeover by another process. A batch whose reply was lost may still commit afterwards. */
bool shard_reload(struct migrate_shard *s);
/* Sends a command that is safe to repeat to synod, and retries it on any node until there is a
 * reply other than a transient error. Returns NULL if the migration is stopping or has failed. */
const struct client_reply *shard_call(struct migrate_shard *s, size_t argc,
                                      const struct bytes *argv);
/* Returns the attached connection to synod, for pipelining. Waits for a node if there is no
 * connection. A new connection has database 0 selected. Returns NULL if the migration is stopping
 * or has failed. */
struct client *shard_connection(struct migrate_shard *s);
/* Closes the connection to synod after a failure, so that the next use tries another node. */
void shard_disconnect(struct migrate_shard *s, const char *reason);
/* Deletes the shard's keys from synod before a copy. The stored phase must be CHECKPOINT_COPYING.
 * Returns false if the migration is stopping or has failed. */
bool shard_clear(struct migrate_shard *s);

/* ---- the parts that the command runs ---- */

/* Applies the spool from s->checkpoint on, until shard_must_return or shard_fail (apply.c). */
void apply_run(struct migrate_shard *s);
/* Copies and follows a shard that refuses PSYNC, until shard_must_return or shard_fail (scan.c).
 * The checkpoint is in the phase CHECKPOINT_COPYING, and the shard's keys have not been deleted. */
void scan_run(struct migrate_shard *s);
/* Run --verify and --promote, and return the exit status. Only `options` and `source` are set. */
int verify_run(struct migration *m);
int promote_run(struct migration *m);

#endif
