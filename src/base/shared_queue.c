#include "base/shared_queue.h"
#include "base/assert.h"

struct part {
    struct shared_buf *buf;
    uint64_t own_before; /* the queue's own bytes that precede it, counted like `own_taken` */
    size_t charged_bytes;
};

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Returns nullptr if the queue has no reference. */
static const struct part *first_part(const struct shared_queue *q)
{
    return q->parts_at < q->parts.size ? (const void *)(q->parts.data + q->parts_at) : nullptr;
}

static void drop_first_part(struct shared_queue *q)
{
    const struct part *p = first_part(q);
    q->shared_bytes -= p->buf->size - q->shared_at;
    q->charged_bytes -= p->charged_bytes;
    q->shared_at = 0;
    q->parts_at += sizeof *p;
    shared_buf_release(p->buf);
}

void shared_queue_deinit(struct shared_queue *q)
{
    while (first_part(q)) drop_first_part(q);
    ASSERT(!q->shared_bytes && !q->charged_bytes);
    buf_deinit(&q->own);
    buf_deinit(&q->parts);
    *q = (struct shared_queue){};
}

static void add_part(struct shared_queue *q, struct shared_buf *b, size_t charged_bytes)
{
    struct part p = {shared_buf_retain(b), q->own_taken + q->own.size - q->own_at, charged_bytes};
    buf_append(&q->parts, &p, sizeof p);
    q->shared_bytes += b->size;
    q->charged_bytes += charged_bytes;
}

void shared_queue_add(struct shared_queue *q, struct shared_buf *b)
{
    add_part(q, b, b->size / b->refs);
}

/* Takes own bytes up to the first reference. Returns their number. */
static size_t take_own(struct shared_queue *q, struct buf *out, size_t bytes_max)
{
    const struct part *p = first_part(q);
    size_t size = smaller(bytes_max, p ? p->own_before - q->own_taken : q->own.size - q->own_at);
    if (size) buf_append(out, q->own.data + q->own_at, size);
    q->own_at += size;
    q->own_taken += size;
    return size;
}

/* Each byte moves at most once, amortized. */
static void compact(struct buf *b, size_t *at)
{
    if (*at <= b->size / 2) return;
    buf_drop_front(b, *at);
    buf_truncate(b, b->size);
    *at = 0;
}

void shared_queue_take(struct shared_queue *q, struct buf *out, size_t bytes_max)
{
    size_t left = smaller(bytes_max, shared_queue_size(q));
    (void)buf_reserve(out, left);
    while (left && (left -= take_own(q, out, left))) {
        const struct shared_buf *b = first_part(q)->buf;
        size_t size = smaller(left, b->size - q->shared_at);
        buf_append(out, b->data + q->shared_at, size);
        q->shared_at += size;
        q->shared_bytes -= size;
        left -= size;
        if (q->shared_at == b->size) drop_first_part(q);
    }
    compact(&q->own, &q->own_at);
    compact(&q->parts, &q->parts_at);
}

void shared_queue_move(struct shared_queue *to, struct shared_queue *from)
{
    ASSERT(!from->shared_at);
    for (const struct part *p; (p = first_part(from)); drop_first_part(from)) {
        (void)take_own(from, &to->own, SIZE_MAX);
        add_part(to, p->buf, p->charged_bytes);
    }
    (void)take_own(from, &to->own, SIZE_MAX);
    shared_queue_deinit(from);
}
