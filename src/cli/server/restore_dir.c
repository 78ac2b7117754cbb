#include "cli/server/restore_dir.h"
#include "crypto/keyring.h"

#include <dirent.h>
#include <errno.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define MARKER "restoring"

/* On a volume of its own, a data directory contains lost+found. A crash while the marker is being
 * created leaves its temporary file. */
static bool is_harmless(const char *name)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || strcmp(name, "LOCK") == 0 ||
           strcmp(name, "lost+found") == 0 || strncmp(name, ".new-", 5) == 0;
}

static bool is_written_by_restore(const char *name)
{
    return strcmp(name, "engine") == 0 || strcmp(name, KEYRING_FILE) == 0 ||
           strcmp(name, KEYRING_FILE ".new") == 0;
}

static bool has_entry(const char *dir, const char *name)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return access(path, F_OK) == 0;
}

bool restore_dir_has_data(const char *dir)
{
    return has_entry(dir, "engine") && !has_entry(dir, MARKER);
}

bool restore_dir_check_free(const char *dir, char *error, size_t error_size)
{
    bool marked = false, has_own = false, has_other = false;
    DIR *d = opendir(dir);
    if (!d && errno == ENOENT) return true;
    for (const struct dirent *e; d && (errno = 0, e = readdir(d));) {
        if (strcmp(e->d_name, MARKER) == 0)
            marked = true;
        else if (is_written_by_restore(e->d_name))
            has_own = true;
        else if (!is_harmless(e->d_name))
            has_other = true;
    }
    int failed = errno;
    if (d) closedir(d);
    if (failed) {
        snprintf(error, error_size, "cannot list '%s': %s; check --dir and its permissions", dir,
                 strerror(failed));
        return false;
    }
    if (!has_other && (marked || !has_own)) return true;
    snprintf(error, error_size,
             "cannot restore into '%s', because it is not empty; move its contents away, or choose "
             "another --dir",
             dir);
    return false;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

/* Returns 0 or a negative errno. */
static int remove_tree(const char *dir, const char *name)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    bool good = nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS) == 0 || errno == ENOENT;
    return good ? 0 : -errno;
}

static bool report_write(int failed, const char *dir, char *error, size_t error_size)
{
    if (failed)
        snprintf(error, error_size,
                 "cannot write to '%s': %s; check its permissions and free space", dir,
                 strerror(-failed));
    return !failed;
}

bool restore_dir_begin(struct io *io, const char *dir, bool encrypts, char *error,
                       size_t error_size)
{
    struct io_file *marker;
    if (!restore_dir_check_free(dir, error, error_size)) return false;
    int failed = io_file_open(io, MARKER, IO_BLOCK, &marker);
    if (!failed) io_file_close(io, marker);
    if (!failed && has_entry(dir, KEYRING_FILE) == encrypts) return true;
    if (!failed) failed = remove_tree(dir, "engine");
    if (!failed) failed = remove_tree(dir, KEYRING_FILE);
    return report_write(failed, dir, error, error_size);
}

bool restore_dir_start_over(const char *dir, char *error, size_t error_size)
{
    return report_write(remove_tree(dir, "engine"), dir, error, error_size);
}

bool restore_dir_finish(struct io *io, const char *dir, char *error, size_t error_size)
{
    return report_write(io_file_remove(io, MARKER), dir, error, error_size);
}

bool restore_dir_check_complete(struct io *io, const char *dir, char *error, size_t error_size)
{
    struct io_file *marker;
    int result = io_file_open(io, MARKER, 0, &marker);
    if (result == -ENOENT) return true;
    if (result < 0) {
        snprintf(error, error_size, "cannot open '%s/" MARKER "': %s; check the data directory",
                 dir, strerror(-result));
        return false;
    }
    io_file_close(io, marker);
    snprintf(
        error, error_size,
        "cannot start: `synod restore` did not finish writing '%s'; run it again, or empty the "
        "directory to start without the backup",
        dir);
    return false;
}
