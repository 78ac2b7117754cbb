/* Two nodes prove to each other that they have the cluster's secret, without sending it: challenge
 * and response with HMAC-SHA256, as in ISO/IEC 9798-4. Four frames WIRE_PROOF come before all else
 * on a connection:
 *
 *   who dials: its challenge:32      who listens: its own:32
 *   who dials: HMAC('d', both)       who listens, if that was right: HMAC('l', both)
 *
 * So a stranger who dials gets nothing to guess the secret by, and no proof serves twice or the
 * other way round. What follows is neither hidden nor signed: that takes TLS. */
#ifndef SYNOD_NODE_WIRE_PEER_AUTH_H
#define SYNOD_NODE_WIRE_PEER_AUTH_H

#include "base/buf.h"

#define PEER_AUTH_SIZE 32

enum peer_auth_state {
    PEER_AUTH_FAILED,
    PEER_AUTH_CHALLENGE,
    PEER_AUTH_RESPONSE,
    PEER_AUTH_DONE
}; /* it awaits */

struct peer_auth {
    enum peer_auth_state state;
    bool dials;
    struct bytes secret;                  /* borrowed for as long as this is used */
    struct bytes other_secret;            /* that who listens takes too; set behind proof_begin */
    uint8_t challenge[2][PEER_AUTH_SIZE]; /* [dials] */
};

/* Without a secret it is DONE at once. `fresh` has never been given before, by any node of the
 * cluster; it need not be secret. Frames to be sent are appended to `out`. */
void peer_auth_begin(struct peer_auth *p, struct bytes secret, bool dials, const uint64_t nonce[4],
                     struct buf *out);
/* The next frame of the other end. */
void peer_auth_step(struct peer_auth *p, uint8_t type, struct bytes payload, struct buf *out);

#endif
