/* The INFO command. It has the sections and fields that Redis tools read. A field either has a true
 * value or is omitted. */
#include "node/cluster/zones.h"
#include "node/groups/flush.h"
#include "node/core/hosts.h"
#include "node/core/feature.h"
#include "node/report/encryption_status.h"
#include "node/frontend/frontend.h"
#include "node/core/settings.h"
#include "node/replica/replica.h"
#include "base/array.h"
#include "base/assert.h"
#include "node/report/info_fields.h"
#include "node/report/verdict.h"
#include "node/report/zone_status.h"
#include "node/frontend/server_commands.h"
#include "redis/command/contain.h"
#include "shard/key_layout.h"
#include "node/replica/receipts.h"
#include "node/report/report.h"
#include "node/frontend/port_role.h"

#include <math.h>
#include <stdio.h>

typedef void info_section(struct node *n, struct fields *out);

static const char *port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon ? colon + 1 : "0";
}

/* Returns how far the commit clock or a group's time for expiry is ahead of the time of day. */
static int64_t data_time_ahead_ms(struct node *n)
{
    int64_t latest_ms = commit_clock_now_ms(&n->commit_clock, n->wall_ms, n->now);
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        int64_t ms = g->leading && g->shard ? group_time_ms(g) : 0;
        if (ms > latest_ms) latest_ms = ms;
    }
    return latest_ms - n->wall_ms;
}

/* Starts the section Server. The mode depends on the client. */
static void put_version(const char *mode, struct fields *out)
{
    fields_text(out, "redis_version", REDIS_VERSION);
    fields_text(out, "synod_version", SYNOD_VERSION);
    fields_text(out, "redis_mode", mode);
    fields_text(out, "os", "Linux");
    fields_u64(out, "arch_bits", 64);
}

static void info_server(struct node *n, struct fields *out)
{
    const struct node_io_threads *threads = &n->frontend.host_info.io_threads;
    uint64_t up = (n->now - n->lifecycle.started_at) / (1000 * MS);
    fields_text(out, "multiplexing_api", n->config.backend_name ? n->config.backend_name : "?");
    fields_i64(out, "process_id", node_process_usage(&n->config.callbacks).pid);
    fields_text(out, "run_id", n->cluster.run_id);
    fields_text(out, "tcp_port", port_of(hosts_address(n, n->identity.node).text));
    fields_i64(out, "server_time_usec", n->wall_ms * 1000);
    fields_u64(out, "uptime_in_seconds", up);
    fields_u64(out, "uptime_in_days", up / 86400);
    fields_u64(out, "hz", 100);
    fields_u64(out, "node_id", n->identity.node);
    fields_printf(out, "cluster_id", "%016llx", (unsigned long long)n->identity.cluster);
    fields_text(out, "availability_zone", node_availability_zone(n, n->identity.node));
    fields_u64(out, "lanes", n->config.lanes.count ? n->config.lanes.count : 1);
    fields_u64(out, "lanes_up", 1);
    fields_u64(out, "cluster_version", node_cluster_version(n));
    fields_u64(out, "cluster_version_max", node_cluster_version_max(n));
    if (n->frontend.host_info.certificate_expiry_s)
        fields_i64(out, "tls_certificate_expiry", n->frontend.host_info.certificate_expiry_s);
    fields_i64(out, "audit_enabled", n->config.callbacks.audit != NULL);
    fields_u64(out, "audit_lost_bytes", n->frontend.host_info.audit_lost_bytes);
    fields_u64(out, "io_threads", threads->count);
    fields_i64(out, "io_threads_active", threads->active);
    fields_u64(out, "io_threaded_clients", threads->clients);
    fields_u64(out, "io_threaded_reads_processed", threads->reads);
    fields_u64(out, "io_threaded_writes_processed", threads->writes);
    fields_i64(out, "clock_offset_ms", node_clock_offset_ms(n));
    fields_i64(out, "data_time_ahead_ms", data_time_ahead_ms(n));
}

static void info_clients(struct node *n, struct fields *out)
{
    fields_u64(out, "connected_clients", n->clients.count);
    fields_u64(out, "maxclients", setting_clients_max(n));
    fields_u64(out, "blocked_clients", n->clients.postponed_count + n->clients.blocked_count);
    uint32_t subscribed = 0, watching = 0;
    LIST_FOR_EACH (const struct client, c, &n->clients.all, link) {
        subscribed += c->subscriber != NULL;
        watching += c->watch_count > 0;
    }
    fields_u64(out, "pubsub_clients", subscribed);
    fields_u64(out, "watching_clients", watching);
    const struct tracking *t = n->frontend.tracking;
    fields_u64(out, "tracking_clients", t->trackers.count);
    fields_u64(out, "tracking_total_keys", t->keys.count);
    fields_u64(out, "tracking_total_items", t->items);
    fields_u64(out, "tracking_total_prefixes", t->prefixes);
}

uint64_t info_memory_bytes(struct node *n)
{
    return n->config.callbacks.resident_bytes
               ? n->config.callbacks.resident_bytes(n->config.callbacks.ctx, UINT64_MAX)
               : 0;
}

static void info_memory(struct node *n, struct fields *out)
{
    size_t memtable_bytes = 0;
    uint64_t memory = info_memory_bytes(n);
    uint64_t peak = node_process_usage(&n->config.callbacks).resident_bytes_max;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->shard) memtable_bytes += layers_memory(n->group[i]->shard->layers);
    fields_u64(out, "used_memory_rss", memory);
    fields_u64(out, "used_memory_peak", peak);
    fields_u64(out, "node_memory_budget", n->config.budget_bytes);
    fields_u64(out, "memtable_bytes", memtable_bytes);
    fields_u64(out, "memtable_limit_bytes", flush_memtable_limit(n));
    struct value_cache_stats cache;
    value_cache_stats(n->cache, &cache);
    fields_u64(out, "value_cache_bytes", cache.bytes);
    fields_u64(out, "value_cache_limit_bytes", cache.bytes_max);
    fields_u64(out, "value_cache_hits", cache.hits);
    fields_u64(out, "value_cache_misses", cache.misses);
    fields_hundredths(out, "used_memory_rss_human", (double)memory / 1048576.0, "M");
    fields_hundredths(out, "used_memory_peak_human", (double)peak / 1048576.0, "M");
    fields_hundredths(out, "used_memory_peak_perc",
                      memory < peak ? 100.0 * (double)memory / (double)peak : 100.0, "%");
    fields_u64(out, "used_memory_vm_eval", script_engine_memory(n->scripts.engine));
    fields_u64(out, "number_of_cached_scripts", script_engine_count(n->scripts.engine));
    fields_u64(out, "number_of_functions", n->scripts.names);
    fields_u64(out, "used_memory_lua", script_engine_memory(n->scripts.engine));
    fields_text(out, "mem_allocator", "jemalloc");
    fields_u64(out, "lazyfree_pending_objects", 0);
}

static void info_persistence(struct node *n, struct fields *out)
{
    struct wal_stats s;
    wal_stats(n->wal, &s);
    fields_i64(out, "loading", !n->lifecycle.active); /* ioredis waits until it is 0 */
    fields_u64(out, "aof_enabled", 1);
    fields_u64(out, "rdb_changes_since_last_save", 0);
    fields_u64(out, "rdb_bgsave_in_progress", 0);
    fields_text(out, "aof_last_write_status", "ok");
    fields_u64(out, "aof_rewrite_in_progress", 0);
    fields_u64(out, "aof_rewrite_scheduled", 0);
    fields_text(out, "aof_last_bgrewrite_status", "ok");
    fields_u64(out, "async_loading", 0);
    fields_u64(out, "wal_records", s.records);
    fields_u64(out, "wal_bytes", s.bytes);
    fields_u64(out, "wal_writes", s.writes);
    fields_u64(out, "wal_segments", s.segments);
    fields_u64(out, "wal_segment_bytes", s.segment_bytes);
    fields_u64(out, "wal_segments_recycled", s.recycled);
    fields_u64(out, "wal_write_us_avg", (s.writes ? s.write_ns_total / s.writes / 1000 : 0));
    fields_u64(out, "wal_write_us_max", s.write_ns_max / 1000);
    fields_i64(out, "disk_full", n->wal_status.full);
    fields_u64(out, "wal_reserve_bytes", s.reserve_bytes);
    fields_u64(out, "wal_write_us", s.write_ns_total / 1000);
    fields_i64(out, "disk_free_bytes", io_disk_free_bytes(n->io));
    fields_u64(out, "wal_retained_bytes", s.retained_bytes);
    fields_u64(out, "absence_limit_ms", retention_absence_limit_ms(n));
    encryption_put_info(n, out);
    if (n->config.engine) n->config.engine->ops->stats(n->config.engine, out);
}

static void info_overload(const struct node *n, const struct node_stats *s, struct fields *out)
{
    fields_u64(out, "lock_conflicts", s->lock_conflicts);
    fields_u64(out, "transaction_queue_length", n->coordinator.txn_queue.waiting);
    fields_u64(out, "transactions_queued", n->coordinator.txn_queue.arrivals);
    fields_u64(out, "transaction_batches", n->coordinator.batches.committed);
    fields_u64(out, "transaction_batch_members", n->coordinator.batches.members);
    fields_u64(out, "transaction_batches_dissolved", n->coordinator.batches.dissolved);
    fields_u64(out, "refused_overload", s->refused_overload);
    fields_u64(out, "refused_locked", s->refused_locked);
    fields_u64(out, "refused_no_leader", s->refused_no_leader);
    fields_u64(out, "refused_timeout", s->refused_timeout);
}

static void info_scripts(const struct node *n, const struct node_stats *s, struct fields *out)
{
    fields_u64(out, "scripts_running", n->coordinator.scripts.running);
    fields_u64(out, "scripts_paused", s->scripts_paused);
    fields_u64(out, "script_waits", s->script_waits);
    fields_u64(out, "script_yields", s->script_yields);
    fields_u64(out, "scripts_killed", s->scripts_killed);
}

static void put_catch_up_bytes(const struct node_stats *s, struct fields *out)
{
    fields_u64(out, "catchup_log_bytes", s->catch_up_log_bytes);
    fields_u64(out, "catchup_snapshot_bytes", s->catch_up_snapshot_bytes);
}

static void put_transactions(const struct node_stats *s, struct fields *out)
{
    fields_u64(out, "transactions_committed", s->txn_committed);
    fields_u64(out, "transactions_retried", s->txn_retried);
    fields_u64(out, "transactions_aborted", s->txn_aborted);
    fields_u64(out, "transactions_stalled", s->txn_stalled);
    fields_u64(out, "transactions_readers_aborted", s->txn_readers_aborted);
}

static void info_stats(struct node *n, struct fields *out)
{
    const struct node_stats stats = command_stats_since_reset(n), *s = &stats;
    const struct stats_baseline *baseline = n->command_stats.baseline;
    uint64_t errors = n->command_stats.errors - (baseline ? baseline->errors : 0);
    fields_u64(out, "total_connections_received", s->connections);
    fields_u64(out, "total_commands_processed", s->commands);
    fields_u64(out, "instantaneous_ops_per_sec", n->loop.ops_per_s);
    fields_u64(out, "total_net_input_bytes", s->net_in);
    fields_u64(out, "rejected_connections", s->rejected);
    fields_u64(out, "slow_clients_closed", s->slow_clients_closed);
    fields_u64(out, "commands_evaluated", s->evaluated);
    fields_u64(out, "commands_forwarded", s->forwarded);
    fields_u64(out, "commands_from_peers", s->forwarded_in);
    fields_u64(out, "read_cache_misses", s->misses);
    fields_u64(out, "entries_chosen", s->entries);
    fields_u64(out, "proposed_bytes", s->effects_bytes);
    fields_u64(out, "read_rounds_lease", s->reads_lease);
    fields_u64(out, "read_rounds_quorum", s->reads_quorum);
    fields_u64(out, "elections_won", s->elections);
    fields_u64(out, "replies_not_executed", s->not_done);
    fields_u64(out, "replies_outcome_unknown", s->unknown);
    fields_u64(out, "refused_disk_full", s->refused_full);
    fields_u64(out, "bad_frames", s->bad_frames);
    fields_u64(out, "catchup_reads", s->learned);
    fields_u64(out, "snapshots_sent", s->snapshots_sent);
    fields_u64(out, "snapshots_received", s->snapshots_received);
    fields_u64(out, "follower_reads", s->follower_reads);
    fields_u64(out, "refused_memory", s->refused_memory);
    fields_u64(out, "replies_recovered", s->replies_recovered);
    fields_u64(out, "writes_resent", s->writes_resent);
    fields_u64(out, "receipt_bytes", receipts_bytes(n) + n->router.unlogged_bytes);
    put_catch_up_bytes(s, out);
    fields_u64(out, "read_index_reads", s->read_index_reads);
    fields_u64(out, "read_index_rounds", s->read_index_rounds);
    fields_u64(out, "read_index_forwarded", s->read_index_forwarded);
    fields_u64(out, "keyspace_hits", s->keys_found);
    fields_u64(out, "keyspace_misses", s->keys_absent);
    fields_u64(out, "expired_keys", s->expired);
    fields_u64(out, "total_error_replies", errors);
    fields_u64(out, "total_net_output_bytes", s->net_out);
    fields_u64(out, "expiry_prefetches", s->expiry_prefetches);
    static const char *const denied[] = {"", "cmd", "db", "key", "channel", "auth"};
    for (int i = DENIED_COMMAND; i <= DENIED_AUTH; i++)
        fields_u64(out, field_name("acl_access_denied_%s", denied[i]).text, s->denied[i]);
    const struct pubsub_bus *bus = n->pubsub.bus;
    fields_u64(out, "pubsub_channels", bus->used[TOPIC_CHANNEL]);
    fields_u64(out, "pubsub_patterns", bus->used[TOPIC_PATTERN]);
    fields_u64(out, "pubsubshard_channels", bus->used[TOPIC_SHARD]);
    fields_u64(out, "pubsub_dropped", bus->dropped);
    fields_u64(out, "evicted_keys", s->evicted);
    fields_u64(out, "evicted_scripts", script_engine_evicted(n->scripts.engine));
    fields_u64(out, "evicted_clients", 0);
    fields_u64(out, "latest_fork_usec", 0);
    fields_u64(out, "total_forks", 0);
    fields_u64(out, "sync_full", 0);
    fields_u64(out, "sync_partial_ok", 0);
    fields_u64(out, "sync_partial_err", 0);
    put_transactions(s, out);
    info_scripts(n, s, out);
    const struct containment *containment = n->config.containment;
    fields_u64(out, "internal_errors", containment ? containment->failures : 0);
    info_overload(n, s, out);
}

static long long staleness_ms(struct group *g)
{
    uint64_t ns = group_staleness(g);
    return ns == UINT64_MAX ? -1 : (long long)(ns / MS);
}

static void info_role(struct node *n, struct fields *out)
{
    struct reported_master master;
    if (!node_reports_replica(n, &master)) return fields_text(out, "role", "master");
    fields_text(out, "role", "slave");
    fields_text(out, "master_host", master.host);
    fields_i64(out, "master_port", master.port);
    fields_text(out, "master_link_status", master.reachable ? "up" : "down");
}

static void info_replication(struct node *n, struct fields *out)
{
    uint32_t leads = 0, here = 0, followers = 0, suspect = 0, without_source = 0;
    struct node_set follower_nodes = {0};
    uint64_t offset = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        here += g->px != NULL;
        leads += g->leading;
        suspect += g->rebuild.suspect != REPLICA_HEALTHY;
        without_source += g->rebuild.suspect && g->rebuild.no_successor;
        offset += g->leading ? paxos_chosen(g->px) : 0;
        for (int m = 0; m < g->config.count && g->leading; m++)
            if (node_is_reachable(n, g->config.member[m].node))
                node_set_add(&follower_nodes, hosts_number(n, g->config.member[m].node));
    }
    node_set_remove(&follower_nodes, hosts_number(n, n->identity.node));
    followers = (uint32_t)node_set_count(follower_nodes);
    info_role(n, out);
    fields_u64(out, "connected_slaves", followers);
    fields_text(out, "master_replid", n->cluster.run_id);
    fields_u64(out, "master_repl_offset", offset);
    fields_u64(out, "local_replicas", here);
    fields_u64(out, "groups_led", leads);
    fields_u64(out, "replication_factor", n->ring.replicas);
    uint32_t follow_epoch = follow_local_epoch(n);
    fields_u64(out, "follow_mode", follow_epoch % 2);
    fields_u64(out, "follow_run", follow_run(follow_epoch));
    fields_u64(out, "replicas_to_rebuild", suspect);
    fields_u64(out, "replicas_without_source", without_source);
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->px && g->shard)
            fields_printf(out, field_name("group%u", g->id).text,
                          "slots=%u-%u,leader=%u,chosen=%llu,flushed=%llu,lag_ms=%lld", g->slot_lo,
                          g->slot_hi - 1, group_leader_node(g),
                          (unsigned long long)paxos_chosen(g->px),
                          (unsigned long long)g->shard->flushed, staleness_ms(g));
    }
}

static void info_cpu(struct node *n, struct fields *out)
{
    struct node_process_usage u = node_process_usage(&n->config.callbacks);
    fields_millionths(out, "used_cpu_sys", u.cpu_system_us);
    fields_millionths(out, "used_cpu_user", u.cpu_user_us);
}

static void info_module_lines(struct node *n, struct fields *out)
{
    struct info_module modules[INFO_MODULES_MAX];
    size_t count = info_modules(modules);
    (void)n;
    for (size_t i = 0; i < count; i++)
        fields_printf(out, "module", "name=%s,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]",
                      modules[i].name, modules[i].version);
}

static void info_cluster(struct node *n, struct fields *out)
{
    uint32_t nodes = 0, groups = 0,
             unreachable = (uint32_t)node_set_count(availability_missing_nodes(n));
    NODE_FOR_EACH (n, i) nodes += node_is_member(n, i);
    for (uint32_t i = 0; i < n->group_count; i++)
        groups += n->group[i]->row.state == RING_GROUP_SERVING;
    fields_u64(out, "cluster_nodes", nodes);
    fields_u64(out, "cluster_groups", groups);
    fields_u64(out, "cluster_map_epoch", n->ring.epoch);
    fields_u64(out, "cluster_nodes_unreachable", unreachable);
    fields_u64(out, "cluster_groups_without_leader", cluster_leaderless_groups(n));
    fields_text(out, "cluster_health", verdict_cluster_state(n));
    fields_u64(out, "probation_seconds", n->cluster.health.probation.left_s);
    fields_u64(out, "election_patience_ms", n->cluster.health.pauses.patience_ms);
}

/* Returns true if this node, or another lane of its host, stores the group's keys. */
static bool host_stores(const struct node *n, const struct group *g)
{
    for (int i = 0; i < g->row.config.count; i++) {
        const struct paxos_member *m = &g->row.config.member[i];
        if (m->role == PAXOS_VOTER && hosts_are_same(n, m->node, n->identity.node)) return true;
    }
    return false;
}

/* Tools that copy a server skip the databases that are absent here. A host that lacks a group
 * cannot know which ones are empty, so it lists them all. */
static void info_keyspace(struct node *n, struct fields *out)
{
    int64_t keys[KEYS_DATABASES] = {0};
    bool is_partial = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct shard *s = n->group[i]->shard;
        for (uint8_t db = 0; s && db < s->key_counts.dbs; db++)
            keys[db] += s->key_counts.db[db].keys;
        is_partial |= n->group[i]->row.state == RING_GROUP_SERVING && !host_stores(n, n->group[i]);
    }
    for (int db = 0; db < KEYS_DATABASES; db++) {
        SCOPED_FIELDS stats = {0};
        if (!keys[db] && !(is_partial && db < (int)node_databases(n))) continue;
        fields_i64(&stats, "keys", keys[db]);
        fields_i64(&stats, "expires",
                   keys[db] ? llrint(expiry_stats_get(n, db).share * (double)keys[db]) : 0);
        fields_i64(&stats, "avg_ttl", keys[db] ? llrint(expiry_stats_get(n, db).ttl_ms) : 0);
        fields_record(out, field_name("db%d", db).text, &stats);
    }
}

/* Reports the database snapshots that this node coordinated, how long the groups that it leads were
 * frozen, and how many replica states it retains for snapshots. */
static void info_snapshots(struct node *n, struct fields *out)
{
    const struct node_stats stats = command_stats_since_reset(n), *s = &stats;
    fields_u64(out, "snapshots_created", s->db_snapshots_created);
    fields_u64(out, "snapshots_aborted", s->db_snapshots_aborted);
    fields_u64(out, "snapshot_freeze_last_us", (s->freeze_last_ns / 1000));
    fields_u64(out, "snapshot_freeze_max_us", (s->freeze_max_ns / 1000));
    fields_u64(out, "snapshot_pins", n->replicas.pin_count);
}

static unsigned long long ppm(uint64_t used, uint64_t limit)
{
    return used >= limit ? 1000000 : (unsigned long long)((double)used / (double)limit * 1e6);
}

/* Reports the counters that can run out (docs/reference/limits.md), each for the group that has
 * used the most. Object ids are known only for the groups that have a replica on this node. */
static void info_limits(struct node *n, struct fields *out)
{
    uint64_t replica_ids = 0, object_ids = 0;
    uint32_t replica_group = 0, object_group = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->row.state != RING_GROUP_SERVING) continue;
        if (g->row.config.next_replica > replica_ids) {
            replica_ids = g->row.config.next_replica;
            replica_group = g->id;
        }
        if (g->shard && g->shard->objid_base + g->shard->applied > object_ids) {
            object_ids = g->shard->objid_base + g->shard->applied;
            object_group = g->id;
        }
    }
    fields_u64(out, "replica_ids_used_ppm", ppm(replica_ids, RING_REPLICA_ID_END));
    fields_u64(out, "replica_ids_group", replica_group);
    fields_u64(out, "object_ids_used_ppm", ppm(object_ids, SHARD_OBJID_POSITION_MAX));
    fields_u64(out, "object_ids_group", object_group);
    fields_u64(out, "user_ids_used_ppm", ppm(n->access.users->last_id, USERS_ID_MAX));
}

static void put_iteration(struct fields *out, const char *name, const struct io_iteration *t)
{
    SCOPED_BUF activity = {0};
    if (t->activity) buf_printf(&activity, "%s", t->activity);
    if (t->activity && t->group != UINT32_MAX) buf_printf(&activity, " (group %u)", t->group);
    fields_u64(out, field_name("eventloop_%s_us", name).text, t->ns / 1000);
    fields_u64(out, field_name("eventloop_%s_cpu_us", name).text, t->cpu_ns / 1000);
    fields_bytes(out, field_name("eventloop_%s_activity", name).text, buf_bytes(&activity));
}

/* Reports long iterations of the event loop. During an iteration, the node responds neither to
 * clients nor to other nodes. */
static void info_event_loop(struct node *n, struct fields *out)
{
    struct io_loop_stats t;
    io_get_loop_stats(n->io, &t);
    if (n->command_stats.baseline) t.stall_count -= n->command_stats.baseline->stalls;
    fields_u64(out, "eventloop_stalls", t.stall_count);
    fields_u64(out, "commands_offloaded", command_stats_since_reset(n).offloaded);
    put_iteration(out, "longest", &t.longest);
    put_iteration(out, "recent_longest", &t.longest_recent);
    fields_u64(out, "eventloop_max_cpu_us", t.max_cpu.cpu_ns / 1000);
    fields_text(out, "eventloop_max_cpu_activity", t.max_cpu.activity ? t.max_cpu.activity : "");
}

/* The sections in which the core has fields. The headings in the catalog determine the order. */
static const struct section {
    const char *title;
    info_section *fn;
    bool on_request; /* as in Redis, the section is left out of the default output */
} sections[] = {
    {"Server", info_server},
    {"Clients", info_clients},
    {"Memory", info_memory},
    {"Persistence", info_persistence},
    {"Stats", info_stats},
    {"Replication", info_replication},
    {"CPU", info_cpu},
    {"Modules", info_module_lines},
    {"Commandstats", command_report_calls, true},
    {"Latencystats", command_report_latencies, true},
    {"Errorstats", command_report_errors},
    {"Eventloop", info_event_loop},
    {"Cluster", info_cluster},
    {"Zones", zone_status_put_info},
    {"Snapshots", info_snapshots},
    {"Limits", info_limits},
    {"Keyspace", info_keyspace},
};

static bool is_requested(const struct cmd_args *a, const char *section, bool by_default)
{
    if (a->count == 1) return by_default;
    for (uint32_t i = 1; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], section) || bytes_equal_nocase(a->v[i], "all") ||
            bytes_equal_nocase(a->v[i], "everything") ||
            (by_default && bytes_equal_nocase(a->v[i], "default")))
            return true;
    return false;
}

/* Returns NULL if only features have fields in the section. */
static const struct section *core_section(const char *title)
{
    for (size_t i = 0; i < COUNT_OF(sections); i++)
        if (strcmp(sections[i].title, title) == 0) return &sections[i];
    return NULL;
}

static void put_feature_fields(struct node *n, const char *title, uint8_t db, struct fields *out)
{
    FEATURE_FOR_EACH (n, f)
        for (const struct feature_info *i = f->info; i && i->section; i++)
            if (i->put && strcmp(i->section, title) == 0) i->put(n, db, out);
}

static bool is_in_mode(const struct port_role *role, const char *title, const char *mode)
{
    if (!role) return true;
    if (strcmp(mode, role->mode) != 0) return strcmp(title, role->own_section) != 0;
    for (const char *const *section = role->info_sections; *section; section++)
        if (strcmp(title, *section) == 0) return true;
    return false;
}

static void put_sections(struct node *n, uint8_t db, const char *mode, const struct cmd_args *a,
                         struct fields *out)
{
    INFO_FIELD_FOR_EACH (f) {
        if (f->type != INFO_SECTION || !is_in_mode(n->hooks.port_role, f->name, mode)) continue;
        const struct section *core = core_section(f->name);
        if (!is_requested(a, f->name, !core || !core->on_request)) continue;
        fields_heading(out, f->name);
        if (core && core->fn == info_server) put_version(mode, out);
        if (core && core->fn == info_cluster)
            fields_i64(out, "cluster_enabled", strcmp(mode, "cluster") == 0);
        /* Monitors take the first match of a name, so used_memory must precede used_memory_rss. */
        bool features_first = core && core->fn == info_memory;
        if (features_first) put_feature_fields(n, f->name, db, out);
        if (core) core->fn(n, out);
        if (!features_first) put_feature_fields(n, f->name, db, out);
    }
}

void info_collect(struct node *n, uint8_t db, bool as_cluster, const struct cmd_args *a,
                  struct fields *out)
{
    put_sections(n, db, as_cluster ? "cluster" : "standalone", a, out);
}

void info_collect_totals(struct node *n, struct fields *out)
{
    struct stats_baseline *baseline = n->command_stats.baseline;
    n->command_stats.baseline = NULL;
    info_collect(n, 0, cluster_mode_enabled(n, NULL), &(struct cmd_args){.count = 1}, out);
    n->command_stats.baseline = baseline;
}

void info_command(struct client *c, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF text = {0};
    SCOPED_FIELDS fields = {0};
    put_sections(c->node, c->db, client_server_mode(c), a, &fields);
    fields_put_text(&fields, &text);
    reply_verbatim(out, buf_bytes(&text));
}
