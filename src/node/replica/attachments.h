/* Attachments: the receipts that travel beside their log entry, and never reach a disk
 * (docs/internals/receipts.md). This module keeps them until their entry is applied.
 *
 * Invariant: if at most one node fails and the attachments fit in their share of the memory,
 * another node has the attachment of each chosen entry. Two rules ensure that. An attachment
 * precedes its entry in each ACCEPT and PROMISE. A leader that has lost attachments in a restart
 * abstains from the next election, because its disk may have the only copy of their entries. A
 * missing attachment can only make an outcome unknown.
 *
 * An ATTACHMENT frame is group:4, the entry's position:8 and hash:8, and runs of receipts.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_ATTACHMENTS_H
#define SYNOD_NODE_REPLICA_ATTACHMENTS_H

#include "node/replica/group.h"

void attachments_init(struct node *n);
void attachments_free(struct node *n);
/* Drops the attachments that have arrived before `before`, in monotonic ns. */
void attachments_expire(struct node *n, uint64_t before);
/* Returns the memory that the attachments use, in bytes. */
size_t attachments_bytes(const struct node *n);
size_t attachments_bytes_of(const struct group *g);

/* Returns false if the leader must apply an entry before it proposes another attachment. */
bool attachments_have_room(const struct group *g);
/* Attaches a copy of `runs` to the entry with this hash, which the leader proposes next. */
void attachments_add(struct group *g, uint64_t hash, struct bytes runs);
/* Handles an ATTACHMENT frame. `whole` holds that frame, or is NULL. Returns false if the frame is
 * malformed. */
bool attachments_on_frame(struct node *n, struct bytes payload, struct shared_buf *whole);
/* Stores the frames that must precede the message in `frames`, which has room for one per entry.
 * Returns their number. They are borrowed until the next change of the attachments. */
uint32_t attachments_of_message(const struct group *g, const struct paxos_message *m,
                                struct shared_buf **frames);
/* Returns the runs that are attached to the entry, likewise borrowed. They are empty if this node
 * has none. */
struct bytes attachments_of_entry(const struct group *g, const struct paxos_entry *e);
/* Call for every applied entry. Drops the attachments up to its position. */
void attachments_on_applied(const struct group *g, const struct paxos_entry *e);

/* Reports that the WAL has an entry that this replica proposed with an attachment. */
void attachments_note_lost(const struct group *g, const struct paxos_entry *e);
/* Returns the ballot of such an entry while the replica must neither campaign nor vote, and
 * otherwise 0. That ends when the others have decided the entry, or have had the time for it. */
paxos_ballot attachments_lost_ballot(const struct group *g);

#endif
