#include "node/cluster/relay.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/probe.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"

#define TUNNELS_MAX    256
#define BUDGET_DIVISOR 16 /* for the unsent bytes of all tunnels */
/* A connected node sends a frame every half second. */
#define IDLE_MAX    (PEER_CONNECT_NS + PEER_HANDSHAKE_NS)
#define PROBE_PAUSE (500 * MS)

enum side { DIALLER, TARGET, SIDES };

/* A connection that this node relays. */
struct tunnel {
    struct list link;
    struct node *node;
    struct io_conn *conn[SIDES];
    uint16_t target;
    uint16_t next_relay;   /* through which conn[TARGET] passes; 0: none */
    struct peer_auth auth; /* of conn[TARGET] */
    bool has_checked_user; /* of conn[TARGET] */
    uint64_t idle_at;      /* by then, the dialler must send again */
};

struct relay_state {
    struct list tunnels;
    uint32_t tunnel_count;
    struct peer_probe probe;
    uint16_t probed; /* the peer whose direct address was probed last */
    uint64_t probe_at;
};

/* ---- the relay ---- */

static void tunnel_close(struct tunnel *t, bool flush)
{
    for (enum side side = 0; side < SIDES; side++)
        if (t->conn[side]) io_conn_close(t->conn[side], flush);
    t->node->transport.relay->tunnel_count--;
    list_remove(&t->link);
    mem_free(t);
}

static enum side side_of(const struct tunnel *t, const struct io_conn *c)
{
    return c == t->conn[TARGET] ? TARGET : DIALLER;
}

static bool tunnels_exceed_budget(const struct node *n)
{
    uint64_t bytes = 0, share = n->config.budget_bytes / BUDGET_DIVISOR;
    LIST_FOR_EACH (const struct tunnel, t, &n->transport.relay->tunnels, link)
        bytes += io_conn_backlog(t->conn[DIALLER]) + io_conn_backlog(t->conn[TARGET]);
    return share && bytes > share;
}

static void open_if_authenticated(struct tunnel *t)
{
    if (t->auth.state != PEER_AUTH_DONE) return;
    if (t->next_relay) relay_put_request(t->conn[TARGET], t->target);
    io_conn_pause(t->conn[DIALLER], false);
}

/* The target sends nothing else before it has received HELLO. */
static size_t authenticate(struct tunnel *t, struct bytes in)
{
    size_t done = 0, size;
    while (t->auth.state != PEER_AUTH_DONE &&
           (size = wire_frame_size(bytes_of(in.data + done, in.size - done)))) {
        struct bytes payload;
        uint8_t type;
        bool good = size != SIZE_MAX && wire_open(bytes_of(in.data + done, size), &type, &payload);
        if (good) peer_auth_step(&t->auth, type, payload, io_conn_out(t->conn[TARGET]));
        if (!good || t->auth.state == PEER_AUTH_FAILED) {
            tunnel_close(t, false);
            return in.size;
        }
        done += size;
    }
    open_if_authenticated(t);
    return done;
}

static size_t on_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct tunnel *t = ctx;
    struct node *n = t->node;
    struct io_conn *to = t->conn[!side_of(t, c)];
    node_begin_event(n);
    if (t->auth.state != PEER_AUTH_DONE) return authenticate(t, in);
    bool is_foreign =
        c == t->conn[TARGET] && !t->has_checked_user && peer_tls_check_user(n, c, &t->auth);
    t->has_checked_user |= c == t->conn[TARGET];
    if (is_foreign || (io_conn_backlog(to) && tunnels_exceed_budget(n))) {
        tunnel_close(t, false);
        return in.size;
    }
    if (c == t->conn[DIALLER]) t->idle_at = n->now + IDLE_MAX;
    buf_append_bytes(io_conn_out(to), in);
    if (io_conn_backlog(to) > IO_OUT_LOW) {
        io_conn_pause(c, true);
        io_conn_request_drained(to);
    }
    return in.size;
}

static void on_drained(void *ctx, struct io_conn *c)
{
    struct tunnel *t = ctx;
    io_conn_pause(t->conn[!side_of(t, c)], false);
}

static void on_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    (void)c;
}

/* The last bytes may be a rejection. */
static void on_closed(void *ctx, struct io_conn *c, int error)
{
    struct tunnel *t = ctx;
    node_begin_event(t->node);
    t->conn[side_of(t, c)] = NULL;
    tunnel_close(t, !error);
}

static const struct io_handler handler = {
    .opened = on_opened, .data = on_data, .drained = on_drained, .closed = on_closed};

bool relay_owns(const struct io_conn *c)
{
    return c->handler == &handler;
}

bool relay_on_request(struct node *n, struct io_conn *c, struct bytes payload)
{
    struct relay_state *s = n->transport.relay;
    struct reader r = reader_of(payload);
    const struct peer *target = node_peer(n, reader_u16(&r));
    if (r.bad || !target || !node_is_reachable(n, target->id) || s->tunnel_count == TUNNELS_MAX)
        return false;
    const struct peer *next = target->relay ? node_peer(n, target->relay) : target;
    if (!next) return false;
    struct tunnel *t = mem_alloc(sizeof *t);
    *t = (struct tunnel){.node = n,
                         .conn[DIALLER] = c,
                         .target = target->id,
                         .next_relay = target->relay,
                         .idle_at = n->now + IDLE_MAX};
    t->conn[TARGET] = peer_tls_connect(n, peer_direct_address(next), &handler, t, &t->auth);
    if (!t->conn[TARGET]) {
        mem_free(t);
        return false;
    }
    peer_tls_put_receiver(n, t->conn[TARGET], next->id);
    list_push(&s->tunnels, &t->link);
    s->tunnel_count++;
    c->handler = &handler;
    c->ctx = t;
    io_conn_set_limit(c, WIRE_CHUNK_BYTES);
    io_conn_pause(c, true); /* the resumption also delivers the frames that have arrived already */
    open_if_authenticated(t);
    return true;
}

struct node_set relay_unreached(struct node *n)
{
    struct node_set set = {0};
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && !node_is_reachable(n, i)) node_set_add(&set, i);
    return set;
}

/* ---- the dialler ---- */

uint16_t relay_choose(const struct peer *target)
{
    struct node *n = target->node;
    uint16_t chosen = 0;
    uint32_t count = 0;
    if (n->config.no_relays || peer_rejection(target) || node_replacement(n, target->id)) return 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || p->relay || !node_is_reachable(n, i) || p->report_at < p->up_since ||
            p->report.stopping || node_set_has(p->report.unreached, target->id))
            continue;
        if (hash_mix(n->now + i) % ++count == 0) chosen = i;
    }
    return chosen;
}

void relay_put_request(struct io_conn *c, uint16_t target)
{
    struct buf *out = io_conn_out(c);
    size_t begun = wire_begin(out, WIRE_RELAY);
    buf_u16(out, target);
    wire_end(out, begun);
}

static bool is_relayed(const struct peer *p)
{
    return p && p->relay && p->out_ready;
}

static void on_probe_done(void *ctx, uint64_t disk, const char *cause)
{
    struct node *n = ctx;
    struct relay_state *s = n->transport.relay;
    struct peer *p = node_peer(n, s->probed);
    if (cause || !is_relayed(p) || disk != node_row(n, p->id)->disk) {
        s->probe_at = n->now + PROBE_PAUSE;
        return;
    }
    node_log_event(n, LOG_LEVEL_INFO, "network", "node %u answers directly again", p->id);
    p->tries_relay = false;
}

/* The relayed peers take turns. */
static void probe_next(struct node *n)
{
    struct relay_state *s = n->transport.relay;
    const struct peer *first = NULL, *next = NULL;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!is_relayed(p)) continue;
        if (!first) first = p;
        if (!next && node_position(i) > node_position(s->probed)) next = p;
    }
    if (!first) return;
    s->probed = (next ? next : first)->id;
    peer_probe_start(&s->probe, peer_direct_address(next ? next : first));
}

/* ---- the node ---- */

void relay_tick(struct node *n)
{
    struct relay_state *s = n->transport.relay;
    LIST_FOR_EACH_SAFE (struct tunnel, t, &s->tunnels, link) {
        const struct peer *target = node_peer(n, t->target);
        if (!target || !target->out_ready || n->now > t->idle_at + node_cluster_allowance(n))
            tunnel_close(t, false);
    }
    peer_probe_tick(&s->probe);
    if (!s->probe.conn && n->now >= s->probe_at) probe_next(n);
}

void relay_init(struct node *n)
{
    struct relay_state *s = n->transport.relay = mem_zalloc(sizeof *s);
    list_init(&s->tunnels);
    s->probe = (struct peer_probe){n, on_probe_done, n};
}

void relay_free(struct node *n)
{
    struct relay_state *s = n->transport.relay;
    if (!s) return;
    LIST_FOR_EACH_SAFE (struct tunnel, t, &s->tunnels, link) tunnel_close(t, false);
    peer_probe_cancel(&s->probe);
    mem_free(s);
}
