/* The read index, by which a follower serves linearizable reads (docs/internals/read-index.md;
 * Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4).
 *
 * A follower sends SYNOD READ-INDEX to its leader. The answer describes the group at one instant. A
 * read that arrived before the request was sent may be evaluated on the follower, if the result is
 * one that was valid at that instant or later. This module has the leader's answer and the checks
 * of a replica's state. frontend/read_rounds.h sends the requests and holds the clients.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_READ_INDEX_H
#define SYNOD_NODE_REPLICA_READ_INDEX_H

#include "node/replica/replica.h"

#define READ_INDEX_FILTER_BITS 4096
#define READ_INDEX_ARGS        3 /* after the command's name */

struct read_index {
    uint64_t applied;  /* the leader's applied position */
    uint64_t position; /* the follower must have applied this; at least `applied` */
    int64_t time_ms;   /* the group's time */
    bool has_locks;
    /* A Bloom filter of the keys that committing transactions write. */
    uint8_t locked[READ_INDEX_FILTER_BITS / 8];
};

/* The reads that a follower has served and not yet reported to its leader, which needs them for
 * eviction, load reports and hot keys. The buffers are bounded. */
struct read_usage {
    uint64_t reads;
    struct buf samples; /* for sample_remote_keys */
    struct buf touches; /* a log of uses (shard/access_table.h) */
};

/* ---- the leader ---- */

/* Evaluates SYNOD READ-INDEX for node `from`. Returns the position for the reply's barrier. */
uint64_t read_index_answer(struct group *g, uint16_t from, const struct cmd_args *a,
                           struct reply *out);
/* Call when the answer is sent to `node`. Tells its replica which entries are chosen. */
void read_index_send_commit(struct group *g, uint16_t node);
/* Makes all later indexes include the pending writes up to `position`, because an operation that
 * must follow those writes may now finish before they are chosen. */
static inline void read_index_expose(struct group *g, uint64_t position)
{
    if (g->leadership.exposed < position) g->leadership.exposed = position;
}

/* ---- the follower ---- */

/* Fills in the arguments of a request. They point into `head` and `usage`. */
void read_index_put_request(const struct read_usage *usage, struct buf *head,
                            struct bytes arg[READ_INDEX_ARGS]);
/* Returns false if the leader's answer allows no reads, or is malformed. */
bool read_index_get(struct bytes answer, struct read_index *out);
/* Returns true if this node has a healthy replica with data that follows a reachable leader. */
bool read_index_has_follower(const struct group *g);
/* Returns true if a follower can evaluate the command, which must have a valid arity. */
static inline bool read_index_covers(const struct command *cmd)
{
    return replica_is_offloadable_read(cmd) && cmd->first && !cmd->parent && !cmd->blocks_on;
}
/* Returns true if the local follower may try the command now. */
bool read_index_admits(struct group *g, const struct read_index *index, const struct command *cmd,
                       const struct cmd_args *a, uint8_t db);
/* After an evaluation, returns true if it may have read a write that the leader had not applied at
 * the instant of the index. */
static inline bool read_index_is_exceeded(const struct group *g, const struct read_index *index)
{
    return g->shard->depends_on > index->applied;
}

/* ---- reads over groups ---- */

/* Returns true if this node's replica, which may be the leader, can be part of a cut. */
bool read_index_can_cut(const struct group *g);
/* Returns true if the replica has applied no SNAP entry, installed no snapshot and kept its slots
 * since `position`. */
static inline bool read_index_is_current(const struct group *g, uint64_t position)
{
    return position >= g->follower.index_min && position >= g->installed;
}
/* Returns true if no transaction that writes the key may have taken effect by the instant of the
 * index without being in the replica's data. */
bool read_index_admits_key(struct group *g, const struct read_index *index, uint8_t db,
                           struct bytes key);

#endif
