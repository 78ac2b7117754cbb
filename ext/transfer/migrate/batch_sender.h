/* The applier's connection to synod. It commits commands together with the source's checkpoint, and
 * always finds out whether they took effect.
 *
 * After a lost reply, the sender advances the checkpoint once more, without commands. Both
 * transactions expect the same old checkpoint, so exactly one of them commits, even if the first is
 * still on its way. Calls block, and retry for as long as synod is unavailable. */
#ifndef SYNOD_TRANSFER_MIGRATE_BATCH_SENDER_H
#define SYNOD_TRANSFER_MIGRATE_BATCH_SENDER_H

#include "ext/transfer/migrate/applier.h"
#include "cli/retry_client.h"

struct batch_sender {
    struct applier_options options;
    struct retry_client nodes;
    uint64_t databases;    /* The number of databases in synod, or 0 if not yet known. */
    uint64_t database;     /* The connection's selected database. */
    struct buf checkpoint; /* The committed checkpoint, and the position in it. */
    struct applier_position position;
    enum applier_result result; /* Nothing is sent any more once this is not APPLIER_OK. */
    char error[SOURCE_ERROR_MAX];
    uint64_t stalled_ms, warned_ms; /* The start of an outage, or 0, and its latest warning. */
};

/* Only BATCH_COMMITTED means that anything took effect. Otherwise `error` has the cause. */
enum batch_outcome {
    BATCH_COMMITTED,
    BATCH_COMMANDS_FAILED, /* The batch's callback has received the commands that failed. */
    BATCH_REJECTED,        /* synod cannot run the batch, usually because of its size. */
    BATCH_BUSY,            /* synod cannot run the batch now. */
    BATCH_LOST,            /* The reply was lost. */
    BATCH_ENDED            /* See `result`. */
};

struct batch {
    struct bytes commands; /* Requests in RESP, which start and end in database 0. */
    uint32_t count;
    const struct applier_position *position; /* The position after the commands. */
    void (*failed)(void *ctx, uint32_t index, struct bytes error); /* May be NULL. */
    void *ctx;
};

void batch_sender_init(struct batch_sender *s, const struct applier_options *options);
void batch_sender_deinit(struct batch_sender *s);

/* Makes one attempt to commit the batch. Pauses before it returns BATCH_BUSY. */
enum batch_outcome batch_sender_commit(struct batch_sender *s, const struct batch *batch);
/* Returns the number of databases in synod, or 0 if the sender has ended. No other database may be
 * selected, because a node then closes the connection. */
uint64_t batch_sender_databases(struct batch_sender *s);
/* Runs a command that may safely run twice, outside a transaction. Returns its reply, which may be
 * a permanent error and is valid until the next call, or NULL if the sender has ended. */
const struct client_reply *batch_sender_call(struct batch_sender *s, uint64_t database, size_t argc,
                                             const struct bytes *argv);

/* Sets `result` and `error`, unless the sender has already ended. */
void batch_sender_end(struct batch_sender *s, enum applier_result result, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Passes a warning to options.report. */
void batch_sender_warn(const struct batch_sender *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
