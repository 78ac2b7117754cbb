/* The node's memory budget. Once the process uses three quarters of the budget, the node rejects
 * client commands and disconnects clients that send large ones. The last quarter is reserved for
 * work that has already started.
 *
 * Resident memory is measured every 10 ms, and sooner if any thread has allocated much since the
 * last measurement. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_MEMORY_BUDGET_H
#define SYNOD_NODE_CORE_MEMORY_BUDGET_H

#include "node/core/core.h"

#define BUDGET_MIN (256ull << 20)
#define ERR_MEMORY_BUDGET                                                                          \
    "OOM this node has used up its memory budget (node-memory), usually for replies that clients " \
    "do not read; nothing was changed, retry later"
/* Sets the budget in bytes; 0 disables it. */
void budget_set(struct node *n, uint64_t bytes);
/* Counts `bytes` as newly used memory. Allocations are counted automatically; call this when
 * filling many buffers that were allocated earlier. */
void budget_charge(struct node *n, size_t bytes);
/* Returns true if more than `bytes` can be used before client commands are rejected. */
bool budget_has(struct node *n, uint64_t bytes);
static inline bool budget_available(struct node *n)
{
    return budget_has(n, 0);
}
/* Returns true if the command is rejected when the budget is used up. Administrative commands are
 * exempt, so that an operator can still reach the node. */
static inline bool budget_applies_to(const struct command *cmd)
{
    return !(cmd->flags & (CMD_LOCAL | CMD_SYSTEM)) || cmd->flags & CMD_LARGE_REPLY;
}
/* Measures resident memory if that is due, which also returns freed memory to the kernel. Call it
 * from loops that copy much data and cannot reject work. */
void budget_refresh(struct node *n);

/* Work for a pool thread that builds a reply of unbounded size. Only a few items run at once, and
 * the budget is checked when each starts. If it is used up, `work.run` is skipped and `work.done`
 * is called with `over_budget` set. */
struct budget_work {
    struct io_work work; /* filled in by the caller */
    /* The work holds key locks that other commands wait for. Such items alternate with the queue of
     * other client work. */
    bool holds_locks;
    bool over_budget;
    struct node *node;
    struct list link;
    struct io_work outer;
};
/* Queues the work. `w` must stay valid until its `work.done` is called. */
void budget_work_submit(struct node *n, struct budget_work *w);

#endif
