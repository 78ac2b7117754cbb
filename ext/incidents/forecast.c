#include "ext/incidents/forecast.h"
#include "ext/incidents/workload.h"

#include <math.h>
#include <stdio.h>

#define NEARLY_FULL_PERCENT 90
#define IMMINENT_S          300 /* below half of the limit, only this little time left counts */
#define MIB                 1048576.0

static const struct {
    uint64_t step_s;
    double horizon_s;
} scales[FORECAST_SCALES] = {{5, 3600}, {120, 6 * 3600}, {3600, 3 * 86400}};

static void add_mark(const struct node *n, struct forecast_scale *s, uint64_t step_s, int64_t bytes)
{
    uint64_t last_at = s->mark[FORECAST_MARKS - 1].at;
    if (last_at && n->now - last_at + 500 * MS < step_s * 1000 * MS) return;
    memmove(s->mark, s->mark + 1, (FORECAST_MARKS - 1) * sizeof *s->mark);
    s->mark[FORECAST_MARKS - 1].at = n->now;
    s->mark[FORECAST_MARKS - 1].bytes = bytes;
}

/* Returns the growth in bytes per second during the slowest step. As in the forecast for disks, one
 * import is therefore not extrapolated. */
static double growth_per_s(const struct forecast_scale *s)
{
    double least = INFINITY;
    if (!s->mark[0].at) return 0;
    for (int i = 1; i < FORECAST_MARKS; i++) {
        double rate = (double)(s->mark[i].bytes - s->mark[i - 1].bytes) * 1e9 /
                      (double)(s->mark[i].at - s->mark[i - 1].at);
        if (rate < least) least = rate;
    }
    return least;
}

/* Returns the seconds until the limit is reached, or INFINITY if that is beyond the horizons. */
static double time_left_s(const struct node *n, struct forecast *f, const struct limit_usage *in)
{
    double least = INFINITY, free_bytes = (double)(in->limit_bytes - in->used_bytes);
    for (int i = 0; i < FORECAST_SCALES; i++) {
        add_mark(n, &f->scale[i], scales[i].step_s, in->used_bytes);
        double rate = growth_per_s(&f->scale[i]);
        double left_s = rate > 0 && free_bytes >= 0 ? free_bytes / rate : INFINITY;
        if (left_s < scales[i].horizon_s && left_s < least) least = left_s;
    }
    return least;
}

static void describe_outlook(const struct limit_usage *in, double left_s, char *out, size_t size)
{
    static const char format[] = ", and will reach it in about %.0f %s at the current growth";
    if (in->is_full)
        snprintf(out, size, ", so writes fail with OOM");
    else if (isinf(left_s))
        snprintf(out, size, ", and no key can be evicted");
    else if (left_s < 120)
        snprintf(out, size, format, left_s, "s");
    else if (left_s < 7200)
        snprintf(out, size, format, left_s / 60, "min");
    else
        snprintf(out, size, format, left_s / 3600, "h");
}

/* All nodes know the size. Those with a writer raise the incident, because each knows only its own
 * clients, and so does the leader of group 0, because there may be no writer at all. */
void forecast_check(struct node *n, struct forecast *f, const struct limit_usage *in)
{
    double left_s = time_left_s(n, f, in);
    double percent = 100 * (double)in->used_bytes / (double)in->limit_bytes;
    bool is_near =
        percent >= NEARLY_FULL_PERCENT || left_s < (percent < 50 ? IMMINENT_S : INFINITY);
    if (!in->is_full && (in->evicts || !is_near)) return;
    const struct incident_client *writer = workload_top_writer(n, in->dbs);
    if (!writer && !group_serves(n->group[0])) return;

    int db = __builtin_ctzll(in->dbs);
    struct incident_evidence e = {INCIDENT_MAXMEMORY,
                                  in->is_full ? INCIDENT_CRITICAL : INCIDENT_WARNING,
                                  .subject = (uint32_t)db + 1, .weight = (uint64_t)in->used_bytes};
    char subject[24] = "the data", outlook[80];
    if (writer) e.client = *writer;
    if (in->dbs == 1ull << db) snprintf(subject, sizeof subject, "database %d", db);
    describe_outlook(in, left_s, outlook, sizeof outlook);
    incident_raise(n, &e, "%s uses %.0f%% of its maxmemory of %.1f MiB%s", subject, floor(percent),
                   (double)in->limit_bytes / MIB, outlook);
}
