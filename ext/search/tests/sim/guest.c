/* A user who may read only some of the general workload's documents, and searches all indexes. */
#include "base/hash.h"
#include "base/mem.h"
#include "ext/search/tests/sim/search_sim.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

struct guest {
    struct client_pool pool;
    bool exists, authenticated, quiet;
};

static bool next_guest_request(void *ctx, struct sim_client *c)
{
    static const char *const indexes[] = {"hashes", "documents", "varying", "varying"};
    const struct guest *w = ctx;
    const char *index = indexes[client_pool_draw(c->pool, 0, 3)];
    if (w->quiet) return false;
    sim_client_begin(c, w->exists ? "AUTH" : "ACL SETUSER");
    if (!w->exists) {
        SIM_PUT(c, "ACL", "SETUSER", "guest", "on", "nopass", "~hash1*", "~json1*", "+@all");
        return true;
    }
    SIM_PUT(c, "AUTH", "guest", "any");
    sim_client_pipeline(c, "a search");
    if (client_pool_draw(c->pool, 0, 1)) return sim_client_put(c, "ft.search", index, "*"), true;
    sim_client_put(c, "MULTI", NULL, NULL), sim_client_put(c, "ft.search", index, "*");
    return sim_client_put(c, "EXEC", NULL, NULL), true;
}

static void on_guest_result(void *ctx, struct sim_client *c, enum request_outcome how,
                            struct bytes raw)
{
    struct guest *w = ctx;
    struct sim *s = c->pool->s;
    bool succeeded = how == SEEN_DONE && !reply_is_error(raw);
    if (!c->current) w->exists |= w->authenticated = succeeded;
    if (!c->current || !w->authenticated) return;
    search_counters(s)[SEARCH_DENIED] += reply_find(raw, "NOPERM").data != NULL;
    search_counters(s)[SEARCH_ALLOWED] +=
        reply_find(raw, "\nhash1").data || reply_find(raw, "\njson1").data;
    for (int i = 0; i < 2 && succeeded; i++)
        for (struct bytes rest = raw; (rest = reply_find(rest, i ? "hash" : "json")).data;)
            if (rest.data[0] != '1' && rest.data[0] >= '0' && rest.data[0] <= '9')
                sim_fail(s, SIM_MODEL, "a search returns a key that its user may not read");
}

/* A node may not know the user yet, and the index may be missing or forbidden. */
static bool guest_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c, (void)text;
    return true;
}

void *guest_new(struct sim *s)
{
    static const struct client_ops ops = {"guest", 'u', next_guest_request, on_guest_result,
                                          guest_accepts};
    struct guest *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){.ops = &ops, .ctx = w, .count = 1, .db = SIM_GENERAL_DB};
    prng_init(&w->pool.random, hash_mix(s->options.seed ^ 0x636f70696573) + 3);
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 100 * MILLISECOND;
    w->pool.timeout_ns += SECOND;
    return w;
}

void guest_stop(void *guest)
{
    ((struct guest *)guest)->quiet = true;
}

void guest_free(void *guest)
{
    client_pool_deinit(&((struct guest *)guest)->pool);
    mem_free(guest);
}
