/* The mode SIM_REGIONS: nodes in distant zones (regions.c), the faults of whole zones and routes
 * (faults/zone_faults.c), and the checks of placement by zone (checkers/zones.c). In other modes
 * sim.regions is NULL, and the functions without a note then do nothing. Zones are numbered from 0
 * here, and sets of hosts are bit masks. */
#ifndef SYNOD_SIM_REGIONS_H
#define SYNOD_SIM_REGIONS_H

#include "sim/members.h"

#define REGIONS_ZONES_MAX 4
/* A route with less bandwidth, in bytes per second, counts as a fault. */
#define REGIONS_BANDWIDTH_MIN 1000000

struct regions {
    struct prng random;
    uint32_t zones;
    uint8_t zone[SIM_NODES_MAX]; /* by host */
    uint64_t rtt_max_ns;         /* no route is ever slower in this run */
    uint64_t bytes_per_s;        /* of every route in the absence of faults; 0: no limit */
    bool survives_zone;          /* the setting `survive zone` */
    char leader_zones[4];        /* the setting; empty for `auto` */
    struct node_set busy_hosts;  /* the clients prefer these hosts, which are one zone, if any */
    struct zone_checks *checks;
};

/* ---- regions.c ---- */
/* Creates sim.regions, and draws the nodes and their zones. */
void regions_draw_nodes(struct sim *s);
/* Draws the distances and settings, and overrides the choices that assume one data centre. */
void regions_draw_knobs(struct sim *s);
/* Sets up the zones, routes and checks. Call it after the workloads were created. */
void regions_start(struct sim *s);
void regions_free(struct sim *s);
/* Returns a bound or a timeout for this run, given its value for one data centre. It grows in
 * proportion to the run's largest round-trip time, once that exceeds 100 ms. */
uint64_t regions_stretch(const struct sim *s, uint64_t ns);
/* Returns the time that clients add to their pauses. It keeps a run cheap although it is long. */
static inline uint64_t regions_think_ns(const struct sim *s)
{
    return s->regions ? 60 * MILLISECOND : 0;
}
/* Returns true if clients should leave this host, because the load is in another zone. */
bool regions_shuns_host(const struct sim *s, uint32_t host);
/* Returns true if a fault limits the bandwidth from one node's host to another. */
bool regions_route_is_degraded(const struct sim *s, uint32_t from, uint32_t to);
/* Shortens each route that is slower than a detour through a third zone. */
void regions_heal(struct sim *s);
/* Shortens each route to a round trip of at most 30 ms. */
void regions_approach(struct sim *s);
/* These three functions need sim.regions. `a` and `b` are different zones. */
struct node_set regions_hosts(const struct sim *s, uint32_t zone);
uint64_t regions_rtt(const struct sim *s, uint32_t a, uint32_t b);
void regions_set_rtt(struct sim *s, uint32_t a, uint32_t b, uint64_t rtt_ns);

/* ---- checkers/zones.c ---- */
struct zone_checks *zone_checks_new(struct sim *s);
void zone_checks_free(struct zone_checks *k);
/* Checks a configuration that has just taken effect in the group with this index. */
void zones_check_config(struct sim *s, uint32_t group, struct bytes encoded);
/* Conditions that must come true after the faults have ended. Each describes a deficit in `why`. */
bool zones_leaders_follow_load(struct sim *s, char *why, size_t size);
bool zones_converged(struct sim *s, char *why, size_t size);
/* Requires of each node that its status is true, and that a snapshot through it succeeds at the
 * first attempt. Call it until it returns true, once the cluster has converged. */
bool zones_are_steady(struct sim *s, char *why, size_t size);

#endif
