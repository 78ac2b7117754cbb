/* Tests the host's files: creation is atomic, writes are durable, and failures have clear
 * errors. */
#include "world.h"
#include "host/internal.h"

#include <signal.h>
#include <sys/resource.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>

enum { BLOCKS = 64, FILE_BYTES = BLOCKS * IO_BLOCK };

static uint8_t *aligned(size_t size)
{
    void *p = NULL;
    assert_int_equal(posix_memalign(&p, IO_BLOCK, size), 0);
    memset(p, 0, size);
    return p;
}

struct op {
    struct io_write write;
    struct io_read read;
    int done;
    int64_t result;
};

static void op_written(void *ctx, int error)
{
    struct op *o = ctx;
    o->done++;
    o->result = error;
}

static void op_read(void *ctx, int64_t result)
{
    struct op *o = ctx;
    o->done++;
    o->result = result;
}

static bool op_is_done(void *ctx)
{
    return ((struct op *)ctx)->done > 0;
}

static int64_t write_and_wait(struct world *w, struct io_file *f, const void *data, size_t size,
                              uint64_t offset)
{
    struct op o = {
        .write = {.data = data, .size = size, .offset = offset, .done = op_written, .ctx = &o}};
    io_file_write(w->io, f, &o.write);
    assert_int_equal(o.done, 0);
    world_run(w, op_is_done, &o);
    assert_int_equal(o.done, 1);
    return o.result;
}

static int64_t read_and_wait(struct world *w, struct io_file *f, void *data, size_t size,
                             uint64_t offset)
{
    struct op o = {
        .read = {.data = data, .size = size, .offset = offset, .done = op_read, .ctx = &o}};
    io_file_read(w->io, f, &o.read);
    assert_int_equal(o.done, 0);
    world_run(w, op_is_done, &o);
    assert_int_equal(o.done, 1);
    return o.result;
}

static void append_name(void *ctx, const char *name)
{
    strcat(ctx, name);
    strcat(ctx, " ");
}

ALL(files_are_created_listed_renamed_and_removed)
{
    struct world w = {0};
    struct io_file *f;
    char names[256] = "";
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "log-2", 0, &f), -ENOENT);
    assert_null(f);
    static const char *made[] = {"log-2", "log-10", "log-1", "meta"};
    for (int i = 0; i < 4; i++) {
        assert_int_equal(io_file_open(w.io, made[i], 100000, &f), 0);
        assert_int_equal(io_file_size(w.io, f), 100000);
        io_file_close(w.io, f);
    }
    static const char *bad[] = {"", "a/b", "..", ".hidden", "LOCK"};
    for (int i = 0; i < 5; i++) assert_int_equal(io_file_open(w.io, bad[i], 10, &f), -EINVAL);

    assert_int_equal(io_file_list(w.io, "log-", append_name, names), 0);
    assert_string_equal(names, "log-1 log-10 log-2 ");
    assert_int_equal(io_file_rename(w.io, "log-10", "log-3"), 0);
    assert_int_equal(io_file_remove(w.io, "log-1"), 0);
    assert_int_equal(io_file_remove(w.io, "log-1"), -ENOENT);
    names[0] = 0;
    assert_int_equal(io_file_list(w.io, "", append_name, names), 0);
    assert_string_equal(names, "log-2 log-3 meta ");
    assert_true(io_disk_free_bytes(w.io) > 0);
    world_end(&w);
}

ALL(a_new_file_is_preallocated_and_reads_as_zeros)
{
    struct world w = {0};
    struct io_file *f;
    struct stat st;
    char path[256];
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "segment", 3 << 20, &f), 0);
    uint8_t *data = aligned(3 << 20), *zeros = aligned(3 << 20);
    memset(data, 1, 3 << 20);
    assert_int_equal(read_and_wait(&w, f, data, 3 << 20, 0), 3 << 20);
    assert_memory_equal(data, zeros, 3 << 20);
    snprintf(path, sizeof path, "%s/segment", w.dir);
    assert_int_equal(stat(path, &st), 0);
    assert_true(st.st_blocks * 512 >= 3 << 20);
    io_file_close(w.io, f);
    free(data);
    free(zeros);
    world_end(&w);
}

struct write_batch {
    struct op op[16];
    int done, errors;
};

static void write_batch_done(void *ctx, int error)
{
    struct write_batch *t = ctx;
    t->done++;
    t->errors += error != 0;
}

static bool write_batch_is_done(void *ctx)
{
    return ((struct write_batch *)ctx)->done == 16;
}

ALL(concurrent_random_writes_match_an_in_memory_model)
{
    struct world w = {0};
    struct io_file *f;
    struct prng r;
    prng_init(&r, 7);
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &f), 0);
    uint8_t *model = aligned(FILE_BYTES), *data = aligned(16 * 4 * IO_BLOCK),
            *back = aligned(FILE_BYTES);

    for (int round = 0; round < 20; round++) {
        struct write_batch t = {0};
        for (int i = 0; i < 16;
             /* Each write has its own four blocks, so the order of the writes does not matter. */
             i++) {
            uint8_t *p = data + i * 4 * IO_BLOCK;
            size_t blocks = 1 + prng_below(&r, 4);
            uint64_t offset = ((uint64_t)i * 4 + prng_below(&r, 5 - blocks)) * IO_BLOCK;
            for (size_t k = 0; k < blocks * IO_BLOCK; k++) p[k] = (uint8_t)prng_u64(&r);
            memcpy(model + offset, p, blocks * IO_BLOCK);
            t.op[i].write = (struct io_write){.data = p,
                                              .size = blocks * IO_BLOCK,
                                              .offset = offset,
                                              .done = write_batch_done,
                                              .ctx = &t};
            io_file_write(w.io, f, &t.op[i].write);
        }
        world_run(&w, write_batch_is_done, &t);
        assert_int_equal(t.errors, 0);
    }
    assert_int_equal(read_and_wait(&w, f, back, FILE_BYTES, 0), FILE_BYTES);
    assert_memory_equal(back, model, FILE_BYTES);
    assert_int_equal(read_and_wait(&w, f, back, 2 * IO_BLOCK, FILE_BYTES - IO_BLOCK), IO_BLOCK);
    assert_int_equal(read_and_wait(&w, f, back, IO_BLOCK, FILE_BYTES), 0);
    struct host_stats stats;
    host_stats(w.host, &stats);
    assert_int_equal(stats.file_writes, 320);
    assert_true(stats.file_write_ns_max > 0 &&
                stats.file_write_ns_total >= stats.file_write_ns_max);
    io_file_close(w.io, f);
    free(model), free(data), free(back);
    world_end(&w);
}

ALL(unaligned_blocking_reads_and_writes_match_an_in_memory_model)
{
    struct world w = {0};
    struct io_file *f;
    struct prng r;
    enum { SIZE = 3 * (1 << 20) + 777, MORE = SIZE + 5000 };
    prng_init(&r, 9);
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", SIZE, &f), 0);
    uint8_t *model = mem_zalloc(MORE), *data = mem_zalloc(MORE);
    uint64_t size = SIZE;
    for (int i = 0; i < 60; i++) {
        uint64_t offset = prng_below(&r, size + 1);
        size_t n = (size_t)prng_below(&r, prng_chance(&r, 800000) ? 9000 : 2500000) + 1;
        if (offset + n > MORE) n = (size_t)(MORE - offset);
        if (n == 0) continue;
        if (prng_chance(&r, 500000)) {
            for (size_t k = 0; k < n; k++) model[offset + k] = (uint8_t)prng_u64(&r);
            assert_int_equal(io_file_write_blocking(w.io, f, model + offset, n, offset), 0);
            if (offset + n > size) size = offset + n;
            assert_int_equal(io_file_size(w.io, f), size);
        } else {
            int64_t want = (int64_t)(offset + n > size ? size - offset : n);
            assert_int_equal(io_file_read_blocking(w.io, f, data, n, offset), want);
            assert_memory_equal(data, model + offset, (size_t)want);
        }
    }
    assert_true(size > SIZE);
    assert_int_equal(io_file_read_blocking(w.io, f, data, 100, size + 10000), 0);
    io_file_close(w.io, f);
    mem_free(model), mem_free(data);
    world_end(&w);
}

struct pool_io {
    struct world *w;
    struct io_file *f;
    struct io_work work;
    int error;
    bool done;
};

static void pool_io_run(void *ctx)
{
    struct pool_io *b = ctx;
    uint8_t data[1000], back[1000];
    for (int i = 0; i < 20 && !b->error; i++) {
        memset(data, i, sizeof data);
        b->error = io_file_write_blocking(b->w->io, b->f, data, sizeof data,
                                          (uint64_t)(40 * IO_BLOCK + i * 1000));
        if (!b->error && io_file_read_blocking(b->w->io, b->f, back, sizeof back,
                                               (uint64_t)(40 * IO_BLOCK + i * 1000)) != 1000)
            b->error = -EIO;
        if (!b->error && memcmp(data, back, sizeof data) != 0) b->error = -EBADMSG;
    }
    struct io_file *g;
    if (!b->error) b->error = io_file_open(b->w->io, "made-on-the-pool", 8192, &g);
    if (!b->error) io_file_close(b->w->io, g);
}

static void pool_io_done(void *ctx)
{
    ((struct pool_io *)ctx)->done = true;
}

ALL(pool_threads_may_use_files_while_the_event_loop_writes)
{
    struct world w = {0};
    struct pool_io b = {.w = &w, .work = {pool_io_run, pool_io_done, &b}};
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &b.f), 0);
    uint8_t *data = aligned(IO_BLOCK);
    io_work(w.io, &b.work);
    for (int i = 0; i < 20; i++)
        assert_int_equal(write_and_wait(&w, b.f, data, IO_BLOCK, (uint64_t)i * IO_BLOCK), 0);
    world_run(&w, world_is_set, &b.done);
    assert_int_equal(b.error, 0);
    io_file_close(w.io, b.f);
    free(data);
    world_end(&w);
}

ALL(closing_a_file_lets_a_pending_write_complete)
{
    struct world w = {0};
    struct io_file *f;
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &f), 0);
    uint8_t *data = aligned(IO_BLOCK);
    memset(data, 5, IO_BLOCK);
    struct op o = {
        .write = {.data = data, .size = IO_BLOCK, .offset = 0, .done = op_written, .ctx = &o}};
    io_file_write(w.io, f, &o.write);
    io_file_close(w.io, f);
    world_run(&w, op_is_done, &o);
    assert_int_equal(o.result, 0);
    memset(data, 0, IO_BLOCK);
    assert_int_equal(io_file_open(w.io, "f", 0, &f), 0);
    assert_int_equal(io_file_read_blocking(w.io, f, data, IO_BLOCK, 0), IO_BLOCK);
    assert_int_equal(data[77], 5);
    o.done = 0;
    /* Freeing the host waits for this write, but does not run its callback. */
    io_file_write(w.io, f, &o.write);
    world_end(&w);
    assert_int_equal(o.done, 0);
    free(data);
}

/* A file size limit makes the kernel write only the first half. The host must try to write the rest
 * and report the error of that attempt. */
ALL(a_short_write_is_never_reported_as_successful)
{
    struct world w = {0};
    struct io_file *f;
    struct rlimit old, tight;
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", 8 * IO_BLOCK, &f), 0);
    uint8_t *data = aligned(8 * IO_BLOCK);
    signal(SIGXFSZ, SIG_IGN);
    getrlimit(RLIMIT_FSIZE, &old);
    tight = (struct rlimit){4 * IO_BLOCK, old.rlim_max};
    setrlimit(RLIMIT_FSIZE, &tight);
    int64_t result = write_and_wait(&w, f, data, 8 * IO_BLOCK, 0);
    setrlimit(RLIMIT_FSIZE, &old);
    assert_int_equal(result, -EFBIG);
    io_file_close(w.io, f);
    free(data);
    world_end(&w);
}

/* ---- Injected faults ---- */

ALL(injected_faults_fail_writes_delay_them_and_limit_free_space)
{
    struct world w = {0};
    struct io_file *f;
    world_make_dir(&w);
    world_start(&w, backend, "write-eio-after=2,enospc-room=12345,dsync-delay-ms=30");
    assert_int_equal(io_disk_free_bytes(w.io), 12345);
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &f), 0);
    uint8_t *data = aligned(IO_BLOCK);
    uint64_t before = io_now(w.io);
    assert_int_equal(write_and_wait(&w, f, data, IO_BLOCK, 0), 0);
    assert_true(io_now(w.io) - before >= 30 * 1000000);
    assert_int_equal(io_file_write_blocking(w.io, f, data, 10, 0), 0);
    memset(data, 9, IO_BLOCK);
    assert_int_equal(write_and_wait(&w, f, data, IO_BLOCK, 0), -EIO);
    assert_int_equal(io_file_write_blocking(w.io, f, data, 10, 0), -EIO);
    assert_int_equal(read_and_wait(&w, f, data, IO_BLOCK, 0), IO_BLOCK);
    assert_int_equal(data[0], 0);
    io_file_close(w.io, f);
    free(data);
    world_end(&w);
}

TEST(an_invalid_fault_specification_is_rejected)
{
    static const char *bad[] = {"write-eio",
                                "write-eio-after=",
                                "write-eio-after=x",
                                "nonsense=3",
                                "enospc-room=1,oops=2",
                                ",",
                                "dsync-delay-ms=-1",
                                "dsync-delay-ms=9223372036854775807"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        char error[256] = "";
        struct host_options options = {.fault = bad[i]};
        assert_null(host_new(&options, error, sizeof error));
        assert_non_null(strstr(error, "unknown fault"));
    }
}

/* ---- The data directory ---- */

static struct host *try_dir(const char *dir, char error[256])
{
    struct host_options options = {.data_dir = dir, .backend = HOST_EPOLL};
    error[0] = 0;
    return host_new(&options, error, 256);
}

TEST(only_one_host_at_a_time_can_lock_a_data_directory)
{
    struct world w = {0};
    char error[256], pid[32];
    world_make_dir(&w);
    world_start(&w, HOST_EPOLL, NULL);
    assert_null(try_dir(w.dir, error));
    snprintf(pid, sizeof pid, "(pid %d)", getpid());
    assert_non_null(strstr(error, "in use by another process"));
    assert_non_null(strstr(error, pid));
    host_free(w.host);
    struct host *h = try_dir(w.dir, error);
    assert_non_null(h);
    w.host = h;
    world_end(&w);
}

TEST(a_missing_directory_is_created_with_its_parents_and_a_file_path_is_rejected)
{
    struct world w = {0};
    char error[256], path[256], file[300];
    world_make_dir(&w);
    snprintf(path, sizeof path, "%s/a/b/", w.dir);
    struct host *h = try_dir(path, error);
    assert_non_null(h);
    host_free(h);
    snprintf(file, sizeof file, "%s/a/b/LOCK", w.dir);
    assert_null(try_dir(file, error));
    assert_non_null(strstr(error, "Not a directory"));
    assert_null(try_dir("", error));
    world_remove_dir(path);
    snprintf(path, sizeof path, "%s/a", w.dir);
    rmdir(path);
    rmdir(w.dir);
}

TEST(an_unwritable_directory_is_rejected_with_permission_denied)
{
    struct world w = {0};
    int status;
    world_make_dir(&w);
    chmod(w.dir, 0555);
    pid_t pid = fork();
    if (pid == 0) {
        char error[256];
        if (geteuid() == 0 && setresuid(65534, 65534, 65534) != 0) _exit(77);
        _exit(try_dir(w.dir, error) || !strstr(error, "Permission denied") ||
              !strstr(error, w.dir));
    }
    waitpid(pid, &status, 0);
    world_remove_dir(w.dir);
    if (WEXITSTATUS(status) == 77) skip();
    assert_int_equal(status, 0);
}

TEST(a_partially_created_file_is_removed_at_startup)
{
    struct world w = {0};
    char path[256];
    world_make_dir(&w);
    snprintf(path, sizeof path, "%s/.new-log-1-7f", w.dir);
    int fd = open(path, O_CREAT | O_WRONLY, 0644);
    assert_true(fd >= 0);
    close(fd);
    world_start(&w, HOST_EPOLL, NULL);
    assert_int_equal(access(path, F_OK), -1);
    world_end(&w);
}

ALL(files_work_on_a_file_system_without_direct_io)
{
    struct world w = {.dir = "/dev/shm/synod-test-XXXXXX"};
    struct io_file *f;
    if (!mkdtemp(w.dir)) skip();
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &f), 0);
    uint8_t *data = aligned(IO_BLOCK);
    memset(data, 3, IO_BLOCK);
    assert_int_equal(write_and_wait(&w, f, data, IO_BLOCK, IO_BLOCK), 0);
    uint8_t byte = 0;
    assert_int_equal(io_file_read_blocking(w.io, f, &byte, 1, IO_BLOCK + 5), 1);
    assert_int_equal(byte, 3);
    io_file_close(w.io, f);
    free(data);
    world_end(&w);
}

/* ---- Writing through io_uring or through threads ---- */

static void write_text_file(const char *dir, const char *name, const char *word)
{
    char path[256];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    int fd = open(path, O_CREAT | O_TRUNC | O_WRONLY, 0644);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, word, strlen(word)), strlen(word));
    close(fd);
}

TEST(a_disk_with_a_cache_and_without_fua_needs_flushes)
{
    struct world w = {0};
    world_make_dir(&w);
    /* no information, as on tmpfs or overlayfs */
    assert_false(file_pool_queue_needs_flush(w.dir));
    write_text_file(w.dir, "write_cache", "write back\n");
    assert_true(file_pool_queue_needs_flush(w.dir)); /* Older kernels do not report FUA support. */
    write_text_file(w.dir, "fua", "0\n");
    assert_true(file_pool_queue_needs_flush(w.dir));
    write_text_file(w.dir, "fua", "1\n");
    assert_false(file_pool_queue_needs_flush(w.dir));
    write_text_file(w.dir, "write_cache", "write through\n");
    write_text_file(w.dir, "fua", "0\n");
    assert_false(file_pool_queue_needs_flush(w.dir));
    world_remove_dir(w.dir);
}

TEST(the_need_for_flushes_is_read_from_the_disk_of_the_directory)
{
    struct world w = {.dir = "/dev/shm/synod-test-XXXXXX"};
    struct stat st;
    char path[128];
    if (!mkdtemp(w.dir)) skip();
    int fd = open(w.dir, O_RDONLY | O_DIRECTORY);
    assert_false(file_pool_disk_needs_flush(fd));
    assert_false(file_pool_disk_needs_flush(-1));
    close(fd);
    world_remove_dir(w.dir);

    world_make_dir(&w);
    fd = open(w.dir, O_RDONLY | O_DIRECTORY);
    assert_int_equal(fstat(fd, &st), 0);
    snprintf(path, sizeof path, "/sys/dev/block/%u:%u/queue", major(st.st_dev), minor(st.st_dev));
    if (access(path, F_OK) == 0)
        assert_int_equal(file_pool_disk_needs_flush(fd), file_pool_queue_needs_flush(path));
    close(fd);
    world_remove_dir(w.dir);
}

TEST(threads_do_the_writes_during_batch_work_if_the_disk_needs_flushes)
{
    static const uint64_t ms = 1000000;
    struct host h = {.writes = HOST_WRITES_AUTO};
    assert_false(file_pool_handles_writes(&h, 5 * ms)); /* No batch work has run yet. */
    h.batch_started_at = 1000 * ms;
    assert_true(file_pool_handles_writes(&h, 1000 * ms));
    assert_true(file_pool_handles_writes(&h, 5999 * ms));
    assert_false(file_pool_handles_writes(&h, 6000 * ms));
    h.writes = HOST_WRITES_BY_URING;
    assert_false(file_pool_handles_writes(&h, 1000 * ms));
    h.writes = HOST_WRITES_BY_THREADS;
    assert_true(file_pool_handles_writes(&h, 9000 * ms));
}

static void nothing(void *ctx)
{
    (void)ctx;
}

static void set_flag(void *ctx)
{
    *(bool *)ctx = true;
}

/* Counts the threads of this process, except the kernel's io_uring workers. */
static int count_threads(void)
{
    int count = 0;
    char path[300], name[32];
    DIR *dir = opendir("/proc/self/task");
    for (const struct dirent *e; (e = readdir(dir));) {
        snprintf(path, sizeof path, "/proc/self/task/%s/comm", e->d_name);
        int fd = e->d_name[0] == '.' ? -1 : open(path, O_RDONLY);
        ssize_t n = fd < 0 ? -1 : read(fd, name, sizeof name - 1);
        name[n > 0 ? n : 0] = 0;
        count += n > 0 && strncmp(name, "iou-", 4) != 0;
        if (fd >= 0) close(fd);
    }
    closedir(dir);
    return count;
}

TEST(batch_work_moves_writes_to_pool_threads)
{
    struct world w = {0};
    struct io_file *f;
    bool done = false;
    struct io_work work = {.run = nothing, .done = set_flag, .ctx = &done, .batch = true};
    if (!world_has_uring()) skip();
    world_make_dir(&w);
    world_start(&w, HOST_URING, NULL);
    w.host->writes = HOST_WRITES_AUTO; /* as on a disk that needs flushes */
    assert_int_equal(io_file_open(w.io, "f", FILE_BYTES, &f), 0);
    uint8_t *data = aligned(IO_BLOCK);
    int before = count_threads();
    assert_int_equal(write_and_wait(&w, f, data, IO_BLOCK, 0), 0);
    assert_int_equal(count_threads(), before);

    io_work(w.io, &work);
    world_run(&w, world_is_set, &done);
    before = count_threads();
    assert_int_equal(write_and_wait(&w, f, data, IO_BLOCK, 0), 0);
    assert_true(count_threads() > before);
    io_file_close(w.io, f);
    free(data);
    world_end(&w);
}

ALL(files_are_open_for_synchronous_writes)
{
    struct world w = {0};
    struct io_file *f;
    struct stat st, other;
    char path[256];
    int found = 0;
    world_make_dir(&w);
    world_start(&w, backend, NULL);
    assert_int_equal(io_file_open(w.io, "log-1", FILE_BYTES, &f), 0);
    snprintf(path, sizeof path, "%s/log-1", w.dir);
    assert_int_equal(stat(path, &st), 0);
    for (int fd = 3; fd < 256; fd++) {
        if (fstat(fd, &other) != 0 || other.st_ino != st.st_ino || other.st_dev != st.st_dev)
            continue;
        found++;
        assert_true(fcntl(fd, F_GETFL) & O_DSYNC);
    }
    assert_int_equal(found, 1);
    io_file_close(w.io, f);
    world_end(&w);
}
