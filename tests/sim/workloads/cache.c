#include "sim/workloads/cache.h"

#include "base/array.h"
#include "sim/checkers/feed_copy.h"
#include "sim/checkers/serial_history.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"
#include "sim/workloads/general.h"

#include <stdlib.h>

#define FIRST_DB    10 /* no other workload uses this database or the next two */
#define LIMIT_BYTES 2000
#define KEYS        60
#define KEPT_KEYS   6

enum cache_kind { CACHE_ALLKEYS, CACHE_VOLATILE, CACHE_NOEVICTION, CACHE_KINDS };

/* The clients of one database. */
struct cache {
    struct client_pool pool;
    enum cache_kind kind;
    const char *policy;
    bool configured, quiet, within_limit;
    bool written[KEPT_KEYS]; /* a write of this key without an expiry was acknowledged */
    struct {
        enum { SENT_OTHER, SENT_CONFIG, SENT_INFO, SENT_KEPT_WRITE, SENT_KEPT_READ } kind;
        uint32_t key;
    } sent[POOL_CLIENTS_MAX];
};

struct caches {
    struct cache cache[CACHE_KINDS];
};

static uint64_t draw(struct cache *w, uint64_t min, uint64_t max)
{
    return client_pool_draw(&w->pool, min, max);
}

/* ---- requests ---- */

/* Appends a command, whose arguments are separated by spaces. A '#' stands for the name of a random
 * key, and a '$' for a value of random length. */
static void put_line(struct cache *w, struct sim_client *c, const char *line)
{
    char word[160];
    uint32_t words = 1;
    for (const char *at = line; *at; at++) words += *at == ' ';
    sim_client_put_head(c, words);
    for (size_t size; words--; line += size + 1) {
        size = strcspn(line, " ");
        if (line[0] == '#')
            snprintf(word, sizeof word, "cached:%u", (unsigned)draw(w, 0, KEYS - 1));
        else if (line[0] == '$')
            snprintf(word, sizeof word, "%0*d", (int)draw(w, 1, 150), 0);
        else
            snprintf(word, sizeof word, "%.*s", (int)size, line);
        sim_client_put_arg(c, word);
    }
    sim_client_put_end(c);
}

static void put_kept(struct cache *w, struct sim_client *c)
{
    char line[40];
    uint32_t key = w->sent[c->id].key = (uint32_t)draw(w, 0, KEPT_KEYS - 1);
    w->sent[c->id].kind = w->written[key] ? SENT_KEPT_READ : SENT_KEPT_WRITE;
    snprintf(line, sizeof line, w->written[key] ? "EXISTS kept:%u" : "SET kept:%u 1", key);
    sim_client_begin(c, "a request for a key that may not be evicted");
    put_line(w, c, line);
}

static void put_interactive(struct cache *w, struct sim_client *c)
{
    sim_client_begin_interactive(c, "an interactive transaction on cached keys");
    put_line(w, c, "BEGIN");
    put_line(w, c, "MGET # # # #");
    put_line(w, c, "SET # $ EX 1000");
    put_line(w, c, "COMMIT");
    c->pause_after = 2;
    c->pause_ns = draw(w, 1, 200) * MILLISECOND;
}

static void put_traffic(struct cache *w, struct sim_client *c)
{
    static const char *const lines[] = {
        "SET # $ EX 1000", "SET # $ EX 1000", "SET # $ PX 300", "MSETEX 3 # $ # $ # $ EX 500",
        "GET #", "DEL # #", "COPY # # REPLACE", "GETEX # EX 700",
        /* Only the first database can evict these keys, which have no expiry. */
        "APPEND # $", "RPUSH cached:list $ $ $ $ $ $ $ $", "LTRIM cached:list 0 2",
        "HSET cached:hash # $ # $ # $ # $ # $ # $"};
    size_t count = COUNT_OF(lines) - (w->kind == CACHE_ALLKEYS ? 0 : 4);
    sim_client_begin(c, "a request for cached keys");
    put_line(w, c, lines[draw(w, 0, count - 1)]);
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct cache *w = ctx;
    char line[120];
    uint64_t roll = draw(w, 0, 9);
    w->sent[c->id].kind = SENT_OTHER;
    if (w->quiet) {
        if (w->kind != CACHE_ALLKEYS || !w->configured || w->within_limit) return false;
        w->sent[c->id].kind = SENT_INFO;
        sim_client_begin(c, "INFO");
        put_line(w, c, "INFO memory");
    } else if (!w->configured && c->id == 0) {
        snprintf(line, sizeof line, "CONFIG SET maxmemory-db%u %u maxmemory-policy-db%u %s",
                 w->pool.db, LIMIT_BYTES, w->pool.db, w->policy);
        w->sent[c->id].kind = SENT_CONFIG;
        sim_client_begin(c, "CONFIG SET");
        put_line(w, c, line);
    } else if (roll < 3 && w->kind != CACHE_ALLKEYS) {
        put_kept(w, c);
    } else {
        (roll == 9 ? put_interactive : put_traffic)(w, c);
    }
    return true;
}

/* ---- replies ---- */

/* A node that is cut off keeps an old number, so the client tries another node next. */
static void on_info(struct cache *w, struct sim_client *c, struct bytes raw)
{
    static const char field[] = "used_memory_dataset:";
    const char *at = memmem(raw.data, raw.size, field, strlen(field));
    if (!at) return sim_client_fail_protocol(c, raw);
    w->within_limit |= strtol(at + strlen(field), NULL, 10) <= LIMIT_BYTES;
    c->switch_node = true;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct cache *w = ctx;
    uint32_t key = w->sent[c->id].key;
    if (how != SEEN_DONE || reply_parse(raw).type == REPLY_TYPE_ERROR) return;
    switch (w->sent[c->id].kind) {
    case SENT_CONFIG: w->configured = true; break;
    case SENT_INFO: on_info(w, c, raw); break;
    case SENT_KEPT_WRITE: w->written[key] = true; break;
    case SENT_KEPT_READ:
        if (reply_parse(raw).number != 1 && !general_flushes_all(w->pool.s->general))
            sim_fail(w->pool.s, SIM_ATOMICITY, "database %u (%s) has lost the key kept:%u",
                     w->pool.db, w->policy, key);
        break;
    case SENT_OTHER: break;
    }
}

/* COPY may draw the same key twice, and CONFIG SET fails while a new cluster forms. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx;
    (void)c;
    return bytes_starts_with(text, "ERR source and dest");
}

void caches_on_eviction(void *member, const struct node_eviction *key)
{
    struct member *m = member;
    const char *fault = NULL;
    SIM_COUNT(m->s, evictions);
    if (key->db != FIRST_DB + CACHE_ALLKEYS && key->db != FIRST_DB + CACHE_VOLATILE &&
        key->db != FEED_SIM_DB + 1 && key->db != sim_database(m->s, SIM_GENERAL_DB))
        fault = "the database has no policy";
    else if (key->db == FIRST_DB + CACHE_VOLATILE && key->expire_ms < 0)
        fault = "the policy is volatile and the key has no expiry";
    else if (node_key_is_locked(m->node, key->group, key->db, key->name))
        fault = "a transaction has locked it";
    if (fault)
        sim_fail(m->s, SIM_ATOMICITY, "node %u evicted %.*s from database %u, although %s",
                 m->host + 1, (int)key->name.size, (const char *)key->name.data, key->db, fault);
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {"cache client", 'E', next_request, on_result,
                                            accepts_error};

struct caches *caches_new(struct sim *s)
{
    static const char *const policies[CACHE_KINDS][4] = {
        {"allkeys-lru", "allkeys-lfu", "allkeys-random", "allkeys-lru"},
        {"volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"},
        {"noeviction", "noeviction", "noeviction", "noeviction"}};
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6361636865));
    struct caches *all = mem_zalloc(sizeof *all);
    for (enum cache_kind kind = 0; kind < CACHE_KINDS; kind++) {
        struct cache *w = &all->cache[kind];
        w->kind = kind;
        w->policy = policies[kind][prng_below(&random, 4)];
        w->pool = (struct client_pool){.ops = &ops_table, .ctx = w, .db = FIRST_DB + kind};
        w->pool.count = kind == CACHE_NOEVICTION ? 1 : 2;
        prng_init(&w->pool.random, prng_u64(&random));
        client_pool_start(&w->pool, s);
    }
    SIM_COUNT(s, cache_runs);
    return all;
}

void caches_free(struct caches *w)
{
    for (int i = 0; w && i < CACHE_KINDS; i++) client_pool_deinit(&w->cache[i].pool);
    mem_free(w);
}

void caches_stop_requests(struct caches *w)
{
    for (int i = 0; w && i < CACHE_KINDS; i++) w->cache[i].quiet = true;
}

bool caches_made_progress(const struct caches *w, char *missing, size_t size)
{
    const struct cache *first = w ? &w->cache[CACHE_ALLKEYS] : NULL;
    if (!first || !first->quiet || !first->configured || first->within_limit) return true;
    snprintf(missing, size, "database %u (%s) still exceeds its limit", FIRST_DB, first->policy);
    return false;
}
