#include "job/restore_worker.h"

#include "base/mem.h"
#include "job/fork_server.h"
#include "job/worker.h"
#include "rdb/read.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PATIENCE_S = 20, TURNS = 1000 };

struct undumper {
    struct nursery *nursery;
    pthread_mutex_t mutex;
    pid_t pid; /* 0: none */
    int fd;
    unsigned turns;
};

struct undumper *undumper_new(struct nursery *n)
{
    struct undumper *u = mem_zalloc(sizeof *u);
    u->nursery = n;
    pthread_mutex_init(&u->mutex, NULL);
    return u;
}

static void end(struct undumper *u)
{
    if (!u->pid) return;
    (void)close(u->fd);
    (void)kill(u->pid, SIGKILL);
    while (waitpid(u->pid, NULL, 0) < 0 && errno == EINTR) continue;
    u->pid = 0;
}

void undumper_free(struct undumper *u)
{
    if (!u) return;
    end(u);
    pthread_mutex_destroy(&u->mutex);
    mem_free(u);
}

static bool begin(struct undumper *u)
{
    const struct timeval patience = {.tv_sec = PATIENCE_S};
    char error[WORKER_ERROR_MAX];
    int pair[2];
    if (u->pid && u->turns < TURNS) return true;
    end(u);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair)) return false;
    pid_t pid = nursery_birth(u->nursery, pair[1], -1, error, sizeof error);
    (void)close(pair[1]);
    bool good = pid > 0 &&
                setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0 &&
                setsockopt(pair[0], SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0;
    u->pid = pid > 0 ? pid : 0;
    u->fd = pair[0];
    u->turns = 0;
    if (!good && u->pid) end(u);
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

static bool receive_all(int fd, uint8_t *to, size_t size)
{
    while (size) {
        ssize_t n = recv(fd, to, size, 0);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        to += n;
        size -= (size_t)n;
    }
    return true;
}

/* Frames are as worker.h has them. */
static enum undumped converse(struct undumper *u, struct bytes payload, int64_t now_ms,
                              struct buf *out)
{
    struct buf head = {0};
    uint8_t answer[5];
    buf_u32(&head, (uint32_t)(1 + 8 + payload.size));
    buf_u8(&head, WORKER_UNDUMP);
    buf_u64(&head, (uint64_t)now_ms);
    bool sent = send_all(u->fd, buf_bytes(&head)) && send_all(u->fd, payload);
    buf_deinit(&head);
    if (!sent || !receive_all(u->fd, answer, sizeof answer)) return UNDUMP_E_PROCESS;
    struct reader r = reader_of(bytes_of(answer, sizeof answer));
    uint32_t size = reader_u32(&r);
    if (size == 0 || size > WORKER_FRAME_MAX) return UNDUMP_E_PROCESS;
    size_t from = out->size;
    if (!receive_all(u->fd, buf_reserve(out, size), size - 1)) return UNDUMP_E_PROCESS;
    out->size += size - 1;
    if (answer[4] == WORKER_OUT) return UNDUMPED;
    out->size = from;
    return UNDUMP_E_FORMAT;
}

/* One that ends over its first payload does so over this one; an older one may have been ended. */
static enum undumped with_process(struct undumper *u, struct bytes payload, int64_t now_ms,
                                  struct buf *out)
{
    for (;;) {
        if (!begin(u)) return UNDUMP_E_PROCESS;
        bool first = u->turns++ == 0;
        enum undumped result = converse(u, payload, now_ms, out);
        if (result != UNDUMP_E_PROCESS) return result;
        end(u);
        if (first) return UNDUMP_E_FORMAT;
    }
}

enum undumped undump(struct undumper *u, struct bytes payload, int64_t now_ms, struct buf *out)
{
    char error[RDB_ERROR_MAX];
    if (!u->nursery)
        return rdb_payload_commands(payload, now_ms, UNDUMP_MAX, out, error) ? UNDUMPED
                                                                             : UNDUMP_E_FORMAT;
    pthread_mutex_lock(&u->mutex);
    enum undumped result = with_process(u, payload, now_ms, out);
    pthread_mutex_unlock(&u->mutex);
    return result;
}
