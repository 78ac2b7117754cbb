/* core: the state of one node, and what all rooms need of it: its time, its log for the operator,
 * its memory budget, what it knows of other nodes and a way to say something to them (peer.h).
 *
 * For every room; it uses `wire` alone. It decides nothing, and calls nobody back. All of it
 * belongs to the reactor. */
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

#define MS                    1000000ull /* ns */
#define TICK                  (10 * MS)  /* how exactly a node and its groups keep their times */
#define MEMTABLE_STALL_FACTOR 8          /* times memory_bytes: then writes wait for flushing */

#define INVALIDATE_ALL UINT64_MAX

struct node {
    struct io *io;
    const struct replica_hooks *replica_hooks;
    const struct router_hooks *router_hooks;
    const struct cluster_hooks *cluster_hooks;
    struct node_config config;
    struct identity identity;
    struct identity_write *identity_write; /* it is being written */
    bool identity_dirty;                   /* ... and has changed since */
    struct trace trace;
    char listen[64], peer_address[64], http[64], zone[32];
    char run_id[41];

    struct wal *wal;
    uint64_t wal_end_at_open; /* when it was opened */
    struct lease_table leases;
    bool active;            /* founded, and paxos started */
    bool dead;              /* fatal was called */
    bool started;           /* node_new succeeded */
    bool restart_requested; /* the store is to be opened anew */
    bool stopping, shutdown_requested;
    struct shutdown_state shutdown;
    uint64_t started_at;
    int64_t started_ms;

    struct group **group;        /* [id]; none is NULL below group_count */
    struct group *ready_groups;  /* those with something to do at the end of this turn */
    struct list batching_groups; /* those whose batch waits for the end of the log's write */
    struct peer_liveness peer_liveness[NODE_NODES_MAX + 1]; /* [id], at the last look */
    uint32_t campaigning, campaigns_started; /* groups that do; since the last look */
    uint32_t state_round;                    /* of telling peers how far groups are */
    uint64_t reported_keys, reported_leads;  /* what the groups add up to, as last told */
    uint32_t group_count, group_capacity;
    uint32_t *slot_group; /* slot -> group */

    struct ring_settings ring;                      /* of the map as known here */
    struct ring_node ring_node[RING_NODES_MAX + 1]; /* [id] */
    bool ring_known;                                /* a map of this cluster is known */
    bool ring_dirty;                                /* the copy on disk is older */
    struct ring_save *ring_saving;                  /* it is being written */
    bool ring_request_pending; /* something of this node's is under way to group 0 */
    uint64_t ring_next_at, placement_driver_at;
    struct placement_driver *placement_driver;
    struct joining *joining;   /* before this node is one of a cluster */
    struct list join_requests; /* newcomers that asked this node and wait (join.c) */
    uint32_t sending_count, installing_count;

    struct peer *peers[NODE_NODES_MAX + 1]; /* [id]; own id and unknown ones: NULL */
    uint16_t node_id_max;                   /* no node id above it is known */
    struct io_listener *client_listener, *peer_listener, *tls_listener, *http_listener;
    struct list http_clients; /* at the HTTP port (http.c) */
    struct node_host_info host_info;

    struct append_mark *marks; /* FIFO ring of appends not yet on disk */
    uint32_t mark_head, mark_count, mark_capacity;

    struct value_cache *cache;
    struct view view;
    struct list clients, clients_with_replies; /* waiting: clients with answers */
    struct map clients_by_id;
    uint32_t client_count;
    uint32_t iteration_commands; /* of clients, in this turn */
    struct {
        int64_t left_ns; /* ns, */
        uint64_t at;     /* ... at this time */
        struct list clients_with_replies;
    } slice;                  /* time_slice.c */
    uint64_t clients_tick_at; /* when to look at them again (clients_look) */
    uint64_t client_id, request_id;
    struct map requests_by_id;  /* forwarded ones: id -> request */
    struct list credit_waiters; /* ... that wait for room for their replies (flow_control.c) */
    uint32_t blocked_count;
    struct map order_heads;        /* of peers: asker and group -> the first request that waits */
    size_t reply_bytes_needed;     /* bytes, of the reply for which there was no room (seat_run) */
    struct timer deadline_timer;   /* of requests: the first of them, */
    uint64_t deadlines_checked_at; /* when they were last looked at */
    struct list requests;          /* all but */
    struct list parked_requests;   /* ... those without a deadline (blocked.c) */
    uint32_t request_count;
    struct list spare_requests;
    uint32_t spare_count;
    struct list learns;             /* reads of the log for peers that lag (group.c) */
    struct list evaluated_requests; /* evaluated for peers, hold not yet ready */
    struct buf scratch, scratch2;

    uint64_t now;             /* of this turn, or of the handler under way */
    struct timer_heap timers; /* of all that waits for a time */
    struct timer tick_timer;  /* the node's own (node_due) */
    uint64_t ticked_at;
    bool had_event;             /* something has happened since the last turn */
    uint64_t last_iteration_at; /* the last turn; only a planted bug looks at it */
    struct clock clock;
    int64_t wall_ms; /* time of day by it */
    struct prng random;
    uint64_t leader_epoch; /* rises whenever any group's leader changes, as far as known here */
    uint64_t terms_ended;  /* leaderships of this node */
    uint64_t heartbeat_at, state_at, wal_probe_at, leader_balance_at, flush_check_at;
    uint64_t applied_bytes,
        applied_bytes_at_check; /* of entries' values; when memory was last looked at */
    bool wal_full;              /* refuse writes that need room */
    bool wal_blocked;           /* nothing can be written at all: accept nothing */
    bool memtables_over_limit;  /* more than is to be kept: a flush is due, or under way */
    bool write_stall;           /* flushing does not keep up: writes wait */
    uint64_t engine_bytes, engine_bytes_at; /* on the disk, as of a second ago at most */
    uint64_t reclaim_at;                    /* when to flush and merge next on a full disk */
    struct io_work reclaim;
    bool reclaiming;
    size_t batch_max, effects_max; /* of an entry; what a log segment holds with ease */
    bool replies_ready; /* something was applied or confirmed since replies were last released */

    struct handshake_state handshake;
    struct pubsub_bus *pubsub;          /* who has subscribed to what (pubsub_bus.c), */
    const struct audience *subscribers; /* ... as commands see it */
    struct buf messages;                /* of commands that are done, in this turn */
    uint64_t pubsub_round;              /* of what other nodes are told of both (pubsub_bus.c) */
    struct {                            /* for clients that cache (frontend/tracking.c) */
        bool enabled;                   /* there are some, at any node */
        struct buf keys; /* written here in this turn: who wrote:8, key (blob); or STALE_ALL:8 */
        uint64_t acked_round; /* their nodes have all up to this round */
    } invalidation;
    struct tracking *tracking;
    struct access access;
    struct health health;
    struct availability availability;
    struct group_log group_log;
    struct node_stats stats;
    uint64_t ops_per_s, ops_at, ops_before; /* commands in the last second */
    struct command_stats command_stats;
    struct expiry_stats expiry_stats[KEYS_DATABASES];
    struct slow_entry slow[SLOW_ENTRIES];
    uint64_t slow_count, slow_id, slow_max;
    int64_t slow_micros;
    uint64_t pause_until;         /* CLIENT PAUSE: until then clients' commands wait, */
    bool pause_all;               /* ... reads too */
    uint32_t deferred_clients;    /* clients that do */
    uint64_t idle_timeout_ns;     /* clients that say nothing for so long are closed; 0: none */
    char **ignored_settings;      /* settings without effect (config.c); NULL: as they were */
    int64_t begin_timeout_ms_max; /* BEGIN: the longest TIMEOUT that a client may ask for */
    struct {
        uint64_t peer_liveness, allocated_bytes,
            at;                /* resident bytes and mem_taken at the last look; the next one */
        uint64_t credit_bytes; /* bytes of large replies that leaders were told to send
                                  (flow_control.c) */
        struct list clients_with_replies[2],
            waiting_with_locks; /* budget_work: by io_work.asked; those that have locks */
        bool prefer_lock_holders;
        uint32_t running[2];
    } memory;           /* memory_budget.c */
    struct list traces; /* TRACE commands under way (trace.c) */
    struct scripts scripts;
    const struct local_handler *
        *server_commands; /* [command_index]: who answers it, if this node does */
    struct scrub *scrub;
    struct expiry *expiry;
    struct shadows *shadows;
    struct txn_gc *txn_gc; /* that are over everywhere (txn_gc.c) */
    struct list
        txns; /* transactions over groups that clients of this node wait for (txn_coordinator.c) */
    struct list db_snapshots;    /* that are being made here (db_snapshot.c) */
    struct list snapshot_opens;  /* of snapshots: streams that wait until they may be read
                                    (snapshot_pin.c) */
    struct list snapshot_scans;  /* SNAPSHOT SCAN under way (snapshot.c) */
    struct list setting_changes; /* changes of the map that clients wait for (cluster_config.c) */
    struct list restores;        /* payloads of RESTORE that are being read (restore.c) */
    struct tasks *tasks;         /* attempts of jobs' tasks here (task.c) */
    uint32_t pin_count;
    struct snapshot_poll snapshot_poll;
    struct jobs *jobs; /* that are owned here, and what is asked about jobs (internal.h) */
    struct txn_queue txn_queue;
    uint64_t txn_seq;
    uint64_t txn_clock; /* the greatest age given or heard of: ms since 1970 << 20, and a count */
};

/* ---- time ---- */
/* The first tick from `at` on: what is due at nearly one time wakes the node once. */
static inline uint64_t node_round_to_tick(const struct node *n, uint64_t at)
{
    if (at <= n->now) at = n->now + 1;
    return at > UINT64_MAX - TICK ? UINT64_MAX : at + (TICK - (at - n->started_at) % TICK) % TICK;
}
/* The rooms' chores (loop.c) are looked at within a tick of anything that happens, and else when
 * one of them asks for it. */
static inline void node_schedule_tick(struct node *n, uint64_t at)
{
    timer_set(&n->timers, &n->tick_timer, node_round_to_tick(n, at));
}
/* Has that time come? If not, there is a look when it has: who asks cannot be forgotten. */
static inline bool node_due(struct node *n, uint64_t at)
{
    if (n->now < at) node_schedule_tick(n, at);
    return n->now >= at;
}
/* The same for what is done again and again; *at is the next time. */
static inline bool node_every(struct node *n, uint64_t *at, uint64_t period)
{
    bool due = n->now >= *at;
    if (due) *at = n->now + period - (n->now - n->started_at) % period;
    node_schedule_tick(n, *at);
    return due;
}

/* ---- core.c ---- */
/* The highest level that this node offers to its peers. With --hold-level that is the cluster's
 * present level, so the level cannot rise. */
static inline uint8_t node_cluster_version_max(const struct node *n)
{
    return n->config.hold_cluster_version ? n->ring.cluster_version : CLUSTER_VERSION;
}
/* The highest that all nodes can work at. `surely`: one that is not connected counts as of the
 * oldest version; else only one that has said so does. */
uint8_t node_cluster_version_common(const struct node *n, bool strict);
/* What may be used. Until a cluster has its first map it goes by the nodes that have come. */
static inline uint8_t node_cluster_version(const struct node *n)
{
    return n->ring.epoch ? n->ring.cluster_version : node_cluster_version_common(n, false);
}
static inline uint8_t node_databases(const struct node *n)
{
    if (node_cluster_version(n) < DATABASE_CLUSTER_VERSION) return 1;
    return n->config.databases ? n->config.databases : DATABASE_COUNT;
}
/* Bytes of working memory for one command: the quarter of the budget that is kept for work that has
 * begun, but enough to compute the largest reply. */
#define NODE_WORKING_MEMORY_MIN (128u << 20)
static inline size_t node_working_memory(const struct node *n)
{
    uint64_t share = n->config.budget_bytes / 4;
    return share > NODE_WORKING_MEMORY_MIN ? (size_t)share : NODE_WORKING_MEMORY_MIN;
}
/* What a command needs to know of the cluster that it runs in, and of who asks (users_ticket). */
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
void node_fatal(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Ends it too, and the next start goes on by itself. */
void node_restart(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
void node_begin_event(struct node *n); /* at the start of each handler: clock and trace */
bool node_is_reachable(struct node *n, uint16_t id); /* lately */
uint16_t node_replacement(const struct node *n,
                          uint16_t id);    /* who has its address now; 0: nobody */
bool node_has_peers(const struct node *n); /* of more nodes than this one */
static inline bool node_is_member(const struct node *n,
                                  uint16_t id) /* a node that is, or was not removed */
{
    return n->ring_node[id].id && n->ring_node[id].state != RING_NODE_REMOVED;
}
bool peer_accepts_leadership(const struct node *n, uint16_t other); /* as far as it says */
int64_t txn_age_ms(const struct node *n, uint64_t start);           /* since its first try began */
const char *node_client_address(const struct node *n, uint16_t id);

#endif
