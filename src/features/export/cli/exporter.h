/* Copies a database snapshot into a dump file. The snapshot is divided into splits (ranges of hash
 * slots), and several connections each read one split at a time from a node that has a replica of
 * it. If a node fails, the outstanding request is resent to the next replica. A value that is too
 * large for one reply arrives in parts, and the other connections do not write to the file until it
 * is complete. Single-threaded. */
#ifndef SYNOD_FEATURES_EXPORT_CLI_EXPORTER_H
#define SYNOD_FEATURES_EXPORT_CLI_EXPORTER_H

#include "cli/client.h"
#include "features/export/cli/dump_file.h"
#include "cli/options.h"
#include "redis/internal/db_snapshot_walk.h"

#define EXPORTER_READERS      6
#define EXPORTER_REPLICAS_MAX 8
/* The number of splits to request. Each costs at least two round trips. */
#define EXPORTER_SPLITS "16"

struct export_split {
    char range[16];
    char address[EXPORTER_REPLICAS_MAX]
                [OPTION_ADDRESS_MAX]; /* The nodes from which this hash slot range can be read. */
    unsigned addresses;
    uint16_t slot_lo, slot_hi;
    bool taken;
};

struct export_reader {
    struct export_split *split; /* NULL if this reader is idle. */
    struct client *client;
    unsigned replica; /* An index into split->address. */
    uint8_t selected; /* The database that is selected on the connection. */
    struct snapshot_walk walk;
    bool in_flight;
    uint64_t sent_ms, connect_at_ms;
};

struct exporter {
    struct dump_file file;
    enum rdb_target target;
    char snapshot[17];
    struct export_split *split;
    size_t splits, taken, done;
    uint32_t slots_done; /* In the splits that are done. */
    struct export_reader reader[EXPORTER_READERS];
    struct export_reader *file_owner; /* The reader that has partly written a value, or NULL. */
    bool write_failed;
    uint64_t progress_ms;
    char error[512]; /* The last error that caused a switch to another node. */
};

/* Loads the export's units of work from the reply of the SNAPSHOT SPLITS command: the hash slot
 * ranges that can be read in parallel, and the nodes that store each. Returns false if the reply is
 * malformed. */
bool exporter_splits(struct exporter *x, const struct client_reply *r);
/* Does one step of the export: each connection sends its next request or writes a received reply to
 * the dump file. Then waits up to 5 ms for replies, or until the cancellation descriptor stop_fd is
 * readable. Call it repeatedly until exporter_is_done returns true. Returns false after printing an
 * error. */
bool exporter_run(struct exporter *x, int stop_fd);
static inline bool exporter_is_done(const struct exporter *x)
{
    return x->done == x->splits;
}
/* Estimates how many of the SLOT_COUNT hash slots have been written. */
uint32_t exporter_progress(const struct exporter *x);
void exporter_deinit(struct exporter *x);

/* Runs `synod export` (cli/commands.h). */
int cmd_export(int argc, char **argv);

#endif
