/* The workload of optimistic updates, which runs in a quarter of the seeds. READONLY clients raise
 * a counter in a large hash with WATCH, HGET and EXEC. No two commits may have read the same value
 * (SIM_ISOLATION). All functions accept a NULL workload. */
#ifndef SYNOD_SIM_WORKLOADS_OPTIMISTS_H
#define SYNOD_SIM_WORKLOADS_OPTIMISTS_H

struct sim;
struct optimists;

/* Call it after registers_new. Returns NULL if the seed does not select the workload. */
struct optimists *optimists_new(struct sim *s);
void optimists_free(struct optimists *w); /* Call it after registers_free. */
void optimists_stop_requests(struct optimists *w);

#endif
