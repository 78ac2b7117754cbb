#include "node/cluster/peer_tls.h"
#include "node/core/hosts.h"
#include "base/array.h"
#include "redis/acl/users.h"

#include <errno.h>
#include <stdio.h>

static bool is_enabled(const struct node *n)
{
    return n->config.bind.peer && bytes_starts_with(bytes_str(n->config.bind.peer), IO_PSK);
}

static void begin_handshake(struct node *n, struct io_conn *c, struct peer_auth *auth,
                            struct bytes secret, bool outgoing)
{
    uint64_t nonce_seed[4] = {n->identity.disk, n->identity.history.id[0], n->now,
                              ++n->cluster.handshake.challenges};
    peer_auth_begin(auth, secret, outgoing, nonce_seed, io_conn_out(c));
    if (!outgoing) auth->other_secret = n->config.other_secret;
}

void peer_tls_accept(struct node *n, struct io_conn *c, struct peer_auth *auth)
{
    if (peer_tls_protects(n, c))
        *auth = (struct peer_auth){.state = PEER_AUTH_DONE};
    else
        begin_handshake(n, c, auth, n->config.secret, false);
}

void peer_tls_accept_lane(struct node *n, struct io_conn *c, struct peer_auth *auth)
{
    if (n->config.host_secret.size && !auth->secret.size)
        begin_handshake(n, c, auth, n->config.host_secret, false);
}

static struct bytes secret_for(const struct node *n, const char *address)
{
    const struct node_lanes *own = &n->config.lanes;
    for (size_t i = 0; n->config.host_secret.size && i < COUNT_OF(own->peer); i++)
        if (i != own->self.index && own->peer[i] && strcmp(own->peer[i], address) == 0)
            return n->config.host_secret;
    return n->config.secret;
}

static bool needs_login(const struct node *n)
{
    const struct user *anyone = n->access.users->user[0];
    return !(anyone->on && anyone->nopass && anyone->unrestricted);
}

bool peer_tls_is_locked_out(const struct node *n, const struct peer_auth *auth)
{
    return n->config.host_secret.size && !auth->secret.size && needs_login(n) && hosts_is_alone(n);
}

const char *peer_tls_check_user(const struct node *n, struct io_conn *c,
                                const struct peer_auth *auth)
{
    if (!n->config.checks_peer_user || auth->secret.size || !needs_login(n)) return nullptr;
    switch (io_conn_check_user(c)) {
    case 0: return nullptr;
    case -EACCES:
        return "a node with a password and no secret accepts only peers of its own system user; "
               "give all nodes the same --secret-file";
    default:
        return "cannot find the system user of the peer, which may have exited; if this persists, "
               "give all nodes the same --secret-file";
    }
}

struct io_conn *peer_tls_connect(struct node *n, const char *address, const struct io_handler *h,
                                 void *ctx, struct peer_auth *auth)
{
    char with_prefix[sizeof IO_PSK + RING_ADDRESS_BYTES];
    if (!is_enabled(n)) {
        struct io_conn *c = io_connect(n->io, address, h, ctx);
        if (c) begin_handshake(n, c, auth, secret_for(n, address), true);
        return c;
    }
    snprintf(with_prefix, sizeof with_prefix, IO_PSK "%s", address);
    *auth = (struct peer_auth){.state = PEER_AUTH_DONE, .dials = true};
    return io_connect(n->io, with_prefix, h, ctx);
}

bool peer_tls_protects(const struct node *n, const struct io_conn *c)
{
    return c->tls && is_enabled(n);
}

bool peer_tls_forbids(const struct node *n, const struct io_conn *c)
{
    return !c->tls && is_enabled(n);
}

void peer_tls_put_receiver(const struct node *n, struct io_conn *c, uint16_t receiver)
{
    if (!is_enabled(n)) return;
    struct buf *out = io_conn_out(c);
    size_t begun = wire_begin(out, WIRE_AUTH);
    buf_u16(out, receiver);
    wire_end(out, begun);
}
