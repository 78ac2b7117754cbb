/* A transaction must not keep keys locked in healthy groups while it waits for one group that does
 * not reply, because that group has no leader or a key stays locked there
 * (docs/internals/two-phase-commit.md). The coordinator aborts such an attempt. This is allowed
 * only before PREPARE or APPLY is sent (G2).
 *
 * A command, EXEC or script is retried with its old age. The next attempt first locks the group
 * that stalled it, holding nothing meanwhile, and the other groups afterwards.
 *
 * Transactions over all keys queue for the first group. A retry of such a transaction does that
 * before it locks its declared keys, because those ahead of it in the queue would take them away.
 *
 * The node cannot repeat a transaction opened by BEGIN, so such a transaction may wait for locked
 * keys. It is aborted only if a group does not reply to a probe either. */
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/core/rtt.h"

#define STALL_TIMEOUT (250 * MS)  /* for a first attempt; four times as long after each stall */
#define STALLS_MAX    3           /* by then the timeout exceeds the deadline */
#define PROBE_TIMEOUT (1000 * MS) /* longer than a failover */

/* ---- detecting a stall ---- */

/* Returns true if the transaction holds locks, waits for a group, and may still be aborted. */
static bool may_stall(const struct transaction *t)
{
    uint8_t phase = t->machine.phase;
    bool waits =
        phase == TXN_LOCKING || phase == TXN_VALIDATING_WRITERS || phase == TXN_VALIDATING_READERS;
    return waits && t->stall.locked_since && t->stage != TXN_STAGE_OVER;
}

/* A live leader may have to finish another transaction first. A dead one gets no extra time. */
static uint64_t distance_ns(const struct transaction *t, const struct txn_participant *p)
{
    uint64_t allowance = node_txn_allowance(t->node);
    const struct group *g = allowance ? group_find(t->node, p->group) : NULL;
    return g && group_leader_is_reachable(g) ? allowance : 0;
}

/* Such a request waits for no lock, so a live leader is still computing its part of the search. */
static bool is_searching(const struct transaction *t, const struct txn_participant *p)
{
    if (p->last_effect != TXN_FX_LOCK || !(page_of(buf_bytes(&p->lo)).traits & PAGE_NEEDS_LOCK))
        return false;
    const struct group *g = group_find(t->node, p->group);
    return g && group_leader_is_reachable(g);
}

bool transaction_is_searching(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++)
        if (is_searching(t, &t->part[i])) return true;
    return false;
}

/* A large transaction also waits for as long as it has worked, because an abort loses that work. */
static uint64_t part_due(const struct transaction *t, const struct txn_participant *p)
{
    const struct txn_stall *s = &t->stall;
    if (t->kind == TXN_KIND_INTERACTIVE)
        return (p->requested_at > s->probed_at ? p->requested_at : s->probed_at) + STALL_TIMEOUT;
    if (is_searching(t, p)) return UINT64_MAX;
    uint64_t worked = p->requested_at > s->locked_since ? p->requested_at - s->locked_since : 0;
    return p->requested_at + ((STALL_TIMEOUT + distance_ns(t, p)) << 2 * s->count) + worked;
}

/* The participant may become due earlier, if its leader fails. */
static void schedule_check(struct transaction *t, const struct txn_participant *p)
{
    uint64_t due = part_due(t, p), latest = t->node->now + STALL_TIMEOUT;
    transaction_tick_at(t, due < latest ? due : latest);
}

void transaction_stall_on_request(struct transaction *t, uint32_t part)
{
    struct bytes row = buf_bytes(&t->part[part].lo);
    if (!t->stall.first_page.size && page_of(row).traits & PAGE_STARTS_SCAN)
        buf_append_bytes(&t->stall.first_page, row);
    t->part[part].requested_at = t->node->now;
    if (may_stall(t)) schedule_check(t, &t->part[part]);
}

/* Returns the participant that has owed a reply for the longest time. One exists if may_stall is
 * true. */
static uint32_t slowest_part(const struct transaction *t)
{
    uint32_t slowest = 0;
    for (uint32_t i = 1; i < t->parts; i++)
        if (t->state[i].outstanding && (!t->state[slowest].outstanding ||
                                        t->part[i].requested_at < t->part[slowest].requested_at))
            slowest = i;
    return slowest;
}

void transaction_stall_on_grant(struct transaction *t)
{
    if (t->stall.locked_since) return;
    t->stall.locked_since = t->node->now;
    if (t->machine.outstanding > 1) schedule_check(t, &t->part[slowest_part(t)]);
}

/* ---- releasing the locks ---- */

static void release_and_retry(struct transaction *t, uint32_t part)
{
    struct txn_stall *s = &t->stall;
    t->node->stats.txn_stalled++;
    s->count += s->count < STALLS_MAX;
    s->stalled = true;
    s->group = t->part[part].group;
    buf_clear(&s->items);
    buf_append_bytes(&s->items, buf_bytes(&t->part[part].items));
    t->retryable = true;
    transaction_event(t, TXN_EV_GIVE_UP, 0);
}

static void on_probe_reply(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    t->stall.probes--;
    if (result.failure && may_stall(t)) {
        t->node->stats.txn_stalled++;
        transaction_note_cause(t, "a group of its keys did not reply for 1 s");
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    }
    t->in_flight--;
    transaction_free_if_over(t);
}

/* STATE waits for no lock, so only a group that cannot serve fails to reply to it. */
static void probe(struct transaction *t)
{
    SCOPED_BUF id = {0};
    t->stall.probed_at = t->node->now;
    if (t->stall.probes) return;
    txn_put_id(&id, t->id);
    struct bytes arg = buf_bytes(&id);
    for (uint32_t i = 0; i < t->parts && may_stall(t); i++) {
        if (!t->state[i].outstanding) continue;
        t->in_flight++;
        t->stall.probes++;
        router_send(
            t->node, t->part[i].group,
            &(struct router_command){"synod|state", &arg, 1, on_probe_reply, t,
                                     .timeout_ns = PROBE_TIMEOUT + node_txn_allowance(t->node)});
    }
}

void transaction_stall_tick(struct transaction *t)
{
    if (!may_stall(t)) return;
    uint32_t part = slowest_part(t);
    if (t->node->now >= part_due(t, &t->part[part]))
        t->kind == TXN_KIND_INTERACTIVE ? probe(t) : release_and_retry(t, part);
    if (may_stall(t)) schedule_check(t, &t->part[part]);
}

/* ---- the next attempt ---- */

void transaction_stall_carry_over(struct transaction *t, struct transaction *next)
{
    next->stall.count = t->stall.count;
    buf_move(&next->stall.first_page, &t->stall.first_page);
    if (!t->stall.stalled) return;
    next->stall.locks_first = true;
    next->stall.group = t->stall.group;
    buf_move(&next->stall.items, &t->stall.items);
}

/* A script may have stalled on a key that it had not declared. */
static void plan_stalled_key(void *ctx, struct lock_item wanted)
{
    struct transaction *t = ctx;
    if (wanted.mode > LOCK_EXCLUSIVE) return;
    const struct txn_lock_item *item = transaction_item_of(t, wanted.db, wanted.key);
    if (!item || item->mode < wanted.mode)
        transaction_plan_key(t, wanted.db, wanted.key, wanted.mode);
}

/* A group whose leader is known to be unreachable is locked first from the start. */
static void find_unreachable(struct transaction *t)
{
    struct node *n = t->node;
    for (uint32_t i = 0; i < t->parts && t->parts > 1 && !t->stall.locks_first; i++) {
        const struct group *g = group_find(n, t->part[i].group);
        if (!g || node_is_reachable(n, group_leader_node(g))) continue;
        t->stall.locks_first = true;
        t->stall.group = g->id;
    }
}

bool transaction_lock_stalled_first(struct transaction *t)
{
    struct txn_stall *s = &t->stall;
    find_unreachable(t);
    bool queues = s->first_page.size && (!s->locks_first || s->group == t->node->slot_group[0]);
    if (queues) {
        s->locks_first = true;
        s->group = t->node->slot_group[0];
    }
    if (!s->locks_first) return false;
    txn_init_interactive(&t->machine);
    txn_grow(&t->machine, t->state, t->parts);
    locks_items(buf_bytes(&s->items), plan_stalled_key, t);
    uint32_t part = transaction_plan_group(t, s->group);
    if (queues) {
        (void)transaction_plan_scan(t, buf_bytes(&s->first_page));
        buf_append_bytes(&t->part[part].lo, buf_bytes(&s->first_page));
    }
    transaction_event(t, TXN_EV_LOCK_MORE, part);
    return true;
}

bool transaction_lock_others(struct transaction *t)
{
    if (!t->stall.locks_first) return false;
    t->stall.locks_first = false;
    /* It may have queued for most of its time. If it could not lock and validate now, it would only
     * delay the next in the queue, and none of them would ever commit. */
    if (t->stall.count && t->r)
        transaction_extend_deadline(t,
                                    node_txn_allowance(t->node) + node_cluster_allowance(t->node));
    bool any = false;
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++) {
        /* A request for a page has locked none of the group's keys. */
        if (t->part[i].group == t->stall.group && !(t->part[i].lo.size && t->items)) continue;
        any = true;
        transaction_lock_more(t, i);
    }
    return any;
}
