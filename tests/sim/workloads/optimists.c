#include "sim/workloads/optimists.h"

#include "redis/encoding/fields.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define CLIENTS 3
#define KEY     "tally"
#define FIRST   1000000 /* all values have one length, so an update leaves the meta row alone */

enum step { STEP_READONLY, STEP_READ, STEP_WRITE };

struct optimist {
    uint32_t connection;
    enum step step;
    int64_t value; /* as read after WATCH */
};

struct optimists {
    struct client_pool pool;
    struct optimist optimist[CLIENTS];
    struct map raised; /* its keys are the values that acknowledged transactions have read */
    char padding[FIELDS_PACKED_MAX + 1];
    bool quiet;
};

static void put_write(const struct optimists *w, struct sim_client *c, int64_t value)
{
    char next[24];
    snprintf(next, sizeof next, "%lld", (long long)value + 1);
    sim_client_begin(c, "an optimistic update");
    SIM_PUT(c, "MULTI");
    if (value == FIRST) SIM_PUT(c, "HSET", KEY, "padding", w->padding);
    SIM_PUT(c, "HSET", KEY, "n", next);
    SIM_PUT(c, "EXEC");
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct optimists *w = ctx;
    struct optimist *o = &w->optimist[c->id];
    if (w->quiet) return false;
    if (o->connection != c->connection_count) *o = (struct optimist){c->connection_count};
    if (o->step == STEP_READONLY) {
        sim_client_begin(c, "READONLY");
        SIM_PUT(c, "READONLY");
    } else if (o->step == STEP_READ) {
        sim_client_begin(c, "WATCH");
        SIM_PUT(c, "WATCH", KEY);
        sim_client_pipeline(c, "HGET");
        SIM_PUT(c, "HGET", KEY, "n");
    } else {
        put_write(w, c, o->value);
    }
    return true;
}

static void note_commit(struct optimists *w, const struct sim_client *c, int64_t value)
{
    struct sim *s = w->pool.s;
    if (map_get(&w->raised, (uint64_t)value))
        sim_fail(s, SIM_ISOLATION,
                 "a READONLY client of node %u raised the counter from %lld after WATCH, but so "
                 "did another transaction",
                 c->node + 1, (long long)value);
    else
        map_put(&w->raised, (uint64_t)value, w);
    SIM_COUNT(s, optimistic_commits);
}

/* After a failure, a new connection makes sure that no update lacks its WATCH. */
static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct optimists *w = ctx;
    struct optimist *o = &w->optimist[c->id];
    if (how != SEEN_DONE) {
        c->switch_node = true;
    } else if (!strcmp(c->request_name, "HGET")) {
        if (!bytes_to_i64(reply_parse(raw).bytes, &o->value)) o->value = FIRST;
        o->step = STEP_WRITE;
        c->next_at = 0;
    } else if (strcmp(c->request_name, "WATCH") != 0) {
        if (reply_parse(raw).type == REPLY_TYPE_ARRAY) note_commit(w, c, o->value);
        o->step = STEP_READ;
    }
}

static const struct client_ops ops_table = {"optimistic client", 'O', next_request, on_result,
                                            .any_database = true};

struct optimists *optimists_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6f7074696d));
    if (prng_below(&random, 4)) return NULL;
    struct optimists *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){.ops = &ops_table, .ctx = w, .random = random, .count = CLIENTS};
    memset(w->padding, 'x', FIELDS_PACKED_MAX);
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 30 * MILLISECOND;
    return w;
}

void optimists_free(struct optimists *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    map_deinit(&w->raised);
    mem_free(w);
}

void optimists_stop_requests(struct optimists *w)
{
    if (w) w->quiet = true;
}
