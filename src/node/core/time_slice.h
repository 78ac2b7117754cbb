/* Time slices keep many short commands from adding up to a long event loop iteration.
 *
 * Each phase of an iteration that works for clients has a time allowance, its slice. Work that
 * finds the slice used up waits in one FIFO queue, which gets its own slice in every iteration.
 * Very cheap work is not counted, so that it needs no clock read. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_TIME_SLICE_H
#define SYNOD_NODE_CORE_TIME_SLICE_H

#include "node/core/core.h"

/* Starts a new time slice, the time allowance for one phase of an event loop iteration. Its length
 * is half of the CPU time that one write may use on the event loop (5 ms by default). */
void slice_begin(struct node *n);
/* Deducts work that has just finished from the event loop's current time allowance (slice): an
 * estimated `ns` of computation, plus the time to copy `bytes`. */
void slice_spend(struct node *n, uint64_t ns, size_t bytes);
/* Deducts the measured elapsed time from the event loop's current time allowance (slice), for work
 * whose cost cannot be estimated, such as a script. */
void slice_measure(struct node *n);
struct slice_waiter {
    struct list link; /* cancel the wait with list_remove */
    void (*resume)(struct slice_waiter *w);
};
/* Postpones work that found the event loop's time allowance (slice) used up. slice_run_waiters
 * later removes the waiter from the queue and calls its `resume` callback. */
void slice_wait(struct node *n, struct slice_waiter *w);
void slice_run_waiters(struct node *n);
/* Uses up the event loop's current time allowance (slice). */
static inline void slice_end(struct node *n)
{
    n->slice.left_ns = 0;
}
static inline bool slice_is_over(const struct node *n)
{
    return n->slice.left_ns <= 0;
}
/* Returns the estimated cost in ns up to which work is too cheap to be deducted from the event
 * loop's time allowance (slice). Skipping such work saves a clock read. */
static inline uint64_t slice_cheap_ns(const struct node *n)
{
    return n->config.inline_read_ns / 512;
}
/* Returns true if the command may be tried now. Once the event loop has used up its time allowance
 * (slice) for client work, only commands that are usually cheap are tried. */
static inline bool slice_admits(const struct node *n, const struct command *cmd)
{
    return !slice_is_over(n) || cmd->flags & (CMD_FAST | CMD_STORES);
}

#endif
