/* The cache workload (SIM_WITH_EVICTION). Its clients overfill three databases that
 * have small limits: one with an allkeys-* policy, one with a volatile-* policy, and one with
 * noeviction. They use plain commands, cross-group transactions and interactive transactions that
 * hold their locks for a while.
 *
 * The checks, which report SIM_ATOMICITY unless noted:
 * - A leader evicts only a key whose database has a policy, that has an expiry if the policy is
 *   volatile-*, and that no transaction has locked. This check runs in every seed.
 * - A client always finds a key that it has written and that is not eligible for eviction,
 *   unless the run has FLUSHALL.
 * - After the faults and the writes have ended, the first database returns to its limit
 *   (SIM_LIVENESS).
 *
 * members_check_digests also compares every replica's count of live bytes with its data. */
#ifndef SYNOD_SIM_WORKLOADS_CACHE_H
#define SYNOD_SIM_WORKLOADS_CACHE_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct caches;
struct node_eviction;

/* Creates the workload's clients. Call it after registers_new, which boots the clients' host.
 * The other functions accept NULL. */
struct caches *caches_new(struct sim *s);
void caches_free(struct caches *w); /* Call it after registers_free. */
/* Stops the writes. One client then polls the size of the first database. */
void caches_stop_requests(struct caches *w);
/* Returns false, and describes the problem in `missing`, if the writes have stopped and the first
 * database has not been seen within its limit yet. */
bool caches_made_progress(const struct caches *w, char *missing, size_t size);
/* The callback node_callbacks.on_eviction. `member` is a struct member. */
void caches_on_eviction(void *member, const struct node_eviction *key);

#endif
