/* One session of the command fuzzer, which runs generated requests (grammar.h) in sequence against
 * a new fixture (world.h). Both tests/fuzz/fuzz_commands.c and test_fuzz.c use it.
 *
 * In addition to passing the fixture's checks, each request must:
 * - end cleanly wherever a tight limit on time, memory, reply size or write size interrupts it;
 * - give the same reply under all limits that do not interrupt it;
 * - allocate no more than a fixed multiple of its limits (heap.h). */
#ifndef SYNOD_TESTS_REDIS_SESSION_H
#define SYNOD_TESTS_REDIS_SESSION_H

#include "sim/workloads/grammar.h"

struct world;
/* An extension adds one of these if its commands need data that no request can create. */
struct session_setup {
    void (*add_data)(struct world *w);
};
EXTENSION_LIST(session_setups, struct session_setup);

/* Totals over all sessions. The arrays are indexed by command_index. */
struct session_stats {
    uint64_t requests, interrupted;
    uint64_t succeeded[GRAMMAR_ROWS_MAX]; /* Number of replies that were not errors. */
    size_t peak_bytes[GRAMMAR_ROWS_MAX];  /* Highest peak allocation of one request. */
};

/* Returns true for the commands that sessions generate, namely those that run without a node. */
bool session_takes(const struct command *c);
/* Runs requests until `choices` is exhausted. If FUZZ_TRACE is set in the environment, prints each
 * request before running it. */
void session_run(struct bytes choices, struct session_stats *stats);

#endif
