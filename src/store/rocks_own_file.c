#include "store/rocks_own_file.h"

#include "base/hash.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

static constexpr off_t FILE_BYTES_MAX = 256 << 20; /* A larger file counts as damaged. */

/* Pauses and returns true if a call should be repeated, because it has lacked descriptors or memory
 * for less than 5 s (INV-FS-3). */
static bool waits_out_shortage(int error, unsigned *retries)
{
    if (!rocks_own_file_is_shortage(error) || ++*retries > 100) return false;
    (void)usleep(50'000);
    return true;
}

static char *path_of(struct rocks_own_file f, const char *suffix, struct buf *out)
{
    buf_printf(out, "%s/%s%s%c", f.store, f.name, suffix, 0);
    return (char *)out->data;
}

static int sync_parent(struct rocks_own_file f)
{
    SCOPED_BUF name = {};
    char *path = path_of(f, "", &name);
    *strrchr(path, '/') = 0;
    int fd;
    unsigned retries = 0;
    do fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    while (fd < 0 && waits_out_shortage(-errno, &retries));
    if (fd < 0) return -errno;
    int error = fsync(fd) == 0 ? 0 : -errno;
    (void)close(fd);
    return error;
}

bool rocks_own_file_is_shortage(int error)
{
    return error == -EMFILE || error == -ENFILE || error == -ENOMEM;
}

int rocks_own_file_write(struct rocks_own_file f, struct bytes body)
{
    SCOPED_BUF whole = {}, fresh = {}, name = {};
    const char *from = path_of(f, ".new", &fresh);
    buf_u64(&whole, f.magic);
    buf_u64(&whole, hash64(body, 0));
    buf_append_bytes(&whole, body);
    int error;
    unsigned retries = 0;
    do error = rocks_fs_write_file(f.fs, from, whole.data, whole.size);
    while (waits_out_shortage(error, &retries));
    if (!error && rename(from, path_of(f, "", &name)) != 0) error = -errno;
    return error ? error : sync_parent(f);
}

int rocks_own_file_read(struct rocks_own_file f, struct buf *body)
{
    SCOPED_BUF whole = {}, name = {};
    const char *path = path_of(f, "", &name);
    struct stat st;
    if (stat(path, &st) != 0) return -errno;
    if (!st.st_size || st.st_size > FILE_BYTES_MAX) return -EBADMSG;
    size_t size = (size_t)st.st_size;
    int error = rocks_fs_read_file(f.fs, path, buf_reserve(&whole, size), &size);
    if (error) return error;
    struct reader r = reader_of(bytes_of(whole.data, size));
    uint64_t magic = reader_u64(&r), checksum = reader_u64(&r);
    struct bytes rest = bytes_of(r.at, reader_remaining(&r));
    if (r.bad || magic != f.magic || checksum != hash64(rest, 0)) return -EBADMSG;
    buf_append_bytes(body, rest);
    return 0;
}

int rocks_own_file_remove(struct rocks_own_file f)
{
    SCOPED_BUF name = {};
    return unlink(path_of(f, "", &name)) == 0 || errno == ENOENT ? sync_parent(f) : -errno;
}
