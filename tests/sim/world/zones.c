/* The routes between zones, which add distance and limited bandwidth to the links of net.c. They
 * draw no random numbers. */
#include "sim/world/internal.h"

/* Linux lets a connection have 4 MiB in flight per round trip. The simulator frees window space as
 * soon as the receiver reads, which is after half of a round trip. */
#define DISTANT_WINDOW_BYTES (2u << 20)

void world_set_zone(struct world *w, uint32_t host, uint32_t zone)
{
    ASSERT(host < w->options.hosts && zone <= WORLD_ZONES_MAX);
    w->host[host]->zone = zone;
}

struct world_route *world_route(struct world *w, uint32_t from_zone, uint32_t to_zone)
{
    ASSERT(from_zone >= 1 && from_zone <= WORLD_ZONES_MAX);
    ASSERT(to_zone >= 1 && to_zone <= WORLD_ZONES_MAX && to_zone != from_zone);
    return &w->route[from_zone][to_zone];
}

const struct world_route *route_between(const struct world *w, uint32_t from, uint32_t to)
{
    return &w->route[w->host[from]->zone][w->host[to]->zone];
}

size_t route_extra_window(const struct world_route *r)
{
    uint64_t in_flight = r->bytes_per_s * r->latency_ns / SECOND;
    if (!r->latency_ns) return 0;
    return r->bytes_per_s && in_flight < DISTANT_WINDOW_BYTES ? (size_t)in_flight
                                                              : DISTANT_WINDOW_BYTES;
}
