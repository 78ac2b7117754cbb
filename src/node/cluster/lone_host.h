/* Holds the clients' commands of a host that restarts as its whole cluster.
 *
 * Its disk may have been set back to a time before other hosts joined. Only their dials can show
 * that, so it listens for them first. Its further lanes also wait for lane 0, which may be kept
 * from serving by a second recovered cluster (rivals.h).
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_LONE_HOST_H
#define SYNOD_NODE_CLUSTER_LONE_HOST_H

struct node;

/* Call it once a node that has taken part before has its peers. */
void lone_host_start(struct node *n);
/* Call it in each iteration, until it has returned false. */
bool lone_host_waits(struct node *n);

#endif
