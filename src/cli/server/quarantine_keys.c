#include "cli/server/quarantine_keys.h"
#include "base/buf.h"
#include "cli/server/lanes.h"
#include "cli/server/quarantine.h"
#include "crypto/keyring.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define NEW_FILE KEYRING_FILE ".new"

/* A recovery sets a lane aside with its quarantines. The limit ends a cycle of symbolic links. */
constexpr unsigned DEPTH_MAX = 4;

struct rotation {
    struct master_keys *masters;
    char *error;
    size_t error_size;
};

/* An operator or an erasure may delete a quarantine at any time. */
static void note_error(struct rotation *r, const char *path, int error)
{
    if (!error || error == ENOENT || error == ENOTDIR) return;
    (void)snprintf(r->error, r->error_size,
                   "cannot give the new master key to the old data in %s: %s; correct the cause or "
                   "delete that data, and send SIGHUP before you destroy the previous key",
                   path, strerror(error));
}

/* The file may be a hard link to the node's own, so it is replaced and not overwritten. Returns 0
 * or an errno. */
static int replace_keys(int dir, struct bytes file)
{
    (void)unlinkat(dir, NEW_FILE, 0);
    int fd = openat(dir, NEW_FILE, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    errno = ENOSPC; /* the cause of a short write */
    bool good = write(fd, file.data, file.size) == (ssize_t)file.size && fsync(fd) == 0 &&
                renameat(dir, NEW_FILE, dir, KEYRING_FILE) == 0 && fsync(dir) == 0;
    int error = good ? 0 : errno;
    (void)close(fd);
    if (error) (void)unlinkat(dir, NEW_FILE, 0);
    return error;
}

static void rotate_file(struct rotation *r, int dir, const char *path)
{
    SCOPED_BUF file = {}, fresh = {};
    char why[256];
    int error = -quarantine_read_keys(dir, ".", &file);
    if (error) return note_error(r, path, error);
    if (keyring_file_rotate(buf_bytes(&file), r->masters, &fresh, why, sizeof why)) {
        if (fresh.size) note_error(r, path, replace_keys(dir, buf_bytes(&fresh)));
    } else {
        (void)snprintf(r->error, r->error_size,
                       "cannot read the old data in %s: %s, or move that data away; then send "
                       "SIGHUP",
                       path, why);
    }
}

/* At depth 0, the file of keys and the lanes belong to running nodes. */
static void rotate_tree(struct rotation *r, const char *path, unsigned depth)
{
    DIR *d = opendir(path);
    if (!d) return note_error(r, path, errno);
    if (depth) rotate_file(r, dirfd(d), path);
    for (const struct dirent *e; depth < DEPTH_MAX && (e = readdir(d));) {
        char inner[PATH_MAX];
        struct bytes name = bytes_str(e->d_name);
        if (!bytes_starts_with(name, QUARANTINE_PREFIX) &&
            !(depth && bytes_starts_with(name, LANES_DIR_PREFIX)))
            continue;
        if (snprintf(inner, sizeof inner, "%s/%s", path, e->d_name) >= (int)sizeof inner)
            note_error(r, path, ENAMETOOLONG);
        else
            rotate_tree(r, inner, depth + 1);
    }
    (void)closedir(d);
}

bool quarantine_keys_rotate(const char *dir, struct master_keys *masters, char *error,
                            size_t error_size)
{
    struct rotation r = {.masters = masters, .error = error, .error_size = error_size};
    error[0] = 0;
    rotate_tree(&r, dir, 0);
    return !error[0];
}
