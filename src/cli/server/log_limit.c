#include "cli/server/log_limit.h"
#include "base/bytes.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

int log_limit_rotate(int fd, const char *path, uint64_t bytes_max)
{
    char real[PATH_MAX], old[PATH_MAX + sizeof LOG_LIMIT_SUFFIX];
    struct stat own, named;
    if (!bytes_max || fstat(fd, &own) != 0 || !S_ISREG(own.st_mode) ||
        (uint64_t)own.st_size < bytes_max / 2 || bytes_starts_with(bytes_str(path), "/dev/std"))
        return 0;
    int result = 1;
    /* Another lane may be about to rename the same file. It does not wait, because a reader of the
     * log could hold a lock too. */
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    if (fcntl(fd, F_SETLK, &lock) != 0 && (uint64_t)own.st_size < bytes_max) return 0;
    if (realpath(path, real) && stat(real, &named) == 0 && named.st_ino == own.st_ino) {
        snprintf(old, sizeof old, "%s" LOG_LIMIT_SUFFIX, real);
        if (rename(real, old) != 0) result = -errno;
    }
    lock.l_type = F_UNLCK;
    (void)fcntl(fd, F_SETLK, &lock);
    return result;
}
