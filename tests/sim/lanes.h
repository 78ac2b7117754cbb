/* Runs with SIM_WITH_LANES, in which some nodes are lanes of one machine (`synod server --cores`).
 *
 * The simulator gives each node a host of its own, so a *machine* is a set of hosts here. Some
 * faults hit a whole machine, and its hosts have equal wall clocks. All other faults hit single
 * lanes.
 *
 * L1. Two voters of a group are on one machine only if no other machine has a voter with data,
 *     which happens during a move. In a converged cluster they never are.
 *
 * All functions may be called in any run. */
#ifndef SYNOD_SIM_LANES_H
#define SYNOD_SIM_LANES_H

#include "sim/members.h"

/* Adds hosts for the further lanes to s->nodes. Call it once the other nodes are drawn. */
void lanes_draw(struct sim *s);
/* Assigns those hosts to machines, and schedules their starts. Call it after members_init. */
void lanes_start(struct sim *s);

/* Returns true if the members are the same, or lanes of one machine. */
static inline bool lanes_share_machine(const struct member *a, const struct member *b)
{
    return a == b ||
           (a->config.lanes.self.host && a->config.lanes.self.host == b->config.lanes.self.host);
}
/* Moves the wall clock of the host's machine. */
void lanes_wall_jump(struct sim *s, uint32_t host, int64_t ms);
/* Notes that the operator removes the node with this id, and with it all lanes of its machine. */
void lanes_expect_removal(struct sim *s, uint16_t id);

/* Checks L1 for a configuration that has taken effect. */
void lanes_check_config(struct sim *s, uint32_t group, struct bytes encoded);
/* Returns false, with the reason in `why`, while L1 is not strict or a surplus lane is overdue. */
bool lanes_converged(struct sim *s, char *why, size_t size);

#endif
