/* Publish and subscribe. A subscription lives at its client's node, and ends with it; no group and
 * no leader has a part in it. Every node tells every other how many of its clients listen to each
 * topic, so a notice goes from its publisher's node straight to the nodes that have somebody for
 * it, and only to these.
 *
 *   topics.c   who listens to what
 *   pubsub_bus.c     between nodes, and to the subscribers
 *   pubsub.c   the commands
 *   tracking.c    clients that cache, who hear of keys the same way; tracking_command.c */
#ifndef SYNOD_NODE_FRONTEND_PUBSUB_BUS_H
#define SYNOD_NODE_FRONTEND_PUBSUB_BUS_H

#include "node/router/request.h"
#include "redis/command/message.h"

#define SUBSCRIBER_BACKLOG_BYTES_MAX                                                               \
    (32u << 20) /* bytes that wait for a subscriber: then it is cut off */

struct topic {
    struct topic *hash_next; /* the next one with this hash */
    struct list link;        /* post->topics[kind] */
    struct list changed;     /* post->changed, until peers are told of `here` */
    struct list subscriptions;
    uint64_t id;
    uint32_t local_count, remote_count; /* subscribers */
    uint32_t *count_by_node;            /* [node], of those elsewhere */
    uint16_t nodes;
    uint8_t kind;
    struct bytes name;
};

struct subscription {
    struct list topic_link, subscriber_link;
    struct topic *topic;
    struct client *client;
};

struct subscriber {
    struct map by_topic; /* its id -> the subscription */
    struct list subscriptions[TOPIC_KINDS];
    uint32_t count[TOPIC_KINDS];
};

/* The position of a search for the topics of one notice (topics_search). Zero it before use. */
struct topic_search {
    const struct list *next; /* in post->topics[TOPIC_PATTERN]; NULL: the search has not begun */
    struct glob glob;        /* of that pattern */
};

struct pubsub_peer {
    uint64_t up_since;       /* of the connection on which it was told all; 0: none */
    uint64_t acked_round;    /* the last round of mine, as it says */
    uint64_t received_round; /* the last one of its own; 0: what it listens to is not known */
    bool ack_due;            /* a word on that */
    bool lagging, tracking;
    bool missed_invalidations; /* keys that were written here */
    struct buf records;        /* for it, in this turn */
};

struct pubsub_bus {
    struct audience audience; /* first: it is taken for the whole */
    struct map by_name;
    struct list topics[TOPIC_KINDS], changed;
    uint64_t seed, topic_id;
    uint32_t used[TOPIC_KINDS];    /* topics that have subscribers here */
    bool tracking;                 /* some client here caches, as the others were told */
    bool tracking_resync;          /* some node may have forgotten that, or what it told is lost */
    uint64_t tracking_since_round; /* who knows this round tells of all that it writes */
    bool round_due;
    struct list awaiting_round; /* requests that wait until all know a round (their `place`) */
    struct pubsub_peer peer[NODE_NODES_MAX + 1];
    struct buf queue; /* notices for subscribers here, from queue_at on */
    size_t queue_at;
    struct topic_search delivery; /* of the notice at queue_at; may span many turns */
    bool lagging;                 /* much waits in it */
    uint64_t dropped;             /* notices, for want of room */
};

/* ---- topics.c ---- */
struct topic *topic_find(const struct pubsub_bus *p, uint8_t kind,
                         struct bytes name); /* NULL: none */
/* Visits the topics that a notice on this channel is for, and subtracts the work from *steps (see
 * base/glob.h); `each` may subtract its own. Returns false if the steps ran out first. Only
 * post->delivery survives the removal of topics, so no other search may be continued later. */
bool topics_search(const struct pubsub_bus *p, struct topic_search *s,
                   const struct message *message, int64_t *steps,
                   void (*each)(void *ctx, struct topic *t), void *ctx);
void topic_set_remote_count(struct pubsub_bus *p, uint8_t kind, struct bytes name, uint16_t node,
                            uint32_t count);
void topic_free_if_unused(struct pubsub_bus *p, struct topic *t); /* it goes, if nobody needs it */
void subscriber_add(struct client *c, uint8_t kind, struct bytes name);
/* The topic stays until the end of the turn. */
void subscriber_remove(struct client *c, const struct topic *t);
struct topic *subscriber_first(const struct client *c, uint8_t kind); /* NULL: it has none */
void subscriber_free(struct client *c);
static inline uint32_t subscriber_count(const struct client *c, uint8_t kind)
{
    return c->subscriber ? c->subscriber->count[kind] : 0;
}

/* ---- pubsub_bus.c ---- */
void pubsub_init(struct node *n);
void pubsub_free(struct node *n);             /* after the clients and their requests */
bool pubsub_end_iteration(struct node *n);    /* true: there is more, for another turn */
bool pubsub_is_lagging(const struct node *n); /* publishers should wait */
/* An answer that leaves once every node that is heard knows what has changed here so far. The
 * caller writes the reply. */
struct request *pubsub_reply_after_sync(struct client *c, const struct command *cmd);
bool pubsub_on_frame(struct peer *p, struct bytes payload); /* false: malformed */
void pubsub_peer_lost(struct peer *p);

/* ---- tracking.c ---- */

#define TRACKING_RECENT_WRITES 8192

struct tracker {
    struct list link; /* tracking->broadcast, or alone */
    struct client *client;
    uint64_t redirect;      /* the id of who is told in its place; 0: none */
    uint64_t seq;           /* of the answer to its CLIENT TRACKING */
    uint64_t scripts_until; /* answers before this one may be of scripts that it caches */
    bool bcast, optin, optout, noloop;
    bool caching;         /* CLIENT CACHING was said for its next command */
    bool redirect_broken; /* that other client has gone */
    struct buf prefixes;  /* blobs */
    struct buf batch;     /* keys for its next message, as bulk strings */
    uint32_t batched;
    const void *batch_prefix; /* which prefix */
};

struct tracking {
    struct map trackers; /* by their clients' ids */
    struct list broadcast;
    struct map keys;    /* that were read, by their hash, */
    struct list oldest; /* ... and age */
    uint64_t keys_max, items, bytes, prefixes;
    bool degraded; /* not all nodes tell this one what they write */
    uint64_t flush_at;
    uint64_t written_at[TRACKING_RECENT_WRITES]; /* by a key's hash: for what is known to be read
                                          only afterwards */
};

void tracking_init(struct node *n);
void tracking_begin(struct client *c, const struct tracker *options); /* takes its prefixes */
void tracking_end(struct client *c);
/* Of one that tracks, before its command is carried out. */
void tracking_on_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
void tracking_on_reply(
    struct request *r); /* ... and when it has its reply: what its scripts have read */
void tracking_invalidate(struct node *n, struct bytes keys); /* as node->stale has them */
void tracking_end_iteration(struct node *n, bool complete);

#endif
