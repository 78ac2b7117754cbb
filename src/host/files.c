/* The data directory: its lock, its files and their durability.
 *
 * Files are opened with O_DIRECT|O_DSYNC, so a completed write is on stable storage. If the file
 * system rejects O_DIRECT (tmpfs), they use O_DSYNC alone.
 *
 * A new file is created under a name that begins with ".new-" and gets its final name once all its
 * zeros are on disk, so a crash leaves either no file or a complete one. An existing file is synced
 * on open, so that data which a crashed process left in the page cache is durable before it is
 * read. */
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "host/internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define FILES_CHUNK    (1u << 20)
#define FILES_LOCK     "LOCK"
#define FILES_NEW      ".new-"
#define FILES_NAME_MAX 200
#define LOCK_TRIES     150
#define LOCK_PAUSE_US  20000

/* ---- the directory ---- */

int host_make_directories(const char *path)
{
    char part[PATH_MAX];
    size_t size = strlen(path);
    if (size == 0) return -ENOENT;
    if (size >= sizeof part) return -ENAMETOOLONG;
    memcpy(part, path, size + 1);
    for (size_t i = 1; i <= size; i++) {
        if (part[i] != '/' && part[i] != 0) continue;
        part[i] = 0;
        if (mkdir(part, 0700) == 0) {
            char *slash = strrchr(part, '/');
            char kept = slash ? slash[1] : 0;
            if (slash) slash[1] = 0; /* "/a/b" -> "/a/" */
            int fd = open(slash ? part : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
            if (slash) slash[1] = kept;
            if (fd >= 0) {
                (void)fsync(fd);
                close(fd);
            }
        } else if (errno != EEXIST) {
            return -errno;
        }
        part[i] = path[i];
    }
    return 0;
}

static int files_lock(struct host *h, const char *dir, char *error, size_t error_size)
{
    char pid[32] = "";
    int access = h->read_only ? O_RDONLY : O_RDWR | O_CREAT;
    h->lock_fd = openat(h->dir_fd, FILES_LOCK, access | O_CLOEXEC, 0600);
    if (h->lock_fd < 0 && h->read_only && errno == ENOENT) return 0;
    if (h->lock_fd < 0) {
        int failed = -errno;
        (void)snprintf(
            error, error_size,
            "cannot %s in data directory '%s': %s; check its owner, permissions and free space",
            h->read_only ? "read" : "write", dir, strerror(-failed));
        return failed;
    }
    int locked = flock(h->lock_fd, LOCK_EX | LOCK_NB);
    for (int i = 0; i < LOCK_TRIES && locked != 0 && errno == EWOULDBLOCK; i++) {
        (void)usleep(LOCK_PAUSE_US); /* a killed process holds the lock until it has exited */
        locked = flock(h->lock_fd, LOCK_EX | LOCK_NB);
    }
    if (locked == 0) {
        int n = snprintf(pid, sizeof pid, "%ld\n", (long)getpid());
        if (!h->read_only && ftruncate(h->lock_fd, 0) == 0)
            (void)!pwrite(h->lock_fd, pid, (size_t)n, 0); /* only for the error message below */
        return 0;
    }
    int failed = -errno;
    ssize_t n = pread(h->lock_fd, pid, sizeof pid - 1, 0);
    pid[n > 0 ? strcspn(pid, "\n") : 0] = 0;
    if (failed == -EWOULDBLOCK)
        (void)snprintf(error, error_size,
                       "data directory '%s' is in use by another process (pid %s); stop that "
                       "process or choose another directory with --data",
                       dir, *pid ? pid : "?");
    else
        (void)snprintf(
            error, error_size,
            "cannot lock data directory '%s': %s; use a local file system that supports flock", dir,
            strerror(-failed));
    return failed;
}

static int files_compare(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static bool files_is_plain(int dir_fd, const struct dirent *entry)
{
    struct stat st;
    if (entry->d_type != DT_UNKNOWN) return entry->d_type == DT_REG;
    return fstatat(dir_fd, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode);
}

/* Lists the regular files whose names begin with `prefix`, in sorted order. The caller frees each
 * name and the array. */
static int files_collect(struct host *h, const char *prefix, char ***names, size_t *count)
{
    *names = NULL;
    *count = 0;
    int fd = openat(h->dir_fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    if (!dir) {
        int error = -errno;
        if (fd >= 0) close(fd);
        return error;
    }
    size_t capacity = 0;
    errno = 0;
    for (const struct dirent *entry; (entry = readdir(dir)); errno = 0) {
        if (strncmp(entry->d_name, prefix, strlen(prefix)) != 0 ||
            !files_is_plain(h->dir_fd, entry))
            continue;
        ARRAY_RESERVE(*names, capacity, *count + 1);
        (*names)[(*count)++] = mem_strdup(entry->d_name);
    }
    int error = -errno;
    closedir(dir);
    if (*count) qsort(*names, *count, sizeof **names, files_compare);
    return error;
}

static void files_free_names(char **names, size_t count)
{
    for (size_t i = 0; i < count; i++) mem_free(names[i]);
    mem_free(names);
}

/* Closes an existing data directory to other accounts. A sticky directory such as /tmp is shared on
 * purpose and is left alone. A failure is only a warning, because new files are private in any
 * case. */
static void files_make_private(struct host *h, const char *dir)
{
    struct stat st;
    if (fstat(h->dir_fd, &st) != 0 || !(st.st_mode & (S_IRWXG | S_IRWXO))) return;
    unsigned mode = st.st_mode & 07777;
    if (!(mode & S_ISVTX) && fchmod(h->dir_fd, mode & ~(unsigned)(S_IRWXG | S_IRWXO)) == 0)
        host_log(
            h, LOG_LEVEL_INFO,
            "data directory '%s' had mode %04o; removed access for all accounts except its owner",
            dir, mode);
    else
        host_log(h, LOG_LEVEL_WARN,
                 "data directory '%s' has mode %04o and stays open to other accounts; use a "
                 "directory that this user owns, with mode 0700",
                 dir, mode);
}

int files_start(struct host *h, const char *dir, char *error, size_t error_size)
{
    char **names;
    size_t count;
    int failed = h->read_only ? 0 : host_make_directories(dir);
    if (failed == 0) {
        h->dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (h->dir_fd < 0) failed = -errno;
    }
    if (failed) {
        (void)snprintf(error, error_size,
                       "cannot create or open data directory '%s': %s; check the --data path and "
                       "its permissions",
                       dir, strerror(-failed));
        return failed;
    }
    failed = files_lock(h, dir, error, error_size);
    if (failed || h->read_only) return failed;
    files_make_private(h, dir);

    failed = files_collect(h, FILES_NEW, &names, &count);
    if (failed)
        (void)snprintf(error, error_size,
                       "cannot list data directory '%s': %s; check its permissions and the disk",
                       dir, strerror(-failed));
    for (size_t i = 0; i < count; i++)
        (void)unlinkat(h->dir_fd, names[i], 0); /* incomplete files left by a crash */
    files_free_names(names, count);
    return failed;
}

/* ---- opening ---- */

static bool files_name_ok(const char *name)
{
    size_t size = strlen(name);
    return size > 0 && size <= FILES_NAME_MAX && name[0] != '.' && !strchr(name, '/') &&
           strcmp(name, FILES_LOCK) != 0;
}

static uint8_t *files_bounce(size_t size)
{
    void *p = NULL;
    ASSERT(posix_memalign(&p, IO_BLOCK, size) == 0);
    return p;
}

/* Writes the zeros instead of only allocating, because the first WAL write to an allocated but
 * unwritten block costs a file system journal commit. The writes bypass the page cache if possible,
 * because the WAL's direct writes would have to evict those pages. They go in chunks, because WAL
 * writes queue behind them. */
static int files_fill_with_zeros(int fd, uint64_t size)
{
    int failed = posix_fallocate(fd, 0, (off_t)size); /* get ENOSPC now rather than halfway */
    if (failed && failed != EOPNOTSUPP && failed != EINVAL) return -failed;
    uint8_t *zeros = files_bounce(FILES_CHUNK);
    memset(zeros, 0, FILES_CHUNK);
    uint64_t at = 0;
    failed = 0;
    while (at < size && !failed) {
        size_t chunk = size - at < FILES_CHUNK ? (size_t)(size - at) : FILES_CHUNK;
        ssize_t n = pwrite(fd, zeros, chunk, (off_t)at);
        if (n > 0)
            at += (uint64_t)n;
        else if (n < 0 && errno != EINTR)
            failed = -errno;
    }
    free(zeros);
    if (!failed && fsync(fd) != 0) failed = -errno;
    return failed;
}

static int files_create(struct host *h, const char *name, uint64_t size)
{
    /* The temporary name includes the thread id, because two threads may create the same file. */
    char fresh[FILES_NAME_MAX + 64];
    const int flags = O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC;
    (void)snprintf(fresh, sizeof fresh, FILES_NEW "%s-%lx", name, (unsigned long)pthread_self());
    int fd = openat(h->dir_fd, fresh, flags | (size % IO_BLOCK ? 0 : O_DIRECT), 0600);
    if (fd < 0 && errno == EINVAL) fd = openat(h->dir_fd, fresh, flags, 0600);
    if (fd < 0) return -errno;
    int failed = files_fill_with_zeros(fd, size);
    close(fd);
    if (!failed && linkat(h->dir_fd, fresh, h->dir_fd, name, 0) != 0 && errno != EEXIST)
        failed = -errno;
    if (unlinkat(h->dir_fd, fresh, 0) != 0 && !failed) failed = -errno;
    if (!failed && fsync(h->dir_fd) != 0) failed = -errno;
    return failed;
}

static int files_open_fd(struct host *h, const char *name, bool *direct)
{
    int durable = O_DIRECT | O_DSYNC, flags = (h->read_only ? O_RDONLY : O_RDWR) | O_CLOEXEC;
    int fd = openat(h->dir_fd, name, flags | durable);
    *direct = fd >= 0;
    if (fd < 0 && errno == EINVAL) fd = openat(h->dir_fd, name, flags | O_DSYNC);
    return fd < 0 ? -errno : fd;
}

int files_open(struct io *io, const char *name, uint64_t create_size, struct io_file **out)
{
    struct host *h = host_of(io);
    bool direct;
    *out = NULL;
    if (h->dir_fd < 0 || !files_name_ok(name)) return -EINVAL;
    int fd = files_open_fd(h, name, &direct);
    if (fd == -ENOENT && create_size > 0) {
        int failed = h->read_only ? -EROFS : files_create(h, name, create_size);
        if (failed) return failed;
        fd = files_open_fd(h, name, &direct);
    }
    if (fd < 0) return fd;
    if (!h->read_only && fsync(fd) != 0) {
        int failed = -errno;
        close(fd);
        return failed;
    }
    struct io_file *f = mem_zalloc(sizeof *f);
    f->host = h;
    f->fd = fd;
    f->direct = direct;
    atomic_init(&f->users, 1);
    pthread_mutex_lock(&h->files_mutex);
    list_push(&h->files, &f->link);
    pthread_mutex_unlock(&h->files_mutex);
    *out = f;
    return 0;
}

static void files_free(struct io_file *f)
{
    close(f->fd);
    mem_free(f);
}

static void files_release(struct io_file *f)
{
    if (atomic_fetch_sub(&f->users, 1) != 1) return;
    pthread_mutex_lock(&f->host->files_mutex);
    list_remove(&f->link);
    pthread_mutex_unlock(&f->host->files_mutex);
    files_free(f);
}

void files_close(struct io *io, struct io_file *f)
{
    (void)io;
    files_release(f); /* operations in flight keep the file open until they complete */
}

uint64_t files_size(struct io *io, struct io_file *f)
{
    (void)io;
    struct stat st;
    return fstat(f->fd, &st) == 0 ? (uint64_t)st.st_size : 0;
}

/* ---- reading and writing ---- */

int files_write_whole(struct io_file *f, const void *data, size_t size, uint64_t offset)
{
    for (size_t at = 0; at < size;) {
        ssize_t n = pwrite(f->fd, (const uint8_t *)data + at, size - at, (off_t)(offset + at));
        if (n > 0)
            at += (size_t)n;
        else if (n == 0)
            return -EIO;
        else if (errno != EINTR)
            return -errno;
    }
    return 0;
}

int64_t files_read_whole(struct io_file *f, void *data, size_t size, uint64_t offset)
{
    size_t at = 0;
    while (at < size) {
        ssize_t n = pread(f->fd, (uint8_t *)data + at, size - at, (off_t)(offset + at));
        if (n == 0) break;
        if (n > 0)
            at += (size_t)n;
        else if (errno != EINTR)
            return -errno;
        /* A read that is not a multiple of the block size has reached the end of the file, and
         * O_DIRECT would reject a further read at that offset. */
        if (n > 0 && f->direct && n % IO_BLOCK) break;
    }
    return (int64_t)at;
}

static bool files_aligned(const void *data, size_t size, uint64_t offset)
{
    return (((uintptr_t)data | size | offset) & (IO_BLOCK - 1)) == 0;
}

int64_t files_read_blocking(struct io *io, struct io_file *f, void *data, size_t size,
                            uint64_t offset)
{
    (void)io;
    if (!f->direct || files_aligned(data, size, offset))
        return files_read_whole(f, data, size, offset);

    size_t chunk = size + 2 * IO_BLOCK < FILES_CHUNK
                       ? (size + 2 * IO_BLOCK) & ~(size_t)(IO_BLOCK - 1)
                       : FILES_CHUNK;
    uint8_t *bounce = files_bounce(chunk);
    int64_t done = 0;
    while ((size_t)done < size) {
        uint64_t at = offset + (uint64_t)done, from = at & ~(uint64_t)(IO_BLOCK - 1);
        size_t skip = (size_t)(at - from);
        int64_t n = files_read_whole(f, bounce, chunk, from);
        if (n < 0) done = n;
        if (n <= (int64_t)skip) break;
        size_t take =
            (size_t)n - skip < size - (size_t)done ? (size_t)n - skip : size - (size_t)done;
        memcpy((uint8_t *)data + done, bounce + skip, take);
        done += (int64_t)take;
        if ((size_t)n < chunk) break;
    }
    free(bounce);
    return done;
}

/* Read-modify-write of the aligned `window` bytes that contain [offset, offset + size). */
static int files_write_window(struct io_file *f, uint8_t *bounce, size_t window, const void *data,
                              size_t size, uint64_t offset)
{
    uint64_t from = offset & ~(uint64_t)(IO_BLOCK - 1);
    int64_t n = files_read_whole(f, bounce, window, from);
    if (n < 0) return (int)n;
    memset(bounce + n, 0, window - (size_t)n);
    memcpy(bounce + (offset - from), data, size);
    return files_write_whole(f, bounce, window, from);
}

static int files_write_unaligned(struct io_file *f, const void *data, size_t size, uint64_t offset)
{
    struct stat st;
    if (fstat(f->fd, &st) != 0) return -errno;
    uint64_t end = offset + size, old_size = (uint64_t)st.st_size, written = old_size;
    uint8_t *bounce = files_bounce(FILES_CHUNK);
    int failed = 0;
    for (size_t at = 0; at < size && !failed;) {
        size_t skip = (size_t)((offset + at) % IO_BLOCK), take = FILES_CHUNK - skip;
        if (take > size - at) take = size - at;
        size_t window = (skip + take + IO_BLOCK - 1) & ~(size_t)(IO_BLOCK - 1);
        failed =
            files_write_window(f, bounce, window, (const uint8_t *)data + at, take, offset + at);
        uint64_t reached = offset + at - skip + window;
        if (reached > written) written = reached;
        at += take;
    }
    free(bounce);
    /* Writing whole blocks may have extended the file beyond the requested size. */
    uint64_t wanted = end > old_size ? end : old_size;
    if (!failed && written > wanted && (ftruncate(f->fd, (off_t)wanted) != 0 || fsync(f->fd) != 0))
        failed = -errno;
    return failed;
}

int files_write_blocking(struct io *io, struct io_file *f, const void *data, size_t size,
                         uint64_t offset)
{
    if (fault_write_fails(&host_of(io)->fault)) return -EIO;
    if (!f->direct || files_aligned(data, size, offset))
        return files_write_whole(f, data, size, offset);
    return files_write_unaligned(f, data, size, offset);
}

/* ---- asynchronous operations ---- */

/* A write whose completion is delayed by fault injection: it either fails without being tried, or
 * has finished and is reported late. */
struct delayed_write {
    struct list link;
    struct io_write *write;
    int error;
    uint64_t due;
};

static void files_delay_completion(struct host *h, struct io_write *w, int error, uint64_t due)
{
    struct delayed_write *delayed = mem_alloc(sizeof *delayed);
    *delayed = (struct delayed_write){.write = w, .error = error, .due = due};
    list_push(&h->delayed_writes, &delayed->link);
}

void files_step(struct host *h, uint64_t now)
{
    while (!list_empty(&h->delayed_writes)) {
        struct delayed_write *delayed = LIST_OF(h->delayed_writes.next, struct delayed_write, link);
        if (delayed->due > now) break;
        struct io_write *w = delayed->write;
        int error = delayed->error;
        list_remove(&delayed->link);
        mem_free(delayed);
        w->done(w->ctx, error);
    }
}

uint64_t files_deadline(struct host *h)
{
    return list_empty(&h->delayed_writes)
               ? UINT64_MAX
               : LIST_OF(h->delayed_writes.next, struct delayed_write, link)->due;
}

void files_write(struct io *io, struct io_file *f, struct io_write *w)
{
    struct host *h = host_of(io);
    ASSERT(files_aligned(w->data, w->size, w->offset));
    ASSERT(w->size > 0);
    if (fault_write_fails(&h->fault)) {
        files_delay_completion(h, w, -EIO, 0);
        return;
    }
    atomic_fetch_add(&f->users, 1);
    h->ops->file_write(h, f, w);
}

void files_read(struct io *io, struct io_file *f, struct io_read *r)
{
    struct host *h = host_of(io);
    ASSERT(files_aligned(r->data, r->size, r->offset));
    ASSERT(r->size > 0);
    atomic_fetch_add(&f->users, 1);
    h->ops->file_read(h, f, r);
}

void files_write_done(struct io_file *f, struct io_write *w, uint64_t since, int error)
{
    struct host *h = f->host;
    uint64_t now = host_now(), took = now - since;
    h->stats.file_writes++;
    h->stats.file_write_ns_total += took;
    if (took > h->stats.file_write_ns_max) h->stats.file_write_ns_max = took;
    files_release(f);
    if (h->fault.dsync_delay_ns)
        files_delay_completion(h, w, error, now + h->fault.dsync_delay_ns);
    else
        w->done(w->ctx, error);
}

void files_read_done(struct io_file *f, struct io_read *r, int64_t result)
{
    files_release(f);
    r->done(r->ctx, result);
}

/* ---- directory operations ---- */

int files_rename(struct io *io, const char *from, const char *to)
{
    struct host *h = host_of(io);
    if (h->dir_fd < 0 || !files_name_ok(from) || !files_name_ok(to)) return -EINVAL;
    if (renameat(h->dir_fd, from, h->dir_fd, to) != 0 || fsync(h->dir_fd) != 0) return -errno;
    return 0;
}

int files_remove(struct io *io, const char *name)
{
    struct host *h = host_of(io);
    if (h->dir_fd < 0 || !files_name_ok(name)) return -EINVAL;
    if (unlinkat(h->dir_fd, name, 0) != 0 || fsync(h->dir_fd) != 0) return -errno;
    return 0;
}

int files_list(struct io *io, const char *prefix, void (*each)(void *ctx, const char *name),
               void *ctx)
{
    struct host *h = host_of(io);
    char **names;
    size_t count;
    if (h->dir_fd < 0) return -EINVAL;
    int failed = files_collect(h, prefix, &names, &count);
    for (size_t i = 0; i < count && !failed; i++)
        if (files_name_ok(names[i])) each(ctx, names[i]);
    files_free_names(names, count);
    return failed;
}

int64_t files_disk_free_bytes(struct io *io)
{
    struct host *h = host_of(io);
    struct statvfs st;
    if (h->dir_fd < 0) return -EINVAL;
    if (fstatvfs(h->dir_fd, &st) != 0) return -errno;
    uint64_t free_bytes = (uint64_t)st.f_bavail * st.f_frsize;
    return (int64_t)(free_bytes < h->fault.disk_free_bytes_max ? free_bytes
                                                               : h->fault.disk_free_bytes_max);
}

void files_stop(struct host *h)
{
    for (struct list *link; (link = list_pop(&h->delayed_writes));)
        mem_free(LIST_OF(link, struct delayed_write, link));
    for (struct list *link; (link = list_pop(&h->files));)
        files_free(LIST_OF(link, struct io_file, link));
    if (h->dir_fd >= 0) close(h->dir_fd);
    if (h->lock_fd >= 0) close(h->lock_fd); /* releases the lock */
}
