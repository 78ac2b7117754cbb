/* Looks for other clusters at the seeds of a node that `synod recover` has written. A second
 * recovery, or the return of the lost nodes, gives the same clients two clusters.
 *
 * A *rival* is a member of any cluster but this node's and the lost one. A node whose host is its
 * whole cluster takes part only after a round of probes without a rival. Each node listens before
 * it probes, so of two that reach each other, at least one finds the other. A node that already
 * serves cannot know which data is wanted, so it only reports what it finds.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_RIVALS_H
#define SYNOD_NODE_CLUSTER_RIVALS_H

struct node;

/* Call it once the node has its peers, and before it takes part. */
void rivals_start(struct node *n);
/* Returns true if the wait has just ended. */
bool rivals_tick(struct node *n);
void rivals_free(struct node *n);

/* Returns true until the first round has ended, and until a restart if it has found a rival. */
bool rivals_must_wait(const struct node *n);
/* Returns a text that names a seed in another cluster, or nullptr. The node owns it. */
const char *rivals_problem(const struct node *n);

#endif
