#include "cli/server/audit_file.h"
#include "cli/clock.h"
#include "cli/server/log_limit.h"
#include "host/pool.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

constexpr uint32_t SYNC_PAUSE_MS = 100;

/* Any thread may call it. A pipe or a terminal gives EINVAL, because it has nothing to sync. */
void audit_file_sync(struct audit_file *a)
{
    uint64_t size = atomic_exchange(&a->unsynced_bytes, 0);
    if (!a->fd || fdatasync(a->fd) == 0 || errno == EINVAL) return;
    if (!atomic_fetch_add(&a->lost_bytes, size))
        a->log(nullptr, LOG_LEVEL_ERROR,
               "cannot sync the audit log, so audit records may be lost; check the disk of "
               "--audit-log");
}

static void *sync_forever(void *ctx)
{
    struct audit_file *a = ctx;
    for (;;) {
        if (sem_wait(&a->has_unsynced) != 0) continue;
        audit_file_sync(a);
        sleep_ms(SYNC_PAUSE_MS);
    }
    unreachable();
}

/* The node may be allowed to write the file, but not to read its directory. */
static void sync_directory_of(const char *path)
{
    char real[PATH_MAX];
    int fd = realpath(path, real) ? open(dirname(real), O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    if (fd < 0) return;
    (void)fsync(fd);
    close(fd);
}

bool audit_file_open(struct audit_file *a)
{
    int fd = open(a->options->audit_file, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return false;
    sync_directory_of(a->options->audit_file);
    if (a->fd) {
        audit_file_sync(a);
        bool is_replaced = dup3(fd, a->fd, O_CLOEXEC) >= 0;
        close(fd);
        return is_replaced;
    }
    pthread_t thread;
    a->fd = fd;
    sem_init(&a->has_unsynced, 0, 0);
    errno = -pool_start_thread(&thread, sync_forever, a);
    return !errno;
}

/* Returns false if the file is full, and no other one can be started. */
static bool make_room(struct audit_file *a)
{
    int result = log_limit_rotate(a->fd, a->options->audit_file, a->options->log_bytes_max);
    if (result <= 0) return !result;
    if (!audit_file_open(a)) return false;
    a->log(nullptr, LOG_LEVEL_WARN,
           "the audit log has reached half of --log-size, so it has replaced the file with the "
           "suffix " LOG_LIMIT_SUFFIX "; raise that option or rotate the log more often to keep "
           "all records");
    return true;
}

void audit_file_write(struct audit_file *a)
{
    size_t size = a->lines.size;
    if (!size) return;
    /* After a failure, end a partly written line. */
    bool fails = !make_room(a) || (a->fails && write(a->fd, "\n", 1) != 1) ||
                 write(a->fd, a->lines.data, size) != (ssize_t)size;
    if (fails)
        a->lost_bytes += size;
    else if (!atomic_fetch_add(&a->unsynced_bytes, size))
        sem_post(&a->has_unsynced);
    if (fails != a->fails)
        a->log(nullptr, fails ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO,
               fails ? "cannot write the audit log, so audit records are being lost; check the "
                       "free space and the permissions of the directory of --audit-log"
                     : "writing to the audit log has resumed");
    a->fails = fails;
    buf_deinit(&a->lines);
}
