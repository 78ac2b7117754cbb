/* Publish/subscribe across the cluster.
 *
 * A subscription exists only on the node that its client is connected to, and ends with the
 * connection. Groups and leaders are not involved. Each node reports to every other node how many
 * subscribers it has for each topic (a channel, shard channel or pattern). A message therefore
 * travels from the publisher's node directly to the nodes that have subscribers for it.
 *
 * A node numbers its reports with a counter called the round. Peers echo the last round that they
 * received, so the node knows when all of them have seen a change.
 *
 *   topics.c             the table of topics and subscriptions
 *   pubsub_bus.c         the exchange between nodes, and delivery to subscribers
 *   pubsub.c             the SUBSCRIBE and PUBSUB commands
 *   tracking.c           client-side caching, whose invalidations use the same bus
 *   tracking_command.c   the CLIENT TRACKING commands
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_NODE_FRONTEND_PUBSUB_BUS_H
#define SYNOD_NODE_FRONTEND_PUBSUB_BUS_H

#include "node/router/request.h"
#include "redis/command/message.h"

/* A subscriber is disconnected when its unread output exceeds this many bytes. */
#define SUBSCRIBER_BACKLOG_BYTES_MAX (32u << 20)

/* A channel, shard channel or pattern that has subscribers on some node. */
struct topic {
    struct topic *hash_next; /* next topic with the same hash of its name */
    struct list link;        /* in pubsub_bus.topics[kind] */
    struct list changed; /* in pubsub_bus.changed, until local_count has been sent to the peers */
    struct list subscriptions;
    uint64_t id;
    uint32_t local_count, remote_count; /* subscribers on this node, and on all others */
    uint32_t *count_by_node;            /* subscribers on each other node, indexed by node id */
    uint16_t nodes;
    uint8_t kind;
    struct bytes name;
};

struct subscription {
    struct list topic_link, subscriber_link;
    struct topic *topic;
    struct client *client;
};

/* The subscriptions of one client. */
struct subscriber {
    struct map by_topic; /* topic id -> struct subscription */
    struct list subscriptions[TOPIC_KINDS];
    uint32_t count[TOPIC_KINDS];
};

/* The progress of a search for the topics that match one message (topics_search). Zero it before
 * use. */
struct topic_search {
    /* next entry of pubsub_bus.topics[TOPIC_PATTERN]; NULL before the search begins */
    const struct list *next;
    struct glob glob; /* state of the match against that pattern */
};

/* The pub/sub state that this node keeps for one other node. */
struct pubsub_peer {
    /* Identifies the connection on which the peer was sent all subscriber counts; 0 if none. */
    uint64_t up_since;
    uint64_t acked_round; /* the last of this node's rounds that the peer acknowledged */
    /* The last round received from the peer; 0 while its subscriptions are unknown. */
    uint64_t received_round;
    bool ack_due; /* received_round has not been acknowledged yet */
    bool lagging, tracking;
    /* Invalidations for the peer were dropped, so it must invalidate all keys. */
    bool missed_invalidations;
    struct buf records; /* records to send to the peer at the end of this loop iteration */
};

struct pubsub_bus {
    /* must be the first field: a pointer to it is cast to the whole struct */
    struct audience audience;
    struct map by_name;
    struct list topics[TOPIC_KINDS], changed;
    uint64_t seed, topic_id;
    uint32_t used[TOPIC_KINDS]; /* number of topics that have subscribers on this node */
    /* Whether a client of this node uses CLIENT TRACKING, as last reported to the peers. */
    bool tracking;
    /* A peer may have lost the `tracking` flag, or its invalidations may have been lost. */
    bool tracking_resync;
    /* A peer that has acknowledged this round sends invalidations for all its writes. */
    uint64_t tracking_since_round;
    bool round_due;
    /* Requests that wait until all peers have acknowledged the round in their `cursor` field. */
    struct list awaiting_round;
    struct pubsub_peer peer[NODE_NODES_MAX + 1];
    /* messages for this node's subscribers; the undelivered ones start at queue_at */
    struct buf queue;
    size_t queue_at;
    /* Progress in delivering the message at queue_at, which may take many loop iterations. */
    struct topic_search delivery;
    bool lagging;     /* the queue is long, so publishers should wait */
    uint64_t dropped; /* number of messages dropped because a queue was full */
};

/* ---- topics.c ---- */
/* Returns the topic with this kind (enum topic_kind) and name, or NULL if there is none. */
struct topic *topic_find(const struct pubsub_bus *p, uint8_t kind, struct bytes name);
/* Calls `each` for every topic that matches the channel of the message, and subtracts the work from
 * *steps (see base/glob.h). `each` may subtract its own work too. Returns false if the steps ran
 * out first. Only the search in pubsub_bus.delivery survives the removal of topics, so no other
 * search may be resumed later. */
bool topics_search(const struct pubsub_bus *p, struct topic_search *s,
                   const struct message *message, int64_t *steps,
                   void (*each)(void *ctx, struct topic *t), void *ctx);
/* Records how many subscribers another node has for a topic. Creates or frees the topic as
 * needed. */
void topic_set_remote_count(struct pubsub_bus *p, uint8_t kind, struct bytes name, uint16_t node,
                            uint32_t count);
/* Frees the topic if it has no subscribers on any node and no change left to report. */
void topic_free_if_unused(struct pubsub_bus *p, struct topic *t);
/* Subscribes the client to a topic. Does nothing if it is already subscribed. */
void subscriber_add(struct client *c, uint8_t kind, struct bytes name);
/* Unsubscribes the client from `t`, which may be NULL. The topic stays valid until the end of the
 * event loop iteration. */
void subscriber_remove(struct client *c, const struct topic *t);
/* Returns the client's oldest subscribed topic of this kind, or NULL if it has none. */
struct topic *subscriber_first(const struct client *c, uint8_t kind);
/* Ends all subscriptions of the client. */
void subscriber_free(struct client *c);
static inline uint32_t subscriber_count(const struct client *c, uint8_t kind)
{
    return c->subscriber ? c->subscriber->count[kind] : 0;
}

/* ---- pubsub_bus.c ---- */
void pubsub_init(struct node *n);
/* Frees the pub/sub state. Call it after all clients and their requests have been freed. */
void pubsub_free(struct node *n);
/* Routes and delivers the messages and invalidations of this loop iteration, and sends changed
 * subscriber counts to the peers. Returns true if messages remain for another iteration. */
bool pubsub_end_iteration(struct node *n);
/* Returns true if publishers should wait, because this node or a peer is behind in delivering
 * messages, or because this node has just started and is still connecting to its peers. */
bool pubsub_is_lagging(const struct node *n);
/* Adds a request to the client's queue that completes once every reachable node has acknowledged
 * all subscription changes made so far on this node. The caller writes the reply into the
 * request. */
struct request *pubsub_reply_after_sync(struct client *c, const struct command *cmd);
/* Handles a WIRE_PUBSUB frame from a peer. Returns false if the frame is malformed. */
bool pubsub_on_frame(struct peer *p, struct bytes payload);
/* Forgets the subscriber counts of a peer whose connection was lost. */
void pubsub_peer_lost(struct peer *p);

/* ---- tracking.c ---- */

#define TRACKING_RECENT_WRITES 8192

/* The CLIENT TRACKING options and state of one client. */
struct tracker {
    struct list link; /* in tracking.broadcast if `bcast` is set, otherwise unlinked */
    struct client *client;
    uint64_t redirect; /* id of the client that receives the invalidations instead; 0 if none */
    uint64_t seq;      /* sequence number of the reply to CLIENT TRACKING ON */
    /* Replies with a lower sequence number may come from scripts whose reads are tracked. */
    uint64_t scripts_until;
    bool bcast, optin, optout, noloop;
    bool caching;         /* CLIENT CACHING was sent, and applies to the next command */
    bool redirect_broken; /* the client named by `redirect` has disconnected */
    struct buf prefixes;  /* BCAST prefixes, each preceded by its length */
    struct buf batch;     /* keys for the next invalidation message, as RESP bulk strings */
    uint32_t batched;
    const void *batch_prefix; /* the prefix that the keys in `batch` match */
};

/* The node's table of tracked keys, for client-side caching. */
struct tracking {
    struct map trackers; /* client id -> struct tracker */
    struct list broadcast;
    struct map keys;    /* keys that clients have read, by hash */
    struct list oldest; /* the same keys, oldest first */
    uint64_t keys_max, items, bytes, prefixes;
    bool degraded; /* some node may not be sending its invalidations to this one */
    uint64_t flush_at;
    /* The time of the last write, indexed by key hash. It is needed for scripts, whose reads are
     * known only after they have run. */
    uint64_t written_at[TRACKING_RECENT_WRITES];
};

void tracking_init(struct node *n);
/* Turns tracking on for the client, or changes its options. Takes ownership of
 * options->prefixes. */
void tracking_begin(struct client *c, const struct tracker *options);
void tracking_end(struct client *c);
/* Records the keys that a tracking client's command is about to read. Call it before the command
 * runs. */
void tracking_on_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Records the keys that a tracking client's scripts have read. Call it when the request has its
 * reply. */
void tracking_on_reply(struct request *r);
/* Sends invalidations for written keys to the clients that track them. `keys` has the encoding of
 * node->invalidation.keys. */
void tracking_invalidate(struct node *n, struct bytes keys);
/* Evicts tracked keys above the limits. `complete` is false while this node may be missing the
 * invalidations of another node; clients are then sent a full invalidation once a second. */
void tracking_end_iteration(struct node *n, bool complete);

#endif
