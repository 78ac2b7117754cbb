/* One iteration of the node's event loop: fire the due timers, propose the evaluated writes, write
 * the WAL and release replies. */
#include "node/coordinator/commit/txn_commit.h"
#include "node/cluster/address.h"
#include "node/cluster/map_renewal.h"
#include "node/cluster/reconnect_check.h"
#include "node/cluster/rivals.h"
#include "node/cluster/invariants.h"
#include "node/core/feature.h"
#include "node/core/event_log.h"
#include "node/core/memory_budget.h"
#include "node/db_snapshot/db_snapshot.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/read_rounds.h"
#include "node/report/encryption_status.h"
#include "node/loop.h"
#include "node/groups/repair.h"
#include "base/array.h"
#include "node/replica/clock_step.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/disk_space.h"
#include "node/replica/receipts.h"
#include "node/replica/thrifty.h"
#include "node/router/in_doubt.h"
#include "node/frontend/relayed_reads.h"
#include "node/groups/lost_keys.h"

#define TIMERS_PER_ITERATION_MAX 256 /* bounds the work of one iteration */
#define SCRATCH_BYTES_MAX        (4u << 20)
/* An idle WAL is written this often, to detect a failed or slow device. */
#define WAL_PROBE_INTERVAL (1000 * MS)

/* Returns true if other work waits for this group's memtable to be flushed: the child of a split,
 * the record of a seal or a merge, or a pending merge whose data an unflushed wipe would hide.
 * A follower also flushes a wipe while its leader prepares a split or a seal, because clients wait
 * for the flush after that entry. Reads of a discarded range fail until its flush. */
static bool needs_flush(const struct group *g)
{
    const struct shard *s = g->shard;
    bool prepares = !g->leading && (g->row.split_id || g->row.merging) &&
                    layers_has_wipe(s->layers) && groups_have_room_for_flush(g->node);
    return shard_has_unflushed_child(s) || s->sealed > s->flushed ||
           layers_is_discarding(s->layers) || (g->row.merge_id && s->wiped > s->flushed) ||
           prepares;
}

/* Each module does its due work and schedules its own next tick (group_due). */
void group_on_timer(struct timer *a)
{
    struct group *g = LIST_OF(a, struct group, schedule.tick_timer);
    if (g->node->lifecycle.dead) return;
    io_set_activity(g->node->io, "running the tick of a group", g->id);
    g->schedule.busy = false;
    g->report.due |= g->leading; /* the lease may have expired or been renewed */
    group_signal(g, WAIT_ANY_REASON);
    replica_lifecycle_tick(g);
    pins_tick(g);
    group_past_terms_tick(g);
    handoffs_tick(g);
    if (!g->px || g->broken) return;
    /* A node with a rolled-back disk replays its logs, but starts no replica. */
    if (!g->node->lifecycle.active) return;
    group_paxos_tick(g);
    disk_space_tick(g);
    rebuild_tick(g);
    transfer_tick(g);
    repair_tick(g);
    if (!g->shard) return;
    if (needs_flush(g) && group_due(g, g->retention.flush_retry_at)) (void)group_flush(g);
    if (g->shard->last_of_term && g->shard->applied >= g->shard->last_of_term)
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
    bool is_upgraded = !node_awaits_upgrade(g->node);
    if (is_upgraded) group_expire(g);
    txn_recover_tick(g);
    group_freeze_tick(g);
    if (is_upgraded) reconcile(g), leader_hooks_tick(g);
    if (g->shard->batch.size || g->reconcile.desired_config.size)
        group_wake(g); /* a full Paxos window or a leadership transfer delayed it */
}

static void update_rates(struct node *n)
{
    if (n->now - n->loop.ops_at < 1000 * MS) return;
    uint64_t passed = n->now - n->loop.ops_at;
    n->loop.ops_per_s = (n->stats.commands - n->loop.ops_before) * 1000 * MS / passed;
    n->loop.ops_before = n->stats.commands;
    n->loop.ops_at = n->now;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        uint64_t rate = (g->load.total - g->load.before) * 1000 * MS / passed;
        if (rate == g->load.rate && !rate) continue;
        g->load.rate = rate;
        g->load.before = g->load.total;
        group_mark_report_due(g);
    }
}

/* Each module does its due work and schedules its own next tick (node_due). */
void node_on_timer(struct timer *a)
{
    struct node *n = LIST_OF(a, struct node, loop.tick_timer);
    if (n->lifecycle.dead) return;
    io_set_activity(n->io, "running the tick of the node", UINT32_MAX);
    n->loop.ticked_at = n->now;
    n->replicas.campaigns_started = 0;
    n->loop.replies_ready = true; /* a queued reply may have timed out */
    bool space_changed = n->wal_status.changed;
    n->wal_status.changed = false;
    if (peers_changed(n) || space_changed)
        for (uint32_t i = 0; i < n->group_count; i++)
            timer_set(&n->timers, &n->group[i]->schedule.tick_timer, n->now);
    auth_tick(n);
    http_tick(n);
    clients_tick(n);
    client_bus_tick(n);
    budget_work_tick(n);
    redirect_tick(n);
    monitor_tick(n);
    db_snapshot_attempt_tick(n);
    db_snapshot_creations_tick(n);
    snapshot_leases_tick(n);
    snapshot_opens_tick(n);
    receipts_tick(n);
    scrub_tick(n);
    lost_keys_tick(n);
    groups_flush_tick(n);
    groups_retention_tick(n);
    shadows_tick(n);
    health_rebalance_leaders(n);
    update_rates(n);
    ring_tick(n);
    map_renewal_tick(n);
    load_report_tick(n);
    if (!node_awaits_upgrade(n)) placement_driver_tick(n);
    seeds_tick(n);
    if (rivals_tick(n)) node_participate_if_ready(n);
    reconnect_check_tick(n);
    address_tick(n);
    if (n->lifecycle.dead) return;
    join_tick(n);
    health_tick(n);
    availability_tick(n);
    FEATURE_FOR_EACH (n, f)
        if (f->tick && !node_awaits_upgrade(n)) f->tick(n);
    group_log_tick(n);
    if (n->lifecycle.active && node_every(n, &n->loop.wal_probe_at, WAL_PROBE_INTERVAL)) {
        /* Each probe would use up a block of the preallocated space. */
        bool may_probe = n->wal_status.space < WAL_SPACE_RESERVE;
        if (may_probe && n->now - wal_last_completion(n->wal) > WAL_PROBE_INTERVAL)
            (void)wal_append(n->wal, &(struct wal_record){.type = WAL_MARKER});
        encryption_check_complete(n);
    }
}

static void release_replies(struct node *n)
{
    struct list *next;
    n->loop.replies_ready = false;
    io_set_activity(n->io, "sending replies", UINT32_MAX);
    slice_begin(n);
    request_release_evaluated(n);
    slice_begin(n);
    for (struct list *l = n->clients.with_replies.next; l != &n->clients.with_replies; l = next) {
        next = l->next;
        /* rotate the list, so that this client is served first next time */
        if (slice_is_over(n)) {
            list_remove(&n->clients.with_replies);
            list_push(l, &n->clients.with_replies);
            n->loop.replies_ready = true;
            return;
        }
        client_flush_replies(LIST_OF(l, struct client, waiting));
        budget_refresh(n);
    }
}

/* A group that becomes ready again during this pass is handled in the next iteration. */
static void groups_end_iteration(struct node *n)
{
    for (struct list *l;
         !wal_is_batching(n->wal, n->now) && (l = list_pop(&n->replicas.batching_groups));)
        group_mark_ready(LIST_OF(l, struct group, schedule.batching));
    struct group *g = n->replicas.ready_groups, *next;
    n->replicas.ready_groups = NULL;
    slice_begin(n);
    for (; g && !n->lifecycle.dead; g = next) {
        next = g->schedule.ready_next;
        g->schedule.ready = false;
        io_set_activity(n->io, "proposing", g->id);
        if (g->queue.signalled) request_retry_group(g);
        if (n->now < g->txn_pause.until) group_expire_for_searches(g);
        group_end_iteration(g);
    }
}

/* Frees scratch buffers that a single huge value has enlarged. */
static void scratch_trim(struct node *n)
{
    struct buf *scratch[] = {&n->scratch, &n->scratch2, &n->view.effects, &n->view.messages,
                             &n->view.event_facts};
    for (size_t i = 0; i < COUNT_OF(scratch); i++)
        if (scratch[i]->capacity > SCRATCH_BYTES_MAX) buf_deinit(scratch[i]);
}

/* Returns true if work remains for the next iteration. */
static bool background_turn(struct node *n)
{
    bool more = clock_step_turn(n);
    more |= expiry_turn(n);
    FEATURE_FOR_EACH (n, f)
        if (f->end_iteration) more |= f->end_iteration(n);
    return more;
}

uint64_t loop_iterate(void *ctx, uint64_t began_at)
{
    struct node *n = ctx;
    if (n->lifecycle.dead) return UINT64_MAX;
    uint64_t cache_at = value_cache_step(n->cache, began_at); /* the end of a flush is an event */
    if (n->loop.had_event) timer_set(&n->timers, &n->loop.tick_timer, n->loop.ticked_at + TICK);
    node_begin_event(n);
    uint64_t now = n->now;
    n->clients.iteration_commands = 0;

    peers_tick(n);
    timer_heap_fire(&n->timers, now, TIMERS_PER_ITERATION_MAX);
    in_doubt_turn(n);
    uint64_t pools_at = txn_begin_pooled(n);
    cluster_config_end_iteration(n);
    slice_run_waiters(n);
    txn_publish_turn(n);
    bool more = !node_awaits_upgrade(n) && background_turn(n);
    uint64_t rounds_at = read_rounds_end_iteration(n);
    relayed_reads_end_iteration(n);
    groups_end_iteration(n);
    if (n->lifecycle.dead) return UINT64_MAX;
    uint64_t thrifty_at = thrifty_end_iteration(n);
    wal_end_iteration(n->wal);
    disk_space_update(n);
    groups_resume_fetches(n);
    outboxes_turn(n);
    if (n->loop.replies_ready) release_replies(n);
    credit_grant_waiting(n);
    more |= pubsub_end_iteration(n);
    monitor_end_iteration(n);
    push_end_iteration(n);
    peers_flush(n);
    more |= budget_end_iteration(n);
    scratch_trim(n);
    trace_use(NULL);

    slice_begin(n); /* a fresh time slice for the I/O handlers */
    n->loop.last_iteration_at = now;
    n->loop.had_event = false;
    if (!n->transport.state_at) node_schedule_tick(n, 0);
    uint64_t deadline = timer_heap_next(&n->timers), wal_at = wal_deadline(n->wal);
    if (wal_at < deadline) deadline = wal_at;
    if (thrifty_at < deadline) deadline = thrifty_at;
    if (pools_at < deadline) deadline = pools_at;
    if (rounds_at < deadline) deadline = rounds_at;
    if (cache_at < deadline) deadline = cache_at;
    if (!node_is_alone(n) && n->transport.heartbeat_at < deadline)
        deadline = n->transport.heartbeat_at;
    return n->loop.replies_ready || n->replicas.ready_groups || more ||
                   !list_empty(&n->slice.waiting)
               ? now
               : deadline;
}

void node_check(struct node *n)
{
    groups_check(n);
    requests_check(n);
    peers_check(n);
    cluster_check_invariants(n);
}
