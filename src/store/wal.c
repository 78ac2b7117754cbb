/* The write path of the WAL: appending records, forming blocks, and starting and completing writes.
 * The invariants are in wal_internal.h. */
#include "store/wal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/wal_internal.h"

/* ---- segments ---- */

struct wal_segment *wal_segment_of(const struct wal *l, uint64_t sequence)
{
    ASSERT(l->segment_count > 0);
    uint64_t i = sequence - l->segment[0]->sequence;
    ASSERT(i < l->segment_count);
    return l->segment[i];
}

static struct wal_segment *tail_segment(const struct wal *l)
{
    return l->segment[l->segment_count - 1];
}

static struct wal_segment *segment_push(struct wal *l, uint64_t sequence)
{
    ARRAY_RESERVE(l->segment, l->segment_capacity, l->segment_count + 1);
    struct wal_segment *s = mem_zalloc(sizeof *s);
    s->sequence = sequence;
    s->bytes = l->options.segment_bytes;
    s->end = IO_BLOCK;
    list_init(&s->link);
    ASSERT(l->segment_count == 0 || tail_segment(l)->sequence + 1 == sequence);
    l->segment[l->segment_count++] = s;
    return s;
}

/* Starts a new segment after the tail. It gets its file with its first write. */
static struct wal_segment *segment_begin(struct wal *l)
{
    struct wal_segment *s = segment_push(l, tail_segment(l)->sequence + 1);
    if (l->options.keyring) s->cipher = wal_cipher_new(l->options.keyring, &s->key_id);
    return s;
}

void wal_segment_free(struct wal_segment *s)
{
    aead_free(s->cipher);
    mem_free(s);
}

/* ---- blocks ---- */

/* Returns the bytes before the first record of a block. */
static size_t block_prefix_size(bool encrypted)
{
    return sizeof(struct wal_block_header) + (encrypted ? sizeof(struct wal_block_seal) : 0);
}

uint8_t *wal_align_buffer(uint8_t *raw)
{
    return (uint8_t *)(((uintptr_t)raw + IO_BLOCK - 1) & ~(uintptr_t)(IO_BLOCK - 1));
}

static void block_grow(struct wal_block *b, size_t size)
{
    if (size <= b->capacity) return;
    size_t capacity = b->capacity ? b->capacity : 64u << 10;
    while (capacity < size) capacity *= 2;
    uint8_t *raw = mem_alloc(capacity + IO_BLOCK), *data = wal_align_buffer(raw);
    if (b->size) memcpy(data, b->data, b->size);
    mem_free(b->raw);
    b->raw = raw;
    b->data = data;
    b->capacity = capacity;
}

static void block_free(struct wal_block *b)
{
    mem_free(b->raw);
    mem_free(b);
}

/* Begins an empty block at the end of segment `s`. Its first record will have the LSN `lsn`. */
static struct wal_block *block_begin(struct wal *l, struct wal_segment *s, uint64_t lsn)
{
    struct list *link = list_pop(&l->idle_blocks);
    struct wal_block *b = link ? LIST_OF(link, struct wal_block, link) : mem_zalloc(sizeof *b);
    if (link) l->idle_count--;
    list_init(&b->link);
    b->wal = l;
    b->segment = s;
    b->offset = s->end;
    b->header_offset = s->end == IO_BLOCK ? IO_BLOCK : 0;
    b->lsn = lsn;
    b->count = 0;
    b->record_bytes = 0;
    b->complete = false;
    b->size = 0;
    block_grow(b, b->header_offset + block_prefix_size(s->cipher));
    b->size = b->header_offset + block_prefix_size(s->cipher);
    if (s->cipher) keyring_random(l->options.keyring, &b->salt, sizeof b->salt);
    return b;
}

static void block_end(struct wal *l, struct wal_block *b)
{
    if (b->capacity > WAL_BLOCK_KEEP || l->idle_count > WAL_IN_FLIGHT_MAX) {
        block_free(b);
        return;
    }
    list_push(&l->idle_blocks, &b->link);
    l->idle_count++;
}

static size_t block_disk_size(const struct wal_block *b)
{
    return (size_t)wal_align_size(b->size - b->header_offset);
}

/* Closes the open block and queues it for writing. The next block begins after it. */
static void block_seal(struct wal *l)
{
    struct wal_block *b = l->open_block;
    ASSERT(b && b->count > 0 && b->offset == b->segment->end);
    b->segment->end += block_disk_size(b);
    ASSERT(b->segment->end <= b->segment->bytes);
    list_push(&l->sealed, &b->link);
    l->open_block = NULL;
}

/* The last IO_BLOCK of a segment is reserved for an empty block (see start_empty_block). */
static bool block_fits(const struct wal_segment *s, uint64_t offset, size_t bytes)
{
    return offset + wal_align_size(bytes) <= s->bytes - IO_BLOCK;
}

static struct wal_block *open_block_for(struct wal *l, size_t bytes)
{
    struct wal_block *b = l->open_block;
    if (b && b->count) {
        bool has_space = block_fits(b->segment, b->offset, b->size - b->header_offset + bytes);
        if (!has_space || b->size + bytes > WAL_BLOCK_BYTES) {
            block_seal(l);
            b = NULL;
        }
    }
    if (!b) {
        struct wal_segment *s = tail_segment(l);
        size_t need = block_prefix_size(l->options.keyring) + bytes;
        if (s->needs_erasing || !block_fits(s, s->end, need)) {
            s = segment_begin(l);
            /* A leader with larger segments may send a record that needs an oversized segment. */
            if (!block_fits(s, s->end, need)) s->bytes += wal_align_size(need);
        }
        ASSERT(block_fits(s, s->end, need));
        b = l->open_block = block_begin(l, s, l->appended + 1);
    }
    block_grow(b, b->size + bytes);
    return b;
}

uint64_t wal_put(struct wal *l, const struct wal_record *r)
{
    struct wal_block *b =
        open_block_for(l, wal_record_size_max(r) + (l->options.keyring ? AEAD_TAG_BYTES : 0));
    struct aead *cipher = b->segment->cipher;
    uint8_t *out = b->data + b->size;
    struct wal_location location = {.segment_tag = (uint32_t)b->segment->sequence,
                                    .offset = (uint32_t)(b->offset + b->size - b->header_offset)};
    location.size = (uint32_t)(cipher ? wal_cipher_encode_record(cipher, b->salt, location.offset,
                                                                 r, out, &location.check)
                                      : wal_record_encode(r, l->wal_id, out, &location.check));
    b->size += location.size;
    b->count++;
    b->record_bytes += location.size;
    l->queued_bytes += location.size;
    l->appended++;
    if (r->type != WAL_MARKER) l->last_data_lsn = l->appended;
    l->stats.records++;
    l->stats.bytes += location.size;
    index_record(l, r, &location);
    return l->appended;
}

uint64_t wal_append(struct wal *l, const struct wal_record *r)
{
    ASSERT(!l->freed);
    ASSERT(r->type >= WAL_PROMISE && r->type <= WAL_SNAPSHOT);
    ASSERT(r->type != WAL_ENTRY || (r->entry.position > 0 && r->entry.size == r->value.size));
    return wal_put(l, r);
}

/* Returns true if the record is in a block that is not on disk yet. *at then points to its bytes
 * until the next append or callback. */
bool wal_in_memory(const struct wal *l, const struct wal_location *location, const uint8_t **at)
{
    const struct list *queue[] = {&l->in_flight, &l->sealed};
    const struct wal_block *found = NULL, *b = l->open_block;
    uint64_t sequence = wal_location_sequence(l, location);
    if (b && b->segment->sequence == sequence && location->offset >= b->offset) found = b;
    for (size_t q = 0; q < 2 && !found; q++) {
        for (struct list *i = queue[q]->next; i != queue[q] && !found; i = i->next) {
            b = LIST_OF(i, struct wal_block, link);
            if (b->segment->sequence == sequence && location->offset >= b->offset &&
                location->offset < b->offset + block_disk_size(b))
                found = b;
        }
    }
    if (found) *at = found->data + found->header_offset + (location->offset - found->offset);
    return found;
}

/* ---- writes ---- */

void wal_callback_end(struct wal *l)
{
    ASSERT(l->pending > 0);
    l->pending--;
    if (l->freed && l->pending == 0) {
        l->freed = false;
        wal_free(l);
    }
}

static void report_synced(struct wal *l, uint64_t lsn)
{
    if (lsn <= l->reported) return;
    l->reported = lsn;
    l->options.synced(l->options.ctx, lsn);
}

static void block_complete(struct wal *l, struct wal_block *b)
{
    if (b->count) l->synced = b->lsn + b->count - 1;
    l->queued_bytes -= b->record_bytes;
    l->oldest_durable = b->oldest;
    if (b->synced > l->proven_lsn) l->proven_lsn = b->synced;
    b->segment->written = true;
    list_remove(&b->link);
    l->in_flight_count--;
    block_end(l, b);
}

static void write_done(void *ctx, int error)
{
    struct wal_block *b = ctx;
    struct wal *l = b->wal;
    if (l->freed) {
        wal_callback_end(l);
        return;
    }
    if (error) {
        char why[256];
        snprintf(why, sizeof why,
                 "cannot write to the write-ahead log (segment %s, offset %" PRIu64
                 "): %s; check the disk, then restart the node",
                 b->segment->name, b->offset, strerror(-error));
        l->options.fatal(l->options.ctx, why);
        return wal_callback_end(l); /* a simulated process ends only after this callback */
    }
    uint64_t now = io_now(l->io), took = now - b->started;
    l->last_completion = now;
    l->stats.write_ns_total += took;
    latency_histogram_add(&l->stats.write_latency, took / 1000);
    if (took > l->stats.write_ns_max) l->stats.write_ns_max = took;
    b->complete = true;
    while (!list_empty(&l->in_flight)) {
        struct wal_block *first = LIST_OF(l->in_flight.next, struct wal_block, link);
        if (!first->complete) break;
        block_complete(l, first);
    }
    ASSERT(l->synced <= l->appended);
    report_synced(l, l->synced);
    wal_callback_end(l);
}

static void put_headers(struct wal *l, struct wal_block *b)
{
    b->oldest = l->segment[0]->sequence;
    b->synced = l->synced;
    struct wal_block_header h = {
        .wal_id = l->wal_id,
        .sequence = b->segment->sequence,
        .epoch = l->epoch,
        .lsn = b->lsn,
        .synced = b->synced,
        .oldest = b->oldest,
        .page_index = (uint32_t)(b->offset / IO_BLOCK),
        .count = b->count,
        .payload = (uint32_t)(b->size - b->header_offset - sizeof h),
    };
    block_grow(b, (size_t)wal_align_size(b->size));
    if (b->segment->cipher)
        wal_cipher_seal_block(b->segment->cipher, &h, b->salt,
                              b->data + b->header_offset + sizeof h);
    wal_block_encode(&h, b->data + b->header_offset);
    if (!b->header_offset) return;
    struct wal_segment_header head = {
        .version = b->segment->cipher ? WAL_FORMAT_ENCRYPTED : WAL_FORMAT_VERSION,
        .key_id = b->segment->key_id,
        .pages = (uint32_t)(b->segment->bytes / IO_BLOCK),
        .wal_id = l->wal_id,
        .sequence = b->segment->sequence,
        .epoch = l->epoch,
        .lsn = b->lsn,
        .synced = b->synced,
        .oldest = b->oldest,
    };
    wal_segment_header_encode(&head, b->data);
}

static void start_write(struct wal *l, struct wal_block *b)
{
    ASSERT(b->segment->file && l->in_flight_count < WAL_IN_FLIGHT_MAX);
    put_headers(l, b);
    list_push(&l->in_flight, &b->link);
    l->in_flight_count++;
    l->pending++;
    b->started = io_now(l->io);
    b->op = (struct io_write){.data = b->data,
                              .size = b->header_offset + block_disk_size(b),
                              .offset = b->offset - b->header_offset,
                              .done = write_done,
                              .ctx = b};
    l->stats.writes++;
    l->stats.disk_bytes += b->op.size;
    io_file_write(l->io, b->segment->file, &b->op);
}

/* Breaks a deadlock on a full disk. The block `waiting` needs a new segment, but a retired segment
 * may be reused only after a durable block has recorded its retirement (L4). This function records
 * that in the reserved last block of the previous segment. The block has no records, because all
 * unwritten LSNs belong to queued blocks. */
static void start_empty_block(struct wal *l, const struct wal_block *waiting)
{
    if (list_empty(&l->retired) || l->in_flight_count || waiting->segment == l->segment[0]) return;
    struct wal_segment *s = wal_segment_of(l, waiting->segment->sequence - 1);
    const struct wal_segment *dead = LIST_OF(l->retired.prev, struct wal_segment, link);
    bool durable = dead->sequence < l->oldest_durable;
    if (!s->file || s->reserved_block_used || durable || s->end + IO_BLOCK > s->bytes) return;
    s->reserved_block_used = true;
    struct wal_block *b = block_begin(l, s, waiting->lsn);
    s->end += IO_BLOCK;
    start_write(l, b);
}

static void start_writes(struct wal *l)
{
    while (l->in_flight_count < WAL_IN_FLIGHT_MAX) {
        struct wal_block *b = list_empty(&l->sealed)
                                  ? l->open_block
                                  : LIST_OF(l->sealed.next, struct wal_block, link);
        if (!b || !b->count) return;
        if (b == l->open_block && wal_is_batching(l, io_now(l->io))) return;
        if (!b->segment->file && !wal_take_spare(l, b->segment)) {
            start_empty_block(l, b);
            return;
        }
        if (b == l->open_block) block_seal(l);
        list_remove(&b->link);
        start_write(l, b);
    }
}

/* ---- event loop iterations ---- */

static bool nothing_queued(const struct wal *l)
{
    return !l->in_flight_count && list_empty(&l->sealed) &&
           (!l->open_block || !l->open_block->count);
}

/* Returns true if a segment that is stale or has plaintext cannot be erased until a block records
 * its retirement (L4). */
static bool erasing_awaits_block(const struct wal *l)
{
    if (list_empty(&l->retired)) return false;
    const struct wal_segment *s = LIST_OF(l->retired.prev, struct wal_segment, link);
    bool is_unwanted = s->needs_erasing || l->oldest_durable < l->stale_below;
    return is_unwanted && s->sequence >= l->oldest_durable;
}

/* Returns when to write a marker record, whose block header proves that the earlier records were
 * synced (docs/internals/formats.md). Returns UINT64_MAX if no marker is needed now. */
static uint64_t idle_marker_at(const struct wal *l)
{
    if (!nothing_queued(l)) return UINT64_MAX;
    if (l->proven_lsn >= l->last_data_lsn && !erasing_awaits_block(l)) return UINT64_MAX;
    return l->last_completion + WAL_IDLE_NS;
}

void wal_end_iteration(struct wal *l)
{
    uint64_t now = io_now(l->io);
    ASSERT(!l->freed);
    wal_gc(l, now);
    if (wal_should_leave_tail(l)) {
        if (l->open_block) block_seal(l);
        (void)segment_begin(l);
        wal_put(l, &(struct wal_record){.type = WAL_MARKER});
    }
    if (now >= idle_marker_at(l)) wal_put(l, &(struct wal_record){.type = WAL_MARKER});
    start_writes(l);
    wal_end_update(l, now);
    wal_start_reads(l);
}

uint64_t wal_deadline(const struct wal *l)
{
    uint64_t at = idle_marker_at(l), now = l->in_flight_count ? io_now(l->io) : 0;
    if (wal_is_batching(l, now)) at = u64_min(at, now + WAL_BATCHING_NS - wal_write_age(l, now));
    at = u64_min(at, wal_end_deadline(l));
    if (l->erase_retry_at && l->erase_retry_at < at) at = l->erase_retry_at;
    if (l->retained.retry_at && l->retained.retry_at < at) at = l->retained.retry_at;
    return l->create_failed && l->retry_at < at ? l->retry_at : at;
}

void wal_check(const struct wal *l)
{
    for (uint32_t i = 0; i < l->segment_count; i++) {
        const struct wal_segment *s = l->segment[i];
        ASSERT(s->sequence == l->segment[0]->sequence + i);
        ASSERT(s->end <= s->bytes && s->end % IO_BLOCK == 0);
    }
    ASSERT(l->oldest_durable <= l->segment[0]->sequence);
    ASSERT(l->synced <= l->reported && l->reported <= l->appended && l->proven_lsn <= l->synced);
    index_check(l);
    retained_check(l);
}

/* ---- opening ---- */

struct replay {
    struct wal *wal;
    void (*each)(void *ctx, const struct wal_record *);
    void *ctx;
};

static void replay_segment(void *ctx, const struct scan_file *f)
{
    struct replay *p = ctx;
    struct wal_segment *s = segment_push(p->wal, f->h.sequence);
    snprintf(s->name, sizeof s->name, "%s", f->name);
    s->bytes = f->bytes;
    s->written = true;
    s->key_id = f->h.key_id;
    s->needs_erasing = p->wal->options.keyring && !f->cipher;
}

static void replay_record(void *ctx, const struct wal_location *location, uint64_t lsn,
                          const struct wal_record *r)
{
    struct replay *p = ctx;
    (void)lsn;
    index_record(p->wal, r, location);
    if (r->type != WAL_MARKER) p->each(p->ctx, r);
}

/* Creates the first segment of a new WAL. The header is written under a temporary file name, so
 * that a crash cannot leave a WAL whose only segment has no header. */
static int create_first_segment(struct io *io, const struct wal_options *options)
{
    uint8_t *raw = mem_alloc(2 * IO_BLOCK), *head = wal_align_buffer(raw);
    uint64_t first = options->counter_start + 1;
    struct wal_segment_header h = {.pages = (uint32_t)(options->segment_bytes / IO_BLOCK),
                                   .wal_id = io_random(io) | 1,
                                   .sequence = first,
                                   .epoch = first,
                                   .lsn = first,
                                   .oldest = first};
    if (options->keyring) {
        h.version = WAL_FORMAT_ENCRYPTED;
        aead_free(wal_cipher_new(options->keyring, &h.key_id));
    }
    struct io_file *f;
    io_file_remove(io, "newlog");
    int error = io_file_open(io, "newlog", options->segment_bytes, &f);
    if (!error) {
        wal_segment_header_encode(&h, head);
        error = io_file_write_blocking(io, f, head, IO_BLOCK, 0);
        io_file_close(io, f);
    }
    if (!error) error = io_file_rename(io, "newlog", WAL_FILE_PREFIX "000001");
    mem_free(raw);
    return error;
}

/* Turns a file outside the block chain into a spare segment, or deletes it. A header beyond the
 * discarded tail is zeroed first, because its sequence number will be used again. With
 * encryption, a file that may hold plaintext is erased in either case (L7). */
static int adopt_spare(struct wal *l, struct scan *s, struct scan_file *f)
{
    bool may_hold_plaintext = l->options.keyring && !scan_file_is_encrypted(f);
    int error = may_hold_plaintext ? wal_erase_file(l->io, f->file, f->bytes) : 0;
    if (error) return error;
    if (f->bytes != l->options.segment_bytes || l->spare_count > l->options.spare_segments) {
        io_file_close(l->io, f->file);
        f->file = NULL;
        return io_file_remove(l->io, f->name);
    }
    if (f->header_state == WAL_DECODE_OK && f->h.sequence >= s->oldest) {
        uint8_t *raw = mem_zalloc(2 * IO_BLOCK);
        error = io_file_write_blocking(l->io, f->file, wal_align_buffer(raw), IO_BLOCK, 0);
        mem_free(raw);
    }
    if (error) return error;
    wal_add_spare(l, f->file, f->name);
    f->file = NULL;
    return 0;
}

static void adopt_as_retired(struct wal *l, struct scan_file *f)
{
    struct wal_segment *retired = mem_alloc(sizeof *retired);
    *retired =
        (struct wal_segment){.sequence = f->h.sequence,
                             .file = f->file,
                             .bytes = f->bytes,
                             .needs_erasing = l->options.keyring && !scan_file_is_encrypted(f)};
    memcpy(retired->name, f->name, sizeof retired->name);
    list_push(&l->retired, &retired->link);
    f->file = NULL;
}

/* The torn tail is about to be overwritten, so a retirement that only it records is not durable
 * (L4). After another crash, the chain starts at these segments again. An older segment is retired
 * too if a crash has prevented its renaming (R2). */
static void adopt_retired(struct wal *l, struct scan *s)
{
    l->oldest_durable = s->oldest_recorded;
    for (struct scan_file *f = s->file; f < s->file + s->count; f++)
        if (f->header_state == WAL_DECODE_OK && f->h.sequence < l->oldest_durable &&
            retained_has(l, f->h.sequence) && f == scan_find_segment(s, f->h.sequence))
            adopt_as_retired(l, f);
    for (uint64_t sequence = l->oldest_durable; sequence < s->oldest; sequence++) {
        struct scan_file *f = scan_find_segment(s, sequence);
        if (f) adopt_as_retired(l, f);
    }
}

static int adopt_scan(struct wal *l, struct scan *s)
{
    l->wal_id = s->wal_id;
    int error = retained_open(l);
    if (error) return error;
    adopt_retired(l, s);
    retained_finish_open(l);
    for (uint32_t i = 0; i < s->count; i++) {
        struct scan_file *f = &s->file[i];
        uint64_t number = strtoull(f->name + strlen(WAL_FILE_PREFIX), NULL, 10);
        if (number >= l->next_name) l->next_name = number + 1;
        if (f->live) {
            wal_segment_of(l, f->h.sequence)->file = f->file;
            wal_segment_of(l, f->h.sequence)->cipher = f->cipher;
            f->file = NULL;
            f->cipher = NULL;
        } else if (f->file) {
            error = adopt_spare(l, s, f);
            if (error) return error;
        }
    }
    l->epoch = (s->epoch_max > s->end.epoch ? s->epoch_max : s->end.epoch) + 1;
    l->appended = l->synced = l->reported = l->proven_lsn = l->last_data_lsn = s->end.lsn;
    for (uint32_t i = 0; i < l->segment_count; i++) l->segment[i]->end = l->segment[i]->bytes;
    tail_segment(l)->end = s->offset;
    return 0;
}

static struct wal *wal_alloc(struct io *io, const struct wal_options *options)
{
    struct wal *l = mem_zalloc(sizeof *l);
    l->io = io;
    l->options = *options;
    l->next_name = 1;
    l->last_completion = io_now(io);
    list_init(&l->retired);
    list_init(&l->retained.segments);
    list_init(&l->sealed);
    list_init(&l->in_flight);
    list_init(&l->idle_blocks);
    list_init(&l->reads);
    list_init(&l->reading);
    return l;
}

enum wal_open_result wal_open(struct io *io, const struct wal_options *options,
                              void (*each)(void *ctx, const struct wal_record *), void *each_ctx,
                              struct wal **out, char *error, size_t error_size)
{
    ASSERT(options->segment_bytes % IO_BLOCK == 0 && options->segment_bytes >= 8 * IO_BLOCK);
    ASSERT(options->segment_bytes <= 1u << 30);
    *out = NULL;
    struct scan s;
    struct wal *l = wal_alloc(io, options);
    struct replay replay = {l, each, each_ctx};
    struct scan_sink sink = {.segment = replay_segment, .record = replay_record, .ctx = &replay};
    enum wal_open_result e = scan_run(&s, io, options->keyring, &sink);
    if (!e && s.count == 0) {
        int failed = create_first_segment(io, options);
        if (failed)
            snprintf(s.message, sizeof s.message,
                     "cannot create the first segment of the write-ahead log: %s; check the free "
                     "space and permissions of the data directory",
                     strerror(-failed));
        scan_deinit(&s);
        e = failed ? WAL_E_IO : scan_run(&s, io, options->keyring, &sink);
    }
    if (!e) {
        int failed = adopt_scan(l, &s);
        if (failed)
            snprintf(s.message, sizeof s.message,
                     "cannot recycle old segments of the write-ahead log: %s; check the disk and "
                     "the permissions of the data directory",
                     strerror(-failed));
        e = failed ? WAL_E_IO : WAL_OPENED;
    }
    snprintf(error, error_size, "%s", e ? s.message : "");
    if (!e && s.torn)
        snprintf(error, error_size,
                 "discarded a torn tail (an incomplete write) of the write-ahead log after record "
                 "%llu; it was never acknowledged, so no action is needed",
                 (unsigned long long)s.end.lsn);
    scan_deinit(&s);
    if (e) {
        wal_free(l);
        return e;
    }
    wal_end_open(l);
    /* The first block after opening proves that all replayed records are durable. Its higher epoch
     * also invalidates the discarded tail permanently. */
    wal_put(l, &(struct wal_record){.type = WAL_MARKER});
    *out = l;
    return WAL_OPENED;
}

/* ---- closing ---- */

static void destroy(struct wal *l, bool close)
{
    struct list *link;
    struct list *queue[] = {&l->sealed, &l->in_flight, &l->idle_blocks};
    for (size_t q = 0; q < 3; q++)
        while ((link = list_pop(queue[q]))) block_free(LIST_OF(link, struct wal_block, link));
    if (l->open_block) block_free(l->open_block);
    wal_free_reads(l);
    wal_index_deinit(l);
    retained_deinit(l);
    for (uint32_t i = 0; i < l->segment_count; i++) list_push(&l->retired, &l->segment[i]->link);
    while ((link = list_pop(&l->retired))) {
        struct wal_segment *s = LIST_OF(link, struct wal_segment, link);
        if (s->file && close) io_file_close(l->io, s->file);
        wal_segment_free(s);
    }
    for (uint32_t i = 0; i < l->spare_count && close; i++) io_file_close(l->io, l->spare[i].file);
    if (l->end.file && close) io_file_close(l->io, l->end.file);
    mem_free(l->end.raw);
    mem_free(l->segment);
    mem_free(l->spare);
    buf_deinit(&l->undeleted);
    mem_free(l);
}

void wal_free(struct wal *l)
{
    if (!l) return;
    /* The I/O backend still owns buffers. wal_callback_end calls wal_free again after the last
     * completion. */
    if (l->pending)
        l->freed = true;
    else
        destroy(l, true);
}

void wal_abandon(struct wal *l)
{
    if (l) destroy(l, false);
}

/* ---- accessors ---- */

uint64_t wal_synced(const struct wal *l)
{
    return l->reported;
}

uint64_t wal_appended(const struct wal *l)
{
    return l->appended;
}

uint64_t wal_queued_bytes(const struct wal *l)
{
    return l->queued_bytes;
}

uint64_t wal_first(const struct wal *l, uint32_t group)
{
    const struct wal_group *g = map_get(&l->groups, group);
    return g ? index_first(g) : 0;
}

uint64_t wal_first_readable(const struct wal *l, uint32_t group)
{
    const struct wal_group *g = map_get(&l->groups, group);
    uint64_t first = g ? index_first(g) : 0;
    if (!g || !g->retained_count) return first;
    uint64_t retained = g->retained[0].first > g->floor ? g->retained[0].first : g->floor;
    return first && first < retained ? first : retained;
}

struct wal_backlog wal_backlog(const struct wal *l, uint32_t group, uint64_t position)
{
    const struct wal_group *g = map_get(&l->groups, group);
    if (!g) return (struct wal_backlog){0};
    uint64_t retained = retained_bytes_from(g, position), bytes = retained;
    for (uint32_t i = 0; i < g->run_count; i++)
        if (g->run[i].last >= position) bytes += g->run[i].bytes;
    return (struct wal_backlog){bytes, retained};
}

bool wal_has_group(const struct wal *l, uint32_t group)
{
    return map_get(&l->groups, group) != NULL;
}

uint32_t *wal_list_groups(const struct wal *l, size_t *count)
{
    uint32_t *ids = mem_alloc((l->groups.count + 1) * sizeof *ids);
    uint64_t id;
    void *group;
    *count = 0;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &group);) ids[(*count)++] = (uint32_t)id;
    return ids;
}

void wal_set_floor(struct wal *l, uint32_t group, uint64_t floor)
{
    struct wal_group *g = index_group(l, group);
    if (g) index_set_floor(l, g, floor);
}

void wal_set_needs(struct wal *l, uint32_t group, uint64_t required, uint64_t replayed)
{
    struct wal_group *g = index_group(l, group);
    ASSERT(required <= replayed);
    if (!g) return;
    g->replayed = replayed;
    retained_set_required(l, g, required);
}

uint64_t wal_bytes_since(const struct wal *l, uint32_t group, uint64_t position)
{
    const struct wal_group *g = map_get(&l->groups, group);
    const struct wal_location *at = g ? index_find(g, position) : NULL;
    if (!at) return 0;
    uint64_t sequence = wal_location_sequence(l, at), bytes = 0;
    for (uint32_t i = l->segment_count; i-- > 0 && l->segment[i]->sequence >= sequence;)
        bytes += l->segment[i]->end;
    return bytes > at->offset ? bytes - at->offset : 0;
}

void wal_drop_group(struct wal *l, uint32_t group)
{
    wal_put(l, &(struct wal_record){.type = WAL_DROP, .group = group});
}

uint64_t wal_write_age(const struct wal *l, uint64_t now)
{
    if (list_empty(&l->in_flight)) return 0;
    uint64_t started = LIST_OF(l->in_flight.next, struct wal_block, link)->started;
    return now > started ? now - started : 0;
}

bool wal_is_batching(const struct wal *l, uint64_t now)
{
    return l->in_flight_count && now >= l->no_batching_until &&
           wal_write_age(l, now) < WAL_BATCHING_NS &&
           LIST_OF(l->in_flight.prev, struct wal_block, link)->count >= WAL_BATCHING_RECORDS;
}

void wal_suspend_batching(struct wal *l, uint64_t until)
{
    l->no_batching_until = until;
}

uint64_t wal_last_completion(const struct wal *l)
{
    return l->last_completion;
}

void wal_stats(const struct wal *l, struct wal_stats *out)
{
    *out = l->stats;
    out->segments = l->segment_count;
    out->segment_bytes = l->options.segment_bytes;
    out->reserve_bytes = l->reserve;
    out->retained_bytes = l->retained.bytes;
    out->plaintext_bytes = retained_plaintext_bytes(l);
    for (uint32_t i = 0; i < l->segment_count && !l->segment[i]->cipher; i++)
        out->plaintext_bytes += l->segment[i]->bytes;
    LIST_FOR_EACH (const struct wal_segment, s, &l->retired, link)
        if (s->needs_erasing) out->plaintext_bytes += s->bytes;
}
