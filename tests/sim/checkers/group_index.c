/* The checkers keep their state in arrays of SIM_GROUPS_MAX elements, but group ids are sparse and
 * a run may create any number of groups. Each group therefore gets an index. Once the arrays are
 * full, a new group takes the index of one that is superseded and has no replica left. */
#include "base/mem.h"
#include "ring/ring.h"
#include "sim/members.h"

uint32_t sim_group_find(const struct sim *s, uint32_t id)
{
    if (id < s->groups && s->group_id[id] == id) return id;
    for (uint32_t g = 0; g < s->groups; g++)
        if (s->group_id[g] == id) return g;
    return SIM_GROUPS_MAX;
}

/* Returns how many later groups have had this id's position. */
static uint32_t successors(const struct sim *s, uint32_t id)
{
    uint32_t newest = id;
    for (uint32_t g = 0; g < s->groups; g++)
        if (ring_group_position(s->group_id[g]) == ring_group_position(id) &&
            s->group_id[g] > newest)
            newest = s->group_id[g];
    return (newest - id) / RING_GROUPS_MAX;
}

bool sim_group_is_superseded(const struct sim *s, uint32_t id)
{
    return successors(s, id) > 0;
}

static bool has_replica(const struct sim *s, uint32_t group)
{
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].observed[group].replica) return true;
    return false;
}

/* Frees the index of the group that was superseded most often, and returns it. */
static uint32_t release_index(struct sim *s)
{
    uint32_t oldest = SIM_GROUPS_MAX, most = 0;
    for (uint32_t g = 0; g < s->groups; g++) {
        uint32_t count = has_replica(s, g) ? 0 : successors(s, s->group_id[g]);
        if (count > most) oldest = g, most = count;
    }
    if (!most) return SIM_GROUPS_MAX;
    mem_free(s->agreement.log[oldest].entry);
    s->agreement.log[oldest] = (struct agreed_log){0};
    s->serving[oldest] = 0;
    for (uint32_t i = 0; i < s->nodes; i++) member_forget_group(&s->member[i], oldest);
    return oldest;
}

uint32_t sim_group_index(struct sim *s, uint32_t id)
{
    uint32_t g = sim_group_find(s, id);
    if (g < SIM_GROUPS_MAX) return g;
    g = s->groups < SIM_GROUPS_MAX ? s->groups++ : release_index(s);
    if (g == SIM_GROUPS_MAX) {
        sim_fail(s, SIM_AGREEMENT, "there are more groups than the simulator supports (%d)",
                 SIM_GROUPS_MAX);
        return g;
    }
    s->group_id[g] = id;
    s->result->cover.group_positions_reused += id >= RING_GROUPS_MAX;
    if (id != g) world_log(s->w, s->clients_host, "the checkers call group %u group %u", id, g);
    return g;
}

void sim_observe_groups(struct sim *s)
{
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        for (uint32_t i = 0; m->state == MEMBER_UP && i < node_group_count(m->node); i++) {
            uint32_t id = node_group_id(m->node, i);
            if (id <= RING_GROUP_ID_MAX && sim_group_find(s, id) == SIM_GROUPS_MAX &&
                !sim_group_is_superseded(s, id))
                (void)sim_group_index(s, id);
        }
    }
}

uint64_t sim_group_bit(const struct sim *s, uint32_t group)
{
    return 1ull << ring_group_position(s->group_id[group]) % 64;
}

bool member_group(const struct member *m, uint32_t group, struct node_group_view *out)
{
    return node_group(m->node, m->s->group_id[group], out);
}
