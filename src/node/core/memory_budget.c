#include "node/core/memory_budget.h"
#include "base/mem.h"
#include "script/engine.h"

#define CHECK_INTERVAL        (10 * MS)
#define REFRESH_DIVISOR       64 /* measure again after 1/64 of the budget was allocated */
#define INPUT_BACKLOG_DIVISOR 8  /* 1/8 may hold input from clients that do not read replies */
#define RESERVE_DIVISOR       4  /* 1/4 is reserved for running work */
#define RUNNING_MAX           2  /* budget_work items per thread pool */

void budget_set(struct node *n, uint64_t bytes)
{
    n->config.budget_bytes = bytes;
    n->io->input_memory_max = (size_t)(bytes / INPUT_BACKLOG_DIVISOR);
    n->memory.at = 0;
    struct script_limits *scripts = script_engine_limits(n->scripts.engine);
    scripts->memory = node_size_limit(n, SCRIPT_MEMORY);
    scripts->cache_bytes = node_size_limit(n, SCRIPT_CACHE);
}

void budget_charge(struct node *n, size_t bytes)
{
    n->memory.allocated_bytes -= bytes;
}

static uint64_t admission_limit(const struct node *n)
{
    return n->config.budget_bytes - n->config.budget_bytes / RESERVE_DIVISOR;
}

static bool is_enforced(const struct node *n)
{
    return n->config.budget_bytes && n->config.callbacks.resident_bytes && !MUTANT(budget_ignored);
}

void budget_refresh(struct node *n)
{
    uint64_t taken = mem_allocated_total();
    bool due = n->now >= n->memory.at ||
               taken - n->memory.allocated_bytes > n->config.budget_bytes / REFRESH_DIVISOR;
    if (!due || !is_enforced(n)) return;
    n->memory.resident_bytes =
        n->config.callbacks.resident_bytes(n->config.callbacks.ctx, admission_limit(n));
    n->memory.allocated_bytes = taken;
    n->memory.at = n->now + CHECK_INTERVAL;
}

bool budget_has(struct node *n, uint64_t bytes)
{
    if (!is_enforced(n)) return true;
    budget_refresh(n);
    return n->memory.resident_bytes + (mem_allocated_total() - n->memory.allocated_bytes) + bytes <
           admission_limit(n);
}

static struct list *next_waiting(struct node *n, bool for_client)
{
    struct list *others = &n->memory.waiting[for_client];
    if (!for_client || list_empty(&n->memory.waiting_with_locks)) return list_pop(others);
    n->memory.prefer_lock_holders = !n->memory.prefer_lock_holders || list_empty(others);
    return list_pop(n->memory.prefer_lock_holders ? &n->memory.waiting_with_locks : others);
}

static void start_waiting(struct node *n, bool for_client)
{
    struct list *l;
    while (n->memory.running[for_client] < RUNNING_MAX && (l = next_waiting(n, for_client))) {
        struct budget_work *w = LIST_OF(l, struct budget_work, link);
        w->over_budget = !budget_available(n);
        n->memory.running[for_client]++;
        io_work(n->io, &w->outer);
    }
}

static void work_run(void *ctx)
{
    struct budget_work *w = ctx;
    if (!w->over_budget) w->work.run(w->work.ctx);
}

static void work_done(void *ctx)
{
    struct budget_work *w = ctx;
    struct node *n = w->node;
    bool for_client = w->work.client_waiting;
    w->work.done(w->work.ctx); /* this may free w */
    n->memory.running[for_client]--;
    start_waiting(n, for_client);
}

void budget_work_submit(struct node *n, struct budget_work *w)
{
    w->node = n;
    w->outer = (struct io_work){work_run, work_done, w, .client_waiting = w->work.client_waiting};
    list_push(w->holds_locks ? &n->memory.waiting_with_locks
                             : &n->memory.waiting[w->work.client_waiting],
              &w->link);
    start_waiting(n, w->work.client_waiting);
}
