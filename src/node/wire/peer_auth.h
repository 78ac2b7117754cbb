/* Mutual authentication of two nodes by the cluster's secret, without sending it:
 * challenge-response with HMAC-SHA256, as in ISO/IEC 9798-4. Four WIRE_AUTH frames precede all
 * others on a connection:
 *
 *   1. dialler:  its challenge (32 bytes)
 *   2. listener: its challenge (32 bytes)
 *   3. dialler:  HMAC('d', both challenges)
 *   4. listener: HMAC('l', both challenges), only if step 3 was correct
 *
 * An attacker that connects therefore gets no material for guessing the secret, and a response
 * cannot be replayed or reflected. Later traffic is neither encrypted nor signed; that requires
 * TLS. */
#ifndef SYNOD_NODE_WIRE_PEER_AUTH_H
#define SYNOD_NODE_WIRE_PEER_AUTH_H

#include "base/buf.h"

#define PEER_AUTH_SIZE 32

/* The progress of the authentication between two nodes. In the states CHALLENGE and RESPONSE, this
 * node waits for the other node's challenge or response, respectively. */
enum peer_auth_state { PEER_AUTH_FAILED, PEER_AUTH_CHALLENGE, PEER_AUTH_RESPONSE, PEER_AUTH_DONE };

struct peer_auth {
    enum peer_auth_state state;
    bool dials;
    struct bytes secret;       /* borrowed for the lifetime of this struct */
    struct bytes other_secret; /* a listener also accepts this; set it after peer_auth_begin */
    uint8_t challenge[2][PEER_AUTH_SIZE]; /* [0]: the listener's; [1]: the dialler's */
};

/* Starts the mutual authentication of a connection between two nodes by their shared secret, and
 * appends any message to send to `out`. With an empty secret, authentication succeeds at once.
 * `nonce` must never have been used by any node of the cluster; it need not be secret. */
void peer_auth_begin(struct peer_auth *p, struct bytes secret, bool dials, const uint64_t nonce[4],
                     struct buf *out);
/* Processes the other node's next authentication message, and appends any response to `out`. Check
 * p->state afterwards: an unexpected or wrong message sets it to PEER_AUTH_FAILED. */
void peer_auth_step(struct peer_auth *p, uint8_t type, struct bytes payload, struct buf *out);

#endif
