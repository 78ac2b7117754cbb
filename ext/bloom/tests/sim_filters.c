/* Clients that add items to Bloom filters and look them up. The rules need no model of a filter:
 * - An item that was acknowledged, or that any check has found, is found by every later check.
 * - Two filters in different groups get each item in one transaction, so they give equal replies.
 * The general workload compares all BF commands with its sequential model besides. */
#include "sim/extension.h"
#include "sim/workloads/client.h"
#include "sim/workloads/feed.h"
#include "sim/workloads/general.h"
#include "sim/workloads/reply.h"

#define ITEMS_MAX 4096
#define BATCH     3 /* consecutive items per request */
#define BOTH_SCRIPT                                                                                \
    "return {redis.call(ARGV[1], KEYS[1], unpack(ARGV, 3)), "                                      \
    "redis.call(ARGV[1], ARGV[2], unpack(ARGV, 3))}"

enum { ALONE, TWINS, SETS }; /* the first set of items has one filter, and the second has two */
enum { BLOOM_ADDS, BLOOM_ITEMS_CHECKED, BLOOM_TWINS_COMPARED, COUNTERS };
static const char *const counter_names[COUNTERS + 1] = {"bloom_adds", "bloom_items_checked",
                                                        "bloom_twins_compared"};
static const struct sim_extension bloom_simulation;

struct asked {
    uint32_t set, first;
    bool adds, of_both;
    bool must_find[BATCH];
};

struct filters {
    struct client_pool pool;
    char key[3][SIM_KEY_MAX], capacity[12];
    uint32_t sent[SETS]; /* the items below this number may have been added */
    bool is_present[SETS][ITEMS_MAX + BATCH];
    struct asked asked[POOL_CLIENTS_MAX];
    bool quiet;
};

static uint32_t draw(struct filters *w, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&w->pool, min, max);
}

/* Appends the words of the command, or the rest of the script's arguments. */
static void put_command(struct filters *w, struct sim_client *c, const char **word, size_t count)
{
    const struct asked *a = &w->asked[c->id];
    char item[BATCH][12];
    if (a->adds) word[count++] = "CAPACITY", word[count++] = w->capacity, word[count++] = "ITEMS";
    for (uint32_t i = 0; i < BATCH; i++) {
        snprintf(item[i], sizeof item[i], "%u", a->first + i);
        word[count++] = item[i];
    }
    word[count] = NULL;
    sim_client_put_words(c, word);
}

static void put_request(struct filters *w, struct sim_client *c)
{
    const struct asked *a = &w->asked[c->id];
    const char *name = a->adds ? "BF.INSERT" : "BF.MEXISTS";
    sim_client_begin(c, name);
    if (!a->of_both) {
        put_command(w, c, (const char *[16]){name, w->key[a->set ? draw(w, 1, 2) : 0]}, 2);
    } else if (draw(w, 0, 1)) {
        c->request[0].has_script = true;
        put_command(w, c, (const char *[16]){"EVAL", BOTH_SCRIPT, "1", w->key[1], name, w->key[2]},
                    6);
    } else {
        SIM_PUT(c, "MULTI");
        for (int i = 1; i <= 2; i++) put_command(w, c, (const char *[16]){name, w->key[i]}, 2);
        SIM_PUT(c, "EXEC");
    }
}

/* Flushes, migrations and promotions may delete the filters. */
static bool next_request(void *ctx, struct sim_client *c)
{
    struct filters *w = ctx;
    const struct sim *s = w->pool.s;
    struct asked *a = &w->asked[c->id];
    if (w->quiet || s->follow || s->standby || general_flushes_all(s->general) ||
        feeds_flush_all(s->feeds))
        return false;
    *a = (struct asked){.set = draw(w, ALONE, TWINS)};
    uint32_t *sent = &w->sent[a->set];
    a->adds = *sent < ITEMS_MAX && draw(w, 0, 2) == 0;
    a->of_both = a->set == TWINS && (a->adds || draw(w, 0, 1));
    a->first = a->adds ? *sent : *sent - draw(w, 0, draw(w, 0, 1) && *sent > 9 ? 9 : *sent);
    if (a->adds) *sent += BATCH;
    if (a->first > ITEMS_MAX) a->first = ITEMS_MAX;
    memcpy(a->must_find, &w->is_present[a->set][a->first], sizeof a->must_find);
    put_request(w, c);
    return true;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct filters *w = ctx;
    struct sim *s = w->pool.s;
    const struct asked *a = &w->asked[c->id];
    uint64_t *count = sim_extension_counters(s, &bloom_simulation);
    struct bytes twin[2] = {raw, raw}, item[BATCH];
    if (how != SEEN_DONE) return;
    if ((a->of_both && !reply_items(raw, twin, 2)) || !reply_items(twin[0], item, BATCH))
        return sim_client_fail_protocol(c, raw);
    if (!bytes_equal(twin[0], twin[1]))
        return sim_fail(s, SIM_ATOMICITY, "two Bloom filters with the same items differ");
    count[BLOOM_TWINS_COMPARED] += a->of_both;
    for (uint32_t i = 0; i < BATCH; i++) {
        struct parsed_reply r = reply_parse(item[i]);
        if (r.type != REPLY_TYPE_INTEGER) return sim_client_fail_protocol(c, raw);
        if (a->must_find[i] && a->adds == r.number)
            return sim_fail(s, SIM_LINEARIZABILITY,
                            "node %u lacks the item %u of the Bloom filter %s", c->node + 1,
                            a->first + i, w->key[a->set]);
        w->is_present[a->set][a->first + i] |= a->adds || r.number;
        count[BLOOM_ADDS] += a->adds;
        count[BLOOM_ITEMS_CHECKED] += a->must_find[i];
    }
}

static void *filters_new(struct sim *s)
{
    static const struct client_ops ops = {"Bloom client", 'b', next_request, on_result,
                                          .any_database = true};
    struct filters *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){.ops = &ops, .ctx = w, .count = 3};
    prng_init(&w->pool.random, hash_mix(s->options.seed ^ 0x626c6f6f6d));
    for (uint32_t i = 0; i < 3; i++) sim_key_in_range(w->key[i], "filter", i, 3);
    snprintf(w->capacity, sizeof w->capacity, "%u", 10u << draw(w, 0, 10));
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 10 * MILLISECOND;
    return w;
}

static void filters_stop(void *w)
{
    ((struct filters *)w)->quiet = true;
}

static void filters_free(void *w)
{
    client_pool_deinit(&((struct filters *)w)->pool);
    mem_free(w);
}

static const struct sim_extension bloom_simulation = {.name = "bloom",
                                                      .mode_help = "clients of Bloom filters",
                                                      .one_in = 5,
                                                      .counters = counter_names,
                                                      .workload_new = filters_new,
                                                      .workload_stop = filters_stop,
                                                      .workload_free = filters_free};
EXTENSION_ADD(sim_extensions, bloom_simulation);
