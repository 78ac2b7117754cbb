/* A leader's outbox of change feed events (src/features/feeds/README.md).
 *
 * The events are rows in the slots of their keys (features/feeds/event.h). This module writes them
 * in the same log entry as the changes, and keeps an index of them in memory: one queue per feed,
 * in order of position. After an election, a split or a merge, the index is rebuilt from the rows
 * on a pool thread. relay.c relays the events.
 *
 * A group has an outbox only while this node leads it and its catalog has feeds.
 *
 * INV-FEED-2: once loaded, the queues hold exactly the group's outbox rows, including pending ones.
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_FEEDS_NODE_FEED_OUTBOX_H
#define SYNOD_FEATURES_FEEDS_NODE_FEED_OUTBOX_H

#include "node/core/feature.h"
#include "node/replica/leader_hooks.h"
#include "features/feeds/event.h"
#include "features/feeds/readers.h"

EXTENSION_DECLARE(features, feeds_feature);
#define FEATURE_FEEDS FEATURE_ID(feeds_feature)

/* The feature's state for the node: the outboxes of its leaders, and counters for INFO. */
struct feed_totals {
    struct list outboxes;
    uint64_t recorded, relayed, overflows;
};

struct feed_item { /* one outbox row */
    uint64_t entry;
    int64_t time_ms;
    uint32_t index, bytes;
    uint16_t slot;
    uint8_t kind;      /* enum feed_event_kind */
    uint32_t key_hash; /* of the key's name; 0 if the event has no key */
};

/* A log entry after which all events have a time of at least `ms`. */
struct feed_mark {
    int64_t ms;      /* 0: none */
    int64_t made_ms; /* the entry's time */
    uint64_t entry;
};

/* The state of features/feeds/node/relay.c for one queue. */
struct feed_relay {
    uint64_t sending; /* the feed of the batch that is in flight; 0: none */
    size_t sent;      /* the items in that batch */
    bool sent_mark;
    size_t delivered;      /* the first items, which the stream has and which await deletion */
    struct feed_mark mark; /* the next mark to report */
    int64_t reported_ms;
    uint64_t retry_at;
};

struct feed_queue {
    struct feed_outbox *outbox;
    const struct feed *feed; /* NULL if the queue is unused */
    uint64_t id;             /* of that feed, or 0 */
    struct buf items;        /* an array of struct feed_item */
    uint32_t flushes;        /* the items of the kind FEED_EVENT_FLUSH */
    size_t head;             /* the number of removed items at its start */
    uint64_t bytes;
    int64_t credit_bytes; /* how much writers may add although the relay is behind */
    uint64_t partial;     /* items of kind FEED_EVENT_PARTIAL */
    bool overflowed;      /* no more events are recorded */
    uint64_t progress_at; /* when items were last removed, or the queue was last empty */
    struct feed_relay relay;
};

/* The state of features/feeds/node/driver.c, in group 0. */
struct feed_driver {
    bool sending;
    uint64_t retry_at;
    uint64_t version;  /* of the catalog that is being installed */
    uint32_t slot;     /* the next slot that needs it */
    uint32_t streams;  /* the number of feeds whose streams reflect it */
    uint64_t scanning; /* the feed whose initial data is being scanned, or 0 */
    struct feed_scan scan;
    uint64_t save_at;
};

/* The state of features/feeds/node/reader_stats.c, in group 0. */
struct feed_reader_stats {
    struct feed_reader_counts {
        uint32_t readers, late;
        int64_t lag_ms;                                         /* of the slowest late reader */
        char slowest[FEED_NAME_MAX + FEED_READER_NAME_MAX + 2]; /* its feed and its name */
    } last, next;
    uint64_t begin_at;
    uint32_t asked; /* the number of feeds whose readers have been requested */
    bool is_asking;
    char feed[FEED_NAME_MAX + 1]; /* of that request */
};

struct feed_outbox {
    struct list link; /* in feed_totals.outboxes */
    struct node *node;
    struct group *group; /* NULL once it is closed, and only waits for its references */
    uint32_t references; /* requests and work in flight */

    struct buf catalog_row;
    struct feed_catalog catalog;
    uint64_t catalog_position; /* the log position that must be applied to rely on it */

    struct feed_builder builder;
    struct feed_position next;  /* follows the last row that has joined the batch */
    const char *overflow_cause; /* of the overflow rows that were derived last */
    struct feed_queue queue[FEEDS_MAX];
    struct feed_load *load;   /* NULL once the queues have the earlier rows */
    uint64_t full_disk_bytes; /* the growth of the queues since the node's disk became full */

    struct feed_mark mark; /* the newest */
    int64_t next_mark_ms;  /* a mark that waits for prepared transactions; 0: none */
    uint64_t next_mark_at;
    struct feed_driver driver;
    struct feed_reader_stats reader_stats;
};

static inline struct feed_totals *feed_totals_of(const struct node *n)
{
    return n->feature[FEATURE_FEEDS];
}
/* Returns NULL if the group has no outbox. The feature observes exactly the groups that have one.
 */
static inline struct feed_outbox *feed_outbox_of(const struct group *g)
{
    return g->feature[FEATURE_FEEDS];
}

/* ---- hooks (replica/leader_hooks.h, core/feature.h) ---- */

/* Opens the outbox from the applied state, if the group has feeds. Blocks to read one row. */
bool feed_outbox_open(struct group *g);
void feed_outbox_close(struct group *g);
/* Gives the slots from `at` on a copy of the catalog. Returns true once they have one. */
bool feed_outbox_prepare_split(struct group *g, uint16_t at);
/* Adopts the catalog that an internal command has just written. */
void feed_outbox_note_catalog(struct group *g, const struct command *cmd, const struct cmd_args *a);
void feed_outbox_reshaped(struct group *g);
/* Returns true if the relay has fallen behind. Writers wait only while it makes progress, so that
 * the outage of the stream's group does not spread. */
bool feed_outbox_delays(struct group *g, const struct command *cmd, bool holds_locks);
/* Fills in view.feed and view.leader.commit_ms. */
void feed_outbox_prepare_view(const struct group *g, const struct command *cmd, struct view *v);
/* Adds the rows of an evaluation's events to the view. */
void feed_outbox_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes);
/* Adds those rows to the queues. */
void feed_outbox_written(struct group *g, struct bytes effects);

/* ---- for the relay and the driver ---- */

/* Returns true if the queues are complete. Otherwise retries a load that has failed. */
bool feed_outbox_is_loaded(struct feed_outbox *o);
/* Ends a reference. Returns false if the outbox is closed; it may then have been freed. */
bool feed_outbox_release(struct feed_outbox *o);
void feed_outboxes_free(struct node *n);

static inline size_t feed_queue_count(const struct feed_queue *q)
{
    return q->items.size / sizeof(struct feed_item) - q->head;
}
static inline const struct feed_item *feed_queue_at(const struct feed_queue *q, size_t i)
{
    return (const struct feed_item *)(const void *)q->items.data + q->head + i;
}
static inline struct feed_position feed_item_position(const struct feed_item *item)
{
    return (struct feed_position){item->entry, item->index};
}
/* Removes the first items, once the deletion of their rows has joined the batch. */
void feed_queue_pop(struct feed_queue *q, size_t count);

#endif
