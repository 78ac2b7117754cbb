/* Evaluates one read over this node's replicas of several groups, each at its position in a cut
 * (docs/internals/read-index.md). follower_reads.c takes and validates the cut.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_CUT_READ_H
#define SYNOD_NODE_FRONTEND_CUT_READ_H

#include "node/frontend/frontend.h"
#include "node/replica/read_index.h"

#define READ_CUT_GROUPS_MAX 64

/* The groups of one command's keys. */
struct cut_read {
    uint32_t count; /* at least 1 */
    struct group *group[READ_CUT_GROUPS_MAX];
    struct shard_cut state[READ_CUT_GROUPS_MAX];
    struct read_usage *usage[READ_CUT_GROUPS_MAX];
    int64_t time_ms; /* the latest time of their indexes */
    uint32_t missed; /* after EVAL_CACHE_MISS: the index of the group that lacks the row */
};

/* Like replica_index_read, for keys that read_index_admits_key. Queues the client's reply if the
 * result is EVAL_DONE. */
enum eval_result cut_read_evaluate(struct cut_read *read, struct client *c,
                                   const struct command *cmd, const struct cmd_args *a);

#endif
