/* Checks that a group with a connected majority makes progress during faults (guarantee G4).
 *
 * A probe is a single write, a BEGIN transaction or an MSET of two slots. It uses fresh keys in
 * random slots, and is sent to a node of a healthy majority of the slots' groups (majority.h). It
 * is repeated until it succeeds or that majority is disturbed. The run fails if neither happens
 * within 3 s and 60 exchanges. A probe may take longer only while the checker observes a reason: a
 * missing connection, a group without a leader, or a leader that pauses its group on purpose.
 *
 * The checker also maintains member.unresponsive_ns for the deadlines of the client pools. */
#ifndef SYNOD_SIM_CHECKERS_PROGRESS_H
#define SYNOD_SIM_CHECKERS_PROGRESS_H

#include "sim/members.h"

/* Starts the checker. Call it after the workloads were created. */
struct progress *progress_new(struct sim *s);
/* Call it after registers_free. */
void progress_free(struct progress *p);
/* Returns the time within which an undisturbed majority must complete a probe, whatever
 * delays it. */
uint64_t progress_bound_ns(const struct sim *s);
/* Runs the world until each patient client has received the reply that it now awaits, or has failed
 * the run. Otherwise a hang shortly before the end of a run would go unnoticed. */
void progress_await_replies(struct sim *s);
/* Returns the number of closed connections whose next command is a cross-group transaction. */
uint32_t progress_closed_transactions(const struct sim *s);
/* Returns true if a closed connection still runs a transaction that scans a database, and that
 * arrived before the world's time `before`. Until its deadline, it delays all younger writes. */
bool progress_has_closed_scan(const struct sim *s, uint64_t before);
/* A sim_condition: no node still runs commands of a connection that its client has closed. Each
 * such connection must advance by itself. */
bool progress_closed_clients_are_done(struct sim *s, char *missing, size_t size);

#endif
