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
#include "node/core/node_modules.h"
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
    struct node_hooks hooks;
    struct node_config config;
    struct identity identity;
    struct node_advertised advertised;
    struct node_listeners listeners;
    struct node_lifecycle lifecycle;

    /* Services for all modules. */
    uint64_t now;    /* monotonic ns at the start of this iteration or handler */
    int64_t wall_ms; /* Unix time in ms according to `clock` */
    struct clock clock;
    struct timer_heap timers; /* the heap of all timers */
    struct prng random;
    struct loop_state loop;
    struct time_slice slice;
    struct memory_budget memory;
    struct view view; /* the execution context of the command that runs on the event loop */
    struct buf scratch, scratch2;
    struct node_stats stats;
    struct group_log group_log;
    struct trace trace;

    /* Groups and their storage. */
    struct group **group; /* indexed by id; no NULL below group_count */
    uint32_t group_count, group_capacity;
    uint32_t *slot_group;  /* slot -> group id */
    uint64_t leader_epoch; /* incremented when this node learns of any group's leader change */
    struct wal *wal;
    struct wal_status wal_status;
    struct value_cache *cache;
    struct replicas_state replicas;
    struct storage_state storage;

    /* The cluster. */
    struct ring_settings ring;                      /* settings row of the local cluster map */
    struct ring_node ring_node[RING_NODES_MAX + 1]; /* node rows, by id */
    struct peer *peers[NODE_NODES_MAX + 1]; /* by id; NULL for this node and for unknown ids */
    uint16_t node_id_max;                   /* highest known node id */
    struct lease_table leases;
    struct transport_state transport;
    struct cluster_state cluster;

    /* Commands and clients. */
    struct router_state router;
    struct coordinator_state coordinator;
    struct jobs
        *jobs; /* jobs that this node owns, and job commands in progress (jobs/internal.h) */
    struct tasks *tasks; /* task attempts of jobs on this node (task.c) */
    struct clients_state clients;
    struct access access;
    struct scripts scripts;
    struct pubsub_state pubsub;
    struct cache_invalidation invalidation;
    struct command_stats command_stats;
    struct frontend_state frontend;
};

/* ---- time (monotonic, in ns) ---- */
/* Rounds `at` up to the next future multiple of TICK, so that timers with nearby deadlines wake the
 * node only once. */
static inline uint64_t node_round_to_tick(const struct node *n, uint64_t at)
{
    if (at <= n->now) at = n->now + 1;
    return at > UINT64_MAX - TICK ? UINT64_MAX
                                  : at + (TICK - (at - n->lifecycle.started_at) % TICK) % TICK;
}
/* Schedules the node's periodic work (node_on_timer) for time `at`, unless it is scheduled earlier.
 * That work also runs within one TICK of any event. */
static inline void node_schedule_tick(struct node *n, uint64_t at)
{
    timer_set(&n->timers, &n->loop.tick_timer, node_round_to_tick(n, at));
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
    if (due) *at = n->now + period - (n->now - n->lifecycle.started_at) % period;
    node_schedule_tick(n, *at);
    return due;
}

/* ---- notifications to the modules that own parts of the node ---- */
/* Makes the transport send STATE frames to the peers without waiting for their period. */
static inline void node_send_state_now(struct node *n)
{
    n->transport.state_at = 0;
}
/* Makes the event loop check at the end of an iteration which waiting replies can be sent. */
static inline void node_mark_replies_ready(struct node *n)
{
    n->loop.replies_ready = true;
}
/* Records that commands may now be routed differently, for example to a group's new leader. */
static inline void node_note_leader_change(struct node *n)
{
    n->leader_epoch++;
}
/* Makes cluster/availability.c check again which groups have a leader. */
static inline void node_recheck_availability(struct node *n)
{
    n->cluster.availability.changed = true;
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
    v->audience = n->pubsub.subscribers;
    v->events = n->ring.events;
    v->reports_reads = n->invalidation.enabled;
    v->memory_max = node_working_memory(n);
}
void node_log(struct node *n, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Marks the node dead and calls node_config.callbacks.fatal with the formatted reason. Only the
 * first call has an effect. The function returns in the simulator. */
void node_fatal(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Like node_fatal, but calls node_config.callbacks.restart, because a restart needs no operator
 * action. */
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
