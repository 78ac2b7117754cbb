/* Reads entries back from the WAL, either from blocks that are still in memory or from disk. One
 * disk read fetches all requested records that lie close together. */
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
    list_push(&l->reads, &op->link);
}

static void op_free(struct read_op *op)
{
    mem_free(op->raw);
    mem_free(op);
}

/* Decodes the i-th record that was read, which the index points to. Decrypts it in place. */
static bool decode_record(struct read_op *op, uint32_t i, struct wal_record *r)
{
    const struct wal *l = op->wal;
    const struct wal_location *p = &op->location[i];
    struct aead *cipher = wal_segment_of(l, wal_location_sequence(l, p))->cipher;
    uint8_t *data = op->data + op->at[i];
    struct bytes in = bytes_of(data, p->size);
    uint32_t check;
    bool valid = cipher ? wal_cipher_decode_record(cipher, NULL, p->offset, &in, data, r, &check)
                        : wal_record_decode(&in, l->wal_id, r, &check);
    return valid && check == p->check;
}

/* Decodes the records that were read. Stops at the first one that is damaged or that the index no
 * longer points to. Returns the number decoded. */
static uint32_t op_decode(struct read_op *op, struct wal_record *out)
{
    const struct wal_read *r = op->user;
    const struct wal_group *g = index_group(op->wal, r->group);
    for (uint32_t i = 0; i < op->count; i++) {
        const struct wal_location *p = g ? index_find(g, r->position + i) : NULL;
        if (!p || memcmp(p, &op->location[i], sizeof *p)) return i;
        if (decode_record(op, i, &out[i]) && out[i].type == WAL_ENTRY && out[i].group == r->group &&
            out[i].entry.position == r->position + i)
            continue;
        op->wal->stats.read_errors++;
        return i;
    }
    return op->count;
}

static void op_finish(struct read_op *op, bool readable)
{
    struct wal_read *r = op->user;
    struct wal_record *records = op->count ? mem_alloc(op->count * sizeof *records) : NULL;
    uint32_t count = readable ? op_decode(op, records) : 0;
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
        bool near = memory || !before ||
                    (p->segment_tag == first->segment_tag && p->offset > before->offset &&
                     p->offset + p->size - first->offset <= WAL_EXTENT_BYTES);
        if (!near) break;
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

static void start_from_disk(struct read_op *op)
{
    struct wal *l = op->wal;
    const struct wal_location *first = &op->location[0], *last = &op->location[op->count - 1];
    op->from = first->offset & ~(uint64_t)(IO_BLOCK - 1);
    size_t size = (size_t)(wal_align_size((uint64_t)last->offset + last->size) - op->from);
    op->raw = mem_alloc(size + IO_BLOCK);
    op->data = wal_align_buffer(op->raw);
    for (uint32_t i = 0; i < op->count; i++)
        op->at[i] = (uint32_t)(op->location[i].offset - op->from);
    op->segment = wal_segment_of(l, wal_location_sequence(l, first));
    op->segment->pins++;
    op->op = (struct io_read){
        .data = op->data, .size = size, .offset = op->from, .done = read_done, .ctx = op};
    l->pending++;
    l->reading_count++;
    list_push(&l->reading, &op->link);
    io_file_read(l->io, op->segment->file, &op->op);
}

void wal_start_reads(struct wal *l)
{
    /* A `done` callback may queue more reads. Those wait for the next iteration. */
    const struct list *last = l->reads.prev;
    for (bool more = !list_empty(&l->reads); more && l->reading_count < WAL_READS_MAX;) {
        struct list *link = list_pop(&l->reads);
        more = link != last;
        struct read_op *op = LIST_OF(link, struct read_op, link);
        const struct wal_group *g = index_group(l, op->user->group);
        const uint8_t *at;
        if (g) plan_read(op, g);
        if (!op->count)
            op_finish(op, false);
        else if (wal_in_memory(l, &op->location[0], &at))
            start_from_memory(op);
        else
            start_from_disk(op);
    }
    if (!list_empty(&l->reads) && l->reading_count < WAL_READS_MAX) io_wake(l->io);
}

void wal_free_reads(struct wal *l)
{
    struct list *link;
    while ((link = list_pop(&l->reads)) || (link = list_pop(&l->reading)))
        op_free(LIST_OF(link, struct read_op, link));
}
