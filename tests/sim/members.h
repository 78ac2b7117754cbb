/* The state of one simulated run, and the functions that the simulator's files share: cluster
 * members, the agreement checker, the nemesis (fault injector) and the clients. A member is a
 * simulated host together with the node that runs on it. Everything runs on one thread in virtual
 * time. */
#ifndef SYNOD_SIM_MEMBERS_H
#define SYNOD_SIM_MEMBERS_H

#include "base/assert.h"
#include "node/node_inspect.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/mem.h"
#include "node/node.h"
#include "sim/checkers/changed_keys.h"
#include "sim/encryption.h"
#include "sim/checkers/batch_cases.h"
#include "sim/checkers/history.h"
#include "sim/host_set.h"
#include "sim/sim.h"
#include "sim/world/world.h"
#include "store/engine_mem.h"

#define SIM_NODES_MAX   NODE_POSITIONS /* maximum number of hosts that can run a node */
#define SIM_GROUPS_MAX  128
#define RESET_STORM_PPM 100000 /* the share of writes that reset a connection in such a fault */

struct sim;

enum member_state {
    MEMBER_DOWN,
    MEMBER_UP,
    /* The simulated host's data is damaged or gone. Only a node with an empty disk may run on this
     * host again. */
    MEMBER_LOST,
    MEMBER_IDLE, /* a spare that has not been started yet, or a node that was removed */
};

/* A simulated node's storage engine, which wraps the in-memory engine, counts operations and
 * injects disk faults. */
struct faulty_engine {
    struct engine base; /* must be the first field */
    struct engine *inner;
    struct sim *s;
    struct member *m;
    /* Probability, in parts per million, that flushing a memtable to the storage engine fails
     * because the simulated disk is full. */
    uint32_t full_ppm;
    uint64_t debt_bytes;  /* for engine_ops.debt_bytes */
    uint64_t extra_bytes; /* added to engine_ops.disk_bytes */
    /* Probability, in parts per million, that flushing a memtable to the storage engine fails with
     * an injected I/O error, which makes the node exit. The value survives reopening the engine. */
    uint32_t fail_ppm;
    /* True if a repair of the storage engine is scheduled. The engine then rejects memtable flushes
     * until it is reopened. */
};

/* The simulator's record of one node's replica of one replication group. It combines the events
 * that the node reported with the state that the periodic invariant check last observed. */
struct replica_observation {
    uint16_t replica; /* replica id; 0 if the node has reported none since it started */
    /* The highest id of a replica of this group that was deleted from this node's disk. The
     * simulator checks that no replica with this id or a lower one reappears there. */
    uint16_t dropped_id_max;
    uint64_t applied; /* log position that the replica's state corresponds to */
    /* The replica's commit index, promised ballot (Paxos's term number) and flushed log index, as
     * the simulator last observed them since the node started. `seen_replica` is the id of that
     * replica. */
    uint64_t chosen, promised, flushed;
    uint16_t seen_replica;
    /* The version number (epoch) of this group's record in the node's copy of the cluster map, as
     * the simulator last observed it since the node started. */
    uint64_t row_epoch;
    bool serving;    /* the replica served as the leader when last observed */
    bool installing; /* the replica was installing a snapshot when last observed */
    /* The replica's last observed membership configuration, and the log index of that
     * configuration. Both are kept across restarts of the node. */
    uint64_t config_position;
    struct paxos_config config;
    /* The newest membership configuration that the simulator has seen this replica flush to disk,
     * and the log index of that configuration. */
    uint64_t durable_position;
    struct paxos_config durable;
};

/* One simulated host and the node that runs on it. Messages call it "node N", where N is host + 1.
 * For the nodes that bootstrapped the cluster, N is also the node id; a node that joins later gets
 * a different id. */
struct member {
    struct sim *s;
    uint32_t host;
    uint16_t id;          /* node id in the cluster, as last observed; 0 if none is assigned yet */
    uint16_t previous_id; /* node id before the disk was replaced */
    enum member_state state;
    struct node *node;
    struct engine_mem_disk *disk;
    struct engine_mem_disk *scratch_disk; /* during a standby's reload */
    /* A saved copy of the node's disk, which a later fault restores to simulate lost writes. NULL
     * if there is none. */
    struct disk_copy *copy;
    struct volume *volume; /* the host's real disk while it runs without it; otherwise NULL */
    struct faulty_engine engine;
    struct member_encryption encryption;
    struct node_config config;
    char listen[32], peer[32];
    uint32_t start_count;
    uint32_t disk_number;  /* unique for each disk */
    bool joins;            /* its disk is not the one of an initial node */
    bool knows_of_removal; /* the running node has logged its own removal */
    bool has_participated; /* the node has participated in consensus, now or before a restart */
    /* True if this node stays partitioned from all other hosts during the final phase of the
     * simulation, which checks that the rest of the cluster makes progress. */
    bool isolated;
    /* The cluster declared the node dead, or restarted a witness's log without it, and the node has
     * not caught up since. */
    bool behind;
    bool damaged;       /* the disk was corrupted, erased or rolled back */
    bool rejected;      /* the node has exited because a peer detected the rollback */
    bool store_corrupt; /* part of the store became unreadable; see member_store_is_intact */
    /* While its store was corrupt without its knowledge, it lacked log that another member needed.
     */
    bool has_outdated_others;
    /* The node may exit by itself before its next restart, because a disk failure was injected. */
    bool may_exit;
    bool may_be_removed;  /* the removal of a surplus lane or of a whole machine may include it */
    bool stopping;        /* a graceful shutdown was requested */
    bool killed_in_write; /* the simulator killed the process in the middle of a blocking write */
    /* The total time for which the node was paused or stalled, or its link to the clients was
     * blocked or slow. That time does not count towards the deadline of a reply. */
    uint64_t unresponsive_ns;
    /* The last time at which the other nodes could not do without this one, and the sum of their
     * start counts (checkers/failover.h). */
    uint64_t needed_at;
    uint32_t other_starts;
    uint64_t cut_off_at; /* the start of the latest fault that only this node had */
    bool is_cut_off;
    uint64_t fetch_allowance_ns; /* the highest node_fetch_allowance so far */
    bool has_wrong_option;       /* in its current or last start */
    char exit_message[200];
    struct replica_observation observed[SIM_GROUPS_MAX];
    struct batch_notes batch_notes[SIM_BATCHES_MAX]; /* a cache, indexed by the batch's id */
};

/* The entry committed at one log index, as reported by the first replica that applied it. The
 * simulator compares the other replicas with it. `valid` means that the entry took effect instead
 * of being skipped; for a membership change, that it was based on the configuration in force. */
struct agreed_entry {
    /* `base` identifies the log entry on whose resulting state this entry was computed.
     * `last_valid` identifies the last entry, up to and including this one, that took effect
     * instead of being skipped. */
    struct paxos_id base, last_valid;
    paxos_ballot origin_ballot;
    uint64_t hash, effects_hash;
    uint32_t size;
    uint8_t kind;
    bool valid;
};

/* The simulator's reference copy of one replication group's committed log, against which it checks
 * every replica. If the group was created by splitting another group, its log starts after the
 * index of the split entry. */
struct agreed_log {
    bool known;
    uint64_t start, last; /* the entries at positions (start, last] are recorded */
    struct paxos_id start_id;
    struct paxos_id config;     /* the entry that set the current configuration */
    struct agreed_entry *entry; /* indexed by position - start - 1 */
    uint64_t capacity;
};

struct agreement {
    struct agreed_log log[SIM_GROUPS_MAX];
};

/* A dead-node timeout (how long a node may be unreachable before its replicas are rebuilt
 * elsewhere), in ms, that is short enough to expire during a simulation. */
#define SIM_GRACE_SHORT 10000
/* a WAL segment size, in bytes, so small that a lagging replica soon needs a snapshot */
#define SIM_SEGMENT_SHORT (64u << 10)

struct append_workload;
struct queues;
struct readers;
struct backup_workload;
struct bank;
struct job_workload;
struct snapshot_workload;
struct nemesis;
struct registers;
struct visibility_workload;
struct deploys;
struct secrets;
struct operator;

/* The state of a change of the number of groups, as last seen by members_observe_layout. */
struct layout_observation {
    uint64_t epoch; /* of the cluster map */
    uint32_t goal;
    uint16_t driver; /* the last node that led group 0 */
};

/* The rows of the groups, as last seen by members_check_holds. */
struct hold_observation {
    uint64_t epoch; /* of the cluster map */
    struct ring_group group[SIM_GROUPS_MAX];
};

struct id_observation {
    uint8_t state; /* in the newest cluster map */
    bool lost;     /* the node's disk was lost or damaged */
    bool removal_requested;
    uint16_t machine; /* as in its node_config.lanes; 0: it has one for itself */
    uint32_t disk;    /* member.disk_number of the node that joined with this id; 0: none */
};

struct sim {
    struct sim_options options;
    struct sim_result *result;
    struct world *w;
    struct prng random;
    /* The extension that adds commands to the general workload (extension.h), or NULL. */
    const struct sim_extension *general_extension;
    struct standby_run *standby; /* NULL except in SIM_STANDBY */
    uint32_t site;               /* 1 for the cluster that begins as the standby; otherwise 0 */
    bool stop;                   /* a check has failed, so the run ends */
    bool growing;      /* in SIM_WIDE, the faults and the operator wait for all nodes to join */
    bool faults_ended; /* the fault phase is over */
    uint64_t relays_due_at; /* from then on, relays must bridge the broken links; 0: never */
    /* The run injects no fault, and no node is drained or removed. Nodes may still join, groups may
     * split, merge and move, and SIM_WITH_UPGRADE restarts each node gracefully, one at a time. */
    bool fault_free;
    /* Hosts with an index below `initial_nodes` form the initial cluster. The other hosts with an
     * index below `nodes` are spares that may join later. */
    uint32_t initial_nodes, nodes;
    uint32_t first_lane; /* the hosts from this index on are further lanes of others (lanes.h) */
    bool witness;        /* the first spare is a witness node */
    /* The initial number of replication groups (0: the cluster chooses), the highest number of
     * groups that any node has known, and the index of the host that runs the simulated clients. */
    uint32_t initial_groups, groups, clients_host;
    /* The simulator names a group by its index in this array, which has `groups` elements
     * (checkers/group_index.c). */
    uint32_t group_id[SIM_GROUPS_MAX];
    struct layout_observation layout;
    struct hold_observation holds;
    struct id_observation id[NODE_ID_MAX + 1]; /* by node id */
    bool skips_ids; /* joining nodes get the positions of removed nodes as soon as possible */
    uint32_t disks_made;
    char seeds[NODE_SEEDS_MAX * 32];
    uint64_t cluster;   /* the id of the cluster that has chosen a map; 0: none yet */
    uint64_t formed_at; /* when all initial nodes first had an id; 0: not yet */
    /* With SIM_WITH_PROFILES, some nodes have other sizes, but none has smaller WAL segments. */
    struct node_config knobs;
    struct buf settings; /* every node's startup settings (sim_add_setting) */
    int32_t drift_ppm;
    /* The latency of a link between nodes and the time of a disk write, in the absence of faults.
     * Timeouts are based on latency_ns, which also covers the routes between zones. */
    uint64_t link_ns, latency_ns, write_ns;
    uint64_t groups_most;    /* since the faults have ended */
    uint64_t work_left;      /* see sim_condition */
    uint64_t served_at;      /* likewise */
    struct regions *regions; /* NULL except in SIM_REGIONS */
    struct member member[SIM_NODES_MAX];
    struct agreement agreement;
    struct commit_log *commit_log;
    /* For each replication group, the highest ballot (Paxos's term number) in which the simulator
     * has seen a leader serve requests. */
    paxos_ballot serving[SIM_GROUPS_MAX];
    uint32_t serving_host[SIM_GROUPS_MAX];
    struct history history;
    struct nemesis *nemesis;
    struct wrong_clocks *wrong_clocks;
    struct registers *registers;
    struct client_pool *pools; /* all client pools, linked by client_pool.next */
    struct progress *progress;
    struct full_disks *full_disks; /* may be NULL */
    struct loss_episode *loss;     /* may be NULL */
    /* The optional client workloads of the simulation. Each pointer is NULL if this run's random
     * seed does not select that workload. */
    struct backup_workload *backup;
    struct bank *bank;
    struct snapshot_workload *snapshots;
    struct job_workload *jobs;
    struct append_workload *append;
    struct general *general;
    struct serial_history *serial; /* of the general workload */
    struct changed_keys changed_keys;
    struct queues *queues;
    struct caches *caches;
    struct follow_workload *follow;
    struct feeds *feeds;
    struct readers *readers;
    struct lifetimes *lifetimes;
    struct awaiting *awaiting;
    struct optimists *optimists;
    struct monitor_workload *monitor;
    struct visibility_workload *visibility;
    struct deploys *deploys;
    struct secrets *secrets;
    struct pubsub_workload *pubsub;
    struct overload_workload *overload;
    struct operator* operator;
};

/* The hosts after that of the clients run clones and twins (faults/copies.c), if they fit. */
#define SIM_COPY_HOSTS 2
static inline uint32_t sim_copy_hosts(const struct sim *s)
{
    return s->nodes + 1 + SIM_COPY_HOSTS <= WORLD_HOSTS_MAX ? SIM_COPY_HOSTS : 0;
}

#define SIM_COUNT(s, name) ((s)->result->cover.name++)

/* Stops the simulation and marks it as failed, with the kind of violated property (`class`) and a
 * printf-style description. Only the first failure of a run is recorded. */
void sim_fail(struct sim *s, enum sim_class class, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Returns the time between two inspections of all nodes. It grows with a large cluster, because an
 * inspection covers all pairs of nodes. */
static inline uint64_t sim_sample_ns(const struct sim *s)
{
    return 5 * MILLISECOND * (1 + s->nodes / 16);
}

/* ---- The optional features of a run (features.c) ---- */
static inline bool sim_has(const struct sim *s, enum sim_feature feature)
{
    return s->result->features >> feature & 1;
}
/* Returns true if the general and register workloads have only those of the features beside them.
 */
static inline bool sim_omits_workloads(const struct sim *s)
{
    return s->options.mode == SIM_GENERAL || s->options.mode == SIM_LOST ||
           s->options.mode == SIM_EXTENSION;
}
#define SIM_GENERAL_DB 6
/* Returns the database that a workload uses in place of `db`. An extension's commands may work
 * only in database 0, so a run with them swaps it with that of the general workload. */
static inline uint8_t sim_database(const struct sim *s, uint32_t db)
{
    bool swapped = s->general_extension && (db == 0 || db == SIM_GENERAL_DB);
    return (uint8_t)(swapped ? SIM_GENERAL_DB - db : db);
}
/* Draws the run's features from the seed and the mode. */
void features_draw(struct sim *s);
/* Returns true if the run has no faults, and the node must be fully available at `time`. */
bool sim_expects_health(const struct sim *s, uint32_t host, uint64_t time);
/* Draws a node's sizes and inline limits into `c`. Never reduces c->wal_segment_bytes. */
void features_draw_sizes(struct prng *random, struct node_config *c);
/* Adds a setting to the configuration of every node. Call it before any node starts. */
void sim_add_setting(struct sim *s, const char *name, const char *value);
/* Lets the nodes drop the replies of tokens within a run. Call it before any node starts. */
void sim_shorten_token_replies(struct sim *s);
/* Gives the members their profiles and schedules the upgrade. Call it before any node starts. */
void features_start(struct sim *s, uint64_t fault_phase_ns);

/* ---- Starting, stopping and checking simulated nodes (members.c, checkers/convergence.c) ---- */
/* Prepares a node configuration and empty storage for every simulated host. Starts no node. */
void members_init(struct sim *s);
void members_deinit(struct sim *s);
/* Replaces the disk of a stopped simulated node with an empty one, so that it joins as a new node.
 */
void member_wipe(struct member *m);
/* Saves a copy of a simulated node's disk. member_roll_back_disk later restores that copy while the
 * node is stopped, so that the node loses every election vote and write that it has made since. */
void member_save_disk(struct member *m);
void member_roll_back_disk(struct member *m);
/* Returns true if the simulator may restore this node's disk from its saved older copy. The node
 * must have restarted since the copy was saved, and all other intact nodes must be running and have
 * recorded that restart. Only then can the cluster detect the rollback. */
bool member_may_roll_back(struct member *m);
/* Puts the disk of a stopped node aside, so that the node joins with an empty one. member_remount
 * replaces that disk with the real one again, and member_discard_volume loses the real one. */
void member_unmount(struct member *m);
void member_remount(struct member *m);
void member_discard_volume(struct member *m);
/* Erases the disk of a stopped simulated node that will not start with the empty disk. */
void member_format(struct member *m);
/* Starts the node. Returns false if startup fails; `exit_message` then holds the reason. */
bool member_start(struct member *m);
/* Kills a running node, either as a process exit or as a power loss. */
void member_kill(struct member *m, enum world_death how);
/* Called when a simulated node has exited by itself (world_options.died). Fails the simulation if
 * no injected fault explains the exit. */
void member_died(void *ctx, uint32_t host);
/* Called when a simulated node reports a fatal error (node_config.callbacks.fatal). Records the
 * reason and ends the simulated process. */
void member_fatal(void *ctx, const char *why);
/* Inspects every replica on every running node and fails the run if an invariant is violated. */
void members_check_invariants(struct sim *s);
/* Writes the state of every node and replica to the trace. */
void members_print(struct sim *s);
/* Updates the simulator's record of each replication group's membership configuration from this
 * running node. */
void member_refresh_configs(struct member *m);
/* Returns the running node with the newest cluster map (the record of all nodes and groups), or
 * NULL if no running node has a committed map. */
struct node *members_newest_map(const struct sim *s);
/* Returns the newest membership configuration of replication group `group` that was observed on any
 * node, and stores its log index in `position` unless that is NULL. Returns NULL if there is none
 * or the group was merged into another. */
const struct paxos_config *members_newest_config(const struct sim *s, uint32_t group,
                                                 uint64_t *position);
/* Returns true unless the simulator corrupted this node's stored data and the repair is not yet
 * complete. While this is false, the simulator must not destroy the data of any other node. */
bool member_store_is_intact(struct member *m);
/* Undoes the corruption of this node's store if it has come to exceed the fault budget. */
void member_limit_corruption(struct member *m);
/* Returns true if the simulator may destroy this node's data permanently, because each of the
 * node's replication groups would still be able to recover. */
bool members_may_lose(struct sim *s, const struct member *m);
/* Like members_may_lose, for a set of hosts at once. */
bool members_may_lose_all(struct sim *s, struct node_set hosts);
/* Returns true if each store may get damage in slots of its own, because every key has two copies.
 */
bool members_may_all_be_damaged(struct sim *s);
/* Returns true if every replica is on the node to which the cluster map assigns it and has applied
 * its group's whole log. Otherwise writes the first discrepancy to `why`. */
bool members_converged(struct sim *s, char *why, size_t size);
/* Returns false, with the reason in `why`, if a converged cluster has an obvious way to balance the
 * bytes of its nodes. */
bool members_are_balanced(struct sim *s, char *why, size_t size);
/* Fails the run if the balancer has undone an operator's move or transfer (struct ring_hold). */
void members_check_holds(struct sim *s);
/* Fails the run if two replicas of a group are at the same log position but hold different data. */
void members_check_digests(struct sim *s);

/* ---- A storage engine that injects disk faults (faults/faulty_engine.c) ---- */
/* Opens the fault-injecting storage engine of a simulated node, before the node starts. */
void faulty_engine_open(struct member *m);
void faulty_engine_close(struct member *m);

/* ---- Checks that all replicas apply the same log entries (checkers/agreement.c) ---- */
/* For each of the cluster's initial replication groups, starts an empty reference log at index
 * `start_position`. The entries that replicas apply are later checked against these logs. */
void agreement_init(struct agreement *a, uint32_t groups, uint64_t start_position);
/* Checks a replica lifecycle event that a node reported, such as creation, snapshot installation or
 * removal, against the recorded log of the group. */
void agreement_on_replica_event(struct member *m, enum node_replica_event event, uint32_t group,
                                uint16_t replica, uint64_t position, struct paxos_id last_valid);
/* Returns true if the group's log has, at index `position`, a membership change that took effect or
 * the group's initial membership configuration. */
bool agreement_is_config_position(const struct agreement *a, uint32_t group, uint64_t position);
/* Checks that a simulated node applies log entries in order, and that this entry matches the one
 * that other replicas applied at the same log index. The first replica to reach an index defines
 * the expected entry. */
void agreement_on_applied(struct member *m, uint32_t group, const struct paxos_entry *entry,
                          bool valid, uint64_t effects_hash);
void agreement_deinit(struct agreement *a);

/* ---- The nemesis, which injects faults (faults/nemesis.c) ---- */
struct nemesis *nemesis_new(struct sim *s);
void nemesis_free(struct nemesis *n);
void nemesis_start(struct nemesis *n, uint64_t fault_phase_ns);
/* Handles a simulated node that exited by itself. Schedules a restart, unless the disk is damaged,
 * in which case the node is marked as lost and can return only with an empty disk. */
void nemesis_on_node_exit(struct nemesis *n, struct member *m);
/* Call after each event loop iteration of a host, so that a fault can strike at a batch's step. */
void nemesis_after_iteration(struct nemesis *n, uint32_t host);
/* Shuts the node down gracefully and then restarts it. */
void nemesis_graceful_restart(struct nemesis *n, struct member *m);
/* Ends all faults and restarts every stopped node whose data is not lost. Host `keep_down` stays
 * partitioned from all others; pass UINT32_MAX for none. */
void nemesis_heal(struct nemesis *n, uint32_t keep_down);

/* ---- Full disks that last until G8 has been checked (faults/full_disks.c) ---- */
/* Call it after the workloads were created. Returns NULL if the run has no such episode, which the
 * other functions accept. */
struct full_disks *full_disks_new(struct sim *s);
/* Runs the episode. Call it at the end of the fault phase. */
void full_disks_run(struct full_disks *f);
void full_disks_free(struct full_disks *f); /* Call it after registers_free. */

/* ---- Clients that read and write single values, for the linearizability check
 * (workloads/registers.c) ---- */
/* Creates the register workload, whose clients read and write single values in every simulation.
 * Also boots the simulated host on which the clients of all workloads run. */
struct registers *registers_new(struct sim *s);
void registers_free(struct registers *l);
/* Stops the clients' random requests. They still send the reads and writes that must succeed after
 * the faults end, by which the simulator checks liveness. */
void registers_stop_requests(struct registers *l);
/* These two functions start a liveness check after the faults have ended. The simulated clients
 * must complete one write in each range of hash slots, or reads of every test value, respectively.
 * They retry each operation until it succeeds. */
void registers_require_writes(struct registers *l);
void registers_require_reads(struct registers *l);
/* Returns true if the clients have completed all reads and writes of the liveness check that
 * follows the faults. Otherwise describes an outstanding operation in `missing`. */
bool registers_made_progress(const struct registers *l, char *missing, size_t size);

/* ---- A simulated administrator that sends cluster management commands (faults/operator.c) ---- */
struct operator* operator_new(struct sim *s);
void operator_free(struct operator* o);
/* Lets the simulated administrator send random cluster management commands, such as removing a
 * node. Returns the time at which to call this function again. */
uint64_t operator_poll(struct operator* o, uint64_t now);
/* Makes the administrator request a change of nodes or groups at once. Returns false if the run has
 * no administrator, or if it is waiting for a connection or a reply. */
bool operator_interfere(struct operator* o);

/* Updates the coverage counters for changes of the number of groups. */
void members_observe_layout(struct sim *s);
void members_observe_layout_line(struct sim *s, const char *log_line);

/* ---- group indexes (checkers/group_index.c) ---- */

/* Returns the index of the group with this id, or SIM_GROUPS_MAX if it has none. */
uint32_t sim_group_find(const struct sim *s, uint32_t id);
/* Like sim_group_find, but assigns an index if needed. Fails the run if none is free. */
uint32_t sim_group_index(struct sim *s, uint32_t id);
/* Returns true if a later group has taken the position of the group with this id. */
bool sim_group_is_superseded(const struct sim *s, uint32_t id);
/* Assigns an index to each new group that a running node knows. */
void sim_observe_groups(struct sim *s);
/* Returns the bit of the group with this index in batch_view.groups. */
uint64_t sim_group_bit(const struct sim *s, uint32_t group);
/* Discards all that was observed of the group with this index on the member. */
void member_forget_group(struct member *m, uint32_t group);
/* Calls node_group for the group with this index. */
bool member_group(const struct member *m, uint32_t group, struct node_group_view *out);

#endif
