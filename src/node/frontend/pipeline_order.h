/* The facts about commands and replies on which the rules for ordered pipelines depend
 * (txn/order.h).
 *
 * A command of one group that would have to wait for the ones before it may instead be *promoted*
 * to a transaction, and run behind them in their batch, which commits atomically
 * (coordinator/batch/txn_batch.h). It returns to the router if it would not gain from a batch.
 *
 * With ordered-pipelines, a write that the cluster has failed to complete *halts* its pipeline
 * (A4). The commands behind it that have not started are rejected, until the parser has caught up
 * with the input. Commands that only change the connection still run, because the client relies on
 * its database and its MULTI afterwards.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_PIPELINE_ORDER_H
#define SYNOD_NODE_FRONTEND_PIPELINE_ORDER_H

#include "node/frontend/frontend.h"

/* Returns true if the next command, or the packed EXEC, is promoted instead of being sent to
 * `group`. Has no side effects. */
bool pipeline_order_promotes(const struct client *c, const struct command *cmd,
                             const struct cmd_args *a, uint32_t group);
/* Call before the first entry leaves the reply queue, if its command has failed. `timed_out` is as
 * for order_note_error_reply. */
void pipeline_order_note_failure(struct client *c, bool timed_out);

#endif
