/* File operations on blocking threads. The epoll backend uses them for all file I/O, because epoll
 * does not support files. The io_uring backend uses them for writes only if the disk needs a cache
 * flush after each write and this node is running batch work.
 *
 * Such a disk has a volatile write cache and no force-unit-access (FUA) writes. Linux completes an
 * asynchronous O_DSYNC write on it in a kernel thread, which issues the flush. The scheduler weighs
 * that thread against this process's whole session, so while the session is busy, the flush waits
 * for the end of the session's time slice. One of our own threads belongs to the session instead,
 * and preempts the batch threads, which are SCHED_IDLE (pool.h). In all other cases io_uring is
 * faster. */
#include "base/mem.h"
#include "host/internal.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

/* Batch work is assumed to continue for this long after it was last submitted. It may still be
 * running in another node on this machine, because a job ends at different times on different
 * nodes. */
#define FILE_POOL_AFTER_BATCH_NS 5000000000u

/* ---- choosing between threads and io_uring ---- */

/* Reads the first line of a sysfs file into `value`, or "" if the file is missing. */
static void read_sysfs_value(const char *queue, const char *name, char value[32])
{
    char path[512];
    (void)snprintf(path, sizeof path, "%s/%s", queue, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, value, 31);
    value[n > 0 ? n : 0] = 0;
    value[strcspn(value, "\n")] = 0;
    if (fd >= 0) close(fd);
}

bool file_pool_queue_needs_flush(const char *queue)
{
    char cache[32], fua[32];
    read_sysfs_value(queue, "write_cache", cache);
    read_sysfs_value(queue, "fua", fua);
    return strcmp(cache, "write back") == 0 && strcmp(fua, "1") != 0;
}

bool file_pool_disk_needs_flush(int dir_fd)
{
    struct stat st;
    char queue[128];
    if (dir_fd < 0 || fstat(dir_fd, &st) != 0) return false;
    int n =
        snprintf(queue, sizeof queue, "/sys/dev/block/%u:%u/", major(st.st_dev), minor(st.st_dev));
    (void)snprintf(queue + n, sizeof queue - (size_t)n, "queue");
    if (file_pool_queue_needs_flush(queue)) return true;
    /* a partition uses its parent's queue */
    (void)snprintf(queue + n, sizeof queue - (size_t)n, "../queue");
    return file_pool_queue_needs_flush(queue);
}

bool file_pool_handles_writes(const struct host *h, uint64_t now)
{
    return h->writes == HOST_WRITES_BY_THREADS ||
           (h->writes == HOST_WRITES_AUTO && h->batch_started_at &&
            now - h->batch_started_at < FILE_POOL_AFTER_BATCH_NS);
}

/* ---- operations ---- */

struct file_op {
    struct pool_job job; /* must be first */
    struct io_file *file;
    struct io_write *write; /* exactly one of `write` and `read` is set */
    struct io_read *read;
    uint64_t since;
    int64_t result;
};

static void file_op_run(struct pool_job *job)
{
    struct file_op *op = (struct file_op *)job;
    if (op->write)
        op->result =
            files_write_whole(op->file, op->write->data, op->write->size, op->write->offset);
    else
        op->result = files_read_whole(op->file, op->read->data, op->read->size, op->read->offset);
}

static void file_op_finish(struct pool_job *job)
{
    struct file_op op = *(struct file_op *)job;
    mem_free(job);
    if (op.write)
        files_write_done(op.file, op.write, op.since, (int)op.result);
    else
        files_read_done(op.file, op.read, op.result);
}

static void file_op_drop(struct pool_job *job)
{
    mem_free(job);
}

static void file_op_start(struct host *h, struct file_op op)
{
    struct file_op *job = mem_alloc(sizeof *job);
    op.job = (struct pool_job){.run = file_op_run, .finish = file_op_finish, .drop = file_op_drop};
    *job = op;
    pool_push(h->file_pool, &job->job);
}

void file_pool_write(struct host *h, struct io_file *f, struct io_write *w)
{
    file_op_start(h, (struct file_op){.file = f, .write = w, .since = host_now()});
}

void file_pool_read(struct host *h, struct io_file *f, struct io_read *r)
{
    file_op_start(h, (struct file_op){.file = f, .read = r});
}
