#include "node/core/memory_budget.h"
#include "base/mem.h"
#include "script/engine.h"
#include "store/layers.h"

#include <stdatomic.h>

#define CHECK_INTERVAL        (10 * MS)
#define REFRESH_DIVISOR       64 /* measure again after 1/64 of the budget was allocated */
#define INPUT_BACKLOG_DIVISOR 8  /* 1/8 may hold input from clients that do not read replies */
#define RESERVE_DIVISOR       4  /* 1/4 is reserved for running work */
#define OVERDRAFT_DIVISOR     10 /* running commands may reserve up to 1/10 beyond the budget */
#define BACKGROUND_TASKS_MAX  2  /* running budget_work items for which no client waits */

/* The value cache may grow until the process uses 9/16 of the budget. That is below the 5/8 from
 * which writes wait for flushes. */
#define CACHE_TARGET_16THS   9
#define CACHE_SMALL_DIVISOR  16          /* it has at most 1/16 on a small node */
#define CACHE_BYTES_DEFAULT  (32u << 20) /* without a budget */
#define CACHE_FLOOR_DIVISOR  64          /* it does not shrink below 1/64 of the budget, */
#define CACHE_FLOOR_BYTES    (8u << 20)  /* or below this size, because fetched rows need it */
#define CACHE_CREDIT_DIVISOR 8           /* up to 1/8 counts as free until the cache has shrunk */
#define WARM_STEPS_DIVISOR   (64u << 10) /* a step copies one row per 64 KiB of memtable limit */
#define WARM_ROWS_MIN        16

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t cache_ceiling(const struct node *n)
{
    if (n->config.cache_bytes) return n->config.cache_bytes;
    if (!n->config.budget_bytes) return CACHE_BYTES_DEFAULT;
    if (node_is_small(n)) return n->config.budget_bytes / CACHE_SMALL_DIVISOR;
    return n->config.budget_bytes / 16 * CACHE_TARGET_16THS;
}

static uint64_t cache_floor(const struct node *n)
{
    uint64_t share = n->config.budget_bytes / CACHE_FLOOR_DIVISOR;
    return smaller(cache_ceiling(n), share > CACHE_FLOOR_BYTES ? share : CACHE_FLOOR_BYTES);
}

void budget_init(struct node *n)
{
    n->cache = value_cache_new((size_t)cache_ceiling(n));
    value_cache_warm_at_flush(n->cache,
                              WARM_ROWS_MIN + n->config.memtable_bytes / WARM_STEPS_DIVISOR);
    budget_set(n, n->config.budget_bytes);
}

void budget_set(struct node *n, uint64_t bytes)
{
    n->config.budget_bytes = bytes;
    n->io->input_memory_max = (size_t)(bytes / INPUT_BACKLOG_DIVISOR);
    n->memory.at = 0;
    if (bytes) value_cache_set_limit(n->cache, (size_t)cache_ceiling(n));
    struct script_limits *scripts = script_engine_limits(n->scripts.engine);
    scripts->memory = node_size_limit(n, SCRIPT_MEMORY);
    scripts->cache_bytes = node_size_limit(n, SCRIPT_CACHE);
}

void budget_charge(struct node *n, size_t bytes)
{
    n->memory.allocated_bytes -= bytes;
}

void budget_note_freed(struct node *n)
{
    n->memory.at = 0;
}

static uint64_t admission_limit(const struct node *n)
{
    return n->config.budget_bytes - n->config.budget_bytes / RESERVE_DIVISOR;
}

static bool is_enforced(const struct node *n)
{
    return n->config.budget_bytes && n->config.callbacks.resident_bytes;
}

/* Measures the resident memory, and gives the value cache what the rest leaves of its target.
 * Freed pages first return to the kernel if more than `purge_above` bytes are resident. Returns the
 * resident bytes without those that the cache is about to free. */
static uint64_t measure_and_fit_cache(struct node *n, uint64_t purge_above)
{
    struct value_cache_stats cache;
    value_cache_stats(n->cache, &cache);
    uint64_t budget = n->config.budget_bytes, target = budget / 16 * CACHE_TARGET_16THS;
    uint64_t least = cache_floor(n);
    /* Freed pages must return to the kernel before the cache shrinks because of them. */
    bool may_shrink = smaller(cache.bytes, cache.bytes_max) > least;
    if (may_shrink) purge_above = smaller(purge_above, target);
    uint64_t resident = n->config.callbacks.resident_bytes(n->config.callbacks.ctx, purge_above);
    n->memory.is_purged = resident > purge_above;
    /* The cache stops short of the target, so that not every measurement has to return pages. */
    uint64_t room = target - budget / 32 + cache.bytes;
    uint64_t limit = smaller(cache_ceiling(n), room > resident + least ? room - resident : least);
    if ((limit < cache.bytes_max && resident <= target)) limit = cache.bytes_max;
    value_cache_set_limit(n->cache, (size_t)limit);
    uint64_t excess = cache.bytes > limit ? cache.bytes - limit : 0;
    return resident - smaller(resident, smaller(excess, budget / CACHE_CREDIT_DIVISOR));
}

static void measure(struct node *n, uint64_t purge_above)
{
    n->memory.allocated_bytes = mem_allocated_total();
    n->memory.resident_bytes = measure_and_fit_cache(n, purge_above);
    n->memory.at = n->now + CHECK_INTERVAL;
}

static uint64_t allocated_since_measurement(const struct node *n)
{
    return mem_allocated_total() - n->memory.allocated_bytes;
}

static bool has_allocated_much(const struct node *n)
{
    return allocated_since_measurement(n) > n->config.budget_bytes / REFRESH_DIVISOR;
}

void budget_refresh(struct node *n)
{
    bool due = n->now >= n->memory.at || has_allocated_much(n);
    if (due && is_enforced(n)) measure(n, admission_limit(n));
}

bool budget_end_iteration(struct node *n)
{
    bool shrunk = value_cache_end_iteration(n->cache);
    if (shrunk) n->memory.at = 0;
    /* Sending allocates and frees buffers, whose pages the allocator keeps for a few seconds. */
    if (has_allocated_much(n) && is_enforced(n)) return budget_refresh(n), shrunk;
    if (n->now < n->memory.at) return false;
    /* A follower fills its cache without any command that would measure the memory. */
    struct value_cache_stats cache;
    value_cache_stats(n->cache, &cache);
    if (cache.bytes > cache_floor(n)) budget_refresh(n);
    return shrunk;
}

static bool fits(const struct node *n, uint64_t bytes)
{
    return n->memory.resident_bytes + allocated_since_measurement(n) + bytes < admission_limit(n);
}

bool budget_has(struct node *n, uint64_t bytes)
{
    if (!is_enforced(n)) return true;
    budget_refresh(n);
    /* The allocator keeps freed pages for a few seconds. They are no reason to reject anything. */
    if (!fits(n, bytes) && !n->memory.is_purged) measure(n, 0);
    return fits(n, bytes);
}

bool budget_is_exceeded(struct node *n)
{
    return !budget_available(n) &&
           n->memory.resident_bytes + allocated_since_measurement(n) >= n->config.budget_bytes;
}

static uint32_t count_running(struct node *n, bool for_client, const uint32_t *user_id)
{
    uint32_t count = 0;
    LIST_FOR_EACH (const struct budget_work, w, &n->memory.running[for_client], link)
        count += !user_id || w->user_id == *user_id;
    return count;
}

/* Removes the first task whose user leaves a thread for others. That user's other tasks go last. */
static struct budget_work *take_turn(struct node *n, struct list *waiting)
{
    struct budget_work *chosen = NULL;
    struct list later;
    list_init(&later);
    LIST_FOR_EACH_SAFE (struct budget_work, w, waiting, link) {
        if (!chosen && w->must_wait && w->must_wait(w->work.ctx)) continue;
        if (!chosen && count_running(n, true, &w->user_id) + 1 < n->config.client_threads) {
            chosen = w;
            list_remove(&w->link);
        } else if (chosen && w->user_id == chosen->user_id) {
            list_remove(&w->link);
            list_push(&later, &w->link);
        }
    }
    list_join(waiting, &later);
    return chosen;
}

static struct budget_work *next_waiting(struct node *n, bool for_client)
{
    struct memory_budget *m = &n->memory;
    struct list *queue[] = {&m->waiting[for_client], &m->waiting_with_locks};
    struct budget_work *w;
    if (count_running(n, for_client, NULL) >=
        (for_client ? n->config.client_threads : BACKGROUND_TASKS_MAX))
        return NULL;
    if (!for_client)
        return list_empty(queue[0]) ? NULL : LIST_OF(list_pop(queue[0]), struct budget_work, link);
    for (int tries = 0; tries < 2; tries++) {
        m->prefer_lock_holders = !m->prefer_lock_holders;
        if ((w = take_turn(n, queue[m->prefer_lock_holders]))) return w;
    }
    return NULL;
}

static void start_waiting(struct node *n, bool for_client)
{
    for (struct budget_work *w; (w = next_waiting(n, for_client));) {
        w->over_budget = !budget_available(n);
        w->limit_bytes = is_enforced(n)
                             ? n->config.budget_bytes + n->config.budget_bytes / OVERDRAFT_DIVISOR
                             : 0;
        list_push(&n->memory.running[for_client], &w->link);
        io_work(n->io, &w->outer);
    }
}

static bool cancel_if_unwanted(struct budget_work *w)
{
    if (w->is_unwanted && w->is_unwanted(w->work.ctx)) w->cancelled = true;
    return w->cancelled;
}

/* A cancelled task passes through the other pool, so that its callback need not wait for a turn. */
static void skip_unwanted(struct node *n, struct list *waiting)
{
    LIST_FOR_EACH_SAFE (struct budget_work, w, waiting, link) {
        if (!cancel_if_unwanted(w)) continue;
        list_remove(&w->link);
        w->outer.client_waiting = false;
        io_work(n->io, &w->outer);
    }
}

void budget_work_tick(struct node *n)
{
    struct memory_budget *m = &n->memory;
    if (list_empty(&m->running[true]) && list_empty(&m->waiting[true])) return;
    LIST_FOR_EACH (struct budget_work, w, &m->running[true], link) (void)cancel_if_unwanted(w);
    skip_unwanted(n, &m->waiting[true]);
    skip_unwanted(n, &m->waiting_with_locks);
    start_waiting(n, true);
    node_schedule_tick(n, n->now + CHECK_INTERVAL);
}

/* Returns the bytes that all tasks have reserved afterwards. Any thread may call it. */
static uint64_t set_reservation(struct budget_work *w, size_t bytes)
{
    uint64_t change = (uint64_t)bytes - w->reserved_bytes; /* wraps around if it shrinks */
    w->reserved_bytes = bytes;
    return atomic_fetch_add(&w->node->memory.reserved_bytes, change) + change;
}

static bool work_reserve(void *ctx, size_t bytes) /* on a pool thread */
{
    struct budget_work *w = ctx;
    const struct node_callbacks *c = &w->node->config.callbacks;
    if (!w->limit_bytes) return true;
    uint64_t reserved = set_reservation(w, bytes);
    uint64_t resident_max = w->limit_bytes - smaller(reserved, w->limit_bytes);
    if (c->resident_bytes(c->ctx, resident_max) <= resident_max) return true;
    (void)set_reservation(w, 0); /* so that another large command can continue */
    w->over_budget = true;
    return false;
}

void budget_work_watch(struct budget_work *w, struct view *v)
{
    v->reservation = (struct view_reservation){work_reserve, w, &w->cancelled};
}

static void work_run(void *ctx)
{
    struct budget_work *w = ctx;
    const struct node_callbacks *c = &w->node->config.callbacks;
    uint64_t began = c->thread_cpu_ns ? c->thread_cpu_ns(c->ctx) : 0;
    if (!w->over_budget && !w->cancelled) w->work.run(w->work.ctx);
    (void)set_reservation(w, 0);
    if (c->thread_cpu_ns) w->cpu_ns = c->thread_cpu_ns(c->ctx) - began;
}

static void work_done(void *ctx)
{
    struct budget_work *w = ctx;
    struct node *n = w->node;
    bool for_client = w->work.client_waiting;
    list_remove(&w->link);
    w->work.done(w->work.ctx); /* this may free w */
    start_waiting(n, for_client);
}

void budget_work_submit(struct node *n, struct budget_work *w)
{
    w->node = n;
    w->outer = (struct io_work){work_run, work_done, w, .client_waiting = w->work.client_waiting};
    list_push(w->holds_locks ? &n->memory.waiting_with_locks
                             : &n->memory.waiting[w->work.client_waiting],
              &w->link);
    if (w->is_unwanted) node_schedule_tick(n, n->now + CHECK_INTERVAL);
    start_waiting(n, w->work.client_waiting);
}
