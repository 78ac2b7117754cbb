#include "sim/workloads/lifetimes.h"

#include "sim/checkers/commit_log.h"
#include "sim/faults/wrong_clocks.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define WRITER       0 /* the other clients read */
#define ITEMS        6
#define KEPT_MS      300 /* an item is replaced this long after its time */
#define ANCHORS      4   /* absent keys in different groups */
#define FINDS_SCRIPT "return redis.call('exists', KEYS[1]) + redis.call('exists', ARGV[1])"

/* A key that is written once, or the field f of such a key. */
struct item {
    uint32_t number; /* it makes the name unique */
    char key[SIM_KEY_MAX];
    bool is_field;
    bool written;     /* the write has been acknowledged */
    bool seen_gone;   /* a read has found it expired */
    int64_t until_ms; /* it is live until this true time at least */
};

struct lifetimes {
    struct client_pool pool;
    struct item item[ITEMS];
    struct item asked[POOL_CLIENTS_MAX]; /* each client's item, as it was when the request began */
    char anchor[ANCHORS][SIM_KEY_MAX];
    uint32_t items_made;
    bool quiet;
};

static uint32_t draw(struct lifetimes *w, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&w->pool, min, max);
}

/* ---- requests ---- */

static bool put_write(struct lifetimes *w, struct sim_client *c)
{
    int64_t now_ms = commit_log_true_ms(w->pool.s), life_ms = draw(w, 100, 3000);
    struct item *item = &w->item[w->items_made % ITEMS];
    bool absolute = draw(w, 0, 1), in_multi = draw(w, 0, 2) == 0;
    char time[24];
    if (item->written && now_ms < item->until_ms + KEPT_MS) return false;
    *item = (struct item){.number = w->items_made++, .until_ms = now_ms + life_ms};
    item->is_field = draw(w, 0, 2) == 0;
    snprintf(item->key, sizeof item->key, "lease:%u", item->number);
    snprintf(time, sizeof time, "%lld", (long long)(absolute ? item->until_ms : life_ms));
    w->asked[c->id] = *item;
    sim_client_begin(c, "a write with an expiry time");
    if (in_multi) {
        SIM_PUT(c, "MULTI");
        SIM_PUT(c, "EXISTS", w->anchor[draw(w, 0, ANCHORS - 1)]);
    }
    if (item->is_field)
        SIM_PUT(c, "HSETEX", item->key, absolute ? "PXAT" : "PX", time, "FIELDS", "1", "f", "1");
    else
        SIM_PUT(c, "SET", item->key, "1", absolute ? "PXAT" : "PX", time);
    if (in_multi) SIM_PUT(c, "EXEC");
    return true;
}

/* The first value of each reply is a positive count or an array with elements if the data exists.
 * A hash whose fields have all expired may still exist, so only HEXISTS reads fields. */
static bool put_read(struct lifetimes *w, struct sim_client *c)
{
    const struct item *item = &w->item[draw(w, 0, ITEMS - 1)];
    const char *anchor = w->anchor[draw(w, 0, ANCHORS - 1)];
    uint32_t kind = draw(w, 0, 19);
    if (!item->written) return false;
    w->asked[c->id] = *item;
    sim_client_begin(c, "a read of expiring data");
    if (item->is_field && kind < 10) {
        SIM_PUT(c, "HEXISTS", item->key, "f");
    } else if (item->is_field) {
        SIM_PUT(c, "MULTI");
        SIM_PUT(c, "HEXISTS", item->key, "f");
        SIM_PUT(c, "EXISTS", anchor);
        SIM_PUT(c, "EXEC");
    } else if (kind < 8) {
        SIM_PUT(c, "EXISTS", item->key);
    } else if (kind < 15) {
        SIM_PUT(c, "EXISTS", item->key, anchor);
    } else if (kind < 19) {
        SIM_PUT(c, "EVAL", FINDS_SCRIPT, "1", anchor, item->key);
    } else {
        SIM_PUT(c, "KEYS", item->key);
    }
    return true;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct lifetimes *w = ctx;
    if (w->quiet) return false;
    return c->id == WRITER ? put_write(w, c) : put_read(w, c);
}

/* ---- replies ---- */

static bool finds_data(struct bytes raw)
{
    struct bytes of_exec[2];
    return reply_parse(reply_items(raw, of_exec, 2) ? of_exec[0] : raw).number > 0;
}

static void check_read(struct lifetimes *w, const struct sim_client *c, bool found)
{
    struct sim *s = w->pool.s;
    const struct item *asked = &w->asked[c->id];
    int64_t early_ms = asked->until_ms - commit_log_true_ms(s);
    if (found && asked->seen_gone)
        sim_fail(s, SIM_LINEARIZABILITY, "node %u found %s after a client had seen it expired",
                 c->node + 1, asked->key);
    if (!wrong_clocks_are_outvoted(s->wrong_clocks)) return;
    int64_t tolerance_ms = wrong_clocks_tolerance_ms(s->wrong_clocks);
    if (early_ms <= tolerance_ms) return;
    SIM_COUNT(s, lifetimes_checked);
    if (!found)
        sim_fail(s, SIM_LINEARIZABILITY,
                 "node %u found %s expired %lld ms before its time, but G15 allows %lld ms",
                 c->node + 1, asked->key, (long long)early_ms, (long long)tolerance_ms);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct lifetimes *w = ctx;
    uint32_t number = w->asked[c->id].number;
    struct item *item = &w->item[number % ITEMS];
    if (how != SEEN_DONE) return;
    if (c->id == WRITER) {
        item->written = true;
        return;
    }
    bool found = finds_data(raw);
    check_read(w, c, found);
    if (item->number == number) item->seen_gone |= !found;
}

/* ---- setup ---- */

static const struct client_ops ops_table = {"expiry client", 'X', next_request, on_result,
                                            .any_database = true};

/* A migration hides expired keys, and may revive them (G9). */
struct lifetimes *lifetimes_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6c6966657469));
    if (s->follow || (prng_below(&random, 4) && !sim_has(s, SIM_WITH_WRONG_CLOCKS))) return NULL;
    struct lifetimes *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){.ops = &ops_table, .ctx = w, .random = random, .count = 3};
    for (uint32_t i = 0; i < ANCHORS; i++) sim_key_in_range(w->anchor[i], "anchor", i, ANCHORS);
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 30 * MILLISECOND;
    SIM_COUNT(s, lifetime_runs);
    return w;
}

void lifetimes_free(struct lifetimes *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    mem_free(w);
}

void lifetimes_stop_requests(struct lifetimes *w)
{
    if (w) w->quiet = true;
}
