/* Sends the queued output of connections (io_conn.queue), which may be one message for thousands of
 * them. A socket, a TLS session and an I/O thread all need a private buffer, so the output is
 * copied there one slice at a time. Connections whose previous slice is sent take turns.
 *
 * A connection whose remote end does not read keeps its slice. Slices therefore shrink as the total
 * grows, so that such connections neither exhaust the memory nor stop the others. */
#include "base/assert.h"
#include "host/internal.h"

constexpr size_t SLICE_BYTES_MIN = 2u << 10;
constexpr size_t SLICE_BYTES_MAX = 128u << 10;
constexpr size_t SLICES_PER_ROOM = 256; /* a slice takes this part of the memory that is left */
/* Keeps an iteration short. Ordinary output does not count, and is sent first. */
constexpr size_t ITERATION_BYTES_MAX = 4u << 20;

static size_t slice_bytes(const struct host *h)
{
    size_t total = h->io.input_memory_max, size = SLICE_BYTES_MAX;
    if (!total) total = SLICES_PER_ROOM * SLICE_BYTES_MAX;
    size_t room = total > h->slice_memory ? total - h->slice_memory : 0;
    while (size > SLICE_BYTES_MIN && size > room / SLICES_PER_ROOM) size /= 2;
    return size;
}

void conn_queue_release_slice(struct host *h, struct conn *c)
{
    ASSERT(h->slice_memory >= c->slice_bytes);
    h->slice_memory -= c->slice_bytes;
    c->slice_bytes = 0;
}

void conn_queue_await_turn(struct host *h, struct conn *c)
{
    ASSERT(io_conn_awaits_turn(&c->io));
    conn_buf_recycle(h, &c->io.out);
    if (list_empty(&c->turn)) list_push(&h->turns, &c->turn);
}

void conn_queue_serve_turns(struct host *h)
{
    bool has_long_queue = false;
    for (size_t bytes = 0; bytes < ITERATION_BYTES_MAX && !list_empty(&h->turns);) {
        struct conn *c = list_element(&h->turns, list_pop(&h->turns), offsetof(struct conn, turn));
        if (!io_conn_awaits_turn(&c->io)) continue; /* TLS has sent a record of its own meanwhile */
        conn_queue_release_slice(h, c);
        io_conn_take_queued(&c->io, slice_bytes(h));
        c->slice_bytes = c->io.out.size;
        h->slice_memory += c->slice_bytes;
        bytes += c->slice_bytes < SLICE_BYTES_MIN ? SLICE_BYTES_MIN : c->slice_bytes;
        has_long_queue |= io_conn_backlog(&c->io) > IO_OUT_HIGH;
        conn_dirty(&h->io, &c->io);
        conn_flush_dirty(h);
    }
    h->io.output_is_behind = has_long_queue || !list_empty(&h->turns);
}
