/* The figures for each command (frontend/command_stats.c) in INFO and in the metrics. */
#include "node/report/report.h"

#include <stdio.h>

/* ---- INFO ---- */

static void put_stats(const struct command *c, const struct command_stat *u, void *ctx)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    SCOPED_FIELDS stats = {0};
    fields_u64(&stats, "calls", u->latency.count);
    fields_u64(&stats, "usec", u->latency.sum_us);
    fields_hundredths(&stats, "usec_per_call",
                      (double)u->latency.sum_us / (double)u64_max(u->latency.count, 1), "");
    fields_u64(&stats, "rejected_calls", u->rejected);
    fields_u64(&stats, "failed_calls", u->failed);
    fields_record(ctx, field_name("cmdstat_%s", name).text, &stats);
}

void command_report_calls(struct node *n, struct fields *out)
{
    command_stats_each(n, n->command_stats.baseline, put_stats, out);
}

/* Returns the upper bound, in microseconds, of the histogram bucket that contains the
 * percentile. */
static uint64_t percentile(const struct command_stat *u, uint64_t per_mille)
{
    uint64_t seen = 0;
    unsigned b = 0;
    for (; b < LATENCY_BUCKETS - 1; b++)
        if ((seen += u->latency.bucket[b]) * 1000 >= u->latency.count * per_mille) break;
    return 1ull << b;
}

static void put_latency(const struct command *c, const struct command_stat *u, void *ctx)
{
    char name[COMMAND_NAME_MAX];
    if (!u->latency.count) return;
    command_full_name(c, name);
    fields_printf(ctx, field_name("latency_percentiles_usec_%s", name).text,
                  "p50=%llu,p99=%llu,p99.9=%llu", (unsigned long long)percentile(u, 500),
                  (unsigned long long)percentile(u, 990), (unsigned long long)percentile(u, 999));
}

void command_report_latencies(struct node *n, struct fields *out)
{
    command_stats_each(n, n->command_stats.baseline, put_latency, out);
}

void command_report_errors(struct node *n, struct fields *out)
{
    const struct error_stat *error = n->command_stats.error;
    for (const struct error_stat *e = error; e < error + COMMAND_STATS_ERRORS_MAX; e++) {
        SCOPED_FIELDS stats = {0};
        if (e->count <= e->baseline) continue;
        fields_u64(&stats, "count", e->count - e->baseline);
        fields_record(out, field_name("errorstat_%s", e->name).text, &stats);
    }
}

/* ---- Prometheus metrics ---- */

static void put_calls(const struct command *c, const struct command_stat *u, void *ctx)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    buf_printf(ctx, "redis_commands_total{cmd=\"%s\"} %llu\n", name,
               (unsigned long long)u->latency.count);
}

static void put_seconds(const struct command *c, const struct command_stat *u, void *ctx)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    buf_printf(ctx, "redis_commands_duration_seconds_total{cmd=\"%s\"} %.6f\n", name,
               (double)u->latency.sum_us / 1e6);
}

#define HISTOGRAM "synod_command_duration_seconds"

/* Writes a histogram with buckets from 2^least microseconds up to about 8 s. */
static void put_prometheus_histogram(const char *metric, const char *label,
                                     const struct latency_histogram *s, unsigned least,
                                     struct buf *out)
{
    unsigned long long seen = 0, all = s->count;
    for (unsigned b = 0; b <= 23; b++) {
        seen += s->bucket[b];
        if (b >= least)
            buf_printf(out, "%s_bucket{%s,le=\"%u.%06u\"} %llu\n", metric, label,
                       (1u << b) / 1000000, (1u << b) % 1000000, seen);
    }
    buf_printf(out, "%s_bucket{%s,le=\"+Inf\"} %llu\n", metric, label, all);
    buf_printf(out, "%s_sum{%s} %.6f\n", metric, label, (double)s->sum_us / 1e6);
    buf_printf(out, "%s_count{%s} %llu\n", metric, label, all);
}

static void put_buckets(const struct command *c, const struct command_stat *u, void *ctx)
{
    char name[COMMAND_NAME_MAX], label[COMMAND_NAME_MAX + 8];
    command_full_name(c, name);
    snprintf(label, sizeof label, "cmd=\"%s\"", name);
    put_prometheus_histogram(HISTOGRAM, label, &u->latency, 7, ctx);
}

static void put_stages(const struct node *n, struct buf *out)
{
    const char *metric = "synod_stage_duration_seconds";
    struct wal_stats log;
    wal_stats(n->wal, &log);
    metrics_head(out, metric);
    put_prometheus_histogram(metric, "stage=\"queue\"", &n->command_stats.queue, 2, out);
    put_prometheus_histogram(metric, "stage=\"evaluate\"", &n->command_stats.evaluate, 2, out);
    put_prometheus_histogram(metric, "stage=\"disk\"", &log.write_latency, 2, out);
    put_prometheus_histogram(metric, "stage=\"peers\"", &n->command_stats.replicate, 2, out);
}

void command_report_metrics(struct node *n, struct buf *out)
{
    metrics_head(out, "redis_commands_total");
    command_stats_each(n, NULL, put_calls, out);
    metrics_head(out, "redis_commands_duration_seconds_total");
    command_stats_each(n, NULL, put_seconds, out);
    metrics_head(out, HISTOGRAM);
    command_stats_each(n, NULL, put_buckets, out);
    put_stages(n, out);
}
