/* The object store of a simulated cluster, with a schedule of faults. Each node has its own
 * connection to one bucket in memory (backup/object_memory.h). In the fault phase, the store
 * becomes unreachable, slow or unreliable for one node or for all: calls fail, replies are lost,
 * and puts and deletes take effect after they have failed. */
#ifndef SYNOD_SIM_FAULTS_FAULTY_STORE_H
#define SYNOD_SIM_FAULTS_FAULTY_STORE_H

#include "backup/object_store.h"

struct sim;
struct faulty_store;

/* Sets node_config.backup_store of every member. Call it after members_init. */
struct faulty_store *faulty_store_new(struct sim *s, uint64_t seed);
/* Call it after members_deinit. */
void faulty_store_free(struct faulty_store *f);
/* Returns a connection without faults, for the checker. It is borrowed. */
struct object_store *faulty_store_reliable(struct faulty_store *f);
/* Ends all faults of the store for the rest of the run. */
void faulty_store_heal(struct faulty_store *f);

#endif
