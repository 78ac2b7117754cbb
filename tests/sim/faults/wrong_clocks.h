/* Gives a minority of the nodes wrong clocks, and decides from the simulated world whether
 * guarantee G15 (docs/concepts/guarantees.md) applies. It reads no time that a node has computed.
 */
#ifndef SYNOD_SIM_FAULTS_WRONG_CLOCKS_H
#define SYNOD_SIM_FAULTS_WRONG_CLOCKS_H

#include "sim/members.h"

struct wrong_clocks;

/* Call it before any node starts. With SIM_WITH_WRONG_CLOCKS, sets the wrong clocks. The nemesis
 * may add others in any run. */
struct wrong_clocks *wrong_clocks_new(struct sim *s);
void wrong_clocks_free(struct wrong_clocks *c);
/* The host's clock is wrong from now on, and its measurements of the others are outdated. */
void wrong_clocks_note_stop(struct wrong_clocks *c, uint32_t host);
/* Returns true if any clock of this run is wrong from the start, or may jump. */
bool wrong_clocks_may_occur(const struct sim *s);
/* Returns false if a node may have had to use a wrong time at any moment so far. That is final,
 * because a group's time never goes back. */
bool wrong_clocks_are_outvoted(const struct wrong_clocks *c);
/* Returns by how many ms G15 lets data expire early now. */
int64_t wrong_clocks_tolerance_ms(const struct wrong_clocks *c);

#endif
