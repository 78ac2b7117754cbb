/* An in-memory circular buffer of recent events, which is printed when an assertion fails.
 *
 * Each thread selects the trace of the node that it is running with trace_use. trace_line appends
 * one line to that trace, or does nothing if none is selected. An optional sink also receives every
 * line immediately; the simulator's --verbose option and tests that compare traces use it. */
#ifndef SYNOD_BASE_TRACE_H
#define SYNOD_BASE_TRACE_H

#include <stdint.h>

#define TRACE_LINES      128
#define TRACE_LINE_BYTES 160

struct trace {
    char line[TRACE_LINES][TRACE_LINE_BYTES];
    uint64_t count; /* total number of lines written */
    void (*sink)(void *ctx, const char *line);
    void *sink_ctx;
};

void trace_use(struct trace *t); /* Selects the calling thread's trace. NULL turns tracing off. */
void trace_line(const char *format, ...) __attribute__((format(printf, 1, 2)));

#endif
