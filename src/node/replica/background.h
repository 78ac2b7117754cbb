/* The work that a leader does on its own behalf, without a command: every such write goes through
 * replica_write, and every read on a pool thread through replica_read. Expiry, eviction and change
 * feeds are examples.
 *
 * Threading: event loop only, except for the `run` function of a read. */
#ifndef SYNOD_NODE_REPLICA_BACKGROUND_H
#define SYNOD_NODE_REPLICA_BACKGROUND_H

#include "node/replica/group.h"

/* ---- writes ---- */

struct leader_write {
    /* Reads and writes through the view, like a command. It must leave locked keys alone. */
    void (*run)(void *ctx, struct view *v);
    void *ctx;
    /* The operation that changes keys, such as "evicted". NULL if the write changes no key. */
    const char *op;
    uint8_t db;
    bool block; /* wait for the disk instead of returning SHARD_MISS */
    /* The write is a step of a request or of a split or merge, which has its own conditions. It
     * does not wait for replica_may_write. */
    bool admitted;
    bool on_sealed; /* it may run in a sealed group; requires `admitted` */
};

/* Returns true if this node leads the group and its log has capacity for background work. A change
 * of keys also waits during follow mode, while deletions are stalled, and while a feature delays
 * it. */
bool replica_may_write(struct group *g, bool changes_keys);

/* Evaluates a write on node->view. Its effects join the next log entry, and reach the same
 * observers as those of a command. It is never refused for the size of derived data.
 *
 * Nothing has changed unless the result is SHARD_DONE. SHARD_REFUSED with VIEW_RETRY_LATER in
 * node->view.refused means that the group cannot write now. SHARD_FAILED has started a rebuild.
 * If the view wrote and `barrier` is not NULL, it receives the conditions for a reply that depends
 * on the write. */
enum shard_result replica_write(struct group *g, const struct leader_write *w,
                                struct reply_barrier *barrier);
/* The end of replica_write, for the expiry sweep, which runs its own evaluations on node->view.
 * Call it after each one that has joined the batch. */
struct reply_barrier replica_end_write(struct group *g, bool changes_keys);

/* ---- reads ---- */

enum read_result {
    READ_DONE,
    READ_FAILED, /* the storage engine failed; the replica's rebuild has started */
    /* The leader term has ended, the group's slots have changed, or the node is being freed. The
     * group may have no replica any more, and the callback must not start any I/O. */
    READ_STALE,
};

/* Pins the applied state of a group that this node leads, and calls `run` on a pool thread. `run`
 * returns false if the storage engine failed. Calls `done` exactly once, later, on the event loop.
 * `ctx` must stay valid until then. The caller bounds the number of its reads. */
void replica_read(struct group *g, bool (*run)(void *ctx, const struct layers_pin *pin),
                  void (*done)(void *ctx, enum read_result result), void *ctx);
/* Makes the group's running reads end with READ_STALE. */
void replica_reads_invalidate(const struct group *g);
/* Ends all reads with READ_STALE. Call it after the pool has stopped. */
void replica_reads_free(struct node *n);

#endif
