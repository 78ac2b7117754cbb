/* The in-memory locks of cross-group transactions at a participant group's leader. The
 * participant's commands and persistent records are in redis/internal/participant.h. */
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/read_index.h"
#include "node/core/rtt.h"
#include "node/replica/site.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"

#define SCAN_WAIT_MAX      (2000 * MS) /* see scan_is_late */
#define TXN_PAUSE_DURATION (500 * MS)
#define AGE_SHIFT          20 /* an age is a time in Unix ms, and a counter of this many bits */
#define BYPASS_AGE         (100 * MS)   /* see bypass_interactive */
#define STALLED_AFTER      (20 * MS)    /* see bypass_stalled and mark_slow_writers */
#define STALLED_AGE_MAX    (5000 * MS)  /* half of a transaction's default deadline */
#define SEARCH_PAUSE       (20 * MS)    /* two ticks of eviction */
#define RESHAPE_WAIT_MAX   (10000 * MS) /* a transaction's default deadline */
#define COMMIT_STUCK_AFTER (1000 * MS)  /* a commit takes a few log writes */
#define RESHAPE_LAPSE      (2000 * MS)  /* a planned change idle this long was cancelled */

struct txn_id txn_new_id(struct node *n)
{
    uint64_t incarnation = n->identity.incarnation & ((1ull << 48) - 1);
    return (struct txn_id){(uint64_t)n->identity.node << 48 | incarnation, ++n->replicas.txn_seq};
}

/* The age is later than every age that this node has seen. Clocks may differ by hours, and
 * otherwise the transactions of a node with a slow clock would always be the oldest (Lamport,
 * "Time, Clocks, and the Ordering of Events in a Distributed System", 1978). */
uint64_t txn_age(struct node *n)
{
    uint64_t wall = (uint64_t)n->wall_ms << AGE_SHIFT;
    n->replicas.txn_clock = wall > n->replicas.txn_clock ? wall : n->replicas.txn_clock + 1;
    return n->replicas.txn_clock;
}

uint64_t txn_age_after_wakeup(struct node *n)
{
    uint64_t age = txn_age(n), lead = handoff_ns_max(n) / MS << AGE_SHIFT;
    return age > lead ? age - lead : age;
}

/* ---- before and after an evaluation ---- */

struct slot_check {
    const struct group *group;
    bool here;
};

static void check_slot(void *ctx, struct lock_item item)
{
    struct slot_check *p = ctx;
    p->here &= group_has_slot(p->group,
                              txn_slot(&p->group->node->identity.colocation, item.mode, item.key));
}

/* Locked keys must belong to this group, even if the coordinator's cluster map is out of date. */
static bool items_are_here(const struct group *g, struct bytes items)
{
    struct slot_check p = {g, locks_items_valid(items)};
    if (p.here) locks_items(items, check_slot, &p);
    return p.here;
}

/* A prepared transaction may have been reported as committed before its writes are applied. A
 * command that scans keys therefore waits for all transactions of its database that were prepared
 * when it arrived. It does not wait for later ones, and it blocks none. */
static bool may_scan(struct group *g, uint8_t db, uint64_t arrived_at)
{
    return !locks_any_committing_by(&g->locks, 1ull << db, arrived_at);
}

/* Returns the time by which a transaction that makes progress has moved on. */
static uint64_t overdue_at(const struct group *g, const struct lock_owner *o)
{
    return (o->committing_at > o->began_at ? o->committing_at : o->began_at) + COMMIT_STUCK_AFTER +
           node_txn_allowance(g->node);
}

static bool is_interactive(const struct lock_owner *o)
{
    return o->state == LOCK_OPEN && !o->committing && o->active_at;
}

/* A flush does not wait for the clients of BEGIN transactions, which may be idle for an hour.
 * Aborts those that have used the databases `dbs`, and returns true if there were any. */
static bool abort_interactive(struct group *g, uint64_t dbs)
{
    uint32_t owners = g->locks.owners;
    for (struct lock_owner *o = g->locks.first, *next; o; o = next) {
        next = o->next;
        if (is_interactive(o) && locks_owner_uses(o, dbs))
            locks_abort(&g->locks, o, LOCK_LOSS_FLUSH);
    }
    if (g->locks.owners == owners) return false;
    group_signal(g, WAIT_LOCK);
    return true;
}

/* Returns true if a LOCK for all keys of the group must stop waiting, because its transaction
 * blocks the writers of other groups meanwhile. It waits longer for locks that were taken recently.
 * They are about to be released, which takes several round trips between the nodes. That is not so
 * if an interactive transaction holds them, because its client may be idle. */
static bool scan_is_late(struct group *g, const struct lock_args *lock, uint64_t arrived_at)
{
    uint64_t dbs = lock->page.cleared_dbs | 1ull << lock->page.db;
    uint64_t until = arrived_at + SCAN_WAIT_MAX + node_txn_allowance(g->node);
    for (const struct lock_owner *o = g->locks.first; o; o = o->next) {
        uint64_t due = is_interactive(o) ? 0 : overdue_at(g, o);
        if (!txn_equal(o->id, lock->id) && locks_owner_uses(o, dbs) && due < until) until = due;
    }
    if (until < arrived_at + TXN_SCAN_WAIT_MIN) until = arrived_at + TXN_SCAN_WAIT_MIN;
    return group_due(g, until);
}

static bool is_younger_than(const struct node *n, uint64_t age, uint64_t ns)
{
    return (int64_t)(age >> AGE_SHIFT) + (int64_t)(ns / MS) > n->wall_ms;
}

/* A search does not wait for the client of a BEGIN transaction, which may be idle for an hour. The
 * commit of such a transaction aborts the search, so an old search passes only old transactions. */
static void bypass_interactive(struct group *g, uint64_t age)
{
    struct node *n = g->node;
    uint64_t old_ns = BYPASS_AGE + node_txn_allowance(n);
    bool is_young = is_younger_than(n, age, old_ns);
    for (struct lock_owner *o = g->locks.first; o; o = o->next)
        o->bypassed |= is_interactive(o) && (is_young || n->now - o->began_at >= old_ns);
}

/* Another transaction may be waiting in another group until its writes are admitted (delays_lock in
 * leader_hooks.h). An old one is not passed, so that searches which write cannot starve it. */
static void bypass_stalled(struct group *g)
{
    struct node *n = g->node;
    uint64_t allowance = node_txn_allowance(n);
    for (struct lock_owner *o = g->locks.first; o; o = o->next) {
        if (o->state != LOCK_OPEN || o->active_at || o->is_local || !o->dbs.written) continue;
        o->bypassed |= !o->committing && is_younger_than(n, o->start, STALLED_AGE_MAX) &&
                       group_due(g, o->began_at + STALLED_AFTER + allowance);
    }
}

/* A read waits for a short transaction, whose commit would probably abort it otherwise. It does not
 * wait for a long command (G18). The writers that it passes, and their claims, are older than it,
 * so it starves none of them, and only they can abort it. */
static void mark_slow_writers(struct group *g, const struct lock_args *lock)
{
    struct lock_request request;
    uint64_t slow_ns = STALLED_AFTER + node_txn_allowance(g->node);
    if (!txn_lock_request(&g->locks, lock, &request) ||
        (!g->lock_queue.claims && !locks_any_conflict(&g->locks, &request)))
        return;
    for (struct lock_owner *o = g->locks.first; o; o = o->next) {
        if (o->state != LOCK_OPEN || o->active_at || !o->dbs.written) continue;
        if (!group_due(g, o->began_at + slow_ns)) break;
        locks_mark_slow(&g->locks, o);
    }
}

bool txn_awaits_expiry(const struct group *g)
{
    const struct txn_pause *p = &g->txn_pause;
    return p->skipped_by == LOCK_SKIPPED_BY_EXPIRY && g->node->now < p->until &&
           !g->locks.searchers;
}

void txn_after_expiry(struct group *g)
{
    if (!txn_awaits_expiry(g)) return;
    g->txn_pause.until = 0;
    group_signal(g, WAIT_LOCK);
}

/* Searches that overlap without a gap must not keep expiry and eviction from their keys. They hold
 * locks in other groups meanwhile, so they wait for expiry only until it has run one step. */
static void before_search(struct group *g, uint64_t age)
{
    struct node *n = g->node;
    bypass_interactive(g, age);
    bypass_stalled(g);
    if (!g->locks.skipped_by || !g->locks.searchers || n->now < g->txn_pause.until) return;
    g->txn_pause = (struct txn_pause){n->now + SEARCH_PAUSE + 2 * node_cluster_allowance(n), age,
                                      g->locks.skipped_by};
    g->locks.skipped_by = 0;
}

static bool is_paused(struct group *g, uint64_t age, bool searches)
{
    const struct txn_pause *p = &g->txn_pause;
    return g->reconcile.reshape_position ||
           (age > p->age && (searches || !p->skipped_by) && !group_due(g, p->until));
}

bool txn_lock_more_local(struct group *g, struct txn_id id, uint64_t age, struct bytes items,
                         struct lock_claim **claim)
{
    struct lock_request request = {id, age, items, .acquires = true};
    if (!lock_order_admits_locks(g, &request, claim)) return false;
    if (locks_take(&g->locks, id, age, items, g->node->now) == LOCKS_WAIT) return false;
    locks_find(&g->locks, id)->is_local = true;
    lock_order_granted(claim);
    return true;
}

/* The locks are exclusive even if the command only reads, because it deletes expired keys. */
struct lock_owner *txn_lock_local(struct group *g, uint64_t age, const struct command *cmd,
                                  const struct cmd_args *a, uint8_t db, struct lock_claim **claim)
{
    SCOPED_BUF items = {0};
    if (is_paused(g, age, false)) return NULL;
    /* A command that has lost its locks waits with a new claim, but keeps its age. */
    if (*claim && (*claim)->request.start < age) age = (*claim)->request.start;
    if (*claim && !(*claim)->request.acquires)
        lock_order_leave(claim); /* replaced by a claim that takes locks */
    struct txn_id id = *claim ? (*claim)->request.id : txn_new_id(g->node);
    txn_items(&g->node->identity.colocation, cmd, a, db, LOCK_EXCLUSIVE, &items);
    (void)txn_lock_more_local(g, id, age, buf_bytes(&items), claim);
    group_mark_active(g);
    return locks_find(&g->locks, id);
}

/* txn_admits for a LOCK, in the order of the lock queue. */
static bool lock_in_order(struct group *g, const struct command *cmd, const struct cmd_args *a,
                          const struct lock_args *lock, struct lock_claim **claim)
{
    struct lock_request request;
    if (claim && !txn_lock_request(&g->locks, lock, &request))
        return true; /* the evaluation will reject it */
    if ((claim && !lock_order_admits_locks(g, &request, claim)) ||
        !txn_admits(&g->node->identity.colocation, &g->locks, cmd, a, 0, g->node->now))
        return false;
    if (claim) lock_order_granted(claim);
    if (lock->optional.size && txn_lock_request(&g->locks, lock, &request))
        lock_order_take_free(g, locks_find(&g->locks, lock->id), lock->optional);
    group_mark_active(g);
    return true;
}

static void observe_ages(struct group *g)
{
    if (g->locks.newest > g->node->replicas.txn_clock)
        g->node->replicas.txn_clock = g->locks.newest;
}

/* A transaction's first scan starts in the first group, and has locked no other group yet. It may
 * therefore wait there until its deadline. `o` is its owner in this group, or NULL. */
static bool is_queued_scan(const struct lock_args *lock, const struct lock_owner *o)
{
    bool has_scanned = o && (o->dbs.scanned || o->dbs.cleared);
    return lock->page.traits & PAGE_STARTS_SCAN && !has_scanned;
}

/* The request gives up its claim, because searches would wait behind that. */
static bool is_delayed(struct group *g, const struct lock_args *lock, struct lock_claim **claim)
{
    const struct bytes lists[] = {lock->items, lock->optional};
    if (!leader_hooks_any(g) || lock->purpose == LOCK_FOR_BEGIN_READ) return false;
    for (size_t i = 0; i < COUNT_OF(lists); i++) {
        struct reader r = reader_of(lists[i]);
        for (struct lock_item item; locks_next_item(&r, &item);) {
            if (item.mode != LOCK_EXCLUSIVE || !leader_hooks_delay_lock(g, item.db, item.key) ||
                locks_has(&g->locks, lock->id, item))
                continue;
            if (claim) lock_order_leave(claim);
            group_mark_active(g); /* retries it at the next tick */
            return true;
        }
    }
    return false;
}

/* Rules E1 and E2 for a request of a search at a fixed time. Returns false if it must wait. */
static bool settle_expiry(struct group *g, const struct command *cmd, const struct lock_args *lock)
{
    struct lock_owner *o = locks_find(&g->locks, lock->id);
    int64_t time_ms = lock->page.time_ms;
    uint32_t owners = g->locks.owners;
    if (!o || !o->searches || sweep_first_expiry_ms(g->shard) >= (uint64_t)time_ms) return true;
    if (!replica_raise_time(g, cmd, time_ms) || locks_settle_must_wait(&g->locks, o, time_ms)) {
        group_mark_active(g); /* retries it at the next tick */
        return false;
    }
    locks_settle(&g->locks, o, time_ms);
    if (g->locks.owners < owners) group_signal(g, WAIT_LOCK);
    return true;
}

static bool lock_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                         uint64_t arrived_at, struct lock_claim **claim)
{
    struct lock_args lock = lock_args_decode(a);
    if (!lock.id.coordinator || !items_are_here(g, lock.items) || !items_are_here(g, lock.optional))
        return true; /* it is rejected */
    if (lock.page.traits & PAGE_QUERIES) before_search(g, lock.start);
    if (is_paused(g, lock.start, lock.page.traits & PAGE_QUERIES) &&
        !locks_find(&g->locks, lock.id))
        return false;
    if (is_delayed(g, &lock, claim)) return false;
    if (lock.page.traits & PAGE_NEEDS_LOCK && !settle_expiry(g, cmd, &lock)) return false;
    if (lock.only_reads) mark_slow_writers(g, &lock);
    observe_ages(g);
    bool may = lock_in_order(g, cmd, a, &lock, claim);
    if (!(lock.page.traits & PAGE_SCANS)) return may;

    bool late = !may && scan_is_late(g, &lock, arrived_at);
    if (late && abort_interactive(g, lock.page.cleared_dbs)) {
        may = lock_in_order(g, cmd, a, &lock, claim);
        late = !may && scan_is_late(g, &lock, arrived_at);
    }
    if (!late) return may;
    struct lock_owner *o = locks_find(&g->locks, lock.id);
    if (is_queued_scan(&lock, o)) return false;
    if (o) locks_drop(&g->locks, o);
    return true; /* the evaluation reports the abort to the coordinator */
}

bool txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a, uint8_t db,
                 uint64_t arrived_at, struct lock_claim **claim)
{
    if (cmd->kind == CMD_IS_LOCK) return lock_may_run(g, cmd, a, arrived_at, claim);
    if (claim && *claim && !lock_order_retry(g, *claim)) return false;
    if (!g->locks.owners) return true;
    observe_ages(g);
    if (cmd->flags & CMD_SCANS_KEYSPACE) return may_scan(g, db, arrived_at);
    bool may = claim && cmd->fanout == CMD_FANOUT_NONE
                   ? lock_order_admits_command(g, cmd, a, db, claim)
                   : txn_admits(&g->node->identity.colocation, &g->locks, cmd, a, db, g->node->now);
    if (may) group_mark_active(g);
    return may;
}

/* R8 of the read index. A transaction releases the groups that it has only read before its own
 * writes, and those that precede it here, are chosen. */
static void expose_writes(struct group *g, const struct command *cmd, const struct cmd_args *a,
                          uint64_t read_position)
{
    struct txn_id id;
    bool applies = cmd->fn == txn_apply && txn_get_id(a->v[2], &id);
    const struct lock_owner *o = applies ? locks_find(&g->locks, id) : NULL;
    if (cmd->kind == CMD_IS_LOCK) read_index_expose(g, read_position);
    if (cmd->kind == CMD_IS_HOLDS || (o && o->committing))
        read_index_expose(g, g->shard->written_high);
}

static void count_key(void *group, struct lock_item item)
{
    struct group *g = group;
    g->load.total += item.mode < LOCK_RECORD;
}

/* One LOCK may stand for a whole batch of commands, which placement must see as load. */
static void count_load(struct group *g, const struct cmd_args *a)
{
    struct lock_args lock = lock_args_decode(a);
    (void)lock_args_each_item(&lock, count_key, g);
}

void txn_after_lock(struct group *g, const struct cmd_args *a, const struct view *v)
{
    struct lock_args lock = lock_args_decode(a);
    if (txn_end_search(&g->locks, &lock, v->lifetime.until_ms)) group_signal(g, WAIT_LOCK);
}

uint64_t txn_after_evaluate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            bool wrote, uint64_t read_position)
{
    struct txn_id id;
    if (cmd->kind == CMD_IS_LOCK) count_load(g, a);
    replica_apply_uses(g->node, txn_uses(cmd, a));
    expose_writes(g, cmd, a, read_position);
    uint64_t position = txn_evaluated(&g->locks, cmd, a, wrote, read_position, g->node->now);
    if (cmd->kind == CMD_IS_LOCK) txn_after_lock(g, a, &g->node->view);
    /* Pending writes may have no timestamp yet, and the restore point of a flush must cover them.
     */
    if (cmd->kind == CMD_IS_LOCK && lock_args_decode(a).page.cleared_dbs &&
        position < g->shard->written_high)
        position = g->shard->written_high;
    bool keeps_locks = cmd->kind == CMD_IS_LOCK || cmd->kind == CMD_IS_HOLDS ||
                       cmd->kind == CMD_IS_STATE || cmd->kind == CMD_IS_FORGET;
    /* An offloaded read that waits for the log must notice that these locks now block it. Its
     * state could otherwise lack the transaction, and include a write that depends on it. */
    if (cmd->kind == CMD_IS_HOLDS) group_signal(g, WAIT_APPLY);
    if ((lock_traits(cmd, a) & (PAGE_UNLOCKS | PAGE_PINS)) == PAGE_UNLOCKS)
        group_signal(g, WAIT_LOCK);
    if (keeps_locks || !txn_get_id(a->v[2], &id)) return position;
    if (cmd->kind == CMD_IS_FINISH || cmd->kind == CMD_IS_RESOLVE)
        g->node->hooks.replica->txn_ended(g, id);
    group_signal(g, WAIT_LOCK);
    return position;
}

/* Returns true if a prepared or decided transaction is overdue, usually because another of its
 * groups is down. Pausing other transactions would not end it. */
static bool has_stuck_commit(const struct group *g)
{
    for (const struct lock_owner *o = g->locks.first; o; o = o->next)
        if (o->state != LOCK_OPEN && g->node->now >= overdue_at(g, o)) return true;
    return false;
}

/* Aborts the unprepared transactions, because they may be waiting for one that the pause blocks. */
bool txn_drain(struct group *g)
{
    struct lock_owner *next;
    g->txn_pause = (struct txn_pause){.until = g->node->now + TXN_PAUSE_DURATION +
                                               node_cluster_allowance(g->node)};
    group_mark_active(g);
    for (struct lock_owner *o = g->locks.first; o; o = next) {
        next = o->next;
        if (o->state == LOCK_OPEN) locks_abort(&g->locks, o, LOCK_LOSS_RESHAPE);
    }
    return !g->locks.owners;
}

/* A transaction that one change aborts keeps its age, so every later change waits for it. */
bool txn_delays_planned_change(struct group *g)
{
    struct node *n = g->node;
    struct reshape_wait *w = &g->reshape;
    if (!w->age || n->now - w->requested_at > RESHAPE_LAPSE) {
        observe_ages(g);
        *w = (struct reshape_wait){.age = txn_age(n), .since = n->now};
    }
    w->requested_at = n->now;
    bool waits = n->now - w->since < RESHAPE_WAIT_MAX;
    for (const struct lock_owner *o = g->locks.first; o && waits; o = o->next)
        if (o->state == LOCK_OPEN && o->start < w->age) return true;
    return false;
}

bool txn_may_drain(struct group *g)
{
    return !txn_delays_planned_change(g) && !has_stuck_commit(g);
}

void txn_drain_end(struct group *g)
{
    g->reshape.age = 0;
    g->txn_pause.until = 0;
    group_signal(g, WAIT_LOCK);
}

/* A sealed group has no prepared or decided transaction and never will, so it can still reply to
 * queries about transactions. */
bool txn_allowed_when_sealed(const struct group *g, const struct command *cmd)
{
    bool applies = txn_is_group_command(cmd) && cmd->kind != CMD_IS_LOCK && !g->locks.owners;
    return applies && group_serves(g) && !paxos_transferring(g->px);
}

/* ---- leader terms ---- */

static void restore(void *ctx, struct bytes key, struct bytes value)
{
    struct group *g = ctx;
    struct txn_record r;
    struct txn_id id;
    bool valid = txn_row_id(key, &id) && txn_record_get(value, &r);
    ASSERT(valid);
    enum lock_state state = r.state == TXN_PREPARED ? LOCK_PREPARED : LOCK_DECIDED;
    (void)locks_restore(&g->locks, id, r.start, state, r.items, value, g->node->now);
}

/* Lock tokens differ between leader terms, so a token identifies the term that created its owner
 * (G1). */
bool txn_term_begin(struct group *g)
{
    locks_clear(&g->locks);
    txn_prepared_reset(g);
    g->locks.tokens = hash_mix(g->leadership.ballot) >> 1;
    txn_drain_end(g);
    return shard_txns_each(g->shard, restore, g);
}

void txn_term_end(struct group *g)
{
    locks_clear(&g->locks);
}
