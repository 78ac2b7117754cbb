/* Sentinel's events: +switch-master, +new-epoch, +slave, +sentinel, +sdown and -sdown.
 *
 * Like a real sentinel, each node reports what it observes to its own subscribers. The events do
 * not travel to other nodes, where they would arrive once for each node. */
#include "ext/sentinel/sentinel.h"
#include "node/core/hosts.h"
#include "node/core/settings.h"

#include <stdio.h>

#define MATCH_STEPS_MAX 2000000 /* for all events of one tick; see base/glob.h */

struct event;
/* Appends the payload, whose ports depend on whether client `c` uses TLS. */
typedef void event_payload_fn(const struct event *e, const struct client *c, struct buf *out);

struct event {
    struct node *n;
    int64_t steps;     /* pattern matching steps that are left */
    struct bytes name; /* of the master */
    const char *channel;
    event_payload_fn *put_payload;
    uint16_t id; /* the node that the event concerns, and its role */
    enum sentinel_role role;
};

static void put_endpoint(const struct client *c, const char *address, struct buf *out)
{
    struct sentinel_endpoint at = sentinel_endpoint_of(c, address);
    buf_printf(out, " %s %d", at.host, at.port);
}

static void put_epoch(const struct event *e, const struct client *c, struct buf *out)
{
    (void)c;
    buf_printf(out, "%llu", (unsigned long long)e->n->ring.sentinel.epoch);
}

/* "name old-host old-port new-host new-port" */
static void put_switch(const struct event *e, const struct client *c, struct buf *out)
{
    buf_append_bytes(out, e->name);
    put_endpoint(c, sentinel_of(e->n)->reported.master_address, out);
    put_endpoint(c, hosts_address(e->n, sentinel_master(e->n)).text, out);
}

/* "master name host port", or "role node-name host port @ name master-host master-port" */
static void put_node(const struct event *e, const struct client *c, struct buf *out)
{
    buf_printf(out, "%s ", sentinel_role_name(e->role));
    if (e->role != SENTINEL_MASTER) {
        struct sentinel_endpoint at = sentinel_node_endpoint(c, e->id, e->role);
        sentinel_put_node_name(c, e->id, e->role, out);
        buf_printf(out, " %s %d @ ", at.host, at.port);
    }
    buf_append_bytes(out, e->name);
    put_endpoint(c, hosts_address(e->n, sentinel_master(e->n)).text, out);
}

/* An application that subscribes to "*" and does not use Sentinel expects only its own messages. */
static void deliver_to(void *ctx, struct topic *t)
{
    const struct event *e = ctx;
    struct buf payload = {0}, text = {0};
    bool pattern = t->kind == TOPIC_PATTERN;
    if (bytes_equal(t->name, BYTES("*")) && !sentinel_of(e->n)->reported.used) return;
    LIST_FOR_EACH (struct subscription, s, &t->subscriptions, topic_link) {
        struct client *c = s->client;
        struct reply out = {&text, c->version};
        buf_clear(&payload);
        buf_clear(&text);
        e->put_payload(e, c, &payload);
        reply_push(&out, pattern ? 4 : 3);
        reply_bulk_str(&out, pattern ? "pmessage" : "message");
        if (pattern) reply_bulk(&out, t->name);
        reply_bulk_str(&out, e->channel);
        reply_bulk(&out, buf_bytes(&payload));
        subscription_push(s, &(struct push){.head = buf_bytes(&text)});
    }
    buf_deinit(&payload);
    buf_deinit(&text);
}

/* If the matching steps run out, some patterns miss the event. Their clients find the master when
 * they next connect. */
static void publish(struct event *e, const char *channel, event_payload_fn *put_payload)
{
    e->channel = channel;
    e->put_payload = put_payload;
    (void)topics_search(e->n->pubsub.bus, &(struct topic_search){0},
                        &(struct message){TOPIC_CHANNEL, bytes_str(channel)}, &e->steps, deliver_to,
                        e);
}

/* Publishes an event for each node in `nodes` that is shown in `role`. */
static void publish_nodes(struct event *e, const char *channel, struct node_set nodes,
                          enum sentinel_role role)
{
    e->role = role;
    NODE_FOR_EACH (e->n, id) {
        e->id = id;
        if (node_set_has(nodes, id) && sentinel_lists(e->n, id, role))
            publish(e, channel, put_node);
    }
}

/* ioredis listens only for +switch-master. node-redis misses that event, and reacts to the +slave
 * events that follow it, so these are published even if SENTINEL REPLICAS lists no node. */
static void publish_changes(struct event *e, const struct sentinel_state *now)
{
    const struct sentinel_state *old = &sentinel_of(e->n)->reported;
    bool switched = strcmp(old->master_address, now->master_address) != 0;
    struct node_set added = node_set_minus(now->listed, old->listed);
    if (now->epoch != old->epoch) publish(e, "+new-epoch", put_epoch);
    if (switched) publish(e, "+switch-master", put_switch);
    publish_nodes(e, "+slave", switched ? now->listed : added, SENTINEL_REPLICA);
    publish_nodes(e, "+sentinel", added, SENTINEL_PEER);
    for (enum sentinel_role role = SENTINEL_MASTER; role <= SENTINEL_PEER; role++) {
        publish_nodes(e, "+sdown", node_set_minus(now->down, old->down), role);
        publish_nodes(e, "-sdown", node_set_minus(old->down, now->down), role);
    }
}

/* Makes the clients of a former master look for the new one, even if they do not listen for events.
 * Administrative connections stay, because they may be waiting for this very change. */
static void close_clients(struct node *n)
{
    sentinel_of(n)->reported.close_at = 0;
    node_log(n, LOG_LEVEL_INFO,
             "this node is no longer the master for Sentinel clients; closing "
             "client connections (sentinel-close-clients)");
    for (struct list *l = n->clients.all.next, *next; l != &n->clients.all; l = next) {
        struct client *c = LIST_OF(l, struct client, link);
        const char *family = c->last_command ? c->last_command->parent : NULL;
        next = l->next;
        if (c->labels.on_sentinel_port) continue;
        if (!family || (strcmp(family, "synod") != 0 && strcmp(family, "sentinel") != 0))
            shutdown_close_client(c);
    }
}

void sentinel_events_tick(struct node *n)
{
    struct sentinel_state *old = &sentinel_of(n)->reported;
    if (old->close_at && node_due(n, old->close_at)) close_clients(n);
    if (!n->transport.checks_all) return;
    struct sentinel_state now = {
        .used = old->used, .epoch = n->ring.sentinel.epoch, .close_at = old->close_at};
    uint16_t master = sentinel_master(n);
    if (!n->lifecycle.active || n->config.redirect || !sentinel_lists(n, master, SENTINEL_MASTER))
        return;
    snprintf(now.master_address, sizeof now.master_address, "%s", hosts_address(n, master).text);
    NODE_FOR_EACH (n, id) {
        if (id != n->identity.node && !sentinel_lists(n, id, SENTINEL_PEER)) continue;
        node_set_add(&now.listed, id);
        if (sentinel_is_down(n, id)) node_set_add(&now.down, id);
    }
    now.serving =
        hosts_is_own(n, master) && (node_set_is_empty(now.down) || !sentinel_is_cut_off(n));
    if (now.serving == old->serving && now.epoch == old->epoch &&
        node_set_equal(now.listed, old->listed) && node_set_equal(now.down, old->down) &&
        strcmp(now.master_address, old->master_address) == 0)
        return;
    struct event e = {n, MATCH_STEPS_MAX};
    struct bytes names = setting_text(n, SETTING_SENTINEL_MASTER_NAMES);
    while (!node_set_is_empty(old->listed) && (e.name = setting_next_word(&names)).size)
        publish_changes(&e, &now);
    if (old->serving && !now.serving && setting_number(n, SETTING_SENTINEL_CLOSE_CLIENTS))
        now.close_at = shutdown_close_consumers(n);
    *old = now;
}
