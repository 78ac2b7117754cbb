/* HOTKEYS START, STOP, GET and RESET. Each is a call to all nodes (client_bus.h), because a key's
 * cost arises at its leader. Every node has its own session (replica/hot_session.h), and GET adds
 * them up. A node that starts during a session takes no part in it.
 *
 * A node answers GET with this report, in which all numbers are LEB128. The reports of all nodes
 * are concatenated.
 *
 *   active, start in Unix ms, duration in ms, user and system CPU in microseconds,
 *   count, sample ratio, the bit set of the selected slots or nothing (blob),
 *   for each metric: whether it is tracked, its three totals, its number of keys,
 *       and for each key: name (blob), cost */
#include "node/frontend/client_bus.h"
#include "node/replica/hot_session.h"

#include <stdlib.h>

#define COUNT_DEFAULT  10
#define COUNT_MAX      64
#define DURATION_MAX_S 1000000

#define REFUSE(text) (reply_error(l->out, text), false)

/* ---- START ---- */

static bool number_at(const struct local_context *l, uint32_t i, int64_t min, int64_t max,
                      int64_t *n)
{
    return i < l->a->count && bytes_to_i64(l->a->v[i], n) && *n >= min && *n <= max;
}

/* Parses METRICS count name..., and sets *at to the argument after it. */
static bool parse_metrics(struct local_context *l, uint32_t *at, struct hot_options *o)
{
    int64_t count;
    if (l->a->count < 4 || !arg_is(l, 2, "metrics"))
        return REFUSE("ERR METRICS parameter is required");
    if (!number_at(l, 3, 1, HOT_METRICS, &count))
        return REFUSE("ERR METRICS count must be > 0 and <= 2");
    *at = 4 + (uint32_t)count;
    if (*at > l->a->count)
        return REFUSE("ERR METRICS count does not match number of metric types provided");
    for (uint32_t i = 4; i < *at; i++) {
        bool cpu = arg_is(l, i, "cpu"), *tracks = &o->tracks[cpu ? HOT_CPU : HOT_NET];
        if (!cpu && !arg_is(l, i, "net")) continue; /* as in Redis */
        if (*tracks)
            return REFUSE(cpu ? "ERR METRICS CPU defined more than once!"
                              : "ERR METRICS NET defined more than once!");
        *tracks = true;
    }
    return o->tracks[HOT_CPU] || o->tracks[HOT_NET] ||
           REFUSE("ERR METRICS no valid metrics passed. Supported: CPU|NET");
}

/* Parses SLOTS count slot... at argument *at, and advances *at past the slots. */
static bool parse_slots(struct local_context *l, uint32_t *at, struct hot_options *o)
{
    int64_t count, slot;
    if (l->c && !cluster_mode_enabled(l->n, l->c))
        return REFUSE("ERR SLOTS parameter cannot be used in non-cluster mode");
    if (!number_at(l, *at + 1, 1, SLOT_COUNT, &count))
        return REFUSE("ERR SLOTS count must be between 1 and 16384");
    if (count > l->a->count - *at - 2) return REFUSE("ERR not enough slot numbers provided");
    o->has_slots = true;
    for (uint32_t i = 0; i < count; i++) {
        if (!number_at(l, *at + 2 + i, 0, SLOT_COUNT - 1, &slot))
            return REFUSE("ERR Invalid or out of range slot");
        o->slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    }
    *at += (uint32_t)count;
    return true;
}

static bool parse_start(struct local_context *l, struct hot_options *o)
{
    uint32_t at;
    int64_t n;
    *o = (struct hot_options){.count = COUNT_DEFAULT, .sample_ratio = 1};
    if (!parse_metrics(l, &at, o)) return false;
    for (; at < l->a->count; at += 2) {
        if (at + 1 == l->a->count) return REFUSE(ERR_SYNTAX);
        if (arg_is(l, at, "count")) {
            if (!number_at(l, at + 1, 1, COUNT_MAX, &n))
                return REFUSE("ERR COUNT must be between 1 and 64");
            o->count = (uint32_t)n;
        } else if (arg_is(l, at, "duration")) {
            if (!number_at(l, at + 1, 1, DURATION_MAX_S, &n))
                return REFUSE("ERR DURATION must be between 1 and 1000000");
            o->duration_ms = (uint64_t)n * 1000;
        } else if (arg_is(l, at, "sample")) {
            if (!number_at(l, at + 1, 1, INT32_MAX, &n))
                return REFUSE("ERR SAMPLE ratio must be positive");
            o->sample_ratio = (uint32_t)n;
        } else if (!arg_is(l, at, "slots")) {
            return REFUSE(ERR_SYNTAX);
        } else if (!parse_slots(l, &at, o)) {
            return false;
        }
    }
    return true;
}

/* Only the caller's node refuses a second session. Any other node follows it, so that all agree
 * again after one of them has restarted or missed a call. */
static bool start(struct local_context *l)
{
    struct hot_options options;
    if (l->c && hot_session_is_active(l->n))
        return REFUSE("ERR hotkey tracking session already in progress");
    if (!parse_start(l, &options)) return false;
    hot_session_start(l->n, &options);
    return true;
}

/* ---- GET ---- */

static void put_report(const struct hot_session *s, struct buf *out)
{
    const struct hot_options *o = &s->options;
    uint64_t cpu_us[2];
    hot_session_process_cpu(s, cpu_us);
    buf_varint(out, s->active);
    buf_varint(out, (uint64_t)s->started_ms);
    buf_varint(out, ((s->active ? s->node->now : s->stopped_at) - s->started_at) / MS);
    buf_varint(out, cpu_us[0]), buf_varint(out, cpu_us[1]);
    buf_varint(out, o->count), buf_varint(out, o->sample_ratio);
    buf_blob(out, bytes_of(o->slots, o->has_slots ? sizeof o->slots : 0));
    for (int m = 0; m < HOT_METRICS; m++) {
        const struct hot_counter *c = s->counter[m];
        uint32_t used = 0;
        buf_varint(out, o->tracks[m]);
        for (int t = 0; t < HOT_TOTALS; t++) buf_varint(out, s->total[t][m]);
        while (used < HOT_COUNTERS && c[used].weight) used++;
        buf_varint(out, used);
        for (uint32_t i = 0; i < used; i++)
            buf_blob(out, buf_bytes(&c[i].name)), buf_varint(out, c[i].cost);
    }
}

struct key_cost {
    struct bytes name;
    uint64_t cost;
};

/* The sum of all reports. The options and times are those of the first. */
struct summary {
    struct hot_options options;
    bool active;
    uint64_t started_ms, duration_ms, cpu_us[2];
    uint64_t total[HOT_TOTALS][HOT_METRICS];
    struct buf keys[HOT_METRICS]; /* arrays of struct key_cost */
};

static void add_report(struct summary *s, struct reader *r, bool first)
{
    struct hot_options o = {0};
    s->active |= reader_varint(r) != 0;
    uint64_t started_ms = reader_varint(r), duration_ms = reader_varint(r);
    for (int i = 0; i < 2; i++) s->cpu_us[i] += reader_varint(r);
    o.count = (uint32_t)reader_bounded(r, COUNT_MAX);
    o.sample_ratio = (uint32_t)reader_varint(r);
    struct bytes slots = reader_blob(r);
    o.has_slots = slots.size == sizeof o.slots;
    if (o.has_slots) memcpy(o.slots, slots.data, slots.size);
    for (int m = 0; m < HOT_METRICS; m++) {
        o.tracks[m] = reader_varint(r);
        for (int t = 0; t < HOT_TOTALS; t++) s->total[t][m] += reader_varint(r);
        for (uint64_t n = reader_bounded(r, HOT_COUNTERS); n && !r->bad; n--) {
            struct key_cost k = {.name = reader_blob(r)};
            k.cost = reader_varint(r);
            buf_append(&s->keys[m], &k, sizeof k);
        }
    }
    if (first) s->options = o, s->started_ms = started_ms, s->duration_ms = duration_ms;
}

static int by_name(const void *a, const void *b)
{
    return bytes_compare(((const struct key_cost *)a)->name, ((const struct key_cost *)b)->name);
}

static int by_cost(const void *a, const void *b)
{
    const struct key_cost *x = a, *y = b;
    return x->cost == y->cost ? by_name(a, b) : x->cost < y->cost ? 1 : -1;
}

/* Adds up the costs that several nodes report for one key, and writes the most costly keys. */
static void reply_keys(struct summary *s, enum hot_metric m, uint64_t unit, struct reply *out)
{
    struct key_cost *k = (struct key_cost *)(void *)s->keys[m].data;
    size_t all = s->keys[m].size / sizeof *k, count = 0;
    if (all) qsort(k, all, sizeof *k, by_name);
    for (size_t i = 0; i < all; i++) {
        if (count && bytes_equal(k[count - 1].name, k[i].name))
            k[count - 1].cost += k[i].cost;
        else
            k[count++] = k[i];
    }
    if (count) qsort(k, count, sizeof *k, by_cost);
    if (count > s->options.count) count = s->options.count;
    reply_array(out, 2 * count);
    for (size_t i = 0; i < count; i++)
        reply_bulk(out, k[i].name), reply_i64(out, (int64_t)(k[i].cost / unit));
}

/* The fields of a map whose size is not yet known. */
struct reply_fields {
    struct reply out;
    size_t count;
};

static struct reply *field(struct reply_fields *f, const char *name)
{
    f->count++;
    reply_bulk_str(&f->out, name);
    return &f->out;
}

static void put_number(struct reply_fields *f, bool present, const char *name, uint64_t value)
{
    if (present) reply_i64(field(f, name), (int64_t)value);
}

/* Writes the selected slots as ranges. A range of one slot has a single number. */
static void reply_slots(const struct hot_options *o, struct reply *out)
{
    size_t from = out->out->size, ranges = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        uint32_t first = slot;
        if (!hot_slot_is_selected(o, slot)) continue;
        while (slot + 1 < SLOT_COUNT && hot_slot_is_selected(o, slot + 1)) slot++;
        ranges++;
        reply_array(out, slot > first ? 2 : 1);
        reply_i64(out, first);
        if (slot > first) reply_i64(out, slot);
    }
    size_t end = out->out->size;
    reply_array(out, ranges);
    reply_move_header(out, end, from);
}

static void reply_summary(struct summary *s, struct reply *out)
{
    const struct hot_options *o = &s->options;
    const uint64_t *all = s->total[HOT_ALL], *selected = s->total[HOT_SELECTED],
                   *sampled = s->total[HOT_SAMPLED];
    bool slots = o->has_slots, samples = slots && o->sample_ratio > 1, cpu = o->tracks[HOT_CPU];
    struct reply_fields f = {*out};
    reply_array(out, 1);
    size_t from = out->out->size;
    put_number(&f, true, "tracking-active", s->active);
    put_number(&f, true, "sample-ratio", o->sample_ratio);
    reply_slots(o, field(&f, "selected-slots"));
    put_number(&f, samples, "sampled-commands-selected-slots-us", sampled[HOT_CPU] / 1000);
    put_number(&f, slots, "all-commands-selected-slots-us", selected[HOT_CPU] / 1000);
    put_number(&f, true, "all-commands-all-slots-us", all[HOT_CPU] / 1000);
    put_number(&f, samples, "net-bytes-sampled-commands-selected-slots", sampled[HOT_NET]);
    put_number(&f, slots, "net-bytes-all-commands-selected-slots", selected[HOT_NET]);
    put_number(&f, true, "net-bytes-all-commands-all-slots", all[HOT_NET]);
    put_number(&f, true, "collection-start-time-unix-ms", s->started_ms);
    put_number(&f, true, "collection-duration-ms", s->duration_ms);
    put_number(&f, cpu, "total-cpu-time-user-ms", s->cpu_us[0] / 1000);
    put_number(&f, cpu, "total-cpu-time-sys-ms", s->cpu_us[1] / 1000);
    put_number(&f, o->tracks[HOT_NET], "total-net-bytes", sampled[HOT_NET]);
    if (cpu) reply_keys(s, HOT_CPU, 1000, field(&f, "by-cpu-time-us"));
    if (o->tracks[HOT_NET]) reply_keys(s, HOT_NET, 1, field(&f, "by-net-bytes"));
    size_t end = out->out->size;
    reply_map(out, f.count);
    reply_move_header(out, end, from);
}

static void reply_reports(struct bytes reports, struct reply *out)
{
    struct summary s = {0};
    struct reader r = reader_of(reports);
    for (bool first = true; reader_remaining(&r) && !r.bad; first = false)
        add_report(&s, &r, first);
    reply_summary(&s, out);
    for (int m = 0; m < HOT_METRICS; m++) buf_deinit(&s.keys[m]);
}

/* ---- the call ---- */

/* A count of 0 in the sum means that no node had a session to stop or to report. */
static bool run_on_node(struct local_context *l, uint16_t from, struct client_result *result)
{
    const struct hot_session *s = l->n->replicas.hot_session;
    (void)from;
    result->count = 1;
    if (arg_is(l, 1, "start")) return start(l);
    if (arg_is(l, 1, "stop")) {
        result->count = hot_session_stop(l->n);
    } else if (arg_is(l, 1, "get")) {
        result->count = s != NULL;
        if (s) put_report(s, &result->text);
    } else if (l->c && hot_session_is_active(l->n)) {
        return REFUSE("ERR hotkey tracking session in progress, stop tracking first");
    } else {
        hot_session_free(l->n);
    }
    return true;
}

static bool reply_to_client(struct local_context *l, const struct client_result *sum,
                            struct request *r)
{
    (void)r;
    if (sum->failure)
        reply_failf(l->out, FAILURE_TRYAGAIN,
                    "a node is too busy to send its hot keys; repeat the command");
    else if (!sum->count)
        reply_nil(l->out);
    else if (arg_is(l, 1, "get"))
        reply_reports(buf_bytes(&sum->text), l->out);
    else
        reply_ok(l->out);
    return true;
}

const struct client_call_type client_call_hotkeys = {CLIENT_CALL_HOTKEYS, 2, true, run_on_node,
                                                     reply_to_client};

static void local_hotkeys(struct local_context *l)
{
    client_bus_call(l, &client_call_hotkeys, l->a);
}

const struct local_handler hotkeys_handlers[] = {{"hotkeys|get", local_hotkeys},
                                                 {"hotkeys|reset", local_hotkeys},
                                                 {"hotkeys|start", local_hotkeys},
                                                 {"hotkeys|stop", local_hotkeys},
                                                 {0}};
