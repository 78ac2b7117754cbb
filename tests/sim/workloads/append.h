/* The list-append workload, which runs in a third of the seeds. Its clients run transactions that
 * append to lists in all groups and read them. At the end of the run sim/checkers/check_cycles.h
 * checks the history for strict serializability; a violation is reported as SIM_ISOLATION.
 *
 * A transaction is one command, a script, a MULTI or an interactive transaction (BEGIN ... COMMIT).
 * Each seed selects further features, such as pipelines, scripts that fail and clients that hang
 * up; see enum list_feature in append_internal.h. In half of these seeds a list is a Redis list,
 * used with RPUSH and LRANGE. In the other half it is a string that APPEND extends by a number and
 * a comma, such as "17,", and that GET reads. Lists stay short, because each is replaced by a new
 * key after a number of appends. */
#ifndef SYNOD_SIM_WORKLOADS_APPEND_H
#define SYNOD_SIM_WORKLOADS_APPEND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct sim;
struct append_workload;

/* Creates the simulated clients that run list-append transactions. Call it after registers_new,
 * which boots the clients' host. Returns NULL if this run's seed does not select the workload; the
 * other functions in this header accept NULL. */
struct append_workload *append_new(struct sim *s);
/* Frees the list-append workload and its simulated clients. Call it after the main client workload
 * was freed with registers_free. */
void append_free(struct append_workload *a);
void append_require_progress(
    struct append_workload *a); /* Requires each client to commit one more MULTI and script. */
/* Stops the clients from starting new requests. */
void append_stop_requests(struct append_workload *a);
/* Makes the clients read every list that the workload ever used, as a final check at the end of the
 * simulation. */
void append_require_final_reads(struct append_workload *a);
/* Returns true if the clients have completed the transactions and final reads that must succeed
 * after the faults end (the liveness check). Otherwise describes an outstanding one in
 * `missing`. */
bool append_made_progress(const struct append_workload *a, char *missing, size_t size);
/* Checks the recorded history and fails the run if it is not strictly serializable. */
void append_check_history(struct append_workload *a);

#endif
