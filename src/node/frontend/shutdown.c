/* "This node goes away": when it is drained or stops, clients that asked for it (CLIENT
 * MAINT_NOTIFICATIONS, as Redis's newest clients speak it) are told where to go, while they are
 * still served here. A node that stops then reads no more, answers all that it has read, and only
 * then ends: so nothing was done of what a client has no answer to. */
#include "node/frontend/server_commands.h"

#define MOVE_SECONDS  2 /* that clients, and leaderships, have to go elsewhere */
#define FINISH_WITHIN (2000 * MS)
#define START_WITHIN  (1000 * MS) /* a queued transaction needs the rest to finish */
#define QUIET_FOR     (50 * MS)   /* no peer has asked: all know that it leads nothing */

static void maint_notifications(struct local *l)
{
    bool on = arg_is(l, 2, "on"), typed = l->a->count == 5 && arg_is(l, 3, "moving-endpoint-type");
    if ((!on && !arg_is(l, 2, "off")) || (l->a->count > 3 && !typed))
        return reply_error(l->out, ERR_SYNTAX);
    if (on && l->c->version != 3)
        return reply_error(l->out, "ERR notifications are pushed, which takes RESP3: say HELLO 3");
    l->c->moves = !on ? CLIENT_STAYS : arg_is(l, 4, "none") ? CLIENT_MOVES_ALONE : CLIENT_MOVES;
    reply_ok(l->out);
}

const struct local_row leave_locals[] = {{"client|maint_notifications", maint_notifications}, {0}};

/* Clients spread over all that can take them. 0: there is none. */
static uint16_t other_home(struct node *n, const struct client *c)
{
    for (uint16_t i = 0; i < n->node_max; i++) {
        uint16_t id = (uint16_t)((c->id + i) % n->node_max + 1);
        const struct ring_node *row = &n->ring_node[id];
        if (row->state == RING_NODE_SERVING && !row->witness && ring_node_heard(n, id) &&
            peer_takes_leaders(n, id))
            return id;
    }
    return 0;
}

/* What a connection has, its client may not take along : such a one is closed in the
 * end, which all clients notice. */
static bool may_move(const struct client *c)
{
    return c->version == 3 && !c->db && !c->listener && list_empty(&c->monitor) && !c->session &&
           !multi_any(c) && !c->closing;
}

static void tell_to_move(struct client *c, uint16_t home)
{
    struct buf text = {0};
    struct reply out = {&text, 3};
    reply_push(&out, 4);
    reply_bulk_str(&out, "MOVING");
    reply_i64(&out, c->node->wall_ms); /* a number that rises, from node to node too */
    reply_i64(&out, MOVE_SECONDS);
    c->moves == CLIENT_MOVES ? reply_bulk_str(&out, client_address_of(c, home).text)
                             : reply_nil(&out);
    client_tell(c, buf_bytes(&text));
    buf_deinit(&text);
    c->moves = CLIENT_TOLD;
}

uint32_t leave_tell(struct node *n)
{
    uint32_t told = 0;
    if (n->config.redirect || n->config.clients_stay) return 0; /* those have a map of their own */
    for (struct list *l = n->clients.next; l != &n->clients; l = l->next) {
        struct client *c = LIST_OF(l, struct client, link);
        bool asks = c->moves == CLIENT_MOVES || c->moves == CLIENT_MOVES_ALONE;
        uint16_t home = asks && may_move(c) ? other_home(n, c) : 0;
        if (home) tell_to_move(c, home);
        told += c->moves == CLIENT_TOLD;
    }
    return told;
}

/* Leaderships may come while it stops. True: one is on its way to another node. */
static bool hands_over(struct node *n)
{
    bool any = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->leading && !paxos_transferring(g->px)) group_give_away(g);
        any |= g->leading && (g->successor || paxos_transferring(g->px));
    }
    return any;
}

/* Returns true if the client only waits for something that will not be executed any more. */
static bool waits_in_vain(const struct client *c)
{
    const struct request *r = client_first_request(c);
    bool too_late = c->node->now > c->node->leave.since + START_WITHIN;
    return block_waits(r) || (too_late && r && c->answer_count == 1 && txn_is_queued(r));
}

static void close_clients(struct node *n)
{
    for (struct list *l = n->clients.next, *next; l != &n->clients; l = next) {
        struct client *c = LIST_OF(l, struct client, link);
        next = l->next;
        c->closing = true;
        waits_in_vain(c) ? client_hang_up(c, true) : client_release(c);
    }
}

void node_resign(struct node *n)
{
    node_begin(n);
    node_log(n, LOG_LEVEL_INFO,
             "shutting down: handing leaderships and clients over to other nodes");
    n->leave.since = n->now;
    n->stopping = true;
    n->state_at = 0;
    (void)hands_over(n);
}

bool node_stop(struct node *n)
{
    struct leave *v = &n->leave;
    if (!n->stopping) node_resign(n);
    node_begin(n);
    if (!node_every(n, &v->look_at, TICK)) return false;
    bool leads = hands_over(n);
    if (n->client_listener) {
        if ((leave_tell(n) || leads) && n->now < v->since + MOVE_SECONDS * 1000 * MS) return false;
        io_unlisten(n->io, n->client_listener);
        if (n->tls_listener) io_unlisten(n->io, n->tls_listener);
        n->client_listener = n->tls_listener = NULL;
        v->since = v->busy_at = n->now;
    }
    close_clients(n);
    if (n->client_count || !list_empty(&n->remote) || !list_empty(&n->txns) ||
        v->asked != n->stats.forwarded_in)
        v->busy_at = n->now;
    v->asked = n->stats.forwarded_in;
    bool done = n->now > v->busy_at + QUIET_FOR || n->now > v->since + FINISH_WITHIN;
    if (done) group_log_flush(n);
    return done;
}
