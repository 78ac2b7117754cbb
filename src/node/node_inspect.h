/* A node's replicas, as tests and checkers see them.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_NODE_INSPECT_H
#define SYNOD_NODE_NODE_INSPECT_H

#include "node/node.h"

/* The state of one local replica, for tests and checkers. node_group fills it in, and returns false
 * if this node has no replica of the group. */
struct node_group_view {
    uint16_t leader_node; /* 0: unknown */
    bool is_leader, serving;
    paxos_ballot promised;
    uint64_t chosen, applied, flushed;
    uint64_t accepted;  /* last position in the replica's log */
    uint64_t log_first; /* oldest position that the WAL still has; 0: none */
    struct paxos_id last_valid;
    bool installing; /* a snapshot is being installed; applied, flushed and last_valid are 0 */
    bool suspect;    /* the replica will be rebuilt from a peer */
    /* The leader delays replies for a database snapshot, or transactions for a split or a merge. */
    bool frozen, splitting, merging;
    uint16_t replica, slot_lo, slot_hi;
    uint64_t config_position;
    struct paxos_config config;
};
bool node_group(struct node *n, uint32_t group, struct node_group_view *out);
/* The size of the node's table of groups, and the id at an index of it; UINT32_MAX if unused. */
uint32_t node_group_count(const struct node *n);
uint32_t node_group_id(const struct node *n, uint32_t index);
/* Computes a hash of all live data in this node's replica of a group, so that tests can compare
 * replicas. Sets *position to the log index that the hash covers. Blocks. Returns false if the node
 * has no data of the group or a read fails. */
bool node_digest(struct node *n, uint32_t group, uint64_t *position, uint64_t *digest,
                 uint64_t *keys);
/* Reads all keys of the local replica of a group, and compares them with its counts of keys and
 * live bytes. Returns false, with the difference in `why`, if they disagree. Blocks. */
bool node_counts_match_data(struct node *n, uint32_t group, char *why, size_t why_size);
/* Returns true if this node leads the group and a transaction holds any lock on the key. */
bool node_key_is_locked(struct node *n, uint32_t group, uint8_t db, struct bytes key);

#endif
