/* The deploy workload, which runs in a third of the seeds. One client replaces a function library
 * and changes a setting, each with increasing version numbers. The others call the function and
 * read the setting through random nodes.
 *
 * The run fails (SIM_LINEARIZABILITY) if a reply has a version that was replaced before its request
 * was sent. Only reachable nodes promise that, and a client cannot tell which those are during
 * faults. The check therefore applies while the run expects a healthy cluster. */
#ifndef SYNOD_SIM_WORKLOADS_DEPLOYS_H
#define SYNOD_SIM_WORKLOADS_DEPLOYS_H

#include "sim/members.h"

/* Call it after registers_new. Returns NULL if the seed does not select the workload. The other
 * functions accept NULL. */
struct deploys *deploys_new(struct sim *s);
void deploys_free(struct deploys *w); /* Call it after registers_free. */
void deploys_stop_requests(struct deploys *w);

#endif
