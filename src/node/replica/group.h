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
#include "paxos/msg.h"
#include "shard/lock_queue.h"
#include "shard/shard.h"
#include "shard/wait_table.h"
#include "shard/watch.h"
#include "txn/freeze.h"

/* ---- reply barriers ---- */

/* The conditions that must hold before a reply may be sent to the client. Log entry `position` must
 * be applied, and the leadership must be confirmed for read round `read_seq` (0 for a write), both
 * within leader term `term`. If `group` is UINT32_MAX, there are no conditions. */
struct reply_barrier {
    uint32_t group, term;
    uint64_t position, read_seq;
    /* A replica that has applied this position has all the data that the reply reflects. */
    uint64_t visible_position;
    /* The reply also waits until cache invalidations of this round are acknowledged
     * (node->invalidation); 0: none. */
    uint64_t invalidation_round;
    /* The reply belongs to a database snapshot command, so the snapshot's freeze does not delay
     * it. */
    bool ignores_freeze;
};
#define BARRIER_NONE ((struct reply_barrier){.group = UINT32_MAX})

enum barrier_state { BARRIER_WAIT, BARRIER_READY, BARRIER_NOT_DONE, BARRIER_UNKNOWN };

/* ---- groups ---- */

#define GROUP_PAST_TERMS 4
/* most undecided positions that an ended term can have */
#define GROUP_OPEN_PROPOSALS_MAX      1024
#define GROUP_PROPOSAL_RESULT_TIMEOUT (5000 * MS)

enum proposal_result { PROPOSAL_PENDING, PROPOSAL_APPLIED, PROPOSAL_DISCARDED };

/* A leader term of this node that has ended. It records whether each of the term's undecided
 * proposals is eventually applied, so that the waiting replies can be resolved. */
struct past_term {
    uint32_t term;
    paxos_ballot ballot;
    uint64_t first, end; /* positions [first, end) were proposed but not yet applied */
    uint64_t read_confirmed;
    uint64_t lost_at;
    uint8_t result[GROUP_OPEN_PROPOSALS_MAX];
};

struct deferred_message { /* a message that must wait until a WAL write is durable */
    uint64_t after_lsn;
    uint16_t node;
    struct buf frame;
};

/* The local replica's knowledge of the group's replica on another node. */
struct group_peer {
    uint16_t node;    /* 0: unused element */
    uint64_t since;   /* when this record was created */
    uint16_t replica; /* last reported replica id; 0: the node has no replica */
    uint64_t chosen, applied, flushed, reported_at;
    bool leads;     /* it reported that it serves the group as leader */
    bool has_lease; /* it reported a valid lease, so no other leader exists */
    bool suspect;   /* it reported that its data is unreliable */
    /* if it is suspect: lowest position that a snapshot for it must cover */
    uint64_t snapshot_position_min;
    bool reading;            /* log entries are being read from the WAL for it */
    bool needs_snapshot;     /* it needs entries that the WAL no longer has */
    uint64_t create_sent_at; /* when a CREATE frame was last sent to it */
    uint8_t consistency;     /* enum consistency: result of the last checksum comparison */
    uint64_t checkpoint_position,
        checkpoint_checksum;    /* its last reported state checksum checkpoint (wire_state) */
    uint64_t snapshot_retry_at; /* do not start a snapshot transfer before this time */
    struct sending *sending;    /* snapshot transfer to it (snapshot_transfer.c), or NULL */
};
#define GROUP_PEERS       (PAXOS_MEMBERS_MAX + 2)
#define GROUP_NON_MEMBERS 4

/* The reason why a request waits in its group's queue. The values are bit flags. Two other waits
 * have their own mechanisms: blocking commands (shard/wait_table.h) and evaluated replies (struct
 * reply_barrier). */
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
    REPLICA_SUSPECT, /* the data will be replaced by a snapshot from a peer */
    REPLICA_LOST     /* suspect, and unable to apply further log entries */
};

/* A split or a merge that waits for older transactions to finish (txn_drain_for_reshape). */
struct reshape_wait {
    uint64_t age;                 /* comparable to a transaction's age; 0: nothing waits */
    uint64_t since, requested_at; /* times of the first and the latest call */
};

struct group_availability { /* as of the last scan of cluster/availability.c */
    uint16_t leader;        /* the last node that served the group; 0: none yet */
    bool unavailable;       /* the outage was logged */
    uint64_t lost_at;       /* node time in ns since which no node serves the group; 0: one does */
};

struct group {
    struct node *node;
    uint32_t id;
    struct ring_group row;      /* its cluster map row; id 0 and state FREE: not in the map yet */
    uint16_t slot_lo, slot_hi;  /* from the local replica if there is one, else from `row` */
    struct paxos_config config; /* likewise */
    struct paxos_id config_id;
    uint16_t replica;       /* id of the local replica; 0: none */
    uint16_t tombstone;     /* replica ids up to this were dropped here and must never be reused */
    uint64_t installed;     /* position of the last installed snapshot; 0: none */
    bool broken;            /* an entry failed to apply; the replica has stopped */
    bool lifecycle_pending; /* the replica's creation or removal is being written to disk */
    struct shard_write *writing;
    struct replica_creation *creation; /* set if that write is a creation (replica_lifecycle.c) */
    bool dropping; /* the replica has stopped; its data is deleted once it is unused */
    /* The group that took over this one's slots and data, at position merged_at of its log
     * (merge.c). */
    struct group *merged_into;
    uint64_t merged_at;
    uint32_t
        absorbed_group;   /* last group that this replica absorbed since it was opened; 0: none */
    uint8_t suspect;      /* enum replica_health (rebuild.c) */
    bool no_successor;    /* the replica is suspect, but no other replica could lead */
    bool map_unreadable;  /* the cluster map rows could not be read, so it must not serve */
    bool damaged;         /* it has keys in a corrupt file, which must be deleted first (scrub.c) */
    char *suspect_reason; /* short text; NULL while the replica is healthy */
    uint64_t suspect_since, successor_seen_at;
    /* Node of a healthy leader that is ahead of this replica, even if `config` does not list it; 0:
     * none. */
    uint16_t ahead_leader_node;
    struct installing *installing; /* incoming snapshot (snapshot_transfer.c), or NULL */
    uint64_t snapshot_request_at;  /* when to request a snapshot again */
    uint64_t resign_at;            /* when to announce again that this replica does not lead */
    bool transferring;             /* some member needs or is receiving a snapshot */

    struct paxos *px;
    struct paxos_cell *window;
    uint32_t window_capacity;
    struct shard *shard; /* NULL while a snapshot is installed */

    uint64_t lsn_synced; /* last durable append, in Paxos's sequence numbers */
    uint64_t synced_to;  /* temporary, while a WAL completion is distributed (node.c) */
    struct group *synced_next;
    struct deferred_message *deferred; /* ring buffer of messages that wait for the WAL */
    uint32_t deferred_head, deferred_count, deferred_capacity;

    uint32_t term; /* incremented when this node starts or stops leading; 0: never led */
    bool leading;  /* this node is the leader and has begun its term */
    paxos_ballot term_ballot;
    uint64_t term_started_at;
    /* The read round that collects new reads, and the last round for which the leadership was
     * confirmed. */
    uint64_t read_open, read_confirmed;
    bool has_unconfirmed_reads;
    paxos_ballot last_promise; /* the promised ballot at the last check, and since when */
    uint64_t last_promise_at;
    uint16_t successor;   /* replica named by group_hand_over; 0: none */
    uint8_t wait_reasons; /* enum wait_reason: superset of the waiting requests' reasons */
    uint8_t signalled;    /* enum wait_reason: requests with these are retried in this iteration */
    bool ready;           /* in node->ready_groups: group_end_iteration has work */
    struct group *ready_next;
    struct list batching; /* in node->batching_groups */
    struct timer tick_timer;
    bool busy;                  /* an event has occurred since the group's last tick */
    bool quiescent;             /* idle: Paxos needs no timer until a node's liveness changes */
    struct wire_state reported; /* the state last sent to peers */
    bool report_due;            /* `reported` may be out of date */
    bool campaigning;           /* counted in node->campaigning */
    bool dirty;                 /* has a batch of writes that is not yet proposed */
    struct past_term *past_terms[GROUP_PAST_TERMS];

    bool draining; /* writes wait, because an entry that must come last will be proposed */
    struct buf desired_config; /* membership to propose after the open batch; empty: none */
    uint64_t drain_since;
    uint64_t reshape_position; /* position of a SPLIT, SEAL or MERGE entry in progress; 0: none */
    uint64_t reconcile_at;
    bool meta_request_pending;  /* a request about this group to the meta group is in flight */
    uint32_t meta_request_term; /* the term in which that request was sent */
    bool may_unseal; /* the group is sealed, and the meta group has allowed it to reopen */
    uint64_t sealed_since;

    uint16_t leader_hint; /* last known leader's node; 0: unknown */
    struct group_availability availability;
    struct list waiting; /* waiting requests, in order, each with its wait reason */
    int64_t time_ms;     /* the group's Unix time at time_at (group_time_ms) */
    uint64_t time_at;
    struct group_expiry expiry;
    uint64_t flush_retry_at;
    uint64_t
        chosen_durable; /* Position known to be chosen even after a crash; reported to peers. */
    /* Chosen positions in WAL records that are not yet durable, oldest and newest; they will raise
     * chosen_durable. 0: none. */
    uint64_t hint_next, hint_next_lsn, hint_last, hint_last_lsn;
    uint32_t learns; /* WAL reads in progress for lagging followers */
    struct group_peer peer[GROUP_PEERS];
    struct {
        uint16_t replica, node;
        /* nodes of replicas that sent messages but are not in `config` */
    } non_member[GROUP_NON_MEMBERS];
    struct watch watch;           /* leader: key versions for WATCH */
    struct wait_table waits;      /* leader: clients blocked on keys (blocked.c) */
    struct lock_table locks;      /* leader: locks of cross-group transactions (txn_locks.c) */
    struct lock_queue lock_queue; /* leader: requests that wait for locks (lock_order.c) */
    struct reshape_wait reshape;
    struct freeze freeze;   /* leader: delays replies for a database snapshot (snapshot_freeze.c) */
    struct buf freeze_rows; /* storage for freeze.rows */
    struct lock_table prepared; /* follower: locks of prepared transactions (txn_follower.c) */
    bool prepared_known;        /* `prepared` is loaded; the first follower read loads it */
    uint64_t seen_position;     /* highest position that a reply from a remote leader reflected */
    /* no follower reads before this time, because the leader may be frozen */
    uint64_t follower_reads_after;
    struct list pins; /* states pinned for database snapshots (snapshot_pin.c) */
    /* position sampled for latency, and when it was proposed; 0: none */
    uint64_t sampled_position, sampled_at;
    uint64_t txn_pause_until; /* new transactions wait until this time, so that old ones drain */
    uint64_t txn_pause_age;   /* the pause applies only to transactions younger than this age */
    /* commands evaluated: total, total a second ago, per second */
    uint64_t load, load_before, load_rate;
};

/* Returns the id of the group's replica on `node` according to the group's membership, or 0 if
 * there is none. */
static inline uint16_t group_replica_on(const struct group *g, uint16_t node)
{
    int at = paxos_config_member(&g->config, node);
    return at < 0 ? 0 : g->config.member[at].replica;
}
/* Schedules the group's periodic work (group_on_timer) for time `at`, unless it is scheduled
 * earlier. That work also runs within one TICK of any event in the group. */
static inline void group_schedule_tick(struct group *g, uint64_t at)
{
    timer_set(&g->node->timers, &g->tick_timer, node_round_to_tick(g->node, at));
}
/* Returns true if time `at` has been reached. Otherwise schedules a group tick for that time, so
 * that the caller is certain to run again. */
static inline bool group_due(struct group *g, uint64_t at)
{
    if (g->node->now < at) group_schedule_tick(g, at);
    return g->node->now >= at;
}
/* Records that the group had an event or has work in progress. The group stops being quiescent and
 * gets a tick within one TICK. */
static inline void group_mark_active(struct group *g)
{
    if (g->busy) return;
    g->quiescent = false;
    g->report_due = g->busy = true;
    group_schedule_tick(g, 0);
}
/* Schedules group_end_iteration for the end of this event loop iteration. */
static inline void group_mark_ready(struct group *g)
{
    if (g->ready) return;
    g->ready = true;
    g->ready_next = g->node->ready_groups;
    g->node->ready_groups = g;
}
static inline void group_wake(struct group *g)
{
    group_mark_active(g);
    group_mark_ready(g);
}
/* Signals that these wait reasons (a mask of enum wait_reason) may have ended. Requests that wait
 * for one of them are retried in this loop iteration. */
static inline void group_signal(struct group *g, uint8_t reasons)
{
    if (!(g->wait_reasons & reasons)) return;
    g->signalled |= reasons;
    group_mark_ready(g);
}
/* Reports a lifecycle event of the local replica to the simulator's checker, if there is one. */
static inline void group_notify_checker(const struct group *g, enum node_replica_event event)
{
    const struct node_config *c = &g->node->config;
    const struct shard *s = g->shard;
    if (c->on_replica_event)
        c->on_replica_event(c->ctx, event, g->id, g->replica, s ? s->applied : 0,
                            s ? s->last_valid : (struct paxos_id){0});
}
/* Returns true if the slot is in the group's range. A negative slot matches every group. */
static inline bool group_has_slot(const struct group *g, int32_t slot)
{
    if (MUTANT(MUTANT_SERVE_SPLIT_OFF_SLOTS)) return true;
    return slot < 0 || (slot >= g->slot_lo && slot < g->slot_hi);
}
static inline uint64_t group_flushed(const struct group *g)
{
    return g->shard ? g->shard->flushed : 0;
}
/* Returns true if the local replica's data is suspect and another replica can serve instead. */
static inline bool group_should_step_down(const struct group *g)
{
    return g->suspect && !g->no_successor;
}
static inline bool tracing(const struct group *g)
{
    return !list_empty(&g->node->traces);
}

#endif
