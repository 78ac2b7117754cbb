/* Measures and encodes the samples of the history (history.h). All numbers are varints:
 *
 *   sample = conditions | 4 node ids | count | value... | count | (error code | errors)...
 *   event  = kind (blob) | text (blob) */
#include "ext/history/history.h"
#include "node/cluster/cluster.h"
#include "node/report/doctor/doctor.h"
#include "node/report/report.h"

#define SLOW_SYNC_US   250000 /* slow even if the other nodes are no faster */
#define VALUE_MAX      (1ull << 52)
#define TEXT_BYTES_MAX 400

const struct history_column_info history_columns[HISTORY_COLUMNS] = {
    [HISTORY_COMMANDS] = {"commands", HISTORY_SUM},
    [HISTORY_CPU_US] = {"cpu_us", HISTORY_SUM},
    [HISTORY_CLIENT_IN_BYTES] = {"client_in_bytes", HISTORY_SUM},
    [HISTORY_CLIENT_OUT_BYTES] = {"client_out_bytes", HISTORY_SUM},
    [HISTORY_PEER_IN_BYTES] = {"peer_in_bytes", HISTORY_SUM},
    [HISTORY_PEER_OUT_BYTES] = {"peer_out_bytes", HISTORY_SUM},
    [HISTORY_WAL_WRITTEN_BYTES] = {"wal_written_bytes", HISTORY_SUM},
    [HISTORY_SYNCS] = {"syncs", HISTORY_SUM},
    [HISTORY_SYNC_US] = {"sync_us", HISTORY_SUM},
    [HISTORY_LATENCY_P50_US] = {"latency_p50_us", HISTORY_HIGHEST},
    [HISTORY_LATENCY_P99_US] = {"latency_p99_us", HISTORY_HIGHEST},
    [HISTORY_SYNC_P99_US] = {"sync_p99_us", HISTORY_HIGHEST},
    [HISTORY_MEMORY_BYTES] = {"memory_bytes", HISTORY_HIGHEST},
    [HISTORY_DISK_USED_BYTES] = {"disk_used_bytes", HISTORY_HIGHEST},
    [HISTORY_DISK_FREE_BYTES] = {"disk_free_bytes", HISTORY_LOWEST},
    [HISTORY_CLIENTS] = {"clients", HISTORY_HIGHEST},
    [HISTORY_GROUPS_LED] = {"groups_led", HISTORY_HIGHEST},
    [HISTORY_GROUPS_WITHOUT_LEADER] = {"groups_without_leader", HISTORY_HIGHEST},
    [HISTORY_NODES_UNREACHABLE] = {"nodes_unreachable", HISTORY_HIGHEST},
};

/* ---- measuring ---- */

struct history_state history_state_now(struct node *n)
{
    const struct health *health = &n->cluster.health;
    struct history_state s = {0};
    if (n->wal_status.full) s.conditions |= 1u << HISTORY_DISK_FULL;
    if ((health->slow_wal.unhealthy && health->slow_wal.failing) ||
        health->write_us >= SLOW_SYNC_US) {
        s.conditions |= 1u << HISTORY_SLOW_DISK;
        s.slow_sync_us = health->write_us;
    }
    if (!n->lifecycle.active) return s;
    struct node_set missing = availability_missing_nodes(n);
    NODE_FOR_EACH (n, id) {
        if (!node_set_has(missing, id)) continue;
        if (s.lost_count < HISTORY_LOST_IDS) s.lost[s.lost_count] = id;
        s.lost_count++;
    }
    s.leaderless = cluster_leaderless_groups(n);
    if (s.leaderless || s.lost_count)
        s.conditions |= 1u << (s.leaderless ? HISTORY_OUTAGE : HISTORY_UNREACHABLE);
    return s;
}

static void read_errors(const struct command_stats *stats, uint64_t errors[ERROR_CODES])
{
    errors[0] = stats->errors;
    for (int i = 0; i < COMMAND_STATS_ERRORS_MAX; i++) {
        int code = error_code_index(stats->error[i].name);
        if (!code) continue;
        errors[code] = stats->error[i].count;
        errors[0] -= stats->error[i].count;
    }
}

void history_read(struct node *n, struct history_reading *out)
{
    struct node_process_usage usage = node_process_usage(&n->config.callbacks);
    struct command_load load = command_stats_load(n);
    struct wire_report report;
    struct wal_stats wal;
    status_report(n, &report);
    wal_stats(n->wal, &wal);
    *out = (struct history_reading){{
        [HISTORY_COMMANDS] = load.commands,
        [HISTORY_CPU_US] = usage.cpu_user_us + usage.cpu_system_us,
        [HISTORY_CLIENT_IN_BYTES] = n->stats.net_in,
        [HISTORY_CLIENT_OUT_BYTES] = n->stats.net_out,
        [HISTORY_PEER_IN_BYTES] = n->stats.peer_in,
        [HISTORY_PEER_OUT_BYTES] = n->stats.peer_out,
        [HISTORY_WAL_WRITTEN_BYTES] = wal.bytes,
        [HISTORY_SYNCS] = wal.writes,
        [HISTORY_SYNC_US] = wal.write_ns_total / 1000,
        [HISTORY_MEMORY_BYTES] = report.memory_bytes,
        [HISTORY_DISK_USED_BYTES] = report.disk_bytes + report.wal_bytes,
        [HISTORY_DISK_FREE_BYTES] = report.disk_free_bytes > INT64_MAX ? 0 : report.disk_free_bytes,
        [HISTORY_CLIENTS] = n->clients.count,
    }};
    for (uint32_t i = 0; i < n->group_count; i++)
        out->value[HISTORY_GROUPS_LED] += n->group[i]->leading;
    read_errors(&n->command_stats, out->errors);
    memcpy(out->latency, load.bucket, sizeof out->latency);
    memcpy(out->sync, wal.write_latency.bucket, sizeof out->sync);
    out->latency_max_us = load.max_us;
    out->sync_max_us = wal.write_latency.max_us;
}

/* Returns a percentile of the durations that were added to a histogram, or 0 if there are none. It
 * interpolates within a bucket, which spans from half of its upper bound to that bound, or to the
 * longest duration. */
static uint64_t percentile_us(const uint64_t *before, const uint64_t *after, uint64_t max_us,
                              double fraction)
{
    double rank = 0;
    for (int b = 0; b < LATENCY_BUCKETS; b++) rank += (double)(after[b] - before[b]);
    rank *= fraction;
    for (int b = 0; b < LATENCY_BUCKETS; b++) {
        double count = (double)(after[b] - before[b]);
        double low = (double)(1ull << b) / 2, high = (double)u64_min(1ull << b, max_us);
        if (count > 0 && rank <= count) return (uint64_t)(low + (high - low) * rank / count + 0.5);
        rank -= count;
    }
    return 0;
}

struct history_sample history_sample_between(const struct history_reading *before,
                                             const struct history_reading *after,
                                             const struct history_state *state)
{
    struct history_sample s = {state->conditions};
    for (int b = 0; b < LATENCY_BUCKETS; b++) {
        s.timed_commands += after->latency[b] - before->latency[b];
        if (b > DOCTOR_FAST_BUCKET_MAX) s.slow_commands += after->latency[b] - before->latency[b];
    }
    memcpy(s.lost, state->lost, sizeof s.lost);
    for (int i = 0; i < HISTORY_COLUMNS; i++)
        s.value[i] = history_columns[i].combine == HISTORY_SUM ? after->value[i] - before->value[i]
                                                               : after->value[i];
    for (int i = 0; i < ERROR_CODES; i++) s.errors[i] = after->errors[i] - before->errors[i];
    s.value[HISTORY_LATENCY_P50_US] =
        percentile_us(before->latency, after->latency, after->latency_max_us, 0.5);
    s.value[HISTORY_LATENCY_P99_US] =
        percentile_us(before->latency, after->latency, after->latency_max_us, 0.99);
    s.value[HISTORY_SYNC_P99_US] =
        percentile_us(before->sync, after->sync, after->sync_max_us, 0.99);
    /* A slow sync starts a new sample, so its histogram entry is in the previous one. */
    if (state->slow_sync_us > s.value[HISTORY_SYNC_P99_US])
        s.value[HISTORY_SYNC_P99_US] = state->slow_sync_us;
    s.value[HISTORY_GROUPS_WITHOUT_LEADER] = state->leaderless;
    s.value[HISTORY_NODES_UNREACHABLE] = state->lost_count;
    return s;
}

/* ---- encoding ---- */

void history_sample_put(struct buf *records, int64_t from_ms, int64_t to_ms,
                        const struct history_sample *s)
{
    SCOPED_BUF body = {0};
    uint32_t columns = s->conditions & HISTORY_GAP ? 0 : HISTORY_COLUMNS, codes = 0;
    buf_varint(&body, s->conditions);
    for (int i = 0; i < HISTORY_LOST_IDS; i++) buf_varint(&body, s->lost[i]);
    buf_varint(&body, columns);
    for (uint32_t i = 0; i < columns; i++) buf_varint(&body, s->value[i]);
    for (int i = 0; i < ERROR_CODES; i++) codes += s->errors[i] > 0;
    buf_varint(&body, codes);
    for (uint32_t i = 0; i < ERROR_CODES; i++)
        if (s->errors[i]) {
            buf_varint(&body, i);
            buf_varint(&body, s->errors[i]);
        }
    history_record_put(records, &(struct history_record){from_ms, to_ms, buf_bytes(&body)});
}

bool history_sample_decode(struct bytes body, struct history_sample *out)
{
    struct reader r = reader_of(body);
    *out = (struct history_sample){(uint32_t)reader_bounded(&r, UINT32_MAX)};
    for (int i = 0; i < HISTORY_LOST_IDS; i++)
        out->lost[i] = (uint16_t)reader_bounded(&r, UINT16_MAX);
    for (uint64_t i = 0, columns = reader_varint(&r); i < columns && !r.bad; i++) {
        uint64_t value = reader_varint(&r);
        if (i < HISTORY_COLUMNS) out->value[i] = value < VALUE_MAX ? value : VALUE_MAX;
    }
    for (uint64_t codes = reader_varint(&r); codes && !r.bad; codes--) {
        uint64_t code = reader_varint(&r);
        out->errors[code < ERROR_CODES ? code : 0] += reader_bounded(&r, VALUE_MAX);
    }
    return !r.bad;
}

void history_event_put(struct buf *records, int64_t at_ms, const char *kind, const char *text)
{
    SCOPED_BUF body = {0};
    buf_blob(&body, bytes_str(kind));
    buf_blob(&body, bytes_of(text, strnlen(text, TEXT_BYTES_MAX)));
    history_record_put(records, &(struct history_record){at_ms, at_ms, buf_bytes(&body)});
}
