/* The expiry workload, which runs with wrong clocks and in a quarter of the other seeds. One client
 * gives new keys and hash fields relative and absolute expiry times. The others read them alone, in
 * cross-group commands, in scripts and by KEYS. The checks use only the true time, the requests and
 * the replies (SIM_LINEARIZABILITY):
 *
 * - No read finds data gone before its time (G15).
 * - No read finds data that an earlier read has found gone (G9).
 *
 * All functions accept a NULL workload. */
#ifndef SYNOD_SIM_WORKLOADS_LIFETIMES_H
#define SYNOD_SIM_WORKLOADS_LIFETIMES_H

struct sim;
struct lifetimes;

/* Call it after registers_new. Returns NULL if the seed does not select the workload. */
struct lifetimes *lifetimes_new(struct sim *s);
void lifetimes_free(struct lifetimes *w); /* Call it after registers_free. */
void lifetimes_stop_requests(struct lifetimes *w);

#endif
