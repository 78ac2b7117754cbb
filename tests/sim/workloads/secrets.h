/* The erasure workload (SIM_WITH_ERASURE).
 *
 * Clients store *secrets*, which are unique strings, as keys, values, members and fields. They then
 * delete or overwrite each, or let it expire. Meanwhile another client requests erasures, and in
 * some runs a short deleted-data-max-age-seconds starts them too. In the mode erasure, secrets also
 * reach a feed, a search index, the results of jobs and the replies of tokens.
 *
 * Whenever the time in the cluster map has advanced, the workload searches the files and the engine
 * of every member, running or not. The run fails (SIM_ERASED) if one has a secret that was deleted
 * before that time. */
#ifndef SYNOD_SIM_WORKLOADS_SECRETS_H
#define SYNOD_SIM_WORKLOADS_SECRETS_H

#include "sim/members.h"

/* Call it after registers_new. The other functions accept NULL. */
struct secrets *secrets_new(struct sim *s);
void secrets_free(struct secrets *w); /* Call it after registers_free. */
/* Stops the writes, and requests a last erasure. */
void secrets_stop_requests(struct secrets *w);
/* A sim_condition: that erasure has done all that it can. */
bool secrets_are_erased(struct sim *s, char *missing, size_t size);

#endif
