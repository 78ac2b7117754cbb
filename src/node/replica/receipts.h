/* Receipts in log entries, and the recent ones that a node keeps in memory
 * (docs/internals/receipts.md).
 *
 * A receipt is a reply as in a REPLY frame (wire_put_reply), whose id is the number of an attempt.
 * An entry has *runs* of receipts, each for one process:
 *
 *   node:2, boot:8, the highest attempt:8, size:4, receipts
 *
 * If the runs are large for their entry, they become its attachment (attachments.h). The entry then
 * has only their heads, with a size of 0.
 *
 * The kept receipts outlive their replica, and use a bounded part of the memory budget. The store
 * records whatever it drops, so an answer never claims more than it knows. Two rules keep it from
 * dropping any that are needed. A node that keeps many receipts *releases* those whose attempts
 * their origin no longer awaits. A leader delays the writes of an origin that may still need too
 * many of its receipts. Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_RECEIPTS_H
#define SYNOD_NODE_REPLICA_RECEIPTS_H

#include "node/replica/group.h"
#include "txn/receipt.h"

/* The process that has forwarded a command. */
struct receipt_origin {
    uint16_t node;
    uint64_t boot; /* the random id of the node's incarnation */
};

/* A search for the attempts [first, last] of one process, which all named `ballot`. */
struct receipt_query {
    uint32_t group;
    paxos_ballot ballot;
    uint64_t boot, first, last;
    uint64_t floor; /* positions up to this one need not be searched */
};

void receipts_init(struct node *n);
void receipts_free(struct node *n);

/* Adds receipts to the open batch of a group that this node leads: the encoded ones in `earlier`,
 * and then `last`, which has the highest attempt. */
void receipts_log(struct group *g, struct receipt_origin origin, struct bytes earlier,
                  const struct wire_reply *last);
/* Ends the open batch with its runs, or with only their heads. In that case, returns the runs,
 * which the caller must attach before it calls shard_proposed. */
struct bytes receipts_end_batch(struct group *g);
/* Call for every entry that a start reads from the WAL. */
void receipts_on_restored(const struct group *g, const struct paxos_entry *e);
/* Call for every applied entry. Keeps a copy of its receipts if it is valid. */
void receipts_on_applied(struct group *g, const struct paxos_entry *e, bool valid);
/* Call when another group has absorbed this one, whose log therefore ends. */
void receipts_on_merged(struct group *g);
/* Drops the receipts that their origins no longer need, and those that are too old. */
void receipts_tick(struct node *n);

/* Returns the positions of the nodes whose open attempts this node needs to know now. */
struct node_set receipts_to_release(const struct node *n);
/* Frees the receipts that the process does not need. */
void receipts_release(struct node *n, struct receipt_origin origin,
                      const struct open_attempts *open);
/* Returns true if a client's write from this node must wait for WAIT_APPLY. */
bool receipts_must_wait(const struct node *n, uint16_t origin);

/* Appends to `out` the kept runs that may answer the query, each as its entry's position (a varint)
 * and a blob of receipts. Stops after 1 MiB or at a missing attachment, and the result then covers
 * fewer positions. */
struct receipt_answer receipts_find(const struct node *n, const struct receipt_query *q,
                                    struct buf *out);
/* Returns the memory that the kept receipts and the attachments use, in bytes. */
size_t receipts_bytes(const struct node *n);
/* Limits the kept receipts from the next entry on, in addition to their share of the budget. */
void receipts_set_limit(struct node *n, size_t bytes_max);

/* Records that `ballot` leads the group or did so, and that `position` is chosen. Ignores a ballot
 * below the known one. Commands that this node forwards name the result. */
static inline void group_note_ballot(struct group *g, paxos_ballot ballot, uint64_t position)
{
    if (ballot > g->known_term.ballot ||
        (ballot == g->known_term.ballot && position > g->known_term.chosen))
        g->known_term = (struct known_term){ballot, position};
}

#endif
