#include "cli/server/quarantine.h"
#include "node/node.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define IDENTITY          "identity"
#define QUARANTINE_PREFIX "aside-"

static bool stays_in_place(const char *name)
{
    return name[0] == '.' || strcmp(name, IDENTITY) == 0 || strcmp(name, "LOCK") == 0 ||
           strncmp(name, QUARANTINE_PREFIX, strlen(QUARANTINE_PREFIX)) == 0;
}

/* Moves the node's files between two directories. Returns 0 or a negative errno. */
static int move_all(int from, int to)
{
    int copy = dup(from), failed = 0;
    DIR *d = copy < 0 ? NULL : fdopendir(copy);
    if (!d) return -errno;
    rewinddir(d);
    for (const struct dirent *e; !failed && (errno = 0, e = readdir(d));)
        if (!stays_in_place(e->d_name) && renameat(from, e->d_name, to, e->d_name) != 0)
            failed = -errno;
    closedir(d);
    return failed;
}

/* Copies the identity file, so that the quarantined data is a complete data directory that an
 * operator can inspect. */
static int copy_identity(int from, int to)
{
    static char bytes[1 << 16];
    int in = openat(from, IDENTITY, O_RDONLY | O_CLOEXEC),
        out = openat(to, IDENTITY, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ssize_t size = in < 0 ? -1 : read(in, bytes, sizeof bytes);
    bool good = out >= 0 && size >= 0 && write(out, bytes, (size_t)size) == size && !fsync(out);
    int failed = good ? 0 : -errno;
    if (in >= 0) close(in);
    if (out >= 0) close(out);
    return failed;
}

static int move_to_quarantine(const char *dir, const char *name)
{
    int from = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), to = -1, failed = 0;
    if (from < 0) return -errno;
    if (mkdirat(from, name, 0700) != 0 && errno != EEXIST) failed = -errno;
    if (!failed) to = openat(from, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (!failed && to < 0) failed = -errno;
    if (!failed) failed = copy_identity(from, to);
    if (!failed) failed = move_all(from, to);
    if (!failed && (fsync(to) != 0 || fsync(from) != 0)) failed = -errno;
    if (to >= 0) close(to);
    close(from);
    return failed;
}

bool quarantine_if_rolled_back(struct io *io, const char *dir, log_line_fn *log, char *error,
                               size_t error_size)
{
    char name[64], line[1024];
    uint64_t disk = node_rolled_back_disk_id(io);
    if (!disk) return true;
    snprintf(name, sizeof name, QUARANTINE_PREFIX "%016llx", (unsigned long long)disk);
    int failed = move_to_quarantine(dir, name);
    if (!failed) failed = node_reset_for_rejoin(io);
    if (failed) {
        snprintf(error, error_size,
                 "cannot move this node's old data to %s/%s: %s; correct the cause and "
                 "start the node again",
                 dir, name, strerror(-failed));
        return false;
    }
    snprintf(line, sizeof line,
             "this node's disk was rolled back or its node was removed, so it rejoins the cluster "
             "empty; its old data was "
             "moved to %s/%s, which you can delete once `synod status` reports state ok",
             dir, name);
    log(NULL, LOG_LEVEL_WARN, line);
    return true;
}
