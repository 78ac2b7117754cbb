/* The lists: scribes, callers whose transactions append to lists in all groups and read them. What
 * they were told is a history for sim/checkers/check_cycles.h, which is judged when the run is
 * over; a failure is SIM_ISOLATION. A quarter of the seeds have them, whether or not there is a
 * bank.
 *
 * Two of five transactions are opened by BEGIN, so each operation is answered before the next.
 *
 * A list is a string, to which APPEND puts "17,", and which GET reads whole; in half of these seeds
 * it is one of Redis's, for RPUSH and LRANGE. Lists are short: after some
 * appends another key takes the place of each. */
#ifndef SYNOD_SIM_WORKLOADS_APPEND_H
#define SYNOD_SIM_WORKLOADS_APPEND_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct append_workload;

/* After workload_new, which boots the host. NULL: this seed has none, which is fine for the
 * functions below. */
struct append_workload *append_new(struct sim *s);
void append_free(struct append_workload *a); /* after workload_free */
void append_require_progress(
    struct append_workload *a); /* each scribe must get one transaction done */
void append_stop_requests(struct append_workload *a);       /* no new requests */
void append_require_final_reads(struct append_workload *a); /* of every list that there ever was */
bool append_made_progress(const struct append_workload *a, char *missing, size_t size);
void append_check_history(struct append_workload *a);

#endif
