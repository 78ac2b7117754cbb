/* Linearizable reads of one group at the local follower (docs/internals/read-index.md).
 *
 * A read waits for a round (read_rounds.h), and takes effect at the instant at which the leader
 * answered it. One round serves a whole pipeline of reads, the *covered* input. This module keeps
 * such reads in the order of their connection; replica/read_index.h checks the replica's state.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_FOLLOWER_READS_H
#define SYNOD_NODE_FRONTEND_FOLLOWER_READS_H

#include "node/frontend/read_rounds.h"

/* Returns false if the client's reads must go to leaders, because of its state or the settings. */
bool follower_reads_are_enabled(const struct client *c);
/* Returns true if this node has a follower of the group whose rounds are worth waiting for. */
bool follower_reads_may_wait(const struct group *g);
/* Returns true if the client's current command is `cmd` itself. A wrapped command, such as that of
 * an EXEC, cannot wait in the input and be dispatched again. */
static inline bool follower_reads_may_repeat(const struct client *c, const struct command *cmd)
{
    return cmd == c->last_command && !c->exec_tail;
}

/* Serves the client's current command, a read for which read_index_covers is true. Returns false if
 * it must go to the leader. Otherwise its reply has been queued, or the client is stalled with
 * read_index.repeats set. */
bool follower_reads_serve(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct group *g, const struct eval_options *options);
/* Returns true if the command's reply at the leader must reflect reads that this node has served
 * and not yet reported, as that of OBJECT IDLETIME must. */
bool follower_reads_need_report(const struct client *c, const struct command *cmd,
                                const struct group *g);

#endif
