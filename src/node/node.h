/* A node: the groups it has replicas of, its log, its connections to peers and clients. It orders
 * persist, send and apply over struct io, and is the same code in the server and in the simulator.
 * Everything hangs from struct node; many may live in one process.
 *
 * Life: node_new opens the data directory behind io (identity, log), recovers, listens, and
 * installs itself as io->client; from then on the io drives it. node_free lets go of everything
 * without waiting, for what was acknowledged is on disk; so the io must have ended before it:
 * nothing of the pool runs any more, no write is under way, and nothing calls back. */
#ifndef SYNOD_NODE_H
#define SYNOD_NODE_H

#include "base/io.h"
#include "base/log_level.h"
#include "base/trace.h"
#include "paxos/paxos.h"
#include "store/engine.h"

#define NODE_NODES_MAX         63 /* as RING_NODES_MAX */
#define NODE_INITIAL_NODES_MAX 16 /* nodes that found a cluster */
#define NODE_GROUPS_MAX        16384
#define NODE_PASSWORD_MAX      512 /* bytes */
#define NODE_JOB_EXTRA_SLOTS                                                                       \
    8 /* attempts more than job_slots, one each for jobs that have none here */

enum node_read_mode { NODE_READ_LEASE, NODE_READ_QUORUM };

enum node_replica_event {
    NODE_REPLICA_OPENED,    /* found in the store at start; position 0 if a snapshot is missing */
    NODE_REPLICA_CREATED,   /* made empty, on a leader's word */
    NODE_REPLICA_SPLIT,     /* the upper half of another one, which was split at `position` */
    NODE_REPLICA_INSTALLED, /* the snapshot of `position` has come whole */
    NODE_REPLICA_DROPPED,   /* it is gone for good */
    NODE_REPLICA_MERGED,    /* its left neighbour took its slots over; it will be dropped */
    NODE_REPLICA_SNAPSHOT_STARTED, /* a snapshot sets out from here */
    NODE_REPLICA_SNAPSHOT_RESUMED, /* and goes on after a connection was lost */
    NODE_REPLICA_DIVERGED,         /* it has applied something else than the others */
};

#define NODE_SETTINGS_MAX 16

/* Settings of the program's own, for CONFIG. Both functions get node_config.ctx. */
struct node_settings {
    const char *name[NODE_SETTINGS_MAX]; /* NULL behind the last */
    const char *(*get)(void *ctx, size_t i);
    /* All or none; value[i] NULL: that one stays. False: `error` has a line. */
    bool (*set)(void *ctx, const struct bytes *const *value, char *error, size_t error_size);
};

struct containment; /* redis/command/contain.h */

struct node_config {
    const char *listen;                  /* where clients connect, "host:port" */
    const char *peer;                    /* where nodes connect */
    const char *bind_client, *bind_peer; /* where it listens for them; NULL: there */
    const char *http;                    /* where http will be served; shown only; may be NULL */
    const char *zone;                    /* may be NULL */
    const char *initial_cluster; /* founding nodes' peer addresses, comma separated, the same on
                                  * each; NULL: a cluster of one, or as the data directory says */
    const char *join;            /* peer address of any node of the cluster to join; NULL: none */
    bool witness; /* it joins as a witness: votes and keeps a log, holds no data; with join */
    bool restored_from_backup; /* all nodes' disks were set back to copies: it forgets whom it met,
                      and that it was refused */
    uint32_t groups;           /* at founding; 0: 16 */
    uint32_t replicas;         /* per group; 0: 3, or as many as found it up to 5 */
    uint32_t capacity;         /* how much of the data this node takes; 0: 100, one share */
    uint32_t dead_node_timeout_ms; /* at founding; how long a silent node keeps its place; 0: 5
                                      minutes */
    uint8_t read_mode;             /* enum node_read_mode */
    uint8_t databases;             /* that clients may select; 0: DATABASE_COUNT */
    bool redirect;       /* answer -MOVED for keys that are led elsewhere, instead of forwarding */
    struct bytes secret; /* that nodes prove to each other; borrowed until node_free; empty: none */
    const char *password;        /* of clients (requirepass); may be NULL */
    const char *rescue_password; /* the password of who may repair the users; may be NULL */
    /* Reads the file of users into `text`, or writes it; 0 or a negative errno. NULL: there is
     * none. */
    int (*users_file)(void *ctx, bool write, struct buf *text);
    void (*audit)(void *ctx, struct bytes line); /* of JSON, with its end; may be NULL */
    const struct node_settings *settings;        /* may be NULL */
    const char *bind_tls, *bind_http;            /* where it listens too; NULL: it does not */
    int tls_port_offset;        /* on all nodes the port for TLS is so far from the plain one */
    struct bytes other_secret;  /* is taken too, from who dials */
    bool no_client_handoff;     /* none is told the address of another node to move to */
    bool hold_cluster_version;  /* it says that it can no more than the version before, so that can
                                   come back */
    bool scripting_disabled;    /* this node accepts and runs no Lua: scripts, functions, jobs */
    bool protected_mode;        /* without a password only clients on this machine are served */
    struct engine *engine;      /* opened by the caller, closed by it after node_free */
    uint64_t wal_segment_bytes; /* 0: 64 MiB */
    uint64_t wal_quota_bytes;   /* 0: 1 GiB */
    uint64_t budget_bytes; /* of the process; beyond it clients' commands are refused; 0: none */
    size_t
        memtable_bytes; /* of recent and frozen tables, before the largest is flushed; 0: 64 MiB */
    size_t cache_bytes; /* value cache; 0: 32 MiB */
    uint64_t inline_read_ns; /* what a read may compute in a turn, roughly: then it is done on
                         another thread; 0: 2 ms */
    uint64_t
        inline_write_ns; /* the same of what needs locks there, and a copy; 0: five times as much */
    uint32_t lease_ms;   /* 0: 400 */
    uint32_t drift_ppm;  /* 0: 5000 */
    uint32_t heartbeat_ms;   /* 0: 50 */
    uint32_t election_ms;    /* 0: 300 */
    uint32_t campaigns_max;  /* groups of this node that campaign at once; 0: 128 */
    uint32_t txn_queue_ms;   /* longest expected wait for a contended key; 0: 7000 */
    uint32_t clients_max;    /* 0: 10000 */
    uint32_t clients_limit;  /* no more may be asked for; 0: a million */
    uint32_t job_slots;      /* attempts of jobs' tasks at once; 0: none */
    const char *job_dir;     /* where their unnamed files are made; NULL: outputs stay in memory */
    const char *job_program; /* of a nursery of workers for users' Lua (job/fork_server.h); NULL:
                                Lua runs in the node's own process */
    uint64_t snapshot_rate;  /* bytes a second of each snapshot that is sent; 0: no limit */
    size_t snapshot_chunk;   /* bytes of a chunk of one; 0: SNAPSHOT_CHUNK */
    /* For tests, to make a new cluster look old; the same on all its nodes. */
    struct node_age {
        uint64_t counters;   /* counters that only rise start here instead of at 0 */
        uint16_t replica_id; /* a founding group's next replica id; 0: the first free one */
    } age;
    struct trace *trace;             /* where its last events go; NULL: a place of its own */
    struct containment *containment; /* borrowed until node_free; NULL: all assertions are fatal */
    const char *backend_name;        /* for INFO: "io_uring", "epoll", "sim" */

    log_line_fn *log_line; /* one line for the operator; may be NULL */
    /* The node cannot go on (a log write failed, its disk was replaced, ...): must end this node
     * and not return into it. In the server: prints and _exits; in the simulator: a longjmp-free
     * "crash me now" that marks the node dead, after which every io call made while unwinding is
     * ignored. */
    void (*fatal)(void *ctx, const char *reason);
    /* The same, but the next start goes on by itself (after node_set_aside): it may come at once.
     * NULL: fatal is called. */
    void (*restart)(void *ctx, const char *reason);
    /* For checkers: an entry is chosen and was applied (valid) or skipped here. May be NULL. */
    void (*on_applied)(void *ctx, uint32_t group, const struct paxos_entry *entry, bool valid,
                       uint64_t effects_hash);
    /* For checkers: what became of a replica here. position and last_valid: what its state is from
     * now on, or that of the snapshot. May be NULL. */
    void (*on_replica_event)(void *ctx, enum node_replica_event event, uint32_t group,
                             uint16_t replica, uint64_t position, struct paxos_id last_valid);
    /* Bytes of memory that the process has; what is more than `enough`, and free, it gives back to
     * the kernel first. May be NULL. */
    uint64_t (*resident_bytes)(void *ctx, uint64_t target_bytes);
    void *ctx;
};

struct node;

/* NULL on failure, with one line in error that says what failed and what to do. */
struct node *node_new(struct io *io, const struct node_config *config, char *error,
                      size_t error_size);
void node_free(struct node *n);

/* A data directory of the past (config.again): its disk id, or 0 if it is none, or none that may be
 * given up. Before the engine is opened the embedder moves all but the file "identity" elsewhere,
 * and then makes the rest one of a node that is to join. Blocking. */
uint64_t node_rolled_back_disk_id(struct io *io);
int node_reset_for_rejoin(struct io *io); /* 0 or a negative errno */

/* ---- the worst day (unsafe_recovery.c): for the data directory of a node that does not run ----
 */

/* What it has of a group. */
struct node_surviving_replica {
    uint32_t group;
    uint16_t replica, slot_lo, slot_hi;
    struct paxos_config config; /* as it knows it */
    uint64_t applied;           /* in its store; the rest is in its log, */
    uint64_t last;              /* up to this position */
    paxos_ballot ballot;        /* of its last word */
    int64_t at_ms;              /* the group's time there */
    int64_t recovered_ms;       /* it was recovered before; 0: never */
};
/* Of all groups, rising. The array is the caller's (mem_free). False: error says why. */
bool node_surviving_replicas(struct io *io, struct engine *e, struct node_surviving_replica **out,
                             uint32_t *count, char *error, size_t error_size);
/* From now on this replica alone is the group: with the next start it goes on with all that it has,
 * and others are made of it. 0 or a negative errno. */
int node_unsafe_recover(struct io *io, struct engine *e, const struct node_surviving_replica *s,
                        int64_t now_ms);

/* What only the program around it knows, for INFO, status and metrics. */
struct node_host_info {
    int64_t certificate_expiry_s; /* since 1970; 0: it has none */
    uint64_t audit_lost_bytes;    /* bytes that could not be written */
};
struct node_host_info *node_host_info(struct node *n);

/* Hands its leaderships over, and asks for none. */
void node_resign(struct node *n);
/* An orderly stop: resigns, sends clients away, answers what it has read. True once done, within
 * some seconds (poll it each turn). */
bool node_stop(struct node *n);

/* A client asked for SHUTDOWN. */
bool node_wants_stop(const struct node *n);
bool node_wants_restart(const struct node *n); /* ... to be started again, and its engine too */

/* What a checker wants to know of one replica here. False: no such group here. */
struct node_group_view {
    uint16_t leader_node; /* 0: unknown */
    bool is_leader, serving;
    paxos_ballot promised;
    uint64_t chosen, applied, flushed;
    uint64_t accepted;  /* the last position */
    uint64_t log_first; /* the first position that the log still has; 0: none */
    struct paxos_id last_valid;
    bool installing; /* a snapshot: applied, flushed and last_valid are 0 */
    bool suspect;    /* it is to be rebuilt from a peer */
    uint16_t replica, slot_lo, slot_hi;
    uint64_t config_position;
    struct paxos_config config;
};
bool node_group(struct node *n, uint32_t group, struct node_group_view *out);
uint32_t node_group_count(const struct node *n);
/* What this node has of jobs, for checks: rows in its replica of group 0, as applied and without
 * what waits to be swept (blocking); attempts of tasks that run or wait; bytes of their outputs. */
struct node_jobs {
    uint32_t rows, attempts;
    uint64_t bytes;
};
void node_jobs(struct node *n, struct node_jobs *out);
/* Digest of the group's live data here at `*position` (blocking; see space_digest). */
bool node_digest(struct node *n, uint32_t group, uint64_t *position, uint64_t *digest,
                 uint64_t *keys);
uint16_t node_id(const struct node *n);    /* 0: of no cluster yet */
bool node_is_active(const struct node *n); /* founded, or joined */
/* Has the one recorded the present life of the other? */
bool node_knows_incarnation(const struct node *n, const struct node *of);
/* A row of the cluster map as this node knows it (ring/ring.h has types and rows). False: none. */
struct ring_row;
bool node_ring_row(const struct node *n, uint8_t type, uint32_t id, struct ring_row *out);
/* Walks the invariants of everything in the node, ASSERTing each. */
void node_check(struct node *n);
/* What each snapshot that is sent may take from now on: bytes a second; 0: no limit. */
void node_limit_snapshots(struct node *n, uint64_t bytes_per_s);
/* Reads all of its store at once for damage, instead of a little at a time. */
void node_scrub(struct node *n);

#endif
