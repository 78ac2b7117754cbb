/* Graceful shutdown, and handing clients over to other nodes.
 *
 * When a node is drained or stops, it sends the address of another node to the clients that enabled
 * CLIENT MAINT_NOTIFICATIONS, as recent Redis client libraries do. It keeps serving them while they
 * move. A stopping node then stops reading, replies to every command that it has read, and only
 * then exits. A command that got no reply has therefore not run. A client that pipelines writes
 * first gets up to TXN_START_TIMEOUT_NS to finish its pipeline (wind_down.h). */
#include "node/frontend/server_commands.h"
#include "node/frontend/wind_down.h"
#include "node/core/hosts.h"
#include "node/core/feature.h"
#include "node/core/rtt.h"

#define MOVE_SECONDS      2 /* time for clients and leaderships to move to other nodes */
#define FINISH_TIMEOUT_NS (2000 * MS)
/* a queued transaction needs the rest of FINISH_TIMEOUT_NS to finish */
#define TXN_START_TIMEOUT_NS (1000 * MS)
/* the node exits once no peer has forwarded a command for this long */
#define QUIET_PERIOD_NS (50 * MS)
/* time for a worker to record the last job that it popped */
#define CONSUMER_GRACE_NS (250 * MS)

static void maint_notifications(struct local_context *l)
{
    bool on = arg_is(l, 2, "on"), typed = l->a->count == 5 && arg_is(l, 3, "moving-endpoint-type");
    if ((!on && !arg_is(l, 2, "off")) || (l->a->count > 3 && !typed))
        return reply_error(l->out, ERR_SYNTAX);
    if (on && l->c->version != 3)
        return reply_error(l->out, "ERR CLIENT MAINT_NOTIFICATIONS needs RESP3, because "
                                   "notifications are push messages; send HELLO 3 first");
    l->c->handoff = !on                    ? CLIENT_HANDOFF_OFF
                    : arg_is(l, 4, "none") ? CLIENT_HANDOFF_NO_ADDRESS
                                           : CLIENT_HANDOFF_ON;
    reply_ok(l->out);
}

const struct local_handler shutdown_handlers[] = {
    {"client|maint_notifications", maint_notifications}, {0}};

/* Returns the node that the client should move to, or 0 if there is none. Clients are spread over
 * all nodes that can take them. The other lanes of this host are about to stop or drain too. */
static uint16_t pick_target_node(struct node *n, const struct client *c)
{
    uint16_t fit[NODE_POSITIONS], count = 0;
    NODE_FOR_EACH (n, id) {
        const struct ring_node *row = node_row(n, id);
        if (hosts_is_own(n, id)) continue;
        if (row->state == RING_NODE_SERVING && !row->witness && node_is_reachable(n, id) &&
            peer_accepts_leadership(n, id))
            fit[count++] = id;
    }
    return count ? fit[c->id % count] : 0;
}

/* These libraries move only the connection that has received MOVING. redis-py reconnects its whole
 * pool, even in the middle of a transaction at another node behind the same address. */
static bool moves_one_connection(const struct client *c)
{
    struct bytes name = buf_bytes(&c->labels.lib_name);
    return bytes_starts_with(name, "node-redis") || bytes_starts_with(name, "ioredis");
}

/* Returns true if the connection has no state that the client could lose by moving. Other
 * connections are closed at the end instead, which every client notices. */
static bool may_move(const struct client *c)
{
    return c->version == 3 && !c->db && !c->subscriber && list_empty(&c->monitor) && !c->session &&
           !multi_is_active(c) && !c->closing && !c->labels.on_sentinel_port &&
           moves_one_connection(c);
}

static void send_moving(struct client *c, uint16_t target)
{
    SCOPED_BUF text = {0};
    struct reply out = {&text, 3};
    reply_push(&out, 4);
    reply_bulk_str(&out, "MOVING");
    reply_i64(&out, c->node->wall_ms); /* a sequence number that also increases across nodes */
    reply_i64(&out, MOVE_SECONDS);
    c->handoff == CLIENT_HANDOFF_ON ? reply_bulk_str(&out, client_host_address_of(c, target).text)
                                    : reply_nil(&out);
    client_push(c, buf_bytes(&text));
    c->handoff = CLIENT_HANDOFF_SENT;
}

uint32_t shutdown_notify_clients(struct node *n)
{
    uint32_t notified = 0;
    if (n->config.redirect || n->config.no_client_handoff)
        return 0; /* redirected clients keep their own slot map */
    LIST_FOR_EACH (struct client, c, &n->clients.all, link) {
        bool opted_in = c->handoff == CLIENT_HANDOFF_ON || c->handoff == CLIENT_HANDOFF_NO_ADDRESS;
        uint16_t target = opted_in && may_move(c) ? pick_target_node(n, c) : 0;
        if (target) send_moving(c, target);
        notified += c->handoff == CLIENT_HANDOFF_SENT;
    }
    return notified;
}

bool shutdown_hands_off(struct client *c, const struct command *cmd)
{
    bool starts_transaction = command_has(cmd, CMD_OPENS_TRANSACTION);
    c->closing |= starts_transaction;
    return starts_transaction;
}

/* Starts to transfer every leadership of this node, including any that it won while stopping.
 * Returns true if a transfer is in progress. */
static bool transfer_leaderships(struct node *n)
{
    bool any = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->leading && !paxos_transferring(g->px)) group_hand_over_to_best(g);
        any |= g->leading && (g->leadership.successor || paxos_transferring(g->px));
    }
    return any;
}

static bool is_delayed_by_feature(struct node *n)
{
    FEATURE_FOR_EACH (n, f)
        if (f->delays_shutdown && f->delays_shutdown(n)) return true;
    return false;
}

/* Returns true if commands wait for the result of an election. Exiting now would leave their
 * outcome unknown to the nodes that forwarded them. */
static bool has_commands_awaiting_election(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++)
        if (group_may_serve_soon(n->group[i]) && !list_empty(&n->group[i]->queue.waiting))
            return true;
    return false;
}

/* Returns true if a connected peer has not yet echoed a heartbeat that was sent after the
 * hand-over. Such a peer may be descheduled. When it resumes, it would forward writes to this node,
 * and their outcome would be unknown to it if this node had exited. */
static bool has_lagging_peer(const struct node *n)
{
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (p && p->in && p->out_ready && p->state_valid_at < n->frontend.shutdown.since)
            return true;
    }
    return false;
}

/* Returns true if the client only waits for something that will not be executed any more. */
static bool waits_for_nothing(const struct client *c)
{
    const struct request *r = client_first_request(c);
    if (blocked_is_waiting(r)) return true;
    return r && c->node->coordinator.stopping &&
           (txn_pipeline_is_waiting(r) || (c->replies.count == 1 && txn_is_queued(r)));
}

void shutdown_close_client(struct client *c)
{
    c->closing = true;
    waits_for_nothing(c) ? client_disconnect(c, true) : client_flush_replies(c);
}

uint64_t shutdown_close_consumers(struct node *n)
{
    bool any = false;
    LIST_FOR_EACH_SAFE (struct client, c, &n->clients.all, link) {
        if (!c->last_command || !c->last_command->blocks_on) continue;
        shutdown_close_client(c);
        any = true;
    }
    return n->now + (any ? CONSUMER_GRACE_NS : 0);
}

static void close_clients(struct node *n)
{
    n->coordinator.stopping = n->now > n->frontend.shutdown.since + TXN_START_TIMEOUT_NS;
    LIST_FOR_EACH_SAFE (struct client, c, &n->clients.all, link) {
        c->input.winds_down =
            c->input.pipelines && !n->coordinator.stopping && !waits_for_nothing(c);
        c->input.winds_down ? wind_down_step(c) : shutdown_close_client(c);
    }
}

void node_resign(struct node *n)
{
    node_begin_event(n);
    node_log(n, LOG_LEVEL_INFO,
             "shutting down: handing leaderships and clients over to other nodes");
    n->frontend.shutdown.since = n->now;
    n->frontend.shutdown.stopping = true;
    node_send_state_now(n);
    (void)transfer_leaderships(n);
}

static void close_listener(struct node *n, struct io_listener **l)
{
    if (*l) io_unlisten(n->io, *l);
    *l = NULL;
}

void shutdown_close_listeners(struct node *n)
{
    close_listener(n, &n->listeners.client);
    close_listener(n, &n->listeners.tls);
    close_listener(n, &n->listeners.lane[0]);
    close_listener(n, &n->listeners.lane[1]);
    for (size_t i = 0; i < NODE_MORE_LISTENERS_MAX; i++) {
        close_listener(n, &n->listeners.more[i]);
        close_listener(n, &n->listeners.sentinel[i]);
    }
}

bool node_stop(struct node *n)
{
    struct shutdown_state *v = &n->frontend.shutdown;
    if (!n->frontend.shutdown.stopping) node_resign(n);
    node_begin_event(n);
    if (!node_every(n, &v->check_at, TICK)) return false;
    bool leads = transfer_leaderships(n);
    if (n->listeners.client || n->listeners.lane[0]) {
        if ((shutdown_notify_clients(n) || leads || is_delayed_by_feature(n)) &&
            n->now < v->since + MOVE_SECONDS * 1000 * MS + node_txn_allowance(n))
            return false;
        shutdown_close_listeners(n);
        v->since = v->busy_at = shutdown_close_consumers(n);
        /* The consumers of another lane may need the groups that this one still leads. */
        if (n->config.lanes.self.host) v->busy_at = n->now + CONSUMER_GRACE_NS;
    }
    if (n->now < v->since) {
        (void)shutdown_close_consumers(n);
        return false;
    }
    close_clients(n);
    if (n->clients.count || !list_empty(&n->router.evaluated) ||
        !list_empty(&n->coordinator.txns) || v->peer_commands != n->stats.forwarded_in ||
        has_commands_awaiting_election(n) || has_lagging_peer(n))
        v->busy_at = v->busy_at > n->now ? v->busy_at : n->now;
    v->peer_commands = n->stats.forwarded_in;
    bool done = n->now > v->busy_at + QUIET_PERIOD_NS ||
                n->now > v->since + FINISH_TIMEOUT_NS + node_txn_allowance(n);
    if (done) group_log_flush(n);
    if (done) wal_note_clean_stop(n->wal);
    return done;
}
