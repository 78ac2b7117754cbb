/* Two clients that copy the database of the general workload (general.h) while it changes: one from
 * snapshots, and one from a change feed. Each runs only if the run has that feature. They record
 * what they read for checkers/serial_copies.h. */
#ifndef SYNOD_SIM_WORKLOADS_GENERAL_COPIES_H
#define SYNOD_SIM_WORKLOADS_GENERAL_COPIES_H

#include "sim/checkers/serial_history.h"

struct general_copies *general_copies_new(struct serial_history *h);
void general_copies_free(struct general_copies *w);
/* Ends the creation of snapshots and of the feed. Call it when the writers stop. */
void general_copies_stop_requests(struct general_copies *w);
/* Returns true once the feed has delivered the writes from before the first call, or cannot do so
 * in time. Call it only after every key has been read, so that no transaction is unfinished. */
bool general_copies_drain(struct general_copies *w);

#endif
