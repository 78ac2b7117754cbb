/* Faults of whole zones and of the routes between them, for the mode SIM_REGIONS. */
#include "sim/faults/nemesis.h"
#include "sim/regions.h"

/* Prefers a zone that leads a group. */
static uint32_t draw_zone(struct nemesis *n)
{
    const struct regions *r = n->s->regions;
    const struct member *leader = draw(n, 0, 1) ? nemesis_leader(n) : NULL;
    return leader ? r->zone[leader->host] : (uint32_t)draw(n, 0, r->zones - 1);
}

static uint32_t draw_other_zone(struct nemesis *n, uint32_t zone)
{
    uint32_t zones = n->s->regions->zones;
    return (zone + (uint32_t)draw(n, 1, zones - 1)) % zones;
}

/* Returns a time after which the cluster has usually declared an unreachable node dead. */
static uint64_t time_until_dead(const struct sim *s)
{
    return (4000 + s->knobs.dead_node_timeout_ms) * MILLISECOND;
}

/* Cuts the power of the running nodes among `hosts`, and restarts them after about `time`. */
static void power_off(struct nemesis *n, struct node_set hosts, uint64_t time)
{
    for (struct member *m = n->s->member; m < n->s->member + n->s->nodes; m++) {
        if (!node_set_has(hosts, m->host) || m->state != MEMBER_UP) continue;
        member_kill(m, WORLD_POWER);
        nemesis_restart(n, m, time + draw_ms(n, 0, 500));
    }
}

/* ---- zones ---- */

/* a: the zone. */
static void cut_zone(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    struct node_set hosts = regions_hosts(s, t->a);
    uint32_t how = (uint32_t)draw(n, 0, 3);
    uint64_t time =
        draw(n, 0, 2) ? nemesis_election_time(n) : draw(n, SECOND, 2 * time_until_dead(s));
    if (s->faults_ended || n->outage.active || nemesis_has_partition(n)) return;
    if (how == 3) {
        SIM_COUNT(s, zone_power_loss);
        return power_off(n, hosts, time);
    }
    how ? SIM_COUNT(s, zone_one_way) : SIM_COUNT(s, zone_isolated);
    nemesis_partition_for(n, hosts, how, time);
}

/* a: the zone. The fault budget decides whether the cluster can bear the loss. */
static void destroy_zone(struct task *t)
{
    struct sim *s = t->n->s;
    struct node_set hosts = {0};
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (s->regions->zone[m->host] == t->a && m->state != MEMBER_IDLE && m->state != MEMBER_LOST)
            node_set_add(&hosts, m->host);
    if (s->faults_ended || t->n->outage.active || node_set_is_empty(hosts) ||
        !members_may_lose_all(s, hosts))
        return;
    SIM_COUNT(s, zone_destroyed);
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (!node_set_has(hosts, m->host)) continue;
        if (m->state == MEMBER_UP) member_kill(m, WORLD_POWER);
        world_log(s->w, m->host, "destroyed with its zone");
        member_format(m);
        m->damaged = true;
        m->state = MEMBER_LOST;
    }
}

/* Runs `strike` on a zone. One time in three, a node of another zone is declared dead first. */
static void strike_zone(struct nemesis *n, void (*strike)(struct task *t))
{
    struct sim *s = n->s;
    uint32_t zone = draw_zone(n);
    struct node_set others = regions_hosts(s, draw_other_zone(n, zone));
    uint64_t delay = !node_set_is_empty(others) && !draw(n, 0, 2) ? time_until_dead(s) : 0;
    if (delay) {
        SIM_COUNT(s, zone_dead_node);
        power_off(n, node_set_of(host_set_from(&others, 0)), delay + draw_ms(n, 1000, 5000));
    }
    nemesis_after(n, delay, strike, zone, 0, 0);
}

void inject_zone_cut(struct nemesis *n)
{
    strike_zone(n, cut_zone);
}

void inject_zone_loss(struct nemesis *n)
{
    strike_zone(n, destroy_zone);
}

/* ---- routes ---- */

/* Changes the round-trip time from one zone to one or all others. The change outlasts the faults.
 */
void inject_rtt_jump(struct nemesis *n)
{
    struct sim *s = n->s;
    uint64_t most_ns = s->regions->rtt_max_ns;
    uint64_t rtt_ns[] = {MILLISECOND, most_ns, most_ns, draw(n, MILLISECOND, most_ns)};
    uint32_t zone = draw_zone(n), only = draw_other_zone(n, zone), all = (uint32_t)draw(n, 0, 1);
    uint64_t roll = draw(n, 0, 3);
    SIM_COUNT(s, zone_rtt_jumps);
    for (uint32_t other = 0; other < s->regions->zones; other++)
        if (other != zone && (all || other == only)) regions_set_rtt(s, zone, other, rtt_ns[roll]);
}

static void thin_route_ends(struct task *t)
{
    world_route(t->n->s->w, t->a + 1, t->b + 1)->bytes_per_s = t->n->s->regions->bytes_per_s;
}

void inject_thin_route(struct nemesis *n)
{
    uint32_t from = draw_zone(n), to = draw_other_zone(n, from);
    uint64_t bytes_per_s = REGIONS_BANDWIDTH_MIN >> draw(n, 1, 5);
    SIM_COUNT(n->s, zone_thin_routes);
    world_route(n->s->w, from + 1, to + 1)->bytes_per_s = bytes_per_s;
    nemesis_after(n, draw_ms(n, 500, 5000), thin_route_ends, from, to, 0);
}
