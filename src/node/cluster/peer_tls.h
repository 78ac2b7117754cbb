/* Decides how a connection between nodes proves the cluster secret.
 *
 * A node that listens for peers on an IO_PSK address uses only TLS with the secret as the key
 * (base/io_psk.h). It rejects the handshake of wire/peer_auth.h, because a third party could relay
 * that in plaintext and then take over the connection. Otherwise, as with --tls-cluster and in the
 * simulator, every connection uses that handshake.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_PEER_TLS_H
#define SYNOD_NODE_CLUSTER_PEER_TLS_H

#include "base/io_psk.h"
#include "node/cluster/cluster.h"

/* Starts the authentication of an incoming connection in *auth. */
void peer_tls_accept(struct node *n, struct io_conn *c, struct peer_auth *auth);
/* Call it when an incoming connection sends WIRE_AUTH. Without a cluster secret only the other
 * lanes of this host do that, and the handshake then begins with their secret. */
void peer_tls_accept_lane(struct node *n, struct io_conn *c, struct peer_auth *auth);
/* Returns true if an incoming connection may send nothing but PROBE. A peer can read all data, so
 * a host without a secret accepts no peer while it is alone and its clients need to log in. */
bool peer_tls_is_locked_out(const struct node *n, const struct peer_auth *auth);
/* Returns why a connection that has received data may not be a peer's, or nullptr. Without a
 * secret, a node whose clients need to log in trusts only its own system user, who can read its
 * files. */
[[nodiscard]] const char *peer_tls_check_user(const struct node *n, struct io_conn *c,
                                              const struct peer_auth *auth);
/* Connects to a peer address, like io_connect, and starts the authentication in *auth. The caller
 * may write its first frame once auth->state is PEER_AUTH_DONE. With TLS that is at once, because
 * the backend holds the output until the TLS handshake has succeeded. */
struct io_conn *peer_tls_connect(struct node *n, const char *address, const struct io_handler *h,
                                 void *ctx, struct peer_auth *auth);
/* Returns true if TLS has proved that the other end knows the secret. */
bool peer_tls_protects(const struct node *n, const struct io_conn *c);
/* Returns true if the connection must be closed because it lacks TLS. */
bool peer_tls_forbids(const struct node *n, const struct io_conn *c);

/* Writes the frame that precedes HELLO on an outgoing connection with TLS. It names the node for
 * which the connection is meant, because the key is the same for all nodes. Writes nothing on other
 * connections. */
void peer_tls_put_receiver(const struct node *n, struct io_conn *c, uint16_t receiver);

#endif
