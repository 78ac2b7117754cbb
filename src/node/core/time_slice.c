#include "node/core/time_slice.h"

#define BYTES_OF_NS 8 /* that are copied */

void slice_begin(struct node *n)
{
    n->slice.left = (int64_t)(n->config.write_ns / 2 + 1);
    n->slice.at = io_now(n->io);
}

static void spend(struct node *n, uint64_t guess)
{
    uint64_t now = io_now(n->io), took = now - (n->slice.at > n->now ? n->slice.at : n->now);
    n->slice.left -= (int64_t)(guess > took ? guess : took); /* a simulated clock stands still */
    n->slice.at = now;
}

void slice_spend(struct node *n, uint64_t ns, size_t bytes)
{
    uint64_t most = n->config.read_ns, guess = (ns < most ? ns : most) + bytes / BYTES_OF_NS;
    if (guess > slice_light(n)) spend(n, guess);
}

void slice_measure(struct node *n)
{
    spend(n, 0);
}

void slice_wait(struct node *n, struct slice_waiter *w)
{
    list_push(&n->slice.waiting, &w->link);
}

void slice_turn(struct node *n)
{
    if (list_empty(&n->slice.waiting)) return;
    slice_begin(n);
    for (struct list *l; !slice_is_over(n) && !n->dead && (l = list_pop(&n->slice.waiting));) {
        struct slice_waiter *w = LIST_OF(l, struct slice_waiter, link);
        w->go(w);
    }
}
