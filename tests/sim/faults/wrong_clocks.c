#include "sim/faults/wrong_clocks.h"
#include "sim/faults/nemesis.h"
#include "sim/lanes.h"

#include "base/array.h"
#include "node/core/hosts.h"
#include "sim/checkers/majority.h"

/* The other initial nodes may follow the first by this much. Without faults, a later one is only
 * waiting to dial again, and its peers can already measure its clock. */
#define BOOTSTRAP_TIME      (500 * MILLISECOND)
#define BOOTSTRAP_TIME_CALM (2 * SECOND)
#define CONTACT_TIME        (2 * SECOND) /* a node has measured its peers' clocks by then */
#define ROUNDING_MS         20

struct wrong_clocks {
    struct sim *s;
    struct node_set wrong;   /* the hosts whose clocks have ever been wrong */
    struct node_set members; /* the hosts that the newest cluster map lists */
    uint32_t majority;       /* of all its nodes, including those whose hosts have been wiped */
    /* The nodes that have learned their ids. No peer knows the clocks of others. */
    struct node_set joined;
    uint64_t bootstrapped_at; /* when the first node became active; 0 before that */
    struct node_set
        good; /* the active members with good clocks, if they are a connected majority */
    bool in_doubt;
    struct {
        uint32_t start_count;
        uint64_t contact_ns; /* for how long it has reached a good majority without a gap */
    } host[SIM_NODES_MAX];
};

static bool is_active(const struct member *m)
{
    return m->state == MEMBER_UP && node_is_active(m->node);
}

/* Call it when a good majority may be out of some node's reach. */
static void doubt(struct wrong_clocks *c)
{
    uint64_t bootstrap_ns = c->s->fault_free ? BOOTSTRAP_TIME_CALM : BOOTSTRAP_TIME;
    bool bootstrapped =
        c->bootstrapped_at && world_now(c->s->w) > c->bootstrapped_at + bootstrap_ns;
    c->in_doubt |= !node_set_is_empty(c->wrong) && bootstrapped;
}

/* The nodes must measure again if a clock that they know has left the cluster. */
static void observe_members(struct wrong_clocks *c)
{
    const struct sim *s = c->s;
    const struct node *map = members_newest_map(s);
    struct node_set members = {0};
    uint32_t nodes = 0;
    if (!map) return;
    NODE_FOR_EACH (map, id) {
        /* One lane stands for its machine. */
        if (!node_is_member(map, id) || hosts_number(map, id) != node_position(id)) continue;
        for (uint32_t i = 0; i < s->nodes; i++) {
            if (s->member[i].id != id) continue;
            node_set_add(&members, i);
            node_set_add(&c->joined, id);
        }
        nodes += node_set_has(c->joined, id);
    }
    for (uint32_t i = 0; i < s->nodes && !node_set_is_within(c->members, members); i++)
        c->host[i].contact_ns = 0;
    c->members = members;
    c->majority = nodes / 2 + 1;
}

static struct node_set good_among(const struct wrong_clocks *c, struct node_set hosts)
{
    return node_set_common(hosts, node_set_minus(c->members, c->wrong));
}

static bool has_good_majority(const struct wrong_clocks *c, struct node_set hosts)
{
    return (uint32_t)node_set_count(good_among(c, hosts)) >= c->majority;
}

static void observe_good_majority(struct wrong_clocks *c)
{
    struct node_set up = {0};
    for (uint32_t i = 0; i < c->s->nodes; i++)
        if (is_active(&c->s->member[i])) node_set_add(&up, i);
    c->good = good_among(c, up);
    if (!has_good_majority(c, up) || !majority_is_connected(c->s, c->good))
        c->good = (struct node_set){0};
}

static bool reaches_good_majority(const struct wrong_clocks *c, uint32_t host)
{
    if (node_set_has(c->good, host)) return true;
    HOST_SET_FOR_EACH (other, &c->good)
        if (!majority_is_connected(c->s, host_set_with(node_set_of(host), other))) return false;
    return !node_set_is_empty(c->good);
}

/* A node remembers the clocks that it has measured, so only its first contact matters. */
static void observe_host(struct wrong_clocks *c, uint32_t host)
{
    const struct member *m = &c->s->member[host];
    uint64_t *contact_ns = &c->host[host].contact_ns;
    if (c->host[host].start_count != m->start_count) *contact_ns = 0;
    c->host[host].start_count = m->start_count;
    if (!is_active(m) || *contact_ns >= CONTACT_TIME) return;
    if (!c->bootstrapped_at) c->bootstrapped_at = world_now(c->s->w);
    if (reaches_good_majority(c, host)) {
        *contact_ns += sim_sample_ns(c->s);
        return;
    }
    *contact_ns = 0;
    doubt(c);
}

/* The cluster then forms with a wrong time, however long its nodes wait for each other. */
static bool are_most_initial_clocks_wrong(const struct wrong_clocks *c)
{
    struct node_set good = node_set_minus(host_set_below(c->s->initial_nodes), c->wrong);
    return (uint32_t)node_set_count(good) <= c->s->initial_nodes / 2;
}

static void observe(void *ctx)
{
    struct wrong_clocks *c = ctx;
    struct sim *s = c->s;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (world_wall_error_ms(s->w, i)) node_set_add(&c->wrong, i);
    observe_members(c);
    observe_good_majority(c);
    if (!has_good_majority(c, node_set_all())) doubt(c);
    c->in_doubt |= !c->bootstrapped_at && are_most_initial_clocks_wrong(c);
    for (uint32_t i = 0; i < s->nodes; i++) observe_host(c, i);
    if (c->in_doubt)
        world_log(s->w, s->clients_host, "wrong clocks may decide the time from now on");
    else
        world_after(s->w, sim_sample_ns(c->s), observe, c);
}

/* Faults can leave a wrong clock in charge. An error of a year would then expire the idempotency
 * tokens on which the workloads rely, so it occurs only in runs without faults. */
static void set_wrong_clocks(struct sim *s)
{
    static const int64_t errors_ms[] = {300, 800, 2500, 2500, 60000, 3600000, 365 * 86400000ll};
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x636c6f636b73));
    uint64_t kinds = COUNT_OF(errors_ms) - !s->fault_free;
    uint32_t first = (uint32_t)prng_below(&random, s->initial_nodes);
    for (uint32_t i = 0; i < (s->initial_nodes - 1) / 2; i++) {
        uint32_t host = (first + i) % s->initial_nodes;
        int64_t ms = errors_ms[prng_below(&random, kinds)];
        if (prng_below(&random, 2)) ms = -ms;
        lanes_wall_jump(s, host, ms);
        world_log(s->w, host, "the clock is wrong by %+lld ms", (long long)ms);
        SIM_COUNT(s, wrong_clocks);
    }
}

struct wrong_clocks *wrong_clocks_new(struct sim *s)
{
    struct wrong_clocks *c = mem_zalloc(sizeof *c);
    c->s = s;
    c->members = host_set_below(s->initial_nodes);
    c->majority = s->initial_nodes / 2 + 1;
    if (sim_has(s, SIM_WITH_WRONG_CLOCKS)) set_wrong_clocks(s);
    world_after(s->w, sim_sample_ns(c->s), observe, c);
    return c;
}

void wrong_clocks_free(struct wrong_clocks *c)
{
    mem_free(c);
}

void wrong_clocks_note_stop(struct wrong_clocks *c, uint32_t host)
{
    node_set_add(&c->wrong, host);
    c->host[host].contact_ns = 0;
}

bool wrong_clocks_may_occur(const struct sim *s)
{
    return sim_has(s, SIM_WITH_WRONG_CLOCKS) || s->nemesis->schedule[FAULT_WALL_CLOCK_JUMP].mean_ns;
}

bool wrong_clocks_are_outvoted(const struct wrong_clocks *c)
{
    return !c->in_doubt;
}

/* A message takes up to twice the latency. The drift of the monotonic clocks counts as an error of
 * the good clocks. It adds up between two measurements, which faults may prevent for the whole run.
 */
int64_t wrong_clocks_tolerance_ms(const struct wrong_clocks *c)
{
    const struct sim *s = c->s;
    uint64_t unmeasured_ms = (s->fault_free ? SECOND : world_now(s->w)) / MILLISECOND;
    uint64_t ppm = (uint64_t)s->drift_ppm + s->knobs.timing.drift_ppm;
    uint64_t round_trip_ms = node_set_is_empty(c->wrong) ? 0 : 4 * s->latency_ns / MILLISECOND;
    return (int64_t)(ROUNDING_MS + round_trip_ms + unmeasured_ms * ppm / 1000000);
}
