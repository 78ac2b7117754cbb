/* A node's persistent identity (its cluster, node and disk ids, and the history of its restarts),
 * the only state that cannot be rebuilt from other nodes. The file "identity" holds four
 * checksummed copies of two blocks each, and startup needs two valid copies
 * (docs/internals/formats.md). */
#ifndef SYNOD_NODE_WIRE_IDENTITY_H
#define SYNOD_NODE_WIRE_IDENTITY_H

#include "base/io.h"
#include "node/node.h"
#include "ring/ring.h"

/* An incarnation is one run of a node's process, identified by a start counter and a random id.
 * Incarnations reveal a data directory that was rolled back to an older copy. The node persists its
 * incarnation before it sends any message, and each peer persists it before it accepts any message
 * from the node. If a node's history lacks an incarnation that a peer has recorded, its disk was
 * rolled back and it has lost the record of its votes (docs/internals/paxos.md, P20). The counter
 * alone is not enough, because the next start of the copy would reuse the number. */
#define IDENTITY_INCARNATIONS 32
#define IDENTITY_JOIN_MAX     1000
#define IDENTITY_REJECTIONS   8
/* The total size of the initial members' addresses for which a copy of the identity has room. */
#define IDENTITY_ADDRESSES_BYTES_MAX 1100

struct incarnation {
    uint64_t number, id; /* id 0: unknown */
    uint16_t node;
};

/* The random ids of this node's recent process runs: [0] is the current run, and [i] is the run i
 * starts ago. */
struct incarnation_history {
    uint64_t id[IDENTITY_INCARNATIONS];
};

/* The record that a peer was rejected. It keeps the evidence that a restart would otherwise erase,
 * until the peer proves that it has its newest disk again. */
struct identity_rejection {
    uint16_t node;       /* 0: unused */
    uint64_t wal_synced; /* the durable end of its WAL that the peer had reported */
    uint64_t run_id;     /* an incarnation that started with a shorter WAL, or 0 */
};

struct identity {
    uint64_t sequence;    /* incremented by each save */
    uint64_t cluster;     /* hash of the initial members' addresses; 0: not joined yet */
    uint16_t node;        /* from 1; 0: not assigned yet, because the node has not joined */
    uint64_t disk;        /* random id of the data directory; a replaced disk has a new one */
    uint64_t incarnation; /* incremented at every start */
    /* The blocks of client ids that were reserved in addition to the one of each start
     * (frontend/connection.c). */
    uint64_t client_id_blocks;
    /* The fingerprint of the restored rows with which the cluster started, or 0
     * (cluster/restored.h). A node that joined with an empty directory has 0. */
    uint64_t restored;
    /* How far the groups' time was ahead of the time of day when the clock was last set, or 0. */
    int64_t data_ahead_ms;
    /* The clock was unset, and this node has not seen a restore point from after it was set. */
    bool clock_was_unset;
    struct incarnation_history history;
    struct incarnation known[NODE_POSITIONS + 1]; /* by position: a peer's last incarnation */
    struct identity_rejection rejection[IDENTITY_REJECTIONS]; /* newest first */
    bool rolled_back; /* a peer knows a later incarnation, so this node must not participate */
    uint32_t groups, replicas;
    /* True once this node may take part: it has joined, or has created its initial replicas. */
    bool bootstrapped;
    bool witness;        /* permanent: the node's replicas vote but store no data */
    uint16_t node_count; /* number of initial members; 0: this node joined later */
    /* the initial members' peer addresses, by node id */
    char address[NODE_INITIAL_NODES_MAX + 1][RING_ADDRESS_BYTES];
    /* the initial members' disk ids as first seen; 0: not seen yet */
    uint64_t disks[NODE_INITIAL_NODES_MAX + 1];
    /* Comma-separated addresses of cluster members through which this node joins if none are
     * configured. If the node also has a node id already, it is rejoining as a new node: its data
     * directory must first be moved aside, and it joins with an empty one
     * (node_reset_for_rejoin). */
    char join[IDENTITY_JOIN_MAX];
    /* The cluster's rules for mapping keys to slots. They are stored here as well as in the cluster
     * map, because the initial nodes serve clients before the first map is chosen. They do not
     * change once `bootstrapped` is set, so any thread may read them. */
    struct colocation colocation;
};

enum identity_result { IDENTITY_FOUND, IDENTITY_NONE, IDENTITY_E_DAMAGED, IDENTITY_E_IO };

enum identity_result identity_load(struct io *io, struct identity *id);
/* Writes all copies of the identity file and blocks until they are durable. Returns 0 or a negative
 * errno. */
int identity_save(struct io *io, struct identity *id);

/* Checks whether this data directory was found to be rolled back (it has lost writes, or was
 * restored from a copy) and may be discarded. Returns its disk id if so, and otherwise 0. For a
 * nonzero result the caller, before opening the storage engine, moves every file except "identity"
 * aside and calls node_reset_for_rejoin. Blocks. */
uint64_t node_rolled_back_disk_id(struct io *io);
/* Resets the file that stores the node's identity, so that the node rejoins the cluster as a new
 * member. Returns 0 or a negative errno. */
int node_reset_for_rejoin(struct io *io);

/* Records a new start of the node's process (an incarnation) in its identity, under the given
 * random id. The caller must then save the identity to disk. */
void identity_new_incarnation(struct identity *id, uint64_t random);
/* Erases the incarnations recorded for other nodes, except for those that this node has rejected.
 */
void identity_forget_peers(struct identity *id);
/* Also erases every rejection of or by this node. Only an unsafe recovery may do that. */
void identity_forget_rejections(struct identity *id);
enum identity_verdict {
    IDENTITY_SAME,        /* the recorded incarnation */
    IDENTITY_LATER,       /* a successor of it, or none was recorded */
    IDENTITY_ROLLED_BACK, /* the peer's history lacks the recorded incarnation */
};
/* Checks whether another node's disk has reverted to an older state. `known` is the last
 * incarnation (process run) of that node which this node has recorded. `incarnation` and `history`
 * are the start counter and the ids of the last IDENTITY_INCARNATIONS runs, from that node's
 * handshake. The history must contain the recorded run. */
enum identity_verdict identity_compare(struct incarnation known, uint64_t incarnation,
                                       const uint64_t *history);

/* A peer's state, from its handshake. */
struct identity_claim {
    uint16_t node;
    uint64_t incarnation;
    const uint64_t *history; /* IDENTITY_INCARNATIONS ids, newest first */
    uint64_t wal_end;        /* at the start of that incarnation */
};
/* Returns true if the claim may be judged at all. Any copy of the peer's disk can send one, so the
 * process must have answered a dial of the peer's address: `reached_run` is the last run that has.
 * The recorded run did so earlier. */
bool identity_is_reached(const struct identity *id, const struct identity_claim *peer,
                         uint64_t reached_run);
/* Returns true if the peer remembers everything that this node has received from it. `wal_synced`
 * is the durable end of the peer's WAL as reported since this node started, or 0. */
bool identity_admits(const struct identity *id, const struct identity_claim *peer,
                     uint64_t wal_synced);
/* Records that identity_admits returned false for these arguments. It then never admits that disk
 * again, however often either node restarts. If all IDENTITY_REJECTIONS records are in use, the
 * oldest is dropped. Returns true if the identity has changed and must be saved. */
bool identity_note_rejection(struct identity *id, const struct identity_claim *peer,
                             uint64_t wal_synced);
/* Records an admitted peer's incarnation, and ends any rejection of that node. Returns true if the
 * identity has changed and must be saved. */
bool identity_note_admission(struct identity *id, const struct identity_claim *peer);

#endif
