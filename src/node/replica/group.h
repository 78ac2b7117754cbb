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
struct hold {
    uint32_t group, era;
    uint64_t position, read_seq;
    uint64_t upto;  /* a replica that has applied that has all that the reply tells */
    uint64_t round; /* ... and clients that cache are told of this one (node->stale); or 0 */
    bool passes;    /* also while a cut holds the group's replies: it is about that */
};
#define HOLD_NONE ((struct hold){.group = UINT32_MAX})

enum hold_state { HOLD_WAIT, HOLD_READY, HOLD_NOT_DONE, HOLD_UNKNOWN };

/* ---- groups ---- */

#define GROUP_PAST_ERAS 4
#define GROUP_FATES     1024 /* positions of a lost era whose outcome is watched */
#define GROUP_FATE_WAIT (5000 * MS)

enum fate { FATE_OPEN, FATE_DONE, FATE_NOT_DONE };

/* A leadership that ended with replies outstanding. */
struct past_era {
    uint32_t era;
    paxos_ballot ballot;
    uint64_t first, end; /* positions [first, end) were open */
    uint64_t read_confirmed;
    uint64_t lost_at;
    uint8_t fate[GROUP_FATES];
};

struct sent_later { /* a message that waits for the log */
    uint64_t after_lsn;
    uint16_t node;
    struct buf frame;
};

/* What a group's replica here knows of the one on another node. */
struct group_peer {
    uint16_t node;    /* 0: free */
    uint64_t since;   /* when it was first of interest */
    uint16_t replica; /* as it last said; 0: it has none */
    uint64_t chosen, applied, flushed, heard;
    bool leads;              /* it serves the group, as it last said; */
    bool surely;             /* ... and nobody else can */
    bool doubted;            /* its state is not to be relied on, as it last said */
    uint64_t wants;          /* a snapshot of this position at least, if it is doubted */
    bool reading;            /* a LEARN is being read for it */
    bool behind;             /* it wants what the log has no more */
    uint64_t told_at;        /* when it was last told to have a replica */
    uint8_t same;            /* enum agree_same: has it applied the same as this one? */
    uint64_t mark_at, mark;  /* of its trail, as it last said (wire_state) */
    uint64_t send_at;        /* no snapshot before */
    struct sending *sending; /* a snapshot on its way to it (snapshot_transfer.c) */
};
#define GROUP_PEERS     (PAXOS_MEMBERS_MAX + 2)
#define GROUP_STRANGERS 4

/* What a request waits for at its group. (For a key to be written: shard/wait_table.h; for its reply to
 * be safe: struct hold.) */
enum cause {
    CAUSE_LEADER = 1,    /* one that serves its slot, here or within reach */
    CAUSE_TURN = 2,      /* what its client asked before it */
    CAUSE_READER = 4,    /* room for its reply */
    CAUSE_APPLIED = 8,   /* room for another entry, or the end of one under way */
    CAUSE_LOCK = 16,     /* keys that a transaction has */
    CAUSE_REPLICAS = 32, /* WAIT */
    CAUSE_ANY = 63
};

enum group_doubt {
    GROUP_SURE,
    GROUP_DOUBTED, /* a peer's state is to take its place */
    GROUP_LOST     /* ... and it cannot follow what is chosen meanwhile */
};

/* A split or a merge that waits for older transactions (txn_quiet_in_turn). */
struct reshape_wait {
    uint64_t age;             /* like a transaction's; 0: nothing waits */
    uint64_t since, asked_at; /* ns: the first and the latest call */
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
    uint16_t replica;   /* mine; 0: no replica here */
    uint16_t tombstone; /* replica ids up to this one died here: none of them may come back */
    uint64_t installed; /* position of the replica's last snapshot; 0: none */
    bool broken;        /* its data failed to apply: takes no part */
    bool bearing;       /* a birth or a death is being written */
    struct shard_write *writing;
    struct birth *birth; /* what is written, if it is a birth (replica_lifecycle.c) */
    bool dying;          /* takes no part any more; its data goes when nothing uses it */
    struct group *heir;  /* has its slots and its data, by position heir_at of its log (merge.c) */
    uint64_t heir_at;
    uint32_t took;   /* the last group that the replica here took over, in this life; 0: none */
    uint8_t doubt;   /* enum group_doubt: how far its state here is to be relied on (rebuild.c); */
    bool lone;       /* ... it is not, and no other replica could take over; */
    bool blind;      /* ... the map's rows could not be read: it does not serve; */
    bool damaged;    /* ... a part of it cannot be read, and goes first (scrub.c); */
    char *doubt_why; /* ... in a few words; NULL: it is */
    uint64_t doubt_at, succeeded_at;
    uint16_t
        led_beyond; /* the node of a sound leader that is ahead, whatever `config` says; 0: none */
    struct installing *installing; /* a snapshot is coming in (snapshot_transfer.c) */
    uint64_t ask_at;               /* when to ask for one again */
    uint64_t resign_at;            /* ... and to say again that it does not lead */
    bool transferring;             /* some member wants a snapshot, or gets one */

    struct paxos *px;
    struct paxos_slot *ring;
    uint32_t ring_capacity;
    struct shard *shard; /* NULL while a snapshot is installed */

    uint64_t lsn_synced; /* paxos' numbering */
    uint64_t synced_to;  /* while a completion is handed out (node.c) */
    struct group *synced_next;
    struct sent_later *later; /* FIFO ring */
    uint32_t later_head, later_count, later_capacity;

    uint32_t era; /* of my leadership here; 0: never led */
    bool leading; /* serving in this era */
    paxos_ballot era_ballot;
    uint64_t era_began;
    uint64_t read_open,
        read_confirmed; /* rounds of reads: the one that is filling; the last that was confirmed */
    bool reads_this_turn;
    paxos_ballot bound_to; /* my promise, when it was last looked at, and since when it is that */
    uint64_t bound_at;
    uint16_t successor; /* the replica that group_hand_over named; 0: none */
    uint8_t awaited;    /* enum cause: at least those of all that wait */
    uint8_t signalled;  /* enum cause: who waits for these is tried in this turn */
    bool awake;         /* in node->awake: group_turn has something to do */
    struct group *awake_next;
    struct list gathering; /* in node->gathering */
    struct alarm look;
    bool busy;              /* something has happened to it since the last one */
    bool resting;           /* its machine waits for nothing but a change among the nodes */
    struct wire_state said; /* what peers were last told of it */
    bool news;              /* that may be old */
    bool campaigning;       /* counted in the node's */
    bool dirty;             /* has an open batch */
    struct past_era *past[GROUP_PAST_ERAS];

    bool draining;            /* writes wait: something is to be proposed that nothing may follow */
    struct buf config_wanted; /* the configuration to propose, once the batch is out; empty: none */
    uint64_t drain_since;
    uint64_t alone_at; /* position of a SPLIT, SEAL or MERGE under way; 0: none */
    uint64_t reconcile_at;
    bool asking;        /* a report or request about this group is under way to group 0, */
    uint32_t asked_era; /* since this era */
    bool reopen;        /* sealed, and by group 0's word it may open again */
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
    } stranger[GROUP_STRANGERS];  /* replicas that spoke and are not in config: where they live */
    struct watch watch;           /* leader: what WATCH asks */
    struct waits waits;           /* leader: who waits for keys to be written (blocked.c) */
    struct locks locks;           /* leader: what transactions over groups have (txn_locks.c) */
    struct lock_queue lock_queue; /* leader: requests that wait for locks (lock_order.c) */
    struct reshape_wait reshape;
    struct cut_hold hold;     /* leader: replies are held for a cut (snapshot_freeze.c) */
    struct buf hold_rows;     /* its `rows` */
    struct locks prepared;    /* READONLY: who is, as this replica has it (txn_follower.c) */
    bool prepared_known;      /* ... since somebody asked */
    uint64_t told;            /* the newest position that a reply from another node came with */
    uint64_t stale_after;     /* READONLY: nothing is read here before, for a cut may be held */
    struct list pins;         /* states of the replica here that are kept (snapshot_pin.c) */
    uint64_t timed, timed_at; /* a position, and when it was proposed; 0: none */
    uint64_t quiet_until;     /* until then none begins here: something waits for their end */
    uint64_t quiet_age;       /* ... none that is younger than this */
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
static inline void group_look_at(struct group *g, uint64_t at)
{
    alarm_set(&g->node->alarms, &g->look, node_tick(g->node, at));
}
/* Has that time come? If not, there is a look when it has. */
static inline bool group_due(struct group *g, uint64_t at)
{
    if (g->node->now < at) group_look_at(g, at);
    return g->node->now >= at;
}
/* Something has happened to it, or is under way. */
static inline void group_busy(struct group *g)
{
    if (g->busy) return;
    g->resting = false;
    g->news = g->busy = true;
    group_look_at(g, 0);
}
/* Makes group_turn look at the group at the end of this turn. */
static inline void group_enlist(struct group *g)
{
    if (g->awake) return;
    g->awake = true;
    g->awake_next = g->node->awake;
    g->node->awake = g;
}
static inline void group_wake(struct group *g)
{
    group_busy(g);
    group_enlist(g);
}
/* These causes may be over: the requests that wait for one are tried in this turn. */
static inline void group_signal(struct group *g, uint8_t causes)
{
    if (!(g->awaited & causes)) return;
    g->signalled |= causes;
    group_enlist(g);
}
/* Tells a checker what became of the replica. */
static inline void group_tell(const struct group *g, enum node_replica_event what)
{
    const struct node_config *c = &g->node->config;
    const struct shard *s = g->shard;
    if (c->replica)
        c->replica(c->ctx, what, g->id, g->replica, s ? s->applied : 0,
                   s ? s->last_valid : (struct paxos_id){0});
}
/* Is the slot of the replica here? -1: any group will do. */
static inline bool group_has_slot(const struct group *g, int32_t slot)
{
    if (MUTANT(MUTANT_SLOTS_BEYOND)) return true;
    return slot < 0 || (slot >= g->slot_lo && slot < g->slot_hi);
}
static inline uint64_t group_flushed(const struct group *g)
{
    return g->shard ? g->shard->flushed : 0;
}
/* What is read here is not to be relied on, and somebody else can be asked. */
static inline bool group_yields(const struct group *g)
{
    return g->doubt && !g->lone;
}
static inline bool tracing(const struct group *g)
{
    return !list_empty(&g->node->traces);
}

#endif
