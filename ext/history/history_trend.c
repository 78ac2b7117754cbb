#include "ext/history/history_trend.h"
#include "base/quantity.h"
#include "node/report/doctor/doctor.h"
#include "base/array.h"

#include <math.h>

#define MINUTE_MS       60000
#define HOUR_S          3600
#define MINUTES_STEP_MS 10000
#define HOURS_STEP_MS   360000
#define SPAN_MS         (TREND_STEPS * HOURS_STEP_MS)

#define SYNC_US_MAX       50000
#define SYNCS_MIN         10 /* a mean of fewer says little */
#define SLOW_COMMANDS_MIN 5
#define BUSY_PERCENT      70

/* ---- recording ---- */

static void add_to_ring(struct trend_step *ring, int64_t number, int64_t duration_ms,
                        const struct history_sample *s)
{
    if (number <= 0) return;
    struct trend_step *step = &ring[number % TREND_STEPS];
    if (step->number != number) *step = (struct trend_step){number, .free_bytes_min = UINT64_MAX};
    step->covered_ms += (uint64_t)duration_ms;
    step->cpu_us += s->value[HISTORY_CPU_US];
    step->syncs += s->value[HISTORY_SYNCS];
    step->sync_us += s->value[HISTORY_SYNC_US];
    step->timed_commands += s->timed_commands;
    step->slow_commands += s->slow_commands;
    if (s->value[HISTORY_DISK_FREE_BYTES] < step->free_bytes_min)
        step->free_bytes_min = s->value[HISTORY_DISK_FREE_BYTES];
}

void history_trend_add(struct history_trend *t, int64_t from_ms, int64_t to_ms,
                       const struct history_sample *s)
{
    if (s->conditions >> HISTORY_CRASHED & 1) t->crash_ms = to_ms;
    if (s->conditions >> HISTORY_OUTAGE & 1) t->outage_ms = to_ms;
    if (s->conditions & HISTORY_GAP) return;
    add_to_ring(t->minutes, to_ms / MINUTES_STEP_MS, to_ms - from_ms, s);
    add_to_ring(t->hours, to_ms / HOURS_STEP_MS, to_ms - from_ms, s);
}

static void add_incident(void *ctx, const struct trouble *i)
{
    struct history_trend *t = ctx;
    if (!i->is_open && !i->is_advice && i->to_ms > t->incident_ms) t->incident_ms = i->to_ms;
}

void history_trend_add_incidents(struct history_trend *t, struct node *n)
{
    node_each_trouble(n, TROUBLE_ALL, add_incident, t);
}

static void load_sample(void *ctx, const struct history_record *r)
{
    struct history_sample s = {0};
    if (history_sample_decode(r->body, &s)) history_trend_add(ctx, r->from_ms, r->to_ms, &s);
}

static void load_incident(void *ctx, const struct history_record *r)
{
    struct history_trend *t = ctx;
    struct history_incident i;
    if (history_incident_decode(r->body, &i) && r->to_ms > t->incident_ms &&
        !bytes_equal(i.text[HISTORY_INCIDENT_LEVEL], BYTES("advice")))
        t->incident_ms = r->to_ms;
}

void history_trend_load(struct history_trend *t, struct history_file *f, int64_t now_ms)
{
    history_file_each(f, HISTORY_SAMPLES, now_ms - SPAN_MS, now_ms, load_sample, t);
    history_file_each(f, HISTORY_EVENTS, now_ms - SPAN_MS, now_ms, load_incident, t);
}

/* ---- figures ---- */

static struct trend_step recent_sum(const struct history_trend *t, int64_t now_ms, int64_t span_ms)
{
    struct trend_step sum = {0};
    for (const struct trend_step *s = t->minutes; s < t->minutes + TREND_STEPS; s++) {
        int64_t age_ms = now_ms - s->number * MINUTES_STEP_MS;
        if (age_ms < 0 || age_ms > span_ms) continue;
        sum.covered_ms += s->covered_ms, sum.cpu_us += s->cpu_us;
        sum.syncs += s->syncs, sum.sync_us += s->sync_us;
        sum.timed_commands += s->timed_commands, sum.slow_commands += s->slow_commands;
    }
    return sum;
}

/* The lowest value must fall from each quarter of the time to the next, and the slowest of these
 * falls counts. One import or the sawtooth of compactions is therefore not extrapolated. */
double history_trend_fill_rate(const struct history_trend *t, int64_t now_ms, bool in_hours)
{
    const struct trend_step *ring = in_hours ? t->hours : t->minutes, *at[TREND_STEPS];
    int64_t step_ms = in_hours ? HOURS_STEP_MS : MINUTES_STEP_MS, last = now_ms / step_ms;
    int64_t span_ms_min = (in_hours ? 60 : 3) * MINUTE_MS;
    size_t count = 0;
    for (int64_t number = last - TREND_STEPS + 1; number <= last; number++)
        if (number > 0 && ring[number % TREND_STEPS].number == number)
            at[count++] = &ring[number % TREND_STEPS];
    if (count < 4 || (at[count - 1]->number - at[0]->number) * step_ms < span_ms_min) return -1;
    double low[4] = {INFINITY, INFINITY, INFINITY, INFINITY}, end_s[4] = {0}, rate = INFINITY;
    for (size_t i = 0; i < count; i++) {
        size_t quarter = i * 4 / count;
        int64_t end_ms = at[i]->number == last ? now_ms + 1 : (at[i]->number + 1) * step_ms;
        double bytes = (double)at[i]->free_bytes_min;
        if (bytes < low[quarter]) low[quarter] = bytes;
        end_s[quarter] = (double)end_ms / 1000;
    }
    for (size_t q = 1; q < 4; q++) {
        double part = (low[q - 1] - low[q]) / (end_s[q] - end_s[q - 1]);
        if (part < rate) rate = part;
    }
    return rate > 0 ? rate : 0;
}

/* ---- findings ---- */

enum { SLOW_COMMANDS, PAST_CRASH, PAST_OUTAGE, PAST_INCIDENT };
static const struct finding_info findings[] = {
    [SLOW_COMMANDS] = FINDING_ROW(
        SLOW_COMMANDS, LATENCY, OWN,
        "Resolve any other warning first. `SYNOD GATHER SLOW` shows which commands compute, and "
        "which wait for locks, disks or the network."),
    [PAST_CRASH] = FINDING_ROW(PAST_CRASH, ERRORS, OWN, NULL),
    [PAST_OUTAGE] = FINDING_ROW(PAST_OUTAGE, ERRORS, OWN, NULL),
    [PAST_INCIDENT] = FINDING_ROW(PAST_INCIDENT, CLIENTS, OWN, NULL),
};
static const struct finding_rows history_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, history_findings);

/* Returns true if it has reported that the disk fills up within `horizon_s`. */
static bool report_growth(struct diagnosis *d, enum severity severity, double rate, int horizon_s)
{
    char time[24], size[16], left[16];
    int64_t free_bytes = doctor_info(d, "disk_free_bytes") - doctor_disk_reserve_bytes(d);
    if (free_bytes < 0) free_bytes = 0;
    if (rate <= 0 || (double)free_bytes >= rate * horizon_s) return false;
    doctor_add(d, doctor_disk_kind(d), severity, d->self,
               "the disk will be full in about %s: %s is left for data, and it loses %s per hour",
               quantity_time_text((int64_t)((double)free_bytes / rate), time),
               quantity_size_text(free_bytes, left),
               quantity_size_text((int64_t)(rate * HOUR_S), size));
    return true;
}

static void check_growth(const struct history_trend *t, struct diagnosis *d)
{
    double fast = history_trend_fill_rate(t, d->node->wall_ms, false);
    double slow = history_trend_fill_rate(t, d->node->wall_ms, true);
    if (slow >= 0) strcpy(d->passed[CHECK_DISK], "no disk is forecast to fill up within 3 days");
    if (!node_disk_is_full(d->node, d->self) && !report_growth(d, SEVERITY_CRITICAL, fast, HOUR_S))
        (void)report_growth(d, SEVERITY_WARNING, slow, 72 * HOUR_S);
}

/* The trouble is over, but its cause may remain. */
static void report_past(struct diagnosis *d, enum finding_kind kind, int64_t end_ms,
                        const char *text)
{
    if (end_ms && end_ms < d->node->wall_ms && d->node->wall_ms - end_ms < SPAN_MS)
        doctor_add(d, kind, SEVERITY_ADVICE, d->self,
                   "%s in the last 6 hours, which `synod history --since 6h` shows", text);
}

void history_trend_diagnose(const struct history_trend *t, struct diagnosis *d)
{
    struct trend_step one = recent_sum(t, d->node->wall_ms, MINUTE_MS);
    struct trend_step five = recent_sum(t, d->node->wall_ms, 5 * MINUTE_MS);
    d->is_busy = one.cpu_us > one.covered_ms * 10 * BUSY_PERCENT;
    check_growth(t, d);
    if (five.syncs >= SYNCS_MIN && five.sync_us / five.syncs > SYNC_US_MAX)
        doctor_add(d, FINDING_SLOW_SYNC, SEVERITY_WARNING, d->self,
                   "a WAL sync took %.0f ms on average in the last 5 minutes",
                   (double)five.sync_us / (double)five.syncs / 1000);
    if (one.slow_commands >= SLOW_COMMANDS_MIN && one.slow_commands * 100 > one.timed_commands)
        doctor_add(d, finding_kind_of(&findings[SLOW_COMMANDS]), SEVERITY_WARNING, d->self,
                   "%.0f%% of the commands took over 0.5 s in the last minute",
                   100.0 * (double)one.slow_commands / (double)one.timed_commands);
    report_past(d, finding_kind_of(&findings[PAST_CRASH]), t->crash_ms, "a crash occurred");
    report_past(d, finding_kind_of(&findings[PAST_OUTAGE]), t->outage_ms, "an outage occurred");
    report_past(d, finding_kind_of(&findings[PAST_INCIDENT]), t->incident_ms,
                "an application caused an incident");
}
