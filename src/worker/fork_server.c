#include "worker/fork_server.h"
#include "base/mem.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <linux/close_range.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { CONTROL_FD = 3, TIMEOUT_S = 10, NAME_BYTES = 16 };

struct fork_server {
    const char *program;
    pthread_mutex_t mutex;
    pid_t pid; /* 0 if the server is not running. */
    int fd;
};

/* Control-message buffer of a spawn request. The request is the name of a kind of worker, with the
 * descriptors attached. The reply is the worker's pid or a negative errno. */
union control {
    char space[CMSG_SPACE(2 * sizeof(int))];
    struct cmsghdr align;
};

/* ---- parent side ---- */

struct fork_server *fork_server_new(const char *program)
{
    struct fork_server *n = mem_zalloc(sizeof *n);
    *n = (struct fork_server){.program = program, .fd = -1};
    pthread_mutex_init(&n->mutex, NULL);
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0);
    return n;
}

static void server_stop(struct fork_server *n)
{
    if (!n->pid) return;
    /* Closing first would begin a normal exit, in which LeakSanitizer starts another process. */
    (void)kill(n->pid, SIGKILL);
    (void)close(n->fd);
    while (waitpid(n->pid, NULL, 0) < 0 && errno == EINTR) continue;
    n->pid = 0;
}

void fork_server_free(struct fork_server *n)
{
    if (!n) return;
    server_stop(n);
    pthread_mutex_destroy(&n->mutex);
    mem_free(n);
}

static int spawn(struct fork_server *n, int fd)
{
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t none, all;
    char *argv[] = {(char *)n->program, FORK_SERVER_ARGUMENT, NULL}, *environment[] = {NULL};
    (void)sigemptyset(&none);
    (void)sigfillset(&all);
    (void)posix_spawn_file_actions_init(&actions);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    (void)posix_spawnattr_setsigdefault(&attributes, &all);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
    int bad = posix_spawn_file_actions_addopen(&actions, 0, "/dev/null", O_RDWR, 0);
    if (!bad) bad = posix_spawn_file_actions_adddup2(&actions, 0, 1);
    if (!bad) bad = posix_spawn_file_actions_adddup2(&actions, fd, CONTROL_FD);
    if (!bad) bad = posix_spawn(&n->pid, n->program, &actions, &attributes, argv, environment);
    (void)posix_spawn_file_actions_destroy(&actions);
    (void)posix_spawnattr_destroy(&attributes);
    return bad;
}

static int server_start(struct fork_server *n)
{
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    int pair[2];
    if (n->pid) return 0;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair)) return errno;
    /* Move the descriptor above the numbers that the child uses, so that no dup2() overwrites
     * it. */
    int child = fcntl(pair[1], F_DUPFD_CLOEXEC, 16), bad = child < 0 ? errno : 0;
    if (!bad && setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout)) bad = errno;
    if (!bad) bad = spawn(n, child);
    (void)close(pair[1]);
    if (child >= 0) (void)close(child);
    if (bad) {
        n->pid = 0;
        (void)close(pair[0]);
    } else {
        n->fd = pair[0];
    }
    return bad;
}

/* Sends a spawn request. Returns the pid, a negative errno, or 0 if the server has died or timed
 * out. */
static pid_t request_spawn(struct fork_server *n, const char *kind, int socket_fd, int spill_fd)
{
    union control control = {{0}};
    char name[NAME_BYTES] = "";
    struct iovec one = {.iov_base = name, .iov_len = sizeof name};
    size_t size = (spill_fd >= 0 ? 2 : 1) * sizeof(int);
    struct msghdr message = {.msg_iov = &one,
                             .msg_iovlen = 1,
                             .msg_control = control.space,
                             .msg_controllen = CMSG_SPACE(size)};
    struct cmsghdr *head = CMSG_FIRSTHDR(&message);
    int32_t pid;
    *head = (struct cmsghdr){
        .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS, .cmsg_len = CMSG_LEN(size)};
    memcpy(CMSG_DATA(head), (int[]){socket_fd, spill_fd}, size);
    (void)snprintf(name, sizeof name, "%s", kind);
    if (sendmsg(n->fd, &message, MSG_NOSIGNAL) != sizeof name) return 0;
    ssize_t got;
    while ((got = recv(n->fd, &pid, sizeof pid, MSG_WAITALL)) < 0 && errno == EINTR) continue;
    return got == sizeof pid ? pid : 0;
}

pid_t fork_server_spawn(struct fork_server *n, const struct worker_kind *kind, int socket_fd,
                        int spill_fd, char *error, size_t error_size)
{
    pid_t pid = 0;
    int bad = 0;
    pthread_mutex_lock(&n->mutex);
    for (int attempt = 0; attempt < 2 && pid == 0 && !bad; attempt++) {
        bad = server_start(n);
        if (!bad) pid = request_spawn(n, kind->name, socket_fd, spill_fd);
        if (!bad && pid == 0) server_stop(n);
    }
    pthread_mutex_unlock(&n->mutex);
    if (pid > 0) return pid;
    (void)snprintf(
        error, error_size,
        "cannot start a worker process from %s (%s); check the node's process and memory limits",
        n->program,
        bad       ? strerror(bad)
        : pid < 0 ? strerror(-pid)
                  : "the fork server exited or timed out");
    return -1;
}

/* ---- server process ---- */

struct spawn_request {
    char kind[NAME_BYTES];
    int fd[2]; /* The socket and the spill file; -1 if absent. */
};

/* Receives a spawn request. Returns false if the parent has closed the socket. */
static bool receive(struct spawn_request *b)
{
    union control control;
    struct iovec one = {.iov_base = b->kind, .iov_len = sizeof b->kind};
    struct msghdr message = {.msg_iov = &one,
                             .msg_iovlen = 1,
                             .msg_control = control.space,
                             .msg_controllen = sizeof control.space};
    ssize_t got;
    while ((got = recvmsg(CONTROL_FD, &message, MSG_CMSG_CLOEXEC)) < 0 && errno == EINTR) continue;
    struct cmsghdr *head = got == sizeof b->kind ? CMSG_FIRSTHDR(&message) : NULL;
    if (!head || head->cmsg_type != SCM_RIGHTS) return false;
    b->fd[0] = b->fd[1] = -1;
    memcpy(b->fd, CMSG_DATA(head), head->cmsg_len - CMSG_LEN(0));
    return true;
}

/* Moves the descriptors to the numbers that a worker expects, and runs the worker. */
static int run_worker(const struct spawn_request *b)
{
    int socket_fd = fcntl(b->fd[0], F_DUPFD_CLOEXEC, 16);
    int spill_fd = b->fd[1] < 0 ? -1 : fcntl(b->fd[1], F_DUPFD_CLOEXEC, 16);
    if (socket_fd < 0 || dup2(socket_fd, WORKER_FD) < 0) return 1;
    if (spill_fd < 0)
        (void)close(WORKER_SPILL_FD);
    else if (dup2(spill_fd, WORKER_SPILL_FD) < 0)
        return 1;
    (void)close_range(WORKER_SPILL_FD + 1, ~0u, 0);
    (void)prctl(PR_SET_NAME, "job-worker");
    /* Otherwise the C library would open a time zone file, which the sandbox forbids. */
    (void)setenv("TZ", "UTC0", 1);
    tzset();
    EXTENSION_FOR_EACH (worker_kinds, kind)
        if (strncmp(kind->name, b->kind, sizeof b->kind) == 0) return kind->run();
    return 1;
}

/* Forks the worker from an intermediate child that exits at once, so that the worker is reparented
 * to the node. `pid` points to memory shared with the intermediate child. */
static int32_t double_fork(const struct spawn_request *b, volatile int32_t *pid)
{
    *pid = -ECHILD;
    pid_t intermediate = fork();
    if (intermediate < 0) return -errno;
    if (intermediate == 0) {
        pid_t worker = fork();
        if (worker == 0) _exit(run_worker(b));
        *pid = worker < 0 ? -errno : worker;
        _exit(0);
    }
    while (waitpid(intermediate, NULL, 0) < 0 && errno == EINTR) continue;
    return *pid;
}

int fork_server_main(void)
{
    struct spawn_request b;
    (void)prctl(PR_SET_NAME, FORK_SERVER_ARGUMENT);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)close_range(CONTROL_FD + 1, ~0u, 0);
    volatile int32_t *pid =
        mmap(NULL, sizeof *pid, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (pid == MAP_FAILED) return 1;
    EXTENSION_FOR_EACH (worker_kinds, kind)
        if (kind->prepare) kind->prepare();
    while (receive(&b)) {
        int32_t result = double_fork(&b, pid);
        for (int i = 0; i < 2; i++)
            if (b.fd[i] >= 0) (void)close(b.fd[i]);
        if (send(CONTROL_FD, &result, sizeof result, MSG_NOSIGNAL) != sizeof result) break;
    }
    return 0;
}
