#include "sim/workloads/awaiting.h"

#include "sim/workloads/client.h"
#include "sim/workloads/feed.h"
#include "sim/workloads/general.h"
#include "sim/workloads/reply.h"

#define WRITER     0 /* the other clients wait for its keys */
#define CLIENTS    3
#define EVENT_WAIT (2 * SECOND) /* from the reply to the write */
#define KEY_LIFE   "30000"      /* ms; longer than a round */

enum step { STEP_HELLO, STEP_IDLE, STEP_SUBSCRIBED, STEP_WAITING, STEP_SERVED };

struct waiter {
    uint32_t connection;
    enum step step;
    uint32_t round; /* the latest one that it has joined */
    uint64_t subscribed_at;
    char channel[2 * SIM_KEY_MAX];
    bool has_event;
};

struct awaiting {
    struct client_pool pool;
    struct waiter waiter[CLIENTS];
    uint32_t round;
    char key[SIM_KEY_MAX];
    bool writing;
    uint64_t written_at; /* when the round's write was acknowledged; 0 if it has not been */
    bool quiet;
};

static bool is_in_round(const struct awaiting *w, uint32_t id)
{
    const struct sim_client *c = &w->pool.client[id];
    const struct waiter *h = &w->waiter[id];
    bool joins = h->step == STEP_IDLE && c->request_name;
    return c->open && h->connection == c->connection_count &&
           (joins || h->step == STEP_SUBSCRIBED || h->step == STEP_WAITING);
}

/* ---- requests ---- */

static bool put_write(struct awaiting *w, struct sim_client *c)
{
    uint64_t kind = client_pool_draw(&w->pool, 0, 3);
    for (uint32_t i = WRITER + 1; i < CLIENTS; i++)
        if (is_in_round(w, i)) return false;
    snprintf(w->key, sizeof w->key, "awaited:%u", ++w->round);
    w->writing = true;
    w->written_at = 0;
    (kind == 0 ? sim_client_begin_interactive : sim_client_begin)(c, "a write of an awaited key");
    if (kind < 3) SIM_PUT(c, kind ? "MULTI" : "BEGIN");
    SIM_PUT(c, "SET", w->key, "1", "PX", KEY_LIFE);
    if (kind == 1 || kind == 2) SIM_PUT(c, kind == 1 ? "INCR" : "GET", "awaited:other");
    if (kind < 3) SIM_PUT(c, kind ? "EXEC" : "COMMIT");
    c->pause_after = kind ? 0 : 2;
    c->pause_ns = client_pool_draw(&w->pool, 1, 300) * MILLISECOND;
    return true;
}

static void put_hello(const struct awaiting *w, struct sim_client *c)
{
    char pattern[32];
    sim_client_begin(c, "HELLO");
    SIM_PUT(c, "HELLO", "3");
    if (c->id != WRITER + 1) return;
    snprintf(pattern, sizeof pattern, "__key*@%u__:*", sim_database(w->pool.s, SIM_GENERAL_DB));
    sim_client_pipeline(c, "PSUBSCRIBE");
    SIM_PUT(c, "PSUBSCRIBE", pattern);
}

/* The client leaves the last round's channel in the same pipeline. */
static void put_subscribe(struct awaiting *w, struct sim_client *c)
{
    struct waiter *h = &w->waiter[c->id];
    sim_client_begin(c, "UNSUBSCRIBE");
    SIM_PUT(c, "UNSUBSCRIBE", h->channel);
    snprintf(h->channel, sizeof h->channel, "__keyspace@%u__:%s", w->pool.db, w->key);
    h->step = STEP_IDLE;
    h->round = w->round;
    h->has_event = false;
    h->subscribed_at = world_now(w->pool.s->w);
    sim_client_pipeline(c, "SUBSCRIBE");
    SIM_PUT(c, "SUBSCRIBE", h->channel);
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct awaiting *w = ctx;
    struct waiter *h = &w->waiter[c->id];
    if (w->quiet) return false;
    if (c->id == WRITER) return put_write(w, c);
    if (h->connection != c->connection_count) *h = (struct waiter){c->connection_count};
    if (h->step == STEP_HELLO) {
        put_hello(w, c);
    } else if (h->step == STEP_SUBSCRIBED || h->step == STEP_WAITING) {
        sim_client_begin(c, h->step == STEP_SUBSCRIBED ? "EXISTS" : "PING");
        SIM_PUT(c, c->request_name, w->key);
    } else if (h->round != w->round) {
        put_subscribe(w, c);
    }
    return c->request_name != NULL;
}

/* ---- replies ---- */

static bool on_push(void *ctx, struct sim_client *c, struct bytes raw)
{
    struct awaiting *w = ctx;
    struct waiter *h = &w->waiter[c->id];
    struct bytes item[4];
    if (reply_items(raw, item, 4)) {
        SIM_COUNT(w->pool.s, general_events);
        return true;
    }
    if (!reply_items(raw, item, 3) || !bytes_equal(reply_parse(item[0]).bytes, BYTES("message")))
        return false;
    h->has_event |= bytes_equal(reply_parse(item[1]).bytes, bytes_str(h->channel)) &&
                    bytes_equal(reply_parse(item[2]).bytes, BYTES("set"));
    return true;
}

/* Ends the wait if the event has arrived, or if it need not or cannot arrive any more. After
 * a FLUSHALL, an absent key does not prove that its write was still to come. */
static void check_event(struct awaiting *w, const struct sim_client *c)
{
    struct sim *s = w->pool.s;
    struct waiter *h = &w->waiter[c->id];
    bool overdue = w->written_at && world_now(s->w) > w->written_at + EVENT_WAIT;
    bool flushes = feeds_flush_all(s->feeds) || general_flushes_all(s->general);
    bool promised = sim_expects_health(s, c->node, h->subscribed_at) && !flushes;
    if (!h->has_event && (w->writing || (w->written_at && !overdue && promised))) return;
    h->step = STEP_SERVED;
    if (h->has_event)
        SIM_COUNT(s, events_awaited);
    else if (overdue && promised)
        sim_fail(s, SIM_LINEARIZABILITY,
                 "a client of node %u subscribed to %s and then found no key, but received no "
                 "event for the write",
                 c->node + 1, h->channel);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct awaiting *w = ctx;
    struct waiter *h = &w->waiter[c->id];
    if (c->id == WRITER) {
        w->writing = false;
        w->written_at = how == SEEN_DONE ? world_now(w->pool.s->w) : 0;
    } else if (how != SEEN_DONE) {
        c->switch_node = true;
    } else if (!strcmp(c->request_name, "HELLO")) {
        h->step = STEP_IDLE;
    } else if (!strcmp(c->request_name, "SUBSCRIBE")) {
        h->step = STEP_SUBSCRIBED;
        c->next_at = 0; /* it reads at once */
    } else if (!strcmp(c->request_name, "EXISTS")) {
        h->step = reply_parse(raw).number ? STEP_SERVED : STEP_WAITING;
    } else if (!strcmp(c->request_name, "PING")) {
        check_event(w, c);
    }
}

/* ---- setup ---- */

static const struct client_ops ops_table = {
    "awaiting client", 'W', next_request, on_result, .any_database = true, .on_push = on_push};

struct awaiting *awaiting_new(struct sim *s)
{
    if (!sim_has(s, SIM_WITH_EVENTS)) return NULL;
    struct awaiting *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){.ops = &ops_table, .ctx = w, .count = CLIENTS};
    prng_init(&w->pool.random, hash_mix(s->options.seed ^ 0x6177616974));
    /* The second set makes reads of absent keys publish too, and adds the events of hash fields. */
    sim_add_setting(s, "notify-keyspace-events",
                    client_pool_draw(&w->pool, 0, 2) ? "KEA" : "KEAnmocSTIV");
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 20 * MILLISECOND;
    return w;
}

void awaiting_free(struct awaiting *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    mem_free(w);
}

void awaiting_stop_requests(struct awaiting *w)
{
    if (w) w->quiet = true;
}
