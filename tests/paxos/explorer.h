/* Declarations shared by the two parts of the Paxos model checker: the model (explorer.c) and the
 * search (explorer_search.c). A "world" is one state of the model. */
#ifndef SYNOD_TEST_PAXOS_EXPLORER_H
#define SYNOD_TEST_PAXOS_EXPLORER_H

#include "explore.h"
#include "base/mutant.h"
#include "paxos/internal.h"

#ifndef EXPLORER_REPLICAS
#define EXPLORER_REPLICAS 3 /* The build also makes a variant with 4. */
#endif

enum {
    /* 3 or 4. With 4, the last replica starts as a learner and the membership may change. */
    N = EXPLORER_REPLICAS,
    WINDOW_CELLS = 16,
    ENTRIES = 6,
    NET = N == 3 ? 40 : 64,
    TAIL = 12,
    WAITS = 12,
    POSITIONS = 8,
    ROUNDS = 5,
    BALLOTS = ROUNDS * N
};
/* One step of model time, in ns. It is a multiple of the divisor in the drift calculation. */
#define UNIT  1000000ull
#define EPOCH (1000 * UNIT)

enum { X_HEARTBEAT = 100, X_REPLY };

struct xmessage {
    struct paxos_message m; /* m.entries is NULL; the entries are in `entry`. */
    struct paxos_entry entry[ENTRIES];
};

struct xrecord {
    uint64_t promised; /* nonzero for a promise record; otherwise this is an entry record */
    struct paxos_entry entry;
    uint64_t chosen, lsn;
    bool learned;
};

struct xreplica {
    struct paxos px;
    struct paxos_cell window[WINDOW_CELLS];
    struct lease_peer lease[N + 1];
    uint64_t no_promise_until;
    uint32_t incarnation;
    bool doubts; /* It has lost power, and a restart does not end its wait. */
    /* The disk: a summary of the synced records, and the counts of unsynced records (`tail`), which
     * a crash may lose, and of delayed messages (`wait`). */
    uint64_t disk_promised, disk_hint, disk_own;
    struct paxos_entry disk_entry[POSITIONS];
    uint32_t tail_count, wait_count;
    /* The application's state machine. */
    uint64_t applied, fold, fold_at[POSITIONS];
    struct paxos_id last_valid;
    /* Only the first tail_count and wait_count elements are meaningful. */
    struct xrecord tail[TAIL];
    struct {
        uint64_t after;
        struct xmessage x;
    } wait[WAITS];
};

/* A CONFIG entry in the history: the number of its configuration, its base and its origin. A ballot
 * is stored as its index plus 1. */
struct xconfig {
    uint8_t next, base_position, base_origin, origin;
};

/* The linearizable read that is in progress. All zeroes mean none. */
struct xread {
    /* When it began: the last position that any replica had treated as chosen, and the highest
     * ballot at which any had served. */
    uint64_t floor, served;
    uint64_t from, promised; /* the replica at which it began, and that replica's promise then */
    uint64_t ballot;         /* of the leader that waits for its confirmation; 0: not yet there */
};

struct world {
    struct xreplica r[N];
    uint64_t now;
    uint32_t net_count;
    /* the budgets used so far */
    uint32_t campaigns, data, crashes, dups, times, beats, handovers, fetches;
    uint32_t configs, losses, reads;
    struct xread read;
    uint64_t served; /* the highest ballot at which a leader has begun to serve */
    /* The history of proposals and votes, from which the checker derives the chosen entries. */
    /* the identity hash of the entry proposed at (ballot, position) */
    uint64_t value[BALLOTS][POSITIONS];
    uint8_t accepted[BALLOTS][POSITIONS]; /* a bit for each replica that has accepted it on disk */
    struct xconfig config[BALLOTS][POSITIONS];
    uint8_t under[BALLOTS][POSITIONS]; /* the configuration whose votes its proposer counts */
    uint64_t truth[POSITIONS], fold[POSITIONS];
    bool has_two_histories;   /* two values were treated as chosen at one position */
    struct xmessage net[NET]; /* Only the first net_count elements are meaningful. */
};

/* The maximum number of each kind of event on one path. */
struct bounds {
    uint32_t ballots, data, crashes, dups, times, beats, handovers, fetches, configs, learners;
    bool leases, impatient;
    uint32_t witness; /* a replica's id, or 0 */
    uint32_t losses, reads;
};

enum {
    A_DELIVER,
    A_DUPLICATE,
    A_SYNC,
    A_CRASH,
    A_CAMPAIGN,
    A_PROPOSE,
    A_TIME,
    A_BEAT,
    A_TRANSFER,
    A_RESIGN,
    A_RECONFIGURE,
    A_LOSE,
    A_READ,
    A_EVALUATE
};
struct action {
    uint8_t type, replica, arg;
};

extern struct bounds bound;
extern struct world *w;       /* the current state */
extern const char *violation; /* the first violated property, or NULL */
extern bool out_of_bounds;    /* The last action led to a state outside the bounds. */
extern bool verbose;          /* Print each step. */

void violate(const char *message);
void world_init(void);
/* Writes all enabled actions to `out`, which must have space for 4 * NET, and returns their
 * number. */
uint32_t actions(struct action *out);
void act(struct action a);
struct hash128 world_hash(void);

#endif
