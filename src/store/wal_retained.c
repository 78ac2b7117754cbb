/* The retained segments of the WAL (wal_retained.h).
 *
 * The file "retained-SEQUENCE.index" has a struct index_header, its struct index_entry elements,
 * and a struct wal_location for each log entry. The locations need no checksum, because each one
 * contains that of its record. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "store/wal_internal.h"

#define FILE_PREFIX  "retained-"
#define INDEX_SUFFIX ".index"
#define NAME_BYTES   48

struct index_header {
    uint64_t checksum; /* Covers the rest of the header and the runs. Its seed is the WAL's id. */
    uint64_t sequence, segment_bytes;
    uint32_t run_count, encrypted;
    struct file_key_id key_id;
};
_Static_assert(sizeof(struct index_header) == 64, "the on-disk layout must not change");

struct index_entry {
    struct retained_run run;
    uint64_t replica;
};
_Static_assert(sizeof(struct index_entry) == 40, "the on-disk layout must not change");

struct retained_segment {
    struct list link;
    struct retained_file file;
    uint32_t run_count, required_count; /* R4 */
    bool taken; /* The segment file is neither live nor retired, and counts in `bytes`. */
};

static const char *segment_name(uint64_t sequence, char out[NAME_BYTES])
{
    snprintf(out, NAME_BYTES, FILE_PREFIX "%020" PRIu64, sequence);
    return out;
}

static const char *index_name(uint64_t sequence, char out[NAME_BYTES])
{
    snprintf(out, NAME_BYTES, FILE_PREFIX "%020" PRIu64 INDEX_SUFFIX, sequence);
    return out;
}

/* ---- segments and runs ---- */

static struct retained_segment *segment_of(const struct wal *l, uint64_t sequence)
{
    return map_get(&l->retained.by_sequence, sequence);
}

bool retained_has(const struct wal *l, uint64_t sequence)
{
    return segment_of(l, sequence) != NULL;
}

const struct retained_file *retained_file_of(const struct wal *l, uint64_t sequence)
{
    return &segment_of(l, sequence)->file;
}

static uint64_t counted_bytes(const struct retained_segment *s)
{
    return s->taken ? s->file.segment_bytes + s->file.index_bytes : 0;
}

static void mark_taken(struct wal *l, struct retained_segment *s)
{
    s->taken = true;
    l->retained.bytes += counted_bytes(s);
    if (!s->required_count) l->retained.optional_bytes += counted_bytes(s);
    l->retained.has_work = true;
}

static void segment_forget(struct wal *l, struct retained_segment *s)
{
    ASSERT(!s->run_count);
    l->retained.bytes -= counted_bytes(s);
    l->retained.optional_bytes -= counted_bytes(s);
    map_remove(&l->retained.by_sequence, s->file.sequence);
    list_remove(&s->link);
    mem_free(s);
}

static bool is_unwanted_plaintext(const struct wal *l, const struct retained_segment *s)
{
    return l->options.keyring && !s->file.encrypted;
}

static void count_required(struct wal *l, const struct retained_run *r, bool required)
{
    struct retained_segment *s = segment_of(l, r->sequence);
    if (required && s->required_count++ == 0) l->retained.optional_bytes -= counted_bytes(s);
    if (required || --s->required_count) return;
    l->retained.optional_bytes += counted_bytes(s);
    l->retained.has_work |= is_unwanted_plaintext(l, s);
}

static uint64_t run_end(const struct retained_run *r)
{
    return r->first + r->count;
}

/* Returns the index of the group's first run that has an entry at or above `position`. */
static uint32_t run_lower(const struct wal_group *g, uint64_t position)
{
    uint32_t low = 0, high = g->retained_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (run_end(&g->retained[middle]) <= position)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

const struct retained_run *retained_find(const struct wal_group *g, uint64_t position)
{
    uint32_t i = run_lower(g, position);
    bool found = position >= g->floor && i < g->retained_count && g->retained[i].first <= position;
    return found ? &g->retained[i] : NULL;
}

uint64_t retained_bytes_from(const struct wal_group *g, uint64_t position)
{
    uint64_t bytes = 0;
    for (uint32_t i = run_lower(g, position); i < g->retained_count; i++)
        bytes += g->retained[i].bytes;
    return bytes;
}

static void run_insert(struct wal *l, struct wal_group *g, const struct retained_run *r)
{
    uint32_t i = run_lower(g, r->first);
    if (run_end(r) <= g->floor || (i < g->retained_count && g->retained[i].first < run_end(r)))
        return;
    ARRAY_RESERVE(g->retained, g->retained_capacity, g->retained_count + 1);
    memmove(&g->retained[i + 1], &g->retained[i], (g->retained_count - i) * sizeof *r);
    g->retained[i] = *r;
    g->retained_count++;
    l->retained.run_count++;
    segment_of(l, r->sequence)->run_count++;
    if (run_end(r) > g->required) count_required(l, r, true);
}

void retained_trim(struct wal *l, struct wal_group *g)
{
    uint32_t count = run_lower(g, g->floor);
    if (!count) return;
    for (const struct retained_run *r = g->retained; r < g->retained + count; r++) {
        if (run_end(r) > g->required) count_required(l, r, false);
        if (--segment_of(l, r->sequence)->run_count == 0) l->retained.has_work = true;
    }
    l->retained.run_count -= count;
    g->retained_count -= count;
    memmove(g->retained, g->retained + count, g->retained_count * sizeof *g->retained);
    if (g->retained_count) return;
    mem_free(g->retained);
    g->retained = NULL;
    g->retained_capacity = 0;
}

void retained_set_required(struct wal *l, struct wal_group *g, uint64_t required)
{
    uint32_t before = run_lower(g, g->required), after = run_lower(g, required);
    for (uint32_t i = before; i < after; i++) count_required(l, &g->retained[i], false);
    for (uint32_t i = after; i < before; i++) count_required(l, &g->retained[i], true);
    g->required = required;
}

/* ---- index files ---- */

static uint64_t locations_offset(uint32_t run_count)
{
    return sizeof(struct index_header) + (uint64_t)run_count * sizeof(struct index_entry);
}

static uint64_t index_checksum(const struct wal *l, const uint8_t *index, uint32_t run_count)
{
    return hash64(bytes_of(index + 8, locations_offset(run_count) - 8), l->wal_id);
}

/* Appends the runs and locations of the group's entries in the oldest segment. */
static void encode_group(const struct wal *l, const struct wal_group *g, struct buf *entries,
                         struct buf *locations)
{
    uint64_t sequence = l->segment[0]->sequence;
    if (!g->run_count || g->run[0].sequence != sequence) return;
    struct index_entry *e = NULL;
    for (uint64_t position = index_first_in(g, sequence); position <= g->run[0].last; position++) {
        const struct wal_location *p = index_find(g, position);
        if (!p || p->segment_tag != (uint32_t)sequence) continue;
        if (!e || run_end(&e->run) != position) {
            e = (struct index_entry *)(void *)buf_reserve(entries, sizeof *e);
            entries->size += sizeof *e;
            *e = (struct index_entry){.run = {.first = position,
                                              .sequence = sequence,
                                              .slot = (uint32_t)(locations->size / sizeof *p),
                                              .group = g->id},
                                      .replica = g->replica};
        }
        e->run.count++;
        e->run.bytes += p->size;
        buf_append(locations, p, sizeof *p);
    }
}

static void encode_index(const struct wal *l, struct buf *out)
{
    const struct wal_segment *s = l->segment[0];
    struct index_header h = {.sequence = s->sequence,
                             .segment_bytes = s->bytes,
                             .encrypted = s->cipher != NULL,
                             .key_id = s->key_id};
    SCOPED_BUF locations = {0};
    uint64_t id;
    void *g;
    buf_append(out, &h, sizeof h);
    for (size_t at = 0; map_next(&l->groups, &at, &id, &g);) encode_group(l, g, out, &locations);
    h.run_count = (uint32_t)((out->size - sizeof h) / sizeof(struct index_entry));
    memcpy(out->data, &h, sizeof h);
    h.checksum = index_checksum(l, out->data, h.run_count);
    memcpy(out->data, &h, sizeof h);
    buf_append_bytes(out, buf_bytes(&locations));
}

/* Registers a segment and its runs, given the start of its valid index file. Skips the runs of
 * replicas that were dropped. */
static struct retained_segment *adopt_index(struct wal *l, const uint8_t *index, uint64_t bytes)
{
    struct index_header h;
    struct index_entry e;
    memcpy(&h, index, sizeof h);
    struct retained_segment *s = mem_zalloc(sizeof *s);
    s->file = (struct retained_file){.sequence = h.sequence,
                                     .segment_bytes = h.segment_bytes,
                                     .index_bytes = bytes,
                                     .locations_offset = locations_offset(h.run_count),
                                     .encrypted = h.encrypted,
                                     .key_id = h.key_id};
    list_push(&l->retained.segments, &s->link);
    map_put(&l->retained.by_sequence, h.sequence, s);
    for (uint32_t i = 0; i < h.run_count; i++) {
        memcpy(&e, index + locations_offset(i), sizeof e);
        e.run.sequence = h.sequence;
        struct wal_group *g = index_group(l, e.run.group);
        if (g && g->replica == e.replica) run_insert(l, g, &e.run);
    }
    l->retained.has_work = true;
    return s;
}

/* ---- reading, on any thread ---- */

static int read_and_close(struct io *io, struct io_file *file, void *data, size_t size,
                          uint64_t offset)
{
    int64_t got = io_file_read_blocking(io, file, data, size, offset);
    io_file_close(io, file);
    if (got < 0) return (int)got;
    return got == (int64_t)size ? 0 : -EIO;
}

/* The file may be renamed at any moment, so its earlier name is tried first. */
static int open_segment(struct io *io, const struct retained_file *f, struct io_file **out)
{
    char name[NAME_BYTES];
    int error = f->name[0] ? io_file_open(io, f->name, 0, out) : -ENOENT;
    return error == -ENOENT ? io_file_open(io, segment_name(f->sequence, name), 0, out) : error;
}

int retained_read_locations(struct io *io, const struct retained_file *f, uint32_t slot,
                            uint32_t count, struct wal_location *out)
{
    char name[NAME_BYTES];
    struct io_file *file;
    int error = io_file_open(io, index_name(f->sequence, name), 0, &file);
    if (error) return error;
    return read_and_close(io, file, out, count * sizeof *out,
                          f->locations_offset + (uint64_t)slot * sizeof *out);
}

int retained_read_segment(struct io *io, const struct retained_file *f, void *data, size_t size,
                          uint64_t offset)
{
    struct io_file *file;
    int error = open_segment(io, f, &file);
    return error ? error : read_and_close(io, file, data, size, offset);
}

/* ---- background tasks; the *_run functions may access only the job ---- */

static void write_index_run(void *ctx)
{
    struct retained_job *j = ctx;
    char name[NAME_BYTES];
    struct io_file *file;
    j->error = io_file_open(j->io, index_name(j->file.sequence, name), j->index.size, &file);
    if (j->error) return;
    j->error = io_file_write_blocking(j->io, file, j->index.data, j->index.size, 0);
    io_file_close(j->io, file);
    if (j->error) (void)io_file_remove(j->io, name);
}

static void rename_run(void *ctx)
{
    struct retained_job *j = ctx;
    char name[NAME_BYTES];
    j->error = io_file_rename(j->io, j->file.name, segment_name(j->file.sequence, name));
    if (j->error == -ENOENT) j->error = 0; /* An attempt that reported a failure has renamed it. */
}

/* Returns 0 or a negative errno. With `erases`, first overwrites the plaintext (L7). */
static int delete_file(struct io *io, const char *name, bool erases)
{
    struct io_file *file;
    int error = erases ? io_file_open(io, name, 0, &file) : 0;
    if (erases && !error) {
        error = wal_erase_file(io, file, io_file_size(io, file));
        io_file_close(io, file);
    }
    if (!error) error = io_file_remove(io, name);
    return error == -ENOENT ? 0 : error;
}

static void delete_run(void *ctx)
{
    struct retained_job *j = ctx;
    char name[NAME_BYTES];
    j->error = j->file.name[0] ? delete_file(j->io, j->file.name, j->erases) : 0;
    if (!j->error) j->error = delete_file(j->io, segment_name(j->file.sequence, name), j->erases);
    if (!j->error) j->error = delete_file(j->io, index_name(j->file.sequence, name), false);
}

static void on_index_written(struct wal *l, const struct retained_job *j)
{
    struct retained_segment *s = adopt_index(l, j->index.data, j->index.size);
    memcpy(s->file.name, j->file.name, sizeof s->file.name);
    uint64_t id;
    void *g;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &g);) index_forget_oldest(l, g);
}

static void job_done(void *ctx)
{
    struct retained_job *j = ctx;
    struct wal *l = j->wal;
    j->busy = false;
    if (j->error || l->freed) {
        l->retained.retry_at = io_now(l->io) + WAL_RETRY_NS;
    } else if (j->work.run == write_index_run) {
        on_index_written(l, j);
    } else if (j->work.run == rename_run) {
        segment_of(l, j->file.sequence)->file.name[0] = 0;
    } else {
        segment_forget(l, segment_of(l, j->file.sequence));
        l->retry_at = 0; /* A new segment may fit now. */
    }
    buf_deinit(&j->index);
    wal_callback_end(l);
}

static void job_start(struct wal *l, void (*run)(void *ctx), const struct retained_file *file)
{
    struct retained_job *j = &l->retained.job;
    ASSERT(!j->busy);
    j->io = l->io;
    j->wal = l;
    j->file = *file;
    j->erases = l->options.keyring && !file->encrypted;
    j->busy = true;
    j->work = (struct io_work){.run = run, .done = job_done, .ctx = j};
    l->pending++;
    io_work(l->io, &j->work);
}

void retained_begin(struct wal *l)
{
    struct retained_file file = {.sequence = l->segment[0]->sequence};
    if (l->retained.job.busy || l->retained.retry_at) return;
    ASSERT(!retained_has(l, file.sequence));
    memcpy(file.name, l->segment[0]->name, sizeof file.name);
    encode_index(l, &l->retained.job.index);
    job_start(l, write_index_run, &file);
}

bool retained_is_indexing(const struct wal *l)
{
    return l->retained.job.busy && l->retained.job.work.run == write_index_run;
}

bool retained_take(struct wal *l, struct wal_segment *retired)
{
    struct retained_segment *s = segment_of(l, retired->sequence);
    if (!s) return false;
    io_file_close(l->io, retired->file);
    memcpy(s->file.name, retired->name, sizeof s->file.name);
    mark_taken(l, s);
    return true;
}

/* ---- releasing ---- */

static void release_segment(struct wal *l, struct retained_segment *s)
{
    uint64_t id;
    void *value;
    for (size_t at = 0; s->run_count && map_next(&l->groups, &at, &id, &value);) {
        struct wal_group *g = value;
        uint32_t i = run_lower(g, g->required);
        while (i && g->retained[i - 1].sequence != s->file.sequence) i--;
        if (i) index_set_floor(l, g, run_end(&g->retained[i - 1]));
    }
    ASSERT(!s->run_count);
    l->stats.released++;
}

/* Returns the next segment to delete or rename, or NULL. If `is_short` and no segment is unused,
 * releases the oldest optional one. */
static struct retained_segment *find_work(struct wal *l, bool is_short)
{
    struct retained_segment *optional = NULL, *unnamed = NULL;
    LIST_FOR_EACH (struct retained_segment, s, &l->retained.segments, link) {
        if (!s->taken) continue;
        if (!s->run_count) return s;
        if (!unnamed && s->file.name[0]) unnamed = s;
        if (!optional && !s->required_count && (is_short || is_unwanted_plaintext(l, s)))
            optional = s;
    }
    if (!optional) return unnamed;
    release_segment(l, optional);
    return optional;
}

void retained_gc(struct wal *l, uint64_t bytes_max, uint64_t now)
{
    struct wal_retained *r = &l->retained;
    if (now >= r->retry_at) r->retry_at = 0;
    uint64_t memory_max = l->options.index_bytes_max;
    bool is_short = r->bytes > bytes_max ||
                    (memory_max && r->run_count * sizeof(struct retained_run) > memory_max);
    if (r->job.busy || r->retry_at || !(r->has_work || (is_short && r->optional_bytes))) return;
    struct retained_segment *s = find_work(l, is_short);
    r->has_work = s != NULL;
    if (s) job_start(l, s->run_count ? rename_run : delete_run, &s->file);
}

uint64_t retained_oldest(const struct wal *l)
{
    const struct list *all = &l->retained.segments;
    return list_empty(all) ? UINT64_MAX
                           : LIST_OF(all->next, struct retained_segment, link)->file.sequence;
}

uint64_t retained_plaintext_bytes(const struct wal *l)
{
    uint64_t bytes = 0;
    LIST_FOR_EACH (const struct retained_segment, s, &l->retained.segments, link) {
        if (s->file.encrypted) break; /* A node never writes plaintext after ciphertext. */
        bytes += s->taken ? s->file.segment_bytes : 0;
    }
    return bytes;
}

/* ---- opening and closing ---- */

struct listed_file {
    uint64_t sequence;
    bool is_index;
};

static void list_file(void *ctx, const char *name)
{
    char expected[NAME_BYTES];
    struct listed_file f = {.sequence = strtoull(name + strlen(FILE_PREFIX), NULL, 10)};
    f.is_index = strcmp(name, index_name(f.sequence, expected)) == 0;
    if (f.is_index || strcmp(name, segment_name(f.sequence, expected)) == 0)
        buf_append(ctx, &f, sizeof f);
}

/* Reads the header and the runs into `out`. Returns 0, -EBADMSG, or the errno of a failed read. */
static int read_index(const struct wal *l, struct io_file *file, uint64_t sequence, struct buf *out)
{
    struct index_header h;
    int64_t got = io_file_read_blocking(l->io, file, &h, sizeof h, 0);
    if (got < 0) return (int)got;
    if (got != sizeof h || h.sequence != sequence ||
        locations_offset(h.run_count) > io_file_size(l->io, file))
        return -EBADMSG;
    size_t size = (size_t)locations_offset(h.run_count);
    got = io_file_read_blocking(l->io, file, buf_reserve(out, size), size, 0);
    if (got < 0) return (int)got;
    bool is_forged = !h.encrypted && keyring_forbids_plaintext(l->options.keyring);
    bool valid = got == (int64_t)size && h.checksum == index_checksum(l, out->data, h.run_count);
    return valid && !is_forged ? 0 : -EBADMSG;
}

static void load_index(struct wal *l, uint64_t sequence)
{
    char name[NAME_BYTES];
    struct io_file *file;
    SCOPED_BUF index = {0};
    int error = io_file_open(l->io, index_name(sequence, name), 0, &file);
    if (!error) {
        error = read_index(l, file, sequence, &index);
        if (!error) (void)adopt_index(l, index.data, io_file_size(l->io, file));
        io_file_close(l->io, file);
    }
    l->stats.read_errors += error != 0;
}

/* Files are listed in the order of their names, so the segments are adopted oldest first. */
int retained_open(struct wal *l)
{
    SCOPED_BUF files = {0};
    char name[NAME_BYTES];
    int error = io_file_list(l->io, FILE_PREFIX, list_file, &files);
    const struct listed_file *first = (const void *)files.data;
    size_t count = files.size / sizeof *first;
    for (size_t i = 0; i < count; i++)
        if (first[i].is_index && first[i].sequence < l->segment[0]->sequence)
            load_index(l, first[i].sequence);
    for (size_t i = 0; i < count && !error; i++) {
        uint64_t sequence = first[i].sequence;
        struct retained_segment *s = segment_of(l, sequence);
        if (s && !first[i].is_index)
            mark_taken(l, s);
        else if (!s && first[i].is_index)
            error = delete_file(l->io, index_name(sequence, name), false);
        else if (!s)
            error = delete_file(l->io, segment_name(sequence, name), l->options.keyring);
    }
    return error;
}

void retained_finish_open(struct wal *l)
{
    LIST_FOR_EACH (struct retained_segment, s, &l->retained.segments, link) {
        bool is_retired = false;
        LIST_FOR_EACH (const struct wal_segment, retired, &l->retired, link) {
            if (retired->sequence != s->file.sequence) continue;
            memcpy(s->file.name, retired->name, sizeof s->file.name);
            is_retired = true;
        }
        if (!s->taken && !is_retired) mark_taken(l, s); /* Only its index file is left. */
    }
}

void retained_deinit(struct wal *l)
{
    struct list *link;
    while ((link = list_pop(&l->retained.segments)))
        mem_free(LIST_OF(link, struct retained_segment, link));
    map_deinit(&l->retained.by_sequence);
    buf_deinit(&l->retained.job.index);
}

void retained_check(const struct wal *l)
{
    uint64_t runs = 0, required = 0, bytes = 0, optional_bytes = 0, id;
    void *value;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &value);) {
        const struct wal_group *g = value;
        for (uint32_t i = 0; i < g->retained_count; i++) {
            const struct retained_run *r = &g->retained[i];
            ASSERT(run_end(r) > g->floor && (i == 0 || run_end(r - 1) <= r->first));
            ASSERT(retained_has(l, r->sequence));
            required += run_end(r) > g->required;
        }
        runs += g->retained_count;
    }
    ASSERT(runs == l->retained.run_count);
    LIST_FOR_EACH (const struct retained_segment, s, &l->retained.segments, link) {
        runs -= s->run_count;
        required -= s->required_count;
        bytes += counted_bytes(s);
        if (!s->required_count) optional_bytes += counted_bytes(s);
    }
    ASSERT(runs == 0 && required == 0);
    ASSERT(bytes == l->retained.bytes && optional_bytes == l->retained.optional_bytes);
}
