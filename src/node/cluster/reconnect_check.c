#include "node/cluster/reconnect_check.h"
#include "node/cluster/cluster.h"
#include "node/cluster/peer_tls.h"
#include "node/core/hosts.h"
#include "base/mem.h"

#include <errno.h>

/* A node makes at most one handshake per second on average, whatever the size of the cluster. */
#define ROUND_PAUSE      (30000 * MS)
#define PAUSE_PER_PEER   (1000 * MS)
#define RETRY_PAUSE      (1000 * MS)
#define ANSWER_BYTES_MAX 8192

struct reconnect_check {
    struct io_conn *conn; /* the handshake in progress, or NULL */
    struct peer_auth auth;
    uint16_t peer;      /* of that handshake */
    uint16_t passed;    /* the round has passed the node ids up to this one */
    uint64_t due_at;    /* the end of the handshake, or the start of the next; 0 at startup */
    uint32_t tls_loads; /* as in struct node_host_info, at the start of the round */
    struct reconnect_status status;
};

static void close_conn(struct reconnect_check *r)
{
    if (r->conn) io_conn_close(r->conn, false);
    r->conn = NULL;
}

/* `cause` is NULL after a success. */
static void end_handshake(struct node *n, const char *cause)
{
    struct reconnect_check *r = n->cluster.reconnect;
    struct reconnect_status *s = &r->status;
    close_conn(r);
    s->failures = !cause ? 0 : s->failed == r->peer ? s->failures + 1 : 1;
    s->failed = cause ? r->peer : 0;
    s->cause = cause;
    if (!cause) r->passed = r->peer;
    r->due_at = n->now + (cause ? RETRY_PAUSE : 0);
    node_schedule_tick(n, r->due_at);
    if (s->failures == 2)
        node_log(n, LOG_LEVEL_WARN,
                 "a new connection to node %u fails (%s), although the open ones work; do not "
                 "restart any node; check the certificates, the firewall and DNS",
                 r->peer, cause);
}

static void send_probe_if_authenticated(struct reconnect_check *r)
{
    if (r->auth.state == PEER_AUTH_DONE) wire_put_probe(io_conn_out(r->conn), false);
}

static size_t on_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct node *n = ctx;
    struct reconnect_check *r = n->cluster.reconnect;
    struct wire_seed answer;
    struct bytes payload;
    uint8_t type;
    node_begin_event(n);
    size_t size = wire_frame_size(in);
    if (size == 0) return 0;
    bool good = size != SIZE_MAX && wire_open(bytes_of(in.data, size), &type, &payload);
    if (good && r->auth.state != PEER_AUTH_DONE) {
        peer_auth_step(&r->auth, type, payload, io_conn_out(c));
        send_probe_if_authenticated(r);
        if (r->auth.state != PEER_AUTH_FAILED) return size;
    }
    uint64_t disk = node_row(n, r->peer)->disk;
    good = good && type == WIRE_SEED && wire_get_seed(payload, &answer);
    end_handshake(n, good && (!disk || answer.disk == disk) ? NULL : "another process answers");
    return in.size;
}

static void on_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, ANSWER_BYTES_MAX);
}

static void on_closed(void *ctx, struct io_conn *c, int error)
{
    struct node *n = ctx;
    (void)c;
    node_begin_event(n);
    n->cluster.reconnect->conn = NULL;
    end_handshake(n, error == IO_PSK_REJECTED ? "the secrets differ"
                     : error == -EPROTO       ? "TLS fails"
                     : error                  ? strerror(-error)
                                              : "that node closes it");
}

static const struct io_handler handler = {
    .opened = on_opened, .data = on_data, .closed = on_closed};

static const struct peer *next_peer(const struct node *n, uint16_t passed)
{
    const struct peer *next = NULL;
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (p && p->out_ready && id > passed && !hosts_is_own(n, id) && (!next || id < next->id))
            next = p;
    }
    return next;
}

static void end_round(struct node *n, struct reconnect_check *r)
{
    r->status = (struct reconnect_status){0};
    r->passed = 0;
    r->due_at = n->now + ROUND_PAUSE + n->nodes.peer_count * PAUSE_PER_PEER;
}

void reconnect_check_tick(struct node *n)
{
    struct reconnect_check *r = n->cluster.reconnect;
    if (r->tls_loads != n->frontend.host_info.tls_loads) {
        close_conn(r);
        *r = (struct reconnect_check){.tls_loads = n->frontend.host_info.tls_loads,
                                      .status = r->status};
        r->status.is_pending = true;
    } else if (!r->due_at) {
        end_round(n, r);
    }
    if (!node_due(n, r->due_at)) return;
    if (r->conn) return end_handshake(n, "timeout");
    const struct peer *p = next_peer(n, r->passed);
    if (!p) return end_round(n, r);
    r->peer = p->id;
    r->due_at = n->now + PEER_CONNECT_NS + PEER_HANDSHAKE_NS;
    r->conn = peer_tls_connect(n, p->address, &handler, n, &r->auth);
    r->conn ? send_probe_if_authenticated(r) : end_handshake(n, "no connection can be opened");
}

struct reconnect_status reconnect_check_status(const struct node *n)
{
    struct reconnect_status s = n->cluster.reconnect->status;
    s.is_pending |= n->cluster.reconnect->tls_loads != n->frontend.host_info.tls_loads;
    return s;
}

void reconnect_check_init(struct node *n)
{
    n->cluster.reconnect = mem_zalloc(sizeof *n->cluster.reconnect);
}

void reconnect_check_free(struct node *n)
{
    close_conn(n->cluster.reconnect);
    mem_free(n->cluster.reconnect);
}
