#include "node/wire/chunking.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/wire/wire.h"

struct queued_frame {
    struct list link;
    size_t size, sent;
    struct buf head;
    uint32_t at;    /* the part to send next: 0 is head, i is value[i - 1] */
    size_t at_byte; /* offset in that part */
    uint32_t count;
    struct shared_buf *value[];
};

struct lane {
    struct list link;
    uint64_t order;
    struct list frames;
};

void chunker_init(struct chunker *b)
{
    *b = (struct chunker){0};
    list_init(&b->lanes);
}

/* ---- sending ---- */

static void queued_frame_free(struct queued_frame *l)
{
    for (uint32_t i = 0; i < l->count; i++) shared_buf_release(l->value[i]);
    buf_deinit(&l->head);
    mem_free(l);
}

static struct lane *lane_of(const struct chunker *b, uint64_t order)
{
    for (struct list *i = b->lanes.next; order && i != &b->lanes; i = i->next) {
        struct lane *lane = LIST_OF(i, struct lane, link);
        if (lane->order == order) return lane;
    }
    return NULL;
}

bool chunker_has_queued(const struct chunker *b, uint64_t order)
{
    return lane_of(b, order) != NULL;
}

void chunker_send(struct chunker *b, uint64_t order, struct buf *head,
                  struct shared_buf *const *values, uint32_t count)
{
    struct queued_frame *l = mem_zalloc(sizeof *l + count * sizeof *l->value);
    l->head = *head;
    *head = (struct buf){0};
    l->size = l->head.size;
    for (uint32_t i = 0; i < count; i++) {
        if (!values[i]) continue;
        l->value[l->count++] = shared_buf_retain(values[i]);
        l->size += values[i]->size;
    }
    b->queued_bytes += l->size;

    struct lane *lane = lane_of(b, order);
    if (!lane) {
        lane = mem_alloc(sizeof *lane);
        lane->order = order;
        list_init(&lane->frames);
        list_push(&b->lanes, &lane->link);
    }
    list_push(&lane->frames, &l->link);
}

static void queued_frame_copy(struct queued_frame *l, size_t size, struct buf *out)
{
    l->sent += size;
    while (size) {
        struct bytes part = l->at ? shared_buf_bytes(l->value[l->at - 1]) : buf_bytes(&l->head);
        size_t left = part.size - l->at_byte, n = left < size ? left : size;
        buf_append(out, part.data + l->at_byte, n);
        size -= n;
        l->at_byte += n;
        if (l->at_byte == part.size) l->at++, l->at_byte = 0;
    }
}

/* Sends a small frame, or one chunk of a large frame. */
static void lane_send(struct chunker *b, struct lane *lane, struct buf *out)
{
    struct queued_frame *l = LIST_OF(lane->frames.next, struct queued_frame, link);
    size_t left = l->size - l->sent, size = left < WIRE_CHUNK_BYTES ? left : WIRE_CHUNK_BYTES;
    bool large = l->size > WIRE_CHUNK_BYTES;
    if (large) wire_put_chunk(out, (uint32_t)l->size, (uint32_t)l->sent, (uint32_t)size);
    queued_frame_copy(l, size, out);
    b->queued_bytes -= size;
    if (l->sent < l->size) return;

    list_remove(&l->link);
    queued_frame_free(l);
    if (list_empty(&lane->frames)) {
        list_remove(&lane->link);
        mem_free(lane);
    } else if (LIST_OF(lane->frames.next, struct queued_frame, link)->size > WIRE_CHUNK_BYTES) {
        list_remove(&lane->link); /* serve the next ordering key */
        list_push(&b->lanes, &lane->link);
    }
}

void chunker_flush(struct chunker *b, struct io_conn *c)
{
    if (list_empty(&b->lanes)) return;
    while (!list_empty(&b->lanes) && io_conn_backlog(c) < CHUNKER_BACKLOG_MAX)
        lane_send(b, LIST_OF(b->lanes.next, struct lane, link), io_conn_out(c));
    if (!list_empty(&b->lanes)) io_conn_request_drained(c);
}

/* ---- receiving ---- */

static bool chunk_begin(struct chunker *b, const struct wire_chunk *p)
{
    if (p->at == 0 && !b->incoming && p->total > WIRE_CHUNK_BYTES) {
        b->incoming = shared_buf_alloc(p->total);
        b->received_bytes = 0;
    }
    if (!b->incoming || p->total != b->incoming->size || p->at != b->received_bytes) return false;
    if (p->size == 0 || p->size > WIRE_CHUNK_BYTES || p->size > p->total - p->at) return false;
    b->chunk_left = p->size;
    return true;
}

size_t chunker_receive(struct chunker *b, struct bytes in, struct bytes *frame,
                       struct shared_buf **assembled)
{
    size_t head = 0;
    *assembled = NULL;
    *frame = (struct bytes){0};
    if (!b->chunk_left) {
        struct wire_chunk p;
        int is_chunk = wire_get_chunk(in, &p);
        if (is_chunk < 0 || (is_chunk && !chunk_begin(b, &p))) return SIZE_MAX;
        if (!is_chunk) {
            size_t size = wire_frame_size(in);
            if (size && size != SIZE_MAX) *frame = bytes_of(in.data, size);
            return size;
        }
        head = WIRE_HEAD + WIRE_CHUNK_HEAD;
    }
    size_t left = in.size - head, size = left < b->chunk_left ? left : b->chunk_left;
    memcpy(b->incoming->data + b->received_bytes, in.data + head, size);
    b->received_bytes += size;
    b->chunk_left -= size;
    if (b->received_bytes == b->incoming->size) {
        *assembled = b->incoming;
        *frame = shared_buf_bytes(b->incoming);
        b->incoming = NULL;
    }
    return head + size;
}

void chunker_reset(struct chunker *b)
{
    for (struct list *i; (i = list_pop(&b->lanes));) {
        struct lane *lane = LIST_OF(i, struct lane, link);
        while ((i = list_pop(&lane->frames)))
            queued_frame_free(LIST_OF(i, struct queued_frame, link));
        mem_free(lane);
    }
    shared_buf_release(b->incoming);
    chunker_init(b);
}
