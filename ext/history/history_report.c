/* Computes the reply of SYNOD HISTORY from the file (history.h). It runs on a pool thread. */
#include "ext/history/history.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdlib.h>

#define PERIODS_MAX      500
#define INCIDENTS_SHOWN  200
#define EVENTS_MAX       1000
#define STRING_BYTES_MAX 400
#define DETECTION_MS     3500
#define ADJACENT_MS      1500 /* the clock may be corrected between two samples */

struct step {
    uint64_t covered_ms, value[HISTORY_COLUMNS], errors[ERROR_CODES];
};

/* A time during which a condition held. The details are those of its worst sample. */
struct period {
    int64_t from_ms, to_ms;
    enum history_condition condition;
    uint16_t lost[HISTORY_LOST_IDS];
    uint64_t lost_count, leaderless, sync_us;
};

/* The latest record of an incident that an application has caused. */
struct incident_record {
    int64_t from_ms, to_ms;
    struct buf body;
    struct history_incident decoded;
};

struct report {
    struct history_range range;
    int64_t to_ms;
    struct step *step;
    struct period open[HISTORY_CONDITIONS]; /* to_ms is 0 if there is none */
    struct period period[PERIODS_MAX];      /* a ring of the latest */
    /* A ring of their own, so that a client cannot displace the outages. */
    struct incident_record incident[INCIDENTS_SHOWN];
    uint64_t periods, incidents, events, events_to_skip;
    struct buf *out;
};

static const char *const condition_names[HISTORY_CONDITIONS] = {
    [HISTORY_CRASHED] = "crashed",         [HISTORY_STOPPED] = "stopped",
    [HISTORY_PAUSED] = "paused",           [HISTORY_OUTAGE] = "outage",
    [HISTORY_UNREACHABLE] = "unreachable", [HISTORY_DISK_FULL] = "disk-full",
    [HISTORY_SLOW_DISK] = "slow-disk"};

static int64_t clamp(int64_t value, int64_t least, int64_t most)
{
    return value < least ? least : value > most ? most : value;
}

static void raise_to(uint64_t *value, uint64_t least)
{
    if (*value < least) *value = least;
}

/* Replaces all but printable ASCII, because a text may be cut within a character, or forged. */
static void put_string(struct bytes s, struct buf *out)
{
    buf_u8(out, '"');
    for (size_t i = 0; i < s.size && i < STRING_BYTES_MAX; i++) {
        if (s.data[i] == '"' || s.data[i] == '\\') buf_u8(out, '\\');
        buf_u8(out, s.data[i] < ' ' || s.data[i] > '~' ? '?' : s.data[i]);
    }
    buf_u8(out, '"');
}

/* ---- series ---- */

/* Returns the part of a sample's count that lies between two fractions of its duration. The parts
 * of a count add up to it. */
static uint64_t share(uint64_t count, double from, double to)
{
    return (uint64_t)((double)count * to) - (uint64_t)((double)count * from);
}

static void add_to_step(struct step *step, const struct history_sample *s, double from, double to)
{
    for (int i = 0; i < HISTORY_COLUMNS; i++) {
        if (history_columns[i].combine == HISTORY_SUM)
            step->value[i] += share(s->value[i], from, to);
        else if (history_columns[i].combine == HISTORY_HIGHEST)
            raise_to(&step->value[i], s->value[i]);
        else if (!step->covered_ms || s->value[i] < step->value[i])
            step->value[i] = s->value[i];
    }
    for (int i = 0; i < ERROR_CODES; i++)
        if (s->errors[i]) step->errors[i] += share(s->errors[i], from, to);
}

static void add_to_series(struct report *p, const struct history_record *r,
                          const struct history_sample *s)
{
    int64_t at = clamp(r->from_ms, p->range.from_ms, p->to_ms);
    int64_t end = clamp(r->to_ms, p->range.from_ms, p->to_ms);
    double duration_ms = (double)(r->to_ms - r->from_ms);
    for (int64_t i = (at - p->range.from_ms) / p->range.step_ms, next; at < end; i++, at = next) {
        next = clamp(p->range.from_ms + (i + 1) * p->range.step_ms, at, end);
        add_to_step(&p->step[i], s, (double)(at - r->from_ms) / duration_ms,
                    (double)(next - r->from_ms) / duration_ms);
        p->step[i].covered_ms += (uint64_t)(next - at);
    }
}

/* ---- the incidents of applications ---- */

static size_t incidents_shown(const struct report *p)
{
    return p->incidents < INCIDENTS_SHOWN ? (size_t)p->incidents : INCIDENTS_SHOWN;
}

static void add_incident(void *ctx, const struct history_record *r)
{
    struct report *p = ctx;
    struct history_incident new;
    if (!history_incident_decode(r->body, &new)) return;
    struct incident_record *i = p->incident, *end = i + incidents_shown(p);
    while (i < end &&
           (i->from_ms != r->from_ms || i->decoded.subject != new.subject ||
            !bytes_equal(i->decoded.text[HISTORY_INCIDENT_KIND], new.text[HISTORY_INCIDENT_KIND])))
        i++;
    if (i == end) i = &p->incident[p->incidents++ % INCIDENTS_SHOWN];
    buf_deinit(&i->body);
    *i = (struct incident_record){r->from_ms, r->to_ms, buf_copy(r->body)};
    (void)history_incident_decode(buf_bytes(&i->body), &i->decoded);
}

static void add_incidents(struct report *p, struct history_file *f, struct bytes in_memory)
{
    struct history_record r;
    history_file_each(f, HISTORY_EVENTS, p->range.from_ms, p->to_ms, add_incident, p);
    for (struct reader records = reader_of(in_memory); history_record_next(&records, &r);)
        if (r.to_ms >= p->range.from_ms && r.from_ms <= p->to_ms) add_incident(p, &r);
}

static void put_incident(const struct incident_record *i, struct buf *out)
{
    static const char *const heads[HISTORY_INCIDENT_TEXTS] = {
        ",\"kind\":", ",\"level\":", ",\"text\":",   ",\"client\":{\"address\":",
        ",\"name\":", ",\"user\":",  ",\"library\":"};
    buf_printf(out,
               "%s{\"from_ms\":%" PRId64 ",\"to_ms\":%" PRId64
               ",\"began_earlier\":false,\"continues\":%s,\"episodes\":%" PRIu64,
               out->data[out->size - 1] == '[' ? "" : ",", i->from_ms, i->to_ms,
               i->decoded.is_open ? "true" : "false", i->decoded.episodes);
    for (int k = 0; k < HISTORY_INCIDENT_TEXTS; k++) {
        buf_append_bytes(out, bytes_str(heads[k]));
        put_string(i->decoded.text[k], out);
    }
    buf_printf(out, "}}");
}

/* ---- periods ---- */

static void close_period(struct report *p, struct period *open)
{
    if (open->to_ms) p->period[p->periods++ % PERIODS_MAX] = *open;
    open->to_ms = 0;
}

/* Other lost nodes start a new period, except within an outage, which stays in one piece. */
static bool continues(const struct period *open, const struct history_record *r,
                      const struct history_sample *s)
{
    return open->to_ms && llabs(r->from_ms - open->to_ms) <= ADJACENT_MS &&
           (open->condition != HISTORY_UNREACHABLE ||
            memcmp(open->lost, s->lost, sizeof open->lost) == 0);
}

/* Groups count as leaderless only after the time that a failover may take. The outage has begun
 * when the same nodes were lost a moment earlier. */
static void absorb_detection_time(struct report *p, const struct history_record *r,
                                  const struct history_sample *s)
{
    struct period *lost = &p->open[HISTORY_UNREACHABLE];
    if (!continues(lost, r, s) || lost->to_ms - lost->from_ms > DETECTION_MS) return;
    p->open[HISTORY_OUTAGE].from_ms = lost->from_ms;
    lost->to_ms = 0;
}

static void add_to_periods(struct report *p, const struct history_record *r,
                           const struct history_sample *s)
{
    for (enum history_condition c = 0; c < HISTORY_CONDITIONS; c++) {
        struct period *open = &p->open[c];
        if (!(s->conditions >> c & 1)) continue;
        if (!continues(open, r, s)) {
            close_period(p, open);
            *open = (struct period){r->from_ms, .condition = c};
            if (c == HISTORY_OUTAGE) absorb_detection_time(p, r, s);
        }
        if (r->to_ms > open->to_ms) open->to_ms = r->to_ms;
        if (s->value[HISTORY_NODES_UNREACHABLE] > open->lost_count)
            memcpy(open->lost, s->lost, sizeof open->lost);
        raise_to(&open->lost_count, s->value[HISTORY_NODES_UNREACHABLE]);
        raise_to(&open->leaderless, s->value[HISTORY_GROUPS_WITHOUT_LEADER]);
        raise_to(&open->sync_us, s->value[HISTORY_SYNC_P99_US]);
    }
}

static void add_sample(void *ctx, const struct history_record *r)
{
    struct history_sample s;
    if (!history_sample_decode(r->body, &s)) return;
    add_to_periods(ctx, r, &s);
    if (!(s.conditions & HISTORY_GAP)) add_to_series(ctx, r, &s);
}

static void put_lost_nodes(const struct period *d, struct buf *out)
{
    uint64_t named = d->lost_count < HISTORY_LOST_IDS ? d->lost_count : HISTORY_LOST_IDS;
    buf_printf(out, d->lost_count == 1 ? "node" : "nodes");
    for (uint64_t i = 0; i < named; i++)
        buf_printf(out, "%s %u", !i ? "" : i + 1 == d->lost_count ? " and" : ",", d->lost[i]);
    if (d->lost_count > named) buf_printf(out, " and %" PRIu64 " more", d->lost_count - named);
    buf_printf(out, d->lost_count == 1 ? " was unreachable" : " were unreachable");
}

static void put_period_text(const struct period *d, struct buf *out)
{
    switch (d->condition) {
    case HISTORY_CRASHED:
        return buf_printf(out, "the node was down after a crash, a kill, a fatal error or a power "
                               "loss; the start is the time of its last record");
    case HISTORY_STOPPED: return buf_printf(out, "the node was down after a clean shutdown");
    case HISTORY_PAUSED:
        return buf_printf(out, "the node did not run, because it was suspended or blocked");
    case HISTORY_UNREACHABLE: return put_lost_nodes(d, out);
    case HISTORY_DISK_FULL:
        return buf_printf(out, "the disk was full, so the node rejected writes with OOM");
    case HISTORY_SLOW_DISK:
        buf_printf(out, "the disk was slow");
        if (d->sync_us) buf_printf(out, ": a sync took up to %" PRIu64 " ms", d->sync_us / 1000);
        return;
    default:
        buf_printf(out, "%" PRIu64 " group%s had no leader", d->leaderless,
                   d->leaderless == 1 ? "" : "s");
        if (d->lost_count) buf_printf(out, " while "), put_lost_nodes(d, out);
    }
}

static int compare_periods(const void *a, const void *b)
{
    const struct period *x = a, *y = b;
    if (x->from_ms != y->from_ms) return x->from_ms < y->from_ms ? -1 : 1;
    return (int)x->condition - (int)y->condition;
}

static void put_periods(struct report *p, int64_t now_ms)
{
    for (int c = 0; c < HISTORY_CONDITIONS; c++) close_period(p, &p->open[c]);
    size_t count = p->periods < PERIODS_MAX ? (size_t)p->periods : PERIODS_MAX;
    qsort(p->period, count, sizeof *p->period, compare_periods);
    buf_printf(p->out, ",\"periods_omitted\":%" PRIu64 ",\"periods\":[",
               p->periods - count + p->incidents - incidents_shown(p));
    for (const struct period *d = p->period; d < p->period + count; d++) {
        bool is_gap = HISTORY_GAP >> d->condition & 1; /* one record, so it is never cut off */
        bool earlier = !is_gap && d->from_ms <= p->range.from_ms;
        bool later = !is_gap && d->to_ms >= (p->to_ms < now_ms ? p->to_ms : now_ms);
        buf_printf(p->out,
                   "%s{\"from_ms\":%" PRId64 ",\"to_ms\":%" PRId64
                   ",\"began_earlier\":%s,\"continues\":%s,\"kind\":\"%s\",\"text\":\"",
                   d == p->period ? "" : ",", d->from_ms, d->to_ms, earlier ? "true" : "false",
                   later ? "true" : "false", condition_names[d->condition]);
        put_period_text(d, p->out);
        buf_printf(p->out, "\"}");
    }
    for (size_t i = 0; i < incidents_shown(p); i++) put_incident(&p->incident[i], p->out);
    buf_u8(p->out, ']');
}

/* ---- events ---- */

static bool is_event(const struct history_record *r)
{
    struct reader body = reader_of(r->body);
    return reader_blob(&body).size;
}

static void count_event(void *ctx, const struct history_record *r)
{
    ((struct report *)ctx)->events += is_event(r);
}

static void put_event(void *ctx, const struct history_record *r)
{
    struct report *p = ctx;
    struct reader body = reader_of(r->body);
    if (!is_event(r)) return;
    if (++p->events <= p->events_to_skip || p->events > p->events_to_skip + EVENTS_MAX) return;
    buf_printf(p->out,
               "%s{\"time_ms\":%" PRId64 ",\"kind\":", p->events > p->events_to_skip + 1 ? "," : "",
               r->from_ms);
    put_string(reader_blob(&body), p->out);
    buf_printf(p->out, ",\"text\":");
    put_string(reader_blob(&body), p->out);
    buf_u8(p->out, '}');
}

static void put_events(struct report *p, struct history_file *f)
{
    history_file_each(f, HISTORY_EVENTS, p->range.from_ms, p->to_ms, count_event, p);
    p->events_to_skip = p->events > EVENTS_MAX ? p->events - EVENTS_MAX : 0;
    p->events = 0;
    buf_printf(p->out, ",\"events_omitted\":%" PRIu64 ",\"events\":[", p->events_to_skip);
    history_file_each(f, HISTORY_EVENTS, p->range.from_ms, p->to_ms, put_event, p);
    buf_u8(p->out, ']');
}

/* ---- the report ---- */

/* `first` is a member of the first step. The same member of each step is written. */
static void put_values(const struct report *p, const char *name, const uint64_t *first)
{
    size_t offset = (size_t)((const char *)first - (const char *)p->step);
    buf_printf(p->out, "%s\"%s\":", p->out->data[p->out->size - 1] == '{' ? "" : ",", name);
    for (const struct step *s = p->step; s < p->step + p->range.steps; s++) {
        uint64_t value;
        memcpy(&value, (const char *)s + offset, sizeof value);
        buf_u8(p->out, s == p->step ? '[' : ',');
        if (s->covered_ms)
            buf_printf(p->out, "%" PRIu64, value & INT64_MAX);
        else
            buf_append_bytes(p->out, BYTES("null"));
    }
    buf_u8(p->out, ']');
}

static void put_series(const struct report *p)
{
    buf_printf(p->out, ",\"series\":{");
    put_values(p, "covered_ms", &p->step->covered_ms);
    for (int i = 0; i < HISTORY_COLUMNS; i++)
        put_values(p, history_columns[i].name, &p->step->value[i]);
    buf_printf(p->out, "},\"errors\":{");
    for (int code = 0; code < ERROR_CODES; code++) {
        bool any = false;
        for (uint32_t i = 0; i < p->range.steps; i++) any |= p->step[i].errors[code] > 0;
        if (any) put_values(p, error_codes[code], &p->step->errors[code]);
    }
    buf_u8(p->out, '}');
}

void history_report(struct history_file *f, const struct history_range *range,
                    const struct history_context *context, struct buf *out)
{
    struct report *p = mem_zalloc(sizeof *p);
    struct reader unfinished = reader_of(context->unfinished);
    struct history_record r;
    char cause[64];
    p->range = *range;
    p->to_ms = range->from_ms + range->step_ms * range->steps;
    p->step = mem_zalloc(range->steps * sizeof *p->step);
    p->out = out;
    history_file_each(f, HISTORY_SAMPLES, range->from_ms, p->to_ms, add_sample, p);
    if (history_record_next(&unfinished, &r) && r.to_ms >= range->from_ms && r.from_ms <= p->to_ms)
        add_sample(p, &r);
    buf_printf(out,
               "{\"node\":%u,\"now_ms\":%" PRId64 ",\"from_ms\":%" PRId64 ",\"to_ms\":%" PRId64
               ",\"step_ms\":%" PRId64 ",\"interval_ms\":%" PRId64 ",\"oldest_ms\":%" PRId64
               ",\"oldest_event_ms\":%" PRId64 ",\"error\":",
               context->node, context->now_ms, range->from_ms, p->to_ms, range->step_ms,
               context->interval_ms, history_file_oldest_ms(f, HISTORY_SAMPLES),
               history_file_oldest_ms(f, HISTORY_EVENTS));
    put_string(bytes_str(context->error ? strerror_r(-context->error, cause, sizeof cause) : ""),
               out);
    put_series(p);
    add_incidents(p, f, context->incidents);
    put_periods(p, context->now_ms);
    put_events(p, f);
    buf_u8(out, '}');
    for (size_t i = 0; i < incidents_shown(p); i++) buf_deinit(&p->incident[i].body);
    mem_free(p->step);
    mem_free(p);
}
