/* The bank workload, which runs in half of the seeds and does not affect the others. Ordinary Redis
 * clients run transactions over keys in all groups: transfers between accounts, audits that read
 * all accounts, and writes and reads of a pair of keys that always change together.
 * sim/checkers/bank_check.h defines the rules that the replies must satisfy; a violation is
 * reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_BANK_H
#define SYNOD_SIM_WORKLOADS_BANK_H

#include "base/bytes.h"

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct bank;

/* Creates the workload. Call it after registers_new, which boots the clients' host. Returns NULL if
 * this seed does not run the workload; the functions below accept NULL. */
struct bank *bank_new(struct sim *s);
void bank_free(struct bank *b); /* Frees the workload. Call it after registers_free. */
void bank_require_progress(
    struct bank *b); /* Requires each client to complete one more transfer and one more audit. */
/* Returns true if all required requests have succeeded. Otherwise describes an outstanding one in
 * `missing`. */
bool bank_made_progress(const struct bank *b, char *missing, size_t size);
void bank_stop_requests(struct bank *b); /* Stops the clients from starting new requests. */

/* Checks the bank's keys in a database snapshot (sim/workloads/db_snapshot.h) as if the snapshot
 * were an audit. Call, in this order: bank_snapshot_sent when the snapshot is requested,
 * bank_snapshot_replied when the reply arrives, bank_snapshot_add for each key in the snapshot, and
 * bank_snapshot_verify. If `b` is NULL, every check passes. */
struct bank_snapshot_check;
struct bank_snapshot_check *bank_snapshot_new(void);
void bank_snapshot_free(struct bank_snapshot_check *c);
void bank_snapshot_sent(struct bank *b, struct bank_snapshot_check *c);
void bank_snapshot_replied(const struct bank *b, struct bank_snapshot_check *c);
/* Records one key of the snapshot. Returns false if it is a bank key that was already recorded. */
bool bank_snapshot_add(const struct bank *b, struct bank_snapshot_check *c, struct bytes key,
                       struct bytes value);
/* Returns true if the recorded keys satisfy the bank's rules. Otherwise describes the violation in
 * `why`. */
bool bank_snapshot_verify(struct bank *b, struct bank_snapshot_check *c, char *why, size_t size);

#endif
