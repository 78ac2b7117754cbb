#include "sim/workloads/pubsub.h"

#include "base/array.h"
#include "node/core/core.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define PUBLISHERS 3          /* the first clients publish, and the others subscribe */
#define OWNER      PUBLISHERS /* the subscriber whose cache FILLER may fill */
#define FILLER     (OWNER + 1)
#define SCRIPT                                                                                     \
    "local n = redis.call('incr', KEYS[1]) if KEYS[2] then redis.call('incr', KEYS[2]) end "       \
    "redis.call('pub' .. 'lish', 'news', ARGV[1] .. ':' .. n) return n"
#define REJECTED 1 /* flag in a message's byte; bit i > 0 means that client i received it */
/* minimum number of PING replies before a missing invalidation counts as a failure */
#define STALE_PINGS 20

enum step { STEP_HELLO, STEP_SUBSCRIBE, STEP_TRACK, STEP_READ, STEP_CACHED, STEP_FILLING };

struct subscriber {
    uint32_t connection;
    enum step step;
    int64_t value;
    int64_t newest;              /* the counter's value in the last message on this connection */
    int64_t last_of[PUBLISHERS]; /* the number of the last message of each publisher */
    uint64_t stale_since;
    uint32_t pings; /* PING replies since the cached value became stale */
    bool progress_required;
    size_t first_owed; /* the first message that was sent after the subscription, or SIZE_MAX */
};

struct origin {
    uint32_t publisher, connection;
    bool is_plain, is_acknowledged;
};

struct pubsub_workload {
    struct client_pool pool;
    struct subscriber subscriber[POOL_CLIENTS_MAX];
    struct buf message;         /* a byte of flags for each message number */
    size_t sending[PUBLISHERS]; /* the first message number of each publisher's pipeline */
    struct buf origins;         /* a struct origin for each message number */
    size_t owed_end;            /* the number of messages when the faults ended */
    int64_t value;              /* the highest acknowledged value of the key */
    bool shares_cache; /* OWNER tracks with BCAST, and FILLER reads for it without tracking */
    bool quiet;
};

static struct origin *origin_of(const struct pubsub_workload *l, size_t message)
{
    return (struct origin *)(void *)l->origins.data + message;
}

static bool is_stale(const struct pubsub_workload *l, uint32_t i)
{
    const struct subscriber *h = &l->subscriber[i];
    return h->step == STEP_CACHED && h->connection == l->pool.client[i].connection_count &&
           h->value < l->value;
}

/* Increments the counter and, unless it is NULL, the key `other`. Publishes "number:counter". */
static void put_script(struct sim_client *c, const char *other, const char *number)
{
    sim_client_put_head(c, other ? 6 : 5);
    sim_client_put_arg(c, "EVAL");
    sim_client_put_arg(c, SCRIPT);
    sim_client_put_arg(c, other ? "2" : "1");
    sim_client_put_arg(c, "heard");
    if (other) sim_client_put_arg(c, other);
    sim_client_put_arg(c, number);
    sim_client_put_end(c);
    c->request[c->requests - 1].has_script = true;
}

/* Builds a script or a transaction, in one group or in two, or a PUBLISH with the counter 0. */
static void put_message(struct pubsub_workload *l, struct sim_client *c, bool is_plain)
{
    char number[24];
    snprintf(number, sizeof number, is_plain ? "%zu:0" : "%zu", l->message.size);
    buf_u8(&l->message, 0);
    buf_append(&l->origins, &(struct origin){c->id, c->connection_count, is_plain},
               sizeof(struct origin));
    (c->request_name ? sim_client_pipeline
                     : sim_client_begin)(c, is_plain ? "PUBLISH" : "an increment with PUBLISH");
    if (is_plain) return sim_client_put(c, "PUBLISH", "news", number);
    const char *other = client_pool_draw(&l->pool, 0, 1) ? "{heard}too" : "elsewhere";
    if (client_pool_draw(&l->pool, 0, 1)) return put_script(c, other, number);
    sim_client_put(c, "MULTI", NULL, NULL);
    put_script(c, NULL, number);
    /* A transaction that only reads the other group has a shorter commit. */
    sim_client_put(c, client_pool_draw(&l->pool, 0, 1) ? "INCR" : "GET", other, NULL);
    sim_client_put(c, "EXEC", NULL, NULL);
}

/* The publishers wait while any cache is stale, because another write would hide a lost
 * invalidation. */
static bool put_publish(struct pubsub_workload *l, struct sim_client *c)
{
    for (uint32_t i = PUBLISHERS; i < l->pool.count; i++)
        if (is_stale(l, i)) return false;
    /* So would a concurrent write, so one publisher is alone in every other second. */
    if (l->shares_cache && c->id && world_now(l->pool.s->w) / SECOND % 2) return false;
    uint64_t count = c->id == PUBLISHERS - 1 ? client_pool_draw(&l->pool, 1, 6) : 1;
    l->sending[c->id] = l->message.size;
    for (uint64_t i = 0; i < count; i++)
        put_message(l, c, count > 1 && !client_pool_draw(&l->pool, 0, 2));
    return true;
}

/* Builds the requests that differ if two connections share a cache. Returns false for the others.
 */
static bool put_shared(struct pubsub_workload *l, struct sim_client *c)
{
    static const char *const track[] = {"CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "heard"};
    struct subscriber *owner = &l->subscriber[OWNER];
    enum step step = l->subscriber[c->id].step;
    if (step < STEP_TRACK) return false;
    if (c->id == OWNER && step == STEP_TRACK) {
        sim_client_begin(c, "CLIENT");
        sim_client_put_head(c, COUNT_OF(track));
        for (size_t i = 0; i < COUNT_OF(track); i++) sim_client_put_arg(c, track[i]);
        sim_client_put_end(c);
        return true;
    }
    /* The owner is still in STEP_FILLING if the last read has failed. */
    bool fills = c->id == FILLER && (owner->step == STEP_READ || owner->step == STEP_FILLING);
    if (fills) owner->step = STEP_FILLING;
    sim_client_begin(c, fills ? "GET" : "PING");
    sim_client_put(c, c->request_name, fills ? "heard" : NULL, NULL);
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
    if (c->id < PUBLISHERS) return put_publish(l, c);
    /* After a reconnect, another node may deliver a delayed message again. */
    if (h->connection != c->connection_count) {
        h->connection = c->connection_count;
        h->step = STEP_HELLO;
        h->newest = 0;
        h->first_owed = SIZE_MAX;
        memset(h->last_of, 0, sizeof h->last_of);
        for (size_t i = 0; i < l->message.size; i++) l->message.data[i] &= (uint8_t) ~(1 << c->id);
    }
    if (l->shares_cache && put_shared(l, c)) return true;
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

static bool parse_payload(struct bytes payload, int64_t *number, int64_t *value)
{
    const uint8_t *colon = payload.size ? memchr(payload.data, ':', payload.size) : NULL;
    size_t at = colon ? (size_t)(colon - payload.data) : 0;
    return colon && bytes_to_i64(bytes_of(payload.data, at), number) &&
           bytes_to_i64(bytes_of(colon + 1, payload.size - at - 1), value);
}

static void check_order_of_connection(struct pubsub_workload *l, struct sim_client *c,
                                      int64_t number)
{
    const struct origin *all = (const struct origin *)(const void *)l->origins.data;
    int64_t *last = &l->subscriber[c->id].last_of[all[number].publisher];
    if (number < *last && all[number].connection == all[*last].connection)
        sim_fail(l->pool.s, SIM_LINEARIZABILITY,
                 "subscriber %u, node %u: message %lld was delivered after message %lld of the "
                 "same connection",
                 c->id, c->node + 1, (long long)number, (long long)*last);
    *last = number;
}

static bool on_push(void *ctx, struct sim_client *c, struct bytes raw)
{
    struct pubsub_workload *l = ctx;
    struct subscriber *h = &l->subscriber[c->id];
    struct bytes item[3];
    int64_t number, value;
    if (!reply_items(raw, item, 3)) {
        if (h->step == STEP_CACHED || h->step == STEP_FILLING) h->step = STEP_READ;
        /* The next read should arrive while the write is pending. */
        if (l->shares_cache && l->pool.client[FILLER].open) l->pool.client[FILLER].next_at = 0;
        SIM_COUNT(l->pool.s, invalidated);
        return true;
    }
    if (!bytes_equal(reply_parse(item[0]).bytes, BYTES("message"))) return false;
    if (!parse_payload(reply_parse(item[2]).bytes, &number, &value) ||
        (size_t)number >= l->message.size)
        return false;
    mark(l, (size_t)number, (uint8_t)(1 << c->id));
    check_order_of_connection(l, c, number);
    if (!value) return true;
    if (value <= h->newest)
        sim_fail(l->pool.s, SIM_LINEARIZABILITY,
                 "subscriber %u, node %u: the message of increment %lld was delivered after that "
                 "of increment %lld",
                 c->id, c->node + 1, (long long)value, (long long)h->newest);
    h->newest = value;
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

static void cache_value(struct subscriber *h, struct bytes raw)
{
    h->step = STEP_CACHED;
    h->value = h->pings = 0;
    (void)bytes_to_i64(reply_parse(raw).bytes, &h->value);
}

/* Nodes of an earlier release do not announce their channels. */
static bool announces_losses(const struct sim *s, const struct sim_client *c)
{
    const struct member *m = &s->member[c->node];
    return m->state == MEMBER_UP && node_cluster_version(m->node) >= 28;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct pubsub_workload *l = ctx;
    struct subscriber *h = &l->subscriber[c->id];
    struct bytes item[3];
    if (c->id < PUBLISHERS && how == SEEN_REJECTED)
        mark(l, l->sending[c->id] + c->current, REJECTED);
    if (c->id < PUBLISHERS && how == SEEN_DONE)
        origin_of(l, l->sending[c->id] + c->current)->is_acknowledged = true;
    if (how == SEEN_DONE && !strcmp(c->request_name, "SUBSCRIBE") && announces_losses(l->pool.s, c))
        h->first_owed = l->message.size;
    if (how != SEEN_DONE || !strcmp(c->request[c->current].name, "PUBLISH")) return;
    if (c->id < PUBLISHERS) {
        int64_t value = reply_parse(reply_items(raw, item, 2) ? item[0] : raw).number;
        if (value > l->value) l->value = value;
    } else if (!strcmp(c->request_name, "PING")) {
        on_ping_reply(l, c);
    } else if (strcmp(c->request_name, "GET") != 0) {
        h->step++;
    } else if (!l->shares_cache) {
        cache_value(h, raw);
    } else if (l->subscriber[OWNER].step == STEP_FILLING) { /* no invalidation has arrived since */
        cache_value(&l->subscriber[OWNER], raw);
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
    l->pool = (struct client_pool){
        .ops = &ops_table, .ctx = l, .random = random, .count = PUBLISHERS + 2};
    client_pool_start(&l->pool, s);
    l->shares_cache = client_pool_draw(&l->pool, 0, 1);
    for (uint32_t i = PUBLISHERS; i < l->pool.count; i++) l->subscriber[i].first_owed = SIZE_MAX;
    SIM_COUNT(s, pubsub_runs);
    return l;
}

void pubsub_workload_free(struct pubsub_workload *l)
{
    if (!l) return;
    client_pool_deinit(&l->pool);
    buf_deinit(&l->message);
    buf_deinit(&l->origins);
    mem_free(l);
}

void pubsub_workload_require_progress(struct pubsub_workload *l)
{
    if (!l) return;
    for (uint32_t i = PUBLISHERS; i < l->pool.count; i++) l->subscriber[i].progress_required = true;
    l->owed_end = l->message.size;
    client_pool_extend_timeout(&l->pool);
}

void pubsub_workload_stop_requests(struct pubsub_workload *l)
{
    if (l) l->quiet = true;
}

/* Returns the first message that subscriber `i` lacks although it is still connected, or SIZE_MAX.
 * A plain PUBLISH needs no majority, so no other node may know of it if its own has failed. */
static size_t find_missed(const struct pubsub_workload *l, uint32_t i)
{
    const struct subscriber *h = &l->subscriber[i];
    if (h->connection != l->pool.client[i].connection_count) return SIZE_MAX;
    for (size_t m = h->first_owed; m < l->owed_end; m++) {
        const struct origin *o = origin_of(l, m);
        bool may_vanish =
            o->is_plain && o->connection != l->pool.client[o->publisher].connection_count;
        if (o->is_acknowledged && !may_vanish && !(l->message.data[m] & 1 << i)) return m;
    }
    return SIZE_MAX;
}

bool pubsub_workload_made_progress(const struct pubsub_workload *l, char *missing, size_t size)
{
    for (uint32_t i = PUBLISHERS; l && i < l->pool.count; i++) {
        if (l->subscriber[i].progress_required) {
            snprintf(missing, size, "subscriber %u received no message", i);
            return false;
        }
        if (find_missed(l, i) == SIZE_MAX) continue;
        snprintf(missing, size, "subscriber %u has missed message %zu, and is still connected", i,
                 find_missed(l, i));
        return false;
    }
    return true;
}
