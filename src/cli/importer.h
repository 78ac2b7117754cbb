/* Writes the keys of a dump into a cluster. Thousands of keys are in flight at once over
 * connections to all nodes, and the import survives node failures. Single-threaded.
 *
 * A key is written in one or more steps, each a single command or a transaction. Only one step of a
 * key is in flight at a time. If a reply is lost, the step is resent to another node. That is safe
 * because the step is either naturally idempotent (such as SADD) or carries an IDEMPOTENT token.
 *
 * Clients may use the cluster meanwhile. Each key appears whole or not at all, and without
 * `replace` only if it is absent at that moment. A string is written by one SET. Any other value is
 * built in a *staging key*, which is then renamed. A staging key that a killed importer leaves
 * behind expires after ten minutes. */
#ifndef SYNOD_CLI_IMPORTER_H
#define SYNOD_CLI_IMPORTER_H

#include "cli/options.h"
#include "rdb/read.h"
#include "redis/protocol/failure.h"

#define IMPORTER_ADDRESSES_MAX  16
#define IMPORTER_STAGING_PREFIX "synod-import:"

struct importer;

struct importer_counts {
    uint64_t written[RDB_KINDS];
    uint64_t existing; /* Keys that already existed and were not changed. */
    uint64_t
        rejected; /* Keys with a step that failed permanently; `error` has the latest failure. */
    uint64_t rejected_indexes; /* The importer prints a line for each. */
    uint64_t uncertain; /* Steps that were resent although the first attempt may still succeed. */
    uint64_t bytes;     /* Bytes of completed requests. */
    char error[512];
    enum error_code code; /* The code of the error that rejected the latest key. */
};

/* Creates an importer for the cluster of the node at `address`, and sets *databases to its
 * number of databases. With `replace`, existing keys are overwritten. Returns NULL after printing
 * an error. */
struct importer *importer_open(const char *address, bool replace, uint64_t *databases);
void importer_free(struct importer *i);
/* Declares that none of the keys exists, which makes small collections cheaper to write. Call it
 * with importer_attach, before importer_take. */
void importer_assume_absent(struct importer *i);
/* Makes the importer write as part of the live migration with this run number (SYNOD FOLLOW
 * ATTACH). No client can write then, so keys grow under their own names. The importer must have
 * `replace`. Call it before importer_take. */
void importer_attach(struct importer *i, int64_t run);
/* Makes the importer only check which keys exist, and count the others as written. It must not have
 * `replace`. Call it before importer_take. */
void importer_dry_run(struct importer *i);
/* Makes importer_run and importer_take call `each` for every key that is skipped because it
 * exists. */
void importer_on_existing(struct importer *i,
                          void (*each)(void *ctx, uint64_t database, struct bytes key), void *ctx);

/* Queues the next item read from the dump file for sending to the cluster. An item is a command
 * that recreates data, or a marker for the end of one key's commands (rdb/read.h). The command's
 * database number must exist in the cluster. */
void importer_take(struct importer *i, const struct rdb_command *c);
/* Ends the current key, if there is one, whose remaining commands cannot be imported. The part that
 * was written is deleted again, and the key is not counted. */
void importer_discard(struct importer *i);
/* Returns true if the importer's queue of commands to send is full. The caller must then run the
 * importer (importer_run) before adding more commands. */
bool importer_is_full(const struct importer *i);
/* Returns the size of the queued requests, for a caller that needs a lower limit. */
size_t importer_queued_bytes(const struct importer *i);
/* Returns true if the importer has no work left: no key is waiting to be sent or waiting for a
 * reply. */
bool importer_is_idle(const struct importer *i);
/* Sends the importer's queued writes to the cluster and handles their replies, waiting up to 5 ms.
 * The wait also ends when `fd` is readable (-1 for none). Returns false if no write has received a
 * reply for a minute. */
bool importer_run(struct importer *i, int fd);
const struct importer_counts *importer_counts(const struct importer *i);
/* Returns the number of keys that were written, without function libraries and indexes. */
uint64_t importer_keys_written(const struct importer_counts *c);
/* Prints a line about an index on standard error. An empty name stands for all indexes. */
void importer_report_index(struct bytes name, const char *text);
/* Prints a summary such as "imported 3 keys in 0.1 s: 3 strings" on standard output. */
void importer_print(const struct importer *i, const char *verb, uint64_t elapsed_ms);

#endif
