/* Publish/subscribe across the cluster.
 *
 * A subscription exists only on the node that its client is connected to, and ends with the
 * connection. Each node reports to every other node how many subscribers it has for each topic (a
 * channel, shard channel or pattern). A message therefore travels from its sender directly to the
 * nodes that have subscribers for it. docs/internals/pubsub.md explains which node is the sender.
 *
 * A node numbers its reports with a counter called the round. Peers echo the last round that they
 * received, so the node knows when all of them have seen a change.
 *
 *   topics.c             the table of topics and subscriptions
 *   pubsub_bus.c         the exchange between nodes, and delivery to subscribers
 *   message_order.c      the detection of messages that were overtaken
 *   losses.c             the disconnection of subscribers that may have missed a message
 *   pubsub.c             the SUBSCRIBE and PUBSUB commands
 *   tracking.c           client-side caching, whose invalidations use the same bus
 *   tracking_command.c   the CLIENT TRACKING commands
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_NODE_FRONTEND_PUBSUB_BUS_H
#define SYNOD_NODE_FRONTEND_PUBSUB_BUS_H

#include "node/frontend/pubsub/losses.h"
#include "node/router/request.h"
#include "redis/command/message.h"

/* A subscriber is disconnected when its unread output exceeds this many bytes. */
#define SUBSCRIBER_BACKLOG_BYTES_MAX (32u << 20)

/* A channel, shard channel or pattern that has subscribers on some node. */
struct topic {
    struct topic *hash_next; /* next topic with the same hash of its name */
    struct list link;        /* in pubsub_bus.topics[kind] */
    /* in pubsub_bus.changed, until the new subscriber count has been sent to the peers */
    struct list changed;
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
    /* The client's replies are numbered. Its messages follow the reply `begin_seq`, which confirms
     * it. Once it is leaving, they follow no later reply than `last_seq`, and precede `end_seq`. */
    uint64_t begin_seq, last_seq, end_seq;
    uint32_t user_id; /* the user that has subscribed, which AUTH does not change */
    bool leaving, has_had_message;
};

/* The subscriptions of one client. */
struct subscriber {
    struct map by_topic; /* topic id -> struct subscription, which may be leaving */
    struct list subscriptions[TOPIC_KINDS];
    uint32_t count[TOPIC_KINDS];
    /* Ended subscriptions that still receive the messages which were published before. */
    struct list leaving;
    /* The numbers of three replies: to the latest subscription command, to the one before it, and
     * the one that the latest message follows. */
    uint64_t command_seq, previous_seq, message_seq;
};

/* The progress of a resumable search for the subscribed channels and patterns that match one
 * published message. Zero it before use. */
struct topic_search {
    /* the next subscribed pattern to match against the message; NULL before the search begins */
    const struct list *next;
    struct glob glob; /* state of the match against that pattern */
    int64_t steps;    /* that match's steps so far */
    int64_t excess;   /* the steps beyond glob_free_steps of the earlier patterns */
};

/* Delays the acknowledgement of a peer's round in which subscribers have left, until this node has
 * sent the messages for which it had counted them. The peer's messages and invalidations are still
 * confirmed at once, because the awaited writes may depend on that. */
struct ack_delay {
    bool needed;    /* subscribers have left since the current delay began */
    uint64_t since; /* when the current delay began; 0: there is none */
    uint64_t round; /* the round that is acknowledged when it ends */
};

/* The pub/sub state that this node keeps for one other node. */
struct pubsub_peer {
    /* The start time of the connection on which the peer was sent all of this node's subscriber
     * counts, used to detect a reconnect; 0 if they have not been sent. */
    uint64_t up_since;
    /* sequence number of this node's last pub/sub report that the peer acknowledged */
    uint64_t acked_round;
    uint64_t synced_round; /* the same, once the peer's struct ack_delay has ended */
    /* The sequence number of the last report of subscription changes received from the peer; 0
     * while the peer's subscriptions are unknown. */
    uint64_t received_round;
    uint64_t echoed_round; /* the peer's round that this node acknowledges */
    struct ack_delay delay;
    bool ack_due; /* the peer must be sent both rounds in this loop iteration */
    bool lagging, tracking;
    /* True if client-side caching invalidations for the peer were dropped, so the peer must make
     * its tracking clients discard all cached keys. */
    bool missed_invalidations;
    /* encoded pub/sub updates to send to the peer at the end of this event loop iteration */
    struct buf records;
    struct buf messages; /* the peer's share of the messages that pubsub_publish is routing */
};

struct pubsub_bus {
    /* This member must come first, because code that receives a pointer to it casts that pointer to
     * the enclosing struct pubsub_bus. */
    struct audience audience;
    struct map by_name;
    struct list topics[TOPIC_KINDS], changed;
    uint64_t seed, topic_id;
    uint32_t used[TOPIC_KINDS]; /* number of topics that have subscribers on this node */
    /* The estimated memory of this node's subscriptions, and of the topics of other nodes. */
    uint64_t subscription_bytes;
    struct map bytes_by_user; /* user id -> uint64_t, the user's part of subscription_bytes */
    /* Whether a client of this node uses CLIENT TRACKING, as last reported to the peers. */
    bool tracking;
    /* True if this node must announce again that it has CLIENT TRACKING clients, because a peer may
     * have missed that announcement, or invalidations from a peer may have been lost. */
    bool tracking_resync;
    /* The sequence number of the report in which this node announced that it has CLIENT TRACKING
     * clients. A peer that has acknowledged that report sends this node a cache invalidation for
     * every key that it writes. */
    uint64_t tracking_since_round;
    bool round_due;
    bool peers_due; /* some peer has records to be sent, or is owed an acknowledgement */
    /* Client requests, such as SUBSCRIBE, whose replies wait until all peers have acknowledged this
     * node's subscription changes. Each request's `cursor` field holds the sequence number of the
     * report that must be acknowledged. */
    struct list awaiting_round;
    /* UNSUBSCRIBE requests whose round is acknowledged. Each waits until `delivered_bytes` has
     * reached its `cursor`. */
    struct list awaiting_delivery;
    struct pubsub_peer peer[NODE_POSITIONS + 1]; /* by position; 0 collects this node's messages */
    /* Published messages for this node's subscribers. The undelivered ones start at byte offset
     * `queue_at`. */
    struct buf queue;
    size_t queue_at;
    uint64_t delivered_bytes;    /* bytes that have ever left the queue */
    int64_t route_steps;         /* matching steps left for routing in this loop iteration */
    struct message_order *order; /* message_order.c; NULL until it is needed */
    /* The progress of matching the oldest undelivered message against the subscribed channels and
     * patterns, which may take many event loop iterations. */
    struct topic_search delivery;
    struct losses losses;
    bool lagging;     /* the queue is long, so publishers should wait */
    uint64_t dropped; /* number of messages dropped because they were late or a queue was full */
};

/* ---- topics.c ---- */
/* Returns the subscribed channel, shard channel or pattern with this kind (enum topic_kind) and
 * name, or NULL if there is none. */
struct topic *topic_find(const struct pubsub_bus *p, uint8_t kind, struct bytes name);
/* Calls `each` for every subscribed channel or pattern that matches the channel of a published
 * message. *steps is a budget of CPU work (see base/glob.h), which the search reduces; `each` may
 * reduce it too. Returns false if the budget ran out before the search ended. Only the search in
 * pubsub_bus.delivery may be resumed later, because any other is invalidated when a pattern is
 * removed. That search skips patterns without a subscriber on this node, and disconnects the
 * subscribers of costly ones once the message has taken too many steps. */
bool topics_search(const struct pubsub_bus *p, struct topic_search *s,
                   const struct message *message, int64_t *steps,
                   void (*each)(void *ctx, struct topic *t), void *ctx);
/* Records how many subscribers another node has for a channel or pattern. Creates or frees the
 * entry for that channel or pattern as needed. */
void topic_set_remote_count(struct pubsub_bus *p, uint8_t kind, struct bytes name, uint16_t node,
                            uint32_t count);
/* Frees the entry of a channel or pattern if it has no subscribers on any node, and no change of
 * its subscriber count remains to be sent to the peers. */
void topic_free_if_unused(struct pubsub_bus *p, struct topic *t);
/* Returns the bytes that subscriber_add would add to pubsub_bus.subscription_bytes. */
uint64_t subscriber_bytes_needed(const struct client *c, uint8_t kind, struct bytes name);
/* Returns the estimated memory of the subscriptions that a user has on this node. */
uint64_t subscriptions_bytes_of_user(const struct pubsub_bus *p, uint32_t user_id);
/* Subscribes the client to a channel, shard channel or pattern. Does nothing if it is already
 * subscribed. `seq` is the number of the reply that confirms the command. */
void subscriber_add(struct client *c, uint8_t kind, struct bytes name, uint64_t seq);
/* Unsubscribes the client from the channel or pattern `t`, which may be NULL. The client is no
 * longer counted, but receives the messages that reach this node until subscriber_finish_leaving.
 */
void subscriber_remove(struct client *c, const struct topic *t, uint64_t seq);
/* Returns true if a subscription that was ended by the command of reply `seq`, or by an earlier
 * one, is still leaving. */
bool subscriber_is_leaving(const struct client *c, uint64_t seq);
void subscriber_finish_leaving(struct client *c, uint64_t seq);
/* Sends an encoded message between the confirmations that begin and end the subscription. Closes
 * the client instead if it has too much unread output. */
struct push;
void subscription_push(struct subscription *s, struct push *push);
/* Returns false while the subscription has had no message, and its confirmation waits for peers. */
bool subscription_has_begun(const struct subscription *s);
/* Returns one of the client's subscriptions, and a leaving one only if there is no other. The
 * client must have a `subscriber`. */
struct subscription *subscriber_any(const struct client *c);
/* Returns the client's oldest subscription of the given kind (channel, shard channel or pattern),
 * or NULL if it has none. */
struct topic *subscriber_first(const struct client *c, uint8_t kind);
/* Ends all subscriptions of the client. */
void subscriber_free(struct client *c);
static inline uint32_t subscriber_count(const struct client *c, uint8_t kind)
{
    return c->subscriber ? c->subscriber->count[kind] : 0;
}

/* Returns true if the client has a subscription that it has not ended. */
static inline bool subscriber_is_active(const struct client *c)
{
    return subscriber_count(c, TOPIC_CHANNEL) || subscriber_count(c, TOPIC_SHARD) ||
           subscriber_count(c, TOPIC_PATTERN);
}
/* Returns true for SUBSCRIBE, UNSUBSCRIBE and their pattern and shard variants. */
static inline bool pubsub_changes_subscriptions(const struct command *cmd)
{
    return cmd->flags & CMD_SUBSCRIBED_OK && cmd->flags & CMD_FENCE;
}

/* ---- message_order.c ---- */
/* Returns false if messages about a later write to one of the stamps' keys have been admitted.
 * Otherwise records the stamps (struct message_stamp), which may be empty. `has_slots` is
 * true from MESSAGE_STAMP_SLOTS_VERSION on. */
bool message_order_admit(struct pubsub_bus *bus, struct bytes stamps, bool has_slots);

/* ---- pubsub_bus.c ---- */
/* Begins a record for a connected peer, and returns the buffer for its fields. Records are sent at
 * the end of the loop iteration, or by pubsub_records_send. */
struct buf *pubsub_record_begin(struct peer *p, uint8_t type);
void pubsub_records_send(struct peer *p);
/* Sends encoded messages to the nodes that have subscribers for them, and adds these nodes to the
 * receipt. `stamps` describes the write that caused the messages, and may be empty. Returns the
 * number of subscribers, or -1 if the patterns were too costly to match at once. */
int64_t pubsub_publish(struct node *n, struct bytes messages, struct bytes stamps,
                       struct message_receipt *receipt);
/* Returns true if each node of the receipt has queued the messages for its subscribers, is
 * unreachable, or has not answered for a second. Otherwise schedules a loop iteration. */
bool pubsub_is_confirmed(struct node *n, struct message_receipt *receipt);
void pubsub_init(struct node *n);
/* Frees the pub/sub state. Call it after all clients and their requests have been freed. */
void pubsub_free(struct node *n);
/* Routes and delivers the pub/sub messages and client-side caching invalidations of this event loop
 * iteration, and sends changed subscriber counts to the peers. Returns true if messages remain for
 * another iteration. */
bool pubsub_end_iteration(struct node *n);
/* Returns true if publishers should wait, because this node or a peer is behind in delivering
 * messages, or because this node has just started and is still connecting to its peers. */
bool pubsub_is_lagging(const struct node *n);
/* Delays the reply to a command such as SUBSCRIBE until every reachable node has acknowledged all
 * subscription changes made so far on this node. Returns a request in the client's queue, into
 * which the caller writes the reply. */
struct request *pubsub_reply_after_sync(struct client *c, const struct command *cmd);
/* Does the same for an existing request, which the caller has claimed (request_claim_parent). */
void pubsub_finish_after_sync(struct request *r);
/* Makes the other nodes abort their scripts, for SCRIPT KILL. `r` is NULL, or has just been
 * returned by pubsub_reply_after_sync; its reply is replaced by OK if another node aborts a script.
 */
void pubsub_kill_scripts(struct node *n, const struct request *r);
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
    uint16_t redirect_node; /* the node of that client; 0 if it is this node */
    uint64_t seq;           /* sequence number of the reply to CLIENT TRACKING ON */
    /* The sequence number that follows the client's latest script under CLIENT TRACKING. Only
     * replies with a lower number are checked for keys that a script has read. */
    uint64_t scripts_until;
    uint64_t reads_until; /* the same for its latest command whose reply it may cache */
    /* Invalidations that wait for a reply: the sequence number after that reply -> struct buf. */
    struct map held;
    size_t held_bytes;
    bool bcast, optin, optout, noloop;
    bool caching;         /* CLIENT CACHING was sent, and applies to the next command */
    bool redirect_broken; /* the last invalidation did not reach `redirect` */
    bool redirect_gone;   /* `redirect_node` has reported that the client has disconnected */
    struct buf prefixes;  /* BCAST prefixes, each preceded by its length */
    struct bytes *sorted; /* the same in byte order; set by tracking_begin */
    uint32_t prefix_count;
    /* keys for the client's next cache invalidation message, as RESP bulk strings */
    struct buf batch;
    uint32_t batched;
    const void *batch_prefix; /* the prefix that the keys in `batch` match */
};

/* The node's table of tracked keys, for client-side caching. */
struct tracking {
    struct map trackers; /* client id -> struct tracker */
    struct list broadcast;
    struct map keys;    /* keys that clients have read, by hash */
    struct list oldest; /* the same keys, oldest first */
    uint64_t items, bytes, prefixes;
    bool degraded; /* some node may not be sending its invalidations to this one */
    uint64_t flush_at;
    uint64_t lossy_until; /* treated as degraded, because a redirected invalidation was dropped */
    /* The time of the last write to each key, indexed by key hash. The keys that a script read are
     * known only after it has run, so this table detects those that were overwritten meanwhile and
     * need a cache invalidation. */
    uint64_t written_at[TRACKING_RECENT_WRITES];
};

void tracking_init(struct node *n);
/* Turns CLIENT TRACKING on for the client, or changes its tracking options. Takes ownership of
 * options->prefixes. options->seq is ignored if tracking is already on. */
void tracking_begin(struct client *c, const struct tracker *options);
void tracking_end(struct client *c);
/* Sends a client an invalidation of `count` keys, which are encoded as RESP bulk strings, or of all
 * keys if `count` is 0. `redirected` is true if another connection has read the keys. */
void tracking_push(struct client *to, bool redirected, uint32_t count, struct bytes keys);
/* Notifies a tracking client that an invalidation has not reached its REDIRECT target. */
void tracking_report_broken(struct tracker *t);
/* For a client with CLIENT TRACKING on: records the keys that its command is about to read, so that
 * later writes to them send it invalidations. Call it before the command runs. */
void tracking_on_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* For a client with CLIENT TRACKING on: records the keys that its scripts have read, so that later
 * writes to them send it invalidations. Call it when the request has its reply. */
void tracking_on_reply(struct request *r);
/* For a client with CLIENT TRACKING on: sends the invalidations that have waited for the reply that
 * has just left its queue. */
void tracking_on_reply_sent(struct client *c);
/* Sends cache invalidation messages for written keys to the CLIENT TRACKING clients that have read
 * them or follow their prefix. `keys` is a list in the encoding of node->invalidation.keys. */
void tracking_invalidate(struct node *n, struct bytes keys);
/* Evicts keys from the CLIENT TRACKING table while it exceeds its size limits. `complete` is false
 * while this node may be missing invalidations from another node; tracking clients are then
 * instructed once a second to discard their whole cache. */
void tracking_end_iteration(struct node *n, bool complete);

#endif
