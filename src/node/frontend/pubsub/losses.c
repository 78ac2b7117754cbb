#include "node/core/hosts.h"
#include "node/frontend/frontend.h"

constexpr uint8_t ANNOUNCEMENT_VERSION = 28;
/* A node keeps an unused announcement this long, so that regular writes need no further ones. */
constexpr uint64_t ANNOUNCEMENT_KEPT_NS = 60'000 * MS;
#define KEYSPACE_CHANNELS BYTES("__key")
#define ALL_CHANNELS      BYTES("")

static struct losses *losses_of(const struct node *n)
{
    return &n->pubsub.bus->losses;
}

static struct peer_losses *peer_losses_of(const struct peer *p)
{
    return &losses_of(p->node)->peer[node_position(p->id)];
}

/* A node that the map calls dead has been cut off from a majority, and is therefore blind. */
static bool is_expected(const struct peer *p)
{
    return p && !p->removed && node_is_member(p->node, p->id) &&
           node_row(p->node, p->id)->state != RING_NODE_DEAD;
}

static bool takes_announcements(const struct peer *p)
{
    return p && p->out_ready && p->cluster_version >= ANNOUNCEMENT_VERSION;
}

/* ---- the sender ---- */

static void announce(struct node *n, struct bytes channel)
{
    struct losses *l = losses_of(n);
    l->announced_at = n->now;
    if (gap_affects(&l->announced, channel, false)) return;
    gap_add(&l->announced, channel);
    NODE_FOR_EACH (n, id) {
        struct peer *p = node_peer(n, id);
        if (!takes_announcements(p)) continue;
        buf_blob(pubsub_record_begin(p, 'w'), gap_prefix_of(channel));
        pubsub_records_send(p); /* INV-LOSS-1 */
    }
}

void losses_announce(struct node *n, struct bytes messages)
{
    struct message m;
    if (node_is_alone(n)) return;
    for (struct reader r = reader_of(messages); message_next(&r, &m);) announce(n, m.channel);
}

static void add_missed(struct peer *p, struct bytes channel)
{
    gap_add(&peer_losses_of(p)->missed, channel);
    p->node->pubsub.bus->peers_due = true;
}

void losses_skip(struct peer *p, struct bytes channel)
{
    if (!p || (!p->out_ready && !is_expected(p))) return;
    add_missed(p, channel);
    if (!p->out_ready) announce(p->node, channel);
}

/* `but` may be nullptr. */
static void add_missed_everywhere(struct node *n, struct bytes channel, const struct peer *but)
{
    gap_add(&losses_of(n)->missed, channel);
    NODE_FOR_EACH (n, id)
        if (node_peer(n, id) != but) losses_skip(node_peer(n, id), channel);
    node_schedule_tick(n, 0);
}

void losses_discard(struct node *n, struct bytes messages)
{
    struct message m;
    for (struct reader r = reader_of(messages); message_next(&r, &m);)
        add_missed_everywhere(n, m.channel, nullptr);
}

static void put_records(struct peer *p, uint8_t type, const struct gap *g)
{
    for (uint32_t i = 0; i < g->count; i++)
        buf_blob(pubsub_record_begin(p, type), gap_prefix(g, i));
}

/* The report precedes all later messages, so that no subscriber continues after the gap. */
void losses_report(struct peer *p)
{
    struct peer_losses *pl = peer_losses_of(p);
    if (pl->up_since != p->up_since) {
        pl->up_since = p->up_since;
        put_records(p, 'x', &pl->unconfirmed);
        if (takes_announcements(p)) put_records(p, 'w', &losses_of(p->node)->announced);
    }
    if (!pl->missed.count) return;
    put_records(p, 'x', &pl->missed);
    /* The report can be lost like a message. */
    for (uint32_t i = 0; i < pl->missed.count; i++) losses_on_sent(p, gap_prefix(&pl->missed, i));
    gap_clear(&pl->missed);
    p->node->pubsub.round++;
    p->node->pubsub.bus->peer[node_position(p->id)].ack_due = true;
}

void losses_on_sent(struct peer *p, struct bytes channel)
{
    struct peer_losses *pl = peer_losses_of(p);
    gap_add(&pl->unconfirmed, channel);
    pl->sent_round = p->node->pubsub.round + 1;
}

void losses_on_acked(struct peer *p, uint64_t round)
{
    struct peer_losses *pl = peer_losses_of(p);
    if (round >= pl->sent_round) pl->unconfirmed.count = 0;
}

void losses_on_unconfirmed(struct peer *p)
{
    const struct gap *g = &peer_losses_of(p)->unconfirmed;
    for (uint32_t i = 0; i < g->count; i++) announce(p->node, gap_prefix(g, i));
}

static bool owes_nothing(const struct node *n)
{
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!is_expected(p)) continue;
        const struct peer_losses *pl = peer_losses_of(p);
        if (!p->out_ready || !p->in || pl->missed.count || pl->unconfirmed.count) return false;
    }
    return !n->pubsub.outboxes && list_empty(&n->coordinator.txns);
}

static void withdraw_if_needless(struct node *n)
{
    struct losses *l = losses_of(n);
    if (!l->announced.count) return;
    if (!n->frontend.shutdown.stopping && !node_due(n, l->announced_at + ANNOUNCEMENT_KEPT_NS))
        return;
    if (!owes_nothing(n)) {
        l->announced_at = n->now;
        return;
    }
    gap_clear(&l->announced);
    NODE_FOR_EACH (n, id)
        if (takes_announcements(node_peer(n, id))) (void)pubsub_record_begin(node_peer(n, id), 'W');
}

/* ---- the receiver ---- */

void losses_on_record(struct peer *p, uint8_t type, struct reader *r)
{
    struct gap *announced = &peer_losses_of(p)->announced;
    if (type == 'W') return gap_clear(announced);
    gap_add(type == 'w' ? announced : &losses_of(p->node)->missed, reader_blob(r));
}

/* Returns the number of other hosts with a node from which nothing can arrive, or 2 if there are
 * more. `lost` counts as such a node unless it is nullptr. */
static int count_absent_hosts(const struct node *n, const struct peer *lost)
{
    uint16_t first = 0;
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!is_expected(p) || (p->in && p != lost) || hosts_is_own(n, id)) continue;
        if (first && !hosts_are_same(n, first, id)) return 2;
        first = id;
    }
    return first != 0;
}

/* A leader omits the keyspace events that no known subscriber wants. */
static void suspect_omitted_events(struct peer *p)
{
    const struct node *n = p->node;
    if (n->pubsub.events && n->stats.elections) losses_skip(p, KEYSPACE_CHANNELS);
}

void losses_on_peer_found(struct peer *p)
{
    struct losses *l = losses_of(p->node);
    suspect_omitted_events(p);
    if (!l->is_blind) return;
    gap_add(&l->missed, ALL_CHANNELS);
    l->is_blind = count_absent_hosts(p->node, nullptr) > 1;
}

static void peer_losses_deinit(struct peer_losses *pl)
{
    gap_clear(&pl->missed), gap_clear(&pl->unconfirmed), gap_clear(&pl->announced);
    *pl = (struct peer_losses){};
}

/* The announcement may have reached only those nodes that made the write take effect. */
void losses_on_peer_lost(struct peer *p)
{
    struct node *n = p->node;
    struct losses *l = losses_of(n);
    struct peer_losses *pl = peer_losses_of(p);
    for (uint32_t i = 0; i < pl->announced.count; i++)
        add_missed_everywhere(n, gap_prefix(&pl->announced, i), p);
    gap_clear(&pl->announced);
    if (p->removed) return peer_losses_deinit(pl);
    if (n->pubsub.events) announce(n, KEYSPACE_CHANNELS);
    if (count_absent_hosts(n, p) < 2) return;
    l->is_blind = true;
    gap_add(&l->missed, ALL_CHANNELS);
    node_schedule_tick(n, 0);
}

static void close_subscribers(struct node *n)
{
    struct gap *missed = &losses_of(n)->missed;
    for (int kind = 0; kind < TOPIC_KINDS; kind++)
        LIST_FOR_EACH (struct topic, t, &n->pubsub.bus->topics[kind], link) {
            /* Tracking makes such a listener drop its whole cache instead. */
            if (bytes_equal(t->name, BYTES("__redis__:invalidate"))) continue;
            if (!gap_affects(missed, t->name, kind == TOPIC_PATTERN)) continue;
            LIST_FOR_EACH (struct subscription, s, &t->subscriptions, topic_link)
                if (subscription_has_begun(s) && !s->client->labels.on_sentinel_port)
                    client_close_async(s->client, "it may have missed pub/sub messages, because of "
                                                  "a failure or a backlog; subscribe again");
        }
    gap_clear(missed);
}

void losses_end_iteration(struct node *n)
{
    if (losses_of(n)->missed.count) close_subscribers(n);
    withdraw_if_needless(n);
}

void losses_deinit(struct losses *l)
{
    gap_clear(&l->missed), gap_clear(&l->announced);
    for (uint16_t i = 0; i <= NODE_POSITIONS; i++) peer_losses_deinit(&l->peer[i]);
}
