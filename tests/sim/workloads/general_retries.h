/* The part of the general workload whose clients give up and resend (checkers/begin_rule.h).
 *
 * These clients send a whole BEGIN transaction as one pipeline, so they cannot react to an error
 * before COMMIT. They provoke rejections, close their connections at any point, and repeat
 * transactions that have a token. Once per run, a write times out behind a transaction's lock. All
 * functions accept a NULL workload. */
#ifndef SYNOD_SIM_WORKLOADS_GENERAL_RETRIES_H
#define SYNOD_SIM_WORKLOADS_GENERAL_RETRIES_H

#include "sim/members.h"

struct general_retries;

/* Returns NULL if the run has no such clients. They need a run that never loses their keys. */
struct general_retries *general_retries_new(struct sim *s);
void general_retries_free(struct general_retries *w);
void general_retries_stop_requests(struct general_retries *w);
/* Requests the final read, and returns true once it has been checked. Call it repeatedly, after
 * general_retries_stop_requests. */
bool general_retries_finish(struct general_retries *w);

#endif
