/* The one beginning and the one end of a command's evaluation, wherever it runs.
 *
 * Each way of running a command opens a view over its source of rows, and calls evaluation_begin.
 * It then adds only what is its own: its check of locks, and its limits on work and on the reply. A
 * command may run several times, for example after a cache miss. evaluation_end is called once, for
 * the run whose reply is sent. tests/node/test_ways.c checks that all ways have the same effects,
 * and lists the intended differences.
 *
 * Threading: event loop only. The view may move to another thread between the two calls. */
#ifndef SYNOD_NODE_REPLICA_SITE_H
#define SYNOD_NODE_REPLICA_SITE_H

#include "node/replica/replica.h"

enum site {
    SITE_LEADER,        /* on the event loop, over all pending writes */
    SITE_LEADER_THREAD, /* over a pinned state (router/offload.c) */
    SITE_FOLLOWER,      /* a READONLY read, which may be stale */
    SITE_READ_INDEX,    /* a linearizable read at a follower (read_index.h) */
    /* In a transaction, over rows from the leaders: alone, in a batch, on a fiber or after BEGIN.
     */
    SITE_COORDINATOR,
    SITE_COORDINATOR_THREAD,
};

/* Prepares an open view for one run of a command of `who`. The caller has set v->follow.epoch and
 * v->delayed_dbs. Only SITE_LEADER and SITE_FOLLOWER record the uses of keys in this node's table;
 * the other sites log them in v->uses. */
void evaluation_begin(struct node *n, const struct caller *who, enum site where, struct view *v);

/* Returns a reference that keeps v->user valid while a run is paused or on another thread. Drop it
 * with users_release. */
static inline struct users *evaluation_retain_users(struct node *n)
{
    n->access.users->refcount++;
    return n->access.users;
}

/* A command whose reply is about to be sent. */
struct evaluated {
    enum site where;
    const struct command *command;
    const struct cmd_args *args;
    uint8_t db;
    struct group *group;       /* NULL at a coordinator */
    struct read_usage *usage;  /* for SITE_READ_INDEX: the follower's next report to its leader */
    struct view_counts counts; /* zero if the view was refused */
    struct bytes uses;         /* empty at a coordinator, which sends them with its commit */
    uint64_t cpu_ns;
    size_t reply_bytes;
    bool sampled; /* it is the one command in SAMPLE_EVERY whose keys count as hot */
};

/* Accounts for a command: hits, misses, expired keys, uses of keys, hot keys and load. */
void evaluation_end(struct node *n, const struct evaluated *e);

/* Records a log of uses (shard/access_table.h) of keys that this node leads. */
void replica_apply_uses(struct node *n, struct bytes uses);

#endif
