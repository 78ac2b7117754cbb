/* The visibility workload, which runs in a third of the seeds. It checks that every command sees
 * acknowledged writes. Each client owns a set of keys spread over the groups, always writes them
 * together with increasing values, and looks for them with every command that lists or counts keys.
 *
 * Each client also reads the keys of all clients on a READONLY connection. Such a read must not be
 * staler than MAXLAG, nor older than a value that the connection has already read or written. A
 * violation is reported as SIM_LINEARIZABILITY. */
#ifndef SYNOD_SIM_WORKLOADS_VISIBILITY_H
#define SYNOD_SIM_WORKLOADS_VISIBILITY_H

struct visibility_workload;
struct sim;

/* Creates the simulated clients that check that every command sees acknowledged writes. Call it
 * after registers_new, which boots the clients' host. Returns NULL if this run's seed does not
 * select the workload; the other functions in this header accept NULL. */
struct visibility_workload *visibility_new(struct sim *s);
/* Frees the write-visibility workload and its simulated clients. Call it after the main client
 * workload was freed with registers_free. */
void visibility_free(struct visibility_workload *o);
/* Stops the clients from starting new requests. */
void visibility_stop_requests(struct visibility_workload *o);

#endif
