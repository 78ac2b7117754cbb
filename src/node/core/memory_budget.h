/* The node's memory budget. Once the process uses three quarters of the budget, the node rejects
 * client commands and disconnects clients that send large ones. The last quarter is reserved for
 * work that has already started. The value cache shrinks well before that point, and grows again
 * when memory is free.
 *
 * Resident memory is measured every 10 ms, and sooner if any thread has allocated much since the
 * last measurement. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_MEMORY_BUDGET_H
#define SYNOD_NODE_CORE_MEMORY_BUDGET_H

#include "node/core/core.h"

#define BUDGET_MIN (128ull << 20)
/* Creates the node's value cache, and applies the configured budget. */
void budget_init(struct node *n);
/* Sets the node's memory limit (its budget) in bytes; 0 means no limit. */
void budget_set(struct node *n, uint64_t bytes);
/* Counts `bytes` against the node's memory limit. Allocations are counted automatically; call this
 * when filling many buffers that were allocated earlier. */
void budget_charge(struct node *n, size_t bytes);
/* Makes the next check measure the memory again. Call it after freeing much memory. */
void budget_note_freed(struct node *n);
/* Returns true if the node can use more than `bytes` of additional memory before it starts to
 * reject client commands. */
bool budget_has(struct node *n, uint64_t bytes);
static inline bool budget_available(struct node *n)
{
    return budget_has(n, 0);
}
/* Returns true if the node has also used the reserve, and so must free memory by any means. */
[[nodiscard]] bool budget_is_exceeded(struct node *n);
/* Returns true if this command is one that the node rejects when it is short of memory.
 * Administrative commands are exempt, so that an operator can still reach the node. */
static inline bool budget_applies_to(const struct command *cmd)
{
    return !(cmd->flags & (CMD_LOCAL | CMD_SYSTEM)) || cmd->flags & CMD_LARGE_REPLY;
}
/* Measures the process's resident memory if a measurement is due, and returns freed memory to the
 * kernel. Call it from loops that copy much data and cannot reject work. */
void budget_refresh(struct node *n);
/* Frees the memory that the value cache has given up. Call it at the end of each event loop
 * iteration. Returns true if the cache is shrinking, and needs another iteration. */
bool budget_end_iteration(struct node *n);

/* A task for a background thread that builds a reply of unbounded size. Only a few such tasks run
 * at once, and each starts only if the node is within its memory budget. Otherwise the task is
 * skipped, and its completion callback runs with `over_budget` set. The users of waiting tasks take
 * turns, and no user gets all threads. */
struct budget_work {
    struct io_work work; /* filled in by the caller, like the next four fields */
    uint32_t user_id;    /* as in struct request */
    /* Is polled on the event loop with work.ctx, and returns true if nobody needs the result any
     * more. The task is then skipped or stopped, and `cancelled` is set. May be NULL. */
    bool (*is_unwanted)(const void *ctx);
    /* Is polled likewise, and returns true while the task must not start. May be NULL. */
    bool (*must_wait)(const void *ctx);
    /* True if this background task holds key locks that other commands wait for. Such tasks have
     * their own queue, which takes turns with the queue of other clients' tasks. */
    bool holds_locks;
    bool over_budget;
    _Atomic bool cancelled;
    size_t reserved_bytes; /* its part of node->memory.reserved_bytes */
    uint64_t limit_bytes;  /* for the resident and the reserved memory together; 0: none */
    uint64_t cpu_ns;       /* the CPU time that `work.run` has used; 0 in the simulator */
    struct node *node;
    struct list link;
    struct io_work outer;
};
/* Queues a task for a background thread, which runs it if the node's memory budget allows. `w` must
 * stay valid until its completion callback (`work.done`) is called. */
void budget_work_submit(struct node *n, struct budget_work *w);
/* Periodic work: cancels the tasks that are no longer wanted, and starts those that had to wait. */
void budget_work_tick(struct node *n);
/* Makes the command that the task runs in `v` reserve its memory as it grows. A buffer that is
 * enlarged needs its size once more, so the reservations of all tasks count in addition to the
 * resident memory. A command for which the budget has no room stops, and `over_budget` is set. */
void budget_work_watch(struct budget_work *w, struct view *v);

#endif
