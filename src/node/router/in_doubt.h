/* Resolves forwarded requests whose replies were lost with a leader or a connection
 * (docs/internals/receipts.md). Such a request is *in doubt*. It stays FORWARDED until its receipt
 * is found, until it is proved to have none, or until its deadline.
 *
 * A RECEIPTS frame has a kind:1 and these varints:
 *
 *   0 (query)    id, group, ballot, first, last, floor     see struct receipt_query
 *   1 (answer)   id, from, through, dropped, end           followed by the output of receipts_find
 *   2, 3                                                   see receipt_release.h
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_IN_DOUBT_H
#define SYNOD_NODE_ROUTER_IN_DOUBT_H

#include "node/router/request.h"

/* Handles a RECEIPTS frame that has arrived on `conn`. Returns false if it is malformed. */
bool in_doubt_on_frame(struct peer *p, struct io_conn *conn, struct bytes payload);
/* Takes over the requests in node->router.in_doubt, sends the queries that are due, and ends the
 * resolved requests. Call it in each loop iteration. */
void in_doubt_turn(struct node *n);
/* Returns the attempt up to which this node needs no receipt. Visits all requests. */
uint64_t in_doubt_settled_attempt(struct node *n);
/* Call after all requests have been freed. */
void in_doubt_free(struct node *n);

#endif
