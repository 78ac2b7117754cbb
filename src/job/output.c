#include "job/output.h"
#include "job/spill_file.h"
#include "job/worker.h"
#include "base/assert.h"
#include "base/mem.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

struct job_output {
    struct job_output_options o;
    uint32_t refs, last; /* `last` is the partition being written. */
    int fd;              /* The temporary file, or -1 if all output is in memory. */
    struct spill_file *file;
    uint64_t file_bytes; /* Bytes written to the file. Later bytes are in `memory`. */
    struct buf memory;
    /* The start offset of each partition, followed by the total size. */
    uint64_t *partition_start;
};

struct job_output *job_output_new(const struct job_output_options *o)
{
    struct job_output *out = mem_zalloc(sizeof *out);
    ASSERT(o->partitions >= 1 && o->partitions <= JOB_PARTITIONS_MAX);
    *out = (struct job_output){.o = *o, .refs = 1, .fd = -1};
    out->partition_start = mem_zalloc((o->partitions + 1) * sizeof *out->partition_start);
    return out;
}

struct job_output *job_output_retain(struct job_output *o)
{
    o->refs++;
    return o;
}

void job_output_release(struct job_output *o)
{
    if (!o || --o->refs) return;
    spill_file_free(o->file);
    if (o->fd >= 0) (void)close(o->fd);
    buf_deinit(&o->memory);
    mem_free(o->partition_start);
    mem_free(o);
}

uint64_t job_output_bytes(const struct job_output *o)
{
    return o->file_bytes + o->memory.size;
}

size_t job_output_memory(const struct job_output *o)
{
    return o->memory.capacity;
}

bool job_output_in_memory(const struct job_output *o)
{
    return o->fd < 0;
}

static bool fail_errno(char *error, const char *what)
{
    (void)snprintf(error, TASK_ERROR_MAX,
                   "the task's output cannot be %s (%s); check the node's disk", what,
                   strerror(errno));
    return false;
}

/* Appends the in-memory bytes to the file, and creates the file if necessary. */
static bool to_file(struct job_output *o, char *error)
{
    if (o->fd < 0) o->fd = worker_spill_open(o->o.dir);
    if (o->fd < 0) return fail_errno(error, "stored in a temporary file");
    if (!o->file) o->file = spill_file_new(o->fd);
    if (!spill_file_append(o->file, buf_bytes(&o->memory))) return fail_errno(error, "written");
    o->file_bytes += o->memory.size;
    buf_clear(&o->memory);
    return true;
}

bool job_output_put(void *ctx, uint32_t partition, struct bytes pairs, char *error)
{
    struct job_output *o = ctx;
    if (partition >= o->o.partitions || partition < o->last) {
        (void)snprintf(error, TASK_ERROR_MAX,
                       "the task wrote its output partitions out of order; this is a bug in synod, "
                       "please report it");
        return false;
    }
    if (job_output_bytes(o) + pairs.size > o->o.bytes_max) {
        (void)snprintf(
            error, TASK_ERROR_MAX,
            "the task produced more than %llu bytes of output; raise LIMITS SPILL or emit less",
            (unsigned long long)o->o.bytes_max);
        return false;
    }
    while (o->last < partition) o->partition_start[++o->last] = job_output_bytes(o);
    if (o->o.dir && o->memory.size && o->memory.size + pairs.size > o->o.memory_max &&
        !to_file(o, error))
        return false;
    buf_append_bytes(&o->memory, pairs);
    return true;
}

bool job_output_end(struct job_output *o, char *error)
{
    while (o->last < o->o.partitions) o->partition_start[++o->last] = job_output_bytes(o);
    bool large = o->fd >= 0 || (o->o.dir && o->memory.size > o->o.memory_max);
    if (large && !to_file(o, error)) return false;
    struct buf fit = o->memory.size ? buf_copy(buf_bytes(&o->memory)) : (struct buf){0};
    buf_deinit(&o->memory);
    o->memory = fit;
    return true;
}

bool job_output_read(const struct job_output *o, uint32_t partition, uint64_t offset, size_t max,
                     struct buf *out, bool *end)
{
    ASSERT(o->last == o->o.partitions && partition < o->o.partitions);
    uint64_t from = o->partition_start[partition], size = o->partition_start[partition + 1] - from;
    if (offset > size) offset = size;
    size_t n = size - offset < max ? (size_t)(size - offset) : max;
    *end = offset + n == size;
    if (o->fd >= 0) return spill_file_read(o->file, from + offset, n, out);
    buf_append(out, o->memory.data + from + offset, n);
    return true;
}
