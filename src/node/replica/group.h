/* A group as this node knows it, and the replica that it may have of it. */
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

/* ---- a reply that may not leave yet ---- */

/* What must be true before: the position is applied and the read round confirmed, both in this era
 * of the group's leadership. group UINT32_MAX: nothing. */
struct reply_barrier {
    uint32_t group, term;
    uint64_t position, read_seq;
    uint64_t visible_position;   /* a replica that has applied that has all that the reply tells */
    uint64_t invalidation_round; /* ... and clients that cache are told of this one (node->stale);
                                    or 0 */
    bool ignores_freeze;         /* also while a cut holds the group's replies: it is about that */
};
#define BARRIER_NONE ((struct reply_barrier){.group = UINT32_MAX})

enum barrier_state { BARRIER_WAIT, BARRIER_READY, BARRIER_NOT_DONE, BARRIER_UNKNOWN };

/* ---- groups ---- */

#define GROUP_PAST_TERMS              4
#define GROUP_OPEN_PROPOSALS_MAX      1024 /* positions of a lost era whose outcome is watched */
#define GROUP_PROPOSAL_RESULT_TIMEOUT (5000 * MS)

enum proposal_result { PROPOSAL_PENDING, PROPOSAL_APPLIED, PROPOSAL_DISCARDED };

/* A leadership that ended with replies outstanding. */
struct past_term {
    uint32_t term;
    paxos_ballot ballot;
    uint64_t first, end; /* positions [first, end) were open */
    uint64_t read_confirmed;
    uint64_t lost_at;
    uint8_t result[GROUP_OPEN_PROPOSALS_MAX];
};

struct deferred_message { /* a message that waits for the log */
    uint64_t after_lsn;
    uint16_t node;
    struct buf frame;
};

/* What a group's replica here knows of the one on another node. */
struct group_peer {
    uint16_t node;    /* 0: free */
    uint64_t since;   /* when it was first of interest */
    uint16_t replica; /* as it last said; 0: it has none */
    uint64_t chosen, applied, flushed, reported_at;
    bool leads;                     /* it serves the group, as it last said; */
    bool has_lease;                 /* ... and nobody else can */
    bool suspect;                   /* its state is not to be relied on, as it last said */
    uint64_t snapshot_position_min; /* a snapshot of this position at least, if it is doubted */
    bool reading;                   /* a LEARN is being read for it */
    bool needs_snapshot;            /* it wants what the log has no more */
    uint64_t create_sent_at;        /* when it was last told to have a replica */
    uint8_t consistency;            /* enum agree_same: has it applied the same as this one? */
    uint64_t checkpoint_position,
        checkpoint_checksum;    /* of its trail, as it last said (wire_state) */
    uint64_t snapshot_retry_at; /* no snapshot before */
    struct sending *sending;    /* a snapshot on its way to it (snapshot_transfer.c) */
};
#define GROUP_PEERS       (PAXOS_MEMBERS_MAX + 2)
#define GROUP_NON_MEMBERS 4

/* What a request waits for at its group. (For a key to be written: shard/wait_table.h; for its
 * reply to be safe: struct hold.) */
enum wait_reason {
    WAIT_LEADER = 1,       /* one that serves its slot, here or within reach */
    WAIT_PIPELINE = 2,     /* what its client asked before it */
    WAIT_REPLY_CREDIT = 4, /* room for its reply */
    WAIT_APPLY = 8,        /* room for another entry, or the end of one under way */
    WAIT_LOCK = 16,        /* keys that a transaction has */
    WAIT_REPLICAS = 32,    /* WAIT */
    WAIT_ANY_REASON = 63
};

enum replica_health {
    REPLICA_HEALTHY,
    REPLICA_SUSPECT, /* a peer's state is to take its place */
    REPLICA_LOST     /* ... and it cannot follow what is chosen meanwhile */
};

/* A split or a merge that waits for older transactions (txn_quiet_in_turn). */
struct reshape_wait {
    uint64_t age;                 /* like a transaction's; 0: nothing waits */
    uint64_t since, requested_at; /* ns: the first and the latest call */
};

struct group_availability { /* as of the last scan of cluster/availability.c */
    uint16_t leader;        /* the last node that served the group; 0: none yet */
    bool unavailable;       /* the outage was logged */
    uint64_t lost_at;       /* node time in ns since which no node serves the group; 0: one does */
};

struct group {
    struct node *node;
    uint32_t id;
    struct ring_group row;      /* as the cluster map has it; id 0 and state FREE: not in it yet */
    uint16_t slot_lo, slot_hi;  /* of the replica here, else of the row */
    struct paxos_config config; /* of the replica here, else of the row */
    struct paxos_id config_id;
    uint16_t replica;       /* mine; 0: no replica here */
    uint16_t tombstone;     /* replica ids up to this one died here: none of them may come back */
    uint64_t installed;     /* position of the replica's last snapshot; 0: none */
    bool broken;            /* its data failed to apply: takes no part */
    bool lifecycle_pending; /* a birth or a death is being written */
    struct shard_write *writing;
    struct replica_creation *creation; /* what is written, if it is a birth (replica_lifecycle.c) */
    bool dropping; /* takes no part any more; its data goes when nothing uses it */
    struct group
        *merged_into; /* has its slots and its data, by position heir_at of its log (merge.c) */
    uint64_t merged_at;
    uint32_t
        absorbed_group; /* the last group that the replica here took over, in this life; 0: none */
    uint8_t suspect; /* enum group_doubt: how far its state here is to be relied on (rebuild.c); */
    bool no_successor;    /* ... it is not, and no other replica could take over; */
    bool map_unreadable;  /* ... the map's rows could not be read: it does not serve; */
    bool damaged;         /* ... a part of it cannot be read, and goes first (scrub.c); */
    char *suspect_reason; /* ... in a few words; NULL: it is */
    uint64_t suspect_since, successor_seen_at;
    uint16_t ahead_leader_node; /* the node of a sound leader that is ahead, whatever `config` says;
                                   0: none */
    struct installing *installing; /* a snapshot is coming in (snapshot_transfer.c) */
    uint64_t snapshot_request_at;  /* when to ask for one again */
    uint64_t resign_at;            /* ... and to say again that it does not lead */
    bool transferring;             /* some member wants a snapshot, or gets one */

    struct paxos *px;
    struct paxos_cell *window;
    uint32_t window_capacity;
    struct shard *shard; /* NULL while a snapshot is installed */

    uint64_t lsn_synced; /* paxos' numbering */
    uint64_t synced_to;  /* while a completion is handed out (node.c) */
    struct group *synced_next;
    struct deferred_message *deferred; /* FIFO ring */
    uint32_t deferred_head, deferred_count, deferred_capacity;

    uint32_t term; /* of my leadership here; 0: never led */
    bool leading;  /* serving in this era */
    paxos_ballot term_ballot;
    uint64_t term_started_at;
    uint64_t read_open,
        read_confirmed; /* rounds of reads: the one that is filling; the last that was confirmed */
    bool has_unconfirmed_reads;
    paxos_ballot
        last_promise; /* my promise, when it was last looked at, and since when it is that */
    uint64_t last_promise_at;
    uint16_t successor;   /* the replica that group_hand_over named; 0: none */
    uint8_t wait_reasons; /* enum cause: at least those of all that wait */
    uint8_t signalled;    /* enum cause: who waits for these is tried in this turn */
    bool ready;           /* in node->awake: group_turn has something to do */
    struct group *ready_next;
    struct list batching; /* in node->gathering */
    struct timer tick_timer;
    bool busy;                  /* something has happened to it since the last one */
    bool quiescent;             /* its machine waits for nothing but a change among the nodes */
    struct wire_state reported; /* what peers were last told of it */
    bool report_due;            /* that may be old */
    bool campaigning;           /* counted in the node's */
    bool dirty;                 /* has an open batch */
    struct past_term *past_terms[GROUP_PAST_TERMS];

    bool draining; /* writes wait: something is to be proposed that nothing may follow */
    struct buf
        desired_config; /* the configuration to propose, once the batch is out; empty: none */
    uint64_t drain_since;
    uint64_t reshape_position; /* position of a SPLIT, SEAL or MERGE under way; 0: none */
    uint64_t reconcile_at;
    bool meta_request_pending;  /* a report or request about this group is under way to group 0, */
    uint32_t meta_request_term; /* since this era */
    bool may_unseal;            /* sealed, and by group 0's word it may open again */
    uint64_t sealed_since;

    uint16_t leader_hint; /* node that leads, as last known; 0: unknown */
    struct group_availability availability;
    struct list waiting; /* requests in their order, each with its cause */
    int64_t time_ms;     /* of the group, at time_at (group_time_ms) */
    uint64_t time_at;
    struct group_expiry expiry;
    uint64_t flush_retry_at;
    uint64_t
        chosen_durable; /* what a restart would know to be chosen, at least; as told to peers */
    uint64_t hint_next, hint_next_lsn, hint_last,
        hint_last_lsn; /* records that will raise it, once on disk; 0: none */
    uint32_t learns;   /* reads of the log under way */
    struct group_peer peer[GROUP_PEERS];
    struct {
        uint16_t replica, node;
    } non_member[GROUP_NON_MEMBERS]; /* replicas that spoke and are not in config: where they live
                                      */
    struct watch watch;              /* leader: what WATCH asks */
    struct wait_table waits;         /* leader: who waits for keys to be written (blocked.c) */
    struct lock_table locks;         /* leader: what transactions over groups have (txn_locks.c) */
    struct lock_queue lock_queue;    /* leader: requests that wait for locks (lock_order.c) */
    struct reshape_wait reshape;
    struct freeze freeze;       /* leader: replies are held for a cut (snapshot_freeze.c) */
    struct buf freeze_rows;     /* its `rows` */
    struct lock_table prepared; /* READONLY: who is, as this replica has it (txn_follower.c) */
    bool prepared_known;        /* ... since somebody asked */
    uint64_t seen_position;     /* the newest position that a reply from another node came with */
    uint64_t
        follower_reads_after; /* READONLY: nothing is read here before, for a cut may be held */
    struct list pins;         /* states of the replica here that are kept (snapshot_pin.c) */
    uint64_t sampled_position, sampled_at; /* a position, and when it was proposed; 0: none */
    uint64_t txn_pause_until; /* until then none begins here: something waits for their end */
    uint64_t txn_pause_age;   /* ... none that is younger than this */
    uint64_t load, load_before, load_rate; /* commands evaluated; a second ago; per second */
};

/* The replica of its configuration that lives on the node; 0: none. */
static inline uint16_t group_replica_on(const struct group *g, uint16_t node)
{
    int at = paxos_config_member(&g->config, node);
    return at < 0 ? 0 : g->config.member[at].replica;
}
/* A group is looked after (loop.c) within a tick of anything that happens to it, and else when one
 * of its parts asks for it. */
static inline void group_schedule_tick(struct group *g, uint64_t at)
{
    timer_set(&g->node->timers, &g->tick_timer, node_round_to_tick(g->node, at));
}
/* Has that time come? If not, there is a look when it has. */
static inline bool group_due(struct group *g, uint64_t at)
{
    if (g->node->now < at) group_schedule_tick(g, at);
    return g->node->now >= at;
}
/* Something has happened to it, or is under way. */
static inline void group_mark_active(struct group *g)
{
    if (g->busy) return;
    g->quiescent = false;
    g->report_due = g->busy = true;
    group_schedule_tick(g, 0);
}
/* Makes group_turn look at the group at the end of this turn. */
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
/* These causes may be over: the requests that wait for one are tried in this turn. */
static inline void group_signal(struct group *g, uint8_t reasons)
{
    if (!(g->wait_reasons & reasons)) return;
    g->signalled |= reasons;
    group_mark_ready(g);
}
/* Tells a checker what became of the replica. */
static inline void group_notify_checker(const struct group *g, enum node_replica_event event)
{
    const struct node_config *c = &g->node->config;
    const struct shard *s = g->shard;
    if (c->on_replica_event)
        c->on_replica_event(c->ctx, event, g->id, g->replica, s ? s->applied : 0,
                            s ? s->last_valid : (struct paxos_id){0});
}
/* Is the slot of the replica here? -1: any group will do. */
static inline bool group_has_slot(const struct group *g, int32_t slot)
{
    if (MUTANT(MUTANT_SERVE_SPLIT_OFF_SLOTS)) return true;
    return slot < 0 || (slot >= g->slot_lo && slot < g->slot_hi);
}
static inline uint64_t group_flushed(const struct group *g)
{
    return g->shard ? g->shard->flushed : 0;
}
/* What is read here is not to be relied on, and somebody else can be asked. */
static inline bool group_should_step_down(const struct group *g)
{
    return g->suspect && !g->no_successor;
}
static inline bool tracing(const struct group *g)
{
    return !list_empty(&g->node->traces);
}

#endif
