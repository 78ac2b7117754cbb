/* A request is size:4, and that many bytes: the options and a payload. The reply is size:4, whether
 * the payload is valid:1, and `size` bytes of commands. */
#include "worker/restore_worker.h"

#include "base/mem.h"
#include "worker/fork_server.h"
#include "worker/worker_sandbox.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TIMEOUT_S = 20, PAYLOADS_MAX = 1000, ERROR_BYTES = 512 };
#define REPLY_BYTES_MAX (68u << 20)

struct restore_worker {
    struct fork_server *fork_server;
    pthread_mutex_t mutex;
    pid_t pid; /* 0 if no worker process is running. */
    int fd;
    unsigned payloads;
};

static bool receive_all(int fd, uint8_t *to, size_t size)
{
    while (size) {
        ssize_t n = read(fd, to, size);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        to += n;
        size -= (size_t)n;
    }
    return true;
}

/* ---- the worker process ---- */

/* The sandbox forbids send(). */
static bool write_all(struct bytes s)
{
    while (s.size) {
        ssize_t n = write(WORKER_FD, s.data, s.size);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        s = bytes_of(s.data + n, s.size - (size_t)n);
    }
    return true;
}

/* Returns false if the parent has closed the socket. */
static bool answer_request(bool is_confined)
{
    SCOPED_BUF request = {0}, head = {0}, commands = {0};
    char error[RDB_ERROR_MAX];
    uint8_t prefix[4];
    if (!receive_all(WORKER_FD, prefix, sizeof prefix)) return false;
    uint32_t size = reader_u32((struct reader[]){reader_of(bytes_of(prefix, sizeof prefix))});
    if (!receive_all(WORKER_FD, buf_reserve(&request, size), size)) return false;
    struct reader r = reader_of(bytes_of(request.data, size));
    struct rdb_options options = {.now_ms = (int64_t)reader_u64(&r)};
    options.exact_streams = reader_u8(&r);
    struct bytes dump = reader_take(&r, reader_remaining(&r));
    bool is_valid =
        is_confined && rdb_payload_check(dump) &&
        rdb_payload_commands(dump, options, RESTORE_WORKER_OUTPUT_MAX, &commands, error);
    if (!is_valid) buf_clear(&commands);
    buf_u32(&head, (uint32_t)commands.size);
    buf_u8(&head, is_valid);
    return write_all(buf_bytes(&head)) && write_all(buf_bytes(&commands));
}

/* A worker that cannot enter its sandbox parses nothing, and rejects every payload. */
static int run_parser(void)
{
    static const struct worker_limits limits = {.memory = 1u << 30, .cpu_ms = 600 * 1000};
    const char *step;
    uint8_t first;
    /* Once a request arrives, the process has been reparented to the node (fork_server.h). */
    if (recv(WORKER_FD, &first, 1, MSG_PEEK) != 1) return 1;
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    bool is_confined = worker_sandbox(&limits, &step);
    while (answer_request(is_confined)) continue;
    return 0;
}

static const struct worker_kind parser = {"restore", NULL, run_parser};
EXTENSION_ADD(worker_kinds, parser);

/* ---- the node's side ---- */

struct restore_worker *restore_worker_new(struct fork_server *n)
{
    struct restore_worker *u = mem_zalloc(sizeof *u);
    u->fork_server = n;
    pthread_mutex_init(&u->mutex, NULL);
    return u;
}

static void process_stop(struct restore_worker *u)
{
    if (!u->pid) return;
    (void)close(u->fd);
    (void)kill(u->pid, SIGKILL);
    while (waitpid(u->pid, NULL, 0) < 0 && errno == EINTR) continue;
    u->pid = 0;
}

void restore_worker_free(struct restore_worker *u)
{
    if (!u) return;
    process_stop(u);
    pthread_mutex_destroy(&u->mutex);
    mem_free(u);
}

static bool process_start(struct restore_worker *u)
{
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    char error[ERROR_BYTES];
    int pair[2];
    if (u->pid && u->payloads < PAYLOADS_MAX) return true;
    process_stop(u);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair)) return false;
    pid_t pid = fork_server_spawn(u->fork_server, &parser, pair[1], -1, error, sizeof error);
    (void)close(pair[1]);
    bool good = pid > 0 &&
                setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
                setsockopt(pair[0], SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0;
    u->pid = pid > 0 ? pid : 0;
    u->fd = pair[0];
    u->payloads = 0;
    if (!good && u->pid) process_stop(u);
    if (pid <= 0) (void)close(pair[0]);
    return good;
}

static bool send_all(int fd, struct bytes s)
{
    while (s.size) {
        ssize_t n = send(fd, s.data, s.size, MSG_NOSIGNAL);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        s = bytes_of(s.data + n, s.size - (size_t)n);
    }
    return true;
}

static enum restore_worker_result exchange(struct restore_worker *u, struct bytes payload,
                                           struct rdb_options options, struct buf *out)
{
    SCOPED_BUF head = {0};
    uint8_t reply[5];
    buf_u32(&head, (uint32_t)(8 + 1 + payload.size));
    buf_u64(&head, (uint64_t)options.now_ms);
    buf_u8(&head, options.exact_streams);
    if (!send_all(u->fd, buf_bytes(&head)) || !send_all(u->fd, payload) ||
        !receive_all(u->fd, reply, sizeof reply))
        return RESTORE_WORKER_E_PROCESS;
    struct reader r = reader_of(bytes_of(reply, sizeof reply));
    uint32_t size = reader_u32(&r);
    if (size > REPLY_BYTES_MAX || !receive_all(u->fd, buf_reserve(out, size), size))
        return RESTORE_WORKER_E_PROCESS;
    if (!reader_u8(&r)) return RESTORE_WORKER_E_FORMAT;
    out->size += size;
    return RESTORE_WORKER_OK;
}

/* If a fresh process dies on its first payload, the payload is the cause. An older process may have
 * died for another reason, so the payload is retried in a fresh one. */
static enum restore_worker_result parse_in_process(struct restore_worker *u, struct bytes payload,
                                                   struct rdb_options options, struct buf *out)
{
    for (;;) {
        if (!process_start(u)) return RESTORE_WORKER_E_PROCESS;
        bool first = u->payloads++ == 0;
        errno = 0;
        enum restore_worker_result result = exchange(u, payload, options, out);
        if (result != RESTORE_WORKER_E_PROCESS) return result;
        bool timed_out = errno == EAGAIN; /* a worker has idle priority, so it can starve */
        process_stop(u);
        if (timed_out) return RESTORE_WORKER_E_PROCESS;
        if (first) return RESTORE_WORKER_E_FORMAT;
    }
}

enum restore_worker_result restore_worker_parse(struct restore_worker *u, struct bytes payload,
                                                struct rdb_options options, struct buf *out)
{
    char error[RDB_ERROR_MAX];
    if (!u->fork_server)
        return rdb_payload_commands(payload, options, RESTORE_WORKER_OUTPUT_MAX, out, error)
                   ? RESTORE_WORKER_OK
                   : RESTORE_WORKER_E_FORMAT;
    pthread_mutex_lock(&u->mutex);
    enum restore_worker_result result = parse_in_process(u, payload, options, out);
    pthread_mutex_unlock(&u->mutex);
    return result;
}
