/* The /metrics page. Most values are fields of INFO, so the two cannot disagree. A metric has the
 * same name as in the usual Redis exporter, if that exports it. */
#include "node/core/feature.h"
#include "node/report/doctor/doctor.h"
#include "node/report/info_fields.h"
#include "node/report/verdict.h"
#include "node/report/zone_status.h"
#include "shard/key_layout.h"
#include "node/report/report.h"

/* Appends the metric that mirrors an INFO field. An absent field has no metric. */
static void put_field(const struct info_field *f, const struct fields *info, struct buf *out)
{
    struct field value;
    if (!fields_find(info, f->name, &value)) return;
    info_put_metric_head(f, out);
    buf_printf(out, "%s ", f->metric);
    field_put_value(&value, out);
    buf_printf(out, "%s\n", info_units[f->unit].exponent);
}

/* The same for a field whose name ends with the number of a database. */
static void put_database_field(const struct info_field *f, const struct fields *info,
                               struct buf *out)
{
    struct field value;
    int prefix_size = (int)strcspn(f->name, "<");
    info_put_metric_head(f, out);
    for (int db = 0; db < KEYS_DATABASES; db++) {
        if (!fields_find(info, field_name("%.*s%d", prefix_size, f->name, db).text, &value))
            continue;
        buf_printf(out, "%s{db=\"db%d\"} ", f->metric, db);
        field_put_value(&value, out);
        buf_u8(out, '\n');
    }
}

/* Covers only the groups that this node leads, so that a sum over all nodes counts each group
 * once. */
static void put_groups(struct node *n, struct buf *out)
{
    long long keys[KEYS_DATABASES] = {0};
    metrics_head(out, "synod_group_commands_total");
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->leading) continue;
        for (uint8_t db = 0; db < g->shard->key_counts.dbs; db++)
            keys[db] += g->shard->key_counts.db[db].keys;
        buf_printf(out, "synod_group_commands_total{group=\"%u\",slots=\"%u-%u\"} %llu\n", g->id,
                   g->slot_lo, g->slot_hi - 1, (unsigned long long)g->load.total);
    }
    metrics_head(out, "redis_db_keys");
    for (int db = 0; db < KEYS_DATABASES; db++)
        if (!db || keys[db]) buf_printf(out, "redis_db_keys{db=\"db%d\"} %lld\n", db, keys[db]);
    metrics_head(out, "redis_db_keys_expiring");
    for (int db = 0; db < KEYS_DATABASES; db++)
        if (!db || keys[db])
            buf_printf(out, "redis_db_keys_expiring{db=\"db%d\"} %.0f\n", db,
                       keys[db] ? expiry_stats_get(n, db).share * (double)keys[db] : 0);
}

/* A member that has reported no position to this leader is left out, because its whole log would
 * count as lag. */
static void put_lag(struct node *n, struct buf *out)
{
    uint64_t lag[NODE_POSITIONS + 1] = {0};
    struct node_set measured = {0};
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        for (int m = 0; g->leading && m < g->config.count; m++) {
            uint16_t id = g->config.member[m].node;
            uint64_t chosen = paxos_chosen(g->px), at = status_position(g, &g->config.member[m]);
            if (!at || !node_is_member(n, id)) continue;
            node_set_add(&measured, id);
            lag[node_position(id)] = u64_max(lag[node_position(id)], chosen - u64_min(at, chosen));
        }
    }
    metrics_head(out, "synod_replica_lag_entries");
    NODE_FOR_EACH (n, id)
        if (node_set_has(measured, id))
            buf_printf(out, "synod_replica_lag_entries{node=\"%u\"} %llu\n", id,
                       (unsigned long long)lag[node_position(id)]);
}

static void put_feature_metrics(struct node *n, const char *section, struct buf *out)
{
    FEATURE_FOR_EACH (n, f)
        for (const struct feature_info *i = f->info; i && i->section; i++)
            if (i->put_metrics && strcmp(i->section, section) == 0) i->put_metrics(n, out);
}

void metrics_put(struct node *n, struct buf *out)
{
    SCOPED_FIELDS info = {0};
    info_collect_totals(n, &info);
    metrics_head(out, "redis_up");
    buf_printf(out, "redis_up %d\n", n->lifecycle.active);
    INFO_FIELD_FOR_EACH (f)
        if (f->name && f->metric) (f->labels ? put_database_field : put_field)(f, &info, out);
    metrics_head(out, "synod_finding_level");
    doctor_put_metric(n, &info, out);
    put_groups(n, out);
    put_lag(n, out);
    metrics_head(out, "synod_cluster_state");
    verdict_put_metric(n, out);
    metrics_head(out, "synod_zone_rtt_seconds");
    zone_status_put_rtts(n, out);
    command_report_metrics(n, out);
    INFO_FIELD_FOR_EACH (f)
        if (f->type == INFO_SECTION) put_feature_metrics(n, f->name, out);
}
