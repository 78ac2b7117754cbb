/* Linearizable reads at followers (docs/internals/read-index.md).
 *
 * A client whose read a local follower can serve is stalled, and the command stays in its input. At
 * the end of the loop iteration, one request for a read index (replica/read_index.h), a *round*,
 * goes to the leader of each group that has such clients. Once the follower has applied the index,
 * the commands are dispatched again and evaluated here, without a request.
 *
 * Reads over several groups use the same rounds to validate a *cut*: the positions that this node's
 * replicas had applied at one instant. They then need no transaction.
 *
 * Every wait is short and bounded. A read that cannot be served is forwarded to the leader as
 * usual. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_FOLLOWER_READS_H
#define SYNOD_NODE_FRONTEND_FOLLOWER_READS_H

#include "node/frontend/frontend.h"
#include "node/replica/read_index.h"

/* Call for the client's current command, whose keys are in a group that this node does not lead.
 * Returns false if the command must be forwarded. Otherwise its reply has been queued, or the
 * client is stalled with read_index.repeats set. */
bool follower_reads_try(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct group *g, struct eval_options options);
/* Like follower_reads_try, for a command on keys before it is sent anywhere. `g` is their group, or
 * NULL if they have several. Serves the command if it belongs to a series of reads over groups. */
bool follower_reads_try_cut(struct client *c, const struct command *cmd, const struct cmd_args *a,
                            const struct group *g);
/* Frees the client's cut, if it has one. */
void follower_reads_end_cut(struct client *c);
/* Sends this iteration's rounds, and resumes the clients whose rounds have ended. Call it before
 * the groups end their iteration. Returns the time in ns at which a delayed round is due, or
 * UINT64_MAX. */
uint64_t follower_reads_end_iteration(struct node *n);
/* Call it after all clients and requests have been freed. */
void follower_reads_free(struct node *n);

/* Returns false if the client's reads must go to leaders, because of its state or the settings. */
bool follower_reads_are_enabled(const struct client *c);
/* For a read that has just arrived from another node. Returns the number of the first round that
 * may serve it, or 0 if this node is no usable follower of the group. */
uint64_t follower_reads_next_round(const struct group *g);
struct usable_round {
    const struct read_index *index;
    struct read_usage *usage;
};
/* Returns false while that read must wait. Otherwise sets *out, which is valid until the next
 * event, or leaves it unchanged if the read cannot be served. */
bool follower_reads_round_has_ended(const struct group *g, uint64_t number,
                                    struct usable_round *out);

#endif
