#include "sim/workloads/ledger.h"

#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "features/backup/standby/state.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "shard/key_layout.h"
#include "sim/checkers/commit_log.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>

#define DB             5 /* besides this workload, only append_requests.c uses it */
#define WRITERS        2 /* the pool's other clients read */
#define OBJECT_BYTES   2000
#define REJECTIONS_MIN 20

/* The keys. Readers read the accounts and the count. */
enum { ACCOUNTS = 6, COUNT = ACCOUNTS, NUMBERS, OBJECT = NUMBERS, KEYS };

/* A value of a key in a cluster's log. A missing key has the value 0. */
struct version {
    uint64_t commit_ts;
    const struct logged_txn *txn; /* if not NULL, the value is that of a PREPARE */
    int64_t value;
};

struct key_history {
    struct buf versions; /* an array of struct version, in the log's order */
    uint16_t slot;
};

struct request {
    enum { TRANSFER, FLUSH, READ } kind;
    uint32_t first, count; /* a read's keys */
    uint32_t changes;      /* these fields have the values from when it was sent */
    int64_t floor_ms, acknowledged;
    uint64_t sent_at;
};

struct site {
    struct ledger *l;
    struct client_pool pool;
    struct request request[POOL_CLIENTS_MAX];
    struct key_history history[NUMBERS];
    size_t entries_seen;
    uint64_t objid;
    uint64_t written_at, read_at; /* when the newest successful requests were sent */
    uint32_t rejections;
};

struct ledger {
    struct standby_run *run;
    struct site site[2];
    char key[KEYS][SIM_KEY_MAX];
    int64_t floor_ms; /* for L2; it refers to the clock of the source in period `floor_changes` */
    uint32_t floor_changes;
    int64_t acknowledged; /* the highest count */
    struct map counts;    /* the set of acknowledged counts */
    bool quiet;
};

/* ---- the history of the keys ---- */

static void add_version(struct key_history *h, struct version v)
{
    buf_append(&h->versions, &v, sizeof v);
}

static void note_object(struct site *t, const struct object *o)
{
    if (o->objid >= STANDBY_OBJID_MIN) return;
    if (o->objid < t->objid)
        sim_fail(t->pool.s, SIM_STANDBY_STATE,
                 "a new object has the id %" PRIx64 ", but an older one in its slot had %" PRIx64,
                 o->objid, t->objid);
    t->objid = o->objid;
}

static void note_row(struct site *t, const struct effect *e, struct version v)
{
    struct object o = {0};
    uint32_t k = 0;
    while (k < KEYS && !bytes_equal(keys_suffix(e->key, KEYS_META_HEAD), bytes_str(t->l->key[k])))
        k++;
    if (k == KEYS || (e->op == EFFECT_PUT && !object_decode(e->key, e->value, &o))) return;
    if (k == OBJECT) return o.objid && !v.txn ? note_object(t, &o) : (void)0;
    if (e->op == EFFECT_PUT) (void)bytes_to_i64(o.string, &v.value);
    t->history[k].slot = be16_get(e->key.data);
    add_version(&t->history[k], v);
}

static void note_effects(struct site *t, struct bytes effects, struct version v)
{
    struct effect e;
    struct txn_id id;
    struct txn_record record;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        for (uint32_t k = 0; e.op == EFFECT_CLEAR && e.dbs >> DB & 1 && k < NUMBERS; k++)
            if (t->history[k].slot >= e.slot && t->history[k].slot < e.slot_hi)
                add_version(&t->history[k], v);
        if (e.op != EFFECT_PUT && e.op != EFFECT_DEL) continue;
        if (keys_is_meta(e.key) && keys_meta_db(e.key) == DB) note_row(t, &e, v);
        if (e.op == EFFECT_PUT && txn_row_id(e.key, &id) && txn_record_get(e.value, &record) &&
            record.state == TXN_PREPARED)
            note_effects(t, record.effects,
                         (struct version){.txn = commit_log_txn(t->pool.s->commit_log, e.key)});
    }
}

static void read_log(struct site *t)
{
    const struct commit_log *log = t->pool.s->commit_log;
    for (; t->entries_seen < log->count; t->entries_seen++) {
        const struct logged_entry *e = &log->entry[t->entries_seen];
        note_effects(t, buf_bytes(&e->effects), (struct version){.commit_ts = e->commit_ts});
    }
}

/* Returns the first restore point that has the version. */
static int64_t version_ms(const struct version *v)
{
    if (!v->txn) return commit_ts_ms(v->commit_ts);
    return v->txn->prepared == v->txn->groups ? commit_ts_ms(v->txn->prepared_ts) : INT64_MAX;
}

/* Returns the value at a restore point. Lowers *next_ms to the next point that has another
 * version. */
static int64_t value_at(const struct key_history *h, int64_t point_ms, int64_t *next_ms)
{
    const struct version *all = (const struct version *)(const void *)h->versions.data;
    for (size_t i = h->versions.size / sizeof *all; i--;) {
        int64_t ms = version_ms(&all[i]);
        if (ms <= point_ms) return all[i].value;
        if (ms < *next_ms) *next_ms = ms;
    }
    return 0;
}

/* Returns the first restore point from q->floor_ms on that explains a read, or INT64_MAX. */
static int64_t find_point(struct site *source, const struct request *q, const int64_t *value)
{
    int64_t point_ms = q->floor_ms;
    read_log(source);
    while (point_ms != INT64_MAX) {
        int64_t next_ms = INT64_MAX;
        uint32_t i = 0;
        while (i < q->count &&
               value_at(&source->history[q->first + i], point_ms, &next_ms) == value[i])
            i++;
        if (i == q->count) break;
        point_ms = next_ms;
    }
    return point_ms;
}

static int64_t *floor_of(struct ledger *l)
{
    if (l->floor_changes != l->run->changes) l->floor_ms = 0;
    l->floor_changes = l->run->changes;
    return &l->floor_ms;
}

void ledger_note_point(struct ledger *l, int64_t point_ms)
{
    if (*floor_of(l) < point_ms) l->floor_ms = point_ms;
}

/* ---- requests ---- */

/* The object has element rows, so a transaction in doubt that creates it needs an object id. */
static void put_object(struct ledger *l, struct sim_client *c)
{
    char value[OBJECT_BYTES + 1];
    snprintf(value, sizeof value, "%0*u", OBJECT_BYTES, (unsigned)prng_u64(&c->pool->random));
    sim_client_put(c, "DEL", l->key[OBJECT], NULL);
    sim_client_put_head(c, 4);
    sim_client_put_arg(c, "HSET"), sim_client_put_arg(c, l->key[OBJECT]);
    sim_client_put_arg(c, "field"), sim_client_put_arg(c, value);
    sim_client_put_end(c);
}

static void put_transfer(struct ledger *l, struct sim_client *c)
{
    char amount[24];
    snprintf(amount, sizeof amount, "%" PRIu64, client_pool_draw(c->pool, 1, 1000000));
    sim_client_begin(c, "a transfer");
    sim_client_put(c, "MULTI", NULL, NULL);
    sim_client_put(c, "INCR", l->key[COUNT], NULL);
    sim_client_put(c, "DECRBY", l->key[client_pool_draw(c->pool, 0, ACCOUNTS - 1)], amount);
    sim_client_put(c, "INCRBY", l->key[client_pool_draw(c->pool, 0, ACCOUNTS - 1)], amount);
    if (client_pool_draw(c->pool, 0, 4) == 0) put_object(l, c);
    sim_client_put(c, "EXEC", NULL, NULL);
}

/* A read of one key takes no locks, and a follower may serve it. */
static void put_read(struct ledger *l, struct sim_client *c, struct request *q)
{
    bool all = client_pool_draw(c->pool, 0, 2) == 0;
    q->kind = READ;
    q->first = all ? 0 : (uint32_t)client_pool_draw(c->pool, 0, NUMBERS - 1);
    q->count = all ? NUMBERS : 1;
    sim_client_begin(c, all ? "an audit" : "a read of one key");
    sim_client_put_head(c, 1 + q->count);
    sim_client_put_arg(c, "MGET");
    for (uint32_t i = 0; i < q->count; i++) sim_client_put_arg(c, l->key[q->first + i]);
    sim_client_put_end(c);
}

static bool may_flush(const struct standby_run *r)
{
    return r->plan == PLAN_NO_PROMOTION;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct site *t = ctx;
    struct ledger *l = t->l;
    struct request *q = &t->request[c->id];
    *q = (struct request){.changes = l->run->changes,
                          .floor_ms = *floor_of(l),
                          .acknowledged = l->acknowledged,
                          .sent_at = world_now(t->pool.s->w)};
    if (c->id >= WRITERS && t->pool.s->site == l->run->primary && l->run->changes % 2 == 0 &&
        client_pool_draw(c->pool, 0, 7))
        return false; /* other workloads cover a primary's reads */
    if (sim_omits_request(t->pool.s)) return false;
    if (c->id >= WRITERS) return put_read(l, c, q), true;
    if (l->quiet) return false;
    if (!may_flush(l->run) || client_pool_draw(c->pool, 0, 40)) return put_transfer(l, c), true;
    q->kind = FLUSH;
    sim_client_begin(c, "a flush");
    sim_client_put(c, "FLUSHDB", NULL, NULL);
    return true;
}

/* ---- replies ---- */

static bool followed_throughout(const struct site *t, const struct request *q)
{
    return q->changes == t->l->run->changes && standby_follows(t->l->run, t->pool.s->site);
}

static void on_read(struct site *t, struct sim_client *c, const struct request *q, struct bytes raw)
{
    struct sim *s = t->pool.s;
    struct bytes item[NUMBERS];
    int64_t value[NUMBERS] = {0}, total = 0;
    if (!reply_items(raw, item, q->count)) return sim_client_fail_protocol(c, raw);
    for (uint32_t i = 0; i < q->count; i++) {
        struct parsed_reply v = reply_parse(item[i]);
        if (v.type != REPLY_TYPE_NIL && !bytes_to_i64(v.bytes, &value[i]))
            return sim_client_fail_protocol(c, raw);
        if (q->count == NUMBERS && i < ACCOUNTS) total += value[i];
    }
    t->read_at = q->sent_at;
    if (total)
        sim_fail(s, SIM_STANDBY_STATE, "node %u: the accounts sum to %" PRId64, c->node + 1, total);
    if (!followed_throughout(t, q)) return;
    int64_t point_ms = find_point(&t->l->site[!s->site], q, value);
    if (point_ms == INT64_MAX)
        return sim_fail(s, SIM_STANDBY_STATE,
                        "node %u: %s (%s is %" PRId64 ") matches no restore point from %" PRId64
                        " on",
                        c->node + 1, c->request_name, t->l->key[q->first], value[0], q->floor_ms);
    ledger_note_point(t->l, point_ms);
    SIM_COUNT(s, standby_reads);
}

static void check_count(struct site *t, struct sim_client *c, const struct request *q,
                        struct bytes raw)
{
    struct ledger *l = t->l;
    struct bytes item[5];
    if (!reply_items(raw, item, c->commands - 2)) return sim_client_fail_protocol(c, raw);
    int64_t count = reply_parse(item[0]).number;
    if (count <= q->acknowledged || map_get(&l->counts, (uint64_t)count))
        return sim_fail(t->pool.s, SIM_STANDBY_STATE,
                        "node %u acknowledges transfer number %" PRId64 " after number %" PRId64
                        ", so a write is lost or both clusters write",
                        c->node + 1, count, l->acknowledged);
    map_put(&l->counts, (uint64_t)count, l);
    if (count > l->acknowledged) l->acknowledged = count;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct site *t = ctx;
    const struct request *q = &t->request[c->id];
    const struct standby_run *r = t->l->run;
    if (how == SEEN_REJECTED && bytes_starts_with(bytes_str(c->first_error), "LOADING"))
        SIM_COUNT(t->pool.s, standby_loading);
    t->rejections += bytes_starts_with(bytes_str(c->first_error), "READONLY");
    if (how != SEEN_DONE) return;
    if (q->kind == READ) return on_read(t, c, q, raw);
    if (followed_throughout(t, q))
        sim_fail(t->pool.s, SIM_STANDBY_STATE, "node %u of a standby acknowledges %s", c->node + 1,
                 c->request_name);
    t->written_at = q->sent_at;
    t->rejections = 0;
    if (q->kind == FLUSH) SIM_COUNT(t->pool.s, standby_flushes);
    if (!may_flush(r) && !r->forced) check_count(t, c, q, raw);
}

/* ---- setup and progress ---- */

struct ledger *ledger_new(struct standby_run *r)
{
    struct ledger *l = mem_zalloc(sizeof *l);
    l->run = r;
    for (uint32_t k = 0; k < KEYS; k++) sim_key_in_range(l->key[k], "ledger", k * 3 % KEYS, KEYS);
    return l;
}

void ledger_start(struct ledger *l, struct sim *s)
{
    static const struct client_ops ops = {"ledger client", 'L', next_request, on_result};
    struct site *t = &l->site[s->site];
    t->l = l;
    t->pool = (struct client_pool){.ops = &ops, .ctx = t, .db = DB, .count = POOL_CLIENTS_MAX};
    prng_init(&t->pool.random, hash_mix(s->options.seed ^ 0x6c6564676572));
    client_pool_start(&t->pool, s);
    t->pool.think_ns = client_pool_draw(&t->pool, 15, 60) * MILLISECOND;
    t->pool.timeout_ns += SECOND;
}

void ledger_free(struct ledger *l)
{
    for (struct site *t = l->site; t < l->site + 2; t++) {
        client_pool_deinit(&t->pool);
        for (uint32_t k = 0; k < NUMBERS; k++) buf_deinit(&t->history[k].versions);
    }
    map_deinit(&l->counts);
    mem_free(l);
}

bool ledger_has_written(const struct ledger *l, const struct sim *s, uint64_t since)
{
    return l->site[s->site].written_at >= since;
}

bool ledger_has_read(const struct ledger *l, const struct sim *s, uint64_t since)
{
    return l->site[s->site].read_at >= since;
}

bool ledger_is_rejected(const struct ledger *l, const struct sim *s)
{
    return l->site[s->site].rejections >= REJECTIONS_MIN;
}

void ledger_stop_writes(struct ledger *l)
{
    l->quiet = true;
    read_log(&l->site[0]);
    if (l->run->site[1]) read_log(&l->site[1]);
}
