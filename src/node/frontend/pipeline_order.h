/* The setting ordered-pipelines: a connection's commands take effect in the order in which they
 * were sent, whichever groups they go to (guarantee G6).
 *
 * Three rules provide this. They do not depend on the cluster map or on a leader, so they hold
 * across splits, merges and failovers.
 *
 * O1. A command starts only after the replies to its connection's earlier commands have been sent.
 * O2. Instead, it may run behind those commands in their batch, which commits atomically
 *     (coordinator/txn_batch.h). To allow that, a pipelined command of one group is *promoted* to a
 *     transaction. It returns to the router if it would not gain from a batch, or does not fit.
 * O3. The connection is closed after a write that the cluster failed to complete, and no further
 *     command starts. An UNKNOWN write may still take effect, so nothing may follow it.
 *
 * The rules apply while c->order.enabled is set, which the callers check. All functions run on the
 * event loop thread. */
#ifndef SYNOD_NODE_FRONTEND_PIPELINE_ORDER_H
#define SYNOD_NODE_FRONTEND_PIPELINE_ORDER_H

#include "node/frontend/frontend.h"

/* O1. Returns true, and stops the parser, if `cmd` must wait for earlier replies. Do not call it
 * for a command that MULTI only queues. */
bool pipeline_order_waits(struct client *c, const struct command *cmd);
/* Call after a command has been dispatched and has its entry in the reply queue. */
void pipeline_order_note_command(struct client *c);
/* O2. Returns true if the command, or the packed EXEC, may be promoted. Has no side effects. */
bool pipeline_order_may_promote(const struct client *c, const struct command *cmd,
                                const struct cmd_args *a);
/* O3. Call before the first entry leaves the reply queue. `reply` is its encoded reply. */
void pipeline_order_note_reply(struct client *c, struct bytes reply);
/* Returns true if O3 has stopped the connection, and all commands that started have replied. */
bool pipeline_order_must_close(const struct client *c);

#endif
