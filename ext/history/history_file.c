/* The file of a node's history (history_file.h). It is an array of slots of IO_BLOCK bytes, and
 * every fourth slot belongs to the events. A slot holds one version of a block:
 *
 *   checksum:8 | serial:8 | block:8 | written_ms:8 | stopping:1 | records (blob)
 *
 * `serial` counts the writes to the file. A block's id is the serial of its first version. */
#include "ext/history/history_file.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/node.h"

#include <errno.h>
#include <stdlib.h>

#define FORMAT_SEED       0x3179726f74736968u /* "history1" */
#define RECORDS_BYTES_MAX (IO_BLOCK - 40)
#define READ_SLOTS        16
#define NO_SLOT           UINT32_MAX
#define TIME_MS_MAX       (1ull << 52)

struct slot {
    uint64_t block, serial; /* both 0 if the slot is free */
    int64_t from_ms, to_ms; /* the range that its records cover */
};

struct stream {
    struct buf backlog; /* records that are not written yet */
    struct buf tail;    /* the records of the newest block */
    uint32_t tail_slot; /* the place of that block, or NO_SLOT */
};

struct history_file {
    struct io *io;
    struct io_file *file; /* NULL until it is open */
    uint32_t new_bytes, slots;
    struct slot *slot;
    uint64_t serial;
    struct stream stream[HISTORY_STREAMS];
};

/* ---- records ---- */

void history_record_put(struct buf *records, const struct history_record *r)
{
    ASSERT(r->body.size <= HISTORY_BODY_BYTES_MAX && r->from_ms <= r->to_ms);
    buf_varint(records, r->from_ms > 0 ? (uint64_t)r->from_ms : 0);
    buf_varint(records, (uint64_t)(r->to_ms - r->from_ms));
    buf_blob(records, r->body);
}

bool history_record_next(struct reader *records, struct history_record *out)
{
    if (!reader_remaining(records)) return false;
    out->from_ms = (int64_t)reader_varint(records) & (int64_t)(TIME_MS_MAX - 1);
    out->to_ms = out->from_ms + (int64_t)(reader_varint(records) & (TIME_MS_MAX - 1));
    out->body = reader_blob(records);
    return !records->bad;
}

/* Returns the size of the most whole records at the front that fit into `bytes_max`. */
static size_t records_that_fit(struct bytes records, size_t bytes_max)
{
    struct history_record unused;
    size_t size = 0;
    for (struct reader r = reader_of(records); history_record_next(&r, &unused);) {
        if ((size_t)(r.at - records.data) > bytes_max) break;
        size = (size_t)(r.at - records.data);
    }
    return size;
}

static void visit(struct bytes records, int64_t from_ms, int64_t to_ms, history_each *each,
                  void *ctx)
{
    struct history_record one;
    if (!records.size) return;
    for (struct reader r = reader_of(records); history_record_next(&r, &one);)
        if (one.to_ms >= from_ms && one.from_ms <= to_ms) each(ctx, &one);
}

/* ---- slots ---- */

static enum history_stream stream_of(uint32_t slot)
{
    return slot % 4 == 3 ? HISTORY_EVENTS : HISTORY_SAMPLES;
}

/* The checksum depends on the place, so that a misdirected write is rejected. */
static uint64_t checksum(const uint8_t *data, uint32_t slot)
{
    return hash64_numbered(bytes_of(data + 8, IO_BLOCK - 8), FORMAT_SEED + slot);
}

static void widen_range(void *ctx, const struct history_record *r)
{
    struct slot *s = ctx;
    if (r->from_ms < s->from_ms) s->from_ms = r->from_ms;
    if (r->to_ms > s->to_ms) s->to_ms = r->to_ms;
}

static struct slot describe(uint64_t block, uint64_t serial, struct bytes records)
{
    struct slot s = {block, serial, INT64_MAX, 0};
    visit(records, 0, INT64_MAX, widen_range, &s);
    return s;
}

/* Reads READ_SLOTS slots at a time, because consecutive blocks are mostly neighbours. */
struct slot_reader {
    uint8_t *data;
    uint32_t first, count;
};

struct version {
    uint64_t serial, block;
    struct history_stamp stamp;
    struct bytes records; /* valid until the next read */
};

/* Returns false if the slot is empty, damaged or unreadable. The caller frees in->data. */
static bool read_slot(struct history_file *f, struct slot_reader *in, uint32_t slot,
                      struct version *out)
{
    uint32_t first = slot - slot % READ_SLOTS;
    if (!in->data || in->first != first) {
        if (!in->data) in->data = mem_alloc(READ_SLOTS * IO_BLOCK);
        int64_t size = io_file_read_blocking(f->io, f->file, in->data, READ_SLOTS * IO_BLOCK,
                                             (uint64_t)first * IO_BLOCK);
        in->first = first;
        in->count = size > 0 ? (uint32_t)(size / IO_BLOCK) : 0;
    }
    if (slot - first >= in->count) return false;
    const uint8_t *data = in->data + (size_t)(slot - first) * IO_BLOCK;
    struct reader r = reader_of(bytes_of(data, IO_BLOCK));
    if (reader_u64(&r) != checksum(data, slot)) return false;
    out->serial = reader_u64(&r);
    out->block = reader_u64(&r);
    out->stamp.written_ms = (int64_t)(reader_u64(&r) & (TIME_MS_MAX - 1));
    out->stamp.stopping = reader_u8(&r);
    out->records = reader_blob(&r);
    return !r.bad && out->block && out->records.size <= RECORDS_BYTES_MAX;
}

/* ---- opening ---- */

struct history_file *history_file_new(struct io *io, uint32_t bytes)
{
    ASSERT(bytes >= HISTORY_FILE_BYTES_MIN && bytes <= NODE_HISTORY_BYTES);
    struct history_file *f = mem_zalloc(sizeof *f);
    f->io = io;
    f->new_bytes = bytes;
    for (int i = 0; i < HISTORY_STREAMS; i++) f->stream[i].tail_slot = NO_SLOT;
    return f;
}

void history_file_free(struct history_file *f)
{
    for (int i = 0; i < HISTORY_STREAMS; i++) {
        buf_deinit(&f->stream[i].backlog);
        buf_deinit(&f->stream[i].tail);
    }
    mem_free(f->slot);
    mem_free(f);
}

/* Frees the slot of whichever version of a block is older. */
static void keep_newer_version(struct history_file *f, uint32_t slot)
{
    struct slot *s = &f->slot[slot];
    for (struct slot *other = f->slot; other < s; other++)
        if (other->block == s->block) {
            *(other->serial < s->serial ? other : s) = (struct slot){0};
            return;
        }
}

/* A stream continues in its newest block, so that a node in a crash loop wastes no slots. */
static void load(struct history_file *f, struct history_stamp *last)
{
    struct slot_reader in = {0};
    struct version v;
    uint64_t newest[HISTORY_STREAMS] = {0};
    for (uint32_t i = 0; i < f->slots; i++) {
        if (!read_slot(f, &in, i, &v)) continue;
        f->slot[i] = describe(v.block, v.serial, v.records);
        keep_newer_version(f, i);
        if (v.serial > f->serial) {
            f->serial = v.serial;
            *last = v.stamp;
        }
        if (v.serial <= newest[stream_of(i)]) continue;
        struct stream *s = &f->stream[stream_of(i)];
        newest[stream_of(i)] = v.serial;
        s->tail_slot = i;
        buf_clear(&s->tail);
        buf_append(&s->tail, v.records.data, records_that_fit(v.records, RECORDS_BYTES_MAX));
    }
    mem_free(in.data);
}

int history_file_open(struct history_file *f, bool may_create, struct history_stamp *last)
{
    if (f->file) return 0;
    struct io_file *file;
    int failed = io_file_open(f->io, NODE_HISTORY_FILE, 0, &file);
    if (!failed && io_file_size(f->io, file) < f->new_bytes) {
        io_file_close(f->io, file);
        failed = may_create ? io_file_remove(f->io, NODE_HISTORY_FILE) : 0;
        if (!failed) failed = -ENOENT;
    }
    if (failed == -ENOENT)
        failed = may_create ? io_file_open(f->io, NODE_HISTORY_FILE, f->new_bytes, &file) : -ENOSPC;
    if (failed) return failed;
    uint64_t size = io_file_size(f->io, file);
    if (size < f->new_bytes) {
        io_file_close(f->io, file);
        return -EIO;
    }
    f->file = file;
    f->slots = (uint32_t)((size < NODE_HISTORY_BYTES ? size : NODE_HISTORY_BYTES) / IO_BLOCK);
    f->slot = mem_zalloc(f->slots * sizeof *f->slot);
    load(f, last);
    return 0;
}

/* ---- writing ---- */

void history_file_append(struct history_file *f, enum history_stream stream, struct bytes records)
{
    struct buf *backlog = &f->stream[stream].backlog;
    buf_append_bytes(backlog, records);
    while (backlog->size > HISTORY_BACKLOG_BYTES_MAX)
        buf_drop_front(backlog, records_that_fit(buf_bytes(backlog), IO_BLOCK));
}

/* Returns a free slot of the stream, or else the one with its oldest block. */
static uint32_t slot_to_overwrite(const struct history_file *f, enum history_stream stream)
{
    uint32_t best = NO_SLOT;
    for (uint32_t i = 0; i < f->slots; i++)
        if (stream_of(i) == stream && i != f->stream[stream].tail_slot &&
            (best == NO_SLOT || f->slot[i].block < f->slot[best].block))
            best = i;
    return best;
}

static int write_slot(struct history_file *f, uint32_t slot, const struct version *v)
{
    _Alignas(IO_BLOCK) uint8_t data[IO_BLOCK] = {0};
    SCOPED_BUF encoded = {0};
    buf_u64(&encoded, v->serial);
    buf_u64(&encoded, v->block);
    buf_u64(&encoded, v->stamp.written_ms > 0 ? (uint64_t)v->stamp.written_ms : 0);
    buf_u8(&encoded, v->stamp.stopping);
    buf_blob(&encoded, v->records);
    memcpy(data + 8, encoded.data, encoded.size);
    buf_clear(&encoded);
    buf_u64(&encoded, checksum(data, slot));
    memcpy(data, encoded.data, 8);
    return io_file_write_blocking(f->io, f->file, data, IO_BLOCK, (uint64_t)slot * IO_BLOCK);
}

/* Moves records from the backlog into the newest block, or into a new one if none fits. */
static int write_block(struct history_file *f, enum history_stream stream,
                       struct history_stamp stamp)
{
    struct stream *s = &f->stream[stream];
    struct bytes backlog = buf_bytes(&s->backlog);
    size_t added = records_that_fit(backlog, RECORDS_BYTES_MAX - s->tail.size);
    bool extends = added && s->tail_slot != NO_SLOT;
    if (!added) added = records_that_fit(backlog, RECORDS_BYTES_MAX);
    struct buf records = {0};
    if (extends) buf_append_bytes(&records, buf_bytes(&s->tail));
    buf_append(&records, backlog.data, added);

    uint32_t slot = slot_to_overwrite(f, stream);
    uint64_t serial = ++f->serial, block = extends ? f->slot[s->tail_slot].block : serial;
    f->slot[slot] = (struct slot){0};
    int failed = write_slot(f, slot, &(struct version){serial, block, stamp, buf_bytes(&records)});
    if (failed) {
        buf_deinit(&records);
        return failed;
    }

    if (extends) f->slot[s->tail_slot] = (struct slot){0};
    f->slot[slot] = describe(block, serial, buf_bytes(&records));
    s->tail_slot = slot;
    buf_deinit(&s->tail);
    s->tail = records;
    buf_drop_front(&s->backlog, added);
    return 0;
}

int history_file_sync(struct history_file *f, struct history_stamp stamp)
{
    int failed = 0;
    for (enum history_stream i = 0; i < HISTORY_STREAMS; i++)
        while (!failed && f->stream[i].backlog.size) failed = write_block(f, i, stamp);
    return failed;
}

/* ---- reading ---- */

struct placed_block {
    uint64_t block;
    uint32_t slot;
};

static int compare_blocks(const void *a, const void *b)
{
    const struct placed_block *x = a, *y = b;
    return (x->block > y->block) - (x->block < y->block);
}

void history_file_each(struct history_file *f, enum history_stream stream, int64_t from_ms,
                       int64_t to_ms, history_each *each, void *ctx)
{
    struct placed_block *order = mem_alloc((f->slots + 1) * sizeof *order);
    struct slot_reader in = {0};
    struct version v;
    size_t count = 0;
    for (uint32_t i = 0; i < f->slots; i++) {
        const struct slot *s = &f->slot[i];
        if (stream_of(i) == stream && s->block && s->to_ms >= from_ms && s->from_ms <= to_ms)
            order[count++] = (struct placed_block){s->block, i};
    }
    qsort(order, count, sizeof *order, compare_blocks);
    for (size_t i = 0; i < count; i++) {
        if (order[i].slot == f->stream[stream].tail_slot)
            visit(buf_bytes(&f->stream[stream].tail), from_ms, to_ms, each, ctx);
        else if (read_slot(f, &in, order[i].slot, &v))
            visit(v.records, from_ms, to_ms, each, ctx);
    }
    visit(buf_bytes(&f->stream[stream].backlog), from_ms, to_ms, each, ctx);
    mem_free(in.data);
    mem_free(order);
}

int64_t history_file_oldest_ms(const struct history_file *f, enum history_stream stream)
{
    int64_t oldest_ms = INT64_MAX;
    for (uint32_t i = 0; i < f->slots; i++)
        if (stream_of(i) == stream && f->slot[i].block && f->slot[i].from_ms < oldest_ms)
            oldest_ms = f->slot[i].from_ms;
    return oldest_ms == INT64_MAX ? 0 : oldest_ms;
}
