/* The /metrics page. Most values are parsed from the output of INFO, so the two cannot disagree. A
 * metric has the same name as in the usual Redis exporter, if that exports it. */
#include "node/frontend/frontend.h"
#include "shard/key_layout.h"

#include <stdio.h>

static const struct metric {
    const char *field, *name, *scale;
} metrics[] = {
    {"uptime_in_seconds", "redis_uptime_in_seconds"},
    {"cluster_level", "synod_cluster_level"},
    {"tls_certificate_ends", "synod_certificate_end_timestamp_seconds"},
    {"audit_enabled", "synod_audit_enabled"},
    {"audit_lost_bytes", "synod_audit_lost_bytes_total"},
    {"clock_wrong_ms", "synod_clock_wrong_seconds", "e-3"},
    {"connected_clients", "redis_connected_clients"},
    {"maxclients", "redis_config_maxclients"},
    {"blocked_clients", "redis_blocked_clients"},
    {"used_memory", "redis_memory_used_bytes"},
    {"used_memory_rss", "redis_memory_used_rss_bytes"},
    {"node_memory_budget", "redis_memory_max_bytes"},
    {"log_bytes", "synod_log_bytes_total"},
    {"log_writes", "synod_log_writes_total"},
    {"log_write_us", "synod_log_write_seconds_total", "e-6"},
    {"log_full", "synod_disk_full"},
    {"disk_free_bytes", "synod_disk_free_bytes"},
    {"total_connections_received", "redis_connections_received_total"},
    {"rejected_connections", "redis_rejected_connections_total"},
    {"total_commands_processed", "redis_commands_processed_total"},
    {"total_net_input_bytes", "redis_net_input_bytes_total"},
    {"total_net_output_bytes", "redis_net_output_bytes_total"},
    {"keyspace_hits", "redis_keyspace_hits_total"},
    {"keyspace_misses", "redis_keyspace_misses_total"},
    {"expired_keys", "redis_expired_keys_total"},
    {"evicted_keys", "redis_evicted_keys_total"},
    {"pubsub_channels", "redis_pubsub_channels"},
    {"pubsub_dropped", "synod_pubsub_dropped_total"},
    {"total_error_replies", "synod_error_replies_total"},
    {"commands_forwarded", "synod_commands_forwarded_total"},
    {"leaderships_begun", "synod_leaderships_begun_total"},
    {"internal_errors", "synod_internal_errors_total"},
    {"replies_unknown", "synod_replies_unknown_total"},
    {"refused_memory", "synod_refused_memory_total"},
    {"acl_access_denied_auth", "redis_acl_access_denied_auth_total"},
    {"acl_access_denied_cmd", "redis_acl_access_denied_cmd_total"},
    {"acl_access_denied_key", "redis_acl_access_denied_key_total"},
    {"transactions_over_groups", "synod_transactions_total"},
    {"transactions_aborted", "synod_transactions_aborted_total"},
    {"transactions_stalled", "synod_transactions_stalled_total"},
    {"transactions_readers_aborted", "synod_transactions_readers_aborted_total"},
    {"lock_conflicts", "synod_lock_conflicts_total"},
    {"transaction_queue_length", "synod_transaction_queue_length"},
    {"transactions_queued", "synod_transactions_queued_total"},
    {"refused_overload", "synod_refused_overload_total"},
    {"refused_locked", "synod_refused_locked_total"},
    {"refused_no_leader", "synod_refused_no_leader_total"},
    {"refused_timeout", "synod_refused_timeout_total"},
    {"groups_here", "synod_replicas"},
    {"replicas_to_rebuild", "synod_replicas_to_rebuild"},
    {"replica_ids_used_ppm", "synod_replica_ids_used_ratio", "e-6"},
    {"object_ids_used_ppm", "synod_object_ids_used_ratio", "e-6"},
    {"user_ids_used_ppm", "synod_user_ids_used_ratio", "e-6"},
    {"groups_led", "synod_groups_led"},
    {"used_cpu_sys", "redis_cpu_sys_seconds_total"},
    {"used_cpu_user", "redis_cpu_user_seconds_total"},
    {"turns_over_10ms", "synod_long_turns_total"},
    {"cluster_nodes", "synod_nodes"},
    {"cluster_nodes_silent", "synod_nodes_silent"},
    {"cluster_groups", "synod_groups"},
    {"cluster_groups_without_leader", "synod_groups_without_leader"},
    {"job_tasks_running", "synod_job_tasks_running"},
};

static void put_field(const struct metric *m, const char *info, struct buf *out)
{
    char text[64];
    int size = snprintf(text, sizeof text, "\n%s:", m->field);
    const char *at = strstr(info, text);
    if (!at) return;
    snprintf(text, sizeof text, "INFO field %s.", m->field);
    metrics_head(out, m->name, strstr(m->name, "_total") ? "counter" : "gauge", text);
    buf_printf(out, "%s %.*s%s\n", m->name, (int)strcspn(at + size, "\r"), at + size,
               m->scale ? m->scale : "");
}

/* Covers only the groups that this node leads, so that a sum over all nodes counts each group
 * once. */
static void put_groups(struct node *n, struct buf *out)
{
    long long keys[KEYS_DATABASES] = {0};
    metrics_head(out, "synod_group_commands_total", "counter",
                 "Commands evaluated by each group that this node leads.");
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->leading) continue;
        for (uint8_t db = 0; db < g->shard->key_counts.dbs; db++)
            keys[db] += g->shard->key_counts.db[db].keys;
        buf_printf(out, "synod_group_commands_total{group=\"%u\",slots=\"%u-%u\"} %llu\n", i,
                   g->slot_lo, g->slot_hi - 1, (unsigned long long)g->load);
    }
    metrics_head(out, "redis_db_keys", "gauge", "Keys in the groups that this node leads.");
    for (int db = 0; db < KEYS_DATABASES; db++)
        if (!db || keys[db]) buf_printf(out, "redis_db_keys{db=\"db%d\"} %lld\n", db, keys[db]);
    metrics_head(out, "redis_db_keys_expiring", "gauge",
                 "Keys with an expiry in the groups that this node leads, estimated by sampling.");
    for (int db = 0; db < KEYS_DATABASES; db++)
        if (!db || keys[db])
            buf_printf(out, "redis_db_keys_expiring{db=\"db%d\"} %.0f\n", db,
                       keys[db] ? expiry_stats_get(n, db)->share * (double)keys[db] : 0);
}

void metrics_put(struct node *n, struct buf *out)
{
    struct buf info = {0};
    info_put(n, &(struct cmd_args){.count = 1}, &info);
    buf_u8(&info, 0);
    metrics_head(out, "redis_up", "gauge",
                 "1 if the node has joined its cluster and takes part in it, otherwise 0.");
    buf_printf(out, "redis_up %d\n", n->active);
    for (size_t i = 0; i < sizeof metrics / sizeof *metrics; i++)
        put_field(&metrics[i], (const char *)info.data, out);
    buf_deinit(&info);
    put_groups(n, out);
    command_stats_put_metrics(n, out);
}
