/* The shared output of a connection (io.h). */
#include "base/io.h"
#include "base/mem.h"

struct shared_queue *io_conn_out_queue(struct io_conn *c)
{
    if (!c->dirty) c->io->ops->conn_dirty(c->io, c);
    if (!c->queue) c->queue = mem_zalloc(sizeof *c->queue);
    return c->queue;
}

void io_conn_take_queued(struct io_conn *c, size_t bytes_max)
{
    if (!c->queue) return;
    shared_queue_take(c->queue, &c->out, bytes_max);
    if (!shared_queue_size(c->queue)) io_conn_drop_queued(c);
}

void io_conn_drop_queued(struct io_conn *c)
{
    if (!c->queue) return;
    shared_queue_deinit(c->queue);
    mem_free(c->queue);
    c->queue = nullptr;
}
