/* The state of one node (struct node) and the services that all node modules use: time, operator
 * logging, the memory budget, facts about other nodes, and sending to them (peer.h).
 *
 * This module depends only on node/wire. It contains no policy and never calls higher modules.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_CORE_H
#define SYNOD_NODE_CORE_CORE_H

#include "base/timer.h"
#include "shard/entry.h"
#include "shard/key_layout.h"
#include "base/map.h"
#include "base/prng.h"
#include "node/core/clock.h"
#include "node/core/commit_clock.h"
#include "node/core/group_log.h"
#include "node/core/node_modules.h"
#include "redis/command/database.h"
#include "ring/ring.h"
#include "store/wal.h"
#include "shard/access_table.h"
#include "shard/relative_ends.h"

#define MS   1000000ull /* one millisecond in ns */
#define TICK (10 * MS)  /* resolution of node and group timers */
/* Writes stall when all memtables (in-memory write buffers) together exceed this multiple of their
 * configured size limit. */
#define MEMTABLE_STALL_FACTOR 8

#define INVALIDATE_ALL UINT64_MAX

/* Finds a group's struct by its id (groups/groups.c). */
struct group_table {
    /* For each position (ring_group_position), the groups that have had it and are still known, in
     * order of descending id. */
    struct group **by_position;
    uint32_t positions;
    struct group *unused; /* structs that can be reused */
};

/* The nodes of the cluster, by position (base/node_id.h). Use node_row, node_peer and
 * NODE_FOR_EACH. A row and a peer at one position have different ids while the local cluster map is
 * out of date, and until a removed peer has been freed. */
struct node_table {
    struct ring_node *row[NODE_POSITIONS + 1]; /* NULL until needed; use node_row_at */
    struct peer *peer[NODE_POSITIONS + 1];
    struct node_host {
        uint16_t number, lanes;
    } host[NODE_POSITIONS + 1];        /* use core/hosts.h */
    uint16_t next[NODE_POSITIONS + 1]; /* the next higher id in use, or 0; [0] is the lowest */
    struct node_set used;              /* the positions for which node_at_position has an id */
    uint16_t peer_count;
    uint16_t id_floor; /* see node_skip_ids */
};

struct node {
    struct io *io;
    struct node_hooks hooks;
    struct node_config config;
    struct identity identity;
    struct node_advertised advertised;
    struct node_listeners listeners;
    struct node_lifecycle lifecycle;

    /* The fields below are services that all of the node's modules share: time, timers, random
     * numbers, memory accounting and statistics. */
    uint64_t now;    /* monotonic ns at the start of this iteration or handler */
    int64_t wall_ms; /* Unix time in ms (node_set_wall_ms) */
    struct clock clock;
    struct commit_clock commit_clock;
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
    /* Starts sandboxed worker processes. If it is NULL, untrusted code runs in this process. */
    struct fork_server *fork_server;

    /* The fields below hold the replication groups (one for each range of hash slots) and their
     * storage. */
    /* All group structs, in no particular order except that group 0 is first. Use group_find to
     * look up an id (groups/groups.h). */
    struct group **group;
    uint32_t group_count;
    struct group_table group_table;
    uint32_t *slot_group;  /* slot -> group id */
    uint64_t leader_epoch; /* incremented when this node learns of any group's leader change */
    struct wal *wal;
    struct wal_status wal_status;
    struct value_cache *cache;
    struct replicas_state replicas;
    struct storage_state storage;

    /* The fields below hold this node's knowledge of the cluster: its settings, the other nodes and
     * the connections to them. */
    struct ring_settings ring; /* settings row of the local cluster map */
    struct node_table nodes;
    struct lease_table leases;
    struct transport_state transport;
    struct cluster_state cluster;

    /* The fields below hold the state of client connections and of commands and transactions in
     * progress. */
    struct router_state router;
    struct coordinator_state coordinator;
    struct clients_state clients;
    struct access access;
    struct scripts scripts;
    struct pubsub_state pubsub;
    struct cache_invalidation invalidation;
    struct command_stats command_stats;
    struct frontend_state frontend;

    void *feature[FEATURES_MAX]; /* the private state of each feature (feature.h) */
};

/* ---- node_table.c ---- */
/* Iterates `id` in ascending order over this node, its peers, and the members in its cluster map.
 */
#define NODE_FOR_EACH(n, id)                                                                       \
    for (uint16_t id = (n)->nodes.next[0]; id; id = (n)->nodes.next[node_position(id)])
/* Returns the peer with this id, or NULL for this node and for an unknown or removed one. */
static inline struct peer *node_peer(const struct node *n, uint16_t id)
{
    struct peer *p = n->nodes.peer[node_position(id)];
    return p && p->id == id ? p : NULL;
}
/* Returns the node's row in the local cluster map. If there is none, returns a row with id 0 whose
 * state is RING_NODE_REMOVED if a later node has the position, and otherwise RING_NODE_FREE. */
const struct ring_node *node_row(const struct node *n, uint16_t id);
/* Returns the row at this position, which is all zeros if there is none. */
const struct ring_node *node_row_at(const struct node *n, uint16_t position);
/* Returns that row for a change. Creates it if necessary. */
struct ring_node *node_row_edit(struct node *n, uint16_t position);
void node_table_free(struct node *n);
/* Returns the id of the node that uses or last used this position, or 0. */
uint16_t node_at_position(const struct node *n, uint16_t position);
/* Returns the id of a later node at the position of node `id`, or 0 if none is known. Such a node
 * proves that node `id` was removed. */
uint16_t node_successor(const struct node *n, uint16_t id);
/* Returns an id above every id that this node has heard of. */
uint32_t node_id_floor(const struct node *n);
/* Updates the order of NODE_FOR_EACH. Call it after a change of a row, a peer or the own id. */
void node_table_link(struct node *n);
/* Returns true if this node has so many peers that it must not visit all of them for each event. */
static inline bool node_has_many_peers(const struct node *n)
{
    return n->nodes.peer_count >= 16;
}
/* Returns the positions of the nodes whose liveness the current tick of the node must check. */
static inline const struct node_set *node_positions_to_check(const struct node *n)
{
    return n->transport.checks_all ? &n->nodes.used : &n->transport.frequent;
}
/* Returns true if this node knows of no other node. */
static inline bool node_is_alone(const struct node *n)
{
    return !n->nodes.next[node_position(n->nodes.next[0])];
}

/* ---- time (monotonic, in ns) ---- */
/* Rounds a deadline up to the next future multiple of the timer resolution (10 ms), so that timers
 * with nearby deadlines wake the node only once. */
static inline uint64_t node_round_to_tick(const struct node *n, uint64_t at)
{
    if (at <= n->now) at = n->now + 1;
    return at > UINT64_MAX - TICK ? UINT64_MAX
                                  : at + (TICK - (at - n->lifecycle.started_at) % TICK) % TICK;
}
/* Schedules the node's periodic work for time `at`, unless it is already scheduled earlier. That
 * work also runs within 10 ms of any event. */
static inline void node_schedule_tick(struct node *n, uint64_t at)
{
    timer_set(&n->timers, &n->loop.tick_timer, node_round_to_tick(n, at));
}
/* Returns true if time `at` has been reached. Otherwise schedules the node's periodic work for that
 * time, so that the caller is certain to run again. */
static inline bool node_due(struct node *n, uint64_t at)
{
    if (n->now < at) node_schedule_tick(n, at);
    return n->now >= at;
}
/* Returns true once per `period`, for recurring work. *at holds the next due time, and advances by
 * one period when it is reached. Also sets the node's timer for the next due time. */
static inline bool node_every(struct node *n, uint64_t *at, uint64_t period)
{
    bool due = n->now >= *at;
    if (due) *at = n->now + period - (n->now - n->lifecycle.started_at) % period;
    node_schedule_tick(n, *at);
    return due;
}

/* ---- notifications to the modules that own parts of the node ---- */
/* Makes this node send its periodic status report (the STATE message) to the other nodes now,
 * instead of at the next interval. With many peers, it waits up to 1 ms for each of them. */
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
/* Return the highest and the lowest cluster version (the level of wire and disk formats) at which
 * this node's release runs. */
static inline uint8_t node_release_version(const struct node *n)
{
    return n->config.release_version ? n->config.release_version : CLUSTER_VERSION;
}
static inline uint8_t node_cluster_version_min(const struct node *n)
{
    return (uint8_t)u64_min(node_release_version(n), CLUSTER_VERSION_MIN);
}
/* Returns true while the cluster map has a version at which this node cannot run (ring/upgrade.h).
 */
static inline bool node_awaits_upgrade(const struct node *n)
{
    return n->ring.cluster_version < node_cluster_version_min(n) && n->ring.epoch;
}
/* Returns the lowest cluster version that a peer must offer. */
static inline uint8_t node_cluster_version_needed(const struct node *n)
{
    return (uint8_t)u64_max(n->ring.cluster_version, node_cluster_version_min(n));
}
/* Returns the highest cluster version that this node offers to other nodes. With
 * --hold-cluster-version it offers no more than it needs, so that the cluster does not upgrade its
 * formats. */
uint8_t node_cluster_version_max(const struct node *n);
/* Returns the highest cluster version that this node and all nodes that have connected support. */
uint8_t node_cluster_version_common(const struct node *n);
/* Returns the cluster version, which determines the wire and disk format features that may be used.
 * While a new cluster is still forming, this is the highest version common to the nodes seen so
 * far. */
static inline uint8_t node_cluster_version(const struct node *n)
{
    return n->ring.epoch ? n->ring.cluster_version : node_cluster_version_common(n);
}
/* Returns true if new log entries get commit timestamps. A timestamp from elsewhere proves that the
 * cluster has its first map, even if this node has not received it yet. */
static inline bool node_uses_commit_ts(const struct node *n)
{
    return n->commit_clock.latest || n->ring.epoch;
}
static inline uint8_t node_databases(const struct node *n)
{
    return n->config.databases ? n->config.databases : DATABASE_COUNT;
}
static inline bool node_is_small(const struct node *n)
{
    return n->config.budget_bytes && n->config.budget_bytes < NODE_SMALL_BUDGET;
}
/* Returns this node's value of a size limit, which is an eighth of `usual_bytes` on a small node.
 * Use it only for limits that the node enforces alone. Replicas must never disagree on a result. */
static inline size_t node_size_limit(const struct node *n, size_t usual_bytes)
{
    return node_is_small(n) ? usual_bytes / 8 : usual_bytes;
}
/* Returns the size for a buffer of background work: `usual_bytes`, but at most 1/64 of the budget.
 * Such buffers must leave room for clients, whose commands are rejected when memory runs short. */
static inline size_t node_buffer_limit(const struct node *n, size_t usual_bytes)
{
    size_t most = node_size_limit(n, usual_bytes), share = (size_t)(n->config.budget_bytes / 64);
    return share && share < most ? share : most;
}
/* The working memory that one command may use, in bytes: a quarter of the node's memory limit, but
 * at least this minimum, which is enough to compute the largest reply. */
#define NODE_WORKING_MEMORY_MIN (128u << 20)
static inline size_t node_working_memory(const struct node *n)
{
    uint64_t share = n->config.budget_bytes / 4;
    if (share > NODE_WORKING_MEMORY_MIN) return (size_t)share;
    return node_size_limit(n, NODE_WORKING_MEMORY_MIN);
}
/* Returns the hash slot of a Redis key in this cluster. The node must have joined the cluster, as
 * it has if it knows any group. */
static inline uint16_t node_slot(const struct node *n, struct bytes key)
{
    return colocation_slot(&n->identity.colocation, key);
}
bool node_has_peers(const struct node *n); /* the cluster map lists more than one node */
/* Returns true while stored expiry times follow a step of the clock (replica/clock_step.h). */
static inline bool node_is_moving_expiry(const struct node *n)
{
    return n->replicas.relative_ends && relative_ends_is_moving(n->replicas.relative_ends);
}
/* Returns true if the node's time may be far ahead, or expiry times are moving. Its groups then
 * continue from the time in their logs, because expiry is irreversible and a group's time spreads
 * to the others. */
static inline bool node_doubts_clock(const struct node *n)
{
    if (node_is_moving_expiry(n)) return true;
    return clock_is_in_doubt(&n->clock, (int64_t)(n->now / MS)) && node_has_peers(n);
}
/* Returns the Unix time in ms that this node may put into a log, or 0 if it doubts its clock. */
static inline int64_t node_trusted_ms(const struct node *n)
{
    return node_doubts_clock(n) ? 0 : n->wall_ms;
}
/* Returns the node's time for expiry, in Unix ms. Unlike wall_ms, it is never behind the entries
 * that the node has applied. */
static inline int64_t node_expiry_ms(const struct node *n)
{
    return commit_clock_expiry_ms(&n->commit_clock, n->wall_ms, n->now);
}
/* Returns the value for view.delayed_dbs. A request waits before it starts for the database `db` in
 * which it starts, and for `more_dbs` (see struct request), so those do not delay it again. */
static inline uint64_t node_delayed_dbs(const struct node *n, uint8_t db, uint64_t more_dbs)
{
    uint64_t dbs = n->replicas.db_limits.delayed_dbs;
    return dbs ? dbs & ~(more_dbs | 1ull << db) : 0;
}
void node_log(struct node *n, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Stops the node after an unrecoverable error: marks it as dead and passes the formatted reason to
 * the program's fatal error callback. Only the first call has an effect. The function returns only
 * in the simulator. */
void node_fatal(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Stops the node after an error that a restart fixes without an operator, and passes the formatted
 * reason to the program's restart callback. */
void node_restart(struct node *n, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Like node_fatal, for a node that the cluster has removed. */
void node_exit_removed(struct node *n, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Sets the node's time of day to a reading of its `clock`. If that is unset, the node continues
 * from the groups' time, less the amount by which that was known to be ahead. */
void node_set_wall_ms(struct node *n, int64_t clock_ms);
/* Returns how far the local clock is ahead of (positive) or behind the node's time of day. */
int64_t node_clock_offset_ms(const struct node *n);
/* Refreshes the node's cached time and selects the buffer that records this node's debug events.
 * Every I/O handler calls it first. */
void node_begin_event(struct node *n);
/* Returns the time after which another node counts as silent unless a heartbeat arrives. That is
 * one election timeout after the last one, or later if the node is distant (paxos/lease.h) or its
 * heartbeats are slow (cluster/heartbeat.c). */
uint64_t node_silent_after(const struct node *n, uint16_t id);
static inline bool node_is_silent(const struct node *n, uint16_t id)
{
    return n->now > node_silent_after(n, id);
}
/* Returns true for this node, and for a connected peer that is not silent. */
bool node_is_reachable(struct node *n, uint16_t id);
/* Returns true if node `id`, which may be this one, last reported a full disk. */
bool node_disk_is_full(const struct node *n, uint16_t id);
/* Returns the id of the node that has taken over the address of dead node `id`, or 0 if there is
 * none. */
uint16_t node_replacement(const struct node *n, uint16_t id);
/* Returns true if the node is in the cluster map and was not removed. */
static inline bool node_is_member(const struct node *n, uint16_t id)
{
    return node_row(n, id)->id && node_row(n, id)->state != RING_NODE_REMOVED;
}
/* Returns true if another node reports no stalled or full disk, partition or shutdown. */
bool peer_can_lead(const struct node *n, uint16_t other);
/* Returns true if another node can lead, and is not on probation. */
bool peer_accepts_leadership(const struct node *n, uint16_t other);
/* Returns the ms since a transaction was first attempted. `start` is the timestamp that the
 * transaction received then (see txn_clock). */
int64_t txn_age_ms(const struct node *n, uint64_t start);
/* Returns the client address of node `id`. The string belongs to the node. */
const char *node_client_address(const struct node *n, uint16_t id);

#endif
