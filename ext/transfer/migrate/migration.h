/* The state of a running `synod migrate`, shared by its threads (ext/transfer/migration.md).
 *
 * A standalone source has one shard, and a source cluster has one for each master. Each shard has
 * two threads: the link (link.c) receives into the spool, and the worker (worker.c) copies the dump
 * and applies the stream. The main thread (supervisor.c) runs them in rounds. A round begins with a
 * new run number in synod, which invalidates all writes of earlier rounds and processes that are
 * still in flight. Everything else that a round needs comes from the checkpoints and the spools. */
#ifndef SYNOD_TRANSFER_MIGRATE_MIGRATION_H
#define SYNOD_TRANSFER_MIGRATE_MIGRATION_H

#include "ext/transfer/migrate/control.h"
#include "ext/transfer/migrate/copy_backoff.h"
#include "ext/transfer/migrate/spool.h"

#include <pthread.h>
#include <stdatomic.h>

struct migrate_options {
    char at[OPTION_ADDRESS_MAX]; /* The address of a synod node, or "". */
    const char *psync_command;
    const char *spool_dir;
    uint64_t spool_bytes_max; /* For each shard's stream. */
    bool has_chosen_spool_dir;
    bool replace, recopy, scan, once;
};

enum round_end {
    ROUND_RUNNING,
    ROUND_SIGNALLED,
    ROUND_FAILED,        /* The migration cannot continue. */
    ROUND_RESTART,       /* A new run is needed, or this one has ended. */
    ROUND_SLOTS_MOVED,   /* All shards need a new copy. */
    ROUND_PSYNC_REFUSED, /* The SCAN fallback is needed. */
};

enum link_state { LINK_DOWN, LINK_RECEIVING_DUMP, LINK_STREAMING, LINK_SPOOL_FULL };

enum worker_state {
    WORKER_WAITING, /* The worker waits for a dump. */
    WORKER_COPYING,
    /* Writes without a checkpoint may still be in flight, so the worker needs a new round. */
    WORKER_NEEDS_ROUND,
    WORKER_FOLLOWING
};

/* A position in a replication stream. The id is empty if there is none. */
struct stream_position {
    char replication_id[SOURCE_ID_MAX];
    int64_t offset;
};

struct migrate_shard {
    /* Constant while the threads run. */
    struct round *round;
    char name[SPOOL_NAME_MAX]; /* The name of the checkpoint and the spool. */
    bool slots[SOURCE_SLOTS];
    bool starts_empty;                     /* The supervisor has emptied synod for this round. */
    struct stream_position first_position; /* That of the checkpoint when the round began. */
    struct spool *spool;
    pthread_t link_thread, worker_thread;

    char master[OPTION_ADDRESS_MAX]; /* Protected by round->lock; see shard_master. */

    struct control link_control;  /* Only the link uses this, before some full copies. */
    struct copy_backoff *backoff; /* Only the link uses this. It outlasts the round. */

    /* Only the worker uses these. */
    struct control control;
    struct checkpoint checkpoint; /* The latest checkpoint that the worker has made. */
    struct buf stored;            /* The latest checkpoint known to be in synod. */

    _Atomic enum link_state link_state;
    _Atomic enum worker_state worker_state;
    atomic_bool has_linked; /* The source has accepted PSYNC in this round. */
    atomic_bool needs_dump; /* The worker requests a full resynchronization from the link. */
    /* The offset up to which the worker has applied all complete transactions, or -1. */
    _Atomic int64_t drained_offset;
    _Atomic int64_t written_offset; /* The end of the last write before `drained_offset`. */

    /* Progress. */
    _Atomic uint64_t dump_bytes, dump_bytes_copied, keys_copied;
    _Atomic uint64_t stream_bytes; /* Received in this round. */
    _Atomic uint64_t stale_keys;
};

struct round {
    /* Constant while the threads run. */
    const struct migrate_options *options;
    const struct source *source;
    bool is_cluster;
    int stop_fd; /* Readable once the round has ended. */
    unsigned shards;
    struct migrate_shard *shard;

    pthread_mutex_t lock;
    _Atomic enum round_end end;
    /* During ROUND_RESTART, the links continue until this is set. The source's backlog then has to
     * cover only a moment. */
    atomic_bool unlinking;
};

/* ---- for all threads (migration.c) ---- */

/* Makes the threads return. The first reason counts, except that a failure overrides others. */
void round_end(struct round *r, enum round_end reason);
/* Sleeps, and returns false as soon as the round has ended. */
bool round_sleep(const struct round *r, int ms);
/* Prints a line that names the shard's master. */
void shard_log(struct migrate_shard *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints an error, ends the round with ROUND_FAILED, and returns false. */
bool shard_fail(struct migrate_shard *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Like shard_fail, for a function of the spool that has set errno. */
bool shard_spool_failed(struct migrate_shard *s);
/* Copies the address of the shard's master, as last discovered. */
void shard_master(struct migrate_shard *s, char address[OPTION_ADDRESS_MAX]);

/* ---- the threads, whose argument is the shard ---- */

void *link_main(void *shard);
void *shard_worker_main(void *shard);

/* ---- for the worker ---- */

/* Like control_write, but ends the round and returns NULL if the reply is an error. */
const struct client_reply *shard_write(struct migrate_shard *s, size_t argc,
                                       const struct bytes *argv);

enum copy_result {
    COPY_DONE,
    COPY_DONE_AFTER_RETRIES, /* A first attempt of a write may still be in flight. */
    COPY_INTERRUPTED         /* The copy is incomplete, and writes may still be in flight. */
};

/* Writes the dump of the spool's `generation` to synod (copy.c). With `needs_clear`, first deletes
 * the shard's keys. Adds the keys that synod cannot store to *stale. */
enum copy_result copy_run(struct migrate_shard *s, uint64_t generation, bool needs_clear,
                          struct stale_keys *stale);

/* ---- for the main thread ---- */

/* Runs a migration until a signal or the end of follow mode. Returns the exit status. */
int migrate_run(const struct migrate_options *options, const struct source *source);

/* The following functions (follow_mode.c) return false if `c` was stopped, or after printing an
 * error. */

/* Turns follow mode on, or takes over a migration of the same source. Sets c->run to a run that no
 * other process has. Empties synod if the options ask for that. */
bool follow_mode_enter(struct control *c, const struct migrate_options *options,
                       const struct source *source, const struct source_layout *layout);
/* Call before a copy from a source that may lack writes which synod has received, because synod may
 * hold their only copy. Succeeds only if synod is empty. `cause` is part of the error. */
bool follow_mode_may_discard(struct control *c, const char *cause);
/* Deletes all checkpoints for a new copy. Fails, as follow_mode_may_discard does, unless synod is
 * empty. */
bool follow_mode_start_over(struct control *c);
/* Marks the copy of every shard as incomplete. */
bool follow_mode_invalidate(struct control *c);
/* Begins a new run. Fails if another process has taken over. Sets *is_over and returns false
 * without an error if follow mode has ended. */
bool follow_mode_renew(struct control *c, bool *is_over);
/* Deletes all checkpoints and turns follow mode off. */
bool follow_mode_abandon(struct control *c);
/* Abandons the migration if it still has the run of `c`, synod is empty and no copy is complete.
 * Returns true if it did. */
bool follow_mode_abandon_unused(struct control *c);

/* The state of the progress line (report.c). Start with {0}. */
struct migrate_report {
    uint64_t printed_ms, printed_bytes; /* The time and the stream bytes of the last line. */
    uint64_t seen_bytes;                /* The stream bytes at the last call. */
    unsigned situation;
};

/* Prints the progress on standard output if a line is due. Call this several times a second. */
void migrate_report(struct migrate_report *report, struct round *r);

#endif
