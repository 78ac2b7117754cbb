/* A small simulator for the consensus core alone. Its replicas have logs that lose unsynced records
 * in a crash, drifting clocks, and a network that drops, duplicates, delays and reorders messages.
 * The seed determines the whole run. The simulator in tests/sim runs whole nodes; this one runs
 * only paxos_step, so it can inject thousands of faults per second. */
#ifndef SYNOD_TEST_PAXOS_CLUSTER_H
#define SYNOD_TEST_PAXOS_CLUSTER_H

#include "base/prng.h"
#include "paxos/internal.h"

#define MS            1000000ull
#define CLUSTER_MAX   6
#define POSITIONS_MAX 65536

struct record {
    enum { RECORD_PROMISE, RECORD_ENTRY, RECORD_CHOSEN } type;
    uint64_t lsn; /* 0 for RECORD_CHOSEN, which is only a hint */
    paxos_ballot promised;
    struct paxos_entry entry; /* Its value is an id, not a handle. */
    uint64_t chosen;
};

/* A group's state at one log position, with the configuration that the replica knew then. */
struct snapshot {
    uint64_t applied, state;
    struct paxos_id last_valid;
    struct paxos_config config;
    struct paxos_id config_id;
    uint64_t overlap; /* P21; only in a replica's `flushed` */
};

struct packet {
    uint64_t at; /* the arrival time on the simulator's clock */
    uint16_t to;
    enum { PACKET_PAXOS, PACKET_HEARTBEAT, PACKET_REPLY, PACKET_SNAPSHOT } type;
    struct lease_heartbeat heartbeat;
    struct lease_reply reply;
    uint16_t from;
    struct paxos_message message; /* The entries are heap-allocated, and their values are ids. */
    struct snapshot snapshot;
};

struct waiting { /* A message that is delayed until a log write is durable. */
    uint64_t after_lsn;
    struct packet packet;
};

struct replica {
    struct cluster *world;
    uint16_t id;
    /* cut_in and cut_out block network traffic in one direction. */
    bool up, has_started, cut_in, cut_out;
    /* `exists`: a configuration has included this replica. `needs_start`: the next tick starts
     * it. */
    bool exists, needs_start;
    struct paxos *px;
    struct paxos_cell *window;
    uint32_t capacity;
    struct lease_table leases;
    uint32_t incarnation;
    int64_t skew; /* local time = simulator time * rate + skew */
    double rate;
    struct record *disk;
    size_t records, durable;
    uint64_t lsn;
    uint64_t sync_at; /* when the current log write completes; 0 if there is none */
    size_t sync_to;
    struct waiting *wait;
    size_t waits;
    /* The state machine is a hash chain over the valid entries. `flushed` is the state that
     * survives a crash. */
    uint64_t applied, state;
    struct paxos_id last_valid;
    struct snapshot flushed;
    /* Snapshot installation. `installing` models a marker on disk, which also records the position
     * that was applied when the installation began. */
    bool installing;
    struct snapshot install;
    /* The log has no entries up to `snapshot_position`. */
    uint64_t install_base, install_at, snapshot_position;
    struct paxos_id install_valid;
    /* the position that each read must see, indexed by seq % 64 */
    uint64_t read_seq, read_floor[64];
    uint64_t reads_done, lease_reads;
    paxos_ballot promise_seen; /* the highest durable promise, across restarts */
};

struct cluster_options {
    uint64_t seed;
    int count;
    int members;    /* Replicas 1 to `members` are the initial voters; 0 means all. */
    bool snapshots; /* Some fetches are served with a snapshot. */
    uint32_t drop_ppm, dup_ppm;
    uint64_t delay_min, delay_max, sync_min, sync_max;
    uint32_t drift_ppm; /* the largest actual deviation of a clock's rate */
    uint32_t window;
    uint32_t retain_bytes;
};

struct cluster {
    struct cluster_options opt;
    struct prng prng;
    uint64_t now;                      /* the simulator's clock, in ns */
    struct replica r[CLUSTER_MAX + 1]; /* index = replica id = node id */
    struct packet *net;
    size_t net_count, net_capacity;
    bool linked[CLUSTER_MAX + 1][CLUSTER_MAX + 1];
    uint64_t next_value;
    struct paxos_config initial, newest; /* `newest` is the latest chosen configuration. */
    struct paxos_id newest_id;
    struct paxos_config *configs; /* indexed by value id - CONFIG_VALUE */
    size_t config_count;
    uint8_t encoded[64];
    uint64_t installs, sent; /* `sent` counts Paxos messages, without heartbeats. */
    /* The first entry chosen at each position. All replicas must agree with it. */
    struct {
        uint64_t hash, state;
        paxos_ballot origin;
        uint8_t kind;
        bool set, valid;
    } truth[POSITIONS_MAX];
    uint64_t chosen_max;      /* the highest position that any leader knows to be chosen */
    uint64_t proposed, valid; /* data entries proposed; data entries chosen and valid */
    uint64_t handles;         /* the number of live value handles */
    uint64_t leaders;         /* how often a leader has started serving */
    const char *violation;    /* the first violated invariant, or NULL */
    void (*on_effect)(void *ctx, struct replica *r, const struct paxos_effect *fx);
    void *on_effect_ctx;
};

struct cluster *cluster_new(const struct cluster_options *opt);
void cluster_free(struct cluster *c);
void cluster_start(struct cluster *c, uint16_t id);
/* Crashes a replica. If `lose` is set, only a random prefix of its unsynced records survives. */
void cluster_crash(struct cluster *c, uint16_t id, bool lose);
void cluster_step(struct cluster *c, uint16_t id, struct paxos_event ev);
/* Advances the simulation by `ns` nanoseconds. Leaders propose an entry every `propose_every`
 * nanoseconds, or never if that is 0. */
void cluster_run(struct cluster *c, uint64_t ns, uint64_t propose_every);
uint64_t cluster_local(const struct cluster *c, const struct replica *r);
bool cluster_propose(struct cluster *c, uint16_t id);
bool cluster_reconfigure(struct cluster *c, uint16_t id, const struct paxos_config *next);
/* Returns true if replica `id` is a member of the latest chosen configuration. */
bool cluster_member(const struct cluster *c, uint16_t id);
void cluster_read(struct cluster *c, uint16_t id);
/* Returns the serving leader with the highest ballot, or 0 if there is none. */
uint16_t cluster_leader(const struct cluster *c);
/* Returns true if every running member has applied all chosen entries. */
bool cluster_converged(const struct cluster *c);
/* Restores all links, restarts all replicas, and stops dropping and duplicating messages. */
void cluster_heal(struct cluster *c);
void cluster_link(struct cluster *c, uint16_t a, uint16_t b, bool up);

#endif
