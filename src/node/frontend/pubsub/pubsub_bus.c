/* Routes pub/sub messages, subscriber counts and cache invalidations between nodes.
 *
 * A WIRE_PUBSUB frame holds a sequence of records. Records arrive in order, and are lost only if
 * their connection is lost. name:N is a field of N bytes, and a blob is a length followed by that
 * many bytes.
 *
 *   'c' kind:1 name (blob) count   The sender has this many subscribers for the topic.
 *   'r' round:8 echo:8 flags:1     The sender has sent everything up to its own `round`, and has
 *                                  received everything up to the receiver's round `echo`.
 *                                  Flag 1: publishers must wait. Flag 2: it has tracking clients.
 *                                  Flag 4: the sender delays `echo` (struct ack_delay), and the
 *                                  round:8 that it has received follows.
 *   'n' message                    A published message (redis/command/message.h).
 *   'o' stamps messages (blobs)    The messages of a write, which are dropped if they are late
 *                                  (message_order.c).
 *   'x' prefix (blob)              The receiver has missed messages for such channels (losses.h).
 *   'w' prefix (blob)              The sender announces such channels. Needs cluster version 28.
 *   'W'                            The sender withdraws all its announcements. Likewise.
 *   's' blob                       Keys that were written (node->invalidation).
 *   'k' round:8                    SCRIPT KILL, sent in this round.
 *   'K' round:8                    The SCRIPT KILL of the receiver's round has aborted a script.
 *
 * A new connection starts with all subscriber counts. Until a node's counts have arrived, it is
 * sent every message. */
#include "node/frontend/frontend.h"
#include "node/core/rtt.h"
#include "redis/command/notify.h"
#include "base/mem.h"

#define FRAME_BYTES (32u << 10)
/* matching steps (base/glob.h) for routing, and again for delivery */
#define ITERATION_STEPS_MAX 2000000
/* publishers wait once a local or peer backlog exceeds this */
#define LAG_BYTES        (4u << 20)
#define QUEUE_MAX        (64u << 20) /* messages are dropped above this backlog */
#define RECORD_BYTES     (1u << 20)  /* the messages of one write are split above this size */
#define STAMPS_BYTES_MAX (16u << 20) /* of one write: two million keys */
/* The longest wait for a node to confirm messages. A transaction may wait twice, and must finish
 * before its participants start recovery (coordinator/commit/txn_recover.c). */
#define CONFIRM_TIMEOUT_NS (1000 * MS)
/* The longest time for which UNSUBSCRIBE waits for a write that has counted its client. */
#define COUNTED_WAIT_NS (500 * MS)

/* ---- sending to other nodes ---- */

/* Returns the peer, or NULL if it is not connected. */
static struct peer *connected_peer(const struct node *n, uint16_t id)
{
    struct peer *p = node_peer(n, id);
    return p && p->out_ready ? p : NULL;
}

void pubsub_records_send(struct peer *p)
{
    struct buf *rows = &p->node->pubsub.bus->peer[node_position(p->id)].records;
    if (!rows->size) return;
    peer_need_heartbeats(p); /* clients wait for its acknowledgement while it is reachable */
    peer_note_output(p);
    size_t begun = wire_begin(&p->out_frames, WIRE_PUBSUB);
    buf_append_bytes(&p->out_frames, buf_bytes(rows));
    wire_end(&p->out_frames, begun);
    buf_deinit(rows);
}

struct buf *pubsub_record_begin(struct peer *p, uint8_t type)
{
    struct buf *rows = &p->node->pubsub.bus->peer[node_position(p->id)].records;
    if (rows->size >= FRAME_BYTES) pubsub_records_send(p);
    p->node->pubsub.bus->peers_due = true;
    buf_u8(rows, type);
    return rows;
}

static void send_count(struct peer *p, const struct topic *t)
{
    struct buf *row = pubsub_record_begin(p, 'c');
    buf_u8(row, t->kind);
    buf_blob(row, t->name);
    buf_varint(row, t->local_count);
}

/* Returns true if a write that ran at or before `at` has yet to send its messages. */
static bool owes_messages(struct node *n, uint64_t at)
{
    return (outboxes_have_unsent(n, at) || txn_has_unsent_messages(n, at)) &&
           !node_due(n, at + COUNTED_WAIT_NS + node_txn_allowance(n));
}

static void update_echo(struct node *n, struct pubsub_peer *pp)
{
    struct ack_delay *d = &pp->delay;
    uint64_t before = pp->echoed_round;
    if (d->since && owes_messages(n, d->since)) return;
    if (d->since) pp->echoed_round = d->round;
    bool delays = d->needed && owes_messages(n, n->now);
    *d = (struct ack_delay){.since = delays ? n->now : 0, .round = pp->received_round};
    if (!delays) pp->echoed_round = pp->received_round;
    pp->ack_due |= pp->echoed_round != before;
}

static void send_changes(struct pubsub_bus *bus, struct peer *p)
{
    struct pubsub_peer *pp = &bus->peer[node_position(p->id)];
    bool fresh = pp->up_since != p->up_since;
    pp->up_since = p->up_since;
    losses_report(p);
    for (int kind = 0; fresh && kind < TOPIC_KINDS; kind++)
        LIST_FOR_EACH (struct topic, t, &bus->topics[kind], link)
            if (t->local_count) send_count(p, t);
    LIST_FOR_EACH (struct topic, topic, &bus->changed, changed) send_count(p, topic);
    update_echo(p->node, pp);
    if (!fresh && !pp->ack_due && !bus->round_due) return;
    struct buf *row = pubsub_record_begin(p, 'r');
    buf_u64(row, p->node->pubsub.round);
    buf_u64(row, pp->echoed_round);
    bool delayed = pp->echoed_round != pp->received_round;
    buf_u8(row, (uint8_t)(bus->lagging | bus->tracking << 1 | delayed << 2));
    if (delayed) buf_u64(row, pp->received_round);
    pp->ack_due = false;
}

static size_t backlog_bytes(const struct peer *p)
{
    return io_conn_backlog(p->out) + p->out_chunker.queued_bytes + p->out_frames.size;
}

static void drop(struct pubsub_bus *bus, const struct message *message)
{
    bus->dropped++;
    gap_add(&bus->losses.missed, message->channel);
}

static void enqueue(struct pubsub_bus *bus, const struct message *message)
{
    if (bus->queue.size - bus->queue_at > QUEUE_MAX) return drop(bus, message);
    message_put(&bus->queue, message);
}

/* Queues the messages of one write for this node's subscribers, unless they are late. */
static void enqueue_in_order(struct node *n, struct bytes stamps, struct bytes messages)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    struct message message;
    bool has_slots = node_cluster_version(n) >= MESSAGE_STAMP_SLOTS_VERSION;
    bool in_order = messages.size && message_order_admit(bus, stamps, has_slots);
    for (struct reader r = reader_of(messages); message_next(&r, &message);)
        in_order ? enqueue(bus, &message) : drop(bus, &message);
}

/* The subscribers of one message. */
struct recipients {
    struct node_set nodes; /* the nodes that have some; 0 stands for this node */
    int64_t count;
};

static void add_recipients(void *ctx, struct topic *t)
{
    struct recipients *r = ctx;
    r->count += t->local_count + t->remote_count;
    if (t->local_count) node_set_add(&r->nodes, 0);
    for (uint16_t i = 1; i < t->nodes; i++)
        if (t->count_by_node[i]) node_set_add(&r->nodes, i);
}

/* Turns the messages that were collected for the peer into a record. */
static void send_stamped(struct peer *p, struct bytes stamps)
{
    struct buf *messages = &p->node->pubsub.bus->peer[node_position(p->id)].messages;
    if (!messages->size) return;
    struct buf *row = pubsub_record_begin(p, 'o');
    buf_blob(row, stamps);
    buf_blob(row, buf_bytes(messages));
    buf_deinit(messages);
}

static void send_message(struct peer *p, const struct message *message, struct bytes stamps)
{
    struct pubsub_peer *pp = &p->node->pubsub.bus->peer[node_position(p->id)];
    losses_report(p);
    losses_on_sent(p, message->channel);
    message_put(stamps.size ? &pp->messages : pubsub_record_begin(p, 'n'), message);
    /* Each record repeats the stamps. */
    if (pp->messages.size > RECORD_BYTES + 16 * stamps.size) send_stamped(p, stamps);
    pp->ack_due = true; /* sends the round, which the peer acknowledges */
}

/* Sends a message to the other nodes among `nodes`, and to those whose subscriptions are unknown.
 * Returns the nodes that were sent it. */
static struct node_set send_to_nodes(struct node *n, const struct message *message,
                                     struct bytes stamps, struct node_set nodes)
{
    struct node_set sent = {0};
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p || (n->pubsub.bus->peer[node_position(i)].received_round && !node_set_has(nodes, i)))
            continue;
        /* The rest of the buffer is for replication. */
        if (!p->out_ready || backlog_bytes(p) > QUEUE_MAX / 2) {
            n->pubsub.bus->dropped += p->out_ready;
            losses_skip(p, message->channel);
            continue;
        }
        send_message(p, message, stamps);
        node_set_add(&sent, i);
    }
    return sent;
}

/* Returns the nodes where subscribers are leaving that a write may have counted when it ran. They
 * get all its messages. PUBLISH has no such stamp, and counts its subscribers only now. */
static struct node_set nodes_with_leavers(const struct node *n, struct bytes stamps)
{
    const struct pubsub_bus *bus = n->pubsub.bus;
    struct message_stamp s;
    bool is_write = false;
    for (struct reader r = reader_of(stamps); message_stamp_next(&r, &s);)
        is_write |= s.group != MESSAGE_STAMP_PUBLISHER;
    struct node_set nodes = {0};
    if (!is_write) return nodes;
    if (!list_empty(&bus->awaiting_round)) node_set_add(&nodes, 0);
    NODE_FOR_EACH (n, i) {
        const struct ack_delay *delay = &bus->peer[node_position(i)].delay;
        if (delay->needed || delay->since) node_set_add(&nodes, i);
    }
    return nodes;
}

/* Once the iteration's steps are used up, every node gets the messages and matches them at its own
 * pace. */
int64_t pubsub_publish(struct node *n, struct bytes messages, struct bytes stamps,
                       struct message_receipt *receipt)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    struct message message;
    struct node_set sent = {0}, leavers = nodes_with_leavers(n, stamps);
    int64_t count = 0;
    if (stamps.size > STAMPS_BYTES_MAX) {
        losses_discard(n, messages);
        return -1;
    }
    for (struct reader r = reader_of(messages); message_next(&r, &message);) {
        struct recipients to = {.nodes = leavers};
        if (message.kind == MESSAGE_KEY_READ) continue;
        if (!topics_search(bus, &(struct topic_search){0}, &message, &bus->route_steps,
                           add_recipients, &to)) {
            to.nodes = node_set_all();
            count = -1;
        }
        if (count >= 0) count += to.count;
        if (node_set_has(to.nodes, 0)) message_put(&bus->peer[0].messages, &message);
        sent = node_set_union(sent, send_to_nodes(n, &message, stamps, to.nodes));
    }
    enqueue_in_order(n, stamps, buf_bytes(&bus->peer[0].messages));
    buf_deinit(&bus->peer[0].messages);
    NODE_SET_FOR_EACH (position, &sent) send_stamped(n->nodes.peer[position], stamps);
    if (!node_set_is_empty(sent))
        *receipt =
            (struct message_receipt){node_set_union(receipt->nodes, sent), ++n->pubsub.round,
                                     n->now + CONFIRM_TIMEOUT_NS + node_cluster_allowance(n)};
    return count;
}

bool pubsub_is_confirmed(struct node *n, struct message_receipt *receipt)
{
    if (!receipt->round) return true;
    NODE_SET_FOR_EACH (position, &receipt->nodes) {
        bool is_acked = n->pubsub.bus->peer[position].acked_round >= receipt->round;
        if (!is_acked && n->now < receipt->until &&
            node_is_reachable(n, node_at_position(n, position))) {
            node_schedule_tick(n, 0);
            return false;
        }
        if (!is_acked && n->nodes.peer[position]) losses_on_unconfirmed(n->nodes.peer[position]);
        node_set_remove(&receipt->nodes, position);
    }
    receipt->round = 0;
    return true;
}

bool pubsub_is_lagging(const struct node *n)
{
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (p && (p->out_ready ? backlog_bytes(p) > LAG_BYTES ||
                                     n->pubsub.bus->peer[node_position(i)].lagging
                               : peer_may_connect_soon(p)))
            return true;
    }
    return n->pubsub.bus->lagging;
}

/* ---- receiving from other nodes ---- */

static void receive_count(struct peer *p, struct reader *r)
{
    uint8_t kind = reader_u8(r);
    struct bytes name = reader_blob(r);
    uint32_t count = (uint32_t)reader_varint(r);
    r->bad |= kind >= TOPIC_KINDS;
    if (r->bad) return;
    struct pubsub_bus *bus = p->node->pubsub.bus;
    const struct topic *t = topic_find(bus, kind, name);
    uint16_t position = node_position(p->id);
    /* An equal count may hide one subscriber that has left and another that has come. */
    bus->peer[node_position(p->id)].delay.needed |=
        t && position < t->nodes && count <= t->count_by_node[position];
    topic_set_remote_count(bus, kind, name, position, count);
}

static void receive_round(struct peer *p, struct reader *r)
{
    struct pubsub_peer *pp = &p->node->pubsub.bus->peer[node_position(p->id)];
    uint64_t round = reader_u64(r);
    if (!pp->received_round) losses_on_peer_found(p);
    pp->ack_due |= round != pp->received_round;
    pp->received_round = round;
    uint64_t echoed = reader_u64(r);
    uint8_t flags = reader_u8(r);
    uint64_t acked = flags & 4 ? reader_u64(r) : echoed;
    /* a later round is from before a restart */
    pp->synced_round = echoed <= p->node->pubsub.round ? echoed : 0;
    pp->acked_round = acked <= p->node->pubsub.round ? acked : 0;
    losses_on_acked(p, pp->acked_round);
    node_mark_replies_ready(p->node);
    pp->lagging = flags & 1;
    p->node->invalidation.enabled |= pp->tracking = flags & 2;
}

static void receive_stamped(struct peer *p, struct reader *r)
{
    struct bytes stamps = reader_blob(r), messages = reader_blob(r);
    if (!r->bad) enqueue_in_order(p->node, stamps, messages);
}

/* The answer precedes the acknowledgement of the round, which releases the client's reply. */
static void receive_kill(struct peer *p, struct reader *r)
{
    uint64_t round = reader_u64(r);
    if (!r->bad && txn_kill_scripts(p->node) && connected_peer(p->node, p->id))
        buf_u64(pubsub_record_begin(p, 'K'), round);
}

static void receive_killed(struct node *n, uint64_t round)
{
    struct list *waiting = &n->pubsub.bus->awaiting_round;
    LIST_FOR_EACH (struct request, r, waiting, link) {
        if (r->task.pubsub.round != round) continue;
        buf_clear(&r->reply);
        reply_ok(&(struct reply){&r->reply, r->caller.version});
    }
}

bool pubsub_on_frame(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    struct message message;
    p->node->pubsub.bus->peers_due = true;
    while (reader_remaining(&r) && !r.bad) {
        uint8_t type = reader_u8(&r);
        if (type == 'c')
            receive_count(p, &r);
        else if (type == 'r')
            receive_round(p, &r);
        else if (type == 'k')
            receive_kill(p, &r);
        else if (type == 'K')
            receive_killed(p->node, reader_u64(&r));
        else if (type == 'o')
            receive_stamped(p, &r);
        else if (type == 'x' || type == 'w' || type == 'W')
            losses_on_record(p, type, &r);
        else if (type == 's')
            tracking_invalidate(p->node, reader_blob(&r));
        else if (type == 'n' && message_next(&r, &message))
            enqueue(p->node->pubsub.bus, &message);
        else
            return false;
    }
    return !r.bad;
}

static void forget_node(struct pubsub_bus *bus, uint16_t node)
{
    for (int kind = 0; kind < TOPIC_KINDS; kind++)
        LIST_FOR_EACH_SAFE (struct topic, t, &bus->topics[kind], link)
            if (node < t->nodes && t->count_by_node[node])
                topic_set_remote_count(bus, t->kind, t->name, node, 0);
    bus->peer[node].received_round = bus->peer[node].acked_round = 0;
    bus->peer[node].echoed_round = bus->peer[node].synced_round = 0;
    bus->peer[node].delay = (struct ack_delay){0};
    bus->tracking_resync = true;
    bus->peer[node].lagging = false;
}

void pubsub_peer_lost(struct peer *p)
{
    struct pubsub_peer *pp = &p->node->pubsub.bus->peer[node_position(p->id)];
    forget_node(p->node->pubsub.bus, node_position(p->id));
    losses_on_peer_lost(p);
    if (!p->removed) return;
    buf_deinit(&pp->records);
    *pp = (struct pubsub_peer){0};
}

/* ---- delivery to subscribers ---- */

struct delivery {
    struct message message;
    struct buf head; /* the part of its encoding that depends on the topic; all of a small one */
    struct buf body; /* the channel and payload of a large one, which all topics share */
    struct push push;
    int64_t steps; /* matching steps left in this loop iteration */
};

static void encode_for(struct delivery *d, const struct topic *t)
{
    static const char *const word[] = {"message", "smessage", "pmessage"};
    struct reply out = {&d->head, 2};
    buf_clear(&d->head);
    reply_push(&out, t->kind == TOPIC_PATTERN ? 4 : 3);
    reply_bulk_str(&out, word[t->kind]);
    if (t->kind == TOPIC_PATTERN) reply_bulk(&out, t->name);
    if (d->message.channel.size + d->message.payload.size >= PUSH_BODY_BYTES_MIN)
        out.out = &d->body;
    if (!d->body.size) {
        reply_bulk(&out, d->message.channel);
        reply_bulk(&out, d->message.payload);
    }
    d->push.head = buf_bytes(&d->head);
    d->push.body = buf_bytes(&d->body);
}

static void deliver_to(void *ctx, struct topic *t)
{
    struct delivery *d = ctx;
    if (list_empty(&t->subscriptions)) return;
    encode_for(d, t);
    LIST_FOR_EACH (struct subscription, s, &t->subscriptions, topic_link) {
        struct client *c = s->client;
        if (c->labels.on_sentinel_port) continue; /* it receives only Sentinel's events */
        /* RESP2 and RESP3 differ only in the first byte */
        d->head.data[0] = c->version == 3 ? '>' : '*';
        if (!c->user_id || notify_may_receive(c->user, &d->message)) subscription_push(s, &d->push);
    }
    d->steps -= (int64_t)(t->local_count * (20 + (d->head.size + d->body.size) / 8));
}

static void deliver(struct pubsub_bus *bus)
{
    struct reader r =
        reader_of(bytes_of(bus->queue.data + bus->queue_at, bus->queue.size - bus->queue_at));
    struct delivery d = {.steps = ITERATION_STEPS_MAX};
    size_t began_at = bus->queue_at;
    while (d.steps > 0 && message_next(&r, &d.message) &&
           topics_search(bus, &bus->delivery, &d.message, &d.steps, deliver_to, &d)) {
        bus->queue_at = bus->queue.size - reader_remaining(&r);
        if (d.body.size) push_end(&d.push), buf_clear(&d.body);
    }
    bus->delivered_bytes += bus->queue_at - began_at;
    push_end(&d.push);
    buf_deinit(&d.head);
    buf_deinit(&d.body);
    buf_drop_consumed(&bus->queue, &bus->queue_at);
}

/* ---- end of a loop iteration ---- */

void pubsub_finish_after_sync(struct request *r)
{
    struct pubsub_bus *bus = r->node->pubsub.bus;
    r->task.pubsub.round = ++r->node->pubsub.round;
    bus->round_due = true;
    list_push(&bus->awaiting_round, &r->link);
}

struct request *pubsub_reply_after_sync(struct client *c, const struct command *cmd)
{
    struct request *r = request_new_parent(c, cmd, &(struct cmd_args){0});
    request_claim_parent(r);
    pubsub_finish_after_sync(r);
    return r;
}

void pubsub_kill_scripts(struct node *n, const struct request *r)
{
    NODE_FOR_EACH (n, i)
        if (connected_peer(n, i))
            buf_u64(pubsub_record_begin(node_peer(n, i), 'k'), r ? r->task.pubsub.round : 0);
}

/* Returns true if all reachable peers have acknowledged the round. An unreachable peer receives all
 * counts when it reconnects. */
static bool all_acked(struct node *n, uint64_t round)
{
    NODE_FOR_EACH (n, i) {
        bool counts = connected_peer(n, i)
                          ? node_is_reachable(n, i)
                          : node_peer(n, i) && peer_may_connect_soon(node_peer(n, i));
        if (counts && n->pubsub.bus->peer[node_position(i)].synced_round < round) return false;
    }
    return true;
}

static void finish_request(struct request *r)
{
    if (r->client) subscriber_finish_leaving(r->client, r->seq);
    request_release_parent(r);
    request_done(r);
}

/* A peer acknowledges an UNSUBSCRIBE after all the messages for which it has counted the client.
 * These messages are therefore in the queue, and the confirmation waits for their delivery. */
static void finish_synced_requests(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    while (!list_empty(&bus->awaiting_round)) {
        struct request *r = LIST_OF(bus->awaiting_round.next, struct request, link);
        if (!all_acked(n, r->task.pubsub.round) && !node_due(n, r->arrived_at + DEADLINE_BUDGET_NS))
            break;
        if (!r->client || !subscriber_is_leaving(r->client, r->seq)) {
            finish_request(r);
            continue;
        }
        if (owes_messages(n, r->arrived_at)) break;
        r->task.pubsub.delivered_bytes = bus->delivered_bytes + bus->queue.size - bus->queue_at;
        list_remove(&r->link);
        list_push(&bus->awaiting_delivery, &r->link);
    }
    while (!list_empty(&bus->awaiting_delivery)) {
        struct request *r = LIST_OF(bus->awaiting_delivery.next, struct request, link);
        if (bus->delivered_bytes < r->task.pubsub.delivered_bytes &&
            !node_due(n, r->arrived_at + DEADLINE_BUDGET_NS))
            break;
        finish_request(r);
    }
}

/* Returns true if every other node sends its invalidations to this one, and has done so without a
 * gap since the last loop iteration. */
static bool receives_all_invalidations(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    bool all = true;
    NODE_FOR_EACH (n, i) {
        struct peer *p = connected_peer(n, i);
        uint8_t state = node_row(n, i)->state;
        if (!node_peer(n, i) || node_row(n, i)->witness) continue;
        if (!p && (state == RING_NODE_REMOVED ||
                   (state == RING_NODE_DEAD && !node_may_lead_unseen(n, i))))
            continue;
        /* This node must notice a partition no later than the writers, which then stop waiting. */
        if (p) peer_need_heartbeats(p);
        bus->tracking_resync |= p && bus->peer[node_position(i)].up_since != p->up_since;
        all &= node_is_reachable(n, i) &&
               bus->peer[node_position(i)].acked_round >= bus->tracking_since_round;
    }
    if (!bus->tracking_resync) return all;
    bus->tracking_resync = false;
    bus->tracking_since_round = n->pubsub.round += !bus->round_due;
    bus->round_due = true;
    return node_is_alone(n);
}

/* Sends written keys to a peer that has tracking clients. Returns the round up to which writers
 * need not wait for that peer. */
static uint64_t send_invalidations(struct node *n, uint16_t id, struct bytes keys)
{
    static const uint64_t all = INVALIDATE_ALL;
    struct pubsub_peer *pp = &n->pubsub.bus->peer[node_position(id)];
    struct peer *p = connected_peer(n, id);
    bool fits = p && backlog_bytes(p) + keys.size < QUEUE_MAX / 2;
    if (fits && (pp->missed_invalidations || keys.size))
        buf_blob(pubsub_record_begin(p, 's'), pp->missed_invalidations ? bytes_of(&all, 8) : keys);
    pp->missed_invalidations = !fits && (pp->missed_invalidations || keys.size);
    return node_is_reachable(n, id) ? pp->acked_round : n->pubsub.round;
}

static void flush_invalidations(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    struct bytes keys = buf_bytes(&n->invalidation.keys);
    bool tracks = n->frontend.tracking->trackers.count > 0;
    if (keys.size || (tracks != bus->tracking && !bus->round_due)) {
        n->pubsub.round++;
        bus->round_due = true;
    }
    bus->tracking_resync |= tracks && !bus->tracking;
    bus->tracking = tracks;
    tracking_invalidate(n, keys);
    tracking_end_iteration(n, !tracks || receives_all_invalidations(n));
    n->invalidation.enabled = tracks || n->frontend.tracking->keys.count;
    uint64_t all_acked_round = n->pubsub.round;
    NODE_FOR_EACH (n, i) {
        if (!bus->peer[node_position(i)].tracking || !node_peer(n, i)) continue;
        uint64_t acked_round = send_invalidations(n, i, keys);
        if (acked_round < all_acked_round) all_acked_round = acked_round;
        n->invalidation.enabled = true;
    }
    if (all_acked_round > n->invalidation.acked_round) {
        n->invalidation.acked_round = all_acked_round;
        node_mark_replies_ready(n);
    }
    buf_deinit(&n->invalidation.keys);
}

static void send_to_peers(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    bool delays_echo = false;
    NODE_FOR_EACH (n, i) {
        if (!connected_peer(n, i)) continue;
        send_changes(bus, node_peer(n, i));
        pubsub_records_send(node_peer(n, i));
        delays_echo |= bus->peer[node_position(i)].delay.since != 0;
    }
    bus->peers_due = delays_echo;
}

bool pubsub_end_iteration(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    if (n->pubsub.messages.size) {
        (void)pubsub_publish(n, buf_bytes(&n->pubsub.messages), (struct bytes){0},
                             &(struct message_receipt){0});
        buf_deinit(&n->pubsub.messages);
    }
    bus->route_steps = ITERATION_STEPS_MAX;
    losses_end_iteration(n);
    bool waits = bus->queue.size && push_must_wait(n);
    if (bus->queue.size) {
        io_set_activity(n->io, "delivering pub/sub messages", UINT32_MAX);
        waits ? node_schedule_tick(n, n->now) : deliver(bus);
        bool lags = bus->queue.size - bus->queue_at > LAG_BYTES;
        bus->round_due |= lags != bus->lagging;
        bus->lagging = lags;
    }
    if (n->invalidation.enabled) flush_invalidations(n);
    /* A peer that has just connected causes a visit of the transport. */
    if (bus->peers_due || bus->round_due || !list_empty(&bus->changed) ||
        n->transport.visited_at == n->now)
        send_to_peers(n);
    for (struct list *l; (l = list_pop(&bus->changed));)
        topic_free_if_unused(bus, LIST_OF(l, struct topic, changed));
    bus->round_due = false;
    finish_synced_requests(n);
    n->pubsub.has_subscribers = bus->by_name.count > 0;
    return bus->queue.size > 0 && !waits;
}

/* ---- setup and teardown ---- */

static uint64_t audience_count(const struct audience *a, struct view *v, uint8_t kind,
                               struct bytes channel)
{
    struct recipients to = {0};
    int64_t before = AUDIENCE_STEPS_MAX - v->meters.audience_steps, steps = before;
    bool exact = topics_search((const struct pubsub_bus *)a, &(struct topic_search){0},
                               &(struct message){kind, channel}, &steps, add_recipients, &to);
    v->meters.audience_steps += before - steps;
    v->work += (uint64_t)(before - steps);
    return exact || to.count ? (uint64_t)to.count : 1;
}

void pubsub_init(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus = mem_zalloc(sizeof *bus);
    bus->audience.count = audience_count;
    n->pubsub.subscribers = &bus->audience;
    bus->seed = n->identity.history.id[0];
    tracking_init(n);
    /* A random start keeps the rounds of this process apart from those that peers may still echo
     * from before a restart, and still allows more than 2^63 rounds. */
    n->pubsub.round = n->identity.history.id[0] >> 1;
    for (int kind = 0; kind < TOPIC_KINDS; kind++) list_init(&bus->topics[kind]);
    list_init(&bus->changed);
    list_init(&bus->awaiting_round);
    list_init(&bus->awaiting_delivery);
}

void pubsub_free(struct node *n)
{
    struct pubsub_bus *bus = n->pubsub.bus;
    if (!bus) return;
    for (struct list *l; (l = list_pop(&bus->changed));)
        topic_free_if_unused(bus, LIST_OF(l, struct topic, changed));
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        forget_node(bus, i);
        buf_deinit(&bus->peer[i].records);
    }
    map_deinit(&bus->by_name);
    map_deinit(&bus->bytes_by_user);
    mem_free(bus->order);
    tracking_end_iteration(n, true);
    mem_free(n->frontend.tracking);
    buf_deinit(&n->invalidation.keys);
    buf_deinit(&bus->queue);
    losses_deinit(&bus->losses);
    buf_deinit(&n->pubsub.messages);
    mem_free(bus);
}
