/* The INFO command. It has the sections and fields that Redis tools read. A field either has a true
 * value or is omitted. */
#include "node/cluster/zones.h"
#include "node/core/hosts.h"
#include "node/core/feature.h"
#include "node/frontend/report/encryption_status.h"
#include "node/frontend/frontend.h"
#include "node/core/settings.h"
#include "node/replica/replica.h"
#include "base/array.h"
#include "base/assert.h"
#include "node/frontend/report/info_fields.h"
#include "node/frontend/report/verdict.h"
#include "node/frontend/report/zone_status.h"
#include "node/frontend/server_commands.h"
#include "redis/command/contain.h"
#include "shard/key_layout.h"
#include "node/replica/receipts.h"

#include <stdio.h>

typedef void info_section(struct node *n, struct buf *out);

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
static void put_version(const char *mode, struct buf *out)
{
    buf_printf(out,
               "redis_version:" REDIS_VERSION "\r\nsynod_version:" SYNOD_VERSION
               "\r\nredis_mode:%s\r\nos:Linux\r\narch_bits:64\r\n",
               mode);
}

static void info_server(struct node *n, struct buf *out)
{
    const struct node_io_threads *threads = &n->frontend.host_info.io_threads;
    uint64_t up = (n->now - n->lifecycle.started_at) / (1000 * MS);
    buf_printf(out,
               "multiplexing_api:%s\r\nprocess_id:%ld\r\nrun_id:%s\r\ntcp_port:%s\r\n"
               "server_time_usec:%lld\r\n",
               n->config.backend_name ? n->config.backend_name : "?",
               (long)node_process_usage(&n->config.callbacks).pid, n->cluster.run_id,
               port_of(hosts_address(n, n->identity.node).text), (long long)n->wall_ms * 1000);
    buf_printf(out,
               "uptime_in_seconds:%llu\r\nuptime_in_days:%llu\r\nhz:100\r\nnode_id:%u\r\n"
               "cluster_id:%016llx\r\n",
               (unsigned long long)up, (unsigned long long)up / 86400, n->identity.node,
               (unsigned long long)n->identity.cluster);
    buf_printf(out, "availability_zone:%s\r\n", node_availability_zone(n, n->identity.node));
    buf_printf(out, "lanes:%u\r\nlanes_up:1\r\n",
               n->config.lanes.count ? n->config.lanes.count : 1);
    buf_printf(out, "cluster_version:%u\r\ncluster_version_max:%u\r\n", node_cluster_version(n),
               node_cluster_version_max(n));
    if (n->frontend.host_info.certificate_expiry_s)
        buf_printf(out, "tls_certificate_expiry:%lld\r\n",
                   (long long)n->frontend.host_info.certificate_expiry_s);
    buf_printf(out, "audit_enabled:%d\r\naudit_lost_bytes:%llu\r\n",
               n->config.callbacks.audit != NULL,
               (unsigned long long)n->frontend.host_info.audit_lost_bytes);
    buf_printf(out, "io_threads:%u\r\nio_threads_active:%d\r\nio_threaded_clients:%llu\r\n",
               threads->count, threads->active, (unsigned long long)threads->clients);
    buf_printf(out, "io_threaded_reads_processed:%llu\r\nio_threaded_writes_processed:%llu\r\n",
               (unsigned long long)threads->reads, (unsigned long long)threads->writes);
    buf_printf(out, "clock_offset_ms:%lld\r\n", (long long)node_clock_offset_ms(n));
    buf_printf(out, "data_time_ahead_ms:%lld\r\n", (long long)data_time_ahead_ms(n));
}

static void info_clients(struct node *n, struct buf *out)
{
    buf_printf(out, "connected_clients:%u\r\nmaxclients:%u\r\nblocked_clients:%u\r\n",
               n->clients.count, setting_clients_max(n),
               n->clients.postponed_count + n->clients.blocked_count);
    uint32_t subscribed = 0, watching = 0;
    LIST_FOR_EACH (const struct client, c, &n->clients.all, link) {
        subscribed += c->subscriber != NULL;
        watching += c->watch_count > 0;
    }
    buf_printf(out, "pubsub_clients:%u\r\nwatching_clients:%u\r\n", subscribed, watching);
    const struct tracking *t = n->frontend.tracking;
    buf_printf(out,
               "tracking_clients:%zu\r\ntracking_total_keys:%zu\r\ntracking_total_items:%llu\r\n"
               "tracking_total_prefixes:%llu\r\n",
               t->trackers.count, t->keys.count, (unsigned long long)t->items,
               (unsigned long long)t->prefixes);
}

uint64_t info_memory_bytes(struct node *n)
{
    return n->config.callbacks.resident_bytes
               ? n->config.callbacks.resident_bytes(n->config.callbacks.ctx, UINT64_MAX)
               : 0;
}

static void info_memory(struct node *n, struct buf *out)
{
    size_t memtable_bytes = 0;
    uint64_t memory = info_memory_bytes(n);
    uint64_t peak = node_process_usage(&n->config.callbacks).resident_bytes_max;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->shard) memtable_bytes += layers_memory(n->group[i]->shard->layers);
    buf_printf(out,
               "used_memory_rss:%llu\r\n"
               "used_memory_peak:%llu\r\nnode_memory_budget:%llu\r\nmemtable_bytes:%zu\r\n"
               "memtable_limit_bytes:%zu\r\n",
               (unsigned long long)memory, (unsigned long long)peak,
               (unsigned long long)n->config.budget_bytes, memtable_bytes,
               n->config.memtable_bytes);
    struct value_cache_stats cache;
    value_cache_stats(n->cache, &cache);
    buf_printf(out,
               "value_cache_bytes:%llu\r\nvalue_cache_limit_bytes:%llu\r\n"
               "value_cache_hits:%llu\r\nvalue_cache_misses:%llu\r\n",
               (unsigned long long)cache.bytes, (unsigned long long)cache.bytes_max,
               (unsigned long long)cache.hits, (unsigned long long)cache.misses);
    buf_printf(out, "used_memory_rss_human:%.2fM\r\nused_memory_peak_human:%.2fM\r\n",
               (double)memory / 1048576.0, (double)peak / 1048576.0);
    buf_printf(out, "used_memory_peak_perc:%.2f%%\r\n",
               memory < peak ? 100.0 * (double)memory / (double)peak : 100.0);
    buf_printf(out,
               "used_memory_vm_eval:%zu\r\nnumber_of_cached_scripts:%u\r\n"
               "number_of_functions:%u\r\n",
               script_engine_memory(n->scripts.engine), script_engine_count(n->scripts.engine),
               n->scripts.names);
    buf_printf(out, "used_memory_lua:%zu\r\n", script_engine_memory(n->scripts.engine));
    buf_printf(out, "mem_allocator:jemalloc\r\n");
}

static void info_persistence(struct node *n, struct buf *out)
{
    struct wal_stats s;
    wal_stats(n->wal, &s);
    buf_printf(out,
               "loading:%d\r\naof_enabled:1\r\nrdb_changes_since_last_save:0\r\n"
               "rdb_bgsave_in_progress:0\r\naof_last_write_status:ok\r\n",
               !n->lifecycle.active); /* ioredis waits until `loading` is 0 */
    buf_printf(out,
               "wal_records:%llu\r\nwal_bytes:%llu\r\nwal_writes:%llu\r\nwal_segments:%llu\r\n"
               "wal_segment_bytes:%llu\r\nwal_segments_recycled:%llu\r\n",
               (unsigned long long)s.records, (unsigned long long)s.bytes,
               (unsigned long long)s.writes, (unsigned long long)s.segments,
               (unsigned long long)s.segment_bytes, (unsigned long long)s.recycled);
    buf_printf(out,
               "wal_write_us_avg:%llu\r\nwal_write_us_max:%llu\r\ndisk_full:%d\r\n"
               "wal_reserve_bytes:%llu\r\n",
               (unsigned long long)(s.writes ? s.write_ns_total / s.writes / 1000 : 0),
               (unsigned long long)s.write_ns_max / 1000, n->wal_status.full,
               (unsigned long long)s.reserve_bytes);
    buf_printf(out, "wal_write_us:%llu\r\ndisk_free_bytes:%lld\r\n",
               (unsigned long long)s.write_ns_total / 1000, (long long)io_disk_free_bytes(n->io));
    buf_printf(out, "wal_retained_bytes:%llu\r\nabsence_limit_ms:%llu\r\n",
               (unsigned long long)s.retained_bytes,
               (unsigned long long)retention_absence_limit_ms(n));
    encryption_put_info(n, out);
    if (n->config.engine) n->config.engine->ops->stats(n->config.engine, out);
}

static void info_commandstats(struct node *n, struct buf *out)
{
    command_stats_put_commands(n, out);
}

static void info_latencystats(struct node *n, struct buf *out)
{
    command_stats_put_latencies(n, out);
}

static void info_errorstats(struct node *n, struct buf *out)
{
    command_stats_put_errors(n, out);
}

static void info_overload(const struct node *n, const struct node_stats *s, struct buf *out)
{
    const struct {
        const char *name;
        uint64_t value;
    } fields[] = {{"lock_conflicts", s->lock_conflicts},
                  {"transaction_queue_length", n->coordinator.txn_queue.waiting},
                  {"transactions_queued", n->coordinator.txn_queue.arrivals},
                  {"transaction_batches", n->coordinator.batches.committed},
                  {"transaction_batch_members", n->coordinator.batches.members},
                  {"transaction_batches_dissolved", n->coordinator.batches.dissolved},
                  {"refused_overload", s->refused_overload},
                  {"refused_locked", s->refused_locked},
                  {"refused_no_leader", s->refused_no_leader},
                  {"refused_timeout", s->refused_timeout}};
    for (size_t i = 0; i < COUNT_OF(fields); i++)
        buf_printf(out, "%s:%llu\r\n", fields[i].name, (unsigned long long)fields[i].value);
}

static void info_scripts(const struct node *n, const struct node_stats *s, struct buf *out)
{
    buf_printf(out,
               "scripts_running:%u\r\nscripts_paused:%llu\r\nscript_waits:%llu\r\n"
               "script_yields:%llu\r\nscripts_killed:%llu\r\n",
               n->coordinator.scripts.running, (unsigned long long)s->scripts_paused,
               (unsigned long long)s->script_waits, (unsigned long long)s->script_yields,
               (unsigned long long)s->scripts_killed);
}

static void put_catch_up_bytes(const struct node_stats *s, struct buf *out)
{
    buf_printf(out, "catchup_log_bytes:%llu\r\ncatchup_snapshot_bytes:%llu\r\n",
               (unsigned long long)s->catch_up_log_bytes,
               (unsigned long long)s->catch_up_snapshot_bytes);
}

static void put_transactions(const struct node_stats *s, struct buf *out)
{
    buf_printf(out,
               "transactions_committed:%llu\r\ntransactions_retried:%llu\r\n"
               "transactions_aborted:%llu\r\n",
               (unsigned long long)s->txn_committed, (unsigned long long)s->txn_retried,
               (unsigned long long)s->txn_aborted);
    buf_printf(out, "transactions_stalled:%llu\r\ntransactions_readers_aborted:%llu\r\n",
               (unsigned long long)s->txn_stalled, (unsigned long long)s->txn_readers_aborted);
}

static void info_stats(struct node *n, struct buf *out)
{
    const struct node_stats stats = command_stats_since_reset(n), *s = &stats;
    const struct stats_baseline *baseline = n->command_stats.baseline;
    uint64_t errors = n->command_stats.errors - (baseline ? baseline->errors : 0);
    buf_printf(out,
               "total_connections_received:%llu\r\ntotal_commands_processed:%llu\r\n"
               "instantaneous_ops_per_sec:%llu\r\ntotal_net_input_bytes:%llu\r\n",
               (unsigned long long)s->connections, (unsigned long long)s->commands,
               (unsigned long long)n->loop.ops_per_s, (unsigned long long)s->net_in);
    buf_printf(out,
               "rejected_connections:%llu\r\nslow_clients_closed:%llu\r\n"
               "commands_evaluated:%llu\r\ncommands_forwarded:%llu\r\n"
               "commands_from_peers:%llu\r\nread_cache_misses:%llu\r\n",
               (unsigned long long)s->rejected, (unsigned long long)s->slow_clients_closed,
               (unsigned long long)s->evaluated, (unsigned long long)s->forwarded,
               (unsigned long long)s->forwarded_in, (unsigned long long)s->misses);
    buf_printf(out,
               "entries_chosen:%llu\r\nproposed_bytes:%llu\r\nread_rounds_lease:%llu\r\n"
               "read_rounds_quorum:%llu\r\nelections_won:%llu\r\n",
               (unsigned long long)s->entries, (unsigned long long)s->effects_bytes,
               (unsigned long long)s->reads_lease, (unsigned long long)s->reads_quorum,
               (unsigned long long)s->elections);
    buf_printf(out,
               "replies_not_executed:%llu\r\nreplies_outcome_unknown:%llu\r\n"
               "refused_disk_full:%llu\r\nbad_frames:%llu\r\ncatchup_reads:%llu\r\n"
               "snapshots_sent:%llu\r\nsnapshots_received:%llu\r\nfollower_reads:%llu\r\n"
               "refused_memory:%llu\r\n",
               (unsigned long long)s->not_done, (unsigned long long)s->unknown,
               (unsigned long long)s->refused_full, (unsigned long long)s->bad_frames,
               (unsigned long long)s->learned, (unsigned long long)s->snapshots_sent,
               (unsigned long long)s->snapshots_received, (unsigned long long)s->follower_reads,
               (unsigned long long)s->refused_memory);
    buf_printf(out, "replies_recovered:%llu\r\nwrites_resent:%llu\r\nreceipt_bytes:%zu\r\n",
               (unsigned long long)s->replies_recovered, (unsigned long long)s->writes_resent,
               receipts_bytes(n) + n->router.unlogged_bytes);
    put_catch_up_bytes(s, out);
    buf_printf(out,
               "read_index_reads:%llu\r\nread_index_rounds:%llu\r\nread_index_forwarded:%llu\r\n",
               (unsigned long long)s->read_index_reads, (unsigned long long)s->read_index_rounds,
               (unsigned long long)s->read_index_forwarded);
    buf_printf(out,
               "keyspace_hits:%llu\r\nkeyspace_misses:%llu\r\nexpired_keys:%llu\r\n"
               "total_error_replies:%llu\r\ntotal_net_output_bytes:%llu\r\n",
               (unsigned long long)s->keys_found, (unsigned long long)s->keys_absent,
               (unsigned long long)s->expired, (unsigned long long)errors,
               (unsigned long long)s->net_out);
    buf_printf(out, "expiry_prefetches:%llu\r\n", (unsigned long long)s->expiry_prefetches);
    static const char *const denied[] = {"", "cmd", "db", "key", "channel", "auth"};
    for (int i = DENIED_COMMAND; i <= DENIED_AUTH; i++)
        buf_printf(out, "acl_access_denied_%s:%llu\r\n", denied[i],
                   (unsigned long long)s->denied[i]);
    const struct pubsub_bus *bus = n->pubsub.bus;
    buf_printf(out,
               "pubsub_channels:%u\r\npubsub_patterns:%u\r\npubsubshard_channels:%u\r\n"
               "pubsub_dropped:%llu\r\n",
               bus->used[TOPIC_CHANNEL], bus->used[TOPIC_PATTERN], bus->used[TOPIC_SHARD],
               (unsigned long long)bus->dropped);
    buf_printf(out, "evicted_keys:%llu\r\nevicted_scripts:%llu\r\n", (unsigned long long)s->evicted,
               (unsigned long long)script_engine_evicted(n->scripts.engine));
    buf_append_bytes(out, BYTES("evicted_clients:0\r\nlatest_fork_usec:0\r\ntotal_forks:0\r\n"
                                "sync_full:0\r\nsync_partial_ok:0\r\nsync_partial_err:0\r\n"));
    put_transactions(s, out);
    info_scripts(n, s, out);
    const struct containment *containment = n->config.containment;
    buf_printf(out, "internal_errors:%llu\r\n",
               containment ? (unsigned long long)containment->failures : 0);
    info_overload(n, s, out);
}

static long long staleness_ms(struct group *g)
{
    uint64_t ns = group_staleness(g);
    return ns == UINT64_MAX ? -1 : (long long)(ns / MS);
}

bool info_reports_replica(struct node *n, struct reported_master *out)
{
    FEATURE_FOR_EACH (n, f)
        if (f->reports_replica && f->reports_replica(n, out)) return true;
    return false;
}

static void info_role(struct node *n, struct buf *out)
{
    struct reported_master master;
    if (!info_reports_replica(n, &master)) return buf_printf(out, "role:master\r\n");
    buf_printf(out, "role:slave\r\nmaster_host:%s\r\nmaster_port:%d\r\nmaster_link_status:%s\r\n",
               master.host, master.port, master.reachable ? "up" : "down");
}

static void info_replication(struct node *n, struct buf *out)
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
    buf_printf(out,
               "connected_slaves:%u\r\nmaster_replid:%s\r\n"
               "master_repl_offset:%llu\r\nlocal_replicas:%u\r\ngroups_led:%u\r\n"
               "replication_factor:%u\r\n",
               followers, n->cluster.run_id, (unsigned long long)offset, here, leads,
               n->ring.replicas);
    uint32_t follow_epoch = follow_local_epoch(n);
    buf_printf(out, "follow_mode:%u\r\nfollow_run:%u\r\n", follow_epoch % 2,
               follow_run(follow_epoch));
    buf_printf(out, "replicas_to_rebuild:%u\r\nreplicas_without_source:%u\r\n", suspect,
               without_source);
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->px && g->shard)
            buf_printf(out,
                       "group%u:slots=%u-%u,leader=%u,chosen=%llu,flushed=%llu,lag_ms=%lld\r\n",
                       g->id, g->slot_lo, g->slot_hi - 1, group_leader_node(g),
                       (unsigned long long)paxos_chosen(g->px),
                       (unsigned long long)g->shard->flushed, staleness_ms(g));
    }
}

static void info_cpu(struct node *n, struct buf *out)
{
    struct node_process_usage u = node_process_usage(&n->config.callbacks);
    buf_printf(out, "used_cpu_sys:%.6f\r\nused_cpu_user:%.6f\r\n", (double)u.cpu_system_us / 1e6,
               (double)u.cpu_user_us / 1e6);
}

/* Clients test for these modules before they use JSON or search. The versions are those of Redis
 * Stack 7.4, which matches REDIS_VERSION. */
const struct info_module *info_modules(size_t *count)
{
    static const struct info_module modules[] = {{"ReJSON", 20809}, {"search", 21020}};
    *count = COUNT_OF(modules);
    return modules;
}

static void info_module_lines(struct node *n, struct buf *out)
{
    size_t count;
    (void)n;
    const struct info_module *modules = info_modules(&count);
    for (size_t i = 0; i < count; i++)
        buf_printf(out, "module:name=%s,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]\r\n",
                   modules[i].name, modules[i].version);
}

static void info_cluster(struct node *n, struct buf *out)
{
    uint32_t nodes = 0, groups = 0,
             unreachable = (uint32_t)node_set_count(availability_missing_nodes(n));
    NODE_FOR_EACH (n, i) nodes += node_is_member(n, i);
    for (uint32_t i = 0; i < n->group_count; i++)
        groups += n->group[i]->row.state == RING_GROUP_SERVING;
    buf_printf(out,
               "cluster_nodes:%u\r\ncluster_groups:%u\r\n"
               "cluster_map_epoch:%llu\r\n",
               nodes, groups, (unsigned long long)n->ring.epoch);
    buf_printf(out, "cluster_nodes_unreachable:%u\r\ncluster_groups_without_leader:%u\r\n",
               unreachable, cluster_leaderless_groups(n));
    buf_printf(out, "cluster_health:%s\r\n", verdict_cluster_state(n));
    buf_printf(out, "probation_seconds:%u\r\nelection_patience_ms:%u\r\n",
               n->cluster.health.probation.left_s, n->cluster.health.pauses.patience_ms);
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
static void info_keyspace(struct node *n, struct buf *out)
{
    int64_t keys[KEYS_DATABASES] = {0};
    bool is_partial = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct shard *s = n->group[i]->shard;
        for (uint8_t db = 0; s && db < s->key_counts.dbs; db++)
            keys[db] += s->key_counts.db[db].keys;
        is_partial |= n->group[i]->row.state == RING_GROUP_SERVING && !host_stores(n, n->group[i]);
    }
    for (int db = 0; db < KEYS_DATABASES; db++)
        if (keys[db])
            buf_printf(out, "db%d:keys=%lld,expires=%.0f,avg_ttl=%.0f\r\n", db, (long long)keys[db],
                       expiry_stats_get(n, db).share * (double)keys[db],
                       expiry_stats_get(n, db).ttl_ms);
        else if (is_partial && db < (int)node_databases(n))
            buf_printf(out, "db%d:keys=0,expires=0,avg_ttl=0\r\n", db);
}

/* Reports the database snapshots that this node coordinated, how long the groups that it leads were
 * frozen, and how many replica states it retains for snapshots. */
static void info_snapshots(struct node *n, struct buf *out)
{
    const struct node_stats stats = command_stats_since_reset(n), *s = &stats;
    buf_printf(out,
               "snapshots_created:%llu\r\nsnapshots_aborted:%llu\r\n"
               "snapshot_freeze_last_us:%llu\r\nsnapshot_freeze_max_us:%llu\r\n"
               "snapshot_pins:%u\r\n",
               (unsigned long long)s->db_snapshots_created,
               (unsigned long long)s->db_snapshots_aborted,
               (unsigned long long)(s->freeze_last_ns / 1000),
               (unsigned long long)(s->freeze_max_ns / 1000), n->replicas.pin_count);
}

static unsigned long long ppm(uint64_t used, uint64_t limit)
{
    return used >= limit ? 1000000 : (unsigned long long)((double)used / (double)limit * 1e6);
}

/* Reports the counters that can run out (docs/reference/limits.md), each for the group that has
 * used the most. Object ids are known only for the groups that have a replica on this node. */
static void info_limits(struct node *n, struct buf *out)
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
    buf_printf(out, "replica_ids_used_ppm:%llu\r\nreplica_ids_group:%u\r\n",
               ppm(replica_ids, RING_REPLICA_ID_END), replica_group);
    buf_printf(out, "object_ids_used_ppm:%llu\r\nobject_ids_group:%u\r\n",
               ppm(object_ids, SHARD_OBJID_POSITION_MAX), object_group);
    buf_printf(out, "user_ids_used_ppm:%llu\r\n", ppm(n->access.users->last_id, USERS_ID_MAX));
}

static void put_iteration(struct buf *out, const char *name, const struct io_iteration *t)
{
    buf_printf(out, "eventloop_%s_us:%llu\r\neventloop_%s_cpu_us:%llu\r\neventloop_%s_activity:%s",
               name, (unsigned long long)t->ns / 1000, name, (unsigned long long)t->cpu_ns / 1000,
               name, t->activity ? t->activity : "");
    if (t->activity && t->group != UINT32_MAX) buf_printf(out, " (group %u)", t->group);
    buf_append_bytes(out, BYTES("\r\n"));
}

/* Reports long iterations of the event loop. During an iteration, the node responds neither to
 * clients nor to other nodes. */
static void info_event_loop(struct node *n, struct buf *out)
{
    struct io_loop_stats t;
    io_get_loop_stats(n->io, &t);
    if (n->command_stats.baseline) t.stall_count -= n->command_stats.baseline->stalls;
    buf_printf(out, "eventloop_stalls:%llu\r\ncommands_offloaded:%llu\r\n",
               (unsigned long long)t.stall_count,
               (unsigned long long)command_stats_since_reset(n).offloaded);
    put_iteration(out, "longest", &t.longest);
    put_iteration(out, "recent_longest", &t.longest_recent);
    buf_printf(out, "eventloop_max_cpu_us:%llu\r\neventloop_max_cpu_activity:%s\r\n",
               (unsigned long long)t.max_cpu.cpu_ns / 1000,
               t.max_cpu.activity ? t.max_cpu.activity : "");
}

/* The sections in which the core has fields. The headings in info_fields[] determine the order. */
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
    {"Commandstats", info_commandstats, true},
    {"Latencystats", info_latencystats, true},
    {"Errorstats", info_errorstats},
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

static void put_feature_fields(struct node *n, const char *title, uint8_t db, struct buf *text)
{
    FEATURE_FOR_EACH (n, f)
        for (const struct feature_info *i = f->info; i && i->section; i++)
            if (strcmp(i->section, title) == 0) i->put(n, db, text);
}

/* Tools take a server for a sentinel if it has the section Sentinel, and for a data server if it
 * has a role. */
static bool is_in_mode(const char *title, const char *mode)
{
    bool sentinel = strcmp(mode, "sentinel") == 0;
    if (strcmp(title, "Sentinel") == 0) return sentinel;
    return !sentinel || !strcmp(title, "Server") || !strcmp(title, "Clients") ||
           !strcmp(title, "Stats") || !strcmp(title, "CPU");
}

static void put_sections(struct node *n, uint8_t db, const char *mode, const struct cmd_args *a,
                         struct buf *text)
{
    for (const struct info_field *f = info_fields; f->type != INFO_END; f++) {
        if (f->type != INFO_SECTION || !is_in_mode(f->name, mode)) continue;
        const struct section *core = core_section(f->name);
        if (!is_requested(a, f->name, !core || !core->on_request)) continue;
        buf_printf(text, "%s# %s\r\n", text->size ? "\r\n" : "", f->name);
        if (core && core->fn == info_server) put_version(mode, text);
        if (core && core->fn == info_cluster)
            buf_printf(text, "cluster_enabled:%d\r\n", strcmp(mode, "cluster") == 0);
        /* Monitors take the first match of a name, so used_memory must precede used_memory_rss. */
        bool features_first = core && core->fn == info_memory;
        if (features_first) put_feature_fields(n, f->name, db, text);
        if (core) core->fn(n, text);
        if (!features_first) put_feature_fields(n, f->name, db, text);
    }
}

void info_put(struct node *n, uint8_t db, bool as_cluster, const struct cmd_args *a,
              struct buf *text)
{
    put_sections(n, db, as_cluster ? "cluster" : "standalone", a, text);
}

void info_put_totals(struct node *n, struct buf *text)
{
    struct stats_baseline *baseline = n->command_stats.baseline;
    n->command_stats.baseline = NULL;
    info_put(n, 0, cluster_mode_enabled(n, NULL), &(struct cmd_args){.count = 1}, text);
    n->command_stats.baseline = baseline;
}

void info_command(struct client *c, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF text = {0};
    put_sections(c->node, c->db, client_server_mode(c), a, &text);
    reply_verbatim(out, buf_bytes(&text));
}
