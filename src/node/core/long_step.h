/* Keeps a leader in office while it applies a large write in one step of its event loop.
 *
 * Such a step can outlast the election timeout. An election would discard it, and the next leader
 * would need just as long, so the write would never commit. The node therefore announces the step
 * in a heartbeat. Its peers then excuse its silence until its next heartbeat, for at most the
 * announced time. This only delays elections (paxos/lease_patience.h).
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_LONG_STEP_H
#define SYNOD_NODE_CORE_LONG_STEP_H

#include "node/core/core.h"

#define LONG_STEP_MS_MAX 3000

/* Returns true if the node may apply this encoded list of writes now. Otherwise it has begun to
 * announce the step, and the caller must call again in a later loop iteration. */
bool long_step_admits(struct node *n, struct bytes effects);
/* Returns the value for wire_heartbeat.busy_ms. Call it just before heartbeats are sent. */
uint16_t long_step_announcement_ms(struct node *n);

#endif
