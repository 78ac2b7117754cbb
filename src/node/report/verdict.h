/* The state of the cluster and the problems of its nodes, as this node sees them. Every tool shows
 * this one verdict (docs/reference/status.md). Threading: event loop only. */
#ifndef SYNOD_NODE_REPORT_VERDICT_H
#define SYNOD_NODE_REPORT_VERDICT_H

#include "node/core/core.h"

/* Returns "ok", "degraded", "failing", "joining" or "refused". */
const char *verdict_cluster_state(struct node *n);
/* Returns the worst problem of a member, such as "full", or NULL if it has none. `missing` is the
 * result of availability_missing_nodes. */
const char *verdict_node_problem(struct node *n, uint16_t id, struct node_set missing);
/* Returns true if the group serves or has a local replica, so that the status includes it. */
bool verdict_covers(const struct group *g);
/* Returns true if a group to which slots are routed makes the state "failing". */
bool verdict_group_fails(const struct group *g);
/* Returns true if the group has no majority without the nodes whose disks have stalled. Those still
 * confirm a leader, but it cannot commit without them. */
bool verdict_has_stalled_majority(const struct group *g);
/* Appends the samples of the metric synod_cluster_state. */
void verdict_put_metric(struct node *n, struct buf *out);

#endif
