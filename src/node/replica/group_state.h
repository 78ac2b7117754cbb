/* The parts of struct group (group.h). Each struct names the files that own it.
 *
 * Fields that end in _at or _since hold monotonic ns. Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_GROUP_STATE_H
#define SYNOD_NODE_REPLICA_GROUP_STATE_H

#include "node/core/core.h"
#include "node/replica/handoff.h"
#include "node/replica/outbox.h"
#include "shard/lock_table.h"

#define GROUP_PAST_TERMS 4

/* The progress of creating or removing this node's replica of a group
 * (cluster/replica_lifecycle.c). */
struct group_lifecycle {
    uint16_t tombstone; /* replica ids up to this were dropped here and must never be reused */
    bool pending;       /* the replica's creation or removal is being written to disk */
    bool dropping;      /* the replica has stopped; its data is deleted once it is unused */
    uint32_t
        absorbed_group; /* last group that this replica absorbed since it was opened; 0: none */
    struct shard_write *writing;
    struct replica_creation *creation; /* set if `writing` is a creation */
    /* After a merge of two groups: the group that took over this one's hash slots and data, and the
     * index of the merge in that group's log (merge.c). */
    struct group *merged_into;
    uint64_t merged_at;
    uint64_t merge_seen_at; /* when this replica found that the map shows it as merged; 0: never */
    uint64_t doubts_removal_until; /* 0 unless the cluster map omits the replica */
};

/* Whether the local replica's data is unreliable and must be replaced from a peer (rebuild.c). */
struct group_rebuild {
    uint8_t suspect;     /* enum replica_health */
    bool no_successor;   /* the replica is suspect, but no other replica could lead */
    bool has_warned;     /* that is in the log */
    bool map_unreadable; /* the cluster map rows could not be read, so it must not serve */
    /* The node id of a healthy leader whose log is ahead of this replica's, even if the membership
     * known here does not list that node; 0: none. */
    uint16_t ahead_leader_node;
    char *reason;               /* short text; NULL while the replica is healthy */
    struct repair *repair;      /* NULL unless one is in progress (repair.c) */
    uint64_t since;             /* when the replica became suspect */
    uint64_t fetch_at;          /* when to ask for the log again, while no leader is known */
    uint64_t successor_seen_at; /* when another replica was last seen that could lead */
};

/* Snapshot transfers to and from the local replica (cluster/snapshot_transfer.c). */
struct group_transfer {
    struct installing *installing; /* incoming snapshot, or NULL */
    uint64_t request_at;           /* when to request a snapshot again */
    uint64_t resign_at;            /* when to announce again that this replica does not lead */
    uint64_t installed_at;         /* of a snapshot since the start and the last merge, or 0 */
    bool active;                   /* some member needs or is receiving a snapshot */
};

/* The memory in which Paxos keeps the recent log entries (group.c). */
struct group_window {
    struct paxos_cell *cell;
    uint32_t capacity;
};

/* The progress of this replica's writes to, and reads from, the node's write-ahead log
 * (group.c). */
struct group_wal {
    uint64_t lsn_synced; /* last durable append, in Paxos's sequence numbers */
    uint64_t synced_to;  /* temporary, while a WAL completion is distributed (node.c) */
    struct group *synced_next;
    uint32_t learns;     /* WAL reads in progress for lagging followers */
    uint16_t fetch_from; /* the replica to which a request is delayed (backpressure.c); 0: none */
    /* The position that this replica lacked when it last looked for a source other than its leader,
     * and the time of the next such request (catch_up.c). */
    uint64_t detour_position, detour_at;
};

/* The entries from the WAL that are on their way to a distant replica (catch_up.c). */
struct catch_up {
    /* The first position that the replica has not acknowledged, and the first that has not been
     * sent. Both are 0 if no entries are on their way. */
    uint64_t acked, next;
    uint64_t progress_at;
    uint32_t bytes; /* estimated size of the entries in between */
    bool resumed;   /* Paxos sends the entries from `next` on */
};

/* The entries in the last message from the WAL to a nearby replica (catch_up.c). */
struct last_learn {
    uint64_t first, end;
    uint64_t sent_at;
};

/* A replica's repeated request for entries that only another replica's WAL has (catch_up.c). */
struct unserved_fetch {
    uint64_t position;
    uint64_t since, requested_at;
};

/* A ring buffer of Paxos messages that wait until a WAL write is durable (group.c). */
struct deferred_messages {
    struct deferred_message *item;
    uint32_t head, count, capacity;
};

/* The last run of receipts in the open batch (receipts.c). */
struct open_run {
    size_t at; /* its offset in shard->receipts */
    uint64_t boot, attempt_max;
};

/* The newest leadership of a group that this node knows of (receipts.h). */
struct known_term {
    paxos_ballot ballot; /* 0: none */
    uint64_t chosen;     /* a position that is known to be chosen */
};

/* This node's current term as the group's leader, and its last ended terms (term.c, group.c). */
struct group_leadership {
    paxos_ballot ballot;
    uint64_t started_at;
    uint64_t proposed_at; /* of its last entry */
    /* Reads are confirmed in numbered batches, by proving that this node was still the leader after
     * they ran. These are the numbers of the batch that collects new reads and of the last
     * confirmed batch. */
    uint64_t read_open, read_confirmed;
    bool has_unconfirmed_reads;
    /* It could not read the group's records, and leads only until the seal is undone. */
    bool lacks_records;
    uint64_t exposed;   /* see read_index_expose */
    bool dirty;         /* has a batch of writes that is not yet proposed */
    uint16_t successor; /* replica named by group_hand_over; 0: none */
    int64_t time_ms;    /* the group's Unix time at time_at (group_time_ms) */
    uint64_t time_at;
    /* Bit sets of the ids of features that have selected hooks (leader_hooks.h). The second is a
     * subset of the first. */
    uint32_t observing_features, deriving_features;
    struct past_term *past_terms[GROUP_PAST_TERMS];
    struct open_run receipt_run;
    struct outbox outbox;
    struct handoffs handoffs;
};

/* The local replica's state in leader elections: its latest vote, and whether it is a candidate
 * (group.c). */
struct group_election {
    paxos_ballot last_promise; /* the promised ballot at the last check, and since when */
    uint64_t last_promise_at;
    bool campaigning; /* counted in node->replicas.campaigning */
};

/* The queue of commands that cannot run in this replication group yet (router/request.c). Other
 * modules call group_signal to have them retried. */
struct group_queue {
    struct list waiting;  /* waiting requests, in order, each with its wait reason */
    uint8_t wait_reasons; /* enum wait_reason: superset of the waiting requests' reasons */
    uint8_t signalled;    /* enum wait_reason: requests with these are retried in this iteration */
};

/* When the event loop next works on the group (loop.c). Other modules call group_mark_active,
 * group_mark_ready or group_wake. */
struct group_schedule {
    bool ready;     /* in node->replicas.ready_groups: group_end_iteration has work */
    bool busy;      /* an event has occurred since the group's last tick */
    bool quiescent; /* idle: Paxos needs no timer until a node's liveness changes */
    struct group *ready_next;
    struct list batching; /* in node->replicas.batching_groups */
    struct timer tick_timer;
};

/* This replica's part of the status report (STATE message) that the node regularly sends to the
 * other nodes (cluster/peers.c). */
struct replica_report {
    struct wire_state sent; /* the state last sent to peers */
    bool due;               /* `sent` may be out of date */
};

/* The leader's progress in changing its group's members and hash slots to the ones that the cluster
 * has planned for it (cluster/reconcile.c, cluster/merge.c). Changes that are not yet proposed are
 * discarded when the node stops leading. */
struct group_reconcile {
    uint64_t next_at;          /* next run of reconcile; 0: at the next tick */
    struct buf desired_config; /* membership to propose after the open batch; empty: none */
    bool draining;   /* writes wait, because an entry that must come last will be proposed */
    bool may_unseal; /* the group is sealed, and the meta group has allowed it to reopen */
    bool meta_request_pending;  /* a request about this group to the meta group is in flight */
    uint32_t meta_request_term; /* the term in which that request was sent */
    uint8_t flushes;            /* started in preparation for the next SPLIT, SEAL or MERGE entry */
    uint64_t drain_since;
    uint64_t reshape_position; /* position of a SPLIT, SEAL or MERGE entry in progress; 0: none */
    uint64_t sealed_since;
};

/* Tracks how much of the local replica's progress is safely on disk, which determines how much of
 * the write-ahead log must be kept (retention.c). */
struct group_retention {
    /* Flushes at which a witness can start (retention.c); position 0: none. Every data replica has
     * reached the first one. The second one is newer, and replaces it once that holds for it too.
     */
    struct witness_start {
        uint64_t position;
        struct buf record; /* the applied record */
    } witness_start, next_witness_start;
    uint64_t flush_retry_at;
    uint64_t
        chosen_durable; /* Position known to be chosen even after a crash; reported to peers. */
    /* The oldest and the newest commit index that were appended to the WAL but are not yet on disk,
     * each with its WAL sequence number; 0: none. Once on disk, they raise the commit index that
     * survives a crash. */
    uint64_t hint_next, hint_next_lsn, hint_last, hint_last_lsn;
};

/* Records which node hosts a replica that has sent messages but is not in the membership known
 * here, so that replies can reach it (members.c). */
struct group_non_member {
    uint16_t replica, node;
};

/* State that a follower needs to serve reads (txn_follower.c). */
struct group_follower {
    struct lock_table prepared; /* locks of prepared transactions */
    bool prepared_known;        /* `prepared` is loaded; the first follower read loads it */
    /* This follower serves no reads before this time, because its leader may be delaying replies
     * for a database snapshot, and a follower read could reveal those writes early. */
    uint64_t reads_after;
    /* The position of the last entry that took a database snapshot or changed the group's slots. A
     * read index from before that entry is not used (read_index.c). */
    uint64_t index_min;
};

/* The log entry whose replication latency is being measured (group.c, hot_keys.c). */
struct latency_sample {
    uint64_t position; /* 0: none */
    uint64_t proposed_at;
};

/* A temporary pause during which the leader starts no new transactions, so that the running ones
 * can finish (txn_locks.c). */
struct txn_pause {
    uint64_t until;     /* new transactions wait until this time, so that old ones drain */
    uint64_t age;       /* the pause applies only to transactions younger than this age */
    uint8_t skipped_by; /* as in struct lock_table; unless it is 0, only searches wait */
};

/* The number and the rate of commands that this node has executed in the group. loop.c computes the
 * rate. */
struct group_load {
    uint64_t total;
    uint64_t before; /* `total` a second ago */
    uint64_t rate;   /* per second */
};

/* Two samples of the local replica's chosen position, to recognize members that have fallen behind
 * (disk_space.c). */
struct group_progress {
    uint64_t older, newer;
    uint64_t sampled_at;      /* the time of `newer` */
    uint64_t deletes_fail_at; /* when delayed deletes begin to fail; 0 if none are delayed */
};

#endif
