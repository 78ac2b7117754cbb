/* Mutants: planted bugs that verify that the tests can detect bugs (tools/mutants).
 *
 * MUTANT(name) wraps a single decision, as in `if (MUTANT(skip_sync_wait) || rule)`. In normal
 * builds it is the constant 0 and costs nothing. In builds with SYNOD_MUTANTS it is true if the
 * program was started with the environment variable SYNOD_MUTANT=name. A test suite that still
 * passes then has a gap.
 *
 * Only src/paxos and src/txn use the macro, because their explorers need it in every run. The
 * tables in tests/mutants describe those bugs, and add all others to a copy of the sources. */
#ifndef SYNOD_BASE_MUTANT_H
#define SYNOD_BASE_MUTANT_H

#include <string.h>

/* The name of the enabled mutant, or "" for none. It is set before main() and never changes. */
extern const char *mutant_active;

#ifdef SYNOD_MUTANTS
#define MUTANT(name) (mutant_active[0] == #name[0] && strcmp(mutant_active, #name) == 0)
#else
#define MUTANT(name) 0
#endif

#endif
