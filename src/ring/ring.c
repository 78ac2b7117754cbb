#include "ring/ring.h"
#include "base/array.h"

const char *ring_node_state_name(uint8_t state)
{
    static const char *const names[] = {"free", "joining", "serving", "draining",
                                        "down", "dead",    "removed"};
    return state < COUNT_OF(names) ? names[state] : "?";
}

bool ring_group_is_target(const struct ring_group *g, uint16_t node)
{
    for (int i = 0; i < g->target_count; i++)
        if (g->target[i] == node) return true;
    return false;
}

bool ring_can_add_replica(const struct paxos_config *c)
{
    return c->next_replica < RING_REPLICA_ID_END;
}

bool ring_config_is_newer(const struct paxos_config *c, uint64_t position,
                          const struct ring_group *g)
{
    int issued = c->next_replica - g->config.next_replica;
    if (issued >= RING_REPLICA_IDS_SKIPPED / 2) return true;
    return issued > -RING_REPLICA_IDS_SKIPPED / 2 && position > g->config_position;
}

bool ring_group_is_changing(const struct ring_group *g)
{
    return g->state != RING_GROUP_SERVING || g->target_count || g->split_id || g->merge_id ||
           g->merging;
}

/* A time far in the future comes from a wrong clock, and must not stop the balancer until then. */
static int64_t time_left_ms(int64_t until_ms, int64_t now_ms)
{
    int64_t left_ms = until_ms - now_ms;
    return until_ms && left_ms > 0 && left_ms <= 2 * RING_HOLD_MS ? left_ms : 0;
}

int64_t ring_replicas_held_ms(const struct ring_group *g, int64_t now_ms)
{
    return g->hold.moving_to ? RING_HOLD_MS : time_left_ms(g->hold.replicas_until_ms, now_ms);
}

int64_t ring_leader_held_ms(const struct ring_group *g, int64_t now_ms)
{
    return time_left_ms(g->hold.leader_until_ms, now_ms);
}

bool ring_group_is_held(const struct ring_group *g, int64_t now_ms)
{
    return ring_replicas_held_ms(g, now_ms) || ring_leader_held_ms(g, now_ms);
}

bool ring_same_nodes(const struct paxos_config *a, const struct paxos_config *b)
{
    if (a->count != b->count) return false;
    for (int i = 0; i < a->count; i++) {
        int at = paxos_config_member(b, a->member[i].node);
        if (at < 0 || a->member[i].role == PAXOS_LEARNER || a->member[i].role != b->member[at].role)
            return false;
    }
    return true;
}

bool ring_group_target_reached(const struct ring_group *g, const struct paxos_config *c)
{
    if (c->count != g->target_count) return false;
    for (int i = 0; i < c->count; i++)
        if (c->member[i].role == PAXOS_LEARNER || !ring_group_is_target(g, c->member[i].node))
            return false;
    return true;
}
