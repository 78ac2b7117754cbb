/* The bank workload, which runs in half of the seeds and does not affect the others. Ordinary Redis
 * clients run transactions over keys in all groups: transfers between accounts, audits that read
 * all accounts, and writes and reads of a pair of keys that always change together. Some seeds
 * send pipelines, run transfers as scripts that may fail, or hang up before the replies arrive.
 * sim/checkers/bank_check.h defines the rules that the replies must satisfy; a violation is
 * reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_BANK_H
#define SYNOD_SIM_WORKLOADS_BANK_H

#include "base/bytes.h"

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct bank;

/* Creates the simulated clients that transfer amounts between bank accounts. Call it after
 * registers_new, which boots the clients' host. Returns NULL if this run's seed does not select the
 * workload; the other functions in this header accept NULL. */
struct bank *bank_new(struct sim *s);
void bank_free(struct bank *b); /* Frees the workload. Call it after registers_free. */
void bank_require_progress(
    struct bank *b); /* Requires each client to complete one more transfer and one more audit. */
/* Returns true if each client has completed the transfer and the read of all accounts that must
 * succeed after the faults end (the liveness check). Otherwise describes an outstanding request in
 * `missing`. */
bool bank_made_progress(const struct bank *b, char *missing, size_t size);
void bank_stop_requests(struct bank *b); /* Stops the clients from starting new requests. */

/* Checks that a database snapshot (sim/workloads/db_snapshot.h) holds a consistent state of the
 * bank workload's keys, by the same rules as for a transaction that reads them all. Call, in this
 * order: bank_snapshot_sent when the snapshot is requested, bank_snapshot_replied when the reply
 * arrives, bank_snapshot_add for each key in the snapshot, and bank_snapshot_verify. If the
 * workload `b` is NULL, every check passes. */
struct bank_snapshot_check;
struct bank_snapshot_check *bank_snapshot_new(void);
void bank_snapshot_free(struct bank_snapshot_check *c);
void bank_snapshot_sent(struct bank *b, struct bank_snapshot_check *c);
void bank_snapshot_replied(const struct bank *b, struct bank_snapshot_check *c);
/* Records one key and value from a database snapshot, for the later consistency check of the bank
 * accounts. Returns false if the key belongs to the bank workload and was already recorded. */
bool bank_snapshot_add(const struct bank *b, struct bank_snapshot_check *c, struct bytes key,
                       struct bytes value);
/* Returns true if the keys recorded from a database snapshot satisfy the bank workload's
 * invariants, for example that the accounts sum to 0. Otherwise describes the violation in
 * `why`. */
bool bank_snapshot_verify(struct bank *b, struct bank_snapshot_check *c, char *why, size_t size);

#endif
