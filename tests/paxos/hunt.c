/* hunt [--seeds N] [--seed S] [--reconfigure 1]
 *
 * Runs the randomized lease tests (duel.h) and fault tests (storm.h) until one fails, with the
 * planted bug that SYNOD_MUTANT names. The exit status is 1 if the bug was detected and 0 if it
 * survived. Without a planted bug, all runs must pass. */
#include "base/mutant.h"
#include "duel.h"
#include "storm.h"

#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* A failed assertion in the consensus core also counts as detecting the mutant. */
static void on_abort(int sig)
{
    (void)sig;
    _exit(1);
}

int main(int argc, char **argv)
{
    uint64_t seeds = 2000, first = 1;
    int reconfigure = 0;
    for (int i = 1; i + 1 < argc; i += 2) {
        if (!strcmp(argv[i], "--seeds")) seeds = (uint64_t)atoll(argv[i + 1]);
        if (!strcmp(argv[i], "--reconfigure")) reconfigure = atoi(argv[i + 1]);
        if (!strcmp(argv[i], "--seed")) first = (uint64_t)atoll(argv[i + 1]), seeds = 1;
    }
    signal(SIGABRT, on_abort);
    for (uint64_t seed = first; seed < first + 10 * seeds; seed++)
        if (lease_duel(seed, 5000))
            return printf("the holder relied on a lease that had expired at the granter\n"), 1;
    for (uint64_t seed = first; seed < first + seeds; seed++) {
        const char *failure =
            reconfigure ? storm_reconfigure(seed) : storm_run(seed, seed % 4 == 3 ? 5 : 3);
        if (!failure) continue;
        printf("seed %llu: %s\n", (unsigned long long)seed, failure);
        return 1;
    }
    printf("%llu random fault runs passed\n", (unsigned long long)seeds);
    return 0;
}
