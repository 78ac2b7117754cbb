#include "node/cluster/reconnect_check.h"
#include "node/cluster/cluster.h"
#include "node/cluster/probe.h"
#include "node/core/hosts.h"
#include "base/mem.h"

/* A node makes at most one handshake per second on average, whatever the size of the cluster. */
#define ROUND_PAUSE    (30000 * MS)
#define PAUSE_PER_PEER (1000 * MS)
#define RETRY_PAUSE    (1000 * MS)

struct reconnect_check {
    struct peer_probe probe;
    uint16_t peer;      /* of that probe */
    uint16_t passed;    /* the round has passed the node ids up to this one */
    uint64_t due_at;    /* the start of the next probe; 0 at startup */
    uint32_t tls_loads; /* as in struct node_host_info, at the start of the round */
    struct reconnect_status status;
};

/* `cause` is NULL after a success. */
static void end_handshake(struct node *n, const char *cause)
{
    struct reconnect_check *r = n->cluster.reconnect;
    struct reconnect_status *s = &r->status;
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

static void on_probe_done(void *ctx, uint64_t disk, const char *cause)
{
    struct node *n = ctx;
    uint64_t expected = node_row(n, n->cluster.reconnect->peer)->disk;
    end_handshake(n, disk && expected && disk != expected ? "another process answers" : cause);
}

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
        peer_probe_cancel(&r->probe);
        *r = (struct reconnect_check){.tls_loads = n->frontend.host_info.tls_loads,
                                      .status = r->status};
        r->status.is_pending = true;
    } else if (!r->due_at) {
        end_round(n, r);
    }
    peer_probe_tick(&r->probe);
    if (r->probe.conn || !node_due(n, r->due_at)) return;
    const struct peer *p = next_peer(n, r->passed);
    if (!p) return end_round(n, r);
    r->peer = p->id;
    r->due_at = n->now;
    r->probe = (struct peer_probe){n, on_probe_done, n};
    peer_probe_start(&r->probe, p->address);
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
    peer_probe_cancel(&n->cluster.reconnect->probe);
    mem_free(n->cluster.reconnect);
}
