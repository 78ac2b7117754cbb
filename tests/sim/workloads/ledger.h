/* The ledger workload of the mode standby (sim/standby.h). Both clusters have clients that transfer
 * amounts between accounts in all slot ranges and count the transfers, and clients that read. In
 * runs without a promotion, the writers sometimes flush the database.
 *
 * L1. The accounts sum to 0 in every read.
 * L2. A standby's read matches a restore point of its source. That point is not before one that an
 *     earlier read has needed, or that the standby's rows have shown.
 * L3. A cluster that follows another one acknowledges no write.
 * L4. Unless a promotion is forced, each count is acknowledged once, and is higher than all that
 *     either cluster had acknowledged when the transfer was sent. Two writing clusters, or a lost
 *     write, would repeat a count.
 * L5. A key that is created again gets a higher object id, also across promotions. */
#ifndef SYNOD_SIM_WORKLOADS_LEDGER_H
#define SYNOD_SIM_WORKLOADS_LEDGER_H

#include "sim/standby.h"

struct ledger *ledger_new(struct standby_run *r);
/* Call it after both clusters' registers_free. */
void ledger_free(struct ledger *l);
/* Starts the clients of one cluster. Call it after sim_start. */
void ledger_start(struct ledger *l, struct sim *s);
/* Records that the standby has applied this restore point. */
void ledger_note_point(struct ledger *l, int64_t point_ms);
/* Returns true if the cluster has acknowledged a transfer that was sent at `since` or later. */
bool ledger_has_written(const struct ledger *l, const struct sim *s, uint64_t since);
/* Returns true if the cluster has answered a read that was sent at `since` or later. */
bool ledger_has_read(const struct ledger *l, const struct sim *s, uint64_t since);
/* Returns true if the cluster has rejected so many transfers in a row as READONLY that all its
 * writers must have been rejected. */
bool ledger_is_rejected(const struct ledger *l, const struct sim *s);
/* Stops the writers, and checks L5 for the entries that no read has covered. */
void ledger_stop_writes(struct ledger *l);

#endif
