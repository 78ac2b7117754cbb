#include "node/wire/peer_auth.h"
#include "base/assert.h"
#include "node/wire/wire.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

static void mac(struct bytes key, struct bytes text, uint8_t out[PROOF_SIZE])
{
    bool made =
        HMAC(EVP_sha256(), key.data, (int)key.size, text.data, text.size, out, NULL) != NULL;
    ASSERT(made);
}

static void response_of(const struct proof *p, bool dials, uint8_t out[PROOF_SIZE])
{
    uint8_t text[1 + sizeof p->challenge] = {dials ? 'd' : 'l'};
    memcpy(text + 1, p->challenge, sizeof p->challenge);
    mac(p->secret, bytes_of(text, sizeof text), out);
}

static void say(const uint8_t word[PROOF_SIZE], struct buf *out)
{
    size_t begun = wire_begin(out, WIRE_PROOF);
    buf_append(out, word, PROOF_SIZE);
    wire_end(out, begun);
}

static void respond(const struct proof *p, struct buf *out)
{
    uint8_t response[PROOF_SIZE];
    response_of(p, p->dials, response);
    say(response, out);
}

void proof_begin(struct proof *p, struct bytes secret, bool dials, const uint64_t fresh[4],
                 struct buf *out)
{
    *p = (struct proof){secret.size ? PROOF_CHALLENGE : PROOF_DONE, dials, secret};
    if (!secret.size) return;
    mac(secret, bytes_of(fresh, 4 * sizeof *fresh), p->challenge[dials]);
    if (dials) say(p->challenge[dials], out);
}

static bool is_right(const struct proof *p, struct bytes response)
{
    uint8_t right[PROOF_SIZE];
    response_of(p, !p->dials, right);
    return CRYPTO_memcmp(right, response.data, PROOF_SIZE) == 0;
}

void proof_step(struct proof *p, uint8_t type, struct bytes payload, struct buf *out)
{
    enum proof_state was = p->state;
    p->state = PROOF_FAILED;
    if (type != WIRE_PROOF || payload.size != PROOF_SIZE) return;
    if (was == PROOF_CHALLENGE) {
        memcpy(p->challenge[!p->dials], payload.data, PROOF_SIZE);
        p->dials ? respond(p, out) : say(p->challenge[false], out);
        p->state = PROOF_RESPONSE;
    } else if (was == PROOF_RESPONSE) {
        if (p->other.size && !is_right(p, payload)) p->secret = p->other;
        if (!is_right(p, payload)) return;
        if (!p->dials) respond(p, out);
        p->state = PROOF_DONE;
    }
}
