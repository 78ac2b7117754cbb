/* The workload of runs with keyspace notifications (SIM_WITH_EVENTS). In each round, a writer sets
 * a new key: alone, with a key of another group, or in a BEGIN transaction with a pause. Meanwhile
 * the other clients subscribe to the key's channel and then read it. One of them also subscribes to
 * the events of the general workload.
 *
 * In a run without faults, a client that has read nothing must receive the event (G21,
 * SIM_LINEARIZABILITY). Faults may lose messages. All functions accept a NULL workload. */
#ifndef SYNOD_SIM_WORKLOADS_AWAITING_H
#define SYNOD_SIM_WORKLOADS_AWAITING_H

struct sim;
struct awaiting;

/* Call it after registers_new, and before any node starts. Enables the notifications, or returns
 * NULL if the run lacks that feature. */
struct awaiting *awaiting_new(struct sim *s);
void awaiting_free(struct awaiting *w); /* Call it after registers_free. */
void awaiting_stop_requests(struct awaiting *w);

#endif
