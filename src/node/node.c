/* Startup and teardown of a node: recovers its state, initializes its modules and connects their
 * hooks. */
#include "node/loop.h"
#include "node/cluster/address.h"
#include "node/cluster/relay.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/reconnect_check.h"
#include "node/cluster/lone_host.h"
#include "node/cluster/rivals.h"
#include "node/cluster/file_edits.h"
#include "node/core/event_log.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/core/feature.h"
#include "node/db_snapshot/db_snapshot.h"
#include "node/groups/repair.h"
#include "redis/command/token_rows.h"
#include "node/replica/clock_step.h"
#include "node/replica/log_hooks.h"
#include "node/replica/background.h"
#include "node/replica/catch_up.h"
#include "node/replica/hot_session.h"
#include "node/core/settings.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/user_memory.h"
#include "node/frontend/read_rounds.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "worker/fork_server.h"
#include "ring/slot.h"
#include "node/replica/receipts.h"
#include "node/replica/thrifty.h"
#include "node/router/in_doubt.h"
#include "node/core/traffic.h"
#include "node/frontend/relayed_reads.h"
#include "node/report/report.h"
#include "node/groups/lost_keys.h"

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define WAL_INDEX_DIVISOR 32 /* the share of the memory budget for the index of the WAL */
#define WITNESS_SEGMENTS  4  /* WAL quota of a witness, in segments */

/* ---- configuration ---- */

static void default_u64(uint64_t *v, uint64_t value)
{
    if (!*v) *v = value;
}

static void default_u32(uint32_t *v, uint32_t value)
{
    if (!*v) *v = value;
}

static void config_defaults(struct node_config *c)
{
    default_u64(&c->wal_segment_bytes, 64u << 20);
    default_u64(&c->wal_quota_bytes, 1u << 30);
    if (!c->memtable_bytes) c->memtable_bytes = NODE_MEMTABLE_BYTES;
    if (c->budget_bytes && c->memtable_bytes > c->budget_bytes / (2 * MEMTABLE_STALL_FACTOR))
        c->memtable_bytes = (size_t)(c->budget_bytes / (2 * MEMTABLE_STALL_FACTOR));
    default_u64(&c->inline_read_ns, 2 * MS);
    default_u64(&c->inline_write_ns, 5 * c->inline_read_ns);
    default_u32(&c->token_reply_kept_ms, TOKEN_REPLY_KEPT_MS);
    default_u32(&c->client_threads, IO_CLIENT_THREADS);
    default_u32(&c->timing.lease_ms, NODE_LEASE_MS);
    default_u32(&c->timing.drift_ppm, 5000);
    default_u32(&c->timing.heartbeat_ms, NODE_HEARTBEAT_MS);
    default_u32(&c->timing.election_ms, NODE_ELECTION_MS);
    default_u32(&c->timing.probation_ms, NODE_PROBATION_MS);
    default_u32(&c->timing.campaigns_max, 128);
    default_u32(&c->timing.power_cut_wait_ms, 30000);
    default_u32(&c->txn_queue_ms, 7000);
    default_u32(&c->clients_limit, 1000000);
    default_u32(&c->capacity, 100);
    default_u32(&c->dead_node_timeout_ms, 300000);
}

/* A log entry holds a full batch plus the last command's effects and receipts, and must fit in one
 * WAL segment. */
static void set_entry_limits(struct node *n)
{
    size_t segment = (size_t)n->config.wal_segment_bytes;
    n->replicas.batch_max = segment / 8 < SHARD_BATCH_MAX ? segment / 8 : SHARD_BATCH_MAX;
    n->replicas.effects_max =
        segment / 4 * 3 < SHARD_EFFECTS_MAX ? segment / 4 * 3 : SHARD_EFFECTS_MAX;
}

/* ---- groups ---- */

static void restore_record(void *ctx, const struct wal_record *r)
{
    struct node *n = ctx;
    struct group *g = group_find(n, r->group);
    if (g && r->type != WAL_MARKER) group_restore(g, r);
    log_hooks_recovered(n, r);
    budget_refresh(n); /* returns the memory of the replayed entries to the kernel */
}

static void on_wal_synced(void *ctx, uint64_t wal_lsn)
{
    struct node *n = ctx;
    node_begin_event(n);
    /* A group's marks are in order, so only its last synced one matters. Collect those first, then
     * step each group once. */
    struct group *touched = NULL;
    while (n->replicas.marks.count &&
           n->replicas.marks.item[n->replicas.marks.head].wal_lsn <= wal_lsn) {
        struct append_mark *m = &n->replicas.marks.item[n->replicas.marks.head];
        if (m->group && !m->group->wal.synced_next) {
            m->group->wal.synced_next =
                touched ? touched : m->group; /* the end of the chain points to itself */
            touched = m->group;
        }
        if (m->group) m->group->wal.synced_to = m->lsn; /* NULL: the replica was dropped */
        n->replicas.marks.head = (n->replicas.marks.head + 1) % n->replicas.marks.capacity;
        n->replicas.marks.count--;
    }
    while (touched) {
        struct group *g = touched;
        touched = g->wal.synced_next == g ? NULL : g->wal.synced_next;
        g->wal.synced_next = NULL;
        group_synced(g, g->wal.synced_to);
    }
}

static void on_wal_failed(void *ctx, const char *reason)
{
    node_fatal(ctx, "%s", reason);
}

/* A witness needs no flush before it can truncate its WAL, so a small quota is enough. */
static uint64_t wal_quota(const struct node *n)
{
    uint64_t quota = n->config.wal_quota_bytes,
             witness_quota = WITNESS_SEGMENTS * n->config.wal_segment_bytes;
    return n->identity.witness && quota > witness_quota ? witness_quota : quota;
}

/* Finishes the replica removals that a crash interrupted. */
static void drop_orphaned_logs(struct node *n)
{
    size_t count;
    uint32_t *id = wal_list_groups(n->wal, &count);
    for (size_t i = 0; i < count; i++) {
        const struct group *g = group_find(n, id[i]);
        if ((!g || !g->px) && !log_hooks_keeps_log(n, id[i])) wal_drop_group(n->wal, id[i]);
    }
    mem_free(id);
}

static bool open_state(struct node *n, char *error, size_t error_size)
{
    struct wal_options options = {.segment_bytes = n->config.wal_segment_bytes,
                                  .quota_bytes = wal_quota(n),
                                  .index_bytes_max = n->config.budget_bytes / WAL_INDEX_DIVISOR,
                                  .spare_segments = 1,
                                  .disk_sharers = n->config.lanes.count,
                                  .counter_start = n->config.age.counters,
                                  .boot = n->config.boot_id,
                                  .doubt_ns = n->config.timing.power_cut_wait_ms * MS,
                                  .keyring = n->config.keyring,
                                  .synced = on_wal_synced,
                                  .fatal = on_wal_failed,
                                  .ctx = n};
    n->slot_group = mem_zalloc(SLOT_COUNT * sizeof *n->slot_group);
    if (n->identity.node_count) ring_bootstrap(n);
    /* Replicas cannot read an older format. If the map's file is lost, group 0 has the version. */
    if (!ring_load(n, error, error_size) || !ring_check_version(n, error, error_size) ||
        !replicas_open(n, error, error_size) || !ring_check_version(n, error, error_size))
        return false;
    groups_update_routes(n);
    if (wal_open(n->io, &options, restore_record, n, &n->wal, error, error_size) != WAL_OPENED)
        return false;
    n->wal_status.end_at_open = wal_synced(n->wal);
    if (error_size && error[0]) node_log(n, LOG_LEVEL_WARN, "%s", error);
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->px) group_skip_wal_before_snapshot(g);
        if (g->px && !g->shard) group_release_before_snapshot(g);
    }
    drop_orphaned_logs(n);
    return true;
}

/* ---- startup and teardown ---- */

static bool before_apply(struct group *g, const struct paxos_entry *e)
{
    if (!merge_before_apply(g, e)) return false;
    log_hooks_applying(g, e);
    return true;
}

/* All calls from a lower module to a higher one go through these tables. */
static const struct replica_hooks replica_hooks = {.map_row = ring_row_stored,
                                                   .split_applied = replica_on_split_child,
                                                   .can_apply = before_apply,
                                                   .member_left = transfer_stop,
                                                   .transfer_floor = transfer_floor,
                                                   .any_above = repair_any_above,
                                                   .wake = key_wait_wake,
                                                   .publish = pubsub_publish,
                                                   .is_confirmed = pubsub_is_confirmed,
                                                   .announce = losses_announce,
                                                   .discard = losses_discard,
                                                   .txn_ended = request_cancel_locks,
                                                   .slots_changed = groups_update_routes,
                                                   .unreadable = node_scrub,
                                                   .may_flush = groups_have_room_for_flush,
                                                   .restart_repair = repair_restart,
                                                   .stop_repair = repair_stop,
                                                   .read_failed = repair_on_read_error,
                                                   .on_timer = group_on_timer};
static const struct router_hooks router_hooks = {.intercept_reply = frontend_on_reply,
                                                 .measure_client = user_memory_measure,
                                                 .is_overdrawn = user_memory_is_overdrawn,
                                                 .on_free = blocked_free,
                                                 .cross_group = txn_from_request,
                                                 .long_script = txn_from_leader,
                                                 .snapshot_attempt = db_snapshot_attempt_begin,
                                                 .abandoned = blocked_is_abandoned};
static void on_joined(struct node *n);

static void on_peer_lost(struct peer *p)
{
    pubsub_peer_lost(p);
    relayed_reads_peer_lost(p);
}

static const struct cluster_hooks cluster_hooks = {.joined = on_joined,
                                                   .pubsub_frame = pubsub_on_frame,
                                                   .clients_frame = client_frame_receive,
                                                   .relayed_read = relayed_reads_receive,
                                                   .peer_lost = on_peer_lost,
                                                   .fill_report = status_report,
                                                   .users_changed = auth_apply_users,
                                                   .map_fetched = auth_recheck_commands};

static bool listen_on(struct node *n, const char *address, const struct io_handler *h,
                      struct io_listener **out, char *error, size_t error_size)
{
    int result = address ? io_listen(n->io, address, h, n, out) : 0;
    if (result == 0) return true;
    snprintf(error, error_size, "cannot listen on %s: %s; is another process using it?", address,
             strerror(-result));
    return false;
}

static bool listen_for_clients(struct node *n, char *error, size_t error_size)
{
    const struct node_bind *bind = &n->config.bind;
    const char *client = bind->client ? bind->client : n->advertised.client;
    if (!listen_on(n, client, &client_handler, &n->listeners.client, error, error_size) ||
        !listen_on(n, bind->tls, &client_handler, &n->listeners.tls, error, error_size))
        return false;
    for (size_t i = 0; i < NODE_MORE_LISTENERS_MAX; i++)
        if (!listen_on(n, bind->more[i], &client_handler, &n->listeners.more[i], error,
                       error_size) ||
            !listen_on(n, bind->sentinel[i], &sentinel_port_handler, &n->listeners.sentinel[i],
                       error, error_size))
            return false;
    return true;
}

/* A surplus lane that is in contact has drained, even if it has yet to drop its last replica. */
bool node_may_have_last_copy(const struct node *n)
{
    bool has_rows = false;
    for (uint32_t i = 0; i < n->group_count; i++)
        has_rows |= n->group[i]->shard && !n->group[i]->lifecycle.dropping;
    return has_rows && !(n->config.lanes.self.surplus && availability_serving_node(n->group[0]));
}

/* A lane takes none of its host's clients before it has joined, or if it is about to leave. */
static bool wants_shared_ports(const struct node *n, bool is_member)
{
    const struct ring_lane *lane = &n->config.lanes.self;
    return !lane->shared_port || !lane->index || (is_member && !lane->surplus);
}

static void on_joined(struct node *n)
{
    char error[512];
    if (n->config.lanes.self.index) address_check_move(n);
    if (!n->listeners.client && !n->frontend.shutdown.stopping && wants_shared_ports(n, true) &&
        !listen_for_clients(n, error, sizeof error))
        node_fatal(n, "%s", error);
}

static void connect_features(struct node *n)
{
    size_t observers = 0;
    ASSERT(EXTENSION_COUNT(features) <= FEATURES_MAX);
    for (size_t id = 0; id < EXTENSION_COUNT(features); id++)
        n->hooks.features[id] = EXTENSION_AT(features, id);
    FEATURE_FOR_EACH (n, f) {
        if (f->observer) n->hooks.observers[observers++] = f->observer;
        if (f->port_role) n->hooks.port_role = f->port_role;
    }
}

/* This is no error, because `synod cluster up` always requests such a port. */
static void drop_unserved_ports(struct node *n)
{
    if (n->hooks.port_role || !n->config.bind.sentinel[0]) return;
    node_log(n, LOG_LEVEL_WARN,
             "this node does not open its Sentinel port, because the program was built without "
             "ext/sentinel; remove --sentinel-port");
    memset(n->config.bind.sentinel, 0, sizeof n->config.bind.sentinel);
    memset(n->config.sentinel_port, 0, sizeof n->config.sentinel_port);
}

static void init_lists(struct node *n)
{
    list_init(&n->clients.all);
    list_init(&n->clients.with_replies);
    list_init(&n->router.requests);
    list_init(&n->router.parked);
    list_init(&n->router.spares);
    list_init(&n->router.evaluated);
    list_init(&n->router.credit_waiters);
    list_init(&n->router.inquiries);
    list_init(&n->router.in_doubt);
    list_init(&n->memory.waiting[0]);
    list_init(&n->memory.waiting[1]);
    list_init(&n->memory.waiting_with_locks);
    list_init(&n->memory.running[0]);
    list_init(&n->memory.running[1]);
    list_init(&n->replicas.learns);
    list_init(&n->replicas.reads);
    list_init(&n->replicas.batching_groups);
    list_init(&n->cluster.join_requests);
    list_init(&n->cluster.handshake.pending);
    list_init(&n->access.monitors);
    list_init(&n->access.ended_logins);
    list_init(&n->frontend.http_clients);
    list_init(&n->replicas.traces);
    list_init(&n->transport.with_output);
    list_init(&n->coordinator.txns);
    list_init(&n->coordinator.publishing);
    list_init(&n->coordinator.scripts.spares);
    list_init(&n->slice.waiting);
    list_init(&n->coordinator.db_snapshots);
    list_init(&n->coordinator.snapshot_opens);
    list_init(&n->frontend.setting_changes);
    list_init(&n->frontend.digests);
}

static struct node *node_alloc(struct io *io, const struct node_config *config)
{
    struct node *n = mem_zalloc(sizeof *n);
    n->io = io;
    n->hooks.replica = &replica_hooks;
    n->hooks.router = &router_hooks;
    n->hooks.cluster = &cluster_hooks;
    n->hooks.report = &report_hooks;
    n->config = *config;
    connect_features(n);
    config_defaults(&n->config);
    set_entry_limits(n);
    n->router.last_id = n->router.last_attempt = n->replicas.txn_seq = config->age.counters;
    n->transport.state_round = (uint32_t)config->age.counters;
    snprintf(n->advertised.client, sizeof n->advertised.client, "%s", config->listen);
    snprintf(n->advertised.peer, sizeof n->advertised.peer, "%s", config->peer);
    snprintf(n->advertised.http, sizeof n->advertised.http, "%s", config->http ? config->http : "");
    snprintf(n->advertised.zone, sizeof n->advertised.zone, "%s", config->zone ? config->zone : "");
    init_lists(n);
    receipts_init(n);
    thrifty_init(n);
    txn_pools_init(n);
    n->loop.tick_timer.fire = node_on_timer;
    n->router.deadline_timer.fire = request_check_deadlines;
    view_init(&n->view);
    n->view.colocation = &n->identity.colocation;
    script_init(n);
    budget_init(n);
    settings_init(n);
    agreed_options_encode(&n->config, n->config.keyring, &n->cluster.options);
    reconnect_check_init(n);
    local_handlers_init(n);
    client_bus_init(n);
    user_memory_init(n);
    push_init(n);
    n->command_stats.traffic = mem_zalloc(sizeof *n->command_stats.traffic);
    if (config->fork_server_program) n->fork_server = fork_server_new(config->fork_server_program);
    restore_init(n);
    scrub_init(n);
    expiry_init(n);
    shadows_init(n);
    prng_init(&n->random, io_random(io));
    clock_init(&n->clock, (int64_t)(io_now(io) / MS), io_wall_ms(io), n->config.timing.drift_ppm);
    node_begin_event(n);
    n->lifecycle.started_at = n->now;
    clock_step_init(n);
    n->replicas.key_uses = mem_alloc(sizeof *n->replicas.key_uses);
    access_table_init(n->replicas.key_uses, n->wall_ms, prng_u64(&n->random));
    FEATURE_FOR_EACH (n, f)
        if (f->init) f->init(n);
    return n;
}

/* Returns false, with a message, if the cluster map cannot hold an advertised name. */
static bool advertised_names_fit(const struct node_config *c, char *error, size_t error_size)
{
    const char *addresses[] = {c->listen, c->peer, c->http ? c->http : ""};
    for (size_t i = 0; i < COUNT_OF(addresses); i++) {
        if (strlen(addresses[i]) < RING_ADDRESS_BYTES) continue;
        snprintf(error, error_size, "this node's address exceeds %d bytes; use a shorter host name",
                 RING_ADDRESS_BYTES - 1);
        return false;
    }
    if (!c->zone) return true;
    json_t *text = json_string(c->zone); /* NULL unless it is UTF-8, which SYNOD STATUS needs */
    bool valid = text && strlen(c->zone) < RING_ZONE_BYTES && !strpbrk(c->zone, "\r\n");
    json_decref(text);
    if (valid) return true;
    snprintf(error, error_size, "--zone exceeds %d bytes or is not one line of UTF-8; rename it",
             RING_ZONE_BYTES - 1);
    return false;
}

struct node *node_new(struct io *io, const struct node_config *config, char *error,
                      size_t error_size)
{
    struct node *n = node_alloc(io, config);
    bool fresh;

    slice_begin(n);
    drop_unserved_ports(n);
    if (!advertised_names_fit(config, error, error_size)) goto fail;
    if (!auth_init(n, error, error_size)) goto fail;
    if (!identity_open(n, &fresh, error, error_size) || !open_state(n, error, error_size))
        goto fail;
    bool founds =
        n->identity.node_count && !n->identity.restored && (fresh || !n->identity.bootstrapped);
    if (!file_edits_start(n, founds, error, error_size)) goto fail;
    address_init(n);
    relay_init(n);
    pubsub_init(n);
    bool has_map =
        n->identity.node && n->cluster.map.known; /* otherwise fetch it from any known node */
    if (!has_map && !join_start(n, error, error_size)) goto fail;
    const char *peer = config->bind.peer ? config->bind.peer : n->advertised.peer;
    if (!listen_on(n, peer, &peer_in_handler, &n->listeners.peer, error, error_size) ||
        !listen_on(n, config->bind.http, &http_handler, &n->listeners.http, error, error_size))
        goto fail;
    for (size_t i = 0; i < COUNT_OF(config->bind.lane); i++)
        if (!listen_on(n, config->bind.lane[i], &lane_port_handler, &n->listeners.lane[i], error,
                       error_size))
            goto fail;
    if (wants_shared_ports(n, has_map) && !listen_for_clients(n, error, error_size)) goto fail;
    if (has_map) {
        node_on_id_assigned(n);
        if (n->identity.bootstrapped && !fresh) lone_host_start(n);
        rivals_start(n);
        node_participate_if_ready(n);
    }
    io->client = (struct io_client){loop_iterate, n};
    n->lifecycle.started = true;
    n->lifecycle.listening_at = io_now(io);
    return n;
fail:
    node_free(n);
    return NULL;
}

static void free_groups(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        transfer_end(n->group[i]);
        replica_free_creation(n->group[i]);
        group_free(n->group[i]);
    }
    receipts_free(n);
    thrifty_free(n);
}

/* Disconnects all clients, and frees the commands and transactions that are in progress. */
static void free_client_work(struct node *n)
{
    while (!list_empty(&n->clients.all)) {
        struct client *c = LIST_OF(n->clients.all.next, struct client, link);
        client_disconnect(c, false);
    }
    map_deinit(&n->clients.by_id);
    user_memory_free(n);
    push_free(n);
    client_bus_free(n);
    txn_free_all(n);
    db_snapshot_creations_free(n);
    db_snapshot_attempt_free(n);
    snapshot_opens_free(n);
    restore_free_all(n);
    FEATURE_FOR_EACH (n, f)
        if (f->stop) f->stop(n);
    fork_server_free(n->fork_server);
    request_free_all(n);
    in_doubt_free(n);
    read_rounds_free(n);
    relayed_reads_free(n);
}

void node_free(struct node *n)
{
    if (!n) return;
    command_stats_free(n);
    command_log_deinit(n);
    hot_session_free(n);
    mem_free(n->frontend.server_commands);
    trace_use(n->config.trace ? n->config.trace : &n->trace);
    n->lifecycle.dead = true;
    n->io->client = (struct io_client){0};
    shutdown_close_listeners(n);
    http_free(n);
    if (n->listeners.peer) io_unlisten(n->io, n->listeners.peer);
    free_client_work(n);
    pubsub_free(n);
    rollback_free(n);
    handshake_free(n);
    relay_free(n);
    seeds_free(n);
    rivals_free(n);
    reconnect_check_free(n);
    address_free(n);
    join_free(n);
    join_free_requests(n);
    peers_free(n);
    if (n->wal && n->lifecycle.started)
        wal_abandon(n->wal);
    else if (n->wal)
        wal_free(n->wal);
    catch_up_free(n);
    replica_reads_free(n);
    for (uint32_t i = 0; i < n->group_count; i++) /* locks may keep a feature's state pinned */
        if (n->group[i]) txn_term_end(n->group[i]);
    FEATURE_FOR_EACH (n, f)
        if (f->free) f->free(n);
    free_groups(n);
    mem_free(n->group);
    mem_free(n->group_table.by_position);
    placement_driver_free(n);
    load_report_free(n);
    txn_gc_free(n);
    map_deinit(&n->coordinator.txn_by_seq);
    ring_free(n);
    mem_free(n->slot_group);
    mem_free(n->replicas.marks.item);
    value_cache_free(n->cache);
    view_deinit(&n->view);
    script_deinit(n);
    scrub_free(n);
    lost_keys_free(n);
    expiry_free(n);
    clock_step_free(n);
    access_table_deinit(n->replicas.key_uses);
    mem_free(n->replicas.key_uses);
    shadows_free(n);
    expiry_stats_free(n);
    digests_free(n);
    auth_deinit(n);
    buf_deinit(&n->cluster.options);
    settings_free(n);
    timer_heap_deinit(&n->timers);
    buf_deinit(&n->scratch);
    buf_deinit(&n->scratch2);
    trace_use(NULL);
    mem_free(n->command_stats.traffic);
    event_log_free(n);
    node_table_free(n);
    mem_free(n);
}

bool node_lane_is_registered(const struct node *n)
{
    return n->config.lanes.self.host &&
           node_row(n, n->identity.node)->lane.host == n->config.lanes.self.host;
}

bool node_wants_stop(const struct node *n)
{
    return n->frontend.shutdown.requested || n->storage.restart_requested;
}

bool node_wants_restart(const struct node *n)
{
    return n->storage.restart_requested && !n->frontend.shutdown.requested;
}

const struct io_handler *node_client_handler(void)
{
    return &client_handler;
}

struct node_host_info *node_host_info(struct node *n)
{
    return &n->frontend.host_info;
}

enum log_level node_log_level(const struct node *n)
{
    return setting_log_level(setting_number(n, SETTING_LOG_LEVEL));
}
