#include "cli/dump/dump_file.h"

#include "cli/options.h"
#include "rdb/format.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <unistd.h>

#define WRITE_BYTES (1u << 20)
#define HEAD        9
#define FOOTER      10 /* The version and checksum bytes that end a DUMP payload. */

static bool failed(const struct dump_file *f, const char *operation)
{
    (void)cli_fail("cannot %s %s: %s", operation, f->part, strerror(errno));
    return false;
}

static bool write_out(struct dump_file *f)
{
    f->sum = rdb_crc64(f->sum, buf_bytes(&f->out));
    for (size_t done = 0; done < f->out.size;) {
        ssize_t n = write(f->fd, f->out.data + done, f->out.size - done);
        if (n < 0 && errno == EINTR) continue;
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

static void put_aux_field(struct buf *out, const char *name, const char *value)
{
    buf_u8(out, RDB_OP_AUX);
    rdb_put_string(out, bytes_str(name));
    rdb_put_string(out, bytes_str(value));
}

bool dump_file_open(struct dump_file *f, const char *path)
{
    *f = (struct dump_file){.fd = -1, .version = RDB_VERSION};
    int size = snprintf(f->path, sizeof f->path, "%s", path);
    if (size <= 0 || (size_t)size >= sizeof f->path) {
        (void)cli_fail("cannot create the dump file: its path is empty or too long");
        return false;
    }
    (void)snprintf(f->part, sizeof f->part, "%s.part", path);
    (void)unlink(f->part); /* An existing file would keep its mode, or could be a symbolic link. */
    f->fd = open(f->part, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (f->fd < 0) return failed(f, "create");
    buf_printf(&f->out, "REDIS%04u", f->version);
    put_aux_field(&f->out, "synod-ver", SYNOD_VERSION);
    return true;
}

bool dump_file_functions(struct dump_file *f, struct bytes payload)
{
    if (payload.size > FOOTER) buf_append(&f->out, payload.data, payload.size - FOOTER);
    buf_u8(&f->out, RDB_OP_DATABASE);
    rdb_put_length(&f->out, 0);
    return flush_if_full(f);
}

void dump_file_select(struct dump_file *f, uint8_t db)
{
    if (db == f->db) return;
    f->db = db;
    buf_u8(&f->out, RDB_OP_DATABASE);
    rdb_put_length(&f->out, db);
}

static void count(struct dump_file *f, uint8_t type)
{
    static const uint8_t kind[] = {[RDB_STRING] = RDB_KIND_STRING,   [RDB_LIST] = RDB_KIND_LIST,
                                   [RDB_SET] = RDB_KIND_SET,         [RDB_ZSET] = RDB_KIND_ZSET,
                                   [RDB_STREAM_2] = RDB_KIND_STREAM, [RDB_HASH] = RDB_KIND_HASH,
                                   [RDB_HASH_TTL] = RDB_KIND_HASH};
    if (type < sizeof kind) f->keys[kind[type]]++;
    f->total++;
    if (type == RDB_HASH_TTL) f->version = RDB_VERSION_FIELD_TTL;
}

bool dump_file_key(struct dump_file *f, struct bytes key, int64_t expire_ms, struct bytes value)
{
    if (!value.size) return true;
    if (expire_ms >= 0) {
        buf_u8(&f->out, RDB_OP_EXPIRE_MS);
        buf_u64(&f->out, (uint64_t)expire_ms);
    }
    count(f, value.data[0]);
    buf_u8(&f->out, value.data[0]);
    rdb_put_string(&f->out, key);
    return dump_file_more(f, bytes_of(value.data + 1, value.size - 1));
}

bool dump_file_more(struct dump_file *f, struct bytes value)
{
    buf_append_bytes(&f->out, value);
    return flush_if_full(f);
}

/* Hash fields with an expiry need a newer RDB version. This rewrites the version in the header, and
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

bool dump_file_finish(struct dump_file *f)
{
    buf_u8(&f->out, RDB_OP_END);
    if (!write_out(f) || (f->version != RDB_VERSION && !rewrite_header(f))) return false;
    buf_u64(&f->out, f->sum);
    if (!write_out(f)) return false;
    if (fsync(f->fd) != 0) return failed(f, "sync");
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
