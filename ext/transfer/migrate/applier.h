/* Applies the replication stream of one source (a server, or one shard of a cluster) to synod.
 *
 * The applier sends the commands in large transactions, each of which also advances the source's
 * checkpoint, so every command takes effect exactly once. A source transaction is split only if
 * synod cannot run it as one. A command that cannot be applied puts its keys on the list of stale
 * keys, and the applier fetches them from the source again. See ext/transfer/migration.md.
 *
 * Threading: one thread per applier. Calls block, and retry for as long as synod is unavailable. */
#ifndef SYNOD_TRANSFER_MIGRATE_APPLIER_H
#define SYNOD_TRANSFER_MIGRATE_APPLIER_H

#include "ext/transfer/migrate/source.h"
#include "ext/transfer/migrate/stale_keys.h"

/* The applier's part of a checkpoint. After a full copy, it has the offset from +FULLRESYNC, the
 * database 0, and the keys of the dump that synod refused. */
struct applier_position {
    int64_t offset;    /* All stream bytes up to this replication offset are applied. */
    uint64_t database; /* The database that the stream has selected there. */
    struct stale_keys stale;
};

enum applier_server { APPLIER_SERVER_UNKNOWN, APPLIER_SERVER_VALKEY, APPLIER_SERVER_OTHER };

struct applier_options {
    const char *at;          /* The address of a node of synod. */
    int64_t run;             /* The reply of SYNOD FOLLOW START. */
    const char *name;        /* The name of the source's checkpoint. */
    struct bytes checkpoint; /* The checkpoint that synod has now. The applier copies it. */
    const struct applier_position *position; /* The position in that checkpoint; also copied. */
    const struct source
        *source;                /* NULL if the stream comes from a file. Stale keys then stay so. */
    enum applier_server server; /* If this is unknown, the source is queried when necessary. */
    /* For a shard of a cluster, whether it has each of the SOURCE_SLOTS slots. Otherwise NULL. */
    const bool *slots;

    /* Appends the checkpoint for `position`. The result must differ from all earlier ones. */
    void (*encode)(void *ctx, const struct applier_position *position, struct buf *out);
    void (*report)(void *ctx, const char *line); /* Receives a warning for the operator. */
    bool (*should_stop)(void *ctx);              /* Is polled between retries. */
    void *ctx;
};

/* After any result but APPLIER_OK, applier_error() has the cause and the applier must be freed. */
enum applier_result {
    APPLIER_OK,
    APPLIER_STOPPED,       /* should_stop() returned true. */
    APPLIER_NOT_FOLLOWING, /* Follow mode has ended, as after --promote. */
    APPLIER_FENCED,        /* Another process has changed the checkpoint. */
    /* This source needs a new full copy, because its stream is malformed or has a command on the
     * whole key space that synod cannot run. */
    APPLIER_NEEDS_COPY,
    /* Slots have moved inside the source cluster. Every shard needs a new full copy, once the
     * resharding has ended. */
    APPLIER_SLOTS_MOVED,
    APPLIER_FAILED /* The operator must act, for example to correct the permissions. */
};

struct applier;

/* Creates an applier that expects the stream byte after position->offset. The pointers in *options
 * must outlive the applier, unless they are copied. Connects on first use. */
struct applier *applier_new(const struct applier_options *options);
void applier_free(struct applier *a); /* Accepts NULL. Discards what is not committed. */

/* Sets the master's address, from which stale keys are fetched, and its replication id. Call this
 * before feeding any byte that a new master has sent. */
void applier_set_master(struct applier *a, const char *address, const char *replication_id);
/* Takes the next bytes of the stream, which may end anywhere, and commits each full batch. */
enum applier_result applier_feed(struct applier *a, struct bytes stream);
/* Commits all complete source transactions, and fetches stale keys. Call this whenever the spool is
 * drained, and about every 100 ms while the stream is idle. */
enum applier_result applier_commit(struct applier *a);

/* Returns the position that synod has committed. The stream is needed only from there on. */
const struct applier_position *applier_position(const struct applier *a);
/* Returns the checkpoint of that position. */
struct bytes applier_checkpoint(const struct applier *a);
/* Returns an offset after which the commands that were fed change no data, as PING does not. */
int64_t applier_written_offset(const struct applier *a);
/* Returns the number of commands on indexes that failed. Each has caused a warning. */
uint64_t applier_failed_indexes(const struct applier *a);
const char *applier_error(const struct applier *a);

#endif
