/* Time slices: many commands that are short one by one must not add up to a long turn. Each part of
 * a turn that works for clients has a slice. What finds it over waits in one queue, first come,
 * first served, which has a slice of its own in each turn. What is light is not counted, and costs
 * no look at the clock. */
#ifndef SYNOD_NODE_CORE_TIME_SLICE_H
#define SYNOD_NODE_CORE_TIME_SLICE_H

#include "node/core/core.h"

void slice_begin(struct node *n);
/* Just now the reactor has computed for about so long, and copied so much. */
void slice_spend(struct node *n, uint64_t ns, size_t bytes);
void slice_measure(struct node *n); /* ... or has done what nobody can estimate: a script */
struct slice_waiter {
    struct list link; /* list_remove: it waits no more */
    void (*resume)(struct slice_waiter *w);
};
void slice_wait(struct node *n, struct slice_waiter *w);
void slice_run_waiters(struct node *n);
static inline bool slice_is_over(const struct node *n)
{
    return n->slice.left_ns <= 0;
}
static inline uint64_t slice_cheap_ns(const struct node *n) /* ns that are not counted */
{
    return n->config.inline_read_ns / 512;
}
/* Once the slice is over these are still tried, for they are mostly light (run_options.brief). */
static inline bool slice_admits(const struct node *n, const struct command *cmd)
{
    return !slice_is_over(n) || cmd->flags & (CMD_FAST | CMD_STORES);
}

#endif
