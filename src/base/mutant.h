/* Mutants: planted bugs that verify that the tests can detect bugs (`make test SUITE=canary`).
 *
 * MUTANT(name) wraps a single decision, as in `if (MUTANT(skip_sync_wait) || rule)`. In normal
 * builds it is the constant 0 and costs nothing. In builds with SYNOD_MUTANTS it is true if the
 * program was started with the environment variable SYNOD_MUTANT=name. A test suite that still
 * passes then has a gap.
 *
 * tests/mutants.tsv describes each name, and tools/tidy checks that the file and the code agree.
 * The names are not declared here, so a new mutant recompiles only the file that it is in. */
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
