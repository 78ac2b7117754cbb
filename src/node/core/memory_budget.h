/* The node's memory budget: from three quarters of it on clients' commands are refused, and who
 * sends a large one is cut off; the rest is for what has begun by then. What the process has is
 * looked at each 10 ms, and sooner where much was allocated since, by whomever. */
#ifndef SYNOD_NODE_CORE_MEMORY_BUDGET_H
#define SYNOD_NODE_CORE_MEMORY_BUDGET_H

#include "node/core/core.h"

#define BUDGET_MIN (256ull << 20)
#define ERR_MEMORY_BUDGET                                                                          \
    "OOM this node has used up its memory budget (node-memory), mostly for replies that clients "  \
    "do not read: nothing was done; send again later"
void budget_set(struct node *n, uint64_t bytes);
/* Allocations count by themselves; this is for what fills many buffers that have the room already.
 */
void budget_charge(struct node *n, size_t bytes);
bool budget_has(struct node *n, uint64_t bytes); /* more than so many */
static inline bool budget_available(struct node *n)
{
    return budget_has(n, 0);
}
/* Of clients' commands. What an operator needs is served beyond it. */
static inline bool budget_applies_to(const struct command *cmd)
{
    return !(cmd->flags & (CMD_LOCAL | CMD_SYSTEM)) || cmd->flags & CMD_LARGE_REPLY;
}
/* For who copies much, and cannot refuse: what was freed goes back to the kernel in time. */
void budget_refresh(struct node *n);

/* Work off the reactor that makes a reply of any size. Few run at once, and the budget is asked as
 * each begins: beyond it `run` is left out, and `done` finds `starved`. */
struct budget_work {
    struct io_work work; /* the caller's to fill in */
    bool holds_locks; /* it is `asked`, and others wait for its keys: it takes turns with the first
                   of those without */
    bool over_budget;
    struct node *node;
    struct list link;
    struct io_work outer;
};
void budget_work_submit(struct node *n, struct budget_work *w);

#endif
