/* A process that workers are born of. To start the program for each attempt takes 7 ms of a
 * processor, nearly all of it to link it, and a small job has more attempts than work. So one
 * process does that once, does nothing more, and forks.
 *
 * A worker that is born is a child of this process all the same (which becomes a subreaper:
 * PR_SET_CHILD_SUBREAPER), to be killed and waited for by it. The nursery starts with the first
 * birth, is started again if it is gone, and ends with its parent. */
#ifndef SYNOD_JOB_FORK_SERVER_H
#define SYNOD_JOB_FORK_SERVER_H

#include <stddef.h>
#include <sys/types.h>

struct fork_server;

/* program: calls nursery_main when started with this as its only argument. Borrowed. */
#define FORK_SERVER_ARGUMENT "job-nursery"
struct fork_server *fork_server_new(const char *program);
void fork_server_free(struct fork_server *n); /* NULL is fine. Workers live on */
/* A worker with these descriptors as WORKER_FD and WORKER_SPILL_FD (-1: none); both stay the
 * caller's. Any thread. Waits for it, a millisecond on the whole. Its pid, or -1: `error` says why.
 */
pid_t fork_server_spawn(struct fork_server *n, int socket_fd, int spill_fd, char *error,
                        size_t error_size);

/* The process, and then in each child the worker's. */
int fork_server_main(void);

#endif
