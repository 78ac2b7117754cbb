/* Connections between nodes. Each node opens one connection to every other node and sends its
 * messages on it. It receives the other nodes' messages on the connections that they opened. After
 * authentication, the first frame in each direction is a HELLO (peer_hello.c), and the later ones
 * go to peer_frames.c. A node believes only a process that it has reached by dialling
 * (handshake.c). peers.c decides when to dial and when to disconnect. */
#include "node/cluster/transport.h"
#include "node/cluster/address.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/relay.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "base/assert.h"
#include "node/router/leader_receipts.h"

#define HELLO_MAX     4096 /* maximum bytes buffered for a connection before its HELLO */
#define BACKOFF_FIRST (20 * MS)
#define BACKOFF_MAX   (500 * MS)
#define RELAY_TRIES   3 /* refused dials through a relay before the next direct dial */

static struct peer *in_hello(struct node *n, struct io_conn *c, const struct wire_hello *h);
static struct peer *out_hello(struct node *n, struct io_conn *c, const struct wire_hello *h);

/* Extracts the next frame, as chunker_receive does. A connection that has not sent HELLO may not
 * send chunked frames. */
static size_t next_frame(struct peer *p, struct io_conn *c, struct bytes in, struct bytes *frame,
                         struct shared_buf **whole)
{
    if (p) return chunker_receive(c == p->in ? &p->in_chunker : &p->out_chunker, in, frame, whole);
    size_t size = wire_frame_size(in);
    *whole = NULL;
    *frame = bytes_of(in.data, size == SIZE_MAX ? 0 : size);
    return size;
}

static void warn_of_plaintext(struct node *n, const struct io_conn *c)
{
    if (!handshake_may_warn(n)) return;
    node_log(n, LOG_LEVEL_WARN,
             "rejected the peer connection with %s: it uses a plaintext handshake, and this "
             "node requires TLS with the cluster secret; find out which process has that address",
             c->peer);
}

/* Returns false if the other end may act as a peer. */
static bool reject_if_stranger(struct node *n, struct io_conn *c, const struct peer_auth *auth)
{
    bool is_incoming = !c->user;
    const char *why = is_incoming && peer_tls_is_locked_out(n, auth)
                          ? "a single node with a password accepts only peers that have its "
                            "secret; restart it and the new node with the same --secret-file"
                          : peer_tls_check_user(n, c, auth);
    if (!why) return false;
    if (is_incoming) refusal_put(io_conn_out(c), REFUSAL_INVALID, why);
    if (handshake_may_warn(n))
        node_log(n, LOG_LEVEL_WARN, "rejected the peer connection with %s: %s", c->peer, why);
    return true;
}

static void out_send_hello(struct peer *p)
{
    if (p->relay) relay_put_request(p->out, p->id);
    peers_send_hello(p->node, p->out, p->id);
}

/* Handles a frame on a connection that has not identified its node yet. A valid HELLO sets *peer.
 * Returns false if the connection must be closed. */
static bool on_handshake_frame(struct node *n, struct io_conn *c, uint8_t type,
                               struct bytes payload, struct peer **peer)
{
    struct peer *dialled = c->user;
    struct peer_auth *auth = dialled ? &dialled->auth : handshake_auth_of(n, c);
    struct wire_hello h;
    if (type == WIRE_AUTH && !dialled) peer_tls_accept_lane(n, c, auth);
    /* A node without a secret starts with another frame, and is rejected for that reason below. */
    bool claims_secret = type == WIRE_AUTH || auth->state == PEER_AUTH_DONE;
    if (claims_secret && peer_tls_forbids(n, c)) {
        warn_of_plaintext(n, c);
    } else if (type == WIRE_AUTH && !dialled && peer_tls_protects(n, c)) {
        return handshake_on_receiver(n, c, payload);
    } else if (auth->state != PEER_AUTH_DONE || type == WIRE_AUTH) {
        peer_auth_step(auth, type, payload, io_conn_out(c));
        if (auth->state == PEER_AUTH_DONE && dialled) out_send_hello(dialled);
        if (auth->state != PEER_AUTH_FAILED) return true;
        dialled ? peer_warn(dialled, TEXT_SECRET_MISMATCH, dialled->address)
                : handshake_reject(n, c);
    } else if (type != WIRE_PROBE && reject_if_stranger(n, c, auth)) {
        return false;
    } else if (type == WIRE_HELLO && wire_get_hello(payload, &h)) {
        *peer = (dialled ? out_hello : in_hello)(n, c, &h);
        if (!*peer && handshake_is_held(n, c)) return true;
    } else if (type == WIRE_JOIN && !dialled) {
        join_on_request(n, c, payload);
        return true;
    } else if (type == WIRE_RELAY && !dialled) {
        if (handshake_is_misdirected(n, c) || !relay_on_request(n, c, payload)) return false;
        handshake_remove(n, c);
        return true;
    } else if (type == WIRE_PROBE && !dialled) {
        address_on_probe(n, wire_probe_run(payload));
        seeds_on_probe(n, c, payload);
    } else if (type == WIRE_REFUSE && dialled) {
        peer_on_refuse(n, dialled, payload);
    }
    return *peer != NULL;
}

/* Processes the complete frames in `in`. Returns the number of bytes consumed, or SIZE_MAX if the
 * connection must be closed. */
static size_t take_frames(struct node *n, struct io_conn *c, struct bytes in, struct peer **peer)
{
    size_t done = 0;
    while (done < in.size && !n->lifecycle.dead && !relay_owns(c)) {
        struct bytes rest = bytes_of(in.data + done, in.size - done), frame, payload;
        struct shared_buf *whole;
        size_t size = next_frame(*peer, c, rest, &frame, &whole);
        uint8_t type;
        if (size == 0) break;
        if (size <= rest.size) n->stats.peer_in += size;
        if (size != SIZE_MAX && !frame.size) { /* one chunk of a large frame */
            done += size;
            continue;
        }
        io_set_activity(n->io, "processing a frame from a peer", UINT32_MAX);
        bool good = size != SIZE_MAX && wire_open(frame, &type, &payload);
        if (!good)
            n->stats.bad_frames++;
        else if (*peer && c == (*peer)->in && ring_peer_has_missed_rules(*peer))
            good = false;
        else
            good = *peer ? peer_on_frame(n, *peer, c, type, payload, whole)
                         : on_handshake_frame(n, c, type, payload, peer);
        shared_buf_release(whole);
        if (!good) return SIZE_MAX;
        if (!*peer && handshake_is_held(n, c)) break;
        done += size;
    }
    return done;
}

/* No message is exchanged with a peer until its identity from HELLO is on this node's disk. */
static void finish_handshake(struct peer *p)
{
    struct node *n = p->node;
    if (!rollback_records_durable(n)) return;
    if (p->in_hello_pending && p->in) peers_send_hello(n, p->in, p->id);
    p->in_hello_pending = false;
    /* A peer that cannot dial this node reads nothing from it, so requests would only time out. */
    if (p->out_hello_pending && p->out && !address_is_unreached(n, p->id)) {
        p->out_hello_pending = false;
        p->out_ready = true;
        p->node->transport.visit_at = 0;
        p->up_since = p->last_received_at = p->echo_awaited_since = n->now;
        p->state_sent_at = p->watch.rejected_at = 0;
        clock_sync_request(p);
        ring_on_peer_return(p);
        node_send_state_now(n);
        p->backoff = 0;
        p->tries_relay = p->relay;
        if (p->relay)
            node_log_event(n, LOG_LEVEL_WARN, "network",
                           "node %u at %s does not answer directly, so node %u relays the "
                           "connection; check the network",
                           p->id, p->address, p->relay);
        for (uint32_t i = 0; i < n->group_count; i++) group_signal(n->group[i], WAIT_ANY_REASON);
    }
}

void peers_on_records_durable(struct node *n)
{
    NODE_FOR_EACH (n, i)
        if (!n->lifecycle.dead && node_peer(n, i) &&
            (node_peer(n, i)->in_hello_pending || node_peer(n, i)->out_hello_pending))
            finish_handshake(node_peer(n, i));
    handshake_review_held(n);
}

/* ---- incoming connections ---- */

/* Replies to requests from this connection must not be sent on a later one, where the same request
 * ids may denote other commands. */
static void in_lost(struct peer *p)
{
    request_conn_lost(p->node, p->in);
    leader_receipts_trim(p, UINT64_MAX);
    p->node->hooks.cluster->peer_lost(p);
    availability_forget(p);
    buf_clear(&p->replies);
    buf_clear(&p->in_frames);
    p->in_clock_ms = 0;
    code_table_reset(&p->in_code);
    chunker_reset(&p->in_chunker);
}

static struct peer *in_hello(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    struct peer *p = peer_hello_check(n, c, h);
    if (!p) return NULL;
    bool needs_dial = peer_hello_needs_dial(n, p, h);
    if (!needs_dial && !peer_hello_admit(n, c, p, h)) return NULL;
    /* The address has changed hands, or a third party forwards the connection. The two nodes
     * exchange their addresses, but the peer's working connection must not be replaced. */
    if (handshake_is_misdirected(n, c)) {
        if (rollback_records_durable(n)) peers_send_hello(n, c, p->id);
        return NULL;
    }
    if (needs_dial) {
        handshake_hold(n, c, p->id, h->history.id[0]);
        return NULL;
    }
    if (p->in && p->in != c) {
        in_lost(p);
        io_conn_set_user(p->in, NULL);
        io_conn_close(p->in, false);
    }
    if (p->state_valid_at >= p->echo_awaited_since) p->echo_awaited_since = n->now;
    p->in = c;
    p->in_since = n->now;
    p->boot = h->history.id[0];
    p->report.settled_attempt = 0;
    p->in_hello_pending = !handshake_is_answered(n, c);
    address_on_dialled(n, p->id);
    handshake_close_earlier(n, c, p->boot);
    handshake_remove(n, c);
    io_conn_set_user(c, p);
    io_conn_set_limit(c, WIRE_HEAD + WIRE_FRAME_MAX);
    finish_handshake(p);
    return p;
}

static void in_opened(void *ctx, struct io_conn *c)
{
    node_begin_event(ctx);
    io_conn_set_limit(c, HELLO_MAX);
    handshake_accept(ctx, c);
}

static void in_closed(void *ctx, struct io_conn *c, int error)
{
    struct node *n = ctx;
    struct peer *p = c->user;
    (void)error;
    node_begin_event(n);
    handshake_remove(n, c);
    join_conn_lost(n, c);
    if (!p || p->in != c) return;
    in_lost(p);
    p->in = NULL;
}

static size_t in_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct node *n = ctx;
    struct peer *p = c->user;
    node_begin_event(n);
    size_t done = take_frames(n, c, in, &p);
    if (p) p->last_received_at = n->now;
    if (done != SIZE_MAX) return done;
    if (!n->lifecycle.dead) {
        in_closed(n, c, 0);
        io_conn_close(c, true);
    }
    return in.size;
}

void peer_close_in(struct peer *p)
{
    struct io_conn *c = p->in;
    if (!c) return;
    in_closed(p->node, c, 0);
    io_conn_set_user(c, NULL);
    io_conn_close(c, false);
}

static void in_drained(void *ctx, struct io_conn *c)
{
    struct peer *p = c->user;
    (void)ctx;
    if (p && p->in == c) chunker_flush(&p->in_chunker, c);
}

const struct io_handler peer_in_handler = {
    .opened = in_opened, .data = in_data, .drained = in_drained, .closed = in_closed};

/* ---- outgoing connections ---- */

void peer_close_out(struct peer *p)
{
    struct node *n = p->node;
    p->out = NULL;
    p->watch.error = 0;
    p->out_ready = p->out_hello_pending = false;
    p->node->transport.visit_at = 0;
    p->map_is_fetched = false;
    buf_clear(&p->commands);
    buf_clear(&p->acks);
    buf_clear(&p->out_frames);
    p->lazy_bytes = 0;
    p->out_clock_ms = 0;
    code_table_reset(&p->out_code);
    chunker_reset(&p->out_chunker);
    p->backoff = p->backoff ? p->backoff * 2 : BACKOFF_FIRST;
    if (p->backoff > BACKOFF_MAX) p->backoff = BACKOFF_MAX;
    p->dial_at = n->now + p->backoff / 2 + io_random(n->io) % (p->backoff / 2);
    if (p->tries_relay) p->dial_at = n->now;
    request_peer_lost(p);
}

static void out_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, WIRE_HEAD + WIRE_FRAME_MAX);
}

static struct peer *out_hello(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    struct peer *p = peer_hello_check(n, c, h), *dialled = c->user;
    if (!p) return NULL;
    if (p == dialled) p->claims.reached_run = h->history.id[0];
    bool is_peer = !peer_hello_needs_dial(n, p, h) && peer_hello_admit(n, c, p, h) && p == dialled;
    if (is_peer) {
        p->out_hello_pending = true;
        finish_handshake(p);
    }
    handshake_review_held(n);
    return is_peer ? p : NULL;
}

static size_t out_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct peer *p = ctx, *at = p->out_ready || p->out_hello_pending ? p : NULL;
    struct node *n = p->node;
    node_begin_event(n);
    size_t done = take_frames(n, c, in, &at);
    if (done != SIZE_MAX) return done;
    if (!n->lifecycle.dead) {
        io_conn_close(c, false);
        peer_close_out(p);
    }
    return in.size;
}

static void out_closed(void *ctx, struct io_conn *c, int error)
{
    struct peer *p = ctx;
    node_begin_event(p->node);
    if (error == IO_PSK_REJECTED) peer_warn(p, TEXT_SECRET_MISMATCH, c->peer);
    if (error == IO_PSK_UNSUPPORTED)
        peer_warn(p,
                  "that address does not accept TLS with the cluster secret; start the node with "
                  "this release and the same --secret-file",
                  c->peer);
    /* Another try costs a round trip, whereas the next direct dial would wait for its timeout. */
    if (p->relay && !p->out_ready) p->tries_relay = ++p->relay_failures % RELAY_TRIES;
    peer_close_out(p);
    p->watch.error = error ? -error : -1;
}

static void out_drained(void *ctx, struct io_conn *c)
{
    struct peer *p = ctx;
    chunker_flush(&p->out_chunker, c);
}

static const struct io_handler peer_out_handler = {
    .opened = out_opened, .data = out_data, .drained = out_drained, .closed = out_closed};

void peer_dial(struct peer *p, const char *address)
{
    struct node *n = p->node;
    ASSERT(!p->out && !p->out_ready);
    p->out = peer_tls_connect(n, address, &peer_out_handler, p, &p->auth);
    if (!p->out) {
        peer_close_out(p);
        return;
    }
    io_conn_set_user(p->out, p);
    p->dial_at = n->now + PEER_CONNECT_NS;
    peer_tls_put_receiver(n, p->out, p->relay ? p->relay : p->id);
    if (p->auth.state == PEER_AUTH_DONE) out_send_hello(p);
}

void peer_close_if_overdue(struct peer *p)
{
    bool extends = peer_is_in_handshake(p);
    uint64_t deadline = p->dial_at + (extends ? PEER_HANDSHAKE_NS : node_allowance(p->node, p->id));
    /* A peer that has connected since the dial began may have restarted, and then never answers. */
    uint64_t since = p->in && p->in_since > p->claims.since ? p->in_since : p->claims.since;
    uint64_t sooner = since + PEER_CONNECT_NS + node_allowance(p->node, p->id);
    bool is_outlived = since && since + PEER_CONNECT_NS > p->dial_at;
    if (is_outlived && sooner < deadline) deadline = sooner;
    bool lacks_relay = p->relay && !node_is_reachable(p->node, p->relay);
    if (!p->out || p->out_ready || !(lacks_relay || node_due(p->node, deadline))) return;
    io_conn_close(p->out, false);
    peer_close_out(p);
}

bool peer_may_dial(struct peer *p)
{
    /* HELLO must carry only durable information */
    return !p->out && node_due(p->node, p->dial_at) && rollback_records_durable(p->node) &&
           !address_must_wait(p->node);
}

static bool is_known_address(const struct node *n, struct bytes address)
{
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && bytes_equal(address, bytes_str(node_peer(n, i)->address)))
            return true;
    return bytes_equal(address, bytes_str(n->advertised.peer));
}

/* Picks a random address from --seeds that neither this node nor a
 * peer is known to have. Returns false if there is none. */
static bool pick_seed_address(struct node *n, char *out, size_t size)
{
    uint32_t count = 0;
    for (const char *at = n->config.seeds.list; at && *at; at += *at == ',') {
        struct bytes address = bytes_of(at, strcspn(at, ","));
        if (!is_known_address(n, address) && address.size < size && io_random(n->io) % ++count == 0)
            copy_text(out, size, address);
        at += address.size;
    }
    return count > 0;
}

/* Returns a random peer if this node has peers but no connection to any. Otherwise returns NULL. */
static struct peer *pick_peer_if_isolated(struct node *n)
{
    struct peer *picked = NULL;
    uint32_t count = 0;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && (node_peer(n, i)->out_ready || node_peer(n, i)->in)) return NULL;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && io_random(n->io) % ++count == 0) picked = node_peer(n, i);
    return picked;
}

void peers_discover_addresses(struct node *n)
{
    if (!n->transport.discovery) n->transport.discovery = peer_alloc(n, 0);
    struct peer *d = n->transport.discovery;
    peer_close_if_overdue(d);
    const struct peer *expected = d->out ? NULL : pick_peer_if_isolated(n);
    if (!expected || !peer_may_dial(d) || !pick_seed_address(n, d->address, sizeof d->address))
        return;
    d->id = expected->id;
    peer_dial(d, d->address);
}
