/* Requests the open attempts of the nodes for which this one keeps many receipts, so that it can
 * free the others (replica/receipts.h). The settled attempt in STATE frames is not enough for that.
 * It comes only twice a second, and one write that waits for a lock holds it back.
 *
 * These RECEIPTS frames have a kind:1 and these varints:
 *
 *   2 (request)         nothing; it follows the replies on the origin's connection
 *   3 (open attempts)   last, and the distance of each open attempt from the one before
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_RECEIPT_RELEASE_H
#define SYNOD_NODE_ROUTER_RECEIPT_RELEASE_H

#include "node/router/request.h"

/* Sends the requests that are due. Call it in each loop iteration. */
void receipt_release_turn(struct node *n);
/* Handles a frame of one of these kinds. Returns false if it is malformed. */
bool receipt_release_on_frame(struct peer *p, struct io_conn *conn, uint8_t kind,
                              struct reader *in);

#endif
