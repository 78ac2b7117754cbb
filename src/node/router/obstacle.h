/* Decides whether a command may be evaluated in a group on this node now. The fast path for local
 * clients (dispatch_routed) and every attempt at a request (request_evaluate) use this one check.
 * It is inline because it runs for every GET and SET. Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_OBSTACLE_H
#define SYNOD_NODE_ROUTER_OBSTACLE_H

#include "node/core/memory_budget.h"
#include "node/core/time_slice.h"
#include "node/replica/replica.h"
#include "node/replica/leader_hooks.h"
#include "redis/internal/participant.h"
#include "node/replica/disk_space.h"
#include "redis/command/full_disk.h"

/* The reasons why this node cannot execute a command right now, in the order in which they are
 * checked. */
enum obstacle {
    OBSTACLE_NONE,
    OBSTACLE_TIME_SLICE,  /* this loop iteration has no time left for the command */
    OBSTACLE_NOT_SERVING, /* this node does not lead the group, or accepts no new commands in it */
    OBSTACLE_DISK_FULL,   /* the command needs disk space, and must be rejected */
    OBSTACLE_MEMORY,      /* the memory budget is used up, and the command must be rejected */
    OBSTACLE_SLOT_MOVED,  /* the group does not have all of the command's slots */
    OBSTACLE_LOG_FULL,    /* the group or the database has no capacity for a write now */
    OBSTACLE_HANDOFF,     /* blocked clients that were woken must be served first */
    OBSTACLE_LOCKED,      /* a transaction has locked the command's keys */
};

struct obstacle_query {
    const struct command *command;
    const struct cmd_args *args;
    int32_t slot;     /* the command's first slot; negative: it is not routed by slot */
    uint16_t slot_hi; /* it covers the slots [slot, slot_hi); 0: only `slot` */
    uint8_t db;
    uint64_t more_dbs;         /* as in struct request */
    bool time_sliced;          /* it must wait if the time slice is used up */
    bool budgeted;             /* it must be checked against the memory budget */
    bool holds_locks;          /* it has already locked its keys */
    bool is_woken;             /* as in struct caller */
    uint64_t arrived_at;       /* when it reached this node */
    uint64_t writer;           /* replica_writer_id of its client */
    uint64_t *delayed_until;   /* see handoff_delays */
    struct lock_claim **claim; /* its place in the lock queue; NULL: it will not wait there */
};

/* A command for a range of slots runs on the whole group. A read therefore needs exactly the
 * group's range, or it would count the keys of a merged neighbour a second time. */
static inline bool obstacle_range_fits(const struct group *g, const struct obstacle_query *q)
{
    if (q->command->flags & CMD_WRITE) return group_has_slot(g, q->slot_hi - 1);
    return q->slot == g->shard->slot_lo && q->slot_hi == g->shard->slot_hi;
}

/* Returns the databases whose back-pressure applies to the command. The steps of a transaction and
 * commands that hold locks never wait here, because their locks may be what prevents relief. */
static inline uint64_t obstacle_growing_dbs(const struct group *g, const struct obstacle_query *q)
{
    if (q->holds_locks || shard_is_following(g->shard)) return 0;
    return q->more_dbs | (uint64_t)command_may_grow_database(q->command) << q->db;
}

/* Returns true if the command must leave the last space of a full disk to flushes. A script may
 * only read, so it runs while the log accepts anything at all. */
static inline bool obstacle_counts_as_delete(const struct group *g, const struct command *cmd,
                                             const struct cmd_args *a)
{
    if (full_disk_checks_effects(cmd, a)) return group_disk_space(g) == WAL_SPACE_NONE;
    return replica_changes_keys(cmd) && cmd->fanout == CMD_FANOUT_NONE && !txn_is_flush(cmd, a);
}

/* Returns the first reason why this node cannot execute the command in group `g` now, or
 * OBSTACLE_NONE. The last check, for locked keys, has side effects: it may queue the command for
 * those locks, or abort younger transactions that hold them (txn_may_run). */
static inline enum obstacle obstacle_find(struct group *g, struct obstacle_query q)
{
    struct node *n = g->node;
    const struct command *cmd = q.command;
    if (q.time_sliced && !slice_admits(n, cmd)) return OBSTACLE_TIME_SLICE;
    if (!group_accepts_commands(g) && !txn_allowed_when_sealed(g, cmd)) return OBSTACLE_NOT_SERVING;
    if (replica_rejects_disk_full(g, cmd, q.args)) return OBSTACLE_DISK_FULL;
    if (q.budgeted && !budget_available(n)) return OBSTACLE_MEMORY;
    if (!group_has_slot(g, q.slot) || (q.slot_hi && !obstacle_range_fits(g, &q)))
        return OBSTACLE_SLOT_MOVED;
    if (group_delays_deletes(g) && obstacle_counts_as_delete(g, cmd, q.args))
        return group_rejects_deletes(g) ? OBSTACLE_DISK_FULL : OBSTACLE_LOG_FULL;
    if (cmd->flags & CMD_WRITE && !group_can_write(g)) return OBSTACLE_LOG_FULL;
    if (n->replicas.db_limits.delayed_dbs &&
        n->replicas.db_limits.delayed_dbs & obstacle_growing_dbs(g, &q))
        return OBSTACLE_LOG_FULL;
    if (leader_hooks_any(g) && leader_hooks_delay(g, cmd, q.holds_locks)) return OBSTACLE_LOG_FULL;
    if (g->leadership.handoffs.count && !q.holds_locks &&
        handoff_delays(g, cmd, q.args, q.db, q.writer, q.is_woken, q.delayed_until))
        return OBSTACLE_HANDOFF;
    if (!q.holds_locks && !txn_may_run(g, cmd, q.args, q.db, q.arrived_at, q.claim))
        return OBSTACLE_LOCKED;
    return OBSTACLE_NONE;
}

#endif
