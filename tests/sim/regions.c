/* Draws the zones, routes and settings of a run in the mode SIM_REGIONS, and moves the clients'
 * load from zone to zone. */
#include "sim/regions.h"
#include "base/array.h"

#define STRETCH_RTT_NS (100 * MILLISECOND)

static const char *const zone_names[REGIONS_ZONES_MAX] = {"a", "b", "c", "d"};

static uint64_t draw(struct regions *r, uint64_t min, uint64_t max)
{
    return min + prng_below(&r->random, max - min + 1);
}

/* Each letter is the zone of one node. A capital letter is a witness, which joins later. */
void regions_draw_nodes(struct sim *s)
{
    static const struct {
        const char *nodes;
        uint32_t replicas;
    } layouts[] = {{"abc", 3}, {"abc", 3},   {"aabbc", 3}, {"aabbc", 3}, {"aabbc", 5},
                   {"abC", 0}, {"aabbC", 3}, {"abcd", 3},  {"aab", 3}};
    struct regions *r = s->regions = mem_zalloc(sizeof *r);
    prng_init(&r->random, hash_mix(s->options.seed ^ 0x726567696f6e73));
    uint64_t roll = draw(r, 0, COUNT_OF(layouts) - 1);
    s->nodes = 0;
    for (const char *at = layouts[roll].nodes; *at; at++) {
        s->witness = *at < 'a';
        r->zone[s->nodes++] = (uint8_t)(*at - (s->witness ? 'A' : 'a'));
    }
    s->initial_nodes = s->nodes - s->witness;
    s->knobs.replicas = layouts[roll].replicas;
    r->zones = r->zone[s->nodes - 1] == 3 ? 4 : 3;
    for (uint64_t spares = sim_has(s, SIM_WITH_ELASTIC) ? draw(r, 0, 2) : 0; spares; spares--)
        r->zone[s->nodes++] = (uint8_t)draw(r, 0, r->zones - 1);
}

void regions_draw_knobs(struct sim *s)
{
    static const uint64_t rtt_ms[] = {30, 70, 150, 150, 300, 600, 600};
    struct regions *r = s->regions;
    struct node_timing *timing = &s->knobs.timing;
    if (!r) return;
    /* Without faults no request may time out, but beyond 150 ms the contended keys overload. */
    r->rtt_max_ns = rtt_ms[draw(r, 0, s->fault_free ? 3 : 6)] * MILLISECOND;
    r->bytes_per_s = draw(r, 0, 2) ? 0 : draw(r, 1, 10) * REGIONS_BANDWIDTH_MIN;
    r->survives_zone = draw(r, 0, 2);
    uint64_t first = draw(r, 0, r->zones - 1), second = (first + draw(r, 1, 2)) % r->zones;
    if (draw(r, 0, 1))
        snprintf(r->leader_zones, sizeof r->leader_zones, "%s,%s", zone_names[first],
                 zone_names[second]);
    if (draw(r, 0, 1)) r->leader_zones[1] = 0;
    s->link_ns = 50 * MICROSECOND;
    s->latency_ns = r->rtt_max_ns / 2;
    if (timing->lease_ms <= 400) /* the server's defaults */
    {
        timing->lease_ms = 400;
        timing->election_ms = 300;
        timing->heartbeat_ms = 50;
    }
    s->knobs.dead_node_timeout_ms = (uint32_t)draw(r, 1000, 4000);
    s->knobs.layout_period_ms = (uint32_t)draw(r, 2, 5) * 100;
}

uint64_t regions_stretch(const struct sim *s, uint64_t ns)
{
    if (!s->regions || s->regions->rtt_max_ns <= STRETCH_RTT_NS) return ns;
    return ns * (s->regions->rtt_max_ns / MILLISECOND) / (STRETCH_RTT_NS / MILLISECOND);
}

/* ---- zones and routes ---- */

struct node_set regions_hosts(const struct sim *s, uint32_t zone)
{
    struct node_set hosts = {0};
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->regions->zone[i] == zone) node_set_add(&hosts, i);
    return hosts;
}

/* The two directions differ, because nodes must not assume that a path is symmetric. */
void regions_set_rtt(struct sim *s, uint32_t a, uint32_t b, uint64_t rtt_ns)
{
    uint64_t out_ns = draw(s->regions, rtt_ns / 3, 2 * rtt_ns / 3);
    ASSERT(rtt_ns <= s->regions->rtt_max_ns);
    world_route(s->w, a + 1, b + 1)->latency_ns = out_ns;
    world_route(s->w, b + 1, a + 1)->latency_ns = rtt_ns - out_ns;
    world_log(s->w, s->clients_host, "zones %s and %s are %u ms apart", zone_names[a],
              zone_names[b], (unsigned)(rtt_ns / MILLISECOND));
}

uint64_t regions_rtt(const struct sim *s, uint32_t a, uint32_t b)
{
    return world_route(s->w, a + 1, b + 1)->latency_ns +
           world_route(s->w, b + 1, a + 1)->latency_ns;
}

/* A node measures only its own round trips, and assumes that two other nodes are no farther apart
 * than the detour through itself. */
void regions_heal(struct sim *s)
{
    uint32_t zones = s->regions ? s->regions->zones : 0;
    for (uint32_t via = 0; via < zones; via++)
        for (uint32_t a = 0; a < zones; a++)
            for (uint32_t b = 0; b < a; b++) {
                if (via == a || via == b) continue;
                uint64_t detour_ns = regions_rtt(s, a, via) + regions_rtt(s, via, b);
                if (detour_ns < regions_rtt(s, a, b)) regions_set_rtt(s, a, b, detour_ns);
            }
}

void regions_approach(struct sim *s)
{
    for (uint32_t a = 0; s->regions && a < s->regions->zones; a++)
        for (uint32_t b = 0; b < a; b++)
            if (regions_rtt(s, a, b) > 30 * MILLISECOND) regions_set_rtt(s, a, b, 30 * MILLISECOND);
}

bool regions_route_is_degraded(const struct sim *s, uint32_t from, uint32_t to)
{
    const struct regions *r = s->regions;
    if (!r || from >= s->nodes || to >= s->nodes || r->zone[from] == r->zone[to]) return false;
    return world_route(s->w, r->zone[from] + 1u, r->zone[to] + 1u)->bytes_per_s != r->bytes_per_s;
}

/* ---- the clients' load ---- */

bool regions_shuns_host(const struct sim *s, uint32_t host)
{
    struct node_set busy = s->regions ? s->regions->busy_hosts : (struct node_set){0};
    for (const struct member *m = s->member; m < s->member + s->nodes && !node_set_has(busy, host);
         m++)
        if (node_set_has(busy, m->host) && m->state == MEMBER_UP && !m->damaged && !m->isolated &&
            node_is_active(m->node))
            return true;
    return false;
}

static void move_load(void *ctx)
{
    struct sim *s = ctx;
    struct regions *r = s->regions;
    uint32_t zone = (uint32_t)draw(r, 0, r->zones);
    if (s->faults_ended) return;
    r->busy_hosts = regions_hosts(s, zone);
    world_log(s->w, s->clients_host, "the clients prefer the hosts with mask %s",
              host_set_text(r->busy_hosts).mask);
    SIM_COUNT(s, zone_load_moves);
    world_after(s->w, draw(r, SECOND, 8 * SECOND), move_load, s);
}

/* ---- setup ---- */

void regions_start(struct sim *s)
{
    struct regions *r = s->regions;
    if (!r) return;
    for (uint32_t i = 0; i < s->nodes; i++) {
        s->member[i].config.zone = zone_names[r->zone[i]];
        world_set_zone(s->w, i, r->zone[i] + 1u);
        world_log(s->w, i, "in zone %s", zone_names[r->zone[i]]);
    }
    for (uint32_t a = 0; a < r->zones; a++)
        for (uint32_t b = 0; b < r->zones; b++) {
            if (a != b) world_route(s->w, a + 1, b + 1)->bytes_per_s = r->bytes_per_s;
            if (a >= b) continue;
            /* In one run of three, even the nearest majority is at the largest distance. */
            uint64_t divisor = draw(r, 1, 3);
            regions_set_rtt(s, a, b, r->rtt_max_ns / (s->options.seed % 3 == 1 ? 1 : divisor));
        }
    if (!r->leader_zones[0] || draw(r, 0, 1)) move_load(s);
    r->checks = zone_checks_new(s);
}

void regions_free(struct sim *s)
{
    if (s->regions) zone_checks_free(s->regions->checks);
    mem_free(s->regions);
}
