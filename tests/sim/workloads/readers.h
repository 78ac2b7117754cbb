/* The shared-lock workload, which runs in a third of the seeds. Readers hold shared locks while two
 * writers run. One writer sets a pair of keys in two groups to the same value, and the other sets a
 * single key. The readers overlap each other, and some stay idle between BEGIN READ ONLY and COMMIT
 * for longer than a writer would wait. A reader that commits must have seen an equal pair;
 * otherwise a lock was dropped silently (SIM_ATOMICITY). Without faults, both writers must keep
 * succeeding. */
#ifndef SYNOD_SIM_WORKLOADS_READERS_H
#define SYNOD_SIM_WORKLOADS_READERS_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct readers;

/* Creates the simulated clients that test read-only transactions against concurrent writers. Call
 * it after registers_new, which boots the clients' host. Returns NULL if this run's seed does not
 * select the workload; the other functions in this header accept NULL. */
struct readers *readers_new(struct sim *s);
void readers_free(struct readers *r); /* Frees the workload. Call it after registers_free. */
/* Starts the liveness check that follows the faults: each writing client must complete a write
 * while an idle reader has a read-only transaction open. */
void readers_require_progress(struct readers *r);
/* Stops new requests and lets the idle readers finish their transactions. */
void readers_stop_requests(struct readers *r);
/* Returns true if both writing clients have completed the writes that must succeed after the faults
 * end (the liveness check). Otherwise names in `missing` a writer that has not. */
bool readers_made_progress(const struct readers *r, char *missing, size_t size);

#endif
