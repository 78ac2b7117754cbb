/* Implements internal_requests.h. */
#include "internal_requests.h"
#include "node/frontend/server_commands.h"
#include "node/coordinator/commit/txn_recover.h"
#include "node/coordinator/txn_coordinator.h"
#include "node/cluster/cluster.h"
#include "features/jobs/node/internal.h"
#include "node/frontend/frontend.h"
#include "node/replica/background.h"
#include "node/replica/hot_session.h"
#include "shard/key_layout.h"

void internal_send(struct node *n, const char *name, const struct cmd_args *a,
                   internal_reply_fn *done, void *ctx)
{
    router_send(n, 0, &(struct router_command){name, a->v, a->count, done, ctx, .unordered = true});
}

void internal_run_txn(struct node *n, const char *name, const struct cmd_args *a,
                      internal_reply_fn *done, void *ctx)
{
    txn_run(n, &(struct router_command){name, a->v + 2, a->count - 2, done, ctx});
}

struct txn_id internal_txn_id(const struct node *n, uint64_t seq)
{
    uint64_t incarnation = n->identity.incarnation & ((1ull << 48) - 1);
    return (struct txn_id){(uint64_t)n->identity.node << 48 | incarnation, seq};
}

void internal_run_standby_step(struct node *n, const struct cmd_args *a, internal_reply_fn *done,
                               void *ctx)
{
    txn_run(n, &(struct router_command){"synod|standby-step", a->v, a->count, done, ctx,
                                        .follow_epoch = FOLLOW_STANDBY});
}

uint32_t internal_txn_count(const struct node *n, uint32_t group)
{
    return (uint32_t)group_of(n, group)->locks.owners;
}

uint64_t internal_row_count(const struct node *n, uint32_t group)
{
    uint64_t digest, keys;
    enum engine_result r = layers_digest(group_of(n, group)->shard->layers, &digest, &keys);
    return r == ENGINE_FOUND ? keys : UINT64_MAX;
}

struct hash_copy {
    struct bytes key;
    uint64_t h48;
};

static void copy_to_hash(void *ctx, struct view *v)
{
    const struct hash_copy *c = ctx;
    SCOPED_BUF row = {0};
    struct bytes value;
    keys_meta(&row, view_slot(v, c->key), 0, c->key);
    if (view_get(v, buf_bytes(&row), &value) != VIEW_FOUND) return;
    keys_meta_from(&row, view_slot(v, c->key), 0, c->h48);
    buf_append_bytes(&row, c->key);
    view_put(v, buf_bytes(&row), value);
}

void internal_copy_to_hash(struct node *n, struct bytes key, uint64_t h48)
{
    struct leader_write w = {copy_to_hash, &(struct hash_copy){key, h48}, .block = true};
    node_begin_event(n);
    enum shard_result result = replica_write(group_at_slot(n, node_slot(n, key)), &w, NULL);
    ASSERT(result == SHARD_DONE);
}

void internal_flush_memtables(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) (void)group_flush(n->group[i]);
}

void internal_hand_over(struct node *n, uint32_t group, uint16_t to)
{
    node_begin_event(n);
    struct group *g = group_of(n, group);
    group_hand_over(g, group_replica_on(g, to));
}

void internal_disable_job_owner(struct node *n)
{
    jobs_of(n)->polling = true;
}

uint64_t internal_next_tick(const struct node *n, uint32_t group)
{
    return group_of(n, group)->schedule.tick_timer.at;
}

uint32_t internal_pin_count(const struct node *n)
{
    return n->replicas.pin_count;
}

void internal_apply_row(struct node *n, const struct ring_row *row)
{
    ring_apply_row(n, row);
}

int internal_save_map_as(struct node *n, uint8_t cluster_version)
{
    n->ring.cluster_version = cluster_version;
    return ring_save_now(n);
}

bool internal_has_replica(const struct node *n, uint32_t group)
{
    const struct group *g = group_find(n, group);
    return g && g->replica;
}

bool internal_receive_txn_frame(struct node *n, uint16_t from, struct bytes payload)
{
    return txn_recover_on_frame(node_peer(n, from), payload);
}

bool internal_coordinates_in_phase(struct node *n, uint8_t phase)
{
    LIST_FOR_EACH (struct transaction, t, &n->coordinator.txns, link)
        if (t->machine.phase == phase) return true;
    return false;
}

uint64_t internal_counter(const struct node *n, enum internal_counter which)
{
    const struct node_stats *s = &n->stats;
    const struct txn_batch_stats *batches = &n->coordinator.batches;
    const uint64_t value[COUNTERS_COUNT] = {
        [COUNTER_HITS] = s->keys_found,
        [COUNTER_MISSES] = s->keys_absent,
        [COUNTER_EXPIRED] = s->expired,
        [COUNTER_HOT_BYTES] = n->replicas.hot_session->total[HOT_ALL][HOT_NET],
        [COUNTER_FORWARDED] = s->forwarded,
        [COUNTER_STALE_READS] = s->follower_reads,
        [COUNTER_INDEX_READS] = s->read_index_reads,
        [COUNTER_OFFLOADED] = s->offloaded,
        [COUNTER_FIBERS] = s->scripts_paused,
        [COUNTER_COMMITTED] = s->txn_committed,
        [COUNTER_BATCHED] = batches->members - 2 * batches->committed};
    return value[which];
}

uint32_t internal_take_ways(struct node *n)
{
    uint32_t ways = n->frontend.ways_taken;
    n->frontend.ways_taken = 0;
    return ways;
}

struct internal_calls internal_calls(struct node *n, const struct command *cmd)
{
    const struct command_stat *u = &n->command_stats.command[command_index(cmd)];
    struct command_load load = command_stats_load(n);
    return (struct internal_calls){u->latency.count, u->failed, u->rejected, load.commands,
                                   load.errors};
}

void internal_set_busy(struct node *n)
{
    n->config.loop_seems_busy = true;
}

void internal_end_back_off(struct node *n)
{
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        c->read_index.relays_from = c->read_index.cut_skips = 0;
}

void internal_set_inline_ns(struct node *n, uint64_t ns)
{
    n->config.inline_read_ns = n->config.inline_write_ns = ns;
}

void internal_delay_forwarded(struct node *n, uint64_t ms)
{
    LIST_FOR_EACH (struct request, r, &n->router.requests, all)
        if (r->origin.node) r->evaluate_at = n->now + ms * MS;
}
