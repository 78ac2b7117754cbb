/* What struct node has of the rooms above, by value. */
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
    bool failing;   /* since then, or not; */
    bool unhealthy; /* ... long enough */
};

struct health { /* of the log device, and of the links to others (health.c) */
    struct health_condition slow_wal, partitioned, disk_full, clock_skewed;
    uint64_t check_at, full_check_at;
    uint64_t writes, write_ns; /* of the log, at the last look */
    uint64_t write_us;         /* a write took, lately */
    uint64_t reachable_nodes;  /* other nodes */
};

struct availability { /* cluster/availability.c; times are node times in ns */
    bool changed; /* a peer's statements or its reachability, since the last scan of the groups */
    uint64_t leader_epoch, scanned_at; /* at that scan */
    uint64_t scan_at;                  /* the next scan, if nothing changes; UINT64_MAX: none */
    uint64_t ticked_at;                /* the last tick while the node took part; 0: none */
    uint64_t remind_at; /* of the next lines about peers that never answered; UINT64_MAX: none */
};

struct handshake_state { /* of the peer port (handshake.c) */
    struct list pending;
    uint32_t count;
    uint64_t challenges, warn_at;
};

#define ACCESS_THROTTLE_SOURCES 64

#define ACCESS_DENIALS_MAX 128 /* of ACL LOG, until CONFIG SET says otherwise */

struct access { /* who may be a client (auth.c), and who looks on (audit.c) */
    struct users *users;
    struct buf row;      /* that they are of, */
    uint64_t epoch;      /* ... in the map; 0: it has none yet */
    uint64_t offer_at;   /* then: when to give it those of the file */
    struct buf password; /* --requirepass, as a rule */
    struct user rescue_user;
    struct auth_throttle {
        uint64_t from;      /* hash of the address that a wrong password came from last */
        uint64_t until[32]; /* by hash of the name: when they are paid for */
    } throttle[ACCESS_THROTTLE_SOURCES];
    struct rate_limit audit_rate; /* audit lines about unauthenticated clients */
    struct rate_limit http_warning_rate;
    struct client *current_client; /* who is at the gate; NULL: a script */
    struct acl_log_entry *denials; /* ACL LOG, the newest first */
    uint64_t denial_id, denials_max;
    struct list monitors;
};

struct shutdown_state { /* of a node that stops (shutdown.c) */
    uint64_t since, check_at, busy_at;
    uint64_t peer_commands; /* commands of peers, at the last look */
};

struct snapshot_poll { /* the periodic read of snapshot leases (coordinator/snapshot_lease.c) */
    uint64_t next_at, requested_at;
    bool pending;
};

struct append_mark { /* which of a group's appends a log record was */
    uint64_t wal_lsn, lsn;
    uint64_t position; /* of an entry; 0: something else */
    struct group *group;
};

struct txn_queue {     /* transactions that wait for contended keys (coordinator/txn_queue.h) */
    struct map keys;   /* hash of an owned key -> its FIFO */
    uint32_t waiting;  /* in all FIFOs */
    uint64_t arrivals; /* transactions that ever waited */
};

struct node_stats {
    uint64_t commands, connections, rejected, forwarded, forwarded_in, evaluated, misses, entries,
        effects_bytes;
    uint64_t offloaded, follower_reads, not_done, unknown, bad_frames, reads_lease, reads_quorum,
        elections, learned, refused_full, refused_memory, expired, snapshots_sent,
        snapshots_received;
    uint64_t keys_found, keys_absent; /* by commands that only read */
    uint64_t net_in, net_out;
    uint64_t expiry_prefetches;
    uint64_t denied[DENIED_AUTH + 1];
    uint64_t slow_clients_closed; /* clients that were closed for reading nothing */
    uint64_t txn_committed, txn_retried, txn_aborted; /* over groups, coordinated here */
    uint64_t lock_conflicts; /* attempts, in groups led here, that found a key locked */
    uint64_t txn_stalled; /* attempts that released their locks early (coordinator/txn_stall.c) */
    uint64_t txn_readers_aborted; /* in groups led here (replica/lock_order.c) */
    /* Requests that were not executed, by cause (router/timeout.c, coordinator/txn_queue.h). */
    uint64_t refused_overload, refused_locked, refused_no_leader, refused_timeout;
    uint64_t db_snapshots_created, db_snapshots_aborted; /* coordinated here; void: attempts */
    uint64_t freeze_last_ns, freeze_max_ns;              /* of groups led here, for cuts */
};

/* What concerns a group at rest and is no event of its own, of one other node. */
struct peer_liveness {
    bool silent, connected, supports;
    uint64_t mark;
};

/* Libraries, as this node last heard of them from group 0 (script.c). */
struct scripts {
    struct script_engine *engine;
    struct buf rows;          /* of all libraries: blobs */
    struct script_name *name; /* their functions, rising; slices of `rows` */
    uint32_t names;
    uint64_t version;
    uint64_t requested_at, failed_at; /* when the last answer, or none, was asked for; 0: never */
    uint64_t changed_at;        /* a client of this node changed something then, or may have */
    uint64_t pending_since;     /* an answer is under way; 0: none */
    struct buf text;            /* of the command that is being resolved */
    struct rate_limit log_rate; /* lines of redis.log() */
};

struct slow_entry {
    uint64_t id;
    int64_t at_ms, micros; /* from its arrival until its answer could leave */
    struct buf args;       /* blobs: its words */
    char client[64], client_name[64];
};

#define SLOW_ENTRIES             128
#define COMMAND_STATS_ERRORS_MAX 32

struct command_stat {
    struct latency_histogram latency;
    uint64_t failed;
};

struct command_stats {            /* since the start, or CONFIG RESETSTAT (command_stats.c) */
    struct command_stat *command; /* in the order of the command table; NULL: none */
    struct error_stat {
        char name[32];
        uint64_t count;
    } error[COMMAND_STATS_ERRORS_MAX];
    uint64_t errors;
    /* Of what is led here (replica/hot_keys.c): a request until it could be evaluated; that; an
     * entry until it was chosen. */
    struct latency_histogram queue, evaluate, replicate;
    struct hot_key {
        uint64_t hash, weight;
        uint8_t db, size;
        uint8_t name[126]; /* its beginning */
    } hot[32];
    uint64_t decayed_at;
};

/* Of one database's keys, by a sample. */
struct expiry_stats {
    double share, ttl_ms;           /* that expire, and in how long on average */
    double keys, expiring, ttl_sum; /* ... as answers come */
    uint32_t pending;
    uint64_t next_at;
};

#endif
