#include "node/wire/peer_auth.h"
#include "base/assert.h"
#include "node/wire/wire.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

static void mac(struct bytes key, struct bytes text, uint8_t out[PEER_AUTH_SIZE])
{
    bool ok = HMAC(EVP_sha256(), key.data, (int)key.size, text.data, text.size, out, NULL) != NULL;
    ASSERT(ok);
}

static void response_of(const struct peer_auth *p, bool dials, uint8_t out[PEER_AUTH_SIZE])
{
    uint8_t text[1 + sizeof p->challenge] = {dials ? 'd' : 'l'};
    memcpy(text + 1, p->challenge, sizeof p->challenge);
    mac(p->secret, bytes_of(text, sizeof text), out);
}

static void put_auth_frame(const uint8_t value[PEER_AUTH_SIZE], struct buf *out)
{
    size_t begun = wire_begin(out, WIRE_AUTH);
    buf_append(out, value, PEER_AUTH_SIZE);
    wire_end(out, begun);
}

static void respond(const struct peer_auth *p, struct buf *out)
{
    uint8_t response[PEER_AUTH_SIZE];
    response_of(p, p->dials, response);
    put_auth_frame(response, out);
}

void peer_auth_begin(struct peer_auth *p, struct bytes secret, bool dials, const uint64_t nonce[4],
                     struct buf *out)
{
    *p = (struct peer_auth){secret.size ? PEER_AUTH_CHALLENGE : PEER_AUTH_DONE, dials, secret};
    if (!secret.size) return;
    mac(secret, bytes_of(nonce, 4 * sizeof *nonce), p->challenge[dials]);
    if (dials) put_auth_frame(p->challenge[dials], out);
}

static bool is_valid(const struct peer_auth *p, struct bytes response)
{
    uint8_t right[PEER_AUTH_SIZE];
    response_of(p, !p->dials, right);
    return CRYPTO_memcmp(right, response.data, PEER_AUTH_SIZE) == 0;
}

void peer_auth_step(struct peer_auth *p, uint8_t type, struct bytes payload, struct buf *out)
{
    enum peer_auth_state was = p->state;
    p->state = PEER_AUTH_FAILED;
    if (type != WIRE_AUTH || payload.size != PEER_AUTH_SIZE) return;
    if (was == PEER_AUTH_CHALLENGE) {
        memcpy(p->challenge[!p->dials], payload.data, PEER_AUTH_SIZE);
        p->dials ? respond(p, out) : put_auth_frame(p->challenge[false], out);
        p->state = PEER_AUTH_RESPONSE;
    } else if (was == PEER_AUTH_RESPONSE) {
        if (p->other_secret.size && !is_valid(p, payload)) p->secret = p->other_secret;
        if (!is_valid(p, payload)) return;
        if (!p->dials) respond(p, out);
        p->state = PEER_AUTH_DONE;
    }
}
