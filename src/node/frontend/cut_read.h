/* Reads over several groups without a transaction (docs/internals/read-index.md).
 *
 * A node that has a replica of each group records a *cut*: the positions that those replicas have
 * applied at one instant. It then waits for a round in each group (read_rounds.h), after which it
 * has every write that had finished by that instant. If none of a read's rows has changed since the
 * cut, they were all current at that instant, and the read takes effect there. The reads of a
 * pipeline share one cut, so they keep their order.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_CUT_READ_H
#define SYNOD_NODE_FRONTEND_CUT_READ_H

#include "node/frontend/frontend.h"

/* Call for each command on keys while the client has a cut. Ends the cut unless it covers that
 * command. */
void cut_read_advance(struct client *c, const struct command *cmd);
/* Returns true if the client's cut covers its current command, or if that may begin one. `g` is the
 * group of the command's keys, or NULL if they have several. */
bool cut_read_fits(const struct client *c, const struct command *cmd, const struct group *g);
/* Serves such a command. Returns false if it must take another way. Otherwise its reply has been
 * queued, or the client is stalled with read_index.repeats set. */
bool cut_read_serve(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Frees the client's cut, if it has one. */
void cut_read_end(struct client *c);

#endif
