/* The phases of one simulated cluster, for a mode that runs more than one (standby.h). Call the
 * functions in this order. */
#ifndef SYNOD_SIM_RUN_H
#define SYNOD_SIM_RUN_H

#include "sim/members.h"

/* Returns true if it holds. Otherwise describes the deficit in `missing`, and may report the size
 * of a backlog in s->work_left. A condition on clients instead sets s->served_at to the last
 * success of the one that has waited longest (sim_client_waits_longest). */
typedef bool sim_condition(struct sim *s, char *missing, size_t size);

/* Draws the cluster, and creates its world and its empty disks. `standby` may be NULL. */
struct sim *sim_new(const struct sim_options *options, struct sim_result *result,
                    struct standby_run *standby, uint32_t site);
/* Starts the clients, the nodes and the faults. Returns the length of the fault phase in ns. */
uint64_t sim_start(struct sim *s);
/* If `may_isolate` is set, one node may stay partitioned during the checks of progress. */
void sim_end_faults(struct sim *s, bool may_isolate);
void sim_stop_requests(struct sim *s); /* only for sim_finish_read_only */
/* Requires progress from every workload, stops them, and checks their histories. */
void sim_finish(struct sim *s);
/* Replaces sim_finish for a cluster that rejects writes. */
void sim_finish_read_only(struct sim *s);
void sim_free(struct sim *s);

/* Runs the world until `done` returns true. Fails the run once the work that is left has reached no
 * new minimum for `bound` ns, counted from the time `began` at first, or a client has had no
 * success for that long. */
void sim_await(struct sim *s, uint64_t began, uint64_t bound, sim_condition *done);

#endif
