#include "features/jobs/task/output.h"
#include "features/jobs/task/sorter.h"
#include "features/jobs/task/spill_file.h"
#include "features/jobs/task/worker.h"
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

/* ---- sorting ---- */

/* Only the keys and the pairs' places go through the sorter, so its memory does not depend on the
 * size of the values. */
struct place {
    uint64_t offset, size;
};

struct key_scan {
    const struct job_output *output;
    struct buf window; /* bytes of the output from `window_offset` on */
    uint64_t window_offset;
    struct place place; /* of the current pair */
    struct bytes key;
};

#define PAIR_HEAD_MAX (SORTER_KEY_MAX + 20) /* a key and two lengths */

/* Advances to the next pair. Returns 1, or 0 at the end, or -1 with a message in `error`. */
static int key_scan_next(struct key_scan *s, char *error)
{
    uint64_t at = s->place.offset + s->place.size, size = job_output_bytes(s->output);
    uint64_t window_end = s->window_offset + s->window.size;
    bool end;
    if (at == size) return 0;
    if (at + PAIR_HEAD_MAX > window_end && window_end < size) {
        buf_clear(&s->window);
        s->window_offset = at;
        if (!job_output_read(s->output, 0, at, 8 * PAIR_HEAD_MAX, &s->window, &end)) {
            fail_errno(error, "read");
            return -1;
        }
    }
    const uint8_t *head = s->window.data + (at - s->window_offset);
    struct reader r = {head, s->window.data + s->window.size, false};
    s->key = reader_blob(&r);
    uint64_t value_bytes = reader_bounded(&r, SORTER_VALUE_MAX);
    s->place = (struct place){at, (uint64_t)(r.at - head) + value_bytes};
    if (!r.bad && s->key.size <= SORTER_KEY_MAX && s->place.size <= size - at) return 1;
    (void)snprintf(error, TASK_ERROR_MAX, "the task's output is corrupt; submit the job again");
    return -1;
}

/* Returns 1 if some key is less than the one before it, 0 if none is, or -1 after an error. */
static int is_unsorted(const struct job_output *o, char *error)
{
    struct key_scan s = {.output = o};
    struct buf last = {0};
    int found;
    while ((found = key_scan_next(&s, error)) > 0 && bytes_compare(buf_bytes(&last), s.key) <= 0) {
        buf_clear(&last);
        buf_append_bytes(&last, s.key);
    }
    buf_deinit(&last);
    buf_deinit(&s.window);
    return found;
}

static bool fail_sorter(const struct sorter *sorter, char *error)
{
    (void)snprintf(error, TASK_ERROR_MAX, "%s", sorter_error(sorter));
    return false;
}

static bool add_places(const struct job_output *o, struct sorter *sorter, char *error)
{
    struct key_scan s = {.output = o};
    int found;
    while ((found = key_scan_next(&s, error)) > 0 &&
           sorter_add(sorter, 0, s.key, bytes_of(&s.place, sizeof s.place)))
        continue;
    buf_deinit(&s.window);
    return found > 0 ? fail_sorter(sorter, error) : found == 0;
}

static bool copy_in_order(const struct job_output *o, struct sorter *sorter, struct job_output *to,
                          char *error)
{
    struct groups *g = sorter_groups(sorter);
    SCOPED_BUF pair = {0};
    struct bytes key, value;
    struct place place;
    uint32_t partition;
    bool good = g, end;
    while (good && groups_next(g, &partition, &key) > 0)
        while (good && groups_value(g, &value) > 0) {
            memcpy(&place, value.data, sizeof place);
            buf_clear(&pair);
            good = job_output_read(o, 0, place.offset, place.size, &pair, &end)
                       ? job_output_put(to, 0, buf_bytes(&pair), error)
                       : fail_errno(error, "read");
        }
    if (sorter_error(sorter)[0]) return fail_sorter(sorter, error);
    return good && job_output_end(to, error);
}

bool job_output_sort(struct job_output *o, size_t memory_max, char *error)
{
    ASSERT(o->o.partitions == 1 && o->refs == 1);
    int unsorted = is_unsorted(o, error);
    if (unsorted <= 0) return unsorted == 0;
    int fd = o->o.dir ? worker_spill_open(o->o.dir) : -1;
    if (o->o.dir && fd < 0) return fail_errno(error, "sorted in a temporary file");
    struct sorter *sorter = sorter_new(&(struct sorter_options){
        .memory_max = fd < 0 ? SIZE_MAX : memory_max, .spill_fd = fd, .spill_max = o->o.bytes_max});
    struct job_output *sorted = job_output_new(&o->o), old = *o;
    bool good = add_places(o, sorter, error) && copy_in_order(o, sorter, sorted, error);
    if (good) {
        *o = *sorted;
        *sorted = old;
    }
    job_output_release(sorted);
    sorter_free(sorter);
    if (fd >= 0) (void)close(fd);
    return good;
}
