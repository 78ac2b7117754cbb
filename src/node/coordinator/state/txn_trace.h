/* Records the steps of a transaction for the TRACE command. Recording changes no decision; it only
 * delays the reply until the report is complete. Threading: event loop only. */
#ifndef SYNOD_NODE_COORDINATOR_STATE_TXN_TRACE_H
#define SYNOD_NODE_COORDINATOR_STATE_TXN_TRACE_H

#include "node/coordinator/state/transaction.h"

/* Starts recording the transaction's steps for the TRACE command, which reports them to the client.
 * The other txn_trace functions may be called only for a transaction whose recording
 * has been started (t->trace is set). */
void txn_trace_begin(struct transaction *t);
/* When transaction attempt `t` is retried as `next`, makes both record into the same TRACE
 * report. */
void txn_trace_retry(const struct transaction *t, struct transaction *next);
/* Releases a transaction attempt's reference to its TRACE report. When the last attempt does so,
 * the client receives its delayed reply together with the report. */
void txn_trace_end(struct transaction *t);
/* The reply to a transaction under TRACE is delayed until all its steps are recorded. This function
 * sends the reply anyway once it has waited for 2 s, and otherwise sets the transaction's timer to
 * check again. */
void txn_trace_tick(struct transaction *t);
/* At shutdown, detaches the client's request from the transaction's TRACE report, so that no reply
 * is sent. */
void txn_trace_drop(struct transaction *t);
/* Records in the transaction's TRACE report that the internal command `name`, such as "synod|lock",
 * is sent to the participating group with index `part`. Returns the step number to pass to
 * txn_trace_response, or 0 if the report is full. */
uint32_t txn_trace_request(struct transaction *t, uint32_t part, const char *name);
void txn_trace_response(struct transaction *t, uint32_t step, uint32_t part,
                        struct parsed_reply result, struct bytes report);
void txn_trace_eval_begin(struct transaction *t);
void txn_trace_eval_end(struct transaction *t, bool missed, const char *outcome);
/* For a transaction under TRACE: records that the reply to request `r` is ready. The reply is sent
 * together with the report once all participating groups have finished, or after 2 s. */
void txn_trace_client_reply(struct transaction *t, struct request *r);

#endif
