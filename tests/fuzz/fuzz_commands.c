/* libFuzzer target that runs sequences of commands against one shared state
 * (tests/redis/session.h). The input supplies the choices of the request generator. To print the
 * requests of a failing input, run it again with FUZZ_TRACE=1. */
#include "redis/session.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct session_stats stats;
    /* Makes a failed check print its message and abort. */
    (void)setenv("CMOCKA_TEST_ABORT", "1", 0);
    if (size) session_run(bytes_of(data, size), &stats);
    return 0;
}
