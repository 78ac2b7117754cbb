/* The file of the audit log. The event loop writes the lines of each iteration, and a thread syncs
 * them to disk, so that a slow disk delays no client. That thread starts a sync as soon as there
 * are new lines, but pauses for 100 ms after each.
 *
 * Threading: call these functions from the event loop's thread. {0} is a closed file. */
#ifndef SYNOD_CLI_SERVER_AUDIT_FILE_H
#define SYNOD_CLI_SERVER_AUDIT_FILE_H

#include "cli/server/config.h"
#include "node/node.h"

#include <semaphore.h>

struct audit_file {
    const struct server_options *options;
    log_line_fn *log;
    struct buf lines; /* append to it, and call audit_file_write */
    int fd;           /* keeps its number when the file is reopened */
    bool fails;
    sem_t has_unsynced;
    _Atomic uint64_t unsynced_bytes;
    _Atomic uint64_t lost_bytes; /* of failed writes and syncs */
};

/* Opens or reopens the file of --audit-log. Set `options` and `log` first. Returns false and sets
 * errno on failure, and then keeps any former file. *a must live until the process exits. */
[[nodiscard]] bool audit_file_open(struct audit_file *a);
/* Writes a->lines, and starts a new file if this one is full. */
void audit_file_write(struct audit_file *a);
/* Blocks until all written lines are on disk. Does nothing if the file is closed. */
void audit_file_sync(struct audit_file *a);

#endif
