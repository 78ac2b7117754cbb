#include "sim/checkers/progress.h"

#include "node/core/rtt.h"
#include "node/frontend/frontend.h"
#include "ring/slot.h"
#include "sim/checkers/majority.h"
#include "sim/checkers/promptness.h"
#include "sim/standby.h"
#include "sim/workloads/client.h"

#define SAMPLE_INTERVAL (5 * MILLISECOND)
#define PROBE_INTERVAL  (200 * MILLISECOND) /* from the end of a probe to the client's next one */

enum probe_kind { PROBE_ONE, PROBE_BEGIN, PROBE_TWO, PROBE_KINDS }; /* one client for each */

static const char *const probe_names[PROBE_KINDS] = {"a command", "a BEGIN transaction",
                                                     "a command on two slots"};

struct probe {
    bool active;
    bool sent;       /* the client's current request belongs to this probe */
    uint32_t hosts;  /* the majority, as a bit mask */
    uint32_t host;   /* the node of the majority that receives the requests */
    uint32_t starts; /* sum of the start counts of the majority's nodes */
    char tag[2][8];  /* the hash tags of the keys; only PROBE_TWO uses the second */
    uint64_t began_at, next_at;
};

struct progress {
    struct sim *s;
    struct client_pool pool;
    struct probe probe[PROBE_KINDS];
    struct promptness promptness;
    uint64_t keys_used;
    uint64_t faultless_at; /* the last time at which no fault was active */
};

/* The constant part covers the detection of a dead connection (1.6 s), the delay before the next
 * attempt to connect (0.5 s), a split that waits for a stuck commit (1.5 s), and a request of the
 * probe that times out, with a reserve. The rest covers three rounds of elections. */
uint64_t progress_bound_ns(const struct sim *s)
{
    uint64_t failover_ms = s->knobs.timing.lease_ms + s->knobs.timing.election_ms;
    return 6 * SECOND + 3 * failover_ms * MILLISECOND + 60 * (s->latency_ns + s->write_ns);
}

/* ---- choosing and watching probes ---- */

static uint32_t count_starts(const struct sim *s, uint32_t hosts)
{
    uint32_t starts = 0;
    for (uint32_t i = 0; i < s->nodes; i++) starts += (hosts >> i & 1) * s->member[i].start_count;
    return starts;
}

static uint16_t probe_slot(const struct probe *probe, int key)
{
    return slot_of(bytes_str(probe->tag[key]));
}

/* Returns the probe's majority, and each other node that is connected to it. */
static uint32_t reachable_hosts(struct sim *s, const struct probe *probe)
{
    uint32_t reachable = 0;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (majority_is_connected(s, probe->hosts | 1u << i)) reachable |= 1u << i;
    return reachable;
}

static bool flush_is_in_doubt(struct sim *s, const struct probe *probe)
{
    uint32_t hosts = reachable_hosts(s, probe);
    return majority_awaits_flush(s, hosts, probe_slot(probe, 0)) ||
           majority_awaits_flush(s, hosts, probe_slot(probe, 1));
}

static bool probe_must_succeed(struct sim *s, const struct probe *probe, enum probe_kind kind)
{
    return majority_reaches_clients(s, probe->host) && majority_is_connected(s, probe->hosts) &&
           majority_must_serve(s, probe->hosts, probe_slot(probe, 0)) &&
           (kind != PROBE_TWO || majority_must_serve(s, probe->hosts, probe_slot(probe, 1))) &&
           !flush_is_in_doubt(s, probe);
}

/* Draws the slots and the receiving node, and looks for a majority that includes that node. It
 * keeps only the nodes that are needed, because faults on the others must not end the probe. */
static void probe_begin(struct progress *p, enum probe_kind kind)
{
    struct sim *s = p->s;
    struct probe *probe = &p->probe[kind];
    uint32_t sets = 1u << s->nodes, first = (uint32_t)client_pool_draw(&p->pool, 0, sets - 1);
    probe->host = (uint32_t)client_pool_draw(&p->pool, 0, s->nodes - 1);
    for (int k = 0; k < 2; k++)
        snprintf(probe->tag[k], sizeof probe->tag[k], "%u",
                 (unsigned)client_pool_draw(&p->pool, 0, 99999));
    probe->next_at = world_now(s->w) + PROBE_INTERVAL / 4;
    for (int size = 1; size <= (int)s->nodes && !probe->active; size++)
        for (uint32_t i = 0; i < sets && !probe->active; i++) {
            probe->hosts = i ^ first;
            probe->active = __builtin_popcount(probe->hosts) == size &&
                            probe->hosts >> probe->host & 1 && probe_must_succeed(s, probe, kind);
        }
    if (!probe->active) return;
    probe->starts = count_starts(s, probe->hosts);
    probe->began_at = world_now(s->w);
    probe->sent = false;
    p->pool.client[kind].last_error[0] = 0;
}

static void probe_end(struct progress *p, struct probe *probe)
{
    probe->active = probe->sent = false;
    probe->next_at = world_now(p->s->w) + PROBE_INTERVAL;
}

static void probe_watch(struct progress *p, enum probe_kind kind)
{
    struct sim *s = p->s;
    struct probe *probe = &p->probe[kind];
    const char *error = p->pool.client[kind].last_error;
    uint64_t waited_ns = world_now(s->w) - probe->began_at;
    if (s->faults_ended || probe->starts != count_starts(s, probe->hosts) ||
        !probe_must_succeed(s, probe, kind))
        probe_end(p, probe);
    else if (waited_ns > progress_bound_ns(s))
        sim_fail(s, SIM_LIVENESS,
                 "%s (slots %u, %u) through node %u has not succeeded for %u ms, although the "
                 "nodes with mask %x are a healthy majority: %s",
                 probe_names[kind], probe_slot(probe, 0), probe_slot(probe, kind == PROBE_TWO),
                 probe->host + 1, (unsigned)(waited_ns / MILLISECOND), probe->hosts,
                 error[0] ? error : "no reply");
}

/* This count decides /readyz and the cluster state. Splits, merges and moves must not raise it. */
static void check_readiness(struct sim *s)
{
    for (uint32_t i = 0; i < s->initial_nodes; i++) {
        struct member *m = &s->member[i];
        if (sim_expects_health(s, i, world_now(s->w)) && m->state == MEMBER_UP &&
            node_is_active(m->node) && cluster_leaderless_groups(m->node))
            sim_fail(s, SIM_LIVENESS, "node %u reports an outage in a run without faults", i + 1);
    }
}

static void sample(void *ctx)
{
    struct progress *p = ctx;
    struct sim *s = p->s;
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[i];
        if (!majority_reaches_clients(s, i)) m->unresponsive_ns += SAMPLE_INTERVAL;
        if (m->state == MEMBER_UP && node_fetch_allowance(m->node) > m->fetch_allowance_ns)
            m->fetch_allowance_ns = node_fetch_allowance(m->node);
    }
    check_readiness(s);
    promptness_sample(&p->promptness, s);
    if (!majority_sees_fault(s)) p->faultless_at = world_now(s->w);
    for (enum probe_kind kind = 0; kind < p->pool.count; kind++) {
        if (p->probe[kind].active)
            probe_watch(p, kind);
        else if (!s->faults_ended && world_now(s->w) >= p->probe[kind].next_at)
            probe_begin(p, kind);
    }
    if (!s->stop) world_after(s->w, SAMPLE_INTERVAL, sample, p);
}

/* ---- requests and replies ---- */

/* A standby rejects writes. */
static void put_command(struct sim_client *c, char key[2][40], uint32_t keys)
{
    bool writes = !sim_may_be_standby(c->pool->s);
    sim_client_put_head(c, 1 + keys * (writes ? 2 : 1));
    sim_client_put_arg(c, keys == 1 ? writes ? "SET" : "GET" : writes ? "MSET" : "MGET");
    for (uint32_t k = 0; k < keys; k++) {
        sim_client_put_arg(c, key[k]);
        if (writes) sim_client_put_arg(c, "1");
    }
    sim_client_put_end(c);
}

/* Each attempt has new keys, because an earlier attempt may be prepared and hold its keys. */
static bool next_request(void *ctx, struct sim_client *c)
{
    struct progress *p = ctx;
    struct probe *probe = &p->probe[c->id];
    char key[2][40];
    if (!probe->active) return false;
    if (c->node != probe->host) return c->switch_node = true, false;
    for (int k = 0; k < 2; k++)
        snprintf(key[k], sizeof key[k], "{%s}probe%llu", probe->tag[k],
                 (unsigned long long)++p->keys_used);
    (c->id == PROBE_BEGIN ? sim_client_begin_interactive : sim_client_begin)(c, probe_names[c->id]);
    if (c->id == PROBE_BEGIN) sim_client_put(c, "BEGIN", NULL, NULL);
    put_command(c, key, c->id == PROBE_TWO ? 2 : 1);
    if (c->id == PROBE_BEGIN) sim_client_put(c, "COMMIT", NULL, NULL);
    return probe->sent = true;
}

static uint32_t choose_node(void *ctx, const struct sim_client *c)
{
    const struct progress *p = ctx;
    return p->probe[c->id].host;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct progress *p = ctx;
    struct sim *s = p->s;
    struct probe *probe = &p->probe[c->id];
    (void)raw;
    if (probe->sent && bytes_starts_with(bytes_str(c->first_error), "LOADING"))
        probe_end(p, probe); /* the group has replied, but is between two restore points */
    if (!probe->sent || how != OUTCOME_DONE) return;
    uint64_t fault_ns = world_now(s->w) - p->faultless_at;
    SIM_COUNT(s, progress);
    if (p->faultless_at < probe->began_at) SIM_COUNT(s, progress_during_faults);
    if (fault_ns > progress_bound_ns(s)) {
        SIM_COUNT(s, progress_through_outage);
        if (majority_lacks_any_group(s, reachable_hosts(s, probe)))
            SIM_COUNT(s, progress_beside_lost_group);
    }
    probe_end(p, probe);
}

/* ---- setup ---- */

static const struct client_ops ops_table = {
    "prober", 'G', next_request, on_result, .always_times_out = true, .choose_node = choose_node};

struct progress *progress_new(struct sim *s)
{
    struct progress *p = mem_zalloc(sizeof *p);
    p->s = s;
    world_after(s->w, SAMPLE_INTERVAL, sample, p);
    if (s->follow) return p; /* such a cluster rejects the probes */
    p->pool = (struct client_pool){.ops = &ops_table, .ctx = p, .count = PROBE_KINDS};
    prng_init(&p->pool.random, hash_mix(s->options.seed ^ 0x70726f6265));
    client_pool_start(&p->pool, s);
    p->pool.think_ns = 25 * MILLISECOND;
    p->pool.timeout_ns = SECOND + 20 * (s->latency_ns + s->write_ns);
    return p;
}

void progress_free(struct progress *p)
{
    client_pool_deinit(&p->pool);
    mem_free(p);
}

void progress_await_replies(struct sim *s)
{
    uint64_t now = io_now(world_io(s->w, s->clients_host));
    while (!s->stop && client_pools_await_reply(s, now))
        world_run(s->w, world_now(s->w) + 20 * MILLISECOND, &s->stop);
}
