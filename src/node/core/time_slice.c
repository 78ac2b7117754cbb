#include "node/core/time_slice.h"

#define COPY_BYTES_PER_NS 8 /* assumed speed of memcpy */

void slice_begin(struct node *n)
{
    n->slice.left_ns = (int64_t)(n->config.inline_write_ns / 2 + 1);
    n->slice.at = io_now(n->io);
}

static void spend(struct node *n, uint64_t estimate_ns)
{
    uint64_t now = io_now(n->io), took = now - (n->slice.at > n->now ? n->slice.at : n->now);
    /* the simulator's clock does not advance during computation */
    n->slice.left_ns -= (int64_t)(estimate_ns > took ? estimate_ns : took);
    n->slice.at = now;
}

void slice_spend(struct node *n, uint64_t ns, size_t bytes)
{
    uint64_t most = n->config.inline_read_ns,
             estimate_ns = (ns < most ? ns : most) + bytes / COPY_BYTES_PER_NS;
    if (estimate_ns > slice_cheap_ns(n)) spend(n, estimate_ns);
}

void slice_measure(struct node *n)
{
    spend(n, 0);
}

void slice_wait(struct node *n, struct slice_waiter *w)
{
    list_push(&n->slice.waiting, &w->link);
}

void slice_run_waiters(struct node *n)
{
    if (list_empty(&n->slice.waiting)) return;
    slice_begin(n);
    for (struct list *l;
         !slice_is_over(n) && !n->lifecycle.dead && (l = list_pop(&n->slice.waiting));) {
        struct slice_waiter *w = LIST_OF(l, struct slice_waiter, link);
        w->resume(w);
    }
}
