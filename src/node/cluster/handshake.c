/* Tracks incoming connections on the peer port that have not yet identified their node. No frame is
 * accepted from such a connection until it has proved that it knows the cluster secret
 * (peer_tls.h, wire/peer_auth.h).
 *
 * A copy of a machine knows the secret too. A connection from a new process is therefore *held*
 * until this node has dialled the peer's address, and has found the same process there. Until then
 * it is not read, so it can neither vote, nor be recorded, nor reject anyone. It does receive this
 * node's HELLO, because the other end may be holding this node's connection likewise. */
#include "node/cluster/cluster.h"
#include "node/cluster/address.h"
#include "node/cluster/peer_tls.h"
#include "node/core/rtt.h"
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
    uint16_t sender;   /* the node in its HELLO, if it was ever held */
    uint64_t run;      /* the random id of that node's incarnation; 0: it was never held */
    uint64_t held_at;
    bool is_held, is_answered;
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

static void close_pending(struct node *n, struct io_conn *c, bool flush)
{
    handshake_remove(n, c);
    join_conn_lost(n, c);
    io_conn_close(c, flush);
}

static void close_oldest(struct node *n)
{
    close_pending(n, LIST_OF(n->cluster.handshake.pending.next, struct pending_conn, link)->conn,
                  false);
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

/* ---- held connections ---- */

/* A paused connection does not report its end. If it resumed after its successor, it would replace
 * that. */
void handshake_close_earlier(struct node *n, const struct io_conn *c, uint64_t run)
{
    struct list *all = &n->cluster.handshake.pending;
    for (struct list *l = all->next, *next; l != all; l = next) {
        struct pending_conn *v = LIST_OF(l, struct pending_conn, link);
        next = l->next;
        if (run && v->run == run && v->conn != c) close_pending(n, v->conn, false);
    }
}

static void answer_if_durable(struct node *n, struct pending_conn *v)
{
    if (v->is_answered || !rollback_records_durable(n)) return;
    v->is_answered = true;
    peers_send_hello(n, v->conn, v->sender);
}

void handshake_hold(struct node *n, struct io_conn *c, uint16_t id, uint64_t run)
{
    struct pending_conn *v = pending_conn_of(n, c);
    handshake_close_earlier(n, c, run);
    v->sender = id;
    v->run = run;
    v->held_at = n->now;
    v->is_held = true;
    io_conn_set_limit(c, WIRE_HEAD + WIRE_FRAME_MAX);
    io_conn_pause(c, true);
    answer_if_durable(n, v);
}

bool handshake_is_held(const struct node *n, const struct io_conn *c)
{
    const struct pending_conn *v = pending_conn_of(n, c);
    return v && v->is_held;
}

bool handshake_is_answered(const struct node *n, const struct io_conn *c)
{
    return pending_conn_of(n, c)->is_answered;
}

static void reject_unreached(struct node *n, struct pending_conn *v, const struct peer *p)
{
    if (peer_rejection(p)) return close_pending(n, v->conn, false); /* that is the real cause */
    /* A connection can outlive its process, so only a later message shows a second process. */
    bool is_taken = p->out_ready && p->last_received_at > v->held_at;
    address_note_suspect(n, v->run,
                         "rejected a process at %s that claims to be node %u, because that node's "
                         "address %s %s",
                         v->conn->peer, p->id, p->address,
                         is_taken ? "leads to another process; stop the copy"
                                  : "does not lead to it; stop it if it is a copy; otherwise "
                                    "correct its --announce, DNS or the firewall");
    refusal_put(io_conn_out(v->conn), REFUSAL_UNREACHED,
                "the address of the connecting node does not lead to it; stop it if it is a copy");
    close_pending(n, v->conn, true);
}

/* The frames that wait behind HELLO may be read only once the run is recorded on disk. */
static void review_held(struct node *n, struct pending_conn *v)
{
    const struct peer *p = node_peer(n, v->sender);
    answer_if_durable(n, v);
    if (!p) return close_pending(n, v->conn, false);
    if (p->claims.reached_run == v->run) {
        v->is_held = !rollback_records_durable(n);
        if (!v->is_held) io_conn_pause(v->conn, false);
    } else if (rollback_records_durable(n) && !peer_is_in_handshake(p) &&
               n->now >= v->held_at + PEER_CONNECT_NS + node_allowance(n, p->id)) {
        reject_unreached(n, v, p);
    }
}

void handshake_review_held(struct node *n)
{
    struct list *all = &n->cluster.handshake.pending;
    for (struct list *l = all->next, *next; l != all && !n->lifecycle.dead; l = next) {
        struct pending_conn *v = LIST_OF(l, struct pending_conn, link);
        next = l->next;
        if (v->is_held) review_held(n, v);
    }
}

void handshake_free(struct node *n)
{
    while (n->cluster.handshake.count) close_oldest(n);
}
