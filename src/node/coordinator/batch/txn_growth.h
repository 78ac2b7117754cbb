/* Applies the back-pressure of databases (struct db_limits) to transactions.
 *
 * A leader never delays the steps of a transaction, because its locks may be what prevents relief.
 * The coordinator therefore asks for admission, at up to two points:
 *
 * 1. Before a request takes locks, for the size of its arguments in the client's database.
 * 2. After it has run, if it adds much more than that, or adds to another database. A request that
 *    is refused then starts again, and waits without locks. An interactive transaction cannot start
 *    again, so its COMMIT waits with the locks. That wait is short, because those locks may keep
 *    eviction from making room for any writer.
 *
 * A transaction waits for at most half of its time, so back-pressure alone never fails it.
 *
 * All functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_BATCH_TXN_GROWTH_H
#define SYNOD_NODE_COORDINATOR_BATCH_TXN_GROWTH_H

#include "node/coordinator/state/transaction.h"

/* Returns false if back-pressure delays the transaction before it takes locks, joins a batch or
 * runs COMMIT. It then tries again at txn_growth_retry_at. */
bool txn_growth_admit(struct transaction *t);
uint64_t txn_growth_retry_at(struct transaction *t);
/* Call after a complete run, whose writes are the effects of `v` from an offset on. Returns false
 * if the run must be discarded, because the transaction must wait for txn_growth_admit again. */
bool txn_growth_admit_run(struct transaction *t, const struct view *v, size_t effects_from);
/* Makes the COMMIT of an interactive transaction subject to txn_growth_admit. */
void txn_growth_note_commit(struct transaction *t);

#endif
