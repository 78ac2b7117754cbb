/* The main workload. Its clients send all data commands of the command table (grammar.h) to a small
 * shared set of keys with short expiry times. They wrap the commands at random in pipelines, MULTI,
 * WATCH, BEGIN, scripts with undeclared keys, and idempotency tokens that they repeat. A new data
 * command is included without a change here.
 *
 * Every reply and the final state are compared with one sequential model
 * (checkers/serial_history.h). In a run without faults, the clients also accept no failure that a
 * healthy cluster must not cause. All functions accept a NULL workload. */
#ifndef SYNOD_SIM_WORKLOADS_GENERAL_H
#define SYNOD_SIM_WORKLOADS_GENERAL_H

#include "sim/members.h"

struct general;

/* Also creates s->serial. */
struct general *general_new(struct sim *s);
/* Returns true if the clients send FLUSHALL, which invalidates the registers' history. */
bool general_flushes_all(const struct general *w);
void general_free(struct general *w);
void general_stop_requests(struct general *w);
/* Makes the clients read every key. Call it once no other request can change the keys. */
void general_require_final_reads(struct general *w);
/* Returns true if the run has no faults, and a request has used up half of its time. */
bool general_needs_calm(const struct general *w);
/* Returns how many requests that were open at general_stop_requests, and how many final reads, have
 * not succeeded. */
uint32_t general_backlog(const struct general *w);
/* Returns true if no request is open or still required. Otherwise describes one in `missing`. */
bool general_made_progress(const struct general *w, char *missing, size_t size);
/* Returns false while a client awaits replies after general_stop_requests (sim_condition). */
bool general_is_drained(const struct general *w, char *missing, size_t size);

#endif
