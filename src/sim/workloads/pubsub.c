#include "sim/workloads/pubsub.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define PUBLISHER 0 /* index of the publishing client */
#define REJECTED  1 /* flag in a message's byte; bit i > 0 means that client i received it */
/* minimum number of PING replies before a missing invalidation counts as a failure */
#define STALE_PINGS 20

enum step { STEP_HELLO, STEP_SUBSCRIBE, STEP_TRACK, STEP_READ, STEP_CACHED };

struct subscriber {
    uint32_t connection;
    enum step step;
    int64_t value;
    int64_t newest; /* the highest message number received on this connection */
    uint64_t stale_since;
    uint32_t pings; /* PING replies since the cached value became stale */
    bool progress_required;
};

struct pubsub_workload {
    struct client_pool pool;
    struct subscriber subscriber[POOL_CLIENTS_MAX];
    struct buf message;
    uint32_t connection; /* identifies the publisher's current connection */
    size_t first;        /* the first message published on that connection */
    int64_t value;       /* the last acknowledged value of the key */
    bool quiet;
};

static bool is_stale(const struct pubsub_workload *l, uint32_t i)
{
    const struct subscriber *h = &l->subscriber[i];
    return h->step == STEP_CACHED && h->connection == l->pool.client[i].connection_count &&
           h->value < l->value;
}

/* Builds the publisher's transaction. The publisher waits while any cache is stale, because another
 * write would hide a lost invalidation. */
static bool put_publish(struct pubsub_workload *l, struct sim_client *c)
{
    char number[24];
    for (uint32_t i = 1; i < l->pool.count; i++)
        if (is_stale(l, i)) return false;
    if (l->connection != c->connection_count)
        l->connection = c->connection_count, l->first = l->message.size;
    snprintf(number, sizeof number, "%zu", l->message.size);
    buf_u8(&l->message, 0);
    sim_client_begin(c, "an increment with PUBLISH");
    sim_client_put(c, "MULTI", NULL, NULL), sim_client_put(c, "INCR", "heard", NULL);
    sim_client_put(c, "INCR", client_pool_draw(&l->pool, 0, 1) ? "{heard}too" : "elsewhere", NULL);
    sim_client_put(c, "PUBLISH", "news", number), sim_client_put(c, "EXEC", NULL, NULL);
    return true;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    static const char *const words[][3] = {{"HELLO", "3"},
                                           {"SUBSCRIBE", "news"},
                                           {"CLIENT", "TRACKING", "ON"},
                                           {"GET", "heard"},
                                           {"PING"}};
    struct pubsub_workload *l = ctx;
    struct subscriber *h = &l->subscriber[c->id];
    if (l->quiet) return false;
    if (c->id == PUBLISHER) return put_publish(l, c);
    /* After a reconnect, another node may deliver a delayed message again. */
    if (h->connection != c->connection_count) {
        h->connection = c->connection_count, h->step = STEP_HELLO, h->newest = 0;
        for (size_t i = 0; i < l->message.size; i++) l->message.data[i] &= (uint8_t) ~(1 << c->id);
    }
    sim_client_begin(c, words[h->step][0]);
    sim_client_put(c, words[h->step][0], words[h->step][1], words[h->step][2]);
    return true;
}

static void mark(struct pubsub_workload *l, size_t message, uint8_t bit)
{
    uint8_t *bits = &l->message.data[message];
    if (*bits & bit || (*bits && (*bits | bit) & REJECTED))
        sim_fail(l->pool.s, SIM_ATOMICITY,
                 "message %zu was delivered twice, or although its transaction was rejected",
                 message);
    *bits |= bit;
}

static bool on_push(void *ctx, struct sim_client *c, struct bytes raw)
{
    struct pubsub_workload *l = ctx;
    struct subscriber *h = &l->subscriber[c->id];
    struct bytes item[3];
    int64_t number;
    if (!reply_items(raw, item, 3)) {
        if (h->step == STEP_CACHED) h->step = STEP_READ;
        SIM_COUNT(l->pool.s, invalidated);
        return true;
    }
    if (!bytes_equal(reply_parse(item[0]).bytes, BYTES("message"))) return false;
    if (!bytes_to_i64(reply_parse(item[2]).bytes, &number) || (size_t)number >= l->message.size)
        return false;
    mark(l, (size_t)number, (uint8_t)(1 << c->id));
    if (number < h->newest && (size_t)number >= l->first)
        sim_fail(l->pool.s, SIM_ATOMICITY, "message %lld was delivered after message %lld",
                 (long long)number, (long long)h->newest);
    if (number > h->newest) h->newest = number;
    h->progress_required = false;
    SIM_COUNT(l->pool.s, messages);
    return true;
}

static void on_ping_reply(struct pubsub_workload *l, struct sim_client *c)
{
    struct sim *s = l->pool.s;
    struct subscriber *h = &l->subscriber[c->id];
    uint64_t now = world_now(s->w);
    if (!is_stale(l, c->id) || !h->pings++) h->stale_since = now;
    if (h->pings > STALE_PINGS &&
        now > h->stale_since + (2 * s->knobs.timing.election_ms + 2000) * MILLISECOND)
        sim_fail(s, SIM_LINEARIZABILITY,
                 "subscriber %u, node %u: it caches %lld and received no invalidation for the new "
                 "value %lld",
                 c->id, c->node + 1, (long long)h->value, (long long)l->value);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct pubsub_workload *l = ctx;
    struct subscriber *h = &l->subscriber[c->id];
    struct bytes item[3];
    if (c->id == PUBLISHER && how == OUTCOME_REJECTED) mark(l, l->message.size - 1, REJECTED);
    if (how != OUTCOME_DONE) return;
    if (c->id == PUBLISHER) {
        if (reply_items(raw, item, 3)) l->value = reply_parse(item[0]).number;
    } else if (!strcmp(c->request_name, "PING")) {
        on_ping_reply(l, c);
    } else if (h->step++ == STEP_READ) {
        h->value = h->pings = 0;
        (void)bytes_to_i64(reply_parse(raw).bytes, &h->value);
    }
}

static const struct client_ops ops_table = {
    "pubsub client", 'H', next_request, on_result, .any_database = true, .on_push = on_push};

struct pubsub_workload *pubsub_workload_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6c697374656e));
    if (prng_below(&random, 4)) return NULL;
    struct pubsub_workload *l = mem_zalloc(sizeof *l);
    l->pool = (struct client_pool){.ops = &ops_table, .ctx = l, .random = random, .count = 3};
    client_pool_start(&l->pool, s);
    SIM_COUNT(s, pubsub_runs);
    return l;
}

void pubsub_workload_free(struct pubsub_workload *l)
{
    if (!l) return;
    client_pool_deinit(&l->pool);
    buf_deinit(&l->message);
    mem_free(l);
}

void pubsub_workload_require_progress(struct pubsub_workload *l)
{
    if (!l) return;
    for (uint32_t i = 1; i < l->pool.count; i++) l->subscriber[i].progress_required = true;
    client_pool_extend_timeout(&l->pool);
}

void pubsub_workload_stop_requests(struct pubsub_workload *l)
{
    if (l) l->quiet = true;
}

bool pubsub_workload_made_progress(const struct pubsub_workload *l, char *missing, size_t size)
{
    for (uint32_t i = 1; l && i < l->pool.count; i++)
        if (l->subscriber[i].progress_required)
            return snprintf(missing, size, "subscriber %u received no message", i), false;
    return true;
}
