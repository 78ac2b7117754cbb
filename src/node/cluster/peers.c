/* Creates and frees the peers, and visits them periodically: to send the states of this node's
 * replicas, to dial them, and to disconnect those that are silent. */
#include "node/cluster/transport.h"
#include "node/groups/forks.h"
#include "node/groups/repair.h"
#include "node/cluster/relay.h"
#include "node/cluster/sickness.h"
#include "node/core/rtt.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/router/in_doubt.h"
#include "node/router/leader_receipts.h"

#include <stdio.h>

#define PEER_TIMEOUT     (1600 * MS)
#define MANY_PEERS_TICK  (5 * TICK) /* replaces TICK for visits of all peers if there are many */
#define STATE_FULL_EVERY 8

/* ---- periodic work ---- */

/* The struct is zeroed first, because it is compared with memcmp. */
static void state_of(struct group *g, struct wire_state *s)
{
    memset(s, 0, sizeof *s);
    s->group = g->id;
    s->suspect = fork_excludes_node(g);
    if (!g->px || s->suspect) return;
    s->replica = g->replica;
    s->chosen = group_durable_chosen(g);
    s->flushed = group_flushed(g);
    s->log_first = wal_first_readable(g->node->wal, g->id);
    transfer_describe_incoming(g, &s->transfer);
    s->leads = group_serves(g);
    s->ballot = s->leads ? g->leadership.ballot : 0;
    s->has_lease = s->leads && paxos_lease_end(g->px) > io_now(g->node->io);
    s->suspect = g->rebuild.suspect != REPLICA_HEALTHY || (!g->shard && paxos_is_voter(g->px));
    if (!g->shard) return;
    s->lacks_only_lost = repair_lacks_only_lost(g);
    s->applied = g->shard->applied;
    s->checksum_origin = g->shard->checksum.origin;
    s->checksum = g->shard->checksum.sum;
    if (!shard_checksum_at(g->shard,
                           s->applied / SHARD_CHECKPOINT_INTERVAL * SHARD_CHECKPOINT_INTERVAL,
                           &s->checkpoint_checksum))
        s->checkpoint_checksum = 0;
    s->keys = (uint64_t)g->shard->keys;
    s->load = g->load.rate;
    if (s->leads) load_report_fill_state(g, s);
    if (!s->leads || !group_is_ahead_of_map(g)) return;
    s->claim.row_epoch = g->row.epoch;
    s->claim.slot_lo = g->slot_lo;
    s->claim.slot_hi = g->slot_hi;
}

/* Returns true if the peer has received no STATE frame on this connection yet, so it needs every
 * group's row. */
static bool needs_full_state(const struct peer *p)
{
    return p->out_ready && p->state_sent_at < p->up_since;
}

/* Collects the STATE rows of the local replicas. `changed` receives the rows that differ from the
 * last report, and every row once in STATE_FULL_EVERY rounds; the function returns true in such a
 * round. `all`, if not NULL, receives every row. The row of an idle group is not recomputed. */
static bool collect_states(struct node *n, struct buf *all, struct buf *changed)
{
    bool full = n->transport.state_round++ % STATE_FULL_EVERY == 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        struct wire_state s;
        if (!g->report.due && !full && !all) continue;
        if (!g->px && !g->report.sent.replica && !g->report.sent.suspect && !fork_excludes_node(g))
            continue;
        s = g->report.sent;
        if (g->report.due || !g->px) state_of(g, &s);
        /* the group is still active, a WAL write is pending, or a claim must be repeated */
        g->report.due = g->schedule.busy || g->retention.hint_next || s.claim.slot_hi;
        if (full || s.claim.slot_hi || memcmp(&s, &g->report.sent, sizeof s) != 0)
            wire_put_state(changed, &s);
        if (all) wire_put_state(all, &s);
        n->transport.reported_keys += s.keys - g->report.sent.keys;
        n->transport.reported_leads += (uint64_t)s.leads - g->report.sent.leads;
        g->report.sent = s;
    }
    return full;
}

static void send_states(struct node *n)
{
    struct wire_report report;
    struct buf all = {0}, changed = {0};
    n->hooks.cluster->fill_report(n, &report);
    bool fresh = false;
    NODE_FOR_EACH (n, i) fresh |= node_peer(n, i) && needs_full_state(node_peer(n, i));
    bool full = collect_states(n, fresh ? &all : NULL, &changed);
    report.settled_attempt = in_doubt_settled_attempt(n);
    report.unreached = relay_unreached(n);
    report.keys = n->transport.reported_keys;
    report.leads = n->transport.reported_leads;
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        struct buf *out = p ? peer_out(n, p->id) : NULL;
        /* the peer misses this update, so it gets every row next time */
        if (p && !out) p->state_sent_at = 0;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_STATE);
        bool known = !needs_full_state(p);
        report.echo = p->heartbeat_sent_at;
        report.verdict = sickness_verdict(p);
        report.complete = full || !known;
        wire_put_report(out, &report);
        buf_append_bytes(out, known ? buf_bytes(&changed) : buf_bytes(&all));
        wire_end(out, begun);
        p->state_sent_at = n->now;
    }
    buf_deinit(&all);
    buf_deinit(&changed);
}

/* A peer sends a frame every half second. One that is silent for much longer is paused or
 * partitioned. TCP would keep its connections open for minutes, and they would stay in
 * retransmission back-off long after the partition has healed. */
static void peer_disconnect(struct peer *p)
{
    peer_close_in(p);
    io_conn_close(p->out, false);
    peer_close_out(p);
}

/* The peer sends nothing until it has finished a handshake like this node's, and it may have to
 * start that handshake again. */
static uint64_t silence_deadline(const struct peer *p)
{
    uint64_t at = p->last_received_at + PEER_TIMEOUT + node_allowance(p->node, p->id);
    /* Contact outlasts one lease only while the peer's silence is excused (lease_patience.h). */
    uint64_t contact_until = lease_peer_of(&p->node->leases, p->id)->contact_until;
    if (contact_until > p->last_received_at + p->node->leases.duration && contact_until > at)
        return contact_until;
    return p->last_received_at == p->up_since ? at + 2 * peer_handshake_ns(p) : at;
}

/* Returns true if the peer sends reports but has received nothing since a handshake. After a slow
 * handshake, it would disconnect only much later. If a firewall has dropped the outgoing connection
 * alone, the peer's reconnects would never replace it. */
static bool is_deaf(const struct peer *p)
{
    return p->state_valid_at < p->echo_awaited_since &&
           p->report_at > p->echo_awaited_since + PEER_TIMEOUT + node_allowance(p->node, p->id) &&
           heartbeats_may_send(p->node);
}

/* Returns true if forwarded commands wait for a silent node whose group has another leader. A
 * freeze or the loss of a region closes no connection, and clients would wait much longer than the
 * failover. */
static bool is_replaced_leader(const struct peer *p)
{
    const struct node *n = p->node;
    if (list_empty(&p->forwarded) || !node_is_silent(n, p->id)) return false;
    const struct group *g = group_find(n, LIST_OF(p->forwarded.next, struct request, link)->group);
    return g && group_leader_is_reachable(g);
}

/* Returns false if a connected node has the address. Each HELLO sent there would close that node's
 * connection. */
static bool is_address_free(const struct node *n, const char *address)
{
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && node_peer(n, i)->out_ready &&
            !strcmp(node_peer(n, i)->address, address))
            return false;
    return address[0];
}

/* A relay is used only if it could reach the peer before the direct dial that has failed. A peer
 * that has just started is therefore dialled directly. */
static bool dial_through_relay(struct node *n, struct peer *p)
{
    uint16_t relay = relay_choose(p);
    p->relay = p->tries_relay ? relay : 0;
    p->tries_relay = relay && !p->relay;
    if (p->relay) peer_dial(p, peer_direct_address(node_peer(n, relay)));
    return p->relay;
}

static void leave_relay_if_needless(struct peer *p)
{
    if (!p->out_ready || !p->relay || p->tries_relay) return;
    io_conn_close(p->out, false);
    peer_close_out(p);
    p->dial_at = p->node->now;
}

/* A claimed address gets at most every other dial, so that a copy cannot hide the recorded one. */
static void dial_peer(struct node *n, struct peer *p)
{
    struct peer_claims *c = &p->claims;
    if (dial_through_relay(n, p)) return;
    bool has_recorded = is_address_free(n, p->address) && !node_replacement(n, p->id);
    c->is_dialled = !(has_recorded && c->is_dialled) && is_address_free(n, c->address);
    if (c->is_dialled || has_recorded)
        peer_dial(p, peer_address_to_dial(p, c->is_dialled ? c->address : p->address));
    if (c->is_dialled) c->address[0] = 0;
}

/* Frees the removed peers, and creates the peers that were waiting for their positions. */
static void peers_reap(struct node *n)
{
    NODE_SET_FOR_EACH (position, &n->nodes.used) {
        struct peer *p = n->nodes.peer[position];
        if (!p || !p->removed) continue;
        peer_free(p);
        peer_update(n, node_row_at(n, position)->id);
    }
}

void peers_tick(struct node *n)
{
    struct transport_state *t = &n->transport;
    bool state = n->now >= t->state_at && n->now >= t->state_soonest;
    if (!state && n->now < t->heartbeat_at) {
        if (n->now < t->visit_at) return;
        /* Each of many peers may cause a visit, and they then share one. */
        if (node_has_many_peers(n) && !node_due(n, t->visited_at + TICK)) return;
    }
    t->visited_at = n->now;
    t->visit_at = n->now + (node_has_many_peers(n) ? MANY_PEERS_TICK : TICK);
    peers_reap(n);
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        peer_close_if_overdue(p);
        if (!list_empty(&p->forwarded) || ring_peer_lacks_rules(p)) peer_need_heartbeats(p);
        if (n->lifecycle.active && node_is_silent(n, i)) p->map_is_fetched = false;
        /* the peer connected just as the cluster version rose */
        bool outdated = p->cluster_version < node_cluster_version(n);
        if (p->out_ready &&
            (outdated || n->now > silence_deadline(p) || is_deaf(p) || is_replaced_leader(p)))
            peer_disconnect(p);
        leave_relay_if_needless(p);
        if (peer_may_dial(p)) dial_peer(n, p);
    }
    handshake_review_held(n);
    relay_tick(n);
    peers_discover_addresses(n);
    heartbeats_tick(n, state);
    clock_sync_tick(n, state);
    if (!state) return;
    bootstrap_if_ready(n);
    send_states(n);
    t->state_at = n->now + STATE_INTERVAL;
    /* Each change of the map makes all nodes send a report to all others. */
    if (node_has_many_peers(n)) t->state_soonest = n->now + n->nodes.peer_count * MS;
}

/* Iterates over positions instead of peers, because a removed node has no peer but becomes
 * unreachable too. */
bool peers_changed(struct node *n)
{
    struct transport_state *t = &n->transport;
    bool changed = false;
    t->checks_all = !node_has_many_peers(n) || node_every(n, &t->check_all_at, MANY_PEERS_TICK);
    NODE_SET_FOR_EACH (position, node_positions_to_check(n)) {
        uint16_t i = node_at_position(n, position);
        if (!i || i == n->identity.node) continue;
        const struct lease_peer *l = lease_peer_of(&n->leases, i);
        const struct peer *p = node_peer(n, i);
        bool distant = p && p->heartbeats.distant; /* no group depends on its lease */
        struct peer_liveness *seen = &t->liveness[position],
                             now = {.node = i,
                                    .silent = node_is_silent(n, i),
                                    .connected = p && p->out_ready,
                                    .supports = !distant && l->supported_until > n->now,
                                    .in_contact = !distant && l->contact_until > n->now,
                                    .mark = l->supported_mark};
        changed |= now.node != seen->node || now.silent != seen->silent ||
                   now.connected != seen->connected || now.supports != seen->supports ||
                   now.in_contact != seen->in_contact || now.mark != seen->mark;
        *seen = now;
        if (!now.silent) node_schedule_tick(n, node_silent_after(n, i) + 1);
        if (now.supports) node_schedule_tick(n, l->supported_until);
        if (now.in_contact) node_schedule_tick(n, l->contact_until);
    }
    return changed;
}

/* ---- peer lifecycle ---- */

static void peer_dealloc(struct peer *p)
{
    list_remove(&p->with_output);
    leader_receipts_trim(p, UINT64_MAX);
    map_deinit(&p->watch.leads);
    map_deinit(&p->watch.replicas);
    struct buf *of[] = {&p->commands,   &p->replies,   &p->acks,
                        &p->out_frames, &p->in_frames, &p->options};
    for (size_t i = 0; i < COUNT_OF(of); i++) buf_deinit(of[i]);
    chunker_reset(&p->out_chunker);
    chunker_reset(&p->in_chunker);
    code_table_reset(&p->out_code);
    code_table_reset(&p->in_code);
    mem_free(p);
}

static void peer_release(struct peer *p)
{
    ASSERT(p->node->nodes.peer[node_position(p->id)] == p);
    p->node->nodes.peer[node_position(p->id)] = NULL;
    node_table_link(p->node);
    peer_dealloc(p);
}

void peer_free(struct peer *p)
{
    peer_close_in(p);
    if (p->out) io_conn_close(p->out, false);
    request_peer_lost(p);
    p->removed = true;
    p->node->hooks.cluster->peer_lost(p);
    peer_release(p);
}

struct peer *peer_alloc(struct node *n, uint16_t id)
{
    struct peer *p = mem_zalloc(sizeof *p);
    p->node = n;
    p->id = id;
    list_init(&p->forwarded);
    list_init(&p->unlogged);
    list_init(&p->with_output);
    n->transport.visit_at = 0;
    chunker_init(&p->out_chunker);
    chunker_init(&p->in_chunker);
    return p;
}

struct peer *peer_new(struct node *n, uint16_t id)
{
    struct peer *p = peer_alloc(n, id);
    ASSERT(!n->nodes.peer[node_position(id)]);
    n->nodes.peer[node_position(id)] = p;
    node_table_link(n);
    (void)lease_assign(&n->leases, id);
    return p;
}

/* A removed peer is freed only at the next tick, because this function may be called while one of
 * that peer's frames is being processed. */
void peer_update(struct node *n, uint16_t id)
{
    const struct ring_node *row = node_row(n, id);
    struct peer *p = n->nodes.peer[node_position(id)];
    node_table_link(n);
    if (!n->identity.node) return; /* node_on_id_assigned calls this function again */
    if (node_position(id) == node_position(n->identity.node)) {
        bool succeeded = id > n->identity.node;
        if (!succeeded && row->disk != n->identity.disk) return;
        bool removed = succeeded || row->state == RING_NODE_REMOVED;
        if (removed && seeds_outlast_removal(n))
            node_log(n, LOG_LEVEL_WARN,
                     "this node was removed from the cluster; at its first start after the "
                     "removal, it joins as a new node");
        else if (removed)
            node_exit_removed(
                n,
                "this node was removed from the cluster; the data directory of node %u is "
                "no longer needed",
                n->identity.node);
        else if (row->witness != n->identity.witness)
            node_fatal(n, "the cluster map and this data directory disagree on whether the node is "
                          "a witness; remove the node, and join it again with an empty directory");
        return;
    }
    if (node_successor(n, id)) return;
    if (row->state == RING_NODE_REMOVED || (p && p->id != id)) {
        if (p) p->removed = true;
        n->transport.visit_at = 0;
        return;
    }
    if (!p) p = peer_new(n, id);
    /* the row is unchanged, so the address from HELLO is at least as new */
    if (strcmp(p->map_address, row->peer) == 0) return;
    snprintf(p->map_address, sizeof p->map_address, "%s", row->peer);
    if (!row->peer[0] || strcmp(p->address, row->peer) == 0) return;
    snprintf(p->address, sizeof p->address, "%s", row->peer);
    p->dial_at = 0;
    if (p->out) {
        io_conn_close(p->out, false);
        peer_close_out(p);
    }
}

void peers_start(struct node *n)
{
    node_table_link(n);
    for (uint16_t i = 1; i <= n->identity.node_count; i++) {
        if (i == n->identity.node || node_peer(n, i) || node_successor(n, i)) continue;
        struct peer *p = peer_new(n, i);
        snprintf(p->address, sizeof p->address, "%s", n->identity.address[i]);
    }
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        if (node_row_at(n, i)->id) peer_update(n, node_row_at(n, i)->id);
}

void peers_free(struct node *n)
{
    struct peer *d = n->transport.discovery;
    if (d && d->out) io_conn_close(d->out, false);
    if (d) peer_dealloc(d);
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        struct peer *p = n->nodes.peer[i];
        if (!p) continue;
        if (p->out) io_conn_close(p->out, false);
        if (p->in) io_conn_close(p->in, false);
        peer_release(p);
    }
}
