/* libFuzzer: sequences of commands from the table's grammar, with state between them
 * (tests/redis/session.h). The input is the grammar's choices. To read the requests of an input
 * that failed, run it again with FUZZ_TRACE=1. */
#include "redis/session.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct session_stats stats;
    (void)setenv("CMOCKA_TEST_ABORT", "1", 0); /* a failed check prints its message and aborts */
    if (size) session_run(bytes_of(data, size), &stats);
    return 0;
}
