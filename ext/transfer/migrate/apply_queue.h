/* The commands of a replication stream that are not yet committed in synod.
 *
 * The queue commits a prefix of its commands as one batch. A batch ends with a source transaction,
 * unless synod cannot run that transaction as one. When synod rejects a command, the queue lists
 * the command's keys as stale and sends the batch again without it. Not thread-safe. */
#ifndef SYNOD_TRANSFER_MIGRATE_APPLY_QUEUE_H
#define SYNOD_TRANSFER_MIGRATE_APPLY_QUEUE_H

#include "ext/transfer/migrate/batch_sender.h"
#include "redis/protocol/resp.h"
#include "redis/command/command.h"

enum apply_action {
    APPLY_NOTHING, /* Only the position advances. */
    APPLY_WRITE,
    APPLY_SKIP, /* The command is not sent, and its keys become stale. */
    APPLY_PUBLISH,
    APPLY_FLUSH,
    APPLY_FLUSH_BY_SCAN, /* The keys are deleted page by page, which is not atomic. */
    APPLY_SWAPDB,
    APPLY_FUNCTION,
    APPLY_INDEX, /* A failure is only reported, because the promotion compares the indexes. */
    /* In the last three, the command's first argument is a key that was fetched again. */
    APPLY_INSTALL,   /* The command stores the fetched value, so the key is no longer stale. */
    APPLY_INSTALLED, /* The value is already stored, and the command is not sent. */
    APPLY_REFUSED    /* synod cannot store the value, and the command is not sent. */
};

struct apply_item {
    enum apply_action action;
    uint64_t database; /* The database in which the command runs. */
    /* The stream's replication offset and selected database after the command. */
    int64_t offset;
    uint64_t selected;
    bool ends_transaction; /* The stream is outside MULTI after the command. */
    size_t at, size;       /* Set by the queue: the command's place in `requests`. */
};

struct apply_queue {
    struct batch_sender sender;
    struct buf items;    /* struct apply_item */
    struct buf requests; /* The items' commands, in RESP. */
    size_t complete;     /* The number of items up to the end of the last source transaction. */
    struct resp_args parsed;
    char cause[STALE_KEYS_CAUSE_MAX]; /* The latest failure that is not yet in a checkpoint. */
    uint64_t warned_ms, unwarned;     /* Limits the rate of warnings about failures. */
    uint64_t failed_indexes;
    bool refused; /* Set whenever a key is refused. The caller clears it. */
};

void apply_queue_init(struct apply_queue *q, const struct applier_options *options);
void apply_queue_deinit(struct apply_queue *q);

/* Adds an item, and commits if a batch is full. `a` is copied, and is NULL for APPLY_NOTHING. */
void apply_queue_add(struct apply_queue *q, struct apply_item item, const struct cmd_args *a);
/* Commits all complete source transactions. Returns false if the sender has ended. */
bool apply_queue_commit(struct apply_queue *q);
/* Records and reports why the command `a` cannot be applied. */
void apply_queue_note_failure(struct apply_queue *q, const struct cmd_args *a, struct bytes cause);

#endif
