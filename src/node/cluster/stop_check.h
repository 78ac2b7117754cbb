/* Two checks that pace rolling restarts, served as /caught-up and /safe-to-stop.
 *
 * The first concerns only this node, so it can pass while another node is down. Each node sends its
 * result in its STATE frames. The second combines those results for the whole cluster. Missing or
 * old information fails a check. Neither check reserves anything: two operators who get a positive
 * result at the same time can still stop two nodes.
 *
 * Both take time proportional to the number of groups. Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_STOP_CHECK_H
#define SYNOD_NODE_CLUSTER_STOP_CHECK_H

#include <stdbool.h>

struct node;

struct stop_verdict {
    char reason[160]; /* one line without a newline; set for both results */
};

/* Returns true if this node may vote, each of its replicas is up to date with a serving leader, and
 * no group still waits for this node to restore its redundancy. */
bool stop_check_caught_up(struct node *n, struct stop_verdict *v);
/* The same for all lanes of this node's host. */
bool stop_check_host_caught_up(struct node *n, struct stop_verdict *v);
/* Returns true if this node's files are fit for its next start, and its recent new handshakes have
 * succeeded (reconnect_check.h). */
bool stop_check_can_return(const struct node *n, struct stop_verdict *v);
/* Returns true if stopping this node would probably end a read of a database snapshot: the node has
 * served a snapshot in the last minute, and the other nodes with one of its parts have restarted.
 */
bool stop_check_has_last_copy(const struct node *n);
/* Returns true if every group would keep serving after the loss of any one host, every node
 * with a replica has caught up, every node can return, and none has such a last copy. This is never
 * the case with fewer than three voters per group. */
bool stop_check_cluster(struct node *n, struct stop_verdict *v);

#endif
