/* The object store of a simulated cluster, with a schedule of faults. Each node has its own
 * connection to one bucket in memory (object_store/object_memory.h). In the fault phase, the store
 * becomes unreachable, slow or unreliable for one node or for all: calls fail, replies are lost,
 * and puts and deletes take effect after they have failed. On request, it also loses and alters
 * objects, and a second writer claims the archive. */
#ifndef SYNOD_SIM_FAULTS_FAULTY_STORE_H
#define SYNOD_SIM_FAULTS_FAULTY_STORE_H

#include "features/backup/archive/catalog.h"

struct sim;
struct faulty_store;

/* Sets node_config.backup_store of every member. Call it after members_init. If `other` is not
 * NULL, uses its bucket, and must be freed before it. */
struct faulty_store *faulty_store_new(struct sim *s, struct faulty_store *other, uint64_t seed);
/* Call it after members_deinit. `f` may be NULL. */
void faulty_store_free(struct faulty_store *f);
/* Returns a connection without faults, for the checker. It is borrowed. */
struct object_store *faulty_store_reliable(struct faulty_store *f);
/* Deletes, truncates or alters one object of the archive. Returns false if it has found none. */
bool faulty_store_damage(struct faulty_store *f, uint64_t cluster);
/* Claims the archive, as a copy of the cluster's disks does if it starts first. Returns the number
 * of the claim's index, or 0 if the claim has failed. */
uint64_t faulty_store_intrude(struct faulty_store *f, const struct archive *archive);
/* Returns true if a member's connection has a fault, or slow calls may still be in progress. */
bool faulty_store_is_disturbed(const struct object_store *store);
/* Ends all faults of the store for the rest of the run. */
void faulty_store_heal(struct faulty_store *f);

#endif
