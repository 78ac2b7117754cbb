/* Who has come to the peer port, and has not said yet which node it is. Nothing is taken from it
 * before it has proved that it has the cluster's secret (wire/peer_auth.h). */
#include "node/cluster/cluster.h"
#include "base/mem.h"

#define VISITORS_MAX 256 /* then the one who came first goes: a node needs two round trips */
#define WARN_EVERY   (10000 * MS)

struct visitor {
    struct list link; /* node->door.visitors */
    struct io_conn *conn;
    struct proof proof;
};

void door_prove(struct node *n, struct io_conn *c, struct proof *p, bool dials)
{
    uint64_t fresh[4] = {n->identity.disk, n->identity.lives.id[0], n->now, ++n->door.proofs};
    proof_begin(p, n->config.secret, dials, fresh, io_conn_out(c));
    if (!dials) p->other = n->config.other_secret;
}

static struct visitor *visitor_of(const struct node *n, const struct io_conn *c)
{
    for (struct list *l = n->door.visitors.prev; l != &n->door.visitors; l = l->prev)
        if (LIST_OF(l, struct visitor, link)->conn == c) return LIST_OF(l, struct visitor, link);
    return NULL;
}

void door_left(struct node *n, const struct io_conn *c)
{
    struct visitor *v = visitor_of(n, c);
    if (!v) return;
    list_remove(&v->link);
    n->door.count--;
    mem_free(v);
}

static void send_first_away(struct node *n)
{
    struct io_conn *c = LIST_OF(n->door.visitors.next, struct visitor, link)->conn;
    door_left(n, c);
    join_conn_lost(n, c);
    io_conn_close(c, false);
}

void door_came(struct node *n, struct io_conn *c)
{
    if (n->door.count == VISITORS_MAX) send_first_away(n);
    struct visitor *v = mem_zalloc(sizeof *v);
    v->conn = c;
    door_prove(n, c, &v->proof, false);
    list_push(&n->door.visitors, &v->link);
    n->door.count++;
}

struct proof *door_proof(const struct node *n, const struct io_conn *c)
{
    return &visitor_of(n, c)->proof;
}

bool door_may_warn(struct node *n)
{
    if (n->now < n->door.warn_at) return false;
    n->door.warn_at = n->now + WARN_EVERY;
    return true;
}

void door_refuse(struct node *n, struct io_conn *c)
{
    wire_put_text(io_conn_out(c), WIRE_REFUSE, "ERR " TEXT_SECRET);
    if (door_may_warn(n)) node_log(n, LOG_LEVEL_WARN, "refused %s: " TEXT_SECRET, c->peer);
}

void door_free(struct node *n)
{
    while (n->door.count) send_first_away(n);
}
