/* The state of one node (struct node) and the services that all node modules use: time, operator
 * logging, the memory budget, facts about other nodes, and sending to them (peer.h).
 *
 * This module depends only on node/wire. It contains no policy and never calls higher modules.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_CORE_H
#define SYNOD_NODE_CORE_CORE_H

#include "base/timer.h"
#include "shard/key_layout.h"
#include "base/map.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "node/core/clock.h"
#include "node/core/group_log.h"
#include "node/core/node_state.h"
#include "redis/command/database.h"
#include "ring/ring.h"
#include "store/wal.h"

#define MS   1000000ull /* one millisecond in ns */
#define TICK (10 * MS)  /* resolution of node and group timers */
/* Writes stall when all memtables together exceed this multiple of memtable_bytes. */
#define MEMTABLE_STALL_FACTOR 8

#define INVALIDATE_ALL UINT64_MAX

struct node {
    struct io *io;
    const struct replica_hooks *replica_hooks;
    const struct router_hooks *router_hooks;
    const struct cluster_hooks *cluster_hooks;
    struct node_config config;
    struct identity identity;
    struct identity_write *identity_write; /* write of the identity file in progress, or NULL */
    bool identity_dirty;                   /* the identity changed after that write began */
    struct trace trace;
    char listen[64], peer_address[64], http[64], zone[32];
    char run_id[41];

    struct wal *wal;
    uint64_t wal_end_at_open; /* the WAL's end when it was opened */
    struct lease_table leases;
    bool active;            /* bootstrap or join is complete, and Paxos runs */
    bool dead;              /* node_fatal was called */
    bool started;           /* node_new succeeded */
    bool restart_requested; /* the storage engine must be reopened */
    bool stopping, shutdown_requested;
    struct shutdown_state shutdown;
    uint64_t started_at;
    int64_t started_ms;

    struct group **group;        /* indexed by id; no NULL below group_count */
    struct group *ready_groups;  /* groups with work for the end of this loop iteration */
    struct list batching_groups; /* groups whose batch waits for the running WAL write */
    struct peer_liveness peer_liveness[NODE_NODES_MAX + 1]; /* by node id, as of the last tick */
    /* elections in progress; elections started since the last tick */
    uint32_t campaigning, campaigns_started;
    uint32_t state_round;                   /* counts the rounds of STATE frames */
    uint64_t reported_keys, reported_leads; /* totals over all groups in the last STATE frame */
    uint32_t group_count, group_capacity;
    uint32_t *slot_group; /* slot -> group id */

    struct ring_settings ring;                      /* settings row of the local cluster map */
    struct ring_node ring_node[RING_NODES_MAX + 1]; /* node rows, by id */
    bool ring_known;                                /* this node has a copy of the cluster map */
    bool ring_dirty;                                /* the map file on disk is out of date */
    struct ring_save *ring_saving;                  /* write of the map file in progress, or NULL */
    bool ring_request_pending; /* a request of this node to the meta group is in flight */
    uint64_t ring_next_at, placement_driver_at;
    struct placement_driver *placement_driver;
    struct joining *joining;   /* set until this node has joined a cluster */
    struct list join_requests; /* new nodes that wait to join through this node (join.c) */
    uint32_t sending_count, installing_count;

    struct peer *peers[NODE_NODES_MAX + 1]; /* by id; NULL for this node and for unknown ids */
    uint16_t node_id_max;                   /* highest known node id */
    struct io_listener *client_listener, *peer_listener, *tls_listener, *http_listener;
    struct list http_clients; /* connections to the HTTP port (http.c) */
    struct node_host_info host_info;

    struct append_mark *marks; /* ring buffer of WAL appends that are not yet durable */
    uint32_t mark_head, mark_count, mark_capacity;

    struct value_cache *cache;
    struct view view;
    struct list clients, clients_with_replies; /* all clients; those with queued replies */
    struct map clients_by_id;
    uint32_t client_count;
    uint32_t iteration_commands; /* client commands in this loop iteration */
    struct {
        int64_t left_ns; /* remaining time of the slice */
        uint64_t at;     /* when left_ns was last updated */
        struct list waiting;
    } slice;                  /* time_slice.c */
    uint64_t clients_tick_at; /* time of the next clients_tick */
    uint64_t client_id, request_id;
    struct map requests_by_id; /* forwarded requests: id -> request */
    /* forwarded requests that wait for reply credit (flow_control.c) */
    struct list credit_waiters;
    uint32_t blocked_count;
    /* Requests from peers: hash of (origin node, client, group) -> the oldest waiting request. */
    struct map order_heads;
    /* size of the last reply that exceeded its credit (replica_evaluate) */
    size_t reply_bytes_needed;
    struct timer deadline_timer;   /* shared by all requests; set to the earliest deadline */
    uint64_t deadlines_checked_at; /* last run of request_check_deadlines */
    struct list requests;          /* all requests that have a deadline */
    struct list parked_requests;   /* requests without a deadline (blocked.c) */
    uint32_t request_count;
    struct list spare_requests;
    uint32_t spare_count;
    struct list learns; /* WAL reads for lagging followers (group.c) */
    /* requests evaluated here whose reply barrier is not yet ready */
    struct list evaluated_requests;
    struct buf scratch, scratch2;

    uint64_t now;             /* monotonic ns at the start of this iteration or handler */
    struct timer_heap timers; /* the heap of all timers */
    struct timer tick_timer;  /* runs the node's tick (node_due) */
    uint64_t ticked_at;
    bool had_event;             /* a handler has run since the last loop iteration */
    uint64_t last_iteration_at; /* used only by a mutant */
    struct clock clock;
    int64_t wall_ms; /* Unix time in ms according to `clock` */
    struct prng random;
    uint64_t leader_epoch; /* incremented when this node learns of any group's leader change */
    uint64_t terms_ended;  /* number of leader terms of this node that have ended */
    uint64_t heartbeat_at, state_at, wal_probe_at, leader_balance_at, flush_check_at;
    /* Total size of applied entries, and its value at the last memtable size check. */
    uint64_t applied_bytes, applied_bytes_at_check;
    bool wal_full;             /* the disk is nearly full: reject writes that need space */
    bool wal_blocked;          /* the WAL cannot be written at all: accept no entries */
    bool memtables_over_limit; /* a flush is due or running */
    bool write_stall;          /* flushes do not keep up, so writes wait */
    /* The storage engine's size on disk, refreshed every second, and the time of the next
     * refresh. */
    uint64_t engine_bytes, engine_bytes_at;
    uint64_t reclaim_at; /* on a full disk: time of the next flush and compaction */
    struct io_work reclaim;
    bool reclaiming;
    size_t batch_max, effects_max; /* bytes per log entry, chosen to fit a WAL segment */
    /* An entry was applied or a read was confirmed since replies were last released. */
    bool replies_ready;

    struct handshake_state handshake;
    struct pubsub_bus *pubsub;          /* subscriptions (pubsub_bus.c) */
    const struct audience *subscribers; /* the subscriptions, as commands query them */
    struct buf messages; /* pub/sub messages of commands that completed in this iteration */
    /* Sequence number of the subscription and invalidation updates sent to peers (pubsub_bus.c). */
    uint64_t pubsub_round;
    struct {          /* client-side caching (frontend/tracking.c) */
        bool enabled; /* some node has a tracking client */
        /* Keys written here in this iteration. Each item is a writer id (8 bytes) and a key (blob),
         * or INVALIDATE_ALL (8 bytes). */
        struct buf keys;
        uint64_t acked_round; /* all tracking clients' nodes have acknowledged this pubsub_round */
    } invalidation;
    struct tracking *tracking;
    struct access access;
    struct health health;
    struct availability availability;
    struct group_log group_log;
    struct node_stats stats;
    uint64_t ops_per_s, ops_at, ops_before; /* command rate over the last second */
    struct command_stats command_stats;
    struct expiry_stats expiry_stats[KEYS_DATABASES];
    struct slow_entry slow[SLOW_ENTRIES];
    uint64_t slow_count, slow_id, slow_max;
    int64_t slow_micros;
    uint64_t pause_until;      /* CLIENT PAUSE: client commands wait until this time */
    bool pause_all;            /* the pause covers reads too */
    uint32_t deferred_clients; /* number of clients with client.deferred set */
    uint64_t idle_timeout_ns;  /* close clients that are idle this long; 0: never */
    /* Values of Redis settings that are accepted but have no effect (config.c); NULL: all
     * defaults. */
    char **ignored_settings;
    int64_t begin_timeout_ms_max; /* upper bound for the TIMEOUT option of BEGIN */
    struct {
        /* Resident bytes and mem_allocated_total() at the last refresh; time of the next
         * refresh. */
        uint64_t resident_bytes, allocated_bytes, at;
        /* reply credit granted to leaders for large replies (flow_control.c) */
        uint64_t credit_bytes;
        /* Queued budget_work items, by thread pool; items that hold key locks are queued
         * separately. */
        struct list waiting[2], waiting_with_locks;
        bool prefer_lock_holders;
        uint32_t running[2];
    } memory;           /* memory_budget.c */
    struct list traces; /* TRACE commands in progress (trace.c) */
    struct scripts scripts;
    /* by command index: handler of a command that the node answers itself */
    const struct local_handler **server_commands;
    struct scrub *scrub;
    struct expiry *expiry;
    struct shadows *shadows;
    struct txn_gc *txn_gc; /* finished transactions whose records await deletion (txn_gc.c) */
    struct list txns; /* cross-group transactions that this node coordinates (txn_coordinator.c) */
    struct list db_snapshots;   /* database snapshots that this node is creating (db_snapshot.c) */
    struct list snapshot_opens; /* streams that wait until their database snapshot can be read */
    struct list snapshot_scans; /* SNAPSHOT SCAN commands in progress (frontend/snapshot.c) */
    /* cluster setting changes that clients wait for (cluster_config.c) */
    struct list setting_changes;
    struct list restores; /* RESTORE payloads that are being parsed (restore.c) */
    struct tasks *tasks;  /* task attempts of jobs on this node (task.c) */
    uint32_t pin_count;
    struct snapshot_poll snapshot_poll;
    /* jobs that this node owns, and job commands in progress (jobs/internal.h) */
    struct jobs *jobs;
    struct txn_queue txn_queue;
    uint64_t txn_seq;
    /* Lamport clock for transaction ages: the highest value assigned or received. Unix ms << 20,
     * plus a counter. */
    uint64_t txn_clock;
};

/* ---- time (monotonic, in ns) ---- */
/* Rounds `at` up to the next future multiple of TICK, so that timers with nearby deadlines wake the
 * node only once. */
static inline uint64_t node_round_to_tick(const struct node *n, uint64_t at)
{
    if (at <= n->now) at = n->now + 1;
    return at > UINT64_MAX - TICK ? UINT64_MAX : at + (TICK - (at - n->started_at) % TICK) % TICK;
}
/* Schedules the node's periodic work (node_on_timer) for time `at`, unless it is scheduled earlier.
 * That work also runs within one TICK of any event. */
static inline void node_schedule_tick(struct node *n, uint64_t at)
{
    timer_set(&n->timers, &n->tick_timer, node_round_to_tick(n, at));
}
/* Returns true if time `at` has been reached. Otherwise schedules a node tick for that time, so
 * that the caller is certain to run again. */
static inline bool node_due(struct node *n, uint64_t at)
{
    if (n->now < at) node_schedule_tick(n, at);
    return n->now >= at;
}
/* node_due for periodic work. *at is the next due time; when that is reached, the function advances
 * it by one period and returns true. */
static inline bool node_every(struct node *n, uint64_t *at, uint64_t period)
{
    bool due = n->now >= *at;
    if (due) *at = n->now + period - (n->now - n->started_at) % period;
    node_schedule_tick(n, *at);
    return due;
}

/* ---- core.c ---- */
/* Returns the highest cluster version that this node offers to its peers. With
 * --hold-cluster-version that is the present cluster version, which prevents an upgrade of the
 * version. */
static inline uint8_t node_cluster_version_max(const struct node *n)
{
    return n->config.hold_cluster_version ? n->ring.cluster_version : CLUSTER_VERSION;
}
/* Returns the highest cluster version that all nodes support. If `strict` is set, a disconnected
 * node counts as version 0. Otherwise only versions that nodes have announced count. */
uint8_t node_cluster_version_common(const struct node *n, bool strict);
/* Returns the cluster version whose features may be used. Before the first cluster map exists, this
 * is the highest version common to the nodes seen so far. */
static inline uint8_t node_cluster_version(const struct node *n)
{
    return n->ring.epoch ? n->ring.cluster_version : node_cluster_version_common(n, false);
}
static inline uint8_t node_databases(const struct node *n)
{
    if (node_cluster_version(n) < DATABASE_CLUSTER_VERSION) return 1;
    return n->config.databases ? n->config.databases : DATABASE_COUNT;
}
/* Bytes of working memory for one command. It is the quarter of the budget that is reserved for
 * running work, but at least enough to compute the largest reply. */
#define NODE_WORKING_MEMORY_MIN (128u << 20)
static inline size_t node_working_memory(const struct node *n)
{
    uint64_t share = n->config.budget_bytes / 4;
    return share > NODE_WORKING_MEMORY_MIN ? (size_t)share : NODE_WORKING_MEMORY_MIN;
}
/* Fills a command's view (its execution context) with the cluster settings and the ACL user that
 * `user_id` names (users_request_id). */
static inline void node_prepare_view(const struct node *n, uint32_t user_id, struct view *v)
{
    v->user = users_by_request_id(n->access.users, user_id);
    v->cluster_version = node_cluster_version(n);
    v->containment = n->config.containment;
    v->run_id_start = n->config.age.counters;
    v->databases = node_databases(n);
    v->audience = n->subscribers;
    v->events = n->ring.events;
    v->reports_reads = n->invalidation.enabled;
    v->memory_max = node_working_memory(n);
}
void node_log(struct node *n, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Marks the node dead and calls node_config.fatal with the formatted reason. Only the first call
 * has an effect. The function returns in the simulator. */
void node_fatal(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Like node_fatal, but calls node_config.restart, because a restart needs no operator action. */
void node_restart(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Call first in every I/O handler: refreshes the node's clocks and selects its trace buffer. */
void node_begin_event(struct node *n);
/* Returns true for this node, and for a connected peer from which a message arrived within the
 * election timeout. */
bool node_is_reachable(struct node *n, uint16_t id);
/* Returns the id of the node that has taken over the address of dead node `id`, or 0 if there is
 * none. */
uint16_t node_replacement(const struct node *n, uint16_t id);
bool node_has_peers(const struct node *n); /* the cluster map lists more than one node */
/* Returns true if the node is in the cluster map and was not removed. */
static inline bool node_is_member(const struct node *n, uint16_t id)
{
    return n->ring_node[id].id && n->ring_node[id].state != RING_NODE_REMOVED;
}
/* Returns false if the peer reports a slow WAL, a partition, a full disk or a shutdown. */
bool peer_accepts_leadership(const struct node *n, uint16_t other);
/* Returns the ms since the first attempt of the transaction whose age (see txn_clock) is
 * `start`. */
int64_t txn_age_ms(const struct node *n, uint64_t start);
/* Returns the client address of node `id`. The string belongs to the node. */
const char *node_client_address(const struct node *n, uint16_t id);

#endif
