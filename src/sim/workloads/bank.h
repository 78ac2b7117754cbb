/* The bank: tellers, plain Redis clients on the clients' host, whose transactions concern keys of
 * all groups: transfers between accounts, audits of all accounts, and a pair of keys that are
 * written together. sim/checkers/bank_check.h says what must hold of the answers; a failure is
 * SIM_ATOMICITY. Half of the seeds have one; the others are as if it did not exist. */
#ifndef SYNOD_SIM_WORKLOADS_BANK_H
#define SYNOD_SIM_WORKLOADS_BANK_H

#include "base/bytes.h"

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct bank;

/* After workload_new, which boots the host. NULL: this seed has none, which is fine for the
 * functions below. */
struct bank *bank_new(struct sim *s);
void bank_free(struct bank *b); /* after workload_free */
void bank_require_progress(
    struct bank *b); /* each teller must get one transfer and one audit done */
bool bank_made_progress(const struct bank *b, char *missing, size_t size);
void bank_stop_requests(struct bank *b); /* no new requests */

/* What a snapshot has of it (sim/workloads/db_snapshot.h); b may be NULL: then all is right. One
 * after another: sent, when it is asked for; answered; take, for each key; judge. */
struct bank_snapshot_check;
struct bank_snapshot_check *bank_snapshot_new(void);
void bank_snapshot_free(struct bank_snapshot_check *c);
void bank_snapshot_sent(struct bank *b, struct bank_snapshot_check *c);
void bank_snapshot_replied(const struct bank *b, struct bank_snapshot_check *c);
bool bank_snapshot_add(const struct bank *b, struct bank_snapshot_check *c, struct bytes key,
                       struct bytes value); /* false: the key was there before */
bool bank_snapshot_verify(struct bank *b, struct bank_snapshot_check *c, char *why, size_t size);

#endif
