/* Recovery from the loss of a majority, in the data directory of a stopped node. The functions
 * block. */
#ifndef SYNOD_NODE_CLUSTER_UNSAFE_RECOVERY_H
#define SYNOD_NODE_CLUSTER_UNSAFE_RECOVERY_H

#include "node/node.h"

/* Describes one replica that was found in a stopped node's data directory. */
struct node_surviving_replica {
    uint32_t group;
    uint16_t replica, slot_lo, slot_hi;
    struct paxos_config config; /* the membership as this replica knows it */
    uint64_t applied;           /* last position in the storage engine */
    uint64_t last;              /* last position in the WAL */
    paxos_ballot ballot;        /* highest ballot in its WAL records */
    int64_t at_ms;              /* the group's time at that point, in Unix ms */
    int64_t recovered_ms;       /* time of an earlier unsafe recovery; 0: none */
};
/* Lists all replicas in the data directory, by ascending group id. The caller frees *out with
 * mem_free. On failure returns false and writes the cause to `error`. */
bool node_surviving_replicas(struct io *io, struct keyring *keyring, struct engine *e,
                             struct node_surviving_replica **out, uint32_t *count, char *error,
                             size_t error_size);
/* Recovers a replication group that has lost its majority, by making this surviving replica its
 * only member. After the next start the group continues with this replica's data, and new replicas
 * are copied from it. Writes that only the other replicas had are lost. Returns 0 or a negative
 * errno. */
int node_unsafe_recover(struct io *io, struct engine *e, const struct node_surviving_replica *s,
                        int64_t now_ms);

#endif
