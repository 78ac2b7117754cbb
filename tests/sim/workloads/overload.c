#include "sim/workloads/overload.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define POOLS       6 /* each pool has POOL_CLIENTS_MAX clients */
#define BURST_EVERY (700 * MILLISECOND)
#define BURST_LASTS (10 * MILLISECOND)

struct request_state {
    bool writes;
    int64_t floor; /* the highest value that any client had seen when the request was sent */
};

struct burst_pool {
    struct client_pool pool;
    struct overload_workload *overload;
    /* one of its clients must still complete a request after the fault phase */
    bool progress_required;
    struct request_state request[POOL_CLIENTS_MAX];
};

struct overload_workload {
    struct burst_pool burst[POOLS];
    char key[2][SIM_KEY_MAX];
    int64_t highest; /* the highest counter value in any reply */
    int64_t ceiling; /* number of increments that were sent and not rejected */
    uint32_t served; /* requests that were completed after the faults ended */
    bool faults_ended, quiet;
};

static uint64_t seed_hash(const struct sim *s)
{
    return hash_mix(s->options.seed ^ 0x63726f7764);
}

static bool is_enabled(const struct sim *s)
{
    return seed_hash(s) % 8 == 0;
}

uint32_t overload_queue_ms(const struct sim *s)
{
    static const uint32_t ms[] = {0, 1, 5, 200};
    return is_enabled(s) ? ms[seed_hash(s) / 8 % 4] : 0;
}

static void put_script(struct sim_client *c, const char *first, const char *second, bool declared)
{
    sim_client_put_head(c, 5);
    sim_client_put_arg(c, "EVAL");
    sim_client_put_arg(c, declared
                              ? "return {redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])}"
                              : "return {redis.call('INCR',ARGV[1]),redis.call('INCR',ARGV[2])}");
    sim_client_put_arg(c, declared ? "2" : "0");
    sim_client_put_arg(c, first);
    sim_client_put_arg(c, second);
    sim_client_put_end(c);
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct burst_pool *burst = ctx;
    struct overload_workload *overload = burst->overload;
    struct request_state *r = &burst->request[c->id];
    uint64_t now = io_now(c->pool->io);
    /* A slow cluster cannot serve all clients at once, so after the fault phase a pool stops as
     * soon as it has completed a request. */
    bool active =
        overload->faults_ended ? burst->progress_required : now % BURST_EVERY <= BURST_LASTS;
    if (overload->quiet || !active) {
        c->next_at = now - now % BURST_EVERY + BURST_EVERY;
        return false;
    }
    uint64_t kind = client_pool_draw(c->pool, 0, 3), order = client_pool_draw(c->pool, 0, 1);
    const char *first = overload->key[order], *second = overload->key[!order];
    r->writes = kind != 0;
    r->floor = overload->highest;
    overload->ceiling += r->writes;
    sim_client_begin(c, r->writes ? "an increment of the hot keys" : "a read of the hot keys");
    if (kind == 0) {
        sim_client_put(c, "MGET", first, second);
    } else if (kind == 1) {
        sim_client_put(c, "MULTI", NULL, NULL);
        sim_client_put(c, "INCR", first, NULL);
        sim_client_put(c, "INCR", second, NULL);
        sim_client_put(c, "EXEC", NULL, NULL);
    } else {
        put_script(c, first, second, kind == 2);
    }
    return true;
}

/* A missing key counts as 0. */
static int64_t value_of(struct bytes item)
{
    struct parsed_reply v = reply_parse(item);
    int64_t value = v.type == REPLY_TYPE_INTEGER ? v.number : 0;
    if (reply_is_text(v)) (void)bytes_to_i64(v.bytes, &value);
    return value;
}

static void take_reply(struct burst_pool *burst, struct sim_client *c, struct bytes raw)
{
    struct request_state *r = &burst->request[c->id];
    struct bytes item[2];
    if (!reply_items(raw, item, 2)) return sim_client_fail_protocol(c, raw);
    int64_t value = value_of(item[0]);
    if (value != value_of(item[1]) || value < r->floor + r->writes)
        sim_fail(c->pool->s, SIM_ATOMICITY,
                 "%s on node %u returned %lld and %lld; both must be equal and include the earlier "
                 "value %lld",
                 c->request_name, c->node + 1, (long long)value, (long long)value_of(item[1]),
                 (long long)r->floor);
    if (value > burst->overload->highest) burst->overload->highest = value;
    burst->progress_required = false;
    burst->overload->served += burst->overload->faults_ended;
    SIM_COUNT(c->pool->s, overload_done);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct burst_pool *burst = ctx;
    struct overload_workload *overload = burst->overload;
    if (how == SEEN_DONE) take_reply(burst, c, raw);
    if (how == SEEN_REJECTED) overload->ceiling -= burst->request[c->id].writes;
    if (how == SEEN_REJECTED && bytes_starts_with(raw, "TRYAGAIN overloaded"))
        SIM_COUNT(c->pool->s, overload_rejected);
    if (overload->highest > overload->ceiling)
        sim_fail(c->pool->s, SIM_ATOMICITY, "the hot keys are at %lld after only %lld increments",
                 (long long)overload->highest, (long long)overload->ceiling);
}

static const struct client_ops ops_table = {"overload client", 'W', next_request, on_result,
                                            .any_database = true};

struct overload_workload *overload_new(struct sim *s)
{
    if (!is_enabled(s)) return NULL;
    struct overload_workload *overload = mem_zalloc(sizeof *overload);
    for (uint32_t i = 0; i < 2; i++) sim_key_in_range(overload->key[i], "hot", i, 2);
    for (uint32_t i = 0; i < POOLS; i++) {
        struct burst_pool *burst = &overload->burst[i];
        burst->overload = overload;
        burst->pool =
            (struct client_pool){.ops = &ops_table, .ctx = burst, .count = POOL_CLIENTS_MAX};
        prng_init(&burst->pool.random, seed_hash(s) + i);
        client_pool_start(&burst->pool, s);
        burst->pool.think_ns = MILLISECOND;
    }
    SIM_COUNT(s, overload_runs);
    return overload;
}

void overload_free(struct overload_workload *overload)
{
    for (uint32_t i = 0; overload && i < POOLS; i++) client_pool_deinit(&overload->burst[i].pool);
    mem_free(overload);
}

void overload_require_progress(struct overload_workload *overload)
{
    for (uint32_t i = 0; overload && i < POOLS; i++) {
        overload->faults_ended = overload->burst[i].progress_required = true;
        client_pool_extend_timeout(&overload->burst[i].pool);
    }
}

void overload_stop_requests(struct overload_workload *overload)
{
    if (overload) overload->quiet = true;
}

uint32_t overload_backlog(const struct overload_workload *overload)
{
    return overload ? POOLS * POOL_CLIENTS_MAX - overload->served : 0;
}

bool overload_made_progress(const struct overload_workload *overload, char *missing, size_t size)
{
    for (uint32_t i = 0; overload && i < POOLS; i++) {
        if (!overload->burst[i].progress_required) continue;
        snprintf(missing, size, "overload client pool %u completed no request %s", i,
                 overload->burst[i].pool.client[0].last_error);
        return false;
    }
    return true;
}
