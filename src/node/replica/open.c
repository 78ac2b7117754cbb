/* Opens and closes a replica: its Paxos state machine, its shard, WAL replay at startup, and the
 * switch to an installed snapshot. */
#include "node/replica/replica.h"
#include "node/replica/fork.h"
#include "node/replica/thrifty.h"
#include "base/advice.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/replica/receipts.h"
#include "paxos/msg.h"
#include "redis/encoding/object.h"

#include <stdio.h>

static void map_row_applied(void *ctx, struct shard *s, struct bytes suffix, struct bytes value,
                            bool deleted)
{
    struct group *g = ctx;
    (void)s;
    thrifty_hurry(g);
    if (!deleted) g->node->hooks.replica->map_row(g, suffix, value);
}

static void warn_of_hidden_keys(const struct group *g)
{
    const struct key_counts *counts = &g->shard->key_counts;
    unsigned needed = counts->dbs;
    while (needed && !counts->db[needed - 1].keys) needed--;
    if (needed > node_databases(g->node))
        node_log(g->node, LOG_LEVEL_WARN,
                 "group %u has keys in database %u, which clients of this node cannot select; "
                 "restart all nodes with --databases %u or more",
                 g->id, needed - 1, needed);
}

void group_read_map(struct group *g)
{
    g->rebuild.map_unreadable =
        g->slot_lo == 0 && !shard_system_each(g->shard, g->node->hooks.replica->map_row, g);
}

bool group_open_shard(struct group *g, char *error, size_t error_size)
{
    struct node *n = g->node;
    g->node->hooks.replica->stop_repair(g);
    txn_prepared_reset(g);
    group_forget_witness_starts(g);
    g->shard = shard_new(&(struct shard_options){.io = n->io,
                                                 .engine = n->config.engine,
                                                 .cache = n->cache,
                                                 .scheme = &object_clear_scheme,
                                                 .group = g->id,
                                                 .witness = n->identity.witness,
                                                 .batch_max = n->replicas.batch_max,
                                                 .effects_max = n->replicas.effects_max,
                                                 .flushed = group_flush_done,
                                                 .system = map_row_applied,
                                                 .txn = txn_row_applied,
                                                 .child_created = n->hooks.replica->split_applied,
                                                 .db_snapshot = pin_on_snap_applied,
                                                 .ctx = g},
                         error, error_size);
    if (!g->shard) return false;
    commit_clock_observe(&n->commit_clock, g->shard->commit_ts, n->now);
    commit_clock_observe_expiry(&n->commit_clock, g->shard->now_ms, n->now);
    clock_note_logged(&n->clock, (int64_t)(n->now / MS), g->shard->now_ms);
    warn_of_hidden_keys(g);
    g->slot_lo = g->shard->slot_lo;
    g->slot_hi = g->shard->slot_hi;
    group_read_map(g);
    return true;
}

/* When a disk fills up, the entries in flight must fit into the WAL's preallocated segment. */
static uint32_t inflight_bytes_max(const struct node *n)
{
    return n->config.wal_segment_bytes < (32u << 20) ? 2u << 20 : 8u << 20;
}

bool group_open(struct group *g, const struct shard_record *r, char *error, size_t error_size)
{
    struct node *n = g->node;
    struct paxos_config config;
    ASSERT(!g->px && !g->shard);
    if (!paxos_config_decode(r->config, &config)) {
        snprintf(
            error, error_size,
            "group %u: the membership in this replica's stored record is corrupt; " ADVICE_REJOIN,
            g->id);
        return false;
    }
    n->replicas.openings++;
    g->replica = r->replica;
    g->slot_lo = r->slot_lo;
    g->slot_hi = r->slot_hi;
    g->installed = r->installed;
    if (r->state == SHARD_LIVE && !group_open_shard(g, error, error_size)) return false;

    struct paxos_options options = {.replica = g->replica,
                                    .config = config,
                                    .config_id = r->config_id,
                                    .value_of = shared_buf_bytes,
                                    .preferred = config.member[g->id % config.count].replica,
                                    .leases = &n->leases,
                                    .election_timeout_ns = n->config.timing.election_ms * MS,
                                    .round_start = n->config.age.counters,
                                    .inflight_entries_max = PAXOS_INFLIGHT_MAX,
                                    .inflight_bytes_max = inflight_bytes_max(n),
                                    .retained_bytes_max = 4u << 20};
    g->px = mem_zalloc(paxos_size());
    g->window.capacity = 1;
    g->window.cell = mem_zalloc(g->window.capacity * paxos_cell_size());
    paxos_init(g->px, &options, g->window.cell, g->window.capacity);
    paxos_restore_applied(g->px, g->shard ? group_log_start(g) : r->applied, r->last_valid);
    if (r->state == SHARD_INSTALLING) paxos_restore_installing(g->px);
    g->wal.lsn_synced = 0;
    g->retention.chosen_durable = g->retention.hint_next = g->retention.hint_last = 0;
    group_config_changed(g);
    g->node->hooks.replica->restart_repair(g);
    return true;
}

/* Below an installed snapshot, the WAL may contain entries that were accepted but never chosen.
 * They must not be served to followers as chosen (docs/internals/paxos.md). */
void group_skip_wal_before_snapshot(struct group *g)
{
    uint64_t overlap = g->shard ? g->shard->flushed_overlap : 0;
    wal_set_floor(g->node->wal, g->id, g->installed - overlap + 1);
}

void group_skip_to_log_start(struct group *g)
{
    if (paxos_chosen(g->px) >= group_log_start(g) || paxos_installing(g->px) ||
        paxos_role(g->px) == PAXOS_LEADER)
        return;
    group_skip_wal_before_snapshot(g);
    paxos_installed(g->px, group_log_start(g), g->shard->last_valid, &g->config, g->config_id,
                    &(struct paxos_sink){group_emit, g});
    group_mark_active(g);
}

void group_install_begin(struct group *g)
{
    g->node->replicas.openings++;
    paxos_install_begin(g->px, &(struct paxos_sink){group_emit, g});
}

void group_installed(struct group *g, const struct paxos_config *config)
{
    const struct shard *s = g->shard;
    group_notify_checker(g, NODE_REPLICA_INSTALLED);
    g->installed = s->installed;
    rebuild_reset(g);
    group_skip_wal_before_snapshot(g);
    /* The membership may be newer than the snapshot's state, because the sender may have been
     * created with a later membership than the last one that it applied. The entries in between
     * cannot be followed without it. */
    paxos_installed(g->px, group_log_start(g), s->last_valid, config, s->config_id,
                    &(struct paxos_sink){group_emit, g});
    group_config_changed(g);
    g->node->hooks.replica->restart_repair(g);
    group_update_wal_floor(g);
    consistency_reset(g);
    group_mark_active(g);
    node_send_state_now(g->node);
    g->node->hooks.replica->slots_changed(g->node);
}

void group_restore(struct group *g, const struct wal_record *r)
{
    struct paxos_sink sink = {group_emit, g};
    if (!g->px || r->replica != g->replica) return;

    group_window_fit(g, NULL);
    if (r->type == WAL_PROMISE) paxos_restore_promise(g->px, r->promised);
    if (r->type == WAL_ENTRY) {
        struct paxos_entry e = r->entry;
        e.value = r->value.size ? shared_buf_copy(r->value) : NULL;
        group_window_grow(g, paxos_restore_window_needed(g->px, e.position));
        receipts_on_restored(g, &e);
        paxos_restore_entry(g->px, &e, &sink);
    }
    if (r->chosen) paxos_restore_chosen(g->px, r->chosen);
    paxos_restore_emit(g->px, &sink);
}

void group_start(struct group *g)
{
    if (!g->px) return;
    struct node *n = g->node;
    group_window_fit(g, NULL);
    group_mark_active(g);
    if (n->clock.trust == CLOCK_UNCONFIRMED && node_has_peers(n)) paxos_defer_campaign(g->px);
    paxos_start(g->px, io_now(n->io), io_random(n->io), 0, &(struct paxos_sink){group_emit, g});
    if (io_now(n->io) < wal_doubt_until(n->wal)) paxos_doubt_log(g->px, wal_doubt_until(n->wal));
    g->retention.chosen_durable = paxos_chosen(g->px);
    group_config_changed(g);
    fork_restore(g);
}

static void drop_effect(void *ctx, const struct paxos_effect *fx)
{
    (void)ctx;
    ASSERT(fx->type == PAXOS_FX_RELEASE);
    shared_buf_release(fx->value);
}

void group_stop(struct group *g)
{
    struct node *n = g->node;
    if (g->leading) group_term_end(g);
    if (group_is_forked(g)) g->broken = false;
    group_set_campaigning(g, false);
    if (g->px) paxos_deinit(g->px, &(struct paxos_sink){drop_effect, NULL});
    mem_free(g->px);
    mem_free(g->window.cell);
    g->px = NULL;
    g->window.cell = NULL;
    for (uint32_t i = 0; i < g->deferred.count; i++)
        buf_deinit(&g->deferred.item[(g->deferred.head + i) % g->deferred.capacity].frame);
    g->deferred.head = g->deferred.count = 0;
    for (uint32_t i = 0; i < n->replicas.marks.count; i++) {
        struct append_mark *m =
            &n->replicas.marks.item[(n->replicas.marks.head + i) % n->replicas.marks.capacity];
        if (m->group == g) m->group = NULL;
    }
    g->node->hooks.replica->stop_repair(g);
    rebuild_reset(g);
    g->lifecycle.absorbed_group = 0;
    memset(g->non_member, 0, sizeof g->non_member);
    memset(g->peer, 0, sizeof g->peer);
}

void group_deinit(struct group *g)
{
    if (g->px) paxos_deinit(g->px, &(struct paxos_sink){drop_effect, NULL});
    pins_free(g);
    buf_deinit(&g->freeze_rows);
    g->node->hooks.replica->stop_repair(g);
    rebuild_reset(g);
    shard_write_abandon(g->lifecycle.writing);
    mem_free(g->px);
    mem_free(g->window.cell);
    for (uint32_t i = 0; i < g->deferred.count; i++)
        buf_deinit(&g->deferred.item[(g->deferred.head + i) % g->deferred.capacity].frame);
    mem_free(g->deferred.item);
    for (int i = 0; i < GROUP_PAST_TERMS; i++) mem_free(g->leadership.past_terms[i]);
    outbox_free(&g->leadership.outbox);
    handoffs_clear(&g->leadership.handoffs);
    buf_deinit(&g->reconcile.desired_config);
    group_forget_witness_starts(g);
    shard_free(g->shard);
    watch_clear(&g->watch);
    locks_clear(&g->locks);
    locks_clear(&g->follower.prepared);
}

void group_free(struct group *g)
{
    timer_cancel(&g->node->timers, &g->schedule.tick_timer);
    group_deinit(g);
    mem_free(g);
}
