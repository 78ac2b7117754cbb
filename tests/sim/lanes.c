#include "sim/lanes.h"
#include "sim/faults/nemesis.h"

#define NODES_MAX          9
#define SUPERVISE_INTERVAL (50 * MILLISECOND)

#define LANE_FOR_EACH(lane, m)                                                                     \
    for (struct member *lane = (m)->s->member; lane < (m)->s->member + (m)->s->nodes; lane++)      \
        if (lanes_share_machine(lane, m))

/* ---- machines ---- */

void lanes_draw(struct sim *s)
{
    s->first_lane = s->nodes;
    if (!sim_has(s, SIM_WITH_LANES) || s->nodes >= NODES_MAX) return;
    s->nodes += 2 + (uint32_t)prng_below(&s->random, 3);
    if (s->nodes > NODES_MAX) s->nodes = NODES_MAX;
}

static struct member *lane_zero(const struct member *m)
{
    return &m->s->member[m->config.lanes.self.host - 1];
}

/* A lane that has not joined runs only beside its lane 0, without which it could wait forever. */
static void supervise(void *ctx)
{
    struct member *m = ctx;
    struct sim *s = m->s;
    const struct member *zero = lane_zero(m);
    bool may_join = zero->state != MEMBER_IDLE && zero->state != MEMBER_LOST && !zero->damaged;
    if (m->state == MEMBER_UP && !node_id(m->node) && !may_join) {
        member_kill(m, WORLD_EXIT);
        m->state = MEMBER_IDLE;
    } else if (m->state == MEMBER_IDLE && !m->start_count && zero->has_participated && may_join) {
        SIM_COUNT(s, lanes_started);
        member_wipe(m);
        nemesis_restart(s->nemesis, m, prng_below(&s->random, 500 * MILLISECOND));
    }
    if (!s->stop) world_after(s->w, SUPERVISE_INTERVAL, supervise, m);
}

/* The lanes go to the machines in turn, or all to one, which then has many of the nodes. */
void lanes_start(struct sim *s)
{
    if (s->first_lane == s->nodes) return;
    uint32_t step = prng_below(&s->random, 3) > 0, at = (uint32_t)prng_below(&s->random, 2);
    for (struct member *m = s->member + s->first_lane; m < s->member + s->nodes; m++, at += step) {
        struct member *zero = &s->member[at % s->first_lane];
        if (zero->config.witness) zero = s->member;
        zero->config.lanes = (struct node_lanes){{.host = zero->host + 1u}, .count = 1};
        m->config.lanes = zero->config.lanes;
        LANE_FOR_EACH(lane, m)
        if (lane < m) m->config.lanes.self.index++;
        world_log(s->w, m->host, "lane %u beside node %u", m->config.lanes.self.index,
                  zero->host + 1);
        world_after(s->w, SUPERVISE_INTERVAL, supervise, m);
    }
}

void lanes_wall_jump(struct sim *s, uint32_t host, int64_t ms)
{
    LANE_FOR_EACH(lane, &s->member[host]) world_wall_jump(s->w, lane->host, ms);
}

void lanes_expect_removal(struct sim *s, uint16_t id)
{
    s->id[id].removal_requested = true;
    for (struct member *m = s->member; m < s->member + s->nodes; m++)
        m->may_be_removed |= s->id[id].machine && s->id[id].machine == m->config.lanes.self.host;
}

/* ---- faults ---- */

/* Prefers a machine that leads a group. */
static struct member *draw_machine(struct nemesis *n)
{
    struct sim *s = n->s;
    struct member *leader = nemesis_leader(n);
    if (leader && leader->config.lanes.self.host) return leader;
    return &s->member[draw(n, s->first_lane, s->nodes - 1)];
}

void inject_machine_crash(struct nemesis *n)
{
    struct member *m = draw_machine(n);
    uint64_t how = draw(n, 0, 2), time = nemesis_election_time(n);
    if (!draw(n, 0, 3)) time += (3500 + n->s->knobs.dead_node_timeout_ms) * MILLISECOND;
    SIM_COUNT(n->s, machine_crash);
    LANE_FOR_EACH(lane, m)
    {
        if (lane->state != MEMBER_UP) continue;
        if (how == 0) {
            nemesis_graceful_restart(n, lane);
            continue;
        }
        member_kill(lane, how == 1 ? WORLD_POWER : WORLD_EXIT);
        nemesis_restart(n, lane, time + draw_ms(n, 0, 100));
    }
}

void inject_machine_pause(struct nemesis *n)
{
    struct member *m = draw_machine(n);
    uint64_t time = nemesis_election_time(n);
    SIM_COUNT(n->s, machine_pause);
    LANE_FOR_EACH(lane, m)
    if (lane->state == MEMBER_UP) world_pause(n->s->w, lane->host, time);
}

void inject_machine_cut(struct nemesis *n)
{
    struct member *m = draw_machine(n);
    uint64_t time = nemesis_election_time(n), one_way = draw(n, 0, 3);
    if (nemesis_has_partition(n)) return;
    SIM_COUNT(n->s, machine_isolated);
    LANE_FOR_EACH(lane, m)
    for (uint32_t other = 0; other < n->s->nodes; other++) {
        if (lanes_share_machine(&n->s->member[other], m)) continue;
        if (one_way != 1) nemesis_block_link_for(n, lane->host, other, time);
        if (one_way != 2) nemesis_block_link_for(n, other, lane->host, time);
    }
}

/* Makes a lane surplus, or wanted again. */
void inject_cores_change(struct nemesis *n)
{
    struct member *m = &n->s->member[draw(n, n->s->first_lane, n->s->nodes - 1)];
    SIM_COUNT(n->s, cores_changes);
    m->config.lanes.self.surplus = !m->config.lanes.self.surplus;
    m->may_be_removed = true;
    if (m->state == MEMBER_UP) nemesis_graceful_restart(n, m);
}

/* ---- checks ---- */

/* Returns a voter that shares its machine with another, or 0. Sets *has_others if a further machine
 * has a voter with data. */
static uint16_t find_crowded(const struct sim *s, const struct paxos_config *c, bool *has_others)
{
    const struct paxos_member *end = c->member + c->count;
    uint16_t found = 0;
    for (const struct paxos_member *a = c->member; a < end; a++)
        for (const struct paxos_member *b = c->member; b < a; b++)
            if (a->role != PAXOS_LEARNER && b->role != PAXOS_LEARNER && s->id[a->node].machine &&
                s->id[a->node].machine == s->id[b->node].machine)
                found = a->node;
    for (const struct paxos_member *a = c->member; a < end; a++)
        *has_others |= a->role == PAXOS_VOTER && s->id[a->node].machine != s->id[found].machine;
    return found;
}

void lanes_check_config(struct sim *s, uint32_t group, struct bytes encoded)
{
    struct paxos_config c;
    bool has_others = false;
    if (s->first_lane == s->nodes || !paxos_config_decode(encoded, &c)) return;
    uint16_t crowded = find_crowded(s, &c, &has_others);
    SIM_COUNT(s, machine_configs);
    if (crowded && has_others)
        sim_fail(s, SIM_AGREEMENT, "group %u has two voters on the machine of node id %u",
                 s->group_id[group], crowded);
}

/* The removal of a node waits for all moves, and a move may wait for a node that is down. */
static bool is_any_node_unusable(const struct sim *s)
{
    for (uint32_t id = 1; id <= NODE_ID_MAX; id++)
        if (s->id[id].state == RING_NODE_DOWN || s->id[id].state == RING_NODE_DEAD) return true;
    return false;
}

bool lanes_converged(struct sim *s, char *why, size_t size)
{
    if (s->first_lane == s->nodes) return true;
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        if (!c || !find_crowded(s, c, &(bool){false})) continue;
        snprintf(why, size, "group %u still has two voters on one machine", s->group_id[g]);
        return false;
    }
    for (const struct member *m = s->member + s->first_lane; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->damaged || !m->config.lanes.self.surplus ||
            s->id[lane_zero(m)->id].state != RING_NODE_SERVING || is_any_node_unusable(s))
            continue;
        snprintf(why, size, "node %u, a surplus lane, has not been removed", m->host + 1);
        return false;
    }
    return true;
}
