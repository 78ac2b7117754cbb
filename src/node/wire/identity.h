/* Who this node is: the one thing that cannot be rebuilt from peers. File "identity", four
 * checksummed copies of one block each; a start needs two good copies (docs/internals/formats.md).
 */
#ifndef SYNOD_NODE_WIRE_IDENTITY_H
#define SYNOD_NODE_WIRE_IDENTITY_H

#include "base/io.h"
#include "node/node.h"

/* The lives of a data directory. Each start begins one, with a number and a random id, which is on
 * disk before the node says a word; whoever it speaks to has it on disk before it takes anything
 * from it. Who comes back and does not know a life that another node knows has forgotten it: its
 * disk was set back to a copy, and what it promised since is gone (docs/internals/paxos.md, P20). A
 * number alone would not do: the copy's next start takes it again. */
#define IDENTITY_INCARNATIONS 32
#define IDENTITY_JOIN_MAX     1000

struct incarnation {
    uint64_t number, id; /* id 0: none is known */
};

struct incarnation_history { /* their ids: [0] of the present one, [i] of the one i starts ago */
    uint64_t id[IDENTITY_INCARNATIONS];
};

struct identity {
    uint64_t sequence; /* of this version of the file */
    uint64_t cluster;  /* hash of the founding list; 0: not joined yet */
    uint16_t node;     /* 1..; 0: not given yet (a node that is to join) */
    uint64_t
        disk; /* drawn when the directory was made; a disk that was lost comes back with another */
    uint64_t incarnation; /* number of the present life: rises at every start */
    struct incarnation_history history;
    struct incarnation
        known[NODE_NODES_MAX + 1]; /* [id of a node]: the last one of it that was met */
    bool rolled_back; /* another node knows a life that came after these: this one takes part no
                         more */
    uint32_t groups, replicas;
    bool bootstrapped;   /* every founding node has recorded my disk: I may take part */
    bool witness;        /* of this directory for ever: its replicas vote, and hold no data */
    uint16_t node_count; /* founding nodes; 0: this node joined, and the map says who there is */
    char address[NODE_INITIAL_NODES_MAX + 1][64]; /* [1..]: their peer addresses */
    uint64_t disks[NODE_INITIAL_NODES_MAX + 1];   /* [1..]: theirs, as first seen; 0: not yet */
    /* Peer addresses, comma separated, through which it joins if nothing else is said. With a node
     * id: the directory is to be set aside first, and an empty one joins (identity_renew). */
    char join[IDENTITY_JOIN_MAX];
};

enum identity_result { IDENTITY_FOUND, IDENTITY_NONE, IDENTITY_E_DAMAGED, IDENTITY_E_IO };

enum identity_result identity_load(struct io *io, struct identity *id);
/* Durable when it returns 0; else a negative errno. Blocking; rare. */
int identity_save(struct io *io, struct identity *id);

void identity_new_incarnation(struct identity *id,
                              uint64_t random); /* a new life; to be saved then */
void identity_forget_peers(
    struct identity *id); /* the lives of others, and what one of them said of its */
enum identity_verdict {
    IDENTITY_SAME,        /* the life that is known */
    IDENTITY_LATER,       /* one that came after it, or none was known */
    IDENTITY_ROLLED_BACK, /* it does not know of the one that is known */
};
/* What another node's lives, as it says them, are to one who knows this one. */
enum identity_verdict identity_compare(struct incarnation known, uint64_t incarnation,
                                       const uint64_t *history);

#endif
