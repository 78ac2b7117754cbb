/* Decides whether this process may act as the node that its data directory describes. A copy of a
 * machine has the same directory and the same secret, so only the address tells them apart
 * (docs/internals/membership.md#copies-of-a-machine).
 *
 * - A node whose address differs from the cluster map's has *moved* or is a copy. Only the operator
 *   knows which, and confirms a move with --moved-from. Until then, the node has no contact with
 *   other hosts.
 * - A node writes to the backup only once its address is *proven* to lead to this process.
 *
 * Peers need neither rule for an unchanged address, because they dial it (handshake.c).
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_ADDRESS_H
#define SYNOD_NODE_CLUSTER_ADDRESS_H

#include <stdbool.h>
#include <stdint.h>

struct node;

/* Call it once the cluster map is loaded, and before the node opens any connection. */
void address_init(struct node *n);
/* Compares the host's address with the map. A lane calls it again once it has joined. */
void address_check_move(struct node *n);
/* Records that the data directory comes from another machine, and that the address cannot show
 * whether this one is a copy. The address then stays unproven until a restart. `record` is the path
 * of the file that the operator deletes to confirm a move. */
void address_doubt_machine(struct node *n, const char *record);
void address_free(struct node *n);
void address_tick(struct node *n);

/* Returns true if `given`, the value of --moved-from or NULL, confirms a move between the two
 * addresses. A value that was left in the configuration confirms no later move. */
bool address_confirms_move(const char *given, const char *from, const char *to);

/* Returns true if this node must neither participate nor connect, until it is restarted. */
bool address_must_wait(const struct node *n);
/* Returns true if the address or the machine has changed without confirmation, or if the address
 * leads to another process with this node's data directory. */
bool address_may_be_copy(const struct node *n);
bool address_is_proven(const struct node *n);
/* Returns the peer address for this node's row in the map. An unconfirmed move keeps the old one,
 * so that a restart does not end the doubt. */
const char *address_for_map(const struct node *n);
/* Returns the cause and the remedy if this node is held back by its address, and otherwise NULL.
 * The string belongs to the node. */
const char *address_problem(const struct node *n);

/* Records that node `by` has connected to this process. */
void address_on_dialled(struct node *n, uint16_t by);
/* Records a PROBE from the process whose incarnation has the random id `run`. */
void address_on_probe(struct node *n, uint64_t run);
/* Records that node `by` has rejected this process, because it could not dial it. */
void address_on_unreached(struct node *n, uint16_t by);
/* Returns true if node `by` has done that, and has not connected since. */
bool address_is_unreached(const struct node *n, uint16_t by);

/* Logs that this node has rejected a process whose address does not lead to it. `process` is the
 * random id of its incarnation, or of its data directory if it wants to join. */
void address_note_suspect(struct node *n, uint64_t process, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Ends the report about a process that has since been reached. */
void address_clear_suspect(struct node *n, uint64_t process);
/* Returns the text of address_note_suspect while such rejections continue, and otherwise NULL. */
const char *address_suspect(const struct node *n);

#endif
