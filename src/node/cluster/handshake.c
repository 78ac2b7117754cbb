/* Tracks incoming connections on the peer port that have not yet identified their node. No frame is
 * accepted from such a connection until it has proved that it knows the cluster secret
 * (peer_tls.h, wire/peer_auth.h). */
#include "node/cluster/cluster.h"
#include "node/cluster/peer_tls.h"
#include "base/assert.h"
#include "base/mem.h"

/* Above this limit, plus one for each peer, the oldest connection is closed. A real node needs only
 * two round trips. */
#define PENDING_CONNS_MAX 256
#define WARN_EVERY        (10000 * MS)

struct pending_conn {
    struct list link; /* in the node's list of pending connections */
    struct io_conn *conn;
    struct peer_auth auth;
    uint16_t receiver; /* with TLS: the node that the other end has dialled; 0: not received */
};

static struct pending_conn *pending_conn_of(const struct node *n, const struct io_conn *c)
{
    for (struct list *l = n->cluster.handshake.pending.prev; l != &n->cluster.handshake.pending;
         l = l->prev)
        if (LIST_OF(l, struct pending_conn, link)->conn == c)
            return LIST_OF(l, struct pending_conn, link);
    return NULL;
}

void handshake_remove(struct node *n, const struct io_conn *c)
{
    struct pending_conn *v = pending_conn_of(n, c);
    if (!v) return;
    list_remove(&v->link);
    ASSERT(n->cluster.handshake.count > 0);
    n->cluster.handshake.count--;
    mem_free(v);
}

static void close_oldest(struct node *n)
{
    struct io_conn *c = LIST_OF(n->cluster.handshake.pending.next, struct pending_conn, link)->conn;
    handshake_remove(n, c);
    join_conn_lost(n, c);
    io_conn_close(c, false);
}

void handshake_accept(struct node *n, struct io_conn *c)
{
    if (n->cluster.handshake.count >= PENDING_CONNS_MAX + (uint32_t)n->nodes.peer_count)
        close_oldest(n);
    struct pending_conn *v = mem_zalloc(sizeof *v);
    v->conn = c;
    peer_tls_accept(n, c, &v->auth);
    list_push(&n->cluster.handshake.pending, &v->link);
    n->cluster.handshake.count++;
}

struct peer_auth *handshake_auth_of(const struct node *n, const struct io_conn *c)
{
    return &pending_conn_of(n, c)->auth;
}

bool handshake_on_receiver(struct node *n, const struct io_conn *c, struct bytes payload)
{
    struct reader r = reader_of(payload);
    pending_conn_of(n, c)->receiver = reader_u16(&r);
    return !r.bad;
}

bool handshake_is_misdirected(const struct node *n, const struct io_conn *c)
{
    return peer_tls_protects(n, c) && pending_conn_of(n, c)->receiver != n->identity.node;
}

bool handshake_may_warn(struct node *n)
{
    if (n->now < n->cluster.handshake.warn_at) return false;
    n->cluster.handshake.warn_at = n->now + WARN_EVERY;
    return true;
}

void handshake_reject(struct node *n, struct io_conn *c)
{
    refusal_put(io_conn_out(c), REFUSAL_INVALID, TEXT_SECRET_MISMATCH);
    if (handshake_may_warn(n))
        node_log(n, LOG_LEVEL_WARN, "rejected the peer connection from %s: " TEXT_SECRET_MISMATCH,
                 c->peer);
}

void handshake_free(struct node *n)
{
    while (n->cluster.handshake.count) close_oldest(n);
}
