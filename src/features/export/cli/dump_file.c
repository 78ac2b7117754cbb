#include "features/export/cli/dump_file.h"

#include "cli/options.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define WRITE_BYTES (1u << 20)
#define HEAD        9
#define WAIT_MS     100

static bool failed(const struct dump_file *f, const char *operation)
{
    (void)cli_fail("cannot %s %s: %s", operation, f->part[0] ? f->part : f->path, strerror(errno));
    return false;
}

/* Waits until a pipe can take PIPE_BUF bytes without blocking. The descriptor cannot be made
 * non-blocking instead, because other processes may share it. */
static bool wait_writable(struct dump_file *f)
{
    struct pollfd p = {.fd = f->fd, .events = POLLOUT};
    while (poll(&p, 1, WAIT_MS) <= 0)
        if (!f->on_wait(f->ctx)) return false;
    return true;
}

static bool write_out(struct dump_file *f)
{
    f->sum = rdb_crc64(f->sum, buf_bytes(&f->out));
    for (size_t done = 0; done < f->out.size;) {
        size_t size = f->out.size - done;
        if (!f->part[0] && size > PIPE_BUF) size = PIPE_BUF;
        if (!f->part[0] && !wait_writable(f)) return false;
        ssize_t n = write(f->fd, f->out.data + done, size);
        if (n < 0 && (errno == EINTR || errno == EAGAIN)) continue;
        if (n <= 0) return failed(f, "write");
        done += (size_t)n;
    }
    f->size += f->out.size;
    buf_clear(&f->out);
    return true;
}

static bool flush_if_full(struct dump_file *f)
{
    return f->out.size < WRITE_BYTES || write_out(f);
}

static bool is_stdout(const char *path)
{
    struct stat named, out;
    return strcmp(path, "-") == 0 || (stat(path, &named) == 0 && fstat(STDOUT_FILENO, &out) == 0 &&
                                      named.st_dev == out.st_dev && named.st_ino == out.st_ino);
}

static bool open_destination(struct dump_file *f)
{
    struct stat s;
    f->is_stdout = is_stdout(f->path);
    if (f->is_stdout) {
        strcpy(f->path, "standard output");
        f->fd = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, 3);
    } else if (stat(f->path, &s) == 0 && !S_ISREG(s.st_mode)) {
        f->fd = open(f->path, O_WRONLY | O_NOCTTY | O_CLOEXEC);
    } else {
        (void)snprintf(f->part, sizeof f->part, "%s.part", f->path);
        (void)unlink(
            f->part); /* An existing file would keep its mode, or could be a symbolic link. */
        f->fd = open(f->part, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    }
    if (f->fd < 0) return failed(f, f->part[0] ? "create" : "open");
    if (!isatty(f->fd)) return true;
    (void)cli_fail("a dump is binary, but %s is a terminal; name a file or use a pipe", f->path);
    return false;
}

bool dump_file_open(struct dump_file *f, const char *path, enum rdb_target target)
{
    *f = (struct dump_file){.fd = -1};
    f->version = f->header_version = target == RDB_FOR_VALKEY ? RDB_VALKEY : RDB_VERSION;
    int size = snprintf(f->path, sizeof f->path, "%s", path);
    if (size <= 0 || (size_t)size >= sizeof f->path) {
        (void)cli_fail("cannot create the dump file: its path is empty or too long");
        return false;
    }
    if (!open_destination(f)) return false;
    rdb_put_header(&f->out, target, SYNOD_VERSION);
    return true;
}

bool dump_file_functions(struct dump_file *f, struct bytes payload)
{
    rdb_put_functions(&f->out, payload);
    rdb_put_database(&f->out, 0);
    return flush_if_full(f);
}

void dump_file_select(struct dump_file *f, uint8_t db)
{
    if (db == f->db) return;
    f->db = db;
    rdb_put_database(&f->out, db);
}

static void count(struct dump_file *f, struct bytes value)
{
    uint8_t type = value.data[0];
    int kind = rdb_kind_of_value(value);
    if (kind >= 0) f->keys[kind]++;
    f->total++;
    if (rdb_version_of_type(type) > f->version) f->version = rdb_version_of_type(type);
}

bool dump_file_key(struct dump_file *f, struct bytes key, int64_t expire_ms, struct bytes value)
{
    if (value.size) count(f, value);
    rdb_put_key(&f->out, key, expire_ms, value);
    return flush_if_full(f);
}

bool dump_file_more(struct dump_file *f, struct bytes value)
{
    buf_append_bytes(&f->out, value);
    return flush_if_full(f);
}

/* Some values need a newer RDB version. This rewrites the version in the header, and
 * recomputes the checksum because it covers the header. */
static bool rewrite_header(struct dump_file *f)
{
    char head[HEAD + 1];
    ssize_t n;
    (void)snprintf(head, sizeof head, "REDIS%04u", f->version);
    if (pwrite(f->fd, head, HEAD, 0) != HEAD) return failed(f, "write");
    f->sum = 0;
    for (off_t at = 0; (n = pread(f->fd, buf_reserve(&f->out, WRITE_BYTES), WRITE_BYTES, at)) > 0;
         at += n)
        f->sum = rdb_crc64(f->sum, bytes_of(f->out.data, (size_t)n));
    return n == 0 || failed(f, "read");
}

static bool sync_directory(const struct dump_file *f)
{
    char path[sizeof f->path];
    memcpy(path, f->path, sizeof path);
    int fd = open(dirname(path), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool synced = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) (void)close(fd);
    return synced;
}

/* The header in a pipe cannot be rewritten, so it keeps the version of Redis 7.0. Redis decodes
 * each value by its type, whatever the header's version, and stops at a type that it does not know.
 */
bool dump_file_finish(struct dump_file *f)
{
    buf_u8(&f->out, RDB_OP_END);
    if (!write_out(f)) return false;
    if (f->part[0] && f->version != f->header_version && !rewrite_header(f)) return false;
    buf_u64(&f->out, f->sum);
    if (!write_out(f)) return false;
    /* EINVAL means that the destination, such as a pipe, has nothing to sync. */
    if (fsync(f->fd) != 0 && (f->part[0] || errno != EINVAL)) return failed(f, "sync");
    if (!f->part[0]) return true;
    if (rename(f->part, f->path) != 0 || !sync_directory(f)) return failed(f, "rename");
    f->part[0] = 0;
    return true;
}

void dump_file_close(struct dump_file *f)
{
    if (f->fd >= 0) (void)close(f->fd);
    if (f->fd >= 0 && f->part[0]) (void)unlink(f->part);
    buf_deinit(&f->out);
    f->fd = -1;
}
