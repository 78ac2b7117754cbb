/* Internal interface of the nemesis, the simulator's fault injector. nemesis.c schedules faults and
 * implements the single-step ones. scenarios.c implements those with several steps. All times are
 * virtual nanoseconds unless a name gives another unit. */
#ifndef SYNOD_SIM_FAULTS_NEMESIS_H
#define SYNOD_SIM_FAULTS_NEMESIS_H

#include "sim/members.h"

enum fault {
    FAULT_CRASH,
    FAULT_CRASH_ALL,
    FAULT_POWER,
    FAULT_CRASH_IN_RECOVERY, /* the node crashes again while it is starting */
    FAULT_STOP,
    FAULT_PAUSE,
    FAULT_PAUSE_LONG,
    FAULT_PARTITION,
    FAULT_ONE_WAY,
    FAULT_ISOLATE_LEADER,
    FAULT_LEASE_AMNESIA,
    FAULT_STALE_LOG,
    FAULT_SWIZZLE,
    FAULT_CLIENT_PARTITION,
    FAULT_SLOW_LINK,
    FAULT_FRAMES,
    FAULT_RESET,
    FAULT_WALL_CLOCK_JUMP,
    FAULT_CLOCK_DRIFT,
    FAULT_STALL,
    FAULT_DISK_STALL,
    FAULT_DISK_SLOW,
    FAULT_DISK_ERROR,
    FAULT_DISK_FULL,
    FAULT_INGEST_FULL,
    FAULT_COMPACTION_DEBT,
    FAULT_CACHE_MISSES,
    FAULT_DAMAGE,
    FAULT_FORMAT,
    FAULT_DISK_ROLLBACK,
    FAULT_JOIN,
    FAULT_WIPE,
    FAULT_REPLACE_LOST_NODE,
    FAULT_LONG_OUTAGE,
    FAULT_LAST_COPY,
    /* The fault kinds from here on consume no random numbers when the fault injector is created.
     * They were added later, and this keeps the random choices of the other faults unchanged for
     * the seeds that comments cite. */
    FAULT_STORE_ERROR,
    FAULT_STORE_CORRUPTION,
    FAULT_BATCH,
    FAULT_ZONE_CUT,
    FAULT_ZONE_LOSS,
    FAULT_RTT_JUMP,
    FAULT_THIN_ROUTE,
    FAULT_FREEZE,
    FAULT_RESET_STORM,
    FAULT_MACHINE_CRASH,
    FAULT_MACHINE_PAUSE,
    FAULT_MACHINE_CUT,
    FAULT_CORES_CHANGE,
    FAULT_FAILOVER,
    FAULT_CLONE,
    FAULT_TWIN,
    FAULT_MISSING_VOLUME,
    FAULT_LOAD,
    FAULT_SPACE_SHORTAGE,
    FAULT_WRITE_CACHE,
    FAULT_CLOCK_STOP,
    FAULTS,
};

/* An action that the fault injector has scheduled, such as ending a fault or taking the next step
 * of a multi-step fault. The callback `run` defines the meaning of the arguments a, b and c. */
struct task {
    struct list in_nemesis;
    struct nemesis *n;
    void (*run)(struct task *t);
    uint32_t a, b, c;
    struct node_set hosts; /* a further argument, which the caller of nemesis_after may set */
    bool done;
};

struct fault_schedule {
    struct nemesis *n;
    enum fault fault;
    uint64_t mean_ns; /* mean interval between injections; 0 if this seed does not use the fault */
};

/* State of the multi-step fault (inject_stale_log) that tests whether a lagging replica can receive
 * an uncommitted log entry from a former leader. Only one runs at a time. `leader` and `laggard`
 * are the host indexes of those two replicas. */
struct stale_log_scenario {
    bool active;
    bool laggard_is_learner;
    uint32_t group, leader, laggard;
    struct node_set final_partition; /* the hosts in the partition of the last step */
    uint64_t chosen;                 /* the old leader's chosen position when it was partitioned */
    uint64_t first;                  /* first position that remains in the new leader's log */
};

/* The step at which the next batch of transactions is to be hit by a fault (aimed.c). */
struct batch_aim {
    bool armed;
    enum batch_step step;
};

/* An outage during which no other fault begins (outage.c). */
struct lasting_outage {
    bool awaits_seal;      /* it begins as soon as a merge can be cut off from group 0 */
    uint64_t unnoticed_ns; /* for how long a sick leader has escaped probation */
    bool armed;            /* it begins when a batch of transactions commits */
    bool active;           /* it is armed or has begun */
};

/* The work in progress that makes a state rare (rare_states.c). */
enum activity {
    ACTIVITY_ELECTION,
    ACTIVITY_SPLIT,
    ACTIVITY_MERGE,
    ACTIVITY_MOVE,
    ACTIVITY_INSTALL, /* of a snapshot */
    ACTIVITY_FREEZE,  /* for a database snapshot */
    ACTIVITY_REPAIR,
    ACTIVITY_ERASURE,
    ACTIVITY_REMOVAL, /* the node is draining */
    ACTIVITIES
};

struct rare_states {
    uint32_t of_host[SIM_NODES_MAX]; /* bit sets of enum activity */
    uint64_t observe_at[SIM_NODES_MAX], strike_at;
    uint32_t times[1 << ACTIVITIES]; /* how often an activity has begun and left this set */
};

struct nemesis {
    struct sim *s;
    struct prng random;
    struct list tasks;
    struct fault_schedule schedule[FAULTS];
    /* For each pair of hosts, the number of active faults that block the network link from the
     * first to the second. */
    uint32_t block_count[WORLD_HOSTS_MAX][WORLD_HOSTS_MAX];
    bool restart[SIM_NODES_MAX]; /* a restart is already scheduled for this host */
    struct stale_log_scenario stale;
    struct batch_aim aim;
    bool aims_at_freeze; /* a fault hits the next leader that freezes for a snapshot (aimed.c) */
    struct rare_states rare;
    bool adds_load;       /* pressure.c */
    struct member *focus; /* if not NULL, the victim of the fault that is being injected */
    struct lasting_outage outage;
    struct copy *copies; /* SIM_COPY_HOSTS of them, or NULL (copies.c) */
    bool paused;         /* no further fault begins (full_disks.c) */
};

static inline uint64_t draw(struct nemesis *n, uint64_t min, uint64_t max)
{
    return min + prng_below(&n->random, max - min + 1);
}

static inline uint64_t draw_ms(struct nemesis *n, uint64_t min, uint64_t max)
{
    return draw(n, min * MILLISECOND, max * MILLISECOND);
}

/* Schedules an action of the fault injector. The callback `run` is called once: after `delay` ns,
 * or earlier if the simulation stops injecting faults, in which case s->faults_ended is true. */
struct task *nemesis_after(struct nemesis *n, uint64_t delay, void (*run)(struct task *t),
                           uint32_t a, uint32_t b, uint32_t c);
/* Schedules the start of a stopped simulated node after `delay` ns, unless a start is already
 * scheduled. */
void nemesis_restart(struct nemesis *n, struct member *m, uint64_t delay);
/* Returns the node that leads a random replication group, or else any running node. Returns NULL if
 * no node is running. */
struct member *nemesis_leader(struct nemesis *n);
/* Returns a random running node if its data can be destroyed without making any replication group
 * unrecoverable, and otherwise NULL. */
struct member *nemesis_victim(struct nemesis *n);

/* Blocks the link between two hosts in one direction. Blocks are counted, so a link works again
 * only after every fault that blocked it has unblocked it. */
void nemesis_block_link(struct nemesis *n, uint32_t from, uint32_t to);
void nemesis_unblock_link(struct nemesis *n, uint32_t from, uint32_t to);
void nemesis_block_link_for(struct nemesis *n, uint32_t from, uint32_t to, uint64_t time);
/* Sets the latency of a link in one direction, and restores all its properties after `time`. */
void nemesis_slow_link_for(struct nemesis *n, uint32_t from, uint32_t to, uint64_t latency,
                           uint64_t time);
/* Partitions the hosts in `first` from the other nodes. `one_way` is 0 to block both
 * directions, 1 to block traffic from `first`, and 2 to block traffic to it. */
void nemesis_partition_for(struct nemesis *n, struct node_set first, uint32_t one_way,
                           uint64_t time);
/* Returns true if an injected fault currently blocks any network link between nodes. */
bool nemesis_has_partition(const struct nemesis *n);
/* Returns a random fault duration on the order of the lease duration plus the election timeout. */
uint64_t nemesis_election_time(struct nemesis *n);

/* ---- Faults that take several coordinated steps (scenarios.c) ---- */
void inject_lease_amnesia(struct nemesis *n);
void inject_format(struct nemesis *n);
void inject_stale_log(struct nemesis *n);
void inject_last_copy(struct nemesis *n);

/* ---- Copies of machines, and boots without a volume (copies.c) ---- */
void inject_clone(struct nemesis *n);
void inject_twin(struct nemesis *n);
void inject_lost_write_cache(struct nemesis *n); /* write_cache.c */
void inject_missing_volume(struct nemesis *n);
/* Call it when the program on a host after that of the clients has exited by itself. */
void copies_on_exit(struct nemesis *n, uint32_t host);
/* Fails the run if the cluster has accepted a copy. */
void copies_check(struct nemesis *n);
/* Stops the copies. Call it before the world is freed. */
void copies_free(struct nemesis *n);

/* ---- Faults that are aimed at a batch of transactions or at a snapshot (aimed.c) ---- */
void inject_batch_fault(struct nemesis *n);
void inject_freeze_fault(struct nemesis *n);

/* ---- Faults that are aimed at rare states (rare_states.c) ---- */
/* Call after each event loop iteration of a running node. */
void rare_states_observe(struct nemesis *n, uint32_t host);
/* The mode failover chooses the times of its faults itself. */
static inline bool nemesis_aims_at_states(const struct sim *s)
{
    return !s->options.unaimed && !s->fault_free && s->options.mode != SIM_FAILOVER;
}
/* Injects one of the faults that this run uses, unless faults are paused. */
void nemesis_inject_any(struct nemesis *n);

/* ---- Load and lack of space, which cause splits (pressure.c) ---- */
void inject_load(struct nemesis *n);
void inject_space_shortage(struct nemesis *n);

/* ---- Faults of zones and of the routes between them (zone_faults.c) ---- */
void inject_zone_cut(struct nemesis *n);
void inject_zone_loss(struct nemesis *n);
void inject_rtt_jump(struct nemesis *n);
void inject_thin_route(struct nemesis *n);

/* ---- Faults of machines with several lanes (sim/lanes.c) ---- */
void inject_machine_crash(struct nemesis *n);
void inject_machine_pause(struct nemesis *n);
void inject_machine_cut(struct nemesis *n);
void inject_cores_change(struct nemesis *n);

/* ---- An outage that outlasts the bound of the progress check (outage.c) ---- */
/* Schedules the outage in some of the seeds. Call it when the fault phase begins. */
void outage_schedule(struct nemesis *n, uint64_t phase_ns);
/* Makes a leader sick until the lasting outage ends. Returns false if there is no leader. */
bool sick_leader_begin(struct nemesis *n);
/* Call after each event loop iteration of a running node. */
void outage_after_iteration(struct nemesis *n, uint32_t host);

#endif
