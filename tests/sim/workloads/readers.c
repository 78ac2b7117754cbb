#include "sim/workloads/readers.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

enum { PAIR_WRITER, SINGLE_WRITER, WRITERS };   /* client indexes; all other clients are readers */
enum { SINGLE, PAIR_FIRST, PAIR_SECOND, KEYS }; /* key indexes, in reading order */

#define WRITES_REQUIRED 2
#define LONG_PAUSE      (30 * SECOND) /* longer than the time in which the writers must succeed */

struct readers {
    struct client_pool pool;
    char key[KEYS][SIM_KEY_MAX];
    uint64_t value;
    uint32_t writes_owed[WRITERS];
    bool quiet;
};

/* ---- requests ---- */

static void put_write(struct readers *r, struct sim_client *c)
{
    char value[24];
    snprintf(value, sizeof value, "%llu", (unsigned long long)++r->value);
    sim_client_begin(c, "a write concurrent with readers");
    if (c->id == SINGLE_WRITER) return sim_client_put(c, "SET", r->key[SINGLE], value);
    sim_client_put_head(c, 5);
    sim_client_put_arg(c, "MSET");
    for (int k = PAIR_FIRST; k < KEYS; k++)
        sim_client_put_arg(c, r->key[k]), sim_client_put_arg(c, value);
    sim_client_put_end(c);
}

static void put_mget(struct readers *r, struct sim_client *c)
{
    sim_client_begin(c, "a read of all keys");
    sim_client_put_head(c, 1 + KEYS);
    sim_client_put_arg(c, "MGET");
    for (int k = 0; k < KEYS; k++) sim_client_put_arg(c, r->key[k]);
    sim_client_put_end(c);
}

/* The reader pauses between the two keys of the pair, or before COMMIT. */
static void put_paused_read(struct readers *r, struct sim_client *c)
{
    static const char *const begin[] = {"BEGIN", "READ", "ONLY", "TIMEOUT", "3600000"};
    static const uint64_t pause_ms[] = {20, 100, 100, 400, 1500, 1500, 3000};
    sim_client_begin_interactive(c, "a read transaction with a pause");
    sim_client_put_head(c, 5);
    for (int i = 0; i < 5; i++) sim_client_put_arg(c, begin[i]);
    sim_client_put_end(c);
    for (int k = 0; k < KEYS; k++) sim_client_put(c, "GET", r->key[k], NULL);
    sim_client_put(c, "COMMIT", NULL, NULL);
    c->pause_after = c->commands - (uint32_t)client_pool_draw(&r->pool, 1, 2);
    c->pause_ns = pause_ms[client_pool_draw(&r->pool, 0, 6)] * MILLISECOND;
    if (r->writes_owed[PAIR_WRITER] || r->writes_owed[SINGLE_WRITER]) c->pause_ns = LONG_PAUSE;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct readers *r = ctx;
    if (r->quiet) return false;
    if (c->id < WRITERS)
        put_write(r, c);
    else if (client_pool_draw(&r->pool, 0, 1))
        put_mget(r, c);
    else
        put_paused_read(r, c);
    return true;
}

/* ---- replies ---- */

static bool reader_pauses(const struct readers *r, uint64_t at_least_ns)
{
    for (uint32_t i = WRITERS; i < r->pool.count; i++)
        if (r->pool.client[i].resume_at && r->pool.client[i].pause_ns >= at_least_ns) return true;
    return false;
}

/* A required write counts only if it succeeded while a reader was in a pause that outlasts the time
 * bound. */
static void write_done(struct readers *r, const struct sim_client *c)
{
    struct sim *s = r->pool.s;
    if (r->writes_owed[c->id] && reader_pauses(r, LONG_PAUSE)) r->writes_owed[c->id]--;
    SIM_COUNT(s, writes_beside_readers);
    if (reader_pauses(r, SECOND)) SIM_COUNT(s, writes_past_idle_readers);
}

static void read_done(struct readers *r, struct sim_client *c, struct bytes raw)
{
    struct sim *s = r->pool.s;
    struct bytes seen[KEYS];
    if (!reply_items(raw, seen, KEYS)) return sim_client_fail_protocol(c, raw);
    if (!bytes_equal(seen[PAIR_FIRST], seen[PAIR_SECOND]))
        sim_fail(s, SIM_ATOMICITY, "reader %u committed although it saw half of an MSET", c->id);
    SIM_COUNT(s, readers_committed);
    if (reader_pauses(r, 0)) SIM_COUNT(s, readers_overlapped);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct readers *r = ctx;
    bool was_idle = c->pause_ns > SECOND && c->replies_received > c->pause_after;
    if (how == SEEN_DONE)
        c->id < WRITERS ? write_done(r, c) : read_done(r, c, raw);
    else if (was_idle && bytes_starts_with(raw, "TXNABORT"))
        SIM_COUNT(r->pool.s, idle_readers_aborted);
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {
    "reader", 'I', next_request, on_result, .any_database = true, SIM_INDEX_READS(readers)};

struct readers *readers_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x72656164657273));
    if (prng_below(&random, 3)) return NULL;
    struct readers *r = mem_zalloc(sizeof *r);
    r->pool = (struct client_pool){
        .ops = &ops_table, .ctx = r, .random = random, .count = POOL_CLIENTS_MAX};
    for (uint32_t k = 0; k < KEYS; k++) sim_key_in_range(r->key[k], "shared", k, KEYS);
    client_pool_start(&r->pool, s);
    SIM_COUNT(s, reader_runs);
    return r;
}

void readers_free(struct readers *r)
{
    if (!r) return;
    client_pool_deinit(&r->pool);
    mem_free(r);
}

void readers_require_progress(struct readers *r)
{
    if (!r) return;
    for (uint32_t i = 0; i < WRITERS; i++) r->writes_owed[i] = WRITES_REQUIRED;
    client_pool_extend_timeout(&r->pool);
}

void readers_stop_requests(struct readers *r)
{
    if (!r) return;
    r->quiet = true;
    for (uint32_t i = WRITERS; i < r->pool.count; i++) {
        struct sim_client *c = &r->pool.client[i];
        if (c->resume_at) c->resume_at = 1;
        c->pause_after = 0;
    }
    io_wake(r->pool.io);
}

bool readers_made_progress(const struct readers *r, char *missing, size_t size)
{
    for (uint32_t i = 0; r && i < WRITERS; i++) {
        if (!r->writes_owed[i]) continue;
        snprintf(missing, size, "writer %u is still blocked by idle readers: %s", i,
                 r->pool.client[i].last_error);
        return false;
    }
    return true;
}
