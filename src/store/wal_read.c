/* Reads entries back from the WAL, either from blocks that are still in memory or from disk. One
 * disk read fetches all requested records that lie close together. */
#include <errno.h>

#include "base/assert.h"
#include "base/mem.h"
#include "store/wal_internal.h"

struct read_op {
    struct list link;
    struct wal *wal;
    struct wal_read *user;
    /* Pinned against recycling during the read; NULL for a read from memory. */
    struct wal_segment *segment;
    struct io_read op;
    uint8_t *raw, *data;
    uint64_t from; /* File offset of data[0] in the segment. */
    uint32_t count;
    struct wal_location location[WAL_READ_RECORDS];
    uint32_t at[WAL_READ_RECORDS]; /* Offset of each record in `data`. */
    /* A read from a retained segment, which a pool thread performs. file.sequence is 0 otherwise.
     */
    struct retained_file file;
    struct io *io;
    struct io_work work;
    uint32_t slot, bytes_max;
    int error;
    struct aead *cipher;
};

void wal_read(struct wal *l, struct wal_read *r)
{
    ASSERT(!l->freed && r->done);
    struct read_op *op = mem_alloc(sizeof *op);
    list_init(&op->link);
    op->wal = l;
    op->user = r;
    op->segment = NULL;
    op->raw = op->data = NULL;
    op->from = 0;
    op->count = 0;
    op->file.sequence = 0;
    op->cipher = NULL;
    r->may_retry = false;
    list_push(&l->reads, &op->link);
}

static void op_free(struct read_op *op)
{
    aead_free(op->cipher);
    mem_free(op->raw);
    mem_free(op);
}

/* Decodes the i-th record that was read, which the index points to. Decrypts it in place. */
static bool decode_record(struct read_op *op, uint32_t i, struct wal_record *r)
{
    const struct wal *l = op->wal;
    const struct wal_location *p = &op->location[i];
    struct aead *cipher =
        op->file.sequence ? op->cipher : wal_segment_of(l, wal_location_sequence(l, p))->cipher;
    uint8_t *data = op->data + op->at[i];
    struct bytes in = bytes_of(data, p->size);
    uint32_t check;
    bool valid = cipher ? wal_cipher_decode_record(cipher, NULL, p->offset, &in, data, r, &check)
                        : wal_record_decode(&in, l->wal_id, r, &check);
    return valid && check == p->check;
}

static bool is_still_indexed(const struct read_op *op, const struct wal_group *g, uint32_t i)
{
    uint64_t position = op->user->position + i;
    if (op->file.sequence) {
        const struct retained_run *run = retained_find(g, position);
        return run && run->sequence == op->file.sequence;
    }
    const struct wal_location *p = index_find(g, position);
    return p && memcmp(p, &op->location[i], sizeof *p) == 0;
}

/* Decodes the records that were read. Stops at the first one that is damaged or that the index no
 * longer points to. Returns the number decoded. */
static uint32_t op_decode(struct read_op *op, struct wal_record *out)
{
    const struct wal_read *r = op->user;
    const struct wal_group *g = index_group(op->wal, r->group);
    for (uint32_t i = 0; i < op->count; i++) {
        if (!g || !is_still_indexed(op, g, i)) return i;
        if (decode_record(op, i, &out[i]) && out[i].type == WAL_ENTRY && out[i].group == r->group &&
            out[i].entry.position == r->position + i)
            continue;
        op->wal->stats.read_errors++;
        return i;
    }
    return op->count;
}

/* Returns true if the first entry was copied or retained during the read. */
static bool has_moved(const struct read_op *op)
{
    const struct wal_group *g = index_group(op->wal, op->user->group);
    uint64_t position = op->user->position;
    return g && op->count && !is_still_indexed(op, g, 0) &&
           (index_find(g, position) || retained_find(g, position));
}

static void op_finish(struct read_op *op, bool readable)
{
    struct wal_read *r = op->user;
    struct wal_record *records = op->count ? mem_alloc(op->count * sizeof *records) : NULL;
    uint32_t count = readable ? op_decode(op, records) : 0;
    if (!count && has_moved(op))
        wal_read(op->wal, r);
    else
        r->done(r->ctx, r, records, count); /* The callback may free `r`. */
    mem_free(records);
    op_free(op);
}

static void read_done(void *ctx, int64_t result)
{
    struct read_op *op = ctx;
    struct wal *l = op->wal;
    op->segment->pins--;
    l->reading_count--;
    list_remove(&op->link);
    if (l->freed) {
        op_free(op);
    } else {
        bool whole = result == (int64_t)op->op.size;
        if (!whole) l->stats.read_errors++;
        op_finish(op, whole);
    }
    wal_callback_end(l);
}

/* Returns true if one disk read should also fetch `p`, after the records `first` to `before`. */
static bool is_near(const struct wal_location *first, const struct wal_location *before,
                    const struct wal_location *p)
{
    return p->segment_tag == first->segment_tag && p->offset > before->offset &&
           (uint64_t)p->offset + p->size - first->offset <= WAL_EXTENT_BYTES;
}

/* Selects the records for one read, starting at r->position. They are either all in memory, or all
 * close together in one segment on disk. */
static void plan_read(struct read_op *op, const struct wal_group *g)
{
    const struct wal *l = op->wal;
    const struct wal_read *r = op->user;
    const struct wal_location *first = index_find(g, r->position), *before = NULL;
    const uint8_t *at;
    uint64_t bytes = 0;
    if (!first || r->position > r->last) return;
    bool memory = wal_in_memory(l, first, &at);
    for (uint32_t i = 0; i < WAL_READ_RECORDS && i <= r->last - r->position; i++) {
        const struct wal_location *p = index_find(g, r->position + i);
        if (!p || (i && bytes + p->size > r->bytes_max)) break;
        if (i && wal_in_memory(l, p, &at) != memory) break;
        if (before && !memory && !is_near(first, before, p)) break;
        op->location[op->count++] = *p;
        bytes += p->size;
        before = p;
    }
}

static void start_from_memory(struct read_op *op)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < op->count; i++) bytes += op->location[i].size;
    op->raw = op->data = mem_alloc(bytes);
    bytes = 0;
    for (uint32_t i = 0; i < op->count; i++) {
        const uint8_t *at = NULL;
        bool found = wal_in_memory(op->wal, &op->location[i], &at);
        ASSERT(found);
        op->at[i] = (uint32_t)bytes;
        memcpy(op->data + bytes, at, op->location[i].size);
        bytes += op->location[i].size;
    }
    op_finish(op, true);
}

/* Allocates the buffer for the selected records, and returns its size. */
static size_t prepare_extent(struct read_op *op)
{
    const struct wal_location *first = &op->location[0], *last = &op->location[op->count - 1];
    op->from = first->offset & ~(uint64_t)(IO_BLOCK - 1);
    size_t size = (size_t)(wal_align_size((uint64_t)last->offset + last->size) - op->from);
    op->raw = mem_alloc(size + IO_BLOCK);
    op->data = wal_align_buffer(op->raw);
    for (uint32_t i = 0; i < op->count; i++)
        op->at[i] = (uint32_t)(op->location[i].offset - op->from);
    return size;
}

static void mark_in_flight(struct read_op *op)
{
    op->wal->pending++;
    op->wal->reading_count++;
    list_push(&op->wal->reading, &op->link);
}

static void start_from_disk(struct read_op *op)
{
    struct wal *l = op->wal;
    size_t size = prepare_extent(op);
    op->segment = wal_segment_of(l, wal_location_sequence(l, &op->location[0]));
    op->segment->pins++;
    op->op = (struct io_read){
        .data = op->data, .size = size, .offset = op->from, .done = read_done, .ctx = op};
    mark_in_flight(op);
    io_file_read(l->io, op->segment->file, &op->op);
}

/* ---- retained segments ---- */

/* Returns how many of the locations, which come from disk and are unverified, one read can fetch.
 */
static uint32_t select_locations(const struct read_op *op)
{
    const struct wal_location *p = op->location;
    uint64_t bytes = 0, end = 0;
    uint32_t i = 0;
    for (; i < op->count; i++) {
        bytes += p[i].size;
        if (p[i].offset < end || (i && (bytes > op->bytes_max || !is_near(p, &p[i - 1], &p[i]))))
            break;
        end = (uint64_t)p[i].offset + p[i].size;
        if (!p[i].size || end > op->file.segment_bytes) break;
    }
    return i;
}

static void retained_read_run(void *ctx) /* Runs on a pool thread and may access only the read. */
{
    struct read_op *op = ctx;
    op->error = retained_read_locations(op->io, &op->file, op->slot, op->count, op->location);
    if (op->error) return;
    op->count = select_locations(op);
    if (!op->count) {
        op->error = -EBADMSG;
        return;
    }
    size_t size = prepare_extent(op);
    op->error = retained_read_segment(op->io, &op->file, op->data, size, op->from);
}

static void retained_read_done(void *ctx)
{
    struct read_op *op = ctx;
    struct wal *l = op->wal;
    l->reading_count--;
    list_remove(&op->link);
    if (l->freed) {
        op_free(op);
        return wal_callback_end(l);
    }
    if (op->file.encrypted && l->options.keyring)
        op->cipher = wal_cipher_open(l->options.keyring, &op->file.key_id);
    const struct wal_group *g = index_group(l, op->user->group);
    op->user->may_retry = op->error == -EMFILE || op->error == -ENFILE || op->error == -ENOMEM;
    if (op->error && g && is_still_indexed(op, g, 0)) l->stats.read_errors++;
    op_finish(op, !op->error);
    wal_callback_end(l);
}

static void start_from_retained(struct read_op *op, const struct retained_run *run)
{
    const struct wal_read *r = op->user;
    uint64_t more = run->first + run->count - 1 - r->position;
    if (more > r->last - r->position) more = r->last - r->position;
    op->count = more < WAL_READ_RECORDS ? (uint32_t)more + 1 : WAL_READ_RECORDS;
    op->slot = run->slot + (uint32_t)(r->position - run->first);
    op->bytes_max = r->bytes_max;
    op->file = *retained_file_of(op->wal, run->sequence);
    op->io = op->wal->io;
    op->work = (struct io_work){.run = retained_read_run, .done = retained_read_done, .ctx = op};
    mark_in_flight(op);
    io_work(op->io, &op->work);
}

/* ---- starting reads ---- */

static void start_read(struct read_op *op)
{
    const struct wal_read *r = op->user;
    const struct wal_group *g = index_group(op->wal, r->group);
    const struct retained_run *run = g ? retained_find(g, r->position) : NULL;
    const uint8_t *at;
    if (g) plan_read(op, g);
    if (!op->count && run && r->position <= r->last)
        start_from_retained(op, run);
    else if (!op->count)
        op_finish(op, false);
    else if (wal_in_memory(op->wal, &op->location[0], &at))
        start_from_memory(op);
    else
        start_from_disk(op);
}

void wal_start_reads(struct wal *l)
{
    /* A `done` callback may queue more reads. Those wait for the next iteration. */
    const struct list *last = l->reads.prev;
    for (bool more = !list_empty(&l->reads); more && l->reading_count < WAL_READS_MAX;) {
        struct list *link = list_pop(&l->reads);
        more = link != last;
        start_read(LIST_OF(link, struct read_op, link));
    }
    if (!list_empty(&l->reads) && l->reading_count < WAL_READS_MAX) io_wake(l->io);
}

void wal_free_reads(struct wal *l)
{
    struct list *link;
    while ((link = list_pop(&l->reads)) || (link = list_pop(&l->reading)))
        op_free(LIST_OF(link, struct read_op, link));
}
