/* Counts the situations that batches of cross-group transactions meet in a simulated run, such as a
 * coordinator that dies while its batch commits. The counts appear in the coverage report under
 * names that start with "batch", or with "paused" for scripts that wait on a stack of their own.
 * The module only observes the nodes (node/coordinator/batch/txn_inspect.h); the workloads check
 * the results. */
#ifndef SYNOD_SIM_CHECKERS_BATCH_CASES_H
#define SYNOD_SIM_CHECKERS_BATCH_CASES_H

#include "node/coordinator/batch/txn_inspect.h"

/* The simulator looks at no more than this many batches of one node at a time. */
#define SIM_BATCHES_MAX 16

struct member;
struct sim;

/* The events that one batch has had so far. Each bit set has one bit per position. */
struct batch_notes {
    uint64_t id;
    uint64_t failed, too_large;
    uint32_t head_user_id;
    bool too_long, hung_up, found_expired, mixed_users, needs_key;
    bool lost_reply, met_snapshot, met_split, met_merge;
};

/* Implements node_callbacks.on_batch_event. `ctx` is the member. */
void batch_cases_on_event(void *ctx, const struct batch_event *event);
/* Call when the member's node has died, before it is freed. */
void batch_cases_on_death(struct member *m);
/* Call when the member's node has stopped serving as the leader of `group`. */
void batch_cases_on_leader_lost(struct member *m, uint32_t group);
/* Call periodically, to find batches that wait for a snapshot, a split or a merge. */
void batch_cases_poll(struct sim *s);

#endif
