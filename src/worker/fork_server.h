/* The fork server is a helper process that creates worker processes, such as those of jobs.
 * Executing the program anew costs 7 ms of CPU time, nearly all for dynamic linking, which is more
 * than the tasks of a small job need. The server pays that cost once and then only forks.
 *
 * Each worker is reparented to the calling process, which becomes a subreaper
 * (PR_SET_CHILD_SUBREAPER), so the caller kills and reaps its workers itself. The server starts on
 * the first spawn request, is restarted if it has died, and exits with its parent. Spawn requests
 * are thread-safe. */
#ifndef SYNOD_WORKER_FORK_SERVER_H
#define SYNOD_WORKER_FORK_SERVER_H

#include "base/extension.h"

#include <stddef.h>
#include <sys/types.h>

struct fork_server;

/* The only descriptors that a worker inherits, beside the standard streams. */
#define WORKER_FD       3
#define WORKER_SPILL_FD 4

/* The code of one kind of worker. */
struct worker_kind {
    const char *name;      /* at most 15 bytes */
    void (*prepare)(void); /* runs once in the fork server; may be NULL */
    int (*run)(void);      /* returns the exit status */
};
EXTENSION_LIST(worker_kinds, struct worker_kind);

/* The command-line argument that starts the executable as the fork server (the helper process that
 * forks job workers). Given only this argument, the program must call fork_server_main(). */
#define FORK_SERVER_ARGUMENT "job-nursery"
/* Creates a handle for the fork server (the helper process that forks job workers), without
 * starting that process yet. `program` is the path of the executable, borrowed until
 * fork_server_free(). */
struct fork_server *fork_server_new(const char *program);
/* Kills the fork server process and frees its handle. The worker processes that it forked keep
 * running. Accepts NULL. */
void fork_server_free(struct fork_server *n);
/* Starts a worker process that inherits `socket_fd` as WORKER_FD and `spill_fd` (-1 for none) as
 * WORKER_SPILL_FD. The caller still owns both descriptors. `kind` must be in the list worker_kinds
 * of both programs. Thread-safe; typically blocks for about 1 ms. Returns the worker's pid, or -1
 * with a message in `error`. */
pid_t fork_server_spawn(struct fork_server *n, const struct worker_kind *kind, int socket_fd,
                        int spill_fd, char *error, size_t error_size);

/* Entry point of the fork server process. Serves spawn requests until the parent closes the socket,
 * and runs the requested kind of worker in each child. Returns the exit status. */
int fork_server_main(void);

#endif
