/* The child sends frames of this form: size (4 bytes, counting the rest of the frame), type (1
 * byte, enum dump_event), payload. */
#include "ext/transfer/import/dump_reader.h"

#include "base/array.h"
#include "cli/options.h"
#include "worker/worker_sandbox.h"
#include "rdb/module.h"
#include "redis/command/command.h"
#include "redis/protocol/resp.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <linux/close_range.h>

#define COMMAND_BYTES_MAX (RESP_REQUEST_MAX - (1u << 20)) /* Leaves room for the protocol. */
#define FRAME_MAX         RESP_REQUEST_MAX
#define READ_BYTES        (256u << 10)
#define MEMORY            (2ull << 30) /* A compressed string is expanded in one piece. */
#define CPU_MS            (24 * 3600 * 1000ull)

/* ---- the child process ---- */

struct child {
    int fd;
    struct buf out;
    struct rdb_reading reading;
    bool refused; /* The current key was refused, so its remaining commands are dropped. */
    char error[RDB_ERROR_MAX];
};

static void child_flush(struct child *t)
{
    for (size_t sent = 0; sent < t->out.size;) {
        ssize_t n = write(t->fd, t->out.data + sent, t->out.size - sent);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) _exit(1); /* The parent has closed the pipe. */
        sent += (size_t)n;
    }
    buf_clear(&t->out);
}

static size_t frame_begin(struct child *t, enum dump_event type)
{
    size_t from = t->out.size;
    buf_u32(&t->out, 0);
    buf_u8(&t->out, (uint8_t)type);
    return from;
}

static void frame_end(struct child *t, size_t from)
{
    size_t size = t->out.size - from - 4;
    for (int i = 0; i < 4; i++) t->out.data[from + (size_t)i] = (uint8_t)(size >> 8 * i);
}

static size_t key_frame_begin(struct child *t, enum dump_event type, const struct rdb_command *c)
{
    size_t from = frame_begin(t, type);
    buf_u8(&t->out, c->kind);
    buf_varint(&t->out, c->database);
    buf_varint(&t->out, c->at);
    buf_blob(&t->out,
             bytes_of(c->key.data, c->key.size < COMMAND_KEY_MAX ? c->key.size : COMMAND_KEY_MAX));
    return from;
}

static void child_send_refusal(struct child *t, const struct rdb_command *c, const char *reason)
{
    size_t from = key_frame_begin(t, DUMP_REFUSED, c);
    buf_append_bytes(&t->out, bytes_str(reason));
    frame_end(t, from);
    child_flush(t);
}

static void child_send_unsupported(void *ctx, const struct rdb_command *c, const char *type)
{
    char reason[64];
    (void)snprintf(reason, sizeof reason, "synod does not support its type, %s", type);
    child_send_refusal(ctx, c, c->kind == RDB_KIND_INDEX ? type : reason);
}

/* Returns the reason why a node would not accept the command, or NULL. */
static const char *exceeded_limit(const struct rdb_command *c)
{
    size_t size = 0;
    if (c->key.size > COMMAND_KEY_MAX) return "its name is longer than synod's limit of 64 KiB";
    for (uint32_t i = 0; i < c->count; i++) {
        size += c->arg[i].size + 16;
        if (c->arg[i].size > COMMAND_VALUE_MAX || size > COMMAND_BYTES_MAX)
            return "it has a value that is larger than synod's limit of 32 MiB";
    }
    return NULL;
}

static bool child_send_command(void *ctx, const struct rdb_command *c)
{
    struct child *t = ctx;
    const char *limit = t->refused ? NULL : exceeded_limit(c);
    if (limit) child_send_refusal(t, c, limit);
    if (limit || t->refused) {
        t->refused = c->count > 0;
        return true;
    }
    size_t from = key_frame_begin(t, DUMP_COMMAND, c);
    buf_varint(&t->out, c->count);
    for (uint32_t i = 0; i < c->count; i++) buf_blob(&t->out, c->arg[i]);
    frame_end(t, from);
    if (t->out.size >= READ_BYTES) child_flush(t);
    return true;
}

static void child_send_end(struct child *t, bool good)
{
    const struct rdb_skipped *skipped = &t->reading.skipped;
    const char *error = t->reading.error[0] ? t->reading.error : t->error;
    size_t from = frame_begin(t, good ? DUMP_DONE : DUMP_FAILED);
    if (good) {
        buf_varint(&t->out, skipped->expired);
        buf_varint(&t->out, skipped->empty);
        buf_varint(&t->out, skipped->meta);
    } else {
        buf_append_bytes(&t->out, bytes_str(error));
    }
    frame_end(t, from);
    child_flush(t);
}

static bool enter_sandbox(struct child *t)
{
    struct worker_limits limits = {.memory = MEMORY, .cpu_ms = CPU_MS, .file = 0};
    const char *step;
    if (worker_sandbox(&limits, &step)) return true;
    (void)snprintf(t->error, sizeof t->error,
                   "cannot sandbox the process that parses the file (%s: %s); run the import on a "
                   "system that permits seccomp filters",
                   step, strerror(errno));
    return false;
}

static _Noreturn void child_main(int fd, struct bytes file, struct rdb_options options)
{
    struct child t = {.fd = fd,
                      .reading = {.on_command = child_send_command,
                                  .on_unsupported = child_send_unsupported,
                                  .ctx = &t}};
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)close_range(3, (unsigned)fd - 1, 0);
    (void)close_range((unsigned)fd + 1, ~0u, 0);
    t.reading.options = options;
    bool good = enter_sandbox(&t) && rdb_check(&file, t.error);
    if (good) {
        frame_end(&t, frame_begin(&t, DUMP_CHECKED));
        child_flush(&t);
        good = rdb_read(file, &t.reading);
    }
    child_send_end(&t, good);
    _exit(0);
}

/* ---- the parent process ---- */

/* Returns false after printing an error. */
static bool copy_all(int from, const char *path, int to, const char *directory)
{
    uint8_t data[64 << 10];
    for (ssize_t size; (size = read(from, data, sizeof data)) != 0;) {
        if (size < 0 && errno == EINTR) continue;
        if (size < 0) {
            (void)cli_fail("cannot read %s: %s", path, strerror(errno));
            return false;
        }
        for (ssize_t done = 0, n; done < size; done += n) {
            if ((n = write(to, data + done, (size_t)(size - done))) > 0) continue;
            (void)cli_fail("cannot copy the dump into %s: %s; set --spool-dir to a directory with "
                           "enough space",
                           directory, strerror(errno));
            return false;
        }
    }
    return true;
}

/* Copies the input to a file without a name, and returns that file, or -1 after printing an error.
 * The default is not /tmp, which is often in memory. */
static int spool(int from, const char *path)
{
    char name[4096];
    const char *directory = getenv("TMPDIR");
    if (!directory || !*directory) directory = "/var/tmp";
    (void)snprintf(name, sizeof name, "%s/synod-import-XXXXXX", directory);
    int fd = mkostemp(name, O_CLOEXEC);
    if (fd < 0) {
        (void)cli_fail("cannot create a temporary file in %s: %s; set --spool-dir to a writable "
                       "directory",
                       directory, strerror(errno));
        return -1;
    }
    (void)unlink(name);
    if (copy_all(from, path, fd, directory)) return fd;
    (void)close(fd);
    return -1;
}

/* Returns a regular file that holds exactly the input, or -1 after printing an error. */
static int open_input(const char *path)
{
    struct stat s;
    int fd = strcmp(path, "-") == 0 ? fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 3)
                                    : open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        (void)cli_fail("cannot read %s: %s", path, strerror(errno));
        return -1;
    }
    if (fstat(fd, &s) == 0 && S_ISREG(s.st_mode) && lseek(fd, 0, SEEK_CUR) == 0) return fd;
    int copy = spool(fd, path);
    (void)close(fd);
    return copy;
}

/* Closes `fd`. */
static bool map_file(struct dump_reader *d, int fd, const char *path, struct bytes *file)
{
    struct stat s;
    if (fstat(fd, &s) < 0) {
        (void)cli_fail("cannot read %s: %s", path, strerror(errno));
        (void)close(fd);
        return false;
    }
    d->size = (uint64_t)s.st_size;
    void *data = s.st_size ? mmap(NULL, (size_t)s.st_size, PROT_READ, MAP_PRIVATE, fd, 0) : NULL;
    (void)close(fd);
    if (data == MAP_FAILED || !data) {
        (void)cli_fail("cannot read %s: %s", path, data ? strerror(errno) : "the file is empty");
        return false;
    }
    (void)madvise(data, (size_t)s.st_size, MADV_SEQUENTIAL);
    *file = bytes_of(data, (size_t)s.st_size);
    return true;
}

bool dump_reader_open(struct dump_reader *d, const char *path, struct rdb_options options)
{
    *d = (struct dump_reader){.fd = -1};
    int fd = open_input(path);
    return fd >= 0 && dump_reader_start(d, fd, path, options);
}

bool dump_reader_start(struct dump_reader *d, int fd, const char *path, struct rdb_options options)
{
    int ends[2];
    struct bytes file;
    *d = (struct dump_reader){.fd = -1};
    if (!map_file(d, fd, path, &file)) return false;
    if (pipe2(ends, O_CLOEXEC) == 0) {
        d->fd = ends[0];
        d->pid = fork();
        if (d->pid == 0) child_main(ends[1], file, options);
        (void)close(ends[1]);
    }
    (void)munmap((void *)file.data, file.size);
    if (d->fd >= 0 && d->pid > 0 && fcntl(d->fd, F_SETFL, O_NONBLOCK) == 0) return true;
    (void)cli_fail("cannot start a process to read %s: %s", path, strerror(errno));
    dump_reader_close(d);
    return false;
}

void dump_reader_close(struct dump_reader *d)
{
    if (d->fd >= 0) (void)close(d->fd);
    if (d->pid > 0) {
        (void)kill(d->pid, SIGKILL);
        while (waitpid(d->pid, NULL, 0) < 0 && errno == EINTR) continue;
    }
    buf_deinit(&d->in);
    buf_deinit(&d->args);
    d->fd = -1;
    d->pid = 0;
}

/* Returns true for the commands that a dump can produce. A compromised child must not be able to
 * run any other command. */
static bool is_known(struct bytes verb)
{
    static const char *const known[] = {
        "SET",      "RPUSH",    "SADD",      "HSET",        "HPEXPIREAT", "ZADD",
        "XADD",     "XSETID",   "XGROUP",    "XCLAIM",      "PEXPIREAT",  "FUNCTION",
        "XRESTORE", "JSON.SET", "FT.CREATE", "FT.ALIASADD", "SETRANGE",   "SREM"};
    for (size_t i = 0; i < COUNT_OF(known); i++)
        if (bytes_equal(verb, bytes_str(known[i]))) return true;
    return rdb_is_module_command(verb);
}

static enum dump_event failed(struct dump_reader *d, const char *why)
{
    (void)snprintf(d->error, sizeof d->error, "%s", why);
    d->ended = true;
    return DUMP_FAILED;
}

static void take_key(struct rdb_command *c, struct reader *r)
{
    *c = (struct rdb_command){.kind = reader_u8(r)};
    c->database = reader_varint(r);
    c->at = reader_varint(r);
    c->key = reader_blob(r);
}

static void take_error(struct dump_reader *d, struct reader *r)
{
    (void)snprintf(d->error, sizeof d->error, "%.*s", (int)reader_remaining(r),
                   (const char *)r->at);
    for (char *c = d->error; *c; c++)
        if (*c < ' ' || *c > '~') *c = '?';
}

static enum dump_event take_command(struct dump_reader *d, struct reader *r)
{
    struct rdb_command *c = &d->command;
    take_key(c, r);
    c->count = (uint32_t)reader_bounded(r, reader_remaining(r));
    buf_clear(&d->args);
    c->arg = (struct bytes *)buf_reserve(&d->args, (c->count + 1) * sizeof *c->arg);
    for (uint32_t i = 0; i < c->count; i++) c->arg[i] = reader_blob(r);
    if (r->bad || c->kind >= RDB_KINDS || (c->count && (c->count < 3 || !is_known(c->arg[0]))))
        return failed(d,
                      "the parser produced an invalid command; the file is corrupt or malicious");
    return DUMP_COMMAND;
}

static enum dump_event take(struct dump_reader *d, struct reader *r)
{
    uint8_t type = reader_u8(r);
    if (type == DUMP_COMMAND) return take_command(d, r);
    if (type == DUMP_CHECKED) return DUMP_CHECKED;
    if (type == DUMP_REFUSED) {
        take_key(&d->command, r);
        take_error(d, r);
        return DUMP_REFUSED;
    }
    d->ended = true;
    if (type == DUMP_DONE) {
        d->skipped.expired = reader_varint(r);
        d->skipped.empty = reader_varint(r);
        d->skipped.meta = reader_varint(r);
        return DUMP_DONE;
    }
    take_error(d, r);
    return DUMP_FAILED;
}

enum dump_event dump_reader_next(struct dump_reader *d)
{
    while (!d->ended) {
        struct reader r = reader_of(bytes_of(d->in.data + d->used, d->in.size - d->used));
        uint32_t size = reader_u32(&r);
        if (!r.bad && (size == 0 || size > FRAME_MAX))
            return failed(
                d, "the parser produced an invalid message; the file is corrupt or malicious");
        if (!r.bad && reader_remaining(&r) >= size) {
            struct reader frame = reader_of(reader_take(&r, size));
            d->used += 4 + size;
            return take(d, &frame);
        }
        buf_drop_front(&d->in, d->used);
        d->used = 0;
        ssize_t n = read(d->fd, buf_reserve(&d->in, READ_BYTES), READ_BYTES);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0 && errno == EAGAIN) return DUMP_NOTHING;
        if (n <= 0)
            return failed(d, "the process that parses the file exited early; the file is corrupt, "
                             "or parsing it needs more than 2 GiB of memory");
        d->in.size += (size_t)n;
    }
    return DUMP_FAILED;
}
