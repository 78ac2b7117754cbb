#include "sim/workloads/deploys.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define CLIENTS          4 /* the first one makes the changes */
#define CHANGE_PERIOD_NS (300 * MILLISECOND)
#define SETTING          "slowlog-log-slower-than"
#define VERSION_MIN      1000000 /* above the setting's default */

enum subject { FUNCTION, PARAMETER, SUBJECTS };

struct deploys {
    struct client_pool pool;
    int64_t version;             /* of the latest change that was sent */
    int64_t in_effect[SUBJECTS]; /* the latest version that was confirmed; 0: none */
    uint64_t change_at;
    bool in_doubt; /* a change with an unknown outcome may still replace a later one */
    bool quiet;
    struct deploy_request {
        enum subject subject;
        int64_t version_min; /* that the reply must have; 0: any */
    } request[CLIENTS];
};

/* The function returns too low a version if it sees the variables that an earlier call has left. */
static void put_change(struct deploys *w, struct sim_client *c, enum subject subject)
{
    char text[300];
    long long version = ++w->version;
    sim_client_begin(c, subject == FUNCTION ? "FUNCTION LOAD" : "CONFIG SET");
    if (subject == FUNCTION) {
        snprintf(text, sizeof text,
                 "#!lua name=deploy\nlocal t, n = {%lld} "
                 "redis.register_function{function_name='version', "
                 "callback=function() local v = t[1] - (n or 0) t[1], n = 0, 1 return v end, "
                 "flags={'no-writes'}}\n--synod-scratch-variables",
                 version);
        SIM_PUT(c, "FUNCTION", "LOAD", "REPLACE", text);
    } else {
        snprintf(text, sizeof text, "%lld", version);
        SIM_PUT(c, "CONFIG", "SET", SETTING, text);
    }
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct deploys *w = ctx;
    struct deploy_request *r = &w->request[c->id];
    uint64_t now = world_now(w->pool.s->w);
    if (w->quiet) return false;
    r->subject = (enum subject)client_pool_draw(&w->pool, 0, SUBJECTS - 1);
    if (c->id == 0) {
        if (now < w->change_at) return false;
        w->change_at = now + CHANGE_PERIOD_NS;
        put_change(w, c, r->subject);
        return true;
    }
    r->version_min = sim_expects_health(w->pool.s, c->node, now) ? w->in_effect[r->subject] : 0;
    sim_client_begin(c, r->subject == FUNCTION ? "FCALL_RO" : "CONFIG GET");
    if (r->subject == FUNCTION)
        SIM_PUT(c, "FCALL_RO", "version", "1", "deploy");
    else
        SIM_PUT(c, "CONFIG", "GET", SETTING);
    return true;
}

/* Returns 0 if the function does not exist. */
static int64_t version_in(struct parsed_reply reply)
{
    struct parsed_reply item;
    int64_t version = reply.type == REPLY_TYPE_INTEGER ? reply.number : 0;
    while (reply_parse_next(&reply, &item)) (void)bytes_to_i64(item.bytes, &version);
    return version;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct deploys *w = ctx;
    struct sim *s = w->pool.s;
    const struct deploy_request *r = &w->request[c->id];
    c->switch_node = client_pool_draw(&w->pool, 0, 7) == 0;
    if (c->id == 0) {
        w->in_doubt |= how == SEEN_UNKNOWN;
        if (how == SEEN_DONE && !reply_is_error(raw) &&
            sim_expects_health(s, c->node, world_now(s->w)))
            w->in_effect[r->subject] = w->version;
        return;
    }
    if (how != SEEN_DONE || !r->version_min || w->in_doubt) return;
    if (reply_is_error(raw) && !bytes_starts_with(raw, "-ERR Function not found")) return;
    int64_t version = version_in(reply_parse(raw));
    SIM_COUNT(s, deploy_checks);
    if (version < r->version_min)
        sim_fail(s, SIM_LINEARIZABILITY,
                 "node %u uses version %lld of a %s, although version %lld was confirmed before",
                 c->node + 1, (long long)version, r->subject == FUNCTION ? "function" : "setting",
                 (long long)r->version_min);
}

static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx;
    return sim_error_stops_script(text) ||
           (c->id && bytes_equal(text, BYTES("ERR Function not found")));
}

static const struct client_ops ops = {"deploy client", 'Y', next_request, on_result, accepts_error};

struct deploys *deploys_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6465706c6f79));
    if (prng_below(&random, 3)) return NULL;
    struct deploys *w = mem_zalloc(sizeof *w);
    w->version = VERSION_MIN;
    w->pool = (struct client_pool){.ops = &ops, .ctx = w, .random = random, .count = CLIENTS};
    client_pool_start(&w->pool, s);
    return w;
}

void deploys_free(struct deploys *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    mem_free(w);
}

void deploys_stop_requests(struct deploys *w)
{
    if (w) w->quiet = true;
}
