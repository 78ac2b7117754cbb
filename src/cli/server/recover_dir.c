#include "cli/server/recover_dir.h"

#include "base/array.h"
#include "cli/server/lanes.h"
#include "crypto/keyring.h"
#include "node/core/event_log.h"
#include "node/replica/fork.h"
#include "store/wal_end.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <ftw.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define NEW     "recovery.new"
#define READY   "recovery.ready"
#define PLACING "recovery.placing"
#define OLD     "recovery.old"
#define HOLD    "hold"
/* The prefix makes the node count it as data that was set aside (cli/server/quarantine.h). */
#define ASIDE "aside-recovery-"

static const char *join(char path[PATH_MAX], const char *dir, const char *name)
{
    snprintf(path, PATH_MAX, "%s/%s", dir, name);
    return path;
}

static bool exists(const char *dir, const char *name)
{
    char path[PATH_MAX];
    return access(join(path, dir, name), F_OK) == 0;
}

static int sync_dir(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int failed = fd < 0 || fsync(fd) != 0 ? -errno : 0;
    if (fd >= 0) close(fd);
    return failed;
}

static int rename_durably(const char *dir, const char *from, const char *to)
{
    char a[PATH_MAX], b[PATH_MAX];
    return rename(join(a, dir, from), join(b, dir, to)) == 0 ? sync_dir(dir) : -errno;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

static int remove_tree(const char *dir, const char *name)
{
    char path[PATH_MAX];
    int result = nftw(join(path, dir, name), remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    return result == 0 || errno == ENOENT ? 0 : -errno;
}

static bool belongs_to_node(const char *name)
{
    /* clang-format off */
    static const char *const patterns[] = {
        "identity", "engine", "reload", "restoring", "ring", "newring", "newlog", "log-[0-9]*",
        "retained-[0-9]*", KEYRING_FILE, (KEYRING_FILE ".new"), RESCUE_FILE, NODE_HISTORY_FILE,
        WAL_END_FILE, (FORK_FILE_PREFIX "[0-9]*"), RECOVER_DIR_LOSS_FILE, EVENT_LOG_EXIT_FILE,
        NODE_ONLY_VOTER_FILE, LANES_HOST_FILE, (LANES_DIR_PREFIX "[0-9]*")};
    /* clang-format on */
    for (size_t i = 0; i < COUNT_OF(patterns); i++)
        if (fnmatch(patterns[i], name, 0) == 0) return true;
    return false;
}

static int move_node_files(const char *from, const char *to)
{
    char path[PATH_MAX];
    DIR *d = opendir(from);
    if (!d) return -errno;
    int failed = 0;
    for (const struct dirent *e; !failed && (errno = 0, e = readdir(d));)
        if (belongs_to_node(e->d_name) &&
            renameat(dirfd(d), e->d_name, AT_FDCWD, join(path, to, e->d_name)) != 0)
            failed = -errno;
    if (!failed) failed = -errno;
    closedir(d);
    if (!failed) failed = sync_dir(to);
    return failed ? failed : sync_dir(from);
}

int recover_dir_discard(const char *dir)
{
    return remove_tree(dir, NEW);
}

int recover_dir_begin(const char *dir, char fresh[PATH_MAX])
{
    int failed = recover_dir_discard(dir);
    return failed ? failed : mkdir(join(fresh, dir, NEW), 0700) == 0 ? 0 : -errno;
}

int recover_dir_note_loss(const char *dir, const char *text)
{
    char path[PATH_MAX];
    join(path, dir, RECOVER_DIR_LOSS_FILE);
    if (!text) return unlink(path) == 0 || errno == ENOENT ? 0 : -errno;
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int failed = fd < 0 || dprintf(fd, "%s", text) < 0 || fsync(fd) != 0 ? -errno : 0;
    if (fd >= 0) close(fd);
    return failed;
}

int recover_dir_commit(const char *dir)
{
    char path[PATH_MAX];
    int failed = sync_dir(join(path, dir, NEW));
    return failed ? failed : rename_durably(dir, NEW, READY);
}

bool recover_dir_is_unfinished(const char *dir)
{
    return exists(dir, READY) || exists(dir, PLACING);
}

static int keep_old(const char *dir, char aside[PATH_MAX])
{
    char name[32], path[PATH_MAX];
    unsigned number = 0;
    if (rmdir(join(path, dir, OLD)) == 0 || errno == ENOENT) return 0;
    do snprintf(name, sizeof name, ASIDE "%u", ++number);
    while (exists(dir, name));
    join(aside, dir, name);
    return rename_durably(dir, OLD, name);
}

int recover_dir_finish(const char *dir, char aside[PATH_MAX])
{
    char path[PATH_MAX];
    int failed = 0;
    aside[0] = 0;
    if (exists(dir, READY)) {
        if (mkdir(join(path, dir, OLD), 0700) != 0 && errno != EEXIST) return -errno;
        failed = move_node_files(dir, path);
        if (!failed) failed = rename_durably(dir, READY, PLACING);
    }
    if (!failed) failed = move_node_files(join(path, dir, PLACING), dir);
    if (!failed) failed = keep_old(dir, aside);
    if (!failed) failed = remove_tree(dir, PLACING);
    return failed ? failed : sync_dir(dir);
}

int recover_dir_hold(const char *dir, bool holds)
{
    char path[PATH_MAX];
    join(path, dir, HOLD);
    if (!holds) return unlink(path) == 0 ? sync_dir(dir) : errno == ENOENT ? 0 : -errno;
    return mknod(path, S_IFREG | 0600, 0) == 0 || errno == EEXIST ? sync_dir(dir) : -errno;
}

bool recover_dir_is_held(const char *dir)
{
    return exists(dir, HOLD);
}
