/* The rules for requests that wait for locks at a group's leader
 * (docs/internals/two-phase-commit.md): their order, when their claims stall, and when they abort a
 * reader. The data structures are in shard/lock_table.h and shard/lock_queue.h. */
#include "base/assert.h"
#include "node/replica/replica.h"
#include "node/core/rtt.h"
#include "redis/internal/participant.h"
#include "redis/command/idempotency.h"

#define SLOW_HOLDER        (500 * MS)  /* a claim stalls behind an owner that began this long ago */
#define READER_IDLE        (1000 * MS) /* a reader without a command for this long is idle */
#define IDLE_READER_WAIT   (200 * MS)  /* a request waits this long for an idle reader */
#define ACTIVE_READER_WAIT (2000 * MS) /* wait for any other BEGIN that only read the key */
#define POP_DEFER_MAX      (100 * MS) /* bounds the wait for a woken client whose node has failed */
#define RECHECK_EVERY      (50 * MS)  /* because the timeouts above expire without an event */

void lock_order_leave(struct lock_claim **claim)
{
    if (!*claim) return;
    struct group *g = LIST_OF((*claim)->queue, struct group, lock_queue);
    if ((*claim)->has_waiters) group_signal(g, WAIT_LOCK);
    lock_queue_remove(*claim);
    *claim = NULL;
}

void lock_order_granted(struct lock_claim **claim)
{
    if (*claim) (*claim)->has_waiters = false; /* its followers now wait for the locks */
    lock_order_leave(claim);
}

/* ---- queue order ---- */

static uint64_t slow_holder_ns(const struct group *g)
{
    return SLOW_HOLDER + node_txn_allowance(g->node);
}

/* The value of lock_request.aborts_readers_before for a request that waits since `since`. */
static uint64_t reader_cutoff(const struct node *n, uint64_t since)
{
    uint64_t now = n->now, idle = READER_IDLE + node_cluster_allowance(n);
    if (now - since >= ACTIVE_READER_WAIT + node_txn_allowance(n)) return UINT64_MAX;
    return now - since >= IDLE_READER_WAIT && now > idle ? now - idle : 0;
}

static bool is_search(const struct lock_request *request)
{
    struct reader r = reader_of(request->items);
    for (struct lock_item item; locks_next_item(&r, &item);)
        if (item.mode == LOCK_PREFIX) return true;
    return false;
}

/* Returns true if the request is next in line, and then aborts the conflicting owners. Otherwise
 * sets *stalls_at, which stays valid without a retry. */
static bool try_proceed(struct group *g, const struct lock_request *request, uint64_t *stalls_at)
{
    struct node *n = g->node;
    struct lock_claim *ahead =
        request->acquires && !request->passes
            ? lock_queue_find_blocker(&g->lock_queue, &g->locks, request, n->now)
            : NULL;
    uint64_t began;
    if (ahead) {
        ahead->has_waiters = true;
        /* A search would otherwise make the writers of all its keys wait for the longest queue on
         * any one of them. Those that pass it now end about when the last older request does. */
        *stalls_at = is_search(request) ? 0 : ahead->stalls_at;
        return false;
    }
    *stalls_at = n->now + slow_holder_ns(g); /* it may still have to wait for the disk */
    if (!locks_any_conflict(&g->locks, request)) return true;
    if (locks_blocked(&g->locks, request, &began)) {
        *stalls_at = began + slow_holder_ns(g);
        return false;
    }
    uint32_t owners = g->locks.owners;
    n->stats.txn_readers_aborted += locks_wound(&g->locks, request);
    if (g->locks.owners != owners) group_signal(g, WAIT_LOCK); /* their other keys are free */
    return true;
}

bool lock_order_retry(struct group *g, struct lock_claim *claim)
{
    uint64_t now = g->node->now;
    claim->request.aborts_readers_before = reader_cutoff(g->node, claim->since);
    if (now >= claim->deferred_until && try_proceed(g, &claim->request, &claim->stalls_at))
        return true;
    group_schedule_tick(g, now + RECHECK_EVERY);
    return false;
}

static struct lock_claim *claim_begin(struct group *g, const struct lock_request *request,
                                      bool pops)
{
    struct lock_claim *claim = lock_queue_add(&g->lock_queue, request, pops);
    claim->since = g->node->now;
    claim->stalls_at = claim->since + slow_holder_ns(g);
    return claim;
}

bool lock_order_admits_locks(struct group *g, const struct lock_request *request,
                             struct lock_claim **claim)
{
    uint64_t stalls_at;
    if (!*claim && try_proceed(g, request, &stalls_at)) return true;
    if (!*claim) *claim = claim_begin(g, request, false);
    (*claim)->request.passes = request->passes;
    return lock_order_retry(g, *claim);
}

/* P1: an optional lock passes no older claim. */
static bool take_if_free(struct group *g, struct lock_request request, struct bytes items)
{
    request.items = items;
    if (locks_any_conflict(&g->locks, &request)) return false;
    if (lock_queue_find_blocker(&g->lock_queue, &g->locks, &request, g->node->now)) return false;
    return locks_take(&g->locks, request.id, request.start, items, g->node->now) == LOCKS_TAKEN;
}

void lock_order_take_free(struct group *g, const struct lock_owner *o, struct bytes items)
{
    struct lock_request request = {o->id, o->start, .acquires = true};
    struct reader r = reader_of(items);
    struct lock_item item;
    if (take_if_free(g, request, items)) return;
    for (const uint8_t *at = r.at; locks_next_item(&r, &item); at = r.at)
        (void)take_if_free(g, request, bytes_of(at, (size_t)(r.at - at)));
}

/* A command of one group is younger than every transaction that the group has seen. It therefore
 * waits for the present owners, and transactions that begin later wait for it. */
static struct lock_claim *command_claim(struct group *g, const struct command *cmd,
                                        const struct cmd_args *a, uint8_t db)
{
    SCOPED_BUF items = {0};
    txn_items(&g->node->identity.colocation, cmd, a, db, txn_mode(cmd), &items);
    struct lock_request request = {.start = ++g->locks.newest, .items = buf_bytes(&items)};
    if (cmd->blocks_on) cmd = idempotency_unwrap(cmd, a, &(struct cmd_args){0});
    return claim_begin(g, &request, cmd->blocks_on == 'l' || cmd->blocks_on == 'z');
}

bool lock_order_admits_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                               uint8_t db, struct lock_claim **claim)
{
    if (txn_admits(&g->node->identity.colocation, &g->locks, cmd, a, db, g->node->now)) return true;
    if (*claim) return false;
    *claim = command_claim(g, cmd, a, db);
    return lock_order_retry(g, *claim) &&
           txn_admits(&g->node->identity.colocation, &g->locks, cmd, a, db, g->node->now);
}

void lock_order_add_key(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        uint8_t db, const struct view *v, struct lock_claim **claim)
{
    if (!*claim) *claim = command_claim(g, cmd, a, db);
    lock_queue_extend(*claim, buf_bytes(&v->miss.locked));
}

void lock_order_date_wait(const struct lock_claim *claim, struct lock_wait *w)
{
    if (claim && w->waiter == LOCK_WAITER_WRITE)
        *w = (struct lock_wait){w->key_hash, claim->request.start, LOCK_WAITER_TXN};
}

/* Checks only claims of one key that is to be written, because a longer claim may have grown since
 * it began. One younger transaction may take the key if it is free and the claim has stalled. A
 * second one finds the key locked, so it must wait behind the claim. */
void lock_order_check(const struct group *g, const struct lock_claim *claim)
{
    struct reader r = reader_of(claim->request.items);
    struct lock_item item;
    uint32_t overtakers = 0;
    if (!locks_next_item(&r, &item) || reader_remaining(&r) || item.mode != LOCK_EXCLUSIVE) return;
    item.mode = LOCK_SHARED;
    for (const struct lock_owner *o = g->locks.first; o; o = o->next) {
        struct lock_request holder = {.id = o->id, .start = o->start};
        overtakers += o->state == LOCK_OPEN && !o->has_passed && o->began_at > claim->since &&
                      locks_older(&claim->request, &holder) && locks_has(&g->locks, o->id, item);
    }
    ASSERT(overtakers <= 1);
}

/* ---- blocking pops ----
 *
 * A pop that arrives while a transaction pushes to its key waits at the leader. A client that has
 * been blocked for longer needs a round trip once it is woken, so it would lose every item to such
 * newcomers. The newcomer therefore waits once more, until the woken client has been served. */

static void pop_defer(void *ctx, struct lock_claim *claim)
{
    struct group *g = ctx;
    if (claim->deferred_until) return;
    claim->deferred_until = g->node->now + POP_DEFER_MAX + node_cluster_allowance(g->node);
    claim->deferred_by = g->load.total;
    claim->stalls_at = 0; /* the woken client may need a lock itself: BLMOVE across groups */
}

static void pop_resume(void *ctx, struct lock_claim *claim)
{
    struct group *g = ctx;
    if (claim->deferred_until <= g->node->now) return;
    claim->deferred_until = g->node->now;
    group_signal(g, WAIT_LOCK);
}

/* One command may write a key several times; g->load.total distinguishes commands. */
static void pop_resume_later(void *ctx, struct lock_claim *claim)
{
    const struct group *g = ctx;
    if (claim->deferred_by != g->load.total) pop_resume(ctx, claim);
}

void lock_order_key_written(struct group *g, uint8_t db, struct bytes key, bool woke)
{
    lock_queue_pops(&g->lock_queue, db, key, pop_resume_later, g);
    if (woke) lock_queue_pops(&g->lock_queue, db, key, pop_defer, g);
}

void lock_order_key_empty(struct group *g, uint8_t db, struct bytes key)
{
    lock_queue_pops(&g->lock_queue, db, key, pop_resume, g);
}
