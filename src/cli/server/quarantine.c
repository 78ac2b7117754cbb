#include "cli/server/quarantine.h"
#include "node/node.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define IDENTITY "identity"
#define ASIDE    "aside-"

static bool stays(const char *name)
{
    return name[0] == '.' || strcmp(name, IDENTITY) == 0 || strcmp(name, "LOCK") == 0 ||
           strncmp(name, ASIDE, strlen(ASIDE)) == 0;
}

/* 0 or a negative errno. */
static int move_all(int from, int to)
{
    int copy = dup(from), failed = 0;
    DIR *d = copy < 0 ? NULL : fdopendir(copy);
    if (!d) return -errno;
    rewinddir(d);
    for (const struct dirent *e; !failed && (errno = 0, e = readdir(d));)
        if (!stays(e->d_name) && renameat(from, e->d_name, to, e->d_name) != 0) failed = -errno;
    closedir(d);
    return failed;
}

/* With it the old data is a whole directory, which a person may look into. */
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

static int set_aside(const char *dir, const char *name)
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

bool aside_past(struct io *io, const char *dir, log_line_fn *log, char *error, size_t error_size)
{
    char name[64], line[1024];
    uint64_t disk = node_rolled_back_disk_id(io);
    if (!disk) return true;
    snprintf(name, sizeof name, ASIDE "%016llx", (unsigned long long)disk);
    int failed = set_aside(dir, name);
    if (!failed) failed = node_reset_for_rejoin(io);
    if (failed) {
        snprintf(error, error_size, "cannot set the old data aside as %s/%s: %s", dir, name,
                 strerror(-failed));
        return false;
    }
    snprintf(line, sizeof line,
             "the old data is in %s/%s; once the cluster is well, it may be deleted", dir, name);
    log(NULL, LOG_LEVEL_WARN, line);
    return true;
}
