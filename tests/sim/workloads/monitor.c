#include "sim/workloads/monitor.h"

#include "ring/slot.h"
#include "shard/key_layout.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define LARGE_DB         3 /* its keys never expire; no other workload uses it or the next one */
#define SMALL_DB         4 /* its key has an expiry */
#define SMALL_TAG        "small"
#define BATCH_KEYS       50
#define BATCHES_MAX      8
#define POLL_INTERVAL_NS (200 * MILLISECOND)

struct monitor_workload {
    struct client_pool monitor, loader; /* one client each, in SMALL_DB and in LARGE_DB */
    uint32_t batches_left;
    bool has_small_key, quiet;
};

/* ---- requests ---- */

static bool next_batch(void *ctx, struct sim_client *c)
{
    struct monitor_workload *w = ctx;
    if (w->quiet || !w->batches_left) return false;
    for (uint32_t i = 0; i < BATCH_KEYS; i++) {
        char key[SIM_KEY_MAX];
        snprintf(key, sizeof key, "{%u}large", w->batches_left * BATCH_KEYS + i);
        (i ? sim_client_pipeline : sim_client_begin)(c, "SET");
        sim_client_put(c, "SET", key, "1");
    }
    return true;
}

static bool next_poll(void *ctx, struct sim_client *c)
{
    static const char *const write[] = {"SETEX", "{" SMALL_TAG "}", "100000000", "1"};
    struct monitor_workload *w = ctx;
    if (w->quiet) return false;
    sim_client_begin(c, w->has_small_key ? "INFO" : "SETEX");
    if (w->has_small_key) {
        sim_client_put(c, "INFO", NULL, NULL);
        return true;
    }
    sim_client_put_head(c, 4);
    for (int i = 0; i < 4; i++) sim_client_put_arg(c, write[i]);
    sim_client_put_end(c);
    return true;
}

/* ---- checks ---- */

static void check_info(struct sim_client *c, struct bytes raw)
{
    struct sim *s = c->pool->s;
    struct bytes large = reply_find(raw, "\r\ndb3:keys=");
    SIM_COUNT(s, info_polls);
    if (reply_find(raw, "\r\ndb4:keys=1,expires=1,").data) SIM_COUNT(s, info_estimates);
    if (!large.data) return;
    const uint8_t *comma = memchr(large.data, ',', (size_t)(raw.data + raw.size - large.data));
    if (!comma || !bytes_starts_with(bytes_of(comma, (size_t)(raw.data + raw.size - comma)),
                                     ",expires=0,avg_ttl=0\r"))
        sim_fail(s, SIM_PROTOCOL, "node %u reports keys with an expiry in a database without any",
                 c->node + 1);
}

static void on_poll(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct monitor_workload *w = ctx;
    if (how != SEEN_DONE) return;
    if (w->has_small_key) check_info(c, raw);
    w->has_small_key = true;
    c->switch_node = true;
}

static void on_write(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct monitor_workload *w = ctx;
    (void)raw;
    if (how == SEEN_DONE && c->current + 1 == c->requests) w->batches_left--;
}

void monitor_workload_check_read(struct monitor_workload *w, uint32_t host, struct bytes lo,
                                 struct bytes hi)
{
    /* scan_databases reads a single row, from the start of a kind to the end of a slot range. */
    if (!w || lo.size < 3 || (lo.size == 3 && hi.size < 3)) return;
    struct sim *s = w->monitor.s;
    bool small = lo.data[2] == keys_meta_kind(SMALL_DB);
    if (!small && lo.data[2] != keys_meta_kind(LARGE_DB)) return;
    SIM_COUNT(s, info_range_reads);
    if (!world_runs_work(s->w, host) &&
        !(hi.size < 3 && s->feeds)) /* FEED SCAN visits all databases */
        sim_fail(s, SIM_LIVENESS, "node %u reads keys for a report on its event loop", host + 1);
    else if (small && hi.size == 3 /* exports read many slots at once */ &&
             be16_get(lo.data) != slot_of(BYTES(SMALL_TAG)))
        sim_fail(s, SIM_LIVENESS,
                 "node %u reads slot %u for a report on a database without keys there", host + 1,
                 be16_get(lo.data));
}

/* ---- setup ---- */

static const struct client_ops monitor_ops = {"monitor", 'M', next_poll, on_poll};
static const struct client_ops loader_ops = {"monitor's loader", 'L', next_batch, on_write};

struct monitor_workload *monitor_workload_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6d6f6e69746f72));
    if (prng_below(&random, 3)) return NULL;
    struct monitor_workload *w = mem_zalloc(sizeof *w);
    w->batches_left = 2 + (uint32_t)prng_below(&random, BATCHES_MAX - 1);
    w->monitor = (struct client_pool){.ops = &monitor_ops, .ctx = w, .db = SMALL_DB, .count = 1};
    w->loader = (struct client_pool){.ops = &loader_ops, .ctx = w, .db = LARGE_DB, .count = 1};
    prng_init(&w->monitor.random, prng_u64(&random));
    prng_init(&w->loader.random, prng_u64(&random));
    client_pool_start(&w->monitor, s);
    client_pool_start(&w->loader, s);
    w->monitor.think_ns += POLL_INTERVAL_NS;
    return w;
}

void monitor_workload_free(struct monitor_workload *w)
{
    if (!w) return;
    client_pool_deinit(&w->monitor);
    client_pool_deinit(&w->loader);
    mem_free(w);
}

void monitor_workload_stop_requests(struct monitor_workload *w)
{
    if (w) w->quiet = true;
}
