#include "cli/scratch_dir.h"

#include "cli/options.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

/* The child has its own session, so that signals to the parent's process group do not reach it. */
static _Noreturn void remove_at_exit(const char *path, int fd)
{
    char byte;
    sigset_t all;
    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, NULL);
    (void)setsid();
    (void)dup2(fd, STDIN_FILENO);
    (void)close_range(STDOUT_FILENO, ~0u, 0);
    while (read(STDIN_FILENO, &byte, 1) < 0 && errno == EINTR) continue;
    _exit(nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) != 0);
}

static bool start_child(struct scratch_dir *d)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) return false;
    d->fd = ends[1];
    d->pid = fork();
    if (d->pid == 0) (void)close(ends[1]), remove_at_exit(d->path, ends[0]);
    (void)close(ends[0]);
    if (d->pid < 0) (void)close(ends[1]);
    return d->pid > 0;
}

/* The default is not /tmp, which is often in memory. */
bool scratch_dir_create(struct scratch_dir *d)
{
    const char *parent = getenv("TMPDIR");
    if (!parent || !*parent) parent = "/var/tmp";
    (void)snprintf(d->path, sizeof d->path, "%s/synod-restore-XXXXXX", parent);
    if (!mkdtemp(d->path)) {
        (void)cli_fail("cannot create a scratch directory in %s: %s; set TMPDIR to a writable "
                       "directory",
                       parent, strerror(errno));
        return false;
    }
    if (start_child(d)) return true;
    (void)cli_fail("cannot start the process that deletes the scratch directory: %s; check the "
                   "process limit (ulimit -u)",
                   strerror(errno));
    (void)rmdir(d->path);
    return false;
}

void scratch_dir_remove(struct scratch_dir *d)
{
    int status = 0;
    (void)close(d->fd);
    while (waitpid(d->pid, &status, 0) < 0 && errno == EINTR) continue;
    if (status != 0) fprintf(stderr, "warning: cannot delete %s; delete it yourself\n", d->path);
}
