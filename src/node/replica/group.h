/* The state of one group on this node (struct group), including the local replica if there is one.
 * A node has a struct group for every group of the cluster.
 *
 * A "term" here is one period in which this node leads the group. Unlike a Raft term, its number is
 * local to the node. Fields that end in _at or _since hold monotonic ns unless noted. Threading:
 * event loop only. */
#ifndef SYNOD_NODE_REPLICA_GROUP_H
#define SYNOD_NODE_REPLICA_GROUP_H

#include "node/core/core.h"
#include "node/replica/expire.h"
#include "node/replica/group_state.h"
#include "paxos/msg.h"
#include "shard/lock_queue.h"
#include "shard/shard.h"
#include "shard/wait_table.h"
#include "shard/watch.h"
#include "txn/freeze.h"

/* ---- reply barriers ---- */

/* A reply barrier: the conditions that must hold before a command's reply may be sent to the
 * client. The log entry at index `position` must be applied. For a read, the node must also have
 * confirmed that it was still the leader after the batch of reads numbered `read_seq` (0 for a
 * write). Both must happen within leader term `term`. If `group` is UINT32_MAX, there are no
 * conditions. */
struct reply_barrier {
    uint32_t group, term;
    uint64_t position, read_seq;
    /* For a client's read: the entry that was open when it ran; otherwise 0. If that entry is
     * applied, the read was current even though the term ended before it was confirmed. */
    uint64_t open_position;
    /* The log index that a replica must have applied in order to have all the data that this reply
     * reflects. */
    uint64_t visible_position;
    /* Sequence number of the client-side cache invalidations that other nodes must acknowledge
     * before this reply is sent; 0: none. */
    uint64_t invalidation_round;
    /* The group's outbox must have finished this entry (replica/outbox.h); 0: none. */
    uint64_t message_ticket;
    /* This chain of hand-offs to blocked clients must have ended (replica/handoff.h); 0: none. */
    uint64_t handoff_chain;
    /* True if this reply belongs to a command that creates a database snapshot. A leader briefly
     * delays (freezes) other replies during that creation, but not this one. */
    bool ignores_freeze;
    bool acknowledges_snap; /* the entry at `position` need only be proposed (txn/freeze.h) */
};
#define BARRIER_NONE ((struct reply_barrier){.group = UINT32_MAX})

enum barrier_state { BARRIER_WAIT, BARRIER_READY, BARRIER_NOT_DONE, BARRIER_UNKNOWN };

/* Returns the state of a barrier whose entry has a result that this node cannot learn. A client's
 * command that has changed nothing still stands if a later write of its connection does (G6). */
static inline enum barrier_state barrier_state_without_result(const struct reply_barrier *h)
{
    return h->read_seq && !h->open_position ? BARRIER_NOT_DONE : BARRIER_UNKNOWN;
}

/* ---- groups ---- */

/* The maximum number of log entries whose outcome can still be unknown when a node stops being the
 * leader. */
#define GROUP_OPEN_PROPOSALS_MAX      1024
#define GROUP_PROPOSAL_RESULT_TIMEOUT (10000 * MS) /* the deadline of a request */
/* Reads and forwarded commands stop waiting sooner, because they have other ways to go on. */
#define GROUP_PROPOSAL_RESULT_SOON (1000 * MS)

enum proposal_result { PROPOSAL_PENDING, PROPOSAL_APPLIED, PROPOSAL_DISCARDED };

/* A finished period in which this node was the group's leader. It records whether each log entry
 * that was still uncommitted at its end is eventually applied, so that the clients that wait for
 * those writes get the correct reply. */
struct past_term {
    uint32_t term;
    paxos_ballot ballot;
    uint64_t first, end; /* positions [first, end) were proposed but not yet applied */
    uint64_t read_confirmed;
    uint64_t lost_at;
    bool all_decided; /* every write of the term was applied, and every read was confirmed */
    uint8_t result[GROUP_OPEN_PROPOSALS_MAX];
};

struct deferred_message { /* a message that must wait until a WAL write is durable */
    uint64_t after_lsn;
    uint16_t node;
    bool is_ack;
    struct buf frame;
};

/* The local replica's knowledge of the group's replica on another node. */
struct group_peer {
    uint16_t node;    /* 0: unused element */
    uint64_t since;   /* when this record was created */
    uint16_t replica; /* last reported replica id; 0: the node has no replica */
    uint64_t chosen, applied, flushed, log_first, reported_at;
    struct wire_transfer transfer; /* the snapshot that it reported to be receiving */
    paxos_ballot ballot;           /* with which it reported to lead, or 0 */
    bool leads;                    /* it reported that it serves the group as leader */
    bool has_lease;                /* it reported a valid lease, so no other leader exists */
    bool suspect;                  /* it reported that its data is unreliable */
    bool lacks_only_lost;          /* see repair_lacks_only_lost */
    /* If the other replica's data is unreliable and must be replaced: the lowest log index that a
     * snapshot sent to it must cover. */
    uint64_t snapshot_position_min;
    struct catch_up catch_up;
    struct last_learn last_learn;
    struct unserved_fetch unserved;
    uint64_t unreadable_at;  /* the last position that could not be read from the WAL for it */
    bool reading;            /* log entries are being read from the WAL for it */
    bool needs_snapshot;     /* it needs entries that the WAL no longer has */
    uint16_t dropped;        /* it has answered a CREATE for this replica id with WIRE_DROPPED */
    uint64_t create_sent_at; /* when a CREATE frame was last sent to it */
    uint8_t consistency;     /* enum consistency: result of the last checksum comparison */
    uint64_t checkpoint_position,
        checkpoint_checksum;    /* its last reported state checksum checkpoint (wire_state) */
    uint64_t snapshot_retry_at; /* do not start a snapshot transfer before this time */
    struct sending *sending;    /* snapshot transfer to it (snapshot_transfer.c), or NULL */
    /* While it fetches the log entries after an installed snapshot: how many it lacked at the last
     * check, and the time of the next check. That time is 0 otherwise. */
    uint64_t catch_up_lag, catch_up_check_at;
};
#define GROUP_PEERS       (PAXOS_MEMBERS_MAX + 2)
#define GROUP_NON_MEMBERS 4

/* The reason why a command waits in its replication group's queue before it can run. The values are
 * bit flags. Two other kinds of wait have their own mechanisms: commands such as BLPOP that block
 * on a key (shard/wait_table.h), and replies that wait for replication (struct reply_barrier). */
enum wait_reason {
    WAIT_LEADER = 1,       /* a reachable leader that serves the request's slot */
    WAIT_PIPELINE = 2,     /* earlier commands of the same client */
    WAIT_REPLY_CREDIT = 4, /* buffer space for the reply */
    WAIT_APPLY = 8,        /* capacity for another log entry, or an entry to be applied */
    WAIT_LOCK = 16,        /* keys that a transaction has locked */
    WAIT_REPLICAS = 32,    /* followers' acknowledgements, for the WAIT command */
    WAIT_ANY_REASON = 63
};

enum replica_health {
    REPLICA_HEALTHY,
    REPLICA_DAMAGED, /* a repair is fetching or checking some ranges (repair.h) */
    REPLICA_SUSPECT, /* the data will be replaced by a snapshot from a peer */
    REPLICA_LOST     /* suspect, and unable to apply further log entries */
};

/* A pending split, merge or planned leader transfer, which waits for older transactions to
 * finish first (txn_delays_planned_change). */
struct reshape_wait {
    uint64_t age;                 /* comparable to a transaction's age; 0: nothing waits */
    uint64_t since, requested_at; /* times of the first and the latest call */
};

struct group_availability { /* as of the last scan of cluster/availability.c */
    uint16_t leader;        /* the last node that served the group; 0: none yet */
    bool unavailable;       /* the outage was logged */
    uint64_t lost_at;       /* node time in ns since which no node serves the group; 0: one does */
    uint64_t empty_since;   /* likewise, since which some voter is empty; 0: none is */
};

#define GROUP_ID_UNUSED UINT32_MAX

struct group {
    struct node *node;
    uint32_t id;                /* GROUP_ID_UNUSED if the struct awaits reuse */
    uint32_t index;             /* in node->group; never changes, but may pass to another group */
    struct group *older;        /* the next in its list of node->group_table */
    struct ring_group row;      /* its cluster map row; id 0 and state FREE: not in the map yet */
    uint16_t slot_lo, slot_hi;  /* from the local replica if there is one, else from `row` */
    struct paxos_config config; /* the members, from the same source as the slots */
    struct paxos_id config_id;

    /* The fields below route commands to the group and schedule its work. They are used whether or
     * not this node has a replica of the group. */
    uint16_t leader_hint;    /* last known leader's node; 0: unknown */
    struct slot_claim claim; /* from its leader's STATE frames; ends when `row` changes */
    uint64_t seen_position;  /* highest position that a reply from a remote leader reflected */
    struct known_term known_term;
    struct group_queue queue;
    struct group_schedule schedule;
    struct group_availability availability;

    /* The fields below hold the state of this node's replica of the group, if it has one. */
    uint16_t replica;   /* id of the local replica; 0: none */
    bool broken;        /* an entry failed to apply; the replica has stopped */
    uint64_t installed; /* position of the last installed snapshot; 0: none */
    struct paxos *px;
    struct shard *shard; /* NULL while a snapshot is being installed */
    struct group_window window;
    struct group_wal wal;
    struct deferred_messages deferred;
    struct group_retention retention;
    struct group_progress progress;
    struct group_election election;
    struct group_lifecycle lifecycle;
    struct group_rebuild rebuild;
    struct group_transfer transfer;
    struct replica_report report;
    struct group_load load;
    struct group_follower follower;
    struct list pins; /* states pinned for database snapshots (snapshot_pin.c) */
    struct group_peer peer[GROUP_PEERS];
    struct group_non_member non_member[GROUP_NON_MEMBERS];

    /* The fields below hold the state that this node's replica needs as the group's leader. */
    uint32_t term; /* incremented when this node starts or stops leading; 0: never led */
    bool leading;  /* this node is the leader and has begun its term */
    struct group_leadership leadership;
    struct group_reconcile reconcile;
    struct group_expiry expiry;
    struct latency_sample sample;
    struct watch watch;           /* key versions for WATCH */
    struct wait_table waits;      /* clients blocked on keys (blocked.c) */
    struct lock_table locks;      /* locks of cross-group transactions (txn_locks.c) */
    struct lock_queue lock_queue; /* requests that wait for locks (lock_order.c) */
    struct reshape_wait reshape;
    struct txn_pause txn_pause;
    struct freeze freeze;   /* delays replies for a database snapshot (snapshot_freeze.c) */
    struct buf freeze_rows; /* storage for freeze.rows */

    void *feature[FEATURES_MAX]; /* the private state of each feature (core/feature.h) */
};

/* Returns the id of the group's replica on `node` according to the group's membership, or 0 if
 * there is none. */
static inline uint16_t group_replica_on(const struct group *g, uint16_t node)
{
    int at = paxos_config_member(&g->config, node);
    return at < 0 ? 0 : g->config.member[at].replica;
}
/* Schedules the group's periodic work for time `at`, unless it is already scheduled earlier. That
 * work also runs within 10 ms of any event in the group. */
static inline void group_schedule_tick(struct group *g, uint64_t at)
{
    timer_set(&g->node->timers, &g->schedule.tick_timer, node_round_to_tick(g->node, at));
}
/* Returns true if time `at` has been reached. Otherwise schedules the group's periodic work for
 * that time, so that the caller is certain to run again. */
static inline bool group_due(struct group *g, uint64_t at)
{
    if (g->node->now < at) group_schedule_tick(g, at);
    return g->node->now >= at;
}
/* Records that the group had an event or has work in progress. The group leaves its idle state, and
 * its periodic work runs within 10 ms. */
static inline void group_mark_active(struct group *g)
{
    if (g->schedule.busy) return;
    g->schedule.quiescent = false;
    g->report.due = g->schedule.busy = true;
    group_schedule_tick(g, 0);
}
/* Queues the group for processing at the end of this event loop iteration, when its batched writes
 * are proposed and its reads are confirmed (group_end_iteration). */
static inline void group_mark_ready(struct group *g)
{
    if (g->schedule.ready) return;
    g->schedule.ready = true;
    g->schedule.ready_next = g->node->replicas.ready_groups;
    g->node->replicas.ready_groups = g;
}
static inline void group_wake(struct group *g)
{
    group_mark_active(g);
    group_mark_ready(g);
}
/* Signals that conditions for which queued commands wait, such as a missing leader or a locked key,
 * may have ended. `reasons` is a mask of enum wait_reason. The matching commands are retried in
 * this event loop iteration. */
static inline void group_signal(struct group *g, uint8_t reasons)
{
    if (!(g->queue.wait_reasons & reasons)) return;
    g->queue.signalled |= reasons;
    group_mark_ready(g);
}
/* Notes that the replica's state may have changed, so that the node checks it for changes when it
 * next sends its status report to the other nodes. */
static inline void group_mark_report_due(struct group *g)
{
    g->report.due = true;
}
/* Makes the group's next periodic run check whether its members and hash slots match the ones that
 * the cluster has planned for it (cluster/reconcile.c). */
static inline void group_reconcile_soon(struct group *g)
{
    g->reconcile.next_at = 0;
}
/* Reports an event of the local replica, such as its creation or deletion, to the simulator's
 * correctness checks. Does nothing outside the simulator. */
static inline void group_notify_checker(const struct group *g, enum node_replica_event event)
{
    const struct node_config *c = &g->node->config;
    const struct shard *s = g->shard;
    if (c->callbacks.on_replica_event)
        c->callbacks.on_replica_event(c->callbacks.ctx, event, g->id, g->replica,
                                      s ? s->applied : 0, s ? s->last_valid : (struct paxos_id){0});
}
/* Returns true if the slot is in the group's range. A negative slot matches every group. */
static inline bool group_has_slot(const struct group *g, int32_t slot)
{
    return slot < 0 || (slot >= g->slot_lo && slot < g->slot_hi);
}
static inline uint64_t group_flushed(const struct group *g)
{
    return g->shard ? g->shard->flushed : 0;
}
/* Returns the position after which a restart replays the log. */
static inline uint64_t group_log_start(const struct group *g)
{
    const struct shard *s = g->shard;
    return !s ? 0 : s->flushed - (s->flushed == s->installed ? s->flushed_overlap : 0);
}
/* Returns true if the local replica should give up the leader role, because its data may be damaged
 * and another replica can lead instead. */
static inline bool group_should_step_down(const struct group *g)
{
    return g->rebuild.suspect && !g->rebuild.no_successor;
}
/* Returns true if the local replica lacks data that a leader should have, and so starts no
 * election. */
static inline bool group_lacks_data(const struct group *g)
{
    return (g->shard && g->shard->is_receiving) ||
           (g->rebuild.suspect == REPLICA_DAMAGED && !g->rebuild.no_successor);
}
static inline bool tracing(const struct group *g)
{
    return !list_empty(&g->node->replicas.traces);
}

#endif
