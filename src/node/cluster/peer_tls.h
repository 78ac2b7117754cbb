/* Decides whether a connection between nodes uses TLS with the cluster secret (base/io_psk.h), or
 * the plaintext handshake of earlier releases (wire/peer_auth.h). A third party can relay the
 * plaintext handshake and then take over the connection, so it serves only for rolling upgrades.
 *
 * - A node always dials with TLS first.
 * - A node accepts the plaintext handshake, or falls back to it, while its cluster map has a
 * version below PEER_TLS_CLUSTER_VERSION. Without a map, it needs a peer's HELLO with such a
 * version.
 * - A node without a cluster map may dial in plaintext too, so that it can join through an earlier
 *   release. That handshake needs a listener's proof, which no node of an upgraded cluster gives.
 *
 * These rules apply only if the node listens for peers on an IO_PSK address. Otherwise, as with
 * --tls-cluster and in the simulator, every connection uses wire/peer_auth.h.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_PEER_TLS_H
#define SYNOD_NODE_CLUSTER_PEER_TLS_H

#include "base/io_psk.h"
#include "node/cluster/cluster.h"

#define PEER_TLS_CLUSTER_VERSION 7

/* Starts the authentication of an incoming connection in *auth. */
void peer_tls_accept(struct node *n, struct io_conn *c, struct peer_auth *auth);
/* Connects to a peer address, like io_connect, and starts the authentication in *auth. The caller
 * may write its first frame once auth->state is PEER_AUTH_DONE. With TLS that is at once, because
 * the backend holds the output until the TLS handshake has succeeded. */
struct io_conn *peer_tls_connect(struct node *n, const char *address, const struct io_handler *h,
                                 void *ctx, struct peer_auth *auth);
/* Call this from the `closed` callback of an outgoing connection. If the listener may run an
 * earlier release, returns a new plaintext connection with the same address and callbacks, and
 * restarts *auth. Otherwise returns NULL. */
struct io_conn *peer_tls_fall_back(struct node *n, const struct io_conn *closed, int error,
                                   struct peer_auth *auth);
/* Returns true if TLS has proved that the other end knows the secret. */
bool peer_tls_protects(const struct node *n, const struct io_conn *c);
/* Returns true if the connection must be closed because it lacks TLS. */
bool peer_tls_forbids(const struct node *n, const struct io_conn *c, bool outgoing);

/* Writes the frame that precedes HELLO on an outgoing connection with TLS. It names the node for
 * which the connection is meant, because the key is the same for all nodes. Writes nothing on other
 * connections. */
void peer_tls_put_receiver(const struct node *n, struct io_conn *c, const struct peer_auth *auth,
                           uint16_t receiver);

#endif
