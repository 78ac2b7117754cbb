/* Checks that this node could connect to its peers again.
 *
 * An open connection outlives the certificate, the firewall rule and the DNS record with which it
 * began, so it hides their faults until a node restarts. The node therefore opens a further
 * connection to each connected peer in turn, sends PROBE, and closes it after the answer. A round
 * starts about every half minute, and after each reload of the TLS files. A failed handshake is
 * repeated until it succeeds, or until the peer is disconnected anyway.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_RECONNECT_CHECK_H
#define SYNOD_NODE_CLUSTER_RECONNECT_CHECK_H

#include <stdbool.h>
#include <stdint.h>

struct node;

struct reconnect_status {
    bool is_pending;   /* the round after a reload of the TLS files has not ended */
    uint16_t failed;   /* the node with which the last handshake failed, or 0 */
    uint32_t failures; /* in succession */
    const char *cause; /* a static string, if `failed` is set */
};

void reconnect_check_init(struct node *n);
void reconnect_check_free(struct node *n);
void reconnect_check_tick(struct node *n);
struct reconnect_status reconnect_check_status(const struct node *n);

#endif
