/* One session of the command fuzzer: requests from the grammar (grammar.h) run one after another in
 * a new world (world.h). fuzz/fuzz_commands.c and test_fuzz.c both use it.
 *
 * Besides the world's own checks, each request must
 *   - end cleanly wherever a tight limit on time, memory, reply or effects interrupts it,
 *   - give the same reply under any limits that do not interrupt it, and
 *   - allocate no more than a fixed multiple of its limits (heap.h). */
#ifndef SYNOD_TESTS_REDIS_SESSION_H
#define SYNOD_TESTS_REDIS_SESSION_H

#include "redis/grammar.h"

/* Sums over sessions; the arrays are indexed by command_index. */
struct session_stats {
    uint64_t requests, interrupted;
    uint64_t succeeded[GRAMMAR_ROWS_MAX]; /* replies that were no errors */
    size_t peak_bytes[GRAMMAR_ROWS_MAX];  /* the most that one request had allocated at a time */
};

/* Returns true for the commands that sessions generate: those that are functions of a view. */
bool session_takes(const struct command *c);
/* Runs requests until the choices are used up. With FUZZ_TRACE in the environment it prints each
 * request first. */
void session_run(struct bytes choices, struct session_stats *stats);

#endif
