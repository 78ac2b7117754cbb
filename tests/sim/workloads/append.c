#include "sim/workloads/append.h"

#include "sim/workloads/append_internal.h"

#define APPENDS_MIN 6 /* fewest appends after which a list is replaced by a new key */

/* For each feature, the percentage of runs that have it, and its highest probability in a run. */
static const struct {
    uint8_t runs_percent, percent_max;
} features[FEATURES] = {
    [FEATURE_PIPELINE] = {85, 90},   [FEATURE_INTERACTIVE] = {60, 40},
    [FEATURE_IDLE] = {40, 10},       [FEATURE_SCRIPT] = {85, 80},
    [FEATURE_FAIL] = {75, 40},       [FEATURE_SWEEP] = {50, 20},
    [FEATURE_SPIN] = {40, 20},       [FEATURE_BALLAST] = {40, 20},
    [FEATURE_KILL] = {40, 20},       [FEATURE_HANG_UP] = {50, 15},
    [FEATURE_WATCH] = {60, 40},      [FEATURE_SELECT] = {50, 30},
    [FEATURE_HELLO] = {40, 10},      [FEATURE_USERS] = {40, 60},
    [FEATURE_PUBLISH] = {50, 40},    [FEATURE_TIMER] = {40, 70},
    [FEATURE_GAPS] = {50, 60},       [FEATURE_LATE_READ] = {60, 90},
    [FEATURE_READ_BURST] = {70, 30},
};

static const struct client_ops ops_table = {"list client",
                                            'L',
                                            append_next_request,
                                            append_on_result,
                                            append_accepts_error,
                                            .any_database = true,
                                            .on_push = append_on_push,
                                            .on_send = append_on_send,
                                            SIM_INDEX_READS(lists)};

static uint32_t draw(struct append_workload *a, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&a->pool, min, max);
}

struct append_workload *append_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6c69737473));
    if (prng_below(&random, 3) && s->options.mode != SIM_BATCHES) return NULL;
    struct append_workload *a = mem_zalloc(sizeof *a);
    a->pool = (struct client_pool){.ops = &ops_table, .ctx = a, .random = random};
    a->pool.count = draw(a, 2, POOL_CLIENTS_MAX);
    a->pool.in_bursts = draw(a, 0, 1);
    a->pool.shares_nodes = draw(a, 0, 1);
    a->lists = draw(a, 2, draw(a, 0, 1) ? 4 : LISTS_MAX); /* few lists are hot keys */
    a->appends_max = draw(a, APPENDS_MIN, APPENDS_MAX);
    a->uses_redis_lists = draw(a, 0, 1);
    for (uint32_t f = 0; f < FEATURES; f++)
        if (draw(a, 0, 99) < features[f].runs_percent)
            a->percent[f] = draw(a, features[f].percent_max / 4, features[f].percent_max);
    a->history = cycles_new();
    client_pool_start(&a->pool, s);
    for (uint32_t i = 0; i < a->lists; i++) append_begin_list(a, i);
    SIM_COUNT(s, list_runs);
    return a;
}

void append_free(struct append_workload *a)
{
    if (!a) return;
    client_pool_deinit(&a->pool);
    cycles_free(a->history);
    mem_free(a->name);
    mem_free(a);
}

void append_require_progress(struct append_workload *a)
{
    if (!a) return;
    for (uint32_t i = 0; i < a->pool.count; i++)
        a->client[i].multi_required = a->client[i].script_required = true;
    a->percent[FEATURE_KILL] = 0;
    client_pool_extend_timeout(&a->pool);
}

void append_stop_requests(struct append_workload *a)
{
    if (a) a->quiet = true;
}

void append_require_final_reads(struct append_workload *a)
{
    if (!a) return;
    a->final_reads = true;
    io_wake(a->pool.io);
}

bool append_made_progress(const struct append_workload *a, char *missing, size_t size)
{
    bool done = true;
    for (uint32_t i = 0; a && i < a->pool.count; i++) {
        const struct list_client *t = &a->client[i];
        /* Its append in flight must enter the history, because other clients may have read it. */
        bool in_flight = a->pool.client[i].request_name;
        bool reads =
            a->final_reads && (in_flight || t->final_key_count || a->final_keys_assigned < a->keys);
        if (!t->multi_required && !t->script_required && !reads) continue;
        done = false;
        if (!sim_client_waits_longest(&a->pool.client[i])) continue;
        snprintf(missing, size, "list client %u received no successful reply to %s %s", i,
                 reads               ? "the final read of the lists"
                 : t->multi_required ? "a MULTI"
                                     : "a script",
                 a->pool.client[i].last_error);
    }
    return done;
}

void append_check_history(struct append_workload *a)
{
    SCOPED_BUF why = {0};
    if (!a) return;
    enum cycles_anomaly found = cycles_check(a->history, &why);
    if (found)
        sim_fail(a->pool.s, SIM_ISOLATION, "%s: %.*s", cycles_anomaly_name(found), (int)why.size,
                 (const char *)why.data);
}
