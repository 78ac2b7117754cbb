/* Time slices keep many short commands from adding up to a long event loop iteration.
 *
 * Each phase of an iteration that works for clients has a time allowance, its slice. Work that
 * finds the slice used up waits in one FIFO queue, which gets its own slice in every iteration.
 * Very cheap work is not counted, so that it needs no clock read. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_TIME_SLICE_H
#define SYNOD_NODE_CORE_TIME_SLICE_H

#include "node/core/core.h"

/* Starts a new slice of half of node_config.inline_write_ns. */
void slice_begin(struct node *n);
/* Charges the slice for work that has just finished: an estimated `ns` of computation and `bytes`
 * of copying. */
void slice_spend(struct node *n, uint64_t ns, size_t bytes);
/* Charges the slice with the measured time, for work that cannot be estimated, such as a script. */
void slice_measure(struct node *n);
struct slice_waiter {
    struct list link; /* cancel the wait with list_remove */
    void (*resume)(struct slice_waiter *w);
};
/* Queues the waiter. slice_run_waiters later removes it from the queue and calls `resume`. */
void slice_wait(struct node *n, struct slice_waiter *w);
void slice_run_waiters(struct node *n);
static inline bool slice_is_over(const struct node *n)
{
    return n->slice.left_ns <= 0;
}
/* work up to this many ns is not counted */
static inline uint64_t slice_cheap_ns(const struct node *n)
{
    return n->config.inline_read_ns / 512;
}
/* Returns true if the command may be tried now. After the slice is used up, only commands that are
 * usually cheap are tried (eval_options.cheap_only). */
static inline bool slice_admits(const struct node *n, const struct command *cmd)
{
    return !slice_is_over(n) || cmd->flags & (CMD_FAST | CMD_STORES);
}

#endif
