#include "sim/workloads/visibility.h"

#include "ring/slot.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define KEYS 3

enum request_kind {
    REQ_WRITE,
    REQ_DELETE,
    REQ_KEYS,
    REQ_SLOT,
    REQ_READ,
    REQ_ALL,
    REQ_SCAN,
    REQ_COUNT,
    REQ_SIZE,
    REQ_RANDOM
};
static const char *const request_names[] = {
    "MSET",          "DEL",           "KEYS", "GETKEYSINSLOT",
    "GET, READONLY", "KEYS in MULTI", "SCAN", "COUNTKEYSINSLOT",
    "DBSIZE",        "RANDOMKEY"};

struct acked {
    uint64_t at;
    int64_t value;
};

/* The keys that one client owns. The client switches to new keys after a write with an unknown
 * outcome, and after it has verified a deletion. */
struct key_set {
    uint32_t number; /* unique among all key sets of the run */
    char key[KEYS][SIM_KEY_MAX];
    int64_t value;    /* value of all keys in the set; 0 if they do not exist */
    bool deleting;    /* a DEL was sent and not rejected */
    bool deleted;     /* the DEL succeeded */
    struct buf acked; /* the acknowledged writes, as an array of struct acked */
};

/* The newest value of each key in a set that this connection has read or written. The keys are
 * tracked separately, because a READONLY read from another group may be older. */
struct newest_seen {
    uint32_t set_number;
    int64_t value[KEYS];
};

struct visibility_client {
    struct key_set keys;
    uint32_t connection; /* the connection to which `seen` applies */
    struct newest_seen seen[POOL_CLIENTS_MAX];
    /* the last connection that sent READONLY, and the last that wrote */
    uint32_t readonly_connection, write_connection;
    enum request_kind kind;
    uint64_t sent_at;
    /* parameters of the current READONLY read */
    uint32_t read_owner, read_set_number, key, lag_ms;
};

struct visibility_workload {
    struct client_pool pool; /* connection i belongs to client[i] */
    struct visibility_client client[POOL_CLIENTS_MAX];
    uint32_t set_count;
    bool quiet;
};

static uint64_t draw(struct visibility_workload *o, uint64_t min, uint64_t max)
{
    return client_pool_draw(&o->pool, min, max);
}

static void key_set_renew(struct visibility_workload *o, struct key_set *f)
{
    char prefix[SIM_KEY_MAX / 2];
    f->number = ++o->set_count;
    f->value = 0;
    f->deleting = f->deleted = false;
    buf_clear(&f->acked);
    snprintf(prefix, sizeof prefix, "seen%u", f->number);
    for (uint32_t k = 0; k < KEYS; k++) sim_key_in_range(f->key[k], prefix, k, KEYS);
}

/* ---- requests ---- */

static void put_key_set(struct sim_client *c, const char *name, const struct key_set *f,
                        int64_t value)
{
    char text[24];
    snprintf(text, sizeof text, "%lld", (long long)value);
    sim_client_put_head(c, 1 + (value ? 2 : 1) * KEYS);
    sim_client_put_arg(c, name);
    for (uint32_t k = 0; k < KEYS; k++) {
        sim_client_put_arg(c, f->key[k]);
        if (value) sim_client_put_arg(c, text);
    }
    sim_client_put_end(c);
}

static void put_scan(struct sim_client *c, const char *pattern)
{
    const char *const words[] = {"SCAN", "0", "MATCH", pattern, "COUNT", "100000"};
    sim_client_put_head(c, 6);
    for (int i = 0; i < 6; i++) sim_client_put_arg(c, words[i]);
    sim_client_put_end(c);
}

static void put_slot(struct sim_client *c, const char *key, bool counts)
{
    char slot[8];
    snprintf(slot, sizeof slot, "%u", slot_of(bytes_str(key)));
    if (counts) return sim_client_put(c, "CLUSTER", "COUNTKEYSINSLOT", slot);
    sim_client_put_head(c, 4);
    sim_client_put_arg(c, "CLUSTER");
    sim_client_put_arg(c, "GETKEYSINSLOT");
    sim_client_put_arg(c, slot);
    sim_client_put_arg(c, "100000");
    sim_client_put_end(c);
}

static void put_read(struct visibility_workload *o, struct sim_client *c,
                     struct visibility_client *l)
{
    static const uint32_t lags[] = {600, 1000, 3000, 3600000, 0}; /* 0: a linearizable read */
    char lag[16];
    l->read_owner = (uint32_t)draw(o, 0, o->pool.count - 1);
    l->read_set_number = o->client[l->read_owner].keys.number;
    l->readonly_connection = c->connection_count;
    l->lag_ms = lags[draw(o, 0, 4)];
    snprintf(lag, sizeof lag, "%u", l->lag_ms);
    if (l->lag_ms)
        sim_client_put(c, "READONLY", "MAXLAG", lag);
    else
        sim_client_put(c, "READWRITE", NULL, NULL);
    sim_client_put(c, "GET", o->client[l->read_owner].keys.key[l->key], NULL);
}

static enum request_kind draw_request_kind(struct visibility_workload *o,
                                           const struct visibility_client *l)
{
    uint64_t roll = draw(o, 0, 99);
    if (l->keys.deleted) return REQ_KEYS;
    if (roll < 25) return REQ_WRITE;
    if (roll < 30 && l->keys.value) return REQ_DELETE;
    if (roll >= 98) return REQ_ALL;
    if (roll >= 90) return (enum request_kind)(REQ_SCAN + roll % 4);
    return roll < 45 ? REQ_KEYS : roll < 50 ? REQ_SLOT : REQ_READ;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct visibility_workload *o = ctx;
    struct visibility_client *l = &o->client[c->id];
    char pattern[SIM_KEY_MAX];
    if (o->quiet) return false;
    if (l->connection != c->connection_count) memset(l->seen, 0, sizeof l->seen);
    l->connection = c->connection_count;
    l->kind = draw_request_kind(o, l);
    l->key = (uint32_t)draw(o, 0, KEYS - 1);
    l->sent_at = world_now(o->pool.s->w);
    snprintf(pattern, sizeof pattern, "seen%u:*", l->keys.number);
    sim_client_begin(c, request_names[l->kind]);
    switch (l->kind) {
    case REQ_WRITE: put_key_set(c, "MSET", &l->keys, l->keys.value + 1); break;
    case REQ_DELETE:
        put_key_set(c, "DEL", &l->keys, 0);
        l->keys.deleting = true;
        break;
    case REQ_KEYS: sim_client_put(c, "KEYS", pattern, NULL); break;
    case REQ_SCAN: put_scan(c, pattern); break;
    case REQ_SIZE:
    case REQ_RANDOM: sim_client_put(c, request_names[l->kind], NULL, NULL); break;
    case REQ_ALL:
        sim_client_put(c, "MULTI", NULL, NULL), sim_client_put(c, "KEYS", "seen*", NULL),
            sim_client_put(c, "EXEC", NULL, NULL);
        break;
    case REQ_COUNT:
    case REQ_SLOT: put_slot(c, l->keys.key[l->key], l->kind == REQ_COUNT); break;
    case REQ_READ: put_read(o, c, l);
    }
    return true;
}

/* ---- replies ---- */

static bool reply_has_key(struct bytes raw, const char *key)
{
    char item[SIM_KEY_MAX + 4];
    int size = snprintf(item, sizeof item, "\n%s\r\n", key);
    return memmem(raw.data, raw.size, item, (size_t)size);
}

/* Returns true if the array reply has two equal items. */
static bool has_duplicate(struct bytes raw)
{
    uint32_t count = (uint32_t)reply_parse(raw).number;
    struct bytes *item = mem_alloc((count + 1) * sizeof *item);
    bool found = false;
    if (reply_items(raw, item, count))
        for (uint32_t i = 0; i < count; i++)
            for (uint32_t j = 0; j < i; j++) found |= bytes_equal(item[i], item[j]);
    mem_free(item);
    return found;
}

/* Checks that the reply lists all of the client's keys if they exist, and none otherwise. Only SCAN
 * may return a key twice, as in Redis. */
static void check_keys(struct visibility_workload *o, struct sim_client *c, struct bytes raw)
{
    const struct visibility_client *l = &o->client[c->id];
    int64_t keys = l->keys.value ? KEYS : 0, found = 0;
    if (l->kind != REQ_SCAN && has_duplicate(raw))
        return sim_fail(o->pool.s, SIM_LINEARIZABILITY,
                        "visibility client %u, node %u: %s returned a key twice", c->id,
                        c->node + 1, request_names[l->kind]);
    for (uint32_t k = 0; k < KEYS; k++) found += reply_has_key(raw, l->keys.key[k]);
    if (found == keys) return;
    sim_fail(o->pool.s, SIM_LINEARIZABILITY,
             "visibility client %u, node %u: %s should report its %u keys as%s present, but "
             "returned %lld of them",
             c->id, c->node + 1, request_names[l->kind], KEYS, keys ? "" : " not",
             (long long)found);
}

/* Checks a SCAN reply only if it is the sole page, which must then contain all keys. */
static void check_scan(struct visibility_workload *o, struct sim_client *c, struct bytes raw)
{
    struct bytes item[2];
    if (!reply_items(raw, item, 2)) return sim_client_fail_protocol(c, raw);
    if (bytes_equal(reply_parse(item[0]).bytes, BYTES("0"))) check_keys(o, c, item[1]);
}

/* Checks only a lower bound, because other clients have keys too: the count must be at least
 * `least` while this client's keys exist. */
static void check_count(struct visibility_workload *o, struct sim_client *c, int64_t found,
                        int64_t least)
{
    const struct visibility_client *l = &o->client[c->id];
    if (l->keys.value && found < least)
        sim_fail(o->pool.s, SIM_LINEARIZABILITY,
                 "visibility client %u, node %u: %s missed existing keys", c->id, c->node + 1,
                 request_names[l->kind]);
}

/* KEYS in MULTI reads at a single point in time, so every key set must be either complete or
 * absent. */
static void check_all(struct visibility_workload *o, struct sim_client *c, struct bytes raw)
{
    struct bytes keys;
    if (!reply_items(raw, &keys, 1)) return sim_client_fail_protocol(c, raw);
    check_keys(o, c, keys);
    if (reply_parse(keys).number % KEYS)
        sim_fail(o->pool.s, SIM_LINEARIZABILITY,
                 "visibility client %u, node %u: KEYS in MULTI returned only some of the keys that "
                 "were written together",
                 c->id, c->node + 1);
}

static void check_slot(struct visibility_workload *o, struct sim_client *c, struct bytes raw)
{
    const struct visibility_client *l = &o->client[c->id];
    const char *key = l->keys.key[l->key];
    bool present = reply_has_key(raw, key);
    if (present == (l->keys.value > 0)) return;
    sim_fail(o->pool.s, SIM_LINEARIZABILITY,
             "visibility client %u, node %u: GETKEYSINSLOT returned %s, but the key is%s present",
             c->id, c->node + 1, present ? key : "no key", l->keys.value ? "" : " not");
}

/* Returns the newest value that was acknowledged more than MAXLAG before the read was sent, with a
 * margin for clock drift. */
static int64_t value_before(const struct visibility_workload *o, const struct visibility_client *l)
{
    const struct sim *s = o->pool.s;
    const struct buf *acked = &o->client[l->read_owner].keys.acked;
    const struct acked *a = (const struct acked *)(const void *)acked->data;
    uint64_t lag = l->lag_ms * MILLISECOND;
    lag += lag / 1000000 * (uint64_t)s->drift_ppm * 2;
    int64_t value = 0;
    for (size_t i = 0; i < acked->size / sizeof *a; i++)
        if (a[i].at + lag < l->sent_at) value = a[i].value;
    return value;
}

static void check_read(struct visibility_workload *o, struct sim_client *c, struct bytes raw)
{
    struct visibility_client *l = &o->client[c->id];
    const struct key_set *f = &o->client[l->read_owner].keys;
    struct newest_seen *newest = &l->seen[l->read_owner];
    struct parsed_reply v = reply_parse(raw);
    int64_t value = 0;
    if (l->read_set_number != f->number || f->deleting) return;
    if (reply_is_text(v) && !bytes_to_i64(v.bytes, &value)) {
        sim_client_fail_protocol(c, raw);
        return;
    }
    if (newest->set_number != f->number) *newest = (struct newest_seen){.set_number = f->number};
    int64_t before = value_before(o, l), seen = newest->value[l->key];
    if (value < seen || value < before)
        sim_fail(
            o->pool.s, SIM_LINEARIZABILITY,
            "visibility client %u, node %u: GET %s on a READONLY connection returned %lld, %s %lld",
            c->id, c->node + 1, f->key[l->key], (long long)value,
            value < seen ? "although the connection had already seen"
                         : "although MAXLAG requires at least",
            (long long)(value < seen ? seen : before));
    newest->value[l->key] = value;
    SIM_COUNT(o->pool.s, readonly_reads);
}

static void written(struct visibility_workload *o, struct sim_client *c)
{
    struct visibility_client *l = &o->client[c->id];
    struct key_set *f = &l->keys;
    struct acked a = {world_now(o->pool.s->w), ++f->value};
    buf_append(&f->acked, &a, sizeof a);
    l->seen[c->id].set_number = f->number;
    for (uint32_t k = 0; k < KEYS; k++) l->seen[c->id].value[k] = f->value;
}

/* Returns true if the reply may be stale. A follower may serve a single-group command on a READONLY
 * connection that has not written. */
static bool may_lag(const struct visibility_client *l, const struct sim_client *c)
{
    bool of_one = l->kind == REQ_SLOT || l->kind == REQ_COUNT;
    return of_one && l->readonly_connection == c->connection_count &&
           l->write_connection != c->connection_count;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct visibility_workload *o = ctx;
    struct visibility_client *l = &o->client[c->id];
    bool writes = l->kind == REQ_WRITE || l->kind == REQ_DELETE;
    if (how == SEEN_UNKNOWN && writes) key_set_renew(o, &l->keys);
    if (how == SEEN_REJECTED) l->keys.deleting = l->keys.deleted;
    if (how != SEEN_DONE) return;
    if (writes) l->write_connection = c->connection_count;
    if (may_lag(l, c)) return;
    SIM_COUNT(o->pool.s, visibility_checks);
    switch (l->kind) {
    case REQ_WRITE: written(o, c); break;
    case REQ_DELETE:
        l->keys.deleted = true;
        l->keys.value = 0;
        break;
    case REQ_KEYS:
        check_keys(o, c, raw);
        if (l->keys.deleted) key_set_renew(o, &l->keys);
        break;
    case REQ_SCAN: check_scan(o, c, raw); break;
    case REQ_COUNT: check_count(o, c, reply_parse(raw).number, 1); break;
    case REQ_SIZE: check_count(o, c, reply_parse(raw).number, KEYS); break;
    case REQ_RANDOM: check_count(o, c, reply_parse(raw).type != REPLY_TYPE_NIL, 1); break;
    case REQ_ALL: check_all(o, c, raw); break;
    case REQ_SLOT: check_slot(o, c, raw); break;
    case REQ_READ: check_read(o, c, raw);
    }
}

/* ---- setup ---- */

static const struct client_ops ops_table = {"visibility client",  'S',
                                            next_request,         on_result,
                                            .any_database = true, SIM_INDEX_READS(visibility)};

struct visibility_workload *visibility_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6f6e6c6f6f6b));
    if (prng_below(&random, 3)) return NULL;
    struct visibility_workload *o = mem_zalloc(sizeof *o);
    o->pool = (struct client_pool){.ops = &ops_table, .ctx = o, .random = random};
    o->pool.count = (uint32_t)draw(o, 2, POOL_CLIENTS_MAX);
    client_pool_start(&o->pool, s);
    for (uint32_t i = 0; i < o->pool.count; i++) key_set_renew(o, &o->client[i].keys);
    SIM_COUNT(s, visibility_runs);
    return o;
}

void visibility_free(struct visibility_workload *o)
{
    if (!o) return;
    client_pool_deinit(&o->pool);
    for (uint32_t i = 0; i < o->pool.count; i++) buf_deinit(&o->client[i].keys.acked);
    mem_free(o);
}

void visibility_stop_requests(struct visibility_workload *o)
{
    if (o) o->quiet = true;
}
