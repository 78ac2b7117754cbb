/* The child sends frames of this form: size (4 bytes, counting the rest of the frame), type (1
 * byte, enum dump_event), payload. */
#include "cli/dump/dump_reader.h"

#include "cli/options.h"
#include "job/worker_sandbox.h"
#include "redis/command/command.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <linux/close_range.h>

#define FRAME_MAX  (COMMAND_VALUE_MAX + (1u << 20))
#define READ_BYTES (256u << 10)
#define MEMORY     (2ull << 30) /* A compressed string is expanded in one piece. */
#define CPU_MS     (24 * 3600 * 1000ull)

/* ---- the child process ---- */

struct child {
    int fd;
    struct buf out;
    struct rdb_reading reading;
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

static bool child_send_command(void *ctx, const struct rdb_command *c)
{
    struct child *t = ctx;
    size_t size = 0;
    for (uint32_t i = 0; i < c->count; i++) size += c->arg[i].size;
    if (size > COMMAND_VALUE_MAX) {
        (void)snprintf(t->error, sizeof t->error,
                       "key '%.*s' has a value of %zu bytes, but synod's limit is %u MiB; remove "
                       "or split the key at the source",
                       (int)(c->key.size < 60 ? c->key.size : 60), (const char *)c->key.data, size,
                       COMMAND_VALUE_MAX >> 20);
        return false;
    }
    size_t from = frame_begin(t, DUMP_COMMAND);
    buf_u8(&t->out, c->kind);
    buf_varint(&t->out, c->database);
    buf_varint(&t->out, c->at);
    buf_blob(&t->out, c->key);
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
        buf_varint(&t->out, skipped->expired), buf_varint(&t->out, skipped->empty);
        buf_varint(&t->out, skipped->modules), buf_varint(&t->out, skipped->meta);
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

static _Noreturn void child_main(int fd, struct bytes file)
{
    struct child t = {.fd = fd, .reading = {.on_command = child_send_command, .ctx = &t}};
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)close_range(3, (unsigned)fd - 1, 0);
    (void)close_range((unsigned)fd + 1, ~0u, 0);
    t.reading.now_ms = (int64_t)time(NULL) * 1000;
    bool good = enter_sandbox(&t) && rdb_check(file, t.error);
    if (good) {
        frame_end(&t, frame_begin(&t, DUMP_CHECKED));
        child_flush(&t);
        good = rdb_read(file, &t.reading);
    }
    child_send_end(&t, good);
    _exit(0);
}

/* ---- the parent process ---- */

static bool map_file(struct dump_reader *d, const char *path, struct bytes *file)
{
    struct stat s;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &s) < 0) {
        (void)cli_fail("cannot read %s: %s", path, strerror(errno));
        if (fd >= 0) (void)close(fd);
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

bool dump_reader_open(struct dump_reader *d, const char *path)
{
    int ends[2];
    struct bytes file;
    *d = (struct dump_reader){.fd = -1};
    if (!map_file(d, path, &file)) return false;
    if (pipe2(ends, O_CLOEXEC) == 0) {
        d->fd = ends[0];
        d->pid = fork();
        if (d->pid == 0) child_main(ends[1], file);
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
    buf_deinit(&d->in), buf_deinit(&d->args);
    d->fd = -1, d->pid = 0;
}

/* Returns true for the commands that a dump can produce. A compromised child must not be able to
 * run any other command. */
static bool is_known(struct bytes verb)
{
    static const char *const known[] = {"SET",        "RPUSH",  "SADD",      "HSET",
                                        "HPEXPIREAT", "ZADD",   "XADD",      "XSETID",
                                        "XGROUP",     "XCLAIM", "PEXPIREAT", "FUNCTION"};
    for (size_t i = 0; i < sizeof known / sizeof *known; i++)
        if (bytes_equal(verb, bytes_str(known[i]))) return true;
    return false;
}

static enum dump_event failed(struct dump_reader *d, const char *why)
{
    (void)snprintf(d->error, sizeof d->error, "%s", why);
    d->ended = true;
    return DUMP_FAILED;
}

static enum dump_event take_command(struct dump_reader *d, struct reader *r)
{
    struct rdb_command *c = &d->command;
    *c = (struct rdb_command){.kind = reader_u8(r)};
    c->database = reader_varint(r);
    c->at = reader_varint(r);
    c->key = reader_blob(r);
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
    d->ended = true;
    if (type == DUMP_DONE) {
        d->skipped.expired = reader_varint(r), d->skipped.empty = reader_varint(r);
        d->skipped.modules = reader_varint(r), d->skipped.meta = reader_varint(r);
        return DUMP_DONE;
    }
    (void)snprintf(d->error, sizeof d->error, "%.*s", (int)reader_remaining(r),
                   (const char *)r->at);
    for (char *c = d->error; *c; c++)
        if (*c < ' ' || *c > '~') *c = '?';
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
