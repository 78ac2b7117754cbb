#include "store/wal_end.h"

#include "base/hash.h"
#include "base/mem.h"
#include "store/wal_internal.h"

#include <errno.h>
#include <stdio.h>

#define END_MAGIC    0x444e45444f4e5953u /* "SYNODEND" */
#define UNKNOWN_BOOT UINT64_MAX
/* A busy WAL updates the file once a second. A quiet one does so rarely, to spare flash memory. */
#define BUSY_WRITES 16
#define BUSY_NS     1'000'000'000ull
#define QUIET_NS    30'000'000'000ull

struct stored_end {
    uint64_t magic, checksum;
    struct wal_end_record record;
};

static uint64_t checksum_of(const struct wal_end_record *r)
{
    return hash64(bytes_of(r, sizeof *r), END_MAGIC);
}

struct wal_end_record wal_end_load(struct io *io)
{
    struct io_file *file = nullptr;
    struct stored_end s = {};
    int error = io_file_open(io, WAL_END_FILE, 0, &file);
    if (error == -ENOENT) return s.record;
    bool is_read = !error && io_file_read_blocking(io, file, &s, sizeof s, 0) == (int64_t)sizeof s;
    if (!error) io_file_close(io, file);
    bool is_valid = is_read && s.magic == END_MAGIC && s.checksum == checksum_of(&s.record);
    return is_valid ? s.record : (struct wal_end_record){.boot = UNKNOWN_BOOT};
}

/* Markers are not worth a refusal to start. */
static uint64_t durable_lsn(const struct wal *l)
{
    return u64_min(l->synced, l->last_data_lsn);
}

/* The boot of the power cut stays on record during the wait, so that a restart does not end it. */
static const uint8_t *encode(struct wal *l, uint8_t *raw, uint64_t boot)
{
    struct wal_end *e = &l->end;
    e->written_at = io_now(l->io);
    e->sequence = l->segment[l->segment_count - 1]->sequence;
    e->writes = l->stats.writes;
    e->follows_flush = false;
    if (e->written_at >= e->doubt_until) e->written.boot = boot;
    e->written.wal_id = l->wal_id;
    e->written.lsn = durable_lsn(l);
    struct stored_end s = {END_MAGIC, checksum_of(&e->written), e->written};
    return memcpy(wal_align_buffer(raw), &s, sizeof s);
}

static void write_blocking(struct wal *l, uint64_t boot)
{
    uint8_t raw[2 * IO_BLOCK] = {};
    if (l->end.file)
        (void)io_file_write_blocking(l->io, l->end.file, encode(l, raw, boot), IO_BLOCK, 0);
}

void wal_end_open(struct wal *l)
{
    struct wal_end *e = &l->end;
    e->written = wal_end_load(l->io);
    if (e->written.boot && l->options.boot && e->written.boot != l->options.boot)
        e->doubt_until = io_now(l->io) + l->options.doubt_ns;
    int error = io_file_open(l->io, WAL_END_FILE, IO_BLOCK, &e->file);
    if (!error && io_file_size(l->io, e->file) != IO_BLOCK) {
        io_file_close(l->io, e->file);
        (void)io_file_remove(l->io, WAL_END_FILE);
        error = io_file_open(l->io, WAL_END_FILE, IO_BLOCK, &e->file);
    }
    if (error) e->file = nullptr;
    e->raw = mem_zalloc(2 * (size_t)IO_BLOCK);
    write_blocking(l, l->options.boot);
}

uint64_t wal_end_deadline(const struct wal *l)
{
    const struct wal_end *e = &l->end;
    if (!e->file || e->is_writing) return UINT64_MAX;
    uint64_t at = e->written_at < e->doubt_until ? e->doubt_until : UINT64_MAX;
    if (durable_lsn(l) <= e->written.lsn) return at;
    const struct wal_segment *tail = l->segment[l->segment_count - 1];
    if (e->follows_flush || (tail->sequence != e->sequence && tail->written)) return 0;
    bool is_busy = l->stats.writes - e->writes >= BUSY_WRITES;
    return u64_min(at, e->written_at + (is_busy ? BUSY_NS : QUIET_NS));
}

static void on_written(void *ctx, int error)
{
    struct wal *l = ctx;
    l->end.is_writing = false;
    if (error && !l->freed) {
        char why[160];
        (void)snprintf(why, sizeof why,
                       "cannot write to the write-ahead log (file " WAL_END_FILE
                       "): %s; check the disk, then restart the node",
                       strerror(-error));
        l->options.fatal(l->options.ctx, why);
    }
    wal_callback_end(l);
}

void wal_end_update(struct wal *l, uint64_t now)
{
    struct wal_end *e = &l->end;
    if (now < wal_end_deadline(l)) return;
    e->op = (struct io_write){
        .data = encode(l, e->raw, l->options.boot), .size = IO_BLOCK, .done = on_written, .ctx = l};
    e->is_writing = true;
    l->pending++;
    io_file_write(l->io, e->file, &e->op);
}

void wal_end_note_flush(struct wal *l)
{
    l->end.follows_flush |= durable_lsn(l) > l->end.written.lsn;
}

void wal_note_clean_stop(struct wal *l)
{
    write_blocking(l, 0);
}

uint64_t wal_doubt_until(const struct wal *l)
{
    return l->end.doubt_until;
}
