#include "node/core/memory_budget.h"
#include "base/mem.h"

#define LOOK_EVERY (10 * MS)
#define LOOK_PART  64 /* of the budget, taken since the last look */
#define KEPT_PART  8  /* of the budget, for requests behind replies that nobody reads */
#define SPARE_PART 4  /* of the budget, for what has begun when clients are refused */
#define AT_ONCE    2  /* of budget_work, on each kind of threads */

void budget_set(struct node *n, uint64_t bytes)
{
    n->config.budget_bytes = bytes;
    n->io->kept_max = (size_t)(bytes / KEPT_PART);
    n->memory.at = 0;
}

void budget_take(struct node *n, size_t bytes)
{
    n->memory.taken -= bytes;
}

static uint64_t enough(const struct node *n)
{
    return n->config.budget_bytes - n->config.budget_bytes / SPARE_PART;
}

static bool is_kept(const struct node *n)
{
    return n->config.budget_bytes && n->config.resident && !MUTANT(MUTANT_BUDGET_IGNORED);
}

void budget_look(struct node *n)
{
    uint64_t taken = mem_taken();
    bool due =
        n->now >= n->memory.at || taken - n->memory.taken > n->config.budget_bytes / LOOK_PART;
    if (!due || !is_kept(n)) return;
    n->memory.seen = n->config.resident(n->config.ctx, enough(n));
    n->memory.taken = taken;
    n->memory.at = n->now + LOOK_EVERY;
}

bool budget_has(struct node *n, uint64_t bytes)
{
    if (!is_kept(n)) return true;
    budget_look(n);
    return n->memory.seen + (mem_taken() - n->memory.taken) + bytes < enough(n);
}

static struct list *next_waiting(struct node *n, bool asked)
{
    struct list *others = &n->memory.waiting[asked];
    if (!asked || list_empty(&n->memory.locking)) return list_pop(others);
    n->memory.lockers_turn = !n->memory.lockers_turn || list_empty(others);
    return list_pop(n->memory.lockers_turn ? &n->memory.locking : others);
}

static void begin_some(struct node *n, bool asked)
{
    struct list *l;
    while (n->memory.running[asked] < AT_ONCE && (l = next_waiting(n, asked))) {
        struct budget_work *w = LIST_OF(l, struct budget_work, link);
        w->starved = !budget_left(n);
        n->memory.running[asked]++;
        io_work(n->io, &w->outer);
    }
}

static void work_run(void *ctx)
{
    struct budget_work *w = ctx;
    if (!w->starved) w->work.run(w->work.ctx);
}

static void work_done(void *ctx)
{
    struct budget_work *w = ctx;
    struct node *n = w->node;
    bool asked = w->work.asked;
    w->work.done(w->work.ctx); /* w may be gone */
    n->memory.running[asked]--;
    begin_some(n, asked);
}

void budget_work(struct node *n, struct budget_work *w)
{
    w->node = n;
    w->outer = (struct io_work){work_run, work_done, w, .asked = w->work.asked};
    list_push(w->locks ? &n->memory.locking : &n->memory.waiting[w->work.asked], &w->link);
    begin_some(n, w->work.asked);
}
