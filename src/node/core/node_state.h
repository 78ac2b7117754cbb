/* Small structs that struct node and its parts (node_modules.h) embed by value. Each struct names
 * the module that owns it. Times are monotonic ns unless a name gives another unit. */
#ifndef SYNOD_NODE_CORE_NODE_STATE_H
#define SYNOD_NODE_CORE_NODE_STATE_H

#include "node/core/peer.h"
#include "base/rate_limit.h"
#include "base/map.h"
#include "base/histogram.h"
#include "redis/acl/users.h"
#include "script/engine.h"

struct health_condition {
    uint64_t since;
    bool failing;   /* the latest check failed; this has not changed since `since` */
    bool unhealthy; /* debounced: follows `failing` once that has lasted long enough */
};

struct pauses {           /* cluster/pauses.c */
    uint64_t late_us;     /* the mean lateness of the heartbeat timer */
    uint64_t load_lag_us; /* the delay of a round trip that this node's load can explain */
    uint64_t starved_us;  /* the time for which it has waited for a core in about the last second */
    uint32_t pause_ms;    /* the longest of its recent pauses, if they repeat; otherwise 0 */
    uint32_t patience_ms; /* is added to the election timeout */
    uint64_t last_at, halve_at;      /* the end of the last pause; the next decay of pause_ms */
    uint64_t sent_at, cpu_ns, bytes; /* the time and the counters of the last heartbeat */
};

struct health { /* of the WAL device, network, disk space and clock (health.c) */
    struct health_condition slow_wal, stalled, partitioned, disk_full, clock_skewed;
    struct probation probation; /* as agreed by the peers (sickness.c) */
    struct pauses pauses;
    uint64_t check_at, full_check_at, compare_at;
    uint64_t writes, write_ns; /* WAL counters at the last check */
    uint64_t write_us;         /* recent average duration of a WAL write */
    uint64_t reach;            /* the weight (hosts.h) of this node and of those that it reaches */
};

struct availability { /* cluster/availability.c; times are node times in ns */
    bool changed; /* a peer's reports or reachability changed since the last scan of the groups */
    uint64_t leader_epoch, scanned_at; /* both as of the last scan of the groups */
    uint64_t scan_at;                  /* the next scan, if nothing changes; UINT64_MAX: none */
    uint64_t ticked_at;                /* the last tick while the node was active; 0: none */
    uint64_t first_served_at;          /* the first scan that found a leader; 0: none yet */
    uint64_t remind_at; /* next warning about peers that never connected; UINT64_MAX: none */
};

struct handshake_state { /* peer connections that have not completed the handshake (handshake.c) */
    struct list pending;
    uint32_t count;
    uint64_t challenges, warn_at;
};

#define ACCESS_THROTTLE_SOURCES 64

struct access { /* client authentication (auth.c), audit log and MONITOR (audit.c) */
    struct users *users;
    struct buf row;    /* the cluster map row from which `users` was parsed */
    uint64_t epoch;    /* epoch of that row; 0: the map has no users yet */
    uint64_t offer_at; /* if epoch is 0: when to propose the ACL file's users to the map */
    bool row_is_own;   /* `row` is from this node's ACL file, or empty, and not yet from the map */
    struct file_edits *edits; /* cluster/file_edits.h */
    struct buf password;      /* --requirepass, as ACL rules */
    struct user rescue_user;
    struct auth_throttle {
        uint64_t from;      /* hash of the address that last sent a wrong password */
        uint64_t until[32]; /* by hash of the user name: end of the penalty for wrong passwords */
    } throttle[ACCESS_THROTTLE_SOURCES];
    struct rate_limit audit_rate; /* audit lines about unauthenticated clients */
    struct rate_limit http_warning_rate;
    struct client *current_client; /* client whose permissions are being checked; NULL: a script */
    struct acl_log_entry *denials; /* ACL LOG, newest first */
    uint64_t denial_id;
    struct list ended_logins; /* of the clients that are about to be closed (frontend/login.h) */
    uint64_t login_closes;    /* connections that were closed because their login had ended */
    struct list monitors;
    bool monitored; /* another node has MONITOR clients */
};

struct shutdown_state { /* progress of a graceful shutdown (shutdown.c) */
    bool requested;     /* a client sent SHUTDOWN */
    bool stopping;      /* the node has begun to hand over its groups and clients */
    uint64_t since, check_at, busy_at;
    uint64_t peer_commands; /* commands received from peers, as of the last check */
};

struct snapshot_poll { /* the periodic read of snapshot leases (db_snapshot/snapshot_lease.c) */
    uint64_t next_at, requested_at;
    bool pending;
};

struct append_mark { /* maps a WAL sequence number to a group's Paxos sequence number */
    uint64_t wal_lsn, lsn;
    uint64_t position; /* log position if the record is an entry; otherwise 0 */
    struct group *group;
};

struct txn_queue {   /* transactions that wait for contended keys (coordinator/batch/txn_queue.h) */
    struct map keys; /* hash of a contended key -> its FIFO */
    uint32_t waiting;  /* transactions in all FIFOs */
    uint64_t arrivals; /* transactions that ever waited */
};

struct txn_batch_stats { /* counters of transaction batching (coordinator/batch/txn_batch.h) */
    uint64_t committed, members; /* committed batches of two or more members, and their members */
    uint64_t dissolved;          /* batches whose members had to run alone */
    uint64_t aborted;            /* other batches whose members returned to the queue */
    uint64_t unknown;            /* batches that ended with an unknown outcome */
    uint64_t left;               /* members that left a batch before they had run */
    uint64_t failed;             /* runs of a member other than the head that produced an error */
};

#define TXN_POOL_BATCHES 2

struct txn_pool { /* transactions that wait for a batch (txn_pool.c) */
    struct list waiting;
    uint32_t count;
    uint32_t unrelated_max; /* that join the head of the next batch; at least 1 */
    struct txn_pool_batch {
        const struct transaction *head; /* NULL: none */
        uint64_t recent_until;
    } started[TXN_POOL_BATCHES];
};

struct txn_pools {
    struct txn_pool reads, writes;
    uint64_t measured_at, busy_ns; /* io_loop_stats.busy_ns at that time */
    bool is_busy;
};

struct time_slice {  /* the time allowance of the current phase of an iteration (time_slice.c) */
    int64_t left_ns; /* remaining time of the slice */
    uint64_t at;     /* when left_ns was last updated */
    struct list waiting; /* work that waits for a later slice */
};

struct memory_budget { /* memory use, and offloaded work that waits for memory (memory_budget.c) */
    /* The process's resident bytes and its total allocated bytes at the last memory measurement,
     * and the time of the next measurement. */
    uint64_t resident_bytes, allocated_bytes, at;
    bool is_purged; /* freed pages returned to the kernel before the last measurement */
    /* Background tasks that wait for their turn to build a large reply, in one queue per thread
     * pool. Tasks that hold key locks have a separate queue. */
    struct list waiting[2], waiting_with_locks;
    bool prefer_lock_holders;
    struct list running[2];
    _Atomic uint64_t reserved_bytes; /* by the running tasks (budget_work_watch) */
};

/* Invalidation messages for Redis client-side caching (CLIENT TRACKING). replica/key_watchers.c
 * collects the written keys, and frontend/pubsub/pubsub_bus.c sends them. */
struct cache_invalidation {
    bool enabled; /* some node has a tracking client */
    /* The keys written on this node in this event loop iteration, which clients must drop from
     * their caches. Each item is the writing client's id (8 bytes) and a length-prefixed key, or
     * the marker INVALIDATE_ALL (8 bytes). */
    struct buf keys;
    uint64_t acked_round; /* all tracking clients' nodes have acknowledged this pubsub.round */
};

struct node_stats {
    uint64_t commands, connections, rejected, forwarded, forwarded_in, evaluated, misses, entries,
        effects_bytes;
    uint64_t replies_recovered, writes_resent; /* router/in_doubt.c */
    uint64_t offloaded, follower_reads, not_done, unknown, bad_frames, reads_lease, reads_quorum,
        elections, learned, refused_full, refused_memory, expired, evicted, snapshots_sent,
        snapshots_received;
    /* Linearizable reads that a local follower served, the requests for a read index, and the reads
     * that were forwarded after they had waited (frontend/follower_reads.h). */
    uint64_t read_index_reads, read_index_rounds, read_index_forwarded;
    uint64_t keys_found, keys_absent; /* keyspace hits and misses of read-only commands */
    uint64_t net_in, net_out;         /* bytes from and to clients */
    uint64_t peer_in, peer_out;       /* bytes of frames from and to other nodes */
    /* Bytes sent to lagging replicas: entries from the WAL, and chunks of snapshots. */
    uint64_t catch_up_log_bytes, catch_up_snapshot_bytes;
    uint64_t expiry_prefetches;
    uint64_t denied[DENIED_AUTH + 1];
    uint64_t slow_clients_closed; /* clients disconnected because they read no replies */
    /* Counts of the committed, retried and aborted multi-group transactions that this node has
     * coordinated. */
    uint64_t txn_committed, txn_retried, txn_aborted;
    uint64_t lock_conflicts; /* attempts, in groups led here, that found a key locked */
    uint64_t txn_stalled;    /* attempts that released their locks early (txn_stall.c) */
    /* Runs of scripts on a stack of their own, their waits for locks or rows, the turns that they
     * used up, and the scripts that SCRIPT KILL aborted (coordinator/eval/txn_script.c). */
    uint64_t scripts_paused, script_waits, script_yields, scripts_killed;
    uint64_t txn_readers_aborted; /* in groups led here (replica/lock_order.c) */
    /* Counts of the commands that were rejected without being executed, by cause: overload, a
     * locked key, no leader, or a timeout. */
    uint64_t refused_overload, refused_locked, refused_no_leader, refused_timeout;
    /* Counts of the cluster-wide database snapshots that this node has created, and of its attempts
     * that were aborted. */
    uint64_t db_snapshots_created, db_snapshots_aborted;
    /* The latest and the longest time, in ns, for which a group led by this node delayed its
     * replies while a database snapshot was created. */
    uint64_t freeze_last_ns, freeze_max_ns;
};

/* The last observed connection and heartbeat status of another node. Idle replication groups run no
 * timers, so a change of this status wakes them, for example to elect a new leader. */
struct peer_liveness {
    uint16_t node;
    bool silent, connected, supports, in_contact;
    uint64_t mark;
};

/* This node's cache of the Lua function libraries (FUNCTION LOAD). Replication group 0 stores the
 * authoritative copy (script.c). */
struct scripts {
    struct script_engine *engine;
    struct buf rows;          /* all libraries, as blobs */
    struct script_name *name; /* their functions, sorted; the names point into `rows` */
    uint32_t names;
    uint64_t version;
    /* The send times of the last successful request for the libraries, and of the request in
     * flight; 0: none. */
    uint64_t requested_at, pending_since;
    /* ring_settings.library_changes at those two times */
    uint64_t fetched_changes, pending_changes;
    /* ring_settings.script_flushes when the script cache was last cleared, and that time */
    uint64_t script_flushes, flushed_at;
    uint64_t prefetch_at;       /* the earliest time of the next request that no client waits for */
    uint64_t check_at;          /* when the clients that wait for a fetch are next checked */
    struct buf text;            /* text of the command that is being resolved */
    struct rate_limit log_rate; /* lines of redis.log() */
};

#define COMMAND_LOG_ENTRIES      128
#define COMMAND_STATS_ERRORS_MAX 32

struct command_stat {
    struct latency_histogram latency;
    uint64_t failed;
    uint64_t rejected; /* by admission; these calls are not in `latency` */
};

#define SLOT_SAMPLES_MAX 512

/* A ring buffer of the hash slots of commands that this node has evaluated as leader, one slot for
 * each sampled command (replica/hot_keys.c). */
struct slot_samples {
    uint16_t slot[SLOT_SAMPLES_MAX];
    uint32_t count, next;
    bool wanted; /* the slot of the current command is not recorded yet */
};

/* The counters here and in struct node_stats never decrease, so that any two readings give a rate.
 * CONFIG RESETSTAT only records their values, which INFO then subtracts. */
struct stats_baseline {
    struct node_stats node;
    uint64_t errors, stalls;
    struct command_stat command[]; /* by command index */
};

struct command_stats {               /* since startup (command_stats.c) */
    struct stats_baseline *baseline; /* NULL before the first CONFIG RESETSTAT */
    struct command_stat *command;    /* by command index; NULL: nothing recorded yet */
    uint64_t save_rejected_at;       /* the time of the latest SAVE or BGSAVE, or 0 */
    struct error_stat {
        char name[32];
        uint64_t count, baseline;
    } error[COMMAND_STATS_ERRORS_MAX];
    uint64_t errors;
    /* Latency histograms for the groups that this node leads: a command's wait before it runs, its
     * execution, and a log entry's time from proposal until it is committed
     * (replica/hot_keys.c). */
    struct latency_histogram queue, evaluate, replicate;
    struct hot_key {
        uint64_t hash, weight;
        uint8_t db, size;
        uint8_t name[126]; /* prefix of the key */
    } hot[32];
    uint64_t decayed_at;
    struct slot_samples slots;
    struct traffic *traffic; /* core/traffic.h */
};

#endif
