/* The state of one simulated run, and the functions that the simulator's files share: cluster
 * members, the agreement checker, the nemesis (fault injector) and the clients. A member is a
 * simulated host together with the node that runs on it. Everything runs on one thread in virtual
 * time. */
#ifndef SYNOD_SIM_MEMBERS_H
#define SYNOD_SIM_MEMBERS_H

#include "base/assert.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/mem.h"
#include "node/node.h"
#include "sim/checkers/history.h"
#include "sim/sim.h"
#include "sim/world/world.h"

#define SIM_NODES_MAX  7 /* maximum number of hosts that can run a node */
#define SIM_GROUPS_MAX 64

struct sim;

enum member_state {
    MEMBER_DOWN,
    MEMBER_UP,
    /* The data is damaged or gone. Only a node with an empty disk may run on this host again. */
    MEMBER_LOST,
    MEMBER_IDLE, /* a spare that has not been started yet, or a node that was removed */
};

/* A member's storage engine: wraps the in-memory engine, counts operations and injects disk
 * faults. */
struct faulty_engine {
    struct engine base; /* must be the first field */
    struct engine *inner;
    struct sim *s;
    struct member *m;
    /* probability, in parts per million, that an ingest fails because the disk is full */
    uint32_t full_ppm;
    /* Probability, in parts per million, that an ingest fails with an I/O error, which ends the
     * node. The value survives reopening the engine. */
    uint32_t fail_ppm;
    /* A repair is scheduled, so the engine rejects ingests until it is reopened. */
    bool awaits_reopen;
};

/* The simulator's record of one group's replica on one member. It combines the events that the node
 * reported with the state that the periodic invariant check last observed. */
struct replica_observation {
    uint16_t replica; /* replica id; 0 if the node has reported none since it started */
    /* Replica ids up to this one were dropped from this disk and must never reappear. */
    uint16_t dropped_id_max;
    uint64_t applied; /* log position that the replica's state corresponds to */
    /* last observed values of replica `seen_replica` since the node started */
    uint64_t chosen, promised, flushed;
    uint16_t seen_replica;
    /* last observed epoch of the group's row in this node's cluster map, since the node started */
    uint64_t row_epoch;
    bool installing; /* the replica was installing a snapshot when last observed */
    /* log position of `config`, the last observed configuration; kept across restarts */
    uint64_t config_position;
    struct paxos_config config;
    /* Log position of `durable`, the newest configuration that was observed to be flushed to
     * disk. */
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
    /* saved copy of the disk, for a later rollback; NULL if there is none */
    struct disk_copy *copy;
    struct faulty_engine engine;
    struct node_config config;
    char listen[32], peer[32], join[32];
    uint32_t start_count;
    bool has_participated; /* the node has participated in consensus, now or before a restart */
    /* stays partitioned from all other hosts while the liveness phase checks progress */
    bool isolated;
    bool behind;  /* The cluster declared the node dead, and the node has not caught up since. */
    bool damaged; /* the disk was corrupted, erased or rolled back */
    bool store_corrupt; /* part of the store became unreadable; see member_store_is_intact */
    /* The node may exit by itself before its next restart, because a disk failure was injected. */
    bool may_exit;
    bool stopping;        /* a graceful shutdown was requested */
    bool killed_in_write; /* the simulator killed the process in the middle of a blocking write */
    char exit_message[200];
    struct replica_observation observed[SIM_GROUPS_MAX];
};

/* The entry chosen at one log position, as reported by the first replica that applied it. `valid`
 * means that the entry took effect; for a CONFIG entry, that it was based on the configuration in
 * force. */
struct agreed_entry {
    /* last_valid: the last entry that took effect, up to and including this one */
    struct paxos_id base, last_valid;
    paxos_ballot origin_ballot;
    uint64_t hash, effects_hash;
    uint32_t size;
    uint8_t kind;
    bool valid;
};

/* The chosen entries of one group. The log of a group that was created by a split starts after the
 * position of the split entry. */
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

/* a dead-node timeout, in ms, that is short enough to expire during a run */
#define SIM_GRACE_SHORT 10000
/* a WAL segment size, in bytes, so small that a lagging replica soon needs a snapshot */
#define SIM_SEGMENT_SHORT (64u << 10)

struct append_workload;
struct retry_workload;
struct queues;
struct readers;
struct bank;
struct job_workload;
struct snapshot_workload;
struct nemesis;
struct registers;
struct visibility_workload;
struct operator;

struct sim {
    struct sim_options options;
    struct sim_result *result;
    struct world *w;
    struct prng random;
    bool stop;         /* a check has failed, so the run ends */
    bool faults_ended; /* the fault phase is over */
    bool elastic;      /* nodes join and leave in this run */
    /* Hosts below initial_nodes bootstrap the cluster. The other hosts below `nodes` are spares
     * that may join. */
    uint32_t initial_nodes, nodes;
    bool witness; /* the first spare is a witness node */
    /* groups: the highest group count that any node has known */
    uint32_t initial_groups, groups, clients_host;
    uint8_t node_state[64]; /* state of each node id in the newest cluster map */
    uint64_t lost_ids;      /* one bit per node id whose disk was lost or damaged */
    uint64_t removed_ids;   /* one bit per node id whose removal was requested */
    char initial_cluster[SIM_NODES_MAX * 32];
    struct node_config knobs;
    int32_t drift_ppm;
    /* network latency and disk write time in the absence of faults */
    uint64_t latency_ns, write_ns;
    struct member member[SIM_NODES_MAX];
    struct agreement agreement;
    /* for each group, the highest ballot at which a leader was seen serving */
    paxos_ballot serving[SIM_GROUPS_MAX];
    uint32_t serving_host[SIM_GROUPS_MAX];
    struct history history;
    struct nemesis *nemesis;
    struct registers *registers;
    /* NULL if this seed does not run the workload; the same holds for the fields below */
    struct bank *bank;
    struct snapshot_workload *snapshots;
    struct job_workload *jobs;
    struct append_workload *append;
    struct retry_workload *retries;
    struct queues *queues;
    struct readers *readers;
    struct visibility_workload *visibility;
    struct pubsub_workload *pubsub;
    struct overload_workload *overload;
    struct operator* operator;
};

#define SIM_COUNT(s, name) ((s)->result->cover.name++)

/* Fails the run with the given class and a printf-style description, and stops the simulation. Only
 * the first failure of a run is recorded. */
void sim_fail(struct sim *s, enum sim_class class, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* ---- members.c and checkers/convergence.c ---- */
/* Prepares a configuration and an empty store for every host. Starts no node. */
void members_init(struct sim *s);
void members_deinit(struct sim *s);
/* Replaces the disk of a stopped member with an empty one and configures the member to join the
 * cluster as a new node. */
void member_wipe(struct member *m);
/* Saves a copy of the member's disk. member_roll_back_disk later restores that copy on the stopped
 * member, which loses every promise and write that the node has made since. */
void member_save_disk(struct member *m);
void member_roll_back_disk(struct member *m);
/* Returns true if the node has restarted since its disk was saved and all other intact nodes are
 * running and have recorded that restart. Only then can the cluster detect a rollback. */
bool member_may_roll_back(struct member *m);
/* Erases the disk of a stopped member but leaves its node configuration unchanged. */
void member_format(struct member *m);
/* Starts the node. Returns false if startup fails; `exit_message` then holds the reason. */
bool member_start(struct member *m);
/* Kills a running node, either as a process exit or as a power loss. */
void member_kill(struct member *m, enum world_death how);
/* Callback for world_options.died. Fails the run if no injected fault explains the exit. */
void member_died(void *ctx, uint32_t host);
/* Callback for node_config.callbacks.fatal. Records the reason and ends the simulated process. */
void member_fatal(void *ctx, const char *why);
/* Inspects every replica on every running node and fails the run if an invariant is violated. */
void members_check_invariants(struct sim *s);
/* Writes the state of every node and replica to the trace. */
void members_print(struct sim *s);
/* Updates the recorded group configurations from the member's running node. */
void member_refresh_configs(struct member *m);
/* Returns the running node with the newest cluster map, or NULL if no running node has a committed
 * map. */
struct node *members_newest_map(const struct sim *s);
/* Returns the newest configuration of `group` that any member was seen with, and stores its log
 * position in `position` unless that is NULL. Returns NULL if there is none or the group was merged
 * away. */
const struct paxos_config *members_newest_config(const struct sim *s, uint32_t group,
                                                 uint64_t *position);
/* Returns true unless the member's store was corrupted and is not yet fully repaired. While this is
 * false, no other member may lose its data. */
bool member_store_is_intact(struct member *m);
/* Returns true if the fault budget allows destroying this member's data permanently. */
bool members_may_lose(struct sim *s, const struct member *m);
/* Returns true if every replica is where the cluster map places it and has applied the whole log.
 * Otherwise writes the first discrepancy to `why`. */
bool members_converged(struct sim *s, char *why, size_t size);
/* Fails the run if two replicas of a group are at the same log position but hold different data. */
void members_check_digests(struct sim *s);
uint32_t members_count_up(const struct sim *s);

/* ---- faults/faulty_engine.c ---- */
/* Opens the storage engine for the member's next start. */
void faulty_engine_open(struct member *m);
void faulty_engine_close(struct member *m);

/* ---- checkers/agreement.c ---- */
/* Starts an empty log at `start_position` for each of the cluster's initial groups. */
void agreement_init(struct agreement *a, uint32_t groups, uint64_t start_position);
/* Checks a replica lifecycle event that a node reported, such as creation, snapshot installation or
 * removal, against the recorded log of the group. */
void agreement_on_replica_event(struct member *m, enum node_replica_event event, uint32_t group,
                                uint16_t replica, uint64_t position, struct paxos_id last_valid);
/* Returns true if `position` holds a configuration entry that took effect, or is the position of
 * the group's initial configuration. */
bool agreement_is_config_position(const struct agreement *a, uint32_t group, uint64_t position);
/* Checks that the member applies entries in order and that this entry matches the one that other
 * replicas applied at the same position. The first replica to reach a position defines the expected
 * entry. */
void agreement_on_applied(struct member *m, uint32_t group, const struct paxos_entry *entry,
                          bool valid, uint64_t effects_hash);
void agreement_deinit(struct agreement *a);

/* ---- faults/nemesis.c ---- */
struct nemesis *nemesis_new(struct sim *s);
void nemesis_free(struct nemesis *n);
void nemesis_start(struct nemesis *n);
/* Handles a node that exited by itself: schedules a restart, or marks the member as lost if its
 * disk is damaged. */
void nemesis_on_node_exit(struct nemesis *n, struct member *m);
/* Shuts the node down gracefully and then restarts it. */
void nemesis_graceful_restart(struct nemesis *n, struct member *m);
/* Ends all faults and restarts every stopped node whose data is not lost. Host `keep_down` stays
 * partitioned from all others; pass UINT32_MAX for none. */
void nemesis_heal(struct nemesis *n, uint32_t keep_down);

/* ---- workloads/registers.c ---- */
/* Creates the register workload, which every run has, and boots the host on which all clients
 * run. */
struct registers *registers_new(struct sim *s);
void registers_free(struct registers *l);
/* Stops the clients' random requests. They still send the reads and writes that must succeed after
 * the faults end, by which the simulator checks liveness. */
void registers_stop_requests(struct registers *l);
/* Makes the clients avoid `host` for new connections. */
void registers_avoid_host(struct registers *l, uint32_t host);
/* Requires one successful write in each slot range. Likewise, registers_require_reads requires
 * successful reads of every object. The clients retry each required operation until it succeeds. */
void registers_require_writes(struct registers *l);
void registers_require_reads(struct registers *l);
/* Returns true if all required operations have succeeded. Otherwise describes an outstanding one in
 * `missing`. */
bool registers_made_progress(const struct registers *l, char *missing, size_t size);

/* ---- faults/operator.c ---- */
struct operator* operator_new(struct sim *s);
void operator_free(struct operator* o);
/* Runs the simulated operator. Returns the time at which to call it again. */
uint64_t operator_poll(struct operator* o, uint64_t now);

#endif
