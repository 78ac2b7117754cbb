/* Sends chosen entries from the WAL to a replica that lags too far for Paxos's memory.
 *
 * The replica sends FETCH for the position that it lacks, and again after each LEARN. Within a data
 * centre, each FETCH gets one LEARN. That is too slow over a distance, and a busy group would stay
 * ahead forever. A distant replica therefore gets a paced stream (core/pace.h), for which its FETCH
 * messages are acknowledgements. Paxos takes over once the stream reaches the entries in memory.
 *
 * A new leader may lack entries that another replica has retained. The lagging replica then fetches
 * them from that one, and the leader sends a snapshot only if this makes no progress.
 *
 * Only chosen entries are sent, so a lost or repeated message affects only the speed.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_CATCH_UP_H
#define SYNOD_NODE_REPLICA_CATCH_UP_H

#include "node/replica/replica.h"

/* Handles PAXOS_FX_SERVE_FETCH: replica `to` needs the entries from `position` on. */
void catch_up_serve(struct group *g, uint16_t to, uint64_t position);
/* Returns true if the message from node `from` only requests entries that are already on their way.
 * It must then not be passed to Paxos. */
bool catch_up_absorbs(struct group *g, const struct paxos_message *m, uint16_t from);
/* Continues the streams that were waiting for their rate, and fetches entries that the leader
 * lacks. Call it at each tick of the group. */
void catch_up_continue(struct group *g);
/* Frees the unfinished WAL reads. Call it after the WAL is closed, which abandons its reads. */
void catch_up_free(struct node *n);

#endif
