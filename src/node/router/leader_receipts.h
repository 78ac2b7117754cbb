/* A leader's part in receipts (docs/internals/receipts.md). It logs the reply of each forwarded
 * write. It keeps the replies that have changed nothing, called *unlogged*, because a later write
 * of their connection must carry them. Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_LEADER_RECEIPTS_H
#define SYNOD_NODE_ROUTER_LEADER_RECEIPTS_H

#include "node/replica/receipts.h"
#include "node/router/request.h"

/* Returns true if the request must not run, because it names another ballot than that of `g`, which
 * this node leads. */
static inline bool leader_receipts_ballot_differs(const struct request *r, const struct group *g)
{
    return r->receipt.boot && r->receipt.ballot != g->leadership.ballot;
}
/* Returns false if a receipt could not carry all unlogged replies that the request's origin may
 * lack. The request must then wait until the origin has them (credit_await_earlier). */
bool leader_receipts_can_carry(const struct request *r);
/* Returns true if the write needs a receipt even if it changes nothing. Its reply could otherwise
 * overtake an earlier one that travels in chunks, whose command could then not run again. */
bool leader_receipts_must_log(const struct request *r);
/* Call when a request with `receipt.boot` has its reply, before its connection's next one runs.
 * `logged` is true if it has just added effects or messages to the group's open batch. */
void leader_receipts_note_reply(struct request *r, bool logged);
/* Makes `commit`, the APPLY or PREPARE of a script that this leader coordinates, log the receipt of
 * the request `script`. Copies the reply. Does nothing unless `script` was forwarded. */
void leader_receipts_delegate(struct request *commit, const struct request *script,
                              struct bytes reply, enum failure why);
/* Returns the position after which this node logs no receipt that the query asks for. Returns
 * RECEIPT_NO_END if the node does not lead under that ballot, or still has one of the requests. */
uint64_t leader_receipts_end(const struct node *n, const struct receipt_query *q);
/* Keeps the group's unlogged replies out of the log, because they may have erased data (G35). */
void leader_receipts_forget(const struct group *g);
/* Frees the unlogged replies of the peer's attempts up to `settled`. */
void leader_receipts_trim(struct peer *p, uint64_t settled);

#endif
