/* A node's persistent identity, the only state that cannot be rebuilt from peers. The file
 * "identity" holds four checksummed copies of one block each, and startup needs two valid copies
 * (docs/internals/formats.md). */
#ifndef SYNOD_NODE_WIRE_IDENTITY_H
#define SYNOD_NODE_WIRE_IDENTITY_H

#include "base/io.h"
#include "node/node.h"

/* Incarnations detect a data directory that was rolled back to an older copy.
 *
 * Each start of a node begins an incarnation with a counter and a random id. The node persists it
 * before it sends any message, and each peer persists it before it accepts any message from the
 * node. If a node's history lacks an incarnation that a peer has recorded, its disk was rolled back
 * and it has lost Paxos promises (docs/internals/paxos.md, P20). The counter alone is not enough,
 * because the next start of the copy would reuse the number. */
#define IDENTITY_INCARNATIONS 32
#define IDENTITY_JOIN_MAX     1000

struct incarnation {
    uint64_t number, id; /* id 0: unknown */
};

struct incarnation_history { /* random ids: [0] is the current incarnation, [i] is i starts ago */
    uint64_t id[IDENTITY_INCARNATIONS];
};

struct identity {
    uint64_t sequence;    /* incremented by each save */
    uint64_t cluster;     /* hash of the initial members' addresses; 0: not joined yet */
    uint16_t node;        /* from 1; 0: not assigned yet, because the node has not joined */
    uint64_t disk;        /* random id of the data directory; a replaced disk has a new one */
    uint64_t incarnation; /* incremented at every start */
    struct incarnation_history history;
    struct incarnation
        known[NODE_NODES_MAX + 1]; /* by node id: that peer's last recorded incarnation */
    bool rolled_back; /* a peer knows a later incarnation, so this node must not participate */
    uint32_t groups, replicas;
    /* it has joined, or a majority of the other initial members know its disk id */
    bool bootstrapped;
    bool witness;        /* permanent: the node's replicas vote but store no data */
    uint16_t node_count; /* number of initial members; 0: this node joined later */
    char address[NODE_INITIAL_NODES_MAX + 1][64]; /* their peer addresses, by node id */
    uint64_t disks[NODE_INITIAL_NODES_MAX + 1]; /* their disk ids as first seen; 0: not seen yet */
    /* Comma-separated peer addresses through which the node joins if none are configured. If `node`
     * is also set, the data directory must first be moved aside, and the node joins with an empty
     * one (node_reset_for_rejoin). */
    char join[IDENTITY_JOIN_MAX];
};

enum identity_result { IDENTITY_FOUND, IDENTITY_NONE, IDENTITY_E_DAMAGED, IDENTITY_E_IO };

enum identity_result identity_load(struct io *io, struct identity *id);
/* Writes all copies of the identity file and blocks until they are durable. Returns 0 or a negative
 * errno. */
int identity_save(struct io *io, struct identity *id);

/* Begins a new incarnation with a random id. The caller must then save the identity. */
void identity_new_incarnation(struct identity *id, uint64_t random);
void identity_forget_peers(
    struct identity *id); /* Forgets the peers' recorded incarnations and clears `rolled_back`. */
enum identity_verdict {
    IDENTITY_SAME,        /* the recorded incarnation */
    IDENTITY_LATER,       /* a successor of it, or none was recorded */
    IDENTITY_ROLLED_BACK, /* the peer's history lacks the recorded incarnation */
};
/* Checks a peer for a disk rollback. `known` is the incarnation that this node has recorded for the
 * peer. `incarnation` and `history` (IDENTITY_INCARNATIONS ids) come from the peer's HELLO. */
enum identity_verdict identity_compare(struct incarnation known, uint64_t incarnation,
                                       const uint64_t *history);

#endif
