/* Finds the first step of a two-phase commit whose cause is missing from the surviving replicas
 * (README.md). A decision needs the PREPARE of every participant, a FINISH
 * that commits needs the decision, and a FORGET needs every FINISH. Replay resolves the
 * transactions of any cut that has no such *orphan*, and none of them is then applied in part.
 *
 * Memory: about 50 bytes for each transaction record in the logs.
 *
 * Threading: the function blocks on the survivors. */
#ifndef SYNOD_EXT_RECOVER_RECOVERY_TXNS_H
#define SYNOD_EXT_RECOVER_RECOVERY_TXNS_H

#include "ext/recover/survivor.h"

/* `logs` has at most one replica of each group. Sets *orphan_ts to the timestamp of the first
 * orphan in their logs, or to UINT64_MAX if there is none. Returns false with a message if a disk
 * fails. */
bool recovery_find_orphan(const struct survivor_replica *const *logs, size_t count,
                          uint64_t *orphan_ts, char *error, size_t error_size);

#endif
