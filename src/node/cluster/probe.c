#include "node/cluster/probe.h"
#include "node/cluster/peer_tls.h"

#include <errno.h>
#include <stdio.h>

#define ANSWER_BYTES_MAX 8192

void peer_probe_take_address(const char **list, char address[static RING_ADDRESS_BYTES])
{
    size_t size = strcspn(*list, ",");
    snprintf(address, RING_ADDRESS_BYTES, "%.*s", (int)size, *list);
    *list += size + ((*list)[size] == ',');
}

void peer_probe_cancel(struct peer_probe *p)
{
    if (p->conn) io_conn_close(p->conn, false);
    p->conn = NULL;
}

static void end(struct peer_probe *p, uint64_t disk, const char *cause)
{
    peer_probe_cancel(p);
    p->done(p->ctx, disk, cause);
}

static void send_if_authenticated(struct peer_probe *p)
{
    if (p->auth.state == PEER_AUTH_DONE)
        wire_put_probe(io_conn_out(p->conn), false, p->node->identity.history.id[0]);
}

static size_t on_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct peer_probe *p = ctx;
    struct wire_seed answer;
    struct bytes payload;
    uint8_t type;
    node_begin_event(p->node);
    size_t size = wire_frame_size(in);
    if (size == 0) return 0;
    bool good = size != SIZE_MAX && wire_open(bytes_of(in.data, size), &type, &payload);
    if (good && p->auth.state != PEER_AUTH_DONE) {
        peer_auth_step(&p->auth, type, payload, io_conn_out(c));
        send_if_authenticated(p);
        if (p->auth.state != PEER_AUTH_FAILED) return size;
    }
    good = good && type == WIRE_SEED && wire_get_seed(payload, &answer);
    p->cluster = good ? answer.cluster : 0;
    end(p, good ? answer.disk : 0, good ? NULL : "another process answers");
    return in.size;
}

static void on_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, ANSWER_BYTES_MAX);
}

static void on_closed(void *ctx, struct io_conn *c, int error)
{
    struct peer_probe *p = ctx;
    (void)c;
    node_begin_event(p->node);
    p->conn = NULL;
    end(p, 0,
        error == IO_PSK_REJECTED ? "the secrets differ"
        : error == -EPROTO       ? "TLS fails"
        : error                  ? strerror(-error)
                                 : "that node closes it");
}

static const struct io_handler handler = {
    .opened = on_opened, .data = on_data, .closed = on_closed};

void peer_probe_start(struct peer_probe *p, const char *address)
{
    p->deadline = p->node->now + PEER_CONNECT_NS + PEER_HANDSHAKE_NS;
    node_schedule_tick(p->node, p->deadline);
    p->conn = peer_tls_connect(p->node, address, &handler, p, &p->auth);
    p->conn ? send_if_authenticated(p) : end(p, 0, "no connection can be opened");
}

void peer_probe_tick(struct peer_probe *p)
{
    if (p->conn && node_due(p->node, p->deadline)) end(p, 0, "timeout");
}
